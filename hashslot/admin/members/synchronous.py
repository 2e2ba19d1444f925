"""Keep a synchronous cluster synchronous when nodes join or slots move. Performs I/O.

INFO shows the mode and the AOF. The other settings are compared only if the user may run CONFIG GET.
"""

from collections.abc import Mapping, Sequence

from hashslot.admin.remote.connection import AdminError
from hashslot.admin.remote.remote_cluster import RemoteCluster, fetch_settings, fetch_state
from hashslot.cluster.synchronous.replica_lag import MAX_JOINING_LAG_MS
from hashslot.health.observed import ObservedCluster, ObservedNode
from hashslot.placement.durability import (
    DURABILITY_SETTINGS,
    NodeDurability,
    format_options,
    format_settings,
    list_missing_settings,
    list_needed_settings,
)
from hashslot.placement.moves import Move


def fetch_durability(cluster: RemoteCluster, node: ObservedNode) -> NodeDurability:
    """Ask `node` how it protects writes. Raises: NodeUnreachable if it does not answer."""
    connection = cluster.connection_to_address(node.host)
    state, settings = fetch_state(connection), {}
    if state.pid or state.run_id:  # It has answered INFO.
        settings = {"sync-eligible": "yes" if state.sync_mode else "no", "appendonly": "yes" if state.has_aof else "no"}
    if not state.may_hold_replies:
        settings |= fetch_settings(connection, DURABILITY_SETTINGS)
    return NodeDurability(settings, state.sync_mode or "off", state.sync_replica_ids)


def fetch_needed_settings(cluster: RemoteCluster, primary: ObservedNode | None = None) -> dict[str, str]:
    """Return the settings that a new replica of `primary`, or else a new primary, needs. An asynchronous one needs none."""
    if primary is not None and primary.entry.slots:
        models = [primary]
    else:
        models = [node for node in cluster.observed.primaries if node.is_reachable and node.entry.slots]
    return list_needed_settings([fetch_durability(cluster, node) for node in models])


def check_new_node(
    cluster: RemoteCluster, new: ObservedNode, primary: ObservedNode | None, *, allow_weaker: bool
) -> list[str]:
    """Check that the node `new`, which will replicate `primary` if that is given, has the settings that it needs.

    Returns lines for the plan.

    Raises: AdminError if it lacks one, unless `allow_weaker` is set.
    """
    needed = fetch_needed_settings(cluster, primary)
    if not needed:
        return []
    durability = fetch_durability(cluster, new)
    if missing := list_missing_settings(needed, durability):
        if allow_weaker:
            return [f"Warning: without {format_options(missing)}, it may lose acknowledged writes."]
        raise AdminError(
            f"the cluster is synchronous, but {_explain_missing(new, missing)}. To add it as it is, pass --allow-weaker"
        )
    if unknown := [name for name in DURABILITY_SETTINGS if name not in durability.settings]:
        return [f"Warning: it refuses CONFIG GET, so check yourself that it has the members' {', '.join(unknown)}."]
    return [f"It has the settings that this synchronous cluster needs: {format_options(needed)}."]


def require_synchronous_targets(cluster: RemoteCluster, moves: Sequence[Move]) -> None:
    """Check that none of `moves` takes slots from a synchronous primary to one that would protect them less.

    Raises: AdminError otherwise.
    """
    members = cluster.observed.members
    involved = {node for move in moves for node in (move.source, move.target)}
    durability = {node: fetch_durability(cluster, members[node]) for node in involved}
    for move in moves:
        needed = list_needed_settings([durability[move.source]])
        if missing := list_missing_settings(needed, durability[move.target]):
            raise AdminError(
                f"{members[move.source].name} is synchronous, but {_explain_missing(members[move.target], missing)}. "
                "To give up that protection instead, turn those settings off on the source first"
            )


def _explain_missing(node: ObservedNode, missing: Mapping[str, str]) -> str:
    """Return the part of an error that says how to give `node` the `missing` settings."""
    if node.server.startswith(("redis ", "valkey ")):
        return f"{node.name} ({node.server}) has no such mode: use a hashslot node with {format_options(missing)}"
    return (
        f"{node.name} could lose acknowledged writes: restart it with {format_options(missing)}, "
        f"or run `CONFIG SET {format_settings(missing)}` on it and add that to its configuration"
    )


def wait_until_in_sync(cluster: RemoteCluster, replica: ObservedNode, primary: ObservedNode) -> list[str]:
    """Wait until the new `replica` is in the in-sync set of `primary`, if their settings let it join.

    Returns lines for the user, of which an asynchronous shard has none.

    Raises: AdminError if it does not join in time.
    """

    def is_settled(observed: ObservedCluster) -> bool:
        """Return whether the replica has joined the set, or the set is full."""
        shard = fetch_durability(cluster, primary)
        if replica.id in shard.in_sync_replicas:
            return observed.members[replica.id].sync_state == "in-sync"
        return not shard.has_room_in_set

    if not fetch_durability(cluster, primary).is_synchronous:
        return []
    if fetch_durability(cluster, replica).is_eligible:
        event = f"the new replica {replica.name} to join the in-sync set of {primary.name}"
        cluster.wait_until(is_settled, f"{event}, for which it must lag by at most {MAX_JOINING_LAG_MS} ms")
    if replica.id in fetch_durability(cluster, primary).in_sync_replicas:
        return [f"{replica.name} is in the in-sync set."]
    return [f"Warning: {replica.name} is not in the in-sync set, and cannot replace {primary.name} until it is."]
