"""The sorted set type: members with scores, found by member in O(1) and by rank, score or lexical order in O(log N).

A small sorted set, which Redis would store as a listpack, is packed into one bytes object: the 8-byte scores, then the
members in the same order with a zero byte before, between and after them. Python objects would take six times as much,
and a member lookup is a single substring search (`kernels/scores.py`). A larger set is a `ScoreTable` (`score_tables.py`).
"""

from array import array
from collections.abc import Mapping
from typing import Any, Protocol

from hashslot.gossip.ids import RandomSource
from hashslot.node.kernels.buffers import LIST, SCORED, ElementBuffer, create_buffer
from hashslot.node.kernels.elements import join_elements
from hashslot.node.kernels.scores import (
    count_below_score,
    delete_ranks,
    find_rank,
    get_score,
    insert_member,
    narrow_scores,
    widen_scores,
)
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.types.tables.random_members import IndexDrawer, is_small_sample, sample_elements
from hashslot.node.types.tables.score_tables import DictScoreTable, ScoreSnapshot, ScoreTable, create_score_table

_PACKED_MEMBERS_MAX = 256
_PACKED_BYTES_MAX = 16 * 1024
_REMOVED_IN_PLACE_MAX = 10_000
_REMOVALS_PER_COPY = 4
"""Copying a member costs as much as removing about four."""
_EMPTY_PACK = b"\0"


class ZSetLimits(Protocol):
    """The settings up to which (inclusive) a sorted set is a listpack."""

    @property
    def zset_max_listpack_entries(self) -> int:
        """The most members that a sorted set may have in the listpack encoding (`zset-max-listpack-entries`)."""

    @property
    def zset_max_listpack_value(self) -> int:
        """The longest member, in bytes, that a sorted set may have in the listpack encoding (`zset-max-listpack-value`)."""


ScoreRange = tuple[float, float, bool, bool]
"""A range of scores: its low bound, its high bound, and for each whether it is exclusive."""


class LexBound:
    """One end of a lexical range. `infinite` is -1 for "-" (before all members), 1 for "+" (after all), otherwise 0."""

    __slots__ = ("excluded", "infinite", "member")

    def __init__(self, member: bytes, excluded: bool = False, infinite: int = 0) -> None:
        self.member, self.excluded, self.infinite = member, excluded, infinite


class LexRange:
    """A bytewise range of members, for sorted sets whose scores are all equal."""

    __slots__ = ("high", "low")

    def __init__(self, low: LexBound, high: LexBound) -> None:
        self.low, self.high = low, high

    def is_empty(self) -> bool:
        """Return whether the range cannot contain any member."""
        low, high = self.low, self.high
        if low.infinite or high.infinite:
            return low.infinite >= high.infinite
        return low.member >= high.member if low.excluded or high.excluded else low.member > high.member

    def is_above_min(self, member: bytes) -> bool:
        """Return whether `member` satisfies the lower bound."""
        low = self.low
        if low.infinite:
            return low.infinite < 0
        return member > low.member if low.excluded else member >= low.member

    def is_below_max(self, member: bytes) -> bool:
        """Return whether `member` satisfies the upper bound."""
        high = self.high
        if high.infinite:
            return high.infinite > 0
        return member < high.member if high.excluded else member <= high.member


class ZSet:
    """The value of a sorted set key. It is never empty while the key exists.

    `skiplist` says whether Redis would use the skiplist encoding, which never reverts to a listpack. It is None for a
    set loaded from a file, and `normalize_encoding` must be called before such a set is modified.
    """

    __slots__ = ("_count", "_packed", "_table", "skiplist")

    def __init__(self) -> None:
        """Create an empty sorted set in the listpack encoding."""
        self._packed: bytes | None = _EMPTY_PACK
        self._count = 0
        """The number of members while the set is packed."""
        self._table: ScoreTable = _NO_TABLE
        self.skiplist: bool | None = False

    @classmethod
    def from_loaded(cls, scores: dict[bytes, float], *, listpack: bool) -> ZSet:
        """Build a sorted set from the member-to-score mapping `scores` of an RDB file, taking ownership of it.

        `listpack` says whether the file stored it as a listpack. The encoding stays undecided until `normalize_encoding`
        is called.
        """
        if not listpack:
            return cls.from_loaded_table(create_score_table(scores))
        zset = ZSet()
        members = create_buffer(SCORED)
        for member, score in scores.items():
            members.append(member, score)
        zset._store_members(members)
        zset.skiplist = None
        return zset

    @classmethod
    def from_loaded_table(cls, table: ScoreTable) -> ZSet:
        """Build a sorted set around `table`, into which its members have been loaded from RDB data.

        The encoding stays undecided until `normalize_encoding` is called.
        """
        zset = ZSet()
        zset._packed, zset._table, zset.skiplist = None, table, None
        return zset

    def get_skiplist_table(self) -> ScoreTable | None:
        """Return the table of a sorted set whose encoding is certainly skiplist, and otherwise None."""
        return self._table if self.skiplist and self._packed is None else None

    @classmethod
    def from_members(cls, members: ElementBuffer, limits: ZSetLimits) -> ZSet:
        """Build a sorted set from the distinct `members` of a command's complete result, as for ZUNIONSTORE."""
        zset = ZSet()
        zset.skiplist = not _fit_listpack(members, limits)
        zset._store_members(members)
        return zset

    def _store_members(self, members: ElementBuffer) -> None:
        """Replace the contents with `members`: packed if the encoding is listpack and they fit, and otherwise in a table."""
        count: Int64 = len(members)
        index: Int64
        if not self.skiplist:
            for index in range(count):
                if members.get_score(index) == 0:
                    members.set_score(index, 0.0)  # A listpack stores 0 as an integer, so -0 loses its sign.
        if not self.skiplist and count <= _PACKED_MEMBERS_MAX:
            members = members.sort(False, count)
            names = join_elements(members.to_list())
            if len(names) <= _PACKED_BYTES_MAX:
                self._packed = array("d", [members.get_score(index) for index in range(count)]).tobytes() + names
                self._count, self._table = count, _NO_TABLE
                return
        self._store_as_table(members)

    def _store_as_table(self, members: ElementBuffer) -> None:
        """Replace the contents with a table of `members`."""
        table = create_score_table({})
        table.add_all(members)
        self._table, self._packed = table, None

    def __len__(self) -> int:
        return self._count if self._packed is not None else len(self._table)

    def __reduce__(self) -> tuple[Any, ...]:
        return ZSet, (), (self._packed, self._count, self._table, self.skiplist)

    def __setstate__(self, state: tuple[bytes | None, int, ScoreTable, bool | None]) -> None:
        self._packed, self._count, self._table, self.skiplist = state

    def copy(self) -> ZSet:
        """Return an independent copy."""
        clone = ZSet()
        clone._packed, clone._count, clone.skiplist = self._packed, self._count, self.skiplist
        if self._packed is None:
            clone._table = self._table.copy()
        return clone

    @property
    def is_packed(self) -> bool:
        """Whether the members are packed into one bytes object, and not in a table."""
        return self._packed is not None

    def get_storage(self) -> tuple[bytes | ScoreTable, int]:
        """Return the packed form or the table, and the number of members, for a kernel to read."""
        return self._table if self._packed is None else self._packed, len(self)

    # Encoding -----------------------------------------------------------------------------------------------------

    def normalize_encoding(self, limits: ZSetLimits) -> None:
        """Give a sorted set that was loaded from a file the encoding that Redis would have chosen under `limits`."""
        if self.skiplist is not None:
            return
        if self._packed is None:
            self.skiplist = len(self) > limits.zset_max_listpack_entries or not _fit_listpack(self.read_all(), limits)
            if not self.skiplist:
                self._store_members(self.read_all())
        elif self._count > limits.zset_max_listpack_entries:
            self.convert_to_skiplist()
        else:
            self.skiplist = False

    def convert_to_skiplist(self) -> None:
        """Convert to the skiplist encoding, before adding more than a listpack can hold."""
        if self._packed is not None:
            self._store_as_table(self.read_all())
        self.skiplist = True

    @property
    def is_compact(self) -> bool:
        """Whether the sorted set is saved in RDB files as a listpack rather than a skiplist.

        This is also valid for a set that was just loaded, whose encoding `normalize_encoding` has not chosen yet.
        """
        return not self.skiplist if self.skiplist is not None else self._packed is not None

    def encoding(self, limits: ZSetLimits) -> str:
        """Return the name that OBJECT ENCODING reports."""
        self.normalize_encoding(limits)
        return "skiplist" if self.skiplist else "listpack"

    # Writing ----------------------------------------------------------------------------------------------------------

    def put(self, member: bytes, old_score: float | None, score: float, limits: ZSetLimits) -> None:
        """Set the score of `member`, whose current score the caller has looked up as `old_score` (None if it is absent).

        On a set that was loaded from a file, call `normalize_encoding` first.
        """
        if not self.skiplist:
            if old_score is None and (
                len(self) >= limits.zset_max_listpack_entries or len(member) > limits.zset_max_listpack_value
            ):
                self.convert_to_skiplist()
            elif score == 0:
                score = 0.0  # A listpack stores 0 as an integer, so -0 loses its sign.
        packed, count = self._packed, self._count
        if packed is None:
            self._table.put(member, score)
        elif count >= _PACKED_MEMBERS_MAX or len(packed) + len(member) >= _PACKED_BYTES_MAX:
            self._store_as_table(self.read_all())
            self._table.put(member, score)
        elif old_score is None:
            self._packed = insert_member(packed, count, member, score)
            self._count += 1
        else:
            rank: Int64 = find_rank(packed, count, member)
            self._packed = insert_member(delete_ranks(packed, count, rank, rank + 1), count - 1, member, score)

    def remove(self, member: bytes) -> bool:
        """Remove `member`. Return False if it was not present."""
        if self._packed is None:
            return self._table.remove(member)
        rank: Int64 = find_rank(self._packed, self._count, member)
        if rank >= 0:
            self.remove_ranks(rank, rank + 1)
        return rank >= 0

    def remove_ranks(self, start: int, stop: int) -> ScoreTable | None:
        """Remove the members from rank `start` up to but not including `stop`.

        If few of many members remain, they are copied instead, and the old table is returned to be freed incrementally.
        """
        if start >= stop:
            return None
        if self._packed is not None:
            self._packed = delete_ranks(self._packed, self._count, start, stop)
            self._count -= stop - start
            return None
        table = self._table
        if stop - start <= _REMOVALS_PER_COPY * (len(table) - (stop - start)) + _REMOVED_IN_PLACE_MAX:
            table.remove_ranks(start, stop)
            return None
        remaining = self.read_ranks(0, start, True, False)
        table.read_into(remaining, stop, len(table), False)
        self._store_as_table(remaining)
        return table

    # Searching ----------------------------------------------------------------------------------------------------

    def get(self, member: bytes) -> float | None:
        """Return the score of `member`, or None if it is absent."""
        if self._packed is None:
            return self._table.get(member)
        rank = find_rank(self._packed, self._count, member)
        if rank < 0:
            return None
        return get_score(self._packed, rank)

    def rank(self, member: bytes) -> int | None:
        """Return the 0-based rank of `member`, or None if it is absent."""
        if self._packed is None:
            return self._table.rank(member)
        rank = find_rank(self._packed, self._count, member)
        return None if rank < 0 else rank

    def read_ranks(self, start: int, stop: int, with_scores: bool, reverse: bool) -> ElementBuffer:
        """Return the members from rank `start` up to but not including `stop`, and their scores if requested.

        `reverse` gives them in descending order. Here and below, 0 <= start <= stop <= size must hold.
        """
        members = create_buffer(SCORED if with_scores else LIST)
        self._read_into(members, start, stop, reverse)
        return members

    def _read_into(self, members: ElementBuffer, start: int, stop: int, reverse: bool) -> None:
        """Add what `read_ranks` would return to `members`."""
        if self._packed is None:
            self._table.read_into(members, start, stop, reverse)
        else:
            members.add_ranks(self._packed, self._count, start, stop, reverse)

    def read_all(self) -> ElementBuffer:
        """Return all members in rank order, with their scores."""
        return self.read_ranks(0, len(self), True, False)

    def slice(self, start: int, stop: int) -> tuple[list[bytes], list[float]]:
        """Return the members from rank `start` up to but not including `stop`, and their scores."""
        members = self.read_ranks(start, stop, True, False)
        return members.to_list(), [members.get_score(index) for index in range(len(members))]

    def snapshot(self) -> ScoreSnapshot:
        """Return a snapshot of the members, for saving them incrementally.

        The sorted set must be stored as a table, and not packed into bytes.
        """
        return self._table.snapshot()

    def list_ascending(self) -> tuple[list[bytes], list[float]]:
        """Return all members in rank order, and their scores."""
        return self.slice(0, len(self))

    def as_mapping(self) -> Mapping[bytes, float]:
        """Return a mapping from members to scores, in no particular order. The caller must not modify it."""
        return self._table.as_mapping() if self._packed is None else dict(zip(*self.list_ascending(), strict=True))

    def find_ranks_by_score(self, bounds: ScoreRange) -> tuple[int, int]:
        """Return the half-open range of ranks whose scores are within `bounds`. Both ranks are equal if there are none."""
        low, high, without_low, without_high = bounds
        start = self._count_below_score(low, without_low)
        return start, max(start, self._count_below_score(high, not without_high))

    def _count_below_score(self, score: float, or_equal: bool) -> int:
        """Return the number of members whose score is below `score`, or also equal to it if `or_equal`."""
        if self._packed is None:
            return self._table.count_below_score(score, or_equal)
        return count_below_score(self._packed, self._count, score, or_equal)

    def find_ranks_by_lex(self, bounds: LexRange, reverse: bool = False) -> tuple[int, int]:
        """Return the ranks (start, exclusive stop) of the members within the lexicographical `bounds` (ZRANGEBYLEX).

        The result is unspecified if the members have different scores. For a listpack it matches Redis even then: the
        range runs from the first member that satisfies the lower bound to the first that exceeds the upper bound, or
        from the other end for a range that is read in `reverse`.
        """
        if bounds.is_empty():
            return 0, 0
        if self.is_compact:
            return _scan_lex_range(self.read_ranks(0, len(self), False, False), bounds, reverse)
        table = self._table
        low, high = bounds.low, bounds.high
        start: Int64 = 0 if low.infinite else table.count_below_member(low.member, low.excluded)
        stop: Int64 = len(table) if high.infinite else table.count_below_member(high.member, not high.excluded)
        return start, max(start, stop)

    # Random sampling --------------------------------------------------------------------------------------------------

    def sample(self, count: int, with_scores: bool, random: RandomSource) -> ElementBuffer:
        """Return `count` distinct random members, or all in descending order. A negative `count` allows repeats."""
        size: Int64 = len(self)
        if not is_small_sample(count, size):
            return sample_elements(self.read_ranks(0, size, with_scores, True), count, random)
        sample = create_buffer(SCORED if with_scores else LIST)
        ranks = IndexDrawer(size, count, random)
        for _ in range(abs(count)):
            rank: Int64 = ranks.draw()
            self._read_into(sample, rank, rank + 1, False)
        return sample


_NO_TABLE = DictScoreTable({})
"""The shared placeholder for `_table` while a set is packed. It is never modified."""


def _fit_listpack(members: ElementBuffer, limits: ZSetLimits) -> bool:
    """Return whether Redis would store a sorted set with these `members` as a listpack."""
    return len(members) <= limits.zset_max_listpack_entries and members.longest <= limits.zset_max_listpack_value


def _scan_lex_range(members: ElementBuffer, bounds: LexRange, reverse: bool) -> tuple[int, int]:
    """Return the indexes (start, exclusive stop) of the `members` that are within the lexicographical `bounds`.

    They are found by a linear scan, like Redis's `zzlFirstInLexRange`, or `zzlLastInLexRange` in `reverse`.
    """
    count: Int64 = len(members)
    if not count or not bounds.is_above_min(members.get(count - 1)) or not bounds.is_below_max(members.get(0)):
        return 0, 0
    start: Int64 = 0
    stop: Int64 = count
    if reverse:
        while not bounds.is_below_max(members.get(stop - 1)):
            stop -= 1
        start = 0 if bounds.low.infinite else stop
        while start and bounds.is_above_min(members.get(start - 1)):
            start -= 1
        return start, stop
    while not bounds.is_above_min(members.get(start)):
        start += 1
    stop = count if bounds.high.infinite else start
    while stop < count and bounds.is_below_max(members.get(stop)):
        stop += 1
    return start, stop


# The form in an entry of the native keyspace (`native_entries.py`) --------------------------------------------------------


def pack_zset(value: ZSet, limits: ZSetLimits) -> bytes | None:
    """Serialize a small sorted set to the bytes that the native engine stores directly in its key table.

    Return None if it must stay a Python object, because it is too large.
    """
    value.normalize_encoding(limits)
    return None if value._packed is None else narrow_scores(value._packed, value._count)


def unpack_zset(data: bytes) -> ZSet:
    """Rebuild a `ZSet` from `data`, the compact bytes in which the native engine stores a small sorted set (see
    `pack_zset`).
    """
    value = ZSet()
    value._packed, value._count = widen_scores(data)
    return value
