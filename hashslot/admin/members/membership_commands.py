"""`hashslot cluster add-node`, `del-node` and `forget`: print the plan, confirm it and run it. Performs I/O."""

from typing import Any

from hashslot.admin import display
from hashslot.admin.members import membership, synchronous
from hashslot.admin.moves import resharding
from hashslot.admin.options import confirm_plan
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.client.options import ConnectOptions
from hashslot.formats.host_port import HostPort
from hashslot.health.zones import list_shard_zones
from hashslot.placement.moves import plan_evacuation


def run_add_node(
    new: HostPort,
    seed: HostPort,
    connect_options: ConnectOptions,
    *,
    replica_of: str | None,
    replica: bool,
    allow_weaker: bool = False,
    yes: bool,
    dry_run: bool,
) -> None:
    """Run `add-node`: add the empty node `new` to the cluster at `seed`, by default as a primary without slots.

    With `replica_of`, the new node replicates the named primary; with `replica`, the primary that most needs a
    replica in its zone. Prints the plan and asks for confirmation first: `yes` skips the question, and `dry_run` stops after
    printing.

    Raises: AdminError if the node is in use, if the cluster is not healthy, or if the node lacks the settings of a
        synchronous cluster and `allow_weaker` is not set.
    """
    with RemoteCluster(seed, connect_options) as cluster:
        membership.reject_swapped_addresses(cluster, [new], "name the new node first, then a node of the cluster")
        resharding.require_healthy(cluster)
        primary = None
        if replica_of:
            primary = resharding.find_primary(cluster.observed, replica_of)
        member = membership.require_empty_node(cluster, new)
        if replica:
            primary = membership.choose_primary_for_replica(cluster.observed, member.zone)
        if primary:
            cluster.check_replica(new, primary)
        notes = synchronous.check_new_node(cluster, member, primary, allow_weaker=allow_weaker)
        notes += membership.check_peer_login(cluster, member, allow_weaker=allow_weaker)
        role = f"as a replica of {primary.name}" if primary else "as a primary without slots"
        display.print_line(
            f"{new} ({member.server}{f', in {member.zone}' if member.zone else ''}) joins the cluster {role}."
        )
        for line in notes:
            display.print_line(line)
        if primary and member.zone and set(list_shard_zones(cluster.observed, primary)) == {member.zone}:
            display.print_line(f"Warning: that shard has no node outside {member.zone}, and would be lost with the zone.")
        if not confirm_plan(yes, dry_run):
            return
        membership.add_member(cluster, member, primary)
        if primary:
            for line in synchronous.wait_until_in_sync(cluster, member, primary):
                display.print_line(line)
        display.print_line(f"Done: all {len(cluster.observed.reachable_nodes)} nodes know {new}.")
        if not primary:
            display.print_line(f"To give it slots: hashslot cluster rebalance {seed} --use-empty-primaries")


def run_del_node(
    seed: HostPort, connect_options: ConnectOptions, node: str, *, evacuate: bool, yes: bool, dry_run: bool, **move_args: Any
) -> None:
    """Run `del-node`: remove `node` from the cluster at `seed` and reset it. With `evacuate`, move its slots first.

    Prints the plan and asks for confirmation first: `yes` skips the question, and `dry_run` stops after printing.
    `move_args` holds the values of --method, --pipeline, --migrate-timeout, --replace and --allow-eviction.

    Raises: AdminError if the node owns slots and `evacuate` is false, or if moving them fails.
    """
    with RemoteCluster(seed, connect_options) as cluster:
        member = cluster.observed.find_node(node)
        membership.check_removable(cluster, member, evacuate=evacuate)
        owned = member.is_primary and cluster.observed.slots.get(member.id)
        if owned:
            resharding.require_healthy(cluster)
        for replica in cluster.observed.replicas_of(member.id):
            primary = membership.choose_replacement_primary(cluster.observed, member, replica.zone)
            if replica.is_reachable:
                cluster.check_replica(replica.host, primary)
            display.print_line(
                f"Its replica {replica.name} moves to {primary.name}, or to the primary with the fewest replicas by then."
            )
        display.print_line(f"{member.name} {member.id[:8]} leaves the cluster and is reset.")
        if owned:
            moves = plan_evacuation(cluster.observed.slots, member.id)
            options = resharding.build_move_options(**move_args)
            if not resharding.confirm_and_move(cluster, moves, options, yes=yes, dry_run=dry_run):
                return
            # A Redis or Valkey node that lost its last slot may have become a replica of the new owner.
            member = cluster.observed.members[member.id]
        elif not confirm_plan(yes, dry_run):
            return
        for line in membership.remove_member(cluster, member):
            display.print_line(line)


def run_forget(seed: HostPort, connect_options: ConnectOptions, node: str, *, yes: bool, dry_run: bool) -> None:
    """Run `forget`: send CLUSTER FORGET for the dead node `node` to all reachable nodes of the cluster at `seed`.

    Prints the plan and asks for confirmation first: `yes` skips the question, and `dry_run` stops after printing.

    Raises: AdminError if `node` still answers, owns slots or has reachable replicas.
    """
    with RemoteCluster(seed, connect_options) as cluster:
        member = cluster.observed.find_node(node)
        membership.check_forgettable(cluster, member)
        others = len(cluster.observed.reachable_nodes)
        display.print_line(f"{member.name} {member.id[:8]} ({member.error}) is forgotten by {others} nodes.")
        if confirm_plan(yes, dry_run):
            membership.forget_everywhere(cluster, member.id)
            membership.require_forgotten(cluster, member.id)
            for line in membership.describe_uninformed(cluster.observed, member.id):
                display.print_line(line)
            display.print_line("Done. Reset the node before you start it again, so that it does not try to rejoin.")
