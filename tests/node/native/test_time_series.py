"""The native kernels of time series give the same results as Python's."""

import math
import struct
from array import array
from collections.abc import Callable
from itertools import accumulate
from random import Random

import pytest

from hashslot.node.commands.time_series import ranges
from hashslot.node.types.series import sample_buckets, sample_chunks
from hashslot.node.types.series.sample_buckets import Aggregator, create_totals
from hashslot.node.types.series.sample_chunks import HEADER, Chunk, Samples, create_samples

core = pytest.importorskip("hashslot.node.native.core")


def generate_value(rng: Random) -> float:
    any_double: float = struct.unpack("d", rng.randbytes(8))[0]
    scaled = round(rng.gauss(0, 9), rng.randrange(4)) * 10.0 ** rng.randrange(-8, 22)
    return rng.choice((1.0, 1.0, -0.0, rng.randrange(9) / 4, rng.random(), scaled, any_double))


def generate_samples(rng: Random) -> Samples:
    intervals = [rng.choice((9, 9, 9, 1 + rng.getrandbits(rng.randrange(56)))) for _ in range(rng.randrange(1, 60))]
    return array("q", accumulate(intervals)), array("d", [generate_value(rng) for _ in intervals])


def decode(function: Callable[[Chunk], Samples], chunk: Chunk) -> list[bytes] | None:
    try:
        return [numbers.tobytes() for numbers in function(chunk)]
    except ValueError:
        return None


def test_chunks_are_the_same_and_so_is_the_verdict_on_a_damaged_one() -> None:
    rng = Random("chunks")
    for _ in range(500):
        samples, limits = generate_samples(rng), (rng.choice((384, 99999)), rng.choice((3, 99)))
        chunk = core.encode_chunk(*samples, 0, *limits)
        assert chunk == sample_chunks._encode_chunk(*samples, 0, *limits)
        size = sample_chunks.summarize_chunk(chunk)[3]
        assert core.count_samples([chunk, bytearray(chunk)]) == sample_chunks._count_samples([chunk] * 2) == 2 * size
        expected = [numbers[:size].tobytes() for numbers in samples]
        assert decode(core.decode_chunk, chunk) == decode(sample_chunks._decode_chunk, chunk) == expected
        if size > 1:
            damaged = bytearray(chunk)
            damaged[rng.randrange(HEADER.size, len(chunk))] = rng.randrange(256)
            assert decode(core.decode_chunk, damaged) == decode(sample_chunks._decode_chunk, damaged)


def test_aggregates_and_their_text_are_the_same() -> None:
    rng = Random("aggregates")
    for _ in range(500):
        samples, aggregator = generate_samples(rng), rng.randrange(1, Aggregator.TWA)
        samples[1][0] = rng.choice((samples[1][0], math.inf, -math.inf, math.nan))
        duration, alignment, results = 1 + rng.getrandbits(rng.randrange(63)), rng.getrandbits(rng.randrange(64)), []
        for fold in core.fold_samples, sample_buckets._fold_samples:
            totals, closed = create_totals(), create_samples()
            results.append(repr((fold(samples, aggregator, duration, alignment, 0, totals, closed), totals, closed)))
        assert results[0] == results[1]
        assert repr(core.select_samples(samples, 0, 1)) == repr(sample_buckets._select_samples(samples, 0, 1))
        area = samples, 0, len(samples[0]), 0.5
        assert repr(core.integrate_samples(*area)) == repr(sample_buckets._integrate_samples(*area))
        weighed = []
        for weigh in (core.weigh_inner_buckets, sample_buckets._weigh_inner_buckets) * (len(samples[0]) > 1):
            closed, step = create_samples(), min(duration, samples[0][1] - samples[0][0])
            weighed.append(repr((weigh(samples, 1, step, alignment, closed), closed)))
        assert weighed[:1] == weighed[1:]
        for resp in 2, 3:
            assert core.format_samples(*samples, resp) == ranges._format_samples(*samples, resp)
