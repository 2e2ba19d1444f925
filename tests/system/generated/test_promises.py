"""The judge of overlapping faults excuses only the losses that the manual describes."""

from __future__ import annotations

from typing import Any

import pytest

from hashslot.verify.checker import check_history
from hashslot.verify.history import Action, Operation, Outcome
from tests.system.generated.plan import Features
from tests.system.generated.promises import FaultRecord, History, KeyMigration, Promises, end_at_last_reads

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
        (ALWAYS, {"promotions": [(9, "a"), (15, "b")]}, False),
        (ALWAYS, lose_power(11, "a"), False),
        (EVERYSEC, lose_power(11, "a"), True),
        (EVERYSEC, lose_power(13, "a"), False),
        (EVERYSEC, lose_power(11, "b"), False),
        (EVERYSEC, {"halts": [(11, "a")]}, False),
        (SYNC, FAILOVER | lose_power(11, "a"), False),
        (SYNC, FAILOVER | {"key_migrations": {"k": KeyMigration((0, 1), 12)}}, True),
        (SYNC, FAILOVER | {"key_migrations": {"k": KeyMigration((0, 1), 12, 13)}}, False),
        (SYNC, lose_power(13, "a") | {"key_migrations": {"k": KeyMigration((0, 1), 12)}}, False),
    ],
)
def test_lost_write_needs_a_fault_that_explains_it(features: Features, faults: dict[str, Any], is_allowed: bool) -> None:
    assert Promises(features, FaultRecord(SHARDS, **faults), History()).allows(*check_history(LOSS)) == is_allowed


def test_write_on_all_disks_must_survive_a_failover() -> None:
    promises = Promises(ALWAYS, FaultRecord(SHARDS, **FAILOVER), History(values_on_all_disks={1}))
    assert not promises.allows(*check_history(LOSS))


@pytest.mark.parametrize(("hosts", "wrong"), [("a", ["created", "dropped"]), ("ab", [])])
def test_change_of_an_index_may_be_lost_only_by_all_shards(hosts: str, wrong: list[str]) -> None:
    history = History(indexes={"created": (True, 10, 10.1), "dropped": (False, 10, 10.1)})
    promises = Promises(EVERYSEC, FaultRecord(SHARDS, **lose_power(11, *hosts)), history)
    assert promises.list_wrong_indexes(["dropped"]) == wrong


def test_history_without_a_final_read_is_checked_up_to_its_last_read() -> None:
    operations = [*LOSS, Operation(Action.APPEND, "k", Outcome.OK, 60, 61, 2)]
    assert [violation.evidence[0].value for violation in check_history(end_at_last_reads(operations))] == [1]
