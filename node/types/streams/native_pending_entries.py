"""The pending entries lists of the native engine. Most of their methods are in `node/native/store/pending_table.pxi`."""

from collections.abc import Iterator
from functools import partial

from hashslot.node.native.core import PendingTable, ZsetTableSnapshot
from hashslot.node.types.streams.pending_entries import Delivery


class NativePendingEntries(PendingTable):
    """The `PendingEntries` of the native engine. No entry is a Python object."""

    __slots__ = ()

    delivery_class = Delivery

    def copy(self) -> NativePendingEntries:
        clone = NativePendingEntries()
        clone.put_all(self)
        return clone

    def snapshot_rdb_records(self) -> Iterator[bytes]:
        return iter(partial(self.take_rdb_records, ZsetTableSnapshot(self, 1)), None)
