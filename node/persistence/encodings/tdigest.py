"""T-digests as module values.

RedisBloom's layout is the compression, minimum, maximum, capacity, centroid counts, number of compressions and total
weights, then the means and the weights of the centroids. Unmerged centroids are written among the merged ones, because
RedisBloom reads no others.

The legacy layout is the compression, number of compressions, minimum and maximum, then the merged and the unmerged
centroids, each as a count, the means (8 bytes each) and the weights (8 bytes each).
"""

import math
import sys
from array import array
from collections.abc import Iterator

from hashslot.node.binary.errors import RdbError
from hashslot.node.persistence.encodings.modules import (
    Loading,
    ModulePart,
    ModuleType,
    PartReader,
    load_at_end,
)
from hashslot.node.types.probabilistic.count_min import decode_array
from hashslot.node.types.probabilistic.tdigest import COMPRESSION_MAX, WEIGHT_MAX, TDigest


def _to_parts(value: TDigest) -> Iterator[ModulePart]:
    """Yield the numbers that represent the t-digest `value` in an RDB, in RedisBloom's order."""
    centroids = value.centroids()
    yield from (float(value.compression), value.low, value.high)
    yield from (value.capacity, len(centroids), 0, value.compressions, float(value.total), 0.0)
    for mean, _ in centroids:
        yield mean
    for _, weight in centroids:
        yield float(weight)


def _from_parts(reader: PartReader) -> Loading[TDigest]:
    """Build a t-digest from the numbers that RedisBloom stores for it in an RDB.

    Raises: RdbError if they are invalid.
    """
    yield from reader.wait_for(9)
    compression = reader.read_double()
    if not 1 <= compression <= COMPRESSION_MAX:
        raise RdbError("a t-digest with an impossible compression")
    value = TDigest(int(compression))
    low, high = reader.read_double(), reader.read_double()
    reader.read_integer(0, WEIGHT_MAX)
    count = reader.read_integer(0, value.capacity)
    reader.read_integer(0, 0)
    value.compressions = reader.read_integer(0, WEIGHT_MAX)
    reader.read_double()
    reader.read_double()
    for _ in range(count):
        yield from reader.wait_for(1)
        value.means.append(reader.read_double())
    for mean in value.means:
        yield from reader.wait_for(1)
        weight = reader.read_double()
        if not math.isfinite(mean) or not 1 <= weight <= WEIGHT_MAX // 2:
            raise RdbError("a t-digest has impossible centroids")
        value.weights.append(int(weight))
    if count:  # Other servers store different bounds for an empty digest.
        value.low, value.high = low, high
    return _validate_digest(value)


def _swap_if_big_endian(numbers: array[float]) -> array[float]:
    """Return `numbers` itself on a little-endian machine, and a byte-swapped copy on a big-endian one."""
    if sys.byteorder == "big":
        numbers = numbers[:]
        numbers.byteswap()
    return numbers


def _read_legacy_centroids(reader: PartReader, capacity: int) -> tuple[array[float], array[int]]:
    """Read a list of t-digest centroids in hashslot's old RDB format, and return their means and their weights.

    Raises: RdbError if they are invalid or more than `capacity`.
    """
    count = reader.read_integer(0, capacity)
    means: array[float] = array("d")
    means.frombytes(reader.read_split_buffer(count * 8))
    means = _swap_if_big_endian(means)
    weights = decode_array("q", reader.read_split_buffer(count * 8))
    if not all(map(math.isfinite, means)) or (weights and min(weights) < 1):
        raise RdbError("a t-digest has impossible centroids")
    return means, weights


def _from_legacy_parts(reader: PartReader) -> TDigest:
    """Build a t-digest from the numbers and strings of hashslot's old RDB format.

    Raises: RdbError if they are invalid.
    """
    value = TDigest(reader.read_integer(1, COMPRESSION_MAX))
    value.compressions = reader.read_integer(0, (1 << 63) - 1)
    value.low, value.high = reader.read_double(), reader.read_double()
    value.means, value.weights = _read_legacy_centroids(reader, value.capacity)
    value.unmerged, value.unmerged_weights = _read_legacy_centroids(reader, value.capacity - len(value.means))
    return _validate_digest(value)


def _validate_digest(value: TDigest) -> TDigest:
    """Finish loading the t-digest `value`: compute its total weight, check it, and return it.

    Raises: RdbError if the centroids are unsorted, too heavy or outside the digest's bounds.
    """
    value.total = sum(value.weights) + sum(value.unmerged_weights)
    all_means = [*value.means, *value.unmerged]
    if list(value.means) != sorted(value.means) or value.total > WEIGHT_MAX:
        raise RdbError("the centroids of a t-digest are out of order, or their total weight is too large")
    if all_means and not (-math.inf < value.low <= min(all_means) and max(all_means) <= value.high < math.inf):
        raise RdbError("the centroids of a t-digest are outside its bounds")
    if not all_means and (value.low, value.high) != (math.inf, -math.inf):
        raise RdbError("an empty t-digest has bounds")
    return value


MODULES = (
    ModuleType("TDIS-TYPE", 0, TDigest, _to_parts, _from_parts),
    # Only read: no digest is a legacy value.
    ModuleType("TDIS-TYPE", 512, TDigest, _to_parts, load_at_end(_from_legacy_parts), legacy=True),
)
