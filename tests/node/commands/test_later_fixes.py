"""Bugs that Redis 8.8 has and hashslot does not. Most are listed as fixed in the release notes of Redis 8.10 or 8.12."""

from __future__ import annotations

import pytest

from hashslot.node.persistence.payload import dump, restore
from hashslot.node.protocol.resp import Reply
from tests.support.engines.connections import ServedNode
from tests.support.harness import Harness, record_events
from tests.support.streams import get_test_stream


def run_all(redis: Harness, requests: str) -> Reply:
    """Run the `requests`, which semicolons separate, and return the last reply."""
    return [redis.query(*request.split()) for request in requests.split(";")][-1]


def test_xsetid_lowers_the_entries_that_a_group_has_read() -> None:
    redis = Harness()
    run_all(redis, "XADD s * f v;" * 10 + "XGROUP CREATE s g 0; XREADGROUP GROUP g c STREAMS s >; XTRIM s MAXLEN 2")
    (group,) = run_all(redis, "XSETID s 9999999999999 ENTRIESADDED 2; XINFO GROUPS s")
    assert group[-4:] == [b"entries-read", 2, b"lag", 0]


@pytest.mark.parametrize("node_entries", ["2", "100"])
@pytest.mark.parametrize("min_id", [0, 4])
@pytest.mark.parametrize("keeps_tombstones", [False, True], ids=["written now", "written by other servers"])
def test_stream_with_an_entry_below_a_deleted_one_can_be_loaded(
    node_entries: str, min_id: int, keeps_tombstones: bool
) -> None:
    redis = Harness(settings={"stream-node-max-entries": node_entries})
    run_all(redis, f"XADD s 1 f v; XADD s 5 f v; XDEL s 5; XTRIM s MINID {min_id}; XSETID s 5 MAXDELETEDID 1")
    if keeps_tombstones:
        get_test_stream(redis).last_id = 2 << 64
    else:
        run_all(redis, "XSETID s 2")
    payload = run_all(redis, "XADD s 3 f v; DUMP s")
    loaded = restore(dump(restore(payload)))
    assert [entry_id >> 64 for entry_id, _ in loaded.entries()] == ([3] if min_id else [1, 3])
    assert 3 << 64 in loaded


def test_arlastitems_continues_after_a_gap() -> None:
    requests = "ARINSERT s a b c d e; ARDEL s 2; ARLASTITEMS s 9"
    assert run_all(Harness(), requests) == [b"a", b"b", None, b"d", b"e"]
    assert run_all(Harness(settings={"redis-version": "8.8"}), requests) == [b"b", None, b"d", b"e"]


def test_arlastitems_refuses_a_huge_number_of_gaps() -> None:
    redis = Harness()
    redis.run("ARSET", "s", 2**60, "a")
    assert redis.error("ARLASTITEMS", "s", 2**59) == "ERR range exceeds maximum of 1000000 items"


def test_lmovem_within_one_list_notifies_in_the_order_of_lmove() -> None:
    redis = Harness()
    redis.run("RPUSH", "k", "a", "b")
    events = record_events(redis)
    run_all(redis, "LMOVE k k LEFT RIGHT; LMOVEM k k LEFT RIGHT")
    assert [event for event, _ in events] == ["rpush", "lpop", "rpush", "lpop"]


@pytest.mark.parametrize(
    "query", ["TS.REVRANGE s - + AGGREGATION last 10", "TS.MREVRANGE - + AGGREGATION last 10 FILTER a=b"]
)
@pytest.mark.parametrize(("settings", "expected"), [({}, b"22"), ({"redis-version": "8.8"}, b"11")])
@pytest.mark.parametrize("front", [False, True], ids=["python", "native"])
def test_last_sample_of_a_reverse_range_is_the_newest_unless_emulated(
    query: str, settings: dict[str, str], expected: bytes, front: bool
) -> None:
    client = ServedNode(native=False, front=front, settings=settings).connect()
    client.execute("TS.ADD s 1 11 LABELS a b", "TS.ADD s 2 22")
    assert client.execute(query).endswith(b"+%b\r\n" % expected)


def test_broadcast_invalidations_name_only_readable_keys() -> None:
    redis = Harness()
    run_all(redis, "ACL SETUSER u on nopass +@all ~own %W~secret; HELLO 3 AUTH u x; CLIENT TRACKING on BCAST")
    received: list[bytes] = []
    redis.client.send = received.append
    redis.node.run(redis.connect(), b"MSET secret 1 own 2".split())
    redis.node.tracking.flush_broadcasts()
    assert received == [b">2\r\n$10\r\ninvalidate\r\n*1\r\n$3\r\nown\r\n"]


@pytest.mark.parametrize(
    ("change", "is_closed"), [("DELUSER u", True), ("SETUSER u resetchannels", True), ("SETUSER u resetchannels &c", False)]
)
def test_subscription_is_revoked_with_the_user_that_made_it(change: str, is_closed: bool) -> None:
    redis = Harness()
    run_all(redis, "ACL SETUSER u on nopass +@all &*; HELLO 3 AUTH u x; SUBSCRIBE c; AUTH default x; SUBSCRIBE other")
    closed: list[bool] = []
    redis.client.close = lambda: closed.append(True)
    redis.node.run(redis.connect(), [b"ACL", *change.encode().split()])
    assert bool(closed) is is_closed


EMULATED = [{"redis-version": "8.8"}, {"valkey-version": "9.1"}]


@pytest.mark.parametrize("settings", [{}, *EMULATED], ids=str)
def test_redirected_broadcast_is_filtered_for_the_tracking_user_unless_emulated(settings: dict[str, str]) -> None:
    redis = Harness(settings=settings)
    run_all(redis, "ACL SETUSER u on nopass +@all ~own; ACL SETUSER listener on nopass +@all")
    target = redis.connect()
    redis.node.run(target, b"HELLO 3 AUTH listener x".split())
    received: list[bytes] = []
    target.send = received.append
    run_all(redis, f"AUTH u x; CLIENT TRACKING on BCAST REDIRECT {target.id}")
    redis.node.run(redis.connect(), b"MSET secret 1 own 2".split())
    redis.node.tracking.flush_broadcasts()
    (message,) = received
    assert b"own" in message
    assert (b"secret" in message) is bool(settings)


@pytest.mark.parametrize("settings", EMULATED, ids=str)
@pytest.mark.parametrize(("change", "is_closed"), [("DELUSER u", False), ("SETUSER default resetchannels", True)])
def test_emulated_subscription_belongs_to_the_current_user(settings: dict[str, str], change: str, is_closed: bool) -> None:
    redis = Harness(settings=settings)
    run_all(redis, "ACL SETUSER u on nopass +@all &*; HELLO 3 AUTH u x; SUBSCRIBE c; AUTH default x")
    closed: list[bool] = []
    redis.client.close = lambda: closed.append(True)
    redis.node.run(redis.connect(), [b"ACL", *change.encode().split()])
    assert bool(closed) is is_closed
