"""Supervises local nodes: serves requests, reports exits and stops all nodes at the end. Performs I/O: signals, files.

Where possible, the launcher execs a minimal interpreter that runs only this module (`exec_minimal_supervisor`). The
launcher has imported all the node code, and would otherwise keep its own copy of every memory page that the forked
nodes have since modified. This module must therefore import almost nothing.
"""

import marshal
import os
import signal
import sys
import time
from contextlib import suppress

from hashslot.local.channels import PipeChannel, SocketChannel
from hashslot.local.errors import LaunchError, ProcessRefused, describe_refused_process
from hashslot.node.text.terminal import escape_text, format_command

TYPE_CHECKING = False  # Importing `typing` would cost memory.
if TYPE_CHECKING:
    import subprocess
    from collections.abc import Callable, Sequence
    from typing import IO, Any

    Message = dict[str, Any]
    """A request or a reply of `remote_control/messages.py`, as JSON data."""

NodeProgram = tuple[list[str], dict[str, str]]
"""The command line of a node in a new interpreter, and the environment variables to add."""

STOPPED_LINE = "All nodes have stopped."
"""The launcher's last line of output, unless a node that keeps data has not shut down cleanly."""
STOP_TIMEOUT_S = 60.0
CAN_WATCH_PARENT = sys.platform != "win32"
"""On Windows, a process keeps its parent's ID after the parent has exited."""
MINIMAL_PYTHON_ARGS = ("-S", "-c", "from hashslot.local.supervisor import main; main()")
_LAST_SHUTDOWN_LINE = "ready to exit, bye bye..."
_ERROR_SHUTDOWN_LINE = "Shutting down after an error..."
"""What a node logs after a fatal error."""
_POLL_INTERVAL_S = 0.05
_UNKNOWN_STATUS = 256
"""Stands for the exit status of a process that is not a child of this one."""
_STATE_VARIABLE = "HASHSLOT_WATCHES"
"""The environment variable that passes the supervisor's state across the exec."""
_PROCESS_NAME_FILE = "/proc/self/comm"
"""The Linux file with the process name that `ps` and `pkill` use."""
_STOP_SIGNALS = [getattr(signal, name) for name in ("SIGINT", "SIGTERM", "SIGHUP") if hasattr(signal, name)]


class SupervisedProcess:
    """A node's process as its parent sees it. `name` identifies the node in messages."""

    def __init__(
        self, name: str, log_path: str, pid: int = 0, command: str = "", program: NodeProgram | None = None
    ) -> None:
        """Track the process `pid` (0 if not running) of the node that is called `name` in messages.

        If the process exits, the user is shown the last line of the log at `log_path`, and the shell `command` that
        starts the node again.
        """
        self.name = name
        self.log_path = log_path
        self.pid = pid
        """0 while the process is not running."""
        self.command = command
        """The shell command that starts this node manually, if its cluster is temporary."""
        self.has_crashed = False
        """Whether its last exit was a failure."""
        self.program = program
        """How this node is started again in a new interpreter. None if it is forked, or cannot be started again."""
        self.is_restarting = False
        """Whether it is about to shut down, and must then be started again."""
        self.is_awaited = False
        """Whether an order has started it, and it has not been reported ready. Its files must not be deleted meanwhile."""
        self.process: subprocess.Popen[bytes] | None = None
        """Set only if the node is a new interpreter and not a fork."""

    def spawn(self, program: NodeProgram, output: IO[bytes] | None = None) -> None:
        """Start the node as a new program, whose standard input closes when this process ends. It prints to `output`."""
        import subprocess

        command, variables = program
        # Like a fork, the node inherits the lock of a background cluster, which must last until the last process exits.
        self.process = subprocess.Popen(
            command,
            env=os.environ | variables,
            stdin=subprocess.PIPE,
            stdout=output or subprocess.DEVNULL,
            stderr=output,
            close_fds=os.name != "posix",
        )
        self.pid = self.process.pid

    def send_signal(self, number: int) -> None:
        """Send the signal `number` to the process. Does nothing if the process no longer exists."""
        if self.pid:  # PID 0 would signal this whole process group.
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def terminate(self) -> None:
        """Ask the node to shut down gracefully. On Windows every signal kills, so its standard input is closed instead."""
        if sys.platform == "win32" and self.process is not None and self.process.stdin is not None:
            self.process.stdin.close()
            return
        self.send_signal(signal.SIGTERM)
        if hasattr(signal, "SIGCONT"):
            self.send_signal(signal.SIGCONT)  # A suspended process handles SIGTERM only after SIGCONT.

    def kill(self) -> None:
        """End the process at once. Does nothing if it has already exited."""
        if self.process is None:
            self.send_signal(signal.SIGKILL)
        else:
            self.process.kill()

    def kill_and_wait(self) -> None:
        """Kill the process if it is running, and wait for it to exit."""
        if self.pid:
            self.kill()
            while self.poll() is None:
                time.sleep(0.001)
            self.pid = 0

    def poll(self) -> int | None:
        """Return the exit status (the negated signal number if it was killed), or None while the process is running."""
        if self.process is not None:
            return self.process.poll()
        try:
            pid, status = os.waitpid(self.pid, os.WNOHANG)
        except ChildProcessError:
            return None if is_process_running(self.pid) else _UNKNOWN_STATUS
        return os.waitstatus_to_exitcode(status) if pid else None

    def check_exited(self) -> str:
        """Return a message with the cause of the node's exit if its process has ended since the last call, or else "".

        An exit also resets `pid` to 0.
        """
        status = self.poll() if self.pid else None
        return "" if status is None else self.record_exit(status)

    def record_exit(self, status: int) -> str:
        """Reset `pid` to 0, and return a message about the exit with `status`."""
        cause = f": killed by {signal.Signals(-status).name}" if status < 0 else f": exit status {status}"
        ending = "ended" if status == _UNKNOWN_STATUS else f"ended{cause}"
        message = f"node {self.name} (pid {self.pid}) {ending}. {self._describe_last_log_line()}".strip()
        self.pid, self.has_crashed = 0, status not in (0, _UNKNOWN_STATUS)
        return message

    def _describe_last_log_line(self) -> str:
        """Return a sentence that quotes the node's fatal error or its last log line. "" if there is no readable log."""
        try:
            with open(self.log_path, encoding="utf-8", errors="replace") as file:
                lines = file.read().splitlines()
        except OSError:
            return ""
        own_lines = [line for line in lines if line.startswith(f"{self.pid}:")]
        for index, line in enumerate(own_lines):
            if index and line.endswith(_ERROR_SHUTDOWN_LINE):
                return f"Its log says: {own_lines[index - 1]}"
        if lines and not own_lines and lines[-1].endswith(_LAST_SHUTDOWN_LINE):  # That is its predecessor's.
            return f"It has written nothing to {self.log_path}. Check that it can open its logfile."
        return f"Last log line: {lines[-1]}" if lines else ""


class NodeSupervisor:
    """Supervises node processes until all have exited or a stop is requested, then stops the remaining ones."""

    def __init__(self, nodes: tuple[SupervisedProcess, ...], directory: str, is_persistent: bool, parent_pid: int) -> None:
        """Set up the supervision of the node processes in `nodes`; `supervise` runs it.

        The cluster's `directory` is deleted on shutdown unless it `is_persistent`. If `parent_pid` is not 0, the cluster
        stops when that process exits.
        """
        self._nodes = nodes
        self._directory, self._is_persistent = directory, is_persistent
        self.keeps_directory = is_persistent
        self._unclean_exits: list[str] = []
        self._parent_pid = parent_pid
        self.stop_requested = False
        self.channel: PipeChannel | SocketChannel | None = None
        """Where requests arrive."""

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
        """Block and print each node's exit until none is left or a stop is requested, then stop all that remain.

        Exits with status 1 if a node of a persistent cluster does not shut down cleanly, or if no node is left
        after a crash.
        """
        self.serve(self.execute_aloud)
        has_collapsed = not self.stop_requested and any(node.has_crashed for node in self.nodes)
        if not self.stop_requested:
            _print_line("No nodes are running.")
        self.shut_down()
        if self._is_persistent and self._unclean_exits:
            _print_line("\n".join(["", *self._unclean_exits, "Not all nodes have shut down cleanly."]))
            sys.exit(1)
        _print_line(f"\n{STOPPED_LINE}")
        if has_collapsed:
            sys.exit(1)

    def serve(self, execute: Callable[[Message], Message]) -> None:
        """Have `execute` carry out the requests, and print the nodes' exits, until none is left or a stop is requested."""
        while self.has_live_nodes() and not self.should_stop:
            self._check_nodes()
            self.wait(_POLL_INTERVAL_S, execute)

    def _check_nodes(self) -> None:
        """Notice the nodes that have exited, restart those that should be, and print both."""
        for line in (*self._continue_restarts(), *self.poll_nodes()):
            _print_line(line)

    def wait(self, timeout_s: float, execute: Callable[[Message], Message]) -> None:
        """Wait between two checks of the nodes: for `timeout_s`, or until `execute` has carried out a request."""
        if self.channel is None:
            time.sleep(timeout_s)
        elif not self.channel.serve(timeout_s, lambda line: answer_request(execute, line)):
            self.request_stop()

    def execute_aloud(self, request: Message) -> Message:
        """Carry out `request`, print what that has changed, and return the reply."""
        self._check_nodes()  # The client may know of an exit since the last check.
        if notice := self.execute(request):
            _print_line(notice)
        return self.describe_processes()

    def describe_processes(self) -> Message:
        """Return the fields of a `LauncherReply`."""
        return {"pid": os.getpid(), "pids": {node.name: node.pid for node in self.nodes}}

    def execute(self, request: Message) -> str:
        """Carry out `request`, which `LauncherCommand` describes. Return a message for the user, or "".

        Raises: LaunchError if the request is unknown or fails.
        """
        action, name = request["do"], request.get("node", "")
        if action == "status":
            return ""
        if action in ("ready", "remove") and all(node.name != name for node in self.nodes):
            return ""  # It has never started, or an interrupted command has removed it.
        node = self._store_program(request) if "program" in request else self.find_node(name)
        match action:
            case "start" | "restart":
                node.is_restarting = action == "restart"
                if not node.pid or node.check_exited():
                    return self._start_on_request(node, request.get("options", ()))
            case "ready":
                node.is_awaited = node.is_restarting = False
            case "kill":
                node.kill_and_wait()
            case "remove":
                node.kill_and_wait()
                self.remove_node(node)
                return f"node {name} has left the cluster"
            case "stop" | "continue":
                if os.name != "posix":
                    raise LaunchError("This system cannot suspend a process. Partition the node instead (partition).")
                node.send_signal(signal.SIGSTOP if action == "stop" else signal.SIGCONT)
            case "adopt":
                node.pid, node.process = request["pid"], None
            case _:
                raise LaunchError(f"Unknown control command {action!r}.")
        return ""

    def find_node(self, name: str) -> SupervisedProcess:
        """Return the node `name`. Raises: LaunchError if this process does not supervise it."""
        for node in self.nodes:
            if node.name == name:
                return node
        raise LaunchError(f"{name} has joined after the cluster was started. Restart the cluster to include it.")

    def _store_program(self, request: Message) -> SupervisedProcess:
        """Make the node of `request`, which may be new, start with the request's program from now on. Return the node."""
        name, (arguments, variables) = request["node"], request["program"]
        node = next((node for node in self.nodes if node.name == name), None) or self.add_process(name, request["log"])
        node.program = (arguments, variables)
        node.command = request["command"]
        node.is_awaited = True
        return node

    def _continue_restarts(self) -> list[str]:
        """Start the nodes that have shut down for a restart. Return messages for the user."""
        messages = []
        for node in self.nodes:
            if node.is_restarting and node.check_exited():
                try:
                    messages.append(self._start_on_request(node))
                except LaunchError as error:
                    messages.append(str(error))
        return messages

    def _start_on_request(self, node: SupervisedProcess, options: Sequence[str] = ()) -> str:
        """Start the stopped `node`, and return a message for the user. Raises: LaunchError if that fails."""
        node.is_restarting = False
        self.start_again(node, options)
        return f"node {node.name} started again (pid {node.pid})"

    def add_process(self, name: str, log_path: str) -> SupervisedProcess:
        """Begin to supervise the node `name`, which has not been started yet, and return it."""
        self._nodes += (SupervisedProcess(name, log_path),)
        return self._nodes[-1]

    def remove_node(self, node: SupervisedProcess) -> None:
        """Stop supervising `node`, which has exited."""
        self._nodes = tuple(other for other in self._nodes if other is not node)

    def start_again(self, node: SupervisedProcess, options: Sequence[str]) -> None:
        """Start the stopped `node` with its program. Only a whole launcher can add `options`. Raises: LaunchError."""
        if node.program is None:
            raise LaunchError(f"The launcher cannot start {node.name} again. {self.explain_start(node)}")
        try:
            node.spawn(node.program)
        except OSError as error:
            raise ProcessRefused(describe_refused_process(f"node {node.name}", error.strerror)) from error

    def explain_start(self, node: SupervisedProcess) -> str:
        """Return how the user can start the stopped `node`."""
        if self._is_persistent:
            return f"To start it again: hashslot up --dir {format_command(self._directory)}"
        return f"To start this one manually: {node.command}"

    def has_live_nodes(self) -> bool:
        """Return whether any node is still running, or a command is bringing one back."""
        return any(node.pid or node.is_awaited for node in self.nodes)

    def poll_nodes(self) -> list[str]:
        """Check the nodes once, and return messages about those that have exited."""
        messages = []
        for node in self.nodes:
            if not node.is_restarting and (line := node.check_exited()):
                messages += [line, f"Use --restart to restart nodes automatically. {self.explain_start(node)}"]
        return messages

    def shut_down(self) -> None:
        """Stop all nodes and delete the temporary directory, if there is one."""
        self.stop_requested = True
        self.stop_nodes()
        if isinstance(self.channel, SocketChannel):
            self.channel.close()
            self.channel = None
        if not self.keeps_directory:
            import shutil

            shutil.rmtree(self._directory, ignore_errors=True)

    def stop_nodes(self) -> None:
        """Ask all nodes to shut down and wait for them to exit. Kill those that still run after `STOP_TIMEOUT_S`."""
        running = [node for node in self.nodes if node.pid and not node.check_exited()]
        for node in running:
            node.terminate()
        deadline = time.monotonic() + STOP_TIMEOUT_S
        while running:
            for node in running:
                status = node.poll()
                if status in (0, -signal.SIGTERM, _UNKNOWN_STATUS):  # SIGTERM kills only a node that has yet to load.
                    node.pid = 0
                elif status is not None:
                    self._unclean_exits.append(node.record_exit(status))
            running = [node for node in running if node.pid]
            if running and time.monotonic() > deadline:
                for node in running:
                    node.kill()
                deadline = time.monotonic() + STOP_TIMEOUT_S
            time.sleep(0.003)

    def exec_minimal_supervisor(self, command: list[str], environment: dict[str, str], files: list[int]) -> None:
        """Replace this process with a minimal interpreter that continues supervising the nodes.

        `command` and `environment` run Python with `MINIMAL_PYTHON_ARGS`, and the descriptors in `files` stay open. Returns
        only if the exec fails or a stop has already been requested.
        """
        listener = self.channel.descriptor if isinstance(self.channel, SocketChannel) else None
        if listener is not None:
            files = [*files, listener]
        state = (
            self._directory,
            self._is_persistent,
            files,
            listener,
            self._parent_pid,
            _read_process_name(),
            [(node.name, node.log_path, node.pid, node.command, node.program) for node in self.nodes],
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


def answer_request(execute: Callable[[Message], Message], line: bytes) -> bytes:
    """Have `execute` carry out the request in `line`, and return the line with its reply or its error."""
    import json  # Unlike msgspec, it can encode a password or path that is not valid UTF-8.

    try:
        reply = execute(json.loads(line))
    except (LaunchError, OSError) as error:
        reply = {"error": str(error)}
    except (ValueError, LookupError, TypeError) as error:
        reply = {"error": f"The launcher does not understand the request ({error}). It may be another version."}
    return json.dumps(reply).encode() + b"\n"


def is_process_running(pid: int) -> bool:
    """Return whether the process `pid`, which is not a child of this one, exists and has not exited."""
    try:
        os.kill(pid, 0)
    except OSError as error:
        return isinstance(error, PermissionError)
    with suppress(OSError), open(f"/proc/{pid}/stat", "rb") as file:
        fields = file.read().rpartition(b") ")[2].split()
        state, thread_count = fields[:1], fields[17:18]
        return state != [b"Z"] or thread_count != [b"1"]  # A zombie's other threads still hold its sockets.
    return True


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
        print(escape_text(line, keep="\n\t"), flush=True)
    except OSError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def main() -> None:
    """Supervise the running nodes of `hashslot up` until they stop, after the launcher has exec'd this module.

    The nodes' PIDs and names come from an environment variable that `exec_minimal_supervisor` has set.
    """
    state = marshal.loads(bytes.fromhex(os.environ.pop(_STATE_VARIABLE)))
    directory, is_persistent, files, listener, parent, name, nodes = state
    for descriptor in files:
        os.set_inheritable(descriptor, False)
    supervisor = NodeSupervisor(tuple(SupervisedProcess(*node) for node in nodes), directory, is_persistent, parent)
    if listener is not None:
        supervisor.channel = SocketChannel(directory, listener)
    supervisor.install_signal_handlers()
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _STOP_SIGNALS)
    if name:
        with open(_PROCESS_NAME_FILE, "w") as file:
            file.write(name)
    supervisor.supervise()
