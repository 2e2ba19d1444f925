"""Strings: type 0, whether they are bytes, an integer or changed in place.

Long ones are read, compressed and written in pieces.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator

from hashslot.node.persistence import lzf
from hashslot.node.persistence.encodings.base import RdbEncoding, ValueChunks
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.primitives import RdbCursor, encode_int, encode_length, encode_lzf_header, encode_string
from hashslot.node.types.string_snapshot import LONG_STRING_BYTES, StringSnapshot

TAG_STRING = 0
_COMPRESSED_MAX = 1 << 25
"""Bytes. The compressed length stands in front, so what is compressed waits for the last piece; no more than about this."""
_COMPRESSION_RATIO_MAX = 7 / 8
"""A string is compressed when that makes its first piece so much smaller."""


def load(cursor: RdbCursor) -> bytes | int:
    """The string as the keyspace holds it: an int where it is a canonical 64-bit integer, else bytes."""
    return cursor.read_string_or_int()


def save(value: bytes | int | bytearray, options: SaveOptions) -> tuple[bytes, bytes]:
    """See `Saver`."""
    if isinstance(value, int):
        return b"\x00", encode_int(value)
    return b"\x00", encode_string(bytes(value), options.compress)


def save_chunked(value: bytes | int | bytearray, options: SaveOptions) -> Iterator[bytes]:
    """See `PiecewiseSaver`. A long string may change meanwhile."""
    if isinstance(value, int) or len(value) <= LONG_STRING_BYTES:
        return ValueChunks([b"".join(save(value, options))])
    return ValueChunks(_encode_chunks(StringSnapshot(value), options.compress))


def _encode_chunks(text: StringSnapshot, compress: bool) -> Iterator[bytes]:
    size, piece = len(text), text.read_chunk()
    packed = lzf.compress(piece, int(len(piece) * _COMPRESSION_RATIO_MAX)) if compress else None
    if packed is None or len(packed) * size // len(piece) > _COMPRESSED_MAX:
        yield bytes((TAG_STRING,)) + encode_length(size) + piece
        while piece := text.read_chunk():
            yield piece
        return
    done = deque([packed])
    while piece := text.read_chunk():
        done.append(lzf.compress(piece, len(piece)) or lzf.encode_as_literals(piece))
        if len(done) % 2:
            yield b""
    yield bytes((TAG_STRING,)) + encode_lzf_header(sum(map(len, done)), size) + done.popleft()
    while done:
        yield done.popleft()


ENCODING = RdbEncoding("string", {TAG_STRING: load}, (bytes, int, bytearray), save, save_chunked)
