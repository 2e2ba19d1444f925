"""Bloom filters that grow: layers of bits, each larger and stricter than the one before.

A layer for n items with error rate e has -n * ln(e) / ln(2)^2 bits, and ln(2) * bits / n of them belong to an item
(Bloom, 1970). The layers' rates halve from one to the next, the first being half of what was asked for, so that all
together they err no more often than that (Almeida et al., "Scalable Bloom Filters", 2007). Where an item's bits lie, and
what a dump says, is as in RedisBloom, so that servers with that module read these filters.

A filter that is `old` was made before that was so: its bits are found by another hash, and at distances that grow.
"""

from __future__ import annotations

import math
import sys
from collections.abc import Iterator
from struct import Struct, error

from hashslot.node.types.murmur import VALUE_BYTES_MAX, compute_legacy_hashes, murmur64

DEFAULT_ERROR_RATE = 0.01
DEFAULT_CAPACITY = 100
DEFAULT_EXPANSION = 2
EXPANSION_MAX = 32768
ERROR_RATE_MAX = 0.25
"""What asks for more gets this."""

CHUNK_BYTES = 16 * 1024 * 1024
"""The most that one chunk of a dump holds."""

_TIGHTENING = 0.5
_FILTER_BYTES, _LAYER_BYTES = 32, 64
"""What Redis's structures around the bits take: part of what BF.INFO tells."""
_HASHES_MAX = 1100
_LAYERS_MAX = 4096

_SEED = 0xC6A4A7935BD1E995
_MASK = (1 << 64) - 1
_LN2, _LN2_SQUARED = 0.693147180559945, 0.480453013918201
"""As exact as in RedisBloom: how many bits belong to an item must come out the same."""

_LEGACY_MAGIC = b"HSBF1"
_LEGACY_HEADER = Struct("<QII")
_LEGACY_LAYER = Struct("<QQdQI")
"""Of a dump of an old one."""

_HEADER = Struct("<QIII")
_LAYER = Struct("<QQQddIQB")
EXACT_SIZE, HASH_OF_64_BITS, NEVER_GROWS = 1, 4, 8
"""Options in the head of a dump, and of a saved filter."""


class FilterFull(Exception):
    """Nothing more fits and the filter may not grow."""


class FilterTooLarge(Exception):
    """The filter, or the layer that it needs, would be larger than any value may be."""


class BadDump(Exception):
    """A chunk that no dump of a filter has."""


class BloomLayer:
    """One filter of fixed size. count: items added to it. size: in bits."""

    __slots__ = ("bits", "capacity", "count", "error_rate", "hashes", "legacy", "size")

    def __init__(self, capacity: int, error_rate: float, legacy: bool = False) -> None:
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
        """How many bits there are for each item."""
        return -(math.log(self.error_rate) / _LN2_SQUARED)

    def _iter_bit_positions(self, start: int, step: int) -> Iterator[int]:
        """The bits of an item with this pair of hashes."""
        size = self.size
        for turn in range(self.hashes):
            yield start % size
            start += step
            if self.legacy:
                step += turn
            else:
                start &= _MASK

    def has_item(self, start: int, step: int) -> bool:
        """Whether an item with this pair of hashes seems to be in here."""
        bits = self.bits
        return all(bits[place >> 3] >> (place & 7) & 1 for place in self._iter_bit_positions(start, step))

    def add(self, start: int, step: int) -> None:
        """Add an item that is not in here."""
        bits = self.bits
        for place in self._iter_bit_positions(start, step):
            bits[place >> 3] |= 1 << (place & 7)
        self.count += 1

    def is_plausible(self) -> bool:
        """Whether the numbers, which came from outside, are those of a filter."""
        return 0 < self.capacity <= VALUE_BYTES_MAX * 8 and 0 < self.error_rate < 1 and self.count <= self.capacity

    def copy(self) -> BloomLayer:
        """An equal one that shares nothing."""
        twin = BloomLayer.__new__(BloomLayer)
        twin.capacity, twin.error_rate, twin.count = self.capacity, self.error_rate, self.count
        twin.hashes, twin.size, twin.bits, twin.legacy = self.hashes, self.size, self.bits[:], self.legacy
        return twin


class Bloom:
    """A filter. expansion: how much larger the next layer is; 0 for a filter that never grows. old: see above.

    FilterTooLarge when it would take too much memory; nothing has been allocated then.
    """

    __slots__ = ("expansion", "layers", "legacy")

    def __init__(self, capacity: int, error_rate: float, expansion: int = DEFAULT_EXPANSION) -> None:
        error_rate = min(error_rate, ERROR_RATE_MAX)
        if expansion:
            error_rate *= _TIGHTENING
        self.expansion = expansion
        self.legacy = False
        self.layers = [BloomLayer(capacity, max(error_rate, sys.float_info.min))]

    def _hash_item(self, item: bytes) -> tuple[int, int]:
        if self.legacy:
            return compute_legacy_hashes(item)
        start = murmur64(item, _SEED)
        return start, murmur64(item, start)

    def __contains__(self, item: bytes) -> bool:
        start, step = self._hash_item(item)
        return any(layer.has_item(start, step) for layer in reversed(self.layers))

    def add(self, item: bytes) -> bool:
        """Add an item; False when it seems to be in here already. FilterFull, FilterTooLarge: it could not be added."""
        start, step = self._hash_item(item)
        for layer in reversed(self.layers):
            if layer.has_item(start, step):
                return False
        newest = self.layers[-1]
        if newest.count >= newest.capacity:
            newest = self._grow()
        newest.add(start, step)
        return True

    def _grow(self) -> BloomLayer:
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
        """How many items were added that seemed new."""
        return sum([layer.count for layer in self.layers])

    @property
    def capacity(self) -> int:
        """How many items fit without growing further."""
        return sum([layer.capacity for layer in self.layers])

    @property
    def bit_array_bytes(self) -> int:
        """What all layers take."""
        return sum([len(layer.bits) for layer in self.layers])

    @property
    def memory(self) -> int:
        """What BF.INFO calls the size."""
        return _FILTER_BYTES + len(self.layers) * _LAYER_BYTES + self.bit_array_bytes

    def copy(self) -> Bloom:
        """An equal filter that shares nothing."""
        twin = Bloom.__new__(Bloom)
        twin.expansion, twin.legacy = self.expansion, self.legacy
        twin.layers = [layer.copy() for layer in self.layers]
        return twin

    # Dumping ----------------------------------------------------------------------------------------------------------

    def dump_header(self) -> bytes:
        """The first chunk of a dump: everything but the bits."""
        if not self.legacy:
            rows = [
                (len(one.bits), one.size, one.count, one.error_rate, one.bits_per_item, one.hashes, one.capacity, 0)
                for one in self.layers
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
        """What the head of a dump says of how this filter works."""
        return EXACT_SIZE | HASH_OF_64_BITS | (0 if self.expansion else NEVER_GROWS)

    @classmethod
    def from_parameters(cls, options: int, expansion: int, layers: list[BloomLayer]) -> Bloom:
        """A filter of what the head of a dump says, and its layers. BadDump, FilterTooLarge."""
        if options & ~NEVER_GROWS != EXACT_SIZE | HASH_OF_64_BITS or not 1 <= len(layers) <= _LAYERS_MAX:
            raise BadDump  # Other sizes and hashes are those of RedisBloom before 2.2.
        if expansion > EXPANSION_MAX:
            raise BadDump
        if sum([layer.size for layer in layers]) > VALUE_BYTES_MAX * 8:
            raise FilterTooLarge
        found = cls.__new__(cls)
        found.legacy, found.layers = False, layers
        found.expansion = 0 if options & NEVER_GROWS else expansion
        return found

    @classmethod
    def from_header(cls, text: bytes, *, empty: bool = True) -> Bloom:
        """A filter from its header, all bits zero, or with no bits when `empty` is False. BadDump, FilterTooLarge."""
        found = cls._from_legacy_header(text) if text.startswith(_LEGACY_MAGIC) else cls._from_redisbloom_header(text)
        if empty:
            for layer in found.layers:
                layer.bits = bytearray(layer.size // 8)
        return found

    @classmethod
    def _from_redisbloom_header(cls, text: bytes) -> Bloom:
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
        found = cls.__new__(cls)
        found.expansion, found.legacy = expansion, True
        found.layers = [restore_layer(*row, legacy=True) for row in rows]
        return found

    def dump_chunk(self, number: int) -> tuple[int, bytes]:
        """The chunk behind the one of this number (1 is the header's): its number and bytes; (0, b"") at the end."""
        offset = number - 1
        start = 0
        for layer in self.layers:
            if 0 <= offset - start < len(layer.bits):
                piece = bytes(layer.bits[offset - start : offset - start + CHUNK_BYTES])
                return number + len(piece), piece
            start += len(layer.bits)
        return 0, b""

    def load_chunk(self, number: int, piece: bytes) -> None:
        """Put the bits of a chunk where they belong. BadDump when that is nowhere."""
        offset = number - 1 - len(piece)
        for layer in self.layers:
            if 0 <= offset < len(layer.bits) and piece and offset + len(piece) <= len(layer.bits):
                layer.bits[offset : offset + len(piece)] = piece
                return
            offset -= len(layer.bits)
        raise BadDump


def restore_layer(
    capacity: int, count: int, error_rate: float, size: int, hashes: int, *, legacy: bool = False
) -> BloomLayer:
    """A layer without bits, from numbers that came from outside. BadDump when they are not those of a layer."""
    layer = BloomLayer.__new__(BloomLayer)
    layer.capacity, layer.count, layer.error_rate = capacity, count, error_rate
    layer.size, layer.hashes, layer.legacy = size, hashes, legacy
    if not layer.is_plausible() or not 64 <= size <= VALUE_BYTES_MAX * 8 or size % 64 or not 1 <= hashes <= _HASHES_MAX:
        raise BadDump
    layer.bits = bytearray()
    return layer
