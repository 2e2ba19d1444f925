"""LZF, the compression used in RDB. It comes from the native engine or from python-neo-lzf.

Without either, strings are written uncompressed, which every server reads, and compressed strings are read by a slower
decoder in Python.
"""

from collections.abc import Callable

from hashslot.node.binary.errors import RdbError
from hashslot.node.native.choice import prefer_native

_MAX_EXPANSION = 88
"""Three compressed bytes expand to at most 264. A larger claimed length is rejected before memory is allocated."""

_LITERAL_RUN_MAX = 32

Compress = Callable[[bytes, int], bytes | None]


def decompress_python(data: bytes, length: int) -> bytes:
    """Decompress `data` to exactly `length` bytes in pure Python. Raises RdbError if it is damaged or of another length."""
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
                pattern = bytes(out[start:])
                out += (pattern * (count // distance + 1))[:count]
        if len(out) > length:
            break
    if len(out) != length:
        raise RdbError("LZF: the decompressed length differs from the announced one")
    return bytes(out)


def _no_compression(data: bytes, limit: int) -> bytes | None:
    """Stand in for `compress` when LZF is unavailable: always return None."""
    return None


try:
    import lzf as _lzf
except ImportError:
    compress: Compress = _no_compression
    _decompress_native: Callable[[bytes, int], bytes | None] | None = None
else:

    def _compress_with_library(data: bytes, limit: int) -> bytes | None:
        """Compress `data` with python-neo-lzf. Return None if the result does not fit in `limit` bytes.

        The library can exceed its limit by one byte, unlike Redis, so it is given one byte less.
        """
        packed: bytes | None = _lzf.compress(data, limit - 1) if limit > 1 else None
        return packed

    compress = _compress_with_library
    _decompress_native = _lzf.decompress

compress = prefer_native("lzf_compress", compress)
_decompress_native = prefer_native("lzf_decompress", _decompress_native)


def encode_as_literals(text: bytes) -> bytes:
    """Encode incompressible `text` as LZF literal runs, which adds one byte in 32.

    LZF streams can be concatenated, so the result can be mixed with compressed chunks.
    """
    return b"".join(
        [
            bytes((len(run) - 1,)) + run
            for run in (text[start : start + _LITERAL_RUN_MAX] for start in range(0, len(text), _LITERAL_RUN_MAX))
        ]
    )


def decompress(data: bytes, length: int) -> bytes:
    """Decompress `data` to exactly `length` bytes. Allocates at most 88 times the size of `data`, whatever `length` claims.

    Raises: RdbError if the data is damaged or of another length.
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
