"""Receive a snapshot from a server, and on request its later writes, as a replica does. Performs I/O.

The tool never acknowledges an offset above 0, so no write waits for it or counts it as a copy.
"""

import hashlib
import threading
from collections.abc import Iterator
from typing import IO

from msgspec import Struct

from hashslot.admin.remote.connection import AdminConnection, AdminError, ErrorReply, NodeUnreachable
from hashslot.admin.restoring.copies import read_run_id
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import parse_info_fields, reply_to_text
from hashslot.health.observed import get_server_name
from hashslot.node.replication.payload_framing import PayloadFraming

_CAPABILITIES = ("eof", "psync2", "hashslot", "restore-chunk", "setslot")
"""With all but the first two, a hashslot node sends every type, and does not hold back features for this connection."""
_LINE_BYTES_MAX = 4096
_TRANSIENT_REFUSALS = ("LOADING", "NOMASTERLINK", "BUSY")
_POLL_S = 0.2


class ReplicationRefused(AdminError):
    """The server does not let this user replicate it."""


class SnapshotPosition(Struct, frozen=True):
    """The server that made a snapshot, and the point in its replication stream at which it did."""

    server: str
    replication_id: str
    offset: int


class SnapshotDownload:
    """Copies a snapshot of the server behind `owner`, on a connection of its own.

    Another thread may read `size`, and set `cancelled`.
    If it `follows`, the connection stays open for `read_stream`, and the caller must `close` it.
    """

    def __init__(self, owner: AdminConnection, connect_options: ConnectOptions, *, follows: bool = False) -> None:
        self.host, self._follows = owner.host, follows
        self._run_id = read_run_id(owner)
        self._connection = AdminConnection(owner.host, connect_options, has_answered=True)
        self.size = 0
        self.digest = hashlib.sha256()
        self.cancelled = threading.Event()
        self._start_offset: int | None = None
        self._unread = b""

    def run(self, file: IO[bytes]) -> SnapshotPosition:
        """Download an RDB snapshot with PSYNC, write it to `file`, and return its replication ID and offset.

        Raises: AdminError if the server fails or refuses; OSError if the file cannot be written.
        """
        # Redis and Valkey attach a request to a snapshot that they are already writing to disk for another one. That
        # snapshot lacks the latest writes, but the next one has them.
        position = None
        try:
            position = self._try_download(file) or self._try_download(file)
        finally:
            if position is None or not self._follows:
                self.close()
        if position is None:
            raise AdminError(f"{self.host} offers only snapshots that began earlier. Try again when no other one runs")
        return position

    def _try_download(self, file: IO[bytes]) -> SnapshotPosition | None:
        """Do the work of `run`. If the snapshot is older than the first attempt, wait for its end and return None."""
        self.close()
        if read_run_id(self._connection) != self._run_id:  # A load balancer would give us another shard's keys.
            raise AdminError(f"{self.host} has restarted, or leads to several servers. Give the address of one node")
        if self._start_offset is None:
            self._start_offset = read_offset(self._connection)
        server, stream, reply = self._request_sync("?", -1)
        match reply:
            case ["+FULLRESYNC", replication_id, offset] if offset.isdecimal():
                position = SnapshotPosition(server, replication_id, int(offset))
            case _:
                raise AdminError(f"{self.host} did not begin a full sync")
        if position.offset < self._start_offset:
            for _ in self._read_payload(stream):
                pass
            return None
        for data in self._read_payload(stream):
            file.write(data)
            self.digest.update(data)
            self.size += len(data)
        return position

    def _request_sync(self, replication_id: str, offset: int) -> tuple[str, Iterator[bytes], list[str]]:
        """Send PSYNC. Return the server's name and version, the bytes that follow its reply, and that reply's tokens."""
        connection, self._unread = self._connection, b""
        fields = parse_info_fields(connection.execute("INFO", "server"))
        name = get_server_name(fields)
        version = fields.get(f"{name}_version", "")
        try:
            (reply,) = connection.execute_many([("REPLCONF", "rdb-only", int(not self._follows))])
            is_needed = self._follows or name == "hashslot"  # For ACKs and `_CAPABILITIES`. Redis before 6.2 lacks rdb-only.
            if is_needed and isinstance(reply, ErrorReply) and not reply.text.startswith("Unrecognized"):
                raise reply
            # Without a version, Valkey writes an older format. Redis does not know that option.
            connection.execute_many(
                [("REPLCONF", "version", version), *[("REPLCONF", "capa", each) for each in _CAPABILITIES]]
            )
            stream = self._stop_when_cancelled(connection.stream("PSYNC", replication_id, offset))
            return f"{name} {version}", stream, self._read_line(stream).split()
        except ErrorReply as error:
            if error.text.startswith(_TRANSIENT_REFUSALS):
                raise
            raise ReplicationRefused(str(error)) from None

    def read_stream(self, position: SnapshotPosition) -> Iterator[bytes]:
        """Yield the replication stream after the snapshot at `position`, or b"" while it is idle, until `cancelled` is set.

        Raises: AdminError if the connection fails, and the server cannot continue on a new one.
        """
        replication_id, offset = position.replication_id, position.offset
        while not self.cancelled.is_set():
            try:
                data, self._unread = self._unread or self._connection.poll_stream([("REPLCONF", "ACK", 0)], _POLL_S), b""
            except NodeUnreachable:
                self.close()
                reply = self._request_sync(replication_id, offset + 1)[2]
                if reply[:1] != ["+CONTINUE"]:
                    raise AdminError(f"{self.host} cannot continue its stream after a lost connection") from None
                replication_id = reply[1] if reply[1:] else replication_id
                continue
            offset += len(data)
            yield data

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()

    def _stop_when_cancelled(self, stream: Iterator[bytes]) -> Iterator[bytes]:
        """Yield from `stream`. Raises: AdminError once `cancelled` is set."""
        for data in stream:
            if self.cancelled.is_set():
                raise AdminError(f"the snapshot of {self.host} was cancelled")
            yield data

    def _read_line(self, stream: Iterator[bytes]) -> str:
        """Return the next line, past the newlines that a server sends as keepalives. Raises: ErrorReply for an error."""
        while b"\r\n" not in (unread := self._unread.lstrip(b"\n")):
            if len(unread) > _LINE_BYTES_MAX:
                raise AdminError(f"{self.host} does not answer PSYNC as a Redis server")
            self._unread = unread + next(stream)
        line, _, self._unread = unread.partition(b"\r\n")
        if line.startswith(b"-"):
            raise ErrorReply(self.host, ["PSYNC"], reply_to_text(line[1:]))
        return reply_to_text(line)

    def _read_payload(self, stream: Iterator[bytes]) -> Iterator[bytes]:
        """Yield the RDB data that follows the reply to PSYNC."""
        try:
            framing = PayloadFraming(self._read_line(stream))
        except ValueError:
            raise AdminError(f"{self.host} did not send a snapshot") from None
        yield framing.feed(self._unread)
        while not framing.is_complete:
            yield framing.feed(next(stream))
        self._unread = framing.rest


def read_offset(server: AdminConnection) -> int:
    """Return the replication offset of `server`. Raises: AdminError."""
    return int(parse_info_fields(server.execute("INFO", "replication")).get("master_repl_offset", 0))
