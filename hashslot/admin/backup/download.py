"""Receive a snapshot from a server, as a replica does in a full sync. Performs I/O.

The tool announces `rdb-only` and never acknowledges an offset, so no write waits for it or counts it as a copy.
"""

from __future__ import annotations

import hashlib
import threading
from collections.abc import Iterator
from contextlib import closing
from itertools import chain
from typing import IO

from msgspec import Struct

from hashslot.admin.connection import AdminConnection, AdminError, ErrorReply
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import parse_info_fields, reply_to_text
from hashslot.formats.host_port import HostPort
from hashslot.health.observed import get_server_name

_CAPABILITIES = ("eof", "hashslot", "restore-chunk", "setslot")
"""With all but the first, a hashslot node sends every type, and does not hold back features for this connection."""
_LINE_BYTES_MAX = 4096
_EOF_PREFIX = "$EOF:"


class SnapshotPosition(Struct, frozen=True):
    """The server that made a snapshot, and the point in its replication stream at which it did."""

    server: str
    replication_id: str
    offset: int


class SnapshotDownload:
    """Copies a snapshot of the server at `host`. Another thread may read `size`, and set `cancelled`."""

    def __init__(self, host: HostPort, connect_options: ConnectOptions) -> None:
        self.host, self._connect_options = host, connect_options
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
        position = self._try_download(file) or self._try_download(file)
        if position is None:
            raise AdminError(f"{self.host} offers only snapshots that began earlier. Try again when no other one runs")
        return position

    def _try_download(self, file: IO[bytes]) -> SnapshotPosition | None:
        """Do the work of `run`. If the snapshot is older than the first attempt, wait for its end and return None."""
        self._unread = b""
        with closing(AdminConnection(self.host, self._connect_options, has_answered=True)) as connection:
            if self._start_offset is None:
                replication = parse_info_fields(connection.execute("INFO", "replication"))
                self._start_offset = int(replication.get("master_repl_offset", 0))
            fields = parse_info_fields(connection.execute("INFO", "server"))
            name = get_server_name(fields)
            version = fields.get(f"{name}_version", "")
            (reply,) = connection.execute_many([("REPLCONF", "rdb-only", 1)])
            if isinstance(reply, ErrorReply) and not reply.text.startswith("Unrecognized"):  # Redis before 6.2 lacks it.
                raise reply
            # Without a version, Valkey writes an older format. Redis does not know that option.
            connection.execute_many(
                [("REPLCONF", "version", version), *[("REPLCONF", "capa", each) for each in _CAPABILITIES]]
            )
            stream = self._stop_when_cancelled(connection.stream("PSYNC", "?", -1))
            match self._read_line(stream).split():
                case ["+FULLRESYNC", replication_id, offset] if offset.isdecimal():
                    position = SnapshotPosition(f"{name} {version}", replication_id, int(offset))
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
        """Yield the RDB data, which either follows its length or lies between two copies of a random mark."""
        header = self._read_line(stream)
        stream = chain([self._unread], stream)
        if header.startswith(_EOF_PREFIX):
            mark, held = header.removeprefix(_EOF_PREFIX).encode(), b""
            while held != mark:
                data = held + next(stream)
                held = data[-len(mark) :]
                yield data[: -len(mark)]
        elif header.startswith("$") and header[1:].isdecimal():
            missing = int(header[1:])
            while missing:
                data = next(stream)[:missing]
                missing -= len(data)
                yield data
        else:
            raise AdminError(f"{self.host} did not send a snapshot")
