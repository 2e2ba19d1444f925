"""What stands in an append-only file between the requests, and what its end looks like when it is damaged."""

from __future__ import annotations

from collections.abc import Callable
from typing import BinaryIO

from msgspec import Struct

from hashslot.node.engine.errors import ProtocolError
from hashslot.node.replication.stream_parser import StreamParser

POSITION_PREFIX = b"#AT:"
_SCAN_BYTES = 1 << 20


class CorruptAofError(Exception):
    """The file can not be loaded; the text is the reason."""


class ReplicationPosition(Struct, frozen=True):
    """Which byte of which replication history comes next, and of which shard."""

    replid: str
    offset: int
    shard: str

    def format_annotation(self) -> bytes:
        """As it stands in the file. Real servers pass over such a line, if it is shorter than 128 bytes."""
        return b"%b%b:%d:%b\r\n" % (POSITION_PREFIX, self.replid.encode(), self.offset, self.shard.encode())


def parse_position(line: bytes) -> ReplicationPosition | None:
    """What a line says of the place; None when it says something else."""
    words = line[len(POSITION_PREFIX) :].strip().decode("latin-1").split(":")
    if not line.startswith(POSITION_PREFIX) or len(words) != 3 or len(words[0]) != 40 or not words[1].isdigit():
        return None
    return ReplicationPosition(words[0], int(words[1]), words[2])


def find_first_position(start: bytes) -> tuple[ReplicationPosition, int] | None:
    """The first place that the start of a file tells, and where the line ends."""
    parser = StreamParser()
    parser.feed(start)
    at = 0
    try:
        while (found := parser.next_request()) is not None:
            at += len(found[1])
            if (place := parse_position(found[1])) is not None:
                return place, at
    except ProtocolError:
        return None
    return None


def has_only_zeros_left(file: BinaryIO) -> bool:
    """Whether nothing but zeros follows: a machine that stopped had noted the file's length, and not written it."""
    while chunk := file.read(_SCAN_BYTES):
        if chunk.count(0) != len(chunk):
            return False
    return True


def has_later_requests(file: BinaryIO, is_command: Callable[[bytes], object]) -> bool:
    """Whether whole requests follow behind the one that begins here and has no end: then it did not just come last."""
    data = file.read(_SCAN_BYTES)
    at = data.find(b"\r\n*", 1)
    while at >= 0:
        parser = StreamParser()
        parser.feed(data[at + 2 :])
        try:
            found = parser.next_request()
        except ProtocolError:
            found = None
        if found is not None and found[0] and is_command(found[0][0]) is not None:
            return True
        at = data.find(b"\r\n*", at + 1)
    return False
