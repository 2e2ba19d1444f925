"""The cluster bus as a pure state machine: links, handshakes, pings and failure detection.

`Gossip.step(event, now_ms)` processes one event and appends its effects to `outbox`. The cluster layer, which also
judges slot claims, then completes the step.

The rules are those of Redis 7.2's cluster bus. Non-members cannot change any state. If the sender of a message is not a
member, or not the member that the link belongs to, a PING at most gets its PONG and a MEET starts a handshake. Only
messages on outbound links are trusted to come from their sender; those on inbound links go through `inbound.py`.
`link_rules.py` has the table.
"""

from hashslot.gossip import cron, gossip_section, handshake, inbound, verification
from hashslot.gossip.core import GossipCore
from hashslot.gossip.detector import can_clear_fail, is_own_primary_reported
from hashslot.gossip.events import GossipEvent, Level, LinkAccepted, LinkClosed, LinkId, LinkOpened, MessageReceived, Tick
from hashslot.gossip.ids import Address
from hashslot.gossip.link_rules import TREATMENTS, Treatment
from hashslot.gossip.members import (
    EXTENSIONS,
    FAIL,
    HANDSHAKE,
    LIGHT_HEADER,
    MEET,
    NO_ADDRESS,
    NOADDR,
    PFAIL,
    REPLICA,
    SELF_REPORTED_FLAGS,
    BusLink,
    Member,
)
from hashslot.gossip.messages import BusHeader, Extensions, Fail, LightPublish, Message, MessageFlag, MessageType, Ping

LINK_SILENT_TIMEOUTS = 2
"""A member's inbound link can be replaced by a newer one after it has been silent for this many node timeouts."""
_EXTENSIONS_FLAG = int(MessageFlag.EXTENSIONS)
_NUMBERED_FLAG = int(MessageFlag.NUMBERED)

_DELIVERING_STATES = tuple(state for state, row in TREATMENTS.items() if row[LightPublish] is Treatment.DELIVER)


class Gossip(GossipCore):
    """One node's end of the cluster bus."""

    def step(self, event: GossipEvent, now_ms: int) -> None:
        """Process one bus event (a message, a link change or a timer tick), and append its effects to `outbox`."""
        if isinstance(event, MessageReceived):
            self._on_message(event, now_ms)
        elif isinstance(event, Tick):
            self.ticks += 1
            cron.tick(self, now_ms)
        else:
            self.disturb(now_ms)
            self._on_link_event(event, now_ms)

    def _on_link_event(self, event: LinkOpened | LinkAccepted | LinkClosed, now_ms: int) -> None:
        """Record that a link has been opened, accepted or closed."""
        if isinstance(event, LinkOpened):
            self._on_link_opened(event, now_ms)
        elif isinstance(event, LinkAccepted):
            self.links[event.link] = BusLink(
                event.link, True, now_ms, remote_ip=event.remote_ip, local_ip=event.local_ip, opened=True
            )
        else:
            self._on_link_closed(event, now_ms)

    def _on_link_opened(self, event: LinkOpened, now_ms: int) -> None:
        """Send the first PING or MEET on an outbound link that has just connected."""
        link = self.links.get(event.link)
        if link is None or link.is_inbound:
            return
        link.opened = True
        link.local_ip = event.local_ip
        member = link.member
        if member is None:
            if link.probed_member is not None:
                self.send_ping(link, MessageType.PING, now_ms)
            return
        # Keep the time of a ping that went unanswered on an earlier link: reconnecting is not a sign of life.
        unanswered_ms = member.ping_sent_ms
        self.send_ping(link, MessageType.MEET if member.flags & MEET else MessageType.PING, now_ms)
        member.ping_sent_ms = unanswered_ms or now_ms
        if member.flags & MEET:
            member.meet_sent_ms = now_ms

    def _on_link_closed(self, event: LinkClosed, now_ms: int) -> None:
        """Forget a link that has closed or failed to connect."""
        link = self.links.pop(event.link, None)
        if link is None:
            return
        self.detach_link(link)
        if link.probed_member is not None:
            verification.on_probe_closed(self, link)
        member = link.member
        if member is None or link.is_inbound:
            return
        if link.opened and member.copy is not None and member.copy.is_loading:
            member.interrupted_loads += 1
        if not member.ping_sent_ms:
            # Treat a lost or failed link as a ping sent at this moment. Otherwise an unreachable member would never
            # time out.
            member.ping_sent_ms = now_ms

    def unmute(self, now_ms: int) -> None:
        """End this node's deliberate silence on the bus (`muted`), and answer the pings that it ignored meanwhile.

        Redis and Valkey send no new PING until the previous one is answered.
        """
        if self.muted:
            self.muted = False
            for link in list(self.links.values()):
                inbound.send_owed_pongs(self, link, now_ms)

    def update_address(self, member: Member, header: BusHeader, now_ms: int) -> None:
        """Update the address of `member` if its trusted `header` announces a different one.

        New client ports are accepted at once. A new IP or bus port is accepted only after the member has answered
        there.
        """
        address = Address(header.ip or member.address.ip, header.port, header.bus_port, header.secondary_port)
        if address == member.address or not address.bus_port:
            return
        if address.has_same_bus(member.address):
            self.outbox.log(Level.NOTICE, f"Address updated for node {member.display_name}, now {address.ip}:{address.port}")
            member.address = address  # The bus address is unchanged, so the link stays.
            self.outbox.mark_changed()
            self.cluster.on_address_changed(member)
        else:
            verification.on_verified_address(self, member, address, now_ms)

    # Receiving ----------------------------------------------------------------------------------------------------

    def accept_light_messages(self, link_id: LinkId, now_ms: int) -> bool:
        """Return whether pub/sub messages with a light header from the link `link_id` may be delivered without a `step`.

        If so, this records the activity on the link. Otherwise the caller must pass each message to `step`.
        """
        link = self.links.get(link_id)
        if link is None or link.state not in _DELIVERING_STATES:
            return False
        link.last_received_ms = now_ms
        return True

    def _on_message(self, event: MessageReceived, now_ms: int) -> None:
        """Count a message received on the bus, and apply it as far as its link's state allows (`link_rules.py`)."""
        link = self.links.get(event.link)
        if link is None:
            return
        message, sender = event.message, link.member
        self.outbox.count_received(message)
        if self.inquiry_token or (isinstance(message, Ping) and message.extensions.inquiry is not None):
            self._on_inquiry_message(link, message, now_ms)
            return
        if isinstance(message, LightPublish):
            if sender is None:  # Its sender may have become a member since the last full header.
                sender = self._attach_inbound_link(link, now_ms)
        elif message.header.sender == self.myself.id:
            self._on_own_message(link, message, now_ms)
            return
        elif link.probed_member is None:
            if not self._check_sender_matches_link(link, message.header, message):
                return
            sender = self._identify_sender(link, message.header, now_ms)
        if isinstance(message, Ping) and int(message.header.message_flags) & _NUMBERED_FLAG:
            link.peer_digest = message.extensions.handovers.digest
            link.peer_announces_position = message.header.durable_offset > 0
        treatment = TREATMENTS[link.state][type(message)]
        if treatment is Treatment.TRUST:
            assert not link.is_inbound, "only messages on a link that this node opened are trusted"
            self._on_verified_message(link, sender, message, now_ms)
        elif treatment is Treatment.VERIFY:
            inbound.on_unverified_message(self, link, sender, message, now_ms)
        elif treatment is Treatment.DELIVER:
            assert sender is not None, "only a link with a member delivers"
            link.last_received_ms = now_ms
            self.cluster.on_message(sender, message, link, now_ms)
        elif treatment is Treatment.PROBE:
            verification.on_probe_reply(self, link, message, now_ms)
        elif treatment is Treatment.REJECT:
            inbound.reject_message(self, link, sender, message, now_ms)

    def _on_inquiry_message(self, link: BusLink, message: Message, now_ms: int) -> None:
        """Handle a `message` to or from a node that has no nodes.conf of its own. Only its questions and answers count.

        Its role and slots are only a plan, so it is no sign of life for others, and it learns nothing from gossip.
        """
        if not isinstance(message, Ping):
            return
        header, member = message.header, link.member
        if link.is_inbound:
            if message.type is MessageType.PING:
                self._on_inquiry_ping(link, message, now_ms)
        elif not self.inquiry_token or message.type is not MessageType.PONG:
            return
        elif member is None:
            verification.on_probe_reply(self, link, message, now_ms)
        elif link.pending_pings and self._check_sender_matches_link(link, header, message):
            link.pending_pings.pop(0)
            member.pong_received_ms = member.acked_ping_ms = now_ms
            member.ping_sent_ms = member.verify_sent_ms = 0
            self.cluster.on_inquiry_answered(member, header, message.extensions.inquiry, now_ms)

    def _on_inquiry_ping(self, link: BusLink, ping: Ping, now_ms: int) -> None:
        """Answer `ping` if it is an inquiry. A node that is inquiring itself also learns from it where the sender is."""
        if ping.extensions.inquiry is not None:
            answer = Extensions(inquiry=self.cluster.build_inquiry_answer(ping.header.sender))
            self.outbox.send(link.id, Ping(MessageType.PONG, self.cluster.build_header(), (), answer))
        if not self.inquiry_token or ping.header.sender == self.myself.id:
            return
        if (sender := self.members.get(ping.header.sender)) is not None:
            inbound.check_address(self, link, sender, ping.header, now_ms)
        elif ping.extensions.inquiry is None and (address := verification.get_claimed_address(link, ping.header)).ip:
            self.cluster.on_pinged_during_inquiry(ping.header.sender, address, now_ms)

    def _on_verified_message(self, link: BusLink, sender: Member | None, message: Message, now_ms: int) -> None:
        """Apply a `message` that arrived on a link that this node opened, and whose `sender` is therefore trusted.

        A ping updates what is known of the sender and the cluster, a FAIL may mark a node as failed, and any other
        message goes to the cluster layer. If `sender` is None (not a member yet), only pings are applied.
        """
        assert not isinstance(message, LightPublish)
        header = message.header
        if sender is not None:
            self._process_header(sender, header, now_ms)
        if isinstance(message, Ping):
            if message.type is MessageType.PONG and link.pending_pings:
                sent_ms = link.pending_pings.pop(0)
                if link.member is not None:
                    self.record_answer(link.member, header, sent_ms)
            self._on_verified_ping(link, sender, message, now_ms)
        elif sender is None:
            self.outbox.log(Level.DEBUG, f"Ignoring {type(message).__name__} message from unknown node {header.sender}")
        elif isinstance(message, Fail):
            verification.on_fail_message(self, link, sender, message, now_ms)
        else:
            self.cluster.on_message(sender, message, link, now_ms)

    def record_answer(self, member: Member, header: BusHeader, sent_ms: int) -> None:
        """Record that `member` has answered the PING sent at `sent_ms`, unless it has already answered a later PING.

        Also records the lease length and the voter list number that follow from `header`, the header of its PONG.
        """
        if sent_ms < member.acked_ping_ms:
            return
        member.acked_ping_ms = sent_ms
        member.lease_ms = min(self.timeout_ms, header.timeout_ms or self.timeout_ms)
        member.acked_list_number = header.voter_list_number
        if (header.primary or member.id) == (self.myself.primary or self.myself).id:
            member.acked_same_primary_ms = sent_ms

    def _process_header(self, sender: Member, header: BusHeader, now_ms: int) -> None:
        """Record that `sender` was just heard from, and take the current epoch and its replication offset from `header`.

        The header must have arrived on a link that this node opened.
        """
        if int(header.message_flags) & _EXTENSIONS_FLAG:
            sender.flags |= EXTENSIONS
        sender.lacks_numbers = not int(header.message_flags) & _NUMBERED_FLAG
        if sender.timeout_ms != header.timeout_ms and header.timeout_ms < self.timeout_ms:
            self.outbox.needs_state_update = True  # A lease may have to be renewed more often.
        sender.timeout_ms, sender.honoured_lease_ms = header.timeout_ms, header.honoured_lease_ms
        sender.data_received_ms = now_ms
        sender.prior_silence_ms = 0
        self.cluster.on_verified_header(sender, header, now_ms)

    def _on_own_message(self, link: BusLink, message: Message, now_ms: int) -> None:
        """Handle a ping that this node has sent to itself after a CLUSTER MEET with one of its own addresses.

        A PING or MEET is answered, and the PONG then cancels the handshake. Other messages are ignored.
        """
        if not isinstance(message, Ping):
            return
        if message.type is not MessageType.PONG:
            self.learn_own_ip(link, message.type, None)
            self.send_ping(link, MessageType.PONG, now_ms)
        elif link.member is not None and link.member.flags & HANDSHAKE:
            self.remove_member(link.member)

    def _check_sender_matches_link(self, link: BusLink, header: BusHeader, message: Message) -> bool:
        """Return False, and close `link`, if the link belongs to a member other than the sender named in `header`.

        Otherwise return True. If the mismatched `message` is a ping on an outbound link, another node has taken the
        member's address, so that address is cleared too.
        """
        member = link.member
        if member is None or member.flags & HANDSHAKE or header.sender == member.id:
            return True
        self.outbox.log(
            Level.NOTICE,
            f"Message from node {header.sender} arrived on the link of node {member.display_name}; closing the link",
        )
        if not link.is_inbound and isinstance(message, Ping):
            # Another node has this address. Gossip may supply the member's new one.
            member.flags |= NOADDR
            member.address = NO_ADDRESS
            self.outbox.mark_changed(update_state=False)
        self.drop_link(link)
        return False

    def _identify_sender(self, link: BusLink, header: BusHeader, now_ms: int) -> Member | None:
        """Return the member that `header` names as its sender, or None if that node is unknown or in handshake."""
        member = link.member
        if member is not None and not member.flags & HANDSHAKE:
            link.last_received_ms = now_ms
            return member
        link.supports_extensions = bool(int(header.message_flags) & _EXTENSIONS_FLAG)
        link.supports_client_address = bool(int(header.flags) & LIGHT_HEADER)
        link.named_sender = header.sender
        return self._attach_inbound_link(link, now_ms)

    def _attach_inbound_link(self, link: BusLink, now_ms: int) -> Member | None:
        """Return the member that the last header on `link` named, or None if that node is unknown or in handshake.

        An inbound `link` becomes that member's `inbound_link`, unless the member already has one that is still active.
        """
        sender = None if link.named_sender is None else self.members.get(link.named_sender)
        if sender is None or sender.flags & HANDSHAKE:
            return None
        if link.member is None and link.is_inbound:
            link.last_received_ms = now_ms
            other = sender.inbound_link
            if other is None or now_ms - other.last_received_ms > LINK_SILENT_TIMEOUTS * self.timeout_ms:
                self.drop_link(other)
                link.member = sender
                sender.inbound_link = link
                handshake.on_connected_back(self, sender, now_ms)
        return sender

    def _on_verified_ping(self, link: BusLink, sender: Member | None, message: Ping, now_ms: int) -> None:
        """Handle a PING, PONG or MEET on a link that this node opened, whose sender is therefore trusted.

        Answers it unless it is a PONG, completes any handshake, and then applies the sender's role, slots, address and
        gossip. A notice is answered only if it leaves the two nodes with different handover numbers.
        """
        header, kind, status = message.header, message.type, message.extensions.handovers
        is_notice = status.is_notice and kind is MessageType.PING and sender is not None
        if kind is not MessageType.PONG and not is_notice:
            self.send_ping(link, MessageType.PONG, now_ms)
        if link.member is not None and link.member.flags & HANDSHAKE:
            sender = handshake.complete_handshake(self, link, sender, header, now_ms)
            if sender is not None:
                self._process_header(sender, header, now_ms)
        if sender is None:
            return
        if kind is MessageType.PONG:
            self._warn_of_old_version(sender, message)
            self._on_pong(sender, link, now_ms)
        if verification.predates_own_claim(sender, header):
            return
        sender.flags = sender.flags & ~SELF_REPORTED_FLAGS | int(header.flags) & SELF_REPORTED_FLAGS
        sender.copy = message.extensions.copy
        if header.primary is None and message.extensions.shard_id is not None:
            # Its shard decides whether its claim is a failover, and handover records may name it.
            self.cluster.on_verified_shard(sender, header, message.extensions.shard_id, now_ms)
            gossip_section.update_shard_id(self, sender, message.extensions.shard_id)
        if message.extensions.sync is not None:
            self.cluster.on_verified_sync_status(sender, header, message.extensions.sync, now_ms)
        self.cluster.on_verified_ping(sender, header, status, now_ms)
        if is_notice and status.digest != self.cluster.get_handover_digest():
            self.send_ping(link, MessageType.PONG, now_ms)
        sender.has_gossiped |= bool(message.gossip)
        gossip_section.process_gossip(self, sender, message.gossip, now_ms)
        gossip_section.process_extensions(self, sender, message, now_ms)
        verification.on_verified_header(self, sender, link, header, now_ms)
        self.update_address(sender, header, now_ms)

    def _warn_of_old_version(self, member: Member, pong: Ping) -> None:
        """Log, at its first answer, that `member` is too old for a rolling upgrade. Its `pong` has no copy status."""
        is_old = pong.header.message_flags & MessageFlag.HASHSLOT and not (pong.extensions.copy or pong.extensions.inquiry)
        if is_old and not member.has_answered:
            self.outbox.log(
                Level.WARNING,
                f"Node {member.display_name} runs hashslot 0.6 or earlier, and a mixed cluster can lose writes. "
                "Stop all nodes, and start them with this version.",
            )

    def _on_pong(self, member: Member, link: BusLink, now_ms: int) -> None:
        """Record a PONG from `member` on the outbound `link`, and clear its PFAIL flag.

        A FAIL flag is cleared too, unless the member still owns slots and its replicas have not had time to take over.
        """
        if self.own_ip_is_restored and self.learns_own_ip and link.local_ip:
            self.own_ip_is_restored = False
            self.set_own_ip(link.local_ip)
        if not self.had_contact:
            self.had_contact = True
            # After a restart, this tells the node that it has a cluster to rejoin.
            self.outbox.mark_changed(update_state=False)
        member.pong_received_ms = now_ms
        member.ping_sent_ms = 0
        member.has_answered = True
        if member.flags & PFAIL:
            member.flags &= ~PFAIL
            self.outbox.mark_changed()
        elif member.flags & FAIL and can_clear_fail(member, now_ms, self.timeout_ms):
            if is_own_primary_reported(member, self.myself, self.cluster.voter_count, now_ms, self.timeout_ms):
                return
            if member.flags & REPLICA or not member.slot_count:
                kind = "replica" if member.flags & REPLICA else "master without slots"
                reason = f"{kind} is reachable again."
            else:
                reason = "is reachable again and nobody is serving its slots after some time."
            self.outbox.log(Level.NOTICE, f"Clear FAIL state for node {member.display_name}: {reason}")
            member.flags &= ~FAIL
            self.outbox.mark_changed()
