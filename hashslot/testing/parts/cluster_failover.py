"""Promotes the replicas of a test cluster, and lets its nodes rejoin.

A lost primary is replaced with CLUSTER FAILOVER TAKEOVER, which needs no timeout and no majority.
"""

from contextlib import suppress
from functools import partial

from hashslot.client.replies import NodeReplyError
from hashslot.local.remote_control.messages import NodeHandle
from hashslot.testing.parts.cluster_topology import ClusterTopology
from hashslot.testing.parts.cluster_writes import ClusterWriteGuard
from hashslot.testing.parts.failover import FailoverPolicy
from hashslot.testing.parts.group import NodeGroup, wait_until
from hashslot.testing.parts.history import FaultHistory
from hashslot.testing.parts.network import GroupNetwork

_FAILOVER_ATTEMPTS = 5
_FAILOVER_TIMEOUT_S = 6.0
"""By default, the nodes give up a manual failover after five seconds."""


class ClusterFailover(FailoverPolicy):
    """The reactions of a cluster to lost and returning nodes, and its manual failover."""

    def __init__(
        self,
        group: NodeGroup,
        topology: ClusterTopology,
        history: FaultHistory,
        network: GroupNetwork,
        writes: ClusterWriteGuard,
    ) -> None:
        """Create the policy for the cluster of `group`. `writes` decides which replica may be promoted."""
        super().__init__(network)
        self._group = group
        self._topology = topology
        self._history = history
        self._writes = writes

    def on_all_started(self) -> None:
        """Wait until the synchronous replicas of the new nodes may be promoted."""
        self._topology.wait_for_in_sync_sets()

    def announce_unreachable(self) -> None:
        """Make the reachable nodes mark exactly the unreachable ones as failed now, without waiting for the node timeout."""
        reachable = self._group.reachable_nodes
        failed_ids = [member.id for member in self._group.nodes if member not in reachable]
        self._group.execute(reachable, ["REHEARSE", "FAILED", *failed_ids])

    def promote_replicas(self, nodes: list[NodeHandle], *, complete: bool = False, force: bool = False) -> None:
        """Promote a replica in place of each primary in `nodes`, then wait until the cluster serves again.

        `nodes` are killed, paused or partitioned. A primary that has no suitable replica is skipped.
        """
        if not self._group.reachable_nodes:
            return
        for node in nodes:
            owns_slots = self._topology.fetch_view(self._group.reachable_nodes[0])[node.id].slots
            if owns_slots and (successor := self._writes.choose_successor(node, complete=complete, force=force)):
                self._take_over(node, successor)
            elif owns_slots and not complete and self._writes.is_guarding(node):
                self._history.add_event(_explain_waiting(node))
        self._finish_takeovers()

    def _finish_takeovers(self) -> None:
        """After promoting replicas, wait until all reachable nodes know the new primaries and serve clients again."""
        self._topology.wait_for_agreement()
        # In a small cluster the remaining primaries were a minority, and would otherwise wait before serving again.
        self._group.execute(self._group.reachable_nodes, ["REHEARSE", "AGREED"])
        wait_until(self._topology.is_serving, "a node still reports that the cluster is down")

    def _take_over(self, primary: NodeHandle, successor: NodeHandle) -> None:
        """Run CLUSTER FAILOVER TAKEOVER on `successor`, so that it serves the shard of the unreachable or fenced `primary`.

        `successor` may be the fenced `primary` itself.
        """
        try:
            self._group.execute([successor], ["CLUSTER", "FAILOVER", "TAKEOVER"])
        except NodeReplyError:
            if not self._topology.owns_slots(successor):  # With automatic failover enabled, it may just have been elected.
                raise
        self._writes.on_replaced(primary, successor)
        self._group.faults.end_lag(successor.id)
        self._network.apply_conditions()

    # Manual failover --------------------------------------------------------------------------------------------------

    def fail_over(self, node: NodeHandle, force: bool) -> None:
        """Promote a replica in the shard of `node`. `Cluster.failover` documents `force` and the errors."""
        self._topology.require_assigned_slots("fail over")
        primary = self._find_shard_primary(node)
        replicas = self._topology.find_replicas(primary)
        if primary in self._topology.list_fenced():
            self._replace_primary(primary, [*replicas, primary], force)
        elif not replicas:
            raise ValueError(f"{primary.host}:{primary.port} has no replica that is reachable, so it cannot fail over")
        elif primary not in self._group.reachable_nodes:
            self._replace_primary(primary, replicas, force)
        else:
            successor = node if node in replicas else min(replicas, key=self._topology.is_lagging)
            self._swap_roles(primary, successor)

    def _find_shard_primary(self, node: NodeHandle) -> NodeHandle:
        """Return the primary that `node` replicates according to the first reachable node, or else `node` itself."""
        reachable = self._group.reachable_nodes
        view = self._topology.fetch_view(reachable[0]) if reachable else {}
        primary_id = view[node.id].primary if node.id in view else None
        return next(member for member in self._group.nodes if member.id == (primary_id or node.id))

    def _swap_roles(self, primary: NodeHandle, successor: NodeHandle) -> None:
        """Make the replica `successor` replace the reachable `primary` without losing writes."""
        if not self._topology.owns_slots(primary):
            raise ValueError(f"{primary.host}:{primary.port} has no slots, so it cannot fail over. Move a slot to it first.")
        if self._topology.is_lagging(successor):
            raise ValueError(f"{successor.host}:{successor.port} lags. Call heal() first, or kill the primary.")
        self._history.record("fail over from", [primary])
        self._fail_over_to(successor)
        self._topology.wait_for_agreement()
        self._topology.wait_for_replicas()
        self._topology.wait_for_in_sync_sets()
        self._writes.checkpoint()

    def _fail_over_to(self, replica: NodeHandle) -> None:
        """Promote `replica` gracefully. An attempt expires while a synchronous primary still waits for a lagging sibling."""
        for _ in range(_FAILOVER_ATTEMPTS):
            self._group.execute([replica], ["CLUSTER", "FAILOVER"])
            with suppress(TimeoutError):
                wait_until(partial(self._topology.owns_slots, replica), "", _FAILOVER_TIMEOUT_S)
                return
        raise TimeoutError("the replica has not been promoted")

    def _replace_primary(self, primary: NodeHandle, candidates: list[NodeHandle], force: bool) -> None:
        """Promote one of `candidates` in place of `primary`, which is unreachable or may lack acknowledged writes.

        If none can safely take over, `force` promotes the one with the most data.

        Raises: ValueError if none can and `force` is false.
        """
        successor = self._writes.choose_successor(primary)
        if successor is None and not force:
            raise ValueError(f"Cannot fail over: {_explain_waiting(primary)}")
        self._history.record("fail over from", [primary], note="" if successor else "by force")
        self._take_over(primary, successor or max(candidates, key=self._group.fetch_offset))
        self._finish_takeovers()
        if primary in candidates:
            self.rejoin([])
        self._writes.checkpoint()

    # Returning nodes --------------------------------------------------------------------------------------------------

    def rejoin(self, isolated: list[NodeHandle]) -> None:
        """Reconnect the `isolated` nodes, and wait until all reachable nodes agree, are in sync and serve clients."""
        nodes = self._group.reachable_nodes
        stayed = [node for node in nodes if node not in isolated]
        self._network.apply_partitions(stayed)
        if self._topology.has_elections and stayed:
            self._demote_replaced_primaries(isolated, stayed)
        # Their clients stay blocked until these nodes have learned the current slot owners.
        self._network.apply_partitions(isolated, clients=True)
        self.announce_unreachable()
        self._topology.wait_for_agreement()
        self._group.execute(nodes, ["REHEARSE", "AGREED"])
        self._network.apply_partitions(nodes)
        wait_until(self._resolve_fenced_primaries, "a synchronous primary has not been confirmed")
        self._topology.wait_for_replicas()
        self._topology.wait_for_in_sync_sets()
        fenced = self._topology.list_fenced()
        for node in nodes:
            if node in fenced:
                self._history.add_event(_explain_waiting(node))
            else:
                self._writes.on_serving(node)

    def _demote_replaced_primaries(self, isolated: list[NodeHandle], stayed: list[NodeHandle]) -> None:
        """Make the former primaries among the `isolated` nodes learn that they have been replaced, and wait until they have.

        The `isolated` nodes are reconnected to the nodes that `stayed` in the cluster, but not yet to each other.

        Together, replaced primaries can be a majority in their outdated view. They would confirm each other, and take the
        slots back from the promoted replicas, whose writes would be lost.
        """
        for node in isolated:
            other_ids = [other.id for other in isolated if other != node]
            self._group.execute([node], [*self._network.build_cut(node, clients=True), *other_ids])
        self._group.execute(stayed, ["REHEARSE", "TELL"])

        def are_claims_accepted() -> bool:
            """Return whether each isolated node that still claims slots owns some in the view of every node in `stayed`.

            A restarted node's view may be the outdated one at first.
            """
            claimants = list(filter(self._topology.owns_slots, isolated))
            views = map(self._topology.fetch_view, stayed)
            return not claimants or all(view[node.id].slots for view in views for node in claimants)

        wait_until(are_claims_accepted, "a replaced primary still claims its slots")

    def _resolve_fenced_primaries(self) -> bool:
        """Fail over a synchronous primary that refuses to serve because it cannot prove that it has all its data.

        Its successor must have all acknowledged writes, and may be the primary itself. In production, an election or an
        operator would do this. Returns whether there is nothing left to wait for.
        """
        is_settled = not self._topology.has_elections or self._topology.is_serving()
        for node in self._topology.list_fenced():
            successor = self._writes.choose_successor(node)
            if successor is None and self._writes.has_saved_all(node):
                successor = node
            if successor is not None:
                self._take_over(node, successor)
                self._topology.wait_for_agreement()
                self._group.execute(self._group.reachable_nodes, ["REHEARSE", "AGREED"])
                return False
        return is_settled


def _explain_waiting(primary: NodeHandle) -> str:
    """Return why the synchronous shard of `primary` gets no new primary, with the remedies."""
    return (
        f"the shard of node {primary.number} waits, because no reachable node is sure to keep all acknowledged writes. "
        "Call heal() to bring the others back, or failover(..., force=True) to accept the loss."
    )
