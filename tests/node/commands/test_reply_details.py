"""Details of replies for which the test servers have no reference, or that need settings or a clock of their own."""

import pytest

from hashslot.node.native.choice import NATIVE
from tests.support.engines.connections import ServedNode
from tests.support.harness import Harness


@pytest.mark.parametrize(("count", "size"), [(300, 64), (900, 4), (10, 8000)])
@pytest.mark.parametrize("per_request", [1, 1000])
@pytest.mark.parametrize("native", [False, True])
def test_listpack_hash_keeps_the_order_of_its_fields(count: int, size: int, per_request: int, native: bool) -> None:
    served = ServedNode(native=native, settings={"hash-max-listpack-entries": "1000", "hash-max-listpack-value": "8000"})
    redis, client = served.harness, served.connect()
    names = [f"{number * 7919 % 1000:0{size}}" for number in range(count)]
    for start in range(0, count, per_request):
        client.execute(["HSET", "h", *(text for name in names[start : start + per_request] for text in (name, name))])
    redis.run("RESTORE", "restored", 0, redis.run("DUMP", "h"))
    redis.run("COPY", "h", "copied")
    for key in ("h", "restored", "copied"):
        assert redis.run("HKEYS", key) == [name.encode() for name in names]
        assert redis.run("OBJECT", "ENCODING", key) == b"listpack"
        redis.run("HSET", key, "last", 1)
        assert redis.run("HKEYS", key) == [name.encode() for name in (*names, "last")]


@pytest.mark.skipif(not NATIVE, reason="the Python engine records uses only from the first OBJECT IDLETIME on")
def test_first_idle_time_counts_from_the_last_use() -> None:
    served = ServedNode(native=True)
    redis, client = served.harness, served.connect()

    def advance(seconds: int) -> None:
        served.now_ms += 1000 * seconds
        redis.node.set_time(served.now_ms)
        redis.node.key_access.tick()

    client.execute("MSET cold 1 read 1 checked 1", "JSON.SET json $ [1]")
    advance(3)
    client.execute("GET read", "TTL checked", "JSON.ARRLEN json $")
    advance(4)
    assert [redis.run("OBJECT", "IDLETIME", key) for key in ("cold", "read", "checked", "json")] == [7, 4, 7, 4]


@pytest.mark.parametrize(
    ("pattern", "is_allowed"),
    [("{a}*", True), ("x{a}y*", True), ("{}{a}*", False), ("{}a}*", False), ("*{a}", False), ("{a*}", False)],
)
def test_sort_pattern_in_a_cluster_needs_the_hash_tag_of_the_key(pattern: str, is_allowed: bool) -> None:
    redis = Harness(clustered=True)
    for key in ("a", pattern):  # The second has the slot that the pattern itself hashes to.
        if is_allowed:
            assert redis.run("SORT", key, "BY", pattern) == []
        else:
            assert "denied in Cluster mode" in redis.error("SORT", key, "GET", pattern)


def test_one_field_of_bf_info_is_a_map_in_resp3() -> None:
    redis = Harness()
    redis.run("BF.RESERVE", "b", 0.01, 100)
    assert redis.wire("BF.INFO", "b", "CAPACITY") == b"*1\r\n:100\r\n"
    redis.run("HELLO", 3)
    assert redis.wire("BF.INFO", "b", "CAPACITY", protocol=3) == b"%1\r\n+Capacity\r\n:100\r\n"


def test_top_k_ties_follow_the_heap_of_redisbloom_also_after_a_restore() -> None:
    redis = Harness()
    redis.run("TOPK.RESERVE", "t", 3, 50, 4, 0.9)
    assert redis.run("TOPK.ADD", "t", "a", "b", "c") == [None] * 3
    redis.run("RESTORE", "restored", 0, redis.run("DUMP", "t"))
    for key in ("t", "restored"):
        assert redis.run("TOPK.LIST", key) == [b"a", b"c", b"b"]
        assert redis.run("TOPK.ADD", key, "d", "e") == [b"a", b"c"]


@pytest.mark.parametrize(
    ("base", "exponent", "expected"),
    [
        ("2", "10", b"[1024]"),
        ("2.0", "3", b"[8.0]"),
        ("9", "0.5", b"[3.0]"),
        ("-1", "4294967295", b"[-1]"),
        ("-2", "63", b"[-9223372036854775808]"),
        ('"text"', "2", b"[null]"),
        ("2", "63", "ERR numeric overflow"),
        ("3", "4000000000", "ERR numeric overflow"),
        ("2", "-1", "ERR numeric overflow"),
        ("-8", "0.5", "ERR result is not a number"),
        ("10.0", "400", "ERR result is not a number"),
    ],
)
def test_json_numpowby(base: str, exponent: str, expected: bytes | str) -> None:
    redis = Harness()
    redis.run("JSON.SET", "j", "$", base)
    run = redis.run if isinstance(expected, bytes) else redis.error
    assert run("JSON.NUMPOWBY", "j", "$", exponent) == expected


def test_json_replies_do_not_depend_on_the_version_of_orjson() -> None:
    redis = Harness()
    redis.run("JSON.SET", "j", "$", r'{"1e+5,":[1e30,"\"1e+30]\\",1.5E+16,1e-7]}')
    assert redis.run("JSON.GET", "j") == rb'{"1e+5,":[1e30,"\"1e+30]\\",1.5e16,1e-7]}'
    assert redis.run("JSON.NUMMULTBY", "j", "$.*[0]", 2) == b"[2e30]"
    assert redis.error("JSON.SET", "j", "$", '{"a":x}').endswith("expected value at line 1 column 6")
    assert redis.error("JSON.SET", "j", "$", r'"\x"').endswith("invalid escape at line 1")
    assert "recursion limit" in redis.error("JSON.SET", "j", "$", "[" * 2000)


def test_function_flags_are_listed_in_a_fixed_order() -> None:
    redis = Harness()
    registration = "{function_name='f', callback=function() end, flags={'no-cluster', 'allow-oom', 'no-writes'}}"
    redis.run("FUNCTION", "LOAD", f"#!lua name=library\nredis.register_function{registration}")
    assert b"+no-writes\r\n+allow-oom\r\n+no-cluster\r\n" in redis.wire("FUNCTION", "LIST")
