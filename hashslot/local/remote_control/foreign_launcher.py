"""A launcher for Redis or Valkey: run this module with the server's program. Performs I/O: processes and files.

It speaks the protocol of `messages.py`. Like hashslot's own launcher, it is a process that stops the nodes when its stdin
is closed, so that they do not outlive a controlling program that is killed.
"""

import json
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path

from hashslot.client.blocking import BlockingConnection
from hashslot.client.defaults import AUTH_VARIABLES
from hashslot.client.replies import parse_info_fields
from hashslot.gossip.ids import Address
from hashslot.local.interrupts import unblock_interrupts
from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.launching.node_options import format_arguments
from hashslot.local.ports import PortReservation
from hashslot.local.remote_control.messages import LauncherCommand, LauncherReply, NodeHandle, NotStarted, encode_message
from hashslot.node.base.subprocesses import build_hashslot_command
from hashslot.node.text.terminal import format_command

_START_TIMEOUT_S = 30.0
_LOG_LINES = 3
"""A server that rejects a setting explains that in its last lines."""


class _ForeignNode:
    """One server process, with its address and its directory."""

    def __init__(self, command: Sequence[str], address: Address, directory: Path) -> None:
        """Describe a node that `command` starts, and create its `directory`."""
        directory.mkdir()
        self.address = address
        self.log = directory / "node.log"
        self.id = ""
        settings = {
            "bind": address.ip,
            "port": str(address.port),
            "cluster-port": str(address.bus_port),
            "cluster-enabled": "yes",
            "daemonize": "no",
            "dir": str(directory),
        }
        self.command = [*command, *format_arguments(settings)]
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def pid(self) -> int:
        """The process ID, or 0 if the node is not running."""
        return self._process.pid if self._process is not None and self._process.poll() is None else 0

    def start(self, options: Sequence[str] = ()) -> None:
        """Start the server with the further arguments `options`. A new node is waited for, to learn its ID.

        Raises: NotStarted if a new node exits, does not respond, or is not the process that was started.
        """
        with self.log.open("ab") as log:
            self._process = subprocess.Popen([*self.command, *options], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        deadline_s = time.monotonic() + _START_TIMEOUT_S
        while not self.id:
            if not self.pid or time.monotonic() > deadline_s:
                lines = self.log.read_text(encoding="utf-8", errors="replace").splitlines()
                raise NotStarted(f"{self.command[0]} did not start: {' '.join(lines[-_LOG_LINES:])}")
            time.sleep(0.01)
            self.id = self._fetch_id()

    def _fetch_id(self) -> str:
        """Return the reply to CLUSTER MYID, or "" if the node is not ready.

        Raises: NotStarted if the server is another process than the one that was started, which signals would not reach.
        """
        with suppress(OSError), closing(BlockingConnection(self.address.ip, self.address.port, timeout_s=1.0)) as connection:
            node_id, info = connection.execute_all([("CLUSTER", "MYID"), ("INFO", "server")])
            if not isinstance(node_id, bytes):
                return ""
            if parse_info_fields(info).get("process_id", str(self.pid)) == str(self.pid):
                return node_id.decode()
            with suppress(OSError):
                connection.execute_all([("SHUTDOWN", "NOSAVE")])
            raise NotStarted(
                f"{self.command[0]} runs the server as another process, which could not be killed or paused. "
                "In a script, start the server with `exec`."
            )
        return ""

    def send_signal(self, number: int) -> None:
        """Send the signal `number` to the process, if it is running."""
        if self._process is not None:
            self._process.send_signal(number)

    def kill(self) -> None:
        """Kill the process, even if it is suspended, and wait for its end."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()


class ForeignLauncher:
    """The nodes of one cluster, on free ports of the loopback address."""

    def __init__(self, program: str, options: LaunchOptions, directory: Path) -> None:
        """Prepare to run `program` with the size and the node options of `options`, with all files in `directory`."""
        self._command = [program, *options.options]
        self._options = options
        self._directory = directory
        self._ports = PortReservation("127.0.0.1")
        self._nodes: list[_ForeignNode] = []

    def start(self) -> LauncherReply:
        """Start the nodes, and form a cluster with `hashslot cluster create`. Raises: NotStarted if that fails."""
        for _ in range(self._options.nodes or 1):
            self._add_node()
        addresses = [f"{node.address.ip}:{node.address.port}" for node in self._nodes]
        flags = ["--replicas", str(self._options.replicas or 0), "--allow-few", "--yes"]
        command, environment = build_hashslot_command(["cluster", "create", *addresses, *flags])
        environment |= dict.fromkeys(AUTH_VARIABLES, "")
        result = subprocess.run(command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, check=False)
        if result.returncode:
            raise NotStarted(f"Cannot form a cluster: {result.stderr.decode(errors='replace').strip()}")
        return self._describe(self._nodes[0])

    def _add_node(self) -> _ForeignNode:
        """Start a node that is not yet a member of the cluster."""
        (address,) = self._ports.reserve(1)
        node = _ForeignNode(self._command, address, self._directory / str(address.port))
        self._nodes.append(node)
        node.start()
        return node

    def execute(self, request: LauncherCommand) -> LauncherReply:
        """Perform `request`, and return the cluster's description. Raises: NotStarted if it is unsupported or fails."""
        node = self._nodes[request.node]
        if request.do == "add":
            node = self._add_node()
        elif request.do == "kill":
            node.kill()
        elif request.do == "start":
            node.start(request.options)
        elif request.do in ("stop", "continue"):
            node.send_signal(signal.SIGSTOP if request.do == "stop" else signal.SIGCONT)
        elif request.do != "status":
            raise NotStarted(f"The control command {request.do!r} works only with hashslot's nodes.")
        return self._describe(node)

    def _describe(self, subject: _ForeignNode) -> LauncherReply:
        """Return the reply to a request about the node `subject`."""
        nodes = enumerate(self._nodes)
        return LauncherReply(
            nodes=[NodeHandle(number, node.id, node.address.ip, node.address.port, node.pid) for number, node in nodes],
            logs=[str(node.log) for node in self._nodes],
            directory=str(self._directory),
            persistent=False,
            tls={},
            tls_key_password="",
            password="",
            secret="",
            restricts_default_user=False,
            has_elections=True,
            time_ms=time.time_ns() // 1_000_000,
            command=format_command(*subject.command),
        )

    def close(self) -> None:
        """Kill all nodes, and release their ports."""
        for node in self._nodes:
            node.kill()
        self._ports.close()


def main() -> None:
    """Run a cluster of the program in the first argument until stdin is closed, or until a request fails."""
    for name in ("SIGINT", "SIGHUP", "SIGTERM"):  # The controlling program gets these too, and then closes stdin.
        if hasattr(signal, name):
            signal.signal(getattr(signal, name), lambda *_: None)  # Unlike SIG_IGN, this is not inherited.
    unblock_interrupts()
    if not (line := sys.stdin.readline()):
        return
    with (
        suppress(BrokenPipeError),
        tempfile.TemporaryDirectory(prefix="hashslot-", ignore_cleanup_errors=True) as directory,
        closing(ForeignLauncher(sys.argv[1], LaunchOptions(**json.loads(line)), Path(directory))) as launcher,
    ):
        try:
            print(encode_message(launcher.start()), flush=True)
            for line in sys.stdin:
                print(encode_message(launcher.execute(LauncherCommand(**json.loads(line)))), flush=True)
        except NotStarted as error:
            print(encode_message({"error": str(error)}), flush=True)


if __name__ == "__main__":
    main()
