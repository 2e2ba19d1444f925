"""The schedule of the hashes that must be checked for expired fields."""

from hashslot.node.keyspace.field_expiry_schedule import FieldExpirySchedule
from tests.support.harness import Harness


def test_key_keeps_only_its_earliest_check() -> None:
    schedule = FieldExpirySchedule()
    for key, when_ms in ((b"a", 30), (b"b", 20), (b"a", 10), (b"a", 40), (b"late", 2**63 - 1)):
        schedule.add(key, when_ms)
    assert schedule.pop_due(9) is None
    assert [schedule.pop_due(100) for _ in range(3)] == [b"a", b"b", None]
    assert schedule.next_ms == 2**53


def test_sweep_begins_only_when_many_keys_are_obsolete_and_removes_just_those() -> None:
    schedule = FieldExpirySchedule()
    current = {b"%d" % number for number in range(1000)}
    for key in current:
        schedule.add(key, int(key))
    current.remove(b"0")
    schedule.begin_sweep_if_needed(current.__contains__)
    assert not schedule.sweep_step(current.__contains__) and len(schedule) == 1000
    current -= {b"%d" % number for number in range(400, 700)}
    schedule.begin_sweep_if_needed(current.__contains__)
    while schedule.sweep_step(current.__contains__):
        pass
    assert schedule.next_ms == 1
    assert set(iter(lambda: schedule.pop_due(1000), None)) == current


def test_regular_pattern_of_deletions_is_noticed() -> None:
    schedule = FieldExpirySchedule()
    for number in range(1024):
        schedule.add(b"%d" % number, number)
    current = {b"%d" % number for number in range(1, 1024, 2)}
    for _ in range(2):
        schedule.begin_sweep_if_needed(current.__contains__)
    while schedule.sweep_step(current.__contains__):
        pass
    assert len(schedule) == len(current)


def test_hash_that_replaces_a_deleted_one_expires_at_its_own_time() -> None:
    redis = Harness()
    redis.run("HSETEX", "h", "PX", 100, "FIELDS", 1, "f", "v")
    redis.run("DEL", "h")
    redis.run("HSETEX", "h", "PX", 500, "FIELDS", 1, "f", "v")
    redis.advance(200)
    assert redis.run("DBSIZE") == 1
    redis.advance(301)
    assert redis.run("DBSIZE") == 0
