"""Check a history for linearizability, and explain each violation with a few operations. No I/O.

A history is linearizable if every operation appears to take effect at one instant between its start and its end. Keys
are independent, so each is checked alone. Because every write has a unique value, each read names the writes that it
saw, and no search is needed:

- The final read of a list gives the order of all its appends.
- For a register, a write and the reads of its value must be adjacent in any valid order. Two such groups conflict if
  each has an operation that ended before one of the other's began (Gibbons and Korach, "Testing Shared Memories", 1997).
"""

import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from enum import StrEnum
from itertools import accumulate

from msgspec import Struct

from hashslot.verify.history import NIL, Action, Operation, Outcome

_RankedOperation = tuple[int, Operation]
"""An operation on a list, after its rank: its position in the order in which the operations must have taken effect."""


class Anomaly(StrEnum):
    """The kinds of violation, most serious first."""

    LOST = "lost"
    """An append that was acknowledged, or that a client read, is missing from the final list."""
    DUPLICATED = "duplicated"
    """One append appears twice in a list."""
    UNEXPECTED = "unexpected"
    """A read returned a value whose write was refused, had not started, or does not exist."""
    STALE = "stale"
    """A read returned older data than an operation that had ended before the read began."""
    REORDERED = "reordered"
    """Appends appear in an order that contradicts another read, or the order in which they were made."""


class Violation(Struct, frozen=True):
    """One anomaly, with the operations that prove it."""

    anomaly: Anomaly
    summary: str
    evidence: tuple[Operation, ...]
    """The operation that is at fault or was lost, followed by those that it contradicts."""


def check_history(history: Iterable[Operation]) -> list[Violation]:
    """Return the violations in `history`, earliest first. The list is empty if the history is linearizable.

    Lost appends can only be recognized by a final read: an LRANGE that began after every acknowledged operation on its
    list had ended. Lists without one are skipped; `find_unverified_keys` names them.
    """
    violations: list[Violation] = []
    for operations in _group_by_key(history):
        if not _is_list(operations):
            violations += _check_register(operations)
        elif final := _find_final_read(operations):
            violations += _check_list(operations, final)
    return sorted(violations, key=lambda violation: violation.evidence[0].start_s)


def find_unverified_keys(history: Iterable[Operation]) -> list[str]:
    """Return the keys of the lists in `history` that `check_history` skips because they have no final read."""
    return [group[0].key for group in _group_by_key(history) if _is_list(group) and _find_final_read(group) is None]


def _group_by_key(history: Iterable[Operation]) -> Iterable[list[Operation]]:
    """Return the operations on each key, without the reads that returned nothing."""
    by_key = defaultdict[str, list[Operation]](list)
    for operation in history:
        if operation.is_write or operation.outcome is Outcome.OK:
            by_key[operation.key].append(operation)
    return by_key.values()


def _is_list(operations: Sequence[Operation]) -> bool:
    """Return whether `operations`, which are all on one key, use it as a list and not as a string (a register)."""
    return operations[0].action in (Action.APPEND, Action.READ_LIST)


def _explain_unexpected_value(read: Operation, value: int, write: Operation | None) -> Violation | None:
    """Return a violation if `read` returned a `value` that was never written, was refused, or was written only later.

    `write` is the operation that wrote `value`, or None if there is none.
    """
    if write is None:
        return Violation(Anomaly.UNEXPECTED, f"A read returned {value}, which no client wrote.", (read,))
    if write.outcome is Outcome.REFUSED:
        return Violation(Anomaly.UNEXPECTED, f"A read returned {value}, although its write was refused.", (read, write))
    if read.end_s < write.start_s:
        return Violation(Anomaly.UNEXPECTED, f"A read returned {value} before its write began.", (read, write))
    return None


# Lists ----------------------------------------------------------------------------------------------------------------


def _find_final_read(operations: Sequence[Operation]) -> Operation | None:
    """Return the read that began after all other acknowledged `operations` on a list had ended, or None."""
    acknowledged = [operation for operation in operations if operation.outcome is Outcome.OK]
    last = max(acknowledged, key=lambda operation: operation.start_s, default=None)
    if last is None or last.is_write:
        return None
    return last if all(operation is last or operation.end_s < last.start_s for operation in acknowledged) else None


def _check_list(operations: Sequence[Operation], final: Operation) -> Iterator[Violation]:
    """Yield the violations among the `operations` on one list, whose last read is `final`.

    A value that is lost, duplicated or unexpected is reported once and then ignored, so that it does not make every
    later read a violation too.
    """
    appends = {operation.value: operation for operation in operations if operation.is_write}
    reads = sorted((operation for operation in operations if not operation.is_write), key=lambda read: read.end_s)
    faulty = _find_faulty_values(appends, reads, final)
    yield from faulty.values()

    order = [value for value in final.elements if value not in faulty]
    # In the only possible order, the append at index i has rank 2i + 1, and a read of n elements has rank 2n.
    ranked = [(2 * index + 1, appends[value]) for index, value in enumerate(order)]
    for read in reads:
        elements = [value for value in read.elements if value not in faulty]
        if elements == order[: len(elements)]:
            ranked.append((2 * len(elements), read))
        else:
            yield Violation(Anomaly.REORDERED, "A read is not a prefix of the final list.", (read, final))
    yield from _find_rank_inversions(ranked)


def _find_faulty_values(appends: dict[int, Operation], reads: Sequence[Operation], final: Operation) -> dict[int, Violation]:
    """Return a violation for each value of one list that is unexpected, duplicated, or missing from the `final` read.

    `appends` maps each value to its append, and `reads` is in order of end time.
    """
    faulty: dict[int, Violation] = {}
    first_reads: dict[int, Operation] = {}
    for read in reads:
        seen: set[int] = set()
        for value in read.elements:
            if value not in first_reads:
                first_reads[value] = read
                if violation := _explain_unexpected_value(read, value, appends.get(value)):
                    faulty[value] = violation
            if value in seen and value not in faulty:
                faulty[value] = Violation(Anomaly.DUPLICATED, f"{value} appears twice.", (appends[value], read))
            seen.add(value)
    for value in appends.keys() - set(final.elements) - faulty.keys():
        append = appends[value]
        if append.outcome is Outcome.OK:
            faulty[value] = Violation(Anomaly.LOST, f"{value} was acknowledged, but is missing at the end.", (append, final))
        elif value in first_reads:
            summary = f"{value} was read, but is missing at the end."
            faulty[value] = Violation(Anomaly.LOST, summary, (append, first_reads[value], final))
    return faulty


def _pick_higher_rank(first: _RankedOperation, second: _RankedOperation) -> _RankedOperation:
    """Return the one of two (rank, operation) pairs that has the higher rank, or `first` on a tie."""
    return second if second[0] > first[0] else first


def _find_rank_inversions(ranked: Sequence[_RankedOperation]) -> Iterator[Violation]:
    """Yield a violation for each stale read and each reordered append among the operations on one list.

    `ranked` pairs each operation with its rank in the order that the list's contents imply. An operation is a violation if
    it began after an operation of higher rank had ended.
    """
    by_end = sorted(ranked, key=lambda pair: pair[1].latest_effect_s)
    ends = [operation.latest_effect_s for _, operation in by_end]
    highest_so_far = list(accumulate(by_end, _pick_higher_rank))
    for rank, operation in ranked:
        ended_count = bisect_left(ends, operation.start_s)
        if ended_count and highest_so_far[ended_count - 1][0] > rank:
            evidence = (operation, highest_so_far[ended_count - 1][1])
            if operation.is_write:
                yield Violation(Anomaly.REORDERED, f"{operation.value} is stored before an earlier append.", evidence)
            else:
                yield Violation(Anomaly.STALE, "A read lacks an element that was already acknowledged or read.", evidence)


# Registers ------------------------------------------------------------------------------------------------------------


class _Version(Struct):
    """One value of a register: of its write and its reads, the one that ended first and the one that began last."""

    first_to_end: Operation
    last_to_start: Operation

    def add_read(self, read: Operation) -> None:
        """Record that `read` returned this value of the key, widening the period in which the value must have existed."""
        if read.end_s < self.first_to_end.latest_effect_s:
            self.first_to_end = read
        if read.start_s > self.last_to_start.start_s:
            self.last_to_start = read


def _check_register(operations: Sequence[Operation]) -> Iterator[Violation]:
    """Yield the consistency violations, such as stale reads, among the GET and SET `operations` on one key.

    An overwritten value that is read again is reported only once.
    """
    creation = Operation(Action.WRITE, operations[0].key, Outcome.OK, -math.inf, -math.inf, NIL)
    writes = {NIL: creation} | {operation.value: operation for operation in operations if operation.is_write}
    versions = {value: _Version(write, write) for value, write in writes.items() if write.outcome is not Outcome.REFUSED}
    for read in operations:
        if not read.is_write:
            if violation := _explain_unexpected_value(read, read.value, writes.get(read.value)):
                yield violation
            else:
                versions[read.value].add_read(read)

    ordered = sorted(versions.values(), key=lambda version: version.first_to_end.latest_effect_s)
    for index, older in enumerate(ordered):
        if newer := _find_intervening_version(ordered, index):
            read = older.last_to_start
            evidence = [read, newer.first_to_end, newer.last_to_start, older.first_to_end]
            summary = f"A read returned {read.value or 'nil'} after {newer.first_to_end.value} had replaced it."
            yield Violation(Anomaly.STALE, summary, tuple(dict.fromkeys(item for item in evidence if item is not creation)))


def _find_intervening_version(ordered: Sequence[_Version], index: int) -> _Version | None:
    """Return a version that provably replaced `ordered[index]` before that one was last read, or None.

    `ordered` is sorted by the time at which each version was first known to exist. The loop passes over only versions
    whose write was in progress at one instant, so it takes at most one step per client.
    """
    older = ordered[index]
    for position in range(index + 1, len(ordered)):
        newer = ordered[position]
        if newer.first_to_end.latest_effect_s >= older.last_to_start.start_s:
            break
        if older.first_to_end.latest_effect_s < newer.last_to_start.start_s:
            return newer
    return None
