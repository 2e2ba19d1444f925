"""The events and effects of an atomic slot migration job. The state machines are in `migration.py`."""

from __future__ import annotations

from enum import StrEnum

from msgspec import Struct

from hashslot.gossip.events import Level
from hashslot.gossip.ids import NodeId

SNAPSHOT_REPLICATION_TIMEOUT_MS = 10_000
"""How long the target waits for its replicas to store the snapshot before the migration fails."""
REPLICA_SYNC_TIMEOUT_MS = 1500
"""The same for the changes since the snapshot. Writes are paused meanwhile."""


class Stage(StrEnum):
    """The stage of a job. The values are the state names that CLUSTER GETSLOTMIGRATIONS reports."""

    CONNECTING = "connecting"
    SENDING_AUTH = "sending-auth-command"
    READING_AUTH = "reading-auth-response"
    SENDING_ESTABLISH = "sending-establish-command"
    READING_ESTABLISH = "reading-establish-response"
    WAITING_TO_SNAPSHOT = "waiting-to-snapshot"
    SNAPSHOTTING = "snapshotting"
    REPLICATING = "replicating"
    WAITING_TO_PAUSE = "waiting-to-pause"
    FAILOVER_PAUSED = "failover-paused"

    WAITING_FOR_ACK = "waiting-for-ack"
    RECEIVING_SNAPSHOT = "receiving-snapshot"
    WAITING_FOR_PAUSED = "waiting-for-paused"
    FAILOVER_REQUESTED = "failover-requested"
    CLEANING_UP = "cleaning-up"
    ON_PRIMARY = "occurring-on-primary"

    FAILOVER_GRANTED = "failover-granted"
    SUCCESS = "success"
    CANCELLED = "cancelled"
    FAILED = "failed"


class SyncSlotsMessage(StrEnum):
    """The messages that source and target exchange as `CLUSTER SYNCSLOTS <message>`."""

    ACK = "ACK"
    SNAPSHOT_EOF = "SNAPSHOT-EOF"
    REQUEST_PAUSE = "REQUEST-PAUSE"
    PAUSED = "PAUSED"
    REQUEST_FAILOVER = "REQUEST-FAILOVER"
    FAILOVER_GRANTED = "FAILOVER-GRANTED"


# Events ---------------------------------------------------------------------------------------------------------------


class StageReached(Struct, frozen=True):
    """Source: connection setup has reached `stage`, which is READING_ESTABLISH at most."""

    stage: Stage


class ImportAccepted(Struct, frozen=True):
    """Source: the target has accepted the migration."""


class JobFailure(Struct, frozen=True):
    """The job cannot continue. If `connection_lost` is true, any messages in flight from the peer are lost too."""

    reason: str
    connection_lost: bool = False


class PeerMessage(Struct, frozen=True):
    """A SYNCSLOTS message has arrived from the peer."""

    message: SyncSlotsMessage


class SnapshotSent(Struct, frozen=True):
    """Source: all keys have been sent."""


class BacklogDrained(Struct, frozen=True):
    """Source: so little data is waiting to be sent that a pause would be short."""


class ReplicasSynced(Struct, frozen=True):
    """Target: its AOF and every replica that could replace it have everything that it had at `SYNC_REPLICAS`."""


class KeysRemoved(Struct, frozen=True):
    """Target: all imported keys have been deleted."""


class CancelRequested(Struct, frozen=True):
    """An administrator has cancelled the job."""


class OwnershipStatus(Struct, frozen=True):
    """This node's current view of who owns the job's slots, and of which nodes have answered its poll.

    "The poll" is the first `JobAction.POLL` after the last action that invalidates earlier answers.
    """

    owner: NodeId | None
    """The node that owns all of the slots. None if no single node does."""
    owned_by_myself: bool = False
    """`owner` is this node."""
    is_primary: bool = True
    """This node is a primary."""
    peer_failed: bool = False
    """The job's peer is marked FAIL or is unknown."""
    peer_answered: bool = False
    """The peer has answered a ping sent since the poll."""
    majority_answered: bool = False
    """A majority has answered pings sent since the poll."""
    failing_over: bool = False
    """A manual failover of this node is in progress."""
    epoch: int = 0
    """The config epoch of `owner`. 0 if there is none."""
    can_bump_epoch: bool = True
    """This node may take a new config epoch."""
    polled: bool = True
    """The poll has been sent."""
    holder_silent: bool = False
    """A node that may own the slots has neither answered the poll nor failed: `owner`, or without one any primary."""
    owned_by_my_primary: bool = False
    """`owner` is the primary of this replica."""
    is_released: bool = False
    """The peer has joined this node's shard, or its own shard's primary has itself advertised slots without these."""
    is_split: bool = False
    """`owner` is None, but some of the slots are claimed. So they have moved on since this job's handover."""
    owned_by_failed_sibling: bool = False
    """`owner` is a failed node of this node's shard, such as the target that this node has replaced."""


class TakeoverStatus(Struct, frozen=True):
    """The peer's answer to `JobAction.QUERY_TARGET` or `QUERY_SOURCE`. `taken_over` is None if it is still undecided."""

    taken_over: bool | None


class JobTick(Struct, frozen=True):
    """Time has passed: check the timeouts."""


Event = (
    StageReached
    | ImportAccepted
    | JobFailure
    | PeerMessage
    | SnapshotSent
    | BacklogDrained
    | ReplicasSynced
    | KeysRemoved
    | CancelRequested
    | OwnershipStatus
    | TakeoverStatus
    | JobTick
)


# Effects --------------------------------------------------------------------------------------------------------------


class JobAction(StrEnum):
    """An action that the job asks its caller to perform. Actions must be performed in the order given."""

    SNAPSHOT = "snapshot"
    """Source: start sending the keys, followed by all later changes."""
    WATCH_BACKLOG = "watch backlog"
    """Source: report `BacklogDrained` as soon as the send backlog is small."""
    PAUSE = "pause"
    """Pause writes to the slots."""
    GRANT = "grant"
    """Source: accept the target's claim to the slots from here on. This must be on disk before any later
    effect is applied.
    """
    POLL = "poll"
    """Ping all primaries. `OwnershipStatus` reports their answers."""
    RESUME = "resume"
    """Resume writes, or redirect them to the new owner. On the source, this also revokes the grant."""
    QUERY_TARGET = "ask"
    """Source: ask the target, on a new connection, whether it has taken over."""
    QUERY_SOURCE = "ask source"
    """Target: ask the source, on a new connection, whether it has kept the slots for good."""
    RECLAIM = "reclaim"
    """Source: take an epoch above any that the target can claim. Invalidates earlier poll answers."""
    SYNC_REPLICAS = "confirm"
    """Target: report `ReplicasSynced` when the replicas have caught up."""
    RESERVE_EPOCH = "reserve"
    """Target: choose the epoch for the claim and advertise a higher current epoch. Invalidates earlier poll answers."""
    TAKE_SLOTS = "take"
    """Target: make the keys visible, take the slots, save that and announce it. Invalidates earlier poll answers."""
    REMOVE_KEYS = "clean"
    """Target: delete the imported keys, then report `KeysRemoved`."""
    DISCONNECT = "unlink"
    """Close the connection to the peer."""
    END = "end"
    """The job has ended. Its `stage` and `message` give the outcome."""


class SendToPeer(Struct, frozen=True):
    """Send a SYNCSLOTS message to the peer, after all data that is already queued."""

    message: SyncSlotsMessage


class JobLog(Struct, frozen=True):
    """Write a line to the server log."""

    level: Level
    text: str


Effect = JobAction | SendToPeer | JobLog
