"""Decide how long a lease lasts when the nodes have different node timeouts, or a timeout changes.

A voter that answers a ping withholds its vote for one node timeout, by its own setting. A primary that assumed its own,
longer timeout would still serve after that vote. Redis has no leases, and so no such rule. The invariant is that **a node
waits at least as long as any lease that rests on it**:

- Every header has its sender's node timeout. An answer renews a lease for the shorter of the two nodes' timeouts.
- A node that lowers its timeout still *honours* the old one, until that has passed or no primary can rely on it. It does
  so for each member separately, so that a dead one does not delay the failover of another.
- Every header also has the longest lease that its sender honours. A promoted replica cannot know which leases its
  predecessor held or renewed, so it honours the longest that a voter reports. Any two majorities share a voter, so one of
  those that elected it has renewed each such lease too.

A node that does not send its timeout is taken to have the same one as this node.
"""

from hashslot.cluster.core import ClusterCore
from hashslot.gossip.ids import NodeId
from hashslot.gossip.members import Member


def find_shortest_ms(core: ClusterCore) -> int:
    """Return the shortest lease that a working voter's PONG gives this primary, since node timeouts may differ."""
    lengths = [core.settings.node_timeout_ms]
    for voter in _list_working_voters(core):
        lengths += filter(None, (voter.timeout_ms, voter.lease_ms))
    return min(lengths)


def find_longest_ms(core: ClusterCore) -> int:
    """Return the length of the longest lease that a primary may hold, according to this node or any working voter."""
    return max([core.honoured_lease_ms, *(voter.honoured_lease_ms for voter in _list_working_voters(core))])


def _list_working_voters(core: ClusterCore) -> list[Member]:
    """Return the other voters that are neither suspected nor known to have failed."""
    return [voter for voter in core.list_voters() if voter is not core.myself and not voter.is_down]


def find_end_ms(core: ClusterCore, member: Member) -> int:
    """Return the latest time at which a lease of `member` can end, as far as it rests on this node's answers."""
    return max(member.last_pong_sent_ms + core.settings.node_timeout_ms, _get_earlier_end_ms(core, member))


def _get_earlier_end_ms(core: ClusterCore, member: Member) -> int:
    """Return when any lease of `member` ends that this node has renewed, or inherited, under another node timeout."""
    lease = core.lease
    return lease.earlier_ends_ms.get(member.id, lease.longer_since_ms + lease.longer_ms)


def honour(core: ClusterCore, lease_ms: int, now_ms: int) -> None:
    """Record that any primary may hold a lease of length `lease_ms`, so that this node waits that long for it to end.

    Does nothing unless `lease_ms` exceeds this node's own node timeout.
    """
    lease = core.lease
    if lease_ms > core.settings.node_timeout_ms:
        lease.longer_ms = max(lease_ms, lease.longer_ms)
        lease.longer_since_ms = now_ms
        lease.earlier_ends_ms = {}


def on_timeout_changed(core: ClusterCore, previous_ms: int, now_ms: int) -> None:
    """Adjust the lease lengths after `cluster-node-timeout` has changed from `previous_ms`.

    This node keeps assuming the previous length for the members that it has answered under it, and limits its own lease to
    the new timeout.
    """
    ends_ms: dict[NodeId, int] = {}
    for member in core.gossip.members.others():
        member.lease_ms = min(member.lease_ms, core.settings.node_timeout_ms)
        ends_ms[member.id] = _get_earlier_end_ms(core, member)
        if member.last_pong_sent_ms >= core.lease.timeout_changed_ms:
            ends_ms[member.id] = max(ends_ms[member.id], member.last_pong_sent_ms + previous_ms)
    honour(core, previous_ms, now_ms)
    core.lease.earlier_ends_ms = ends_ms
    core.lease.timeout_changed_ms = now_ms
    if core.sync.is_in_use:
        core.outbox.mark_changed()


def end_longer_leases(core: ClusterCore, now_ms: int) -> None:
    """Go back to assuming that a primary's lease is no longer than this node's node timeout, once that is safe.

    It is safe when the longer lease has expired, the primary has reported a timeout no longer than this node's, or its
    successor serves.
    """
    lease = core.lease
    primaries = [member for member in core.gossip.members.others() if member.is_primary]
    for primary in primaries:
        if _has_reported_short_lease(core, primary) or _has_serving_successor(core, primary):
            lease.earlier_ends_ms[primary.id] = 0
    if all(now_ms > _get_earlier_end_ms(core, primary) for primary in primaries):
        lease.longer_ms = lease.longer_since_ms = 0
        lease.earlier_ends_ms = {}
        if core.sync.is_in_use:
            core.outbox.mark_changed(update_state=False, durable=False)


def _has_serving_successor(core: ClusterCore, primary: Member) -> bool:
    """Return whether `primary` is down, and another node serves its shard, which has therefore done any waiting for it."""
    if primary.slot_count or not primary.is_down:
        return False
    successor = core.find_shard_primary(core.get_shard_name(primary))
    if successor is None or not successor.slot_count:
        return False
    if successor is core.myself:
        return core.ok
    header = successor.verified_header
    return header is not None and header.primary is None and header.cluster_ok


def _has_reported_short_lease(core: ClusterCore, primary: Member) -> bool:
    """Return whether `primary` has confirmed that its node timeout is at most this node's.

    It must have answered a ping sent after this node began to honour a longer lease. Any other message may have been sent
    before `primary` raised its timeout.
    """
    return primary.acked_ping_ms > core.lease.longer_since_ms and primary.timeout_ms <= core.settings.node_timeout_ms
