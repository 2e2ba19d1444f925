"""The benchmarked requests, the data that they need, and their performance targets."""

import hashlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from tests.bench.datasets import generate_add_requests
from tests.support.processes.client import encode

KEYS = 100_000
"""The number of distinct values that redis-benchmark substitutes for `NUMBER`."""
NUMBER = "__rand_int__"
"""redis-benchmark replaces each occurrence of this with a random 12-digit number."""

PIPELINES = (1, 16, 100)
"""The pipeline depths that are measured."""

Targets = Mapping[int, float]
"""For each pipeline depth, the highest allowed ratio of hashslot's CPU cost to that of the best other server."""
STRING_TARGETS: Targets = {1: 1.0, 16: 0.55, 100: 0.35}
COLLECTION_TARGETS: Targets = {1: 1.0, 16: 0.7, 100: 0.5}
ORDERED_TARGETS: Targets = {1: 1.0, 16: 1.0, 100: 1.0}
REPLICATED_TARGETS: Targets = {1: 1.0, 16: 0.8, 100: 0.6}
"""Applies to all writes while a replica is attached."""


@dataclass(frozen=True)
class BenchRequest:
    """One kind of request.

    Attributes:
        writes: Also measure it with a replica.
        weight: Its cost in simple requests, used to give all runs a similar duration.
        pops_from: The type and key of the collection that each request removes an element from.
        keys: The number of distinct values of `NUMBER`.
    """

    name: str
    args: tuple[str, ...]
    targets: Targets
    writes: bool = False
    weight: int = 1
    pops_from: tuple[str, str] | None = None
    keys: int = KEYS


def _split_args(line: str) -> tuple[str, ...]:
    """Split a request line into arguments, replacing "#" with the random number placeholder."""
    return tuple(line.replace("#", NUMBER).split())


def _build_ten_key_request(command: str, *args: str) -> tuple[str, ...]:
    """Return `command` with its per-key `args` repeated ten times. The keys need a common hash tag to avoid CROSSSLOT."""
    return (command, *[arg for _ in range(10) for arg in args])


SCRIPT = "return redis.call('GET', KEYS[1])"
SCRIPT_TARGETS: Targets = {1: 1.5, 16: 1.5, 100: 1.5}

REQUESTS = {
    request.name: request
    for request in [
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
"""By name, in the order of execution. A name that ends in S uses many small collections instead of one large one."""

QUICK = ("GET", "SET", "HSETS", "LPUSH", "SADDS", "ZADD", "XADD", "LRANGE")
"""The requests used by --quick."""

SESSION = [b"seen", b"0", b"name", b"somebody", b"mail", b"somebody@example.org", b"cart", b"17", b"lang", b"en"]
"""The initial fields of a session hash."""


def generate_setup_requests() -> Iterator[bytes]:
    """Yield the requests that create the data to be read: strings, sessions, and two collections of 100 elements."""
    yield encode("SCRIPT", "LOAD", SCRIPT)
    yield from generate_add_requests("list", "bench:list100", 100)
    yield from generate_add_requests("zset", "bench:zset100", 100)
    for number in range(KEYS):
        yield encode("SET", b"key:%012d" % number, "VXK")
        yield encode("SET", b"{t}:%012d" % number, "VXK")
        yield encode("HSET", b"session:%012d" % number, *SESSION)
