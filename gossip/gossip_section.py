"""Process the gossip section of a ping (Redis's `clusterProcessGossipSection`) and its extensions.

Only gossip from members is processed, and it is not taken at face value. A failure is only a report toward a quorum. A
PONG time is ignored if it is more than slightly in the future. A new address is accepted only for a node that is
unreachable at its known one.
"""

from collections.abc import Iterable

from hashslot.gossip import handshake
from hashslot.gossip.core import GossipCore
from hashslot.gossip.detector import add_report, can_clear_fail, count_reports, has_recovered_for_majority, withdraw_report
from hashslot.gossip.events import Level
from hashslot.gossip.ids import Address, NodeId, ShardId
from hashslot.gossip.members import (
    EXTENSIONS,
    FAIL,
    MIGRATE_TO,
    NOADDR,
    NOFAILOVER,
    PFAIL,
    PRIMARY,
    REPLICA,
    Member,
    sanitize_flags,
)
from hashslot.gossip.messages import NO_EXTENSIONS, Extensions, GossipEntry, MessageFlag, Ping

FUTURE_TOLERANCE_MS = 500
"""How far ahead of this node's clock a gossiped PONG time may be."""

_DOWN = PFAIL | FAIL
_EXTENSIONS_FLAG = int(MessageFlag.EXTENSIONS)
_INHERITED_FLAGS = PRIMARY | REPLICA | PFAIL | FAIL | NOFAILOVER | MIGRATE_TO | EXTENSIONS
"""The flags that are copied from a gossip entry when it introduces a new node."""


def process_gossip(gossip: GossipCore, sender: Member, entries: Iterable[GossipEntry], now_ms: int) -> None:
    """Update the member table from the gossip `entries` of a trusted ping (one on a link that this node opened).

    Adds unknown nodes, records the failure reports of `sender`, adopts newer PONG times, and takes new addresses for
    members that are down.
    """
    find, myself, is_voter = gossip.members.by_id.get, gossip.myself, sender.is_voter
    for entry in entries:
        member = find(entry.node)
        if member is None:
            _add_unknown_node(gossip, entry, now_ms)
            continue
        if member is myself:
            continue
        is_down = int(entry.flags) & _DOWN
        if is_voter and (is_down or member.failure_reports or member.flags & FAIL):
            _process_failure_report(gossip, sender, member, bool(is_down), now_ms)
        if is_down:
            continue
        _update_pong_time(gossip, member, entry, now_ms)
        if member.flags & _DOWN and not entry.flags & NOADDR and entry.ip:
            address = Address(entry.ip, entry.port, entry.bus_port, entry.secondary_port)
            if address != member.address:
                gossip.change_address(member, address, now_ms)


def _process_failure_report(gossip: GossipCore, sender: Member, member: Member, is_down: bool, now_ms: int) -> None:
    """Record that the voter `sender` reports `member` as down, or withdraw that report if `is_down` is false.

    Marks `member` as FAIL if a majority now agrees, and as PFAIL again if a majority now disagrees.
    """
    if is_down:
        member.reached_by.discard(sender.id)
        if add_report(member, sender.id, now_ms):
            gossip.outbox.log(
                Level.VERBOSE, f"Node {sender.display_name} reported node {member.display_name} as not reachable."
            )
        gossip.mark_failing_if_needed(member, now_ms)
        return
    if withdraw_report(member, sender.id):
        gossip.outbox.log(Level.VERBOSE, f"Node {sender.display_name} reported node {member.display_name} is back online.")
    if member.is_failed and member.ping_sent_ms and can_clear_fail(member, now_ms, gossip.timeout_ms):
        member.reached_by.add(sender.id)
        if has_recovered_for_majority(member, gossip.cluster.voter_count):
            gossip.outbox.log(Level.NOTICE, f"Clear FAIL state for node {member.display_name}: a majority reaches it again.")
            member.flags = member.flags & ~FAIL | PFAIL
            gossip.outbox.mark_changed()


def process_liveness_only(gossip: GossipCore, entries: Iterable[GossipEntry], now_ms: int) -> None:
    """Update the last-PONG times of the members that the gossip `entries` report as healthy, and ignore the rest.

    This is for pings on inbound links, whose sender is unproven.
    """
    find, myself = gossip.members.by_id.get, gossip.myself
    for entry in entries:
        member = find(entry.node)
        if member is not None and member is not myself and not int(entry.flags) & _DOWN:
            _update_pong_time(gossip, member, entry, now_ms)


def _update_pong_time(gossip: GossipCore, member: Member, entry: GossipEntry, now_ms: int) -> None:
    """Advance the last-PONG time of `member` to the time in the gossip `entry`, if that is later.

    Does nothing while this node awaits a PONG from `member`, or while other nodes report `member` as failing.
    """
    if not member.ping_sent_ms and not (member.failure_reports and count_reports(member, now_ms, gossip.timeout_ms)):
        pong_ms = entry.pong_received_s * 1000 - gossip.wall_ahead_ms
        if entry.pong_received_s and member.pong_received_ms < pong_ms <= now_ms + FUTURE_TOLERANCE_MS:
            member.pong_received_ms = pong_ms


def _add_unknown_node(gossip: GossipCore, entry: GossipEntry, now_ms: int) -> None:
    """Add the unknown node in a gossip entry to the member table, unless it is banned or has no address."""
    flags = int(entry.flags)
    if flags & NOADDR or not entry.ip or not entry.bus_port or gossip.members.is_banned(entry.node, now_ms):
        return
    address = Address(entry.ip, entry.port, entry.bus_port, entry.secondary_port)
    gossip.members.add(Member(entry.node, address, sanitize_flags(flags, _INHERITED_FLAGS), created_ms=now_ms))
    gossip.outbox.mark_changed()


def has_changed_extensions(member: Member, extensions: Extensions) -> bool:
    """Return whether `extensions` give `member` a different hostname, node name or client address than is recorded."""
    return (
        extensions.hostname != member.hostname
        or extensions.human_nodename != member.human_nodename
        or extensions.client_address != member.client_address
    )


def process_extensions(gossip: GossipCore, sender: Member, message: Ping, now_ms: int) -> None:
    """Update the hostname, node name, client address and shard ID of `sender` from the extensions of a trusted ping.

    Also forgets the nodes that the ping lists as banned by CLUSTER FORGET.
    """
    extensions = message.extensions
    if extensions is NO_EXTENSIONS or extensions == NO_EXTENSIONS:
        if int(message.header.message_flags) & _EXTENSIONS_FLAG:
            return  # The sender supports extensions, but omitted them because it does not know yet that this node does.
        extensions = Extensions()
    if has_changed_extensions(sender, extensions):
        sender.hostname, sender.human_nodename, sender.client_address = (
            extensions.hostname,
            extensions.human_nodename,
            extensions.client_address,
        )
        gossip.outbox.mark_changed(update_state=False)
    update_shard_id(gossip, sender, extensions.shard_id or (sender.primary.shard_id if sender.primary is not None else None))
    for node, seconds in extensions.forgotten:
        if node == gossip.myself.id:
            sender.meet_sent_ms = 0  # Another MEET would undo the FORGET.
        _process_forgotten_node(gossip, node, seconds, now_ms)


def update_shard_id(gossip: GossipCore, member: Member, shard_id: ShardId | None) -> None:
    """Record that `member` and its replicas are in the shard `shard_id`, unless that is None."""
    if shard_id is not None and shard_id != member.shard_id:
        for each in (member, *member.replicas):
            each.shard_id = shard_id
        gossip.outbox.mark_changed(update_state=False)


def _process_forgotten_node(gossip: GossipCore, node: NodeId, seconds: int, now_ms: int) -> None:
    """Remove the member `node` and ban it for `seconds`, because another node's ping says that it was forgotten.

    Does nothing if `node` is unknown, is this node, or is this node's primary.
    """
    member = gossip.members.get(node)
    if member is not None and member is not gossip.myself and member is not gossip.myself.primary:
        was_met_during_ban, until_ms = gossip.members.is_banned(node, now_ms), now_ms + seconds * 1000
        gossip.forget_member(member, until_ms)
        if was_met_during_ban:
            handshake.postpone_meet(gossip, member, until_ms)
