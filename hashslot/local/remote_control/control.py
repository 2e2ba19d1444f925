"""A launcher that a program controls, with the further requests that tests need. Performs I/O: stdin, stdout and files.

The cluster stops when stdin is closed, so it never outlives the controlling program. Ctrl-C reaches this process too
but is ignored, because that program may still need the cluster during its own cleanup.
"""

import shutil
import signal
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from msgspec import to_builtins

from hashslot.local.channels import PipeChannel
from hashslot.local.errors import LaunchError, StartInterrupted
from hashslot.local.interrupts import unblock_interrupts
from hashslot.local.launching.children import LOG_FILE, ChildNode
from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.launching.launcher import Launcher, print_progress
from hashslot.local.launching.node_options import may_restrict_default_user
from hashslot.local.launching.other_servers import OtherServerLauncher
from hashslot.local.launching.tls_setup import get_client_files, get_client_key_password
from hashslot.local.remote_control.messages import ClusterDetails, LauncherCommand, NodeHandle
from hashslot.local.supervisor import answer_request
from hashslot.node.base.system_errors import ADDRESS_IN_USE

_START_ATTEMPTS = 3
"""Another process may take a free port before the node binds it."""
_BASELINE_RDB_FILE = "kept.rdb"


def main() -> None:
    """Run a local cluster for a parent process, which controls it with lines of JSON on stdin."""
    for name in ("SIGINT", "SIGHUP"):
        if hasattr(signal, name):
            signal.signal(getattr(signal, name), signal.SIG_IGN)
    unblock_interrupts()
    channel = PipeChannel()
    launchers: list[Launcher] = []

    def launch(request: dict[str, Any]) -> dict[str, Any]:
        """Carry out the first request."""
        launchers.append(_start_cluster(LaunchOptions(**{"port": 0, **request["plan"]}, with_parent=True), channel))
        return _describe_cluster(launchers[0])

    channel.serve(None, partial(answer_request, launch))
    for launcher in launchers:
        try:
            with suppress(StartInterrupted):
                launcher.serve(partial(execute_command, launcher))
        finally:
            launcher.shut_down()


def _start_cluster(options: LaunchOptions, channel: PipeChannel) -> Launcher:
    """Start a cluster and return its launcher once it is usable. Retry if an automatically chosen port was taken.

    Raises: LaunchError if the cluster cannot be started.
    """
    for attempt in range(1, _START_ATTEMPTS + 1):
        launcher = OtherServerLauncher(options) if options.program else Launcher(options)
        launcher.channel = channel
        signal.signal(signal.SIGTERM, launcher.request_stop)
        try:
            launcher.launch()
            return launcher
        except (LaunchError, OSError) as error:
            launcher.shut_down()
            if options.port or attempt == _START_ATTEMPTS or ADDRESS_IN_USE not in str(error):
                raise
        except StartInterrupted:
            launcher.shut_down()
            raise LaunchError("The cluster was stopped during startup.") from None
    raise AssertionError("unreachable")


def _describe_cluster(launcher: Launcher, command: str = "") -> dict[str, Any]:
    """Return the launcher's reply to a successful request: the cluster's nodes, files and login details."""
    details = ClusterDetails(
        **launcher.describe_processes(),
        nodes=[
            NodeHandle(number, child.id, child.address.ip, child.address.port, child.pid, launcher.setup.get_zone(child))
            for number, child in enumerate(launcher.children)
            if not child.is_removed
        ],
        logs=[child.log_path for child in launcher.children],
        directory=str(launcher.setup.directory),
        persistent=launcher.setup.is_persistent,
        tls=get_client_files(launcher.setup.settings),
        tls_key_password=get_client_key_password(launcher.setup.settings),
        password=launcher.setup.settings.requirepass,
        secret=launcher.setup.secret,
        restricts_default_user=may_restrict_default_user(launcher.setup.settings),
        has_elections=launcher.setup.settings.sync_eligible or not launcher.setup.settings.cluster_replica_no_failover,
        time_ms=time.time_ns() // 1_000_000,
        command=command,
    )
    return dict(to_builtins(details))


def execute_command(launcher: Launcher, message: dict[str, Any]) -> dict[str, Any]:
    """Make `launcher` carry out the `LauncherCommand` in `message`, and return the cluster's `ClusterDetails`.

    Raises: LaunchError if the command is unknown or fails.
    """
    request, command = LauncherCommand(**message), ""
    match request.do:
        case "add":
            command = launcher.format_start_command(launcher.add_node(request.zone))
        case "start":
            launcher.execute(message)
            command = launcher.format_start_command(_find_child(launcher, request.node), request.options)
        case "readdress":
            launcher.assign_new_port(_find_child(launcher, request.node))
        case "status":
            for child in launcher.children:
                child.check_exited()
        case "keep":
            for child in launcher.children:
                _mirror_file(child.directory / launcher.setup.settings.dbfilename, child.directory / _BASELINE_RDB_FILE)
        case "renew":
            _renew_nodes(launcher, request)
        case _:
            launcher.execute(message)
    return _describe_cluster(launcher, command)


def _find_child(launcher: Launcher, name: str) -> ChildNode:
    """Return the node `name` of `launcher`. Raises: LaunchError if it has none."""
    child = launcher.find_node(name)
    assert isinstance(child, ChildNode)
    return child


def _renew_nodes(launcher: Launcher, request: LauncherCommand) -> None:
    """Carry out the `request` "renew". Raises: LaunchError if a node does not start."""
    if not request.only:
        launcher.restore_initial_members()
    renewed = [launcher.children[number] for number in request.only] or launcher.children
    for child in renewed:
        child.kill_and_wait()
        _reset_node_directory(child.directory, launcher.setup.settings.dbfilename)
    launcher.start_from_initial_topology(renewed, request.epoch)
    if not request.only:
        launcher.wait_until_usable(print_progress)


def _reset_node_directory(directory: Path, rdb_file: str) -> None:
    """Reset a stopped node's `directory` to the baseline data that was saved earlier as kept.rdb.

    Deletes everything except kept.rdb and the log, then copies kept.rdb, if it exists, to `rdb_file`.
    """
    for path in directory.iterdir():
        if path.is_dir():
            shutil.rmtree(path)
        elif path.name not in (_BASELINE_RDB_FILE, LOG_FILE):
            path.unlink()
    _mirror_file(directory / _BASELINE_RDB_FILE, directory / rdb_file)


def _mirror_file(source: Path, target: Path) -> None:
    """Copy `source` to `target`, or delete `target` if `source` does not exist."""
    if source.exists():
        shutil.copyfile(source, target)
    else:
        target.unlink(missing_ok=True)
