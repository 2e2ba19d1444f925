"""Nodes that a launcher runs for a test, without the fixtures' help."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any

from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.remote_control.launcher_client import LauncherClient
from hashslot.local.remote_control.node_processes import NodeProcesses


@contextmanager
def launch(**options: Any) -> Iterator[NodeProcesses]:
    """Yield the usable nodes of a launcher with the fields `options` of `LaunchOptions`."""
    with closing(NodeProcesses()) as processes:
        processes.attach(LauncherClient.spawn())
        processes.order("launch", plan=LaunchOptions(**options))
        yield processes
