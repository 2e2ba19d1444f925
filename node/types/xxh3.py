"""XXH3 with seed 0: 64 bits for string digests (DIGEST, SET IFDEQ, DELEX IFDEQ), and 128 bits for stream message IDs.

The `xxhash` package is imported on first use, because most nodes never need it.
"""

from collections.abc import Callable
from functools import cache


@cache
def _load_functions() -> tuple[Callable[[bytes], int], Callable[[bytes], int]]:
    """Return the 64-bit and the 128-bit hash function. An import statement would take longer than hashing."""
    import xxhash

    return xxhash.xxh3_64_intdigest, xxhash.xxh3_128_intdigest


def hex_digest(text: bytes) -> bytes:
    """Return the 64-bit XXH3 hash of `text` as 16 hexadecimal digits, as DIGEST does."""
    return b"%016x" % _load_functions()[0](text)


def digest128(text: bytes) -> tuple[int, int]:
    """Return the low and high halves of the 128-bit XXH3 hash of `text`."""
    high, low = divmod(_load_functions()[1](text), 1 << 64)
    return low, high
