"""Nodes that come and go: add one that is empty, take one out in order, make all forget one that is gone. I/O."""

from __future__ import annotations

from contextlib import suppress

from hashslot.admin.connection import AdminError, ErrorReply, NodeUnreachable
from hashslot.admin.remote_cluster import RemoteCluster, query_node
from hashslot.cluster.admin.checks import format_slots
from hashslot.cluster.admin.observed import HostPort, ObservedCluster, ObservedNode
from hashslot.gossip.ids import NodeId

EMPTY_TIMEOUT_S = 5.0


def require_empty_node(cluster: RemoteCluster, node: HostPort) -> ObservedNode:
    """The node at this address, which may join: it is alone and empty. AdminError, also when it is a member already."""
    try:
        member = query_node(cluster.connection_to_address(node))
    except NodeUnreachable as error:
        start = f"hashslot node --port {node.port} --cluster-enabled yes --dir FOLDER"
        raise AdminError(f"{error}. To start an empty node there: {start}") from None
    assert member.view is not None
    if member.id in cluster.observed.members:
        raise AdminError(f"{node} is a member of this cluster already ({member.id[:8]})")
    others = [seen for seen in member.view.nodes.values() if seen.id != member.id and seen.is_member]
    if others:
        raise AdminError(
            f"{node} is a member of another cluster (it knows {others[0].host}:{others[0].port}): `del-node` it there first"
        )
    if member.entry.slots:
        raise AdminError(f"{node} owns {format_owned_slots(member)} on its own: CLUSTER RESET it if it is free")
    if member.keys:
        raise AdminError(f"{node} holds {member.keys:,} keys: FLUSHALL it if they are of no use, or choose another node")
    return member


def format_owned_slots(member: ObservedNode) -> str:
    """The slots that a node says it owns, in short."""
    return format_slots(slot for start, end in member.entry.slots for slot in range(start, end + 1))


def choose_primary_for_replica(picture: ObservedCluster, exclude: NodeId | None = None) -> ObservedNode:
    """The primary that needs a replica most: it owns slots and has the fewest. AdminError when none is there."""
    candidates = [one for one in picture.primaries if one.is_reachable and one.entry.slots and one.id != exclude]
    if not candidates:
        raise AdminError("no primary that answers owns slots: there is nobody to be a replica of")
    return min(candidates, key=lambda one: (len(picture.replicas_of(one.id)), one.host.name, one.host.port))


def choose_replacement_primary(picture: ObservedCluster, leaving: ObservedNode) -> ObservedNode:
    """The primary that the replicas of a leaving node follow: its own, if it has become a replica itself. AdminError."""
    primary = picture.members.get(leaving.entry.primary) if leaving.entry.primary else None
    return (
        primary if primary is not None and primary.is_reachable else choose_primary_for_replica(picture, exclude=leaving.id)
    )


def add_member(cluster: RemoteCluster, member: ObservedNode, primary: ObservedNode | None) -> None:
    """Let the node join, as a replica of `primary` if there is one. Returns when all know it. AdminError."""
    link = cluster.connection_to_address(member.host)
    _copy_functions(cluster, member)
    helper = next(one for one in cluster.observed.primaries if one.is_reachable)
    seen = helper.entry
    bus = () if seen.bus_port == seen.port + 10000 else (seen.bus_port,)
    link.execute("CLUSTER", "MEET", seen.host or cluster.connection_to(helper.id).resolve_ip(), seen.port, *bus)
    cluster.wait_until(lambda picture: _is_known_to_all(picture, member.id), f"aware of {member.host}")
    if primary is not None:
        make_replica(cluster, member.id, primary)


def make_replica(cluster: RemoteCluster, node: NodeId, primary: ObservedNode) -> None:
    """Make the node a replica and wait until it is in sync. AdminError."""
    cluster.execute(node, "CLUSTER", "REPLICATE", primary.id)
    name = cluster.observed.display_name(node)
    cluster.wait_until(
        lambda picture: picture.members[node].link_status == "up" and picture.members[node].entry.primary == primary.id,
        f"that {name} is in sync with {primary.name}",
    )


def _is_known_to_all(picture: ObservedCluster, node: NodeId) -> bool:
    """Whether all know this node, and it knows them: it may be told next to follow one of them."""
    member = picture.members.get(node)
    return (
        member is not None
        and member.view is not None
        and all(
            one.view is not None and node in one.view.nodes and one.id in member.view.nodes
            for one in picture.reachable_nodes
        )
    )


def _copy_functions(cluster: RemoteCluster, member: ObservedNode) -> None:
    """Functions are each node's own: a new one gets those that the others have."""
    helper = next((one for one in cluster.observed.primaries if one.is_reachable), None)
    if helper is None:
        raise AdminError("no primary of the cluster answers")
    try:
        dump = cluster.execute(helper.id, "FUNCTION", "DUMP")
        cluster.connection_to_address(member.host).execute("FUNCTION", "RESTORE", dump)
    except ErrorReply as refusal:
        if "nknown" in refusal.text or "already exists" in refusal.text:
            return  # Servers without functions, and a run before this one that was interrupted.
        raise AdminError(f"functions can not be copied to {member.host}: {refusal.text}") from None


def check_removable(cluster: RemoteCluster, member: ObservedNode, *, evacuate: bool) -> None:
    """AdminError unless this node can be taken out."""
    picture = cluster.observed
    if not member.is_reachable:
        raise AdminError(f"{member.name} does not answer ({member.error}): `forget` makes the others forget it")
    if len(picture.reachable_nodes) == 1:
        raise AdminError(f"{member.name} is the only node that answers: there is no cluster to take it out of")
    owned = len(picture.slots.get(member.id, ())) if member.is_primary else 0
    if owned and not evacuate:
        raise AdminError(f"{member.name} owns {owned:,} slots: --evacuate moves them to the other primaries first")


def remove_member(cluster: RemoteCluster, member: ObservedNode) -> list[str]:
    """Take the node, which owns nothing, out of the cluster and reset it. Lines about what else was done. AdminError."""
    told = []
    if keys := _count_leftover_keys(cluster, member):
        raise AdminError(
            f"{member.name} holds {keys:,} keys of slots that others own: `fix --search-multiple-owners` brings them home"
        )
    for replica in cluster.observed.replicas_of(member.id):
        if replica.is_reachable:
            primary = choose_replacement_primary(cluster.observed, member)
            make_replica(cluster, replica.id, primary)
            told.append(f"{replica.name} follows {primary.name} now.")
    forget_everywhere(cluster, member.id)
    cluster.execute(member.id, "CLUSTER", "RESET", "HARD")
    told.append(f"{member.name} is out and reset: it knows nobody, under a new id.")
    return told


def _count_leftover_keys(cluster: RemoteCluster, member: ObservedNode) -> int:
    """How many keys a primary without slots keeps. One that has just been emptied still removes them for a moment, or is
    about to become a replica of who took its last slot: then they are that one's."""

    def holds(picture: ObservedCluster) -> int:
        now = picture.members[member.id]
        return (now.keys or 0) if now.is_primary else 0

    if holds(cluster.refresh()):
        with suppress(AdminError):
            cluster.wait_until(lambda picture: not holds(picture), f"{member.name} is empty", EMPTY_TIMEOUT_S)
    return holds(cluster.observed)


def check_forgettable(cluster: RemoteCluster, member: ObservedNode) -> None:
    """AdminError unless it is gone and nothing hangs on it."""
    picture = cluster.observed
    if member.is_reachable:
        raise AdminError(f"{member.name} answers: `del-node` takes it out in order; forgotten it would come back by itself")
    owned = picture.slots.get(member.id, [])
    if owned:
        raise AdminError(
            f"{member.name} still owns {format_slots(owned)}: wait until a replica has taken over, or give them up with "
            "`fix --fix-with-unreachable-primaries`"
        )
    following = [one.name for one in picture.replicas_of(member.id) if one.is_reachable]
    if following:
        raise AdminError(f"{', '.join(following)} still follows it: wait for a failover, or make it follow another primary")


def forget_everywhere(cluster: RemoteCluster, node: NodeId) -> None:
    """Make all others that answer forget this node, at once: gossip brings it back where only some do. AdminError."""
    others = [one.id for one in cluster.observed.reachable_nodes if one.id != node]
    replies = cluster.execute_on_each(others, [("CLUSTER", "FORGET", node)])
    failed = [reply for (reply,) in replies.values() if isinstance(reply, AdminError) and not _is_unknown_node_error(reply)]
    if failed:
        raise AdminError(f"{failed[0]}; the others have forgotten it, but only for a minute: try again")


def _is_unknown_node_error(error: AdminError) -> bool:
    return isinstance(error, ErrorReply) and "unknown node" in error.text.lower()
