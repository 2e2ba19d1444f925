"""Events and effects of a job of an atomic slot migration: the words of `migration.py`."""

from __future__ import annotations

from enum import StrEnum

from msgspec import Struct

from hashslot.gossip.events import Level
from hashslot.gossip.ids import NodeId

REPLICA_SYNC_TIMEOUT_MS = 500
"""How long the target waits for its replicas to have everything, before it goes on without them."""


class Stage(StrEnum):
    """Where a job stands, by the names that CLUSTER GETSLOTMIGRATIONS tells."""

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
    """The words that source and target say to each other: `CLUSTER SYNCSLOTS <word>`."""

    ACK = "ACK"
    SNAPSHOT_EOF = "SNAPSHOT-EOF"
    REQUEST_PAUSE = "REQUEST-PAUSE"
    PAUSED = "PAUSED"
    REQUEST_FAILOVER = "REQUEST-FAILOVER"
    FAILOVER_GRANTED = "FAILOVER-GRANTED"


# Events ---------------------------------------------------------------------------------------------------------------


class StageReached(Struct, frozen=True):
    """Source: the connection to the target has come so far: a stage up to READING_ESTABLISH."""

    stage: Stage


class ImportAccepted(Struct, frozen=True):
    """Source: the target has agreed."""


class JobFailure(Struct, frozen=True):
    """The job can not go on. lost: the connection is gone, and with it whatever the other side was about to say."""

    reason: str
    connection_lost: bool = False


class PeerMessage(Struct, frozen=True):
    """The other side says a word."""

    message: SyncSlotsMessage


class SnapshotSent(Struct, frozen=True):
    """Source: all keys have left."""


class BacklogDrained(Struct, frozen=True):
    """Source: hardly anything waits to be sent, so that a pause now would be short."""


class ReplicasSynced(Struct, frozen=True):
    """Target: its replicas have everything that had come when PAUSED came (or it has waited for them long enough)."""


class KeysRemoved(Struct, frozen=True):
    """Target: all keys that came are removed."""


class CancelRequested(Struct, frozen=True):
    """An administrator cancels the job."""


class OwnershipStatus(Struct, frozen=True):
    """The owner of the slots, in this node's eyes, and how the other nodes are.

    owner: the node that owns all of the slots; None when no single node does. mine: that is this node. is_primary: this
    node is a primary. other_failed: the majority calls the other side failed. other, majority: the other side, and a
    majority of the primaries, have answered what was sent since the first Do.POLL, of those behind the last effect that
    makes answers old. failing_over: an administrator has ordered that a replica replaces this node. epoch: the one in which
    the owner claims them. may_outbid: this node may claim slots in a greater one. polled: there was such a Do.POLL.
    unheard: a node that this one believes to have the slots has neither answered that nor failed.
    """

    owner: NodeId | None
    owned_by_myself: bool = False
    is_primary: bool = True
    peer_failed: bool = False
    peer_answered: bool = False
    majority_answered: bool = False
    failing_over: bool = False
    epoch: int = 0
    can_bump_epoch: bool = True
    polled: bool = True
    holder_silent: bool = False


class TakeoverStatus(Struct, frozen=True):
    """Source: the target's answer to `Ask`: whether it has taken over; None when that is still open."""

    taken_over: bool | None


class JobTick(Struct, frozen=True):
    """Time has passed."""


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
    """The actions that the job asks for, to be done in the order given."""

    SNAPSHOT = "snapshot"
    """Source: begin to send the keys; from here on changes go behind them."""
    WATCH_BACKLOG = "watch backlog"
    """Source: say Drained as soon as that is so."""
    PAUSE = "pause"
    """Let no write to the slots in."""
    GRANT = "grant"
    """Source: from now on believe the target when it claims the slots. On disk before anything behind this is done."""
    POLL = "poll"
    """Ask everybody: Owners tells who has answered."""
    RESUME = "resume"
    """Let writes in again, or send them to the new owner. Source: no claim is granted any more."""
    QUERY_TARGET = "ask"
    """Source: ask the target, on a new connection, whether it has taken over."""
    RECLAIM = "reclaim"
    """Source: take an epoch that beats any claim of the target. Makes answers old."""
    SYNC_REPLICAS = "confirm"
    """Target: say Confirmed when the replicas have everything, or after CONFIRM_MS."""
    RESERVE_EPOCH = "reserve"
    """Target: choose the epoch of the claim, and see that others know of greater ones. Makes answers old."""
    TAKE_SLOTS = "take"
    """Target: show the keys and own the slots, on disk, then tell everybody. Makes answers old."""
    REMOVE_KEYS = "clean"
    """Target: remove what came, then say Cleaned."""
    DISCONNECT = "unlink"
    """End the connection."""
    END = "end"
    """The job is over: its `stage` and `message` tell how."""


class SendToPeer(Struct, frozen=True):
    """Tell the other side, behind everything that was sent before."""

    message: SyncSlotsMessage


class JobLog(Struct, frozen=True):
    """A line for the log."""

    level: Level
    text: str


Effect = JobAction | SendToPeer | JobLog
