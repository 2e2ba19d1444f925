"""Adds shards to a test cluster and removes them, with the steps of `hashslot cluster add-shard` and `del-shard`."""

from dataclasses import dataclass
from statistics import mode

from hashslot.formats.host_port import HostPort
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.local.remote_control.messages import NodeHandle
from hashslot.testing.parts.cluster_topology import ClusterTopology
from hashslot.testing.parts.group import NodeGroup
from hashslot.testing.parts.history import FaultHistory
from hashslot.testing.parts.node_faults import NodeFaults
from hashslot.testing.parts.restorer import NodeRestorer
from hashslot.testing.parts.slot_moves import SlotMoves
from hashslot.testing.parts.topology import NodeName
from hashslot.testing.parts.writes import WriteGuard

_REPLICAS_MAX = 16


@dataclass(frozen=True, eq=False)
class ShardResizer:
    """Changes the number of shards of a test cluster. The methods of `Cluster` document the arguments and the errors."""

    _group: NodeGroup
    _topology: ClusterTopology
    _history: FaultHistory
    _writes: WriteGuard
    _restorer: NodeRestorer
    _node_faults: NodeFaults
    _moves: SlotMoves

    def add_shard(self, *, replicas: int | None = None, slots: int | None = None) -> NodeHandle:
        """Start a primary and its replicas, move slots to it, and return it."""
        from hashslot.admin.members import resizing
        from hashslot.health.zones import choose_zones_for_shard

        for name, value, limit in (("replicas", replicas, _REPLICAS_MAX), ("slots", slots, SLOT_COUNT)):
            if value is not None and not (isinstance(value, int) and 0 <= value <= limit):
                raise ValueError(f"The number of {name} must be a whole number from 0 to {limit}.")
        shards = self._list_settled_shards("add a shard")
        size = mode(map(len, shards)) if replicas is None else 1 + replicas
        zones = choose_zones_for_shard([[node.zone for node in shard] for shard in shards], size)
        count = SLOT_COUNT // (self._topology.shard_count + 1) if slots is None else slots
        self._history.mark_disturbed()
        self._topology.mark_reshaped()
        for zone in zones:
            self._group.order("add", zone=zone)
            self._restorer.restore_volatile_state(self._group.nodes[-1])
        added = self._group.nodes[-size:]
        self._history.record("add a shard of", added, note=f"with {count} slots")
        with self._moves.administer(shards[0][0]) as remote:
            primary = resizing.add_shard(remote, [HostPort(*node.address) for node in added])
            self._topology.wait_for_agreement()
            self._topology.wait_for_replicas()
            self._topology.wait_for_in_sync_sets()
            self._topology.wait_for_client_addresses()
            if moves := resizing.plan_share(remote.observed, primary.id, count):
                self._moves.run_moves(remote, moves)
        self._topology.wait_for_in_sync_sets()
        self._writes.checkpoint()
        return added[0]

    def remove_shard(self, which: NodeName) -> None:
        """Move all slots away from the shard of `which`, and remove its nodes."""
        from hashslot.admin.members import resizing
        from hashslot.placement.moves import plan_evacuation

        shards = self._list_settled_shards("remove a shard")
        member = self._topology.find_node(which)
        if len(shards) == 1:
            raise ValueError("Cannot remove the only shard. Call add_shard() first.")
        leaving = next(shard for shard in shards if member in shard)
        self._history.record("remove the shard of", leaving)
        self._topology.mark_reshaped()
        with self._moves.administer(next(node for node in self._group.nodes if node not in leaving)) as remote:
            self._moves.run_moves(remote, plan_evacuation(remote.observed.slots, NodeId(leaving[0].id)))
            resizing.remove_nodes(remote, [NodeId(node.id) for node in leaving], checks_copies=False)
        self._node_faults.end_processes(leaving)
        for node in leaving:
            self._group.order("remove", node)
        self._topology.wait_for_agreement()
        self._topology.wait_for_replicas()
        self._writes.checkpoint()

    def _list_settled_shards(self, action: str) -> list[list[NodeHandle]]:
        """Return the nodes of each shard, primary first, after checking that the cluster can be resized now.

        Raises: ValueError, which names `action`, if a slot is half migrated, or a node has a fault that would make it miss
        the change.
        """
        self._topology.require_assigned_slots(action)
        self._group.require_states(action, "up", "slow")
        views = self._topology.fetch_primary_views()
        if slots := [slot for view in views.values() for slot in (*view.migrating, *view.importing)]:
            raise ValueError(f"Cannot {action} while slot {slots[0]} is half migrated. Call finish_move() or undo_move().")
        return [[primary, *self._topology.find_replicas(primary)] for primary in views]
