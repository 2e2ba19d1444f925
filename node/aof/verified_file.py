"""Read the verified content of an AOF file, and distinguish a torn end from damage. Performs I/O: reads files.

The *content* is what the file would be without checksums (`batches.py`). It ends before the first batch that is not intact.
Only zeros follow it in the file of a running node (`prepared_space.py`). Anything else is one of these:

- *Torn*: a crash has kept only some sectors of writes that were never fsynced. A lost sector is missing, or has zeros.
- *Damaged*: the batch lacks no sector and is still wrong, or a later batch, a later file or `length_record.py` shows that
  it had been fsynced. So stale bytes in a lost sector count as damage too. That is safe, because the node then claims less.
- *Cut*: the file ends within a batch that had been fsynced, so an operator has truncated it. What is left is content.
- Plain requests, which a server without checksums has appended. They are content, like any file of such a server.
"""

import os
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from msgspec import Struct

from hashslot.node.aof.batches import (
    HEADER_BYTES_MAX,
    HEADER_PREFIX,
    OPENING_BYTES,
    OPENING_PREFIX,
    SECTOR_BYTES,
    BatchHeader,
    count_zero_sectors,
    join_payloads,
    limit_zero_sectors,
    parse_header,
    parse_opening,
    verify_batches,
)
from hashslot.node.aof.file_format import POSITION_PREFIX, TIMESTAMP_PREFIX
from hashslot.node.aof.length_record import read_length
from hashslot.node.binary.crc64 import crc64

_CHUNK_BYTES = 1 << 18
"""A multiple of the sector size."""
_LONG_BATCH_BYTES = 1 << 15
"""A longer batch is read by itself, in chunks."""
_PLAIN_STARTS = (b"*", TIMESTAMP_PREFIX, POSITION_PREFIX)


class _Segment(Struct, frozen=True):
    """The bytes of a file from `start` to `end`, whose content begins at `content_start`.

    Attributes:
        has_headers: Whether they are whole batches. Otherwise they are all content.
        batch: The long batch whose payload they are, if any.
    """

    content_start: int
    start: int
    end: int
    has_headers: bool = False
    batch: BatchHeader | None = None


class VerifiedFile:
    """The content of one file as it was when it was opened, with the methods of a binary file.

    Attributes:
        salt: That of its checksums, or None if it has none.
        size: The length of the content.
        end: The file offset at which the content ends.
        is_all_batches: Whether the content is only batches, so that more can be appended.
        is_torn: Whether an unfinished write follows the content.
        cut_batch: The batch whose beginning ends the content, if an operator has truncated it.
        damage: The reason if damaged data follows the content, or else "".
    """

    def __init__(self, path: Path, *, is_last: bool = True) -> None:
        """Open and verify the file at `path`. Only one that `is_last` to have content can be torn. Raises: OSError."""
        self.path = path
        self.size = self.end = self._position = 0
        self.is_torn = self.is_all_batches = False
        self.cut_batch: BatchHeader | None = None
        self.damage = ""
        self._synced_size = read_length(path)  # First, because a running node keeps writing.
        self._segments: list[_Segment] = []
        self._joined: tuple[_Segment | None, bytes] = None, b""
        """The last segment with headers that was read, and its content."""
        self._file = path.open("rb", buffering=0)
        try:
            self._file_size = os.fstat(self._file.fileno()).st_size
            self.salt = parse_opening(self._read_at(0, OPENING_BYTES))
            self._verify(is_last)
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Close the file."""
        self._file.close()

    def extend(self) -> None:
        """Add what a running node has written since the file was opened to the content. Raises: OSError."""
        self._file_size = os.fstat(self._file.fileno()).st_size
        if not self.size:
            self.salt = parse_opening(self._read_at(0, OPENING_BYTES))
            self._verify(is_last=True)
        elif self.salt is None and self.trailing_bytes:
            self._add_plain_rest()
        while self.is_all_batches and self._add_batches():
            pass

    @property
    def trailing_bytes(self) -> int:
        """The number of bytes that follow the content in the file."""
        return self._file_size - self.end

    def on_cut_batch_rewritten(self) -> None:
        """Verify the rest of `cut_batch` again, because it has become an intact batch."""
        assert self.cut_batch is not None
        self.size, self.end, self.cut_batch = self._segments.pop().content_start, self.cut_batch.start, None
        self._file_size = os.fstat(self._file.fileno()).st_size
        self._add_batches()

    def on_truncated(self, size: int, end: int) -> None:
        """Record that the file has been cut at the offset `end`, after `size` bytes of its content."""
        self.size, self.damage, self.is_torn = size, "", False
        self.end = self._file_size = end

    # Reading ----------------------------------------------------------------------------------------------------------

    def seek(self, offset: int) -> None:
        """Continue to read at `offset` of the content."""
        self._position = offset

    def tell(self) -> int:
        """Return the offset in the content of the next byte to read."""
        return self._position

    def read(self, size: int) -> bytes:
        """Return the next `size` bytes of the content, or fewer at its end. Raises: OSError."""
        parts, end = [], min(self.size, self._position + size)
        while self._position < end and (part := self._read_from_segment(end - self._position)):
            parts.append(part)
            self._position += len(part)
        return b"".join(parts)

    def locate(self, offset: int) -> tuple[int, BatchHeader | None]:
        """Return the file offset at which the content before `offset` ends, and the batch that this divides, if any."""
        if offset >= self.size:
            return self.end, None
        segment = self._find_segment(offset)
        remaining, batch = offset - segment.content_start, segment.batch
        if segment.has_headers:
            batch = self._read_header(segment.start)
            while batch is not None and remaining >= batch.length:
                remaining, batch = remaining - batch.length, self._read_header(batch.end)
        if batch is None:
            return segment.start + remaining, None
        return (batch.payload_start + remaining, batch) if remaining else (batch.start, None)

    def _find_segment(self, offset: int) -> _Segment:
        """Return the segment that has the byte at `offset` of the content."""
        return self._segments[bisect_right(self._segments, offset, key=lambda segment: segment.content_start) - 1]

    def _read_from_segment(self, size: int) -> bytes:
        """Return up to `size` of the next bytes of the content, as far as they are in one segment."""
        segment = self._find_segment(self._position)
        skipped = self._position - segment.content_start
        if not segment.has_headers:
            return self._read_at(segment.start + skipped, min(size, segment.end - segment.start - skipped))
        if self._joined[0] is not segment:
            self._joined = segment, join_payloads(self._read_at(segment.start, segment.end - segment.start), segment.start)
        return self._joined[1][skipped : skipped + size]

    def _read_at(self, start: int, size: int) -> bytes:
        """Return `size` bytes from the file offset `start`, or fewer at the length that the file had when it was opened."""
        self._file.seek(start)
        return self._file.read(max(0, min(size, self._file_size - start)))

    def _iter_chunks(self, start: int, end: int) -> Iterator[tuple[int, bytes]]:
        """Yield the offset and the bytes of each chunk of the file from `start` to `end`. None divides a sector."""
        while start < end and (chunk := self._read_at(start, min(end - start, _CHUNK_BYTES - start % SECTOR_BYTES))):
            yield start, chunk
            start += len(chunk)

    def _read_header(self, start: int) -> BatchHeader | None:
        """Return the batch at the file offset `start`, if an intact header is there."""
        assert self.salt is not None
        return parse_header(self._read_at(start, HEADER_BYTES_MAX), self.salt, start)

    # Verifying --------------------------------------------------------------------------------------------------------

    def _verify(self, is_last: bool) -> None:
        """Find the end of the content, and judge what follows it."""
        if self.salt is None:
            start = self._read_at(0, OPENING_BYTES)
            if 0 < len(start) < OPENING_BYTES and OPENING_PREFIX.startswith(start[: len(OPENING_PREFIX)]) and is_last:
                self.is_torn = True  # Only an incomplete copy ends here.
            elif self._is_damaged_opening(start):
                self.damage = "its first line is damaged"
            else:
                self._add_plain_rest()
            return
        self.end, self.is_all_batches = OPENING_BYTES, True
        while self._add_batches():
            pass
        if not any(chunk.count(0) < len(chunk) for _, chunk in self._iter_chunks(self.end, self._file_size)):
            return
        if self._read_at(self.end, SECTOR_BYTES).startswith(_PLAIN_STARTS) and not any(self._iter_later_batches()):
            self._add_plain_rest()
            return
        if is_last and (batch := self._find_cut_batch()):
            self.cut_batch = batch
            segment = _Segment(self.size, batch.payload_start, self._file_size, batch=batch)
            self._add_segment(segment, segment.end - segment.start)
        elif is_last and not self._was_rest_synced() and self._lacks_sector():
            self.is_torn = True
        elif not self._add_batches():  # Otherwise a running node has written there meanwhile.
            self.damage = "the next writes do not match their checksum (after an edit by hand, delete the first line)"

    def _is_damaged_opening(self, start: bytes) -> bool:
        """Return whether `start`, which is no intact first line, is damaged rather than from a file without checksums."""
        if start.startswith(b"\0"):
            return self._synced_size > 0
        return start.startswith(OPENING_PREFIX) or parse_opening(OPENING_PREFIX + start[len(OPENING_PREFIX) :]) is not None

    def _find_cut_batch(self) -> BatchHeader | None:
        """Return the batch after the content, if it had been fsynced and the file now ends within its payload."""
        batch = self._read_header(self.end)
        if batch is None or not batch.payload_start < self._file_size < batch.end <= self._synced_size:
            return None
        return None if self._has_lost_sector(batch) else batch

    def _was_rest_synced(self) -> bool:
        """Return whether the bytes after the content are known to have been fsynced, and not merely to be cut short."""
        if self.end < self._synced_size <= self._file_size:
            return True
        return any(each.start - each.unsynced > self.end for each in self._iter_later_batches())

    def _add_segment(self, segment: _Segment, content_bytes: int) -> None:
        """Extend the content by `segment`."""
        self._segments.append(segment)
        self.size += content_bytes
        self.end = segment.end

    def _add_plain_rest(self) -> None:
        """Extend the content by the rest of the file."""
        self.is_all_batches = False
        self._add_segment(_Segment(self.size, self.end, self._file_size), self._file_size - self.end)

    def _add_batches(self) -> bool:
        """Extend the content by some of the batches that follow it. Return False if the first one is not intact."""
        assert self.salt is not None
        if (batch := self._read_header(self.end)) is None or batch.end > self._file_size:
            return False
        if batch.length <= _LONG_BATCH_BYTES:
            size, payload_bytes = verify_batches(self._read_at(self.end, _CHUNK_BYTES), self.salt, self.end)
            if size:
                self._add_segment(_Segment(self.size, self.end, self.end + size, has_headers=True), payload_bytes)
            return size > 0
        crc = self.salt ^ batch.start
        for _, chunk in self._iter_chunks(batch.payload_start, batch.end):
            crc = crc64(chunk, crc)
        if batch.has_crc(crc):
            self._add_segment(_Segment(self.size, batch.payload_start, batch.end, batch=batch), batch.length)
        return batch.has_crc(crc)

    def _iter_later_batches(self) -> Iterator[BatchHeader]:
        """Yield the batches with an intact header that begin after the end of the content."""
        assert self.salt is not None
        for start in range(self.end + 1, self._file_size, _CHUNK_BYTES):
            chunk, index = self._read_at(start, _CHUNK_BYTES + HEADER_BYTES_MAX), -1
            while 0 <= (index := chunk.find(HEADER_PREFIX, index + 1)) < _CHUNK_BYTES:
                if batch := parse_header(chunk[index : index + HEADER_BYTES_MAX], self.salt, start + index):
                    yield batch

    def _lacks_sector(self) -> bool:
        """Return whether a part of the batch after the content has never reached the file.

        A batch neither begins nor ends with a zero, and its header says how many sectors of zeros are in between.
        """
        batch = self._read_header(self.end)
        if batch is None:
            header = self._read_at(self.end, HEADER_BYTES_MAX)
            written = header.rstrip(b"\0")
            is_cut_short = len(written) < HEADER_BYTES_MAX and HEADER_PREFIX.startswith(written[: len(HEADER_PREFIX)])
            return is_cut_short or header.startswith(b"\0")
        return self._read_at(batch.end - 1, 1) in (b"", b"\0") or self._has_lost_sector(batch)

    def _has_lost_sector(self, batch: BatchHeader) -> bool:
        """Return whether the payload of `batch` has more sectors of zeros than it was written with."""
        chunks = self._iter_chunks(batch.payload_start, batch.end)
        return limit_zero_sectors(sum(count_zero_sectors(chunk, start) for start, chunk in chunks)) > batch.zero_sectors


@contextmanager
def open_verified_files(paths: Sequence[Path]) -> Iterator[list[VerifiedFile]]:
    """Open and verify the files of one AOF, which may belong to a running node. Raises: OSError."""
    with ExitStack() as stack:
        files: list[VerifiedFile] = []
        for path in reversed(paths):  # A node completes each file before it gives the next one any content.
            files.insert(0, VerifiedFile(path, is_last=not any(later.size for later in files)))
            stack.callback(files[0].close)
        yield files
