"""T-digests: compression, least and greatest, room, numbers of centroids, how often it was compressed, weights in all, then
the means and the weights of the centroids. Those that wait to be joined stand among the others: RedisBloom reads no others.

Formerly: compression, how often it was compressed, least and greatest, then the joined centroids and those that wait, each
as a count, the means (8 bytes each) and the weights (8 bytes each)."""

from __future__ import annotations

import math
import sys
from array import array
from collections.abc import Iterator

from hashslot.node.persistence.encodings.modules import ModuleType, Part, PartReader
from hashslot.node.persistence.errors import RdbError
from hashslot.node.types.count_min import array_of
from hashslot.node.types.tdigest import COMPRESSION_MAX, WEIGHT_MAX, TDigest


def _parts(value: TDigest) -> Iterator[Part]:
    centroids = value.centroids()
    yield from (float(value.compression), value.low, value.high)
    yield from (value.capacity, len(centroids), 0, value.compressions, float(value.total), 0.0)
    for mean, _ in centroids:
        yield mean
    for _, weight in centroids:
        yield float(weight)


def _build(parts: list[Part]) -> TDigest:
    reader = PartReader(parts)
    compression = reader.double()
    if not 1 <= compression <= COMPRESSION_MAX:
        raise RdbError("a t-digest with an impossible compression")
    value = TDigest(int(compression))
    low, high = reader.double(), reader.double()
    reader.integer(0, WEIGHT_MAX)
    count = reader.integer(0, value.capacity)
    reader.integer(0, 0)
    value.compressions = reader.integer(0, WEIGHT_MAX)
    reader.double()
    reader.double()
    value.means = array("d", [reader.double() for _ in range(count)])
    weights = [reader.double() for _ in range(count)]
    if not all(map(math.isfinite, value.means)) or not all(1 <= weight <= WEIGHT_MAX // 2 for weight in weights):
        raise RdbError("a t-digest has impossible centroids")
    value.weights = array("q", map(int, weights))
    if count:  # An empty one says so with other bounds elsewhere.
        value.low, value.high = low, high
    return _checked(reader, value)


def _little_endian(numbers: array[float]) -> array[float]:
    """The same doubles, their bytes as they stand in a payload. (It is its own inverse.)"""
    if sys.byteorder == "big":
        numbers = numbers[:]
        numbers.byteswap()
    return numbers


def _read(reader: PartReader, room: int) -> tuple[array[float], array[int]]:
    count = reader.integer(0, room)
    means: array[float] = array("d")
    means.frombytes(reader.buffer(count * 8))
    means = _little_endian(means)
    weights = array_of("q", reader.buffer(count * 8))
    if not all(map(math.isfinite, means)) or (weights and min(weights) < 1):
        raise RdbError("a t-digest has impossible centroids")
    return means, weights


def _build_old(parts: list[Part]) -> TDigest:
    reader = PartReader(parts)
    value = TDigest(reader.integer(1, COMPRESSION_MAX))
    value.compressions = reader.integer(0, (1 << 63) - 1)
    value.low, value.high = reader.double(), reader.double()
    value.means, value.weights = _read(reader, value.capacity)
    value.gathered, value.gathered_weights = _read(reader, value.capacity - len(value.means))
    return _checked(reader, value)


def _checked(reader: PartReader, value: TDigest) -> TDigest:
    """What was read, if that was all and it is a digest."""
    reader.end()
    value.total = sum(value.weights) + sum(value.gathered_weights)
    everything = [*value.means, *value.gathered]
    if list(value.means) != sorted(value.means) or value.total > WEIGHT_MAX:
        raise RdbError("the centroids of a t-digest are out of order, or too heavy")
    if everything and not (-math.inf < value.low <= min(everything) and max(everything) <= value.high < math.inf):
        raise RdbError("the centroids of a t-digest are outside its bounds")
    if not everything and (value.low, value.high) != (math.inf, -math.inf):
        raise RdbError("an empty t-digest has bounds")
    return value


MODULES = (
    ModuleType("TDIS-TYPE", 0, TDigest, _parts, _build),
    ModuleType("TDIS-TYPE", 512, TDigest, _parts, _build_old, old=True),  # Only read: no digest is old.
)
