"""One class a bus message type: what is said, without how it is written (that is `codec.py`).

The format is Redis's cluster bus, version 1 (`cluster_legacy.h` in Redis and Valkey).
"""

from __future__ import annotations

from enum import IntEnum, IntFlag
from functools import lru_cache
from typing import NamedTuple

from msgspec import Struct

from hashslot.gossip.ids import NO_CLIENT_ADDRESS, ClientAddress, NodeId, ShardId

SLOT_COUNT = 16_384
SLOT_BITMAP_BYTES = SLOT_COUNT // 8
NO_SLOTS = bytes(SLOT_BITMAP_BYTES)


class MessageType(IntEnum):
    """The `type` field of the header."""

    PING = 0
    PONG = 1
    MEET = 2
    FAIL = 3
    PUBLISH = 4
    FAILOVER_AUTH_REQUEST = 5
    FAILOVER_AUTH_ACK = 6
    UPDATE = 7
    MFSTART = 8
    MODULE = 9
    PUBLISHSHARD = 10


class NodeFlag(IntFlag):
    """A node's role and state, as headers and gossip entries tell them."""

    NONE = 0
    PRIMARY = 1
    REPLICA = 2
    PFAIL = 4
    FAIL = 8
    MYSELF = 16
    HANDSHAKE = 32
    NOADDR = 64
    MEET = 128
    MIGRATE_TO = 256
    NOFAILOVER = 512
    EXTENSIONS = 1024
    LIGHT_HEADER = 2048


@lru_cache(maxsize=1024)
def node_flags(value: int) -> NodeFlag:
    """These flags by name. In a large cluster that is asked a thousand times a second, mostly of the same few."""
    return NodeFlag(value)


class MessageFlag(IntFlag):
    """The first of the header's three message-flag bytes. WAITS is our own, others ignore it: `cluster/restarts.py`."""

    NONE = 0
    PAUSED = 1
    FORCE_VOTE = 2
    EXTENSIONS = 4
    RECOVERING = 128


@lru_cache(maxsize=256)
def message_flags(value: int) -> MessageFlag:
    """These flags by name."""
    return MessageFlag(value)


class ExtensionType(IntEnum):
    """Ping extensions. Redis and Valkey agree on 0 to 3; the others are Valkey's, and 4 is an internal secret to Redis 8."""

    HOSTNAME = 0
    HUMAN_NODENAME = 1
    FORGOTTEN_NODE = 2
    SHARD_ID = 3
    CLIENT_IPV4 = 4
    CLIENT_IPV6 = 5
    CLIENT_PORT = 6
    CLIENT_TLS_PORT = 7


class BusHeader(Struct, frozen=True):
    """The part of every full message that describes its sender.

    offset: replication offset in bytes. slots: 2048-byte bitmap, slot n is bit n % 8 of byte n // 8; a replica sends its
    primary's slots and config_epoch. ip: announced address, "" for "take it from the socket". cluster_ok: the cluster
    state as the sender sees it.
    """

    sender: NodeId
    port: int
    bus_port: int
    flags: NodeFlag
    current_epoch: int = 0
    config_epoch: int = 0
    offset: int = 0
    slots: bytes = NO_SLOTS
    primary: NodeId | None = None
    ip: str = ""
    secondary_port: int = 0
    cluster_ok: bool = True
    message_flags: MessageFlag = MessageFlag.NONE


class GossipEntry(NamedTuple):
    """The part of a ping that describes a third node. Times are seconds since 1970, 0 for never.

    A tuple, for there are thousands of them a second.
    """

    node: NodeId
    ping_sent_s: int
    pong_received_s: int
    ip: str
    port: int
    bus_port: int
    flags: NodeFlag
    secondary_port: int = 0


class Extensions(Struct, frozen=True):
    """Ping extensions by name; `unknown` keeps (type, data) of those that we do not speak.

    forgotten: (node, seconds for which it must stay forgotten).
    for_clients: what clients are to be given instead of the header's address and ports, for nodes whose clients come
    through another network than their peers.
    """

    hostname: str | None = None
    human_nodename: str | None = None
    shard_id: ShardId | None = None
    forgotten: tuple[tuple[NodeId, int], ...] = ()
    unknown: tuple[tuple[int, bytes], ...] = ()
    client_address: ClientAddress = NO_CLIENT_ADDRESS


NO_EXTENSIONS = Extensions()


class Ping(Struct, frozen=True):
    """PING, PONG or MEET, told apart by `type`: they differ in what the receiver does, not in what they say."""

    type: MessageType
    header: BusHeader
    gossip: tuple[GossipEntry, ...] = ()
    extensions: Extensions = NO_EXTENSIONS


class Fail(Struct, frozen=True):
    """The sender has counted a majority of primaries that cannot reach `node`."""

    header: BusHeader
    node: NodeId


class Publish(Struct, frozen=True):
    """A pub/sub message for the subscribers of every node, or with `sharded` for those of the slot's shard."""

    header: BusHeader
    channel: bytes
    message: bytes
    sharded: bool = False


class LightPublish(Struct, frozen=True):
    """PUBLISH or PUBLISHSHARD with Valkey's 16-byte header: sent only to peers whose flags have LIGHT_HEADER."""

    channel: bytes
    message: bytes
    sharded: bool = False


class FailoverAuthRequest(Struct, frozen=True):
    """A replica asks the primaries for their vote in `header.current_epoch`."""

    header: BusHeader


class FailoverAuthAck(Struct, frozen=True):
    """A primary's vote in `header.current_epoch`."""

    header: BusHeader


class Update(Struct, frozen=True):
    """The receiver's claim on slots is outdated: `node` owns `slots` with the greater `config_epoch`."""

    header: BusHeader
    config_epoch: int
    node: NodeId
    slots: bytes


class MfStart(Struct, frozen=True):
    """A replica asks its primary to pause writes for a manual failover."""

    header: BusHeader


class ModuleMessage(Struct, frozen=True):
    """A module's message. hashslot has no modules; it is decoded so that the link survives it."""

    header: BusHeader
    module_id: int
    kind: int
    payload: bytes


Message = Ping | Fail | Publish | LightPublish | FailoverAuthRequest | FailoverAuthAck | Update | MfStart | ModuleMessage
