"""`hashslot cluster add-node`, `del-node` and `forget`: show what would happen, ask, do it, say what comes next. I/O."""

from __future__ import annotations

from typing import Any

from hashslot.admin import display, membership, resharding
from hashslot.admin.connection import ConnectOptions
from hashslot.admin.options import confirm_plan
from hashslot.admin.remote_cluster import RemoteCluster
from hashslot.cluster.admin.moves import plan_evacuation as evacuation
from hashslot.cluster.admin.observed import HostPort


def run_add_node(
    new: HostPort,
    entry: HostPort,
    access: ConnectOptions,
    *,
    replica_of: str | None,
    replica: bool,
    yes: bool,
    dry_run: bool,
) -> None:
    """add-node. AdminError when the node is not free or the cluster is not sound."""
    with RemoteCluster(entry, access) as running:
        resharding.require_healthy(running)
        primary = None
        if replica_of:
            primary = resharding.find_primary(running.observed, replica_of)
        elif replica:
            primary = membership.choose_primary_for_replica(running.observed)
        member = membership.require_empty_node(running, new)
        role = f"as a replica of {primary.name}" if primary else "as a primary without slots"
        display.print_line(f"{new} ({member.server}) joins the cluster {role}.")
        if not confirm_plan(yes, dry_run):
            return
        membership.add_member(running, member, primary)
        display.print_line(f"Done: all {len(running.observed.reachable_nodes)} nodes know {new}.")
        if not primary:
            display.print_line(f"To give it slots: hashslot cluster rebalance {entry} --use-empty-primaries")


def run_del_node(
    entry: HostPort, access: ConnectOptions, node: str, *, evacuate: bool, yes: bool, dry_run: bool, **how: Any
) -> None:
    """del-node. AdminError when it owns slots and is not to be emptied, or can not be."""
    with RemoteCluster(entry, access) as running:
        member = running.observed.find_node(node)
        membership.check_removable(running, member, evacuate=evacuate)
        owned = member.is_primary and running.observed.slots.get(member.id)
        if owned:
            resharding.require_healthy(running)
        for one in running.observed.replicas_of(member.id):
            primary = membership.choose_replacement_primary(running.observed, member)
            display.print_line(
                f"{one.name}, its replica, follows {primary.name} then, unless that has more replicas by then."
            )
        display.print_line(f"{member.name} {member.id[:8]} leaves the cluster and is reset.")
        if owned:
            moves = evacuation(running.observed.slots, member.id)
            if not resharding.confirm_and_move(
                running,
                moves,
                resharding.build_move_options(how["method"], how["pipeline"], how["migrate_timeout"], how["replace"]),
                yes=yes,
                dry_run=dry_run,
            ):
                return
            # Real servers that are emptied may have become a replica of who took their last slot.
            member = running.observed.members[member.id]
        elif not confirm_plan(yes, dry_run):
            return
        for line in membership.remove_member(running, member):
            display.print_line(line)


def run_forget(entry: HostPort, access: ConnectOptions, node: str, *, yes: bool, dry_run: bool) -> None:
    """forget. AdminError when it is not gone, or something hangs on it."""
    with RemoteCluster(entry, access) as running:
        member = running.observed.find_node(node)
        membership.check_forgettable(running, member)
        others = len(running.observed.reachable_nodes)
        display.print_line(f"{member.name} {member.id[:8]} ({member.error}) is forgotten by {others} nodes.")
        if confirm_plan(yes, dry_run):
            membership.forget_everywhere(running, member.id)
            display.print_line(
                "Done. It stays out as long as it does not come back within a minute, or for good once reset."
            )
