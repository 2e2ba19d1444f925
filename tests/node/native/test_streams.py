"""The native stream handlers behave like the Python handlers."""

from __future__ import annotations

from random import Random

import pytest

from hashslot.node.text.numbers import LLONG_MAX
from hashslot.node.types.streams.ids import ID_MAX, format_id
from hashslot.node.types.streams.radix import RadixNodeCounter
from tests.node.native.handler_comparison import ArgGenerator, one_of, random_request, seeded_random
from tests.node.native.ordered_comparison import OrderedValueComparison
from tests.support.harness import START_MS

_KEYS = (b"a", b"b", b"c")
_VALUES = (
    b"", b"0", b"-1", b"128", b"-5000", b"9223372036854775807", b"007", b"a text", b"b" * 63, b"c" * 64, b"d" * 300,
    b"\0\xff",
)  # fmt: skip
_FIELDS = ((b"f",), (b"f",), (b"f",), (b"g", b"12"), (b"a field", b"f", b"300"))
_IDS = (*[b"*"] * 40, b"0-0", b"1-1", b"0", b"x", b"%d-*" % START_MS, b"%d" % (START_MS + 5), b"%d-7" % (START_MS + 6))
_OPTIONS = (
    *[()] * 12, (b"MAXLEN", b"~", b"10"), (b"maxlen", b"~", b"250"), (b"MAXLEN", b"=", b"40"), (b"MAXLEN", b"500"),
    (b"NOMKSTREAM",), (b"MAXLEN", b"~", b"0"), (b"MINID", b"~", b"%d" % START_MS),
)  # fmt: skip


def _request(random: Random) -> list[bytes]:
    key = random.choice(_KEYS)
    if random.random() < 0.1:
        others = [[b"XTRIM", key, b"MAXLEN", b"3"], [b"XDEL", key, b"%d-0" % START_MS], [b"XRANGE", key, b"-", b"+"]]
        return random.choice([[b"XLEN", key], *others])
    body = [one for field in random.choice(_FIELDS) for one in (field, random.choice(_VALUES))]
    if random.random() < 0.002:
        body[1] = random.choice((b"e" * 5000, b"g" * 70_000))
    return [b"XADD", key, *random.choice(_OPTIONS), random.choice(_IDS), *body]


_SIZES = (
    (100, 4096), (100, 4096), (0, 4096), (100, 0), (0, 0), (3, 4096), (100, 200), (1000, 100_000), (LLONG_MAX, 200),
    (LLONG_MAX, LLONG_MAX),
)  # fmt: skip
"""The maximum entries and bytes of a stream node."""


def test_random_requests_match_the_python_handlers() -> None:
    random = seeded_random("streams")
    for entries, size in _SIZES:
        engines = OrderedValueComparison(random, {"stream-node-max-entries": entries, "stream-node-max-bytes": size})
        for _ in range(1000):
            engines.serve(*_request(random), protocol=random.choice((2, 3)))
            if random.random() < 0.1:
                engines.plain.advance(random.choice((1, 1, 20, 5000)))


@pytest.mark.parametrize("options", [(), (b"MAXLEN", b"~", b"1000"), (b"MAXLEN", b"1000")])
def test_a_log_is_served_natively_while_it_grows(options: tuple[bytes, ...]) -> None:
    engines = OrderedValueComparison(seeded_random("logs"))
    for turn in range(3000):
        engines.serve(
            b"XADD", b"log", *options, b"*", b"level", b"info", b"turn", b"%d" % turn, compare_value=turn % 500 == 0
        )
        engines.plain.advance(turn % 2)
    assert engines.declined.total() < 3


_TABLE = """
XADD KEY NEW_ID FIELDS
XADD KEY NEW_ID FIELDS
XADD KEY NEW_ID FIELDS
XADD KEY NEW_ID FIELDS
XADD KEY NEW_ID FIELDS
XADD KEY NOMKSTREAM TRIM NEW_ID FIELDS
XTRIM KEY TRIM
XDEL KEY IDS_ONLY
XDELEX KEY POLICY COUNTED_IDS
XSETID KEY ID
XSETID KEY ID ENTRIESADDED NUMBER MAXDELETEDID ID
XRANGE KEY BOUND BOUND LIMITED
XREVRANGE KEY BOUND BOUND LIMITED
XREAD LIMITED STREAMS KEY AFTER
XREAD BLOCK NUMBER LIMITED STREAMS KEY KEY AFTER AFTER
"""
_GROUP_TABLE = """
XGROUP CREATE KEY NAME 0 MKSTREAM
XGROUP SETID KEY NAME ID
XGROUP SETID KEY NAME ID ENTRIESREAD NUMBER
XGROUP CREATE KEY NAME AFTER ENTRIESREAD NUMBER
XGROUP CREATECONSUMER KEY NAME CONSUMER
XGROUP DELCONSUMER KEY NAME CONSUMER
XINFO STREAM KEY
XINFO GROUPS KEY
XINFO CONSUMERS KEY NAME
XREADGROUP GROUP NAME CONSUMER LIMITED STREAMS KEY >
XREADGROUP GROUP NAME CONSUMER COUNT 2 BLOCK 5 STREAMS KEY KEY > >
XREADGROUP GROUP NAME CONSUMER COUNT 1 NOACK STREAMS KEY >
XREADGROUP GROUP NAME CONSUMER LIMITED STREAMS KEY KEY AFTER 0
XACK KEY NAME IDS_ONLY
XACKDEL KEY NAME POLICY COUNTED_IDS
XNACK KEY NAME MODE COUNTED_IDS
XPENDING KEY NAME
XPENDING KEY NAME BOUND BOUND NUMBER
XPENDING KEY NAME IDLE NUMBER - + NUMBER CONSUMER
XCLAIM KEY NAME CONSUMER NUMBER IDS_ONLY CLAIM_OPTIONS
XAUTOCLAIM KEY NAME CONSUMER NUMBER BOUND LIMITED
XAUTOCLAIM KEY NAME CONSUMER 0 - COUNT 2 JUSTID
"""


def _make_generators(engines: OrderedValueComparison) -> dict[str, ArgGenerator]:
    """Return generators whose IDs are mostly those of recent entries of the key `a`."""

    def some_id(random: Random) -> list[bytes]:
        stream = engines.python_value(b"a")
        if stream is not None and stream.length and random.random() < 0.8:
            return [format_id(random.choice(stream.list_ids(0, ID_MAX, 0)[-25:]))]
        return [random.choice((b"0", b"%d" % engines.plain.node.now_ms, b"%d-1" % START_MS, b"007-01", b"1-", b"x"))]

    def some_ids(random: Random) -> list[bytes]:
        return [some_id(random)[0] for _ in range(random.randint(1, 3))]

    def trim(random: Random) -> list[bytes]:
        by_id = random.random() < 0.3
        threshold = some_id(random) if by_id else [random.choice((b"0", b"9", b"30", b"30", b"60", b"-1"))]
        limit = random.choice(([], [], [], [b"LIMIT", b"0"], [b"LIMIT", b"5"]))
        return [b"MINID" if by_id else b"MAXLEN", *random.choice(([], [b"="], [b"~"], [b"~"])), *threshold, *limit]

    def claim_options(random: Random) -> list[bytes]:
        options = [[b"FORCE"], [b"JUSTID"], [b"IDLE", b"7"], [b"TIME", b"5"], [b"RETRYCOUNT", b"4"], [b"IDLE", b"-1"]]
        return [one for option in random.sample([*options, [b"LASTID", *some_id(random)]], 2) for one in option]

    return {
        "KEY": one_of(b"a", b"a", b"a", b"a", b"b"),
        "NEW_ID": lambda random: [random.choice((*[b"*"] * 8, b"%d-*" % engines.plain.node.now_ms, *some_id(random)))],
        "FIELDS": lambda random: [one for field in random.choice(_FIELDS) for one in (field, random.choice(_VALUES))],
        "TRIM": trim,
        "ID": some_id,
        "IDS_ONLY": some_ids,
        "COUNTED_IDS": lambda random: [b"IDS", b"%d" % len(ids := some_ids(random)), *ids],
        "BOUND": lambda random: [random.choice((b"-", b"+", *some_id(random), b"(" + some_id(random)[0]))],
        "AFTER": lambda random: [random.choice((b"$", b"+", b"0", *some_id(random), *some_id(random)))],
        "NUMBER": one_of(b"0", b"0", b"1", b"3", b"20", b"500", b"-1"),
        "LIMITED": lambda random: random.choice(([], [b"COUNT", random.choice((b"0", b"1", b"3", b"12", b"-1"))])),
        "POLICY": lambda random: random.choice(([], [b"KEEPREF"], [b"DELREF"], [b"ACKED"])),
        "MODE": one_of(b"SILENT", b"FAIL", b"FATAL"),
        "NAME": one_of(b"g", b"g", b"g", b"h"),
        "CONSUMER": one_of(b"c1", b"c1", b"c2", b"c2", b"c3", b"c4", b"c5", b""),
        "CLAIM_OPTIONS": claim_options,
    }


@pytest.mark.parametrize("table", [_TABLE, _TABLE + _GROUP_TABLE.lstrip()], ids=["plain", "groups"])
@pytest.mark.parametrize("entries", [100, 4])
def test_reads_trims_and_groups_match_the_python_handlers(entries: int, table: str) -> None:
    random = seeded_random(f"stream groups {entries} {len(table)}")
    served = set()
    for _ in range(3):
        engines = OrderedValueComparison(random, {"stream-node-max-entries": entries})
        generators = _make_generators(engines)
        for _ in range(700):
            engines.serve_on_keys(random_request(random, table, generators), (b"a", b"b"))
            engines.plain.advance(random.choice((0, 0, 1, 4)))
        served |= engines.served.keys()
    assert served == {line.split()[0].encode() for line in table.strip().splitlines()}


def test_comparison_does_not_block_if_the_first_read_is_declined() -> None:
    engines = OrderedValueComparison(seeded_random("declined read"))
    engines.serve(*b"XGROUP CREATE a g 0 MKSTREAM".split())
    engines.serve(*b"XREADGROUP GROUP g new CLAIM 9 BLOCK 5 STREAMS a >".split())
    assert engines.declined[b"XREADGROUP"] == 1 and not engines.served
    assert b"new" in engines.python_value(b"a").groups[b"g"].consumers
    engines.compare(b"a")


_COMMON_REQUESTS = """
XADD k MAXLEN ~ 10000 * event added
XADD k NOMKSTREAM MINID ~ 1 LIMIT 100 * event added
XRANGE k - + COUNT 10
XREVRANGE k + (3 COUNT 1
XREAD COUNT 5 BLOCK 100 STREAMS k missing 2-0 $
XREADGROUP GROUP g c COUNT 3 BLOCK 100 STREAMS k >
XREADGROUP GROUP g c STREAMS k 0
XPENDING k g
XPENDING k g IDLE 0 - + 10 c
XCLAIM k g d 0 1-0 2-0
XAUTOCLAIM k g d 0 0-0 COUNT 2
XNACK k g FAIL IDS 1 2-0
XACK k g 1-0 2-0
XACKDEL k g ACKED IDS 1 3-0
XDELEX k IDS 1 4-0
XDEL k 5-0
XGROUP SETID k g 7-0 ENTRIESREAD 7
XTRIM k MAXLEN ~ 150
XTRIM k MINID 8
XTRIM k MAXLEN 0
XADD k * event added
"""


@pytest.mark.parametrize("size", [10, 1000])
def test_common_requests_take_the_fast_path(size: int) -> None:
    engines = OrderedValueComparison(seeded_random("common"))
    for setup in ("CREATE k g 0 MKSTREAM", "CREATECONSUMER k g c", "CREATECONSUMER k g d"):
        engines.serve(b"XGROUP", *setup.encode().split(), compare_value=False)
    for number in range(size):
        assert engines.run(b"XADD", b"k", b"%d" % (number + 1), b"n", b"%d" % number)
    for request in _COMMON_REQUESTS.strip().splitlines():
        engines.serve_natively(request)


def test_radix_node_count_follows_native_appends_and_trims() -> None:
    random = seeded_random("radix")
    engines = OrderedValueComparison(random, {"stream-node-max-entries": 1})
    for number in range(900):
        max_length = b"%d" % (0 if number == 800 else random.randrange(290, 300))
        engines.serve(b"XADD", b"k", b"MAXLEN", max_length, b"*", b"f", b"v", compare_value=False)
        engines.plain.advance(random.choice((0, 1, 300)))
        if number % 20 == 0:
            stream = engines.keyspace.by_slot[0][b"k"]
            assert stream.count_radix_nodes() == len(RadixNodeCounter([node.first for node in stream.nodes()]))
    assert engines.declined.total() <= 1


def test_groups_and_consumers_are_created_described_and_removed_natively() -> None:
    engines = OrderedValueComparison(seeded_random("groups"), {"stream-node-max-entries": 2, "stream-idmp-duration": 7})
    engines.serve_natively("XADD k * a b")
    engines.keyspace.pack_all()
    engines.serve_natively("XINFO STREAM k")
    for request in ("XGROUP CREATE k g 0", *["XADD k * a b"] * 9):
        engines.serve(*request.encode().split(), compare_value=False)
    requests = """XGROUP CREATE k f $ MKSTREAM ENTRIESREAD 3|XREADGROUP GROUP g c COUNT 2 STREAMS k >
        XREADGROUP GROUP g b COUNT 1 NOACK STREAMS k >|XREADGROUP GROUP f c STREAMS k >|XREADGROUP GROUP g d STREAMS k 0
        XAUTOCLAIM k g e 0 - COUNT 1|XAUTOCLAIM k g h 999 -|XCLAIM k g i 0 1-1 LASTID 9999999999999-1|XINFO CONSUMERS k g
        XINFO GROUPS k|XINFO STREAM k|XTRIM k MAXLEN 5|XINFO STREAM k|XGROUP CREATECONSUMER k f a|XGROUP DELCONSUMER k g c
        XGROUP SETID k g $|XINFO GROUPS k|XGROUP DESTROY k g|XTRIM k MAXLEN 0|XINFO STREAM k"""
    for request in requests.replace("\n", "|").split("|"):
        engines.plain.advance(5)
        engines.serve_natively(request)
