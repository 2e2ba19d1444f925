"""Supervises the nodes of `hashslot up`: reports exits and stops all nodes at the end. Performs I/O: signals, files.

Where possible, the launcher execs a minimal interpreter that runs only this module (`exec_minimal_supervisor`). The
launcher has imported all the node code, and would otherwise keep its own copy of every memory page that the forked
nodes have since modified. This module must therefore import almost nothing.
"""

from __future__ import annotations

import marshal
import os
import signal
import sys
import time
from contextlib import suppress

STOP_TIMEOUT_S = 60.0
CAN_WATCH_PARENT = sys.platform != "win32"
"""On Windows, a process keeps its parent's ID after the parent has exited."""
MINIMAL_PYTHON_ARGS = ("-S", "-c", "from hashslot.local.supervisor import main; main()")
_POLL_INTERVAL_S = 0.05
_STATE_VARIABLE = "HASHSLOT_WATCHES"
"""The environment variable that passes the supervisor's state across the exec."""
_PROCESS_NAME_FILE = "/proc/self/comm"
"""The Linux file with the process name that `ps` and `pkill` use."""
_STOP_SIGNALS = [getattr(signal, name) for name in ("SIGINT", "SIGTERM", "SIGHUP") if hasattr(signal, name)]


class SupervisedProcess:
    """A node's process as its parent sees it. `name` identifies the node in messages."""

    def __init__(self, name: str, log_path: str, pid: int = 0, command: str = "") -> None:
        """Track the process `pid` (0 if not running) of the node that is called `name` in messages.

        If the process exits, the user is shown the last line of the log at `log_path`, and the shell `command` that
        starts the node again.
        """
        self.name = name
        self.log_path = log_path
        self.pid = pid
        """0 while the process is not running."""
        self.command = command
        """The shell command that starts this node manually."""

    def send_signal(self, number: int) -> None:
        """Send the signal `number` to the process. Does nothing if the process no longer exists."""
        with suppress(ProcessLookupError):
            os.kill(self.pid, number)

    def terminate(self) -> None:
        """Ask the node to shut down gracefully."""
        self.send_signal(signal.SIGTERM)
        if hasattr(signal, "SIGCONT"):
            self.send_signal(signal.SIGCONT)  # A suspended process handles SIGTERM only after SIGCONT.

    def kill(self) -> None:
        """End the process at once."""
        self.send_signal(signal.SIGKILL)

    def poll(self) -> int | None:
        """Return the exit status (the negated signal number if it was killed), or None while the process is running."""
        try:
            pid, status = os.waitpid(self.pid, os.WNOHANG)
        except ChildProcessError:
            return 0
        return os.waitstatus_to_exitcode(status) if pid else None

    def check_exited(self) -> str:
        """Return a message with the cause of the node's exit if its process has ended since the last call, or else "".

        An exit also resets `pid` to 0.
        """
        status = self.poll() if self.pid else None
        if status is None:
            return ""
        cause = f"killed by {signal.Signals(-status).name}" if status < 0 else f"exit status {status}"
        message = f"node {self.name} (pid {self.pid}) ended: {cause}. {self._describe_last_log_line()}".strip()
        self.pid = 0
        return message

    def _describe_last_log_line(self) -> str:
        """Return a sentence that quotes the last line of the node's log, or "" if the log is empty or unreadable."""
        try:
            with open(self.log_path, encoding="utf-8", errors="replace") as file:
                lines = file.read().splitlines()
        except OSError:
            return ""
        return f"Last log line: {lines[-1]}" if lines else ""


class NodeSupervisor:
    """Supervises node processes until all have exited or a stop is requested, then stops the remaining ones."""

    def __init__(
        self, nodes: tuple[SupervisedProcess, ...] = (), temporary_directory: str = "", parent_pid: int = 0
    ) -> None:
        """Set up the supervision of the node processes in `nodes`; `supervise` runs it.

        `temporary_directory` is deleted on shutdown. If `parent_pid` is not 0, the cluster stops when that process
        exits.
        """
        self._nodes = nodes
        self._temporary_directory = temporary_directory
        self._parent_pid = parent_pid
        self.stop_requested = False

    @property
    def nodes(self) -> tuple[SupervisedProcess, ...]:
        """The supervised processes."""
        return self._nodes

    def install_signal_handlers(self) -> None:
        """Stop the cluster on SIGINT, SIGTERM and SIGHUP. SIGHUP stays ignored if it already is, as under `nohup`."""
        for number in _STOP_SIGNALS:
            if number.name != "SIGHUP" or signal.getsignal(number) != signal.SIG_IGN:
                signal.signal(number, self.request_stop)

    def request_stop(self, number: int = 0, frame: object = None) -> None:
        """Set `stop_requested`, so that the supervising loop stops all nodes. Serves as a signal handler.

        It only sets a flag, because an exception raised inside a callback could be lost. The arguments are ignored.
        """
        self.stop_requested = True

    @property
    def should_stop(self) -> bool:
        """Whether a stop has been requested or the parent process has exited."""
        if self._parent_pid and os.getppid() != self._parent_pid:
            self.stop_requested = True
        return self.stop_requested

    def supervise(self) -> None:
        """Block and print each node's exit until none is left or a stop is requested, then stop all that remain."""
        while self.has_live_nodes() and not self.should_stop:
            for line in self.poll_nodes():
                _print_line(line)
            self.wait(_POLL_INTERVAL_S)
        if not self.stop_requested:
            _print_line("No nodes are running.")
        self.shut_down()
        _print_line("\nAll nodes have stopped.")

    def wait(self, timeout_s: float) -> None:
        """Pass the time between two checks of the nodes."""
        time.sleep(timeout_s)

    def has_live_nodes(self) -> bool:
        """Return whether any node is still running."""
        return any(node.pid for node in self.nodes)

    def poll_nodes(self) -> list[str]:
        """Check the nodes once, and return messages about those that have exited."""
        messages = []
        for node in self.nodes:
            if line := node.check_exited():
                messages += [
                    line,
                    f"Use --restart to restart nodes automatically. To start this one manually: {node.command}",
                ]
        return messages

    def shut_down(self) -> None:
        """Stop all nodes and delete the temporary directory, if there is one."""
        self.stop_requested = True
        self.stop_nodes()
        if self._temporary_directory:
            import shutil

            shutil.rmtree(self._temporary_directory, ignore_errors=True)

    def stop_nodes(self) -> None:
        """Ask all nodes to shut down and wait for them to exit. Kill those that still run after `STOP_TIMEOUT_S`."""
        running = [node for node in self.nodes if node.pid]
        for node in running:
            node.terminate()
        deadline = time.monotonic() + STOP_TIMEOUT_S
        while running:
            for node in running:
                if node.poll() is not None:
                    node.pid = 0
            running = [node for node in running if node.pid]
            if running and time.monotonic() > deadline:
                for node in running:
                    node.kill()
                deadline = time.monotonic() + STOP_TIMEOUT_S
            time.sleep(0.01)

    def exec_minimal_supervisor(self, command: list[str], environment: dict[str, str], files: list[int]) -> None:
        """Replace this process with a minimal interpreter that continues supervising the nodes.

        `command` and `environment` run Python with `MINIMAL_PYTHON_ARGS`, and the descriptors in `files` stay open. Returns
        only if the exec fails or a stop has already been requested.
        """
        state = (
            self._temporary_directory,
            self._parent_pid,
            _read_process_name(),
            [(node.name, node.log_path, node.pid, node.command) for node in self.nodes],
        )
        environment = {**environment, _STATE_VARIABLE: marshal.dumps(state).hex()}
        for file in files:
            os.set_inheritable(file, True)
        sys.stdout.flush()
        # Signals stay pending until `main` has installed its handlers.
        signal.pthread_sigmask(signal.SIG_BLOCK, _STOP_SIGNALS)
        with suppress(OSError):
            if not self.should_stop:
                os.execve(command[0], command, environment)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _STOP_SIGNALS)


def _read_process_name() -> str:
    """Return this process's name on Linux, or "" elsewhere. It is restored after the exec so that `pkill` still matches."""
    try:
        with open(_PROCESS_NAME_FILE) as file:
            return file.read()
    except OSError:
        return ""


def _print_line(line: str) -> None:
    """Print `line`. If stdout is a closed pipe or terminal, discard this and all further output."""
    try:
        print(line, flush=True)
    except OSError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def main() -> None:
    """Supervise the running nodes of `hashslot up` until they stop, after the launcher has exec'd this module.

    The nodes' PIDs and names come from an environment variable that `exec_minimal_supervisor` has set.
    """
    directory, parent, name, nodes = marshal.loads(bytes.fromhex(os.environ[_STATE_VARIABLE]))
    supervisor = NodeSupervisor(tuple(SupervisedProcess(*node) for node in nodes), directory, parent)
    supervisor.install_signal_handlers()
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _STOP_SIGNALS)
    if name:
        with open(_PROCESS_NAME_FILE, "w") as file:
            file.write(name)
    supervisor.supervise()
