"""The fields of INFO cluster that show faults outside the cluster's own state, for alerts and `hashslot cluster check`."""

from typing import TYPE_CHECKING

from hashslot.node.state.client import SlowPathFlags

if TYPE_CHECKING:
    from hashslot.node.assembly.node import Node

_MAX_LAG_S = 2
"""A replica that has been silent for longer may have left its link behind, and returned at another address."""


def build_alert_fields(node: Node) -> dict[str, int | str]:
    """Return the fields about refused writes and unknown replicas. Those with text appear only during such a fault."""
    refusal = _find_write_refusal(node)
    fields: dict[str, int | str] = {"cluster_writes_refused": int(bool(refusal))}
    if refusal:
        fields["cluster_write_error"] = refusal
    if unknown := _list_unknown_replicas(node):
        fields["cluster_unknown_replicas"] = " ".join(unknown)
    return fields


def _find_write_refusal(node: Node) -> str:
    """Return the error code with which this primary refuses writes to its slots, or "" if it accepts them or has none."""
    if node.cluster is None or not node.cluster.myself.owns_slots:
        return ""
    if node.memory.is_full:
        return "OOM"
    if node.flags.mask & (SlowPathFlags.SAVE_FAILED | SlowPathFlags.AOF_FAILED) or node.cluster.is_abstaining:
        return "MISCONF"
    if node.flags.mask & SlowPathFlags.TOO_FEW_REPLICAS:
        return node.replication.too_few_replicas_error.split()[0]
    return ""


def _list_unknown_replicas(node: Node) -> list[str]:
    """Return the addresses of the connected replicas that take themselves for members, but are unknown to this node."""
    now_ms = node.io.monotonic_ms()
    connected = {
        replica.address
        for replica in node.replication.primary_side.replicas.values()
        if replica.capabilities.shard_id and replica.lag_s(now_ms) <= _MAX_LAG_S
    }
    # Behind NAT, a member's connection has another address than its entry, so only a surplus counts.
    if node.cluster is None or len(connected) <= len(node.cluster.myself.replicas):
        return []
    known = {(member.address.ip, member.address.port) for member in node.cluster.members.values()}
    return [f"{ip}:{port}" for ip, port in sorted(connected - known)]
