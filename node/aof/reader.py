"""Read an AOF without running its commands, for the tools. Performs I/O: reads files."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress

from msgspec import Struct

from hashslot.node.aof.file_format import TIMESTAMP_PREFIX, CorruptAofError, parse_position
from hashslot.node.aof.verified_file import VerifiedFile
from hashslot.node.binary.errors import RdbError
from hashslot.node.persistence.rdb import RdbReader
from hashslot.node.protocol.errors import ProtocolError
from hashslot.node.protocol.registry import Args
from hashslot.node.replication.stream_parser import StreamParser

_READ_BYTES = 1 << 20
_COMMENT_START = ord("#")


class Timestamp(Struct, frozen=True):
    """A `#TS` line: the Unix time of the writes that follow, and its place in the content and in the replication stream."""

    second: int
    file_offset: int
    replication_offset: int


class AofReader:
    """Reads the content of one file of an AOF. `on_progress` is called with the size of each chunk that is read.

    Attributes:
        requests_offset: Where the requests begin, after any RDB data.
        replication_offset: That after the last whole request, once `iter_timestamps` has ended. 0 in a file of Redis.
    """

    def __init__(self, file: VerifiedFile, on_progress: Callable[[int], None] = lambda size: None) -> None:
        """Read past the RDB data with which `file` may begin. Raises: RdbError if that is invalid; OSError."""
        self._file, self._on_progress, self._parser = file, on_progress, StreamParser()
        self.requests_offset = self.replication_offset = 0
        file.seek(0)
        has_rdb_data = file.read(5) in (b"REDIS", b"VALKE")
        file.seek(0)
        if has_rdb_data:
            rdb = RdbReader()
            while not rdb.finished and (chunk := self._read_chunk()):
                rdb.feed(chunk)
            rdb.close()
            self._parser.feed(rdb.leftover)
            self.requests_offset = rdb.offset

    def _read_chunk(self) -> bytes:
        """Return the next part of the file, or b"" at its end."""
        chunk = self._file.read(_READ_BYTES)
        self._on_progress(len(chunk))
        return chunk

    def iter_requests(self) -> Iterator[tuple[Args, bytes]]:
        """Yield the arguments and the bytes of each whole request or comment line. Raises: ProtocolError; OSError."""
        while True:
            yield from self._parser.iter_requests()
            if not (chunk := self._read_chunk()):
                return
            self._parser.feed(chunk)

    def iter_timestamps(self) -> Iterator[Timestamp]:
        """Yield the timestamps. The requests are parsed, because a value may look like one.

        Raises: ProtocolError; ValueError if a timestamp is no number; OSError.
        """
        file_offset, shift = self.requests_offset, None  # The shift turns a file offset into a replication offset.
        try:
            for _, raw in self.iter_requests():
                if raw[0] == _COMMENT_START:
                    if raw.startswith(TIMESTAMP_PREFIX):
                        offset = 0 if shift is None else file_offset + shift
                        yield Timestamp(int(raw[len(TIMESTAMP_PREFIX) :]), file_offset, offset)
                    elif position := parse_position(raw):
                        shift = position.offset - file_offset
                    if shift is not None:
                        shift -= len(raw)
                file_offset += len(raw)
        finally:
            self.replication_offset = 0 if shift is None else file_offset + shift


def find_cut(files: Sequence[VerifiedFile], until_s: int) -> tuple[int | None, tuple[VerifiedFile, int] | None]:
    """Return the first timestamp in the `files` of an AOF, and the file and offset of the first from `until_s` on.

    Either is None if there is none. A file is read only up to any damage.

    Raises: CorruptAofError if an earlier timestamp follows that offset; OSError.
    """
    first_s, cut = None, None
    for file in files:
        with suppress(ProtocolError, ValueError, RdbError):
            for stamp in AofReader(file).iter_timestamps():
                first_s = stamp.second if first_s is None else first_s
                if stamp.second >= until_s:
                    cut = cut or (file, stamp.file_offset)
                elif cut is not None:
                    raise CorruptAofError("the clock was set back, and has passed that time twice")
    return first_s, cut
