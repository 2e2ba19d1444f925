"""Strings: RDB type 0, for values held as bytes, int or bytearray.

Long strings are read, compressed and written in chunks.
"""

from collections import deque
from collections.abc import Iterator

from hashslot.node.binary import lzf
from hashslot.node.binary.primitives import RdbCursor, encode_int, encode_length, encode_lzf_header, encode_string
from hashslot.node.persistence.encodings.base import RdbEncoding, ValueChunks
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.types.string_snapshot import LONG_STRING_BYTES, StringSnapshot

TAG_STRING = 0
_COMPRESSED_MAX = 1 << 25
"""The compressed length comes first, so compressed output is buffered to the end. Above about this size,
none is attempted.
"""
_COMPRESSION_RATIO_MAX = 7 / 8
"""A long string is compressed if its first chunk shrinks to this fraction of its size."""


def load(cursor: RdbCursor) -> bytes | int:
    """Read a string as the keyspace stores it: an int if it is a canonical 64-bit integer, otherwise bytes."""
    return cursor.read_string_or_int()


def save(value: bytes | int | bytearray, options: SaveOptions) -> tuple[bytes, bytes]:
    """Encode the string `value` for an RDB file or DUMP, and return (type byte, encoded value)."""
    if isinstance(value, int):
        return b"\x00", encode_int(value)
    return b"\x00", encode_string(bytes(value), options.compress)


def save_chunked(value: bytes | int | bytearray, options: SaveOptions) -> Iterator[bytes]:
    """Return an iterator over the RDB encoding of a string in chunks, type byte first.

    The caller may modify `value` during iteration: the chunks keep its original contents.
    """
    if isinstance(value, int) or len(value) <= LONG_STRING_BYTES:
        return ValueChunks([b"".join(save(value, options))])
    return ValueChunks(_encode_chunks(StringSnapshot(value), options.compress))


def _encode_chunks(text: StringSnapshot, compress: bool) -> Iterator[bytes]:
    """Yield the RDB encoding of the long string `text` in chunks, type byte first.

    With `compress`, it is LZF-compressed if that helps. The compressed length comes first, so b"" is yielded between
    compression steps until it is known.
    """
    size, chunk = len(text), text.read_chunk()
    packed = lzf.compress(chunk, int(len(chunk) * _COMPRESSION_RATIO_MAX)) if compress else None
    if packed is None or len(packed) * size // len(chunk) > _COMPRESSED_MAX:
        yield bytes((TAG_STRING,)) + encode_length(size) + chunk
        while chunk := text.read_chunk():
            yield chunk
        return
    compressed = deque([packed])
    while chunk := text.read_chunk():
        compressed.append(lzf.compress(chunk, len(chunk)) or lzf.encode_as_literals(chunk))
        if len(compressed) % 2:
            yield b""
    yield bytes((TAG_STRING,)) + encode_lzf_header(sum(map(len, compressed)), size) + compressed.popleft()
    while compressed:
        yield compressed.popleft()


ENCODING = RdbEncoding("string", {TAG_STRING: load}, (bytes, int, bytearray), save, save_chunked)
