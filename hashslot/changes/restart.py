"""`hashslot restart`: report the plan, confirm it and run it. Performs I/O.

At most one node is down at a time, and the next stops only once the cluster is healthy again. The launcher is told to start
a node again before that node is stopped, so the node returns even if this command is killed.
"""

import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import chain

from hashslot.admin.interrupt import Interrupted, InterruptHandler
from hashslot.admin.members.failover import promote_replica
from hashslot.admin.members.resizing import wait_for_migrations
from hashslot.admin.remote.connection import AdminError
from hashslot.admin.remote.memory_usage import query_memory
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.changes import setting_changes
from hashslot.changes.access_plan import AccessPlan, plan_access
from hashslot.changes.access_switch import close_revoked_connections, switch_access
from hashslot.changes.aof_switch import is_aof_on, save_snapshot, turn_aof_on
from hashslot.changes.live_cluster import LiveCluster, get_host_port, wait_until_healthy, warn_of_refused_writes
from hashslot.changes.node_access import fetch_user_rules, read_users
from hashslot.changes.node_restart import NodeRestart
from hashslot.changes.node_settings import build_node_config, fetch_changes, fetch_memory_floor, require_settings
from hashslot.changes.restart_plan import choose_successor, describe_restarts, order_restarts
from hashslot.changes.setting_changes import (
    MODE_SETTINGS,
    SettingChange,
    explain_refusal,
    explain_refused_writes,
    get_replica_minimums,
)
from hashslot.formats.quantities import format_bytes, format_count
from hashslot.gossip.ids import NodeId
from hashslot.local.errors import LaunchError
from hashslot.local.launching.children import ChildNode
from hashslot.local.launching.node_options import format_arguments
from hashslot.local.spec import kept_cluster
from hashslot.local.spec.merging import change_options
from hashslot.local.spec.options import NodeOptions
from hashslot.local.spec.shared_files import locate_files, refuse_streams
from hashslot.node.access.login_changes import SETTINGS, USER_PREFIX
from hashslot.node.base.version import HASHSLOT_VERSION
from hashslot.node.runtime.configuration import list_given_names
from hashslot.node.settings.config import BY_NAME, describe_ineffective_settings
from hashslot.node.text.terminal import format_command

_REDIRECT_S = 1.0
"""How long a replaced primary keeps redirecting its clients before it stops."""
_ASYNC_OPTION = "--setting sync-eligible=no"
_MINIMUMS = ("min-sync-replicas", "min-replicas-to-write")
"""These fall before the first restart, so that no old value refuses writes. They rise only with each node's own restart."""


def run_restart(cluster: LiveCluster, values: Mapping[str, str], *, no_password: bool) -> None:
    """Restart the nodes of `cluster` one at a time, with this version, and with the settings in `values` as well.

    No node restarts if those are only logins. `no_password` removes the password.

    Raises: LaunchError or AdminError if a setting is refused, the cluster is not healthy, or a node does not return;
        Interrupted on Ctrl-C.
    """
    setup, reporter = cluster.setup, cluster.reporter
    given = locate_files(NodeOptions.from_settings({"requirepass": "", **values} if no_password else values))
    refuse_streams(given)
    settings = _complete_mode(cluster, given)
    access = plan_access(cluster, settings, no_password=no_password, dry_run=reporter.dry_run)
    if access.is_urgent:
        reporter.report(*access.lines, "The logins and certificates are switched and stored before the rest is planned.")
        if not cluster.confirm():
            return
        switch_access(cluster, access)
    if not cluster.start_missing_nodes():
        return
    if len(access.nodes) < len(setup.children) or access.is_urgent:
        access = plan_access(cluster, settings, no_password=no_password, dry_run=reporter.dry_run)
    has_only_logins = all(name in SETTINGS or name.startswith(USER_PREFIX) for name in settings.names)
    if settings and has_only_logins and all(node.reads_secret for node in access.nodes):
        _change_logins(cluster, access)
        return
    with cluster.connect() as remote:
        wait_for_migrations(remote)
        wait_until_healthy(remote)
        setup.set_node_options(access.options)
        children = {NodeId(child.id): child for child in setup.children if child.id in remote.observed.members}
        changes = list(
            dict.fromkeys(change for child in children.values() for change in fetch_changes(setup, remote, child))
        )
        requested = settings.names & BY_NAME.keys()
        included = list_given_names(settings.only(["include"]).share_includes().arguments)
        requested |= setting_changes.list_chosen_indirectly(changes, requested, included, setup.required_storage)
        lines = [*access.lines, *_check_changes(cluster, remote, list(children.values()), changes, requested)]
        needed_replicas = max(get_replica_minimums(setup.settings).values())
        lines += describe_restarts(remote.observed, children, needed_replicas)
    reporter.report(*lines)
    if not cluster.confirm():
        return
    switch_access(cluster, access)
    stored_options = access.switched_options
    setup.set_node_options(access.options)
    try:
        if "appendonly" in requested:
            stored_options = _switch_aof(cluster, list(children.values()), stored_options)
        if requested.intersection(MODE_SETTINGS + _MINIMUMS):
            stored_options = _switch_replication_settings(cluster, children.keys(), requested, stored_options)
            _await_synchronous_mode(cluster, children.keys())
        _restart_nodes(cluster, children, requested, stored_options)
    finally:
        cluster.publish_nodes()
    _check_result(cluster, list(children.values()), requested)


def _change_logins(cluster: LiveCluster, access: AccessPlan) -> None:
    """Switch the running nodes of `cluster` to the logins of `access`, and close the connections that those revoke."""
    with cluster.connect() as remote:
        wait_for_migrations(remote)
        wait_until_healthy(remote)
    cluster.reporter.report(*access.lines, "No node restarts. The connections that have used a revoked login are closed.")
    if not cluster.confirm():
        return
    switch_access(cluster, access)
    closed = format_count(close_revoked_connections(cluster), "connection")
    with cluster.connect() as remote:
        wait_until_healthy(remote)
    state = "still refuses writes" if warn_of_refused_writes(remote.observed, cluster.reporter) else "is healthy"
    cluster.reporter.report(f"Done: the cluster {state}, and has closed {closed}.")


# Settings -------------------------------------------------------------------------------------------------------------


def _complete_mode(cluster: LiveCluster, settings: NodeOptions) -> NodeOptions:
    """Return the user's `settings`, with synchronous mode if the cluster has never chosen a mode.

    Raises: LaunchError if they are invalid, or would give that mode weaker storage than it needs.
    """
    setup = cluster.setup
    if setup.should_become_synchronous(change_options(setup.manifest.options, settings)):
        cluster.reporter.report(kept_cluster.describe_new_mode(_ASYNC_OPTION))
        settings = kept_cluster.DEFAULT_MODE + settings
    config = cluster.parse_options(change_options(setup.manifest.options, settings))
    weaker = [f"{name} {value}" for name, value in kept_cluster.list_missing_storage(config).items() if name in settings]
    if weaker and setup.is_persistent and kept_cluster.is_synchronous(config):
        raise LaunchError(
            f"A synchronous cluster needs {weaker[0]} to restart unaided. To give up that mode, add {_ASYNC_OPTION}."
        )
    return settings


def _check_changes(
    cluster: LiveCluster,
    remote: RemoteCluster,
    children: Sequence[ChildNode],
    changes: Sequence[SettingChange],
    requested: set[str],
) -> Iterator[str]:
    """Yield a line for each of the `changes` to `children`. `requested` has the settings that the user has chosen.

    Raises: LaunchError if one of the changes is impossible or unsafe.
    """
    setup = cluster.setup
    node_settings = build_node_config(setup, children[0])
    if refusal := setting_changes.explain_missing_hostname(changes, setup.settings):
        raise LaunchError(refusal)
    for change in changes:
        if setting_changes.is_implied(change, requested):
            continue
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
    if warning := describe_ineffective_settings(setup.settings):
        yield warning
    if setup.is_persistent and (warning := setting_changes.describe_lost_persistence(changes, node_settings)):
        yield warning
    for version in sorted({remote.observed.members[NodeId(child.id)].server for child in children}):
        if version != f"hashslot {HASHSLOT_VERSION}":
            yield f"{version} is replaced by hashslot {HASHSLOT_VERSION}."


def _check_memory(cluster: LiveCluster, remote: RemoteCluster, children: Sequence[ChildNode]) -> Iterator[str]:
    """Yield a warning if a node uses more than the new `maxmemory`. Raises: LaunchError if it would refuse writes."""
    settings = cluster.setup.settings
    connections = [remote.connection_to_address(get_host_port(child)) for child in children]
    used_bytes = max(query_memory(connection).used_bytes for connection in connections)
    if not 0 < settings.maxmemory < used_bytes:
        return
    problem = f"a node uses {format_bytes(used_bytes)}, which is more than a maxmemory of {format_bytes(settings.maxmemory)}"
    policy = settings.format_value("maxmemory-policy")
    if any(fetch_memory_floor(connection, policy) > settings.maxmemory for connection in connections):
        raise LaunchError(
            f"Writes would be refused: {problem}, and {policy} cannot free enough. "
            "Choose a higher limit, or a maxmemory-policy that evicts more."
        )
    yield f"Warning: {problem}. Keys will be evicted."


# Restarting -----------------------------------------------------------------------------------------------------------


def _store_early(cluster: LiveCluster, stored_options: NodeOptions, settings: Mapping[str, str]) -> NodeOptions:
    """Add `settings` to the `stored_options` ahead of the other new ones, and return the result.

    A setting that all nodes switch together must also apply to a node that crashes, or that gets its previous options back.
    Unchanged values are left out, because they would override later edits of an included file.
    """
    setup = cluster.setup
    new_options = setup.manifest.options
    setup.set_node_options(stored_options)
    stored = build_node_config(setup, setup.children[0])
    changed = {name: value for name, value in settings.items() if stored.format_value(name) != value}
    switched_options = change_options(stored_options, NodeOptions.from_settings(changed))
    setup.set_node_options(switched_options)
    cluster.store_options()
    setup.set_node_options(new_options)
    return switched_options


def _switch_aof(cluster: LiveCluster, children: Sequence[ChildNode], stored_options: NodeOptions) -> NodeOptions:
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
    cluster.reporter.report(f"All nodes are ready to start with appendonly {value}, and that value is stored.")
    return switched_options


def _switch_replication_settings(
    cluster: LiveCluster, nodes: Collection[NodeId], requested: Collection[str], stored_options: NodeOptions
) -> NodeOptions:
    """Give the running `nodes` the `requested` ones of `MODE_SETTINGS`, and of `_MINIMUMS` if lower, and store those.

    Return the stored options.

    Raises: AdminError if a node refuses; Interrupted on Ctrl-C, once the switch is complete.
    """
    settings = build_node_config(cluster.setup, cluster.setup.children[0])
    mode = {name: settings.format_value(name) for name in MODE_SETTINGS if name in requested}
    if mode and "appendfsync" in requested:  # The mode must not begin before its storage.
        mode["appendfsync"] = settings.format_value("appendfsync")
    highest = {name: 0 for name in _MINIMUMS if name in requested}
    with cluster.connect() as remote, InterruptHandler(cluster.reporter.report) as interrupt:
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
        cluster.reporter.report(
            f"All nodes run with {format_command(*format_arguments(mode))}, and those values are stored."
        )
    if interrupt.stop_requested:
        raise Interrupted("stopped before the first restart")
    return switched_options


def _await_synchronous_mode(cluster: LiveCluster, nodes: Collection[NodeId]) -> None:
    """Wait until the new `MODE_SETTINGS` have taken effect on `nodes`.

    Raises: AdminError if the mode does not start or end.
    """
    if not kept_cluster.is_synchronous(cluster.setup.settings):
        with cluster.connect() as remote:
            remote.wait_until(
                lambda observed: not any(primary.sync_state for primary in observed.primaries if primary.id in nodes),
                "the end of synchronous mode",
            )
    try:
        cluster.wait_until_ready(cluster.reporter.report)
    except LaunchError as error:
        raise AdminError(f"the cluster has not become ready in its new mode: {str(error).rstrip('.')}") from None


def _restart_nodes(
    cluster: LiveCluster, children: Mapping[NodeId, ChildNode], requested: set[str], previous_options: NodeOptions
) -> None:
    """Restart `children` with the `requested` settings. The options are stored once one node has returned with them."""
    remaining = set(children)
    with InterruptHandler(cluster.reporter.report) as interrupt:
        while remaining:
            if interrupt.stop_requested:
                raise Interrupted("stopped between two nodes, with all of them running")
            with cluster.connect() as remote:
                wait_until_healthy(remote)
                node = order_restarts(remote.observed, remaining)[0]  # Roles may have changed since the plan.
                if (successor := choose_successor(remote.observed, node)) is not None:
                    promote_replica(remote, successor)
                    cluster.reporter.report(f"{successor.name} has taken over from {node.name}.")
                    time.sleep(_REDIRECT_S)
                    continue  # It is now the next replica, and stops only if its successor is still healthy.
                if fetch_user_rules(remote.connection_to(node.id)) != read_users(cluster.setup.settings):
                    raise AdminError(f"the users of {node.name}, or their file, have changed meanwhile")
                restart = NodeRestart(cluster, node, children[node.id], previous_options)
                restart.stop(remote.connection_to(node.id))
            restart.await_return(requested)
            if len(remaining) == len(children):
                cluster.store_options()
            remaining.remove(node.id)
            cluster.reporter.report(f"{node.name} has restarted ({len(children) - len(remaining)} of {len(children)}).")


def _check_result(cluster: LiveCluster, children: Sequence[ChildNode], requested: set[str]) -> None:
    """Check that the cluster is healthy, and that `children` run this version with the `requested` settings. Say so.

    Raises: AdminError otherwise.
    """
    with cluster.connect() as remote:
        wait_until_healthy(remote)
        for child in children:
            if (server := remote.observed.members[NodeId(child.id)].server) != f"hashslot {HASHSLOT_VERSION}":
                raise AdminError(f"{child.name} runs {server}, because the installation has changed meanwhile")
            require_settings(cluster.setup, remote, child, requested)
    state = "still refuses writes" if warn_of_refused_writes(remote.observed, cluster.reporter) else "is healthy"
    nodes = format_count(len(children), "node")
    cluster.reporter.report(f"Done: the cluster {state}, with {nodes} on hashslot {HASHSLOT_VERSION}.")
