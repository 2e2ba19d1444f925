"""Count-min sketches: each item maps to one counter in every row, and the smallest of them is its estimated count.

The estimate is never below the true count. With width w and depth d, it exceeds the true count by more than 2/w of the
total with probability 2^-d (Cormode and Muthukrishnan, 2005). Counters have 32 bits and saturate. Their positions match
RedisBloom, so servers with that module can read these sketches. A `legacy` sketch was created by a hashslot version
that used a different hash function.
"""

import math
import sys
from array import array
from collections.abc import Sequence

from hashslot.node.native.choice import prefer_native
from hashslot.node.types.probabilistic.murmur import compute_legacy_hashes, murmur32

COUNTER_MAX = (1 << 32) - 1
"""The value at which a counter saturates and stops being accurate."""

CELLS_MAX = 1 << 25
"""The maximum number of counters in a sketch. A merge visits all of them."""

_TOTAL_MAX = (1 << 63) - 1
_MERGE_CHUNK = 1 << 14
"""Counters are merged in chunks, because they take ten times the memory as Python integers."""


class CountMinTooLarge(Exception):
    """A sketch of these dimensions would have too many counters."""


class CountMinOverflow(Exception):
    """A merge would make a counter negative or larger than its maximum."""


def compute_dimensions(error: float, probability: float) -> tuple[int, int]:
    """Return the (width, depth) that a count-min sketch needs for the given accuracy (CMS.INITBYPROB).

    `error` is the tolerated overestimate, as a fraction of the total count. `probability` is the tolerated chance that
    an estimate is worse than that.
    """
    return math.ceil(2 / error), math.ceil(math.log10(probability) / math.log10(0.5))


class CountMin:
    """A count-min sketch. `total` is the sum of all increments.

    Raises: CountMinTooLarge if `width * depth` exceeds `CELLS_MAX`.
    """

    __slots__ = ("cells", "depth", "legacy", "total", "width")

    def __init__(self, width: int, depth: int) -> None:
        """Create an empty count-min sketch with `depth` rows of `width` counters.

        Raises: CountMinTooLarge if that is more than `CELLS_MAX` counters.
        """
        if width * depth > CELLS_MAX:
            raise CountMinTooLarge
        self.width = width
        self.depth = depth
        self.total = 0
        self.legacy = False
        self.cells = array("I", (0,)) * (width * depth)
        """The counters, row by row."""

    def _find_cells(self, item: bytes) -> list[int]:
        """Return the indexes, in the sketch's flat counter array, of the counters that `item` hashes to (one per row)."""
        width = self.width
        if not self.legacy:
            return [row * width + murmur32(item, row) % width for row in range(self.depth)]
        start, step = compute_legacy_hashes(item)
        return [row * width + (start + row * step) % width for row in range(self.depth)]

    def _add_to_counters(self, item: bytes, count: int) -> int:
        """Add `count`, which may be 0, to the counters of `item`, and return the smallest of them."""
        cells, indexes = self.cells, self._find_cells(item)
        for index in indexes if count else ():
            cells[index] = min(cells[index] + count, COUNTER_MAX)
        return min([cells[index] for index in indexes])

    def add(self, item: bytes, count: int) -> int:
        """Increase the count of `item` by `count` (0 or more), and return its new estimate."""
        self.total = min(self.total + count, _TOTAL_MAX)
        return (CountMin._add_to_counters if self.legacy else _add_to_counters)(self, item, count)

    def query(self, item: bytes) -> int:
        """Return the estimated count of `item`, which is never too low.

        `COUNTER_MAX` means that its counters are saturated.
        """
        return (CountMin._add_to_counters if self.legacy else _add_to_counters)(self, item, 0)

    def merge(self, sources: Sequence[CountMin], weights: Sequence[int]) -> None:
        """Replace the counters with the weighted sum of `sources`, which have the same dimensions and may include this
        sketch.

        Raises: CountMinOverflow, without changing anything, if a result is out of range.
        """
        total = sum([source.total * weight for source, weight in zip(sources, weights, strict=True)])
        if not 0 <= total <= _TOTAL_MAX:
            raise CountMinOverflow
        try:
            self.cells, self.total = _sum_cells([source.cells for source in sources], weights), total
        except OverflowError:
            raise CountMinOverflow from None

    def copy(self) -> CountMin:
        """Return an independent copy."""
        clone = CountMin.__new__(CountMin)
        clone.width, clone.depth, clone.total, clone.cells = self.width, self.depth, self.total, self.cells[:]
        clone.legacy = self.legacy
        return clone


def _sum_weighted(sources: list[array[int]], weights: Sequence[int]) -> array[int]:
    """Return the weighted sum of arrays of counters. Raises OverflowError if a result is out of range."""
    cells, size = array("I"), len(sources[0])
    for start in range(0, size, _MERGE_CHUNK):
        merged = [0] * min(_MERGE_CHUNK, size - start)
        for source, weight in zip(sources, weights, strict=True):
            chunk = source[start : start + _MERGE_CHUNK]
            merged = [number + other * weight for number, other in zip(merged, chunk, strict=True)]
        cells.extend(merged)
    return cells


# The kernels. The native form of the first does not support a legacy sketch.
_add_to_counters = prefer_native("add_to_count_min", CountMin._add_to_counters)
_sum_cells = prefer_native("sum_weighted_cells", _sum_weighted)


def decode_array(typecode: str, buffer: bytes | bytearray) -> array[int]:
    """Decode little-endian `buffer` to an array of integers with the given `typecode`."""
    numbers: array[int] = array(typecode)
    numbers.frombytes(buffer)
    if sys.byteorder == "big":
        numbers.byteswap()
    return numbers


def encode_array(numbers: array[int]) -> bytes:
    """Encode an array of integers as little-endian bytes."""
    if sys.byteorder == "big":
        numbers = numbers[:]
        numbers.byteswap()
    return numbers.tobytes()
