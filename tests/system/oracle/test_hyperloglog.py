"""Compare HyperLogLog with the real servers. The stored bytes must match, not only the counts."""

import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from hashslot.node.commands.hyperloglog import commands as hyperloglog
from hashslot.node.commands.hyperloglog import debugging
from hashslot.node.types.probabilistic import hyperloglog as hll
from tests.support.oracle.command_metadata import fetch_metadata, get_declared_metadata
from tests.support.oracle.oracle import SEED, Oracle
from tests.system.oracle.hypothesis_settings import seeded_settings
from tests.system.oracle.propagation import check_propagation
from tests.system.oracle.reference_servers import ReferenceServers

TABLES = {
    "few elements": """
        PFADD k a b c
        GET k
        PFADD k a
        PFADD k
        GET k
        PFCOUNT k
        GET k
        PFADD k d
        GET k
        PFCOUNT k
        PFADD new
        GET new
        PFADD new
        PFCOUNT new
        GET new
        PFCOUNT nothing
        PFCOUNT nothing k new
        OBJECT ENCODING k
        PFDEBUG DECODE k
        PFDEBUG ENCODING k
        PFDEBUG encoding k
        PFDEBUG TODENSE k
        PFDEBUG ENCODING k
        PFDEBUG TODENSE k
        PFDEBUG DECODE k
        PFCOUNT k
        GET k
        PFDEBUG GETREG new
        PFDEBUG BOGUS k
        PFDEBUG ENCODING nothing
        PFDEBUG BOGUS nothing
        PFADD k ''
        PFADD k 1234567 12345678 123456789 "\\xff\\x00\\xfe"
        GET k
        EXPIRE k 100
        PFADD k more
        STRLEN k
        PFADD
        PFCOUNT
        PFMERGE
        PFDEBUG ENCODING
        PFSELFTEST
        PFSELFTEST x
    """,
    "merge": """
        PFADD a 1 2 3 4 5
        PFADD b 4 5 6 7 8
        PFMERGE c a b
        GET c
        PFCOUNT c
        PFCOUNT a b
        PFMERGE c
        GET c
        PFMERGE c nothing
        PFMERGE new
        GET new
        PFMERGE other nothing
        GET other
        PFDEBUG TODENSE b
        PFMERGE d a b
        PFDEBUG ENCODING d
        GET d
        PFMERGE a b
        GET a
        PFMERGE b a c
        GET b
    """,
    "no HyperLogLog": """
        SET s foo
        SET n 12345
        SET long 12345678901234567890
        HSET h a 1
        SET m HYLLxxxxxxxxxxxxxxxxx
        SET e "HYLL\\x02\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x7f\\xff"
        SET d "HYLL\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x7f\\xff"
        SET c "HYLL\\x01\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x80\\x7f\\xff\\x00"
        SET short "HYLL\\x01\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x80\\x00"
        SET bare "HYLL\\x01\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x80"
        SET cached "HYLL\\x01\\x00\\x00\\x00\\x05\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00"
        SET over "HYLL\\x01\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x80\\x7f\\xfd\\x83"
        PFADD s a
        PFADD n a
        PFADD long a
        PFADD h a
        PFADD m a
        PFADD e a
        PFADD d a
        PFADD short a b c d e f g h i j
        PFADD bare a
        PFCOUNT s
        PFCOUNT n
        PFCOUNT h
        PFCOUNT m
        PFCOUNT e
        PFCOUNT d
        PFCOUNT c
        PFCOUNT short
        PFCOUNT bare
        PFCOUNT cached
        PFCOUNT over
        PFCOUNT c nothing
        PFCOUNT over nothing
        PFCOUNT nothing s
        PFMERGE r c
        PFMERGE r s
        PFMERGE c
        PFMERGE h
        PFDEBUG ENCODING s
        PFDEBUG ENCODING h
        PFDEBUG TODENSE c
        PFDEBUG TODENSE over
        PFDEBUG GETREG c
        PFDEBUG DECODE c
        EXISTS r
        GET c
    """,
}


@pytest.mark.parametrize("name", TABLES)
def test_replies_match(oracle: Oracle, name: str) -> None:
    oracle.check_table(TABLES[name])


@pytest.mark.parametrize("sparse_max", ["3000", "300", "0", "16000"])
def test_stored_bytes_match_while_growing_from_empty_to_dense(oracle: Oracle, sparse_max: str) -> None:
    """Adds elements in batches of several sizes, and compares the bytes after each batch."""
    oracle.reset(hll_sparse_max_bytes=sparse_max)
    rng = random.Random(SEED)
    for step in range(60):
        elements = [rng.randbytes(rng.randrange(20)) for _ in range(rng.choice((1, 3, 50)))]
        oracle.check("PFADD", f"k{step % 3}", *elements)
        oracle.check("GET", f"k{step % 3}")
        if step % 7 == 0:
            oracle.check("PFCOUNT", f"k{step % 3}")
        if step % 11 == 0:
            oracle.check("PFMERGE", "all", "k0", "k1", "k2")
            oracle.check("GET", "all")
            oracle.check("PFCOUNT", "k0", "k1", "k2")
            oracle.check("PFMERGE", f"{step}", f"k{rng.randrange(3)}")
            oracle.check("GET", f"{step}")
    oracle.check_same_state()


def test_counts_of_large_dense_values_match(oracle: Oracle) -> None:
    for step in range(12):
        oracle.check("PFADD", "k", *[f"{step}:{i}" for i in range(2000)])
        oracle.check("PFCOUNT", "k")
        oracle.check("PFCOUNT", "k", "nothing")
    oracle.check("PFDEBUG", "GETREG", "k")
    oracle.check_same_state()


def test_high_register_values_match(oracle: Oracle) -> None:
    """Register values too high for the sparse encoding, up to the maximum, which adding elements would not reach."""
    for height in (31, 32, 33, 50, 51, 63):
        numbers = bytearray(16384)
        numbers[7] = height
        numbers[16383] = 5
        text = hll.create_empty()
        hll.set_dense(text, bytes(numbers))
        hll.invalidate_cached_count(text)
        oracle.check("SET", "high", bytes(text))
        oracle.check("PFCOUNT", "high")
        oracle.check("PFCOUNT", "high", "nothing")
        oracle.check("PFMERGE", "sparse", "nothing")
        oracle.check("PFMERGE", "sparse", "high")
        oracle.check("GET", "sparse")
        oracle.check("DEL", "sparse")


_runs = st.one_of(
    st.integers(0, 63).map(lambda length: bytes((length,))),
    st.integers(0, 16383).map(lambda length: bytes((0x40 | length >> 8, length & 255))),
    st.integers(0x80, 0xFF).map(lambda code: bytes((code,))),
)


def _pad_to_all_registers(runs: list[bytes]) -> bytes:
    """Return a valid sparse HyperLogLog made of those `runs` that fit, padded with a run of zeros.

    A sequence must not use a damaged one: when PFADD fails, Redis keeps its earlier elements, and hashslot does not.
    """
    text, missing = b"HYLL\x01\0\0\0" + bytes(7) + b"\x80", hll.REGISTERS
    for run in runs:
        if (length := hll.decode_opcodes(text + run)[-1][1]) <= missing:
            text, missing = text + run, missing - length
    return text + (bytes((0x40 | missing - 1 >> 8, missing - 1 & 255)) if missing > 0 else b"")


_damaged = st.lists(_runs, max_size=30).map(lambda runs: b"HYLL\x01\0\0\0" + bytes(7) + b"\x80" + b"".join(runs))
_value_runs = st.integers(0x80, 0xFF).map(lambda code: bytes((code,)))
_whole = st.lists(st.one_of(_runs, _value_runs), max_size=60).map(_pad_to_all_registers)
_keys = st.sampled_from(["a", "b", "c"])
_elements = st.lists(st.binary(max_size=12), max_size=30)
_requests = st.one_of(
    st.tuples(st.tuples(st.just("PFADD"), _keys), _elements).map(lambda parts: (*parts[0], *parts[1])),
    st.tuples(st.tuples(st.just("PFADD"), _keys), _elements).map(lambda parts: (*parts[0], *parts[1])),
    st.tuples(st.just("PFCOUNT"), _keys),
    st.tuples(st.just("PFCOUNT"), _keys, _keys),
    st.tuples(st.just("PFMERGE"), _keys, _keys, _keys),
    st.tuples(st.just("GET"), _keys),
    st.tuples(st.just("SET"), _keys, _whole),
    st.tuples(st.just("PFDEBUG"), st.sampled_from(["DECODE", "ENCODING"]), _keys),
)


def test_generated_sequences_match(oracle: Oracle) -> None:
    @seeded_settings()
    @given(st.sampled_from(["3000", "60"]), st.lists(_requests, min_size=15, max_size=30))
    def run(sparse_max: str, sequence: list[tuple[object, ...]]) -> None:
        oracle.reset(hll_sparse_max_bytes=sparse_max)
        for request in sequence:
            oracle.check(*request)
        oracle.check_same_state()

    run()


@settings(max_examples=200, deadline=None, database=None)
@given(_damaged, st.lists(st.binary(max_size=8), max_size=20))
def test_corrupt_values_give_a_result_or_a_corruption_error(text: bytes, elements: list[bytes]) -> None:
    """Runs without the real servers, because older ones are known to read past the end of such strings."""
    buffer = bytearray(text)
    for element in elements:
        try:
            hll.add(buffer, element, 3000)
        except hll.CorruptedError:
            break
    for look in (hll.count, hll.decode_registers):
        try:
            look(buffer)
        except hll.CorruptedError:
            continue
    assert len(buffer) <= max(len(text), 3000, hll.DENSE_SIZE)


COMMANDS = {command.name: command for command in (*hyperloglog.group.commands, *debugging.group.commands)}


@pytest.mark.parametrize("kind", ["redis", "valkey"])
@pytest.mark.parametrize("name", COMMANDS)
def test_metadata_matches(servers: ReferenceServers, kind: str, name: str) -> None:
    metadata = fetch_metadata(servers.get_connection(kind, 3), name)
    assert metadata is not None
    ours = get_declared_metadata(COMMANDS[name])
    assert metadata == {field: ours[field] for field in metadata}


PROPAGATED = """
    PFADD k a b
    PFADD k a
    PFCOUNT k
    PFCOUNT k
    PFCOUNT k nothing
    PFMERGE r k
    PFMERGE r k
    PFDEBUG ENCODING k
    PFDEBUG TODENSE k
    PFDEBUG TODENSE k
    PFDEBUG GETREG r
    PFDEBUG GETREG r
    PFADD new
"""


def test_propagation_matches(servers: ReferenceServers) -> None:
    check_propagation(servers, PROPAGATED)
