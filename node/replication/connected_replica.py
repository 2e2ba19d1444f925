"""A replica as its primary sees it."""

from __future__ import annotations

from collections import deque
from enum import Enum
from typing import TYPE_CHECKING

from msgspec import Struct

from hashslot.node.persistence.options import RDB_VERSION_FIELD_EXPIRY, rdb_version_for_replica

if TYPE_CHECKING:
    from hashslot.node.engine.client import Client
    from hashslot.node.settings.compound_types import BufferLimit


class ReplicaPhase(Enum):
    """How far a replica is. The values are what INFO calls it."""

    WAITING = "wait_bgsave"
    SENDING = "send_bulk"
    ONLINE = "online"


class ReplicaCapabilities(Struct):
    """What a client has said with REPLCONF before it asks for the data."""

    port: int = 0
    ip: str = ""
    eof: bool = False
    psync2: bool = False
    version: str | None = None
    is_hashslot: bool = False
    """It is a node of our own kind."""
    setslot: bool = False
    """It notes CLUSTER SETSLOT when it comes in the stream."""
    rdb_channel: bool = False
    """It can take the payload by a connection of its own, as Redis can from 8.0 on, which tells no version."""
    rdb_only: bool = False
    without_keys: bool = False

    @property
    def rdb_version(self) -> int:
        """The newest RDB version that it reads and we write."""
        if self.is_hashslot or (
            self.version is None and self.rdb_channel
        ):  # Valkey's has no room for what Redis has added since.
            return RDB_VERSION_FIELD_EXPIRY
        return rdb_version_for_replica(self.version)


def supports_replicated_setslot(version: str) -> bool:
    """Whether replicas of this version take CLUSTER SETSLOT from the stream: Valkey from 8.0 on."""
    major = version.partition(".")[0]
    return major.isdigit() and int(major) >= 8


class ConnectedReplica:
    """One replica. Offsets are bytes of the stream, times unix ms, sizes bytes.

    wants: what PSYNC asked for, (replication id, offset of the first byte wanted); None for SYNC, which gets no reply
    line, sends no acknowledgements and so is never timed out. streaming: the stream goes straight to the client;
    until then it is kept in `held`. link: its transport.
    """

    __slots__ = (
        "acked_ms",
        "acked_offset",
        "buffered",
        "buffered_bytes",
        "capabilities",
        "client",
        "link",
        "over_soft_since_ms",
        "phase",
        "progress_ms",
        "psync_request",
        "streaming",
        "waits_for_ack",
    )

    def __init__(self, client: Client, announced: ReplicaCapabilities, wants: tuple[bytes, int] | None, now_ms: int) -> None:
        self.client = client
        self.link: object = None
        self.capabilities = announced
        self.psync_request = wants
        self.phase = ReplicaPhase.WAITING
        self.streaming = False
        self.waits_for_ack = False
        """The payload has no length: the stream may follow it only when the replica has seen its end."""
        self.acked_offset = 0
        self.acked_ms = now_ms
        self.progress_ms = now_ms
        """When the payload was last seen to flow."""
        self.buffered: deque[bytes] = deque()
        self.buffered_bytes = 0
        self.over_soft_since_ms = 0

    @property
    def address(self) -> tuple[str, int]:
        """Where others reach this replica: what it announced, or the address it comes from."""
        return self.capabilities.ip or self.client.ip, self.capabilities.port

    def lag_s(self, now_ms: int) -> int:
        """Seconds since its last acknowledgement."""
        return max(0, now_ms - self.acked_ms) // 1000

    def deliver(self, data: bytes) -> None:
        """The next bytes of the stream: sent, or kept until the payload is through."""
        if self.streaming:
            self.client.send(data)
        elif self.phase is not ReplicaPhase.WAITING:
            self.buffered.append(data)
            self.buffered_bytes += len(data)

    def send_buffered(self, size: int) -> bool:
        """The payload is through: send so much of what was kept meanwhile. Returns whether that was all: the rest follows as
        it comes."""
        parts = []
        while self.buffered and size > 0:
            parts.append(self.buffered.popleft())
            size -= len(parts[-1])
        if parts:
            data = b"".join(parts)
            self.buffered_bytes -= len(data)
            self.client.send(data)
        self.streaming = not self.buffered
        return self.streaming

    def is_over_limit(self, limit: BufferLimit, now_ms: int) -> bool:
        """Whether too much of the stream is kept for it (client-output-buffer-limit replica)."""
        if limit.soft and self.buffered_bytes > limit.soft:
            self.over_soft_since_ms = self.over_soft_since_ms or now_ms
            if now_ms - self.over_soft_since_ms > limit.soft_seconds * 1000:
                return True
        else:
            self.over_soft_since_ms = 0
        return bool(limit.hard) and self.buffered_bytes > limit.hard
