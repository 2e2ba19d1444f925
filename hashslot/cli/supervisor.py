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

END_TIMEOUT_S = 60.0
_LOOK_S = 0.05
_LEFT = "HASHSLOT_WATCHES"
"""The variable that tells the small program what it is to watch."""
_NAME = "/proc/self/comm"
"""Where Linux has the name by which `pkill` finds this process."""
_GO_ON = getattr(signal, "SIGCONT", None)
_STOPPING = [getattr(signal, name) for name in ("SIGINT", "SIGTERM", "SIGHUP") if hasattr(signal, name)]


class Running:
    """A node's process, as the one that has started it sees it. name: for people. log: the path of its log."""

    def __init__(self, name: str, log: str, pid: int = 0, command: str = "") -> None:
        self.name = name
        self.log = log
        self.pid = pid
        """0 while it does not run."""
        self.command = command
        """What starts it by hand."""

    def signal(self, number: int) -> None:
        """Send the process a signal, if there still is one."""
        with suppress(ProcessLookupError):
            os.kill(self.pid, number)

    def exit_code(self) -> int | None:
        """The exit status of the process, negative for the signal that killed it; None while it runs."""
        try:
            pid, status = os.waitpid(self.pid, os.WNOHANG)
        except ChildProcessError:
            return 0
        return os.waitstatus_to_exitcode(status) if pid else None

    def look(self) -> str:
        """What there is to tell if the process has ended since the last look; "" otherwise."""
        status = self.exit_code() if self.pid else None
        if status is None:
            return ""
        shown = f"killed by {signal.Signals(-status).name}" if status < 0 else f"exit status {status}"
        told = f"node {self.name} (pid {self.pid}) ended: {shown}. {self._last_log_line()}".strip()
        self.pid = 0
        return told

    def _last_log_line(self) -> str:
        """What the node has said last, in a sentence; "" for nothing."""
        try:
            with open(self.log, encoding="utf-8", errors="replace") as file:
                lines = file.read().splitlines()
        except OSError:
            return ""
        return f"Its log ends: {lines[-1]}" if lines else ""


class Watcher:
    """Watches nodes until none is left or somebody asks to stop, and then ends them."""

    def __init__(self, nodes: tuple[Running, ...] = (), folder: str = "", parent: int = 0) -> None:
        """folder: what goes with the cluster. parent: the process with which it ends."""
        self._nodes = nodes
        self._folder = folder
        self._parent = parent
        self.stop_asked = False

    @property
    def nodes(self) -> tuple[Running, ...]:
        """What it watches."""
        return self._nodes

    def ask_to_stop(self, number: int = 0, frame: object = None) -> None:
        """For signal handlers. A mark that is looked at, not an exception: one raised in a callback can get lost."""
        self.stop_asked = True

    @property
    def stops(self) -> bool:
        """Whether it is to end: somebody has asked for it, or is no more."""
        if self._parent and os.getppid() != self._parent:
            self.stop_asked = True
        return self.stop_asked

    def watch(self) -> None:
        """Tell what happens to the nodes, and end with them."""
        while self.any_alive() and not self.stops:
            for line in self.watch_once():
                _tell(line)
            time.sleep(_LOOK_S)
        if not self.stop_asked:
            _tell("No node is left.")
        self.end()
        _tell("\nAll nodes have ended.")

    def any_alive(self) -> bool:
        """Whether there is anything to watch."""
        return any(node.pid for node in self.nodes)

    def watch_once(self) -> list[str]:
        """One look at the nodes: lines to tell about those that have ended."""
        told = []
        for node in self.nodes:
            if line := node.look():
                told += [line, f"With --restart it would be started again. By hand: {node.command}"]
        return told

    def end(self) -> None:
        """End all nodes, and remove what goes with them."""
        self.stop_asked = True
        self.end_nodes()
        if self._folder:
            import shutil

            shutil.rmtree(self._folder, ignore_errors=True)

    def end_nodes(self) -> None:
        """End all nodes in order, those that do not follow by force."""
        running = [node for node in self.nodes if node.pid]
        for node in running:
            node.signal(signal.SIGTERM)
            if _GO_ON is not None:
                node.signal(_GO_ON)  # One that was paused does not hear it before.
        deadline = time.monotonic() + END_TIMEOUT_S
        while running:
            for node in running:
                if node.exit_code() is not None:
                    node.pid = 0
            running = [node for node in running if node.pid]
            if running and time.monotonic() > deadline:
                for node in running:
                    node.signal(getattr(signal, "SIGKILL", signal.SIGTERM))
                deadline = time.monotonic() + END_TIMEOUT_S
            time.sleep(0.01)

    def hand_over(self, floors: str, files: list[int]) -> None:
        """Let the small program go on from here. It keeps these files open. Returns when that can not be."""
        left = (self._folder, self._parent, _own_name(), [(one.name, one.log, one.pid, one.command) for one in self.nodes])
        environment = {**os.environ, "PYTHONPATH": floors, _LEFT: marshal.dumps(left).hex()}
        command = [sys.executable, "-SPc", "from hashslot.cli.supervisor import main; main()", *sys.argv]
        for file in files:
            os.set_inheritable(file, True)
        sys.stdout.flush()
        signal.pthread_sigmask(signal.SIG_BLOCK, _STOPPING)  # The small program hears of what comes meanwhile.
        with suppress(OSError):
            if not self.stops:
                os.execve(command[0], command, environment)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _STOPPING)


def _own_name() -> str:
    """By which `pkill` finds this process, on Linux."""
    try:
        with open(_NAME) as file:
            return file.read()
    except OSError:
        return ""


def _tell(line: str) -> None:
    """Print a line, if anybody still reads them."""
    try:
        print(line, flush=True)
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def main() -> None:
    """The small program."""
    folder, parent, name, nodes = marshal.loads(bytes.fromhex(os.environ[_LEFT]))
    watcher = Watcher(tuple(Running(*node) for node in nodes), folder, parent)
    for number in _STOPPING:
        signal.signal(number, watcher.ask_to_stop)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _STOPPING)
    if name:
        with open(_NAME, "w") as file:
            file.write(name)
    watcher.watch()
