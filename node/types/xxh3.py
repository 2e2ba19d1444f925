"""XXH3 with seed 0: 64 bits for string digests (DIGEST, SET IFDEQ, DELEX IFDEQ), and 128 bits for stream message IDs.

The `xxhash` package is imported on first use, because most nodes never need it.
"""

from __future__ import annotations


def hex_digest(text: bytes) -> bytes:
    """Return the 64-bit XXH3 hash of `text` as 16 hexadecimal digits, as DIGEST does."""
    import xxhash

    return b"%016x" % xxhash.xxh3_64_intdigest(text)


def digest128(text: bytes) -> tuple[int, int]:
    """Return the low and high halves of the 128-bit XXH3 hash of `text`."""
    import xxhash

    high, low = divmod(xxhash.xxh3_128_intdigest(text), 1 << 64)
    return low, high
