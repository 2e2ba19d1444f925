"""`hashslot restart`: print the plan, confirm it and run it. Performs I/O.

At most one node is down at a time, and the next stops only once the cluster is healthy again. The launcher is told to start
a node again before that node is stopped, so the node returns even if this command is killed.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import chain

from hashslot.admin import display
from hashslot.admin.connection import AdminConnection, AdminError, NodeUnreachable
from hashslot.admin.failover import promote_replica
from hashslot.admin.interrupt import Interrupted, InterruptHandler
from hashslot.admin.memory_usage import query_memory
from hashslot.admin.remote_cluster import RemoteCluster
from hashslot.admin.resizing import wait_for_migrations
from hashslot.changes.aof_switch import is_aof_on, save_snapshot, turn_aof_on
from hashslot.changes.live_cluster import LiveCluster, get_host_port, wait_until_healthy
from hashslot.changes.node_settings import build_node_config, fetch_changes, fetch_users, read_stored_users
from hashslot.changes.restart_plan import choose_successor, describe_restarts, order_restarts
from hashslot.changes.setting_changes import SettingChange, explain_refusal, explain_refused_writes, get_replica_minimums
from hashslot.client.replies import parse_info_fields
from hashslot.formats.quantities import format_bytes, format_count
from hashslot.gossip.ids import NodeId
from hashslot.local.children import ChildNode
from hashslot.local.cluster_dir import make_input_paths_absolute, remove_options
from hashslot.local.errors import LaunchError
from hashslot.local.node_options import format_arguments, needs_launcher_login
from hashslot.local.shared_files import refuse_streams
from hashslot.local.supervisor import is_process_running
from hashslot.node.base.version import HASHSLOT_VERSION
from hashslot.node.settings.config import BY_NAME, describe_ineffective_settings

_REDIRECT_S = 1.0
"""How long a replaced primary keeps redirecting its clients before it stops."""
_SYNC_SETTINGS = ("sync-eligible", "target-sync-replicas")
"""The settings on which the nodes of a shard must agree before they can exchange their roles."""
_MINIMUMS = ("min-sync-replicas", "min-replicas-to-write")
"""These fall before the first restart, so that no old value refuses writes. They rise only with each node's own restart."""
_POLL_S = 0.02
_REPORT_AFTER_S = 5.0


def run_restart(cluster: LiveCluster, settings: Mapping[str, str], *, yes: bool, dry_run: bool) -> None:
    """Restart the nodes of `cluster` one at a time, with this version and with `settings` added to the stored options.

    Raises: LaunchError or AdminError if a setting is refused, the cluster is not healthy, or a node does not return;
        Interrupted on Ctrl-C.
    """
    setup = cluster.setup
    stored_options: Sequence[str] = setup.manifest.options
    options = _merge_options(stored_options, settings)
    _adopt_options(cluster, options)
    _adopt_options(cluster, stored_options)  # A missing node starts as the others run. The new options are only checked.
    if not cluster.start_missing_nodes(yes=yes, dry_run=dry_run):
        return
    with cluster.connect() as remote:
        wait_for_migrations(remote)
        wait_until_healthy(remote)
        _adopt_options(cluster, options)
        children = {NodeId(child.id): child for child in setup.children if child.id in remote.observed.members}
        requested = {BY_NAME[name].name for name in settings if name in BY_NAME}
        lines = list(_check_changes(cluster, remote, list(children.values()), requested))
        needed_replicas = max(get_replica_minimums(setup.settings).values())
        lines += describe_restarts(remote.observed, children, needed_replicas)
    for line in lines:
        display.print_line(line)
    if not cluster.confirm(yes=yes, dry_run=dry_run):
        return
    try:
        if "appendonly" in requested:
            stored_options = _switch_aof(cluster, list(children.values()), stored_options)
        if requested.intersection(_SYNC_SETTINGS + _MINIMUMS):
            stored_options = _switch_replication_settings(cluster, children.keys(), requested, stored_options)
            _await_synchronous_mode(cluster, children.keys())
        _restart_nodes(cluster, children, stored_options)
    finally:
        cluster.publish_nodes()
    _check_result(cluster, list(children.values()), requested)


# Settings -------------------------------------------------------------------------------------------------------------


def _merge_options(stored: Sequence[str], settings: Mapping[str, str]) -> list[str]:
    """Return the `stored` node options with `settings` in place of those of the same names.

    Raises: LaunchError if a setting names a file that the nodes cannot all read.
    """
    included = {"include": settings["include"]} if "include" in settings else {}  # First, so that named settings prevail.
    added = make_input_paths_absolute(format_arguments({**included, **settings}))
    refuse_streams(added)
    names = set(settings)
    for setting in (BY_NAME[name] for name in settings if name in BY_NAME):
        names.update((setting.name, *setting.aliases))
    return [*remove_options(stored, names), *added]


def _adopt_options(cluster: LiveCluster, options: Sequence[str]) -> None:
    """Make nodes start with `options` from now on. Raises: LaunchError if they are invalid or change how nodes log in."""
    setup = cluster.setup
    setup.set_node_options(options)
    if needs_launcher_login(setup.settings) and not setup.secret:
        raise LaunchError(
            "These settings may restrict the default user, so the nodes would need another login for each other. "
            "Stop the cluster, and give them to `hashslot up`."
        )


def _check_changes(
    cluster: LiveCluster, remote: RemoteCluster, children: Sequence[ChildNode], requested: set[str]
) -> Iterator[str]:
    """Yield a line for each thing that the restart changes on `children`. `requested` has the settings that the user gave.

    Raises: LaunchError if one of the changes is impossible or unsafe.
    """
    setup = cluster.setup
    changes: dict[SettingChange, None] = {}
    for child in children:
        changes |= dict.fromkeys(fetch_changes(setup, remote, child))
    for change in changes:
        if refusal := explain_refusal(change, requested):
            raise LaunchError(refusal)
        if change.name in requested:
            yield f"{change}."
        else:
            yield f"Warning: {change}, because the stored options differ from a running node's. --setting chooses the value."
    for primary in remote.observed.primaries:
        replica_count = len(remote.observed.replicas_of(primary.id))
        if primary.entry.slots and (refusal := explain_refused_writes(setup.settings, replica_count)):
            raise LaunchError(refusal)
    if any(change.name in ("maxmemory", "maxmemory-policy") for change in changes):
        yield from _check_memory(cluster, remote, children)
    is_becoming_synchronous = any(change.name == "sync-eligible" and change.new == "yes" for change in changes)
    if is_becoming_synchronous and setup.is_persistent and setup.settings.format_value("appendfsync") != "always":
        yield "Warning: a power loss can still lose acknowledged writes. To prevent that, add --setting appendfsync=always."
    if warning := describe_ineffective_settings(setup.settings):
        yield warning
    if lost := fetch_users(remote.connection_to_address(remote.seed)).keys() - read_stored_users(setup.settings):
        names = ", ".join(sorted(name.decode(errors="replace") for name in lost))
        source = setup.settings.aclfile or "the stored options"
        yield f"Warning: these ACL users are not in {source}, and will be gone: {names}."
    for version in sorted({remote.observed.members[NodeId(child.id)].server for child in children}):
        if version != f"hashslot {HASHSLOT_VERSION}":
            yield f"{version} is replaced by hashslot {HASHSLOT_VERSION}."


def _check_memory(cluster: LiveCluster, remote: RemoteCluster, children: Sequence[ChildNode]) -> Iterator[str]:
    """Yield a warning if a node uses more than the new `maxmemory`. Raises: LaunchError if it would refuse writes."""
    settings = cluster.setup.settings
    used_bytes = max(query_memory(remote.connection_to_address(get_host_port(child))).used_bytes for child in children)
    if not 0 < settings.maxmemory < used_bytes:
        return
    problem = f"a node uses {format_bytes(used_bytes)}, which is more than a maxmemory of {format_bytes(settings.maxmemory)}"
    if settings.format_value("maxmemory-policy") == "noeviction":
        raise LaunchError(f"Writes would be refused: {problem}. Choose a higher limit, or a maxmemory-policy that evicts.")
    yield f"Warning: {problem}. Keys will be evicted."


# Restarting -----------------------------------------------------------------------------------------------------------


def _store_early(cluster: LiveCluster, stored_options: Sequence[str], settings: Mapping[str, str]) -> Sequence[str]:
    """Add `settings` to the `stored_options` ahead of the other new ones, and return the result.

    A setting that all nodes switch together must also apply to a node that crashes, or that gets its previous options back.
    Unchanged values are left out, because they would override later edits of an included file.
    """
    setup = cluster.setup
    new_options = setup.manifest.options
    setup.set_node_options(stored_options)
    stored = build_node_config(setup, setup.children[0])
    changed = {name: value for name, value in settings.items() if stored.format_value(name) != value}
    switched_options = _merge_options(stored_options, changed)
    setup.set_node_options(switched_options)
    cluster.store_options()
    setup.set_node_options(new_options)
    return switched_options


def _switch_aof(cluster: LiveCluster, children: Sequence[ChildNode], stored_options: Sequence[str]) -> Sequence[str]:
    """Store the new value of `appendonly` once all `children` have the file that it loads. Return the stored options.

    Raises: AdminError if a node cannot write that file.
    """
    setup = cluster.setup
    has_aof = build_node_config(setup, children[0]).appendonly
    value = "yes" if has_aof else "no"
    with cluster.connect() as remote:
        for child in children:
            connection = remote.connection_to_address(get_host_port(child))
            if has_aof:
                turn_aof_on(connection, child)
            elif setup.is_persistent and is_aof_on(connection):
                save_snapshot(connection, child)
    switched_options = _store_early(cluster, stored_options, {"appendonly": value})
    display.print_line(f"All nodes are ready to start with appendonly {value}, and that value is stored.")
    return switched_options


def _switch_replication_settings(
    cluster: LiveCluster, nodes: Collection[NodeId], requested: Collection[str], stored_options: Sequence[str]
) -> Sequence[str]:
    """Give the running `nodes` the `requested` ones of `_SYNC_SETTINGS`, and of `_MINIMUMS` if lower, and store those.

    Return the stored options.

    Raises: AdminError if a node refuses; Interrupted on Ctrl-C, once the switch is complete.
    """
    settings = cluster.setup.settings
    mode = {name: settings.format_value(name) for name in _SYNC_SETTINGS if name in requested}
    highest = {name: 0 for name in _MINIMUMS if name in requested}
    with cluster.connect() as remote, InterruptHandler(display.print_line) as interrupt:
        primaries = {node for node in nodes if remote.observed.members[node].is_primary}
        for node in [*primaries, *(set(nodes) - primaries)]:
            values = dict(mode)
            for name in highest:
                _, old_minimum = remote.execute(node, "CONFIG", "GET", name)
                minimum = min(int(old_minimum), settings.get(name))
                values[name] = str(minimum)
                highest[name] = max(highest[name], minimum)
            remote.execute(node, "CONFIG", "SET", *chain.from_iterable(values.items()))
        running = mode | {name: str(minimum) for name, minimum in highest.items()}
        switched_options = _store_early(cluster, stored_options, running)
    if mode:
        display.print_line(f"All nodes run with {' '.join(format_arguments(mode))}, and those values are stored.")
    if interrupt.stop_requested:
        raise Interrupted("stopped before the first restart")
    return switched_options


def _await_synchronous_mode(cluster: LiveCluster, nodes: Collection[NodeId]) -> None:
    """Wait until the new `_SYNC_SETTINGS` have taken effect on `nodes`.

    Raises: AdminError if the mode does not start or end.
    """
    settings = cluster.setup.settings
    if not settings.sync_eligible or not settings.target_sync_replicas:
        with cluster.connect() as remote:
            remote.wait_until(
                lambda observed: not any(primary.sync_state for primary in observed.primaries if primary.id in nodes),
                "the end of synchronous mode",
            )
    try:
        cluster.launcher.wait_until_ready(display.print_line)
    except LaunchError as error:
        raise AdminError(f"the cluster has not become ready in its new mode: {str(error).rstrip('.')}") from None


def _restart_nodes(cluster: LiveCluster, children: Mapping[NodeId, ChildNode], previous_options: Sequence[str]) -> None:
    """Restart `children`. The options are stored as soon as one node has returned with them."""
    remaining = set(children)
    with InterruptHandler(display.print_line) as interrupt:
        while remaining:
            if interrupt.stop_requested:
                raise Interrupted("stopped between two nodes, with all of them running")
            with cluster.connect() as remote:
                wait_until_healthy(remote)
                node = order_restarts(remote.observed, remaining)[0]  # Roles may have changed since the plan.
                if (successor := choose_successor(remote.observed, node)) is not None:
                    promote_replica(remote, successor)
                    display.print_line(f"{successor.name} has taken over from {node.name}.")
                    time.sleep(_REDIRECT_S)
                    continue  # It is now the next replica, and stops only if its successor is still healthy.
                _stop_node(cluster, remote.connection_to(node.id), children[node.id], previous_options)
            _await_return(cluster, children[node.id], previous_options)
            if len(remaining) == len(children):
                cluster.store_options()
            remaining.remove(node.id)
            display.print_line(f"{node.name} has restarted ({len(children) - len(remaining)} of {len(children)}).")


def _stop_node(cluster: LiveCluster, connection: AdminConnection, child: ChildNode, previous_options: Sequence[str]) -> None:
    """Shut `child` down, and have the launcher start it again.

    Raises: AdminError if it cannot save its data, and keeps running. After a crash it then gets the `previous_options`.
    """
    has_aof = build_node_config(cluster.setup, child).appendonly
    if has_aof and not is_aof_on(connection):  # CONFIG SET has turned it off, or the node has crashed during the switch.
        turn_aof_on(connection, child)
    pid = cluster.launcher.send_order("restart", child)[child.name]
    try:
        with suppress(NodeUnreachable):  # The node closes the connection when it exits. A large save may take longer.
            connection.execute("SHUTDOWN", *([] if has_aof else ["SAVE"]))
        _wait_for_exit(connection, child, pid)
    except AdminError:
        cluster.setup.set_node_options(previous_options)
        cluster.launcher.send_order("ready", child)
        raise


def _wait_for_exit(connection: AdminConnection, child: ChildNode, pid: int) -> None:
    """Wait until the process `pid` of `child` has exited. Raises: AdminError if it has given up its shutdown."""
    check_at = time.monotonic() + _REPORT_AFTER_S
    while is_process_running(pid):
        if time.monotonic() > check_at:
            check_at = time.monotonic() + _REPORT_AFTER_S
            display.print_line(f"Waiting: {child.name} is saving its data.")
            with suppress(NodeUnreachable):
                fields = parse_info_fields(connection.execute("INFO", "server"))
                if fields["process_id"] == str(pid) and "shutdown_in_milliseconds" not in fields:
                    raise AdminError(f"{child.name} has not shut down, and keeps running. See {child.log_path}")
        time.sleep(_POLL_S)


def _await_return(cluster: LiveCluster, child: ChildNode, previous_options: Sequence[str]) -> None:
    """Wait until the stopped `child` and all other nodes are ready. If it fails, start it with `previous_options`.

    Raises: LaunchError if it does not run with the new options; AdminError if it does, but the cluster is not ready.
    """
    setup = cluster.setup
    try:
        _start_and_wait(cluster, child)
    except LaunchError as error:
        if child.pid:
            raise AdminError(f"the cluster has not become ready with {child.name}: {str(error).rstrip('.')}") from None
        failure = f"{child.name} has not returned, so no further node is restarted: {error}"
        if setup.manifest.options == tuple(previous_options):
            raise LaunchError(failure) from None
        display.print_line(f"{child.name} has not started, and gets its previous settings back.")
        setup.set_node_options(previous_options)
        _start_and_wait(cluster, child)
        raise LaunchError(f"{failure} It runs with its previous settings again.") from None


def _start_and_wait(cluster: LiveCluster, child: ChildNode) -> None:
    """Have `child` started unless the launcher has done that already, and wait until all nodes are ready."""
    setup = cluster.setup
    cluster.launcher.start_node(child)
    cluster.launcher.wait_until_ready(display.print_line)
    cluster.launcher.send_order("ready", child)
    if not setup.is_persistent and not build_node_config(setup, child).save:
        # Nothing keeps that snapshot up to date, and after a crash it would bring back deleted keys.
        (child.directory / setup.settings.dbfilename).unlink(missing_ok=True)


def _check_result(cluster: LiveCluster, children: Sequence[ChildNode], requested: set[str]) -> None:
    """Check that the cluster is healthy, and that `children` run this version with the `requested` settings. Say so.

    Raises: AdminError otherwise.
    """
    with cluster.connect() as remote:
        wait_until_healthy(remote)
        for child in children:
            if (server := remote.observed.members[NodeId(child.id)].server) != f"hashslot {HASHSLOT_VERSION}":
                raise AdminError(f"{child.name} runs {server}, because the installation has changed meanwhile")
            for change in fetch_changes(cluster.setup, remote, child):
                if change.name in requested:
                    raise AdminError(f"{child.name} has not taken the new {change.name}. See {child.log_path}")
    display.print_line(
        f"Done: the cluster is healthy, with {format_count(len(children), 'node')} on hashslot {HASHSLOT_VERSION}."
    )
