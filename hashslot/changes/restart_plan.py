"""Decides the order of a rolling restart, and predicts what clients will notice. No I/O."""

from collections import Counter
from collections.abc import Collection, Iterator

from hashslot.gossip.ids import NodeId
from hashslot.health.observed import ObservedCluster, ObservedNode


def order_restarts(observed: ObservedCluster, nodes: Collection[NodeId]) -> list[ObservedNode]:
    """Return `nodes` in the order of their restarts: replicas first, and primaries without a replica last.

    A setting that keeps a node from starting then shows on the node whose absence matters least.
    """

    def rank(node: ObservedNode) -> tuple[bool, bool, int]:
        """Return the sort key of `node`."""
        return bool(node.entry.slots), not observed.replicas_of(node.id), node.host.port

    return sorted((observed.members[node] for node in nodes), key=rank)


def choose_successor(observed: ObservedCluster, primary: ObservedNode) -> ObservedNode | None:
    """Return the replica that takes over before `primary` restarts, or None if it has no replica or no slots.

    A member of the in-sync set is preferred, and then the replica whose zone has the fewest other primaries.
    """
    if not primary.entry.slots:
        return None
    zones = Counter(other.zone for other in observed.primaries if other.id != primary.id)
    return min(
        observed.replicas_of(primary.id),
        key=lambda replica: (replica.sync_state != "in-sync", zones[replica.zone], replica.host.port),
        default=None,
    )


def explain_missing_contact(observed: ObservedCluster, node: NodeId) -> str:
    """Return which node has had no answer on the cluster bus from the restarted `node`, or the reverse. "" if all have."""
    restarted = observed.members[node]
    if restarted.view is None:
        return f"{restarted.name} does not answer: {restarted.error}"
    for other in observed.reachable_nodes:
        for sender, receiver in ((other, restarted), (restarted, other)):
            entry = sender.view.nodes.get(receiver.id) if sender.view else None
            if other.id != node and (entry is None or not entry.connected or entry.awaits_pong):
                return f"{sender.name} gets no answer from {receiver.name} on the cluster bus"
    return ""


def describe_restarts(observed: ObservedCluster, nodes: Collection[NodeId], needed_replicas: int) -> Iterator[str]:
    """Yield the lines of the plan to restart `nodes`. A primary refuses writes with fewer than `needed_replicas`."""
    order = order_restarts(observed, nodes)
    if without_slots := [node.name for node in order if not node.entry.slots]:
        yield f"These nodes restart first, one at a time: {', '.join(without_slots)}."
    owners = [node for node in order if node.entry.slots]
    for node in owners:
        if choose_successor(observed, node) is None:
            yield f"Warning: {node.name} has no replica. It saves its keys, and its shard pauses until it has loaded them."
        else:
            yield f"{node.name} hands over to a replica, and restarts."
    if needed_replicas:
        yield "After each handover, writes get NOREPLICAS until enough replicas have connected to the new primary."
    for node in owners:
        if 0 < len(observed.replicas_of(node.id)) <= needed_replicas:
            yield f"Warning: the shard of {node.name} needs all its replicas, and refuses writes while one restarts."
    if others := [node.name for node in observed.members.values() if node.id not in nodes]:
        yield f"Warning: restart these nodes yourself, because `hashslot up` has not started them: {', '.join(others)}."
