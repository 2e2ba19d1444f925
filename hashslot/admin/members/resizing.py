"""Add shards and replicas to a running cluster, and remove them. Performs I/O.

`hashslot cluster`, `hashslot up`, the lab and the fixtures all resize a cluster with these steps. Starting and stopping the
processes is up to the caller. Each step skips what has been done already, so repeating it completes an interrupted change.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager

from hashslot.admin.members import membership
from hashslot.admin.members.synchronous import wait_until_in_sync
from hashslot.admin.moves.slot_mover import has_running_migration
from hashslot.admin.remote.connection import AdminError
from hashslot.admin.remote.remote_cluster import RemoteCluster, query_node
from hashslot.client.waiting import wait_until
from hashslot.formats.host_port import HostPort
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.health.observed import ObservedCluster, ObservedNode
from hashslot.placement.moves import Move, plan_reshard, plan_reshard_from_largest

_REPLICA_MIGRATION = "cluster-allow-replica-migration"
_POLL_S = 0.1
_VOTERS_TIMEOUT_S = 120.0
"""The voter list drops one shard at a time, and a busy machine can need several attempts for each."""


def find_joined_node(cluster: RemoteCluster, address: HostPort) -> ObservedNode | None:
    """Return the node at `address` if it has begun to join `cluster`, and otherwise None.

    Raises: NodeUnreachable if it does not answer.
    """
    node = query_node(cluster.connection_to_address(address))
    assert node.view is not None
    return None if node.view.nodes.keys().isdisjoint(cluster.observed.members) else node


def add_shard(cluster: RemoteCluster, addresses: Sequence[HostPort]) -> ObservedNode:
    """Add the nodes at `addresses` as a primary without slots and its replicas. Return the primary.

    Raises: AdminError if a node is in use, or a step fails.
    """
    first = _join(cluster, addresses[0])
    primary = cluster.observed.members[first.entry.primary or first.id]  # It may have failed over since an earlier attempt.
    for address in addresses[1:]:
        add_replica(cluster, address, primary)
    cluster.wait_until_agreed()
    return cluster.observed.members[primary.id]


def add_replica(cluster: RemoteCluster, address: HostPort, primary: ObservedNode) -> list[str]:
    """Add the node at `address` as a replica of `primary`, and wait until it is in sync. Return lines for the user.

    Raises: AdminError if the node is in use, or a step fails.
    """
    node = _join(cluster, address)
    if node.id == primary.id:
        return []
    if node.entry.primary not in (None, primary.id):
        raise AdminError(f"{node.name} already replicates {cluster.observed.display_name(node.entry.primary)}")
    membership.make_replica(cluster, node.id, primary)
    return wait_until_in_sync(cluster, node, primary)


def _join(cluster: RemoteCluster, address: HostPort) -> ObservedNode:
    """Make the node at `address` a member that all others know, and return it."""
    node = find_joined_node(cluster, address) or membership.require_empty_node(cluster, address)
    if not membership.is_known_to_all(cluster.observed, node.id):
        membership.add_member(cluster, node, None)
    return cluster.observed.members[node.id]


def plan_share(observed: ObservedCluster, primary: NodeId, count: int | None = None) -> list[Move]:
    """Return the moves after which `primary` has at least `count` slots, by default an equal share.

    The other primaries give slots in proportion to their size. If `primary` has some already, as after an interruption,
    the largest give first, because the others may have given their part.
    """
    sources = [node for node, slots in observed.slots.items() if slots and node != primary]
    if count is None:
        count = SLOT_COUNT // (len(sources) + 1)
    missing = count - len(observed.slots[primary])
    if missing <= 0:
        return []
    if observed.slots[primary]:
        return plan_reshard_from_largest(observed.slots, sources, primary, missing)
    return plan_reshard(observed.slots, sources, primary, missing)


def wait_for_migrations(cluster: RemoteCluster) -> None:
    """Wait for the atomic migrations that are running, such as those that outlive a killed command.

    The nodes end a migration that stalls. Raises: NodeUnreachable if a primary does not answer.
    """
    primaries = [primary.id for primary in cluster.observed.primaries if primary.is_reachable]
    wait_until(lambda: not any(has_running_migration(cluster, node) for node in primaries), interval_s=_POLL_S)
    cluster.refresh()


@contextmanager
def keep_emptied_shards(cluster: RemoteCluster, leaving: Collection[NodeId]) -> Iterator[None]:
    """Keep the nodes `leaving` in their shards while the block moves their slots away.

    They would otherwise become replicas of the new owner, and copy all its data just before they are removed. That does no
    harm, so nodes that refuse CONFIG are left as they are.
    """
    replies = cluster.execute_on_each(leaving, [("CONFIG", "GET", _REPLICA_MIGRATION)])
    migrating = [node for node, (reply,) in replies.items() if isinstance(reply, list) and reply[1:] == [b"yes"]]
    cluster.execute_on_each(migrating, [("CONFIG", "SET", _REPLICA_MIGRATION, "no")])
    connections = [cluster.connection_to(node) for node in migrating]
    try:
        yield
    finally:
        for connection in connections:
            try:
                connection.execute("CONFIG", "SET", _REPLICA_MIGRATION, "yes")
            except AdminError:
                continue  # It has stopped, which also restores the setting.


def remove_nodes(cluster: RemoteCluster, leaving: Collection[NodeId], *, checks_copies: bool = True) -> list[str]:
    """Make the cluster forget the nodes `leaving`, which own no slots, and reset them. Return lines for the user.

    Raises: AdminError if one has received slots again, a step fails or, with `checks_copies`, if a node may have the only
        copy of some keys.
    """
    cluster.wait_until(_do_only_owners_vote, "the emptied shards to stop voting", _VOTERS_TIMEOUT_S)
    lines = []
    for node in sorted(leaving, key=lambda node: cluster.observed.members[node].is_primary):  # Replicas first.
        _require_no_slots(cluster, leaving)
        lines += membership.remove_member(cluster, cluster.observed.members[node], checks_copies=checks_copies)
    return lines


def _require_no_slots(cluster: RemoteCluster, leaving: Collection[NodeId]) -> None:
    """Check that none of the nodes `leaving` owns or imports slots now. Raises: AdminError otherwise."""
    wait_for_migrations(cluster)
    for member in cluster.observed.primaries:
        is_importing = member.view is not None and bool(member.view.importing)
        if member.id in leaving and (cluster.observed.slots.get(member.id) or is_importing):
            raise AdminError(
                f"{member.name} stays, because another command or a failover has given it slots meanwhile: "
                "let any `rebalance` or `reshard` finish first"
            )


def _do_only_owners_vote(observed: ObservedCluster) -> bool:
    """Return whether no node's voter list has more shards than own slots. An asynchronous cluster has no such list."""
    owners = sum(bool(slots) for slots in observed.slots.values())
    return all(member.voter_count <= owners for member in observed.reachable_nodes)
