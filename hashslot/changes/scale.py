"""`hashslot scale`: report the plan, confirm it and run it. A larger size of `hashslot up` uses its steps. Performs I/O."""

from collections.abc import Iterator, Sequence
from contextlib import suppress

from msgspec.structs import replace

from hashslot.admin import display
from hashslot.admin.interrupt import Interrupted
from hashslot.admin.members import membership, resizing
from hashslot.admin.members.failover import promote_replica
from hashslot.admin.moves import resharding, slot_mover
from hashslot.admin.moves.fix import fix_cluster
from hashslot.admin.moves.slot_mover import MoveOptions
from hashslot.admin.remote.connection import AdminError, NodeUnreachable
from hashslot.admin.remote.memory_usage import predict_overflows
from hashslot.admin.remote.remote_cluster import RemoteCluster, query_node
from hashslot.admin.reporter import Reporter
from hashslot.changes.live_cluster import LiveCluster, get_host_port, wait_until_healthy, warn_of_refused_writes
from hashslot.changes.node_settings import copy_runtime_changes
from hashslot.changes.scale_plan import ScalePlan, Shard, plan_even_slots, plan_scale
from hashslot.changes.setting_changes import find_unmet_minimum
from hashslot.formats.host_port import HostPort, split_host_port
from hashslot.formats.quantities import format_count
from hashslot.gossip.ids import Address
from hashslot.health.observed import ObservedCluster, ObservedNode
from hashslot.local.errors import LaunchError
from hashslot.local.launching.children import ChildNode
from hashslot.local.launching.cluster_setup import ClusterSetup
from hashslot.node.settings.config import Config
from hashslot.placement.moves import Move, MoveError

_SHARDS_FOR_FAILOVER = 3
_RELEASE_TIMEOUT_S = 3.0
"""How long a full primary may take to free the keys that have moved, which it deletes in the background."""


def run_scale(cluster: LiveCluster, shards: int | None, replicas: int | None, move_options: MoveOptions) -> None:
    """Give `cluster` the number of `shards` and of `replicas` per shard. None keeps that number.

    Slots move only if `shards` is given.

    Raises: LaunchError or AdminError if the size is impossible, the cluster is not healthy, or a step fails.
    """
    setup, reporter = cluster.setup, cluster.reporter
    if not cluster.start_missing_nodes() or not _close_open_slots(cluster):
        return
    with cluster.connect() as remote:
        resizing.wait_for_migrations(remote)
        if not _stop_leftovers(cluster, remote):
            return
        wait_until_healthy(remote)
        _require_local_members(cluster, remote)
        shard_count = shards or sum(bool(slots) for slots in remote.observed.slots.values())
        replica_count = setup.manifest.replicas if replicas is None else replicas
        _check_size(setup.settings, shard_count, replica_count)
        plan = plan_scale(remote.observed, shard_count, replica_count, cluster.printed_address)
        for node in plan.removed_nodes:
            membership.check_removable(remote, node, evacuate=True)
        addresses = cluster.choose_addresses(plan.new_node_count)
        lines = list(_describe(plan, addresses))
        reporter.report(*lines)
        moves_slots = shards is not None and _report_slot_plan(remote, plan, move_options, reporter)
        if lines or moves_slots:
            _warn_of_size(shard_count, replica_count, reporter)
            if not cluster.confirm():
                return
        elif reporter.dry_run:
            reporter.report("Nothing needs to change.")
            return
        # From here on, a repeated command without --replicas aims at the same number.
        setup.manifest = replace(setup.manifest, replicas=replica_count)
        try:
            _add_nodes(cluster, remote, plan, iter(addresses))
            if plan.promoted is not None:
                promote_replica(remote, remote.refresh().members[plan.promoted.id])
            if moves_slots:
                wait_until_healthy(remote)
                _spread_slots(remote, plan.removed_shards, move_options, reporter, is_reported=not plan.new_shards)
            _remove_nodes(cluster, remote, plan.removed_nodes)
        finally:
            setup.manifest = replace(setup.manifest, nodes=len(setup.children))
            setup.save_manifest()
            cluster.publish_nodes()
        _check_result(remote, shard_count, replica_count, reporter)


def join_started_nodes(setup: ClusterSetup, reporter: Reporter) -> None:
    """Add the nodes that `hashslot up` has started for a larger size: as whole shards, and any others as replicas.

    Raises: LaunchError if a step fails.
    """
    joining = [child for child in setup.children if child.is_joining]
    members = [child for child in setup.children if not child.is_joining]
    shard_count, replica_count = divmod(len(joining), setup.manifest.replicas + 1)
    in_shards = len(joining) - replica_count
    try:
        with LiveCluster(setup, get_host_port(members[0])).connect() as remote:
            resharding.require_healthy(remote)
            for index in range(shard_count):  # As `plan_zones` expects: the primaries first, then replicas in turn.
                _add_shard(remote, list(map(get_host_port, joining[index:in_shards:shard_count])), reporter)
            if shard_count:
                _spread_slots(remote, (), MoveOptions(), reporter, is_reported=False)
            for child in joining[in_shards:]:
                primary = membership.choose_primary_for_replica(remote.refresh(), setup.get_zone(child))
                _add_replica(remote, get_host_port(child), primary, reporter)
    except (AdminError, MoveError, Interrupted) as error:
        raise LaunchError(f"Cannot add the new nodes: {error}") from None
    for child in joining:
        child.is_joining = False
        child.id = setup.observe(child.address).id
    setup.manifest = replace(setup.manifest, nodes=len(setup.children), last_line=setup.last_line)
    setup.save_manifest()


def _close_open_slots(cluster: LiveCluster) -> bool:
    """Finish the key-by-key migrations that an interrupted run has left open. Return False if a dry run prevents that."""
    with cluster.connect() as remote:
        views = [member.view for member in remote.observed.reachable_nodes if member.view]
    if not any(view.migrating or view.importing for view in views):
        return True
    question = "Close these open slots first?"
    fix_cluster(remote.seed, remote.connect_options, MoveOptions().transfer, cluster.reporter, question=question)
    return not cluster.reporter.dry_run


def _stop_leftovers(cluster: LiveCluster, remote: RemoteCluster) -> bool:
    """Stop the launcher's nodes that are not members, after asking the user. Return False if a dry run prevents that.

    This precedes the health check, which fails while a forgotten node still replicates a member.
    """
    if not any(_find_leftovers(cluster, remote)):
        return True
    remote.wait_until_agreed()  # One of them may be about to join.
    leftovers = list(_find_leftovers(cluster, remote))
    for child, _ in leftovers:
        cluster.reporter.report(f"{child.name} is not a member, and stops before the rest is planned.")
    if leftovers and not cluster.reporter.confirm():
        return False
    for child, is_empty in leftovers:
        cluster.remove_node(child, keeps_files=not is_empty)
        remote.connection_to_address(get_host_port(child)).close()  # A new node may get its address.
    cluster.publish_nodes()
    return True


# Planning -------------------------------------------------------------------------------------------------------------


def _require_local_members(cluster: LiveCluster, remote: RemoteCluster) -> None:
    """Check that the launcher runs all members. Raises: AdminError otherwise."""
    local = {child.id for child in cluster.setup.children}
    if external := [member.name for member in remote.observed.members.values() if member.id not in local]:
        raise AdminError(
            f"`hashslot up` has not started {', '.join(external)}. "
            "Resize this cluster with `hashslot cluster add-shard`, `del-shard`, `add-node` and `del-node`"
        )


def _check_size(settings: Config, shard_count: int, replica_count: int) -> None:
    """Check that nodes with `settings` would work in a cluster of that size. Raises: LaunchError otherwise."""
    target = settings.loaded_target
    if target is not None and target.shards not in (None, shard_count):
        raise LaunchError(f"{target.name} fixes the number of shards at {target.shards}. Give only --replicas.")
    if name := find_unmet_minimum(settings, replica_count):
        raise LaunchError(
            f"With {format_count(replica_count, 'replica')}, every write would be refused, because {name} is "
            f"{settings.get(name)}. First run `hashslot restart --setting {name}={replica_count}`."
        )


def _find_leftovers(cluster: LiveCluster, remote: RemoteCluster) -> Iterator[tuple[ChildNode, bool]]:
    """Yield the launcher's nodes that have not joined or have been removed, and whether each is known to be empty.

    A node that has been given slots or has joined another cluster since is left alone.
    """
    members = {member.host for member in remote.observed.members.values()}
    for name in cluster.fetch_pids():
        address = split_host_port(name)
        if address in members:
            continue
        child = ChildNode(Address(address.name, address.port, 0), cluster.setup.directory / str(address.port))
        try:
            node = query_node(remote.connection_to_address(address))
        except NodeUnreachable:
            yield child, False
            continue
        assert node.view is not None
        is_alone = len(node.view.nodes) == 1
        is_forgotten = not node.view.nodes.keys().isdisjoint(remote.observed.members)
        if not node.entry.slots and (is_alone or is_forgotten):
            yield child, is_alone and node.keys == 0


def _describe(plan: ScalePlan, addresses: Sequence[Address]) -> Iterator[str]:
    """Yield a line for each step of `plan` that concerns nodes. The new nodes get `addresses` in turn."""
    unused = iter(addresses)

    def name_new_node(zone: str) -> str:
        """Return the address of the next new node, with its `zone`."""
        address = next(unused)
        return str(HostPort(address.ip, address.port)) + (f" ({zone})" if zone else "")

    for zones in plan.new_shards:
        yield f"A new shard starts: {', '.join(map(name_new_node, zones))}."
    for primary, zone in plan.new_replicas:
        yield f"{name_new_node(zone)} starts as a replica of {primary.name}."
    if plan.promoted is not None:
        yield f"{plan.promoted.name} becomes a primary, because clients start with its address."
    for shard in plan.removed_shards:
        names = ", ".join(node.name for node in shard)
        if shard[0].entry.slots:
            yield f"A shard gives up its slots and stops: {names}."
        else:  # An interrupted command has left it.
            yield f"Spare nodes, which have no slots, stop: {names}."
    for node in plan.removed_replicas:
        yield f"{node.name} leaves its shard and stops."


def _report_slot_plan(remote: RemoteCluster, plan: ScalePlan, move_options: MoveOptions, reporter: Reporter) -> bool:
    """Report which slots `plan` moves, and return whether it moves any.

    Raises: AdminError if the remaining nodes cannot take their keys, or the method of `move_options` is not available.
    """
    if plan.new_shards:
        owner = next(node for node, slots in remote.observed.slots.items() if slots)
        try:  # The new nodes get this one's settings.
            slot_mover.choose_protocol(remote, Move(owner, owner, ()), move_options.method)
        except AdminError:
            raise AdminError(
                "the nodes offer no atomic migration, as when they emulate an older version: use --method classic, "
                "which can lose synchronous writes if it is interrupted"
            ) from None
        reporter.report("The slots are then spread evenly over all shards.")
        return True
    moves = plan_even_slots(remote.observed, plan.removed_shards)
    if not moves:
        return False
    for overflow in predict_overflows(remote, moves):
        problem = overflow.describe(remote.observed.display_name(overflow.node))
        raise AdminError(f"{problem}. Keep more shards, or first run `hashslot restart --setting maxmemory=SIZE`")
    resharding.report_moves(remote, moves, move_options, reporter)
    return True


def _warn_of_size(shard_count: int, replica_count: int, reporter: Reporter) -> None:
    """Report a warning if a cluster of this size does not replace a failed primary by itself."""
    if not replica_count:
        reporter.report("Warning: without replicas, a shard is unavailable whenever its node is down.")
    elif shard_count < _SHARDS_FOR_FAILOVER:
        reporter.report(f"Warning: with fewer than {_SHARDS_FOR_FAILOVER} shards, no failover happens by itself.")


# Running --------------------------------------------------------------------------------------------------------------


def _add_nodes(cluster: LiveCluster, remote: RemoteCluster, plan: ScalePlan, addresses: Iterator[Address]) -> None:
    """Start the new nodes of `plan` at `addresses`, and wait until they have joined and are in sync."""
    model = cluster.setup.children[0]

    def start_node(zone: str) -> HostPort:
        """Start the next node in `zone`, with the settings and users that the members have now."""
        address = cluster.start_new_node(next(addresses), zone)
        copy_runtime_changes(cluster.setup, remote, model, address)
        return address

    for zones in plan.new_shards:
        _add_shard(remote, [start_node(zone) for zone in zones], cluster.reporter)
    for primary, zone in plan.new_replicas:
        _add_replica(remote, start_node(zone), primary, cluster.reporter)


def _add_shard(remote: RemoteCluster, nodes: Sequence[HostPort], reporter: Reporter) -> None:
    """Add the running `nodes` as a primary without slots and its replicas."""
    resizing.add_shard(remote, nodes)
    reporter.report(f"The new shard has joined: {', '.join(map(str, nodes))}.")


def _add_replica(remote: RemoteCluster, address: HostPort, primary: ObservedNode, reporter: Reporter) -> None:
    """Add the running node at `address` as a replica of `primary`, and wait until it is in sync."""
    reporter.report(f"{address} copies the data of {primary.name}.")
    reporter.report(*resizing.add_replica(remote, address, primary))


def _spread_slots(
    remote: RemoteCluster, removed_shards: Sequence[Shard], options: MoveOptions, reporter: Reporter, *, is_reported: bool
) -> None:
    """Empty the `removed_shards`, and spread the slots evenly over the others. Report that plan unless it `is_reported`."""
    moves = plan_even_slots(remote.observed, removed_shards)
    if not is_reported:
        keys = resharding.report_moves(remote, moves, options, reporter)
    else:
        keys = remote.count_keys([slot for move in moves for slot in move.slots])
    with resizing.keep_emptied_shards(remote, [node.id for shard in removed_shards for node in shard]):
        resharding.run_moves(remote, moves, options, keys, reporter)


def _remove_nodes(cluster: LiveCluster, remote: RemoteCluster, nodes: Sequence[ObservedNode]) -> None:
    """Remove `nodes`, which own no slots, from the cluster. Then stop them, and delete their files."""
    if not nodes:
        return
    wait_until_healthy(remote)
    resizing.remove_nodes(remote, [node.id for node in nodes])
    addresses = {node.host for node in nodes}
    for child in [child for child in cluster.setup.children if get_host_port(child) in addresses]:
        cluster.remove_node(child)
        cluster.reporter.report(f"{child.name} has left the cluster and stopped.")


def _has_room(observed: ObservedCluster) -> bool:
    """Return whether no primary of the `observed` cluster is out of memory."""
    return all(primary.write_error != "OOM" for primary in observed.primaries)


def _check_result(remote: RemoteCluster, shard_count: int, replica_count: int, reporter: Reporter) -> None:
    """Check that the cluster is healthy and has the requested size, and say so. Raises: AdminError otherwise."""
    with suppress(AdminError):
        remote.wait_until(_has_room, "free memory", _RELEASE_TIMEOUT_S)
    wait_until_healthy(remote)
    observed = remote.observed
    sizes = [len(observed.replicas_of(primary.id)) for primary in observed.primaries if primary.entry.slots]
    if sizes != [replica_count] * shard_count or len(observed.primaries) != shard_count:
        raise AdminError("a failover or another command has changed the cluster meanwhile")
    warn_of_refused_writes(observed, reporter)
    reporter.report(f"Done: {display.format_summary(observed)}")
