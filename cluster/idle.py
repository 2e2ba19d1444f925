"""Decide for how long a healthy cluster's node can do without ticks, which are most of what an idle node costs.

A tick only sends pings that are due and ends waits. While there is no wait, the driver skips ticks until
`ClusterMachine.idle_until_ms`. Any event that starts one resets that time.
"""

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.failover import lease, lease_lengths
from hashslot.cluster.failover.failover_state import ChallengeStage
from hashslot.cluster.synchronous import in_sync_set
from hashslot.cluster.synchronous.sync_state import RoundPhase
from hashslot.gossip import cron, heartbeats
from hashslot.gossip.members import MYSELF
from hashslot.gossip.sync_status import SyncStage

MAX_IDLE_MS = 1000
TIMEOUT_DIVISOR = 15
"""Ticks are at most the node timeout divided by this apart, so that no timeout is noticeably late."""
STEADY_MAX_IDLE_MS = 2500
STEADY_TIMEOUT_DIVISOR = 6
"""The same limits for a steady node (`gossip/heartbeats.py`). Between its rounds, a tick only extends the lease."""


def is_waiting(core: ClusterCore) -> bool:
    """Return whether this node needs regular ticks, because the cluster is down or an operation is in progress.

    Examples are a failover, a slot handover and the verification of a failure. The cost is the same for any cluster size.
    """
    slotmap = core.slotmap
    handovers = core.handovers
    gossip = core.gossip
    sync = core.sync
    is_failing_over = core.election.primary or core.manual_failover.deadline_ms or core.succession.former_primary
    has_news = slotmap.news.is_unannounced or slotmap.news.unsaved_since_ms or slotmap.news.receivers
    is_moving_slots = has_news or handovers.pending or handovers.wanted or handovers.cancelling or core.orphaned_since_ms
    is_reshaping = is_moving_slots or core.voters.due_ms
    is_verifying = gossip.suspects or gossip.pending_fails or gossip.address_claims or core.lease.revalidating_since_ms
    has_round = sync.phase is not RoundPhase.IDLE or core.voters.phase is not RoundPhase.IDLE
    is_challenging = core.challenge.stage is not ChallengeStage.WATCHING
    is_impaired = not core.ok or core.cannot_store or core.primary_health.isolated_since_ms
    return bool(is_impaired or is_failing_over or is_reshaping or is_verifying or has_round or is_challenging)


def find_idle_until_ms(core: ClusterCore, now_ms: int) -> int:
    """Return the time until which this node may skip ticks, or 0 if it may skip none. Call this right after a tick."""
    members = core.gossip.members.all_members
    timeout_ms = core.settings.node_timeout_ms
    if is_waiting(core) or len(members) >= cron.LARGE_CLUSTER_SIZE or _is_changing_set(core):
        return 0
    if core.voters.taken_ms or core.voters.abandoned:
        return 0
    if lease.is_needed(core) and lease_lengths.find_shortest_ms(core) < timeout_ms:
        return 0  # The pings of an idle node would not renew such a lease in time.
    if core.gossip.is_steady:
        return find_steady_tick_ms(core, now_ms)
    until_ms = now_ms + min(MAX_IDLE_MS, timeout_ms // TIMEOUT_DIVISOR)
    period_ms = cron.ping_period_ms(core.gossip)
    # In a small cluster, the time of each ping decides how soon a vanished host is noticed.
    keeps_schedule = period_ms == timeout_ms // cron.PINGS_PER_TIMEOUT
    for member in members:
        if member.flags & MYSELF:
            continue
        if 0 < member.ping_sent_ms < now_ms or heartbeats.needs_attention(member):
            return 0
        if keeps_schedule and not member.ping_sent_ms:
            until_ms = min(until_ms, member.pong_received_ms + period_ms)
    return until_ms


def find_steady_tick_ms(core: ClusterCore, now_ms: int) -> int:
    """Return when an idle node must tick next, in a cluster that is healthy enough to exchange only heartbeats.

    That is no later than the next round of heartbeats.
    """
    gossip = core.gossip
    return min(gossip.next_round_ms, now_ms + STEADY_MAX_IDLE_MS, now_ms + gossip.timeout_ms // STEADY_TIMEOUT_DIVISOR)


def awaits_replica(core: ClusterCore, offset: int) -> bool:
    """Return whether this synchronous primary needs every tick, because a replica has not acknowledged `offset`."""
    acks = core.sync.acks
    return bool(acks) and min(acks.values()) < offset


def _is_changing_set(core: ClusterCore) -> bool:
    """Return whether this primary lacks a confirmed sync epoch, or its in-sync set may change as time passes."""
    sync = core.sync
    if not sync.is_in_use or not core.myself.is_primary:
        return False
    has_outsider = sync.stage is SyncStage.ACTIVE and len(in_sync_set.list_members(core)) < len(sync.acks)
    is_unconfirmed = sync.confirmed != sync.won or not sync.confirmed
    return is_unconfirmed or has_outsider or in_sync_set.is_commit_postponed(core)
