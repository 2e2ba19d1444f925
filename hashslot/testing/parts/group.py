"""The nodes of test servers: starting and stopping them, and sending them commands."""

import os
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from hashslot.client.blocking import BlockingConnectionPool
from hashslot.client.replies import NodeReplyError, Request, parse_info_fields
from hashslot.client.waiting import poll
from hashslot.formats.host_port import HostPort
from hashslot.health.observed import OBSERVATION_REQUESTS, ObservedNode, observe_node
from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.launching.node_options import REHEARSE_SETTINGS, format_arguments
from hashslot.local.remote_control.launcher_client import LauncherClient
from hashslot.local.remote_control.messages import NodeHandle, NotStarted
from hashslot.local.remote_control.node_processes import NodeProcesses
from hashslot.node.access.launcher_login import CONTROL_USER
from hashslot.node.base.system_errors import ADDRESS_IN_USE
from hashslot.node.rehearse.rehearse_dir import DIRECTORY_NAME, RehearseDirectory

Key = str | bytes

_WAIT_TIMEOUT_S = 30.0
_POLL_INTERVAL_S = 0.015
"""Shorter pauses between polls would take CPU time from the work that is awaited."""


class NodeGroup(NodeProcesses):
    """A set of local nodes, with a privileged connection to each.

    Attributes:
        starts: How many times the whole set of nodes has been started. Existing connections are stale once this changes.
        needs_full_reset: Whether this object may have changed a node since the last reset. The nodes report their other
            clients.
    """

    def __init__(self, plan: Mapping[str, Any], settings: Mapping[str, str]) -> None:
        """Store the `LaunchOptions` fields in `plan` and the nodes' `settings`; nothing runs until `start`."""
        super().__init__()
        self._plan = plan
        self._settings = {**settings, **{name: value for name, value in REHEARSE_SETTINGS.items() if name not in settings}}
        self.connections = BlockingConnectionPool("", CONTROL_USER.encode())
        self.starts = 0
        self.needs_full_reset = True

    # Lifecycle --------------------------------------------------------------------------------------------------------

    def start(self, running: LauncherClient | None = None) -> None:
        """Start the configured nodes and wait until they are usable, or take control of those of the `running` launcher.

        Raises: NotStarted if they cannot be started.
        """
        self.attach(running or LauncherClient.spawn())
        with suppress(ImportError):
            import redis  # noqa: F401  Overlaps with the launcher's start, which takes twice as long as this import.
        try:
            if running is None:
                self.order("launch", plan=LaunchOptions(**self._plan, options=format_arguments(self._settings)))
            else:
                self.refresh_nodes()
        except NotStarted as error:
            if self._plan["port"] and "PYTEST_XDIST_WORKER" in os.environ and ADDRESS_IN_USE in str(error):
                error.add_note("The workers of pytest-xdist cannot share a fixed port. Remove the port, or pytest's -n.")
            raise
        details = self.details
        self.connections.credentials = [CONTROL_USER, details.secret]
        if details.tls:
            from hashslot.client.options import TlsOptions

            self.connections.tls = TlsOptions(details.tls, "authority", details.tls_key_password).context
        self.starts += 1

    def renew(self) -> None:
        """Restart all initial nodes from their kept files, and remove the nodes that were added."""
        self.order("renew")
        self.starts += 1

    def close(self) -> None:
        """Stop all nodes and remove their files."""
        self.connections.close()
        super().close()

    @property
    def may_announce_client_addresses(self) -> bool:
        """Whether the settings, or a file that they include, may give clients other addresses than the nodes' own."""
        return any(name == "include" or name.startswith("cluster-announce-client-") for name in self._settings)

    def read_system_ms(self) -> int:
        """Return the real Unix time in ms. It comes from the launcher, because a test may have mocked this process's."""
        self.refresh_nodes()
        return self.details.time_ms

    @property
    def shared_directory(self) -> RehearseDirectory:
        """The directory of files through which the test process and its nodes exchange state."""
        return RehearseDirectory(Path(self.details.directory) / DIRECTORY_NAME)

    # Nodes ------------------------------------------------------------------------------------------------------------

    @property
    def reachable_nodes(self) -> list[NodeHandle]:
        """The nodes that both clients and the other nodes reach: all that are not killed, paused or partitioned."""
        return [node for node in self.running_nodes if not self.faults.is_partitioned(node.id)]

    @property
    def ports(self) -> list[int]:
        """The client ports of all nodes, in the order of `nodes`."""
        return [node.port for node in self.nodes]

    def describe_state(self, node: NodeHandle) -> str:
        """Return "killed", "paused", "partitioned", "lagging", "slow" or "up": the first that applies."""
        if not any(member.pid for member in self.nodes if member.number == node.number):
            return "killed"
        if self.is_paused(node):
            return "paused"
        return self.faults.describe_node(node.id)

    def require_states(self, action: str, *allowed: str) -> None:
        """Check that every node is in one of the `allowed` states, as `describe_state` names them.

        Raises: ValueError, saying that `action` is not possible, if a node is in another state or none is reachable.
        """
        self.refresh_nodes()
        for node in self.nodes:
            if (state := self.describe_state(node)) not in allowed:
                raise ValueError(f"Cannot {action} while node {node.number} is {state}. Call heal() first.")
        if not self.reachable_nodes:
            raise ValueError(f"Cannot {action} while all nodes are killed. Call heal() first.")

    # Commands ---------------------------------------------------------------------------------------------------------

    def execute(self, nodes: Iterable[NodeHandle], *requests: Request) -> list[list[Any]]:
        """Send `requests` to each of `nodes` and return one list of replies per node.

        Raises: NotStarted if the nodes are not running; OSError if a connection fails or a reply is an error.
        """
        self.require_running()
        self.needs_full_reset = True
        return self.connections.execute([node.address for node in nodes], *requests)

    def mark_changed(self) -> None:
        """Make the next reset include all nodes."""
        self.needs_full_reset = True

    def mark_reset(self) -> None:
        """Let the next reset skip the nodes that no client uses until then."""
        self.needs_full_reset = False

    def list_used_nodes(self) -> list[NodeHandle]:
        """Return the nodes that may have changed since the last reset."""
        may_change_alone = self.details.has_elections
        if self.needs_full_reset or may_change_alone:
            return self.nodes
        if not self.connections.are_all_open(node.address for node in self.nodes):  # A node may have exited.
            return self.nodes
        ports = self.shared_directory.list_used_ports()
        return [node for node in self.nodes if node.port in ports]

    def observe(self, nodes: Iterable[NodeHandle]) -> list[ObservedNode]:
        """Return the state of each of `nodes`, which may be standalone servers. Raises: OSError if one gives none."""
        self.require_running()
        self.needs_full_reset = True
        addresses = [HostPort(*node.address) for node in nodes]
        replies = self.connections.execute(addresses, *OBSERVATION_REQUESTS, keeps_errors=True)
        states = list(map(observe_node, addresses, replies))
        if errors := [state.error for state in states if not state.is_reachable]:
            raise NodeReplyError(errors[0])
        return states

    def fetch_info(self, node: NodeHandle, *sections: str) -> dict[str, str]:
        """Return the fields of INFO `sections` on `node`."""
        return parse_info_fields(self.execute([node], ["INFO", *sections])[0][0])

    def fetch_offset(self, node: NodeHandle) -> int:
        """Return the replication offset of `node`."""
        return int(self.fetch_info(node, "replication")["master_repl_offset"])

    def wait_until_loaded(self, node: NodeHandle) -> None:
        """Wait until the restarted `node` responds and has loaded its data."""
        wait_until(
            lambda: self.fetch_info(node, "persistence")["loading"] == "0", f"{node.host}:{node.port} has not started"
        )


def wait_until(condition: Callable[[], bool], message: str, timeout_s: float = _WAIT_TIMEOUT_S) -> None:
    """Poll `condition` until it returns True, treating OSError as False.

    Raises: TimeoutError with `message` after `timeout_s`.
    """
    last_error = ""
    for _ in poll(timeout_s, _POLL_INTERVAL_S):
        try:
            if condition():
                return
        except OSError as error:
            last_error = f" ({error})"
    raise TimeoutError(message + last_error)
