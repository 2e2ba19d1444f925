"""Large sorted sets on the native engine, stored in `node/native/store/zset_table.h`.

No member is a Python object.
"""

from collections.abc import ItemsView, Iterator, Mapping

from hashslot.node.native.core import ZsetTable, ZsetTableSnapshot
from hashslot.node.types.streams import pending_entries
from hashslot.node.types.streams.native_pending_entries import NativePendingEntries
from hashslot.node.types.tables import score_tables

_ITERATION_BATCH = 256


class NativeScoreTable(ZsetTable, Mapping[bytes, float]):
    """The `ScoreTable` of the native engine. As a mapping, it iterates in rank order."""

    __slots__ = ()

    def __init__(self, scores: dict[bytes, float]) -> None:
        """Create the native storage of a large sorted set, from a copy of the member-to-score mapping `scores`."""
        self.load_batch(scores, True)

    def __getitem__(self, member: bytes) -> float:
        score: float | None = self.get(member)
        if score is None:
            raise KeyError(member)
        return score

    def __contains__(self, member: object) -> bool:
        return isinstance(member, bytes) and self.get(member) is not None

    def __iter__(self) -> Iterator[bytes]:
        return (member for member, _ in self.items())

    def __reduce__(self) -> tuple[type[NativeScoreTable], tuple[dict[bytes, float]]]:
        return NativeScoreTable, (dict(self.items()),)

    def items(self) -> ItemsView[bytes, float]:
        return _ScoreItems(self)

    def as_mapping(self) -> Mapping[bytes, float]:
        return self

    def copy(self) -> NativeScoreTable:
        clone = NativeScoreTable({})
        clone.put_all(self)
        return clone

    def snapshot(self) -> _NativeScoreSnapshot:
        return _NativeScoreSnapshot(self)

    def load_batch(self, scores: dict[bytes, float], is_last: bool) -> None:
        put = self.put
        for member, score in scores.items():
            put(member, score)


class _ScoreItems(ItemsView[bytes, float]):
    """The items of a `NativeScoreTable`, read in batches instead of with one lookup per member."""

    __slots__ = ()
    _mapping: NativeScoreTable

    def __iter__(self) -> Iterator[tuple[bytes, float]]:
        table = self._mapping
        for start in range(0, len(table), _ITERATION_BATCH):
            yield from zip(*table.slice(start, min(start + _ITERATION_BATCH, len(table))), strict=True)


class _NativeScoreSnapshot:
    """The `ScoreSnapshot` of a `NativeScoreTable`."""

    __slots__ = ("_snapshot", "retained")

    detach = None

    def __init__(self, table: NativeScoreTable) -> None:
        """Create a snapshot that reads the sorted set members in the native `table` from the highest score down."""
        self._snapshot = ZsetTableSnapshot(table, -1)
        self.retained = table

    def take(self, count: int) -> list[tuple[bytes, float]] | None:
        return self._snapshot.take(False, count)


def register() -> None:
    """Make new sorted sets and consumer groups use the native tables."""
    score_tables.set_table_class(NativeScoreTable)
    pending_entries.set_pending_class(NativePendingEntries)
