"""Takes slots of a test cluster from their owners with CLUSTER DELSLOTS, and gives them back with their keys."""

from contextlib import suppress
from functools import partial

from hashslot.client.replies import NodeReplyError
from hashslot.testing.parts.cluster_topology import ClusterTopology
from hashslot.testing.parts.group import Key, NodeGroup, wait_until
from hashslot.testing.parts.history import FaultHistory


class UnassignedSlots:
    """Injects and heals the fault of `Cluster.unassign_slot`, which documents the errors."""

    def __init__(self, group: NodeGroup, topology: ClusterTopology, history: FaultHistory) -> None:
        """Prepare to unassign slots of the nodes of `group`."""
        self._group = group
        self._topology = topology
        self._history = history

    def unassign(self, key: Key) -> None:
        """Make all nodes forget the owner of the slot of `key`."""
        if not isinstance(key, str | bytes):
            raise TypeError(f"Expected any key of the slot, but got {key!r}.")
        self._group.require_states("unassign a slot", "up", "slow", "lagging")
        slot = self._topology.fetch_slot(key)
        if slot in self._topology.unassigned:
            return
        owner = self._topology.find_slot_owner(slot)
        view = self._topology.fetch_primary_views()[owner]
        if slot in view.migrating:
            raise ValueError(f"Slot {slot} is half migrated. Call finish_move() or undo_move() first.")
        if list(view.nodes[view.myself].slots) == [(slot, slot)]:
            raise ValueError(f"Slot {slot} is the only slot of node {owner.number}. Move another slot to that node first.")
        self._history.record(f"unassign slot {slot} of", [owner])
        self._topology.mark_reshaped()
        self._group.execute([owner], ["CLUSTER", "DELSLOTS", slot], ["REHEARSE", "TELL"])
        self._topology.unassigned[slot] = owner
        wait_until(partial(self._delete_everywhere, slot), "a node still knows the slot's owner")

    def _delete_everywhere(self, slot: int) -> bool:
        """Unassign `slot` on all nodes, and return whether none had an owner for it. An earlier ping can bring one back."""
        is_gone = True
        for node in self._group.nodes:
            with suppress(NodeReplyError):  # It is already unassigned.
                self._group.execute([node], ["CLUSTER", "DELSLOTS", slot])
                is_gone = False
        return is_gone

    def heal(self) -> None:
        """Give each unassigned slot back to its owner, and wait until the cluster serves."""
        unassigned = self._topology.unassigned
        if not unassigned:
            return
        for slot, owner in list(unassigned.items()):
            self._history.record(f"give slot {slot} back to", [owner])
            self._group.execute([owner], ["CLUSTER", "ADDSLOTS", slot], ["REHEARSE", "TELL"])
            del unassigned[slot]
        self._topology.wait_for_agreement()
        self._group.execute(self._group.reachable_nodes, ["REHEARSE", "AGREED"])
        self._topology.wait_for_replicas()
