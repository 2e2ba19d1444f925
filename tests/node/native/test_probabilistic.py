"""Both forms of the kernels of the filters and sketches give the same results and leave the same values."""

import copy
from array import array
from collections.abc import Iterator
from random import Random

import pytest

from hashslot.node.native.choice import NATIVE
from hashslot.node.types.probabilistic import bloom, count_min, cuckoo, tdigest, top_k
from tests.support.seeds import FUZZ_SEED

pytestmark = pytest.mark.skipif(not NATIVE, reason="the native engine is not in use")


@pytest.fixture
def random() -> Random:
    return Random(FUZZ_SEED)


def _generate_items(random: Random) -> Iterator[bytes]:
    for _ in range(500):
        number = int(random.expovariate(0.03))
        yield b"%d" % number * (number % 12)


def test_bloom_filters_agree(random: Random) -> None:
    value = bloom.Bloom(5, 0.05)
    for item in _generate_items(random):
        assert bloom._has_item(value, item) == value._has_item(item)
        native, python = value.copy(), value.copy()
        bloom._set_item(native, item)
        python._set_item(item)
        assert native.layers[-1].bits == python.layers[-1].bits
        value.add(item)
    assert len(value.layers) > 2


@pytest.mark.parametrize("bucket_size", [1, 2, 3])
def test_cuckoo_filters_agree(random: Random, bucket_size: int) -> None:
    value = cuckoo.Cuckoo(32, bucket_size, expansion=2)
    for item in _generate_items(random):
        for is_free in (False, True):
            assert cuckoo._find_entry(value, item, is_free) == value._find_entry(item, is_free)
        if not value.delete(item):
            value.add(item)


def test_count_min_sketches_agree(random: Random) -> None:
    native, python = count_min.CountMin(200, 3), count_min.CountMin(200, 3)
    for item in _generate_items(random):
        count = random.choice((*[0, 1, 7] * 9, 2**31, 2**32 - 1, 2**32, 2**63 - 1))
        assert count_min._add_to_counters(native, item, count) == python._add_to_counters(item, count)
    assert native.cells == python.cells


@pytest.mark.parametrize("weights", [(1, 1), (3, -1), (-1, 1), (2**63 - 1, 1 - 2**63), (2**32, 0), (-(2**63), 0), (0, 0)])
@pytest.mark.parametrize("size", [1, 256, 700])
def test_weighted_sums_and_their_overflows_agree(random: Random, weights: tuple[int, int], size: int) -> None:
    cells = array("I", random.choices((1, 5, random.choice((9, 2**31))), k=size))
    results = []
    for sum_weighted in (count_min._sum_cells, count_min._sum_weighted):
        try:
            results.append(sum_weighted([cells, cells[:]], weights))
        except OverflowError:
            results.append(None)
    assert results[0] == results[1]


@pytest.mark.parametrize("decay", [1e-9, 0.5, 0.9, 0.99999, 1.0])
def test_top_k_sketches_agree(random: Random, decay: float) -> None:
    native, python = top_k.TopK(3, 4, 3, decay), top_k.TopK(3, 4, 3, decay)
    native.counts[0] = python.counts[0] = top_k.COUNT_MAX - 5
    native.fingerprints[0] = python.fingerprints[0] = top_k.TopK.compute_fingerprint(b"")
    for item in _generate_items(random):
        count = random.choice((0, 1, 1, 2, 30))
        assert top_k._add_to_buckets(native, item, count) == python._add_to_buckets(item, count)
    assert (native.counts, native.fingerprints, native.rng_state) == (python.counts, python.fingerprints, python.rng_state)


@pytest.mark.parametrize("compression", [1, 10, 100])
def test_digest_views_agree(random: Random, compression: int) -> None:
    digest = tdigest.TDigest(compression)
    extremes = (0.0, -0.0, 1.7e308, -1.7e308, 5e-324) if compression == 10 else ()
    for _ in range(300):
        value = random.choice((*extremes, *[float(random.randrange(-5, 20)), random.gauss(0, 10)] * 20))
        digest.add(value, random.choice((1, 1, 1, 9)))
        native, python = digest.view(), digest._build_view()
        rank, low, high = random.random() * digest.total, *sorted((random.random(), random.random()))
        results = [
            [view.means, view.weights, view.total, view.low, view.high, view.trimmed_mean(low, high)]
            + [view.rank(value), view.rank(value + 0.25), view.value_at_rank(rank), view.value_at_rank(int(rank))]
            for view in (native, python)
        ]
        assert repr(results[0]) == repr(results[1])
    assert copy.deepcopy(digest).view().means == native.means
