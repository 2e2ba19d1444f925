"""The native handlers that sort, combine, search, copy and serialize values behave like the Python handlers."""

from __future__ import annotations

from random import Random

import pytest

from hashslot.node.binary.crc64 import crc64
from hashslot.node.commands.common import build_save_options
from hashslot.node.persistence import payload
from hashslot.node.types import get_encoding
from tests.node.native.handler_comparison import core, one_of, random_request, seeded_random
from tests.node.native.ordered_comparison import OrderedValueComparison
from tests.node.native.strict_comparison import decode_reply
from tests.support.engines.connections import ServedNode
from tests.support.harness import START_MS

_SMALL_LIMITS = {"list-max-listpack-size": 4, "zset-max-listpack-entries": 4, "set-max-listpack-entries": 4}


def _prepare(engines: OrderedValueComparison, requests: list[str]) -> None:
    """Create the same keys on both engines. `_` stands for an empty argument."""
    for request in requests:
        engines.plain.run(*[arg.encode("latin-1") if arg != "_" else b"" for arg in request.split()])
    engines.copy_to_native()
    engines.keyspace.pack_all()


def _play(engines: OrderedValueComparison, table: str, generators: dict, keys: tuple[bytes, ...], count: int = 500) -> None:
    """Run random requests, and assert that most are served natively, among them each command of `table`."""
    for _ in range(count):
        engines.serve_on_keys(random_request(engines.random, table, generators), keys)
    assert engines.served.keys() == {line.split()[0].encode() for line in table.strip().splitlines()}
    assert engines.served.total() > 2 * engines.declined.total()


def _options(*choices: str, count: int):
    """Return a generator of up to `count` of the `choices`."""
    return lambda random: " ".join(random.sample(choices, random.randint(0, count))).encode("latin-1").split()


@pytest.mark.parametrize("limits", [{}, _SMALL_LIMITS])
def test_sort_matches_the_python_handler(limits: dict[str, int]) -> None:
    random = seeded_random(f"sort {limits}")
    engines = OrderedValueComparison(random, limits)
    numbers = [str(random.randrange(-5, 30)) for _ in range(40)]
    weights = ("_", "0", "-0", "1", "1", "2.5", "-1e3", "inf", "7", "12")
    setup = [f"RPUSH list {' '.join(numbers)} 1.5 _", f"SADD ints {' '.join(numbers)}", "SADD texts b a 1 ab", "SET text 1"]
    setup += ["ZADD zset " + " ".join(f"{random.randrange(9)} {number}" for number in numbers), "RPUSH odd 3 a\0b 1e-320"]
    setup += [f"SET w{number} {random.choice(weights)}" for number in range(25)]
    setup += [f"HSET h{number}x f {random.choice(weights)} g \xff{number % 7}" for number in range(25)]
    _prepare(engines, setup)
    options = ("DESC", "ASC", "alpha", "ALPHA", "LIMIT 2 5", "LIMIT -1 -1", "LIMIT 38 9223372036854775807", "LIMIT 99 1")
    gets = ("GET #", "GET w*", "get h*x->g", "GET h*x->none", "GET w*->", "GET fixed", "LIMIT 0 0")
    generators = {
        "KEY": one_of(b"list", b"list", b"list", b"ints", b"ints", b"zset", b"zset", b"texts", b"odd", b"missing", b"text"),
        "ORDER": _options("BY w*", "BY h*x->f", "BY nosort", "BY h*x->g ALPHA", "BY #", count=1),
        "OPTIONS": _options(*options, *gets, count=4),
    }
    table = "SORT KEY ORDER OPTIONS\nSORT_RO KEY OPTIONS ORDER\nSORT KEY ORDER STORE out OPTIONS"
    _play(engines, table, generators, (b"out",))
    engines.serve_natively("SORT list DESC STORE list", b"list")


@pytest.mark.parametrize(
    ("options", "is_served"),
    [
        ("BY {a}w* GET # GET x{a}*->f STORE {a}out", True),
        ("BY nosort", True),
        ("BY w*", False),
        ("BY *{a}", False),
        ("GET {b}w*", False),
        ("GET {}{a}*", False),
        ("STORE {b}out", False),
    ],
)
def test_sort_in_a_cluster_is_served_only_within_its_slot(options: str, is_served: bool) -> None:
    assert (core.run_handler(core.Keyspace(), [b"SORT", b"{a}", *options.encode().split()]) is not None) == is_served


_COMBINATIONS = """
ZUNION INPUTS WITHSCORES
ZINTER INPUTS WITHSCORES
ZUNION 2 KEY KEY WEIGHTS WEIGHT WEIGHT AGGREGATE HOW WITHSCORES
ZINTER 3 KEY KEY KEY AGGREGATE HOW WEIGHTS WEIGHT WEIGHT WEIGHT withscores
ZDIFF INPUTS
ZDIFF INPUTS WITHSCORES
ZINTERCARD INPUTS
ZINTERCARD INPUTS LIMIT NUMBER
ZUNIONSTORE out INPUTS
ZUNIONSTORE out 2 KEY KEY WEIGHTS WEIGHT WEIGHT
ZINTERSTORE out INPUTS AGGREGATE HOW
ZDIFFSTORE out INPUTS
ZRANGESTORE out ZSET NUMBER NUMBER REVERSED
ZRANGESTORE out ZSET -inf +inf BYSCORE LIMIT NUMBER NUMBER
ZRANGESTORE out ZSET + [1 BYLEX REV LIMIT NUMBER NUMBER
"""


@pytest.mark.parametrize("limits", [{}, _SMALL_LIMITS, {"zset-max-listpack-entries": 999, "zset-max-listpack-value": 9999}])
def test_sorted_set_operations_match_the_python_handlers(limits: dict[str, int]) -> None:
    random = seeded_random(f"operations {limits}")
    engines = OrderedValueComparison(random, limits)

    def scored(count: int) -> str:
        scores = ("0", "-0", "1", "-2", "0.1", "0.7", "1e17", "inf", "-inf")
        return " ".join(f"{random.choice(scores)} {member}" for member in random.sample(range(count * 3 // 2), count))

    setup = [f"ZADD {key} {scored(count)}" for key, count in (("a", 12), ("b", 12), ("c", 20), ("big", 300))]
    setup += [f"ZADD odd {scored(9)} 0 _ 1 a\0b", f"ZADD long {scored(9)} 1 {'x' * 9000} 2 {'y' * 9000}", "SET text 1"]
    _prepare(engines, [*setup, "SADD ints 1 2 3 4 5 6 -70000", "SADD texts 1 2 3 4 5 a", "SADD zero 1 a\0b"])
    zsets = (b"a", b"b", b"c", b"a", b"b", b"c", b"big", b"odd", b"long", b"out", b"missing")
    keys = (*zsets, *zsets, b"ints", b"ints", b"texts", b"texts", b"zero", b"text")
    generators = {
        "KEY": one_of(*keys),
        "ZSET": one_of(*zsets),
        "INPUTS": lambda random: [b"%d" % (count := random.randint(1, 4)), *random.choices(keys, k=count)],
        "WEIGHT": one_of(b"1", b"0", b"-1", b"0.3", b"inf", b"-inf", b"1e300"),
        "HOW": one_of(b"SUM", b"min", b"MAX", b"COUNT"),
        "NUMBER": one_of(b"0", b"0", b"1", b"3", b"290", b"-1", b"9223372036854775807"),
        "REVERSED": _options("REV", count=1),
    }
    _play(engines, _COMBINATIONS, generators, (b"out",))


_INVALID = """
ZUNION 0 k|ZUNION 2 k|ZUNION 1 k WEIGHTS|ZINTER 1 k WEIGHTS nan|ZINTER 1 k AGGREGATE|ZUNION 1 k AGGREGATE AVG
|ZDIFF 1 k WEIGHTS 1|ZUNIONSTORE k 1 k WITHSCORES|ZINTERCARD 1 k LIMIT -1|ZINTERCARD 1 k LIMIT|ZINTERCARD 1 k WEIGHTS 1
|ZRANGESTORE k k 0 1 WITHSCORES|GEOSEARCHSTORE k k FROMLONLAT 1 1 BYRADIUS 1 m WITHDIST|SORT k LIMIT 1|SORT k BY
|SORT_RO k STORE k|COPY k k|COPY k j DB|RESTORE k -1 x|RESTORE k 0 short|MEMORY USAGE k SAMPLES -1|XINFO STREAM k
|XINFO GROUPS k|XGROUP DESTROY k g|INCREX k ENX|INCREX k EX 1 PX 1|INCREX k BYINT|INCREX k EX 1 PERSIST
"""


@pytest.mark.parametrize("line", _INVALID.replace("\n", "").split("|"))
def test_invalid_request_is_left_to_python(line: str) -> None:
    assert core.run_handler(core.Keyspace(1), line.encode().split()) is None


def test_increx_matches_the_python_handler() -> None:
    engines = OrderedValueComparison(seeded_random("increx"))
    low, high = -(1 << 63), (1 << 63) - 1
    generators = {
        "AMOUNT": _options("BYINT 5", "byint -7", f"BYINT {high}", f"BYINT {low}", count=1),
        "BOUNDS": _options("LBOUND -3", "UBOUND 20", "SATURATE", count=3),
        "EXPIRY": _options("EX 9", "PX 70 ENX", "PERSIST", f"PXAT {START_MS + 5}", "EXAT 1 ENX", count=1),
    }
    _play(engines, "INCREX k AMOUNT BOUNDS EXPIRY", generators, (b"k",))


def test_lcs_matches_the_python_handler() -> None:
    random = seeded_random("lcs")
    engines = OrderedValueComparison(random)
    for _ in range(300):
        for key in (b"a", b"b"):
            assert engines.run(b"SET", key, bytes(random.choices(b"12\0\xff", k=random.choice((0, 1, 5, 30, 300)))))
        assert engines.run(b"LCS", b"a", b"b", *random.choice(((), (), (b"len",))))


_ARRAY_REQUESTS = """
ARSET k INDEX VALUE VALUE
ARMSET k INDEX VALUE INDEX VALUE
ARINSERT k VALUE VALUE
ARSEEK k INDEX
ARDEL k INDEX INDEX
ARDELRANGE k NEAR NEAR
ARGET k INDEX
ARMGET k INDEX INDEX
ARLEN k
ARCOUNT k
ARNEXT k
ARGETRANGE k NEAR NEAR
ARLASTITEMS k COUNT REVERSED
ARLASTITEMS ring COUNT REVERSED
ARRING ring SIZE VALUE VALUE
ARSCAN k INDEX INDEX
ARSCAN k NEAR NEAR LIMIT COUNT
ARGREP ring BOUND BOUND PREDICATE VALUE GREP_OPTIONS
AROP k NEAR NEAR OPERATION
AROP ring 0 99 MATCH VALUE
"""


@pytest.mark.parametrize("base", [0, 4080, 1 << 40])
def test_array_commands_match_the_python_handlers(base: int) -> None:
    engines = OrderedValueComparison(seeded_random(f"arrays {base}"))
    _prepare(engines, [f"ARSET k {base + 60} 1", f"ARSEEK k {base}"])
    near = [b"%d" % (base + offset) for offset in range(40)]
    generators = {
        "NEAR": one_of(*near),
        "INDEX": one_of(*near, *near, *near, b"007", b"-1"),
        "VALUE": one_of(*[b"%d" % number for number in range(-9, 90)], b"", b"1.5", b"1*", b"9223372036854775807"),
        "COUNT": one_of(b"1", b"2", b"3", b"7", b"999", b"0"),
        "SIZE": one_of(*[b"9"] * 9, b"4"),
        "BOUND": one_of(b"-", b"+", b"3", b"99"),
        "PREDICATE": one_of(b"EXACT", b"match", b"GLOB"),
        "REVERSED": _options("REV", count=1),
        "GREP_OPTIONS": _options("LIMIT 2", "WITHVALUES", count=2),
        "OPERATION": one_of(b"SUM", b"MIN", b"max", b"AND", b"OR", b"XOR", b"USED"),
    }
    _play(engines, _ARRAY_REQUESTS, generators, (b"k", b"ring"), 2000)


def test_array_slice_that_a_snapshot_shares_is_left_to_python() -> None:
    engines = OrderedValueComparison(seeded_random("frozen array"))
    _prepare(engines, ["ARSET k 0 a b c"])
    array = engines.keyspace.by_slot[0][b"k"]
    frozen = array.freeze()
    assert not engines.run(b"ARSET", b"k", b"0", b"new") and not engines.run(b"ARDEL", b"k", b"0")
    array.set(1, b"b")
    assert engines.run(b"ARSET", b"k", b"0", b"new")
    assert frozen.list_values(0, 9) == [b"a", b"b", b"c"]


# COPY, DUMP and RESTORE -----------------------------------------------------------------------------------------------

_COMPACT_VALUES = [
    "SET text " + "abc" * 30,
    "SET short abc PX 5000",
    "SET number -70000",
    "HSET hash a 1 b " + "x" * 60,
    "RPUSH list a 1 _",
    "SADD set a 1",
    "SADD ints 1 70000",
    "ZADD zset 0.1 a 2 b",
    "XADD stream 1-1 a b",
]
_TABLES = [
    "HSET long a 1 b " + "x" * 65,
    "HSET fields " + " ".join(map(str, range(1200))),
    "SADD members a " + " ".join(map(str, range(200))),
    "SADD numbers " + " ".join(map(str, range(600))),
    "ZADD ranks " + " ".join(f"{number % 7 - 3}.5 {number}" for number in range(200)),
]


def _seal(body: bytes, version: int) -> bytes:
    """Return the payload of `body`."""
    body += version.to_bytes(2, "little")
    return body + crc64(body).to_bytes(8, "little")


def _create_values(random: Random, setup: list[str]) -> tuple[OrderedValueComparison, list[bytes]]:
    engines = OrderedValueComparison(random, {"hash-max-listpack-entries": 128})
    _prepare(engines, setup)
    return engines, [request.split()[1].encode() for request in setup]


def test_compact_values_are_described_copied_and_restored_natively() -> None:
    engines, keys = _create_values(seeded_random("transfer"), _COMPACT_VALUES)
    for key in (*keys, b"missing"):
        for line in ("OBJECT ENCODING K", "OBJECT REFCOUNT K", "DUMP K", "COPY K out", "COPY K out REPLACE"):
            engines.serve_natively(line.replace("K", key.decode()), b"out")
        usage = core.run_handler(engines.keyspace, [b"MEMORY", b"USAGE", key])[0]
        assert decode_reply(usage) == (engines.keyspace.measure_key(key)[0] or None)
    for key in keys:
        body = engines.plain.run("DUMP", key)[:-10]
        for version, ttl, *options in ((10, b"0"), (11, b"70"), (80, b"%d" % (START_MS + 9), b"absttl")):
            assert engines.run(b"RESTORE", b"out", ttl, _seal(body, version), *options, b"REPLACE"), key
            engines.compare(b"out", key)
        for refused in (_seal(body, 79), _seal(body + b"\0", 11), _seal(body[:-1], 11), _seal(body, 11)[:-8] + bytes(8)):
            assert not engines.run(b"RESTORE", b"new", b"0", refused)
        assert not engines.run(b"RESTORE", b"out", b"0", _seal(body, 11))


def test_tables_are_dumped_and_restored_natively() -> None:
    """Native tables have their own order, so payloads are compared with those that Python writes for the same table."""
    engines, keys = _create_values(seeded_random("tables"), [*_TABLES, "SETRANGE edited 9 x"])
    config, options, values = engines.plain.node.config, build_save_options(engines.plain.node), engines.keyspace.by_slot[0]
    for key in keys:
        dumped = decode_reply(core.run_handler(engines.keyspace, [b"DUMP", key])[0])
        assert dumped == payload.dump(values[key], options)
        assert engines.run(b"OBJECT", b"ENCODING", key)
        assert engines.run(b"RESTORE", b"out", b"0", dumped, b"REPLACE")
        if key != b"edited":
            assert get_encoding(values[b"out"], config) == get_encoding(values[key], config)
            assert values[b"out"].as_mapping() == values[key].as_mapping()


def test_damaged_payload_is_declined_or_restored_as_python_does() -> None:
    random = seeded_random("damaged payloads")
    engines, keys = _create_values(random, [*_COMPACT_VALUES, _TABLES[0], _TABLES[2], _TABLES[4]])
    engines.plain.run("CONFIG", "SET", "rdbcompression", "no")
    bodies = [engines.plain.run("DUMP", key)[:-10] for key in keys]
    for _ in range(1000):
        body = bytearray(random.choice(bodies))
        body[random.randrange(len(body))] = random.choice((0, 1, 2, 4, 5, 0x31, 0x7F, 0xC3, 0xFF, random.randrange(256)))
        if engines.run(b"RESTORE", b"out", b"0", _seal(bytes(body), 10), b"REPLACE"):
            native, plain = engines.keyspace.by_slot[0][b"out"], engines.python_value(b"out")
            assert get_encoding(native, engines.plain.node.config) == get_encoding(plain, engines.plain.node.config), body
            if body[0] in (2, 4):
                assert dict(native.as_mapping().items()).keys() == dict(plain.as_mapping().items()).keys()
            else:
                engines.compare(b"out", body)


# With a node ----------------------------------------------------------------------------------------------------------


def test_large_destination_is_replaced_natively_and_freed_incrementally() -> None:
    client = ServedNode(native=True).connect()
    client.execute("CONFIG RESETSTAT", "ZADD z " + " ".join(map(str, range(2400))), "ZUNIONSTORE out 1 z")
    assert client.execute("ZUNIONSTORE out 2 z out", "ZSCORE out 3", "ZDIFFSTORE out 2 z z") == b":1200\r\n$1\r\n4\r\n:0\r\n"
    assert b"lazyfreed_objects:2\r" in client.execute("INFO memory")
    assert b"store" not in client.execute("INFO slowpath")


def test_access_times_and_frequencies_are_those_of_the_python_engine() -> None:
    replies = []
    for native in (False, True):
        served = ServedNode(native=native)
        client, seen = served.connect(), []
        for requests in (
            ["SET k 1", "OBJECT IDLETIME k", "GET k"],
            ["DUMP k", "OBJECT ENCODING k", "OBJECT IDLETIME k", "OBJECT FREQ k", "OBJECT IDLETIME missing"],
            ["CONFIG SET maxmemory-policy allkeys-lfu lfu-log-factor 0", "SET n 1", "OBJECT IDLETIME n"],
            ["CONFIG SET lfu-decay-time 0", "OBJECT FREQ n"],
            ["CONFIG SET lfu-decay-time 1", "OBJECT FREQ n"],
            ["CONFIG SET maxmemory-policy noeviction", "OBJECT FREQ n"],
        ):
            seen.append(client.execute(*requests))
            served.now_ms += 60_000
        replies.append(seen)
    assert replies[0] == replies[1]


def test_old_go_redis_gets_only_the_stream_fields_that_it_knows() -> None:
    client = ServedNode(native=True).connect()
    assert b"idmp-duration" in client.execute("XADD x * a b", "XINFO STREAM x")
    client.execute("CLIENT SETINFO LIB-NAME go-redis(,go1.22)", "CLIENT SETINFO LIB-VER 9.7.0")
    assert b"idmp-duration" not in client.execute("XINFO STREAM x")
