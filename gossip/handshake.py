"""How two nodes that do not know each other become members.

Node A MEETs an address: it makes a member with a made-up id and the flags handshake and meet, connects to it and sends
MEET. Node B, which does not know A, answers PONG, which tells A the real id of B. B also makes a member in handshake of
A's address, connects to it and sends PING, whose PONG tells B the id of A. A node that does not answer in time is
dropped.

B may be late, because it is busy: then A has dropped it when B connects, and B alone would know the other for ever. So A
remembers whom it was told to meet, and begins again when a PING comes from there; and whoever has come to know a node by a
handshake sends it MEET again as long as it does not connect (`watch.py`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from hashslot.gossip import verification
from hashslot.gossip.events import Level
from hashslot.gossip.ids import Address, random_id
from hashslot.gossip.members import HANDSHAKE, MEET, PRIMARY, REPLICA, BusLink, Member, sanitize_flags
from hashslot.gossip.messages import BusHeader

if TYPE_CHECKING:
    from hashslot.gossip.machine import Gossip

MIN_HANDSHAKE_TIMEOUT_MS = 1000
MISSED_MEET_TTL_MS = 600_000
"""For so long a node that has not answered MEET may still show itself."""


def handshake_timeout_ms(timeout_ms: int) -> int:
    """How long a handshake may take."""
    return max(timeout_ms, MIN_HANDSHAKE_TIMEOUT_MS)


def is_in_progress(gossip: Gossip, ip: str, bus_port: int) -> bool:
    """Whether a handshake with a node at this address is going on already."""
    return any(
        member.flags & HANDSHAKE and member.address.ip == ip and member.address.bus_port == bus_port
        for member in gossip.members
    )


def start_handshake(gossip: Gossip, address: Address, now_ms: int, *, send_meet: bool) -> Member | None:
    """Begin a handshake with the node at this address. meeting: send MEET, not just PING. None when one is going on."""
    if is_in_progress(gossip, address.ip, address.bus_port):
        return None
    flags = HANDSHAKE | MEET if send_meet else HANDSHAKE
    member = Member(random_id(gossip.random), address, flags, created_ms=now_ms)
    gossip.members.add(member)
    gossip.connect(member, now_ms)
    return member


def on_meet_from_unknown(gossip: Gossip, link: BusLink, header: BusHeader, now_ms: int) -> None:
    """An unknown node sent MEET: begin a handshake with it, at the address that it tells or from which it came."""
    ip = header.ip or link.remote_ip
    if ip and header.bus_port:
        start_handshake(gossip, Address(ip, header.port, header.bus_port, header.secondary_port), now_ms, send_meet=False)


def abandon_handshake(gossip: Gossip, member: Member, now_ms: int) -> None:
    """The node has not answered in time."""
    if member.meet_sent_ms:
        gossip.missed_meets[member.address.ip, member.address.bus_port] = now_ms
    gossip.remove_member(member)


def on_ping_from_unknown(gossip: Gossip, link: BusLink, header: BusHeader, now_ms: int) -> None:
    """An unknown node sent PING, as if it knew this one: if this one was told to meet it, that can be done now."""
    since_ms = gossip.missed_meets.pop((header.ip or link.remote_ip, header.bus_port), None)
    if since_ms is not None and now_ms - since_ms <= MISSED_MEET_TTL_MS:
        on_meet_from_unknown(gossip, link, header, now_ms)


def complete_handshake(
    gossip: Gossip, link: BusLink, sender: Member | None, header: BusHeader, now_ms: int
) -> Member | None:
    """The node at the other end of a link in handshake has told its id. Returns the member that it now is.

    None when that id was known already: then the handshake was for nothing, except that the member may have moved there.
    """
    member = link.member
    assert member is not None
    if sender is not None:
        what = f"Handshake: we already know node {sender.display_name}, updating the address if needed."
        gossip.outbox.log(Level.VERBOSE, what)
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
