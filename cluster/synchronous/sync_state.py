"""A node's state in synchronous replication.

`sync_epochs.py` decides which primary may acknowledge writes, and `in_sync_set.py` which replicas it waits for.

A *sync epoch* is a version of a shard's in-sync set. It is one integer that orders by a counter, then by a tag of the node
that took it, so no two nodes take the same one. Its lowest bit says whether the shard is synchronous in that epoch.
"""

from collections import deque
from enum import Enum

from msgspec import Struct, field

from hashslot.cluster.transitions import checked_transition
from hashslot.gossip.ids import NodeId
from hashslot.gossip.sync_status import Position, ShardRecord, SyncStage, SyncStatus

NO_STORAGE = ""
"""A restart would not load all of this node's data."""
INCOMPLETE_STORAGE = "incomplete"
"""A full sync has replaced this node's data, and its AOF does not have the new data yet."""
PARTIAL_STORAGE = "partial"
"""This node's files have lost some or all of its data. Their replication offset says how much is left."""
UNKNOWN_STORAGE = "unknown"
"""nodes.conf is only a plan, so this node may be new or may have lost its files (`cluster/startup/inquiry.py`)."""
MAX_OFFSET = 2**63 - 1

_RECENT_TICKS = 300
_TAG_DIGITS = 8
_COUNTER_SHIFT = 4 * _TAG_DIGITS + 1
_STAGE_TRANSITIONS = {
    SyncStage.OFF: (SyncStage.PENDING, SyncStage.ACTIVE, SyncStage.FENCED),
    SyncStage.PENDING: (SyncStage.OFF, SyncStage.ACTIVE, SyncStage.FENCED),
    SyncStage.ACTIVE: (SyncStage.OFF, SyncStage.PENDING, SyncStage.FENCED),
    SyncStage.FENCED: (SyncStage.OFF, SyncStage.PENDING),
}


def next_sync_epoch(above: int, node: NodeId, *, is_synchronous: bool) -> int:
    """Return a new sync epoch (a version number for a shard's in-sync replica set) that is higher than `above`.

    It combines the next counter value, the start of the ID of `node`, and the flag `is_synchronous`.
    """
    return get_epoch_number(above) + 1 << _COUNTER_SHIFT | int(node[:_TAG_DIGITS], 16) << 1 | is_synchronous


def get_epoch_number(epoch: int) -> int:
    """Extract the counter from the packed sync `epoch`, without its node ID and mode bits, as logs and INFO show it."""
    return epoch >> _COUNTER_SHIFT


def was_taken_by(epoch: int, node: NodeId) -> bool:
    """Return whether `node` is the primary that created the sync `epoch`, whose number embeds part of its node ID."""
    return epoch % (1 << _COUNTER_SHIFT) >> 1 == int(node[:_TAG_DIGITS], 16)


class RoundPhase(Enum):
    """How far a primary is in taking a new sync epoch."""

    IDLE = "idle"
    ELECTION = "waiting for a majority to promise the epoch"
    CONFIRMATION = "waiting for a majority to save the epoch"


class Membership(Enum):
    """The place of a replica in its primary's in-sync set. The primary waits for it in all three."""

    JOINING = "joining"
    """It has not been told that it is a member, so it cannot be elected."""
    IN_SYNC = "in sync"
    LEAVING = "leaving"
    """It has stopped acknowledging, and can be elected until a majority has confirmed a later sync epoch."""


class CountedReplica(Struct):
    """A replica that its primary waits for."""

    link: int
    acked: int
    """The offset up to which it has the data. Invariant: at least the committed offset, unless it is JOINING."""
    membership: Membership = Membership.JOINING
    epoch: int = 0
    """The last sync epoch in which it was named as a member."""


class LagProbe(Struct):
    """A measurement of how long a replica outside the in-sync set takes to acknowledge a write."""

    offset: int
    """The end of the stream when this measurement began."""
    waited_ms: int = 0
    last_lag_ms: int = 0
    """The result of the previous measurement, or 0 if there was none."""
    is_steady: bool = False
    """The previous measurement was no shorter than the one before it, so the replica will come no closer."""


class Probation(Struct):
    """The time for which a replica that has stalled must keep up before it joins the in-sync set again."""

    length_ms: int
    until_ms: int


class Inheritance(Struct):
    """The state of a primary whose sync epoch inherits an earlier one (`inheritance.py`)."""

    committed: int
    """The offset up to which all holders of that epoch have the data."""
    data_end: int | None = None
    """The end of the data when this primary began to serve. None until then."""
    waited_ms: int = 0
    """For how long it has had something to commit."""


class SyncState(Struct):
    """A node's state in synchronous replication. The fields up to `storage` are in nodes.conf."""

    records: dict[str, ShardRecord] = field(default_factory=dict)
    """By shard, what this node has promised and accepted. Invariant: neither epoch of a record ever decreases."""
    held: int = 0
    """Invariant: this node has every write that its shard acknowledged in sync epochs up to this one. 0 claims nothing."""
    won: int = 0
    """The last sync epoch that this node won."""
    is_established: bool = False
    """This node owns slots or votes, and `records` has all that its predecessors answered. It answers for its shard."""
    heir: str = ""
    """The primary to which this replica passed its standing when it stepped down. Invariant: "" if `is_established`."""
    positions: dict[NodeId, Position] = field(default_factory=dict)
    """The last position that each other node has announced (`positions.py`). nodes.conf may have earlier ones."""
    storage: str = NO_STORAGE
    """Where the data is stored: one name, or two separated by a space. `held` survives a restart that loads from either."""
    is_in_use: bool = False
    """Some node of the cluster uses synchronous replication, or has done so. Until then, this node sends no sync status.

    It stays set while the mode is off. Otherwise a failover would leave no epoch from which to turn the mode on again, and a
    node that has missed its end would never learn of it.
    """
    is_loaded: bool = True
    """False from a restart until the data is loaded and `held` has been checked against `storage`."""
    stage: SyncStage = SyncStage.OFF
    is_forced: bool = False
    """An operator has made this node the primary, whatever its data."""
    confirmed: int = 0
    """The last sync epoch that a majority confirmed since this node became a primary. Invariant: at most `won`."""
    preceding: int = 0
    """If this primary has won an election: the sync epoch before `won`, as far as the majority that elected it knew."""
    phase: RoundPhase = RoundPhase.IDLE
    asked: int = 0
    """The sync epoch of the open round. Invariant: 0 exactly if `phase` is IDLE."""
    answers: dict[NodeId, SyncStatus] = field(default_factory=dict)
    """The statuses that agree with the current phase."""
    retry_ms: int = 0
    """No round starts before this time."""
    counted: dict[NodeId, CountedReplica] = field(default_factory=dict)
    """On a primary. Invariant: it includes every replica that could be elected in the sync epoch `confirmed` or later."""
    acks: dict[int, int] = field(default_factory=dict)
    """On a primary: the offset acknowledged on each open link."""
    lag_probes: dict[int, LagProbe] = field(default_factory=dict)
    """On a primary: by link, the lag of each replica that is behind and is not waited for."""
    committed: int = 0
    """The offset that the whole in-sync set has, as far as this node knows. A primary without one does not update it."""
    stored_offset: int = MAX_OFFSET
    """The offset up to which this node's own files are as durable as its settings require."""
    durable_offset: int = 0
    """The offset that this node announces in its position, or 0 for none. It lies between two transactions."""
    sampled_end: int = 0
    """An earlier end of the stream, which becomes `durable_offset` once it is stored."""
    reminder: Position | None = None
    """The highest of this node's own positions that others have sent it, until it is compared with the data."""
    recent_offsets: deque[int] = field(default_factory=lambda: deque(maxlen=_RECENT_TICKS))
    """On a primary: the end of the data at each of the last ticks, the oldest first."""
    disk_lag_ms: int = 0
    """On a primary: how long its own disk has recently taken to store a write, if that is a tick or more."""
    probations: dict[int, Probation] = field(default_factory=dict)
    """On a primary: the replicas that have stalled, by link."""
    earlier_committed: int = 0
    """The part of this node's data that it knew to be committed in an earlier role or on an earlier link."""
    inheritance: Inheritance | None = None
    """Set while a majority may still let the holders of an earlier epoch pass the fence."""
    has_stream: bool = False
    """On a replica: its data is a prefix of the stream on its latest link."""
    link: int = 0
    """On a replica: a random name for that link, which ties its acknowledgements and its membership to the data. Or 0."""
    served_epoch: int = 0
    """The last sync epoch in which this node, as a replica, saw its primary serve. No earlier primary has a lease."""
    must_announce: bool = False
    """The status has changed in this step, so the other nodes must be sent it."""
    warned_of_foreign_voters: bool = False
    waited_ms: int = 0
    """For how long this primary has been fenced or has had a round open."""

    def enter_stage(self, stage: SyncStage) -> None:
        """Move synchronous replication to `stage` and, if that is a change, schedule an announcement to other nodes."""
        self.must_announce |= stage is not self.stage
        self.stage = checked_transition(_STAGE_TRANSITIONS, self.stage, stage)

    def get_record(self, shard: str) -> ShardRecord:
        """Return the sync epochs that this node has accepted and promised for `shard`, or an empty record if none."""
        return self.records.get(shard) or ShardRecord(shard)

    def close_round(self) -> None:
        """End this primary's request for a new sync epoch, if one is in progress, and discard the votes."""
        self.must_announce |= self.phase is not RoundPhase.IDLE
        self.phase = RoundPhase.IDLE
        self.asked = 0
        self.answers.clear()
