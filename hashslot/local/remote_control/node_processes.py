"""Kills, pauses, resumes and restarts local nodes, for `fault_table.py`. Performs I/O: the launcher, and /proc or ps."""

import os
import re
import signal
import subprocess
import threading
from collections.abc import Sequence
from pathlib import Path

from hashslot.local.remote_control.faults import InjectedFaults
from hashslot.local.remote_control.launcher_process import LauncherChannel
from hashslot.local.remote_control.messages import LauncherCommand, LauncherReply, NodeHandle, NotStarted


class NodeProcesses:
    """The processes of a launcher. The methods block, and threads may share the object.

    Each operation on a node returns the equivalent shell command, and raises NotStarted if the launcher reports an error or
    has exited.

    Attributes:
        nodes: All nodes, oldest first, including those that are not running.
        paused: The numbers of the nodes that are suspended with SIGSTOP.
        faults: The faults that the nodes apply themselves. The caller sends them the requests.
        last_reply: The launcher's latest description of the nodes. Set by `start`.
    """

    last_reply: LauncherReply

    def __init__(self) -> None:
        """Create the object without a launcher; `attach` supplies it."""
        self._launcher: LauncherChannel | None = None
        self._lock = threading.RLock()
        """Keeps the attributes in the order of the launcher's replies."""
        self.nodes: list[NodeHandle] = []
        self.paused: frozenset[int] = frozenset()
        self.faults = InjectedFaults()

    @property
    def is_attached(self) -> bool:
        """Whether `attach` has been called, and `close` has not been called since."""
        return self._launcher is not None

    def attach(self, launcher: LauncherChannel) -> None:
        """Take control of `launcher`, which `close` ends."""
        self._launcher = launcher

    def start(self) -> LauncherReply:
        """Wait until the nodes of the launcher are usable, and return its description of them."""
        return self._update(self._require_launcher().start())

    def close(self) -> None:
        """Stop all nodes and wait for the launcher to exit. The launcher removes their files."""
        launcher, self._launcher = self._launcher, None
        if launcher is not None:
            launcher.close()

    def execute(self, command: LauncherCommand) -> LauncherReply:
        """Have the launcher execute `command`, update `nodes`, and return its reply."""
        with self._lock:
            return self._update(self._require_launcher().execute(command))

    def _require_launcher(self) -> LauncherChannel:
        """Return the launcher. Raises: NotStarted after `close`."""
        if (launcher := self._launcher) is None:
            raise NotStarted("The nodes have been stopped.")
        return launcher

    def _update(self, reply: LauncherReply) -> LauncherReply:
        """Store the launcher's `reply` and its nodes, and return it. Drop what was known about processes that have ended."""
        pids = {node.pid for node in reply.nodes}
        for node in self.nodes:
            if node.pid and node.pid not in pids:
                self.paused -= {node.number}
                self.faults.forget_requests(node.id)
                self.faults.end_lag(node.id)  # It would keep the restarted node from syncing.
        self.last_reply = reply
        self.nodes = reply.nodes
        return reply

    def kill(self, node: NodeHandle) -> str:
        """Kill `node` with SIGKILL."""
        self.execute(LauncherCommand("kill", node.number))
        return f"kill -9 {node.pid}"

    def pause(self, node: NodeHandle) -> str:
        """Suspend `node` with SIGSTOP."""
        with self._lock:
            self.execute(LauncherCommand("stop", node.number))
            self.paused |= {node.number}
        return f"kill -STOP {node.pid}"

    def resume(self, node: NodeHandle) -> str:
        """Let the paused `node` continue. `faults.track_requests` then yields the changes that it has missed."""
        with self._lock:
            self.execute(LauncherCommand("continue", node.number))
            self.paused -= {node.number}
        return f"kill -CONT {node.pid}"

    def restart(self, node: NodeHandle, options: Sequence[str] = ()) -> str:
        """Start the dead `node` with the further arguments `options`. `faults.track_requests` then yields all its faults."""
        return f"{self.execute(LauncherCommand('start', node.number, options)).command} &"

    def observe(self) -> None:
        """Notice the nodes that have exited, and those that another program has suspended or resumed."""
        with self._lock:
            self.execute(LauncherCommand("status"))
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
