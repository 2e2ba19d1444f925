"""A cluster that a program starts for its tests and directs, with a line of JSON for each order and each reply. I/O.

    {"nodes": 6, "replicas": 1, "options": ["--maxclients", "100"]}     the first line: a `Plan`
    {"do": "kill", "node": 0}                                           then orders, one after the other

It ends with the program: when its standard input is closed. Ctrl-C, which reaches it too, means nothing: that program may
still need its cluster while it tidies up.
"""

from __future__ import annotations

import json
import os
import select
import shutil
import signal
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from hashslot.cli.children import LOG_FILE, format_node_command
from hashslot.cli.launcher import Launcher, LaunchError, LaunchOptions, StartInterrupted

_START_ATTEMPTS = 3
"""A port that was free may be somebody else's when its node wants it."""
_POLL_INTERVAL_S = 0.5
_RDB_FILE = "dump.rdb"
_BASELINE_RDB_FILE = "kept.rdb"


def main() -> None:
    """Start what the first line asks for, and carry out orders until there are no more."""
    for name in ("SIGINT", "SIGHUP"):
        if hasattr(signal, name):
            signal.signal(getattr(signal, name), signal.SIG_IGN)
    asked = json.loads(sys.stdin.readline() or "null")
    if asked is None:
        return
    try:
        launcher = _start_cluster(LaunchOptions(**{"port": 0, **asked}, with_parent=True))
    except LaunchError as error:
        _send_reply(error=str(error))
        return
    try:
        _send_reply(nodes=_describe_nodes(launcher))
        for order in _read_commands(launcher):
            try:
                _send_reply(**_execute_command(launcher, **order))
            except LaunchError as error:
                _send_reply(error=str(error))
    except (StartInterrupted, BrokenPipeError):
        pass
    finally:
        launcher.shut_down()


def _start_cluster(plan: LaunchOptions) -> Launcher:
    """A cluster that is usable. LaunchError."""
    for attempt in range(1, _START_ATTEMPTS + 1):
        launcher = Launcher(plan)
        signal.signal(signal.SIGTERM, launcher.request_stop)
        try:
            launcher.prepare()
            launcher.start()
            launcher.wait_until_usable(_print_progress)
            return launcher
        except LaunchError as error:
            launcher.shut_down()
            if plan.port or attempt == _START_ATTEMPTS or "ddress already in use" not in str(error):
                raise
        except StartInterrupted:
            launcher.shut_down()
            raise LaunchError("it was ended while it started") from None
    raise AssertionError("unreachable")


def _print_progress(text: str) -> None:
    """What it waits for, for people: standard output is the program's."""
    print(text, file=sys.stderr, flush=True)


def _send_reply(**what: Any) -> None:
    print(json.dumps(what), flush=True)


def _describe_nodes(launcher: Launcher) -> list[dict[str, Any]]:
    return [{"id": one.id, "host": one.address.ip, "port": one.address.port, "pid": one.pid} for one in launcher.children]


def _read_commands(launcher: Launcher) -> Iterator[dict[str, Any]]:
    """The orders, until the program that gives them has closed its end, or is no more."""
    while not launcher.should_stop:
        if os.name == "posix" and not select.select([sys.stdin], [], [], _POLL_INTERVAL_S)[0]:
            continue
        line = sys.stdin.readline()
        if not line:
            return
        yield json.loads(line)


def _execute_command(launcher: Launcher, do: str, node: int = 0) -> dict[str, Any]:
    """One order. node: the number of the node that it is about. Tells the command line of a node that it has started."""
    child = launcher.children[node]
    command = ""
    if do == "add":
        command = format_node_command(launcher.build_node_arguments(launcher.add_node()))
    elif do == "kill":
        launcher.kill_node(child)
    elif do == "start":
        launcher.start_node(child)
        command = format_node_command(launcher.build_node_arguments(child))
    elif do in ("stop", "continue"):
        if os.name != "posix":
            raise LaunchError("this system can not let a process stand still: cut the node off instead")
        launcher.signal_node(child, signal.SIGSTOP if do == "stop" else signal.SIGCONT)
    elif do == "keep":
        for one in launcher.children:
            _mirror_file(one.directory / _RDB_FILE, one.directory / _BASELINE_RDB_FILE)
    elif do == "renew":
        for one in launcher.children:
            launcher.kill_node(one)
            _reset_node_directory(one.directory)
        launcher.start_from_initial_topology()
        launcher.wait_until_usable(_print_progress)
    else:
        raise LaunchError(f"there is no order {do!r}")
    return {"nodes": _describe_nodes(launcher), "command": command}


def _reset_node_directory(folder: Path) -> None:
    """Leave nothing of a node but its log, and the data that it is to start with."""
    for path in folder.iterdir():
        if path.is_dir():
            shutil.rmtree(path)
        elif path.name not in (_BASELINE_RDB_FILE, LOG_FILE):
            path.unlink()
    _mirror_file(folder / _BASELINE_RDB_FILE, folder / _RDB_FILE)


def _mirror_file(source: Path, target: Path) -> None:
    """Make one file what another one is; without that other one it goes."""
    if source.exists():
        shutil.copyfile(source, target)
    else:
        target.unlink(missing_ok=True)


if __name__ == "__main__":
    main()
