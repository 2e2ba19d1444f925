"""The hashes under the probabilistic types. They must be the same on every node, since filters are replicated as bits: so
these are RedisBloom's, which other servers with that module compute too. The native engine has them in C (`use`)."""

from __future__ import annotations

from collections.abc import Callable
from hashlib import blake2b
from struct import Struct, unpack_from

_PAIR = Struct("<QQ")
_MASK_64, _MASK_32 = (1 << 64) - 1, (1 << 32) - 1
_MULTIPLIER_64, _MULTIPLIER_32 = 0xC6A4A7935BD1E995, 0x5BD1E995

VALUE_BYTES_MAX = 512 * 1024 * 1024
"""No probabilistic value may take more: as much as the longest string."""

HashFunction = Callable[[bytes, int], int]


def _murmur64(text: bytes, seed: int) -> int:
    """MurmurHash64A, by Austin Appleby."""
    size = len(text)
    number = seed ^ (size * _MULTIPLIER_64 & _MASK_64)
    for word in unpack_from(f"<{size >> 3}Q", text):
        word = word * _MULTIPLIER_64 & _MASK_64
        word = (word ^ word >> 47) * _MULTIPLIER_64 & _MASK_64
        number = (number ^ word) * _MULTIPLIER_64 & _MASK_64
    if size & 7:
        number = (number ^ int.from_bytes(text[size & ~7 :], "little")) * _MULTIPLIER_64 & _MASK_64
    number = (number ^ number >> 47) * _MULTIPLIER_64 & _MASK_64
    return number ^ number >> 47


def _murmur32(text: bytes, seed: int) -> int:
    """MurmurHash2, by the same."""
    size = len(text)
    number = (seed ^ size) & _MASK_32
    for word in unpack_from(f"<{size >> 2}I", text):
        word = word * _MULTIPLIER_32 & _MASK_32
        word = (word ^ word >> 24) * _MULTIPLIER_32 & _MASK_32
        number = number * _MULTIPLIER_32 & _MASK_32 ^ word
    if size & 3:
        number = (number ^ int.from_bytes(text[size & ~3 :], "little")) * _MULTIPLIER_32 & _MASK_32
    number = (number ^ number >> 13) * _MULTIPLIER_32 & _MASK_32
    return number ^ number >> 15


_implementations: list[HashFunction] = [_murmur64, _murmur32]


def set_implementations(murmur64: HashFunction, murmur32: HashFunction) -> None:
    """Compute them with these from now on."""
    _implementations[:] = murmur64, murmur32


def murmur64(text: bytes, seed: int) -> int:
    """MurmurHash64A: 64 bits, as is the seed."""
    return _implementations[0](text, seed)


def murmur32(text: bytes, seed: int) -> int:
    """MurmurHash2: 32 bits, as is the seed."""
    return _implementations[1](text, seed)


def compute_legacy_hashes(item: bytes) -> tuple[int, int]:
    """Two independent numbers of 64 bits, the second odd: what values go by that were made before these hashes were
    RedisBloom's (`old`). They keep their bits, and so their hash."""
    first, second = _PAIR.unpack(blake2b(item, digest_size=16).digest())
    return first, second | 1
