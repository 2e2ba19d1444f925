"""Runs redis-server or valkey-server in place of hashslot's nodes, for experiments. Performs I/O: processes and sockets."""

from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path

from msgspec.structs import replace

from hashslot.client.blocking import BlockingConnection
from hashslot.client.replies import parse_info_fields
from hashslot.local.errors import LaunchError
from hashslot.local.launching.children import ChildNode
from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.launching.launcher import Launcher
from hashslot.node.text.terminal import format_command

_LOG_LINES = 3
"""A server that rejects a setting explains that in its last lines."""


class OtherServerLauncher(Launcher):
    """A launcher whose nodes run `LaunchOptions.program` on free ports. Only that server judges their settings."""

    def __init__(self, requested: LaunchOptions) -> None:
        """Set up a launcher for as many nodes as `requested` has, with its node options."""
        super().__init__(LaunchOptions(with_parent=requested.with_parent))
        self.setup.manifest = replace(self.setup.manifest, bind="127.0.0.1")
        self._requested = requested

    def launch(self) -> None:
        """Start the nodes, which do not know each other, and wait until they respond. Raises: LaunchError."""
        for _ in range(self._requested.nodes or 1):
            try:
                child = self.add_node()
            except LaunchError as error:
                logs = [Path(child.log_path).read_text("utf-8", "replace") for child in self.children if child.is_removed]
                reason = " ".join("".join(logs).splitlines()[-_LOG_LINES:]) or error
                raise LaunchError(f"{self._requested.program} did not start: {reason}") from None
            self._require_own_process(child)

    def _require_own_process(self, child: ChildNode) -> None:
        """Raise LaunchError if the server of `child` is another process than was started, which signals would not reach."""
        with closing(BlockingConnection(child.address.ip, child.address.port, timeout_s=5.0)) as connection:
            (info,) = connection.execute_all([("INFO", "server")])
            if parse_info_fields(info).get("process_id", str(child.pid)) == str(child.pid):
                return
            with suppress(OSError):
                connection.execute_all([("SHUTDOWN", "NOSAVE")])
        raise LaunchError(
            f"{self._requested.program} runs the server as another process, which could not be killed or paused. "
            "In a script, start the server with `exec`."
        )

    def _build_command(self, child: ChildNode, options: Sequence[str]) -> list[str]:
        """Return the command line of `child`, with the additional arguments `options`."""
        address = child.address
        place = ["--bind", address.ip, "--port", str(address.port), "--cluster-port", str(address.bus_port)]
        mode = ["--cluster-enabled", "yes", "--daemonize", "no", "--dir", str(child.directory)]
        return [self._requested.program, *self._requested.options, *place, *mode, *options]

    def format_start_command(self, child: ChildNode, options: Sequence[str] = ()) -> str:
        """Return the shell command that starts `child` with the additional arguments `options`."""
        return format_command(*self._build_command(child, options))

    def _spawn(self, child: ChildNode, options: Sequence[str] = ()) -> None:
        """Start the server of `child`, which prints to its log. Raises: OSError."""
        with open(child.log_path, "ab") as log:
            child.spawn((self._build_command(child, options), {}), log)

    def stop_nodes(self) -> None:
        """Kill all nodes. After SIGTERM they would wait for their replicas, and save data that is about to be deleted."""
        for child in self.children:
            child.kill_and_wait()
