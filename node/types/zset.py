"""The sorted set type: members with scores, found by member in O(1) and by rank, score or lexical order in O(log N).

A small sorted set, which Redis would store as a listpack, is packed into one bytes object: the 8-byte scores, then the
members in the same order with a zero byte before, between and after them. Python objects would take six times as much,
and a member lookup is a single substring search in C. A larger set, or one with a member that contains a zero byte, is
a `ScoreTable` (`score_tables.py`).
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Mapping
from struct import Struct
from typing import NamedTuple, Protocol

from hashslot.gossip.ids import RandomSource
from hashslot.node.native.boundary import shared_constant
from hashslot.node.types.tables.score_tables import DictScoreTable, ScoreSnapshot, ScoreTable, create_score_table

_SAMPLE_FROM_LIST_MAX = 128
_PACKED_MEMBERS_MAX = shared_constant("ZSET_PACKED_MEMBERS_MAX", 256)
_PACKED_BYTES_MAX = shared_constant("ZSET_PACKED_BYTES_MAX", 16 * 1024)
_REMOVED_IN_PLACE_MAX = shared_constant("REMOVED_IN_PLACE_MAX", 10_000)
_REMOVALS_PER_COPY = shared_constant("REMOVALS_PER_COPY", 4)
"""Copying a member costs as much as removing about four."""
_SCORE_BYTES = 8
_EMPTY_PACK = b"\0"

_score_at = Struct("=d").unpack_from


class ZSetLimits(Protocol):
    """The settings up to which (inclusive) a sorted set is a listpack."""

    @property
    def zset_max_listpack_entries(self) -> int:
        """The most members that a sorted set may have in the listpack encoding (`zset-max-listpack-entries`)."""

    @property
    def zset_max_listpack_value(self) -> int:
        """The longest member, in bytes, that a sorted set may have in the listpack encoding (`zset-max-listpack-value`)."""


class ScoreRange(NamedTuple):
    """A range of scores. `without_low` and `without_high` make the bounds exclusive."""

    low: float
    high: float
    without_low: bool = False
    without_high: bool = False


class LexBound(NamedTuple):
    """One end of a lexical range. `infinite` is -1 for "-" (before all members), 1 for "+" (after all), otherwise 0."""

    member: bytes
    excluded: bool = False
    infinite: int = 0


class LexRange(NamedTuple):
    """A bytewise range of members, for sorted sets whose scores are all equal."""

    low: LexBound
    high: LexBound

    @property
    def is_empty(self) -> bool:
        """Whether the range cannot contain any member."""
        low, high = self.low, self.high
        if low.infinite or high.infinite:
            return low.infinite > high.infinite or low.infinite == high.infinite
        return low.member > high.member or (low.member == high.member and (low.excluded or high.excluded))

    def is_above_min(self, member: bytes) -> bool:
        """Return whether `member` satisfies the lower bound."""
        low = self.low
        if low.infinite:
            return low.infinite < 0
        return member > low.member or (member == low.member and not low.excluded)

    def is_below_max(self, member: bytes) -> bool:
        """Return whether `member` satisfies the upper bound."""
        high = self.high
        if high.infinite:
            return high.infinite > 0
        return member < high.member or (member == high.member and not high.excluded)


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
        zset = cls()
        zset._store_scores(scores)
        zset.skiplist = None
        return zset

    @classmethod
    def from_loaded_table(cls, table: ScoreTable) -> ZSet:
        """Build a sorted set around `table`, into which its members have been loaded from RDB data.

        The encoding stays undecided until `normalize_encoding` is called.
        """
        zset = cls()
        zset._packed, zset._table, zset.skiplist = None, table, None
        return zset

    def get_skiplist_table(self) -> ScoreTable | None:
        """Return the table of a sorted set whose encoding is certainly skiplist, and otherwise None."""
        return self._table if self.skiplist and self._packed is None else None

    @classmethod
    def from_scores(cls, scores: dict[bytes, float], limits: ZSetLimits) -> ZSet:
        """Build a sorted set from a command's complete result, as for ZUNIONSTORE. It takes ownership of `scores`."""
        zset = cls()
        zset.skiplist = not fits_listpack(scores, limits)
        zset._store_scores(scores)
        return zset

    def _store_scores(self, scores: dict[bytes, float]) -> None:
        """Replace the contents with the member-to-score mapping `scores`.

        They are packed into one bytes object if the encoding is listpack and they fit; otherwise they go in a table.
        """
        if not self.skiplist and len(scores) <= _PACKED_MEMBERS_MAX:
            entries = sorted(zip(scores.values(), scores, strict=True))
            if self._try_pack([member for _, member in entries], array("d", [score for score, _ in entries])):
                return
        if not self.skiplist:
            _normalize_negative_zeros(scores)
        self._store_as_table(scores)

    def _store_as_table(self, scores: dict[bytes, float]) -> None:
        """Replace the contents with a table of the member-to-score mapping `scores`, taking ownership of it."""
        self._table = create_score_table(scores)
        self._packed = None

    def __len__(self) -> int:
        return self._count if self._packed is not None else len(self._table)

    def copy(self) -> ZSet:
        """Return an independent copy."""
        clone = ZSet()
        clone._packed, clone._count, clone.skiplist = self._packed, self._count, self.skiplist
        if self._packed is None:
            clone._table = self._table.copy()
        return clone

    @property
    def packed(self) -> bytes | None:
        """The one bytes object that stores a small sorted set's scores and members, or None if the set is stored as a table.

        Every change to the set replaces this object.
        """
        return self._packed

    # Encoding -----------------------------------------------------------------------------------------------------

    def normalize_encoding(self, limits: ZSetLimits) -> None:
        """Give a sorted set that was loaded from a file the encoding that Redis would have chosen under `limits`."""
        if self.skiplist is not None:
            return
        if self._packed is None:
            self.skiplist = not fits_listpack(self.as_mapping(), limits)
            if not self.skiplist:
                self._store_scores(dict(self.as_mapping().items()))
        elif self._count > limits.zset_max_listpack_entries:
            self.convert_to_skiplist()
        else:
            self.skiplist = False

    def convert_to_skiplist(self) -> None:
        """Convert to the skiplist encoding, before adding more than a listpack can hold."""
        if self._packed is not None:
            self._store_as_table(dict(self.as_mapping()))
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

    # The packed representation ----------------------------------------------------------------------------------------

    def _try_pack(self, members: list[bytes], scores: array[float]) -> bool:
        """Replace the contents with the sorted `members` and their `scores`, packed into one bytes object, and return True.

        Return False, changing nothing, if they are too large for that or a member contains a zero byte.
        """
        count = len(members)
        names = b"\0".join((b"", *members, b""))
        if count > _PACKED_MEMBERS_MAX or len(names) > _PACKED_BYTES_MAX or names.count(b"\0") != count + 1:
            return False
        if 0.0 in scores:
            scores = array("d", [score or 0.0 for score in scores])
        self._packed = scores.tobytes() + names
        self._count = count
        self._table = _NO_TABLE
        return True

    def _decode_packed(self, packed: bytes) -> tuple[list[bytes], array[float]]:
        """Return the members and the scores, in rank order, from `packed`, the bytes object that holds this small set."""
        size = self._count * _SCORE_BYTES
        scores = array("d")
        scores.frombytes(packed[:size])
        return (packed[size + 1 : -1].split(b"\0") if size else []), scores

    def _decode_members(self, packed: bytes) -> list[bytes]:
        """Return the members, in rank order, from `packed`, the bytes object that holds this small set."""
        count = self._count
        return packed[count * _SCORE_BYTES + 1 : -1].split(b"\0") if count else []

    def set_packed(self, packed: bytes, count: int) -> None:
        """Replace a small set's contents with `packed`: `count` 8-byte scores, then the members delimited by zero bytes."""
        self._packed, self._count = packed, count

    def _repack(self, members: list[bytes], scores: array[float]) -> None:
        """Pack the `members` and `scores` that remain after a removal into the one bytes object that stores this small set.

        They must be in rank order, and come from the set's previous packed contents, because size and zero bytes are
        not checked.
        """
        self.set_packed(scores.tobytes() + b"\0".join((b"", *members, b"")), len(members))

    def _put_packed(self, packed: bytes, member: bytes, old_score: float | None, score: float) -> None:
        """Add `member` with `score`, or change its score, in a small sorted set that is packed into one bytes object.

        `packed` is the set's current bytes object. `old_score` is the member's current score, or None if the member is
        new.
        """
        count = self._count
        size = count * _SCORE_BYTES
        scores = array("d")
        scores.frombytes(packed[:size])
        names = packed[size:]
        if old_score is not None:
            pos = names.index(b"\0%b\0" % member)
            del scores[names.count(b"\0", 0, pos)]
            names = names[:pos] + names[pos + len(member) + 1 :]
            count -= 1
        rank = bisect_left(scores, score)
        if rank == count:
            names = b"%b%b\0" % (names, member)
        else:
            if rank * 2 < count:
                rest = names.split(b"\0", rank + 1)[-1]
            else:
                rest = names[len(names.rsplit(b"\0", count - rank + 1)[0]) + 1 :]
            if scores[rank] == score:
                for other in rest[:-1].split(b"\0"):
                    if rank == count or scores[rank] != score or other > member:
                        break
                    rank += 1
                    rest = rest[len(other) + 1 :]
            names = b"%b%b\0%b" % (names[: len(names) - len(rest)], member, rest)
        scores.insert(rank, score or 0.0)  # A listpack stores 0 as an integer, so -0 loses its sign.
        self._packed = scores.tobytes() + names
        self._count = count + 1

    # Writing ----------------------------------------------------------------------------------------------------------

    def add(self, member: bytes, score: float, limits: ZSetLimits) -> bool | None:
        """Set the score of `member`. Return True if it is new, False if its score changed, and None if nothing changed.

        On a set that was loaded from a file, call `normalize_encoding` first.
        """
        old_score = self._table.get(member) if self.skiplist else self.get(member)
        if old_score == score:
            return None
        if self.skiplist:  # A hot path on the Python engine.
            self._table.put(member, score)
        else:
            self.put(member, old_score, score, limits)
        return old_score is None

    def put(self, member: bytes, old_score: float | None, score: float, limits: ZSetLimits) -> None:
        """Set the score of `member`, whose current score the caller has looked up as `old_score` (None if it is absent).

        On a set that was loaded from a file, call `normalize_encoding` first.
        """
        if not self.skiplist:
            if old_score is None and (
                len(self) >= limits.zset_max_listpack_entries or len(member) > limits.zset_max_listpack_value
            ):
                self.convert_to_skiplist()
            else:
                packed = self._packed
                if packed is not None:
                    if (
                        b"\0" not in member
                        and self._count < _PACKED_MEMBERS_MAX
                        and len(packed) + len(member) < _PACKED_BYTES_MAX
                    ):
                        self._put_packed(packed, member, old_score, score)
                        return
                    self._store_as_table(dict(self.as_mapping()))
                score = score or 0.0
        self._table.put(member, score)

    def remove(self, member: bytes) -> bool:
        """Remove `member`. Return False if it was not present."""
        packed = self._packed
        if packed is not None:
            rank = self._find_packed_rank(packed, member)
            if rank is None:
                return False
            members, scores = self._decode_packed(packed)
            del members[rank], scores[rank]
            self._repack(members, scores)
            return True
        return self._table.remove(member)

    def remove_ranks(self, start: int, stop: int) -> ScoreTable | None:
        """Remove the members from rank `start` up to but not including `stop`.

        If few of many members remain, they are copied instead, and the old table is returned to be freed incrementally.
        """
        if start >= stop:
            return None
        packed, table = self._packed, self._table
        if packed is None and stop - start > _REMOVALS_PER_COPY * (len(table) - (stop - start)) + _REMOVED_IN_PLACE_MAX:
            self._table = create_score_table({})
            for ranks in ((0, start), (stop, len(table))):
                for member, score in zip(*table.slice(*ranks), strict=True):
                    self._table.put(member, score)
            return table
        if packed is None:
            table.remove_ranks(start, stop)
            return None
        members, scores = self._decode_packed(packed)
        del members[start:stop], scores[start:stop]
        self._repack(members, scores)
        return None

    # Searching ----------------------------------------------------------------------------------------------------

    def get(self, member: bytes) -> float | None:
        """Return the score of `member`, or None if it is absent."""
        packed = self._packed
        if packed is None:
            return self._table.get(member)
        rank = self._find_packed_rank(packed, member)
        if rank is None:
            return None
        score: float = _score_at(packed, rank * _SCORE_BYTES)[0]
        return score

    def _find_packed_rank(self, packed: bytes, member: bytes) -> int | None:
        """Return the 0-based rank of `member` in `packed`, the bytes object that holds this small set, or None if it is
        absent.
        """
        start = self._count * _SCORE_BYTES
        pos = packed.find(b"\0%b\0" % member, start)
        if pos < 0 or b"\0" in member or not self._count:
            return None
        return packed.count(b"\0", start, pos)

    def rank(self, member: bytes) -> int | None:
        """Return the 0-based rank of `member`, or None if it is absent."""
        packed = self._packed
        if packed is not None:
            return self._find_packed_rank(packed, member)
        return self._table.rank(member)

    def members(self, start: int, stop: int) -> list[bytes]:
        """Return the members from rank `start` up to but not including `stop`. Requires 0 <= start <= stop <= size."""
        packed = self._packed
        if packed is None:
            return self._table.slice(start, stop)[0]
        return self._decode_members(packed)[start:stop]

    def slice(self, start: int, stop: int) -> tuple[list[bytes], list[float]]:
        """Return the members from rank `start` up to but not including `stop`, and their scores."""
        packed = self._packed
        if packed is None:
            return self._table.slice(start, stop)
        members, scores = self._decode_packed(packed)
        return members[start:stop], scores[start:stop].tolist()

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
        packed = self._packed
        return self._table.as_mapping() if packed is None else dict(zip(*self._decode_packed(packed), strict=True))

    def find_ranks_by_score(self, bounds: ScoreRange) -> tuple[int, int]:
        """Return the half-open range of ranks whose scores are within `bounds`. Both ranks are equal if there are none."""
        low, high, without_low, without_high = bounds
        if low > high or (low == high and (without_low or without_high)):
            return 0, 0
        packed = self._packed
        if packed is None:
            table = self._table
            start, stop = table.count_below_score(low, without_low), table.count_below_score(high, not without_high)
        else:
            scores = array("d")
            scores.frombytes(packed[: self._count * _SCORE_BYTES])
            start = (bisect_right if without_low else bisect_left)(scores, low)
            stop = (bisect_left if without_high else bisect_right)(scores, high)
        return start, max(start, stop)

    def find_ranks_by_lex(self, bounds: LexRange) -> tuple[int, int]:
        """Return the ranks (start, exclusive stop) of the members within the lexicographical `bounds` (ZRANGEBYLEX).

        The result is unspecified if the members have different scores. For a listpack it matches Redis even then: the
        range runs from the first member that satisfies the lower bound to the first that exceeds the upper bound.
        """
        if bounds.is_empty:
            return 0, 0
        if self.is_compact:
            return _scan_lex_range(self.members(0, len(self)), bounds)
        table = self._table
        low, high = bounds
        start = 0 if low.infinite else table.count_below_member(low.member, low.excluded)
        stop = len(table) if high.infinite else table.count_below_member(high.member, not high.excluded)
        return start, max(start, stop)

    # Random sampling --------------------------------------------------------------------------------------------------

    def sample_members(self, count: int, random: RandomSource) -> list[bytes]:
        """Return `count` random members, possibly with repeats. On a large set, each takes at most O(log N)."""
        size = len(self)
        packed = self._packed
        if packed is not None:
            members = self._decode_members(packed)
        elif size > _SAMPLE_FROM_LIST_MAX:
            return self._table.sample_members(count, random)
        else:
            members = list(self.as_mapping())
        return [members[random.randrange(size)] for _ in range(count)]

    def sample_distinct_members(self, count: int, random: RandomSource) -> list[bytes]:
        """Return `count` distinct random members, or all members in descending order if there are no more than `count`."""
        size = len(self)
        if count >= size:
            return self.members(0, size)[::-1]
        if count * 3 < size and size > _SAMPLE_FROM_LIST_MAX:
            sampled: dict[bytes, None] = {}
            while len(sampled) < count:
                sampled.update(dict.fromkeys(self.sample_members(count - len(sampled), random)))
            return list(sampled)
        members = list(self.as_mapping())
        for pos in range(count):
            other = pos + random.randrange(size - pos)
            members[pos], members[other] = members[other], members[pos]
        return members[:count]


_NO_TABLE = DictScoreTable({})
"""The shared placeholder for `_table` while a set is packed. It is never modified."""


def _normalize_negative_zeros(scores: dict[bytes, float]) -> None:
    """Replace each score of -0 in `scores` with 0, in place, as happens in a listpack, which stores it as an integer."""
    for member, score in scores.items():
        if score == 0.0:
            scores[member] = 0.0


def fits_listpack(scores: Mapping[bytes, float], limits: ZSetLimits) -> bool:
    """Return whether Redis would store a sorted set with these `scores` as a listpack."""
    if len(scores) > limits.zset_max_listpack_entries:
        return False
    return max(map(len, scores), default=0) <= limits.zset_max_listpack_value


def _scan_lex_range(members: list[bytes], bounds: LexRange) -> tuple[int, int]:
    """Return the indexes (start, exclusive stop) of the `members` that are within the lexicographical `bounds`.

    They are found by a linear scan, like Redis's `zzlFirstInLexRange`.
    """
    if not members or not bounds.is_above_min(members[-1]) or not bounds.is_below_max(members[0]):
        return 0, 0
    start = next((index for index, member in enumerate(members) if bounds.is_above_min(member)), len(members))
    stop = start
    while stop < len(members) and bounds.is_below_max(members[stop]):
        stop += 1
    return start, stop


# The form in an entry of the native keyspace (`native_entries.py`) --------------------------------------------------------

_ZSET_HEAD = Struct("=I")
"""The number of members, with `_FLOAT32_FLAG` set if the scores are stored as 32-bit floats."""
_FLOAT32_FLAG = 1 << 31


def pack_zset(value: ZSet, limits: ZSetLimits) -> bytes | None:
    """Serialize a small sorted set to the bytes that the native engine stores directly in its key table.

    Return None if it must stay a Python object, because it is too large or a member contains a zero byte.
    """
    value.normalize_encoding(limits)
    packed = value.packed
    if packed is None or value.skiplist:
        return None
    count = len(value)
    scores = array("d", packed[: count * _SCORE_BYTES])
    narrow = array("f", scores)
    if array("d", narrow) != scores:
        return _ZSET_HEAD.pack(count) + packed
    return _ZSET_HEAD.pack(count | _FLOAT32_FLAG) + narrow.tobytes() + packed[count * _SCORE_BYTES :]


def unpack_zset(data: bytes) -> ZSet:
    """Rebuild a `ZSet` from `data`, the compact bytes in which the native engine stores a small sorted set (see
    `pack_zset`).
    """
    value = ZSet()
    (count,) = _ZSET_HEAD.unpack_from(data)
    packed = data[_ZSET_HEAD.size :]
    if count & _FLOAT32_FLAG:
        count ^= _FLOAT32_FLAG
        scores = count * _SCORE_BYTES // 2
        packed = array("d", array("f", packed[:scores])).tobytes() + packed[scores:]
    value.set_packed(packed, count)
    return value
