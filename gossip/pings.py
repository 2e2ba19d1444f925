"""The content of a ping: the sender's own header, a few members drawn at random, every suspected one, and extensions.

Redis's `clusterSendPing`: a tenth of the members but at least three, and on top all that are PFAIL, so that news of a
failure needs no luck to travel. Beyond a hundred members it is ten and no longer a tenth: all members exchange pings with
each other, so that in a node timeout each member is mentioned to each other one as often as in a cluster of a hundred,
and what a node sends grows with the members and not with their square.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import lru_cache

from msgspec.structs import replace

from hashslot.gossip.ids import NO_CLIENT_ADDRESS, ClientAddress, RandomSource, ShardId
from hashslot.gossip.members import HANDSHAKE, LIGHT_HEADER, MYSELF, NOADDR, PFAIL, Member, MemberTable
from hashslot.gossip.messages import Extensions, GossipEntry, node_flags

MIN_GOSSIP_ENTRIES = 3
GOSSIP_DIVISOR = 10
"""One in so many members goes into a ping."""
MAX_GOSSIP_ENTRIES = 10

_NOT_GOSSIPED = HANDSHAKE | NOADDR


def build_gossip_entry(member: Member, wall_ahead_ms: int) -> GossipEntry:
    """The entry that describes a third node, in the time of day."""
    address, told = member.address, member.cached_entry
    ping_ms, pong_ms = member.ping_sent_ms, member.pong_received_ms
    ping_s = (ping_ms + wall_ahead_ms) // 1000 if ping_ms else 0
    pong_s = (pong_ms + wall_ahead_ms) // 1000 if pong_ms else 0
    if (
        told is not None
        and told.pong_received_s == pong_s
        and told.ping_sent_s == ping_s
        and told.flags == member.flags
        and told.ip == address.ip
        and told.bus_port == address.bus_port
        and told.port == address.port
        and told.secondary_port == address.secondary_port
        and told.node == member.id
    ):
        return told
    member.cached_entry = entry = GossipEntry(
        node=member.id,
        ping_sent_s=ping_s,
        pong_received_s=pong_s,
        ip=address.ip,
        port=address.port,
        bus_port=address.bus_port,
        flags=node_flags(member.flags),
        secondary_port=address.secondary_port,
    )
    return entry


def build_gossip_section(
    members: MemberTable,
    receiver: Member | None,
    random: RandomSource,
    suspects: Collection[Member],
    wall_ahead_ms: int,
) -> tuple[GossipEntry, ...]:
    """The gossip section of a ping to `receiver` (None: not known yet). suspects: members that may be PFAIL.

    wall_ahead_ms: by how much the time of day is ahead of the members' times.
    """
    count = len(members)
    wanted = min(max(count // GOSSIP_DIVISOR, MIN_GOSSIP_ENTRIES), MAX_GOSSIP_ENTRIES, count - 2)
    choose = _sample_adjacent_members if count > MAX_GOSSIP_ENTRIES * GOSSIP_DIVISOR else _sample_members
    chosen = choose(members, receiver, random, wanted) if wanted > 0 else []
    if suspects:
        chosen += [one for one in suspects if one.flags & (PFAIL | HANDSHAKE) == PFAIL and one is not receiver]
    return tuple([build_gossip_entry(member, wall_ahead_ms) for member in chosen])


def _sample_members(members: MemberTable, receiver: Member | None, random: RandomSource, wanted: int) -> list[Member]:
    """At most `wanted` members, each drawn by itself; `wanted` is 1 or more, and there are as many besides these two."""
    everyone, draw, myself = members.all_members, random.random, members.myself
    count = len(everyone)
    available = count - 2
    chosen: list[Member] = []
    for _ in range(wanted * 3):
        member = everyone[int(draw() * count)]
        flags = member.flags
        if flags & PFAIL or member is myself or member is receiver or member in chosen:
            continue
        available -= 1
        if not flags & _NOT_GOSSIPED and (member.link is not None or member.slot_count):
            chosen.append(member)
            wanted -= 1
        if not available or not wanted:
            break
    return chosen


def _sample_adjacent_members(
    members: MemberTable, receiver: Member | None, random: RandomSource, wanted: int
) -> list[Member]:
    """At most `wanted` members side by side in the table, whose order has no meaning: as random, and cheaper."""
    everyone, width = members.all_members, wanted + 2
    first = int(random.random() * len(everyone))
    some = everyone[first : first + width]
    if len(some) < width:
        some += everyone[: width - len(some)]
    unfit = _NOT_GOSSIPED | MYSELF | PFAIL
    return [
        one for one in some if not one.flags & unfit and one is not receiver and (one.link is not None or one.slot_count)
    ][:wanted]


def build_own_extensions(members: MemberTable, receiver: Member | None, now_ms: int) -> Extensions:
    """The extensions in which this node describes itself, for a receiver that understands extensions.

    The address for clients goes only to nodes that also take light headers: extension 4 means another thing to Redis 8,
    which reads more bytes than an address has.
    """
    myself = members.myself
    usual = _cached_extensions(
        myself.hostname,
        myself.human_nodename,
        myself.shard_id,
        myself.client_address if receiver is not None and receiver.flags & LIGHT_HEADER else NO_CLIENT_ADDRESS,
    )
    if members.blacklist:
        members.expire_bans(now_ms)
        forgotten = tuple((node, -(-(until - now_ms) // 1000)) for node, until in members.blacklist.items())
        return replace(usual, forgotten=forgotten)
    return usual


@lru_cache(maxsize=1024)
def _cached_extensions(
    hostname: str | None, human_nodename: str | None, shard_id: ShardId | None, for_clients: ClientAddress
) -> Extensions:
    """Cached: most pings have the same extensions, and the same object is also encoded only once."""
    return Extensions(hostname, human_nodename, shard_id, client_address=for_clients)
