"""`hashslot cluster add-shard` and `del-shard`: report the plan, confirm it and run it. Performs I/O."""

from collections.abc import Sequence

from hashslot.admin import display
from hashslot.admin.members import membership, resizing, synchronous
from hashslot.admin.moves import resharding
from hashslot.admin.moves.resharding import MoveResult
from hashslot.admin.moves.slot_mover import MoveOptions
from hashslot.admin.remote.connection import AdminError, NodeUnreachable
from hashslot.admin.remote.remote_cluster import RemoteCluster, query_node
from hashslot.admin.reporter import Reporter
from hashslot.client.options import ConnectOptions
from hashslot.formats.addresses import parse_address
from hashslot.formats.host_port import HostPort
from hashslot.formats.quantities import format_count
from hashslot.health.observed import NodeLookupError, ObservedNode
from hashslot.placement.moves import plan_evacuation

_ADDRESS_ORDER = "name a node of the cluster first, then the new nodes"


def run_add_shard(
    seed: HostPort,
    addresses: Sequence[HostPort],
    connect_options: ConnectOptions,
    move_options: MoveOptions,
    reporter: Reporter,
    *,
    slots: int | None,
) -> MoveResult:
    """Add the empty nodes at `addresses` to the cluster at `seed` as one shard, and move `slots` slots to it.

    Raises: AdminError if a node is in use or lacks a needed setting, the cluster is not healthy, or a step fails.
    """
    result = MoveResult()
    with RemoteCluster(seed, connect_options) as cluster:
        membership.reject_swapped_addresses(cluster, addresses, _ADDRESS_ORDER)
        resizing.wait_for_migrations(cluster)
        resharding.require_healthy(cluster)
        nodes, notes = _check_new_nodes(cluster, addresses)
        first, *replicas = nodes
        share = "an equal share of the slots" if slots is None else format_count(slots, "slot")
        reporter.report(f"{first.name} joins the cluster as a primary, and gets {share}.")
        reporter.report(*(f"{replica.name} joins as its replica." for replica in replicas), *notes)
        if not reporter.confirm():
            return result
        primary = resizing.add_shard(cluster, addresses)
        if moves := resizing.plan_share(cluster.observed, primary.id, slots):
            keys = resharding.report_moves(cluster, moves, move_options, reporter)
            result = resharding.run_moves(cluster, moves, move_options, keys, reporter)
        reporter.report(f"Done: {display.format_summary(cluster.observed)}")
    return result


def _check_new_nodes(cluster: RemoteCluster, addresses: Sequence[HostPort]) -> tuple[list[ObservedNode], list[str]]:
    """Check that the nodes at `addresses` can form a new shard, or have begun to. Return them, and lines for the plan."""
    nodes: list[ObservedNode] = []
    notes: list[str] = []
    for address in addresses:
        try:
            joined = resizing.find_joined_node(cluster, address)
        except NodeUnreachable:
            joined = None  # The next check says how to start it.
        node = joined or membership.require_empty_node(cluster, address)
        notes += synchronous.check_new_node(cluster, node, None, allow_weaker=False)
        notes += membership.check_peer_login(cluster, node, allow_weaker=False)
        nodes.append(node)
    ids = {node.id for node in nodes}
    if len(ids) < len(nodes):
        raise AdminError("one node is named twice: give each address once")
    for node in nodes:
        follows_another = node.entry.primary is not None and node.entry.primary not in ids
        is_second_owner = node.entry.slots and node.id not in (nodes[0].id, nodes[0].entry.primary)
        has_other_replicas = any(replica.id not in ids for replica in cluster.observed.replicas_of(node.id))
        if follows_another or is_second_owner or has_other_replicas:
            raise AdminError(f"{node.name} already belongs to a shard: {_ADDRESS_ORDER}")
    return nodes, list(dict.fromkeys(notes))


def run_del_shard(
    seed: HostPort,
    names: Sequence[str],
    connect_options: ConnectOptions,
    move_options: MoveOptions,
    reporter: Reporter,
) -> MoveResult:
    """Move all slots away from the nodes `names`, remove those nodes from the cluster at `seed`, and reset them.

    Raises: AdminError if a replica of theirs is not named, the cluster is not healthy, or a step fails.
    """
    result = MoveResult()
    with RemoteCluster(seed, connect_options) as cluster:
        resizing.wait_for_migrations(cluster)
        resharding.require_healthy(cluster)
        leaving = {member.id: member for name in names if (member := _find_leaving_node(cluster, name, reporter))}
        for member in leaving.values():
            membership.check_removable(cluster, member, evacuate=True)
            _require_whole_shard(cluster, member, list(leaving.values()))
        owners = [node for node in leaving if cluster.observed.slots.get(node)]
        if owners:
            # An empty primary that leaves too must not receive slots.
            primaries = [node for node in leaving if node in cluster.observed.slots]
            moves = plan_evacuation(cluster.observed.slots, *primaries)
            keys = resharding.report_moves(cluster, moves, move_options, reporter)
        for member in leaving.values():
            reporter.report(f"{member.name} {member.id[:8]} leaves the cluster and is reset.")
        if leaving and not reporter.confirm():
            return result
        if owners:
            with resizing.keep_emptied_shards(cluster, leaving):
                result = resharding.run_moves(cluster, moves, move_options, keys, reporter)
        reporter.report(*resizing.remove_nodes(cluster, leaving))
        reporter.report(f"Done: {display.format_summary(cluster.observed)}")
    return result


def _find_leaving_node(cluster: RemoteCluster, name: str, reporter: Reporter) -> ObservedNode | None:
    """Return the member that `name` identifies, or None if it is the address of a node that has been removed already.

    Raises: NodeLookupError if it is neither.
    """
    try:
        return cluster.observed.find_node(name)
    except NodeLookupError as lookup_error:
        try:
            address = parse_address(name)
            node = query_node(cluster.connection_to_address(HostPort(address.host, address.port)))
        except ValueError, NodeUnreachable:
            raise lookup_error from None
        if node.id in cluster.observed.members:  # The members know it under another address.
            return cluster.observed.members[node.id]
        if node.entry.slots:
            raise
    reporter.report(f"{name} is not a member of this cluster.")
    return None


def _require_whole_shard(cluster: RemoteCluster, member: ObservedNode, leaving: Sequence[ObservedNode]) -> None:
    """Check that all replicas of `member` are among the nodes `leaving`. Raises: AdminError otherwise."""
    ids = {node.id for node in leaving}
    if staying := [replica.name for replica in cluster.observed.replicas_of(member.id) if replica.id not in ids]:
        raise AdminError(
            f"{member.name} is also replicated by {', '.join(staying)}: name all nodes of the shard, "
            "or use `del-node --evacuate` to keep the replicas"
        )
