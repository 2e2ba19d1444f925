"""Replace a primary that is running, but cannot renew its lease because of a partial partition.

Such a primary serves nobody, yet too few voters may report it as failed: with four shards it may reach exactly one other
primary, or the others may reach it although it cannot connect to them. In Redis, the first case stops the shard too.

So the primary sets NO_MAJORITY in its messages. A replica that reaches both the primary and a majority of the other
voters then requests votes as if the primary had restarted with less data (`restarts.py`). The primary may regain its lease
at any moment, so the winner serves only once the primary has stepped down or that lease has ended.
"""

from __future__ import annotations

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.failover import lease
from hashslot.cluster.failover.hidden_majority import is_silent
from hashslot.gossip.detector import quorum
from hashslot.gossip.members import Member
from hashslot.gossip.messages import MessageFlag

PATIENCE_DIVISOR = 2
"""A replica waits for the node timeout divided by this, because leases also lapse briefly on a busy machine."""


def announce_isolation(core: ClusterCore, now_ms: int) -> None:
    """Notify this primary's replicas if it has lost contact with a majority, or regained it. Called on every tick."""
    is_isolated = not core.ok and lease.is_needed(core) and not lease.has_reached_majority(core, now_ms)
    if is_isolated != core.lease.is_isolated:
        core.lease.is_isolated = is_isolated
        for replica in core.myself.replicas:
            core.gossip.push_state(replica, now_ms)


def should_replace(core: ClusterCore, primary: Member, now_ms: int) -> bool:
    """Return whether this replica has been better connected than its isolated `primary` for long enough to replace it."""
    health = core.primary_health
    is_better_connected = _is_isolated(primary) and not is_silent(core, primary, now_ms) and _reaches_majority(core, now_ms)
    health.isolated_since_ms = (health.isolated_since_ms or now_ms) if is_better_connected else 0
    return is_better_connected and now_ms - health.isolated_since_ms >= core.settings.node_timeout_ms // PATIENCE_DIVISOR


def _is_isolated(primary: Member) -> bool:
    """Return whether `primary` says that no majority answers its pings."""
    header = primary.verified_header
    return header is not None and MessageFlag.NO_MAJORITY in header.message_flags and primary.is_hashslot


def _reaches_majority(core: ClusterCore, now_ms: int) -> bool:
    """Return whether a majority of the voters, including this replica's primary, answers this replica's pings."""
    return sum(not is_silent(core, voter, now_ms) for voter in lease.other_voters(core)) >= quorum(core.slotmap.owner_count)
