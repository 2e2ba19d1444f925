"""Has the running launcher of a cluster start, restart and remove nodes. Performs I/O: files and sockets.

The launcher must be the nodes' parent, so that it stops them with the others. A request goes through a file in the
cluster's directory, which needs neither a port nor a common run directory. There are two kinds:

- A second `hashslot up --dir` sends the name of a node, which the launcher starts with the arguments that it had before.
- `hashslot scale` and `restart` send an *order*, which has the node's whole command line. The launcher therefore need not
  know their settings or their version. It follows only orders of its own user. A launcher outlives upgrades, so later
  versions must keep sending the `ORDER_FIELDS`.
"""

import json
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import IO, Literal

from hashslot.health.observed import ObservedNode
from hashslot.local.errors import LauncherExited, LaunchError, describe_refused_process
from hashslot.local.launching import cluster_dir
from hashslot.local.launching.children import ChildNode, build_node_program, format_node_command
from hashslot.local.launching.cluster_setup import ClusterSetup
from hashslot.local.launching.readiness import require_admission
from hashslot.local.launching.startup import ClusterStartup
from hashslot.local.records.run_directory import has_launcher
from hashslot.local.supervisor import ORDER_FIELDS, START_REPLY_FILE, START_REQUEST_FILE
from hashslot.node.base.files import Durability, LockHeldError, acquire_lock, write_atomically

OrderAction = Literal["start", "restart", "ready", "remove"]
"""Start the node unless it runs; start it again once it has exited; note only its command line; kill it and forget it."""

_LOCK_FILE = "start.lock"
_REPLY_TIMEOUT_S = 10.0
_POLL_INTERVAL_S = 0.01


def lock_starts(directory: Path) -> IO[str]:
    """Take the lock that lets only one process start the nodes in `directory`. Closing the returned file releases it.

    Raises: LaunchError if another process has it; OSError if the directory is not writable.
    """
    try:
        lock = acquire_lock(directory / _LOCK_FILE)
    except LockHeldError:
        raise LaunchError(
            f"Another `hashslot up`, `scale` or `restart` is starting the nodes in {directory}. Wait for it."
        ) from None
    for name in (START_REQUEST_FILE, START_REPLY_FILE):  # A command that was interrupted may have left them.
        (directory / name).unlink(missing_ok=True)
    return lock


class RunningLauncher:
    """The launcher, in another process, of the cluster that `setup` has loaded. `pid` is known after a request."""

    def __init__(self, setup: ClusterSetup, *, follows_orders: bool = False) -> None:
        """Create a client for the running `hashslot up` process of the cluster `setup`. Nothing is sent yet.

        The caller must hold the lock of `lock_starts` during each request.
        """
        self._setup = setup
        self._follows_orders = follows_orders
        self.pid = 0

    def fetch_pids(self) -> dict[str, int]:
        """Return the process ID of each node that the launcher has, by name (0 if it is stopped), and update the setup."""
        pids = self._send_request("")
        for child in self._setup.children:
            child.pid = pids.get(child.name, 0)
        return pids

    def start_missing_nodes(self, report: Callable[[str], None]) -> dict[str, ObservedNode]:
        """Start or replace the nodes that do not run, and wait until all are ready. Return their states by name.

        Raises: LaunchError if that fails. The nodes that run are left running.
        """
        setup = self._setup
        if any(child.is_lost for child in setup.children) and setup.directory.stat().st_uid != os.geteuid():
            raise LaunchError(f"{setup.directory} belongs to another user. Run the command as that user.")
        self.fetch_pids()
        for child in setup.children:
            if child.pid:  # A node that starts with an outdated password would accept it again, and could not replicate.
                require_admission(setup.observe(child.address))
            if child.is_lost and child.pid:
                raise LaunchError(
                    f"{child.name} is running, but {child.directory} is missing. Put that directory back, or stop the "
                    f"node with `kill -9 {child.pid}` once another node has its data, and run this command again."
                )
        for line in setup.check_files():
            report(line)
        for child in setup.children:
            if not child.pid and not child.is_lost and not cluster_dir.is_in_use(child.directory):
                report(f"Starting {child.name}.")
                self.start_node(child)
        return self.wait_until_ready(report)

    def wait_until_ready(self, report: Callable[[str], None]) -> dict[str, ObservedNode]:
        """Wait until all nodes are ready, and return their INFO fields by name. See `ClusterStartup.complete`."""
        return ClusterStartup(self._setup, self.start_node, lambda: False, report).complete()

    def start_node(self, child: ChildNode) -> None:
        """Have the launcher start `child` unless it runs, and set its `pid`. Raises: LaunchError if it does not."""
        pids = self.send_order("start", child) if self._follows_orders else self._send_request(child.name)
        if child.name not in pids:
            raise LaunchError(f"{child.name} has joined after the cluster was started. Restart the cluster to include it.")
        child.pid = pids[child.name]
        if not child.pid:
            raise LaunchError(describe_refused_process(f"node {child.name}", "the system has refused a new process"))

    def send_order(self, action: OrderAction, child: ChildNode) -> dict[str, int]:
        """Order `action` for `child`, which starts with the setup's present options. Return as `fetch_pids` does."""
        arguments = self._setup.build_node_arguments(child)
        values = (action, child.name, child.log_path, format_node_command(arguments), build_node_program(arguments))
        return self._send_request(json.dumps(dict(zip(ORDER_FIELDS, values, strict=True))))

    def _send_request(self, text: str) -> dict[str, int]:
        """Send `text`, an order or the name of a node to start, and return each node's process ID by name.

        An empty `text` only fetches the process IDs.

        Raises: LaunchError if the launcher does not reply; OSError if the request cannot be written.
        """
        directory = self._setup.directory
        request, reply = directory / START_REQUEST_FILE, directory / START_REPLY_FILE
        # The request is never empty, so that a full disk fails here, and not only when the launcher replies.
        write_atomically(request, f"{text}\n".encode(), 0o600 if self._follows_orders else 0o644, durability=Durability.NONE)
        deadline = time.monotonic() + _REPLY_TIMEOUT_S
        while not reply.exists():
            if not has_launcher(directory):
                request.unlink(missing_ok=True)
                raise LauncherExited(f"The `hashslot up` that ran {directory} has exited. Run this command again.")
            if time.monotonic() > deadline:
                request.unlink(missing_ok=True)
                raise LaunchError(
                    f"The `hashslot up` that runs {directory} does not answer. It may be stopping or suspended. "
                    "Stop it, and run this command again."
                )
            time.sleep(_POLL_INTERVAL_S)
        own_pid, *lines = reply.read_text(encoding="utf-8").splitlines()
        reply.unlink()
        self.pid = int(own_pid)
        return {node: int(pid) for node, pid in map(str.split, lines)}
