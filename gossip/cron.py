"""The periodic work of the bus, like Redis's `clusterCron`: connect to members, ping them and detect timeouts.

The caller must deliver all messages that have arrived before it sends a tick, even if it wakes late on a busy machine.
An answer that is missing at a tick has then really not arrived. However, a node that was suspended for long (SIGSTOP, a
paused machine) may not have been the only one, so at most half a node timeout of such a gap counts as silence of the
other nodes.
"""

from hashslot.gossip import handshake, heartbeats, verification
from hashslot.gossip.core import GossipCore
from hashslot.gossip.events import Level
from hashslot.gossip.ids import NodeId
from hashslot.gossip.members import FAIL, HANDSHAKE, MYSELF, NOADDR, PFAIL, BusLink, Member
from hashslot.gossip.messages import MessageType

PINGS_PER_TIMEOUT = 8
"""Pings to each member per node timeout in a small cluster, so that a timeout is detected promptly."""
PING_BUDGET = 200
"""The total number of pings per node timeout beyond which each member is pinged less often."""
LARGE_CLUSTER_SIZE = 100
"""From this many members on, gossip reports on each so often that a node pings it only about once per node timeout."""
GOSSIP_SPREAD_MS = 2000
"""The time within which gossip nearly always reports that a member has answered other nodes."""
MAX_VOTERS_NOTIFIED = 20
"""The most voters that are notified immediately of a new PFAIL."""
WITHDRAWAL_PERIODS = 2
"""For this many ping periods after a suspicion has ended, all gossip says so. A report otherwise lasts two node timeouts."""
TICK_MS = 100
TICKS_PER_RANDOM_PING = 10
RANDOM_PING_CANDIDATES = 5

_DOWN = PFAIL | FAIL


def tick(gossip: GossipCore, now_ms: int) -> None:
    """Check every member: reconnect, send pings that are due, set PFAIL on timeouts and expire handshakes."""
    if now_ms - gossip.ticked_ms > gossip.timeout_ms // 2:
        adjust_after_suspend(gossip, now_ms)
    gossip.ticked_ms = gossip.caught_up_ms = now_ms
    period_ms, is_large = ping_period_ms(gossip), len(gossip.members) >= LARGE_CLUSTER_SIZE
    if is_large:
        gossip.disturb(now_ms)  # Here gossip saves more pings than it costs.
    else:
        heartbeats.update_steady_state(gossip, period_ms, now_ms)
    _check_members(gossip, period_ms, now_ms)
    if gossip.is_steady and now_ms >= gossip.next_round_ms:
        heartbeats.send_round(gossip, period_ms, now_ms)
    if gossip.pending_fails or gossip.address_claims:
        verification.tick(gossip, now_ms)
    if is_large:
        _ping_round_robin(gossip, now_ms)
    if not gossip.is_steady and gossip.ticks % TICKS_PER_RANDOM_PING == 0:
        _ping_random_member(gossip, now_ms)


def _check_members(gossip: GossipCore, period_ms: int, now_ms: int) -> None:
    """Keep in contact with each other member, report those that have just timed out, and drop expired handshakes."""
    suspects: dict[NodeId, Member] = {}
    new_suspects: list[Member] = []
    overdue: list[Member] = []
    for member in gossip.members.all_members:
        flags = member.flags
        if flags & PFAIL:
            member.gossiped_until_ms = now_ms + WITHDRAWAL_PERIODS * period_ms
        if flags & PFAIL or now_ms < member.gossiped_until_ms:
            suspects[member.id] = member
        if not flags & (MYSELF | HANDSHAKE):
            if _check_member(gossip, member, period_ms, now_ms):
                new_suspects.append(member)
        elif not flags & (MYSELF | NOADDR):
            if now_ms - member.created_ms > gossip.handshake_timeout_ms:
                overdue.append(member)
            elif member.link is None:
                gossip.connect(member, now_ms)
    suspects.update((member.id, member) for member in new_suspects)
    gossip.suspects = suspects
    if new_suspects:
        _spread_suspicion(gossip, new_suspects, now_ms)
    for member in overdue:
        handshake.abandon_handshake(gossip, member, now_ms)


def _check_member(gossip: GossipCore, member: Member, period_ms: int, now_ms: int) -> bool:
    """Reconnect to `member` or ping it, if its last PONG is older than `period_ms`. Return whether it has just timed out."""
    link, timeout_ms = member.link, gossip.timeout_ms
    if member.flags & NOADDR:
        # A different node answers at its address. Redis never marks such a member as failed, so its replicas wait forever.
        member.ping_sent_ms = member.ping_sent_ms or now_ms
        return _handle_overdue_ping(gossip, member, now_ms)
    if link is None:
        gossip.connect(member, now_ms)
    elif member.meet_sent_ms:
        _resend_meet_if_needed(gossip, member, link, now_ms)
    if member.ping_sent_ms:
        is_late = now_ms - member.ping_sent_ms + member.prior_silence_ms > timeout_ms // 2
        return is_late and _handle_overdue_ping(gossip, member, now_ms)
    is_due = now_ms - member.pong_received_ms > period_ms or now_ms - member.acked_ping_ms > timeout_ms
    if is_due and not gossip.is_steady and member.link is not None:
        gossip.send_ping(member.link, MessageType.PING, now_ms)
    if link is not None and len(link.pending_pings) > 1 and now_ms - link.pending_pings[0] > timeout_ms // 2:
        gossip.drop_link(link)  # PONGs have been lost, so the next ones cannot be matched to their PINGs.
    return False


def adjust_after_suspend(gossip: GossipCore, now_ms: int) -> None:
    """Restart the ping timeouts after this process was suspended, so that the pause alone marks no member as failing.

    For a member with an unanswered ping, at most half a node timeout of the pause counts toward its timeout. That way
    dead nodes are still detected on a machine that suspends its processes repeatedly.
    """
    stopped_ms, gossip.ticked_ms = gossip.ticked_ms, now_ms
    counted_ms = min(now_ms - stopped_ms, gossip.timeout_ms // 2) if stopped_ms else 0
    for member in gossip.members.all_members:
        if member.ping_sent_ms:
            member.prior_silence_ms += max(0, stopped_ms - max(member.ping_sent_ms, member.data_received_ms)) + counted_ms
            member.ping_sent_ms = now_ms
        member.acked_ping_ms = min(member.acked_ping_ms, now_ms - 1)
        if member.link is not None:
            member.link.pending_pings = [min(sent_ms, now_ms - 1) for sent_ms in member.link.pending_pings]


def ping_period_ms(gossip: GossipCore) -> int:
    """Return how long after its last PONG, received directly or reported by gossip, a member is pinged again.

    In a large cluster this is half the node timeout, as in Redis, and gossip makes most of those pings unnecessary.
    Gossip reports whole seconds, however, so with a short node timeout the period is three quarters of it.
    For a steady node, it is the time between two rounds of heartbeats.
    """
    timeout_ms, count = gossip.timeout_ms, len(gossip.members)
    if count >= LARGE_CLUSTER_SIZE:
        return max(timeout_ms // 2, min(timeout_ms * 3 // 4, GOSSIP_SPREAD_MS))
    return max(timeout_ms // PINGS_PER_TIMEOUT, timeout_ms * count // PING_BUDGET)


def _spread_suspicion(gossip: GossipCore, suspects: list[Member], now_ms: int) -> None:
    """Report at once, to some voters and to the suspects' replicas, that the members `suspects` have just become PFAIL.

    That way a majority agrees on FAIL quickly. A PING is used where possible, because its answer shows whether the
    receiver agrees. In a large cluster only a few voters are notified, and they notify others if they agree. Each
    receiver gets one message, however many suspects there are.
    """
    voters = [
        candidate
        for candidate in gossip.members
        if candidate.is_voter and not candidate.flags & (_DOWN | MYSELF) and candidate.link is not None
    ]
    while len(voters) > MAX_VOTERS_NOTIFIED:
        del voters[int(gossip.random.random() * len(voters))]
    replicas = [candidate for suspect in suspects for candidate in suspect.replicas if candidate is not gossip.myself]
    for member in dict.fromkeys(voters + replicas):
        if member.link is not None and member.link.opened:
            kind = MessageType.PONG if member.ping_sent_ms else MessageType.PING
            gossip.send_ping(member.link, kind, now_ms)


def _handle_overdue_ping(gossip: GossipCore, member: Member, now_ms: int) -> bool:
    """Flag `member` as PFAIL if it has left a ping unanswered for the node timeout. Return whether the flag is new.

    Also closes the link to `member` if it seems stuck, so that the next tick reconnects.
    """
    timeout_ms = gossip.timeout_ms
    link = member.link
    # If a member keeps sending other messages but no PONG, then the PING or its answer was lost.
    waited_ms = now_ms - member.ping_sent_ms
    is_stuck = waited_ms > timeout_ms // 2 and (now_ms - member.data_received_ms > timeout_ms // 2 or waited_ms > timeout_ms)
    if link is not None and is_stuck and now_ms - link.created_ms > timeout_ms:
        gossip.drop_link(link)  # The connection itself may be broken. The next tick opens a new one.
    silent_ms = now_ms - max(member.ping_sent_ms, member.data_received_ms) + member.prior_silence_ms
    if silent_ms <= timeout_ms or member.flags & _DOWN:
        return False
    member.flags |= PFAIL
    gossip.suspects[member.id] = member
    gossip.outbox.needs_state_update = True
    gossip.outbox.log(Level.DEBUG, f"*** NODE {member.display_name} possibly failing")
    gossip.mark_failing_if_needed(member, now_ms)
    return True


def _resend_meet_if_needed(gossip: GossipCore, member: Member, link: BusLink, now_ms: int) -> None:
    """Resend MEET on `link` if `member` answers pings but has not connected back, and so does not know this node.

    Without this, which Redis lacks, the membership would stay one-sided forever. The resending stops for good once
    `member` has connected back in time (`handshake.on_connected_back`), or has kept a later link open for longer than any
    handshake lasts.
    """
    lifetime_ms = gossip.handshake_timeout_ms
    if member.inbound_link is not None:
        if now_ms - member.inbound_link.created_ms > 2 * lifetime_ms:
            member.meet_sent_ms = 0
    elif link.opened and now_ms - member.meet_sent_ms > lifetime_ms:
        member.meet_sent_ms = now_ms
        gossip.send_ping(link, MessageType.MEET, now_ms)


def _ping_round_robin(gossip: GossipCore, now_ms: int) -> None:
    """In a large cluster, ping a few members per tick, so that each is pinged about once per node timeout.

    Otherwise a thousand members that connected together would always be due together. Each node starts at a random
    member, so every member is constantly being pinged by some node, and gossip spreads the result.
    """
    all_members, timeout_ms = gossip.members.all_members, gossip.timeout_ms
    if gossip.round_robin_index < 0:
        gossip.round_robin_index = gossip.members.pick_random(gossip.random).table_index
    due = [ticks * len(all_members) * TICK_MS // timeout_ms for ticks in (gossip.ticks - 1, gossip.ticks)]
    for _ in range(min(due[1] - due[0], len(all_members))):
        gossip.round_robin_index = (gossip.round_robin_index + 1) % len(all_members)
        member = all_members[gossip.round_robin_index]
        link = member.link
        if link is None or not link.opened or member.ping_sent_ms or member.flags & (MYSELF | HANDSHAKE | NOADDR):
            continue
        if now_ms - member.acked_ping_ms > timeout_ms // PINGS_PER_TIMEOUT:
            gossip.send_ping(link, MessageType.PING, now_ms)


def _ping_random_member(gossip: GossipCore, now_ms: int) -> None:
    """Sample a few members at random, and ping the one with the oldest PONG."""
    oldest: Member | None = None
    for _ in range(RANDOM_PING_CANDIDATES):
        member = gossip.members.pick_random(gossip.random)
        if member.link is None or member.ping_sent_ms or member.flags & (MYSELF | HANDSHAKE):
            continue
        if oldest is None or member.pong_received_ms < oldest.pong_received_ms:
            oldest = member
    if oldest is not None and oldest.link is not None:
        gossip.send_ping(oldest.link, MessageType.PING, now_ms)
