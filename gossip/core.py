"""The state of the cluster bus, and the actions that its rules share: connecting, sending and changing members.

The rules are functions of a `GossipCore` in `cron.py`, `heartbeats.py`, `handshake.py`, `inbound.py`, `verification.py`,
`gossip_section.py` and `hostnames.py`. `machine.py` passes each event to them.
"""

from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from hashslot.gossip.detector import should_mark_failed
from hashslot.gossip.events import Connect, Level, LinkId
from hashslot.gossip.ids import Address, NodeId, RandomSource
from hashslot.gossip.inquiry_status import InquiryStatus
from hashslot.gossip.interfaces import ClusterLayer
from hashslot.gossip.members import (
    EXTENSIONS,
    FAIL,
    HANDSHAKE,
    MYSELF,
    NOADDR,
    PFAIL,
    BusLink,
    Member,
    MemberTable,
)
from hashslot.gossip.messages import (
    NO_EXTENSIONS,
    BusHeader,
    Extensions,
    Fail,
    GossipEntry,
    Message,
    MessageFlag,
    MessageType,
    Ping,
)
from hashslot.gossip.outbox import Outbox
from hashslot.gossip.pings import build_gossip_section, build_own_extensions

MIN_HANDSHAKE_TIMEOUT_MS = 1000


class AddressClaim(Struct, eq=False):
    """A reported new address of a member, while it is being verified."""

    address: Address
    since_ms: int
    self_reported: bool = False
    """The member announced the address in a verified message."""
    link: BusLink | None = None
    """The connection that probes the address. None until probing starts."""
    answered: bool = False
    """The member has answered at the new address."""


class RejectionLog(Struct, eq=False):
    """The state of the rate limit on logging rejected messages, so that a flood of forgeries cannot flood the log."""

    logged_ms: int = 0
    unlogged: int = 0


class GossipCore:
    """One node's members and links."""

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
        """Create the bus state of the node `myself`, with no other members or links yet.

        `cluster` receives the callbacks about slots, epochs and failovers, and `outbox` collects the effects.
        """
        self.random = random
        self.cluster = cluster
        self.outbox = outbox
        self.timeout_ms = timeout_ms
        """The node timeout (`cluster-node-timeout`)."""
        self.myself = myself
        self.learns_own_ip = learns_own_ip
        """`cluster-announce-ip` is not set, so this node learns its IP address from its connections."""
        self.own_ip_is_restored = False
        """This node's IP address comes from nodes.conf and may have changed since."""
        self.had_contact = False
        """Some member has answered this node, possibly before a restart. nodes.conf records this."""
        self.muted = False
        """Answer no pings and send none except for verification, so that other nodes see this one fail."""
        self.inquiry_token = 0
        """Nonzero while this node only asks the members for its configuration, and ignores all else (`InquiryStatus`)."""

        # The members, their links, and the handshakes that may be resumed.
        self.members = MemberTable(myself)
        self.links: dict[LinkId, BusLink] = {}
        self._last_link_id: LinkId = 0
        self.suspects: dict[NodeId, Member] = {}
        """All members that are PFAIL, plus any whose flag was cleared a moment ago (`Member.gossiped_until_ms`)."""
        self.missed_meets: dict[tuple[str, int], int] = {}
        """(IP, bus port) of a node that did not answer in time -> when the handshake was abandoned."""
        self.postponed_meets: dict[NodeId, int] = {}
        """Node that was met during its ban -> the time from which its PING restarts the handshake."""

        # News that is not trusted yet (`verification.py`).
        self.pending_fails: dict[NodeId, tuple[Member, Fail, BusLink, int]] = {}
        """Member named in a FAIL message that this node cannot confirm yet -> (sender, message, link, time received)."""
        self.address_claims: dict[NodeId, AddressClaim] = {}
        """Member -> its reported new address, while that is being verified."""
        self.rejection_log = RejectionLog()

        # Time and ticks (`cron.py`).
        self.wall_ahead_ms = 0
        """The wall clock minus the monotonic clock. Gossip entries carry wall-clock times."""
        self.ticks = 0
        self.ticked_ms = 0
        """When the last tick ran, or when this node last noticed that it had been suspended."""
        self.caught_up_ms = 0
        """All messages that had arrived by this time have been processed, so timeouts up to this time can be trusted."""
        self.round_robin_index = -1
        """In a large cluster: the table index of the member last pinged round-robin. -1 before the first."""

        # The low-traffic mode of a healthy cluster (`heartbeats.py`).
        self.is_steady = False
        """Nothing has changed or gone wrong for a while, so this node only sends heartbeats."""
        self.disturbed_ms = myself.created_ms
        """When something last changed or went wrong."""
        self.next_round_ms = 0
        """When a steady node sends its next heartbeats."""
        self.gossiped_ms = 0
        """When a heartbeat last asked for gossip."""

    def disturb(self, now_ms: int) -> None:
        """Leave the low-traffic heartbeat mode, so that for a while all members get full-rate pings with gossip."""
        self.is_steady = False
        self.disturbed_ms = now_ms
        self.next_round_ms = 0

    @property
    def handshake_timeout_ms(self) -> int:
        """How long a handshake may take: the node timeout, but at least one second."""
        return max(self.timeout_ms, MIN_HANDSHAKE_TIMEOUT_MS)

    # Links ---------------------------------------------------------------------------------------------------------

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
            self.detach_link(link)
            self.outbox.close(link.id)

    @staticmethod
    def detach_link(link: BusLink) -> None:
        """Clear the references to `link` from its member."""
        member = link.member
        if member is not None:
            if member.link is link:
                member.link = None
            if member.inbound_link is link:
                member.inbound_link = None

    # Sending -------------------------------------------------------------------------------------------------------

    def send_ping(
        self,
        link: BusLink,
        kind: MessageType,
        now_ms: int,
        *,
        with_gossip: bool = True,
        even_if_muted: bool = False,
        is_notice: bool = False,
    ) -> None:
        """Send a PING, PONG or MEET (`kind`) on `link`, with a gossip section unless `with_gossip` is false.

        While this node is `muted` (silent on purpose, so that a replica replaces it), nothing is sent unless
        `even_if_muted` is true. A PONG suppressed on an inbound link is sent later, by `unmute`.
        For `is_notice`, see `HandoverStatus.is_notice`.
        """
        if self.muted and not even_if_muted:
            if link.is_inbound and kind is MessageType.PONG:
                link.pongs_owed += 1
            return
        receiver = link.member
        if not link.is_inbound and kind is not MessageType.PONG:
            link.pending_pings.append(now_ms)
            if kind is MessageType.PING and receiver is not None:
                receiver.ping_sent_ms = now_ms
        extensions = self.build_extensions(link, now_ms, is_notice=is_notice)
        gossip: tuple[GossipEntry, ...] = ()
        if with_gossip:
            gossip = build_gossip_section(self.members, receiver, self.random, self.suspects.values(), self.wall_ahead_ms)
        self.outbox.send(link.id, Ping(kind, self._build_header_for(link), gossip, extensions))

    def _build_header_for(self, link: BusLink) -> BusHeader:
        """Return the header of a ping on `link`, with the flags that concern only the node at its other end."""
        if self._is_stranger(link):
            return self.cluster.build_header(MessageFlag.NO_LEASE)
        successor = self.cluster.get_successor()
        if successor is not None and successor == (link.named_sender if link.member is None else link.member.id):
            return self.cluster.build_header(MessageFlag.RECOVERING)
        return self.cluster.build_header()

    def _is_stranger(self, link: BusLink) -> bool:
        """Return whether `link` comes from a node that is not a member, so that an answer must not renew its lease.

        It may be a forgotten primary. This node neither sends it UPDATEs nor waits for its lease before a vote.
        """
        return link.is_inbound and link.member is None and link.named_sender not in self.members.by_id

    def build_extensions(self, link: BusLink, now_ms: int, *, is_notice: bool = False) -> Extensions:
        """Return the optional fields of a ping on `link`, such as this node's hostname and its slot handover status."""
        if self.inquiry_token:
            return Extensions(inquiry=InquiryStatus(self.inquiry_token))
        receiver = link.member
        extensions = NO_EXTENSIONS
        if link.supports_extensions or (receiver is not None and receiver.flags & EXTENSIONS):
            extensions = build_own_extensions(self.members, link, now_ms)
        with_reminder = not link.peer_announces_position
        if receiver is not None and (status := self.cluster.build_sync_status(receiver, with_reminder=with_reminder)):
            extensions = replace(build_own_extensions(self.members, link, now_ms), sync=status)
        if link.peer_digest is not None:
            # The receiver trusts only a link that it has opened, so no records are sent on the others.
            known_digest = link.peer_digest if link.is_inbound else None
            handovers = self.cluster.build_handover_status(receiver, known_digest, is_notice=is_notice)
            extensions = replace(extensions, handovers=handovers, copy=self.cluster.build_copy_status(receiver))
        return extensions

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

    def notify(self, member: Member, now_ms: int) -> None:
        """Send this node's state to `member` by the quickest way, without asking for an answer.

        A hashslot node gets a PING that is marked as a notice, on the link that it opened, where it trusts the message at
        once. Any other node, or one without such a link, gets a PONG.
        """
        if member.is_hashslot and member.inbound_link is not None:
            self.send_ping(member.inbound_link, MessageType.PING, now_ms, with_gossip=False, is_notice=True)
        elif member.link is not None and not member.in_handshake:
            self.send_ping(member.link, MessageType.PONG, now_ms)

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

    # Members -------------------------------------------------------------------------------------------------------

    def remove_member(self, member: Member) -> None:
        """Remove `member` from the table and close its links. No earlier MEET will bring it back."""
        self.missed_meets.pop((member.address.ip, member.address.bus_port), None)
        self.postponed_meets.pop(member.id, None)
        self.cluster.on_member_removed(member)
        self.drop_link(member.link)
        self.drop_link(member.inbound_link)
        self.members.remove(member)
        for other in self.members:
            other.has_gossiped = False
        self.suspects.pop(member.id, None)
        self.outbox.mark_changed()

    def forget_member(self, member: Member, until_ms: int) -> None:
        """Remove `member`, and ban it so that gossip cannot add it again before `until_ms`.

        A handshake in progress with its address will not add it either, but may still add a new node there.
        """
        self.members.ban(member.id, until_ms)
        self.remove_member(member)
        if (pending := self.find_handshake(member.address)) is not None:
            pending.forgotten_id = member.id

    def find_handshake(self, address: Address) -> Member | None:
        """Return the temporary member of the handshake in progress with the bus port at `address`, or None."""
        for member in self.members:
            if member.flags & HANDSHAKE and (member.address.ip, member.address.bus_port) == (address.ip, address.bus_port):
                return member
        return None

    def set_failed(self, member: Member, now_ms: int) -> None:
        """Mark `member` as FAIL and clear its PFAIL flag."""
        assert member is not self.myself, "a node never flags itself as failed"
        member.flags = member.flags & ~PFAIL | FAIL
        member.fail_since_ms = now_ms
        member.reached_by.clear()
        self.outbox.mark_changed()

    def mark_failing_if_needed(self, member: Member, now_ms: int) -> None:
        """Promote `member` from PFAIL to FAIL and broadcast that, if a majority of the voters agrees."""
        if not should_mark_failed(member, self.myself, self.cluster.voter_count, now_ms, self.timeout_ms):
            return
        self.outbox.log(Level.NOTICE, f"Marking node {member.display_name} as failing (quorum reached).")
        self.set_failed(member, now_ms)
        self.broadcast(Fail(self.cluster.build_header(), member.id))

    def apply_fail_message(self, sender: Member, message: Fail, now_ms: int) -> None:
        """Mark the node named in the FAIL `message` from `sender` as failed.

        Does nothing if the named node is unknown, already failed, or this node itself.
        """
        member = self.members.get(message.node)
        if member is not None and not member.flags & (FAIL | MYSELF):
            self.outbox.log(Level.NOTICE, f"FAIL message received from {sender.display_name} about {member.display_name}")
            self.set_failed(member, now_ms)

    # Addresses -----------------------------------------------------------------------------------------------------

    def change_address(self, member: Member, address: Address, now_ms: int) -> None:
        """Set the address of `member` and reconnect to it there, after closing any probe of that address."""
        claim = self.address_claims.get(member.id)
        if claim is not None and claim.address.has_same_bus(address):
            self.drop_address_claim(member)
        member.address = address
        member.flags &= ~NOADDR
        self.drop_link(member.link)
        self.connect(member, now_ms)
        self.outbox.mark_changed()
        self.cluster.on_address_changed(member)

    def drop_address_claim(self, member: Member) -> None:
        """Stop verifying the new address of `member`, and close the probe connection."""
        claim = self.address_claims.pop(member.id)
        self.drop_link(claim.link)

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
        has_external_ip = bool(own_address.ip) and not own_address.ip.startswith("127.")
        is_expected_sender = sender is not None and link.remote_ip == sender.address.ip
        if has_external_ip and not is_expected_sender:
            return
        was_restored = self.own_ip_is_restored
        self.own_ip_is_restored = False
        if kind is MessageType.MEET or not own_address.ip or was_restored:
            self.set_own_ip(link.local_ip)

    def set_own_ip(self, ip: str) -> None:
        """Set this node's IP address to `ip`, and request a save if it has changed."""
        own_address = self.myself.address
        if ip != own_address.ip:
            self.myself.address = Address(ip, own_address.port, own_address.bus_port, own_address.secondary_port)
            self.outbox.log(Level.NOTICE, f"IP address for this node updated to {ip}")
            self.outbox.mark_changed(update_state=False)
