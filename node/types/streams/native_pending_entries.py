"""The pending entries lists of the native engine. Their busiest methods are in `node/native/store/pending_table.pxi`."""

from __future__ import annotations

from collections.abc import Iterator

from hashslot.node.native.core import PendingTable, ZsetTableSnapshot
from hashslot.node.types.streams.ids import ID_MAX
from hashslot.node.types.streams.pending_entries import ID_BATCH, Delivery


class NativePendingEntries(PendingTable):
    """The `PendingEntries` of the native engine. No entry is a Python object."""

    __slots__ = ()

    delivery_class = Delivery

    def copy(self) -> NativePendingEntries:
        clone = NativePendingEntries()
        clone.put_all(self)
        return clone

    def iter_ids_from(self, start: int) -> Iterator[int]:
        batch_size = 12  # Many callers need only the first few.
        while start <= ID_MAX:
            entry_ids = self.list_ids(self.count_ids_below(start), batch_size)
            yield from entry_ids
            if len(entry_ids) < batch_size:
                return
            start, batch_size = entry_ids[-1] + 1, min(2 * batch_size, ID_BATCH)

    def first_id(self) -> int:
        return self.list_ids(0, 1)[0]

    def last_id(self) -> int:
        return self.list_ids(len(self) - 1, 1)[0]

    def snapshot(self) -> Iterator[tuple[int, Delivery | None]]:
        return self._read_deliveries(ZsetTableSnapshot(self, 1))

    def _read_deliveries(self, snapshot: ZsetTableSnapshot) -> Iterator[tuple[int, Delivery | None]]:
        """Yield the (ID, delivery) pairs of a `snapshot` of this list."""
        while (batch := snapshot.take(True, ID_BATCH)) is not None:
            for member, payload in batch:
                yield int.from_bytes(member), self.decode_delivery(payload)
