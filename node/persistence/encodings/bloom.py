"""Bloom filters as module values.

RedisBloom's layout is the item count, layer count, options and expansion, then each layer's parameters and bits. The
legacy layout is the header that BF.SCANDUMP returns, then the bits of each layer.
"""

from collections.abc import Iterator

from hashslot.node.binary.errors import RdbError
from hashslot.node.persistence.encodings.modules import (
    ModulePart,
    ModuleType,
    PartReader,
    load_at_end,
    split_buffer,
)
from hashslot.node.types.probabilistic.bloom import (
    DEFAULT_EXPANSION,
    BadDump,
    Bloom,
    BloomLayer,
    FilterTooLarge,
    restore_layer,
)

_SIZE_MAX = 1 << 62


def _to_parts(value: Bloom) -> Iterator[ModulePart]:
    """Yield the numbers and byte strings that represent the Bloom filter `value` in an RDB, in RedisBloom's order."""
    yield from (value.items, len(value.layers), value.options, value.expansion or DEFAULT_EXPANSION)
    for layer in value.layers:
        yield from (layer.capacity, layer.error_rate, layer.hashes, layer.bits_per_item, layer.size, 0)
        yield layer.bits
        yield layer.count


def _replace_layers(value: Bloom) -> None:
    """Give the filter `value` copies of its layers, so that it may change while a snapshot writes the originals."""
    value.layers = value.copy().layers


def _from_parts(reader: PartReader) -> Bloom:
    """Build a Bloom filter from the numbers and strings that RedisBloom stores for it in an RDB.

    Raises: RdbError if they are invalid.
    """
    reader.read_integer(0, _SIZE_MAX)
    count, options, expansion = (
        reader.read_integer(1, _SIZE_MAX),
        reader.read_integer(0, _SIZE_MAX),
        reader.read_integer(0, _SIZE_MAX),
    )
    layers: list[BloomLayer] = []
    try:
        while len(layers) < count:
            capacity, error_rate, hashes = (
                reader.read_integer(1, _SIZE_MAX),
                reader.read_double(),
                reader.read_integer(1, _SIZE_MAX),
            )
            reader.read_double()
            size = reader.read_integer(1, _SIZE_MAX)
            reader.read_integer(0, 0)  # If nonzero, sizes are powers of two, as in RedisBloom before 2.2.
            bits = reader.read_buffer(size // 8)
            layers.append(restore_layer(capacity, reader.read_integer(0, _SIZE_MAX), error_rate, size, hashes))
            layers[-1].bits = bits
        return Bloom.from_parameters(options, expansion, layers)
    except BadDump, FilterTooLarge:
        raise RdbError("invalid Bloom filter, or one from RedisBloom before 2.2") from None


def _to_legacy_parts(value: Bloom) -> Iterator[ModulePart]:
    """Yield the byte strings that represent a Bloom filter in hashslot's old RDB format.

    They are the BF.SCANDUMP header, then the bits of each layer.
    """
    yield value.dump_header()
    for layer in value.layers:
        yield from split_buffer(layer.bits)


def _from_legacy_parts(reader: PartReader) -> Bloom:
    """Build a Bloom filter from the strings of hashslot's old RDB format: a header, then each layer's bits.

    Raises: RdbError if they are invalid.
    """
    try:
        value = Bloom.from_header(reader.read_string(), empty=False)
    except BadDump, FilterTooLarge:
        raise RdbError("invalid Bloom filter header") from None
    for layer in value.layers:
        layer.bits = reader.read_split_buffer(layer.size // 8)
    return value


MODULES = (
    ModuleType(
        "MBbloom--", 4, Bloom, lambda value: list(_to_parts(value)), load_at_end(_from_parts), detach=_replace_layers
    ),
    ModuleType("MBbloom--", 512, Bloom, _to_legacy_parts, load_at_end(_from_legacy_parts), legacy=True),
)
