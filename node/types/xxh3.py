"""XXH3 with seed 0: 64 bits for string digests (DIGEST, SET IFDEQ, DELEX IFDEQ), and 128 bits for stream message IDs.

The algorithm is defined at https://github.com/Cyan4973/xxHash/blob/dev/doc/xxhash_spec.md. In pure Python it costs
about 40 ns per byte.
"""

from __future__ import annotations

from struct import iter_unpack, unpack, unpack_from

_MASK = (1 << 64) - 1
_LOW = (1 << 32) - 1
_PRIME32_1, _PRIME32_2, _PRIME32_3 = 0x9E3779B1, 0x85EBCA77, 0xC2B2AE3D
_PRIME64_1, _PRIME64_2, _PRIME64_3 = 0x9E3779B185EBCA87, 0xC2B2AE3D27D4EB4F, 0x165667B19E3779F9
_PRIME64_4, _PRIME64_5 = 0x85EBCA77C2B2AE63, 0x27D4EB2F165667C5
_MX1, _MX2 = 0x165667919E3779F9, 0x9FB21C651E98DF25

_SECRET = bytes.fromhex(
    "b8fe6c3923a44bbe7c01812cf721ad1cded46de9839097db7240a4a4b7b3671fcb79e64eccc0e578825ad07dccff7221"
    "b8084674f743248ee03590e6813a264c3c2852bb91c300cb88d0658b1b532ea371644897a20df94e3819ef46a9deacd8a8"
    "fa763fe39c343ff9dcbbc7c70b4f1d8a51e04bcdb45931c89f7ec9d9787364eac5ac8334d3ebc3c581a0fffa1363eb17"
    "0ddd51b7f0da49d316552629d4689e2b16be587d47a1fc8ff8b8d17ad031ce45cb3a8f95160428afd7fbcabb4b407e"
)
_STRIPE = 64
_STRIPES_IN_BLOCK = (len(_SECRET) - _STRIPE) // 8
_KEYS = [unpack_from("<8Q", _SECRET, 8 * offset) for offset in range(_STRIPES_IN_BLOCK)]
_SCRAMBLE = unpack_from("<8Q", _SECRET, len(_SECRET) - _STRIPE)


def _read_u64(text: bytes, offset: int) -> int:
    """Return the little-endian 64-bit integer at `offset` in `text`."""
    return int.from_bytes(text[offset : offset + 8], "little")


def _multiply_fold(left: int, right: int) -> int:
    """Multiply two 64-bit integers, and return the XOR of the two halves of the 128-bit product."""
    product = left * right
    return (product ^ product >> 64) & _MASK


def _avalanche(number: int) -> int:
    """Apply XXH3's final bit mixing to a 64-bit `number`."""
    number = (number ^ number >> 37) * _MX1 & _MASK
    return number ^ number >> 32


def _avalanche64(number: int) -> int:
    """Apply XXH64's final bit mixing to a 64-bit `number`. XXH3 uses it for inputs of up to 3 bytes."""
    number = (number ^ number >> 33) * _PRIME64_2 & _MASK
    number = (number ^ number >> 29) * _PRIME64_3 & _MASK
    return number ^ number >> 32


def digest(text: bytes) -> int:
    """Return the 64-bit XXH3 hash of `text`."""
    size = len(text)
    if size <= 16:
        return _hash_up_to_16(text, size)
    if size <= 128:
        return _hash_17_to_128(text, size)
    if size <= 240:
        return _hash_129_to_240(text, size)
    return _hash_long(text, size)


def hex_digest(text: bytes) -> bytes:
    """Return the 64-bit XXH3 hash of `text` as 16 hexadecimal digits, as DIGEST does."""
    return b"%016x" % digest(text)


def _hash_up_to_16(text: bytes, size: int) -> int:
    """Return the 64-bit hash of `text`, whose length `size` is at most 16 bytes."""
    if size > 8:
        low = _read_u64(_SECRET, 24) ^ _read_u64(_SECRET, 32)
        high = _read_u64(_SECRET, 40) ^ _read_u64(_SECRET, 48)
        first, last = _read_u64(text, 0) ^ low, _read_u64(text, size - 8) ^ high
        swapped = int.from_bytes(first.to_bytes(8, "little"), "big")
        return _avalanche(size + swapped + last + _multiply_fold(first, last) & _MASK)
    if size >= 4:
        flip = _read_u64(_SECRET, 8) ^ _read_u64(_SECRET, 16)
        first, last = int.from_bytes(text[:4], "little"), int.from_bytes(text[-4:], "little")
        number = (last + (first << 32)) ^ flip
        number ^= (number << 49 | number >> 15) & _MASK ^ (number << 24 | number >> 40) & _MASK
        number = number * _MX2 & _MASK
        number ^= (number >> 35) + size
        number = number * _MX2 & _MASK
        return number ^ number >> 28
    if size:
        combined = text[0] << 16 | text[size >> 1] << 24 | text[-1] | size << 8
        flip = int.from_bytes(_SECRET[:4], "little") ^ int.from_bytes(_SECRET[4:8], "little")
        return _avalanche64(combined ^ flip)
    return _avalanche64(_read_u64(_SECRET, 56) ^ _read_u64(_SECRET, 64))


def _mix_16_bytes(text: bytes, offset: int, secret_offset: int) -> int:
    """Return XXH3's 64-bit mix of the 16 bytes of `text` at `offset` and the 16 secret bytes at `secret_offset`.

    The secret is XXH3's fixed table of pseudo-random bytes.
    """
    return _multiply_fold(
        _read_u64(text, offset) ^ _read_u64(_SECRET, secret_offset),
        _read_u64(text, offset + 8) ^ _read_u64(_SECRET, secret_offset + 8),
    )


def _hash_17_to_128(text: bytes, size: int) -> int:
    """Return the 64-bit hash of `text`, whose length `size` is 17 to 128 bytes."""
    total = size * _PRIME64_1
    for step in reversed(range((size - 1) // 32 + 1)):
        total += _mix_16_bytes(text, 16 * step, 32 * step) + _mix_16_bytes(text, size - 16 * (step + 1), 32 * step + 16)
    return _avalanche(total & _MASK)


def _hash_129_to_240(text: bytes, size: int) -> int:
    """Return the 64-bit hash of `text`, whose length `size` is 129 to 240 bytes."""
    total = size * _PRIME64_1
    for step in range(8):
        total += _mix_16_bytes(text, 16 * step, 16 * step)
    total = _avalanche(total & _MASK)
    for step in range(8, size // 16):
        total += _mix_16_bytes(text, 16 * step, 16 * (step - 8) + 3)
    total += _mix_16_bytes(text, size - 16, 136 - 17)
    return _avalanche(total & _MASK)


def _accumulate(lanes: list[int], words: tuple[int, ...], keys: tuple[int, ...]) -> None:
    """Mix 64 bytes of input into XXH3's eight accumulators (`lanes`), in place.

    `words` is the input and `keys` the corresponding part of XXH3's constant secret, each as eight 64-bit integers.
    """
    for index in range(8):
        word = words[index]
        keyed = word ^ keys[index]
        lanes[index ^ 1] += word
        lanes[index] += (keyed & _LOW) * (keyed >> 32)


def _accumulate_stripes(text: bytes, size: int) -> list[int]:
    """Run XXH3's main loop over `text`, whose length `size` is above 240 bytes, and return its eight 64-bit accumulators."""
    lanes = [_PRIME32_3, _PRIME64_1, _PRIME64_2, _PRIME64_3, _PRIME64_4, _PRIME32_2, _PRIME64_5, _PRIME32_1]
    stripes = (size - 1) // _STRIPE
    for number, words in enumerate(iter_unpack("<8Q", memoryview(text)[: stripes * _STRIPE])):
        stripe_in_block = number % _STRIPES_IN_BLOCK
        _accumulate(lanes, words, _KEYS[stripe_in_block])
        if stripe_in_block == _STRIPES_IN_BLOCK - 1:
            for index in range(8):
                lane = lanes[index] & _MASK
                lanes[index] = (lane ^ lane >> 47 ^ _SCRAMBLE[index]) * _PRIME32_1 & _MASK
    _accumulate(lanes, unpack("<8Q", text[-_STRIPE:]), unpack_from("<8Q", _SECRET, len(_SECRET) - _STRIPE - 7))
    return [lane & _MASK for lane in lanes]


def _merge_accumulators(lanes: list[int], secret_offset: int, total: int) -> int:
    """Combine XXH3's eight accumulators (`lanes`) and the initial value `total` into a 64-bit hash, and return it.

    `secret_offset` selects the 64 bytes of XXH3's constant secret that are mixed in.
    """
    for index in range(0, 8, 2):
        left, right = _read_u64(_SECRET, secret_offset + 8 * index), _read_u64(_SECRET, secret_offset + 8 + 8 * index)
        total += _multiply_fold(lanes[index] ^ left, lanes[index + 1] ^ right)
    return _avalanche(total & _MASK)


def _hash_long(text: bytes, size: int) -> int:
    """Return the 64-bit hash of `text`, whose length `size` is more than 240 bytes."""
    return _merge_accumulators(_accumulate_stripes(text, size), 11, size * _PRIME64_1)


# 128 bits -------------------------------------------------------------------------------------------------------------


def digest128(text: bytes) -> tuple[int, int]:
    """Return the low and high halves of the 128-bit XXH3 hash of `text`, which must have at least 8 bytes."""
    size = len(text)
    if size <= 8:
        return _hash128_of_8(text)
    if size <= 16:
        return _hash128_9_to_16(text, size)
    if size <= 240:
        return _hash128_17_to_240(text, size)
    lanes = _accumulate_stripes(text, size)
    last = len(_SECRET) - _STRIPE - 11
    return _merge_accumulators(lanes, 11, size * _PRIME64_1), _merge_accumulators(lanes, last, ~(size * _PRIME64_2) & _MASK)


def _hash128_of_8(text: bytes) -> tuple[int, int]:
    """Return the low and high halves of the 128-bit hash of exactly 8 bytes."""
    product = (_read_u64(text, 0) ^ _read_u64(_SECRET, 16) ^ _read_u64(_SECRET, 24)) * (_PRIME64_1 + 32)
    low = product & _MASK
    high = (product >> 64) + (low << 1) & _MASK
    low ^= high >> 3
    low = (low ^ low >> 35) * _MX2 & _MASK
    return low ^ low >> 28, _avalanche(high)


def _hash128_9_to_16(text: bytes, size: int) -> tuple[int, int]:
    """Return the low and high halves of the 128-bit hash of `text`, whose length `size` is 9 to 16 bytes."""
    first, last = _read_u64(text, 0), _read_u64(text, size - 8)
    product = (first ^ last ^ _read_u64(_SECRET, 32) ^ _read_u64(_SECRET, 40)) * _PRIME64_1
    low = product + (size - 1 << 54) & _MASK
    last ^= _read_u64(_SECRET, 48) ^ _read_u64(_SECRET, 56)
    high = (product >> 64) + last + (last & _LOW) * (_PRIME32_2 - 1) & _MASK
    low ^= int.from_bytes(high.to_bytes(8, "little"), "big")
    product = low * _PRIME64_2
    return _avalanche(product & _MASK), _avalanche((product >> 64) + high * _PRIME64_2 & _MASK)


def _hash128_17_to_240(text: bytes, size: int) -> tuple[int, int]:
    """Return the low and high halves of the 128-bit hash of `text`, whose length `size` is 17 to 240 bytes."""
    low, high = size * _PRIME64_1 & _MASK, 0

    def mix(first_offset: int, second_offset: int, secret_offset: int) -> None:
        """Mix the 16 input bytes at each of `first_offset` and `second_offset` into the enclosing `low` and `high`
        accumulators.

        It uses 32 bytes of XXH3's secret, starting at `secret_offset`.
        """
        nonlocal low, high
        low = (
            low + _mix_16_bytes(text, first_offset, secret_offset) & _MASK
            ^ _read_u64(text, second_offset) + _read_u64(text, second_offset + 8) & _MASK
        )
        high = (
            high + _mix_16_bytes(text, second_offset, secret_offset + 16) & _MASK
            ^ _read_u64(text, first_offset) + _read_u64(text, first_offset + 8) & _MASK
        )

    if size <= 128:
        for step in reversed(range((size - 1) // 32 + 1)):
            mix(16 * step, size - 16 * (step + 1), 32 * step)
    else:
        for offset in range(0, 128, 32):
            mix(offset, offset + 16, offset)
        low, high = _avalanche(low), _avalanche(high)
        for offset in range(128, size - 31, 32):
            mix(offset, offset + 16, 3 + offset - 128)
        mix(size - 16, size - 32, 136 - 17 - 16)
    total = low * _PRIME64_1 + high * _PRIME64_4 + size * _PRIME64_2
    return _avalanche(low + high & _MASK), -_avalanche(total & _MASK) & _MASK
