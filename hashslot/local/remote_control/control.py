"""The launcher's side of its control channel, which `messages.py` defines. Performs I/O: stdin, stdout and files.

The cluster stops when stdin is closed, so it never outlives the controlling program. Ctrl-C reaches this process too
but is ignored, because that program may still need the cluster during its own cleanup.
"""

import json
import os
import select
import shutil
import signal
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from hashslot.local.errors import LaunchError, StartInterrupted
from hashslot.local.interrupts import unblock_interrupts
from hashslot.local.launching.children import LOG_FILE, format_node_command
from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.launching.launcher import Launcher
from hashslot.local.launching.node_options import may_restrict_default_user
from hashslot.local.launching.tls_setup import get_client_files, get_client_key_password
from hashslot.local.remote_control.messages import LauncherCommand, LauncherReply, NodeHandle, encode_message
from hashslot.node.base.system_errors import ADDRESS_IN_USE

_START_ATTEMPTS = 3
"""Another process may take a free port before the node binds it."""
_POLL_INTERVAL_S = 0.5
_BASELINE_RDB_FILE = "kept.rdb"


def main() -> None:
    """Run a local cluster for a parent process, which controls it with lines of JSON on stdin."""
    for name in ("SIGINT", "SIGHUP"):
        if hasattr(signal, name):
            signal.signal(getattr(signal, name), signal.SIG_IGN)
    unblock_interrupts()
    send_reply = _open_reply_channel()
    requested = json.loads(sys.stdin.readline() or "null")
    if requested is None:
        return
    try:
        launcher = _start_cluster(LaunchOptions(**{"port": 0, **requested}, with_parent=True))
    except LaunchError as error:
        send_reply({"error": str(error)})
        return
    try:
        send_reply(_describe_cluster(launcher))
        for command in _read_commands(launcher):
            try:
                send_reply(execute_command(launcher, command))
            except LaunchError as error:
                send_reply({"error": str(error)})
    except StartInterrupted, BrokenPipeError:
        pass
    finally:
        launcher.shut_down()


def _start_cluster(options: LaunchOptions) -> Launcher:
    """Start a cluster and return its launcher once it is usable. Retry if an automatically chosen port was taken.

    Raises: LaunchError if the cluster cannot be started.
    """
    for attempt in range(1, _START_ATTEMPTS + 1):
        launcher = Launcher(options)
        signal.signal(signal.SIGTERM, launcher.request_stop)
        try:
            launcher.prepare()
            launcher.start()
            launcher.wait_until_usable(_print_progress)
            return launcher
        except LaunchError as error:
            launcher.shut_down()
            if options.port or attempt == _START_ATTEMPTS or ADDRESS_IN_USE not in str(error):
                raise
        except StartInterrupted:
            launcher.shut_down()
            raise LaunchError("The cluster was stopped during startup.") from None
    raise AssertionError("unreachable")


def _print_progress(text: str) -> None:
    """Print a progress message to stderr. Stdout is reserved for the JSON replies."""
    print(text, file=sys.stderr, flush=True)


def _open_reply_channel() -> Callable[[object], None]:
    """Return a function that writes a message to stdout.

    All other output goes to stderr from now on, also that of nodes with `logfile ""`.
    """
    channel = os.fdopen(os.dup(sys.stdout.fileno()), "w")
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
    return lambda message: print(encode_message(message), file=channel, flush=True)


def _describe_cluster(launcher: Launcher, command: str = "") -> LauncherReply:
    """Return the launcher's reply to a successful request: the cluster's nodes, files and login details."""
    return LauncherReply(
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


def _read_commands(launcher: Launcher) -> Iterator[LauncherCommand]:
    """Yield each line of stdin, parsed as a JSON command, until stdin is closed or `launcher` should stop."""
    while not launcher.should_stop:
        if os.name == "posix" and not select.select([sys.stdin], [], [], _POLL_INTERVAL_S)[0]:
            continue
        line = sys.stdin.readline()
        if not line:
            return
        yield LauncherCommand(**json.loads(line))


def execute_command(launcher: Launcher, request: LauncherCommand) -> LauncherReply:
    """Make `launcher` perform `request`, such as adding, killing or starting a node. Return the cluster's description.

    Raises: LaunchError if the command is unknown or fails.
    """
    do, child, command = request.do, launcher.children[request.node], ""
    if do == "add":
        command = format_node_command(launcher.setup.build_node_arguments(launcher.add_node(request.zone)))
    elif do == "remove":
        child.kill_and_wait()
        child.is_removed = True
    elif do == "kill":
        child.kill_and_wait()
    elif do == "start":
        launcher.start_node(child, request.options)
        command = format_node_command([*launcher.setup.build_node_arguments(child), *request.options])
    elif do == "adopt":
        child.pid = request.pid
        child.process = None
    elif do == "readdress":
        launcher.assign_new_port(child)
    elif do in ("stop", "continue"):
        if os.name != "posix":
            raise LaunchError("This system cannot suspend a process. Partition the node instead (partition).")
        launcher.signal_node(child, signal.SIGSTOP if do == "stop" else signal.SIGCONT)
    elif do == "status":
        for member in launcher.children:
            member.check_exited()
    elif do == "keep":
        for member in launcher.children:
            _mirror_file(member.directory / launcher.setup.settings.dbfilename, member.directory / _BASELINE_RDB_FILE)
    elif do == "renew":
        if not request.only:
            launcher.restore_initial_members()
        renewed = [launcher.children[number] for number in request.only] or launcher.children
        for member in renewed:
            member.kill_and_wait()
            _reset_node_directory(member.directory, launcher.setup.settings.dbfilename)
        launcher.start_from_initial_topology(renewed, request.epoch)
        if not request.only:
            launcher.wait_until_usable(_print_progress)
    else:
        raise LaunchError(f"Unknown control command {do!r}.")
    return _describe_cluster(launcher, command)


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
