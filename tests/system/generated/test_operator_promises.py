"""Which losses an operator plan reports."""

import pytest

from hashslot.verify.history import Action, Operation, Outcome
from tests.system.generated.operator_promises import RoundPromises

SETTLED = 1
RECENT = 2


def read(at_s, *elements):
    return Operation(Action.READ_LIST, "key", Outcome.OK, at_s, at_s + 0.1, elements=elements)


def begin_round(is_synchronous=True):
    return RoundPromises([read(1, SETTLED)], is_synchronous=is_synchronous)


def list_lost(promises):
    history = [Operation(Action.APPEND, "key", Outcome.OK, 3, 3.1, RECENT), read(9)]
    return [violation.evidence[0].value for violation in promises.find_violations(history)]


def test_asynchronous_mode_must_keep_only_settled_values():
    assert list_lost(begin_round()) == [SETTLED, RECENT]
    assert list_lost(begin_round(is_synchronous=False)) == [SETTLED]


def test_empty_read_is_reported_although_the_value_returns():
    (violation,) = begin_round(is_synchronous=False).find_violations([read(2), read(3, SETTLED)])
    assert violation.anomaly == "stale"


def test_destruction_excuses_only_its_own_values():
    promises = begin_round()
    promises.on_last_copy_destroyed([SETTLED])
    assert list_lost(promises) == [RECENT]


@pytest.mark.parametrize(
    ("key", "at_s", "lost"), [("key", 4, [SETTLED]), ("key", 2, [SETTLED, RECENT]), ("other", 4, [SETTLED, RECENT])]
)
def test_override_excuses_only_the_earlier_writes_of_the_round_to_its_keys(key, at_s, lost):
    promises = begin_round()
    promises.on_data_given_up([key], at_s)
    assert list_lost(promises) == lost


@pytest.mark.parametrize(
    ("is_synchronous", "witnesses", "crashed", "may_serve"),
    [(True, ["b", "c"], "a", False), (True, ["b", "c"], "c", True), (True, [], "a", True), (False, ["b"], "a", True)],
)
def test_older_files_are_excused_only_if_no_other_shard_knows_better(is_synchronous, witnesses, crashed, may_serve):
    promises = begin_round(is_synchronous)
    promises.on_copy_outdated("a", witnesses)
    promises.on_memory_lost(crashed)
    assert promises.may_serve_older_files("a") == may_serve
