"""The native and Python engines write identical HyperLogLog bytes. `tests/system/oracle` compares them with real servers."""

import random
from collections.abc import Callable
from typing import Any

import pytest

from hashslot.node.native.choice import NATIVE
from hashslot.node.types.probabilistic import hyperloglog as hll

if not NATIVE:
    pytest.skip("there is no native engine", allow_module_level=True)

from hashslot.node.native import core

SEED = 20261218


def compare(native: Callable[..., Any], python: Callable[..., Any], target: bytearray, *arguments: object) -> Any:
    """Check that both forms of a kernel have the same outcome and effect on `target`. Return the result or exception."""
    other, outcomes = target[:], []
    for kernel, buffer in ((native, target), (python, other)):
        try:
            outcomes.append(kernel(buffer, *arguments))
        except hll.CorruptedError:
            outcomes.append(hll.CorruptedError)
    assert outcomes[0] == outcomes[1]
    assert target == other
    return outcomes[0]


def compare_counts(buffer: bytearray) -> None:
    """Check that both engines read, compute and store the same cardinality."""
    compare(core.hll_check_header, hll.is_valid, buffer)
    compare(core.hll_get_cached, hll.get_cached_count, buffer)
    compare(core.hll_refresh, hll.refresh_cached_count, buffer)
    compare(core.hll_get_cached, hll.get_cached_count, buffer)


@pytest.mark.parametrize("sparse_max", [0, 100, 1000, 16_000])
def test_both_engines_have_the_same_bytes(sparse_max: int) -> None:
    rng = random.Random(SEED + sparse_max)
    one, other = hll.create_empty(), hll.create_empty()
    for _ in range(50):
        elements = [rng.randbytes(rng.randrange(20)) for _ in range(rng.randrange(1, 60))]
        assert core.hll_add_all(one, elements, sparse_max) == hll.add_all(other, elements, sparse_max)
        assert one == other
    elements = [b"%d" % number for number in range(1000)]
    assert core.hll_add_all(one, elements, sparse_max) == hll.add_all(other, elements, sparse_max)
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
        hll.invalidate_cached_count(one)
        compare_counts(one)
        if hll.get_cached_count(one) is not None:
            compare(core.hll_collect, hll.collect_registers, bytearray(hll.REGISTERS), one)
        else:
            with pytest.raises(hll.CorruptedError):
                core.hll_collect(bytearray(hll.REGISTERS), one)
        elements = [rng.randbytes(8) for _ in range(5)]
        refused += compare(core.hll_add_all, hll.add_all, one, elements, rng.choice((10, 3000))) is hll.CorruptedError
    assert refused


@pytest.mark.parametrize("sparse_max", [0, 100, 3000, 2**40])
def test_both_engines_merge_and_count_alike(sparse_max: int) -> None:
    rng = random.Random(SEED + sparse_max)
    for _ in range(20):
        registers, buffers = bytearray(hll.REGISTERS), [hll.create_empty(), hll.create_empty()]
        for buffer in buffers:
            core.hll_add_all(buffer, [rng.randbytes(3) for _ in range(rng.choice((0, 9, 200, 3000)))], sparse_max)
            if rng.random() < 0.1:
                buffer[:] = b"HYLL" + bytes(12) + rng.randbytes(hll.DENSE_SIZE - hll.HEADER_SIZE)
            compare_counts(buffer)
            compare(core.hll_collect, hll.collect_registers, registers, buffer)
        compare(core.hll_estimate_registers, hll.count_registers, registers)
        compare(core.hll_store, hll.store_registers, buffers[0], registers, not hll.is_sparse(buffers[1]), sparse_max)
        assert hll.decode_registers(buffers[0]) == registers
