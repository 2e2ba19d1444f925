"""Cuckoo filters: their numbers, then how many buckets each layer has, and its buckets. Old ones: the header that
CF.SCANDUMP gives, then the buckets of each layer."""

from __future__ import annotations

from collections.abc import Iterator

from hashslot.node.persistence.encodings.modules import ModuleType, Part, PartReader, sliced
from hashslot.node.persistence.errors import RdbError
from hashslot.node.types.bloom import BadDump, FilterTooLarge
from hashslot.node.types.cuckoo import LAYERS_MAX, Cuckoo

_NUMBER_MAX = (1 << 63) - 1


def _parts(value: Cuckoo) -> Iterator[Part]:
    yield from (len(value.layers), value.buckets, value.items, value.deleted)
    yield from (value.bucket_size, value.max_iterations, value.expansion)
    for layer in value.layers:
        yield len(layer) // value.bucket_size
        yield layer


def _build(parts: list[Part]) -> Cuckoo:
    reader = PartReader(parts)
    count = reader.integer(1, LAYERS_MAX)
    reader.integer(1, _NUMBER_MAX)
    items, deleted, bucket_size, max_iterations, expansion = [reader.integer(0, _NUMBER_MAX) for _ in range(5)]
    layers: list[bytearray] = []
    while len(layers) < count:
        layers.append(reader.whole(reader.integer(1, _NUMBER_MAX) * bucket_size))
    reader.end()
    try:
        value = Cuckoo.from_numbers(bucket_size, max_iterations, expansion, items, deleted, list(map(len, layers)))
    except (BadDump, FilterTooLarge):
        raise RdbError("no cuckoo filter") from None
    value.layers = layers
    return value


def _old_parts(value: Cuckoo) -> Iterator[Part]:
    yield value.header()
    for layer in value.layers:
        yield from sliced(layer)


def _build_old(parts: list[Part]) -> Cuckoo:
    reader = PartReader(parts)
    try:
        value, sizes = Cuckoo.from_header(reader.text())
    except (BadDump, FilterTooLarge):
        raise RdbError("no header of a cuckoo filter") from None
    value.layers = [reader.buffer(size) for size in sizes]
    reader.end()
    return value


MODULES = (
    ModuleType("MBbloomCF", 4, Cuckoo, _parts, _build),
    ModuleType("MBbloomCF", 512, Cuckoo, _old_parts, _build_old, old=True),
)
