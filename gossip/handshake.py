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
from hashslot.gossip.members import HANDSHAKE, MEET, PRIMARY, REPLICA, Link, Member, told_flags
from hashslot.gossip.messages import Header

if TYPE_CHECKING:
    from hashslot.gossip.machine import Gossip

LEAST_LIFETIME_MS = 1000
REMEMBERED_MS = 600_000
"""For so long a node that has not answered MEET may still show itself."""


def lifetime_ms(timeout_ms: int) -> int:
    """How long a handshake may take."""
    return max(timeout_ms, LEAST_LIFETIME_MS)


def is_in_progress(gossip: Gossip, ip: str, bus_port: int) -> bool:
    """Whether a handshake with a node at this address is going on already."""
    return any(
        member.flags & HANDSHAKE and member.address.ip == ip and member.address.bus_port == bus_port
        for member in gossip.members
    )


def start(gossip: Gossip, address: Address, now_ms: int, *, meeting: bool) -> Member | None:
    """Begin a handshake with the node at this address. meeting: send MEET, not just PING. None when one is going on."""
    if is_in_progress(gossip, address.ip, address.bus_port):
        return None
    flags = HANDSHAKE | MEET if meeting else HANDSHAKE
    member = Member(random_id(gossip.random), address, flags, created_ms=now_ms)
    gossip.members.add(member)
    gossip.connect(member, now_ms)
    return member


def met_by(gossip: Gossip, link: Link, header: Header, now_ms: int) -> None:
    """An unknown node sent MEET: begin a handshake with it, at the address that it tells or from which it came."""
    ip = header.ip or link.remote_ip
    if ip and header.bus_port:
        start(gossip, Address(ip, header.port, header.bus_port, header.secondary_port), now_ms, meeting=False)


def give_up(gossip: Gossip, member: Member, now_ms: int) -> None:
    """The node has not answered in time."""
    if member.met_ms:
        gossip.missed[member.address.ip, member.address.bus_port] = now_ms
    gossip.remove(member)


def shows_itself(gossip: Gossip, link: Link, header: Header, now_ms: int) -> None:
    """An unknown node sent PING, as if it knew this one: if this one was told to meet it, that can be done now."""
    since_ms = gossip.missed.pop((header.ip or link.remote_ip, header.bus_port), None)
    if since_ms is not None and now_ms - since_ms <= REMEMBERED_MS:
        met_by(gossip, link, header, now_ms)


def finish(gossip: Gossip, link: Link, sender: Member | None, header: Header, now_ms: int) -> Member | None:
    """The node at the other end of a link in handshake has told its id. Returns the member that it now is.

    None when that id was known already: then the handshake was for nothing, except that the member may have moved there.
    """
    member = link.member
    assert member is not None
    if sender is not None:
        what = f"Handshake: we already know node {sender.called}, updating the address if needed."
        gossip.out.log(Level.VERBOSE, what)
        if member.address != sender.address:
            verification.claim_address(gossip, sender, member.address, now_ms)
        gossip.remove(member)
        return None
    gossip.members.rename(member, header.sender)
    member.met_ms = member.met_ms or now_ms
    member.flags = member.flags & ~HANDSHAKE | told_flags(int(header.flags), PRIMARY | REPLICA)
    gossip.out.log(Level.DEBUG, f"Handshake with node {member.id} completed.")
    gossip.out.changed()
    return member
