"""Parses a local node's status, and explains what a start still waits for. No I/O.

A node *serves* if it answers requests for keys. It is *ready* if its replication is established too. A cluster of ready
nodes can still be degraded: `hashslot/health/verdict.py` alone decides its health.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from hashslot.client.replies import NodeReplyError, parse_info_fields, reply_to_text
from hashslot.cluster.outage_advice import explain_outage, explain_wait
from hashslot.cluster.slots import SlotRange, format_range
from hashslot.formats.host_port import split_host_port
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.health.observed import (
    NodeEntry,
    build_observed_node,
    choose_best_copy,
    is_serving,
    parse_down_reason,
    parse_nodes_reply,
)

STATUS_REQUESTS = (
    ("CLUSTER", "INFO"),
    ("INFO", "replication"),
    ("INFO", "persistence"),
    ("INFO", "cluster"),
    ("CLUSTER", "NODES"),
)
TLS_REFUSAL = "TLS: "
"""Begins the "refusal" in the status of a node with which the TLS handshake fails."""
StatusFields = dict[str, str]
"""A result of `parse_status`, or {} for a node that does not respond."""
Layout = dict[str, tuple[tuple[SlotRange, ...], str | None]]
"""For each node ID, its slot ranges and the ID of its primary."""


def parse_status(replies: Sequence[Any]) -> StatusFields:
    """Return the fields in a node's `replies` to `STATUS_REQUESTS`.

    The result also has "id", "slots" (the node's own slot ranges) and "nodes" (the text of CLUSTER NODES). If the
    node replies NOAUTH or NOPERM, the only key is "refusal", with the error text.
    """
    for reply in replies:
        if isinstance(reply, NodeReplyError) and str(reply).startswith(("NOAUTH ", "NOPERM ")):
            return {"refusal": str(reply)}
    *sections, nodes = (reply_to_text(reply) if isinstance(reply, bytes) else "" for reply in replies)
    fields = parse_info_fields("".join(sections))
    if not nodes:  # A standalone server.
        return {**fields, "id": "", "slots": "", "nodes": ""}
    view = parse_nodes_reply(nodes)
    slots = " ".join(map(format_range, view.nodes[view.myself].slots))
    return {**fields, "id": view.myself, "slots": slots, "nodes": nodes}


def parse_members(nodes: str) -> dict[str, NodeEntry]:
    """Parse the CLUSTER NODES text `nodes` into entries by node ID. A standalone server's empty text gives {}."""
    return {entry.id: entry for entry in parse_nodes_reply(nodes).nodes.values()} if nodes else {}


def get_layout(members: Iterable[NodeEntry]) -> Layout:
    """Return (slot ranges, ID of its primary) for each of the CLUSTER NODES entries `members`, by node ID."""
    return {entry.id: (entry.slots, entry.primary) for entry in members}


def explain_not_serving(name: str, status: StatusFields) -> str:
    """Return why the node `name` does not serve, or "" if it does."""
    if not status:
        return f"{name} is not responding yet"
    if "refusal" in status:
        return _explain_refusal(name, status["refusal"])
    if is_serving(status):
        return ""
    if status.get("loading") == "1":
        return f"{name} is loading its data ({status.get('loading_loaded_perc', '?')} %)"
    if status.get("cluster_state", "ok") != "ok":
        for owner in parse_members(status["nodes"]).values():
            if owner.slots and owner.flags & {"fail", "fail?"}:
                slots = sum(last - first + 1 for first, last in owner.slots)
                explanation = "the flag is cleared once that node has been responding for a while"
                return f"{name} has flagged {owner.host}:{owner.port}, which owns {slots:,} slots, as failed; {explanation}"
        if missing := SLOT_COUNT - int(status.get("cluster_slots_assigned", SLOT_COUNT)):
            return f"{missing:,} slots have no owner. Assign them with `hashslot cluster fix {name}`"
        return _explain_unconfirmed(name, status, "pending", "fenced") or _explain_down_reason(name, status)
    return _explain_unconfirmed(name, status, "pending")


def _explain_refusal(name: str, refusal: str) -> str:
    """Return a message, with a remedy, about the `refusal` in the status of the node `name`."""
    if refusal.startswith(TLS_REFUSAL):
        return (
            f"the TLS handshake with {name} fails ({refusal.removeprefix(TLS_REFUSAL)}). tls-ca-cert-file must have the "
            "authority of the certificate in use. Renew an expired one and, if the cluster runs, run `hashslot restart`"
        )
    if refusal.startswith("NOAUTH"):
        return (
            f"{name} rejects the stored password. If you have changed it on the running nodes, store the new one with "
            "`hashslot restart --setting requirepass=PASSWORD`, and likewise masterauth if the cluster has that setting"
        )
    return f"{name} rejected the status query ({refusal}). Set a masteruser and masterauth that may run CLUSTER and INFO"


def _explain_down_reason(name: str, status: StatusFields) -> str:
    """Return the reason that the node `name` gives for its `cluster_state:fail`."""
    reason = parse_down_reason(status)
    if reason is None:
        return f"{name} has not reached the other nodes yet"
    cause, _ = explain_outage(reason, _list_addresses(status, "cluster_down_waiting_for"))
    return f"{name} {cause}"


def _list_addresses(status: StatusFields, field: str) -> list[str]:
    """Return the addresses of the nodes whose IDs are in a `field` of `status`."""
    addresses = {node: f"{entry.host}:{entry.port}" for node, entry in parse_members(status["nodes"]).items()}
    return [addresses.get(node, node) for node in status.get(field, "").split()]


def explain_not_ready(name: str, status: StatusFields, target: int = 0) -> str:
    """Return why the node `name` is not ready, or "" if it is.

    `target` is the size of the in-sync sets to wait for, as in `target-sync-replicas`: -1 for all replicas.
    """
    if reason := explain_not_serving(name, status):
        return reason
    if status.get("role") != "slave":
        return _explain_unconfirmed(name, status, "fenced", *(["off"] if target and status["slots"] else []))
    if status.get("master_link_status") != "up":
        return f"{name} is syncing from {status.get('master_host')}:{status.get('master_port')}"
    if status.get("sync_state") in ("off", "catching-up") and (target < 0 or int(status["sync_replicas"]) < target):
        return f"{name} has not joined the in-sync set of its shard"
    return ""


def choose_common_target(targets: Iterable[int | None]) -> int:
    """Return the size of the in-sync sets that nodes with these `targets` all aim for: -1 for all replicas.

    The targets can differ after CONFIG SET. None stands for an unknown one.
    """
    return min((target for target in targets if target is not None and target >= 0), default=-1)


def _explain_unconfirmed(name: str, status: StatusFields, *states: str) -> str:
    """Return a message that the node `name` has yet to be confirmed as a synchronous primary.

    Returns "" unless the `sync_state` in its INFO fields `status` is one of `states`.
    """
    state = status.get("sync_state")
    return f"{name} has not been confirmed as a synchronous primary (sync_state:{state})" if state in states else ""


def are_replicas_online(primary: StatusFields, replicas: Sequence[StatusFields]) -> bool:
    """Return whether all `replicas` have their link up, and `primary` counts them as online. Needs only INFO replication."""
    online = sum("state=online" in value for value in primary.values())
    return online >= len(replicas) and all(replica.get("master_link_status") == "up" for replica in replicas)


def explain_waiting_shard(statuses: Mapping[str, StatusFields]) -> str:
    """Return a message about the first synchronous node in `statuses` that waits for other nodes, or "" if none does.

    The message names the awaited nodes, and gives a remedy.
    """
    for name, status in statuses.items():
        awaited = _list_addresses(status, "sync_waiting_for")
        if awaited and (explanation := explain_wait(status["sync_state"], awaited)):
            return f"{name} {explanation[0]}: {explanation[1]}"
    return ""


def find_stranded_shards(statuses: Mapping[str, StatusFields]) -> dict[str, str]:
    """Find the synchronous shards that cannot serve, because no node is known to have all acknowledged writes.

    Returns a dict from the name of each such shard's primary to the name of the shard's node with the best copy. A copy that
    is still being loaded is unknown, so its shard is left out.
    """
    nodes = [
        build_observed_node(split_host_port(name), parse_nodes_reply(status["nodes"]), status)
        for name, status in statuses.items()
        if status["nodes"]
    ]
    stranded = {}
    for primary in nodes:
        shard = [primary, *(node for node in nodes if node.entry.primary == primary.id)]
        if primary.sync_state == "fenced" and not primary.sync_waiting_for and not any(node.is_loading for node in shard):
            stranded[primary.name] = choose_best_copy(shard).name
    return stranded
