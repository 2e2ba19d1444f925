"""Track which slots a node's shard has handed over itself, because their keys alone may be deleted unsaved. No I/O.

A slot is handed over if it goes to the shard to which an atomic export has granted it, or if it leaves without keys, as in
a key-by-key migration. A replica may learn of either before its stream has the deletions, and a restart forgets the export,
so a pending handover counts too. In any other case, and whenever the node cannot know, the keys are saved first.

The result is stored in nodes.conf, in the same write as the change of owner (`KeyCustody`). Otherwise a node that restarts
from an older RDB file would report the keys of every migration since as lost.
"""

from collections.abc import Callable, Iterable

from hashslot.cluster.discarded_keys import DiscardCause, KeyCustody
from hashslot.cluster.failover.failover_state import DataOrigin
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.ownership.numbers import records_to_bits
from hashslot.cluster.slotmap import bits_to_slots, ranges_to_bits, slots_to_bits
from hashslot.cluster.slots import slots_to_ranges
from hashslot.gossip.ids import NodeId
from hashslot.node.keyspace.database import Database
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.node_flags import NodeFlags


class CustodyTracker:
    """Keeps `cluster.custody` up to date."""

    def __init__(self, cluster: ClusterMachine, database: Database, flags: NodeFlags) -> None:
        """Create the tracker of which slots' keys must be saved before deletion, from the state in nodes.conf."""
        self._cluster, self._database, self._flags = cluster, database, flags
        self._save_config: Callable[[], object] = bool
        self._primary_id, self._shard = cluster.shard_primary(cluster.myself).id, cluster.shard_name
        self._held_bits = self._find_held_bits()
        self._announced: dict[NodeId, int] = {}
        """Target -> the bitmask of the slots that the primary is about to grant it."""
        self._pending = list(cluster.handovers.pending)
        """The shard's pending handovers at the last `update`."""
        self.orphan_cause = DiscardCause.STARTUP
        """How this node came to have orphaned data, if it has any."""

    def attach_config_file(self, save: Callable[[], object]) -> None:
        """Register `save` as the function that writes nodes.conf.

        It may fail silently. After a restart, the node then only saves some keys that it could have deleted unsaved.
        """
        self._save_config = save

    @property
    def has_orphaned_data(self) -> bool:
        """Whether this node has left a shard that lost all its slots, and has yet to save that shard's keys."""
        return bool(self._cluster.custody.orphaned_shard)

    def select_slots_to_save(self, slots: Iterable[int]) -> list[int]:
        """Return those of `slots` whose keys may not be deleted without saving them."""
        disposable = set(bits_to_slots(self._cluster.custody.disposable))
        return [slot for slot in slots if slot not in disposable]

    def find_outdated_bits(self) -> int:
        """Return the bitmask of the slots whose keys may be deleted without saving them.

        Slots that the shard holds are left out, even if an edited nodes.conf lists them as disposable.
        """
        return self._cluster.custody.disposable & ~self._held_bits

    def find_unassigned_exports(self) -> int:
        """Return the bitmask of the slots that the shard has handed over, and for which this node knows no owner."""
        cluster, slotmap = self._cluster, self._cluster.slotmap
        unassigned = self.find_outdated_bits() & ~slotmap.bits_of_all(slotmap.owners())
        records = cluster.handovers.table.select(unassigned)
        return records_to_bits(record for record in records if record.number and record.shard != cluster.shard_name)

    def update(self) -> None:
        """Recompute which slots' keys may be deleted without being saved, after any change of slot owners or of role.

        Call this before nodes.conf is written, which stores the result.
        """
        cluster = self._cluster
        primary_id, shard = cluster.shard_primary(cluster.myself).id, cluster.shard_name
        if shard != self._shard and not self.has_orphaned_data and self._has_left_dissolved_shard():
            cluster.set_custody(KeyCustody(cluster.custody.disposable, self._shard))
            self.orphan_cause = DiscardCause.CLAIM if self._primary_id == cluster.myself.id else DiscardCause.REPLICA
        held_bits = self._find_held_bits()
        left_bits, self._held_bits = self._held_bits & ~held_bits, held_bits
        self._set_disposable(cluster.custody.disposable | self._take_handed_over(left_bits))
        self._pending = list(cluster.handovers.pending)
        if primary_id != self._primary_id:
            self._announced.clear()  # A failover overrides the former primary's grants.
        self._primary_id, self._shard = primary_id, shard

    def on_handover_announced(self, target: NodeId | None, bits: int) -> None:
        """Record that this shard's primary is about to hand the slots in the bitmask `bits` to the node `target`.

        Their keys then need not be saved before deletion, even if the cluster bus has already reported the new owner. A
        `target` of None withdraws the announcement, because the handover failed.
        """
        self.update()
        self._announced = {node: rest for node, old in self._announced.items() if (rest := old & ~bits)}
        if target is not None:
            self._announced[target] = self._announced.get(target, 0) | bits
            self._set_disposable(self._cluster.custody.disposable | self._take_handed_over(bits & ~self._held_bits))

    def forget_handovers(self, bits: int) -> None:
        """Require that the keys of the slots in the bitmask `bits` are saved to a file before any deletion.

        An earlier handover had made that unnecessary, but the slots may have come back to this shard and got new keys.
        """
        disposable = self._cluster.custody.disposable
        if disposable & bits:
            self._set_disposable(disposable & ~bits)
            self._save_config()

    def on_keys_saved(self, bits: int, *, is_orphaned_data: bool = False) -> None:
        """Record in nodes.conf that the discarded keys of the slots in the bitmask `bits` need no saving after a restart.

        `is_orphaned_data` means that they were the keys of a shard that this node has left.
        """
        custody = self._cluster.custody
        self._cluster.set_custody(KeyCustody(custody.disposable | bits, "" if is_orphaned_data else custody.orphaned_shard))
        self.update()
        self._save_config()

    def _set_disposable(self, bits: int) -> None:
        """Set the bitmask of the slots whose keys may be deleted without first being saved to a file to `bits`.

        Slots that this node's shard owns or imports are left out.
        """
        self._cluster.set_custody(KeyCustody(bits & ~self._held_bits, self._cluster.custody.orphaned_shard))

    def _find_held_bits(self) -> int:
        """Return the bitmask of the slots that this node's shard owns or is importing, atomically or key by key.

        It is 0 while the node's data is still that of a former shard.
        """
        cluster, slotmap = self._cluster, self._cluster.slotmap
        if self.has_orphaned_data:
            return 0
        bits = slotmap.owned_or_importing_bits(cluster.shard_primary(cluster.myself).id)
        bits |= slots_to_bits(slot for slot, mark in slotmap.postponed_marks.items() if not mark.is_migrating)
        for atomic_import in slotmap.imports.values():
            bits |= atomic_import.bits
        return bits

    def _has_left_dissolved_shard(self) -> bool:
        """Return whether this node has just left a shard that no longer owns any slots, and may still hold its keys."""
        cluster = self._cluster
        may_have_keys = len(self._database.data) or self._flags.mask & SlowPathFlags.LOADING
        if not may_have_keys or cluster.history.origin is not DataOrigin.FOREIGN:
            return False
        return all(cluster.get_shard_name(cluster.members[node]) != self._shard for node in cluster.slotmap.owners())

    def _take_handed_over(self, left_bits: int) -> int:
        """Return the bitmask of the slots in `left_bits` whose keys need no saving: they were handed over, or are empty.

        `left_bits` is a bitmask of slots that this shard no longer holds. Any announced handovers of them are forgotten.
        """
        if not left_bits:
            return 0
        bits = left_bits & self._find_committed_bits()
        for target, granted_bits in self._announced.items():
            bits |= left_bits & granted_bits & self._find_bits_of_shard(self._find_shard_of(target))
        self._announced = {node: rest for node, old in self._announced.items() if (rest := old & ~left_bits)}
        if not self._flags.mask & SlowPathFlags.LOADING:
            keys = self._database.slots
            bits |= ranges_to_bits(slots_to_ranges(slot for slot in bits_to_slots(left_bits & ~bits) if not keys[slot]))
        return bits

    def _find_committed_bits(self) -> int:
        """Return the bitmask of the slots whose handover to another shard has been committed since the last `update`.

        Only handovers that were pending at that `update` count. Two kinds of slots are left out, because any keys in them
        must be saved before deletion: slots that this primary handed over as empty (without a grant), and slots that are
        unassigned because their target has left the cluster.
        """
        cluster, bits = self._cluster, 0
        for record in self._pending:
            if record.number % 2 or self._primary_id != cluster.myself.id:
                parts = cluster.handovers.table.split(record.first, record.last)
                committed = (part for part in parts if (part.number, part.shard) == (record.number, record.shard))
                bits |= records_to_bits(committed) & self._find_bits_of_shard(record.shard)
        return bits

    def _find_shard_of(self, node_id: NodeId) -> str | None:
        """Return the name of the shard of the node `node_id`, or None if that node has been forgotten."""
        member = self._cluster.members.get(node_id)
        return None if member is None else self._cluster.get_shard_name(member)

    def _find_bits_of_shard(self, shard: str | None) -> int:
        """Return the bitmask of the slots that a node of `shard` owns."""
        cluster, bits = self._cluster, 0
        for owner in cluster.slotmap.owners():
            if cluster.get_shard_name(cluster.members[owner]) == shard:
                bits |= cluster.slotmap.bits(owner)
        return bits
