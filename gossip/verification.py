"""Which messages are believed, and why: the bus has no passwords, and any client may know every id and epoch.

A connection that another process made proves nothing: it may call itself any node, and nodes that share a host share an
address. A connection that this node made to a member's bus port has that member at its other end. So:

- A message over a link that this node made (an answer to a ping, mostly) is the member's own word and is taken in.
- A message over an accepted link is a rumour. Pings are answered, and nothing else changes. When the message tells
  something new (epochs, slots, role, address, names, failure), the member in whose name it came is *asked*: this node
  sends it a PING over its own link, and the PONG tells the same if it is true. That costs a round trip, and only when
  there is news.
- Votes and requests for votes wait until the member's own PONG shows that it has reached the epoch that they name. A
  request counts only while that epoch is young, because a replica that asks for votes has just taken it.
- An UPDATE makes this node ask the owner that it names. The owner's own claim counts, not what is said of it.
- A FAIL is obeyed once the member that it names has left this node's own pings unanswered for half the timeout. Until
  then it waits, and an answer refutes it.
- A new address of a member is tried out. It is taken when the member answers there, and either told of it itself or does
  not answer at the old one any more. So a member that announces an address where nothing can reach it keeps the old one,
  until it announces a better one.
- That third members are well spares pings, and is taken from established links (below) too; but every member has to
  answer this node itself once a timeout, whatever others say.
- What no PONG can confirm (MFSTART, published messages) is taken only from the member's established link: the accepted
  one that was there first and has not fallen silent.

One danger remains: a process that may listen on a port can join by MEET, or take the name of a member that is dead. Only
a network that keeps strangers out, or TLS with client certificates, helps against that.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct
from msgspec.structs import replace

from hashslot.gossip import gossip_section, handshake
from hashslot.gossip.events import Level
from hashslot.gossip.ids import Address
from hashslot.gossip.members import FAIL, MYSELF, NOADDR, PFAIL, PRIMARY, REPLICA, SELF_REPORTED_FLAGS, BusLink, Member
from hashslot.gossip.messages import (
    NO_EXTENSIONS,
    BusHeader,
    Fail,
    FailoverAuthAck,
    FailoverAuthRequest,
    LightPublish,
    Message,
    MessageFlag,
    MessageType,
    MfStart,
    Ping,
    Publish,
    Update,
)

if TYPE_CHECKING:
    from hashslot.gossip.machine import Gossip

FAIL_SILENCE_DIVISOR = 2
"""Half the timeout without an answer: a FAIL from elsewhere is credible."""
MOVE_SILENCE_DIVISOR = 4
"""After a quarter of the timeout without an answer at the old address, the new one is right if the member answers there."""
VERIFY_RETRY_MS = 1000
"""A question without an answer is repeated after this time."""
LOG_INTERVAL_MS = 1000

_DOWN = PFAIL | FAIL
_PAUSED = int(MessageFlag.PAUSED)
_ROLE_FLAGS = int(PRIMARY | REPLICA | SELF_REPORTED_FLAGS)


class AddressClaim(Struct, eq=False):
    """A member is said to have another address. own: it says so itself. link: the connection by which that is tried out."""

    address: Address
    since_ms: int
    self_reported: bool = False
    link: BusLink | None = None
    answered: bool = False


class RejectionLog(Struct, eq=False):
    """Counts the refusals that were not logged, so that a flood of forgeries does not flood the log."""

    logged_ms: int = 0
    unlogged: int = 0


def log_rejection(gossip: Gossip, what: str, link: BusLink | None, now_ms: int) -> None:
    """Log that a message was not believed: one line a second at most, with the number of refusals in between."""
    refusals = gossip.rejection_log
    if 0 <= now_ms - refusals.logged_ms < LOG_INTERVAL_MS:
        refusals.unlogged += 1
        return
    source = f" (from {link.remote_ip})" if link is not None and link.remote_ip else ""
    more = f"; {refusals.unlogged} more refusals were not logged" if refusals.unlogged else ""
    refusals.logged_ms, refusals.unlogged = now_ms, 0
    gossip.outbox.log(Level.WARNING, f"Cluster bus: not believed: {what}{source}{more}")


def silence_ms(member: Member, now_ms: int, forever_ms: int) -> int:
    """For how long a member has owed an answer, 0 when it owes none. forever_ms: the result for a member that is down."""
    if member.flags & (_DOWN | NOADDR):
        return forever_ms
    if member.ping_sent_ms:
        return now_ms - max(member.ping_sent_ms, member.data_received_ms) + member.prior_silence_ms
    link = member.link
    return now_ms - link.created_ms if link is not None and not link.opened else 0


# Asking ---------------------------------------------------------------------------------------------------------------


def request_verification(gossip: Gossip, member: Member, now_ms: int) -> None:
    """Ask a member, over the link that this node made, to confirm what came in its name; one question at a time.

    Without an open link there is nothing to do: the PING that is sent when it opens asks.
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


def on_verified_header(gossip: Gossip, member: Member, link: BusLink, header: BusHeader, now_ms: int) -> None:
    """A member's own header has come, and was taken in: decide about the messages that waited for it."""
    before = member.verified_header
    if before is None or header.current_epoch > before.current_epoch:
        member.epoch_changed_ms = now_ms
    member.verified_header = header
    member.verify_sent_ms = 0
    if member.unverified_messages:
        _resolve_unverified_messages(gossip, member, header, now_ms)
    if member.verify_again:
        request_verification(gossip, member, now_ms)


def has_unverified_changes(member: Member, header: BusHeader) -> bool:
    """Whether a header in a member's name tells something that the member itself has not told yet."""
    heard = member.verified_header
    return header is not heard and (
        heard is None
        or header.slots != heard.slots
        or header.config_epoch != heard.config_epoch
        or header.current_epoch > heard.current_epoch
        or header.primary != heard.primary
        or (int(header.flags) ^ int(heard.flags)) & _ROLE_FLAGS != 0
        or (int(header.message_flags) ^ int(heard.message_flags)) & _PAUSED != 0
    )


def _resolve_unverified_messages(gossip: Gossip, member: Member, header: BusHeader, now_ms: int) -> None:
    """Votes and requests for votes that waited are true when the member itself has reached their epoch."""
    left: list[tuple[Message, BusLink, int]] = []
    waiting, member.unverified_messages = member.unverified_messages, left
    for message, link, since_ms in waiting:
        assert isinstance(message, FailoverAuthRequest | FailoverAuthAck)
        epoch = message.header.current_epoch
        what = f"{type(message).__name__} for epoch {epoch} in the name of {member.display_name}"
        if header.current_epoch < epoch:
            if now_ms - since_ms > gossip.timeout_ms:
                log_rejection(gossip, f"{what}, which is at {header.current_epoch}", link, now_ms)
            else:
                left.append((message, link, since_ms))
        elif isinstance(message, FailoverAuthRequest) and now_ms - member.epoch_changed_ms > gossip.timeout_ms:
            log_rejection(gossip, f"{what}, which asks for none", link, now_ms)
        else:
            own = replace(header, current_epoch=epoch, message_flags=message.header.message_flags)
            gossip.cluster.on_message(member, replace(message, header=own), link, now_ms)


# Rumours --------------------------------------------------------------------------------------------------------------


def on_unverified_message(gossip: Gossip, link: BusLink, sender: Member | None, message: Message, now_ms: int) -> None:
    """A message came over an accepted link. sender: the member in whose name it comes."""
    if isinstance(message, Ping):
        _on_unverified_ping(gossip, link, sender, message, now_ms)
        return
    assert not isinstance(message, LightPublish)
    if sender is None:
        log_rejection(gossip, f"{type(message).__name__} of unknown node {message.header.sender}", link, now_ms)
    elif isinstance(message, Fail):
        on_fail_message(gossip, link, sender, message, now_ms)
    elif isinstance(message, Update):
        _on_unverified_update(gossip, sender, message, now_ms)
    elif isinstance(message, FailoverAuthRequest | FailoverAuthAck):
        sender.unverified_messages = [one for one in sender.unverified_messages if type(one[0]) is not type(message)]
        sender.unverified_messages.append((message, link, now_ms))
        request_verification(gossip, sender, now_ms)
    elif isinstance(message, MfStart | Publish):
        if link.member is sender:
            gossip.cluster.on_message(sender, message, link, now_ms)
        else:
            what = f"{type(message).__name__} over a second link in the name of {sender.display_name}"
            log_rejection(gossip, what, link, now_ms)


def _on_unverified_ping(gossip: Gossip, link: BusLink, sender: Member | None, message: Ping, now_ms: int) -> None:
    header = message.header
    if message.type is not MessageType.PONG:
        gossip.learn_own_ip(link, message.type, sender)
        if sender is None and message.type is MessageType.MEET:
            handshake.on_meet_from_unknown(gossip, link, header, now_ms)
        elif sender is None:
            handshake.on_ping_from_unknown(gossip, link, header, now_ms)
        else:
            # Before the PONG, so that a member hears of a better claim before it is answered.
            gossip.cluster.on_unverified_ping(sender, header, link, now_ms)
        _send_pong(gossip, link, sender, now_ms)
    if sender is None:
        return
    if message.type is MessageType.PING:
        ip = header.ip or link.remote_ip
        if ip:
            address = Address(ip, header.port, header.bus_port, header.secondary_port)
            if address != sender.address:
                on_unverified_address(gossip, sender, address, now_ms)
    if link.member is sender:
        gossip_section.process_liveness_only(gossip, message.gossip, now_ms)
    told = message.extensions
    if (
        has_unverified_changes(sender, header)
        or (told is not NO_EXTENSIONS and gossip_section.has_changed_extensions(sender, told))
        or (gossip.suspects and _has_new_failure_report(gossip, sender, message))
    ):
        request_verification(gossip, sender, now_ms)


def _send_pong(gossip: Gossip, link: BusLink, sender: Member | None, now_ms: int) -> None:
    """Answer with a PONG, unless that would prolong the lease of a primary against which this node has voted."""
    if sender is not None:
        if sender.slot_count and now_ms < sender.lease_blocked_until_ms:
            link.pongs_owed += 1
            return
        # A connection from elsewhere in its name must not keep it from being replaced.
        if link.member is sender or link.remote_ip == sender.address.ip:
            sender.last_pong_sent_ms = now_ms
    gossip.send_ping(link, MessageType.PONG, now_ms)


def send_owed_pongs(gossip: Gossip, link: BusLink, now_ms: int) -> None:
    """Answer the pings that were left without a PONG. Each needs its own; one too many would answer the next."""
    owed, link.pongs_owed = link.pongs_owed, 0
    for _ in range(owed):
        _send_pong(gossip, link, link.member, now_ms)


def _has_new_failure_report(gossip: Gossip, sender: Member, message: Ping) -> bool:
    """Whether a ping in a voter's name suspects a member that this node suspects too: news, if the voter has not said so."""
    if not sender.is_voter:
        return False
    for entry in message.gossip:
        if int(entry.flags) & _DOWN:
            member = gossip.members.get(entry.node)
            if member is not None and member.flags & _DOWN == PFAIL and sender.id not in member.failure_reports:
                return True
    return False


def _on_unverified_update(gossip: Gossip, sender: Member, update: Update, now_ms: int) -> None:
    owner = gossip.members.get(update.node)
    if owner is not None and owner is not gossip.myself and owner.config_epoch < update.config_epoch:
        gossip.cluster.on_unverified_update(sender, update, now_ms)
        request_verification(gossip, owner, now_ms)


def on_fail_message(gossip: Gossip, link: BusLink, sender: Member, message: Fail, now_ms: int) -> None:
    """A member is said to have failed, which it may have got over since."""
    member = gossip.members.get(message.node)
    if member is None or member.flags & (FAIL | MYSELF):
        return
    timeout_ms = gossip.timeout_ms
    if silence_ms(member, now_ms, timeout_ms) * FAIL_SILENCE_DIVISOR >= timeout_ms:
        gossip.apply_fail_message(sender, message, now_ms)
    elif member.id not in gossip.pending_fails:
        gossip.pending_fails[member.id] = (sender, message, link, now_ms)
        request_verification(gossip, member, now_ms)


def tick(gossip: Gossip, now_ms: int) -> None:
    """Decide about messages that have waited for an answer, or long enough without one."""
    for node, (sender, message, link, since_ms) in list(gossip.pending_fails.items()):
        member, timeout_ms = gossip.members.get(node), gossip.timeout_ms
        if member is not None and not member.is_failed and member.acked_ping_ms < since_ms:
            if silence_ms(member, now_ms, timeout_ms) * FAIL_SILENCE_DIVISOR >= timeout_ms:
                gossip.apply_fail_message(sender, message, now_ms)
            elif now_ms - since_ms <= timeout_ms:
                continue
        elif member is not None and not member.is_failed:
            log_rejection(gossip, f"FAIL about {member.display_name}, which answers", link, now_ms)
        del gossip.pending_fails[node]
    for node in list(gossip.address_claims):
        _advance_address_claim(gossip, gossip.members.get(node), gossip.address_claims[node], now_ms)


# Addresses ------------------------------------------------------------------------------------------------------------


def on_unverified_address(gossip: Gossip, member: Member, address: Address, now_ms: int) -> None:
    """A member is said to have another address. It is asked at the known address, and tried at the new one."""
    if member.id in gossip.address_claims or not address.bus_port:
        return
    silent = silence_ms(member, now_ms, gossip.timeout_ms) > 0
    if address == member.rejected_address and not silent:
        return
    gossip.address_claims[member.id] = claim = AddressClaim(address, now_ms)
    request_verification(gossip, member, now_ms)
    if silent:
        _probe_address(gossip, member, claim, now_ms)


def on_verified_address(gossip: Gossip, member: Member, address: Address, now_ms: int) -> None:
    """A member says, over the link on which it answers, that it has moved. That link is kept until it answers there."""
    claim = gossip.address_claims.get(member.id)
    if claim is not None:
        if claim.self_reported and claim.address == address:
            return
        _drop_address_claim(gossip, member)
    gossip.address_claims[member.id] = claim = AddressClaim(address, now_ms, self_reported=True)
    _probe_address(gossip, member, claim, now_ms)


def _probe_address(gossip: Gossip, member: Member, claim: AddressClaim, now_ms: int) -> None:
    claim.link = gossip.open_link(claim.address, now_ms)
    claim.link.probed_member = member


def _drop_address_claim(gossip: Gossip, member: Member) -> None:
    claim = gossip.address_claims.pop(member.id)
    gossip.drop_link(claim.link)


def _advance_address_claim(gossip: Gossip, member: Member | None, claim: AddressClaim, now_ms: int) -> None:
    """At every tick: has the member answered at the old address, or does it not any more?"""
    if member is None:
        for node in [node for node, one in gossip.address_claims.items() if one is claim]:
            del gossip.address_claims[node]
        gossip.drop_link(claim.link)
    elif member.address == claim.address:
        _drop_address_claim(gossip, member)
    elif member.acked_ping_ms >= claim.since_ms and not claim.self_reported:
        member.rejected_address = claim.address
        shown = f"{claim.address.ip}:{claim.address.port}"
        log_rejection(
            gossip, f"{shown} as address of {member.display_name}, which answers at {member.address.ip}", None, now_ms
        )
        _drop_address_claim(gossip, member)
    elif now_ms - claim.since_ms > handshake.handshake_timeout_ms(gossip.timeout_ms):
        _drop_address_claim(gossip, member)
    elif claim.link is None:
        _probe_address(gossip, member, claim, now_ms)
    elif claim.answered:
        _accept_address_if_confirmed(gossip, member, claim, now_ms)


def _accept_address_if_confirmed(gossip: Gossip, member: Member, claim: AddressClaim, now_ms: int) -> None:
    """The member answers at the new address. It has moved there if it says so itself, or is silent at the old one."""
    timeout_ms = gossip.timeout_ms
    if not claim.self_reported and silence_ms(member, now_ms, timeout_ms) * MOVE_SILENCE_DIVISOR < timeout_ms:
        return
    _drop_address_claim(gossip, member)
    where = f"{claim.address.ip}:{claim.address.port}"
    gossip.outbox.log(Level.NOTICE, f"Address updated for node {member.display_name}, now {where}")
    gossip.change_address(member, claim.address, now_ms)


def on_probe_reply(gossip: Gossip, link: BusLink, message: Message, now_ms: int) -> None:
    """A node answers at the address where a member is said to be."""
    member = link.probed_member
    assert member is not None
    claim = gossip.address_claims.get(member.id)
    if claim is None or claim.link is not link:
        gossip.drop_link(link)
    elif isinstance(message, Ping) and message.type is MessageType.PONG and message.header.sender == member.id:
        claim.answered = True
        _accept_address_if_confirmed(gossip, member, claim, now_ms)
    else:
        _drop_address_claim(gossip, member)


def on_probe_closed(gossip: Gossip, link: BusLink) -> None:
    """No node answers at the address where a member is said to be."""
    member = link.probed_member
    if member is not None:
        claim = gossip.address_claims.get(member.id)
        if claim is not None and claim.link is link:
            del gossip.address_claims[member.id]
