"""Incrementally delete the keys of slots that this node does not own. No I/O.

The slots are hidden at once, and each event-loop iteration then deletes a slice of their keys. Deletions are propagated
to replicas as batches of UNLINK. If a slot returns before it is empty, its remaining keys are deleted at once, before
any client can see them.

A replica remembers the slots that it has seen its shard lose, and finishes their deletion if it is promoted. It leaves
the keys of other foreign slots alone: it may have missed that its primary took them, and then has the only copy.
So a loss counts only if the primary has claimed the slot since the last sync or ignored SETSLOT, and only among hashslot
nodes, where every later SETSLOT IMPORTING is propagated. After a promotion, what is left of other slots shows in DBSIZE
and KEYS, and is served again if the slot returns key by key. An atomic import, a restart or TRIMSLOTS deletes it, and
`hashslot cluster check --search-multiple-owners` reports it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import islice

from hashslot.cluster.failover import restarts
from hashslot.cluster.slotmap import bits_to_slots, slots_to_bits
from hashslot.node.clients.tracking import ClientTracking
from hashslot.node.clients.transactions import TransactionManager
from hashslot.node.replication.propagator import Propagator
from hashslot.node.replication.state import Replication
from hashslot.node.search.state import SearchState
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.core import NodeCore

_REPLICA = int(SlowPathFlags.REPLICA)
_KEYS_PER_SLICE = 512
_KEYS_PER_COMMAND = 128
_FROZEN_RETRY_MS = 10


class SlotCleaner:
    """The slots that are being emptied."""

    def __init__(
        self,
        core: NodeCore,
        propagator: Propagator,
        replication: Replication,
        watches: TransactionManager,
        tracking: ClientTracking,
        search: SearchState,
    ) -> None:
        """Create an idle cleaner, which deletes in the background the keys of slots that a node does not own."""
        self._core, self._propagator, self._replication, self._watches = core, propagator, replication, watches
        self._tracking, self._search = tracking, search
        self._slots: dict[int, None] = {}
        self._callbacks: list[tuple[set[int], Callable[[], None]]] = []
        self._shard_bits = 0
        """The bitmask of the shard's slots at the last call of `on_slots_changed`."""
        self._forgotten_ms: int | None = None
        """When this replica may last have missed a SETSLOT, until its primary has answered a later ping."""
        self._watched_bits = 0
        """The shard's slots that its primary has claimed since then. A replica remembers the loss of no others."""
        self._left_to_primary: set[int] = set()
        """On a replica, the lost slots whose keys its primary has yet to delete."""

    def __bool__(self) -> bool:
        """Return whether any slot still has keys to delete."""
        return bool(self._slots)

    def __contains__(self, slot: int) -> bool:
        """Return whether the keys of `slot` are still being deleted."""
        return slot in self._slots

    @property
    def slot_bitmap(self) -> int:
        """A bitmask (bit n is slot n) of the slots whose keys are still being deleted."""
        return slots_to_bits(self._slots)

    def clean_slots(self, slots: Iterable[int], on_done: Callable[[], None] | None = None) -> None:
        """Hide the keys of `slots` from clients and delete them incrementally. Call `on_done` when all are gone.

        The first keys may be deleted, and `on_done` called, before this returns.
        """
        keys = self._core.databases[0].slots
        nonempty = [slot for slot in slots if keys[slot]]
        self._core.databases[0].hidden.update(nonempty)
        self._slots.update(dict.fromkeys(nonempty))
        if on_done is not None:
            self._callbacks.append((set(nonempty), on_done))
        self._core.io.scheduler.start_now(self._delete_slice)

    def finish_slots(self, slots: Iterable[int]) -> None:
        """Finish the background deletion of `slots` now, by deleting all their remaining keys.

        Slots whose keys were not already being deleted are left alone.
        """
        for slot in slots:
            if slot in self._slots:
                self._delete_keys(slot, 1 << 62)
        self._run_due_callbacks()

    def on_slots_changed(self, shard_bits: int) -> None:
        """Note the slots that a replica's shard has lost, or empty them after a promotion. It now owns `shard_bits`."""
        cluster = self._core.cluster
        assert cluster is not None
        lost_bits, self._shard_bits = self._watched_bits & ~shard_bits, shard_bits
        self._watched_bits &= shard_bits
        self._watch_claimed_slots()
        if cluster.myself.is_replica:
            self._left_to_primary.update(bits_to_slots(lost_bits))
        self.forget_settled_slots()
        if cluster.myself.is_primary and self._left_to_primary:
            slots, self._left_to_primary = sorted(self._left_to_primary), set()
            others = {each.id for each in cluster.members.values() if cluster.get_shard_name(each) != cluster.shard_name}
            peers = [each for each in cluster.members.values() if each.id not in others and each is not cluster.myself]
            is_loading = self._core.flags.mask & SlowPathFlags.LOADING  # Loading ends with a cleanup of its own.
            if not is_loading and all(peer.is_hashslot for peer in peers):
                self.clean_slots(slot for slot in slots if cluster.slotmap.owner_of(slot) in others)

    def forget_losses(self) -> None:
        """Forget the slots that this replica's shard has lost, even those of which it has yet to learn."""
        self._left_to_primary.clear()
        self._watched_bits, self._forgotten_ms = 0, self._core.io.monotonic_ms()

    def tick(self) -> None:
        """Update what a replica knows of its primary's slots."""
        if self._forgotten_ms is not None:
            self._watch_claimed_slots()
        self.forget_settled_slots()

    def _watch_claimed_slots(self) -> None:
        """Add the slots of the shard's primary to `_watched_bits`, unless its claim is older than `_forgotten_ms`."""
        cluster = self._core.cluster
        if cluster is None:
            return
        primary = cluster.shard_primary(cluster.myself)
        if self._forgotten_ms is None or primary.acked_ping_ms > self._forgotten_ms:
            self._watched_bits |= cluster.slotmap.claimed_bits(primary.id)
            self._forgotten_ms = None

    def forget_settled_slots(self) -> None:
        """Forget the lost slots that this replica's primary has emptied, is importing, or owns again."""
        core = self._core
        if not self._left_to_primary or core.cluster is None or core.flags.mask & SlowPathFlags.LOADING:
            return
        database = core.databases[0]
        foreign = self._left_to_primary.difference(database.hidden, core.cluster.slotmap.importing)
        self._left_to_primary = {slot for slot in foreign if database.slots[slot] and not self._shard_bits >> slot & 1}

    def _delete_slice(self) -> int | None:
        """Delete up to `_KEYS_PER_SLICE` keys from the slots being emptied. A `Job`.

        If this node has become a replica, abandon the deletion instead, because its primary will delete the keys.
        """
        if self._core.flags.mask & _REPLICA:
            # Only its primary may change a replica's data, and the primary cleans the same slots.
            self._core.databases[0].hidden.difference_update(self._slots)
            self._left_to_primary.update(self._slots)
            self._slots.clear()
        if (self._slots or self._callbacks) and self._must_keep_offset():
            return _FROZEN_RETRY_MS
        budget = _KEYS_PER_SLICE
        while self._slots and budget > 0:
            budget -= self._delete_keys(next(iter(self._slots)), budget)
        self._run_due_callbacks()
        self._replication.flush()
        return 1 if self._slots else None

    def _must_keep_offset(self) -> bool:
        """Return whether this node has restarted and must propagate nothing yet."""
        return self._core.cluster is not None and restarts.must_keep_offset(self._core.cluster)

    def _delete_keys(self, slot: int, count: int) -> int:
        """Delete up to `count` keys of `slot`, and propagate that as UNLINK commands.

        Return the work done, for the caller's budget: the number of keys deleted, plus 4 for the call itself.
        """
        core = self._core
        database, context = core.databases[0], core.context
        with context.save_selection():
            context.select_for_server(database, slot)
            keys = list(islice(context.keys, count))
            for start in range(0, len(keys), _KEYS_PER_COMMAND):
                batch = keys[start : start + _KEYS_PER_COMMAND]
                for key in database.delete_small_values(slot, batch):
                    context.discard(key)
                self._propagator.propagate(database, [b"UNLINK", *batch])
            self._watches.touch_migrated_keys(keys)
            self._search.note_deleted(keys)
            self._tracking.invalidate_migrated_keys(keys)
        if not database.slots[slot]:
            del self._slots[slot]
            database.hidden.discard(slot)
        return len(keys) + 4

    def _run_due_callbacks(self) -> None:
        """Call and forget each `on_done` callback given to `clean_slots` whose slots have now all been emptied."""
        if self._must_keep_offset():
            return  # A callback propagates the end of an import.
        for entry in list(self._callbacks):
            if not any(slot in self._slots for slot in entry[0]):
                self._callbacks.remove(entry)
                entry[1]()
