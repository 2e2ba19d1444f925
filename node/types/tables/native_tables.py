"""Large sorted sets and pending entries lists on the native engine, stored in `node/native/store/zset_table.h`.

No member is a Python object.
"""

from __future__ import annotations

from collections.abc import ItemsView, Iterator, Mapping
from struct import Struct

from hashslot.gossip.ids import RandomSource
from hashslot.node.native.core import ZsetTable, ZsetTableSnapshot
from hashslot.node.types.streams import pending_entries
from hashslot.node.types.streams.ids import ID_MAX, MS_SHIFT
from hashslot.node.types.streams.pending_entries import ID_BATCH, Delivery
from hashslot.node.types.tables import score_tables

_ITERATION_BATCH = 256
_ID_BYTES = 16
_DELIVERY_HEAD = Struct("=qq")
"""The payload of a pending entry is its delivery time, its delivery count and the name of its consumer."""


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

    def sample_members(self, count: int, random: RandomSource) -> list[bytes]:
        ranks = (random.randrange(len(self)) for _ in range(count))
        return [self.slice(rank, rank + 1)[0][0] for rank in ranks]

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


class NativePendingEntries(ZsetTable):
    """The `PendingEntries` of the native engine, in the format of `node/native/commands/stream_groups.h`.

    A member is an ID in big-endian order. Its score is the ID's milliseconds, which decides most comparisons.
    """

    __slots__ = ()

    def __reduce__(self) -> tuple[type[NativePendingEntries], tuple[()], list[tuple[int, Delivery | None]]]:
        return NativePendingEntries, (), list(self.snapshot())

    def __setstate__(self, state: list[tuple[int, Delivery | None]]) -> None:
        for entry_id, delivery in state:
            self.add(entry_id, delivery)

    def find(self, entry_id: int) -> Delivery | None:
        return _decode_delivery(self.get_payload(entry_id.to_bytes(_ID_BYTES)))

    def add(self, entry_id: int, delivery: Delivery | None = None) -> None:
        payload = (
            b"" if delivery is None else _DELIVERY_HEAD.pack(delivery.time_ms, delivery.deliveries) + delivery.consumer_name
        )
        self.put(entry_id.to_bytes(_ID_BYTES), float(entry_id >> MS_SHIFT), payload)

    def copy(self) -> NativePendingEntries:
        clone = NativePendingEntries()
        clone.put_all(self)
        return clone

    def discard(self, entry_id: int) -> None:
        self.remove(entry_id.to_bytes(_ID_BYTES))

    def iter_ids_from(self, start: int) -> Iterator[int]:
        batch = 1  # Many callers need only the first ID.
        while start <= ID_MAX:
            rank = self.count_below(float(start >> MS_SHIFT), start.to_bytes(_ID_BYTES), False)
            members, _ = self.slice(rank, min(rank + batch, len(self)))
            if not members:
                return
            yield from map(int.from_bytes, members)
            start, batch = int.from_bytes(members[-1]) + 1, ID_BATCH

    def last_id(self) -> int:
        return int.from_bytes(self.slice(len(self) - 1, len(self))[0][0])

    def snapshot(self) -> Iterator[tuple[int, Delivery | None]]:
        return _read_deliveries(ZsetTableSnapshot(self, 1))


def _decode_delivery(payload: bytes | None) -> Delivery | None:
    """Return the delivery that a pending entry's `payload` holds, or None if it has none."""
    return Delivery(payload[_DELIVERY_HEAD.size :], *_DELIVERY_HEAD.unpack_from(payload)) if payload else None


def _read_deliveries(snapshot: ZsetTableSnapshot) -> Iterator[tuple[int, Delivery | None]]:
    """Yield the (ID, delivery) pairs of a snapshot of a pending entries list."""
    while (batch := snapshot.take(True, ID_BATCH)) is not None:
        for member, payload in batch:
            yield int.from_bytes(member), _decode_delivery(payload)


def register() -> None:
    """Make new sorted sets and consumer groups use the native tables."""
    score_tables.set_table_class(NativeScoreTable)
    pending_entries.set_pending_class(NativePendingEntries)
