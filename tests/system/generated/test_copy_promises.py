"""Which syncs the judge of copies reports."""

from typing import Any

import pytest

from tests.system.generated.copy_promises import CopyPromises, Takeover

OVERWRITTEN = "better copy overwritten"
ABANDONED = "abandoned history won"


def acknowledge(promises: CopyPromises, host: str, *values: int) -> CopyPromises:
    for value in values:
        promises.on_acknowledged(host, value)
    return promises


def take_over(promises: CopyPromises, host: str, values: set[int], **circumstances: Any) -> None:
    promises.on_takeover(Takeover(host, 1.0, frozenset(values), **circumstances))


def judge(promises: CopyPromises, host: str, values: set[int], offered: set[int]) -> str:
    finding = promises.judge_sync(host, values, offered)
    return finding.kind if finding else ""


@pytest.mark.parametrize(
    ("circumstances", "kind"),
    [
        ({"is_after_restart": True, "reachable": ["replica"]}, OVERWRITTEN),
        ({"is_after_restart": True, "reachable": ["sibling"]}, ""),
        ({"is_after_restart": True, "is_from_file": True}, ""),
        ({"reachable": ["replica"]}, ""),
    ],
    ids=["reachable", "only another was reachable", "returned later", "ordinary failover"],
)
def test_longer_copy_must_win_only_if_it_was_reachable_after_a_restart(circumstances: dict[str, Any], kind: str) -> None:
    promises = acknowledge(CopyPromises(), "primary", 1, 2)
    take_over(promises, "primary", {1}, **circumstances)
    assert judge(promises, "replica", {1, 2}, {1}) == kind


@pytest.mark.parametrize(
    ("values", "offered"),
    [({1}, {1}), ({1, 3}, {1}), ({1, 2}, {1, 2})],
    ids=["destroyed by the crash", "never acknowledged", "restored since"],
)
def test_sync_that_removes_no_acknowledged_value_is_allowed(values: set[int], offered: set[int]) -> None:
    promises = acknowledge(CopyPromises(), "primary", 1, 2)
    take_over(promises, "primary", {1}, is_after_restart=True, reachable=["replica"])
    assert judge(promises, "replica", values, offered) == ""


def fail_over_without_tail() -> CopyPromises:
    """Return the promises after "new" has replaced "old" without the values 2 and 3, and has acknowledged 4."""
    promises = acknowledge(CopyPromises(), "old", 1, 2, 3)
    take_over(promises, "new", {1})
    return acknowledge(promises, "new", 4)


@pytest.mark.parametrize(
    ("circumstances", "holder", "kind"),
    [
        ({"is_from_file": True}, "new", ABANDONED),
        ({"reachable": ["new"]}, "new", ABANDONED),
        ({"reachable": ["sibling"]}, "sibling", ABANDONED),
        ({"is_from_file": True, "is_after_restart": True}, "sibling", ""),
        ({}, "new", ""),
    ],
    ids=["from a file", "beside the primary", "beside a replica", "replica returned later", "ordinary failover"],
)
def test_abandoned_history_must_not_replace_later_writes(circumstances: dict[str, Any], holder: str, kind: str) -> None:
    promises = fail_over_without_tail()
    take_over(promises, "old", {1, 2, 3}, **circumstances)
    assert judge(promises, holder, {1, 4}, {1, 2, 3}) == kind


def test_longer_copy_of_an_abandoned_history_may_be_overwritten() -> None:
    promises = fail_over_without_tail()
    assert promises.judge_early_sync("old", {1, 2, 3}, {1, 4}) is None
    take_over(promises, "new", {1, 4}, is_after_restart=True, is_from_file=True, reachable=["old"])
    assert judge(promises, "old", {1, 2, 3}, {1, 4}) == ""


def test_restarted_primary_must_not_overwrite_a_better_copy_before_it_serves() -> None:
    promises = acknowledge(CopyPromises(), "primary", 1, 2)
    assert promises.judge_early_sync("replica", {1, 2}, {1}).kind == OVERWRITTEN
    assert promises.judge_early_sync("replica", {1}, {1, 2}) is None
