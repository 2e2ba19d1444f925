"""The native and Python engines write identical HyperLogLog bytes. `tests/system/oracle` compares them with real servers."""

from __future__ import annotations

import random

import pytest

from hashslot.node.native.choice import NATIVE
from hashslot.node.types.probabilistic import hyperloglog as hll

if not NATIVE:
    pytest.skip("there is no native engine", allow_module_level=True)

from hashslot.node.native import core

SEED = 20261218


@pytest.mark.parametrize("sparse_max", [0, 100, 1000, 16_000])
def test_both_engines_have_the_same_bytes(sparse_max: int) -> None:
    rng = random.Random(SEED + sparse_max)
    one, other = hll.create_empty(), hll.create_empty()
    for _ in range(50):
        elements = [rng.randbytes(rng.randrange(20)) for _ in range(rng.randrange(1, 60))]
        assert core.add_all(one, elements, sparse_max) == hll.add_all(other, elements, sparse_max)
        assert one == other
    elements = [b"%d" % number for number in range(1000)]
    assert core.add_all(one, elements, sparse_max) == hll.add_all(other, elements, sparse_max)
    assert one == other


def test_both_engines_treat_corrupted_values_alike() -> None:
    rng = random.Random(SEED)
    refused = 0
    for _ in range(1000):
        one = hll.create_empty()
        hll.add_all(one, [rng.randbytes(8) for _ in range(rng.randrange(30))], 3000)
        for _ in range(rng.randrange(1, 4)):
            at = rng.randrange(hll.HEADER_SIZE, len(one) + 1)
            one[at : at + rng.randrange(3)] = rng.randbytes(rng.randrange(3))
        other = one[:]
        elements = [rng.randbytes(8) for _ in range(5)]
        sparse_max = rng.choice((10, 3000))
        outcomes = []
        for add_all, buffer in ((core.add_all, one), (hll.add_all, other)):
            try:
                outcomes.append(add_all(buffer, elements, sparse_max))
            except hll.CorruptedError:
                outcomes.append(None)
        assert outcomes[0] == outcomes[1]
        assert one == other
        refused += outcomes[0] is None
    assert refused
