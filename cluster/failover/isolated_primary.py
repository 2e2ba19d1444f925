"""Replace a primary that is running, but cannot serve because of a partial partition or of its disk.

A primary that cannot renew its lease serves nobody, yet too few voters may report it as failed: with four shards it may
reach exactly one other primary, or the others may reach it although it cannot connect to them. In Redis, the first case
stops the shard too.

So the primary sets NO_MAJORITY in its messages. A replica that reaches both the primary and a majority of the other
voters then requests votes as if the primary had lost data (`succession.py`). The primary may regain its lease
at any moment, so the winner serves only once the primary has stepped down or that lease has ended.

The partition may also separate the primary from its replica. The primary then cannot ask to be replaced, for this reason or
because it is fenced, and may lack the replica's answer in a round of `sync_epochs.py`. The nodes that reach such a *stalled*
primary report it to its replicas, which request votes in the same way. They do so only in a synchronous shard. In any other,
the primary may have acknowledged writes without them, so the shard waits.

A synchronous primary that cannot write its files is replaced in the same way, by a replica that can.
"""

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.failover import lease
from hashslot.cluster.failover.hidden_majority import is_silent
from hashslot.cluster.synchronous import sync_queries
from hashslot.gossip.detector import quorum
from hashslot.gossip.members import FAIL, PFAIL, Member
from hashslot.gossip.messages import MessageFlag
from hashslot.gossip.sync_status import NON_SERVING_STAGES

PATIENCE_DIVISOR = 2
"""A replica waits for the node timeout divided by this, because leases also lapse briefly on a busy machine."""
DISK_PATIENCE_MS = 1000
"""The longest wait for a primary's disk. It lets the nodes that share that disk find out that they cannot save either."""


def announce_isolation(core: ClusterCore, now_ms: int) -> None:
    """Notify this primary's replicas if it has lost contact with a majority, or regained it. Called on every tick."""
    is_isolated = not core.ok and lease.is_needed(core) and not lease.has_reached_majority(core, now_ms)
    if is_isolated != core.lease.is_isolated:
        core.lease.is_isolated = is_isolated
        for replica in core.myself.replicas:
            core.gossip.push_state(replica, now_ms)


def find_stalled_primary(replica: Member) -> str:
    """Return the ID of the primary of `replica` if it answers this node but says that it cannot serve, and otherwise ""."""
    primary = replica.primary
    if primary is None or primary.sync is None or primary.flags & (PFAIL | FAIL):
        return ""
    return primary.id if primary.sync.stage in NON_SERVING_STAGES or _is_isolated(primary) else ""


def should_replace(core: ClusterCore, primary: Member, now_ms: int) -> bool:
    """Return whether this replica should start a failover because it reaches a majority while `primary` cannot serve.

    That must have been true without interruption for a fraction of the node timeout.
    """
    health = core.primary_health
    patience_ms = core.settings.node_timeout_ms // PATIENCE_DIVISOR
    if _can_store_in_place_of(core, primary, now_ms):
        is_better = True
        patience_ms = min(patience_ms, DISK_PATIENCE_MS)
    elif primary.flags & PFAIL:  # From then on, this replica also asks the voters whether its shard is still synchronous.
        is_better = _is_reported_as_stalled(core, primary, now_ms)
    else:
        is_reached = not is_silent(core, primary, now_ms)
        is_better = _is_isolated(primary) and is_reached and _reaches_majority(core, now_ms)
    health.isolated_since_ms = (health.isolated_since_ms or now_ms) if is_better else 0
    return is_better and now_ms - health.isolated_since_ms >= patience_ms


def _can_store_in_place_of(core: ClusterCore, primary: Member, now_ms: int) -> bool:
    """Return whether the synchronous `primary` cannot write its files, while this replica can, and could be elected.

    Votes that make no majority would only end the lease under which `primary` still serves reads.
    """
    if primary.sync is None or not primary.sync.cannot_store or core.cannot_store:
        return False
    if not sync_queries.get_required_epoch(core, core.myself) or is_silent(core, primary, now_ms):
        return False
    statuses = [voter.sync for voter in lease.other_voters(core) if voter.sync and not is_silent(core, voter, now_ms)]
    return sum(status.is_established and not status.is_abstaining for status in statuses) >= quorum(core.voter_count)


def _is_isolated(primary: Member) -> bool:
    """Return whether `primary` says that no majority answers its pings."""
    header = primary.verified_header
    return header is not None and MessageFlag.NO_MAJORITY in header.message_flags and primary.is_hashslot


def _reaches_majority(core: ClusterCore, now_ms: int) -> bool:
    """Return whether a majority of the voters, including this replica's primary, answers this replica's pings."""
    return sum(not is_silent(core, voter, now_ms) for voter in lease.other_voters(core)) >= quorum(core.voter_count)


def _is_reported_as_stalled(core: ClusterCore, primary: Member, now_ms: int) -> bool:
    """Return whether a voter reports that `primary` cannot serve, while this replica reaches a majority of the voters.

    Always false in an asynchronous shard.

    Only established voters, which can vote alone for their shards, count for the majority. Without them, this replica could
    stall as well after its election, and the two nodes would replace each other for as long as the partition lasts.
    """
    if not sync_queries.get_required_epoch(core, core.myself):
        return False
    statuses = [voter.sync for voter in lease.other_voters(core) if voter.sync and not is_silent(core, voter, now_ms)]
    is_reported = any(status.stalled_primary == primary.id for status in statuses)
    return is_reported and sum(status.is_established for status in statuses) >= quorum(core.voter_count)
