"""The tables that hold large sorted sets: a dict with a `SortedIndex`, or on the native engine a C table.

The native table (`native_tables.py`) takes less than half of the memory, is accessible from C, and grows without pauses.
"""

from array import array
from collections.abc import Callable, Iterable, Mapping
from typing import Protocol

from hashslot.node.kernels.buffers import ElementBuffer
from hashslot.node.types.tables.sorted_index import SortedIndex, SortedIndexBuilder

INDEXED_ABOVE = 1024


class ScoreSnapshot(Protocol):
    """The members that a table had at one moment, read in batches from the highest score down."""

    @property
    def retained(self) -> object:
        """The data, if any, that this snapshot keeps alive while the sorted set changes, or else None.

        The code that reads the snapshot must free this data incrementally.
        """

    def take(self, count: int) -> Iterable[tuple[bytes, float]] | None:
        """Return about `count` more (member, score) pairs, or None at the end. Changed members may be out of order."""

    @property
    def detach(self) -> Callable[[], None] | None:
        """The callback that must be called before the sorted set's table changes, to keep this snapshot intact.

        It is None if the table itself preserves the members that the snapshot has not read yet.
        """


class ScoreTable(Protocol):
    """Members with scores, ordered by score and then bytewise. Ranges of ranks start at 0 and exclude `stop`."""

    def __len__(self) -> int: ...

    def get(self, member: bytes, /) -> float | None:
        """Return the score of `member`, or None if it is absent."""

    def put(self, member: bytes, score: float, /) -> None:
        """Add `member`, or change its score."""

    def remove(self, member: bytes, /) -> bool:
        """Remove `member`. Return False if it was not present."""

    def remove_ranks(self, start: int, stop: int, /) -> None:
        """Remove the members from rank `start` up to but not including `stop`."""

    def rank(self, member: bytes, /) -> int | None:
        """Return the rank of `member`, or None if it is absent."""

    def slice(self, start: int, stop: int, /) -> tuple[list[bytes], list[float]]:
        """Return the members from rank `start` up to but not including `stop`, and their scores."""

    def read_into(self, buffer: ElementBuffer, start: int, stop: int, reverse: bool, /) -> None:
        """Add the members from rank `start` up to but not including `stop` to `buffer`, in descending order if `reverse`."""

    def add_all(self, buffer: ElementBuffer, /) -> None:
        """Add the members of `buffer`, with their scores."""

    def count_below_score(self, score: float, or_equal: bool, /) -> int:
        """Return the number of members whose score is below `score`, or also equal to it if `or_equal`."""

    def count_below_member(self, member: bytes, or_equal: bool, /) -> int:
        """Return the number of members that sort bytewise before `member`, or also equal to it if `or_equal`.

        The result is meaningful only if all scores are equal.
        """

    def as_mapping(self) -> Mapping[bytes, float]:
        """Return a live mapping from members to scores, in no particular order."""

    def copy(self) -> ScoreTable:
        """Return an independent copy."""

    def snapshot(self) -> ScoreSnapshot:
        """Start a snapshot of the current members."""

    def load_batch(self, scores: dict[bytes, float], is_last: bool, /) -> None:
        """Add a batch of members and `scores` from an RDB file. Until the last batch, the table supports only `len`."""


class DictScoreTable:
    """The `ScoreTable` of the Python engine.

    A small table gets its index on first use. Above `INDEXED_ABOVE` members the index always exists: a growing table builds
    it at that size, and one that is loaded or stored whole builds it immediately, where Redis pays a similar cost. So no
    request pays for indexing members that another request added.
    """

    __slots__ = ("_builder", "_index", "_scores")

    def __init__(self, scores: dict[bytes, float]) -> None:
        """Create the Python storage of a sorted set, which takes ownership of the member-to-score dict `scores`."""
        self._scores = scores
        self._index = SortedIndex(scores) if len(scores) > INDEXED_ABOVE else None
        self._builder: SortedIndexBuilder | None = None

    def _ensure_index(self) -> SortedIndex:
        """Return the index, building it on first use. It is kept up to date from then on."""
        if self._index is None:
            self._index = SortedIndex(self._scores)
        return self._index

    def __len__(self) -> int:
        return len(self._scores)

    def get(self, member: bytes) -> float | None:
        return self._scores.get(member)

    def put(self, member: bytes, score: float) -> None:
        scores, index = self._scores, self._index
        old_score = scores.get(member)
        scores[member] = score
        if index is not None:
            if old_score is not None:
                index.remove(old_score, member)
            index.add(score, member)
        elif len(scores) > INDEXED_ABOVE:
            self._ensure_index()

    def remove(self, member: bytes) -> bool:
        score = self._scores.pop(member, None)
        if score is not None and self._index is not None:
            self._index.remove(score, member)
        return score is not None

    def remove_ranks(self, start: int, stop: int) -> None:
        for member in self._ensure_index().remove_range(start, stop):
            del self._scores[member]

    def rank(self, member: bytes) -> int | None:
        score = self._scores.get(member)
        return None if score is None else self._ensure_index().rank(score, member)

    def slice(self, start: int, stop: int) -> tuple[list[bytes], list[float]]:
        return self._ensure_index().slice(start, stop)

    def read_into(self, buffer: ElementBuffer, start: int, stop: int, reverse: bool) -> None:
        members, scores = self.slice(start, stop)
        if reverse:
            members.reverse()
            scores.reverse()
        for member, score in zip(members, scores, strict=True):
            buffer.append(member, score)

    def add_all(self, buffer: ElementBuffer) -> None:
        self._scores.update({member: buffer.get_score(index) for index, member in enumerate(buffer.to_list())})
        self._index = SortedIndex(self._scores) if len(self._scores) > INDEXED_ABOVE else None

    def count_below_score(self, score: float, or_equal: bool) -> int:
        return self._ensure_index().count_below_score(score, or_equal)

    def count_below_member(self, member: bytes, or_equal: bool) -> int:
        return self._ensure_index().count_below_member(member, or_equal)

    def as_mapping(self) -> Mapping[bytes, float]:
        return self._scores

    def copy(self) -> DictScoreTable:
        clone = DictScoreTable({})
        clone._scores = self._scores.copy()
        clone._index = None if self._index is None else self._index.copy()
        return clone

    def snapshot(self) -> ScoreSnapshot:
        return _IndexSnapshot(self._ensure_index())

    def load_batch(self, scores: dict[bytes, float], is_last: bool) -> None:
        self._builder = self._builder or SortedIndexBuilder()
        self._scores.update(scores)
        self._builder.add_new_members(self._scores)
        if is_last:
            self._index, self._builder = self._builder.finish(), None


class _IndexSnapshot:
    """The `ScoreSnapshot` of a `DictScoreTable`. `detach` copies the members that have not been read."""

    __slots__ = ("_blocks", "_count", "_index")

    retained = None

    def __init__(self, index: SortedIndex) -> None:
        """Create a snapshot that reads the sorted set members in `index` from the highest score down."""
        self._index: SortedIndex | None = index
        self._count = index.size
        self._blocks: list[tuple[list[bytes], array[float]]] = []

    def take(self, count: int) -> Iterable[tuple[bytes, float]] | None:
        if self._index is not None:
            stop, self._count = self._count, max(0, self._count - count)
            return _pair_descending(*self._index.slice(self._count, stop)) if stop else None
        return _pair_descending(*self._blocks.pop()) if self._blocks else None

    def detach(self) -> None:
        if self._index is not None:
            self._blocks = self._index.copy_blocks(self._count)
            self._index = None  # A deleted value is freed incrementally only if nothing else refers to it.


def _pair_descending(members: list[bytes], scores: list[float] | array[float]) -> Iterable[tuple[bytes, float]]:
    """Return the (member, score) pairs of two ascending sequences in descending order."""
    return zip(reversed(members), reversed(scores), strict=True)


_table_class: Callable[[dict[bytes, float]], ScoreTable] = DictScoreTable


def set_table_class(table_class: Callable[[dict[bytes, float]], ScoreTable]) -> None:
    """Make `table_class` store the large sorted sets that are created from now on."""
    global _table_class
    _table_class = table_class


def create_score_table(scores: dict[bytes, float]) -> ScoreTable:
    """Create the storage of a large sorted set from the member-to-score mapping `scores`, which it may take ownership of.

    The table's class depends on whether the native or the Python engine is in use.
    """
    return _table_class(scores)
