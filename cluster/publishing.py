"""Forward pub/sub messages to the other nodes."""

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import SendLightMessages
from hashslot.gossip.events import LinkId
from hashslot.gossip.members import HANDSHAKE, LIGHT_HEADER, MYSELF
from hashslot.gossip.messages import ChannelMessage, Publish


def forward_messages(core: ClusterCore, messages: list[ChannelMessage], sharded: bool) -> None:
    """Send published `messages` to all other nodes, or only to this shard if `sharded`."""
    light_links, full_links = list_links(core, sharded)
    full = [Publish(core.build_header(), *message, sharded) for message in messages] if full_links else []
    for link in full_links:
        for message in full:
            core.outbox.send(link, message)
    if light_links:
        core.outbox.put(SendLightMessages(light_links, messages, sharded))


def list_links(core: ClusterCore, sharded: bool) -> tuple[list[LinkId], list[LinkId]]:
    """Return the links that get published messages with a light header, and those that need a full one."""
    receivers = core.gossip.members.all_members
    if sharded:
        # Just after a failover, a replica may still be listed under the old primary. Redis 7.0 has no shard IDs.
        primary = core.shard_primary(core.myself)
        shard_id = core.myself.shard_id
        receivers = [each for each in receivers if each.shard_id == shard_id or primary in (each, each.primary)]
    light_links, full_links = list[LinkId](), list[LinkId]()
    for member in receivers:
        if member.link is not None and not member.flags & (HANDSHAKE | MYSELF):
            # A light header has no sender field, so the link must already have carried a full header.
            (light_links if member.flags & LIGHT_HEADER and member.link.opened else full_links).append(member.link.id)
    return light_links, full_links
