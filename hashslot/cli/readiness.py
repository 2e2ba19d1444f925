"""Determines whether a local cluster is usable, and explains why not. Performs I/O: sockets."""

from __future__ import annotations

import socket
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from hashslot.cli.cluster_dir import StoredMember
from hashslot.cli.probe import StatusProbe
from hashslot.cluster.wait_advice import explain_wait
from hashslot.gossip.ids import Address
from hashslot.gossip.messages import SLOT_COUNT

if TYPE_CHECKING:
    import ssl

StatusFields = dict[str, str]


def format_address(address: Address) -> str:
    """Return `address` as `host:port`, with brackets around an IPv6 host."""
    return f"[{address.ip}]:{address.port}" if ":" in address.ip else f"{address.ip}:{address.port}"


class ReadinessCheck:
    """Polls nodes until each one reports that it is ready.

    `local` are the nodes that the launcher has started and `external` are the other members. `login` holds the
    arguments of AUTH.
    """

    def __init__(
        self,
        local: Sequence[Address],
        external: Sequence[StoredMember],
        login: Sequence[str],
        tls: ssl.SSLContext | None = None,
        target_sync_replicas: int = 0,
    ) -> None:
        """Set up the polling of the `local` nodes, which the launcher has started, until they are ready.

        `external` are the members that run elsewhere; those that own slots must be listening too. `login` holds the
        arguments of AUTH, and `tls` is the context to connect with, if any. `target_sync_replicas` is the nodes' setting.
        """
        self._target_sync_replicas = target_sync_replicas
        self._waiting = {format_address(node): StatusProbe(node.ip, node.port, login, tls) for node in local}
        self._external_owners = [node for node in external if node.slot_count]
        self.statuses: dict[str, StatusFields] = {}
        """The INFO and CLUSTER INFO fields of each node that is ready, by node name."""
        self.is_waiting_for_external_node = False
        """True while the blocker is an external member, which only the user can start."""

    def find_blocker(self) -> str:
        """Return what keeps the cluster from being usable, or "" if it is usable.

        Stops at the first node that is not ready: the others are unlikely to be further along, and polling them would
        take CPU time from their startup.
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
            if reason := _explain_not_ready(name, status) or explain_sync_pending(name, status, self._target_sync_replicas):
                return reason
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
        self._waiting[name].take_over()

    def _still_owns_slots(self, owner: StoredMember) -> bool:
        """Return whether the cluster member `owner` still owns slots, according to a local node's CLUSTER NODES.

        Uses the first local node that responds, and returns True if none does.
        """
        for probe in self._waiting.values():
            if (status := probe.fetch_status()) and "nodes" in status:
                lines = [line.split() for line in status["nodes"].splitlines()]
                return any(fields[0] == owner.id and len(fields) > 8 for fields in lines)
        return True


def _is_listening(address: Address) -> bool:
    """Return whether a TCP connection to `address` succeeds within one second."""
    try:
        socket.create_connection((address.ip, address.port), 1.0).close()
    except OSError:
        return False
    return True


def _explain_not_ready(name: str, status: StatusFields) -> str:
    """Return a message that says why the node `name` is not ready to serve, or "" if it is ready.

    `status` holds the node's INFO and CLUSTER INFO fields, and is empty if the node did not respond.
    """
    if not status:
        return f"{name} is not responding yet"
    if "refusal" in status:
        remedy = "Set a masteruser and masterauth that may run CLUSTER and INFO"
        return f"{name} rejected the status query ({status['refusal']}). {remedy}"
    if status.get("loading") == "1":
        return f"{name} is loading its data ({status.get('loading_loaded_perc', '?')} %)"
    if status.get("cluster_state", "ok") != "ok":
        for address, slots in _find_failing_owners(status["nodes"]):
            explanation = "the flag is cleared once that node has been responding for a while"
            return f"{name} has flagged {address}, which owns {slots:,} slots, as failed; {explanation}"
        missing = SLOT_COUNT - int(status.get("cluster_slots_assigned", SLOT_COUNT))
        if missing:
            return f"{missing:,} slots have no owner. Assign them with `hashslot cluster fix {name}`"
        if status.get("sync_state") in ("pending", "fenced"):
            return explain_sync_pending(name, status, -1)
        return f"{name} has not reached the other nodes yet"
    if status.get("role") == "slave" and status.get("master_link_status") != "up":
        return f"{name} is syncing from {status.get('master_host')}:{status.get('master_port')}"
    return ""


def explain_sync_pending(name: str, status: StatusFields, target: int) -> str:
    """Return why synchronous replication is not established on the node `name`, or "" if it is or is not in use.

    `status` holds its INFO replication fields. `target` is `target-sync-replicas`: the size of a full set, or -1 for all.
    """
    state = status.get("sync_state")
    if status.get("role") == "master":
        is_waiting = state in ("pending", "fenced") or (state == "off" and target != 0 and bool(status.get("slots")))
        return f"{name} has not been confirmed as a synchronous primary (sync_state:{state})" if is_waiting else ""
    if state in ("off", "catching-up") and (target < 0 or int(status["sync_replicas"]) < target):
        return f"{name} has not joined the in-sync set of its shard"
    return ""


def explain_waiting_shard(statuses: Mapping[str, StatusFields]) -> str:
    """Return for which nodes the first synchronous shard in `statuses` that waits does so, and the remedy. Or ""."""
    for name, status in statuses.items():
        addresses = {fields[0]: fields[1].partition("@")[0] for fields in map(str.split, status["nodes"].splitlines())}
        awaited = [addresses.get(node, node) for node in status.get("sync_waiting_for", "").split()]
        if awaited and (explanation := explain_wait(status["sync_state"], awaited)):
            return f"{name} {explanation[0]}: {explanation[1]}"
    return ""


def find_stranded_shards(statuses: Mapping[str, StatusFields]) -> dict[str, str]:
    """Return the fenced primaries in `statuses` that no node can replace, each with its shard's node with the most data."""
    stranded = {}
    for name, status in statuses.items():
        if status.get("sync_state") == "fenced" and status.get("sync_waiting_for") == "":
            replicas = {fields[0] for fields in map(str.split, status["nodes"].splitlines()) if fields[3] == status["id"]}
            shard = [name, *(other for other in statuses if statuses[other]["id"] in replicas)]
            stranded[name] = max(shard, key=lambda node: int(statuses[node].get("master_repl_offset", 0)))
    return stranded


def _find_failing_owners(nodes: str) -> Iterator[tuple[str, int]]:
    """Yield the address and slot count of each slot owner flagged FAIL or PFAIL in the CLUSTER NODES text `nodes`."""
    for fields in map(str.split, nodes.splitlines()):
        if len(fields) > 8 and fields[2].split(",")[-1].rstrip("?") == "fail":
            ranges = [field.split("-") for field in fields[8:] if not field.startswith("[")]
            yield fields[1].partition("@")[0], sum(int(slot_range[-1]) - int(slot_range[0]) + 1 for slot_range in ranges)
