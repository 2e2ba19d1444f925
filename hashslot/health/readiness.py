"""The conditions that the tools wait for. No I/O.

A node *serves* if it answers requests for keys (`ObservedNode.is_serving`). It is *ready* if its replication is established
too. A cluster of ready nodes can still be degraded: `verdict.py` decides its health, and lists the obstacles to a change.
Each `explain_` function returns "" once its condition holds.
"""

from collections.abc import Collection, Iterable, Mapping

from hashslot.cluster.outage_advice import explain_outage, explain_wait
from hashslot.formats.host_port import HostPort
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.health import phases
from hashslot.health.observed import NodeEntry, ObservedCluster, ObservedNode, choose_best_copy

TLS_REFUSAL = "TLS: "
"""Begins the `refusal` of a node with which the TLS handshake fails."""


def explain_not_serving(node: ObservedNode) -> str:
    """Return why `node` does not serve."""
    if node.refusal:
        return _explain_refusal(node.name, node.refusal)
    match node.phase:
        case phases.SILENT:
            return f"{node.name} is not responding yet"
        case phases.LOADING:
            return f"{node.name} is loading its data ({node.loaded_percent} %)"
        case phases.DOWN:
            return _explain_down(node)
        case phases.UNCONFIRMED:
            return _explain_unconfirmed(node)
    return ""


def explain_not_ready(node: ObservedNode, target: int = 0) -> str:
    """Return why `node` is not ready.

    `target` is the size of the in-sync sets to wait for, as in `target-sync-replicas`: -1 for all replicas.
    """
    if reason := explain_not_serving(node):
        return reason
    if node.phase == phases.UNLINKED:
        return f"{node.name} is syncing from {node.primary_address or 'its primary'}"
    if node.is_primary:
        has_not_started = target and node.entry.slots and node.sync_mode == "off"
        return _explain_unconfirmed(node) if has_not_started or node.sync_state == "fenced" else ""
    if node.sync_mode in ("off", "catching-up") and (target < 0 or len(node.sync_replica_ids) < target):
        return f"{node.name} has not joined the in-sync set of its shard"
    return ""


def are_replicas_online(primary: ObservedNode, replicas: Collection[ObservedNode]) -> bool:
    """Return whether all `replicas` have their link up, and `primary` counts them as online."""
    return primary.online_replicas >= len(replicas) and all(replica.link_status == "up" for replica in replicas)


def have_same_roles[Id: str](first: Mapping[Id, NodeEntry], second: Mapping[Id, NodeEntry]) -> bool:
    """Return whether the entries of two CLUSTER NODES replies show the same members, with the same slots and primaries."""
    return first.keys() == second.keys() and all(entry.role == second[node].role for node, entry in first.items())


def all_nodes_agree(observed: ObservedCluster) -> bool:
    """Return whether all reachable nodes know each other and report the same slot owners.

    If all slots are covered, every node must also report `cluster_state:ok`.
    """
    from hashslot.health import checks  # Imported late, because a new cluster starts without it.

    if checks.find_owner_disagreements(observed) or checks.find_conflicting_claims(observed):
        return False
    reachable = observed.reachable_nodes
    all_covered = not checks.find_uncovered_slots(observed)
    return all(
        (member.state == "ok" or not all_covered) and all(other.id in member.known_nodes for other in reachable)
        for member in reachable
    )


def choose_common_target(targets: Iterable[int | None]) -> int:
    """Return the size of the in-sync sets that nodes with these `targets` all aim for: -1 for all replicas.

    The targets can differ after CONFIG SET. None stands for an unknown one.
    """
    return min((target for target in targets if target is not None and target >= 0), default=-1)


def explain_waiting_shard(nodes: Iterable[ObservedNode]) -> str:
    """Return a message, with a remedy, about the first synchronous one of `nodes` that waits for other nodes."""
    for node in nodes:
        awaited = _list_addresses(node, node.sync_waiting_for)
        if awaited and (explanation := explain_wait(node.sync_mode, awaited)):
            return f"{node.name} {explanation[0]}: {explanation[1]}"
    return ""


def find_stranded_shards(nodes: Collection[ObservedNode]) -> dict[str, HostPort]:
    """Find the synchronous shards that cannot serve, because none of `nodes` is known to have all acknowledged writes.

    Returns a dict from the name of each such shard's primary to the address of its node with the best copy. A copy that is
    still being loaded is unknown, so its shard is left out.
    """
    stranded = {}
    for primary in nodes:
        shard = [primary, *(node for node in nodes if node.entry.primary == primary.id)]
        if primary.sync_state == "fenced" and not primary.sync_waiting_for and not any(node.is_loading for node in shard):
            stranded[primary.name] = choose_best_copy(shard).host
    return stranded


def _explain_refusal(name: str, refusal: str) -> str:
    """Return a message, with a remedy, about the `refusal` of a local cluster's stored login by its node `name`."""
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


def _explain_down(node: ObservedNode) -> str:
    """Return the cause of the `cluster_state:fail` of `node`."""
    for owner in node.known_nodes.values():
        if owner.slots and owner.flags & {"fail", "fail?"}:
            return (
                f"{node.name} has flagged {owner.host}:{owner.port}, which owns {owner.slot_count:,} slots, as failed; "
                "the flag is cleared once that node has been responding for a while"
            )
    if missing := SLOT_COUNT - node.assigned_slots:
        return f"{missing:,} slots have no owner. Assign them with `hashslot cluster fix {node.name}`"
    if node.sync_state in ("pending", "fenced"):
        return _explain_unconfirmed(node)
    if node.down_reason is None:
        return f"{node.name} has not reached the other nodes yet"
    cause, _ = explain_outage(node.down_reason, _list_addresses(node, node.down_waiting_for))
    return f"{node.name} {cause}"


def _explain_unconfirmed(node: ObservedNode) -> str:
    """Return a message that `node` has yet to be confirmed as a synchronous primary."""
    return f"{node.name} has not been confirmed as a synchronous primary (sync_state:{node.sync_mode})"


def _list_addresses(node: ObservedNode, others: Iterable[NodeId]) -> list[str]:
    """Return the addresses under which `node` knows the `others`."""
    addresses = {entry.id: f"{entry.host}:{entry.port}" for entry in node.known_nodes.values()}
    return [addresses.get(other, other) for other in others]
