"""Records of a failover in progress. The rules that update them are in other modules.

- `elections.py`: the replica's side of an election.
- `voting.py`: the voters' side.
- `manual_failover.py`: CLUSTER FAILOVER.
- `restarts.py`: a primary that restarts with less data than its replicas.
- `replica_migration.py`: a replica that moves to a primary without replicas.

These records live in memory only. What must survive a crash (epochs and unresolved votes) is in `saved_state.py`.
"""

from __future__ import annotations

from enum import Enum

from msgspec import Struct, field

from hashslot.gossip.ids import NodeId


class FailoverObstacle(Enum):
    """Why a replica has not failed over yet. The values are log texts, Redis's where it has one."""

    DATA_AGE = (
        "Disconnected from master for longer than allowed. Please check the 'cluster-replica-validity-factor' "
        "configuration option."
    )
    NO_DATA = "This replica has not yet received the data of its shard."
    WAITING_DELAY = "Waiting the delay before I can start a new failover."
    EXPIRED = "Failover attempt expired."
    WAITING_VOTES = "Waiting for votes, but majority still not reached."


class ReplicationLinkState(Struct, frozen=True):
    """The state of a replica's replication connection, as reported by the replication layer."""

    connected: bool
    """The replica is receiving its primary's stream."""
    last_io_ms: int | None
    """When the last byte arrived or the connection ended. None if it never connected, and so has no data to fail over
    with."""


NO_LINK = ReplicationLinkState(connected=False, last_io_ms=None)


class Election(Struct):
    """A replica's attempts to replace one primary."""

    primary: NodeId | None = None
    """The primary to replace. None if there is no election."""
    due_ms: int | None = None
    """When votes will be requested or, once `epoch` is set, when they were. None if no attempt is scheduled."""
    planned_ms: int = 0
    """When the attempt was scheduled."""
    rank: int = 0
    """The number of siblings known to have more data."""
    epoch: int = 0
    """The epoch in which votes were requested. 0 until then."""
    voters: set[NodeId] = field(default_factory=set)
    """The primaries that have voted for this replica in `epoch`."""
    attempts: int = 0
    """Attempts made in quick succession so far."""
    retry_ms: int = 0
    """When to repeat the request or give up the epoch."""
    expired: bool = False
    """Votes for `epoch` are too late to count."""
    is_manual: bool = False
    """This is a manual failover, so voters do not require the primary to have failed."""
    obstacle: FailoverObstacle | None = None
    """The last obstacle that was logged, at `obstacle_logged_ms`."""
    obstacle_logged_ms: int = 0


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
    paused: bool = False
    """On the primary: writes are paused."""
    outcome_deadline_ms: int = 0
    """On the primary: until when it waits for the replica to report the outcome. 0 before `deadline_ms` has passed."""


class RestartRecovery(Struct):
    """The state of recovery after a primary restarted with less data than its replicas. See `restarts.py`."""

    waiting_since_ms: int | None = None
    """On the primary: when it started waiting for a replica to take over. None if it is not waiting."""
    successor_seen: bool = False
    """On the primary: another node has claimed its slots during the wait."""
    finished: bool = False
    """The primary has stopped waiting, or the replica has stopped trying."""
    synced_with: NodeId | None = None
    """On a replica: the primary whose stream this process has received. None if it has not synced yet."""
    loaded_from_file: bool = False
    """On a replica: its data comes from a file that names this shard, and it has not synced since."""
    primary_behind_since_ms: int | None = None
    """On a replica: since when the primary has advertised a lower offset than its own. None if it does not."""
    failover_requested_ms: int | None = None
    """On a replica: when it started requesting a failover. None if it is not requesting one."""
    former_primary: NodeId | None = None
    """On the winner: the primary it replaced, as long as that one may still be serving. Otherwise None."""
    former_lease_end_ms: int = 0
    """On the winner: when the former primary's lease expires at the latest."""


class Vote(Struct, frozen=True):
    """This node's latest vote for a replica of one primary."""

    candidate: NodeId
    granted_ms: int
    """When the vote was granted. 0 for a vote that was restored from nodes.conf or inherited."""
    epoch: int = 0
    expires_ms: int = 0
    """After this time, the candidate cannot win with this vote."""
