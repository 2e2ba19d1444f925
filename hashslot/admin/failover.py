"""`hashslot cluster failover`: let a replica take its living primary's place, without a lost write or a failed one. I/O."""

from __future__ import annotations

import time

from hashslot.admin import display, resharding
from hashslot.admin.connection import AdminError, ConnectOptions
from hashslot.admin.options import confirm_plan
from hashslot.admin.remote_cluster import RemoteCluster, all_nodes_agree
from hashslot.cluster.admin.checks import format_slots
from hashslot.cluster.admin.observed import HostPort, ObservedCluster, ObservedNode
from hashslot.gossip.ids import NodeId

_ATTEMPT_S = 7.0
"""A node gives a manual failover up after 5 s, and says so in its log only."""
_ATTEMPTS = 3


def run_failover(entry: HostPort, access: ConnectOptions, node: str, *, yes: bool, dry_run: bool) -> None:
    """failover. AdminError when the node is no replica in sync, or does not succeed. A primary already is fine."""
    with RemoteCluster(entry, access) as running:
        resharding.require_healthy(running)
        member = running.observed.find_node(node)
        if member.is_primary:
            display.print_line(f"{member.name} is a primary already.")
            return
        old = _require_synced_primary(running.observed, member)
        siblings = {one.id for one in running.observed.replicas_of(old.id)} - {member.id}
        display.print_line(
            f"{member.name} takes the place of {old.name}: {format_slots(running.observed.slots.get(old.id, []))}."
        )
        if not confirm_plan(yes, dry_run):
            return
        for _ in range(_ATTEMPTS):
            running.execute(member.id, "CLUSTER", "FAILOVER")
            if _wait_for_promotion(running, member.id):
                break
        else:
            raise AdminError(f"{member.name} asked {_ATTEMPTS} times and was not elected: its log says why")
        others = {old.id, *siblings}
        running.wait_until(
            lambda picture: _is_failover_complete(picture, member.id, others), f"that all others follow {member.name}"
        )
        display.print_line(f"Done: {member.name} is the primary, and {old.name} its replica.")


def _require_synced_primary(picture: ObservedCluster, replica: ObservedNode) -> ObservedNode:
    primary = picture.members.get(replica.entry.primary) if replica.entry.primary else None
    if not replica.is_reachable:
        raise AdminError(f"{replica.name} does not answer ({replica.error})")
    if primary is None or not primary.is_reachable:
        raise AdminError(f"the primary of {replica.name} does not answer: an election is up to the nodes themselves")
    if replica.link_status != "up":
        raise AdminError(
            f"{replica.name} is not in sync with {primary.name} ({replica.link_status or 'unknown'}): wait for it"
        )
    return primary


def _wait_for_promotion(cluster: RemoteCluster, node: NodeId) -> bool:
    deadline = time.monotonic() + _ATTEMPT_S
    while time.monotonic() < deadline:
        if cluster.refresh().members[node].is_primary:
            return True
        time.sleep(0.05)
    return False


def _is_failover_complete(picture: ObservedCluster, node: NodeId, others: set[NodeId]) -> bool:
    """Whether everyone knows the new owner, and the old one and its other replicas, where they answer, follow it."""
    in_sync = {one.id for one in picture.replicas_of(node) if one.link_status == "up"}
    return all_nodes_agree(picture) and others & {one.id for one in picture.reachable_nodes} <= in_sync
