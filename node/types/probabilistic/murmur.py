"""The hash functions of the probabilistic types.

They must be the same on every node, because filters are replicated as raw bits, so they are the ones that RedisBloom
uses. The native engine has C versions.
"""

from collections.abc import Callable
from hashlib import blake2b
from struct import Struct, unpack_from

from hashslot.node.native.choice import prefer_native

_PAIR = Struct("<QQ")
_MASK_64, _MASK_32 = (1 << 64) - 1, (1 << 32) - 1
_MULTIPLIER_64, _MULTIPLIER_32 = 0xC6A4A7935BD1E995, 0x5BD1E995

VALUE_BYTES_MAX = 512 * 1024 * 1024
"""The size limit of a probabilistic value, which equals that of a string."""

HashFunction = Callable[[bytes, int], int]


def _murmur64(text: bytes, seed: int) -> int:
    """Compute Austin Appleby's MurmurHash64A in pure Python."""
    size = len(text)
    state = seed ^ (size * _MULTIPLIER_64 & _MASK_64)
    for word in unpack_from(f"<{size >> 3}Q", text):
        word = word * _MULTIPLIER_64 & _MASK_64
        word = (word ^ word >> 47) * _MULTIPLIER_64 & _MASK_64
        state = (state ^ word) * _MULTIPLIER_64 & _MASK_64
    if size & 7:
        state = (state ^ int.from_bytes(text[size & ~7 :], "little")) * _MULTIPLIER_64 & _MASK_64
    state = (state ^ state >> 47) * _MULTIPLIER_64 & _MASK_64
    return state ^ state >> 47


def _murmur32(text: bytes, seed: int) -> int:
    """Compute Austin Appleby's 32-bit MurmurHash2 in pure Python."""
    size = len(text)
    state = (seed ^ size) & _MASK_32
    for word in unpack_from(f"<{size >> 2}I", text):
        word = word * _MULTIPLIER_32 & _MASK_32
        word = (word ^ word >> 24) * _MULTIPLIER_32 & _MASK_32
        state = state * _MULTIPLIER_32 & _MASK_32 ^ word
    if size & 3:
        state = (state ^ int.from_bytes(text[size & ~3 :], "little")) * _MULTIPLIER_32 & _MASK_32
    state = (state ^ state >> 13) * _MULTIPLIER_32 & _MASK_32
    return state ^ state >> 15


murmur64 = prefer_native("murmur64", _murmur64)
murmur32 = prefer_native("murmur32", _murmur32)


def compute_legacy_hashes(item: bytes) -> tuple[int, int]:
    """Return two independent 64-bit BLAKE2b hashes of `item`, of which the second is odd.

    Filters and sketches saved by early hashslot versions (marked `legacy`) were built with these hashes instead of
    RedisBloom's, so they must keep using them.
    """
    first, second = _PAIR.unpack(blake2b(item, digest_size=16).digest())
    return first, second | 1
