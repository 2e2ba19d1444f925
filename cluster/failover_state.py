"""What a node remembers of a failover while it goes on: a small record for each question, changed by the rules beside it.

`elections.py` has the replica's side of an election, `voting.py` the primaries' side, `manual_failover.py` CLUSTER
FAILOVER, `restarts.py` the primary that comes back with less data than its replicas, `replica_migration.py` the replica
that moves to a primary without one. All of it is gone with the process; what must survive a crash (epochs, the last vote)
is in Core.
"""

from __future__ import annotations

from enum import Enum

from msgspec import Struct, field

from hashslot.gossip.ids import NodeId


class FailoverObstacle(Enum):
    """Why a replica has not taken over yet, in the words of Redis's log where that has any."""

    DATA_AGE = (
        "Disconnected from master for longer than allowed. Please check the 'cluster-replica-validity-factor' "
        "configuration option."
    )
    NO_DATA = "This replica has not yet received the data of its shard."
    WAITING_DELAY = "Waiting the delay before I can start a new failover."
    EXPIRED = "Failover attempt expired."
    WAITING_VOTES = "Waiting for votes, but majority still not reached."


class ReplicationLinkState(Struct, frozen=True):
    """A replica's connection to its primary's data, as the data's side sees it.

    connected: the replica follows the stream right now. heard_ms: unix ms of the stream's last byte, or of the end of the
    connection; None when there never was one: then this replica has no data to take over with.
    """

    connected: bool
    last_io_ms: int | None


NO_LINK = ReplicationLinkState(connected=False, last_io_ms=None)


class Election(Struct):
    """A replica's attempts to take over from one primary. Times are unix ms.

    due_ms: when it asks for votes, None while no attempt is planned. planned_ms: when the plan was made. epoch: the one
    in which it has asked, 0 before it has. voters: the primaries that have voted for it. tries: attempts in quick
    succession so far. retry_ms: when an attempt that has not succeeded is given up. agreed: the votes are for a manual
    failover, so that voters need not find the primary failed.
    """

    primary: NodeId | None = None
    due_ms: int | None = None
    planned_ms: int = 0
    rank: int = 0
    epoch: int = 0
    voters: set[NodeId] = field(default_factory=set)
    attempts: int = 0
    retry_ms: int = 0
    expired: bool = False
    is_manual: bool = False
    obstacle: FailoverObstacle | None = None
    obstacle_logged_ms: int = 0


class ManualFailover(Struct):
    """CLUSTER FAILOVER, on the replica and on the primary. end_ms: when it is given up, 0 while there is none.

    On the replica: primary_offset is where the paused primary's stream ends, once the primary has told; may_start is set
    when the replica has all of it, or must not wait. On the primary: replica is the one that asked; paused is set once no
    write is let in; word_by_ms, 0 before the end, is until when that replica may still say whether it has won.
    """

    deadline_ms: int = 0
    primary_offset: int | None = None
    can_start: bool = False
    replica: NodeId | None = None
    paused: bool = False
    outcome_deadline_ms: int = 0


class RestartRecovery(Struct):
    """A primary has restarted with less data than its replicas have. Times are unix ms.

    On the primary: since_ms is when it began to wait for a replica to take over; succeeded, another node has claimed its
    slots meanwhile; over, it has waited long enough. On a replica: synced_with is the primary whose stream it has
    followed itself; loaded, its data comes from a file that names this shard; less_since_ms is when the primary was first
    seen to have less than this replica; asks_since_ms, when the replica began to ask for the primary's place. On the
    replica that has won: former is the primary that it replaced, while that one may still serve, which is until serves_ms
    at most.
    """

    waiting_since_ms: int | None = None
    successor_seen: bool = False
    finished: bool = False
    synced_with: NodeId | None = None
    loaded_from_file: bool = False
    primary_behind_since_ms: int | None = None
    failover_requested_ms: int | None = None
    former_primary: NodeId | None = None
    former_lease_end_ms: int = 0


class Vote(Struct, frozen=True):
    """The replica of a primary for which this node has voted last, when (unix ms), and in which epoch.

    void_ms: from then on the replica can not win with it any more.
    """

    candidate: NodeId
    granted_ms: int
    epoch: int = 0
    expires_ms: int = 0
