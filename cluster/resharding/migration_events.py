"""The events and effects of an atomic slot migration job. The state machines are in `migration.py`."""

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
    """The job cannot continue."""

    reason: str


class GrantRefused(Struct, frozen=True):
    """Source: `JobAction.GRANT` has changed nothing."""

    reason: str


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
    """This node's current view of who owns the job's slots."""

    owner: NodeId | None
    """The node that owns all of the slots. None if no single node does."""
    taken_bits: int = 0
    """The bitmask of the slots that the target's shard has received through this job."""
    is_ruled_out: bool = False
    """The slots have changed hands in another way, or their owner cannot be asked to, so no grant will come."""
    is_with_source: bool = False
    """`owner` is in the source's shard."""
    is_primary: bool = True
    """This node is a primary."""
    is_confirmed: bool = True
    """See `ClusterCore.is_confirmed`."""
    may_claim: bool = True
    """This node may take a new config epoch."""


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
    | GrantRefused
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
    """Source: pause writes to the slots."""
    GRANT = "grant"
    """Source: hand the slots over, or accept the claim of a target without handover numbers. Or report `GrantRefused`."""
    RESUME = "resume"
    """Source: resume writes, or redirect them to the new owner."""
    SYNC_REPLICAS = "confirm"
    """Target: report `ReplicasSynced` when the replicas have caught up."""
    TAKE_SLOTS = "take"
    """Target: claim the slots of a source without handover numbers."""
    REQUEST_CANCELLATION = "cancel"
    """Target: ask the owner of the slots to rule out the grant, until the job ends."""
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
