"""LZF, the compression inside RDB: the native engine's, or python-neo-lzf's, else reading only.

Without either strings are written uncompressed, which every server reads; what others compressed is still read, by a slower
decoder in Python.
"""

from __future__ import annotations

from collections.abc import Callable

from hashslot.node.persistence.errors import RdbError

_MAX_EXPANSION = 88
"""Three compressed bytes stand for at most 264: a longer claim is a lie and is refused before memory is taken."""

_LITERAL_RUN_MAX = 32

Compress = Callable[[bytes, int], bytes | None]


def decompress_python(data: bytes, length: int) -> bytes:
    """Expand `data` to exactly `length` bytes. Errors: RdbError when it is damaged or of another length."""
    out = bytearray()
    pos, end = 0, len(data)
    while pos < end:
        control = data[pos]
        pos += 1
        if control < 32:
            stop = pos + control + 1
            if stop > end:
                raise RdbError("LZF: a literal run is cut short")
            out += data[pos:stop]
            pos = stop
        else:
            count = control >> 5
            if count == 7:
                if pos >= end:
                    raise RdbError("LZF: a back reference is cut short")
                count += data[pos]
                pos += 1
            if pos >= end:
                raise RdbError("LZF: a back reference is cut short")
            distance = ((control & 31) << 8 | data[pos]) + 1
            pos += 1
            count += 2
            start = len(out) - distance
            if start < 0:
                raise RdbError("LZF: a back reference points before the start")
            if distance >= count:
                out += out[start : start + count]
            else:
                piece = bytes(out[start:])
                out += (piece * (count // distance + 1))[:count]
        if len(out) > length:
            break
    if len(out) != length:
        raise RdbError("LZF: the decompressed length differs from the announced one")
    return bytes(out)


def _no_compression(data: bytes, limit: int) -> bytes | None:
    return None


try:
    import lzf as _lzf
except ImportError:
    AVAILABLE = False
    compress: Compress = _no_compression
    _decompress_native: Callable[[bytes, int], bytes | None] | None = None
else:

    def _compress_with_library(data: bytes, limit: int) -> bytes | None:
        """It takes one byte more than it is told, and the servers do not."""
        packed: bytes | None = _lzf.compress(data, limit - 1) if limit > 1 else None
        return packed

    AVAILABLE = True
    compress = _compress_with_library
    _decompress_native = _lzf.decompress


def set_implementation(native: Compress, expand: Callable[[bytes, int], bytes | None]) -> None:
    """Compress and decompress by these functions, which make the same bytes."""
    global AVAILABLE, compress, _decompress_native
    AVAILABLE, compress, _decompress_native = True, native, expand


def encode_as_literals(text: bytes) -> bytes:
    """The compressed form of a text that can not be made shorter: it is longer by a 32nd. What is put together from the
    compressed forms of several texts is that of these texts put together."""
    return b"".join(
        [
            bytes((len(run) - 1,)) + run
            for run in (text[at : at + _LITERAL_RUN_MAX] for at in range(0, len(text), _LITERAL_RUN_MAX))
        ]
    )


def decompress(data: bytes, length: int) -> bytes:
    """Expand `data` to exactly `length` bytes. Errors: RdbError when damaged, or of another length than announced.

    Memory: never more than 88 times `data`, whatever `length` claims.
    """
    if length <= 0 or length > len(data) * _MAX_EXPANSION:
        raise RdbError(f"LZF: {len(data)} bytes cannot decompress to {length}")
    if _decompress_native is None:
        return decompress_python(data, length)
    try:
        out = _decompress_native(data, length)
    except (ValueError, OverflowError) as error:
        raise RdbError("LZF: the compressed bytes are damaged") from error
    if out is None or len(out) != length:
        raise RdbError("LZF: damaged, or the decompressed length differs from the announced one")
    return out
