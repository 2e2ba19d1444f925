"""HyperLogLog commands in process: keyspace events, WATCH, estimation error and corrupted values."""

import random

import pytest

from hashslot.node.protocol.errors import CommandError
from hashslot.node.types.probabilistic import hyperloglog as hll
from tests.support.harness import Harness, record_events


@pytest.fixture
def redis() -> Harness:
    return Harness()


@pytest.mark.parametrize(
    ("request_", "expected_events", "changes"),
    [
        (("PFADD", "k", "a"), [], 0),
        (("PFADD", "k", "b", "c"), [("pfadd", b"k")], 2),
        (("PFADD", "new", "b", "c"), [("pfadd", b"new")], 3),
        (("PFADD", "new"), [("pfadd", b"new")], 1),
        (("PFCOUNT", "k"), [], 1),
        (("PFCOUNT", "k", "k"), [], 0),
        (("PFMERGE", "r", "k"), [("pfadd", b"r")], 1),
        (("PFDEBUG", "TODENSE", "k"), [], 1),
    ],
)
def test_writes_emit_events_and_count_changes(
    redis: Harness, request_: tuple[object, ...], expected_events: list[tuple[str, bytes]], changes: int
) -> None:
    redis.run("PFADD", "k", "a")
    before = redis.node.rdb_saver.unsaved_changes
    seen = record_events(redis)
    redis.run(*request_)
    assert seen == expected_events
    assert redis.node.rdb_saver.unsaved_changes - before == changes


def test_caching_the_count_triggers_watch(redis: Harness) -> None:
    redis.run("PFADD", "k", "a")
    redis.run("WATCH", "k")
    assert redis.run("PFCOUNT", "k") == 1
    redis.run("MULTI")
    assert redis.run("PING") == "QUEUED"
    assert redis.wire("EXEC") == b"*-1\r\n"


@pytest.mark.parametrize("number", [10, 1000, 30_000])
def test_estimates_are_within_five_standard_errors(redis: Harness, number: int) -> None:
    redis.run("PFADD", "k", *range(number))
    assert abs(redis.run("PFCOUNT", "k") - number) <= 5 * 0.0082 * number


def test_registers_survive_packing() -> None:
    numbers = bytes(at * 7 % 64 for at in range(hll.REGISTERS))
    buffer = hll.create_empty()
    hll.set_dense(buffer, numbers)
    assert len(buffer) == hll.DENSE_SIZE
    assert hll.decode_registers(buffer) == numbers
    assert hll.count(buffer) == hll.count_registers(numbers)


def test_corrupted_value_is_rejected_and_left_unchanged(redis: Harness) -> None:
    text = b"HYLL\x01\0\0\0" + bytes(7) + b"\x80\x7f\xfe"
    redis.run("SET", "k", text)
    corrupted = "INVALIDOBJ Corrupted HLL object detected"
    for request in (("PFCOUNT", "k"), ("PFCOUNT", "k", "x"), ("PFMERGE", "x", "k"), ("PFDEBUG", "TODENSE", "k")):
        assert redis.error(*request) == corrupted
    assert redis.run("GET", "k") == text
    assert redis.run("EXISTS", "x") == 0


@pytest.mark.parametrize("sparse_max", [100, 3000, 16_000])
def test_merge_gives_the_bytes_of_raising_every_register_in_order(sparse_max: int) -> None:
    rng = random.Random(sparse_max)
    for _ in range(20):
        # Few registers and values, so that runs are split and joined.
        first, top = rng.choice((0, 9000, hll.REGISTERS - 300)), rng.choice((1, 2, 3, 51))
        buffer, values = hll.create_empty(), bytearray(hll.REGISTERS)
        for _ in range(rng.randrange(200)):
            hll.SparseWriter(buffer, 16_000).raise_register(first + rng.randrange(300), rng.randint(1, 2))
        for _ in range(rng.randrange(400)):
            values[first + rng.randrange(300)] = rng.randint(1, top)
        expected, highest = buffer[:], bytes(map(max, hll.decode_registers(buffer), values, strict=False))
        collected = values[:]
        hll.collect_registers(collected, buffer)
        assert collected == highest
        for index in range(first, first + 300):
            if values[index] and hll.is_sparse(expected):
                hll.SparseWriter(expected, sparse_max).raise_register(index, values[index])
        if not hll.is_sparse(expected):
            hll.set_dense(expected, highest)
        hll.invalidate_cached_count(expected)
        hll.store_registers(buffer, collected, False, sparse_max)
        assert buffer == expected


def test_merge_searches_the_opcodes_only_for_registers_that_change(monkeypatch: pytest.MonkeyPatch) -> None:
    target, other, registers = hll.create_empty(), hll.create_empty(), bytearray(hll.REGISTERS)
    hll.add_all(target, [b"%d" % number for number in range(700)], 3000)
    hll.add_all(other, [*(b"%d" % number for number in range(699)), b"new"], 3000)
    raised: list[int] = []
    monkeypatch.setattr(hll.SparseWriter, "raise_register", lambda self, index, value: raised.append(index))
    hll.collect_registers(registers, target)
    hll.collect_registers(registers, other)
    hll.store_registers(target, registers, False, 3000)
    assert raised == [hll.hash_element(b"new")[0]]


def test_pfadd_that_finds_a_corrupt_value_changes_nothing() -> None:
    """The command is not propagated, so a change would leave the replicas with another value."""
    redis = Harness()
    half = b"HYLL\x01" + bytes(11) + b"\x5f\xff"  # Sparse, with a run of 8,192 empty registers instead of 16,384.
    redis.run("SET", "h", half)
    for numbers in (range(20), range(19, -1, -1)):
        with pytest.raises(CommandError, match="INVALIDOBJ"):
            redis.run("PFADD", "h", *map(str, numbers))
    assert redis.run("GET", "h") == half


@pytest.mark.parametrize("value", [1, 50, 51, 63])
def test_extreme_registers_give_a_count_within_64_bits(redis: Harness, value: int) -> None:
    dense = hll.create_empty()
    hll.set_dense(dense, bytes([value]) * hll.REGISTERS)
    hll.invalidate_cached_count(dense)
    redis.run("SET", "k", bytes(dense))
    assert 0 < redis.run("PFCOUNT", "k", "k") == redis.run("PFCOUNT", "k") == hll.count(dense) < 2**63
