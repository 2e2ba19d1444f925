"""Polls the nodes of a starting cluster until they are ready. Performs I/O: sockets."""

import os
import socket
from collections.abc import Mapping, Sequence
from contextlib import closing
from functools import cached_property
from typing import TYPE_CHECKING

from hashslot.formats.host_port import HostPort
from hashslot.gossip.ids import Address
from hashslot.health.node_status import StatusFields, choose_common_target, explain_not_ready, parse_members
from hashslot.local.errors import LaunchError
from hashslot.local.probe import StatusProbe

if TYPE_CHECKING:
    import ssl

    from hashslot.local.launching.cluster_dir import StoredMember


def format_address(address: Address) -> str:
    """Return `address` as `host:port`, with brackets around an IPv6 host."""
    return str(HostPort(address.ip, address.port))


def require_admission(name: str, status: StatusFields) -> None:
    """Raise LaunchError if the `status` of the node `name` shows a rejected login or handshake. Waiting would not help."""
    if "refusal" in status:
        raise LaunchError(f"{explain_not_ready(name, status)}.")


class ReadinessCheck:
    """Polls nodes until each one reports that it is ready."""

    def __init__(
        self,
        local: Mapping[Address, int],
        external: Sequence[StoredMember],
        login: Sequence[str],
        tls: ssl.SSLContext | None = None,
        target_sync_replicas: int = 0,
    ) -> None:
        """Set up the polling of the `local` nodes, which the launcher has started with these PIDs, until they are ready.

        `external` are the members that run elsewhere; those that own slots must be listening too. `login` holds the
        arguments of AUTH, and `tls` is the context to connect with, if any. `target_sync_replicas` is the stored setting.
        """
        self._target_sync_replicas = target_sync_replicas
        self._waiting = {format_address(node): StatusProbe(node.ip, node.port, login, tls) for node in local}
        self._probes = list(self._waiting.values())
        self._pids = {format_address(node): pid for node, pid in local.items()}
        self._external_owners = [node for node in external if node.slot_count]
        self.statuses: dict[str, StatusFields] = {}
        """The INFO and CLUSTER INFO fields of each node that is ready, by node name."""
        self.is_waiting_for_external_node = False
        """True while the blocker is an external member, which only the user can start."""

    def find_blocker(self) -> str:
        """Return what keeps the cluster from being usable, or "" if it is usable.

        Stops at the first node that is not ready: the others are unlikely to be further along, and polling them would
        take CPU time from their startup.

        Raises: LaunchError if a node rejects the login or the TLS handshake.
        """
        for owner in list(self._external_owners):
            if not _is_listening(owner.address) and self._still_owns_slots(owner):
                self.is_waiting_for_external_node = True
                return (
                    f"{format_address(owner.address)} owns {owner.slot_count:,} slots and is not running. "
                    "Start it manually, because its data is not in this directory"
                )
            self._external_owners.remove(owner)
        self.is_waiting_for_external_node = False
        for name, probe in list(self._waiting.items()):
            status = probe.fetch_status()
            require_admission(name, status)
            if reason := self._explain_not_ready(name, status):
                return reason
            # Another launcher may have won the port. On Windows, the started process can be a wrapper of the interpreter.
            if os.name == "posix" and probe.fetch_server_info().get("process_id") != str(self._pids[name]):
                return f"another server is listening on {name}"
            self.statuses[name] = status
            probe.close()
            del self._waiting[name]
        return ""

    def fetch_unready_statuses(self) -> dict[str, StatusFields]:
        """Return, by name, the status of each node that responds and is not known to be ready."""
        statuses = {name: probe.fetch_status() for name, probe in self._waiting.items()}
        return {name: status for name, status in statuses.items() if "nodes" in status}

    def take_over(self, name: str) -> None:
        """Make the node `name`, which `fetch_unready_statuses` has just returned, serve its shard with the data it has."""
        self._waiting[name].fail_over("TAKEOVER")

    def _explain_not_ready(self, name: str, status: StatusFields) -> str:
        """Return why the node `name` is not ready, or "". Queries the nodes' settings only if the answer depends on them."""
        if reason := explain_not_ready(name, status):
            return reason
        if not explain_not_ready(name, status, self._target_sync_replicas):
            return ""
        return explain_not_ready(name, status, self._common_target)

    @cached_property
    def _common_target(self) -> int:
        """The size that the in-sync sets can reach, since running nodes may differ from the stored settings."""
        targets: list[int | None] = [self._target_sync_replicas]
        for probe in self._probes:
            with closing(probe):
                targets.append(probe.fetch_sync_target())
        return choose_common_target(targets)

    def _still_owns_slots(self, owner: StoredMember) -> bool:
        """Return whether the cluster member `owner` still owns slots, according to a local node's CLUSTER NODES.

        Uses the first local node that responds, and returns True if none does.
        """
        for probe in self._waiting.values():
            if (status := probe.fetch_status()) and "nodes" in status:
                return any(entry.id == owner.id and entry.slots for entry in parse_members(status["nodes"]).values())
        return True


def _is_listening(address: Address) -> bool:
    """Return whether a TCP connection to `address` succeeds within one second."""
    try:
        socket.create_connection((address.ip, address.port), 1.0).close()
    except OSError:
        return False
    return True
