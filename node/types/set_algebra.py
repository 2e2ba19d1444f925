"""Union, intersection and difference of sets and sorted sets. A member of a plain set has the score 1.

The inputs are read in pages and searched in place, so an operation costs what its smaller input or its limit requires, and
needs memory only for its result. Scores are combined in the same order as in Redis, because that affects their rounding.
"""

from array import array
from math import nan
from operator import attrgetter
from typing import Any

from hashslot.node.kernels.buffers import SCORED, SET, ElementBuffer, create_buffer
from hashslot.node.kernels.elements import filter_integers
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.types.set import Set
from hashslot.node.types.zset import ZSet

_SUM, _MIN, _MAX, _COUNT = 0, 1, 2, 3
AGGREGATES = {b"SUM": _SUM, b"MIN": _MIN, b"MAX": _MAX, b"COUNT": _COUNT}
"""The ways to combine the scores of a member. COUNT sums the weights, as if every score were 1."""

_ABSENT = nan
_PAGE_MEMBERS = 128
_HASHING_PAYS_RATIO = 8
"""Searching a packed input costs about as much as hashing this many of its members."""
_FILTERING_PAYS_RATIO = 32
"""Formatting and searching for a member of an intset costs about as much as comparing this many numbers."""
_get_size = attrgetter("size")


class Operand:
    """One input of an operation: a set, a sorted set, or None for a missing key."""

    __slots__ = ("_cursor", "_members", "_table", "has_more", "size", "value", "weight")

    def __init__(self, value: Set | ZSet | None, weight: float = 1.0) -> None:
        self.value, self.weight = value, weight
        self.size = 0 if value is None else len(value)
        self.has_more = self.size > 0
        """Whether `read_page` has yet to reach the end."""
        self._cursor: Any = None
        self._table: Any = None
        self._members: ElementBuffer | None = None

    def read_page(self) -> ElementBuffer:
        """Return the next members."""
        if isinstance(self.value, ZSet):
            zset: ZSet = self.value
            start: Int64 = self._cursor or 0
            self._cursor = min(start + _PAGE_MEMBERS, self.size)
            self.has_more = self._cursor < self.size
            return zset.read_ranks(start, self._cursor, True, False)
        assert self.value is not None
        members: Set = self.value
        page = create_buffer(SET)
        self._cursor = members.read_page(page, self._cursor, _PAGE_MEMBERS)
        self.has_more = self._cursor is not None
        return page

    def get_integers(self) -> Any:
        """Return the array of an intset, and None for any other input."""
        if not isinstance(self.value, Set):
            return None
        members: Set = self.value
        return members.store if type(members.store) is array else None

    def filter_by_intsets(self, others: list[Operand], keeps_common: bool) -> list[Operand]:
        """Reduce an unread intset to what it shares with the intsets among `others`, or else to what they all lack.

        Only inputs of a similar size are applied. Return the others.
        """
        numbers = self.get_integers()
        if numbers is None:
            return others
        remaining = []
        other: Operand
        for other in others:
            other_numbers = other.get_integers()
            if other_numbers is None or max(self.size, other.size) > _FILTERING_PAYS_RATIO * min(self.size, other.size):
                remaining.append(other)
            else:
                numbers = filter_integers(numbers, other_numbers, keeps_common)
        self.value, self.size = Set(numbers), len(numbers)
        self.has_more = self.size > 0
        return remaining

    def prepare_lookups(self, count: int) -> None:
        """Choose how `find_score` searches, for about `count` calls."""
        hashes_members = count * _HASHING_PAYS_RATIO >= self.size
        if isinstance(self.value, ZSet):
            zset: ZSet = self.value
            if not zset.is_packed:
                self._table = zset.as_mapping()
            elif hashes_members:
                self._members = zset.read_ranks(0, self.size, True, False)
        elif self.value is not None:
            members: Set = self.value
            if members.table:
                self._table = members.store
            elif hashes_members:
                self._members = members.read_members()

    def find_score(self, page: ElementBuffer, index: int) -> float:
        """Return the score that this input has for the member at `index` of `page`, or NaN if it lacks that member."""
        if self._table is not None:
            return page.look_up(index, self._table)
        if self._members is not None:
            position: Int64 = self._members.find(page, index)
            return _ABSENT if position < 0 else self._members.get_score(position)
        if isinstance(self.value, ZSet):
            zset: ZSet = self.value
            score = zset.get(page.get(index))
            return _ABSENT if score is None else score
        members: Set | None = self.value
        return 1.0 if members is not None and members.contains(page.get(index)) else _ABSENT


def _is_nan(score: float) -> bool:
    """Return whether `score` is NaN."""
    return score != score


def _weigh(score: float, weight: float, aggregate: int) -> float:
    """Return what an input with `weight` contributes for a member with `score`. An infinity times 0 is NaN."""
    return weight if aggregate == _COUNT else score * weight


def _replace_nan(score: float) -> float:
    """Return 0 for NaN, and otherwise `score`."""
    return 0.0 if _is_nan(score) else score


def _combine(total: float, score: float, aggregate: int) -> float:
    """Combine the `total` of a member with another `score`. As in Redis, inf plus -inf is 0, and MIN and MAX ignore NaN."""
    if aggregate == _MIN:
        return score if score < total else total
    if aggregate == _MAX:
        return score if score > total else total
    return _replace_nan(total + score)


# Union ----------------------------------------------------------------------------------------------------------------


def _merge_page(result: ElementBuffer, page: ElementBuffer, weight: float, aggregate: int, is_new: bool) -> None:
    """Add the members of `page` to `result`, or combine their scores. `is_new` promises that it has none of them."""
    index: Int64
    for index in range(len(page)):
        score: float = _replace_nan(_weigh(page.get_score(index), weight, aggregate))
        position: Int64 = -1 if is_new else result.find(page, index)
        if position < 0:
            result.copy_from(page, index, score)
        else:
            result.set_score(position, _combine(result.get_score(position), score, aggregate))


def _unite(operands: list[Operand], layout: int, aggregate: int) -> ElementBuffer:
    """Return the members of any of `operands`, in the order of their first appearance."""
    result = create_buffer(layout)
    operand: Operand
    for operand in operands:
        is_first = not len(result)
        while operand.has_more:
            _merge_page(result, operand.read_page(), operand.weight, aggregate, is_first)
    return result


def unite_scores(operands: list[Operand], aggregate: int) -> ElementBuffer:
    """Return the members of any of `operands`, with their weighted and combined scores."""
    return _unite(sorted(operands, key=_get_size), SCORED, aggregate)


def unite_members(operands: list[Operand]) -> ElementBuffer:
    """Return the members of any of the plain sets `operands`: ascending if all are intsets, as in Redis."""
    intsets = []
    operand: Operand
    for operand in operands:
        members: Any = operand.value
        if members is not None:
            if type(members.store) is not array:
                return _unite(operands, SET, _SUM)
            intsets.append(members.store)
    numbers = array("q", sorted(set().union(*intsets)))
    result = create_buffer(SET)
    result.add_integers(numbers, 0, len(numbers))
    return result


def count_union(operands: list[Operand], limit: int) -> int:
    """Return the number of members of any of `operands`, but at most `limit`. The largest input is not read."""
    by_size = sorted(operands, key=_get_size, reverse=True)
    largest: Operand = by_size[0]
    others = create_buffer(SET)
    for operand in by_size[1:]:
        if largest.size + len(others) < limit:
            _merge_page(others, subtract(operand, [largest], SET, limit), 1.0, _SUM, False)
    return min(largest.size + len(others), limit)


# Intersection and difference ------------------------------------------------------------------------------------------


class Intersection:
    """The members that all inputs have, in the order of the smallest input.

    An infinite score with the weight 0 counts as 0. With `keeps_nan`, that holds only for the smallest input.

    Attributes:
        has_replaced_nan: whether `keeps_nan` may have changed the result.
    """

    __slots__ = ("_aggregate", "_keeps_nan", "_others", "has_replaced_nan", "smallest")

    def __init__(self, operands: list[Operand], aggregate: int = _SUM, keeps_nan: bool = False) -> None:
        self._others = sorted(operands, key=_get_size)
        self.smallest: Operand = self._others.pop(0)
        self._aggregate, self._keeps_nan, self.has_replaced_nan = aggregate, keeps_nan, False

    def compute(self, layout: int, limit: int) -> ElementBuffer:
        """Return at most `limit` members in `layout`. Call this only once."""
        remaining = self.smallest.filter_by_intsets(self._others, True)
        if layout != SCORED:  # Otherwise every input still adds to the scores.
            self._others = remaining
        other: Operand
        for other in self._others if self.smallest.size else ():
            other.prepare_lookups(min(self.smallest.size, limit))
        result = create_buffer(layout)
        index: Int64
        while self.smallest.has_more:
            page = self.smallest.read_page()
            for index in range(len(page)):
                score: float = self._find_total(page, index)
                if not _is_nan(score):
                    result.copy_from(page, index, score)
                    if len(result) == limit:
                        return result
        return result

    def _find_total(self, page: ElementBuffer, index: int) -> float:
        """Return the combined score of the member at `index` of `page`, or NaN if another input lacks it."""
        total: float = _replace_nan(_weigh(page.get_score(index), self.smallest.weight, self._aggregate))
        other: Operand
        for other in self._others:
            score: float = other.find_score(page, index)
            if _is_nan(score):
                return _ABSENT
            score = _weigh(score, other.weight, self._aggregate)
            if _is_nan(score) and not self._keeps_nan:
                score, self.has_replaced_nan = 0.0, True
            total = _combine(total, score, self._aggregate)
        return total


def subtract(first: Operand, others: list[Operand], layout: int, limit: int) -> ElementBuffer:
    """Return at most `limit` members of `first` that none of `others` has, in the order of `first` and in `layout`."""
    result = create_buffer(layout)
    smaller: list[Operand] = []
    searched: list[Operand] = []
    others = first.filter_by_intsets(others, False)
    other: Operand
    for other in others:
        if other.value is first.value:
            return result
        if len(others) > 2 and other.size < min(first.size, limit):  # Many small inputs are searched as one.
            smaller.append(other)
        else:
            other.prepare_lookups(min(first.size, limit))
            searched.append(other)
    excluded = _unite(smaller, SET, _SUM)
    index: Int64
    while first.has_more:
        page = first.read_page()
        for index in range(len(page)):
            if not (smaller and excluded.find(page, index) >= 0) and not _is_in_any(searched, page, index):
                result.copy_from(page, index, page.get_score(index))
                if len(result) == limit:
                    return result
    return result


def _is_in_any(operands: list[Operand], page: ElementBuffer, index: int) -> bool:
    """Return whether any of `operands` has the member at `index` of `page`."""
    operand: Operand
    for operand in operands:  # noqa: SIM110 - Compiled, a generator is many times slower.
        if not _is_nan(operand.find_score(page, index)):
            return True
    return False
