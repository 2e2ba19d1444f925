"""Polls the nodes of a starting cluster until they are ready. Performs I/O: sockets."""

import os
import socket
from functools import cached_property, partial
from typing import TYPE_CHECKING

from hashslot.formats.host_port import HostPort
from hashslot.gossip.ids import Address
from hashslot.health.observed import ObservedNode
from hashslot.health.readiness import choose_common_target, explain_not_ready
from hashslot.local.errors import LaunchError

if TYPE_CHECKING:
    from hashslot.local.launching.cluster_dir import StoredMember
    from hashslot.local.launching.cluster_setup import ClusterSetup


def format_address(address: Address) -> str:
    """Return `address` as `host:port`, with brackets around an IPv6 host."""
    return str(HostPort(address.ip, address.port))


def require_admission(node: ObservedNode) -> ObservedNode:
    """Return `node`. Raises: LaunchError if it has rejected the login or the TLS handshake. Waiting would not help."""
    if node.refusal:
        raise LaunchError(f"{explain_not_ready(node)}.")
    return node


class ReadinessCheck:
    """Polls nodes until each one reports that it is ready."""

    def __init__(self, setup: ClusterSetup) -> None:
        """Set up the polling of the members in `setup`. Those that run elsewhere must be listening if they own slots."""
        self._setup = setup
        self._members = [child for child in setup.children if not child.is_joining]
        self._waiting = list(self._members)
        self._external_owners = [node for node in setup.external_members if node.slot_count]
        self.ready_nodes: dict[str, ObservedNode] = {}
        """The state of each node that is ready, by name."""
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
        for child in list(self._waiting):
            node = require_admission(self._setup.observe(child.address))
            if reason := self._explain_not_ready(node):
                return reason
            # Another launcher may have won the port. On Windows, the started process can be a wrapper of the interpreter.
            if os.name == "posix" and node.pid != child.pid:
                return f"another server is listening on {child.name}"
            self.ready_nodes[child.name] = node
            self._waiting.remove(child)
        return ""

    def observe_unready_nodes(self) -> list[ObservedNode]:
        """Return the state of each node that responds and is not known to be ready."""
        nodes = (self._setup.observe(child.address) for child in self._waiting)
        return [node for node in nodes if node.is_reachable]

    def _explain_not_ready(self, node: ObservedNode) -> str:
        """Return why `node` is not ready, or "". Queries the nodes' settings only if the answer depends on them."""
        if reason := explain_not_ready(node):
            return reason
        if not explain_not_ready(node, self._setup.settings.target_sync_replicas):
            return ""
        return explain_not_ready(node, self._common_target)

    @cached_property
    def _common_target(self) -> int:
        """The size that the in-sync sets can reach, since running nodes may differ from the stored settings."""
        targets = [self._fetch_sync_target(child.address) for child in self._members]
        return choose_common_target([self._setup.settings.target_sync_replicas, *targets])

    def _fetch_sync_target(self, address: Address) -> int | None:
        """Return the `target-sync-replicas` at `address`, 0 if the node is not `sync-eligible`, or None if unknown."""
        get = partial(self._setup.observer.execute, (address.ip, address.port), "CONFIG", "GET")
        match get("sync-eligible"), get("target-sync-replicas"):
            case [[_, eligible], [_, target]]:
                return int(target) if eligible == b"yes" else 0
        return None

    def _still_owns_slots(self, owner: StoredMember) -> bool:
        """Return whether the cluster member `owner` still owns slots, according to a local node's CLUSTER NODES.

        Uses the first local node that responds, and returns True if none does.
        """
        for child in self._waiting:
            if known := self._setup.observe(child.address).known_nodes:
                return any(entry.id == owner.id and entry.slots for entry in known.values())
        return True


def _is_listening(address: Address) -> bool:
    """Return whether a TCP connection to `address` succeeds within one second."""
    try:
        socket.create_connection((address.ip, address.port), 1.0).close()
    except OSError:
        return False
    return True
