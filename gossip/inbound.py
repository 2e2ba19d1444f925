"""Handle messages from inbound links, whose sender is unproven: answer pings, and have their news verified."""

from hashslot.gossip import gossip_section, handshake, verification
from hashslot.gossip.core import GossipCore
from hashslot.gossip.members import FAIL, PFAIL, BusLink, Member
from hashslot.gossip.messages import (
    NO_EXTENSIONS,
    BusHeader,
    Fail,
    FailoverAuthAck,
    FailoverAuthRequest,
    LightPublish,
    Message,
    MessageType,
    Ping,
    Update,
)


def on_unverified_message(gossip: GossipCore, link: BusLink, sender: Member | None, message: Message, now_ms: int) -> None:
    """Handle a `message` from an inbound link, whose sender is unproven, without trusting what it says.

    Pings are answered. Votes, vote requests, UPDATEs and FAILs take effect only once this node's own pings confirm
    them. `sender` is the member that the message claims to come from, or None if unknown.
    """
    if isinstance(message, Ping):
        _on_unverified_ping(gossip, link, sender, message, now_ms)
    elif sender is None:
        reject_message(gossip, link, None, message, now_ms)
    elif isinstance(message, Fail):
        verification.on_fail_message(gossip, link, sender, message, now_ms)
    elif isinstance(message, Update):
        _on_unverified_update(gossip, sender, message, now_ms)
    elif isinstance(message, FailoverAuthRequest | FailoverAuthAck):
        sender.unverified_messages = [held for held in sender.unverified_messages if type(held[0]) is not type(message)]
        sender.unverified_messages.append((message, link, now_ms))
        verification.request_verification(gossip, sender, now_ms)


def reject_message(gossip: GossipCore, link: BusLink, sender: Member | None, message: Message, now_ms: int) -> None:
    """Log that `message` is from an unknown node, or names `sender` but has not come on its established link."""
    assert not isinstance(message, LightPublish)
    if sender is None:
        origin = f"from unknown node {message.header.sender}"
    else:
        origin = f"on a second link claiming to be from {sender.display_name}"
    verification.log_rejection(gossip, f"{type(message).__name__} {origin}", link, now_ms)


def _on_unverified_ping(gossip: GossipCore, link: BusLink, sender: Member | None, message: Ping, now_ms: int) -> None:
    """Answer a PING or MEET from an inbound link, whose `sender` is unproven, but do not apply the changes it reports.

    If the message reports a change (slots, epochs, role, names, address or a failure), ping `sender` on the link that
    this node opened, to get the change from a trusted PONG. A MEET from an unknown node (`sender` is None) starts a
    handshake.
    """
    if message.type is not MessageType.PONG:
        _answer_unverified_ping(gossip, link, sender, message, now_ms)
    if sender is None:
        gossip.disturb(now_ms)  # The gossip of other members may introduce it.
        return
    if message.type is MessageType.PING:
        check_address(gossip, link, sender, message.header, now_ms)
    if message.gossip and link.member is sender:
        sender.has_gossiped = True
        gossip_section.process_liveness_only(gossip, message.gossip, now_ms)
    if _reports_change(gossip, sender, message):
        verification.request_verification(gossip, sender, now_ms)


def _answer_unverified_ping(gossip: GossipCore, link: BusLink, sender: Member | None, message: Ping, now_ms: int) -> None:
    """Pass a PING or MEET to the handshake if its `sender` is unknown, or else to the cluster layer. Then send the PONG."""
    header = message.header
    gossip.learn_own_ip(link, message.type, sender)
    if sender is None and message.type is MessageType.MEET:
        handshake.on_meet_from_unknown(gossip, link, header, now_ms)
    elif sender is None:
        handshake.on_ping_from_unknown(gossip, link, header, now_ms)
    else:
        # Before the PONG, so that the sender learns of a newer claim before its lease is renewed.
        gossip.cluster.on_unverified_ping(sender, header, link, now_ms)
    is_heartbeat = not message.gossip and sender is not None and sender.is_hashslot and sender.has_gossiped
    _send_pong(gossip, link, sender, now_ms, with_gossip=not (gossip.is_steady and is_heartbeat))


def _reports_change(gossip: GossipCore, sender: Member, message: Ping) -> bool:
    """Return whether `message` differs from what this node has verified about `sender`, or reports a new failure."""
    extensions = message.extensions
    return (
        verification.has_unverified_changes(sender, message.header)
        or (extensions is not NO_EXTENSIONS and gossip_section.has_changed_extensions(sender, extensions))
        or (extensions.sync is not None and extensions.sync.differs_from(sender.sync))
        or (extensions.copy is not None and extensions.copy != sender.copy)
        or (sender.handovers is not None and extensions.handovers != sender.handovers)
        or (bool(gossip.suspects) and _has_new_failure_report(gossip, sender, message))
    )


def check_address(gossip: GossipCore, link: BusLink, sender: Member, header: BusHeader, now_ms: int) -> None:
    """Have the address in the `header` of an unproven PING verified, if it is not the one that is known for `sender`."""
    address = verification.get_claimed_address(link, header)
    if address.ip and address != sender.address:
        verification.on_unverified_address(gossip, sender, address, now_ms)


def _send_pong(gossip: GossipCore, link: BusLink, sender: Member | None, now_ms: int, *, with_gossip: bool = True) -> None:
    """Answer a PING on `link`, unless that would renew the lease of a primary that is being replaced.

    In that case the PONG is only counted in `link.pongs_owed`, and is sent with the next one or by `send_owed_pongs`.
    """
    if sender is not None:
        if _is_being_replaced(sender, now_ms, gossip.timeout_ms):
            link.pongs_owed += 1
            return
        # An impostor that pings from another address must not delay the member's failover.
        if link.member is sender or link.remote_ip == sender.address.ip:
            sender.last_pong_sent_ms = now_ms
    owed, link.pongs_owed = link.pongs_owed, 0
    for _ in range(1 + owed):
        gossip.send_ping(link, MessageType.PONG, now_ms, with_gossip=with_gossip)


def _is_being_replaced(member: Member, now_ms: int, timeout_ms: int) -> bool:
    """Return whether this node must not renew the lease of the primary `member`, because of an election to replace it.

    Either this node has already voted, or `member` has failed and a vote waits for its lease to expire. A failed primary
    that accepts no connections can still open them, and would otherwise hold its lease for ever. One that has
    answered since it failed is spared, but only for the node timeout `timeout_ms` after its last answer.
    """
    if not member.is_owner_or_voter:
        return False
    if member.lease_blocked_until_ms:  # Only a tick ends the block, since it may extend it.
        return True
    is_answering = member.acked_ping_ms >= max(member.fail_since_ms, now_ms - timeout_ms)
    return now_ms < member.vote_awaited_until_ms and member.is_failed and not is_answering


def send_owed_pongs(gossip: GossipCore, link: BusLink, now_ms: int) -> None:
    """Send one PONG for each PING on `link` that was left unanswered.

    The number must be exact: an extra PONG would be taken as the answer to the next PING.
    """
    owed, link.pongs_owed = link.pongs_owed, 0
    for _ in range(owed):
        _send_pong(gossip, link, link.member, now_ms)


def _has_new_failure_report(gossip: GossipCore, sender: Member, message: Ping) -> bool:
    """Return whether `message` has a failure report, not yet recorded, about a member that this node flags as PFAIL.

    Always false unless `sender` is a voter, since only their reports count.
    """
    if not sender.is_voter:
        return False
    for entry in message.gossip:
        if int(entry.flags) & (PFAIL | FAIL):
            member = gossip.members.get(entry.node)
            if member is not None and member.flags & (PFAIL | FAIL) == PFAIL and sender.id not in member.failure_reports:
                return True
    return False


def _on_unverified_update(gossip: GossipCore, sender: Member, update: Update, now_ms: int) -> None:
    """Ping the slot owner named in an unverified `update`, to learn from that owner whether the UPDATE is true.

    The UPDATE came on an inbound link, so it is not applied. No ping is sent unless it has a higher config epoch than
    is recorded for the owner.
    """
    owner = gossip.members.get(update.node)
    if owner is not None and owner is not gossip.myself and owner.config_epoch < update.config_epoch:
        gossip.cluster.on_unverified_update(sender, update, now_ms)
        verification.request_verification(gossip, owner, now_ms)
