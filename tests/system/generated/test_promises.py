"""The judge of overlapping faults excuses only the losses that the manual describes."""

from typing import Any

import pytest

from hashslot.verify.checker import check_history
from hashslot.verify.history import Action, Operation, Outcome
from tests.system.generated.plan import Features
from tests.system.generated.promises import (
    Departure,
    FaultRecord,
    History,
    KeyMigration,
    Outage,
    Promises,
    SlowDisk,
    end_at_last_reads,
)

ALWAYS, EVERYSEC = Features(appendfsync="always"), Features(appendfsync="everysec")
SYNC = Features(appendfsync="always", sync=True)
SHARDS = {"a": 0, "a-replica": 0, "b": 1}
LOSS = [
    Operation(Action.APPEND, "k", Outcome.OK, 10, 10.1, 1, node="a"),
    Operation(Action.READ_LIST, "k", Outcome.OK, 50, 51),
]
FAILOVER = {"promotions": [(15, "a-replica")]}


def lose_power(at_s: float, *hosts: str) -> dict[str, Any]:
    return dict.fromkeys(("halts", "power_losses"), tuple((at_s, host) for host in hosts))


@pytest.mark.parametrize(
    ("features", "faults", "is_allowed"),
    [
        (ALWAYS, FAILOVER, True),
        (ALWAYS, FAILOVER | {"departures": [Departure("a-replica", 1, 12)]}, True),
        (ALWAYS, FAILOVER | {"departures": [Departure("a-replica", 1, 20)]}, False),
        (ALWAYS, FAILOVER | {"departures": [Departure("a", 1, 20)]}, False),
        (ALWAYS, {"promotions": [(9, "a-replica")], "splitting_growths_s": [8]}, True),
        (ALWAYS, {"promotions": [(7, "a-replica")], "splitting_growths_s": [8]}, False),
        (SYNC, {"promotions": [(9, "a-replica")], "splitting_growths_s": [8]}, False),
        (ALWAYS, {"promotions": [(9, "a-replica")], "forced_failovers": [(8, "a")]}, True),
        (ALWAYS, {"promotions": [(9, "a")], "forced_failovers": [(8, "a-replica")]}, False),
        (ALWAYS, {"promotions": [(9, "a-replica")], "forced_failovers": [(8, "a")], "recoveries_s": [9.5]}, False),
        (SYNC, {"promotions": [(9, "a-replica")], "forced_failovers": [(8, "a")]}, False),
        (ALWAYS, {"promotions": [(9, "a"), (15, "b")]}, False),
        (ALWAYS, FAILOVER | {"recoveries_s": [14]}, False),
        (ALWAYS, FAILOVER | {"recoveries_s": [9, 16]}, True),
        (ALWAYS, lose_power(11, "a"), False),
        (EVERYSEC, lose_power(11, "a"), True),
        (EVERYSEC, lose_power(13, "a"), False),
        (EVERYSEC, lose_power(11, "b"), False),
        (EVERYSEC, {"halts": [(11, "a")]}, False),
        (Features(), {"outages": [Outage(True, 11, 12), Outage(False, 30, 31)]}, False),
        (Features(), {"outages": [Outage(True, 11, 12), Outage(False, 13, 14)]}, True),
        (Features(), {"outages": [Outage(True, 11, 12), Outage(False, 13, 14)], "recoveries_s": [12.5]}, False),
        (Features(), {"outages": [Outage(True, 1, 2), Outage(False, 3, 4)], "recoveries_s": [5]}, False),
        (Features(), {"outages": [Outage(True, 1, 2), Outage(False, 3, 4)], "recoveries_s": [11]}, True),
        (ALWAYS, {"outages": [Outage(True, 11, 12), Outage(True, 11, 12)]}, False),
        (SYNC, FAILOVER | lose_power(11, "a"), False),
        (SYNC, FAILOVER | {"key_migrations": {"k": [KeyMigration((0, 1), 12)]}}, True),
        (SYNC, FAILOVER | {"key_migrations": {"k": [KeyMigration((0, 1), 12, 13)]}}, False),
        (
            SYNC,
            {"promotions": [(2, "a")], "key_migrations": {"k": [KeyMigration((0, 1), 1, 3)]}, "recoveries_s": [3]},
            False,
        ),
        (SYNC, lose_power(13, "a") | {"key_migrations": {"k": [KeyMigration((0, 1), 12)]}}, False),
    ],
)
def test_lost_write_needs_a_fault_that_explains_it(features: Features, faults: dict[str, Any], is_allowed: bool) -> None:
    assert Promises(features, FaultRecord(SHARDS, **faults), History()).allows(*check_history(LOSS)) == is_allowed


@pytest.mark.parametrize(
    ("slow", "last_write_s", "is_allowed"),
    [
        (SlowDisk("a", 1.5, 11), 12, True),
        (SlowDisk("a", 1.5, 11), 12.5, False),
        (SlowDisk("a", 0.3, 11), 12, False),
        (SlowDisk("a", 1.5, 12.5), 12, False),
        (SlowDisk("a", 1.5, 1, 2), 12, False),
        (SlowDisk("b", 1.5, 11), 12, False),
    ],
)
def test_slow_disk_may_lose_only_the_last_two_seconds_of_writes(
    slow: SlowDisk, last_write_s: float, is_allowed: bool
) -> None:
    history = History([Operation(Action.APPEND, "other", Outcome.OK, last_write_s, last_write_s, 2, node="a")])
    record = FaultRecord(SHARDS, slow_disks=[slow], **lose_power(13, "a"))
    assert Promises(EVERYSEC, record, history).allows(*check_history(LOSS)) == is_allowed


@pytest.mark.parametrize(("recovery_s", "may_wait"), [(5, True), (20, False)])
def test_power_loss_explains_a_waiting_shard_only_until_the_cluster_has_recovered(recovery_s: float, may_wait: bool) -> None:
    record = FaultRecord(SHARDS, recoveries_s=[recovery_s], **lose_power(11, "a"))
    assert Promises(Features(appendfsync="everysec", sync=True), record, History()).may_wait_for_operator("a") == may_wait


def test_write_on_all_disks_must_survive_a_failover() -> None:
    promises = Promises(ALWAYS, FaultRecord(SHARDS, **FAILOVER), History(values_on_all_nodes={1}))
    assert not promises.allows(*check_history(LOSS))


@pytest.mark.parametrize(
    ("features", "faults", "on_all_disks", "is_allowed"),
    [
        (EVERYSEC, lose_power(11, "a") | FAILOVER, set(), True),
        (EVERYSEC, lose_power(11, "a") | FAILOVER, {1}, False),
        (EVERYSEC, lose_power(12.5, "a") | FAILOVER, set(), False),
        (EVERYSEC, lose_power(11, "a") | {"promotions": [(15, "b")]}, set(), False),
        (EVERYSEC, FAILOVER, set(), False),
        (ALWAYS, {"promotions": [(12, "a-replica"), (15, "a")]}, set(), True),
        (ALWAYS, {"promotions": [(12, "a-replica")]}, set(), False),
        (SYNC, {"promotions": [(12, "a-replica"), (15, "a")]}, set(), False),
    ],
)
def test_writes_that_return_each_need_a_loss_before_the_read_and_a_failover_after_it(
    features: Features, faults: dict[str, Any], on_all_disks: set[int], is_allowed: bool
) -> None:
    operations = [
        LOSS[0],
        Operation(Action.APPEND, "k", Outcome.OK, 10.8, 10.9, 2, node="a"),
        Operation(Action.READ_LIST, "k", Outcome.OK, 13, 14, node="a"),
        Operation(Action.READ_LIST, "k", Outcome.OK, 50, 51, elements=(1, 2)),
    ]
    promises = Promises(features, FaultRecord(SHARDS, **faults), History(operations, on_all_disks))
    assert promises.allows(*check_history(operations)) == is_allowed


@pytest.mark.parametrize(("hosts", "wrong"), [("a", ["created", "dropped"]), ("ab", [])])
def test_change_of_an_index_may_be_lost_only_by_all_shards(hosts: str, wrong: list[str]) -> None:
    history = History(indexes={"created": (True, 10, 10.1), "dropped": (False, 10, 10.1)})
    promises = Promises(EVERYSEC, FaultRecord(SHARDS, **lose_power(11, *hosts)), history)
    assert promises.list_wrong_indexes(["dropped"]) == wrong


@pytest.mark.parametrize(
    ("empty_shards", "wrong"),
    [([(0, {1})], []), ([(0, set()), (12, {1})], []), ([(0, {1}), (5, set())], ["created"]), ([(30, {1})], ["created"])],
)
def test_shard_without_slots_need_not_keep_a_change_of_an_index(empty_shards: list[Any], wrong: list[str]) -> None:
    record = FaultRecord(SHARDS, empty_shards=empty_shards, recoveries_s=[20], **lose_power(11, "a"))
    assert Promises(EVERYSEC, record, History(indexes={"created": (True, 10, 10.1)})).list_wrong_indexes([]) == wrong


@pytest.mark.parametrize(
    ("features", "faults", "is_allowed"),
    [
        (ALWAYS, {"splitting_growths_s": [8], "promotions": [(9, "a-replica")]}, True),
        (SYNC, {"splitting_growths_s": [8], "promotions": [(9, "a-replica")]}, False),
        (ALWAYS, {"promotions": [(9, "a-replica")]}, False),
        (ALWAYS, {"splitting_growths_s": [8], "promotions": [(9, "b")]}, False),
        (ALWAYS, {"splitting_growths_s": [8], "promotions": [(7, "a-replica")]}, False),
        (ALWAYS, {"splitting_growths_s": [8], "promotions": [(9, "a-replica")], "recoveries_s": [9.5]}, False),
    ],
)
def test_replaced_primary_may_answer_only_after_an_asynchronous_cluster_has_grown_during_a_partition(
    features: Features, faults: dict[str, Any], is_allowed: bool
) -> None:
    operations = [
        Operation(Action.APPEND, "k", Outcome.OK, 10, 10.1, 1, node="a-replica"),
        Operation(Action.READ_LIST, "k", Outcome.OK, 11, 11.1, node="a"),
        Operation(Action.READ_LIST, "k", Outcome.OK, 50, 51, elements=(1,)),
    ]
    promises = Promises(features, FaultRecord(SHARDS, **faults), History(operations))
    assert promises.allows(*check_history(operations)) == is_allowed


def test_history_without_a_final_read_is_checked_up_to_its_last_read() -> None:
    operations = [*LOSS, Operation(Action.APPEND, "k", Outcome.OK, 60, 61, 2)]
    assert [violation.evidence[0].value for violation in check_history(end_at_last_reads(operations))] == [1]
