"""Check the result of a change before a command reports its success. Performs I/O."""

from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager

from hashslot.admin.remote.connection import AdminError
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.client.replies import parse_info_fields
from hashslot.gossip.ids import NodeId
from hashslot.health.checks import AOF_ERROR, format_slots
from hashslot.health.observed import ObservedCluster
from hashslot.health.readiness import all_nodes_agree
from hashslot.placement.moves import Move


def require_working(observed: ObservedCluster, nodes: Collection[NodeId], change: str) -> None:
    """Check that each of `nodes` answers and can write its append-only file after its `change`, such as "has joined".

    Raises: AdminError otherwise.
    """
    for node in nodes:
        member = observed.members.get(node)
        if member is None:
            raise AdminError(f"the node {node[:8]} {change}, but has left the cluster: see its log")
        if not member.is_reachable:
            raise AdminError(f"{member.name} {change}, but does not answer any more ({member.error}): start it again")
        if member.has_aof_error:
            raise AdminError(f"{member.name} {change}, but {AOF_ERROR}: see its log")


def require_moved(cluster: RemoteCluster, moves: Sequence[Move]) -> None:
    """Wait until all nodes agree, and check that the target of each of `moves` works and owns its slots.

    Raises: AdminError otherwise.
    """

    def is_settled(observed: ObservedCluster) -> bool:
        """Return whether all nodes in `observed` agree on the slot owners after the moves.

        Raises: AdminError if the target of a move has failed, because the nodes may then never agree.
        """
        require_working(observed, [move.target for move in moves], "has received slots")
        return all_nodes_agree(observed)

    cluster.wait_until(is_settled, "all nodes to agree on the slot owners")
    owners = cluster.observed.owners
    for move in moves:
        if lost := [slot for slot in move.slots if owners[slot] != move.target]:
            raise AdminError(
                f"{cluster.observed.display_name(move.target)} no longer owns {format_slots(lost)}, because of a failover "
                f"or another command: see `hashslot cluster check {cluster.seed}`"
            )


@contextmanager
def report_evictions(cluster: RemoteCluster, nodes: Collection[NodeId], report: Callable[[str], None]) -> Iterator[None]:
    """Call `report` with a warning for each of `nodes` that evicts keys during the block.

    That is no failure, because a cache that is in use evicts keys all the time.
    """
    before = _count_evictions(cluster, nodes)
    yield
    for node, count in _count_evictions(cluster, before.keys() & cluster.observed.members.keys()).items():
        if count > before[node]:
            name = cluster.observed.display_name(node)
            report(f"Warning: {name} has evicted {count - before[node]:,} keys meanwhile, to stay below its maxmemory.")


def _count_evictions(cluster: RemoteCluster, nodes: Collection[NodeId]) -> dict[NodeId, int]:
    """Return the `evicted_keys` of each of `nodes` that answers INFO."""
    return {
        node: int(parse_info_fields(reply).get("evicted_keys", 0))
        for node, [reply] in cluster.execute_on_each(nodes, [("INFO", "stats")]).items()
        if not isinstance(reply, AdminError)
    }
