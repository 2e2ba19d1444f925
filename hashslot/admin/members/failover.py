"""`hashslot cluster failover`: promote a replica of a live primary without losing or refusing writes. Performs I/O."""

from hashslot.admin.moves import resharding
from hashslot.admin.remote.connection import AdminError, ErrorReply
from hashslot.admin.remote.remote_cluster import RemoteCluster, query_node
from hashslot.admin.remote.results import require_working
from hashslot.admin.reporter import Reporter
from hashslot.client.options import ConnectOptions
from hashslot.client.waiting import wait_until
from hashslot.formats.host_port import HostPort
from hashslot.gossip.ids import NodeId
from hashslot.health.checks import format_slots
from hashslot.health.observed import ObservedCluster, ObservedNode
from hashslot.health.readiness import all_nodes_agree

_ATTEMPT_S = 7.0
"""How long to wait for each attempt. A node abandons a manual failover after 5 s, and reports that only in its log."""
_ATTEMPTS = 3


def run_failover(seed: HostPort, connect_options: ConnectOptions, node: str, reporter: Reporter) -> None:
    """Promote the replica `node` with CLUSTER FAILOVER, and wait until the rest of its shard replicates it.

    Does nothing if `node` is already a primary. `seed` is any node of the cluster.

    Raises: AdminError if the node has failed, is not in sync, lacks a database of its primary or is not elected, or
        if it or its old primary fails meanwhile.
    """
    with RemoteCluster(seed, connect_options) as cluster:
        resharding.require_healthy(cluster)
        member = cluster.observed.find_node(node)
        if member.is_primary:
            if cluster.observed.has_failed(member):
                raise AdminError(f"{member.name} has failed; start it again, and wait until it has rejoined as a replica")
            reporter.report(f"{member.name} is already a primary.")
            return
        old_primary = _require_synced_primary(cluster.observed, member)
        cluster.check_replica(member.host, old_primary)
        reporter.report(
            f"{member.name} replaces {old_primary.name} as the primary of "
            f"{format_slots(cluster.observed.slots.get(old_primary.id, []))}."
        )
        if not reporter.confirm():
            return
        promote_replica(cluster, member)
        reporter.report(f"Done: {member.name} is the primary, and {old_primary.name} its replica.")


def promote_replica(cluster: RemoteCluster, member: ObservedNode) -> None:
    """Promote the replica `member` with CLUSTER FAILOVER, and wait until the rest of its shard replicates it.

    Raises: AdminError if it is not in sync or is not elected, or if it or its old primary fails meanwhile.
    """
    old_primary = _require_synced_primary(cluster.observed, member)
    siblings = {replica.id for replica in cluster.observed.replicas_of(old_primary.id)} - {member.id}
    for _ in range(_ATTEMPTS):
        try:
            cluster.execute(member.id, "CLUSTER", "FAILOVER")
        except ErrorReply:
            # The node refuses if it has been promoted since it was last queried.
            if not query_node(cluster.connection_to(member.id)).is_primary:
                raise
        if _wait_for_promotion(cluster, member.id):
            break
    else:
        raise AdminError(f"{member.name} was not elected after {_ATTEMPTS} attempts: see its log")
    others = {old_primary.id, *siblings}
    cluster.wait_until(
        lambda observed: _is_failover_complete(observed, member.id, others),
        f"the rest of the shard to replicate {member.name}",
    )
    require_working(cluster.observed, [old_primary.id], f"has been replaced by {member.name}")


def _require_synced_primary(observed: ObservedCluster, replica: ObservedNode) -> ObservedNode:
    """Return the primary of `replica`.

    Raises: AdminError unless both nodes answer and the replication link is up.
    """
    primary = observed.members.get(replica.entry.primary) if replica.entry.primary else None
    if not replica.is_reachable:
        raise AdminError(f"{replica.name} does not answer ({replica.error})")
    if primary is None or not primary.is_reachable:
        raise AdminError(f"the primary of {replica.name} does not answer: wait for the automatic failover")
    if replica.link_status != "up":
        raise AdminError(
            f"{replica.name} is not in sync with {primary.name} ({replica.link_status or 'unknown'}): wait until it is"
        )
    return primary


def _wait_for_promotion(cluster: RemoteCluster, node: NodeId) -> bool:
    """Poll `node` until it is a primary, for at most `_ATTEMPT_S` seconds. Return whether it became one.

    Raises: NodeUnreachable if it does not answer.
    """
    return bool(wait_until(lambda: query_node(cluster.connection_to(node)).is_primary, _ATTEMPT_S))


def _is_failover_complete(observed: ObservedCluster, node: NodeId, others: set[NodeId]) -> bool:
    """Return whether every reachable node in `others` now replicates the new primary `node`, with its link up.

    All reachable nodes must also know each other and agree on the slot owners.

    Raises: AdminError if `node` has failed.
    """
    require_working(observed, [node], "has been promoted")
    in_sync = {member.id for member in observed.replicas_of(node) if member.link_status == "up"}
    return all_nodes_agree(observed) and others & {member.id for member in observed.reachable_nodes} <= in_sync
