"""T-digests: a distribution summarized as centroids, which are small at the tails and largest in the middle.

This is the merging digest of Dunning and Ertl ("Computing Extremely Accurate Quantiles Using t-Digests", 2019).
Observations are buffered, then periodically sorted and merged with their neighbours as far as the scale function k1
allows. For compression d and quantile q, k1 is d / (2 pi) * asin(2 q - 1). A centroid of weight 1 is a single
observation and is treated as exact.

Reads do not change any state that is saved or copied: they merge the buffer into a separate cached view. A replica
therefore merges at the same points in its history as its primary, even though it serves different reads.
"""

import math
from array import array
from bisect import bisect_left, bisect_right
from itertools import accumulate

from hashslot.node.native.choice import prefer_native

DEFAULT_COMPRESSION = 100
COMPRESSION_MAX = 1 << 22
WEIGHT_MAX = (1 << 63) - 1
EXACT_WEIGHT = 1 << 51
"""Below this total weight, doubles hold all weights and their halves exactly, which the native view relies on."""

_HEAD_BYTES, _NODE_BYTES = 112, 16
"""The sizes of Redis's struct and of each node of its capacity, from which TDIGEST.INFO computes memory usage."""


class DigestTooLarge(Exception):
    """A digest of this compression would take too much memory."""


class DigestOverflow(Exception):
    """The total number of observations would overflow."""


class DigestView:
    """The merged centroids of a digest at one moment, for queries.

    `weight_below` holds the total weight before each centroid, and `centres` that plus half of the centroid's own
    weight.
    """

    __slots__ = ("centres", "high", "low", "means", "total", "weight_below", "weights")

    def __init__(self, means: array[float], weights: array[int], low: float, high: float) -> None:
        """Prepare a t-digest's centroids, given as ascending `means` and their `weights`, for rank and quantile queries.

        `low` and `high` are the smallest and the largest observation.
        """
        self.means = means
        self.weights = weights
        self.low = low
        self.high = high
        self.weight_below = list(accumulate(weights, initial=0))
        self.total = self.weight_below[-1]
        self.centres = [start + weight / 2 for start, weight in zip(self.weight_below, weights, strict=False)]

    def rank(self, value: float) -> float:
        """Estimate the number of observations below `value`, counting equal ones as half. The digest must not be empty."""
        if value < self.low:
            return 0.0
        if value > self.high:
            return float(self.total)
        means, weights, centres = self.means, self.weights, self.centres
        first, last = bisect_left(means, value), bisect_right(means, value)
        if first < last:
            return (self.weight_below[first] + self.weight_below[last]) / 2
        if first == 0:
            return _interpolate(value, self.low, means[0], 0.5, centres[0])
        if first == len(means):
            return _interpolate(value, means[-1], self.high, centres[-1], self.total - 0.5)
        start = centres[first - 1] + (0.5 if weights[first - 1] == 1 else 0.0)
        end = centres[first] - (0.5 if weights[first] == 1 else 0.0)
        return _interpolate(value, means[first - 1], means[first], start, end)

    def value_at_rank(self, rank: float) -> float:
        """Estimate the value that has `rank` observations below it. The digest must not be empty."""
        means, weights, centres, total = self.means, self.weights, self.centres, self.total
        if rank < 1:
            return self.low
        if rank > total - 1:
            return self.high
        if rank < centres[0]:
            return _interpolate(rank, 1.0, centres[0], self.low, means[0])
        if rank >= centres[-1]:
            return _interpolate(rank, centres[-1], total - 1.0, means[-1], self.high)
        index = bisect_right(centres, rank) - 1
        start, end = centres[index], centres[index + 1]
        if weights[index] == 1:
            start += 0.5
            if rank < start:
                return means[index]
        if weights[index + 1] == 1:
            end -= 0.5
            if rank >= end:
                return means[index + 1]
        return _interpolate(rank, start, end, means[index], means[index + 1])

    def trimmed_mean(self, low: float, high: float) -> float:
        """Return the mean of the observations between the quantiles `low` and `high`, or NaN if there are none."""
        start, end = math.floor(self.total * low), math.ceil(self.total * high)
        count = 0
        total = 0.0
        for mean, below, weight in zip(self.means, self.weight_below, self.weights, strict=False):
            overlap = min(below + weight, end) - max(below, start)
            if overlap > 0:
                count += overlap
                total += mean * overlap
        return total / count if count else math.nan


def _interpolate(value: float, low: float, high: float, start: float, end: float) -> float:
    """Map `value` linearly from the interval `low`..`high` to the interval `start`..`end`."""
    span = high - low
    if not span > 0:
        return start
    fraction = value / span - low / span if math.isfinite(span) else (value / 2 - low / 2) / (high / 2 - low / 2)
    return _lerp(start, end, fraction)


def _lerp(start: float, end: float, fraction: float) -> float:
    """Return the point at `fraction` of the way from `start` to `end`, clamped to that interval. Requires start <= end."""
    distance = end - start
    point = start + distance * fraction if math.isfinite(distance) else start * (1 - fraction) + end * fraction
    return min(max(point, start), end)


def merge_centroids(means: list[float], weights: list[int], compression: int) -> tuple[array[float], array[int]]:
    """Compress a t-digest by merging adjacent centroids, and return the new (means, weights).

    `means`, in ascending order, and `weights` describe the centroids. A higher `compression` keeps more of them.
    """
    total = sum(weights)
    scale = compression / (2 * math.pi)
    new_means: array[float] = array("d")
    new_weights: array[int] = array("q")
    weight_so_far = 0
    mean, weight = means[0], weights[0]
    limit = _compute_quantile_limit(0.0, scale)
    for next_mean, next_weight in zip(means[1:], weights[1:], strict=True):
        combined_weight = weight + next_weight
        if (weight_so_far + combined_weight) / total <= limit:
            mean = _lerp(mean, next_mean, next_weight / combined_weight)
            weight = combined_weight
            continue
        new_means.append(mean)
        new_weights.append(weight)
        weight_so_far += weight
        limit = _compute_quantile_limit(weight_so_far / total, scale)
        mean, weight = next_mean, next_weight
    new_means.append(mean)
    new_weights.append(weight)
    return new_means, new_weights


def _compute_quantile_limit(quantile: float, scale: float) -> float:
    """Return the highest quantile that a t-digest centroid starting at `quantile` may extend to when absorbing neighbours.

    That is one unit further on the scale function k1. `scale` is the digest's compression divided by 2 pi.
    """
    k = scale * math.asin(2 * quantile - 1) + 1
    return 1.0 if k >= scale * math.pi / 2 else (math.sin(k / scale) + 1) / 2


class TDigest:
    """A t-digest.

    `total` is the number of observations. `low` and `high` are the minimum and maximum, and are infinite while it is
    empty.

    Raises: DigestTooLarge if `compression` exceeds `COMPRESSION_MAX`.
    """

    __slots__ = (
        "_view",
        "compression",
        "compressions",
        "high",
        "low",
        "means",
        "total",
        "unmerged",
        "unmerged_weights",
        "weights",
    )

    def __init__(self, compression: int = DEFAULT_COMPRESSION) -> None:
        """Create an empty t-digest for estimating quantiles. A higher `compression` is more accurate and takes more memory.

        Raises: DigestTooLarge if `compression` exceeds `COMPRESSION_MAX`.
        """
        if compression > COMPRESSION_MAX:
            raise DigestTooLarge
        self.compression = compression
        self.reset()

    def reset(self) -> None:
        """Discard all observations."""
        self.means: array[float] = array("d")
        self.weights: array[int] = array("q")
        self.unmerged: array[float] = array("d")
        self.unmerged_weights: array[int] = array("q")
        self.low, self.high = math.inf, -math.inf
        self.compressions = 0
        self.total = 0
        self._view: DigestView | None = None

    @property
    def capacity(self) -> int:
        """The number of centroids plus buffered observations that the digest holds before it merges them."""
        return 6 * self.compression + 10

    @property
    def memory(self) -> int:
        """The digest's memory usage in bytes, as TDIGEST.INFO reports it. It depends only on the compression."""
        return _HEAD_BYTES + self.capacity * _NODE_BYTES

    def add(self, value: float, weight: int = 1) -> None:
        """Add `weight` observations of the finite number `value`.

        Raises: DigestOverflow, without changing anything, if the total would overflow.
        """
        if self.total + weight > WEIGHT_MAX:
            raise DigestOverflow
        if len(self.means) + len(self.unmerged) >= self.capacity:
            self._compress()
        self._view = None
        total = self.total + weight
        self.unmerged.append(value)
        try:
            self.unmerged_weights.append(weight)
        except MemoryError:
            del self.unmerged[-1]
            raise
        self.total = total
        if value < self.low:
            self.low = value
        if value > self.high:
            self.high = value

    def merge(self, other: TDigest) -> None:
        """Add all observations of the digest `other`.

        Raises: DigestOverflow, without changing anything, if the total would overflow.
        """
        if self.total + other.total > WEIGHT_MAX:
            raise DigestOverflow
        self._add_centroids(other.means, other.weights)
        self._add_centroids(other.unmerged, other.unmerged_weights)
        self.low, self.high = min(self.low, other.low), max(self.high, other.high)

    def _add_centroids(self, means: array[float], weights: array[int]) -> None:
        """Buffer centroids as `add` would one by one, except that `low` and `high` stay as they are."""
        start = 0
        while start < len(means):
            if len(self.means) + len(self.unmerged) >= self.capacity:
                self._compress()
            stop = start + max(self.capacity - len(self.means) - len(self.unmerged), 1)
            self._view = None
            self.total += sum(weights[start:stop])
            self.unmerged += means[start:stop]
            self.unmerged_weights += weights[start:stop]
            start = stop

    def _build_view(self) -> DigestView:
        """Return the centroids that the digest, which is not empty, would have with its buffered observations merged in."""
        pairs = self.centroids()
        means, weights = merge_centroids([pair[0] for pair in pairs], [pair[1] for pair in pairs], self.compression)
        return DigestView(means, weights, self.low, self.high)

    def _compress(self) -> None:
        """Merge the buffered observations into the centroids, empty the buffer, and increment the `compressions` counter."""
        view = self.view()
        assert view is not None
        self.means, self.weights, self.unmerged, self.unmerged_weights = view.means, view.weights, array("d"), array("q")
        self._view = None
        self.compressions = min(self.compressions + 1, WEIGHT_MAX)

    def view(self) -> DigestView | None:
        """Return a `DigestView` that answers rank and quantile queries on this digest, or None if it has no observations.

        The view is cached until the digest changes.
        """
        if self._view is None and (self.means or self.unmerged):
            self._view = (_build_view if self.total < EXACT_WEIGHT else TDigest._build_view)(self)
        return self._view

    def centroids(self) -> list[tuple[float, int]]:
        """Return all merged and unmerged centroids as sorted (mean, weight) pairs, from which an equivalent digest can
        be built.
        """
        return sorted(zip([*self.means, *self.unmerged], [*self.weights, *self.unmerged_weights], strict=True))

    def copy(self) -> TDigest:
        """Return an independent copy."""
        clone = TDigest(self.compression)
        clone.means, clone.weights = self.means[:], self.weights[:]
        clone.unmerged, clone.unmerged_weights = self.unmerged[:], self.unmerged_weights[:]
        clone.low, clone.high, clone.total, clone.compressions = self.low, self.high, self.total, self.compressions
        return clone


_build_view = prefer_native("NativeDigestView", TDigest._build_view)
