"""The parts of a ping that do not concern its sender's own state: gossip about third nodes, and extensions.

Only members are listened to. What they say of others is weighed: a failure is a report that counts towards a quorum, a
time is believed up to a little into the future, an address only of a node that cannot be reached at the one known.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from hashslot.gossip import cron
from hashslot.gossip.detector import add_report, count_reports, withdraw_report
from hashslot.gossip.events import Level
from hashslot.gossip.ids import Address, NodeId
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

if TYPE_CHECKING:
    from hashslot.gossip.machine import Gossip

FUTURE_TOLERANCE_MS = 500
"""How far ahead of this node's clock a gossiped time may be."""

_DOWN = PFAIL | FAIL
_EXTENSIONS_FLAG = int(MessageFlag.EXTENSIONS)
_INHERITED_FLAGS = PRIMARY | REPLICA | PFAIL | FAIL | NOFAILOVER | MIGRATE_TO | EXTENSIONS
"""Flags that a node is given when only gossip is known of it so far."""


def process_gossip(gossip: Gossip, sender: Member, entries: Iterable[GossipEntry], now_ms: int) -> None:
    """Take in what a member says of third nodes."""
    find, myself, votes = gossip.members.by_id.get, gossip.myself, sender.is_voter
    for entry in entries:
        member = find(entry.node)
        if member is None:
            _add_unknown_node(gossip, entry, now_ms)
            continue
        if member is myself:
            continue
        is_down = int(entry.flags) & _DOWN
        if votes and (is_down or member.failure_reports):
            _process_failure_report(gossip, sender, member, bool(is_down), now_ms)
        if is_down:
            continue
        _update_pong_time(gossip, member, entry, now_ms)
        if member.flags & _DOWN and not entry.flags & NOADDR and entry.ip:
            address = Address(entry.ip, entry.port, entry.bus_port, entry.secondary_port)
            if address != member.address:
                gossip.change_address(member, address, now_ms)


def _process_failure_report(gossip: Gossip, sender: Member, member: Member, is_down: bool, now_ms: int) -> None:
    """A voter's word on whether a member can be reached."""
    if is_down:
        if add_report(member, sender.id, now_ms):
            gossip.outbox.log(
                Level.VERBOSE, f"Node {sender.display_name} reported node {member.display_name} as not reachable."
            )
        cron.mark_failing_if_needed(gossip, member, now_ms)
    elif withdraw_report(member, sender.id):
        gossip.outbox.log(Level.VERBOSE, f"Node {sender.display_name} reported node {member.display_name} is back online.")


def process_liveness_only(gossip: Gossip, entries: Iterable[GossipEntry], now_ms: int) -> None:
    """Note which third nodes are well, and nothing else that a member says of them."""
    find, myself = gossip.members.by_id.get, gossip.myself
    for entry in entries:
        member = find(entry.node)
        if member is not None and member is not myself and not int(entry.flags) & _DOWN:
            _update_pong_time(gossip, member, entry, now_ms)


def _update_pong_time(gossip: Gossip, member: Member, entry: GossipEntry, now_ms: int) -> None:
    if not member.ping_sent_ms and not (member.failure_reports and count_reports(member, now_ms, gossip.timeout_ms)):
        pong_ms = entry.pong_received_s * 1000 - gossip.wall_ahead_ms
        if member.pong_received_ms < pong_ms <= now_ms + FUTURE_TOLERANCE_MS:
            member.pong_received_ms = pong_ms


def _add_unknown_node(gossip: Gossip, entry: GossipEntry, now_ms: int) -> None:
    """A trusted member gossips about a node that this one does not know: add it to the members."""
    flags = int(entry.flags)
    if flags & NOADDR or not entry.ip or not entry.bus_port or gossip.members.is_banned(entry.node, now_ms):
        return
    address = Address(entry.ip, entry.port, entry.bus_port, entry.secondary_port)
    gossip.members.add(Member(entry.node, address, sanitize_flags(flags, _INHERITED_FLAGS), created_ms=now_ms))
    gossip.outbox.mark_changed()


def has_changed_extensions(member: Member, told: Extensions) -> bool:
    """Whether a member has other names, or another place for clients, than it has told before."""
    return (
        told.hostname != member.hostname
        or told.human_nodename != member.human_nodename
        or told.client_address != member.client_address
    )


def process_extensions(gossip: Gossip, sender: Member, message: Ping, now_ms: int) -> None:
    """Note what a member says of itself beyond the header, and forget the nodes that it was told to forget."""
    told = message.extensions
    if told is NO_EXTENSIONS or told == NO_EXTENSIONS:
        if int(message.header.message_flags) & _EXTENSIONS_FLAG:
            return  # It could say more but does not know yet that this node would understand.
        told = Extensions()
    if has_changed_extensions(sender, told):
        sender.hostname, sender.human_nodename, sender.client_address = (
            told.hostname,
            told.human_nodename,
            told.client_address,
        )
        gossip.outbox.mark_changed(update_state=False)
    shard_id = told.shard_id or (sender.primary.shard_id if sender.primary is not None else None)
    if shard_id is not None and shard_id != sender.shard_id:
        sender.shard_id = shard_id
        for replica in sender.replicas:
            replica.shard_id = shard_id
        gossip.outbox.mark_changed(update_state=False)
    for node, seconds in told.forgotten:
        _process_forgotten_node(gossip, node, seconds, now_ms)


def _process_forgotten_node(gossip: Gossip, node: NodeId, seconds: int, now_ms: int) -> None:
    member = gossip.members.get(node)
    if member is not None and member is not gossip.myself and member is not gossip.myself.primary:
        gossip.forget_member(member, now_ms + seconds * 1000)
