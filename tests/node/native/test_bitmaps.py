"""The native bitmap and HyperLogLog handlers behave like the Python handlers."""

from __future__ import annotations

from random import Random

import pytest

from hashslot.node.types.probabilistic import hyperloglog
from hashslot.node.types.string_snapshot import StringSnapshot
from tests.node.native.handler_comparison import one_of, random_request, seeded_random, some_of
from tests.node.native.strict_comparison import StrictComparison

_KEYS = (b"a", b"b", b"c")
_AMOUNTS = (0, 1, -1, 7, 100, -128, 255, 2**31, 2**62, 2**63 - 1, -(2**63), 5 - 2**63)


def _subcommands(random: Random) -> list[bytes]:
    words = []
    for _ in range(random.randint(0, 4)):
        action = random.choice(("GET", "SET", "incrby"))
        words += random.choice(([], ["OVERFLOW", random.choice(("WRAP", "SAT", "fail"))]))
        words += [action, random.choice("iu") + random.choice(("1", "5", "8", "32", "63", "64"))]
        words += [random.choice(("", "#")) + str(random.randrange(20))]
        words += [str(random.choice(_AMOUNTS))] * (action != "GET")
    return [word.encode() for word in words]


_WORDS = {
    "KEY": one_of(*_KEYS),
    "KEYS": some_of(*_KEYS, b"none"),
    "TEXT": one_of(b"", b"12", b"text", b"\xff" * 37, b"\0" * 40 + b"\1", b"\xff" * 20 + b"\xfe"),
    "OFFSET": lambda random: [b"%d" % random.choice((random.randrange(400), random.randrange(400), -1, 2**32))],
    "INDEX": one_of(b"0", b"1", b"3", b"13", b"200", b"-1", b"-5", b"-999", b"9223372036854775807", b"-9223372036854775808"),
    "VALUE": one_of(b"0", b"1", b"0", b"1", b"2"),
    "UNIT": one_of(b"BIT", b"byte"),
    "OPERATION": one_of(b"AND", b"or", b"XOR", b"NOT"),
    "SUBCOMMANDS": _subcommands,
}
_BITMAP_REQUESTS = """
SET KEY TEXT
DEL KEY
EXPIRE KEY 99
SETBIT KEY OFFSET VALUE
GETBIT KEY OFFSET
BITCOUNT KEY
BITCOUNT KEY INDEX
BITCOUNT KEY INDEX INDEX
BITCOUNT KEY INDEX INDEX UNIT
BITPOS KEY VALUE
BITPOS KEY VALUE INDEX
BITPOS KEY VALUE INDEX INDEX UNIT
BITOP OPERATION KEY KEYS
BITFIELD KEY SUBCOMMANDS
BITFIELD KEY SUBCOMMANDS
BITFIELD_RO KEY SUBCOMMANDS
"""


def test_random_bitmap_requests_match_the_python_handlers() -> None:
    random = seeded_random("bitmaps")
    engines = StrictComparison(random, _KEYS)
    for _ in range(5000):
        engines.check(*random_request(random, _BITMAP_REQUESTS, _WORDS))
    engines.compare_all()


def test_a_string_that_a_snapshot_reads_is_overwritten_only_by_python() -> None:
    engines = StrictComparison(seeded_random("snapshots"), ())
    engines.check(b"PFADD", b"k")
    snapshot = StringSnapshot(engines.keyspace.by_slot[0][b"k"])
    for request in ("SETBIT k 1 0", "SETRANGE k 0 x", "BITFIELD k SET u8 0 1", "PFADD k a", "PFCOUNT k", "PFMERGE k"):
        assert not engines.run(*request.encode().split())
    del snapshot
    engines.check(b"PFADD", b"k", b"a")


@pytest.mark.parametrize("sparse_max", [0, 100, 3000, 2**40])
def test_random_hyperloglog_requests_match_the_python_handlers(sparse_max: int) -> None:
    random = seeded_random(f"hyperloglogs {sparse_max}")
    engines = StrictComparison(random, _KEYS, compare_rate=0.3)
    engines.plain.run("CONFIG", "SET", "hll-sparse-max-bytes", sparse_max)
    engines.limits["hll_sparse_max"] = sparse_max
    words = {**_WORDS, "ELEMENTS": lambda random: [random.randbytes(2) for _ in range(random.choice((0, 1, 1, 9, 200)))]}
    for _ in range(250):
        table = "PFCOUNT KEYS\nPFMERGE KEY KEYS\nDEL KEY" if random.random() < 0.1 else "PFADD KEY ELEMENTS\nPFCOUNT KEY"
        engines.check(*random_request(random, table, words))
    engines.compare_all()


def test_dense_hyperloglogs_with_any_registers_are_merged_as_in_python() -> None:
    random = seeded_random("dense hyperloglogs")
    engines = StrictComparison(random, (b"a", b"b", b"merged"), compare_rate=1)
    for key in b"a", b"b":
        engines.check(b"SET", key, b"HYLL" + bytes(12) + random.randbytes(12288))
    engines.check(b"PFMERGE", b"merged", b"a", b"b")


def test_a_damaged_hyperloglog_gives_the_same_result_or_is_left_unchanged() -> None:
    random = seeded_random("damaged hyperloglogs")
    engines = StrictComparison(random, (b"k",), compare_rate=1)
    engines.check(b"PFADD", b"k", *(b"%d" % number for number in range(40)))
    intact = engines.plain.run("GET", "k")
    for _ in range(300):
        position = random.randrange(len(intact))
        damaged = intact[:position] + random.randbytes(random.randint(0, 2)) + intact[position + random.randint(0, 2) :]
        engines.check(b"SET", b"k", damaged)
        engines.check(
            *random.choice((b"PFADD k a b c", b"PFCOUNT k", b"PFCOUNT k k", b"PFMERGE k")).split(), may_decline=True
        )


@pytest.mark.parametrize("value", [1, 50, 51, 63])
def test_a_hyperloglog_with_extreme_registers_has_a_count_within_64_bits(value: int) -> None:
    engines = StrictComparison(seeded_random("extremes"), (b"k",), compare_rate=1)
    dense = hyperloglog.create_empty()
    hyperloglog.set_dense(dense, bytes([value]) * hyperloglog.REGISTERS)
    hyperloglog.invalidate_cached_count(dense)
    engines.check(b"SET", b"k", bytes(dense))
    engines.check(b"PFCOUNT", b"k", may_decline=value > 1)
    assert 0 < engines.plain.run("PFCOUNT", "k") < 2**63
