"""The pings of a *steady* node: one that has seen no change and no trouble for a while.

Frequent pings between all members spread news and start timeouts early. Without news, only some of them matter. A lease
and the failure of a primary are decided among the voters, and a failover within the shard. So a steady node keeps the
rate only for those members, which it *watches*, and pings the others about every half node timeout, as Redis does.

It sends these *heartbeats* together, so that it wakes once per round. Between hashslot nodes they and their answers have
no gossip section, so each repeats the last and need not be decoded. Once per node timeout, one member is
asked for gossip, in case this node has missed something.

Any change or late answer ends the steady state. A failure therefore has the full rate back long before its timeout.
"""

from hashslot.gossip.core import GossipCore
from hashslot.gossip.detector import count_reports
from hashslot.gossip.members import FAIL, HANDSHAKE, NOADDR, PFAIL, BusLink, Member
from hashslot.gossip.messages import MessageType

SETTLE_PERIODS = 2
MIN_SETTLE_MS = 1000
"""A node becomes steady `SETTLE_PERIODS` ping periods after the last disturbance, but no sooner than this."""

_UNHEALTHY = HANDSHAKE | NOADDR | PFAIL | FAIL


def update_steady_state(gossip: GossipCore, period_ms: int, now_ms: int) -> None:
    """Set `gossip.is_steady` to whether the cluster has been trouble-free long enough to reduce the gossip traffic.

    Trouble is a late, failing or recently forgotten member. `period_ms` is the ping period.
    """
    if gossip.members.blacklist or _has_troubled_member(gossip, now_ms - period_ms // 2, now_ms):
        gossip.disturb(now_ms)
    gossip.is_steady = now_ms - gossip.disturbed_ms > max(SETTLE_PERIODS * period_ms, MIN_SETTLE_MS)


def _has_troubled_member(gossip: GossipCore, late_ms: int, now_ms: int) -> bool:
    """Return whether a member needs attention, is reported as failing, or has not answered a ping from before `late_ms`."""
    for member in gossip.members.others():
        link = member.link
        if link is None or needs_attention(member) or 0 < member.ping_sent_ms < late_ms:
            return True
        if not link.opened or (link.pending_pings and link.pending_pings[0] < late_ms):
            return True
        if member.failure_reports and count_reports(member, now_ms, gossip.timeout_ms):
            return True
    return False


def needs_attention(member: Member) -> bool:
    """Return whether `member` is joining, unconnected or failing, or this node has voted to replace it."""
    is_meeting = member.meet_sent_ms and member.inbound_link is None
    return bool(member.flags & _UNHEALTHY or member.link is None or is_meeting or member.lease_blocked_until_ms)


def is_watched(myself: Member, member: Member) -> bool:
    """Return whether `myself` pings `member` in every round: both own slots or vote, or they are in one shard."""
    is_same_shard = (myself.primary or myself) is (member.primary or member)
    return is_same_shard or (myself.is_owner_or_voter and member.is_owner_or_voter)


def find_watched(gossip: GossipCore) -> set[Member]:
    """Return the members that get a ping in every round of heartbeats, as `is_watched` decides."""
    return {member for member in gossip.members.others() if is_watched(gossip.myself, member)}


def send_round(gossip: GossipCore, period_ms: int, now_ms: int) -> None:
    """Send one round of heartbeats to the members that `begin_round` chooses."""
    due, asked = begin_round(gossip, list(gossip.members.others()), find_watched(gossip), period_ms, now_ms)
    for member, link in due:
        gossip.send_ping(link, MessageType.PING, now_ms, with_gossip=member is asked or not member.is_hashslot)


def begin_round(
    gossip: GossipCore, others: list[Member], watched: set[Member], period_ms: int, now_ms: int
) -> tuple[list[tuple[Member, BusLink]], Member | None]:
    """Choose the members to ping in this round of heartbeats, and schedule the next round.

    Returns the (member, link) pairs to ping, and the one member to ask for gossip, or None. `others` are all members except
    this node. The `watched` members are pinged in every round, and the rest about every half node timeout.

    Rounds fall on multiples of `period_ms`. Voters whose clocks agree thus time a silent primary from the same moment, and
    its failure does not wait for the last of them.
    """
    gossip.next_round_ms = now_ms + period_ms - now_ms % max(period_ms, 1)
    stale_ms = now_ms - (gossip.timeout_ms - period_ms) // 2
    due, asked = [], None
    if others and now_ms - gossip.gossiped_ms >= gossip.timeout_ms:
        gossip.gossiped_ms, asked = now_ms, others[int(gossip.random.random() * len(others))]
        asked.has_gossiped = False  # It may have forgotten the other nodes. Its answer will show.
    for member in others:
        is_due = member is asked or member.acked_ping_ms < stale_ms or member in watched
        if is_due and member.link is not None and not member.ping_sent_ms:
            due.append((member, member.link))
    return due, asked
