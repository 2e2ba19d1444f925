"""The comment lines with which an incremental AOF file checksums its content. No I/O.

    #CHECKSUMS:<salt>:<CRC of the salt>                                        the first line
    #CRC:<length><unsynced><zero sectors><CRC of the payload><CRC of these>    the *header* of each batch

A *batch* is one write: a header, and a *payload* of whole requests. All fields are hexadecimal, with fixed widths. Each CRC
of a header depends on the file's random salt and on the batch's offset, so neither a value nor a stale sector can imitate
a batch. `unsynced` is the number of bytes before the batch that were not known to be fsynced when it was written.

No batch ends at the end of a sector: its header then gets a space. So the byte after an intact batch is never stale.
"""

import re

from msgspec import Struct

from hashslot.node.binary.crc64 import crc64
from hashslot.node.native.choice import prefer_native

SECTOR_BYTES = 512
"""The smallest unit that a disk writes whole."""
OPENING_PREFIX, HEADER_PREFIX = b"#CHECKSUMS:", b"#CRC:"
OPENING_BYTES = 38
HEADER_BYTES_MAX = 49
_HEADER_BYTES = 48
_HEADER = re.compile(rb"#CRC:([0-9a-f]{10})([0-9a-f]{10})([0-9a-f]{5})([0-9a-f]{8})")
_OPENING = re.compile(rb"#CHECKSUMS:([0-9a-f]{16})")
_LENGTH_START, _LENGTH_END = 5, 15
_ZERO_SECTOR = bytes(SECTOR_BYTES)
_ZERO_SECTORS_MAX = 0xFFFFF
_CRC_MASK = 0xFFFFFFFF


class BatchHeader(Struct, frozen=True):
    """The fields of a header, and the file offset `start` of that."""

    start: int
    length: int
    unsynced: int
    zero_sectors: int
    payload_crc: int

    @property
    def payload_start(self) -> int:
        """The file offset after the header."""
        return self.start + _get_header_size(self.start, self.length)

    @property
    def end(self) -> int:
        """The file offset after the payload."""
        return self.payload_start + self.length

    def format_header(self, salt: int) -> bytes:
        """Return the header, for a file with this `salt`."""
        fields = b"#CRC:%010x%010x%05x%08x" % (self.length, self.unsynced, self.zero_sectors, self.payload_crc)
        line = b"%b%08x" % (fields, crc64(fields, salt ^ self.start) & _CRC_MASK)
        return line.ljust(self.payload_start - self.start - 2) + b"\r\n"

    def has_crc(self, crc: int) -> bool:
        """Return whether the payload is intact, given its `crc64`, which begins with the salt XOR `start`."""
        return crc & _CRC_MASK == self.payload_crc


def format_opening(salt: int) -> bytes:
    """Return the first line of a file with the 64-bit `salt`."""
    return b"%b%016x:%08x\r\n" % (OPENING_PREFIX, salt, crc64(b"%016x" % salt) & _CRC_MASK)


def parse_opening(start: bytes) -> int | None:
    """Return the salt of the file that begins with `start`, or None unless its first line is an intact opening."""
    match = _OPENING.match(start)
    return salt if match and start.startswith(format_opening(salt := int(match[1], 16))) else None


def parse_header(data: bytes, salt: int, start: int) -> BatchHeader | None:
    """Return the batch whose header begins `data`, at the file offset `start`. Return None unless that is intact."""
    if (match := _HEADER.match(data)) is None:
        return None
    batch = BatchHeader(start, int(match[1], 16), int(match[2], 16), int(match[3], 16), int(match[4], 16))
    return batch if data.startswith(batch.format_header(salt)) else None


def count_zero_sectors(data: bytes, start: int) -> int:
    """Return how many whole sectors of `data`, which is at the file offset `start`, have only zeros."""
    if _ZERO_SECTOR not in data:
        return 0
    return sum(data.startswith(_ZERO_SECTOR, index) for index in range(-start % SECTOR_BYTES, len(data), SECTOR_BYTES))


def limit_zero_sectors(count: int) -> int:
    """Return what a header records for a payload with `count` sectors of zeros."""
    return min(count, _ZERO_SECTORS_MAX)


def _get_header_size(start: int, length: int) -> int:
    """Return the size of the header at the file offset `start` for a payload of `length` bytes."""
    return _HEADER_BYTES if (start + _HEADER_BYTES + length) % SECTOR_BYTES else HEADER_BYTES_MAX


def _format_batch_header(payload: bytes, salt: int, start: int, unsynced: int) -> bytes:
    """Return the header for `payload` at the file offset `start`."""
    zero_sectors = limit_zero_sectors(count_zero_sectors(payload, start + _get_header_size(start, len(payload))))
    return BatchHeader(start, len(payload), unsynced, zero_sectors, crc64(payload, salt ^ start) & _CRC_MASK).format_header(
        salt
    )


def _verify_batches(data: bytes, salt: int, start: int) -> tuple[int, int]:
    """Return the size of the intact batches that begin `data`, at the file offset `start`, and that of their payloads."""
    index = payload_bytes = 0
    while batch := parse_header(data[index : index + HEADER_BYTES_MAX], salt, start + index):
        payload = data[batch.payload_start - start : batch.end - start]
        if len(payload) < batch.length or not batch.has_crc(crc64(payload, salt ^ batch.start)):
            break
        index += batch.end - batch.start
        payload_bytes += batch.length
    return index, payload_bytes


def _join_payloads(data: bytes, start: int) -> bytes:
    """Return the payloads of `data`, which is at the file offset `start` and consists of verified batches."""
    index, payloads = 0, []
    while index < len(data):
        length = int(data[index + _LENGTH_START : index + _LENGTH_END], 16)
        index += _get_header_size(start + index, length) + length
        payloads.append(data[index - length : index])
    return b"".join(payloads)


format_batch_header = prefer_native("format_batch_header", _format_batch_header)
verify_batches = prefer_native("verify_batches", _verify_batches)
join_payloads = prefer_native("join_payloads", _join_payloads)
