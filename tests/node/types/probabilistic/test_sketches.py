"""Count-min, top-k and t-digest: their error guarantees, compared with exact counts."""

import math
import random
from bisect import bisect_left, bisect_right
from collections import Counter
from itertools import pairwise

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from hashslot.node.types.probabilistic import count_min, tdigest, top_k
from hashslot.node.types.probabilistic.count_min import COUNTER_MAX, CountMin, CountMinOverflow, compute_dimensions
from hashslot.node.types.probabilistic.tdigest import DigestOverflow, DigestTooLarge, TDigest
from hashslot.node.types.probabilistic.top_k import TopK


def zipf(seed: int, count: int, kinds: int) -> list[bytes]:
    """Return `count` items from a Zipf distribution over `kinds` distinct items."""
    print("seed", seed)
    source = random.Random(seed)
    weights = [1 / (at + 1) for at in range(kinds)]
    return [b"item:%d" % at for at in source.choices(range(kinds), weights, k=count)]


# Count-min ------------------------------------------------------------------------------------------------------------


def test_count_min_never_underestimates_and_rarely_overestimates() -> None:
    items = zipf(3, 20_000, 3000)
    exact = Counter(items)
    error, probability = 0.005, 0.01
    found = CountMin(*compute_dimensions(error, probability))
    for item, count in exact.items():
        found.add(item, count)
    assert found.total == len(items)
    excess = [found.query(item) - count for item, count in exact.items()]
    assert min(excess) >= 0
    assert sum(one > error * len(items) for one in excess) / len(excess) <= probability


def test_dimensions() -> None:
    assert compute_dimensions(0.001, 0.01) == (2000, 7)
    assert compute_dimensions(0.01, 0.5) == (200, 1)


def test_counters_saturate() -> None:
    found = CountMin(10, 2)
    assert found.add(b"a", COUNTER_MAX - 1) == COUNTER_MAX - 1
    assert found.add(b"a", 5) == COUNTER_MAX
    assert found.query(b"a") == COUNTER_MAX
    assert found.total == COUNTER_MAX + 4


def test_merging_adds_up() -> None:
    one, other, into = CountMin(50, 3), CountMin(50, 3), CountMin(50, 3)
    one.add(b"a", 5)
    other.add(b"a", 7)
    other.add(b"b", 2)
    into.add(b"old", 9)
    into.merge([one, other], [1, 2])
    assert (into.query(b"a"), into.query(b"b"), into.query(b"old"), into.total) == (19, 4, 0, 23)
    into.merge([into, one], [2, -1])
    assert (into.query(b"a"), into.total) == (33, 41)
    before = into.cells[:]
    for weight in (-1, 1 << 40):
        with pytest.raises(CountMinOverflow):
            into.merge([one], [weight])
    assert into.cells == before


def test_oversized_sketches_are_rejected() -> None:
    for width, depth in ((1 << 40, 1), (1 << 20, 1 << 20), (1, 1 << 62)):
        with pytest.raises(count_min.CountMinTooLarge):
            CountMin(width, depth)
        with pytest.raises(top_k.TopKTooLarge):
            TopK(10, width, depth, 0.9)
    with pytest.raises(top_k.TopKTooLarge):
        TopK(1 << 40, 8, 7, 0.9)
    with pytest.raises(DigestTooLarge):
        TDigest(1 << 40)


# Top-k ----------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_heavy_hitters_are_found(seed: int) -> None:
    items = zipf(seed, 30_000, 5000)
    exact = Counter(items)
    found = TopK(20, 400, 5, 0.9)
    for item in items:
        found.add(item)
    truly = {item for item, _ in exact.most_common(20)}
    assert len(truly & set(found.top)) >= 17
    assert [item for item, _ in found.ranking()[:5]] == [item for item, _ in exact.most_common(5)]
    assert all(0.95 * exact[item] <= count <= exact[item] * 1.01 for item, count in found.ranking()[:5])
    assert sorted(found.top) == sorted(found.heap.values())


def test_add_returns_the_displaced_item() -> None:
    found = TopK(2, 100, 4, 0.9)
    assert [found.add(item) for item in (b"a", b"b", b"a")] == [None, None, None]
    assert found.add(b"c", 5) == b"b"
    assert found.ranking() == [(b"c", 5), (b"a", 2)]
    assert found.query(b"b") == 1
    assert found.query(b"nobody") == 0


@pytest.mark.parametrize("decay", [1.0, 0.9, 1e-9, 1 - 2**-53])
def test_large_increment_decays_like_repeated_increments(decay: float) -> None:
    """In a single bucket, a new item displaces a small count but not a large one (unless the decay is 1)."""
    found = TopK(5, 1, 1, decay)
    found.add(b"first", 3)
    found.add(b"second", 100_000)
    if decay > 0.5:
        assert found.query(b"first") == 0
        assert 0 < found.query(b"second") <= 100_000 - 2
    else:
        assert found.query(b"second") == 0
        assert 0 < found.query(b"first") <= 3


def test_copy_makes_the_same_random_choices_as_its_original() -> None:
    items = zipf(9, 6000, 800)
    found = TopK(10, 20, 3, 0.9)
    for item in items[:3000]:
        found.add(item)
    clone = found.copy()
    clone.set_heap((position, item, found.top[item]) for position, item in found.heap.items())
    assert [found.add(item) for item in items[3000:]] == [clone.add(item) for item in items[3000:]]
    assert (found.ranking(), found.counts, found.rng_state) == (clone.ranking(), clone.counts, clone.rng_state)


# T-digest -------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("shape", ["uniform", "normal", "skewed", "sorted", "few"])
def test_quantiles_are_close_to_the_exact_values(shape: str) -> None:
    seed = 7
    print("seed", seed)
    source = random.Random(seed)
    draw = {
        "uniform": source.random,
        "normal": lambda: source.gauss(0, 1),
        "skewed": lambda: source.expovariate(1) ** 3,
        "sorted": source.random,
        "few": lambda: float(source.randrange(5)),
    }[shape]
    values = [draw() for _ in range(20_000)]
    if shape == "sorted":
        values.sort()
    found = TDigest(100)
    for value in values:
        found.add(value)
    values.sort()
    view = found.view()
    assert view is not None and view.total == len(values)
    assert len(view.means) <= 110
    assert (view.value_at_rank(0), view.value_at_rank(view.total)) == (values[0], values[-1])
    for quantile in (0.001, 0.01, 0.1, 0.25, 0.5, 0.75, 0.9, 0.99, 0.999):
        allowed = 0.0005 + 4 * math.sqrt(quantile * (1 - quantile)) / 100
        value = view.value_at_rank(quantile * view.total)
        if shape != "few":
            low, high = bisect_left(values, value) / len(values), bisect_right(values, value) / len(values)
            assert low - allowed <= quantile <= high + allowed
        truth = (bisect_left(values, value) + bisect_right(values, value)) / 2 / len(values)
        assert abs(view.rank(value) / view.total - truth) <= allowed + (0.02 if shape == "few" else 0)


@settings(deadline=None, max_examples=200)
@given(st.lists(st.floats(allow_nan=False, allow_infinity=False), min_size=1, max_size=60))
def test_small_digests_are_exact(values: list[float]) -> None:
    found = TDigest(1000)
    for value in values:
        found.add(value)
    view = found.view()
    assert view is not None
    values.sort()
    assert [view.value_at_rank(at) for at in range(len(values))] == values
    assert [view.rank(value) for value in values] == [
        (bisect_left(values, value) + bisect_right(values, value)) / 2 for value in values
    ]


@settings(deadline=None, max_examples=100)
@given(
    st.lists(st.floats(allow_nan=False, allow_infinity=False), min_size=1, max_size=300),
    st.lists(st.floats(0, 1), min_size=1, max_size=10),
)
def test_quantiles_are_monotonic_and_within_bounds(values: list[float], quantiles: list[float]) -> None:
    found = TDigest(5)
    for value in values:
        found.add(value)
    view = found.view()
    assert view is not None
    quantiles.sort()
    answers = [view.value_at_rank(quantile * view.total) for quantile in quantiles]
    span = max(abs(found.low), abs(found.high)) * 1e-12
    assert all(found.low - span <= answer <= found.high + span for answer in answers)
    assert all(one <= other + span for one, other in pairwise(answers))
    assert all(0 <= view.rank(value) <= view.total for value in values)


def test_merged_digest_describes_both_sources() -> None:
    source = random.Random(11)
    one, other = TDigest(200), TDigest(50)
    values = [source.gauss(0, 10) for _ in range(10_000)]
    for at, value in enumerate(values):
        (one if at % 3 else other).add(value)
    one.merge(other)
    values.sort()
    view = one.view()
    assert view is not None and view.total == len(values)
    assert (one.low, one.high) == (values[0], values[-1])
    for quantile in (0.01, 0.5, 0.99):
        rank = bisect_left(values, view.value_at_rank(quantile * view.total)) / len(values)
        assert abs(rank - quantile) < 0.02


def test_observation_count_overflow_is_rejected() -> None:
    found = TDigest(10)
    found.add(1.0, tdigest.WEIGHT_MAX - 1)
    other = found.copy()
    with pytest.raises(DigestOverflow):
        found.merge(other)
    assert found.total == tdigest.WEIGHT_MAX - 1


def test_reading_changes_nothing() -> None:
    found = TDigest(20)
    for at in range(500):
        found.add(at % 77)
    state = (found.means[:], found.unmerged[:], found.compressions)
    assert found.view() is found.view()
    assert (found.means, found.unmerged, found.compressions) == state
    clone = found.copy()
    for one in (found, clone):
        for at in range(500):
            one.add(at / 3)
    assert (found.means, found.weights, found.unmerged) == (clone.means, clone.weights, clone.unmerged)
