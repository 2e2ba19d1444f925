"""The state that a primary keeps for each replica."""

from collections import deque
from enum import Enum

from msgspec import Struct

from hashslot.node.native.shared_fields import ConnectedReplicaFields
from hashslot.node.persistence.options import RDB_VERSION_FIELD_EXPIRY, rdb_version_for_replica
from hashslot.node.settings.compound_types import BufferLimit
from hashslot.node.state.client import Client


class ReplicaPhase(Enum):
    """A replica's sync progress. The values are the state names in INFO."""

    WAITING = "wait_bgsave"
    SENDING = "send_bulk"
    ONLINE = "online"


class ReplicaCapabilities(Struct):
    """The properties that a client has announced with REPLCONF before PSYNC."""

    port: int = 0
    ip: str = ""
    eof: bool = False
    psync2: bool = False
    version: str | None = None
    is_hashslot: bool = False
    """The replica is a hashslot node."""
    commit_notices: bool = False
    """The replica reads the lines of `commit_notices.py`."""
    setslot: bool = False
    """The replica accepts CLUSTER SETSLOT in the replication stream."""
    rdb_channel: bool = False
    """The replica can take the payload over a second connection. This identifies Redis 8.0 and later, which send no
    version.
    """
    rdb_only: bool = False
    without_keys: bool = False
    node_id: str | None = None
    """The replica's ID in the cluster, if it has sent one."""
    shard_id: str | None = None
    """The shard that the replica expects this node in."""
    open_slots: int = 0
    """The slots, as bits, that the replica had open when it connected, until it has been sent their state."""

    @property
    def rdb_version(self) -> int:
        """The RDB version to write for this replica: the newest that it can load, judging by what it sent with REPLCONF."""
        if self.is_hashslot or (
            self.version is None and self.rdb_channel
        ):  # Valkey's version cannot hold what Redis has added since.
            return RDB_VERSION_FIELD_EXPIRY
        return rdb_version_for_replica(self.version)


def supports_replicated_setslot(version: str) -> bool:
    """Return whether replicas that announce `version` accept CLUSTER SETSLOT in the stream (Valkey 8.0 and later)."""
    major = version.partition(".")[0]
    return major.isdigit() and int(major) >= 8


class ConnectedReplica(ConnectedReplicaFields):
    """One replica of this node. Offsets and sizes are in bytes, and times in monotonic milliseconds.

    `psync_request` is (replication ID, first offset wanted), or None for SYNC, which gets no status line, sends no
    acknowledgements and so never times out. While `streaming` is set, the stream goes straight to the client; before
    that it is kept in `buffered`. `link` is the connection's transport.
    """

    __slots__ = (
        "buffered",
        "buffered_bytes",
        "client",
        "is_behind",
        "is_fsyncing",
        "over_soft_since_ms",
        "progress_ms",
        "psync_request",
        "shared_offset",
    )

    def __init__(
        self, client: Client, capabilities: ReplicaCapabilities, psync_request: tuple[bytes, int] | None, now_ms: int
    ) -> None:
        """Create the primary's record of the replica on `client`, which starts out waiting for its sync.

        `psync_request` is the (replication ID, offset) of its PSYNC, or None for SYNC. `now_ms` is monotonic time.
        """
        self.client = client
        self.link: object = None
        self.capabilities = capabilities
        self.psync_request = psync_request
        self.is_behind = False
        """Its PSYNC has shown that it has nothing that this node's stream lacks."""
        self.shared_offset = 0
        """The offset up to which its PSYNC has shown that both streams are equal."""
        self.phase = ReplicaPhase.WAITING
        self.streaming = False
        self.waits_for_ack = False
        """The payload was sent without a length, so the stream may follow only after the replica has acknowledged it."""
        self.sync_link = 0
        """The name under which it acknowledges in a synchronous shard, or 0."""
        self.acked_offset = 0
        self.acked_ms = now_ms
        self.notified_offset = 0
        """The committed offset of the last notice that it was sent (`commit_notices.py`)."""
        self.prompt_notices_until_ms = 0
        self.is_fsyncing = False
        """Its last ACK said that a requested fsync is unfinished. Up to date only during a wait (`replica_waits.py`)."""
        self.progress_ms = now_ms
        """When the transfer of the payload last made progress."""
        self.buffered: deque[bytes] = deque()
        self.buffered_bytes = 0
        self.over_soft_since_ms = 0

    @property
    def address(self) -> tuple[str, int]:
        """The replica's announced IP address, or else that of its connection, and its announced port."""
        return self.capabilities.ip or self.client.ip, self.capabilities.port

    def lag_s(self, now_ms: int) -> int:
        """Return the seconds since the replica's last acknowledgement."""
        return max(0, now_ms - self.acked_ms) // 1000

    def deliver(self, data: bytes) -> None:
        """Send `data`, the next bytes of the replication stream, to the replica, or buffer it during a full sync.

        It is dropped if the replica's sync has not started yet, or if the client wants only the RDB.
        """
        if self.streaming:
            self.client.send(data)
        elif self.phase is not ReplicaPhase.WAITING and not self.capabilities.rdb_only:
            self.buffered.append(data)
            self.buffered_bytes += len(data)

    def send_buffered(self, size: int) -> bool:
        """Send about `size` bytes of the replication stream that was buffered during the full sync.

        Return True if the buffer is now empty; `deliver` then sends directly.
        """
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
        """Return whether the stream buffered for this replica is over the hard `limit`, or over the soft one for too long.

        `limit` is `client-output-buffer-limit replica`. This also starts or resets the soft limit's timer.
        """
        if limit.soft and self.buffered_bytes > limit.soft:
            self.over_soft_since_ms = self.over_soft_since_ms or now_ms
            if now_ms - self.over_soft_since_ms > limit.soft_seconds * 1000:
                return True
        else:
            self.over_soft_since_ms = 0
        return bool(limit.hard) and self.buffered_bytes > limit.hard
