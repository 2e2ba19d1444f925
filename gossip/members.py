"""The member table: every node that this node knows, and what it knows about each.

Flags are stored as plain ints, because they are tested for every member up to ten times per second. They change as follows:

    HANDSHAKE  set when a node is met; cleared by its first PONG, or the member is removed after the timeout
    MEET       set with HANDSHAKE by CLUSTER MEET; cleared with it, so that each new link repeats the MEET
    PFAIL      set when this node's ping times out (`cron.py`); cleared by a PONG, or replaced by FAIL
    FAIL       set by a quorum or a FAIL message; cleared by a PONG, or lowered to PFAIL by a quorum (`detector.py`)
    NOADDR     set when a different node answers at the address; cleared when a new address is learned
"""

from collections.abc import Iterable, Iterator
from enum import IntEnum

from msgspec import Struct, field

from hashslot.gossip.copy_status import CopyStatus
from hashslot.gossip.events import LinkId
from hashslot.gossip.handover_status import HandoverStatus
from hashslot.gossip.ids import NO_CLIENT_ADDRESS, Address, ClientAddress, NodeId, RandomSource, ShardId
from hashslot.gossip.messages import BusHeader, GossipEntry, Message, MessageFlag, NodeFlag
from hashslot.gossip.sync_status import SyncStatus

PRIMARY = int(NodeFlag.PRIMARY)
REPLICA = int(NodeFlag.REPLICA)
PFAIL = int(NodeFlag.PFAIL)
FAIL = int(NodeFlag.FAIL)
MYSELF = int(NodeFlag.MYSELF)
HANDSHAKE = int(NodeFlag.HANDSHAKE)
NOADDR = int(NodeFlag.NOADDR)
MEET = int(NodeFlag.MEET)
MIGRATE_TO = int(NodeFlag.MIGRATE_TO)
NOFAILOVER = int(NodeFlag.NOFAILOVER)
EXTENSIONS = int(NodeFlag.EXTENSIONS)
LIGHT_HEADER = int(NodeFlag.LIGHT_HEADER)

SELF_REPORTED_FLAGS = NOFAILOVER | LIGHT_HEADER
"""The flags that a node sets for itself. They are copied from its latest verified header."""

NO_ADDRESS = Address("", 0, 0)
_HASHSLOT_FLAG = int(MessageFlag.HASHSLOT)
_NO_LEASE_FLAGS = int(MessageFlag.HASHSLOT | MessageFlag.NO_LEASE)


def sanitize_flags(flags: int, mask: int) -> int:
    """Return the `flags` received from another node, limited to `mask` and with contradictions resolved.

    REPLICA overrides PRIMARY, and FAIL overrides PFAIL.
    """
    overridden = (PRIMARY if flags & REPLICA else 0) | (PFAIL if flags & FAIL else 0)
    return flags & mask & ~overridden


class LinkState(IntEnum):
    """The direction of a bus link, and how far the node at its other end is identified."""

    UNIDENTIFIED = 0
    """Inbound, from an unknown node or from one that has another established link."""
    ESTABLISHED = 1
    """The first inbound link that named a member, and has not fallen silent."""
    HANDSHAKE = 2
    """Outbound, to a node whose ID is not known yet."""
    OUTBOUND = 3
    """Outbound, to a member."""
    PROBE = 4
    """Outbound, to an address that has been reported as a member's new one."""


class BusLink(Struct, eq=False):
    """One bus connection."""

    id: LinkId
    is_inbound: bool
    created_ms: int
    member: Member | None = None
    """The node at the other end. For an inbound link, None unless it is a member's established link."""
    remote_ip: str = ""
    """The peer's end of the connection, and `local_ip` this node's. "" while unknown."""
    local_ip: str = ""
    opened: bool = False
    last_received_ms: int = 0
    """When a message from a member last arrived."""
    pending_pings: list[int] = field(default_factory=list)
    """The send times of the PINGs that await a PONG, oldest first. TCP preserves order, so each PONG answers the first."""
    probed_member: Member | None = None
    """The member whose reported new address this link is testing. None for an ordinary link."""
    pongs_owed: int = 0
    """The number of PINGs left unanswered because this node was muted or had voted against the sender."""
    supports_extensions: bool = False
    """The peer understands extensions, so every ping on this link carries this node's shard ID. Valkey needs that: if a ping
    without it is overtaken by a later message on another link, Valkey permanently mistakes a new replica for a primary."""
    supports_client_address: bool = False
    """The peer's own header shows that it is Valkey-compatible. A restarted node has no other evidence yet, and an answer
    without its client address would make the peer send clients to its internal one."""
    peer_digest: int | None = None
    """The digest of the handover numbers in the last ping on this link. None unless the peer has such numbers."""
    peer_announces_position: bool = False
    """The last ping on this link had a durable offset. If not, its sender may have restarted and needs a reminder."""
    named_sender: NodeId | None = None
    """The node that the last full header named, while the link had no member."""

    @property
    def state(self) -> LinkState:
        """The link's state, which decides the messages that it accepts (`link_rules.py`)."""
        member = self.member
        if self.is_inbound:
            return LinkState.UNIDENTIFIED if member is None else LinkState.ESTABLISHED
        if member is None:
            return LinkState.PROBE
        return LinkState.HANDSHAKE if member.flags & HANDSHAKE else LinkState.OUTBOUND

    def __repr__(self) -> str:
        return f"BusLink({self.id}, inbound={self.is_inbound}, member={self.member})"


class Member(Struct, eq=False):
    """One node of the cluster, as this node knows it. In the `*_ms` fields, 0 means never or none."""

    id: NodeId
    address: Address = NO_ADDRESS
    flags: int = 0
    created_ms: int = 0
    config_epoch: int = 0
    primary: Member | None = None
    """The member that it replicates. None for a primary, or if that member is unknown."""
    replicas: list[Member] = field(default_factory=list)
    shard_id: ShardId | None = None
    hostname: str | None = None
    human_nodename: str | None = None
    client_address: ClientAddress = NO_CLIENT_ADDRESS
    link: BusLink | None = None
    """The outbound link, including one that is still connecting."""
    inbound_link: BusLink | None = None
    """The established inbound link: the first one that named this member and has not fallen silent."""
    ping_sent_ms: int = 0
    """When the unanswered PING was sent, or when this node resumed from a suspension since. 0 if none is pending."""
    prior_silence_ms: int = 0
    """How long the member had already been silent when this node resumed from a suspension."""
    pong_received_ms: int = 0
    data_received_ms: int = 0
    """When the last verified message arrived."""
    fail_since_ms: int = 0
    """When the FAIL flag was set."""
    gossiped_until_ms: int = 0
    """Until when this node's gossip includes it after a suspicion, which withdraws this node's failure report."""
    failure_reports: dict[NodeId, int] = field(default_factory=dict)
    """Voter that cannot reach this member -> when it last reported that."""
    reached_by: set[NodeId] = field(default_factory=set)
    """The voters that have reported it as healthy since its FAIL flag could have been cleared."""
    slot_count: int = 0
    """The number of slots that it owns. The cluster layer keeps this equal to its count in the slot map."""
    is_listed: bool | None = None
    """Whether it leads a shard in the list of voters, which the cluster layer keeps. None if there is no such list."""
    offset: int = 0
    """Its replication offset in bytes. Held at 0 while `foreign_offset` is set."""
    offset_updated_ms: int = 0
    foreign_offset: int | None = None
    """The offset it had in another shard when it joined this one. None once it advertises a different offset."""
    joined_epoch: int = 0
    """Its current epoch when this node first saw it in its present shard, if it came from another."""
    has_answered: bool = False
    """It has sent a PONG since this process started."""
    was_promoted: bool = False
    """It was a replica before it became a primary."""
    former_primary: NodeId | None = None
    """The node that it replicated before that promotion."""
    meet_sent_ms: int = 0
    """When MEET was last sent to it. Reset to 0 once it has come to know this node, or has forgotten it."""
    forgotten_id: NodeId | None = None
    """In handshake: a node at the same address that has been forgotten since the handshake began."""
    verified_header: BusHeader | None = None
    """The header of its last verified ping. None before the first."""
    sync: SyncStatus | None = None
    """The last sync status in its verified pings. None if it has sent none."""
    handovers: HandoverStatus | None = None
    """The last handover status in its verified pings, without the records. None if it has sent none."""
    loading_seen_ms: int = 0
    """When it last reported that it was loading its data."""
    interrupted_loads: int = 0
    """How often it has closed this node's link while it was loading, as a crash does."""
    copy: CopyStatus | None = None
    """The copy status in its last verified ping. None if it has not answered, or is a Redis or Valkey node."""
    lacks_numbers: bool = False
    """It is known to have no handover numbers: it is a Redis or Valkey node."""
    has_joined_empty: bool = False
    """It has been seen without slots, and with this cluster's handover numbers."""
    epoch_changed_ms: int = 0
    """When the current epoch in `verified_header` last increased."""
    acked_ping_ms: int = 0
    """When this node *sent* the latest PING that the member has answered. This node's lease is based on it."""
    lease_ms: int = 0
    """For how long that answer renews the lease: the shorter of the two nodes' timeouts. 0 before the first answer."""
    acked_list_number: int = 0
    """The `BusHeader.voter_list_number` of that answer."""
    acked_same_primary_ms: int = 0
    """The latest `acked_ping_ms` at which it had the same primary as this node. A primary counts as its own."""
    timeout_ms: int = 0
    """Its node timeout, from its last verified header. 0 if it sends none."""
    honoured_lease_ms: int = 0
    """The longest lease that it honours, from the same header."""
    verify_sent_ms: int = 0
    """When the pending verification PING was sent. 0 if none is pending."""
    has_gossiped: bool = False
    """It has sent gossip since it was last asked for some, or a member was removed. Otherwise it may know no third node."""
    verify_again: bool = False
    """Another verification PING must follow the pending one."""
    unverified_messages: list[tuple[Message, BusLink, int]] = field(default_factory=list)
    """Votes and vote requests that name it as sender and await verification: (message, link, time received)."""
    rejected_address: Address | None = None
    """An address that was reported for it and proved wrong."""
    last_pong_sent_ms: int = 0
    """When this node last answered one of its PINGs. Its lease may rest on that answer for one node timeout."""
    lease_blocked_until_ms: int = 0
    """Until a tick after this time, its PINGs go unanswered while it owns slots: this node voted to replace it. Or 0."""
    vote_awaited_until_ms: int = 0
    """Until this time its replica is expected to ask again for a vote that only its lease may have prevented."""
    vote_requested_ms: int = 0
    """When it last requested a failover vote from this node. 0 if it never has."""
    table_index: int = -1
    """Its index in `MemberTable.all_members`."""
    cached_entry: GossipEntry | None = None
    """The last gossip entry built for it, which can usually be sent again."""

    def __repr__(self) -> str:
        return f"Member({self.display_name})"

    @property
    def is_primary(self) -> bool:
        """Whether the member has the PRIMARY flag. It may own no slots."""
        return bool(self.flags & PRIMARY)

    @property
    def is_replica(self) -> bool:
        """Whether the member has the REPLICA flag. Its `primary` may still be unknown."""
        return bool(self.flags & REPLICA)

    @property
    def in_handshake(self) -> bool:
        """Whether the member has not answered yet, so that its `id` is a temporary one."""
        return bool(self.flags & HANDSHAKE)

    @property
    def is_failed(self) -> bool:
        """Whether the member has the FAIL flag. PFAIL does not count."""
        return bool(self.flags & FAIL)

    @property
    def is_down(self) -> bool:
        """Whether the member is suspected or known to have failed: it has the PFAIL or the FAIL flag."""
        return bool(self.flags & (PFAIL | FAIL))

    @property
    def owns_slots(self) -> bool:
        """Whether the member is a primary that owns slots."""
        return bool(self.flags & PRIMARY) and self.slot_count > 0

    @property
    def is_voter(self) -> bool:
        """Whether the member is a primary that counts toward majorities.

        Its shard must be in the voter list. If the cluster has no voter list, it must own slots instead.
        """
        return bool(self.flags & PRIMARY) and (self.slot_count > 0 if self.is_listed is None else self.is_listed)

    @property
    def is_owner_or_voter(self) -> bool:
        """Whether the member is a primary that owns slots or whose shard is in the voter list.

        Normally both hold or neither, except while a shard joins or leaves the voter list.
        """
        return bool(self.flags & PRIMARY) and (self.slot_count > 0 or self.is_listed is True)

    @property
    def is_hashslot(self) -> bool:
        """Whether the member is known to understand hashslot's additions to the bus protocol."""
        return self.verified_header is not None and bool(int(self.verified_header.message_flags) & _HASHSLOT_FLAG)

    @property
    def withholds_leases(self) -> bool:
        """Whether this hashslot node has announced that its PONGs renew no lease."""
        header = self.verified_header
        return header is not None and int(header.message_flags) & _NO_LEASE_FLAGS == _NO_LEASE_FLAGS

    @property
    def display_name(self) -> str:
        """The member's name in log lines: its ID, followed by its human-readable name in parentheses."""
        return f"{self.id} ({self.human_nodename or ''})"


class MemberTable:
    """All members by ID, including this node, and the blacklist of forgotten nodes."""

    def __init__(self, myself: Member) -> None:
        """Create a table whose only member is `myself`, this node."""
        self.myself = myself
        self.by_id: dict[NodeId, Member] = {}
        self.all_members: list[Member] = []
        """The same members as a list in arbitrary order, for random sampling."""
        self.blacklist: dict[NodeId, int] = {}
        """Forgotten node -> the time from which gossip may add it again."""
        self.add(myself)

    def __len__(self) -> int:
        """Return the number of members, including this node and those in handshake."""
        return len(self.all_members)

    def __iter__(self) -> Iterator[Member]:
        """Iterate over all members, including this node, in arbitrary order."""
        return iter(self.all_members)

    def get(self, node: NodeId) -> Member | None:
        """Return the member with the ID `node`, or None if it is unknown."""
        return self.by_id.get(node)

    def others(self) -> Iterable[Member]:
        """Return all members except this node."""
        return [member for member in self.all_members if member is not self.myself]

    def add(self, member: Member) -> None:
        """Add `member`, whose ID must not be in the table yet."""
        assert member.id not in self.by_id
        self.by_id[member.id] = member
        member.table_index = len(self.all_members)
        self.all_members.append(member)

    def remove(self, member: Member) -> None:
        """Remove `member`, detach it from its primary and its replicas, and drop its failure reports about other members."""
        assert member is not self.myself, "a node never forgets itself"
        del self.by_id[member.id]
        last = self.all_members.pop()
        if last is not member:
            self.all_members[member.table_index] = last
            last.table_index = member.table_index
        self.set_primary(member, None)
        for replica in member.replicas:
            replica.primary = None
        member.replicas.clear()
        for other in self.all_members:
            other.failure_reports.pop(member.id, None)

    def rename(self, member: Member, node: NodeId) -> None:
        """Change the ID of `member` to `node`, as at the end of a handshake."""
        del self.by_id[member.id]
        member.id = node
        self.by_id[node] = member

    def pick_random(self, random: RandomSource) -> Member:
        """Return a random member, which may be this node."""
        return self.all_members[int(random.random() * len(self.all_members))]

    def set_primary(self, member: Member, primary: Member | None) -> None:
        """Make `primary` the primary of `member` (None for none), and update the replica lists.

        The caller sets the role flags.
        """
        old_primary = member.primary
        if old_primary is primary:
            return
        if old_primary is not None:
            old_primary.replicas.remove(member)
            if not old_primary.replicas:
                old_primary.flags &= ~MIGRATE_TO
        member.primary = primary
        if primary is not None:
            primary.replicas.append(member)
            primary.flags |= MIGRATE_TO

    # Blacklist --------------------------------------------------------------------------------------------------------

    def ban(self, node: NodeId, until_ms: int) -> None:
        """Prevent gossip from adding `node` again before `until_ms`."""
        self.blacklist[node] = until_ms

    def is_banned(self, node: NodeId, now_ms: int) -> bool:
        """Return whether `node` was forgotten (CLUSTER FORGET) and its ban has not expired.

        Gossip must not add it again until then.
        """
        self.expire_bans(now_ms)
        return node in self.blacklist

    def expire_bans(self, now_ms: int) -> None:
        """Remove the bans on forgotten nodes that have expired by `now_ms`."""
        if self.blacklist:
            expired = [node for node, until_ms in self.blacklist.items() if until_ms <= now_ms]
            for node in expired:
                del self.blacklist[node]
