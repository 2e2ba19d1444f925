"""The handshake by which two nodes that do not know each other become members of one cluster.

On CLUSTER MEET, node A creates a member with a temporary random ID and the HANDSHAKE and MEET flags, connects to it and
sends MEET. Node B answers with a PONG, which gives A the real ID of B. B also creates a handshake member for A's
address, connects to it and sends a PING, whose PONG gives B the ID of A. A node that does not answer in time is
dropped.

If B is busy, A may have dropped it by the time B connects, and only B would know the other from then on. So A remembers
the addresses that it was asked to meet, and restarts the handshake when a PING comes from one of them. In addition, a
node that has completed a handshake resends MEET until the other node connects to it (`cron.py`).
"""

from __future__ import annotations

from hashslot.gossip import verification
from hashslot.gossip.core import GossipCore
from hashslot.gossip.events import Level
from hashslot.gossip.ids import Address, random_id
from hashslot.gossip.members import HANDSHAKE, MEET, PRIMARY, REPLICA, BusLink, Member, sanitize_flags
from hashslot.gossip.messages import BusHeader

MISSED_MEET_TTL_MS = 600_000
"""How long after an unanswered MEET a PING from that address still restarts the handshake."""


def is_in_progress(gossip: GossipCore, ip: str, bus_port: int) -> bool:
    """Return whether a handshake with the node at this bus address is already in progress."""
    return any(
        member.flags & HANDSHAKE and member.address.ip == ip and member.address.bus_port == bus_port
        for member in gossip.members
    )


def start_handshake(gossip: GossipCore, address: Address, now_ms: int, *, send_meet: bool) -> Member | None:
    """Start a handshake with the node at `address`, and return its temporary member, or None if one is already in progress.

    The first message is a MEET if `send_meet` is true, and otherwise a PING.
    """
    if is_in_progress(gossip, address.ip, address.bus_port):
        return None
    flags = HANDSHAKE | MEET if send_meet else HANDSHAKE
    member = Member(random_id(gossip.random), address, flags, created_ms=now_ms)
    gossip.members.add(member)
    gossip.connect(member, now_ms)
    return member


def on_meet_from_unknown(gossip: GossipCore, link: BusLink, header: BusHeader, now_ms: int) -> None:
    """Start a handshake with an unknown node that sent MEET, at the IP that it announces or else the one
    it connected from.
    """
    ip = header.ip or link.remote_ip
    if ip and header.bus_port:
        start_handshake(gossip, Address(ip, header.port, header.bus_port, header.secondary_port), now_ms, send_meet=False)


def abandon_handshake(gossip: GossipCore, member: Member, now_ms: int) -> None:
    """Remove `member`, whose handshake has timed out.

    If this node had sent it a MEET, remember its address, so that a late PING from there restarts the handshake.
    """
    if member.meet_sent_ms:
        gossip.missed_meets[member.address.ip, member.address.bus_port] = now_ms
    gossip.remove_member(member)


def on_ping_from_unknown(gossip: GossipCore, link: BusLink, header: BusHeader, now_ms: int) -> None:
    """Restart the handshake if this PING from an unknown node comes from an address whose MEET recently timed out."""
    since_ms = gossip.missed_meets.pop((header.ip or link.remote_ip, header.bus_port), None)
    if since_ms is not None and now_ms - since_ms <= MISSED_MEET_TTL_MS:
        on_meet_from_unknown(gossip, link, header, now_ms)


def complete_handshake(
    gossip: GossipCore, link: BusLink, sender: Member | None, header: BusHeader, now_ms: int
) -> Member | None:
    """End the handshake on `link`: give its temporary member the real node ID from `header`, and return that member.

    `sender` is the existing member with that ID, or None. If there is one, the temporary member is removed instead and
    None is returned. The handshake's address is then checked as a possible new address of `sender`.
    """
    member = link.member
    assert member is not None
    if sender is not None:
        message = f"Handshake: we already know node {sender.display_name}, updating the address if needed."
        gossip.outbox.log(Level.VERBOSE, message)
        if member.address != sender.address:
            verification.on_unverified_address(gossip, sender, member.address, now_ms)
        gossip.remove_member(member)
        return None
    gossip.members.rename(member, header.sender)
    member.meet_sent_ms = member.meet_sent_ms or now_ms
    member.flags = member.flags & ~HANDSHAKE | sanitize_flags(int(header.flags), PRIMARY | REPLICA)
    gossip.outbox.log(Level.DEBUG, f"Handshake with node {member.id} completed.")
    gossip.outbox.mark_changed()
    return member
