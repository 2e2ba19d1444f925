"""The cluster bus as a pure state machine: links, handshakes, pings and failure detection.

`Gossip.step(event, now_ms)` processes one event and appends its effects to `outbox`. The cluster layer, which also
judges slot claims, then completes the step.

The rules are those of Redis 7.2's cluster bus. Non-members cannot change any state. If the sender of a message is not a
member, or not the member that the link belongs to, a PING at most gets its PONG and a MEET starts a handshake. Only
messages on outbound links are trusted to come from their sender; those on inbound links go through `verification.py`.
"""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from hashslot.gossip import cron, gossip_section, handshake, verification
from hashslot.gossip.detector import can_clear_fail
from hashslot.gossip.events import (
    Connect,
    GossipEvent,
    Level,
    LinkAccepted,
    LinkClosed,
    LinkId,
    LinkOpened,
    MessageReceived,
    Tick,
)
from hashslot.gossip.ids import Address, NodeId, RandomSource
from hashslot.gossip.interfaces import ClusterLayer
from hashslot.gossip.members import (
    EXTENSIONS,
    FAIL,
    HANDSHAKE,
    MEET,
    MYSELF,
    NO_ADDRESS,
    NOADDR,
    PFAIL,
    REPLICA,
    SELF_REPORTED_FLAGS,
    BusLink,
    Member,
    MemberTable,
)
from hashslot.gossip.messages import (
    NO_EXTENSIONS,
    BusHeader,
    Fail,
    GossipEntry,
    LightPublish,
    Message,
    MessageFlag,
    MessageType,
    Ping,
)
from hashslot.gossip.outbox import Outbox
from hashslot.gossip.pings import build_gossip_section, build_own_extensions

LINK_SILENT_TIMEOUTS = 2
"""A member's inbound link can be replaced by a newer one after it has been silent for this many node timeouts."""
_EXTENSIONS_FLAG = int(MessageFlag.EXTENSIONS)


class Gossip:
    """One node's end of the cluster bus."""

    def __init__(
        self,
        myself: Member,
        random: RandomSource,
        cluster: ClusterLayer,
        outbox: Outbox[Any],
        *,
        timeout_ms: int,
        learns_own_ip: bool,
    ) -> None:
        """Create the bus state machine of the node `myself`, with no other members or links yet.

        Args:
            cluster: Receives the callbacks about slots, epochs and failovers.
            outbox: Collects the effects.
            timeout_ms: The node timeout.
            learns_own_ip: Take this node's IP address from its connections, because none is configured.
        """
        self.myself = myself
        self.members = MemberTable(myself)
        self.random = random
        self.cluster = cluster
        self.outbox = outbox
        self.timeout_ms = timeout_ms
        """The node timeout (`cluster-node-timeout`)."""
        self.learns_own_ip = learns_own_ip
        """`cluster-announce-ip` is not set, so this node learns its IP address from its connections."""
        self.links: dict[LinkId, BusLink] = {}
        self.own_ip_is_restored = False
        """This node's IP address comes from nodes.conf and may have changed since."""
        self.had_contact = False
        """Some member has answered this node, possibly before a restart. nodes.conf records this."""
        self.muted = False
        """Answer no pings and send none except for verification, so that other nodes see this one fail."""
        self.suspects: dict[NodeId, Member] = {}
        """All members that are PFAIL, plus any whose flag was cleared since the last tick."""
        self.rejection_log = verification.RejectionLog()
        self.pending_fails: dict[NodeId, tuple[Member, Fail, BusLink, int]] = {}
        """Member named in a FAIL message that this node cannot confirm yet -> (sender, message, link, time received)."""
        self.address_claims: dict[NodeId, verification.AddressClaim] = {}
        """Member -> its reported new address, while that is being verified."""
        self.missed_meets: dict[tuple[str, int], int] = {}
        """(IP, bus port) of a node that did not answer MEET in time -> when the handshake was abandoned."""
        self._last_link_id: LinkId = 0
        self.wall_ahead_ms = 0
        """The wall clock minus the monotonic clock. Gossip entries carry wall-clock times."""
        self.round_robin_index = -1
        """In a large cluster: the table index of the member last pinged round-robin. -1 before the first."""
        self.ticks = 0
        self.ticked_ms = 0
        """When the last tick ran, or when this node last noticed that it had been suspended."""
        self.caught_up_ms = 0
        """All messages that had arrived by this time have been processed, so timeouts up to this time can be trusted."""

    def step(self, event: GossipEvent, now_ms: int) -> None:
        """Process one bus event (a message, a link change or a timer tick), and append its effects to `outbox`."""
        if isinstance(event, MessageReceived):
            self._on_message(event, now_ms)
        elif isinstance(event, Tick):
            self.ticks += 1
            cron.tick(self, now_ms)
        elif isinstance(event, LinkOpened):
            self._on_link_opened(event, now_ms)
        elif isinstance(event, LinkAccepted):
            self.links[event.link] = BusLink(
                event.link, True, now_ms, remote_ip=event.remote_ip, local_ip=event.local_ip, opened=True
            )
        elif isinstance(event, LinkClosed):
            self._on_link_closed(event, now_ms)

    # Links --------------------------------------------------------------------------------------------------------

    def new_link_id(self) -> LinkId:
        """Allocate the ID for a new connection."""
        self._last_link_id += 1
        return self._last_link_id

    def connect(self, member: Member, now_ms: int) -> None:
        """Open the outbound link to `member`, which must have an address."""
        link = self.open_link(member.address, now_ms)
        link.member = member
        # An inbound link proves nothing. If the member is not answering, retry without extensions.
        link.supports_extensions = (
            member.inbound_link is not None and member.inbound_link.supports_extensions and not member.ping_sent_ms
        )
        member.link = link
        member.verify_sent_ms = 0

    def open_link(self, address: Address, now_ms: int) -> BusLink:
        """Emit a `Connect` to the bus port at `address`, and return the new link, which is not open yet."""
        link = BusLink(self.new_link_id(), False, now_ms)
        self.links[link.id] = link
        self.outbox.put(Connect(link.id, address.ip, address.bus_port))
        return link

    def drop_link(self, link: BusLink | None) -> None:
        """Close `link` and detach it from its member. Does nothing if it is None or already closed."""
        if link is not None and self.links.pop(link.id, None) is not None:
            self._detach_link(link)
            self.outbox.close(link.id)

    @staticmethod
    def _detach_link(link: BusLink) -> None:
        """Clear the references to `link` from its member."""
        member = link.member
        if member is not None:
            if member.link is link:
                member.link = None
            if member.inbound_link is link:
                member.inbound_link = None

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
            member.flags &= ~MEET

    def _on_link_closed(self, event: LinkClosed, now_ms: int) -> None:
        """Forget a link that has closed or failed to connect."""
        link = self.links.pop(event.link, None)
        if link is None:
            return
        self._detach_link(link)
        if link.probed_member is not None:
            verification.on_probe_closed(self, link)
        member = link.member
        if member is not None and not link.is_inbound and not member.ping_sent_ms:
            # Treat a lost or failed link as a ping sent at this moment. Otherwise an unreachable member would never
            # time out.
            member.ping_sent_ms = now_ms

    # Sending ------------------------------------------------------------------------------------------------------

    def send_ping(
        self, link: BusLink, kind: MessageType, now_ms: int, *, with_gossip: bool = True, even_if_muted: bool = False
    ) -> None:
        """Send a PING, PONG or MEET (`kind`) on `link`, with a gossip section unless `with_gossip` is false.

        While this node is `muted` (silent on purpose, so that a replica replaces it), nothing is sent unless
        `even_if_muted` is true. A PONG suppressed on an inbound link is sent later, by `unmute`.
        """
        if self.muted and not even_if_muted:
            link.pongs_owed += link.is_inbound and kind is MessageType.PONG
            return
        receiver = link.member
        if not link.is_inbound and kind is not MessageType.PONG:
            link.pending_pings.append(now_ms)
            if kind is MessageType.PING and receiver is not None:
                receiver.ping_sent_ms = now_ms
        extensions = NO_EXTENSIONS
        if link.supports_extensions or (receiver is not None and receiver.flags & EXTENSIONS):
            extensions = build_own_extensions(self.members, receiver, now_ms)
        if receiver is not None and (status := self.cluster.build_sync_status(receiver)) is not None:
            extensions = replace(build_own_extensions(self.members, receiver, now_ms), sync=status)
        gossip: tuple[GossipEntry, ...] = ()
        if with_gossip:
            gossip = build_gossip_section(self.members, receiver, self.random, self.suspects.values(), self.wall_ahead_ms)
        self.outbox.send(link.id, Ping(kind, self.cluster.build_header(), gossip, extensions))

    def ping_now(
        self, member: Member, link: BusLink, now_ms: int, *, with_gossip: bool = True, even_if_muted: bool = False
    ) -> None:
        """Send `member` a PING on `link`, even if an earlier PING is still unanswered.

        The member's timeout still runs from the first unanswered PING. `with_gossip` adds a gossip section, and
        `even_if_muted` sends the PING even while this node is deliberately silent on the bus.
        """
        unanswered_ms = member.ping_sent_ms
        self.send_ping(link, MessageType.PING, now_ms, with_gossip=with_gossip, even_if_muted=even_if_muted)
        member.ping_sent_ms = unanswered_ms or member.ping_sent_ms

    def push_state(self, member: Member, now_ms: int) -> None:
        """Send this node's state to the hashslot node `member` on the link that it opened, where it is trusted at once.

        The message is a PING, because a PONG there would be taken as the answer to one of the member's own pings.
        """
        if member.is_hashslot and member.inbound_link is not None:
            self.send_ping(member.inbound_link, MessageType.PING, now_ms, with_gossip=False)

    def unmute(self, now_ms: int) -> None:
        """End this node's deliberate silence on the bus (`muted`), and answer the pings that it ignored meanwhile.

        Redis and Valkey send no new PING until the previous one is answered.
        """
        if self.muted:
            self.muted = False
            for link in list(self.links.values()):
                verification.send_owed_pongs(self, link, now_ms)

    def broadcast(self, message: Message) -> None:
        """Send `message` on the outbound link of every member that has one and is not in handshake."""
        for member in self.members:
            if member.link is not None and not member.flags & HANDSHAKE:
                self.outbox.send(member.link.id, message)

    def broadcast_pong(self, now_ms: int) -> None:
        """Send a PONG to every linked member, so that they learn this node's state without waiting for the next ping."""
        for member in self.members:
            if member.link is not None and not member.flags & HANDSHAKE:
                self.send_ping(member.link, MessageType.PONG, now_ms)

    # Members ------------------------------------------------------------------------------------------------------

    def remove_member(self, member: Member) -> None:
        """Remove `member` from the table and close its links."""
        self.cluster.on_member_removed(member)
        self.drop_link(member.link)
        self.drop_link(member.inbound_link)
        self.members.remove(member)
        self.suspects.pop(member.id, None)
        self.outbox.mark_changed()

    def forget_member(self, member: Member, until_ms: int) -> None:
        """Remove `member`, and ban it so that gossip cannot add it again before `until_ms`."""
        self.members.ban(member.id, until_ms)
        self.remove_member(member)

    def set_failed(self, member: Member, now_ms: int) -> None:
        """Mark `member` as FAIL and clear its PFAIL flag."""
        member.flags = member.flags & ~PFAIL | FAIL
        member.fail_since_ms = now_ms
        self.outbox.mark_changed()

    def update_address(self, member: Member, header: BusHeader, now_ms: int) -> None:
        """Update the address of `member` if its trusted `header` announces a different one.

        New client ports are accepted at once. A new IP or bus port is accepted only after the member has answered
        there.
        """
        address = Address(header.ip or member.address.ip, header.port, header.bus_port, header.secondary_port)
        if address == member.address or not address.bus_port:
            return
        if (address.ip, address.bus_port) == (member.address.ip, member.address.bus_port):
            self.outbox.log(Level.NOTICE, f"Address updated for node {member.display_name}, now {address.ip}:{address.port}")
            member.address = address  # The bus address is unchanged, so the link stays.
            self.outbox.mark_changed()
            self.cluster.on_address_changed(member)
        else:
            verification.on_verified_address(self, member, address, now_ms)

    def change_address(self, member: Member, address: Address, now_ms: int) -> None:
        """Set the address of `member` and reconnect to it there."""
        member.address = address
        member.flags &= ~NOADDR
        self.drop_link(member.link)
        self.connect(member, now_ms)
        self.outbox.mark_changed()
        self.cluster.on_address_changed(member)

    # Receiving ----------------------------------------------------------------------------------------------------

    def _on_message(self, event: MessageReceived, now_ms: int) -> None:
        """Count a message received on the bus, and apply it as far as its sender can be trusted.

        A message on a link that this node opened is trusted. One on an inbound link is verified before it changes any
        state. Messages from this node itself, and replies on links that test a member's new address, are handled
        separately.
        """
        link = self.links.get(event.link)
        if link is None:
            return
        message = event.message
        self.outbox.count_received(message)
        if isinstance(message, LightPublish):
            if link.member is None:  # Its sender may have become a member since the last full header.
                self._attach_inbound_link(link, now_ms)
            member = link.member
            if member is not None and not member.flags & HANDSHAKE:
                link.last_received_ms = now_ms
                self.cluster.on_message(member, message, link, now_ms)
            return
        header = message.header
        if header.sender == self.myself.id:
            self._on_own_message(link, message, now_ms)
        elif link.probed_member is not None:
            verification.on_probe_reply(self, link, message, now_ms)
        elif self._check_sender_matches_link(link, header, message):
            sender = self._identify_sender(link, header, now_ms)
            if link.is_inbound:
                verification.on_unverified_message(self, link, sender, message, now_ms)
            else:
                self._on_verified_message(link, sender, message, now_ms)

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
                    link.member.acked_ping_ms = max(link.member.acked_ping_ms, sent_ms)
            self._on_verified_ping(link, sender, message, now_ms)
        elif sender is None:
            self.outbox.log(Level.DEBUG, f"Ignoring {type(message).__name__} message from unknown node {header.sender}")
        elif isinstance(message, Fail):
            verification.on_fail_message(self, link, sender, message, now_ms)
        else:
            self.cluster.on_message(sender, message, link, now_ms)

    def _process_header(self, sender: Member, header: BusHeader, now_ms: int) -> None:
        """Record that `sender` was just heard from, and take the current epoch and its replication offset from `header`.

        The header must have arrived on a link that this node opened.
        """
        if int(header.message_flags) & _EXTENSIONS_FLAG:
            sender.flags |= EXTENSIONS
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
        return sender

    def _on_verified_ping(self, link: BusLink, sender: Member | None, message: Ping, now_ms: int) -> None:
        """Handle a PING, PONG or MEET on a link that this node opened, whose sender is therefore trusted.

        Answers it unless it is a PONG, completes any handshake, and then applies the sender's role, slots, address and
        gossip.
        """
        header = message.header
        kind = message.type
        if kind is not MessageType.PONG:
            self.send_ping(link, MessageType.PONG, now_ms)
        if link.member is not None and link.member.flags & HANDSHAKE:
            sender = handshake.complete_handshake(self, link, sender, header, now_ms)
            if sender is not None:
                self._process_header(sender, header, now_ms)
        if sender is None:
            return
        sender.flags = sender.flags & ~SELF_REPORTED_FLAGS | int(header.flags) & SELF_REPORTED_FLAGS
        if kind is MessageType.PONG:
            self._on_pong(sender, link, now_ms)
        if message.extensions.sync is not None:
            self.cluster.on_verified_sync_status(sender, header, message.extensions.sync, now_ms)
        self.cluster.on_verified_ping(sender, header, link, now_ms)
        gossip_section.process_gossip(self, sender, message.gossip, now_ms)
        gossip_section.process_extensions(self, sender, message, now_ms)
        verification.on_verified_header(self, sender, link, header, now_ms)
        self.update_address(sender, header, now_ms)

    def learn_own_ip(self, link: BusLink, kind: MessageType, sender: Member | None) -> None:
        """Set this node's IP address to the local address of the inbound `link`, if no IP address is configured.

        The address is taken if this node has none yet, or if the message type `kind` is MEET, which goes to the address
        that the administrator intended. An address restored from nodes.conf is also replaced when the first node
        connects, because containers get new addresses. If `sender` is None (not a member) or connects from an
        unexpected address, only a missing or loopback address is replaced.
        """
        own_address = self.myself.address
        if not self.learns_own_ip or not link.is_inbound or not link.local_ip:
            return
        if (
            own_address.ip
            and not own_address.ip.startswith("127.")
            and (sender is None or link.remote_ip != sender.address.ip)
        ):
            return
        remembered, self.own_ip_is_restored = self.own_ip_is_restored, False
        if kind is MessageType.MEET or not own_address.ip or remembered:
            self._set_own_ip(link.local_ip)

    def _set_own_ip(self, ip: str) -> None:
        """Set this node's IP address to `ip`, and request a save if it has changed."""
        own_address = self.myself.address
        if ip != own_address.ip:
            self.myself.address = Address(ip, own_address.port, own_address.bus_port, own_address.secondary_port)
            self.outbox.log(Level.NOTICE, f"IP address for this node updated to {ip}")
            self.outbox.mark_changed(update_state=False)

    def _on_pong(self, member: Member, link: BusLink, now_ms: int) -> None:
        """Record a PONG from `member` on the outbound `link`, and clear its PFAIL flag.

        A FAIL flag is cleared too, unless the member still owns slots and its replicas have not had time to take over.
        """
        if self.own_ip_is_restored and self.learns_own_ip and link.local_ip:
            self.own_ip_is_restored = False
            self._set_own_ip(link.local_ip)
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
            if member.flags & REPLICA or not member.slot_count:
                kind = "replica" if member.flags & REPLICA else "master without slots"
                reason = f"{kind} is reachable again."
            else:
                reason = "is reachable again and nobody is serving its slots after some time."
            self.outbox.log(Level.NOTICE, f"Clear FAIL state for node {member.display_name}: {reason}")
            member.flags &= ~FAIL
            self.outbox.mark_changed()

    def apply_fail_message(self, sender: Member, message: Fail, now_ms: int) -> None:
        """Mark the node named in the FAIL `message` from `sender` as failed.

        Does nothing if the named node is unknown, already failed, or this node itself.
        """
        member = self.members.get(message.node)
        if member is not None and not member.flags & (FAIL | MYSELF):
            self.outbox.log(Level.NOTICE, f"FAIL message received from {sender.display_name} about {member.display_name}")
            self.set_failed(member, now_ms)
