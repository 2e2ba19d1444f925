"""Incrementally delete the keys of slots that this node does not own. No I/O.

The slots are hidden at once, and each event-loop iteration then deletes a slice of their keys. Deletions are propagated
to replicas as batches of UNLINK. If a slot returns before it is empty, its remaining keys are deleted at once, before
any client can see them.

Keys that the shard has not handed over itself (`custody.py`) are saved first (`discard_saver.py`), and no deletion is
propagated before the save has ended. So are the keys of a node that joins another shard because its own has lost all
slots: its sync waits meanwhile. Only `clean_slots` deletes without asking, for TRIMSLOTS and imports that plainly failed.

**Invariant: nodes.conf accounts for every key that the shard needs. Before such a key enters a node's data, nodes.conf
assigns its slot to the node's shard, or lists the slot as being imported.** A primary keeps that true for its replicas, by
putting its marks, its imports and its new slots into the replication stream and into each full sync (`stream_marks.py`,
`stream_claims.py`, `snapshot_slots.py`).

Any key in another shard's slot that is not being imported is therefore a *stray*, usually left by an interrupted deletion.
It would be served again if its slot returned. So a node discards all strays whenever it begins to act as a primary: at
startup, and when it is promoted. Only a promotion in a shard with other servers keeps them, because its stream can
lack the marks and the claims.
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import islice

from hashslot.cluster import epochs
from hashslot.cluster.discarded_keys import DiscardCause
from hashslot.cluster.failover import lease
from hashslot.cluster.slotmap import ALL_SLOTS, bits_to_slots, ranges_to_bits
from hashslot.cluster.slots import SlotError, SlotRange, parse_ranges, slots_to_ranges
from hashslot.gossip.ids import NodeId
from hashslot.node.base.logs import log
from hashslot.node.clients.tracking import ClientTracking
from hashslot.node.clients.transactions import TransactionManager
from hashslot.node.migration.custody import CustodyTracker
from hashslot.node.migration.discard_saver import DiscardSaver
from hashslot.node.protocol.registry import Args
from hashslot.node.replication.propagator import Propagator
from hashslot.node.replication.state import Replication
from hashslot.node.search.state import SearchState
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.core import NodeCore

HANDOVER_OPTION = b"HANDOVER"
_NO_TARGET = b"-"
_REPLICA, _LOADING = int(SlowPathFlags.REPLICA), int(SlowPathFlags.LOADING)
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
        saver: DiscardSaver,
    ) -> None:
        """Create an idle cleaner, which deletes in the background the keys of slots that a node does not own."""
        self._core, self._propagator, self._replication, self._watches = core, propagator, replication, watches
        self._tracking, self._search, self._saver = tracking, search, saver
        self._custody = None if core.cluster is None else CustodyTracker(core.cluster, core.databases[0], core.flags)
        self._slots: dict[int, None] = {}
        """The slots whose keys may be deleted now."""
        self._unsaved: set[int] = set()
        """The slots whose keys must be saved first. Invariant: none of them is in `_slots`."""
        self._unconfirmed: set[int] = set()
        """Those of `_unsaved` that wait until this primary knows that it has not been replaced."""
        self._saved: set[int] = set()
        """Those of `_slots` that have been in `_unsaved`."""
        self._deletion_offset = 0
        """On a primary: a replication offset by which the stream has all deletions so far."""
        self._claimed_while_loading: set[int] = set()
        self._disposable_at_start = 0 if self._custody is None else self._custody.find_outdated_bits()
        """The bitmask of the slots whose keys in the data files are outdated, even if they return during the loading."""
        self._is_saving_orphaned_data = self._has_postponed_clients = False
        self._callbacks: list[tuple[set[int], Callable[[], None]]] = []
        self._is_replica = core.cluster is not None and core.cluster.myself.is_replica

    def __bool__(self) -> bool:
        """Return whether any slot still has keys to delete."""
        return bool(self._slots or self._unsaved)

    def __contains__(self, slot: int) -> bool:
        """Return whether the keys of `slot` are still being deleted."""
        return slot in self._slots or slot in self._unsaved

    @property
    def slot_bitmap(self) -> int:
        """A bitmask (bit n is slot n) of the slots whose keys are still being deleted."""
        return ranges_to_bits(slots_to_ranges((*self._slots, *self._unsaved)))

    @property
    def custody(self) -> CustodyTracker:
        """The tracker of which slots' keys must be saved to a file before they are deleted. Only a cluster node has one."""
        assert self._custody is not None
        return self._custody

    @property
    def is_saving(self) -> bool:
        """Whether keys are being saved, or this node has left its shard and is about to save them."""
        return bool(self._saver) or (self._custody is not None and self._custody.has_orphaned_data)

    def discard_slots(self, slots: Iterable[int], cause: DiscardCause) -> None:
        """Hide and delete the keys of `slots`. Keys that this shard has not handed over are first saved to a file.

        If another node has claimed the slots, and this primary may have been replaced by a failover, saving waits until
        that is known. The new primary may have migrated those keys.
        """
        if self._core.flags.mask & _LOADING:
            self._claimed_while_loading.update(slots)  # Loading ends with a cleanup of its own.
            return
        database, custody = self._core.databases[0], self.custody
        if not (slots := [slot for slot in slots if database.slots[slot] and slot not in self]):
            return
        custody.update()
        unsaved = custody.select_slots_to_save(slots)
        database.hidden.update(unsaved)
        self._unsaved.update(unsaved)
        if cause is DiscardCause.CLAIM and self._may_have_been_replaced():
            self._unconfirmed.update(unsaved)
        else:
            self._save_slots(unsaved, cause)
        self.clean_slots(slot for slot in slots if slot not in self._unsaved)

    def clean_slots(self, slots: Iterable[int], on_done: Callable[[], None] | None = None) -> None:
        """Hide the keys of `slots` from clients and delete them incrementally. Call `on_done` when all are gone.

        The first keys may be deleted, and `on_done` called, before this returns. Keys that are being saved stay until then.
        """
        keys = self._core.databases[0].slots
        nonempty = [slot for slot in slots if keys[slot]]
        self._core.databases[0].hidden.update(nonempty)
        self._slots.update(dict.fromkeys(slot for slot in nonempty if slot not in self._unsaved))
        if on_done is not None:
            self._callbacks.append((set(nonempty), on_done))
        self._core.io.scheduler.start_now(self._delete_slice)

    def finish_slots(self, slots: Sequence[int]) -> None:
        """Finish the background deletion of `slots` now, by saving and deleting all their remaining keys.

        Slots whose keys were not already being deleted are left alone.
        """
        if not self._unsaved.isdisjoint(slots):
            self.finish_saving()
        for slot in slots:
            if slot in self._slots:
                self._delete_keys(slot, 1 << 62)
        self._run_due_callbacks()

    def finish_saving(self) -> None:
        """Finish saving all keys of lost slots now, blocking until they are on disk."""
        self._save_unconfirmed_slots()
        self._saver.finish()

    def is_deletion_committed(self, slot: int) -> bool:
        """Return whether the cleanup of old keys in `slot`, if there was one, is complete and durable.

        Durable means that the deletions meet the same conditions as a write must before its reply is sent.
        """
        return slot not in self and self._deletion_offset <= self._replication.held_replies.tracker.offset

    def must_postpone_return(self, slots: Iterable[int]) -> bool:
        """Return whether a request that brings `slots` back to this node must wait until their old keys are gone.

        Otherwise `finish_slots` would stall the node to save and delete them.

        A True result also arranges for the waiting clients to be resumed.
        """
        if self._unconfirmed or self._replication.is_unconfirmed:
            return False  # The request may be what ends that wait.
        is_busy = any(slot in self._unsaved or slot in self._saved for slot in slots)
        self._has_postponed_clients |= is_busy
        return is_busy

    def on_data_loaded(self) -> None:
        """On a primary, discard the keys loaded at startup whose slots belong to other shards. Valkey deletes them too.

        If a slot was handed over before the restart and has come back since, its outdated keys are deleted before any
        write. A background deletion would remove new keys too.
        """
        cluster = self._core.cluster
        claimed, self._claimed_while_loading = self._claimed_while_loading, set()
        self._save_orphaned_data()
        if cluster is None or cluster.myself.is_replica or cluster.is_inquiring:
            return
        if strays := self._find_stray_slots():
            log.warning("Deleting loaded keys in %d slots that are owned by other nodes.", len(strays))
            self.discard_slots(claimed.intersection(strays), DiscardCause.CLAIM)
            self.discard_slots(strays, DiscardCause.STARTUP)
        if returned := bits_to_slots(self._disposable_at_start & cluster.slotmap.bits(cluster.myself.id)):
            self.clean_slots(returned)
            if not self._replication.is_unconfirmed:  # Otherwise its confirmation does this, before any write.
                self.finish_slots(returned)

    def _find_stray_slots(self) -> list[int]:
        """Return the slots that have keys, although they have gone to another shard and this one is not importing them."""
        cluster, database = self._core.cluster, self._core.databases[0]
        assert cluster is not None
        if not len(database):
            return []
        slotmap = cluster.slotmap
        others = [node for node in slotmap.owners() if cluster.get_shard_name(cluster.members[node]) != cluster.shard_name]
        accounted_for = {*slotmap.importing, *slotmap.postponed_marks, *database.hidden}  # An atomic import hides its slots.
        foreign = bits_to_slots(slotmap.bits_of_all(others) | self.custody.find_unassigned_exports())
        return [slot for slot in foreign if database.slots[slot] and slot not in accounted_for]

    def announce_handover(self, target: NodeId | None, ranges: Sequence[SlotRange]) -> None:
        """Record, and notify the replicas, that this primary is about to hand the slot `ranges` to the node `target`.

        The shard may then delete those keys without saving them first. A `target` of None withdraws the announcement,
        because the handover failed. It is sent as extra arguments of REPLCONF GETACK, which other servers ignore.
        """
        cluster, replication = self._core.cluster, self._replication
        assert cluster is not None
        self.custody.on_handover_announced(target, ranges_to_bits(ranges))
        if cluster.myself.replicas and not replication.is_stream_frozen:
            slots = b" ".join(b"%d %d" % slot_range for slot_range in ranges)
            handover = [HANDOVER_OPTION, _NO_TARGET if target is None else target.encode(), b"SLOTSRANGE", slots]
            self._propagator.propagate_within_shard(self._core.databases[0], [b"REPLCONF", b"GETACK", b"*", *handover])
            replication.flush()

    def on_handover_announced(self, args: Args) -> None:
        """On a replica, record that its primary is about to hand slots to another node, or has failed to.

        `args` are the arguments after the HANDOVER token in the replication stream, which include the target and the slot
        ranges. Malformed arguments are ignored.
        """
        if self._custody is None or len(args) != 3 or len(bounds := args[2].split()) % 2:
            return
        try:
            bits = ranges_to_bits(parse_ranges(bounds))
        except SlotError:
            return
        self._custody.on_handover_announced(None if args[0] == _NO_TARGET else NodeId(args[0].decode("latin-1")), bits)

    def on_slots_changed(self) -> None:
        """Update which keys must be saved before deletion, after slot owners or this node's role have changed.

        If the node has just been promoted, also discard its keys in slots that belong to other shards.
        """
        cluster = self._core.cluster
        assert cluster is not None
        self.custody.update()
        self._save_orphaned_data()
        was_replica, self._is_replica = self._is_replica, cluster.myself.is_replica
        if was_replica and not self._is_replica:
            self._deletion_offset = self._replication.offset
            self._on_promoted()

    def _on_promoted(self) -> None:
        """Discard this new primary's keys in slots that belong to other shards.

        They are kept if its former primary may not have announced all imports and new slots in the replication stream.
        """
        cluster = self._core.cluster
        assert cluster is not None
        shard = [member for member in cluster.members.values() if cluster.get_shard_name(member) == cluster.shard_name]
        if any(member.lacks_numbers for member in shard):
            self.custody.forget_handovers(ALL_SLOTS & ~self.slot_bitmap)
        elif not self._core.flags.mask & _LOADING:  # Loading ends with a cleanup of its own.
            self.discard_slots(self._find_stray_slots(), DiscardCause.PROMOTION)

    def tick(self) -> None:
        """If this node has left a shard that lost all its slots, start saving that shard's keys to a file.

        This periodic check starts a save that had to wait until the data was loaded.
        """
        self._save_orphaned_data()

    # Saving -----------------------------------------------------------------------------------------------------------

    def _save_slots(self, slots: list[int], cause: DiscardCause) -> None:
        """Save the keys of `slots` to a file of discarded keys, and then delete them in the background.

        The slots must already be in `_unsaved`. `cause` is why the node is dropping them.
        """

        def on_saved() -> None:
            """Start deleting the keys of the slots in the background, now that saving them to a file has ended."""
            self.custody.on_keys_saved(ranges_to_bits(slots_to_ranges(slots)))
            self._unsaved.difference_update(slots)
            self._slots.update(dict.fromkeys(slots))
            self._saved.update(slots)
            self._core.io.scheduler.start(self._delete_slice)

        if slots:
            assert self._core.cluster is not None
            self._saver.save(slots, cause, self._core.cluster.shard_name, on_saved)

    def _save_unconfirmed_slots(self) -> None:
        """Start saving the keys of the slots that this primary lost while it was unsure whether it had been replaced."""
        slots, self._unconfirmed = sorted(self._unconfirmed), set()
        self._save_slots(slots, DiscardCause.CLAIM)

    def _save_orphaned_data(self) -> None:
        """If this node has left a shard that lost all its slots, save the keys that the full sync will replace."""
        custody, core = self._custody, self._core
        if custody is None or not custody.has_orphaned_data:
            return
        if self._is_saving_orphaned_data or core.flags.mask & _LOADING:
            return

        def on_saved() -> None:
            """Record that the former shard's keys have been saved, so that a full sync may now replace them."""
            self._is_saving_orphaned_data = False
            custody.on_keys_saved(0, is_orphaned_data=True)

        self._leave_to_primary()
        keys, self._is_saving_orphaned_data = core.databases[0].slots, True
        slots = custody.select_slots_to_save(slot for slot, each in enumerate(keys) if each and slot not in self)
        if slots:
            assert core.cluster is not None
            self._saver.save(slots, custody.orphan_cause, core.cluster.custody.orphaned_shard, on_saved)
        else:
            on_saved()

    def _may_have_been_replaced(self) -> bool:
        """Return whether this primary has restarted or has been partitioned, and may be about to learn of a successor."""
        cluster = self._core.cluster
        assert cluster is not None
        now_ms = self._core.io.monotonic_ms()
        was_partitioned = lease.may_have_been_replaced(cluster, now_ms) or epochs.has_silent_replica(cluster, now_ms)
        return self._replication.is_unconfirmed or was_partitioned

    # Deleting ---------------------------------------------------------------------------------------------------------

    def _leave_to_primary(self) -> None:
        """Abandon the deletions, and the saves that have not begun, because this node has become a replica.

        Only its primary may change a replica's data, and the primary cleans the same slots.
        """
        slots = (*self._slots, *self._unconfirmed)
        self._core.databases[0].hidden.difference_update(slots)
        self._unsaved -= self._unconfirmed
        for abandoned in (self._slots, self._unconfirmed, self._saved):
            abandoned.clear()

    def _delete_slice(self) -> int | None:
        """Delete up to `_KEYS_PER_SLICE` keys from the slots being emptied.

        If this node has become a replica, abandon the deletion instead, because its primary will delete the keys.

        Returns the ms until the scheduler should call this again, or None to stop.
        """
        if self._core.flags.mask & _REPLICA:
            self._leave_to_primary()
        if self._unconfirmed and not self._may_have_been_replaced():
            self._save_unconfirmed_slots()
        if (self._slots or self._callbacks) and self._replication.is_unconfirmed:
            return _FROZEN_RETRY_MS
        budget = _KEYS_PER_SLICE
        while self._slots and budget > 0:
            budget -= self._delete_keys(next(iter(self._slots)), budget)
        self._run_due_callbacks()
        self._replication.flush()
        if self._has_postponed_clients and not self._saved:
            self._has_postponed_clients = False
            self._core.io.resume_clients()
        return 1 if self._slots else _FROZEN_RETRY_MS if self._unconfirmed else None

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
            self._deletion_offset = self._replication.offset
            del self._slots[slot]
            self._saved.discard(slot)
            database.hidden.discard(slot)
        return len(keys) + 4

    def _run_due_callbacks(self) -> None:
        """Call and forget each `on_done` callback given to `clean_slots` whose slots have now all been emptied."""
        if self._replication.is_unconfirmed:
            return  # A callback propagates the end of an import.
        for entry in list(self._callbacks):
            if not any(slot in self for slot in entry[0]):
                self._callbacks.remove(entry)
                entry[1]()
