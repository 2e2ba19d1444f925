"""The bus's regular work: connections, pings, suspicion. Ten times a second this node looks at every member.

A tick comes after everything that had arrived was taken in: that is for the I/O to see to, which may wake late on a busy
machine. So who still owes an answer then has not given it. But a node that was stopped for long (SIGSTOP, a suspended
machine) may not have been the only one: of such a gap only half a node timeout counts as the others' silence.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from hashslot.gossip import handshake, verification
from hashslot.gossip.detector import should_mark_failed
from hashslot.gossip.events import Level
from hashslot.gossip.ids import NodeId
from hashslot.gossip.members import FAIL, HANDSHAKE, MYSELF, NOADDR, PFAIL, BusLink, Member
from hashslot.gossip.messages import Fail, MessageType

if TYPE_CHECKING:
    from hashslot.gossip.machine import Gossip

PINGS_PER_TIMEOUT = 8
"""Pings to each member in a node timeout, in a small cluster: its silence is seen as soon as it counts."""
PING_BUDGET = 200
"""How many members are pinged in a node timeout before the pings to each become fewer."""
LARGE_CLUSTER_SIZE = 100
"""From this many members on, others tell so much of each that a node pings each no more than once a timeout."""
GOSSIP_SPREAD_MS = 2000
"""After this time at the latest, in nearly all cases, a node has heard that a member has answered others."""
MAX_VOTERS_NOTIFIED = 20
"""The number of voters that are told of a new suspicion at once."""
TICK_MS = 100
TICKS_PER_RANDOM_PING = 10
RANDOM_PING_CANDIDATES = 5

_DOWN = PFAIL | FAIL


def tick(gossip: Gossip, now_ms: int) -> None:
    """Look at every member: connect, ping, suspect."""
    timeout_ms = gossip.timeout_ms
    half_ms = timeout_ms // 2
    if now_ms - gossip.ticked_ms > half_ms:
        adjust_after_suspend(gossip, now_ms)
    gossip.ticked_ms = gossip.caught_up_ms = now_ms
    idle_ms = ping_period_ms(gossip)
    suspects: dict[NodeId, Member] = {}
    new_suspects: list[Member] = []
    overdue: list[Member] = []
    for member in gossip.members.all_members:
        flags = member.flags
        if flags & MYSELF:
            continue
        if flags & PFAIL:
            suspects[member.id] = member
        if flags & NOADDR:
            # Another node answers where it was. Redis never fails such a member, and its replicas wait for ever.
            member.ping_sent_ms = member.ping_sent_ms or now_ms
            if not flags & HANDSHAKE and _handle_overdue_ping(gossip, member, now_ms):
                new_suspects.append(member)
            continue
        link = member.link
        if flags & HANDSHAKE:
            if now_ms - member.created_ms > handshake.handshake_timeout_ms(timeout_ms):
                overdue.append(member)
            elif link is None:
                gossip.connect(member, now_ms)
            continue
        if link is None:
            gossip.connect(member, now_ms)
        elif member.meet_sent_ms:
            _resend_meet_if_needed(gossip, member, link, now_ms)
        if not member.ping_sent_ms:
            is_due = now_ms - member.pong_received_ms > idle_ms or now_ms - member.acked_ping_ms > timeout_ms
            if is_due and member.link is not None:
                gossip.send_ping(member.link, MessageType.PING, now_ms)
            if link is not None and len(link.pending_pings) > 1 and now_ms - link.pending_pings[0] > half_ms:
                gossip.drop_link(link)  # Answers are missing: what is answered can not be told any more.
        elif now_ms - member.ping_sent_ms + member.prior_silence_ms > half_ms and _handle_overdue_ping(
            gossip, member, now_ms
        ):
            new_suspects.append(member)
    suspects.update((member.id, member) for member in new_suspects)
    gossip.suspects = suspects
    if new_suspects:
        _spread_suspicion(gossip, new_suspects, now_ms)
    for member in overdue:
        handshake.abandon_handshake(gossip, member, now_ms)
    if gossip.pending_fails or gossip.address_claims:
        verification.tick(gossip, now_ms)
    if len(gossip.members) >= LARGE_CLUSTER_SIZE:
        _ping_round_robin(gossip, now_ms)
    if gossip.ticks % TICKS_PER_RANDOM_PING == 0:
        _ping_random_member(gossip, now_ms)


def adjust_after_suspend(gossip: Gossip, now_ms: int) -> None:
    """This node was stopped since the last tick. Half a timeout of that counts as silence of those who owe an answer: on a
    machine that stops its nodes again and again the dead are found all the same."""
    stopped_ms, gossip.ticked_ms = gossip.ticked_ms, now_ms
    counted_ms = min(now_ms - stopped_ms, gossip.timeout_ms // 2) if stopped_ms else 0
    for member in gossip.members.all_members:
        if member.ping_sent_ms:
            member.prior_silence_ms += max(0, stopped_ms - max(member.ping_sent_ms, member.data_received_ms)) + counted_ms
            member.ping_sent_ms = now_ms
        member.acked_ping_ms = min(member.acked_ping_ms, now_ms - 1)
        if member.link is not None:
            member.link.pending_pings = [min(sent_ms, now_ms - 1) for sent_ms in member.link.pending_pings]


def ping_period_ms(gossip: Gossip) -> int:
    """How long after its last answer, to this node or to others that tell of it, a member is pinged again.

    When there are many members it is half the timeout, as in Redis. Most of those pings are spared because others have
    heard from the member; but they tell that in whole seconds, so where half the timeout is hardly longer, it is three
    quarters.
    """
    timeout_ms, count = gossip.timeout_ms, len(gossip.members)
    if count >= LARGE_CLUSTER_SIZE:
        return max(timeout_ms // 2, min(timeout_ms * 3 // 4, GOSSIP_SPREAD_MS))
    return max(timeout_ms // PINGS_PER_TIMEOUT, timeout_ms * count // PING_BUDGET)


def _spread_suspicion(gossip: Gossip, suspects: list[Member], now_ms: int) -> None:
    """Tell some voters of new suspects at once, and the suspects' replicas, so that a quorum comes together quickly.

    They are told with a PING, whose answer says whether they suspect them too. In a large cluster only a few voters are
    told, which tell others when they agree. Each is told once, however many members have fallen silent together.
    """
    told = [one for one in gossip.members if one.is_voter and not one.flags & (_DOWN | MYSELF) and one.link is not None]
    while len(told) > MAX_VOTERS_NOTIFIED:
        del told[int(gossip.random.random() * len(told))]
    replicas = [one for suspect in suspects for one in suspect.replicas if one is not gossip.myself]
    for member in dict.fromkeys(told + replicas):
        if member.link is not None and member.link.opened:
            kind = MessageType.PONG if member.ping_sent_ms else MessageType.PING
            gossip.send_ping(member.link, kind, now_ms)


def _handle_overdue_ping(gossip: Gossip, member: Member, now_ms: int) -> bool:
    """A ping has waited for half the timeout or longer. Returns whether the member has become PFAIL."""
    timeout_ms = gossip.timeout_ms
    link = member.link
    # A member that sends other messages but no answer for long has not got the ping, or its answer was lost.
    waited_ms = now_ms - member.ping_sent_ms
    is_stuck = waited_ms > timeout_ms // 2 and (now_ms - member.data_received_ms > timeout_ms // 2 or waited_ms > timeout_ms)
    if link is not None and is_stuck and now_ms - link.created_ms > timeout_ms:
        gossip.drop_link(link)  # Perhaps it is the connection that is broken: the next tick makes another.
    silent_ms = now_ms - max(member.ping_sent_ms, member.data_received_ms) + member.prior_silence_ms
    if silent_ms <= timeout_ms or member.flags & _DOWN:
        return False
    member.flags |= PFAIL
    gossip.suspects[member.id] = member
    gossip.outbox.needs_state_update = True
    gossip.outbox.log(Level.DEBUG, f"*** NODE {member.display_name} possibly failing")
    mark_failing_if_needed(gossip, member, now_ms)
    return True


def _resend_meet_if_needed(gossip: Gossip, member: Member, link: BusLink, now_ms: int) -> None:
    """Send MEET again to a member that has answered but does not connect to this node: it does not know this node.

    Without this (Redis has it not) such a node would be a member in the eyes of this one alone, for ever. A link from it
    that is older than a handshake can be proves that this node is its member.
    """
    lifetime_ms = handshake.handshake_timeout_ms(gossip.timeout_ms)
    if member.inbound_link is not None:
        if now_ms - member.inbound_link.created_ms > 2 * lifetime_ms:
            member.meet_sent_ms = 0
    elif link.opened and now_ms - member.meet_sent_ms > lifetime_ms:
        member.meet_sent_ms = now_ms
        gossip.send_ping(link, MessageType.MEET, now_ms)


def _ping_round_robin(gossip: Gossip, now_ms: int) -> None:
    """In a large cluster, ping a few members every tick, so that each has to answer once a timeout and not much more.

    Otherwise a thousand members that were connected at once would all be due at once for ever after. Each node begins
    with another member, so that every member is pinged by some node all the time, and the others hear of it.
    """
    everyone, timeout_ms = gossip.members.all_members, gossip.timeout_ms
    if gossip.round_robin_index < 0:
        gossip.round_robin_index = gossip.members.pick_random(gossip.random).table_index
    due = [ticks * len(everyone) * TICK_MS // timeout_ms for ticks in (gossip.ticks - 1, gossip.ticks)]
    for _ in range(min(due[1] - due[0], len(everyone))):
        gossip.round_robin_index = (gossip.round_robin_index + 1) % len(everyone)
        member = everyone[gossip.round_robin_index]
        link = member.link
        if link is None or not link.opened or member.ping_sent_ms or member.flags & (MYSELF | HANDSHAKE | NOADDR):
            continue
        if now_ms - member.acked_ping_ms > timeout_ms // PINGS_PER_TIMEOUT:
            gossip.send_ping(link, MessageType.PING, now_ms)


def _ping_random_member(gossip: Gossip, now_ms: int) -> None:
    """Of a few random members, ping the one heard from longest ago."""
    oldest: Member | None = None
    for _ in range(RANDOM_PING_CANDIDATES):
        member = gossip.members.pick_random(gossip.random)
        if member.link is None or member.ping_sent_ms or member.flags & (MYSELF | HANDSHAKE):
            continue
        if oldest is None or member.pong_received_ms < oldest.pong_received_ms:
            oldest = member
    if oldest is not None and oldest.link is not None:
        gossip.send_ping(oldest.link, MessageType.PING, now_ms)


def mark_failing_if_needed(gossip: Gossip, member: Member, now_ms: int) -> None:
    """Turn PFAIL into FAIL, and tell all members, when a majority agrees."""
    if not should_mark_failed(member, gossip.myself, gossip.cluster.voter_count(), now_ms, gossip.timeout_ms):
        return
    gossip.outbox.log(Level.NOTICE, f"Marking node {member.display_name} as failing (quorum reached).")
    gossip.set_failed(member, now_ms)
    gossip.broadcast(Fail(gossip.cluster.build_header(), member.id))
