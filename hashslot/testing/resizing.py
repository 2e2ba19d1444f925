"""Adds shards to a test cluster and removes them, with the steps of `hashslot cluster add-node` and `del-node`."""

from __future__ import annotations

from statistics import mode
from typing import TYPE_CHECKING

from hashslot.formats.host_port import HostPort
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.local.messages import LauncherCommand, NodeHandle
from hashslot.testing.processes import NodeName
from hashslot.testing.slot_moves import MigratingCluster

if TYPE_CHECKING:
    from hashslot.admin.remote_cluster import RemoteCluster

_REPLICAS_MAX = 16


class ResizableCluster(MigratingCluster):
    """A test cluster whose number of shards can change."""

    _is_resized = False
    """Whether a shard has been added or removed since all nodes were started."""

    def add_shard(self, *, replicas: int | None = None, slots: int | None = None) -> NodeHandle:
        """Start a new primary and its replicas, move slots to it, and wait until every node knows the new owners.

        The new nodes come last in `nodes`, and are spread over the cluster's zones. `reset` removes them.

        Args:
            replicas: The number of replicas, at most 16. The default is the number that most shards have.
            slots: The number of slots to take from the other shards, in proportion to their size. The default is an
                equal share. With 0, the shard stays empty.

        Returns the new primary.

        Raises: ValueError if an argument is out of range, a slot is half migrated, or a node has a fault other than
            `slow`. NotStarted if a node cannot be started.

        Example:
            primary = cluster.add_shard(slots=0)
            cluster.start_move("orders", to=primary)  # ASK now names a node that CLUSTER SLOTS does not list.
        """
        from hashslot.admin.planning.moves import plan_reshard
        from hashslot.admin.planning.zones import choose_zones_for_shard

        for name, value, limit in (("replicas", replicas, _REPLICAS_MAX), ("slots", slots, SLOT_COUNT)):
            if value is not None and not (isinstance(value, int) and 0 <= value <= limit):
                raise ValueError(f"The number of {name} must be a whole number from 0 to {limit}.")
        shards = self._list_settled_shards("add a shard")
        size = mode(map(len, shards)) if replicas is None else 1 + replicas
        zones = choose_zones_for_shard([[node.zone for node in shard] for shard in shards], size)
        count = SLOT_COUNT // (self._shard_count + 1) if slots is None else slots
        self.is_disturbed = self._is_resized = True
        for zone in zones:
            self._send_to_launcher(LauncherCommand("add", zone=zone))
            self._restore_volatile_state(self.nodes[-1])
        added = self.nodes[-size:]
        self._record("add a shard of", added, note=f"with {count} slots")
        with self._administer(shards[0][0]) as remote:
            self._join_shard(remote, added)
            if count:
                sources = [NodeId(shard[0].id) for shard in shards]
                self._run_moves(remote, plan_reshard(remote.observed.slots, sources, NodeId(added[0].id), count))
        self._wait_for_in_sync_sets()
        self.checkpoint()
        return added[0]

    def _join_shard(self, remote: RemoteCluster, nodes: list[NodeHandle]) -> None:
        """Add the empty `nodes` to the cluster, as a primary and its replicas, and wait until they are in sync."""
        from hashslot.admin.membership import add_member, require_empty_node

        for node in nodes:
            member = require_empty_node(remote, HostPort(*node.address))
            # Gossip would take seconds to introduce it to all members.
            self._execute(self.nodes[: self.nodes.index(node)], ["CLUSTER", "MEET", *node.address, member.entry.bus_port])
            add_member(remote, member, remote.observed.members.get(NodeId(nodes[0].id)))
        self._wait_for_agreement()
        self._wait_for_replicas()
        self._wait_for_in_sync_sets()

    def remove_shard(self, which: NodeName) -> None:
        """Move all slots of a shard to the other shards, stop its nodes, and make the cluster forget them.

        They leave `nodes`, and the other nodes keep their numbers. `reset` brings back those that the cluster started with.

        Args:
            which: Any node of the shard, or a key that the shard serves.

        Raises: ValueError if it is the only shard, a slot is half migrated, or a node has a fault other than `slow`.
        """
        from hashslot.admin.membership import forget_everywhere
        from hashslot.admin.planning.moves import plan_evacuation

        shards, member = self._list_settled_shards("remove a shard"), self.node(which)
        if len(shards) == 1:
            raise ValueError("Cannot remove the only shard. Call add_shard() first.")
        leaving = next(shard for shard in shards if member in shard)
        self._record("remove the shard of", leaving)
        self._is_resized = True
        with self._administer(next(node for node in self.nodes if node not in leaving)) as remote:
            self._run_moves(remote, plan_evacuation(remote.observed.slots, NodeId(leaving[0].id)))
            self._wait_until(self._do_only_owners_vote, "the emptied shard still votes")
            self._kill(leaving, save=False)
            for node in leaving:
                self._send_to_launcher(LauncherCommand("remove", node.number))
            remote.refresh()
            for node in leaving:
                forget_everywhere(remote, NodeId(node.id))
        self._wait_for_agreement()
        self._wait_for_replicas()
        self.checkpoint()

    def _do_only_owners_vote(self) -> bool:
        """Return whether every node's `sync_voters` is at most the number of shards with slots.

        This is always true without synchronous replication.
        """
        counts = (int(self._fetch_info(node, "replication").get("sync_voters", 0)) for node in self.nodes)
        return all(count <= self._shard_count for count in counts)

    def _list_settled_shards(self, action: str) -> list[list[NodeHandle]]:
        """Return the nodes of each shard, primary first, after checking that the cluster can be resized now.

        Raises: ValueError, which names `action`, if a slot is half migrated, or a node has a fault that would make it miss
        the change.
        """
        self._require_states(action, "up", "slow")
        views = self._fetch_primary_views()
        if slots := [slot for view in views.values() for slot in (*view.migrating, *view.importing)]:
            raise ValueError(f"Cannot {action} while slot {slots[0]} is half migrated. Call finish_move() or undo_move().")
        return [[primary, *self._find_replicas(primary)] for primary in views]
