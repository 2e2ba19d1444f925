"""Keys of slots that are not this node's any more: removed little by little, and not to be seen meanwhile. No I/O.

Their slots are hidden at once; then a slice of keys goes in every turn of the loop. Replicas are told with UNLINK, some keys
at a time. Should a slot come back before it is empty, the rest goes at once, before anybody looks.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import islice
from typing import TYPE_CHECKING

from hashslot.cluster.slotmap import slots_to_bits
from hashslot.node.engine.client import SlowPathFlags

if TYPE_CHECKING:
    from hashslot.node.migration.interfaces import Node

_REPLICA = int(SlowPathFlags.REPLICA)
_KEYS_PER_SLICE = 512
_KEYS_PER_COMMAND = 128


class SlotCleaner:
    """All slots that are to be emptied."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._slots: dict[int, None] = {}
        self._callbacks: list[tuple[set[int], Callable[[], None]]] = []
        self._slice_scheduled = False

    def __bool__(self) -> bool:
        return bool(self._slots)

    def __contains__(self, slot: int) -> bool:
        return slot in self._slots

    @property
    def slot_bitmap(self) -> int:
        """The slots, as the bits of a number."""
        return slots_to_bits(self._slots)

    def clean_slots(self, slots: Iterable[int], afterwards: Callable[[], None] | None = None) -> None:
        """Empty these slots; when that is done, call `afterwards`. A few keys go before this returns."""
        keys = self._node.databases[0].slots
        full = [slot for slot in slots if keys[slot]]
        self._node.databases[0].hidden.update(full)
        self._slots.update(dict.fromkeys(full))
        if afterwards is not None:
            self._callbacks.append((set(full), afterwards))
        if not self._slice_scheduled:
            self._delete_slice()

    def finish_slots(self, slots: Iterable[int]) -> None:
        """Empty these slots now, if they are to be emptied at all."""
        for slot in slots:
            if slot in self._slots:
                self._delete_keys(slot, 1 << 62)
        self._run_due_callbacks()

    def _delete_slice(self) -> None:
        self._slice_scheduled = False
        if self._node.slow_path_flags & _REPLICA:
            # What happens to the data of a replica is its primary's to say, which sees to the same slots.
            self._node.databases[0].hidden.difference_update(self._slots)
            self._slots.clear()
        left = _KEYS_PER_SLICE
        while self._slots and left > 0:
            left -= self._delete_keys(next(iter(self._slots)), left)
        self._run_due_callbacks()
        self._node.replication.flush()
        if self._slots and not self._slice_scheduled:
            self._slice_scheduled = True
            self._node.io.call_later(1, self._delete_slice)

    def _delete_keys(self, slot: int, count: int) -> int:
        """Remove up to so many keys of a slot. Returns how many went (and a few for the slot itself)."""
        node = self._node
        database, context = node.databases[0], node.context
        before = context.client, context.database, context.slot
        context.client = node.internal_client
        context.select_slot(database, slot)
        gone = list(islice(context.keys, count))
        for at in range(0, len(gone), _KEYS_PER_COMMAND):
            some = gone[at : at + _KEYS_PER_COMMAND]
            for key in some:
                context.discard(key)
            node.propagate(database, [b"UNLINK", *some])
        node.watches.touch_migrated_keys(gone)
        node.tracking.invalidate_migrated_keys(gone)
        if not context.keys:
            del self._slots[slot]
            database.hidden.discard(slot)
        context.client = before[0]
        context.select_slot(before[1], before[2])
        return len(gone) + 4

    def _run_due_callbacks(self) -> None:
        for job in list(self._callbacks):
            if not any(slot in self._slots for slot in job[0]):
                self._callbacks.remove(job)
                job[1]()
