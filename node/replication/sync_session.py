"""The replica's half of the handshake and of the payload: bytes in, events out. No socket, no clock, no data.

    session = Session(...)
    transport.write(session.begin())
    for event in session.feed(chunk): ...

The steps are those of Redis's `syncWithMaster`: PING, AUTH, REPLCONF (what we are), PSYNC, then the payload in one of
its two forms, `$<length>` or `$EOF:<mark>` (https://redis.io/docs/management/replication/), and the stream behind it.
"""

from __future__ import annotations

from enum import Enum

from msgspec import Struct

from hashslot.node.engine import resp
from hashslot.node.persistence.errors import RdbError
from hashslot.node.persistence.rdb import BulkKeyLoader, RdbReader
from hashslot.node.persistence.records import RdbRecord
from hashslot.node.replication.compatibility import HASHSLOT_CAPABILITY

_LINE_MAX = 64 * 1024
_MARK_SIZE = 40


class SyncStep(Enum):
    """What is awaited."""

    PING = "ping"
    AUTH = "auth"
    REPLCONF = "replconf"
    PSYNC = "psync"
    HEADER = "header"
    PAYLOAD = "payload"
    STREAM = "stream"
    FAILED = "failed"


class HandshakeInfo(Struct, frozen=True):
    """What a replica tells of itself, and what it wants.

    replid, offset: the history it has and the first byte it misses; "?" and -1 when it has none.
    """

    port: int
    ip: str = ""
    user: str = ""
    password: str = ""
    version: str = ""
    replid: str = "?"
    offset: int = -1
    failover: bool = False
    """The primary is a replica of ours still, and is to be a primary from now on (FAILOVER)."""
    relaxed: bool = False
    """Take a payload of a version that is newer than those that are known (`rdb-version-check`)."""


class SendToPrimary(Struct, frozen=True):
    """Send these bytes to the primary."""

    data: bytes


class FullResync(Struct, frozen=True):
    """The primary gives everything: a payload follows, the data at `offset` of the history `replid`."""

    replid: str
    offset: int


class PartialResync(Struct, frozen=True):
    """The primary gives what is missing. `replid` is its history's id now; "" when it did not say."""

    replid: str


class PayloadRecords(Struct, frozen=True):
    """Some of the payload. `size`: of the whole, 0 when unknown; `read`: bytes so far."""

    records: list[RdbRecord]
    read: int
    size: int


class PayloadBytes(Struct, frozen=True):
    """Some of the payload, as it is. `size`: of the whole, 0 when unknown; `read`: bytes so far."""

    data: bytes
    read: int
    size: int


class PayloadComplete(Struct, frozen=True):
    """The payload is whole; if it was read on the way, its checksum is right."""


class StreamData(Struct, frozen=True):
    """Bytes of the stream."""

    data: bytes


class SyncFailed(Struct, frozen=True):
    """Nothing more can come of this connection: close it, try again later."""

    reason: str
    refused: bool = False
    """The primary does not want to sync us, and said so."""


SyncEvent = (
    SendToPrimary | FullResync | PartialResync | PayloadRecords | PayloadBytes | PayloadComplete | StreamData | SyncFailed
)


class _PayloadState(Struct, kw_only=True):
    """Where we are in the payload. length: -1 in the form with a mark."""

    length: int = -1
    mark: bytes = b""
    read: int = 0
    tail: bytes = b""
    """In the form with a mark, when it is passed on as it is: the last bytes, which may be the mark."""
    reader: RdbReader


class SyncSession:
    """One connection to a primary, from its first byte to its last.

    as_it_is: the payload is not to be read on the way, but given out as `Received`.
    """

    def __init__(self, introduction: HandshakeInfo, *, raw_payload: bool = False) -> None:
        self.step = SyncStep.PING
        self._raw_payload = raw_payload
        self._info = introduction
        self._buffer = b""
        self._awaited_replies: list[str] = []
        self._payload = _PayloadState(reader=RdbReader(relaxed=self._info.relaxed))

    def first_request(self) -> bytes:
        """What to send as soon as the connection is up."""
        return resp.encode_request([b"PING"])

    def set_bulk_loader(self, taker: BulkKeyLoader | None) -> None:
        """Let keys of the payload be taken right out of its bytes: they are not among the records of `Loaded`."""
        self._payload.reader.bulk_loader = taker

    def feed(self, data: bytes) -> list[SyncEvent]:
        """What these bytes mean. After `Failed` nothing more does."""
        events: list[SyncEvent] = []
        if self.step is SyncStep.STREAM:
            return [StreamData(data)]
        self._buffer += data
        while self._buffer and self._consume_buffer(events):
            pass
        return events

    def _consume_buffer(self, events: list[SyncEvent]) -> bool:
        """Go one step on; False when that takes more bytes."""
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
        self.step = SyncStep.FAILED
        events.append(SyncFailed(reason))

    # Lines --------------------------------------------------------------------------------------------------------

    def _consume_line(self, events: list[SyncEvent]) -> bool:
        """Handle one line; False when it is not whole. Empty lines are signs of life."""
        line, found, rest = self._buffer.partition(b"\n")
        if not found:
            if len(line) > _LINE_MAX:
                self._fail("a line that does not end", events)
            return False
        self._buffer = rest
        text = line.removesuffix(b"\r").decode("utf-8", "replace")
        if text:
            self._dispatch_line(text, events)
        return True

    def _dispatch_line(self, text: str, events: list[SyncEvent]) -> None:
        if self.step is SyncStep.PING:
            self._on_ping_reply(text, events)
        elif self.step in (SyncStep.AUTH, SyncStep.REPLCONF):
            self._on_setup_reply(text, events)
        elif self.step is SyncStep.PSYNC:
            self._on_psync_reply(text, events)
        else:
            self._on_payload_header(text, events)

    def _on_ping_reply(self, text: str, events: list[SyncEvent]) -> None:
        """A primary that wants a password answers PING with an error: that one is alive too."""
        if not text.startswith(("+", "-NOAUTH", "-NOPERM", "-ERR operation not permitted")):
            self._fail(f"Error reply to PING from master: '{text}'", events)
            return
        requests: list[list[bytes]] = []
        me = self._info
        if me.password:
            user = [me.user.encode()] if me.user else []
            requests.append([b"AUTH", *user, me.password.encode("utf-8", "surrogateescape")])
            self._awaited_replies.append("AUTH")
        requests.append([b"REPLCONF", b"listening-port", b"%d" % me.port])
        if me.ip:
            requests.append([b"REPLCONF", b"ip-address", me.ip.encode()])
        capabilities = (b"eof", b"psync2", b"setslot", HASHSLOT_CAPABILITY)
        requests.append([b"REPLCONF", *(word for one in capabilities for word in (b"capa", one))])
        requests.append([b"REPLCONF", b"version", me.version.encode()])
        self._awaited_replies += ["REPLCONF"] * (len(requests) - len(self._awaited_replies))
        self.step = SyncStep.REPLCONF
        events.append(SendToPrimary(b"".join(map(resp.encode_request, requests))))

    def _on_setup_reply(self, text: str, events: list[SyncEvent]) -> None:
        """A wrong password ends it; what a primary does not know of REPLCONF is no harm, as in Redis."""
        awaited = self._awaited_replies.pop(0)
        if awaited == "AUTH" and text.startswith("-"):
            self._fail(f"Unable to AUTH to MASTER: {text}", events)
            return
        if text.startswith("-NOAUTH"):
            self._fail(f"the primary wants a password (masterauth): {text}", events)
            return
        if not self._awaited_replies:
            self.step = SyncStep.PSYNC
            me = self._info
            failover = [b"FAILOVER"] if me.failover else []
            events.append(SendToPrimary(resp.encode_request([b"PSYNC", me.replid.encode(), b"%d" % me.offset, *failover])))

    def _on_psync_reply(self, text: str, events: list[SyncEvent]) -> None:
        words = text.split()
        if words[0] == "+FULLRESYNC" and len(words) >= 3 and len(words[1]) == 40 and words[2].isdigit():
            self.step = SyncStep.HEADER
            events.append(FullResync(words[1], int(words[2])))
        elif words[0] == "+CONTINUE" and self._info.replid != "?":
            self.step = SyncStep.STREAM
            events.append(PartialResync(words[1] if len(words) > 1 and len(words[1]) == 40 else ""))
        else:
            self.step = SyncStep.FAILED
            events.append(SyncFailed(f"the primary can not sync us now: {text}", refused=True))

    # Payload ------------------------------------------------------------------------------------------------------

    def _on_payload_header(self, text: str, events: list[SyncEvent]) -> None:
        payload = self._payload
        if text.startswith("$EOF:") and len(text) == 5 + _MARK_SIZE:
            payload.mark = text[5:].encode()
        elif text.startswith("$") and text[1:].isdigit():
            payload.length = int(text[1:])
        else:
            self._fail(f"the primary sent no payload: {text}", events)
            return
        self.step = SyncStep.PAYLOAD

    def _consume_payload(self, chunk: bytes, events: list[SyncEvent]) -> None:
        payload = self._payload
        reader = payload.reader
        if payload.length >= 0:
            missing = payload.length - payload.read
            chunk, self._buffer = chunk[:missing], chunk[missing:]
        payload.read += len(chunk)
        if self._raw_payload:
            self._emit_raw_payload(chunk, events)
            return
        try:
            records = reader.feed(chunk)
            if payload.length >= 0 and payload.read == payload.length:
                reader.close()
        except RdbError as error:
            self._fail(f"the payload can not be loaded: {error}", events)
            return
        if records or reader.bulk_loader is not None:
            events.append(PayloadRecords(records, payload.read, max(payload.length, 0)))
        if payload.length >= 0:
            self._check_end_by_length(events)
        elif reader.finished and len(reader.leftover) >= _MARK_SIZE:
            self._check_end_by_mark(events)

    def _emit_raw_payload(self, chunk: bytes, events: list[SyncEvent]) -> None:
        """Give out bytes of the payload. A mark is known by standing where nothing follows it: the stream waits for us."""
        payload = self._payload
        if payload.length >= 0:
            events.append(PayloadBytes(chunk, payload.read, payload.length))
            ended = payload.read == payload.length
        else:
            chunk = payload.tail + chunk
            ended = chunk.endswith(payload.mark)
            payload.tail = chunk[-_MARK_SIZE:]
            events.append(PayloadBytes(chunk[:-_MARK_SIZE], payload.read - len(payload.tail), 0))
        if ended:
            self._complete_payload(events)

    def _check_end_by_length(self, events: list[SyncEvent]) -> None:
        payload = self._payload
        if payload.reader.leftover:
            self._fail("the payload is longer than its RDB", events)
        elif payload.read == payload.length:
            self._complete_payload(events)

    def _check_end_by_mark(self, events: list[SyncEvent]) -> None:
        payload = self._payload
        found = payload.reader.leftover
        if found[:_MARK_SIZE] != payload.mark:
            self._fail("the payload does not end with its mark", events)
            return
        self._buffer = found[_MARK_SIZE:]
        self._complete_payload(events)

    def _complete_payload(self, events: list[SyncEvent]) -> None:
        self._payload = _PayloadState(reader=RdbReader(relaxed=self._info.relaxed))
        self.step = SyncStep.STREAM
        events.append(PayloadComplete())
