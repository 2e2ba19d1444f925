"""Cuckoo filters as module values.

RedisBloom's layout is the filter's parameters, then each layer's bucket count and buckets. The legacy layout is the
header that CF.SCANDUMP returns, then the buckets of each layer.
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
from hashslot.node.types.probabilistic.bloom import BadDump, FilterTooLarge
from hashslot.node.types.probabilistic.cuckoo import LAYERS_MAX, Cuckoo

_NUMBER_MAX = (1 << 63) - 1


def _to_parts(value: Cuckoo) -> Iterator[ModulePart]:
    """Yield the numbers and byte strings that represent the cuckoo filter `value` in an RDB, in RedisBloom's order."""
    yield from (len(value.layers), value.buckets, value.items, value.deleted)
    yield from (value.bucket_size, value.max_iterations, value.expansion)
    for layer in value.layers:
        yield len(layer) // value.bucket_size
        yield layer


def _replace_layers(value: Cuckoo) -> None:
    """Give the filter `value` copies of its layers, so that it may change while a snapshot writes the originals."""
    value.layers = value.copy().layers


def _from_parts(reader: PartReader) -> Cuckoo:
    """Build a cuckoo filter from the numbers and strings that RedisBloom stores for it in an RDB.

    Raises: RdbError if they are invalid.
    """
    count = reader.read_integer(1, LAYERS_MAX)
    reader.read_integer(1, _NUMBER_MAX)
    items, deleted, bucket_size, max_iterations, expansion = [reader.read_integer(0, _NUMBER_MAX) for _ in range(5)]
    layers: list[bytearray] = []
    while len(layers) < count:
        layers.append(reader.read_buffer(reader.read_integer(1, _NUMBER_MAX) * bucket_size))
    try:
        value = Cuckoo.from_parameters(bucket_size, max_iterations, expansion, items, deleted, list(map(len, layers)))
    except BadDump, FilterTooLarge:
        raise RdbError("invalid cuckoo filter") from None
    value.layers = layers
    return value


def _to_legacy_parts(value: Cuckoo) -> Iterator[ModulePart]:
    """Yield the byte strings that represent a cuckoo filter in hashslot's old RDB format.

    They are the CF.SCANDUMP header, then the buckets of each layer.
    """
    yield value.dump_header()
    for layer in value.layers:
        yield from split_buffer(layer)


def _from_legacy_parts(reader: PartReader) -> Cuckoo:
    """Build a cuckoo filter from the strings of hashslot's old RDB format: a header, then each layer's buckets.

    Raises: RdbError if they are invalid.
    """
    try:
        value, sizes = Cuckoo.from_header(reader.read_string())
    except BadDump, FilterTooLarge:
        raise RdbError("invalid cuckoo filter header") from None
    value.layers = [reader.read_split_buffer(size) for size in sizes]
    return value


MODULES = (
    ModuleType(
        "MBbloomCF", 4, Cuckoo, lambda value: list(_to_parts(value)), load_at_end(_from_parts), detach=_replace_layers
    ),
    ModuleType("MBbloomCF", 512, Cuckoo, _to_legacy_parts, load_at_end(_from_legacy_parts), legacy=True),
)
