"""The replica's handshake and payload transfer as a state machine: bytes in, events out. No sockets, clocks or data.

    session = SyncSession(...)
    transport.write(session.first_request())
    for event in session.feed(chunk): ...

The steps are those of Redis's `syncWithMaster`: PING, AUTH, REPLCONF and PSYNC; then the payload, as `$<length>` or
`$EOF:<mark>` (https://redis.io/docs/management/replication/); then the command stream.
"""

import re
from enum import Enum
from itertools import pairwise

from msgspec import Struct

from hashslot.cluster.failover.copies import Gap
from hashslot.node.binary.errors import RdbError
from hashslot.node.persistence.rdb import BulkKeyLoader, RdbReader
from hashslot.node.persistence.records import RdbRecord
from hashslot.node.protocol import resp
from hashslot.node.replication.compatibility import (
    CHUNKS_CAPABILITY,
    HASHSLOT_CAPABILITY,
    NODE_CAPABILITY_PREFIX,
    NOTICES_CAPABILITY,
    OPEN_SLOTS_CAPABILITY_PREFIX,
    SHARD_CAPABILITY_PREFIX,
)
from hashslot.node.replication.history import parse_gap
from hashslot.node.replication.payload_framing import MARK_SIZE, PayloadFraming
from hashslot.node.text.numbers import is_replication_offset

_LINE_MAX = 64 * 1024
_KEYSPACE_LINE = re.compile(r"# Keyspace|db([0-9]{1,10}):")
"""A line within the reply to INFO keyspace. The line with its length counts as the reply."""


class SyncStep(Enum):
    """The input that the session expects next from the primary."""

    PING = "ping"
    AUTH = "auth"
    REPLCONF = "replconf"
    PSYNC = "psync"
    HEADER = "header"
    PAYLOAD = "payload"
    STREAM = "stream"
    FAILED = "failed"


class HandshakeInfo(Struct, frozen=True):
    """The information that a replica sends in the handshake.

    `replid` and `offset` are its replication ID and the first byte that it lacks, or "?" and -1 if it has no history.
    """

    port: int
    ip: str = ""
    user: str = ""
    password: str = ""
    version: str = ""
    replid: str = "?"
    offset: int = -1
    failover: bool = False
    """Send `PSYNC ... FAILOVER`, which promotes the other side, until now a replica of this node."""
    relaxed: bool = False
    """Accept a payload with an RDB version newer than the known ones (`rdb-version-check`)."""
    primary_id: str = ""
    """If set, PSYNC is sent only to the cluster node with this ID. Another shard's primary may have taken its address."""
    node_id: str | None = None
    """This node's ID in the cluster, by which a hashslot primary recognizes it under any address."""
    shard_id: str | None = None
    """The shard that the primary is expected in. A hashslot node refuses PSYNC if it has left that shard."""
    open_slots: int = 0
    """The migrating and importing slots, as bits. A hashslot primary closes those that are no longer open."""
    database_count: int = 0
    """If set, PSYNC is not sent while INFO keyspace shows keys beyond this many databases."""
    has_data: bool = False
    """If true, PSYNC also waits while that INFO is refused: a full sync that cannot be loaded would cost the data."""


class SendToPrimary(Struct, frozen=True):
    """Bytes to send to the primary."""

    data: bytes


class FullResync(Struct, frozen=True):
    """The primary starts a full sync. Its payload is the dataset at `offset` of the history `replid`."""

    replid: str
    offset: int
    is_behind: bool = False
    """A hashslot primary has all writes of this replica, and only its backlog does not reach back far enough."""
    shared_offset: int = 0
    """The offset up to which a hashslot primary's stream equals this replica's."""
    gap: Gap | None = None
    """Where a hashslot primary may lack writes that its shard has acknowledged."""


class PartialResync(Struct, frozen=True):
    """The primary continues from its backlog. `replid` is its current replication ID, or "" if it sent none."""

    replid: str


class PayloadRecords(Struct, frozen=True):
    """Parsed records of the payload. `read` counts the bytes so far, and `size` is the total, or 0 if unknown."""

    records: list[RdbRecord]
    read: int
    size: int


class PayloadBytes(Struct, frozen=True):
    """Unparsed bytes of the payload. `read` counts the bytes so far, and `size` is the total, or 0 if unknown."""

    data: bytes
    read: int
    size: int


class PayloadComplete(Struct, frozen=True):
    """The payload is complete. If it was parsed while it arrived, its checksum has been verified."""


class StreamData(Struct, frozen=True):
    """Bytes of the command stream."""

    data: bytes


class SyncFailed(Struct, frozen=True):
    """The session has failed: close the connection and retry later."""

    reason: str
    refused: bool = False
    """The primary explicitly rejected PSYNC."""


SyncEvent = (
    SendToPrimary | FullResync | PartialResync | PayloadRecords | PayloadBytes | PayloadComplete | StreamData | SyncFailed
)


class SyncSession:
    """The protocol state of one connection to a primary.

    With `raw_payload`, the payload is not parsed but emitted as `PayloadBytes`.
    """

    def __init__(self, info: HandshakeInfo, *, raw_payload: bool = False) -> None:
        """Create the replica's protocol state for one connection to its primary, starting with the handshake.

        `info` is what the replica announces. With `raw_payload`, a full sync's RDB is emitted as bytes instead of
        parsed records.
        """
        self.step = SyncStep.PING
        self.raw_payload = raw_payload
        self._info = info
        self._buffer = b""
        self._awaited_replies: list[str] = []
        self._framing: PayloadFraming | None = None
        self._reader = RdbReader(relaxed=info.relaxed)

    def first_request(self) -> bytes:
        """Return the request to send as soon as the connection is up (PING)."""
        return resp.encode_request([b"PING"])

    def set_bulk_loader(self, loader: BulkKeyLoader | None) -> None:
        """Have `loader` store keys straight from the bytes of a full sync's RDB. Those keys are then not emitted as events.

        None turns this off.
        """
        self._reader.bulk_loader = loader

    def feed(self, data: bytes) -> list[SyncEvent]:
        """Consume bytes from the primary and return the resulting events. There are no events after `SyncFailed`."""
        events: list[SyncEvent] = []
        if self.step is SyncStep.STREAM:
            return [StreamData(data)]
        self._buffer += data
        while self._buffer and self._consume_buffer(events):
            pass
        return events

    def _consume_buffer(self, events: list[SyncEvent]) -> bool:
        """Process the primary's buffered bytes as a reply line, RDB data or commands, and append the results to `events`.

        Return False if the session has failed or a line is still incomplete.
        """
        if self.step is SyncStep.FAILED:
            return False
        if self.step is SyncStep.STREAM:
            events.append(StreamData(self._buffer))
            self._buffer = b""
        elif self.step is SyncStep.PAYLOAD:
            chunk, self._buffer = self._buffer, b""
            self._consume_payload(chunk, events)
        else:
            return self._consume_line(events)
        return True

    def _fail(self, reason: str, events: list[SyncEvent]) -> None:
        """Mark the session as failed, so that it processes no more input, and append `SyncFailed(reason)` to `events`."""
        self.step = SyncStep.FAILED
        events.append(SyncFailed(reason))

    # Reply lines ------------------------------------------------------------------------------------------------------

    def _consume_line(self, events: list[SyncEvent]) -> bool:
        """Process the primary's next buffered handshake reply or RDB header line, and append the results to `events`.

        Return True if a line was consumed, or False if no complete line is buffered. Empty lines are keepalives, and
        are skipped.
        """
        line, found, rest = self._buffer.partition(b"\n")
        if not found:
            if len(line) > _LINE_MAX:
                self._fail("a reply line is too long", events)
            return False
        self._buffer = rest
        text = line.removesuffix(b"\r").decode("utf-8", "replace")
        if text:
            self._dispatch_line(text, events)
        return True

    def _dispatch_line(self, text: str, events: list[SyncEvent]) -> None:
        """Advance the handshake with `text`, the primary's reply to PING, AUTH, REPLCONF or PSYNC, or the RDB's header.

        Any resulting event is appended to `events`: the next request to send, the start of a sync, or a failure.
        """
        if self.step is SyncStep.PING:
            self._on_ping_reply(text, events)
        elif self.step in (SyncStep.AUTH, SyncStep.REPLCONF):
            self._on_setup_reply(text, events)
        elif self.step is SyncStep.PSYNC:
            self._on_psync_reply(text, events)
        else:
            self._on_payload_header(text, events)

    def _on_ping_reply(self, text: str, events: list[SyncEvent]) -> None:
        """Handle the primary's reply `text` to PING: add the AUTH and REPLCONF requests to `events`, or fail on an error.

        An authentication error is accepted, because it also shows that the primary is alive.
        """
        if not text.startswith(("+", "-NOAUTH", "-NOPERM", "-ERR operation not permitted")):
            self._fail(f"Error reply to PING from master: '{text}'", events)
            return
        requests: list[list[bytes]] = []
        info = self._info
        if info.password:
            user = [info.user.encode()] if info.user else []
            requests.append([b"AUTH", *user, info.password.encode("utf-8", "surrogateescape")])
            self._awaited_replies.append("AUTH")
        if info.database_count:
            requests.append([b"INFO", b"keyspace"])
            self._awaited_replies.append("INFO")
        requests.append([b"REPLCONF", b"listening-port", b"%d" % info.port])
        if info.ip:
            requests.append([b"REPLCONF", b"ip-address", info.ip.encode()])
        capabilities = [b"eof", b"psync2", b"setslot", HASHSLOT_CAPABILITY, CHUNKS_CAPABILITY]
        if info.node_id:
            capabilities += NODE_CAPABILITY_PREFIX + info.node_id.encode(), NOTICES_CAPABILITY
        if info.shard_id:
            capabilities.append(SHARD_CAPABILITY_PREFIX + info.shard_id.encode())
        if info.open_slots:
            capabilities.append(b"%b%x" % (OPEN_SLOTS_CAPABILITY_PREFIX, info.open_slots))
        requests.append([b"REPLCONF", *(arg for capability in capabilities for arg in (b"capa", capability))])
        requests.append([b"REPLCONF", b"version", info.version.encode()])
        self._awaited_replies += ["REPLCONF"] * (len(requests) - len(self._awaited_replies))
        if info.primary_id:
            requests.append([b"CLUSTER", b"MYID"])
            self._awaited_replies.append("MYID")
        self.step = SyncStep.REPLCONF
        events.append(SendToPrimary(b"".join(map(resp.encode_request, requests))))

    def _on_setup_reply(self, text: str, events: list[SyncEvent]) -> None:
        """Handle the primary's reply `text` to AUTH, INFO, REPLCONF or CLUSTER MYID. After the last, add PSYNC to `events`.

        An authentication error, a database that is or may be missing, or an unexpected node ID adds `SyncFailed` instead.
        Other errors are ignored, as those of REPLCONF are in Redis.
        """
        if self._info.database_count and (line := _KEYSPACE_LINE.match(text)):
            if int(line[1] or 0) >= self._info.database_count:
                self._fail(f"waiting until it has no keys in database {line[1]}, which this node lacks", events)
            return
        if self._awaited_replies[0] == "MYID" and text.startswith("$"):
            return  # The ID is on the next line.
        awaited = self._awaited_replies.pop(0)
        if awaited == "AUTH" and text.startswith("-"):
            self._fail(f"Unable to AUTH to MASTER: {text}", events)
            return
        if text.startswith("-NOAUTH"):
            self._fail(f"the primary requires a password (masterauth): {text}", events)
            return
        if awaited == "INFO" and text.startswith("-") and self._info.has_data:
            self._fail(f"cannot see whether it still uses a database that this node lacks. Allow INFO: {text}", events)
            return
        if awaited == "MYID" and text != self._info.primary_id:
            self._fail(f"expected the primary {self._info.primary_id} here, but CLUSTER MYID returned: {text}", events)
            return
        if not self._awaited_replies:
            self.step = SyncStep.PSYNC
            info = self._info
            failover = [b"FAILOVER"] if info.failover else []
            events.append(
                SendToPrimary(resp.encode_request([b"PSYNC", info.replid.encode(), b"%d" % info.offset, *failover]))
            )

    def _on_psync_reply(self, text: str, events: list[SyncEvent]) -> None:
        """Handle the primary's reply `text` to PSYNC, appending the outcome to `events`.

        +FULLRESYNC gives `FullResync`, and an RDB is expected next. +CONTINUE gives `PartialResync`, and commands are
        expected next. Any other reply gives `SyncFailed`.
        """
        tokens = text.split() or [""]
        if tokens[0] == "+FULLRESYNC" and len(tokens) >= 3 and len(tokens[1]) == 40 and is_replication_offset(tokens[2]):
            self.step = SyncStep.HEADER
            shared = next((value for name, value in pairwise(tokens[3:]) if name == "SHARED"), "")
            shared_offset = int(shared) if is_replication_offset(shared) else 0
            events.append(
                FullResync(tokens[1], int(tokens[2]), "BEHIND" in tokens[3:], shared_offset, parse_gap(tokens[3:]))
            )
        elif tokens[0] == "+CONTINUE" and self._info.replid != "?":
            self.step = SyncStep.STREAM
            events.append(PartialResync(tokens[1] if len(tokens) > 1 and len(tokens[1]) == 40 else ""))
        else:
            self.step = SyncStep.FAILED
            events.append(SyncFailed(f"the primary refused PSYNC: {text}", refused=True))

    # Payload ------------------------------------------------------------------------------------------------------

    def _on_payload_header(self, text: str, events: list[SyncEvent]) -> None:
        """Parse `text`, the `$<length>` or `$EOF:<mark>` line before a full sync's RDB, and expect the RDB next.

        Any other line fails the session, which is reported in `events`.
        """
        try:
            self._framing = PayloadFraming(text)
            self.step = SyncStep.PAYLOAD
        except ValueError:
            self._fail(f"the primary sent no payload: {text}", events)

    def _consume_payload(self, chunk: bytes, events: list[SyncEvent]) -> None:
        """Process a `chunk` of the full sync's RDB: append its parsed records, or in raw mode its bytes, to `events`.

        Also appends `PayloadComplete` at the end of the RDB, or `SyncFailed` if it is invalid.
        """
        framing, reader = self._framing, self._reader
        assert framing is not None
        size = max(framing.length, 0)
        if self.raw_payload or not framing.mark:
            chunk = framing.feed(chunk)
            self._buffer = framing.rest
        else:  # The parser finds the end by itself, so no bytes need to be searched or copied.
            framing.read += len(chunk)
        if self.raw_payload:
            events.append(PayloadBytes(chunk, framing.read, size))
            if framing.is_complete:
                self._complete_payload(events)
            return
        try:
            records = reader.feed(chunk)
            if framing.is_complete:
                reader.close()
        except RdbError as error:
            self._fail(f"the payload cannot be loaded: {error}", events)
            return
        if records or reader.bulk_loader is not None:
            events.append(PayloadRecords(records, framing.read, size))
        if framing.mark:
            if reader.finished and len(reader.leftover) >= MARK_SIZE:
                self._check_end_by_mark(framing.mark, events)
        elif reader.leftover:
            self._fail("the payload is longer than its RDB", events)
        elif framing.is_complete:
            self._complete_payload(events)

    def _check_end_by_mark(self, mark: bytes, events: list[SyncEvent]) -> None:
        """Append `PayloadComplete` to `events` if a diskless sync's RDB is followed by its `mark`, else `SyncFailed`."""
        trailer = self._reader.leftover
        if trailer[:MARK_SIZE] != mark:
            self._fail("the payload does not end with its mark", events)
            return
        self._buffer = trailer[MARK_SIZE:]
        self._complete_payload(events)

    def _complete_payload(self, events: list[SyncEvent]) -> None:
        """Append `PayloadComplete` to `events` at the end of the RDB, and treat further input as replicated commands."""
        self._framing, self._reader = None, RdbReader(relaxed=self._info.relaxed)
        self.step = SyncStep.STREAM
        events.append(PayloadComplete())
