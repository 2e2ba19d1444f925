"""The events and effects of a node's cluster state machine: those of the bus, plus the effects on data and replication.

Effects are returned as an ordered list. `Persist` comes before every message that depends on the state it saves.
"""

from msgspec import Struct

from hashslot.gossip.events import (
    CloseLink,
    Connect,
    GossipEffect,
    GossipEvent,
    Level,
    LinkAccepted,
    LinkClosed,
    LinkId,
    LinkOpened,
    Log,
    MessageReceived,
    Persist,
    SendMessage,
    Tick,
)
from hashslot.gossip.ids import Address, NodeId
from hashslot.gossip.messages import ChannelMessage

Event = GossipEvent


class RoleChanged(Struct, frozen=True):
    """This node starts replicating another node, or stops replicating.

    Also emitted when the primary's address changes, and on the first tick of a node that starts as a replica.
    """

    primary: NodeId | None
    """The node to replicate. None if this node has become a primary; it keeps its data."""
    address: Address | None = None
    """The primary's address. If its IP is "", wait: another `RoleChanged` follows when the IP is known."""


class SlotsLost(Struct, frozen=True):
    """Another node owns these slots: delete their keys and drop their shard-channel subscribers."""

    slots: tuple[int, ...]


class SlotsClosed(Struct, frozen=True):
    """These slots have changed hands, and are no longer open on this primary: send its replicas SETSLOT STABLE."""

    slots: tuple[int, ...]


class DataDropped(Struct, frozen=True):
    """A replica has left its shard by CLUSTER RESET or CLUSTER REPLICATE NO ONE: delete all keys and functions."""


class StateChanged(Struct, frozen=True):
    """`cluster_state` changed to ok or fail."""

    ok: bool


class DeliverPublish(Struct, frozen=True):
    """Deliver a pub/sub message from another node to local subscribers. `sharded` is true for SPUBLISH."""

    channel: bytes
    message: bytes
    sharded: bool = False


class SendLightMessages(Struct, frozen=True):
    """Send pub/sub `messages` with light headers on each of `links`, and count them. `sharded` is true for SPUBLISH."""

    links: list[LinkId]
    messages: list[ChannelMessage]
    sharded: bool


class PauseWrites(Struct, frozen=True):
    """Pause writes until `until_ms` for a manual failover, then call `ClusterMachine.on_writes_paused` with the offset."""

    until_ms: int


class ResumeWrites(Struct, frozen=True):
    """Resume writes: the manual failover has ended, successfully or not."""


class RequestReplicaAcks(Struct, frozen=True):
    """Send REPLCONF GETACK to all replicas, then call `ClusterMachine.on_getack_sent`.

    Report each answer with `ClusterMachine.on_replica_ack`.
    """


class DropSilentLink(Struct, frozen=True):
    """Close this replica's connection to its primary and reconnect, unless data has arrived on it since `since_ms`."""

    since_ms: int


class InquiryEnded(Struct, frozen=True):
    """This node has learned its role and slots (`startup/inquiry.py`). Its keys can now be checked against them."""


Effect = (
    GossipEffect
    | RoleChanged
    | SlotsLost
    | SlotsClosed
    | DataDropped
    | StateChanged
    | DeliverPublish
    | SendLightMessages
    | PauseWrites
    | ResumeWrites
    | RequestReplicaAcks
    | DropSilentLink
    | InquiryEnded
)


class ClusterError(Exception):
    """A CLUSTER command was refused. The message is Redis's error reply, including the error prefix."""


__all__ = [
    "RequestReplicaAcks",
    "CloseLink",
    "ClusterError",
    "Connect",
    "DataDropped",
    "DeliverPublish",
    "DropSilentLink",
    "Effect",
    "Event",
    "GossipEffect",
    "GossipEvent",
    "InquiryEnded",
    "Level",
    "LinkAccepted",
    "LinkClosed",
    "LinkId",
    "LinkOpened",
    "Log",
    "PauseWrites",
    "Persist",
    "MessageReceived",
    "ResumeWrites",
    "RoleChanged",
    "SendLightMessages",
    "SendMessage",
    "SlotsClosed",
    "SlotsLost",
    "StateChanged",
    "Tick",
]
