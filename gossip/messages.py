"""The cluster bus message types, as data structures. `codec.py` has their wire format.

The protocol is Redis's cluster bus, version 1 (`cluster_legacy.h` in Redis and Valkey).
"""

from enum import IntEnum, IntFlag
from functools import lru_cache
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from hashslot.gossip.copy_status import CopyStatus
from hashslot.gossip.handover_status import NO_HANDOVERS, HandoverStatus
from hashslot.gossip.ids import NO_CLIENT_ADDRESS, ClientAddress, NodeId, ShardId
from hashslot.gossip.inquiry_status import InquiryStatus
from hashslot.gossip.sync_status import SyncStatus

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
    """A node's role and state, as sent in headers and gossip entries."""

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
    """Convert `value` to `NodeFlag`.

    Cached, because a large cluster converts the same few values a thousand times per second.
    """
    return NodeFlag(value)


class MessageFlag(IntFlag):
    """The first of the header's three message-flag bytes.

    The last five are specific to hashslot, and other servers ignore them. HASHSLOT marks a sender that understands the sync
    status and RECOVERING, and NUMBERED one that has handover numbers.
    In `cluster/failover/`, `restarts.py` explains RECOVERING, `hidden_majority.py` NO_LEASE, and
    `isolated_primary.py` NO_MAJORITY.

    All eight bits are taken, so one has two meanings: FORCE_VOTE in a vote request, and NOT_STANDING in a replica's ping
    (`voting.record_lost_election`). Other servers ignore it in a ping.
    """

    NONE = 0
    PAUSED = 1
    FORCE_VOTE = 2
    NOT_STANDING = 2  # mypyc cannot compile an alias by name.
    EXTENSIONS = 4
    NUMBERED = 8
    NO_MAJORITY = 16
    NO_LEASE = 32
    HASHSLOT = 64
    RECOVERING = 128


@lru_cache(maxsize=256)
def message_flags(value: int) -> MessageFlag:
    """Convert `value` to `MessageFlag`, through a cache."""
    return MessageFlag(value)


class ExtensionType(IntEnum):
    """The ping extension types.

    Redis and Valkey agree on 0 to 3. 4 to 7 are Valkey's; Redis 8 uses 4 for its internal secret. The rest are ours.
    """

    HOSTNAME = 0
    HUMAN_NODENAME = 1
    FORGOTTEN_NODE = 2
    SHARD_ID = 3
    CLIENT_IPV4 = 4
    CLIENT_IPV6 = 5
    CLIENT_PORT = 6
    CLIENT_TLS_PORT = 7
    SYNC_STATUS = 0x4853
    HANDOVER_STATUS = 0x4854
    INQUIRY_STATUS = 0x4855
    COPY_STATUS = 0x4856


class BusHeader(Struct, frozen=True):
    """The header of every message except light ones. It describes the sender."""

    sender: NodeId
    port: int
    bus_port: int
    flags: NodeFlag
    current_epoch: int = 0
    config_epoch: int = 0
    """A replica sends its primary's."""
    offset: int = 0
    """The replication offset in bytes."""
    slots: bytes = NO_SLOTS
    """A 2048-byte bitmap in which slot n is bit n % 8 of byte n // 8. A replica sends its primary's."""
    primary: NodeId | None = None
    """The node that the sender replicates. None for a primary."""
    ip: str = ""
    """The announced address. "" means that the receiver should use the connection's source address."""
    secondary_port: int = 0
    cluster_ok: bool = True
    """The cluster state as the sender sees it."""
    message_flags: MessageFlag = MessageFlag.NONE
    timeout_ms: int = 0
    """The sender's node timeout. This and the following fields use bytes that Redis reserves, and are 0 from other nodes."""
    honoured_lease_ms: int = 0
    """The longest lease that the sender waits out before it votes (`cluster/failover/lease_lengths.py`)."""
    voter_list_number: int = 0
    """The number of the sender's list of voters (`cluster/voters/`)."""
    durable_offset: int = 0
    """An offset that the sender's files have (`cluster/synchronous/positions.py`), or 0 if it announces none."""


class GossipEntry(NamedTuple):
    """What a ping reports about a third node. Times are seconds since 1970, or 0 for never.

    This is a tuple because thousands are created per second.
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
    """The extensions of a ping."""

    hostname: str | None = None
    human_nodename: str | None = None
    shard_id: ShardId | None = None
    forgotten: tuple[tuple[NodeId, int], ...] = ()
    """(node, seconds for which it stays banned) for each node on the sender's blacklist."""
    unknown: tuple[tuple[int, bytes], ...] = ()
    """(type, data) for each extension that hashslot does not understand."""
    client_address: ClientAddress = NO_CLIENT_ADDRESS
    """What clients are given instead of the header's address and ports, if they use a different network."""
    sync: SyncStatus | None = None
    handovers: HandoverStatus = NO_HANDOVERS
    inquiry: InquiryStatus | None = None
    copy: CopyStatus | None = None


NO_EXTENSIONS = Extensions()


class Ping(Struct, frozen=True):
    """A PING, PONG or MEET, according to `type`. They have the same content and differ only in how the receiver reacts."""

    type: MessageType
    header: BusHeader
    gossip: tuple[GossipEntry, ...] = ()
    extensions: Extensions = NO_EXTENSIONS


def is_repeated_header(header: BusHeader, known: BusHeader) -> bool:
    """Return whether `header` equals `known`. Any two nonzero replication offsets count as equal."""
    if bool(header.offset) != bool(known.offset) or bool(header.durable_offset) != bool(known.durable_offset):
        return False
    return replace(header, offset=known.offset, durable_offset=known.durable_offset) == known


def is_repeated_ping(ping: Ping, known: Ping) -> bool:
    """Return whether `ping` equals `known`, ignoring their replication offsets unless one of them is 0."""
    has_same_body = ping.type is known.type and ping.gossip == known.gossip and ping.extensions == known.extensions
    return has_same_body and is_repeated_header(ping.header, known.header)


class Fail(Struct, frozen=True):
    """Announces that a majority of the voters cannot reach `node`."""

    header: BusHeader
    node: NodeId


class Publish(Struct, frozen=True):
    """A pub/sub message for the subscribers on every node or, if `sharded`, on the nodes of one shard."""

    header: BusHeader
    channel: bytes
    message: bytes
    sharded: bool = False


PUBLISH_TYPES = (MessageType.PUBLISH, MessageType.PUBLISHSHARD)
"""The type of a pub/sub message, indexed by whether it is sharded."""
ChannelMessage = tuple[bytes, bytes]
"""A channel, and a message that was published on it."""


class LightPublish(Struct, frozen=True):
    """A PUBLISH or PUBLISHSHARD with Valkey's 16-byte header. Sent only to peers with the LIGHT_HEADER flag."""

    channel: bytes
    message: bytes
    sharded: bool = False


class FailoverAuthRequest(Struct, frozen=True):
    """A replica's request for votes in `header.current_epoch`."""

    header: BusHeader


class FailoverAuthAck(Struct, frozen=True):
    """A primary's vote in `header.current_epoch`."""

    header: BusHeader


class Update(Struct, frozen=True):
    """Corrects the receiver's stale slot claim: `node` owns `slots` in the higher `config_epoch`."""

    header: BusHeader
    config_epoch: int
    node: NodeId
    slots: bytes


class MfStart(Struct, frozen=True):
    """A replica asks its primary to pause writes for a manual failover."""

    header: BusHeader


class ModuleMessage(Struct, frozen=True):
    """A message from a Redis module. hashslot has no modules, and decodes it only so that the link stays open."""

    header: BusHeader
    module_id: int
    kind: int
    payload: bytes


Message = Ping | Fail | Publish | LightPublish | FailoverAuthRequest | FailoverAuthAck | Update | MfStart | ModuleMessage
