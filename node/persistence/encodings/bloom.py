"""Bloom filters: items, layers, options, expansion, then each layer's numbers and bits. Old ones: the header that
BF.SCANDUMP gives, then the bits of each layer."""

from __future__ import annotations

from collections.abc import Iterator

from hashslot.node.persistence.encodings.modules import ModuleType, Part, PartReader, sliced
from hashslot.node.persistence.errors import RdbError
from hashslot.node.types.bloom import DEFAULT_EXPANSION, BadDump, Bloom, FilterTooLarge, Layer, layer_of

_SIZE_MAX = 1 << 62


def _parts(value: Bloom) -> Iterator[Part]:
    yield from (value.items, len(value.layers), value.options, value.expansion or DEFAULT_EXPANSION)
    for layer in value.layers:
        yield from (layer.capacity, layer.error_rate, layer.hashes, layer.bits_per_item, layer.size, 0)
        yield layer.bits
        yield layer.count


def _build(parts: list[Part]) -> Bloom:
    reader = PartReader(parts)
    reader.integer(0, _SIZE_MAX)
    count, options, expansion = reader.integer(1, _SIZE_MAX), reader.integer(0, _SIZE_MAX), reader.integer(0, _SIZE_MAX)
    layers: list[Layer] = []
    try:
        while len(layers) < count:
            capacity, error_rate, hashes = reader.integer(1, _SIZE_MAX), reader.double(), reader.integer(1, _SIZE_MAX)
            reader.double()
            size = reader.integer(1, _SIZE_MAX)
            reader.integer(0, 0)  # Where it is another, sizes are powers of two, as RedisBloom had them before 2.2.
            bits = reader.whole(size // 8)
            layers.append(layer_of(capacity, reader.integer(0, _SIZE_MAX), error_rate, size, hashes))
            layers[-1].bits = bits
        reader.end()
        return Bloom.from_numbers(options, expansion, layers)
    except (BadDump, FilterTooLarge):
        raise RdbError("no Bloom filter, or one of RedisBloom before 2.2") from None


def _old_parts(value: Bloom) -> Iterator[Part]:
    yield value.header()
    for layer in value.layers:
        yield from sliced(layer.bits)


def _build_old(parts: list[Part]) -> Bloom:
    reader = PartReader(parts)
    try:
        value = Bloom.from_header(reader.text(), empty=False)
    except (BadDump, FilterTooLarge):
        raise RdbError("no header of a Bloom filter") from None
    for layer in value.layers:
        layer.bits = reader.buffer(layer.size // 8)
    reader.end()
    return value


MODULES = (
    ModuleType("MBbloom--", 4, Bloom, _parts, _build),
    ModuleType("MBbloom--", 512, Bloom, _old_parts, _build_old, old=True),
)
