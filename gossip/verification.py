"""Decide which bus messages to trust. Without a password, any peer can connect, and any client can learn every node ID.

An inbound connection proves nothing: its peer can use any node ID, and nodes on one host share an address. An outbound
connection to a member's bus port does lead to that member. So:

- A message on an outbound link, usually a PONG, is *verified* and is applied.
- A message on an inbound link is *unverified*. PINGs are answered, but no state changes. If the message contains news
  (epochs, slots, role, address, names or a failure), this node sends the supposed sender a PING on the outbound link,
  and the PONG repeats the news if it is true. That costs one round trip, and only when there is news.
- Votes and vote requests are held until the sender's verified PONG shows that it has reached their epoch. A request is
  accepted only while that epoch is recent, because a candidate has just taken it.
- An UPDATE makes this node ping the owner that it names. Only the owner's own claim is applied.
- A FAIL is applied once the member that it names has left this node's own pings unanswered for half the node timeout.
  Until then it is held, and an answer refutes it. A replica may reach its primary although the voters do not, so it asks
  them too, and believes a majority (`detector.py`).
- A member's new address is probed. It is accepted if the member answers there, and either announced the address itself
  or has stopped answering at the old one. So a member that announces an unreachable address keeps its old one until it
  announces a working one.
- Gossip that other members are healthy saves pings, and is also accepted from established links (see below). Whatever
  others report, every member must answer this node directly once per node timeout.
- Messages that no PONG can confirm (MFSTART and published messages) are accepted only from the member's *established*
  link: the first inbound link that named it and has not fallen silent. So no probe may lead to a member's current bus
  address: the member could take it for the established link, and discard what is published on the real one.

One risk remains: a process that can listen on a port can join with MEET, or impersonate a dead member. Only a password
(`login.py`), a private network or TLS with client certificates prevents that.
"""

from msgspec.structs import replace

from hashslot.gossip.core import AddressClaim, GossipCore
from hashslot.gossip.events import Level
from hashslot.gossip.ids import Address
from hashslot.gossip.members import FAIL, MYSELF, NOADDR, PFAIL, PRIMARY, REPLICA, SELF_REPORTED_FLAGS, BusLink, Member
from hashslot.gossip.messages import (
    BusHeader,
    Fail,
    FailoverAuthAck,
    FailoverAuthRequest,
    LightPublish,
    Message,
    MessageFlag,
    MessageType,
    Ping,
)

FAIL_SILENCE_DIVISOR = 2
"""A FAIL message is believed once the member has been silent for the node timeout divided by this."""
MOVE_SILENCE_DIVISOR = 4
"""A member that answers at a new address has moved once it has been silent at the old one for the node timeout divided
by this.
"""
VERIFY_RETRY_MS = 1000
"""An unanswered verification PING may be repeated after this time."""
LOG_INTERVAL_MS = 1000

_DOWN = PFAIL | FAIL
_STATE_FLAGS = int(MessageFlag.PAUSED | MessageFlag.RECOVERING | MessageFlag.NO_LEASE | MessageFlag.NO_MAJORITY)
_ROLE_FLAGS = int(PRIMARY | REPLICA | SELF_REPORTED_FLAGS)


def log_rejection(gossip: GossipCore, description: str, link: BusLink | None, now_ms: int) -> None:
    """Log a warning that the bus message named by `description` was rejected, with the peer IP of `link` if known.

    Logs at most one line per second, with a count of those skipped.
    """
    log = gossip.rejection_log
    if 0 <= now_ms - log.logged_ms < LOG_INTERVAL_MS:
        log.unlogged += 1
        return
    source = f" (from {link.remote_ip})" if link is not None and link.remote_ip else ""
    suffix = f"; {log.unlogged} more rejections were not logged" if log.unlogged else ""
    log.logged_ms, log.unlogged = now_ms, 0
    gossip.outbox.log(Level.WARNING, f"Cluster bus: rejected {description}{source}{suffix}")


def silence_ms(member: Member, now_ms: int, forever_ms: int) -> int:
    """Return how long `member` has left this node waiting for a PONG or a connection, or 0 if nothing is pending.

    Returns `forever_ms` if the member is PFAIL or FAIL or has no address.
    """
    if member.flags & (_DOWN | NOADDR):
        return forever_ms
    if member.ping_sent_ms:
        return now_ms - max(member.ping_sent_ms, member.data_received_ms) + member.prior_silence_ms
    link = member.link
    return now_ms - link.created_ms if link is not None and not link.opened else 0


# Verification ---------------------------------------------------------------------------------------------------------


def request_verification(gossip: GossipCore, member: Member, now_ms: int) -> None:
    """Ping `member` on the link that this node opened, to get a trusted PONG that confirms or refutes unverified news.

    If such a PING is already pending, another is sent after its answer. Does nothing if the link is not open, since a
    PING is sent anyway when it opens.
    """
    link = member.link
    if link is None or not link.opened or member is gossip.myself:
        return
    if member.verify_sent_ms and 0 <= now_ms - member.verify_sent_ms < VERIFY_RETRY_MS:
        member.verify_again = True
        return
    member.verify_sent_ms = now_ms
    member.verify_again = False
    gossip.ping_now(member, link, now_ms, even_if_muted=True)


def on_verified_header(gossip: GossipCore, member: Member, link: BusLink, header: BusHeader, now_ms: int) -> None:
    """Store `header` as the latest trusted state of `member`, from a ping on a link that this node opened.

    Then deliver or reject the votes and vote requests from `member` that were held until such a ping could confirm
    them.
    """
    previous = member.verified_header
    if previous is None or header.current_epoch > previous.current_epoch:
        member.epoch_changed_ms = now_ms
    member.verified_header = header
    member.verify_sent_ms = 0
    if member.unverified_messages:
        _resolve_unverified_messages(gossip, member, header, now_ms)
    if member.verify_again:
        request_verification(gossip, member, now_ms)


def predates_own_claim(sender: Member, header: BusHeader) -> bool:
    """Return whether `header` is older than the recorded claim of `sender`: it is late, or from an old nodes.conf.

    A node saves an epoch before it claims slots in it, so its current epoch is otherwise at least as high.
    """
    is_hashslot = bool(header.message_flags & MessageFlag.HASHSLOT)
    return sender.owns_slots and header.current_epoch < sender.config_epoch and is_hashslot


def has_unverified_changes(member: Member, header: BusHeader) -> bool:
    """Return whether the unverified `header` reports a change of `member` that is worth verifying.

    The changes that count are those of its slots, epochs, role, flags and node timeout, and a replica's first nonzero
    offset.

    It is compared with the member's last trusted header (from a link that this node opened). True if there is none yet.
    """
    verified = member.verified_header
    return header is not verified and (
        verified is None
        or header.slots != verified.slots
        or header.config_epoch != verified.config_epoch
        or header.current_epoch > verified.current_epoch
        or header.primary != verified.primary
        or header.timeout_ms != verified.timeout_ms
        or (header.primary is not None and header.offset > 0 and not verified.offset)  # CLUSTER SLOTS will list it.
        or (int(header.flags) ^ int(verified.flags)) & _ROLE_FLAGS != 0
        or (int(header.message_flags) ^ int(verified.message_flags)) & _STATE_FLAGS != 0
    )


def _resolve_unverified_messages(gossip: GossipCore, member: Member, header: BusHeader, now_ms: int) -> None:
    """Deliver the held votes and vote requests from `member` to the cluster layer, if its trusted `header` confirms them.

    The messages were held because they arrived on an inbound link, whose sender is unproven. A message is confirmed if
    the current epoch in `header` is at least the message's epoch. Unconfirmed messages are held until the node timeout,
    and then rejected.
    """
    still_held: list[tuple[Message, BusLink, int]] = []
    held, member.unverified_messages = member.unverified_messages, still_held
    for message, link, since_ms in held:
        assert isinstance(message, FailoverAuthRequest | FailoverAuthAck)
        epoch = message.header.current_epoch
        description = f"{type(message).__name__} for epoch {epoch} claiming to be from {member.display_name}"
        if header.current_epoch < epoch:
            if now_ms - since_ms > gossip.timeout_ms:
                log_rejection(gossip, f"{description}, whose current epoch is {header.current_epoch}", link, now_ms)
            else:
                still_held.append((message, link, since_ms))
        elif isinstance(message, FailoverAuthRequest) and now_ms - member.epoch_changed_ms > gossip.timeout_ms:
            log_rejection(gossip, f"{description}, which is not holding an election", link, now_ms)
        else:
            verified = replace(header, current_epoch=epoch, message_flags=message.header.message_flags)
            gossip.cluster.on_message(member, replace(message, header=verified), link, now_ms)


# FAIL messages --------------------------------------------------------------------------------------------------------


def on_fail_message(gossip: GossipCore, link: BusLink, sender: Member, message: Fail, now_ms: int) -> None:
    """Mark the node named in a FAIL `message` as failed, if this node has also waited half the node timeout for it.

    Otherwise keep the message and ping the named node, which may be back. `tick` later applies the FAIL if the named
    node stays silent, and drops it if that node answers.
    """
    member = gossip.members.get(message.node)
    if member is None or member.flags & (FAIL | MYSELF):
        return
    timeout_ms = gossip.timeout_ms
    if silence_ms(member, now_ms, timeout_ms) * FAIL_SILENCE_DIVISOR >= timeout_ms:
        gossip.apply_fail_message(sender, message, now_ms)
    elif member.id not in gossip.pending_fails:
        gossip.pending_fails[member.id] = (sender, message, link, now_ms)
        request_verification(gossip, member, now_ms)
        if member is gossip.myself.primary:
            for voter in [each for each in gossip.members.others() if each.is_voter and each is not member]:
                request_verification(gossip, voter, now_ms)


def tick(gossip: GossipCore, now_ms: int) -> None:
    """Apply or drop the FAIL messages that await verification, and continue testing members' reported new addresses.

    A FAIL is applied once the node that it names has been silent for half the node timeout, and dropped if that node
    answers. Called on every tick while there is anything to verify.
    """
    for node, (sender, message, link, since_ms) in list(gossip.pending_fails.items()):
        member, timeout_ms = gossip.members.get(node), gossip.timeout_ms
        if member is not None and not member.is_failed and member.acked_ping_ms < since_ms:
            if silence_ms(member, now_ms, timeout_ms) * FAIL_SILENCE_DIVISOR >= timeout_ms:
                gossip.apply_fail_message(sender, message, now_ms)
            elif now_ms - since_ms <= timeout_ms:
                continue
        elif member is not None and not member.is_failed:
            log_rejection(gossip, f"FAIL about {member.display_name}, which still answers", link, now_ms)
        del gossip.pending_fails[node]
    for node in list(gossip.address_claims):
        _advance_address_claim(gossip, gossip.members.get(node), gossip.address_claims[node], now_ms)


# Address changes ------------------------------------------------------------------------------------------------------


def get_claimed_address(link: BusLink, header: BusHeader) -> Address:
    """Return the address that the sender of `header` announces. Without an IP, it has the one that `link` comes from."""
    return Address(header.ip or link.remote_ip, header.port, header.bus_port, header.secondary_port)


def on_unverified_address(gossip: GossipCore, member: Member, address: Address, now_ms: int) -> None:
    """Start verifying a report from an untrusted source that `member` has moved to `address`.

    The member is pinged at its known address. If it does not answer there, a test connection is opened to `address`,
    which is adopted if the member answers on that connection. New client ports alone need no test connection, because
    the next PONG confirms them.
    """
    if member.id in gossip.address_claims or not address.bus_port:
        return
    silent = silence_ms(member, now_ms, gossip.timeout_ms) > 0
    if address == member.rejected_address and not silent:
        return
    gossip.address_claims[member.id] = claim = AddressClaim(address, now_ms)
    request_verification(gossip, member, now_ms)
    if silent and not address.has_same_bus(member.address):
        _probe_address(gossip, member, claim, now_ms)


def on_verified_address(gossip: GossipCore, member: Member, address: Address, now_ms: int) -> None:
    """Open a test connection to the new `address` that `member` itself has announced in a trusted message.

    The member's old address and link stay in use until the member answers at the new address.
    """
    claim = gossip.address_claims.get(member.id)
    if claim is not None:
        if claim.self_reported and claim.address == address:
            return
        gossip.drop_address_claim(member)
    gossip.address_claims[member.id] = claim = AddressClaim(address, now_ms, self_reported=True)
    _probe_address(gossip, member, claim, now_ms)


def _probe_address(gossip: GossipCore, member: Member, claim: AddressClaim, now_ms: int) -> None:
    """Open a connection to the address in `claim`, to test whether `member` answers there."""
    claim.link = gossip.open_link(claim.address, now_ms)
    claim.link.probed_member = member


def _advance_address_claim(gossip: GossipCore, member: Member | None, claim: AddressClaim, now_ms: int) -> None:
    """Advance the check of `claim`, a report that `member` has a new address. Called on every tick.

    Opens a test connection there, and switches to the address once it is confirmed. Drops the report if it times out,
    if `member` is None (removed), or if the member still answers at the old address and did not announce the new one
    itself. A report of new client ports alone is dropped too, and left to the next PONG.
    """
    if member is None:
        for node in [node for node, other in gossip.address_claims.items() if other is claim]:
            del gossip.address_claims[node]
        gossip.drop_link(claim.link)
    elif member.address == claim.address:
        gossip.drop_address_claim(member)
    elif member.acked_ping_ms >= claim.since_ms and not claim.self_reported:
        member.rejected_address = claim.address
        address_text = f"{claim.address.ip}:{claim.address.port}"
        log_rejection(
            gossip,
            f"{address_text} as the address of {member.display_name}, which still answers at {member.address.ip}",
            None,
            now_ms,
        )
        gossip.drop_address_claim(member)
    elif now_ms - claim.since_ms > gossip.handshake_timeout_ms or claim.address.has_same_bus(member.address):
        gossip.drop_address_claim(member)
    elif claim.link is None:
        _probe_address(gossip, member, claim, now_ms)
    elif claim.answered:
        _accept_address_if_confirmed(gossip, member, claim, now_ms)


def _accept_address_if_confirmed(gossip: GossipCore, member: Member, claim: AddressClaim, now_ms: int) -> None:
    """Switch `member` to the new address in `claim`, if the move is credible.

    It is credible if the member announced the address itself, or has been silent at its old address for a quarter of
    the node timeout. Call this once the member has answered a test connection at the new address.
    """
    timeout_ms = gossip.timeout_ms
    if not claim.self_reported and silence_ms(member, now_ms, timeout_ms) * MOVE_SILENCE_DIVISOR < timeout_ms:
        return
    gossip.drop_address_claim(member)
    address_text = f"{claim.address.ip}:{claim.address.port}"
    gossip.outbox.log(Level.NOTICE, f"Address updated for node {member.display_name}, now {address_text}")
    gossip.change_address(member, claim.address, now_ms)


def on_probe_reply(gossip: GossipCore, link: BusLink, message: Message, now_ms: int) -> None:
    """Accept or reject a member's reported new address, based on the `message` received on the test connection `link`.

    A PONG from that member proves that it is there. The address is then adopted, provided that the member announced it
    or is silent at the old one. A message from another node discards the report. The member's other messages are ignored:
    if this node has been replaced, an UPDATE comes before the PONG.
    """
    member = link.probed_member
    assert member is not None
    claim = gossip.address_claims.get(member.id)
    if claim is None or claim.link is not link:
        gossip.drop_link(link)
    elif isinstance(message, LightPublish) or message.header.sender != member.id:
        gossip.drop_address_claim(member)
    elif isinstance(message, Ping) and message.type is MessageType.PONG:
        claim.answered = True
        _accept_address_if_confirmed(gossip, member, claim, now_ms)


def on_probe_closed(gossip: GossipCore, link: BusLink) -> None:
    """Discard the report of a member's new address, because the test connection `link` to it has failed or closed."""
    member = link.probed_member
    if member is not None:
        claim = gossip.address_claims.get(member.id)
        if claim is not None and claim.link is link:
            del gossip.address_claims[member.id]
