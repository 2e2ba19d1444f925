"""The position annotation in an AOF, and checks that distinguish a truncated file from a corrupt one."""

import re
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import Struct

from hashslot.node.binary.errors import RdbError
from hashslot.node.dataset.rdb_saver import SHARD_AUX_FIELD
from hashslot.node.persistence.rdb import RdbReader
from hashslot.node.persistence.records import AuxField
from hashslot.node.protocol.errors import ProtocolError
from hashslot.node.protocol.resp import encode_request
from hashslot.node.replication.stream_parser import StreamParser
from hashslot.node.text.numbers import is_replication_offset

if TYPE_CHECKING:
    from hashslot.node.aof.verified_file import VerifiedFile

POSITION_PREFIX, TIMESTAMP_PREFIX = b"#AT:", b"#TS:"
HEADER_BYTES = 4096
"""The start of a file that has its position and its first aux fields."""
_SCAN_BYTES = 1 << 20
_FIRST_HEADER = re.compile(rb"(?:#[^\n]*\n)*\*\d+(\r*)\n")
"""Matches the comment lines that open a file and the first line of a request, and captures the CRs that end that line."""


class CorruptAofError(Exception):
    """The AOF cannot be loaded. The message is the reason."""


class ReplicationPosition(Struct, frozen=True):
    """An offset in a replication history, and the shard that the history belongs to."""

    replid: str
    offset: int
    shard: str

    def format_annotation(self) -> bytes:
        """Return this position as the AOF comment line `#AT:<replication id>:<offset>:<shard>`.

        Redis and Valkey skip such a line if it is shorter than 128 bytes.
        """
        return b"%b%b:%d:%b\r\n" % (POSITION_PREFIX, self.replid.encode(), self.offset, self.shard.encode())


def parse_position(line: bytes) -> ReplicationPosition | None:
    """Parse the AOF comment line `#AT:<replication id>:<offset>:<shard>`. Return None if `line` is anything else."""
    fields = line[len(POSITION_PREFIX) :].strip().decode("latin-1").split(":")
    if (
        not line.startswith(POSITION_PREFIX)
        or len(fields) != 3
        or len(fields[0]) != 40
        or not is_replication_offset(fields[1])
    ):
        return None
    return ReplicationPosition(fields[0], int(fields[1]), fields[2])


def find_first_position(start: bytes) -> tuple[ReplicationPosition, int] | None:
    """Find the first `#AT` comment line (a replication position) in `start`, the first bytes of an AOF file.

    Returns that position and the byte offset just after the line, or None if there is no such line.
    """
    parser = StreamParser()
    parser.feed(start)
    offset = 0
    try:
        while (request := parser.next_request()) is not None:
            offset += len(request[1])
            if (position := parse_position(request[1])) is not None:
                return position, offset
    except ProtocolError:
        return None
    return None


def read_base_fields(start: bytes) -> dict[bytes, bytes]:
    """Return the aux fields in `start`, the first bytes of an AOF file. There are none unless it begins with RDB data."""
    try:
        return {record.name: record.value for record in RdbReader().feed(start) if type(record) is AuxField}
    except RdbError:
        return {}


def read_file_fields(path: Path) -> dict[bytes, bytes]:
    """Return `read_base_fields` of the RDB or AOF file at `path`. Raises: OSError."""
    with path.open("rb") as file:
        return read_base_fields(file.read(HEADER_BYTES))


def read_base_position(start: bytes) -> ReplicationPosition | None:
    """Return the replication ID, offset and shard from the RDB header of an AOF base file, or None if they are missing.

    `start` is the first bytes of the file.
    """
    fields = read_base_fields(start)
    values = (fields.get(name, b"") for name in (b"repl-id", b"repl-offset", SHARD_AUX_FIELD))
    return parse_position(POSITION_PREFIX + b":".join(values))


def encode_select(database: int) -> bytes:
    """Return the command SELECT `database` in RESP."""
    return encode_request([b"SELECT", b"%d" % database])


def explain_converted_line_ends(path: Path, requests_offset: int) -> str | None:
    """Return an explanation and a remedy if a text-mode copy has changed the line ends of the AOF at `path`, or else None.

    Only the first request is inspected, which begins at `requests_offset`.
    """
    with path.open("rb") as file:
        file.seek(requests_offset)
        match = _FIRST_HEADER.match(file.read(_SCAN_BYTES))
    if match is None or match[1] == b"\r":
        return None
    if match[1]:
        return (
            "it was written or copied in text mode, which has put a CR before each LF. It was not changed; make a copy, "
            "and replace every CR LF in it with LF"
        )
    return (
        "its line ends have been converted from CR LF to LF, as Git does with text files. It was not changed; copy the "
        "original again as a binary file (in .gitattributes: `*.aof binary`)"
    )


def has_only_zeros_left(file: VerifiedFile) -> bool:
    """Return whether the rest of `file` is all zero bytes.

    This happens when a machine stops after a file's new length reached the disk but before its data did.
    """
    while chunk := file.read(_SCAN_BYTES):
        if chunk.count(0) != len(chunk):
            return False
    return True


def has_later_requests(file: VerifiedFile, is_command: Callable[[bytes], object]) -> bool:
    """Return whether a complete command follows the incomplete one at the current position of the AOF `file`.

    If so, the file is corrupt in the middle, not merely truncated. Only known commands count: `is_command(name)`
    returns None for an unknown name.
    """
    data = file.read(_SCAN_BYTES)
    index = data.find(b"\r\n*", 1)
    while index >= 0:
        parser = StreamParser()
        parser.feed(data[index + 2 :])
        try:
            request = parser.next_request()
        except ProtocolError:
            request = None
        if request is not None and request[0] and is_command(request[0][0]) is not None:
            return True
        index = data.find(b"\r\n*", index + 1)
    return False
