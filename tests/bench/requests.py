"""The requests that are measured, each with what has to be there before, and the bars that they are held to."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from tests.bench.client import encode
from tests.bench.datasets import generate_add_requests

KEYS = 100_000
"""How many different numbers redis-benchmark puts in the place of `NUMBER`."""
NUMBER = "__rand_int__"
"""What redis-benchmark replaces, each time that it stands in a request, by a number of 12 digits."""

PIPELINES = (1, 16, 100)
"""How many requests are sent at a time."""

Targets = Mapping[int, float]
"""By pipeline: what one of our requests may cost at most, as a part of what it costs on the best of the other servers."""
STRING_TARGETS: Targets = {1: 1.0, 16: 0.5, 100: 0.35}
COLLECTION_TARGETS: Targets = {1: 1.0, 16: 0.7, 100: 0.5}
ORDERED_TARGETS: Targets = {1: 1.0, 16: 1.0, 100: 1.0}
REPLICATED_TARGETS: Targets = {1: 1.0, 16: 0.8, 100: 0.6}
"""Of all writes while a replica follows."""


@dataclass(frozen=True)
class BenchRequest:
    """One kind of request. bars: by pipeline length. writes: also measured with a replica.

    weight: how many usual requests it is worth, so that no run takes much longer than another.
    takes: type and key of the collection that each request takes an element from.
    """

    name: str
    args: tuple[str, ...]
    targets: Targets
    writes: bool = False
    weight: int = 1
    pops_from: tuple[str, str] | None = None


def _split_args(line: str) -> tuple[str, ...]:
    return tuple(line.replace("#", NUMBER).split())


def _build_ten_key_request(command: str, *words: str) -> tuple[str, ...]:
    """Ten keys in one request. They have one hash tag: without, a cluster refuses them (CROSSSLOT)."""
    return (command, *[word for _ in range(10) for word in words])


SCRIPT = "return redis.call('GET', KEYS[1])"
SCRIPT_TARGETS: Targets = {1: 1.5, 16: 1.5, 100: 1.5}

REQUESTS = {
    one.name: one
    for one in [
        BenchRequest("GET", _split_args("GET key:#"), STRING_TARGETS),
        BenchRequest("SET", _split_args("SET key:# VXK"), STRING_TARGETS, writes=True),
        BenchRequest("SETEX", _split_args("SET lease:# VXK EX 3600"), STRING_TARGETS),
        BenchRequest("INCR", _split_args("INCR counter:#"), STRING_TARGETS, writes=True),
        BenchRequest("MGET", _build_ten_key_request("MGET", f"{{t}}:{NUMBER}"), STRING_TARGETS, weight=4),
        BenchRequest(
            "MSET", _build_ten_key_request("MSET", f"{{t}}:{NUMBER}", "VXK"), STRING_TARGETS, writes=True, weight=4
        ),
        BenchRequest("EVALSHA", _split_args(f"EVALSHA {hashlib.sha1(SCRIPT.encode()).hexdigest()} 1 key:#"), SCRIPT_TARGETS),
        BenchRequest("HSET", _split_args("HSET bench:hash element:# VXK"), COLLECTION_TARGETS),
        BenchRequest("HSETS", _split_args("HSET session:# seen #"), COLLECTION_TARGETS, writes=True),
        BenchRequest("HGETS", _split_args("HGET session:# seen"), COLLECTION_TARGETS),
        BenchRequest("HGETALLS", _split_args("HGETALL session:#"), COLLECTION_TARGETS, weight=2),
        BenchRequest("LPUSH", _split_args("LPUSH bench:list VXK"), COLLECTION_TARGETS, writes=True),
        BenchRequest("RPOP", _split_args("RPOP bench:list"), COLLECTION_TARGETS, pops_from=("list", "bench:list")),
        BenchRequest("LPUSHS", _split_args("LPUSH queue:# VXK"), COLLECTION_TARGETS),
        BenchRequest("SADD", _split_args("SADD bench:set element:#"), COLLECTION_TARGETS, writes=True),
        BenchRequest("SPOP", _split_args("SPOP bench:set"), COLLECTION_TARGETS, pops_from=("set", "bench:set")),
        BenchRequest("SADDS", _split_args("SADD tags:# element:#"), COLLECTION_TARGETS),
        BenchRequest("PUBLISH", _split_args("PUBLISH bench:channel VXK"), STRING_TARGETS),
        BenchRequest("ZADD", _split_args("ZADD bench:zset # element:#"), ORDERED_TARGETS, writes=True),
        BenchRequest("ZADDS", _split_args("ZADD board:# # element:#"), ORDERED_TARGETS),
        BenchRequest("ZRANGE", _split_args("ZRANGE bench:zset100 0 99"), ORDERED_TARGETS, weight=6),
        BenchRequest("XADD", _split_args("XADD bench:stream * field VXK"), ORDERED_TARGETS, writes=True),
        BenchRequest("LRANGE", _split_args("LRANGE bench:list100 0 99"), ORDERED_TARGETS, weight=6),
    ]
}
"""By name, in the order in which they are sent. An S at the end: on one of many small collections, not on one large."""

QUICK = ("GET", "SET", "HSETS", "LPUSH", "SADDS", "ZADD", "XADD", "LRANGE")
"""What is sent for a first look."""

SESSION = [b"seen", b"0", b"name", b"somebody", b"mail", b"somebody@example.org", b"cart", b"17", b"lang", b"en"]
"""The fields of a session, before a request comes for it."""


def generate_setup_requests() -> Iterator[bytes]:
    """Requests that make what is read: keys, sessions, and two collections of a hundred elements."""
    yield encode("SCRIPT", "LOAD", SCRIPT)
    yield from generate_add_requests("list", "bench:list100", 100)
    yield from generate_add_requests("zset", "bench:zset100", 100)
    for number in range(KEYS):
        yield encode("SET", b"key:%012d" % number, "VXK")
        yield encode("SET", b"{t}:%012d" % number, "VXK")
        yield encode("HSET", b"session:%012d" % number, *SESSION)
