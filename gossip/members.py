"""The member table: every node that this one knows of, and what it knows of each.

Flags are kept as plain ints here, for they are tested for every member ten times a second. How they change:

    handshake  set when a node is met; gone with its first PONG, or the member is gone with it after the timeout
    meet       set with handshake by CLUSTER MEET; gone once the MEET is sent
    pfail      set by this node's own silence count (`detector.py`); gone with a PONG, or turned into fail
    fail       set by a quorum or a FAIL message; gone when the node answers and `detector.may_clear_fail` agrees
    noaddr     set when another node answers at the address; gone when a new address is heard
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec import Struct, field

from hashslot.gossip.events import LinkId
from hashslot.gossip.ids import NO_CLIENT_ADDRESS, Address, ClientAddress, NodeId, RandomSource, ShardId
from hashslot.gossip.messages import BusHeader, GossipEntry, Message, NodeFlag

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
"""Flags that a node sets for itself: they are as it last told them."""

NO_ADDRESS = Address("", 0, 0)


def sanitize_flags(flags: int, mask: int) -> int:
    """The flags of `mask` that one node told of another, without contradictions: of two the stronger one holds."""
    weaker = (PRIMARY if flags & REPLICA else 0) | (PFAIL if flags & FAIL else 0)
    return flags & mask & ~weaker


class BusLink(Struct, eq=False):
    """One bus connection. member: the node to which it leads; for an accepted link unknown until a known sender speaks.

    remote_ip, local_ip: its ends as the I/O told them, "" while unknown. heard_ms: when anything came over an accepted
    link. pings: when the PINGs were sent over it that wait for their PONG, unix ms, oldest first: TCP keeps their order.
    probes: the member whose new address this link tries out. owed: how many PINGs over it were left without their PONG
    while this node was mute. extended: its other end says that it understands extensions, so every ping over it names
    this node's shard. Valkey needs that: after a ping without it that was overtaken by a later message over another link, it
    held a new replica for a primary for good.
    """

    id: LinkId
    is_inbound: bool
    created_ms: int
    member: Member | None = None
    remote_ip: str = ""
    local_ip: str = ""
    opened: bool = False
    last_received_ms: int = 0
    pending_pings: list[int] = field(default_factory=list)
    probed_member: Member | None = None
    pongs_owed: int = 0
    supports_extensions: bool = False

    def __repr__(self) -> str:
        return f"Link({self.id}, inbound={self.is_inbound}, member={self.member})"


class Member(Struct, eq=False):
    """One node as this one knows it. Times are unix ms, 0 for never.

    link: outbound, also while it is being opened. ping_sent_ms: when the PING was sent that it has not answered yet, or
    when this node woke up since; owed_ms: for how long it had owed the answer then.
    data_received_ms: when any message came over the link that this node made. fail_since_ms: when FAIL was set. reports:
    the nodes that call it unreachable, and when each last did. slot_count: how many slots it owns, as the floor above
    says; a primary that owns any has a vote. offset: replication offset, bytes; it counts as 0 as long as the member tells
    foreign_offset, which is how much it had of another shard's data when it came to this one. answered: it has sent a PONG
    since this process started. promoted: it was a replica before it was a primary. met_ms: when MEET was last sent to it,
    until it is sure to know this node.

    What the member has proved (`proof.py`): heard is its last header over the link that this node made; epoch_ms is when
    its current epoch last grew there; proof_ms is when the latest PING was sent that it has answered. asked_ms,
    ask_again: a question is on its way, another must follow. waiting: messages in its name that wait until it has
    confirmed them, each with its link and time. not_at: an address that was wrongly said to be the member's.

    What this node has granted the member: leased_ms is when it last answered one of the member's PINGs, on which the
    member may rest a lease; until no_lease_until_ms, while the member owns slots, it gets no other answer.
    """

    id: NodeId
    address: Address = NO_ADDRESS
    flags: int = 0
    created_ms: int = 0
    config_epoch: int = 0
    primary: Member | None = None
    replicas: list[Member] = field(default_factory=list)
    shard_id: ShardId | None = None
    hostname: str | None = None
    human_nodename: str | None = None
    client_address: ClientAddress = NO_CLIENT_ADDRESS
    link: BusLink | None = None
    inbound_link: BusLink | None = None
    ping_sent_ms: int = 0
    prior_silence_ms: int = 0
    pong_received_ms: int = 0
    data_received_ms: int = 0
    fail_since_ms: int = 0
    failure_reports: dict[NodeId, int] = field(default_factory=dict)
    slot_count: int = 0
    offset: int = 0
    offset_updated_ms: int = 0
    foreign_offset: int | None = None
    has_answered: bool = False
    was_promoted: bool = False
    meet_sent_ms: int = 0
    verified_header: BusHeader | None = None
    epoch_changed_ms: int = 0
    acked_ping_ms: int = 0
    verify_sent_ms: int = 0
    verify_again: bool = False
    unverified_messages: list[tuple[Message, BusLink, int]] = field(default_factory=list)
    rejected_address: Address | None = None
    last_pong_sent_ms: int = 0
    lease_blocked_until_ms: int = 0
    table_index: int = -1
    """Index in the table's list."""
    cached_entry: GossipEntry | None = None
    """The last gossip entry about it: most of the time the same one can be sent again."""

    def __repr__(self) -> str:
        return f"Member({self.display_name})"

    @property
    def is_primary(self) -> bool:
        return bool(self.flags & PRIMARY)

    @property
    def is_replica(self) -> bool:
        return bool(self.flags & REPLICA)

    @property
    def in_handshake(self) -> bool:
        return bool(self.flags & HANDSHAKE)

    @property
    def is_failed(self) -> bool:
        return bool(self.flags & FAIL)

    @property
    def is_voter(self) -> bool:
        """Whether it counts in quorums: a primary that owns slots."""
        return bool(self.flags & PRIMARY) and self.slot_count > 0

    @property
    def display_name(self) -> str:
        """The name for log lines: id, and the human name in brackets."""
        return f"{self.id} ({self.human_nodename or ''})"


class MemberTable:
    """All members by id, this node among them, and the blacklist of those that must not come back yet."""

    def __init__(self, myself: Member) -> None:
        self.myself = myself
        self.by_id: dict[NodeId, Member] = {}
        self.all_members: list[Member] = []
        """In no lasting order: made for drawing at random."""
        self.blacklist: dict[NodeId, int] = {}
        """Forgotten nodes -> unix ms at which gossip may bring them back."""
        self.add(myself)

    def __len__(self) -> int:
        return len(self.all_members)

    def __iter__(self) -> Iterator[Member]:
        return iter(self.all_members)

    def get(self, node: NodeId) -> Member | None:
        """The member of this id, if it is known."""
        return self.by_id.get(node)

    def others(self) -> Iterable[Member]:
        """Everyone but this node."""
        return [member for member in self.all_members if member is not self.myself]

    def add(self, member: Member) -> None:
        """Take in a member with an id that is not in the table yet."""
        assert member.id not in self.by_id
        self.by_id[member.id] = member
        member.table_index = len(self.all_members)
        self.all_members.append(member)

    def remove(self, member: Member) -> None:
        """Drop a member: its replicas have no known primary then, and what it reported of others is void."""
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
        """Give a member its real id."""
        del self.by_id[member.id]
        member.id = node
        self.by_id[node] = member

    def pick_random(self, random: RandomSource) -> Member:
        """One member at random."""
        return self.all_members[int(random.random() * len(self.all_members))]

    def set_primary(self, member: Member, primary: Member | None) -> None:
        """Note the primary whose replica `member` is; None: none is known. The caller sets the flags of the roles."""
        before = member.primary
        if before is primary:
            return
        if before is not None:
            before.replicas.remove(member)
            if not before.replicas:
                before.flags &= ~MIGRATE_TO
        member.primary = primary
        if primary is not None:
            primary.replicas.append(member)
            primary.flags |= MIGRATE_TO

    # The blacklist ------------------------------------------------------------------------------------------------

    def ban(self, node: NodeId, until_ms: int) -> None:
        """Keep gossip from bringing this node back before then."""
        self.blacklist[node] = until_ms

    def is_banned(self, node: NodeId, now_ms: int) -> bool:
        """Whether the node was forgotten and must stay so for now."""
        self.expire_bans(now_ms)
        return node in self.blacklist

    def expire_bans(self, now_ms: int) -> None:
        """Drop the entries whose time is over."""
        if self.blacklist:
            over = [node for node, until_ms in self.blacklist.items() if until_ms <= now_ms]
            for node in over:
                del self.blacklist[node]
