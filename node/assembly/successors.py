"""Choose the replicas that a primary asks to take over before it shuts down (SHUTDOWN FAILOVER).

The offsets on the cluster bus are old, so a replica that has just stalled looks as good as any other. As in Valkey, the
primary therefore goes by the acknowledgements on its replication links.
"""

from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.synchronous import sync_queries
from hashslot.gossip.detector import quorum
from hashslot.gossip.ids import NodeId
from hashslot.gossip.members import Member
from hashslot.node.replication.state import Replication


def is_connected(member: Member) -> bool:
    """Return whether the bus link to `member` is open. It closes as soon as that node's process exits."""
    return member.link is not None and member.link.opened


class Successors:
    """The replicas that one shutdown has yet to ask. Each is asked at most once."""

    def __init__(self, cluster: ClusterMachine, replication: Replication, now_ms: int) -> None:
        """Prepare to choose the replicas that this primary asks to take over before it shuts down.

        A replica counts as caught up once it has acknowledged the current offset, at or after the time `now_ms`.
        """
        self._cluster, self._replication = cluster, replication
        self._offset, self._since_ms = replication.offset, now_ms
        self._asked: set[NodeId] = set()
        self._chosen: Member | None = None

    def list_candidates(self) -> list[Member]:
        """Return the replicas that could still take over before shutdown: connected, not failed, and not yet asked.

        There are none if too few voters are connected to elect one, as when the whole cluster is shutting down.
        """
        if not self._is_majority_connected():
            return []
        connected = [replica for replica in self._cluster.myself.replicas if is_connected(replica)]
        return [replica for replica in connected if not replica.is_failed and replica.id not in self._asked]

    def can_chosen_take_over(self) -> bool:
        """Return whether the replica that was asked last, and enough voters to elect it, are still connected."""
        return self._chosen is not None and is_connected(self._chosen) and self._is_majority_connected()

    def _is_majority_connected(self) -> bool:
        """Return whether this node and the voters that it is connected to are a majority."""
        cluster = self._cluster
        connected = sum(voter is cluster.myself or is_connected(voter) for voter in cluster.list_voters())
        return connected >= quorum(cluster.voter_count)

    def is_choice_clear(self) -> bool:
        """Return whether a replica can be chosen for the failover now, without waiting for more acknowledgements.

        That is so if there is at most one candidate, or if an in-sync candidate has caught up.
        """
        candidates = self.list_candidates()
        if len(candidates) < 2:
            return True
        return any(self._has_caught_up(each) and sync_queries.is_in_sync(self._cluster, each) for each in candidates)

    def take_best(self) -> Member | None:
        """Return the best replica to take over that has not been asked yet, and mark it as asked. None if none is left."""
        best = max(self.list_candidates(), key=self._rank, default=None)
        if best is not None:
            self._asked.add(best.id)
            self._chosen = best
        return best

    def _rank(self, replica: Member) -> tuple[bool, bool, int]:
        """Return a key that is greater for the replica that is more likely to take over quickly."""
        return self._has_caught_up(replica), sync_queries.is_in_sync(self._cluster, replica), replica.offset

    def _has_caught_up(self, replica: Member) -> bool:
        """Return whether `replica` has caught up. False if its replication link has another address than it announces."""
        address = replica.address
        addresses = (address.ip, address.port), (address.ip, address.secondary_port)
        links = [link for link in self._replication.primary_side.replicas.values() if link.address in addresses]
        return any(link.acked_ms >= self._since_ms and link.acked_offset >= self._offset for link in links)
