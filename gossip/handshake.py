"""The handshake by which two nodes that do not know each other become members of one cluster.

On CLUSTER MEET, node A creates a member with a temporary random ID and the HANDSHAKE and MEET flags, connects to it and
sends MEET. Node B answers with a PONG, which gives A the real ID of B. B also creates a handshake member for A's
address, connects to it and sends a PING, whose PONG gives B the ID of A. A node that does not answer in time is
dropped.

A handshake can end with only one node knowing the other, which in Redis is permanent. From outside, that looks the same
as a node that has run CLUSTER FORGET or RESET, and those must last. So each side repairs only what it knows has failed:

- A node whose own handshake has timed out remembers the address, and tries again when a PING comes from there.
- A node resends MEET (`cron.py`) to a member that has not connected back in time, and never once it has.

A MEET overrides this node's ban of a forgotten node, as in Redis, but the bans in other nodes' gossip remove it again.
Redis then drops the MEET. Here it takes effect when those bans have ended.
"""

from hashslot.gossip import verification
from hashslot.gossip.core import GossipCore
from hashslot.gossip.events import Level
from hashslot.gossip.ids import Address, random_id
from hashslot.gossip.members import HANDSHAKE, MEET, PRIMARY, REPLICA, BusLink, Member, sanitize_flags
from hashslot.gossip.messages import BusHeader

MISSED_MEET_TTL_MS = 600_000
"""How long after a handshake has timed out a PING from that address still restarts it."""


def start_handshake(gossip: GossipCore, address: Address, now_ms: int, *, send_meet: bool) -> Member | None:
    """Start a handshake with the node at `address`, and return its temporary member, or None if one is already in progress.

    The first message is a MEET if `send_meet` is true, and otherwise a PING.
    """
    if gossip.find_handshake(address) is not None:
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
    address = verification.get_claimed_address(link, header)
    if address.ip and address.bus_port:
        start_handshake(gossip, address, now_ms, send_meet=False)


def abandon_handshake(gossip: GossipCore, member: Member, now_ms: int) -> None:
    """Remove `member`, whose handshake has timed out, and remember its address, so that a PING from there restarts it."""
    gossip.remove_member(member)
    gossip.missed_meets = {
        address: since_ms for address, since_ms in gossip.missed_meets.items() if now_ms - since_ms <= MISSED_MEET_TTL_MS
    }
    gossip.missed_meets[member.address.ip, member.address.bus_port] = now_ms


def postpone_meet(gossip: GossipCore, member: Member, ban_ends_ms: int) -> None:
    """Postpone the CLUSTER MEET of `member`, which was forgotten recently, until its ban ends at `ban_ends_ms`.

    A later PING from that node then restarts the handshake. One handshake timeout is added to the wait, because the bans on
    other nodes end at slightly different times.
    """
    gossip.postponed_meets[member.id] = ban_ends_ms + gossip.handshake_timeout_ms
    gossip.outbox.log(Level.NOTICE, f"Node {member.display_name} was forgotten recently, and will join when its ban ends.")


def on_ping_from_unknown(gossip: GossipCore, link: BusLink, header: BusHeader, now_ms: int) -> None:
    """Restart the handshake if this PING is from a node whose handshake recently timed out, or was postponed until now."""
    if now_ms < gossip.postponed_meets.get(header.sender, 0):
        return
    missed_ms = gossip.missed_meets.pop((header.ip or link.remote_ip, header.bus_port), None)
    since_ms = gossip.postponed_meets.pop(header.sender, missed_ms)
    if since_ms is not None and now_ms - since_ms <= MISSED_MEET_TTL_MS:
        on_meet_from_unknown(gossip, link, header, now_ms)


def on_connected_back(gossip: GossipCore, member: Member, now_ms: int) -> None:
    """Stop resending MEET to `member`, which has just opened a link to this node, if it has done so promptly.

    Promptly means within half a handshake timeout of the MEET. Any later, the member's own handshake might time out.
    """
    if now_ms - member.meet_sent_ms < gossip.handshake_timeout_ms // 2:
        member.meet_sent_ms = 0


def complete_handshake(
    gossip: GossipCore, link: BusLink, sender: Member | None, header: BusHeader, now_ms: int
) -> Member | None:
    """End the handshake on `link`. Return the new member, or None if the node is already known or has been forgotten.

    A new node's temporary member gets the real node ID from `header`. In the other two cases, it is removed. For a known
    node, `sender` is its member, and the handshake's address is checked as its possible new address.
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
    if header.sender == member.forgotten_id:
        gossip.remove_member(member)
        return None
    gossip.members.rename(member, header.sender)
    member.meet_sent_ms = member.meet_sent_ms or now_ms
    if any(other.is_inbound and other.named_sender == member.id for other in gossip.links.values()):
        on_connected_back(gossip, member, now_ms)
    member.flags = member.flags & ~(HANDSHAKE | MEET) | sanitize_flags(int(header.flags), PRIMARY | REPLICA)
    gossip.outbox.log(Level.DEBUG, f"Handshake with node {member.id} completed.")
    gossip.outbox.mark_changed()
    return member
