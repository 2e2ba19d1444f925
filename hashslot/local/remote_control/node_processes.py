"""Kills, pauses, resumes and restarts local nodes, for `fault_table.py`. Performs I/O: the launcher, and /proc or ps."""

import os
import re
import signal
import subprocess
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from hashslot.formats.host_port import HostPort
from hashslot.local.remote_control.faults import InjectedFaults
from hashslot.local.remote_control.launcher_client import LauncherClient
from hashslot.local.remote_control.messages import (
    ClusterDetails,
    LauncherAction,
    LauncherCommand,
    NodeHandle,
    NotStarted,
)


class NodeProcesses:
    """The processes of a launcher. The methods block, and threads may share the object.

    Each operation on a node returns the equivalent shell command, and raises NotStarted if the launcher reports an error or
    has exited.

    Attributes:
        nodes: All nodes, oldest first, including those that are not running.
        paused: The numbers of the nodes that are suspended with SIGSTOP.
        faults: The faults that the nodes apply themselves. The caller sends them the requests.
    """

    def __init__(self) -> None:
        """Create the object without a launcher; `attach` supplies it."""
        self._launcher: LauncherClient | None = None
        self._details: ClusterDetails | None = None
        self._lock = threading.RLock()
        """Keeps the requests apart, and the attributes in the order of the replies."""
        self.nodes: list[NodeHandle] = []
        self.paused: frozenset[int] = frozenset()
        self.faults = InjectedFaults()

    @property
    def is_attached(self) -> bool:
        """Whether `attach` has been called, and `close` has not been called since."""
        return self._launcher is not None

    @property
    def details(self) -> ClusterDetails:
        """The launcher's latest reply. Raises: NotStarted if the nodes are not running."""
        self.require_running()
        assert self._details is not None
        return self._details

    @property
    def running_nodes(self) -> list[NodeHandle]:
        """The nodes that are neither killed nor paused."""
        return [node for node in self.nodes if node.pid and not self.is_paused(node)]

    def is_paused(self, node: NodeHandle) -> bool:
        """Return whether `node` is suspended with SIGSTOP."""
        return node.number in self.paused

    def attach(self, launcher: LauncherClient) -> None:
        """Take control of `launcher`, which `close` ends."""
        self._launcher = launcher

    def close(self) -> None:
        """Stop all nodes and wait for the launcher to exit. The launcher removes their files."""
        launcher, self._launcher = self._launcher, None
        if launcher is not None:
            launcher.close()

    def require_running(self) -> LauncherClient:
        """Return the launcher. Raises: NotStarted before `attach` and after `close`."""
        if (launcher := self._launcher) is None:
            raise NotStarted("The cluster or server is not running. Use it in a `with` statement, or call start().")
        return launcher

    def order(self, action: LauncherAction, node: NodeHandle | None = None, **fields: Any) -> ClusterDetails:
        """Have the launcher apply `action` to `node`, with the further `fields` of a `LauncherCommand`. Update `nodes`."""
        with self._lock:
            if node is not None:  # The handle may have an earlier port.
                current = next((each for each in self.nodes if each.number == node.number), node)
                fields["node"] = str(HostPort(*current.address))
            return self._update(self.require_running().execute(LauncherCommand(action, **fields), ClusterDetails))

    def refresh_nodes(self) -> None:
        """Update `nodes`, so that a node that has exited by itself counts as killed."""
        self.order("status")

    def _update(self, reply: ClusterDetails) -> ClusterDetails:
        """Store the launcher's `reply` and its nodes, and return it. Drop what was known about processes that have ended."""
        pids = {node.pid for node in reply.nodes}
        for node in self.nodes:
            if node.pid and node.pid not in pids:
                self.paused -= {node.number}
                self.faults.forget_requests(node.id)
                self.faults.end_lag(node.id)  # It would keep the restarted node from syncing.
        self._details = reply
        self.nodes = reply.nodes
        return reply

    def kill(self, node: NodeHandle) -> str:
        """Kill `node` with SIGKILL."""
        self.order("kill", node)
        return f"kill -9 {node.pid}"

    def pause(self, node: NodeHandle) -> str:
        """Suspend `node` with SIGSTOP."""
        with self._lock:
            self.order("stop", node)
            self.paused |= {node.number}
        return f"kill -STOP {node.pid}"

    def resume(self, node: NodeHandle) -> str:
        """Let the paused `node` continue. `faults.track_requests` then yields the changes that it has missed."""
        with self._lock:
            self.order("continue", node)
            self.paused -= {node.number}
        return f"kill -CONT {node.pid}"

    def restart(self, node: NodeHandle, options: Sequence[str] = ()) -> str:
        """Start the dead `node` with the further arguments `options`. `faults.track_requests` then yields all its faults."""
        return f"{self.order('start', node, options=options).command} &"

    def observe_processes(self) -> None:
        """Notice the nodes that have exited, and those that another program has suspended or resumed."""
        with self._lock:
            self.refresh_nodes()
            self.paused = frozenset(node.number for node in self.nodes if node.pid and _is_suspended(node.pid))

    def forget_faults(self) -> None:
        """Drop the records of all faults, because each node has been healed or replaced by a new process."""
        self.paused = frozenset()
        self.faults.heal()
        for node in self.nodes:
            self.faults.forget_requests(node.id)


def _is_suspended(pid: int) -> bool:
    """Return whether a signal has stopped the process `pid`, or is about to."""
    if os.name != "posix":
        return False
    try:
        if not os.path.isdir("/proc/self"):
            return (
                subprocess.run(["ps", "-o", "state=", "-p", str(pid)], capture_output=True, check=False).stdout[:1] == b"T"
            )
        status = Path(f"/proc/{pid}/status").read_bytes()
    except OSError:
        return False
    pending = re.search(rb"ShdPnd:\t(\w+)", status)
    is_stopping = pending is not None and bool(int(pending[1], 16) & 1 << signal.SIGSTOP - 1)
    return is_stopping or b"State:\tT" in status
