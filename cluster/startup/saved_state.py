"""The cluster state that a node persists across restarts: the content of nodes.conf as data structures.

The state machine produces and restores these. `nodes_conf.py` converts them to and from text.
"""

from collections.abc import Mapping

from msgspec import Struct, field

from hashslot.cluster.catalog import Stamp
from hashslot.cluster.discarded_keys import KeyCustody
from hashslot.cluster.slotmap import SlotGrant
from hashslot.gossip.handover_status import Record
from hashslot.gossip.ids import NO_CLIENT_ADDRESS, Address, ClientAddress, NodeId, ShardId
from hashslot.gossip.login import LoginLevel
from hashslot.gossip.messages import NO_SLOTS, NodeFlag
from hashslot.gossip.sync_status import NO_BALLOT, NO_VOTER_LIST, Ballot, Position, ShardRecord, VoterList


class SavedNode(Struct, frozen=True):
    """One node's line in nodes.conf."""

    id: NodeId
    address: Address
    flags: NodeFlag
    primary: NodeId | None = None
    """The node that it replicates. None for a primary."""
    config_epoch: int = 0
    shard_id: ShardId | None = None
    slots: bytes = NO_SLOTS
    """A 2048-byte bitmap in which slot n is bit n % 8 of byte n // 8."""
    hostname: str | None = None
    human_nodename: str | None = None
    client_address: ClientAddress = NO_CLIENT_ADDRESS
    ping_sent_ms: int = 0
    """The wall-clock time of the unanswered ping. 0 if there is none."""
    pong_received_ms: int = 0
    """The wall-clock time of the last PONG. 0 if there was none."""
    connected: bool = False
    """Whether the link to the node was up."""


class SavedVote(Struct, frozen=True):
    """A vote that this node granted to the replica `candidate` in `epoch`."""

    candidate: NodeId
    epoch: int


class SavedSync(Struct, frozen=True):
    """The state of synchronous replication that survives a restart. `SyncState` describes the fields."""

    held: int
    won: int
    is_established: bool
    records: tuple[ShardRecord, ...]
    heir: str = ""
    honoured_lease_ms: int = 0
    """See `ClusterCore.honoured_lease_ms`. A restart may lower the node timeout."""
    voters: VoterList = NO_VOTER_LIST
    ballot: Ballot = NO_BALLOT
    may_overlap_lease: bool = False
    """If this node is confirmed as a new primary soon, its predecessor may still hold a lease (`VoterState.taken_ms`)."""
    positions: Mapping[NodeId, Position] = field(default_factory=dict)


class SavedState(Struct, frozen=True):
    """The whole content of nodes.conf. `SlotMap` describes the slot migration fields in more detail."""

    nodes: tuple[SavedNode, ...]
    """All known nodes. Exactly one has the MYSELF flag."""
    current_epoch: int = 0
    last_vote_epoch: int = 0
    migrating: Mapping[int, NodeId] = field(default_factory=dict)
    """Slot -> the node it is moving to."""
    importing: Mapping[int, NodeId] = field(default_factory=dict)
    """Slot -> the node it is coming from."""
    handovers: tuple[Record, ...] = ()
    """The handover number of each slot that has moved."""
    pending_handovers: tuple[Record, ...] = ()
    """The handovers that this node's shard has begun, and has yet to commit."""
    unclaimed: int = 0
    """The slots, as bits, that their owner does not claim."""
    hinted: int = 0
    """Those of `unclaimed` that only SETSLOT NODE has assigned."""
    votes: Mapping[NodeId, SavedVote] = field(default_factory=dict)
    """Primary to be replaced -> this node's vote, for elections whose outcome is unknown."""
    sync: SavedSync | None = None
    """None unless the cluster has used synchronous replication."""
    storage: str = ""
    """Where the node's data is stored, if a restart must know that (`SyncState.storage`)."""
    catalog_stamp: Stamp | None = None
    """The stamp of the last catalog of search indexes that the node has stored in this cluster, if any."""
    imports: tuple[SlotGrant, ...] = ()
    """Unfinished imports whose keys this node has received, as the target or as its replica."""
    custody: KeyCustody = field(default_factory=KeyCustody)
    """Which of the node's keys it must save before it drops them."""
    bus_login: LoginLevel = LoginLevel.NONE
    """How all members can log in on the bus, so that a node with a password admits no link that proves less."""
