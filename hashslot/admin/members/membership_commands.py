"""`hashslot cluster add-node`, `del-node` and `forget`: report the plan, confirm it and run it. Performs I/O."""

from hashslot.admin.members import membership, synchronous
from hashslot.admin.moves import resharding
from hashslot.admin.moves.resharding import MoveResult
from hashslot.admin.moves.slot_mover import MoveOptions
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.admin.reporter import Reporter
from hashslot.client.options import ConnectOptions
from hashslot.formats.host_port import HostPort
from hashslot.health.zones import list_shard_zones
from hashslot.placement.moves import plan_evacuation


def run_add_node(
    new: HostPort,
    seed: HostPort,
    connect_options: ConnectOptions,
    reporter: Reporter,
    *,
    replica_of: str | None,
    replica: bool,
    allow_weaker: bool = False,
) -> None:
    """Run `add-node`: add the empty node `new` to the cluster at `seed`, by default as a primary without slots.

    With `replica_of`, the new node replicates the named primary; with `replica`, the primary that most needs a
    replica in its zone.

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
        reporter.report(f"{new} ({member.server}{f', in {member.zone}' if member.zone else ''}) joins the cluster {role}.")
        reporter.report(*notes)
        if primary and member.zone and set(list_shard_zones(cluster.observed, primary)) == {member.zone}:
            reporter.report(f"Warning: that shard has no node outside {member.zone}, and would be lost with the zone.")
        if not reporter.confirm():
            return
        membership.add_member(cluster, member, primary)
        if primary:
            reporter.report(*synchronous.wait_until_in_sync(cluster, member, primary))
        reporter.report(f"Done: all {len(cluster.observed.reachable_nodes)} nodes know {new}.")
        if not primary:
            reporter.report(f"To give it slots: hashslot cluster rebalance {seed} --use-empty-primaries")


def run_del_node(
    seed: HostPort,
    connect_options: ConnectOptions,
    node: str,
    move_options: MoveOptions,
    reporter: Reporter,
    *,
    evacuate: bool,
) -> MoveResult:
    """Run `del-node`: remove `node` from the cluster at `seed` and reset it. With `evacuate`, move its slots first.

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
            reporter.report(
                f"Its replica {replica.name} moves to {primary.name}, or to the primary with the fewest replicas by then."
            )
        reporter.report(f"{member.name} {member.id[:8]} leaves the cluster and is reset.")
        if owned:
            moves = plan_evacuation(cluster.observed.slots, member.id)
            if (result := resharding.confirm_and_move(cluster, moves, move_options, reporter)) is None:
                return MoveResult()
            # A Redis or Valkey node that lost its last slot may have become a replica of the new owner.
            member = cluster.observed.members[member.id]
        elif reporter.confirm():
            result = MoveResult()
        else:
            return MoveResult()
        reporter.report(*membership.remove_member(cluster, member))
        return result


def run_forget(seed: HostPort, connect_options: ConnectOptions, node: str, reporter: Reporter) -> None:
    """Run `forget`: send CLUSTER FORGET for the dead node `node` to all reachable nodes of the cluster at `seed`.

    Raises: AdminError if `node` still answers, owns slots or has reachable replicas.
    """
    with RemoteCluster(seed, connect_options) as cluster:
        member = cluster.observed.find_node(node)
        membership.check_forgettable(cluster, member)
        others = len(cluster.observed.reachable_nodes)
        reporter.report(f"{member.name} {member.id[:8]} ({member.error}) is forgotten by {others} nodes.")
        if reporter.confirm():
            membership.forget_everywhere(cluster, member.id)
            membership.require_forgotten(cluster, member.id)
            reporter.report(*membership.describe_uninformed(cluster.observed, member.id))
            reporter.report("Done. Reset the node before you start it again, so that it does not try to rejoin.")
