"""Build the content of a ping: gossip about a few random members and all suspected ones, and the extensions.

As in Redis's `clusterSendPing`, a ping describes a tenth of the members, but at least three. All PFAIL members are
added, so that news of a failure does not depend on chance. Unlike in Redis, the random part is capped at ten. Since all
members ping each other, each one is still mentioned to each other one as often per node timeout as in a cluster of 100,
and a node's traffic grows linearly with the cluster size, not quadratically.
"""

from collections.abc import Collection
from functools import lru_cache

from msgspec.structs import replace

from hashslot.gossip.ids import NO_CLIENT_ADDRESS, ClientAddress, RandomSource, ShardId
from hashslot.gossip.members import FAIL, HANDSHAKE, LIGHT_HEADER, MYSELF, NOADDR, PFAIL, BusLink, Member, MemberTable
from hashslot.gossip.messages import Extensions, GossipEntry, node_flags

MIN_GOSSIP_ENTRIES = 3
GOSSIP_DIVISOR = 10
"""A ping describes one in this many members."""
MAX_GOSSIP_ENTRIES = 10

_NOT_GOSSIPED = HANDSHAKE | NOADDR


def build_gossip_entry(member: Member, wall_ahead_ms: int) -> GossipEntry:
    """Return the gossip entry that describes `member`, reusing the last one if nothing has changed.

    `wall_ahead_ms` is the wall clock minus the monotonic clock. It is added to the member's ping and PONG times.
    """
    address, cached = member.address, member.cached_entry
    ping_ms, pong_ms = member.ping_sent_ms, member.pong_received_ms
    ping_s = max(0, ping_ms + wall_ahead_ms) // 1000 if ping_ms else 0
    pong_s = max(0, pong_ms + wall_ahead_ms) // 1000 if pong_ms else 0
    if (
        cached is not None
        and cached.pong_received_s == pong_s
        and cached.ping_sent_s == ping_s
        and cached.flags == member.flags
        and cached.ip == address.ip
        and cached.bus_port == address.bus_port
        and cached.port == address.port
        and cached.secondary_port == address.secondary_port
        and cached.node == member.id
    ):
        return cached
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
    """Return the gossip entries for a ping to `receiver` (None if not known yet): a random sample, plus the suspects.

    A replica also gets the entry of its primary if that has failed.

    Args:
        suspects: The members that are PFAIL, or have just been.
        wall_ahead_ms: The wall clock minus the clock of the members' times.
    """
    count = len(members)
    wanted = min(max(count // GOSSIP_DIVISOR, MIN_GOSSIP_ENTRIES), MAX_GOSSIP_ENTRIES, count - 2)
    choose = _sample_adjacent_members if count > MAX_GOSSIP_ENTRIES * GOSSIP_DIVISOR else _sample_members
    chosen = choose(members, receiver, random, wanted) if wanted > 0 else []
    if suspects:
        included = {receiver, *chosen}
        chosen += [suspect for suspect in suspects if not suspect.flags & (FAIL | HANDSHAKE) and suspect not in included]
    primary = None if receiver is None else receiver.primary
    if primary is not None and primary.is_failed and primary not in chosen:
        chosen.append(primary)
    return tuple([build_gossip_entry(member, wall_ahead_ms) for member in chosen])


def _sample_members(members: MemberTable, receiver: Member | None, random: RandomSource, wanted: int) -> list[Member]:
    """Return up to `wanted` independently sampled members to gossip about, excluding this node and `receiver`.

    `wanted` must be at least 1 and at most the number of members minus 2.
    """
    all_members, draw, myself = members.all_members, random.random, members.myself
    count = len(all_members)
    available = count - 2
    chosen: list[Member] = []
    for _ in range(wanted * 3):
        member = all_members[int(draw() * count)]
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
    """Return up to `wanted` members to gossip about, from a random run of adjacent table entries.

    The table's order is arbitrary, so this is as good as independent sampling and cheaper.
    """
    all_members, width = members.all_members, wanted + 2
    first = int(random.random() * len(all_members))
    window = all_members[first : first + width]
    if len(window) < width:
        window += all_members[: width - len(window)]
    excluded = _NOT_GOSSIPED | MYSELF | PFAIL
    return [
        member
        for member in window
        if not member.flags & excluded and member is not receiver and (member.link is not None or member.slot_count)
    ][:wanted]


def build_own_extensions(members: MemberTable, link: BusLink, now_ms: int) -> Extensions:
    """Return the extensions of a ping on `link`: this node's names, shard ID and client address, and banned nodes.

    The client address is included only if the receiver is Valkey-compatible (has the LIGHT_HEADER flag). Redis 8 gives
    extension type 4 another meaning, and would read past the end of the address.
    """
    myself = members.myself
    is_compatible = link.supports_client_address or (link.member is not None and link.member.flags & LIGHT_HEADER)
    extensions = _cached_extensions(
        myself.hostname,
        myself.human_nodename,
        myself.shard_id,
        myself.client_address if is_compatible else NO_CLIENT_ADDRESS,
    )
    if members.blacklist:
        members.expire_bans(now_ms)
        # Rounded down, so that passing a ban on never extends it. Nodes could otherwise renew each other's bans for ever.
        forgotten = tuple((node, (until - now_ms) // 1000) for node, until in members.blacklist.items())
        return replace(extensions, forgotten=forgotten)
    return extensions


@lru_cache(maxsize=1024)
def _cached_extensions(
    hostname: str | None, human_nodename: str | None, shard_id: ShardId | None, client_address: ClientAddress
) -> Extensions:
    """Return `Extensions` with these fields. Cached, so that most pings share one object, which is encoded only once."""
    return Extensions(hostname, human_nodename, shard_id, client_address=client_address)
