"""What `hashslot up` does once its cluster is usable: it tells when a node ends, and ends them all at last. I/O.

Where it can, the launcher leaves that to a small program that takes its place in the same process (`hand_over`). It has
imported all that the nodes run, and would keep the former state of each page of memory that they have changed since. So this
module imports next to nothing.
"""

from __future__ import annotations

import marshal
import os
import signal
import sys
import time
from contextlib import suppress

STOP_TIMEOUT_S = 60.0
_POLL_INTERVAL_S = 0.05
_STATE_VARIABLE = "HASHSLOT_WATCHES"
"""The variable that tells the small program what it is to watch."""
_PROCESS_NAME_FILE = "/proc/self/comm"
"""Where Linux has the name by which `pkill` finds this process."""
_SIGCONT = getattr(signal, "SIGCONT", None)
_STOP_SIGNALS = [getattr(signal, name) for name in ("SIGINT", "SIGTERM", "SIGHUP") if hasattr(signal, name)]


class SupervisedProcess:
    """A node's process, as the one that has started it sees it. name: for people. log: the path of its log."""

    def __init__(self, name: str, log: str, pid: int = 0, command: str = "") -> None:
        self.name = name
        self.log_path = log
        self.pid = pid
        """0 while it does not run."""
        self.command = command
        """What starts it by hand."""

    def send_signal(self, number: int) -> None:
        """Send the process a signal, if there still is one."""
        with suppress(ProcessLookupError):
            os.kill(self.pid, number)

    def poll(self) -> int | None:
        """The exit status of the process, negative for the signal that killed it; None while it runs."""
        try:
            pid, status = os.waitpid(self.pid, os.WNOHANG)
        except ChildProcessError:
            return 0
        return os.waitstatus_to_exitcode(status) if pid else None

    def check_exited(self) -> str:
        """What there is to tell if the process has ended since the last look; "" otherwise."""
        status = self.poll() if self.pid else None
        if status is None:
            return ""
        shown = f"killed by {signal.Signals(-status).name}" if status < 0 else f"exit status {status}"
        told = f"node {self.name} (pid {self.pid}) ended: {shown}. {self._describe_last_log_line()}".strip()
        self.pid = 0
        return told

    def _describe_last_log_line(self) -> str:
        """What the node has said last, in a sentence; "" for nothing."""
        try:
            with open(self.log_path, encoding="utf-8", errors="replace") as file:
                lines = file.read().splitlines()
        except OSError:
            return ""
        return f"Its log ends: {lines[-1]}" if lines else ""


class NodeSupervisor:
    """Watches nodes until none is left or somebody asks to stop, and then ends them."""

    def __init__(self, nodes: tuple[SupervisedProcess, ...] = (), folder: str = "", parent: int = 0) -> None:
        """folder: what goes with the cluster. parent: the process with which it ends."""
        self._nodes = nodes
        self._temporary_directory = folder
        self._parent_pid = parent
        self.stop_requested = False

    @property
    def nodes(self) -> tuple[SupervisedProcess, ...]:
        """What it watches."""
        return self._nodes

    def request_stop(self, number: int = 0, frame: object = None) -> None:
        """For signal handlers. A mark that is looked at, not an exception: one raised in a callback can get lost."""
        self.stop_requested = True

    @property
    def should_stop(self) -> bool:
        """Whether it is to end: somebody has asked for it, or is no more."""
        if self._parent_pid and os.getppid() != self._parent_pid:
            self.stop_requested = True
        return self.stop_requested

    def supervise(self) -> None:
        """Tell what happens to the nodes, and end with them."""
        while self.has_live_nodes() and not self.should_stop:
            for line in self.poll_nodes():
                _print_line(line)
            time.sleep(_POLL_INTERVAL_S)
        if not self.stop_requested:
            _print_line("No node is left.")
        self.shut_down()
        _print_line("\nAll nodes have ended.")

    def has_live_nodes(self) -> bool:
        """Whether there is anything to watch."""
        return any(node.pid for node in self.nodes)

    def poll_nodes(self) -> list[str]:
        """One look at the nodes: lines to tell about those that have ended."""
        told = []
        for node in self.nodes:
            if line := node.check_exited():
                told += [line, f"With --restart it would be started again. By hand: {node.command}"]
        return told

    def shut_down(self) -> None:
        """End all nodes, and remove what goes with them."""
        self.stop_requested = True
        self.stop_nodes()
        if self._temporary_directory:
            import shutil

            shutil.rmtree(self._temporary_directory, ignore_errors=True)

    def stop_nodes(self) -> None:
        """End all nodes in order, those that do not follow by force."""
        running = [node for node in self.nodes if node.pid]
        for node in running:
            node.send_signal(signal.SIGTERM)
            if _SIGCONT is not None:
                node.send_signal(_SIGCONT)  # One that was paused does not hear it before.
        deadline = time.monotonic() + STOP_TIMEOUT_S
        while running:
            for node in running:
                if node.poll() is not None:
                    node.pid = 0
            running = [node for node in running if node.pid]
            if running and time.monotonic() > deadline:
                for node in running:
                    node.send_signal(getattr(signal, "SIGKILL", signal.SIGTERM))
                deadline = time.monotonic() + STOP_TIMEOUT_S
            time.sleep(0.01)

    def exec_minimal_supervisor(self, floors: str, files: list[int]) -> None:
        """Let the small program go on from here. It keeps these files open. Returns when that can not be."""
        left = (
            self._temporary_directory,
            self._parent_pid,
            _read_process_name(),
            [(one.name, one.log_path, one.pid, one.command) for one in self.nodes],
        )
        environment = {**os.environ, "PYTHONPATH": floors, _STATE_VARIABLE: marshal.dumps(left).hex()}
        command = [sys.executable, "-SPc", "from hashslot.cli.supervisor import main; main()", *sys.argv]
        for file in files:
            os.set_inheritable(file, True)
        sys.stdout.flush()
        signal.pthread_sigmask(signal.SIG_BLOCK, _STOP_SIGNALS)  # The small program hears of what comes meanwhile.
        with suppress(OSError):
            if not self.should_stop:
                os.execve(command[0], command, environment)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _STOP_SIGNALS)


def _read_process_name() -> str:
    """By which `pkill` finds this process, on Linux."""
    try:
        with open(_PROCESS_NAME_FILE) as file:
            return file.read()
    except OSError:
        return ""


def _print_line(line: str) -> None:
    """Print a line, if anybody still reads them."""
    try:
        print(line, flush=True)
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def main() -> None:
    """The small program."""
    folder, parent, name, nodes = marshal.loads(bytes.fromhex(os.environ[_STATE_VARIABLE]))
    watcher = NodeSupervisor(tuple(SupervisedProcess(*node) for node in nodes), folder, parent)
    for number in _STOP_SIGNALS:
        signal.signal(number, watcher.request_stop)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _STOP_SIGNALS)
    if name:
        with open(_PROCESS_NAME_FILE, "w") as file:
            file.write(name)
    watcher.supervise()
