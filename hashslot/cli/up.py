"""Runs `hashslot up` in the foreground, in the background, or for a cluster that is running. Performs I/O: the terminal.

Heavy modules are imported where they are used, because `up --detach` only starts another process.
"""

import json
import os
import sys
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

from hashslot.formats.printing import echo
from hashslot.local.errors import LauncherExited, LaunchError, PortUnavailable, StartInterrupted
from hashslot.local.records.run_directory import (
    LocalServerError,
    has_launcher,
    read_own_record,
    record_running,
    update_record,
    write_own_record,
)
from hashslot.node.base.installation import pin_installation
from hashslot.node.base.standard_streams import reserve_standard_descriptors

if TYPE_CHECKING:
    from hashslot.gossip.ids import Address
    from hashslot.local.launching.cluster_setup import ClusterSetup
    from hashslot.local.launching.launch_options import LaunchOptions
    from hashslot.local.launching.launcher import Launcher

_NOT_HEALTHY_STATUS = 1
"""The exit status if the nodes have been started and keep running, but the cluster is not healthy."""
_TEMPORARY_FAILURE_STATUS = 75
"""EX_TEMPFAIL of sysexits.h."""
_PASSWORD_VARIABLES = ("HASHSLOT_PASSWORD", "HASHSLOT_AUTH")
"""The variables for the image's password, and for the login of the tools. Neither gives `hashslot up` a password."""


def run_up(given: dict[str, Any], options: Sequence[str], flags: Sequence[str], *, detach: bool, as_json: bool) -> None:
    """Run `hashslot up`: start the cluster, or only its missing nodes if it is already running.

    `given` has the parsed values of the command's own options, such as --port, and `flags` has the same options as
    command-line arguments. `options` are the arguments that are passed on to each node.
    """
    reserve_standard_descriptors()
    directory, arguments = given["directory"], [*flags, *options]
    try:
        if directory:
            _make_room(directory)
        if directory and has_launcher(directory):
            with suppress(LauncherExited):  # The cluster is then started like any that has stopped.
                _complete_running_cluster(_build_launch_options(options, **given), arguments, detach, as_json)
                return
        if detach:
            run_attached = partial(run_up, given, options, flags, detach=False, as_json=True)
            _run_detached(arguments, run_attached, as_json, may_be_running=given["port"] != 0 and not directory)
        else:
            _run_cluster(_build_launch_options(options, **given), given["control_port"], as_json)
    except (LaunchError, LocalServerError) as error:
        _fail(error)


def _make_room(directory: Path) -> None:
    """Delete retained AOFs if the disk of the cluster in `directory` is too full for a start, and say so."""
    from hashslot.node.aof.room import make_room_for_start

    if notice := make_room_for_start(path.parent for path in directory.glob("*/nodes.conf")):
        echo(f"Warning: {notice}", err=True)


def _fail(error: Exception) -> NoReturn:
    """Print `error`, and exit with status 2, or with a status after which systemd tries again if that may help."""
    echo(f"hashslot up: {error}", err=True)
    is_retried = isinstance(error, PortUnavailable) and os.environ.get("NOTIFY_SOCKET")
    sys.exit(_TEMPORARY_FAILURE_STATUS if is_retried else 2)


def _build_launch_options(
    options: Sequence[str],
    *,
    sync: bool,
    is_async: bool,
    standalone: bool,
    rehearse: bool,
    control_port: int | None,
    **given: Any,
) -> LaunchOptions:
    """Return the `LaunchOptions` for the parsed options of `hashslot up`. `options` are the arguments for each node."""
    from hashslot.local.launching.launch_options import LaunchOptions
    from hashslot.local.launching.node_options import ASYNC_SETTINGS, REHEARSE_SETTINGS, SYNC_SETTINGS
    from hashslot.local.spec.options import NodeOptions

    defaults = dict(SYNC_SETTINGS if sync else ASYNC_SETTINGS if is_async else {})
    if given["no_password"]:
        defaults["requirepass"] = ""
    if rehearse or control_port is not None:
        defaults |= REHEARSE_SETTINGS
    given |= {"directory": given["directory"] and given["directory"].absolute(), **({"nodes": 1} if standalone else {})}
    variable = next((name for name in _PASSWORD_VARIABLES if os.environ.get(name)), "")
    arguments = NodeOptions.parse(options).complete(defaults).arguments
    return LaunchOptions(**given, clustered=not standalone, options=arguments, password_variable=variable)


def _run_cluster(requested: LaunchOptions, control_port: int | None, as_json: bool) -> None:
    """Start the `requested` cluster, print how to reach it, and supervise it.

    Raises: LaunchError, after stopping all nodes, if the cluster cannot be started.
    """
    pin_installation()
    from hashslot.local.launching.launcher import Launcher
    from hashslot.local.launching.startup import describe_origin, judge_started_cluster
    from hashslot.node.net.supervision import notify_systemd

    launcher = Launcher(requested)
    setup = launcher.setup
    launcher.install_signal_handlers()
    if as_json:  # Only the JSON may reach the real standard output, whichever process prints.
        json_output = os.fdopen(os.dup(sys.stdout.fileno()), "w")
        os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
    record = ExitStack()
    try:
        for line in launcher.prepare():
            echo(line)
        launcher.start()
        from hashslot.cli.output import print_connect_hints, print_nodes_table
        from hashslot.local.records.description import build_cluster_record, describe_cluster

        statuses = launcher.wait_until_usable(echo)
        if any(child.is_joining for child in setup.children):
            from hashslot.admin.reporter import TerminalReporter
            from hashslot.changes.scale import join_started_nodes

            join_started_nodes(setup, TerminalReporter())
            statuses = launcher.wait_until_usable(echo)
        health, reason = judge_started_cluster(setup)
        control = _open_control_port(launcher, control_port) if setup.settings.enable_rehearse_command else None
        description = describe_cluster(setup, statuses, control) | {"health": health, "reason": reason}
        cluster_record = build_cluster_record(setup, description)
        record.enter_context(record_running(cluster_record, survives_exec=True))
        write_own_record(setup.directory, cluster_record)
        launcher.finish_start()
        if setup.is_persistent:
            echo(describe_origin(setup, statuses))
        print_nodes_table(setup.children, statuses)
        print_connect_hints(setup, statuses, control, health, reason)
        # The container image sets this variable for tools that watch its log.
        if setup.is_clustered and not reason and (line := os.environ.get("HASHSLOT_READY_LINE", "")):
            echo(line)
        if os.environ.get("NOTIFY_SOCKET"):  # Also if it is degraded: systemd would otherwise stop the nodes that work.
            notify_systemd("READY=1\n")
        if as_json:
            with json_output:
                print(json.dumps(description), file=json_output)
        else:
            echo("Ctrl-C ends all nodes.")
    except LaunchError:
        launcher.abandon_start()
        raise
    except StartInterrupted:
        pass
    with record:
        launcher.supervise()


def _open_control_port(launcher: Launcher, port: int | None) -> Address | None:
    """Open the control port of `launcher`'s cluster and return its address, or None if the nodes do not cooperate.

    Raises: LaunchError if `port` is unavailable.
    """
    from hashslot.testing.control_port import ControlPort

    try:
        control = ControlPort(launcher, port)
    except OSError as error:
        echo(f"There is no control port, because the nodes cannot be controlled: {error}")
        return None
    launcher.serve_control_port = control.serve
    return control.address


def _run_detached(arguments: Sequence[str], run_attached: Callable[[], None], as_json: bool, may_be_running: bool) -> None:
    """Start `hashslot up` with `arguments` in the background, and print its output once its nodes are ready.

    If `may_be_running` is true and a background cluster already has the same arguments, that cluster is reported and none
    is started. `run_attached` runs the command with `--json` and without `--detach`.
    """
    from hashslot.local.records.detached import find_started_with, start_detached

    if may_be_running and (description := find_started_with(arguments)):
        from hashslot.local.records.running import check_health, find_running

        for server in find_running(description["host"], description["port"]):
            summary = check_health(server)
            _require_healthy(server.kind, server.url, summary.health, summary.reason)
            echo(f"Your {server.kind} {server.url} is already running with these options, and keeps its data.", err=as_json)
        _print_background_cluster(description, as_json)
        return
    cluster = start_detached(arguments, run_attached)
    description = cluster.read_description()
    with suppress(OSError):
        update_record(Path(description["directory"]), {"log": str(cluster.log_path)})
    for line in cluster.log_path.read_text(errors="replace").splitlines():
        if not as_json or line.startswith(("Note:", "Warning:")):
            echo(line, err=as_json)
    _print_background_cluster(description, as_json)
    if description["reason"]:
        sys.exit(_NOT_HEALTHY_STATUS)


def _print_background_cluster(description: dict[str, Any], as_json: bool) -> None:
    """Print how to inspect and stop a background cluster or, with `as_json`, print its `description` as JSON."""
    if as_json:
        echo(json.dumps(description))
    else:
        echo("It runs in the background: see `hashslot status` and `hashslot logs`.")
        echo(f"Stop it with `hashslot down --port {description['port']}`.")


def _require_healthy(kind: str, url: str, health: str, reason: str) -> None:
    """Raise LaunchError if the `health` of the running cluster or server at `url` is known to be bad."""
    if health in ("degraded", "down"):
        advice = f"`hashslot cluster check {url}`" if kind == "cluster" else "`hashslot logs`"
        raise LaunchError(f"Your {kind} {url} is already running, but is {health}: {reason}. See {advice}.")


def _complete_running_cluster(requested: LaunchOptions, arguments: Sequence[str], detach: bool, as_json: bool) -> None:
    """Start the missing nodes of the `requested` cluster, whose launcher is running, and print the result.

    Raises: LaunchError if the options differ from the cluster's, or a node cannot be started.
    """
    from hashslot.cli.output import print_connect_hints, print_nodes_table
    from hashslot.local.launching.cluster_setup import ClusterSetup
    from hashslot.local.launching.start_lock import lock_starts
    from hashslot.local.launching.startup import judge_started_cluster
    from hashslot.local.records.description import describe_cluster

    setup = ClusterSetup(requested)
    record = read_own_record(setup.directory)
    try:
        for line in setup.load_running():
            echo(line, err=as_json)
        if all(child.is_left_running for child in setup.children):
            _report_complete_cluster(setup, arguments, detach, as_json)
            return
        from hashslot.changes.live_cluster import LiveCluster, get_host_port

        # A program has the stored options and this installation. The launcher's own may be rejected ones, or deleted.
        live = LiveCluster(setup, get_host_port(setup.children[0]), sends_programs=bool(record) and not record["control"])
        with lock_starts(setup.directory):
            statuses = live.complete(partial(echo, err=as_json))
    except OSError as error:
        raise LaunchError(f"Cannot use {error.filename or setup.directory}: {error.strerror}.") from error
    health, reason = judge_started_cluster(setup)
    if as_json:
        description = describe_cluster(setup, statuses, None) | {
            "health": health,
            "reason": reason,
            "pid": live.launcher_pid,
        }
        echo(json.dumps(description | {"control": record.get("control")}))
    else:
        print_nodes_table(setup.children, statuses)
        print_connect_hints(setup, statuses, None, health, reason)
    if reason:
        sys.exit(_NOT_HEALTHY_STATUS)


def _report_complete_cluster(setup: ClusterSetup, arguments: Sequence[str], detach: bool, as_json: bool) -> None:
    """Report that the cluster of `setup` is already running with all its nodes.

    Raises: LaunchError without `detach`, if the cluster is unhealthy, or if it may not match `arguments`.
    """
    from hashslot.local.launching.startup import judge_started_cluster
    from hashslot.local.records.detached import find_started_with

    record = read_own_record(setup.directory)
    health, reason = judge_started_cluster(setup)
    _require_healthy("cluster", record.get("url", setup.children[0].name), health, reason)
    names_only_directory = arguments[0] == "--dir" and len(arguments) == 2
    description = find_started_with(arguments) if record else {}
    if not detach or not (description or names_only_directory) or (as_json and not record):
        raise LaunchError(setup.explain_conflict())
    echo(f"Your cluster in {setup.directory} is already running with these options, and keeps its data.", err=as_json)
    if description or as_json:
        _print_background_cluster((description or record) | {"health": health, "reason": reason}, as_json)
