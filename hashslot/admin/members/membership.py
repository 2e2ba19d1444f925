"""Change a cluster's membership: add an empty node, remove a live node, or forget a dead one. Performs I/O."""

from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import partial

from hashslot.admin.discarded.discarded_sets import list_sets
from hashslot.admin.members.synchronous import fetch_needed_settings
from hashslot.admin.remote.connection import AdminConnection, AdminError, ErrorReply, NodeUnreachable
from hashslot.admin.remote.remote_cluster import SETTLE_TIMEOUT_S, RemoteCluster, fetch_state, query_node, reply_to_dict
from hashslot.admin.remote.results import require_working
from hashslot.client.replies import UNEXPECTED_PASSWORD
from hashslot.formats.host_port import HostPort
from hashslot.formats.sentences import end_sentence
from hashslot.gossip.ids import BUS_PORT_OFFSET, NodeId
from hashslot.health.checks import format_slots
from hashslot.health.observed import ObservedCluster, ObservedNode
from hashslot.health.zones import list_shard_zones, rank_shard_for_replica
from hashslot.node.net.transport.sockets import is_loopback
from hashslot.placement.durability import format_options

EMPTY_TIMEOUT_S = 5.0
_FORGET_BAN_S = 60.0
"""How long the members ignore a forgotten node by default. A container keeps its ID even with a new volume."""
_LOGIN_PLACEHOLDERS = {"requirepass": "PASSWORD", "masteruser": "USER", "masterauth": "PASSWORD"}


def reject_swapped_addresses(cluster: RemoteCluster, new_nodes: Sequence[HostPort], order: str) -> None:
    """Check that the user has not named a new node as the cluster, and a cluster's member as one of the `new_nodes`.

    `order` says in which order the command takes its addresses.

    Raises: AdminError if `cluster` is one node without slots, and one of `new_nodes` knows an owner of slots.
    """
    if len(cluster.observed.members) > 1 or cluster.observed.seed.entry.slots:
        return
    for address in new_nodes:
        try:
            view = query_node(cluster.connection_to_address(address)).view
        except NodeUnreachable:
            continue
        if view is not None and any(entry.slots for entry in view.nodes.values()):
            raise AdminError(f"{address} belongs to a cluster and {cluster.seed} does not: {order}")


def require_empty_node(cluster: RemoteCluster, node: HostPort) -> ObservedNode:
    """Query the node at `node` and return it, after checking that it is empty and belongs to no cluster.

    Raises: AdminError if it is unreachable, is a member of this or another cluster, or has slots or keys.
    """
    try:
        member = query_node(cluster.connection_to_address(node))
    except NodeUnreachable as error:
        settings = {"port": str(node.port), "cluster-enabled": "yes", "dir": "DIRECTORY", **fetch_needed_settings(cluster)}
        settings |= _fetch_login_settings(cluster, cluster.observed.seed) or {}
        start = f"hashslot node {format_options(settings)}"
        if error.reason == UNEXPECTED_PASSWORD:
            problem = f"{node} lacks the cluster's password. Restart it with that password."
        else:
            problem = end_sentence(str(error))
        raise AdminError(
            f"{problem} With Docker Compose, run `docker compose up --wait`. Without it, start the node with: {start}"
        ) from None
    assert member.view is not None
    if member.id in cluster.observed.members:
        raise AdminError(f"{node} already belongs to this cluster ({member.id[:8]})")
    others = [entry for entry in member.view.nodes.values() if entry.id != member.id and entry.is_member]
    if others:
        raise AdminError(
            f"{node} belongs to another cluster (it knows {others[0].host}:{others[0].port}): "
            "remove it with `del-node` first"
        )
    if member.entry.slots:
        raise AdminError(f"{node} already owns {format_owned_slots(member)}: run CLUSTER RESET on it if it is unused")
    if member.keys:
        raise AdminError(
            f"{node} holds {member.keys:,} keys: run FLUSHALL on it if they are not needed, or choose another node"
        )
    require_compatible_servers([member], cluster.observed.members.values())
    return member


def _fetch_login_settings(cluster: RemoteCluster, node: ObservedNode) -> dict[str, str] | None:
    """Return the login settings that are set on `node`, with placeholders as values. None if it does not reveal them."""
    if node.may_hold_replies:
        return None
    values: dict[str, str] = {}
    for reply in cluster.connection_to_address(node.host).execute_many(
        ("CONFIG", "GET", name) for name in _LOGIN_PLACEHOLDERS
    ):
        if isinstance(reply, ErrorReply):
            return None
        values |= reply_to_dict(reply)
    return {name: placeholder for name, placeholder in _LOGIN_PLACEHOLDERS.items() if values.get(name)}


def check_peer_login(cluster: RemoteCluster, new: ObservedNode, *, allow_weaker: bool) -> list[str]:
    """Check that the node `new` has a password for other nodes if the members have one. Return lines for the plan.

    Raises: AdminError if it has none and the cluster is synchronous, unless `allow_weaker` is set.
    """
    needed = _fetch_login_settings(cluster, cluster.observed.seed) or {}
    if "masterauth" not in needed:
        return []
    present = _fetch_login_settings(cluster, new)
    if present is None or "masterauth" in present:
        return []
    needed.pop("requirepass", None)
    problem = (
        f"{new.name} has no password for the other nodes, which it needs to replicate them or to send them slots: "
        f"restart it with {format_options(needed)}"
    )
    if not allow_weaker and fetch_needed_settings(cluster):
        raise AdminError(f"{problem}. To add it as it is, pass --allow-weaker")
    return [f"Warning: {problem}."]


def require_compatible_servers(joining: Collection[ObservedNode], members: Collection[ObservedNode] = ()) -> None:
    """Check that the nodes `joining` can share a cluster with each other and with its `members`.

    Raises: AdminError if that would bring Redis and Valkey together, both in version 8 or later, or if one of the
        nodes cannot log in on the bus and another requires that.
    """
    _require_bus_login_support([*members, *joining])
    for new in filter(_get_conflicting_family, joining):
        for other in (*members, *joining):
            if _get_conflicting_family(other) not in ("", _get_conflicting_family(new)):
                raise AdminError(
                    f"{new.name} ({new.server}) cannot share a cluster with {other.name} ({other.server}): Valkey takes a "
                    "field of Redis 8's pings for an address, and would send clients there. To change between them, "
                    "first replace all nodes with hashslot nodes"
                )


def _require_bus_login_support(nodes: Collection[ObservedNode]) -> None:
    """Raise AdminError if some of `nodes` require bus links to log in, and another is a server that cannot."""
    requiring = [node for node in nodes if node.bus_login is not None and node.bus_login.is_required]
    unable = next((node for node in nodes if node.is_reachable and node.bus_login is None), None)
    if requiring and unable is not None:
        raise AdminError(
            f"{unable.name} ({unable.server}) cannot log in on the cluster bus. To share a cluster with it, set "
            f"`cluster-bus-port-protected-mode no` on {', '.join(node.name for node in requiring)}, with CONFIG SET and in "
            "their options. The password then no longer protects their bus ports"
        )


def _get_conflicting_family(node: ObservedNode) -> str:
    """Return "redis" or "valkey" if `node` is that server in version 8 or later, and otherwise ""."""
    name, _, version = node.server.partition(" ")
    major = version.partition(".")[0]
    return name if name in ("redis", "valkey") and major.isdigit() and int(major) >= 8 else ""


def format_owned_slots(member: ObservedNode) -> str:
    """Return the slots that `member` claims as text for a message, such as "slots 0-9, 12 (11 in all)"."""
    return format_slots(slot for start, end in member.entry.slots for slot in range(start, end + 1))


def choose_primary_for_replica(observed: ObservedCluster, zone: str, exclude: NodeId | None = None) -> ObservedNode:
    """Return the reachable slot-owning primary, other than `exclude`, that most needs a replica in `zone`.

    Without zones, that is the one with the fewest live replicas.

    Raises: AdminError if there is none.
    """
    candidates = [other for other in observed.primaries if other.is_reachable and other.entry.slots and other.id != exclude]
    if not candidates:
        raise AdminError("no reachable primary owns slots, so there is none to replicate")
    all_zones = {other.zone for other in candidates}
    return min(candidates, key=lambda other: rank_shard_for_replica(list_shard_zones(observed, other), zone, all_zones))


def choose_replacement_primary(observed: ObservedCluster, leaving: ObservedNode, zone: str) -> ObservedNode:
    """Choose a new primary for a replica whose primary, `leaving`, is being removed. `zone` is the replica's zone.

    If `leaving` has itself become a replica of a reachable node, the result is that node. Otherwise it is the primary
    that most needs the replica.

    Raises: AdminError if there is no suitable primary.
    """
    primary = observed.members.get(leaving.entry.primary) if leaving.entry.primary else None
    return (
        primary if primary is not None and primary.is_reachable else choose_primary_for_replica(observed, zone, leaving.id)
    )


def add_member(cluster: RemoteCluster, member: ObservedNode, primary: ObservedNode | None) -> None:
    """Add the node `member` to the cluster, and wait until all nodes know it.

    If `primary` is given, `member` becomes a replica of `primary`.

    Raises: AdminError if a step fails or times out.
    """
    connection = cluster.connection_to_address(member.host)
    _copy_functions(cluster, member)
    cluster.expect_node(member)
    existing = next(other for other in cluster.observed.primaries if other.is_reachable)
    for ip in _list_meeting_ips(cluster, existing):
        send_meet(connection, ip, existing)
    for other in cluster.observed.reachable_nodes:  # Gossip would take seconds to introduce it to them.
        if other.id not in (existing.id, member.id):
            with suppress(ErrorReply):  # It announces a name, and MEET takes only IP addresses.
                send_meet(connection, other.own_address.name, other)
    _wait_until_joined(cluster, member)
    if primary is not None:
        make_replica(cluster, member.id, primary)
    require_working(cluster.refresh(), [member.id], "has joined")


def send_meet(connection: AdminConnection, ip: str, target: ObservedNode) -> None:
    """Make the node behind `connection` meet `target` at the address `ip`, on the ports that are its own."""
    port, bus_port = target.own_address.port, target.entry.bus_port
    bus = () if bus_port == port + BUS_PORT_OFFSET else (bus_port,)  # Old servers do not accept the argument.
    connection.execute("CLUSTER", "MEET", ip, port, *bus)


def _wait_until_joined(cluster: RemoteCluster, member: ObservedNode) -> None:
    """Wait until all nodes know the new `member`. If it has reached them, also wait out a ban by CLUSTER FORGET."""
    is_known = partial(is_known_to_all, node=member.id)
    description = f"all nodes to know {member.host}"
    try:
        cluster.wait_until(is_known, description, SETTLE_TIMEOUT_S)
    except AdminError:
        view = query_node(cluster.connection_to_address(member.host)).view
        if view is None or cluster.observed.seed.id not in view.nodes:
            raise
        cluster.wait_until(is_known, description, _FORGET_BAN_S)


def _list_meeting_ips(cluster: RemoteCluster, existing: ObservedNode) -> list[str]:
    """Return the IP addresses at which a new node should look for the member `existing`.

    Nodes learn their own addresses from each other, so an only member that has moved still reports its old one. The address
    at which it has answered is then tried too, unless that may be a forwarded port.
    """
    reported, connection = existing.own_address.name, cluster.connection_to(existing.id)
    if reported and len(cluster.observed.members) > 1:
        return [reported]
    reached = connection.resolve_ip()
    if reported in ("", reached):
        return [reached]
    may_be_forwarded = is_loopback(reached) and not is_loopback(reported)
    return [reported] if may_be_forwarded else [reported, reached]


def make_replica(cluster: RemoteCluster, node: NodeId, primary: ObservedNode) -> None:
    """Make `node` a replica of `primary`, and wait until it is in sync.

    Raises: AdminError if that fails or times out.
    """
    cluster.check_replica(cluster.observed.members[node].host, primary)
    if cluster.observed.members[node].entry.primary != primary.id:
        cluster.execute(node, "CLUSTER", "REPLICATE", primary.id)
    name = cluster.observed.display_name(node)
    cluster.wait_until(
        lambda observed: observed.members[node].link_status == "up" and observed.members[node].entry.primary == primary.id,
        f"{name} to sync with {primary.name}",
        is_progressing=lambda observed: observed.members[node].is_receiving_data,
    )


def is_known_to_all(observed: ObservedCluster, node: NodeId) -> bool:
    """Return whether every reachable node lists `node` in CLUSTER NODES, and `node` lists each of them.

    Only then can `node` replicate any of them.
    """
    member = observed.members.get(node)
    return (
        member is not None
        and member.view is not None
        and all(
            other.view is not None and node in other.view.nodes and other.id in member.view.nodes
            for other in observed.reachable_nodes
        )
    )


def _copy_functions(cluster: RemoteCluster, member: ObservedNode) -> None:
    """Copy the cluster's function libraries to the new node `member`, since they are stored per node.

    They are copied as source code, because a server rejects even an empty FUNCTION DUMP of a later RDB version.
    A library of the same name is replaced, so that an interrupted run can be repeated.
    """
    source = next((other for other in cluster.observed.primaries if other.is_reachable), None)
    if source is None:
        raise AdminError("no primary of the cluster answers")
    try:
        libraries = cluster.execute(source.id, "FUNCTION", "LIST", "WITHCODE")
    except ErrorReply as error:
        if "unknown command" in error.text:
            return  # The server is too old to have functions.
        raise
    try:
        for fields in libraries:
            code = dict(zip(fields[::2], fields[1::2], strict=True))[b"library_code"]
            cluster.connection_to_address(member.host).execute("FUNCTION", "LOAD", "REPLACE", code)
    except ErrorReply as error:
        raise AdminError(f"cannot copy functions to {member.host}: {error.text}") from None


def check_removable(cluster: RemoteCluster, member: ObservedNode, *, evacuate: bool) -> None:
    """Check that `member` can be removed: it answers, is not the only node that does, has no data that may exist
    nowhere else, and owns no slots unless `evacuate` is set.

    Raises: AdminError otherwise.
    """
    observed = cluster.observed
    if not member.is_reachable:
        raise AdminError(f"{member.name} does not answer ({member.error}): use `forget` to remove a dead node")
    if len(observed.reachable_nodes) == 1:
        raise AdminError(f"{member.name} is the only reachable node, so there is no cluster to remove it from")
    owned = len(observed.slots.get(member.id, ())) if member.is_primary else 0
    if owned and not evacuate:
        raise AdminError(f"{member.name} owns {owned:,} slots: pass --evacuate to move them to the other primaries first")
    _require_no_last_copy(cluster, member)


def _require_no_last_copy(cluster: RemoteCluster, member: ObservedNode) -> None:
    """Check that removing `member` would not remove the only copy of some data.

    Raises: AdminError if `member` is a replica whose primary is missing or may lack data, if it still lists sets of keys
    that it has dropped (DISCARDED LIST), or if neither that command nor INFO rules such sets out.
    """
    observed = cluster.observed
    primary = observed.members.get(member.entry.primary) if member.entry.primary else None
    if primary is not None and observed.slots.get(primary.id) and member.keys != 0:
        may_lack_data = primary.sync_state == "fenced" or (member.link_status != "up" and primary.offset < member.offset)
        if not primary.is_reachable or may_lack_data:
            state = "may have less data" if primary.is_reachable else "does not answer"
            raise AdminError(
                f"{member.name} may have the only copy of its shard, because its primary {primary.name} {state}: "
                "repair that shard first, as `check` advises"
            )
    listing = list_sets(cluster)
    if names := [each.record.name for each in listing.sets if each.node == member.id]:
        raise AdminError(
            f"{member.name} keeps discarded keys, which may exist nowhere else ({', '.join(names)}): "
            "see `list-discarded`, bring them back with `restore-discarded`, then run `dismiss-discarded`"
        )
    if (
        listing.unlisted.get(member.id, "").startswith("NOPERM")
        and fetch_state(cluster.connection_to(member.id)).has_no_discarded_sets
    ):
        return
    if member.id in listing.unlisted:
        raise AdminError(
            f"cannot check whether {member.name} keeps discarded keys ({listing.unlisted[member.id]}): "
            "run the command again when it answers DISCARDED LIST for this user"
        )


def remove_member(cluster: RemoteCluster, member: ObservedNode, *, checks_copies: bool = True) -> list[str]:
    """Remove `member`, which must own no slots: move its replicas, make all nodes forget it, and reset it.

    Returns lines for the user that describe what was done.

    Raises: AdminError if it still holds keys, a step fails or, with `checks_copies`, it may have the only copy of some keys.
    """
    lines = []
    if keys := _count_leftover_keys(cluster, member):
        raise AdminError(
            f"{member.name} holds {keys:,} keys of other nodes' slots: run `fix --search-multiple-owners` to move them"
        )
    for replica in cluster.observed.replicas_of(member.id):
        if replica.is_reachable:
            primary = choose_replacement_primary(cluster.observed, member, replica.zone)
            make_replica(cluster, replica.id, primary)
            lines.append(f"{replica.name} now replicates {primary.name}.")
    cluster.refresh()
    if checks_copies:  # The earlier check preceded the confirmation.
        _require_no_last_copy(cluster, cluster.observed.members[member.id])
    remaining = [other for other in cluster.observed.reachable_nodes if other.id != member.id]
    if not remaining:
        raise AdminError(f"{member.name} is now the only node that answers: run the command again when the others do")
    cluster.seed = remaining[0].host
    forget_everywhere(cluster, member.id)
    cluster.connection_to_address(member.host).execute("CLUSTER", "RESET", "HARD")
    require_forgotten(cluster, member.id)
    lines.append(f"{member.name} was removed and reset: it has a new ID and knows no other node.")
    return lines + describe_uninformed(cluster.observed, member.id)


def _count_leftover_keys(cluster: RemoteCluster, member: ObservedNode) -> int:
    """Return how many keys are left on the node `member`, which owns no slots; 0 if it has become a replica.

    First waits until the count is 0 or has not fallen for `EMPTY_TIMEOUT_S`, because a node whose slots were just moved
    away may still be deleting keys, or may be about to become a replica of the new owner.
    """

    def key_count(observed: ObservedCluster) -> int:
        """Return how many keys the node being removed holds according to `observed`, or 0 if it is a replica."""
        current = observed.members[member.id]
        return (current.keys or 0) if current.is_primary else 0

    count = key_count(cluster.refresh())
    while count:
        with suppress(AdminError):
            cluster.wait_until(lambda observed: not key_count(observed), f"{member.name} to be empty", EMPTY_TIMEOUT_S)
        before = count
        count = key_count(cluster.observed)
        if count >= before:
            break
    return count


def check_forgettable(cluster: RemoteCluster, member: ObservedNode) -> None:
    """Check that `member` may be forgotten: it is unreachable, owns no slots and has no reachable replicas.

    Raises: AdminError otherwise.
    """
    observed = cluster.observed
    if member.is_reachable:
        raise AdminError(f"{member.name} is still running and would rejoin: remove it with `del-node` instead")
    owned = observed.slots.get(member.id, [])
    if owned:
        raise AdminError(
            f"{member.name} still owns {format_slots(owned)}: wait until a replica has taken over, or reassign them with "
            "`fix --fix-with-unreachable-primaries`"
        )
    replica_names = [other.name for other in observed.replicas_of(member.id) if other.is_reachable]
    if replica_names:
        raise AdminError(f"{', '.join(replica_names)} still replicates it: wait for a failover, or assign another primary")


def require_forgotten(cluster: RemoteCluster, node: NodeId) -> None:
    """Query all nodes again, and check that none lists `node`.

    Raises: AdminError if one does.
    """
    if knowing := [other.name for other in cluster.refresh().reachable_nodes if other.view and node in other.view.nodes]:
        raise AdminError(f"{node[:8]} is still known to {', '.join(knowing)}: run `forget` for it")


def describe_uninformed(observed: ObservedCluster, node: NodeId) -> list[str]:
    """Return a warning about the members that missed the removal of `node` because they do not answer, if there are any."""
    names = ", ".join(other.name for other in observed.members.values() if not other.is_reachable)
    warning = f"Warning: {names} did not answer, and may bring {node[:8]} back on returning. If so, run `forget` for it."
    return [warning] if names else []


def forget_everywhere(cluster: RemoteCluster, node: NodeId) -> None:
    """Run CLUSTER FORGET for `node` on all other reachable nodes in parallel.

    If only some forgot it, gossip would restore it.

    Raises: AdminError if any of them fails.
    """
    others = [other.id for other in cluster.observed.reachable_nodes if other.id != node]
    replies = cluster.execute_on_each(others, [("CLUSTER", "FORGET", node)])
    failed = [reply for (reply,) in replies.values() if isinstance(reply, AdminError) and not _is_unknown_node_error(reply)]
    if failed:
        raise AdminError(f"{failed[0]}; the other nodes have forgotten it, but only for a minute: run the command again")


def _is_unknown_node_error(error: AdminError) -> bool:
    """Return whether `error` is the "Unknown node" reply, which means that the node was already forgotten."""
    return isinstance(error, ErrorReply) and "unknown node" in error.text.lower()
