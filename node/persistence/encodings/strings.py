"""Strings: type 0, whether they are bytes, an integer or changed in place.

Long ones are read, compressed and written in pieces.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator

from hashslot.node.persistence import lzf
from hashslot.node.persistence.encodings.base import Encoding, Pieces
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.primitives import Cursor, encode_int, encode_length, encode_packed_lengths, encode_string
from hashslot.node.types.string_snapshot import LONG, Reading

TAG_STRING = 0
_PACKED_MAX = 1 << 25
"""Bytes. The compressed length stands in front, so what is compressed waits for the last piece; no more than about this."""
_WORTH = 7 / 8
"""A string is compressed when that makes its first piece so much smaller."""


def load(cursor: Cursor) -> bytes | int:
    """The string as the keyspace holds it: an int where it is a canonical 64-bit integer, else bytes."""
    return cursor.string_value()


def save(value: bytes | int | bytearray, options: SaveOptions) -> tuple[bytes, bytes]:
    """See `Saver`."""
    if isinstance(value, int):
        return b"\x00", encode_int(value)
    return b"\x00", encode_string(bytes(value), options.compress)


def save_piecewise(value: bytes | int | bytearray, options: SaveOptions) -> Iterator[bytes]:
    """See `PiecewiseSaver`. A long string may change meanwhile."""
    if isinstance(value, int) or len(value) <= LONG:
        return Pieces([b"".join(save(value, options))])
    return Pieces(_pieces(Reading(value), options.compress))


def _pieces(text: Reading, compress: bool) -> Iterator[bytes]:
    size, piece = len(text), text.take()
    packed = lzf.compress(piece, int(len(piece) * _WORTH)) if compress else None
    if packed is None or len(packed) * size // len(piece) > _PACKED_MAX:
        yield bytes((TAG_STRING,)) + encode_length(size) + piece
        while piece := text.take():
            yield piece
        return
    done = deque([packed])
    while piece := text.take():
        done.append(lzf.compress(piece, len(piece)) or lzf.as_it_is(piece))
        if len(done) % 2:
            yield b""
    yield bytes((TAG_STRING,)) + encode_packed_lengths(sum(map(len, done)), size) + done.popleft()
    while done:
        yield done.popleft()


ENCODING = Encoding("string", {TAG_STRING: load}, (bytes, int, bytearray), save, save_piecewise)
