"""Compatibility aliases for the names that moved to `hashslot.local.remote_control.launcher_process`."""

from collections.abc import Iterable
from typing import Any

from msgspec import to_builtins

from hashslot.local.__main__ import main
from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.remote_control.launcher_process import PYTHON_ARGS, LauncherProcess
from hashslot.local.remote_control.messages import LauncherAction, LauncherCommand, LauncherReply, NotStarted
from hashslot.node.base.subprocesses import build_python_command

COMMAND = tuple(build_python_command(PYTHON_ARGS)[0])


class Process(LauncherProcess):
    """`LauncherProcess` with its former methods, which return each node as a dict. `details` is the last reply."""

    def __init__(self, **plan: Any) -> None:
        super().__init__(LaunchOptions(**plan))
        self.details: dict[str, Any] = {}

    def start_nodes(self) -> list[dict[str, Any]]:
        return self._list_nodes(self.start())

    def send_command(
        self, do: LauncherAction, node: int = 0, options: Iterable[str] = (), **more: Any
    ) -> list[dict[str, Any]]:
        return self._list_nodes(self.execute(LauncherCommand(do, node, list(options), **more)))

    def _list_nodes(self, reply: LauncherReply) -> list[dict[str, Any]]:
        self.details = to_builtins(reply)
        return [{name: value for name, value in node.items() if name != "number"} for node in self.details["nodes"]]

    nodes, order = start_nodes, send_command


__all__ = ["COMMAND", "NotStarted", "Process", "main"]

if __name__ == "__main__":
    main()
