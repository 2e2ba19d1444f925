"""Where the acknowledged writes of a synchronous test cluster are, while their primary is out of service.

Replicas are promoted with CLUSTER FAILOVER TAKEOVER, which bypasses the checks of synchronous replication. In that mode,
only a node that has all acknowledged writes may therefore be chosen.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from hashslot.local.remote_control.messages import NodeHandle
from hashslot.testing.parts.cluster_topology import ClusterTopology
from hashslot.testing.parts.group import NodeGroup
from hashslot.testing.parts.network import GroupNetwork
from hashslot.testing.parts.writes import WriteGuard


@dataclass(slots=True)
class _AcknowledgedWrites:
    """The location of the writes that a synchronous primary had acknowledged when it stopped serving.

    Attributes:
        offset: Where they end in its replication stream.
        replica_ids: The nodes that followed this stream. Another node's offset may count different writes.
        in_sync_epochs: The last sync epoch in which each of them was in the in-sync set. Although INFO omits a replica
            once its link has closed, the primary waits for it until the next epoch.
        are_saved: Whether the primary's RDB file has them.
        are_outdated: Whether the primary has been replaced, so that its shard may have later writes.
    """

    offset: int = 0
    replica_ids: set[str] = field(default_factory=set)
    in_sync_epochs: dict[str, str] = field(default_factory=dict)
    are_saved: bool = False
    are_outdated: bool = False


class ClusterWriteGuard(WriteGuard):
    """Secures the writes of a cluster's primaries, which may be synchronous."""

    _topology: ClusterTopology

    def __init__(self, group: NodeGroup, topology: ClusterTopology, network: GroupNetwork) -> None:
        """Create a guard for the primaries of `group`."""
        super().__init__(group, topology, network)
        self._acknowledged: dict[str, _AcknowledgedWrites] = {}
        """The writes of each synchronous primary that is out of service, by node ID."""

    def forget(self) -> None:
        """Clear the records of primaries that have stopped serving, including those of synchronous ones."""
        super().forget()
        self._acknowledged.clear()

    def is_guarding(self, primary: NodeHandle) -> bool:
        """Return whether `primary` is synchronous and out of service, so that a successor needs its writes."""
        return primary.id in self._acknowledged

    def has_saved_all(self, primary: NodeHandle) -> bool:
        """Return whether the RDB file of the synchronous `primary` has all acknowledged writes of its shard."""
        writes = self._acknowledged.get(primary.id)
        return writes is not None and writes.are_saved and not writes.are_outdated

    def on_replaced(self, primary: NodeHandle, successor: NodeHandle) -> None:
        """Record that `successor`, which may be `primary` itself, now serves the shard of `primary`."""
        if primary.id in self._acknowledged:  # It may return before any node that knows of its successor.
            self._acknowledged[primary.id].are_outdated = True
        self.on_serving(successor)

    def on_serving(self, node: NodeHandle) -> None:
        """Forget the writes of `node`, because it is in service again."""
        self._acknowledged.pop(node.id, None)

    def _secure_writes(self, primary: NodeHandle, info: Mapping[str, str], replicas: list[NodeHandle]) -> None:
        """Wait until `replicas`, except lagging ones, have caught up with `primary`.

        In synchronous mode, also remember which writes it has acknowledged, and which replicas have them.
        """
        state = info.get("sync_state", "off")
        if state == "fenced":  # It has neither served nor replicated since its restart.
            return
        super()._secure_writes(primary, info, replicas)
        if state != "off":
            writes = self._acknowledged.setdefault(primary.id, _AcknowledgedWrites())
            in_sync = info["sync_replica_ids"].split()
            writes.offset = self._get_acknowledged_offset(info)
            writes.are_saved = False
            writes.replica_ids.update(in_sync, (replica.id for replica in replicas))
            writes.in_sync_epochs |= dict.fromkeys(in_sync, info["sync_epoch"])

    def _get_acknowledged_offset(self, info: Mapping[str, str]) -> int:
        """Return the highest replication offset that a primary can acknowledge without the help of other nodes.

        `info` holds the fields of the primary's INFO replication.
        """
        needs_votes = info["sync_state"] == "active" and self._topology.shard_count > 1
        return int(info["sync_committed_offset" if needs_votes else "master_repl_offset"])

    def on_isolated(self, nodes: list[NodeHandle]) -> None:
        """Update the acknowledged offsets of the synchronous primaries among `nodes`, which have just been partitioned.

        A primary may have committed more writes meanwhile, by removing a lagging replica from its in-sync set.
        """
        if not any(map(self._topology.is_lagging, self._group.nodes)):
            return
        for node in nodes:
            if writes := self._acknowledged.get(node.id):
                info = self._group.fetch_info(node, "replication")
                if info.get("sync_state") == "active":
                    writes.offset = self._get_acknowledged_offset(info)

    def on_saved(self, node: NodeHandle) -> None:
        """Record that the RDB file of the synchronous primary `node` now holds all its acknowledged writes.

        Does nothing if `node` is fenced, because it may then have lost some writes.
        """
        if node.id in self._acknowledged and self._group.fetch_info(node, "replication").get("sync_state") != "fenced":
            self._acknowledged[node.id].are_saved = True

    def _may_replace(self, primary: NodeHandle, replica: NodeHandle, info: Mapping[str, str], complete: bool) -> bool:
        """Return whether `replica` may replace `primary`. In a synchronous shard, it needs all acknowledged writes."""
        writes = self._acknowledged.get(primary.id)
        if writes is None:  # The shard is asynchronous, or its primary has exited by itself.
            return info.get("sync_state") != "catching-up" and super()._may_replace(primary, replica, info, complete)
        has_writes = replica.id in writes.replica_ids and int(info["master_repl_offset"]) >= writes.offset
        return has_writes and not writes.are_outdated and not self._can_commit_without(primary, replica)

    def _can_commit_without(self, primary: NodeHandle, replica: NodeHandle) -> bool:
        """Return whether the synchronous `primary` could keep acknowledging writes after `replica` has replaced it.

        In a cluster of one shard, `primary` is a majority by itself, so only fencing stops it. Otherwise it must be
        partitioned and still have clients. It must also either reach a majority of the primaries, or have an in-sync set
        without `replica`.
        """
        if self._topology.shard_count == 1:
            if self._topology.find_node(primary).pid:
                return primary not in self._topology.list_fenced()
            return self._group.fetch_info(replica, "persistence")["aof_enabled"] == "1"
        faults = self._group.faults
        if not faults.is_partitioned(primary.id) or primary.id in faults.without_clients:
            return False
        voters = [
            faults.can_reach(primary.id, node.id) for node in self._topology.fetch_view(primary).values() if node.slots
        ]
        epoch = self._group.fetch_info(primary, "replication")["sync_epoch"]
        is_in_set = self._acknowledged[primary.id].in_sync_epochs.get(replica.id) == epoch
        return not is_in_set or 2 * sum(voters) > len(voters)
