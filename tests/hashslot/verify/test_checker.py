"""The checker accepts linearizable histories and rejects others, as judged by hand and by exhaustive search."""

import random
from array import array
from itertools import combinations, permutations

import pytest

from hashslot.verify.checker import Anomaly, check_history, find_unverified_keys
from hashslot.verify.history import FOREIGN, NIL, Action, Operation, Outcome

OK, REFUSED, UNKNOWN = Outcome.OK, Outcome.REFUSED, Outcome.UNKNOWN
LOST, DUPLICATED, UNEXPECTED, STALE, REORDERED = Anomaly


def append(value, start, end, outcome=OK):
    return Operation(Action.APPEND, "list", outcome, start, end, value)


def read_list(elements, start, end, outcome=OK):
    return Operation(Action.READ_LIST, "list", outcome, start, end, elements=array("q", elements))


def write(value, start, end, outcome=OK):
    return Operation(Action.WRITE, "register", outcome, start, end, value)


def read(value, start, end, outcome=OK):
    return Operation(Action.READ, "register", outcome, start, end, value)


GOOD = {
    "empty": [],
    "sequential appends": [append(1, 0, 1), append(2, 2, 3), read_list([1, 2], 4, 5)],
    "concurrent appends in either order": [append(1, 0, 3), append(2, 1, 2), read_list([2, 1], 4, 5)],
    "read during an append": [append(1, 0, 3), read_list([], 1, 2), read_list([1], 4, 5)],
    "unknown append is absent": [append(1, 0, 1, UNKNOWN), read_list([], 2, 3)],
    "unknown append lands late": [append(1, 0, 1, UNKNOWN), append(2, 2, 3), read_list([2, 1], 4, 5)],
    "refused append is absent": [append(1, 0, 1, REFUSED), read_list([], 2, 3)],
    "failed reads prove nothing": [write(1, 0, 1), read(NIL, 2, 3, UNKNOWN), read(NIL, 4, 5, REFUSED)],
    "nil before the first write": [read(NIL, 0, 1), write(1, 2, 3), read(1, 4, 5)],
    "concurrent writes in either order": [write(1, 0, 3), write(2, 1, 2), read(1, 4, 5)],
    "unknown write lands late": [write(1, 0, 1, UNKNOWN), write(2, 2, 3), read(2, 4, 5), read(1, 6, 7)],
}

BAD = {
    "acknowledged append is missing": ([append(1, 0, 1), append(2, 2, 3), read_list([2], 4, 5)], [LOST]),
    "a read showed what later vanished": ([append(1, 0, 1, UNKNOWN), read_list([1], 2, 3), read_list([], 4, 5)], [LOST]),
    "a loss is reported once": ([append(1, 0, 1), read_list([1], 2, 3), read_list([], 4, 5), read_list([], 6, 7)], [LOST]),
    "append applied twice": ([append(1, 0, 1), read_list([1, 1], 2, 3), read_list([1, 1], 4, 5)], [DUPLICATED]),
    "refused append took effect": ([append(1, 0, 1, REFUSED), read_list([1], 2, 3)], [UNEXPECTED]),
    "element from nowhere": ([read_list([FOREIGN], 0, 1)], [UNEXPECTED]),
    "list read misses an append": ([append(1, 0, 1), read_list([], 2, 3), read_list([1], 4, 5)], [STALE]),
    "list goes back": ([append(1, 0, 9), read_list([1], 1, 2), read_list([], 3, 4), read_list([1], 10, 11)], [STALE]),
    "sequential appends swapped": ([append(1, 0, 1), append(2, 2, 3), read_list([2, 1], 4, 5)], [REORDERED]),
    "reads disagree": ([append(1, 0, 1), append(2, 0, 1), read_list([1, 2], 2, 3), read_list([2, 1], 4, 5)], [REORDERED]),
    "register is nil after a write": ([write(1, 0, 1), read(NIL, 2, 3)], [STALE]),
    "register has the older value": ([write(1, 0, 1), write(2, 2, 3), read(1, 4, 5), read(1, 6, 7)], [STALE]),
    "register flips back": ([write(1, 0, 9), write(2, 0, 9), read(1, 1, 2), read(2, 3, 4), read(1, 5, 6)], [STALE]),
    "read from the future": ([read(1, 0, 1), write(1, 2, 3)], [UNEXPECTED]),
    "refused write took effect": ([write(1, 0, 1, REFUSED), read(1, 2, 3)], [UNEXPECTED]),
}


@pytest.mark.parametrize("name", GOOD)
def test_good_history_has_no_violation(name):
    assert check_history(GOOD[name]) == []
    assert find_unverified_keys(GOOD[name]) == []


@pytest.mark.parametrize("name", BAD)
def test_bad_history_has_the_expected_violations(name):
    history, expected = BAD[name]
    assert [violation.anomaly for violation in check_history(history)] == expected


@pytest.mark.parametrize(
    "history",
    [[append(1, 0, 1)], [append(1, 0, 1), read_list([], 2, 3, UNKNOWN)], [append(1, 0, 3), read_list([], 1, 2)]],
    ids=["no read", "failed read", "concurrent read"],
)
def test_list_without_a_final_read_is_reported_as_unverified(history):
    assert (check_history(history), find_unverified_keys(history)) == ([], ["list"])


def is_linearizable(history):
    """Try every order of every subset of the operations that may have taken effect."""
    certain = [operation for operation in history if operation.outcome is OK]
    optional = [operation for operation in history if operation.is_write and operation.outcome is UNKNOWN]
    subsets = [subset for size in range(len(optional) + 1) for subset in combinations(optional, size)]
    return any(is_valid_order(order) for subset in subsets for order in permutations([*certain, *subset]))


def is_valid_order(order):
    written = []
    for index, operation in enumerate(order):
        if any(later.outcome is OK and later.end_s < operation.start_s for later in order[index + 1 :]):
            return False
        if operation.is_write:
            written.append(operation.value)
        elif list(operation.elements) != written if operation.key == "list" else operation.value != [NIL, *written][-1]:
            return False
    return True


def draw_history(source, is_list):
    """Return a short history with plausible replies. Integer times make ties between starts and ends common."""

    def draw_times():
        start = source.randrange(8)
        return start, start + source.randrange(4)

    values = list(range(1, source.randint(1, 3) + 1))
    outcomes = [OK, OK, OK, UNKNOWN, REFUSED]
    history = [(append if is_list else write)(value, *draw_times(), source.choice(outcomes)) for value in values]
    if not is_list:
        return history + [read(source.choice([NIL, *values]), *draw_times()) for _ in range(source.randint(1, 3))]
    order = source.sample(values, len(values))
    for times in [*(draw_times() for _ in range(source.randint(0, 2))), (20, 21)]:
        elements = order[: source.choice([len(order), source.randint(0, len(order))])]
        history.append(read_list(elements if source.random() < 0.9 else source.choices(values, k=2), *times))
    return history


@pytest.mark.parametrize("is_list", [True, False], ids=["lists", "registers"])
def test_checker_agrees_with_exhaustive_search(is_list):
    source, good_count = random.Random(23), 0
    for _ in range(3000):
        history = draw_history(source, is_list)
        violations = check_history(history)
        assert (not violations) == is_linearizable(history), history
        assert all(operation in history for violation in violations for operation in violation.evidence)
        good_count += not violations
    assert 300 < good_count < 2700, "the histories must include many of both kinds"


def test_long_concurrent_history_passes_until_one_read_is_made_stale():
    history, last = [], NIL
    for instant in range(1, 40_000, 2):
        history += [write(instant, instant - 4, instant + 4), read(instant, instant - 3, instant + 5)]
        last = instant
    assert check_history(history) == []
    (violation,) = check_history([*history, read(1001, last, last + 1)])
    assert (violation.anomaly, violation.evidence[0].value) == (STALE, 1001) and len(violation.evidence) <= 4
