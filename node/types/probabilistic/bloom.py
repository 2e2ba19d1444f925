"""Scalable Bloom filters: layers of bits, each larger and with a lower error rate than the one before.

A layer for n items with error rate e has -n * ln(e) / ln(2)^2 bits and uses ln(2) * bits / n hash functions (Bloom,
1970). The first layer has half the requested error rate and each further layer halves it again, so the total stays
within the requested rate (Almeida et al., "Scalable Bloom Filters", 2007). Bit positions and the dump format match
RedisBloom, so servers with that module can read these filters.

A `legacy` filter was created by a hashslot version that did not match RedisBloom. It uses a different hash function and
a growing step between bit positions.
"""

import math
import sys
from collections.abc import Iterator
from struct import Struct, error

from hashslot.node.native.choice import prefer_native
from hashslot.node.types.probabilistic.murmur import VALUE_BYTES_MAX, compute_legacy_hashes, murmur64

DEFAULT_EXPANSION = 2
EXPANSION_MAX = 32768
ERROR_RATE_MAX = 0.25
"""Higher requested error rates are lowered to this."""

CHUNK_BYTES = 16 * 1024 * 1024
"""The maximum size of one BF.SCANDUMP chunk."""

_TIGHTENING = 0.5
_FILTER_BYTES, _LAYER_BYTES = 32, 64
"""The sizes of RedisBloom's structs, which BF.INFO includes in the size."""
_HASHES_MAX = 1100
_LAYERS_MAX = 4096

_SEED = 0xC6A4A7935BD1E995
_MASK = (1 << 64) - 1
_LN2, _LN2_SQUARED = 0.693147180559945, 0.480453013918201
"""Rounded as in RedisBloom, so that the number of bits and hash functions comes out the same."""

_LEGACY_MAGIC = b"HSBF1"
_LEGACY_HEADER = Struct("<QII")
_LEGACY_LAYER = Struct("<QQdQI")
"""The dump header formats of a legacy filter."""

_HEADER = Struct("<QIII")
_LAYER = Struct("<QQQddIQB")
EXACT_SIZE, HASH_OF_64_BITS, NEVER_GROWS = 1, 4, 8
"""Option bits in a dump header and in a saved filter."""


class FilterFull(Exception):
    """The filter is full and is not allowed to grow."""


class FilterTooLarge(Exception):
    """The filter, or the layer that it needs, would exceed the size limit for a value."""


class BadDump(Exception):
    """The header or chunk is not part of a valid filter dump."""


class BloomLayer:
    """One fixed-size Bloom filter. `count` is the number of items added, and `size` the number of bits."""

    __slots__ = ("bits", "capacity", "count", "error_rate", "hashes", "legacy", "size")

    def __init__(self, capacity: int, error_rate: float, legacy: bool = False) -> None:
        """Create an empty fixed-size Bloom filter, sized for `capacity` items at the false-positive rate `error_rate`.

        `legacy` selects the bit positions of early hashslot versions instead of RedisBloom's.

        Raises: FilterTooLarge if its bits would exceed the size limit for a value.
        """
        self.capacity = capacity
        self.error_rate = error_rate
        self.legacy = legacy
        bits_per_item = self.bits_per_item
        if capacity * bits_per_item > VALUE_BYTES_MAX * 8:
            raise FilterTooLarge
        self.hashes = math.ceil(_LN2 * bits_per_item)
        self.size = max(-(-int(capacity * bits_per_item) // 64) * 64, 64)
        self.bits = bytearray(self.size // 8)
        self.count = 0

    @property
    def bits_per_item(self) -> float:
        """The number of bits that the filter needs for each item, in order to achieve its false-positive rate."""
        return -(math.log(self.error_rate) / _LN2_SQUARED)

    def _iter_bit_positions(self, start: int, step: int) -> Iterator[int]:
        """Yield the indexes of the filter bits that stand for one item, derived from its two hashes `start` and `step`."""
        size = self.size
        for round_number in range(self.hashes):
            yield start % size
            start += step
            if self.legacy:
                step += round_number
            else:
                start &= _MASK

    def has_item(self, start: int, step: int) -> bool:
        """Return whether all bits are set for the item whose two hashes are `start` and `step`."""
        bits = self.bits
        return all(bits[position >> 3] >> (position & 7) & 1 for position in self._iter_bit_positions(start, step))

    def set_item(self, start: int, step: int) -> None:
        """Set the bits of the item whose two hashes are `start` and `step`."""
        bits = self.bits
        for position in self._iter_bit_positions(start, step):
            bits[position >> 3] |= 1 << (position & 7)

    def is_plausible(self) -> bool:
        """Return whether this sub-filter's capacity, error rate and item count are in range, to validate a loaded dump."""
        return 0 < self.capacity <= VALUE_BYTES_MAX * 8 and 0 < self.error_rate < 1 and self.count <= self.capacity

    def copy(self) -> BloomLayer:
        """Return an independent copy."""
        clone = BloomLayer.__new__(BloomLayer)
        clone.capacity, clone.error_rate, clone.count = self.capacity, self.error_rate, self.count
        clone.hashes, clone.size, clone.bits, clone.legacy = self.hashes, self.size, self.bits[:], self.legacy
        return clone


class Bloom:
    """A scalable Bloom filter.

    `expansion` is the growth factor from one layer to the next, or 0 if the filter never grows. For `legacy`, see the
    module docstring.

    Raises: FilterTooLarge, before allocating anything, if the filter would take too much memory.
    """

    __slots__ = ("expansion", "layers", "legacy")

    def __init__(self, capacity: int, error_rate: float, expansion: int = DEFAULT_EXPANSION) -> None:
        """Create an empty Bloom filter for `capacity` items at the false-positive rate `error_rate` (BF.RESERVE).

        When full, it adds a sub-filter that is `expansion` times larger; with 0 it never grows.

        Raises: FilterTooLarge if it would exceed the size limit for a value.
        """
        error_rate = min(error_rate, ERROR_RATE_MAX)
        if expansion:
            error_rate *= _TIGHTENING
        self.expansion = expansion
        self.legacy = False
        self.layers = [BloomLayer(capacity, max(error_rate, sys.float_info.min))]

    def _hash_item(self, item: bytes) -> tuple[int, int]:
        """Return the two hashes from which the bit positions of `item` are derived."""
        if self.legacy:
            return compute_legacy_hashes(item)
        start = murmur64(item, _SEED)
        return start, murmur64(item, start)

    def _has_item(self, item: bytes) -> bool:
        """Return whether any layer has all bits of `item`."""
        start, step = self._hash_item(item)
        return any(layer.has_item(start, step) for layer in reversed(self.layers))

    def _set_item(self, item: bytes) -> None:
        """Set the bits of `item` in the newest layer."""
        self.layers[-1].set_item(*self._hash_item(item))

    def __contains__(self, item: bytes) -> bool:
        """Return whether `item` may have been added. False is certain; True can be a false positive."""
        return (Bloom._has_item if self.legacy else _has_item)(self, item)

    def add(self, item: bytes) -> bool:
        """Add `item` and return True, or return False if it appears to be present already.

        Raises: FilterFull or FilterTooLarge if the filter is at capacity and cannot grow.
        """
        if item in self:
            return False
        newest = self.layers[-1]
        if newest.count >= newest.capacity:
            newest = self._grow()
        (Bloom._set_item if self.legacy else _set_item)(self, item)
        newest.count += 1
        return True

    def _grow(self) -> BloomLayer:
        """Append and return a new sub-filter with `expansion` times the capacity and half the error rate of the last one.

        Raises: FilterFull if the filter does not scale, FilterTooLarge if it would exceed the limits.
        """
        if not self.expansion:
            raise FilterFull
        newest = self.layers[-1]
        if len(self.layers) >= _LAYERS_MAX:
            raise FilterTooLarge
        capacity = newest.capacity * self.expansion
        error_rate = max(newest.error_rate * _TIGHTENING, sys.float_info.min)
        if self.bit_array_bytes + capacity * -math.log(error_rate) / math.log(2) ** 2 / 8 > VALUE_BYTES_MAX:
            raise FilterTooLarge
        layer = BloomLayer(capacity, error_rate, self.legacy)
        self.layers.append(layer)
        return layer

    @property
    def items(self) -> int:
        """The number of items inserted, as BF.INFO reports it. Items that appeared to be present already are not counted."""
        return sum([layer.count for layer in self.layers])

    @property
    def capacity(self) -> int:
        """The total number of items that the filter's current sub-filters are sized for. Beyond that, it has to grow."""
        return sum([layer.capacity for layer in self.layers])

    @property
    def bit_array_bytes(self) -> int:
        """The total size of the bit arrays of all sub-filters, in bytes."""
        return sum([len(layer.bits) for layer in self.layers])

    @property
    def memory(self) -> int:
        """The filter's memory usage in bytes, as BF.INFO reports it: its bit arrays plus RedisBloom's overhead."""
        return _FILTER_BYTES + len(self.layers) * _LAYER_BYTES + self.bit_array_bytes

    def copy(self) -> Bloom:
        """Return an independent copy."""
        clone = Bloom.__new__(Bloom)
        clone.expansion, clone.legacy = self.expansion, self.legacy
        clone.layers = [layer.copy() for layer in self.layers]
        return clone

    # BF.SCANDUMP and BF.LOADCHUNK -------------------------------------------------------------------------------------

    def dump_header(self) -> bytes:
        """Return the first BF.SCANDUMP chunk, which holds everything except the bits."""
        if not self.legacy:
            rows = [
                (
                    len(layer.bits),
                    layer.size,
                    layer.count,
                    layer.error_rate,
                    layer.bits_per_item,
                    layer.hashes,
                    layer.capacity,
                    0,
                )
                for layer in self.layers
            ]
            return _HEADER.pack(self.items, len(rows), self.options, self.expansion or DEFAULT_EXPANSION) + b"".join(
                [_LAYER.pack(*row) for row in rows]
            )
        parts = [_LEGACY_MAGIC, _LEGACY_HEADER.pack(self.expansion, len(self.layers), 0)]
        parts += [
            _LEGACY_LAYER.pack(layer.capacity, layer.count, layer.error_rate, layer.size, layer.hashes)
            for layer in self.layers
        ]
        return b"".join(parts)

    @property
    def options(self) -> int:
        """RedisBloom's option flags for this filter, as stored in dumps. Only `NEVER_GROWS` (NONSCALING) varies."""
        return EXACT_SIZE | HASH_OF_64_BITS | (0 if self.expansion else NEVER_GROWS)

    @classmethod
    def from_parameters(cls, options: int, expansion: int, layers: list[BloomLayer]) -> Bloom:
        """Build a Bloom filter from the parts of a RedisBloom dump.

        `options` is the dump's bit mask of flags such as NONSCALING, `expansion` the growth factor, and `layers` the
        sub-filters.

        Raises: BadDump if the fields are invalid, FilterTooLarge if the layers exceed the size limit.
        """
        if options & ~NEVER_GROWS != EXACT_SIZE | HASH_OF_64_BITS or not 1 <= len(layers) <= _LAYERS_MAX:
            raise BadDump  # Other options come from RedisBloom versions before 2.2.
        if expansion > EXPANSION_MAX:
            raise BadDump
        if sum([layer.size for layer in layers]) > VALUE_BYTES_MAX * 8:
            raise FilterTooLarge
        bloom = cls.__new__(cls)
        bloom.legacy, bloom.layers = False, layers
        bloom.expansion = 0 if options & NEVER_GROWS else expansion
        return bloom

    @classmethod
    def from_header(cls, text: bytes, *, empty: bool = True) -> Bloom:
        """Build a filter from `text`, the first chunk of BF.SCANDUMP, which holds its parameters but not its bits.

        If `empty` is true, the bit arrays are allocated and zeroed; otherwise the caller must supply them.

        Raises: BadDump if the header is invalid, FilterTooLarge if the filter exceeds the size limit.
        """
        bloom = cls._from_legacy_header(text) if text.startswith(_LEGACY_MAGIC) else cls._from_redisbloom_header(text)
        if empty:
            for layer in bloom.layers:
                layer.bits = bytearray(layer.size // 8)
        return bloom

    @classmethod
    def _from_redisbloom_header(cls, text: bytes) -> Bloom:
        """Build a filter from a BF.SCANDUMP header in RedisBloom's format, leaving its bit arrays unallocated.

        Raises: BadDump if the header is invalid, FilterTooLarge if the filter exceeds the size limit.
        """
        try:
            _, count, options, expansion = _HEADER.unpack_from(text)
            rows = list(_LAYER.iter_unpack(text[_HEADER.size :]))
        except error:
            raise BadDump from None
        if count != len(rows) or any(row[0] * 8 != row[1] or row[7] for row in rows):
            raise BadDump
        layers = [restore_layer(row[6], row[2], row[3], row[1], row[5]) for row in rows]
        return cls.from_parameters(options, expansion, layers)

    @classmethod
    def _from_legacy_header(cls, text: bytes) -> Bloom:
        """Build a filter from a BF.SCANDUMP header in early hashslot versions' format, leaving its bit arrays unallocated.

        Raises: BadDump if the header is invalid, FilterTooLarge if the filter exceeds the size limit.
        """
        start = len(_LEGACY_MAGIC) + _LEGACY_HEADER.size
        try:
            expansion, count, _ = _LEGACY_HEADER.unpack_from(text, len(_LEGACY_MAGIC))
            rows = list(_LEGACY_LAYER.iter_unpack(text[start:]))
        except error:
            raise BadDump from None
        if not 1 <= count == len(rows) <= _LAYERS_MAX or expansion > EXPANSION_MAX:
            raise BadDump
        if sum([row[3] for row in rows]) > VALUE_BYTES_MAX * 8:
            raise FilterTooLarge
        bloom = cls.__new__(cls)
        bloom.expansion, bloom.legacy = expansion, True
        bloom.layers = [restore_layer(*row, legacy=True) for row in rows]
        return bloom

    def dump_chunk(self, cursor: int) -> tuple[int, bytes]:
        """Return (next cursor, chunk of the filter's bits) for BF.SCANDUMP, or (0, b"") if no bits remain.

        `cursor` is 1 for the first chunk of bits, and after that the cursor from the previous call (a byte offset plus
        1).
        """
        offset = cursor - 1
        start = 0
        for layer in self.layers:
            if 0 <= offset - start < len(layer.bits):
                data = bytes(layer.bits[offset - start : offset - start + CHUNK_BYTES])
                return cursor + len(data), data
            start += len(layer.bits)
        return 0, b""

    def load_chunk(self, cursor: int, data: bytes) -> None:
        """Restore one chunk of the filter's bits (BF.LOADCHUNK). `cursor` and `data` are a pair that BF.SCANDUMP returned.

        Raises: BadDump if the chunk does not fit inside one sub-filter.
        """
        offset = cursor - 1 - len(data)
        for layer in self.layers:
            if 0 <= offset < len(layer.bits) and data and offset + len(data) <= len(layer.bits):
                layer.bits[offset : offset + len(data)] = data
                return
            offset -= len(layer.bits)
        raise BadDump


def restore_layer(
    capacity: int, count: int, error_rate: float, size: int, hashes: int, *, legacy: bool = False
) -> BloomLayer:
    """Validate the dumped parameters of one Bloom sub-filter and build it, leaving its bit array for the caller to fill.

    It holds `count` items in `size` bits, with `hashes` hash functions. `legacy` selects the bit positions of early
    hashslot versions.

    Raises: BadDump if a field is out of range.
    """
    layer = BloomLayer.__new__(BloomLayer)
    layer.capacity, layer.count, layer.error_rate = capacity, count, error_rate
    layer.size, layer.hashes, layer.legacy = size, hashes, legacy
    if not layer.is_plausible() or not 64 <= size <= VALUE_BYTES_MAX * 8 or size % 64 or not 1 <= hashes <= _HASHES_MAX:
        raise BadDump
    layer.bits = bytearray()
    return layer


# The kernels. Their native forms do not support a legacy filter.
_has_item = prefer_native("has_bloom_item", Bloom._has_item)
_set_item = prefer_native("set_bloom_item", Bloom._set_item)
