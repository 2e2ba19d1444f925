"""The states of failovers, restarts and roles, with their legal transitions. The rules are in other modules.

- `elections.py`: the replica's side of an election.
- `voting.py`: the voters' side.
- `manual_failover.py`: CLUSTER FAILOVER.
- `copies.py`: which of two nodes has the better data.
- `restarts.py`: a restarted primary's decision which copy its shard keeps.
- `challenges.py`: a replica whose primary has lost data, and makes no such decision.
- `succession.py`: a winner's wait for a predecessor that may still serve.
- `isolated_primary.py`: a primary that is running, but reaches no majority.
- `roles.py`: changes of role, and what they mean for the data.
- `replica_migration.py`: a replica that moves to a primary without replicas.

These records live in memory only. What must survive a crash (epochs and unresolved votes) is in `saved_state.py`.
"""

from enum import Enum

from msgspec import Struct, field

from hashslot.cluster.transitions import checked_transition
from hashslot.gossip.ids import NodeId, ShardId


class FailoverObstacle(Enum):
    """Why a replica has not failed over yet. The values are templates of log texts, Redis's where it has one."""

    DATA_AGE = (
        "Disconnected from master for longer than allowed. Please check the 'cluster-replica-validity-factor' "
        "configuration option."
    )
    NO_DATA = "This replica has not yet received the data of its shard."
    NOT_SYNCED = (
        "This node has not synced with its primary {primary} since it started, so it may lack acknowledged writes. "
        "Restart that primary, or run CLUSTER FAILOVER FORCE on this node to give up those writes."
    )
    NOT_IN_SYNC_SET = (
        "This replica is not in the in-sync set of its primary {primary}, so it may lack acknowledged writes. "
        "Restart that primary, or run CLUSTER FAILOVER TAKEOVER on this node to give up those writes."
    )
    JOINING_SYNC_SET = "Waiting for the primary to add this replica to its in-sync set."
    WAITING_DELAY = "Waiting the delay before I can start a new failover."
    EXPIRED = "Failover attempt expired."
    WAITING_VOTES = "Waiting for votes, but majority still not reached."


class ReplicationLinkState(Struct, frozen=True):
    """The state of a replica's replication connection, as reported by the replication layer."""

    connected: bool
    """The replica is receiving its primary's stream."""
    last_io_ms: int | None
    """When the last byte of the stream arrived. None if it never connected, and so has no data to fail over with."""
    full_sync_ms: int | None = None
    """When the latest completed full sync from this primary began, or None if there has been none."""


NO_LINK = ReplicationLinkState(connected=False, last_io_ms=None)


class PrimaryHealth(Struct):
    """What a replica knew of its primary after the previous event. See `primary_link.py`."""

    down_since_ms: int = 0
    """Since when it has been flagged PFAIL or FAIL, or 0."""
    is_failed: bool = False
    has_restarted: bool = False
    isolated_since_ms: int = 0
    """Since when it has been unable to serve while this replica reaches a majority, or 0. See `isolated_primary.py`."""


class DataOrigin(Enum):
    """Where a node's data comes from, which decides whether it may be elected."""

    FILE = "file"
    """It was loaded at startup, or there is none. Any number of writes may have been acknowledged since."""
    FOREIGN = "foreign"
    """It belongs to another shard."""
    LIVE = "live"
    """Since this process started, it has received its shard's stream or served the shard's slots."""


_ORIGIN_TRANSITIONS = {
    DataOrigin.FILE: (DataOrigin.FOREIGN, DataOrigin.LIVE),
    DataOrigin.FOREIGN: (DataOrigin.LIVE,),
    DataOrigin.LIVE: (DataOrigin.FOREIGN,),
}


class DataHistory(Struct):
    """How a node's data relates to its shard's, across its changes of role."""

    origin: DataOrigin = DataOrigin.FILE
    """Invariant: never FILE again once it has been anything else, and never FOREIGN on a primary."""
    shard: ShardId | None = None
    """The shard that this replica last synced with, possibly before a restart. None if unknown, as before Redis 7.2."""
    synced_with: NodeId | None = None
    """The primary whose stream this replica has received since it was assigned to it. Invariant: None unless LIVE."""
    shared_end: int | None = None
    """The offset up to which this replica's data is known to match its primary's stream. None if all of it does."""
    current_until_ms: int | None = None
    """When its data was last known to be up to date. None if the contact on its link shows that (`data_age.py`)."""
    needed_offset: int | None = None
    """While its data is too old for an election: the offset from which it is recent again. None until that is known."""
    is_partial: bool = False
    """This node's files had lost data when it started, and it has neither synced nor led its shard since."""
    is_fit: bool = False
    """See `CopyStatus.is_fit`. Updated on each tick."""
    own_number: int = 0
    """The number of the history that this primary writes (`copies.py`). 0 until it serves slots in this role."""
    continued_copy: tuple[int, int] = (0, 0)
    """The history number and the offset of this primary's data just before `own_number` began."""
    has_all_acknowledged: bool = False
    """This process had synced when it was last elected from an in-sync set, and no operator has forced it since."""

    def set_origin(self, origin: DataOrigin) -> None:
        """Record where this node's data now comes from, after checking that the change to `origin` is allowed."""
        self.origin = checked_transition(_ORIGIN_TRANSITIONS, self.origin, origin)
        if origin is not DataOrigin.LIVE:
            self.synced_with = None


class ElectionStage(Enum):
    """How far a replica's attempt to be elected has come. Winning or giving up discards the `Election`."""

    IDLE = "idle"
    SCHEDULED = "scheduled"
    REQUESTED = "votes requested"
    EXPIRED = "expired"
    """Votes for this attempt are too late to count."""


_ELECTION_TRANSITIONS = {
    ElectionStage.IDLE: (ElectionStage.SCHEDULED,),
    ElectionStage.SCHEDULED: (ElectionStage.REQUESTED,),
    ElectionStage.REQUESTED: (ElectionStage.EXPIRED, ElectionStage.IDLE),
    ElectionStage.EXPIRED: (ElectionStage.IDLE,),
}


class Election(Struct):
    """A replica's attempts to replace one primary."""

    primary: NodeId | None = None
    """The primary to replace. None if there is no election."""
    stage: ElectionStage = ElectionStage.IDLE
    due_ms: int = 0
    """When votes will be requested or, from REQUESTED on, when they were."""
    planned_ms: int = 0
    """When the attempt was scheduled."""
    rank: int = 0
    """The number of siblings known to have more data."""
    epoch: int = 0
    """The epoch in which votes were requested. Invariant: 0 exactly in the stages IDLE and SCHEDULED."""
    voters: set[NodeId] = field(default_factory=set)
    """The primaries that have voted for this replica in `epoch`."""
    voter_timeout_ms: int = 0
    """The shortest node timeout among them, or 0 if none is known."""
    is_contested: bool = False
    """Another replica has requested votes in `epoch` too."""
    attempts: int = 0
    """Attempts made in quick succession so far."""
    retry_ms: int = 0
    """When to repeat the request or give up the epoch."""
    is_manual: bool = False
    """This is a manual failover, so voters do not require the primary to have failed."""
    overrides_lease: bool = False
    """The primary needs to be replaced although it is running, so voters do not wait for its lease to end."""
    is_named: bool = False
    """The restarted primary has named this replica as its successor. The election ends when that lapses."""
    obstacle: FailoverObstacle | None = None
    """The last obstacle that was logged, at `obstacle_logged_ms`."""
    obstacle_logged_ms: int = 0

    def enter_stage(self, stage: ElectionStage, epoch: int = 0) -> None:
        """Move this replica's election to `stage`, and clear the votes received so far.

        `epoch` is the epoch in which votes were requested, or 0 for a stage before the request.
        """
        assert bool(epoch) == (stage in (ElectionStage.REQUESTED, ElectionStage.EXPIRED)), "votes belong to an epoch"
        self.stage = checked_transition(_ELECTION_TRANSITIONS, self.stage, stage)
        self.epoch = epoch
        self.voters.clear()
        self.voter_timeout_ms = 0
        self.is_contested = False


class ManualFailover(Struct):
    """The state of CLUSTER FAILOVER, on the replica and on the primary."""

    deadline_ms: int = 0
    """When the failover times out. 0 if none is in progress."""
    primary_offset: int | None = None
    """On the replica: the paused primary's final offset. None until the primary has sent it."""
    can_start: bool = False
    """On the replica: it has caught up with `primary_offset`, or FORCE was given."""
    replica: NodeId | None = None
    """On the primary: the replica that requested the failover."""
    agreed_ms: int = 0
    """On the primary: when it accepted the request, and saved that."""
    has_stopped_writes: bool = False
    """On the primary: it has emitted `PauseWrites`."""
    is_draining: bool = False
    """On the primary: writes are paused, but the replica is not notified until the earlier ones are confirmed."""
    paused: bool = False
    """On the primary: writes are paused, and the replica has been sent the final offset."""
    outcome_deadline_ms: int = 0
    """On the primary: until when it waits for the replica to report the outcome. 0 before `deadline_ms` has passed."""


class RestartRecovery(Struct):
    """A restarted primary's decision whether to keep its copy. See `restarts.py`. A change of role ends it."""

    is_pending: bool = False
    """It has yet to decide."""
    lacks_data: bool = False
    """Its files have lost data, or never held it. Invariant: false unless `is_pending`."""
    since_ms: int = 0
    """When its clock last started."""
    checked_ms: int = 0
    """When it last read that clock. A running node does so on every tick."""
    retry_tick: int | None = None
    """The tick at which it last dropped its links to the absent nodes, to reconnect before a decision."""
    successor: NodeId | None = None
    """The node that it asks to take over."""
    turn_since_ms: int = 0
    """Since when that node has had the chance to."""
    passed_over: set[NodeId] = field(default_factory=set)
    """The nodes that have not won in their turn."""
    named_until_ms: int = 0
    """Until when a node that it has named may still win."""
    successor_seen: bool = False
    """Another node has claimed its slots during the wait."""
    round_started_ms: int = 0
    """When the second round of pings after the restart began (`rejoining.py`), or 0."""
    replica_offsets: dict[NodeId, int] = field(default_factory=dict)
    """The offsets that its replicas had advertised by then."""


class ChallengeStage(Enum):
    """Whether a replica is trying to replace a primary that is running, but has lost data. See `challenges.py`."""

    WATCHING = "watching"
    SUSPECTING = "suspecting"
    """The primary has advertised a lower offset than the replica's, perhaps in an old message."""
    CHALLENGING = "challenging"
    ABANDONED = "abandoned"
    """The replica did not win in time, and accepts the primary's data."""


_CHALLENGE_TRANSITIONS = {
    ChallengeStage.WATCHING: (ChallengeStage.SUSPECTING, ChallengeStage.CHALLENGING),
    ChallengeStage.SUSPECTING: (ChallengeStage.WATCHING, ChallengeStage.CHALLENGING),
    ChallengeStage.CHALLENGING: (ChallengeStage.WATCHING, ChallengeStage.ABANDONED),
    ChallengeStage.ABANDONED: (ChallengeStage.WATCHING, ChallengeStage.CHALLENGING),
}


class Challenge(Struct):
    """A replica's attempt to replace a primary that has lost data. A change of role or of primary ends it."""

    stage: ChallengeStage = ChallengeStage.WATCHING
    since_ms: int = 0
    """When the stage began."""

    @property
    def is_open(self) -> bool:
        """Whether the replica is requesting a failover."""
        return self.stage is ChallengeStage.CHALLENGING

    def enter_stage(self, stage: ChallengeStage, now_ms: int = 0) -> None:
        """Move this replica's attempt to replace its restarted primary to `stage`, starting at `now_ms`."""
        self.stage = checked_transition(_CHALLENGE_TRANSITIONS, self.stage, stage)
        self.since_ms = now_ms


class Succession(Struct):
    """A new primary's wait for a predecessor that may still be serving."""

    former_primary: NodeId | None = None
    """The primary that it replaced, or None if it need not wait."""
    lease_end_ms: int = 0
    """When the former primary's lease expires at the latest."""
    predecessor: NodeId | None = None
    """The primary that it replaced, until that has stepped down or has been outbid (`ownership/claims.py`)."""
    may_inherit_wait: bool = False
    """The predecessor may itself have been waiting for the lease of an earlier primary."""
    promoted_ms: int = 0
    """When this node was promoted. 0 if it has restarted since."""


class Vote(Struct, frozen=True):
    """This node's latest vote for a replica of one primary."""

    candidate: NodeId
    granted_ms: int
    """When the vote was granted. 0 for a vote that was restored from nodes.conf or inherited."""
    epoch: int = 0
    expires_ms: int = 0
    """After this time, the candidate cannot win with this vote."""
    is_handover: bool = False
    """The vote is in this node's own manual failover, whose outcome it awaits. It blocks no lease at first."""
    is_extended: bool = False
    """The vote binds for longer than usual, because the candidate may have a majority beyond a partition."""
    is_lost: bool = False
    """The candidate has restarted, and has reported that it no longer stands."""
