"""The requests that are measured, each with what has to be there before, and the bars that they are held to."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from tests.bench.client import encode
from tests.bench.datasets import adding

KEYS = 100_000
"""How many different numbers redis-benchmark puts in the place of `NUMBER`."""
NUMBER = "__rand_int__"
"""What redis-benchmark replaces, each time that it stands in a request, by a number of 12 digits."""

PIPELINES = (1, 16, 100)
"""How many requests are sent at a time."""

Bars = Mapping[int, float]
"""By pipeline: what one of our requests may cost at most, as a part of what it costs on the best of the other servers."""
USUAL: Bars = {1: 1.0, 16: 0.5, 100: 0.35}
COLLECTED: Bars = {1: 1.0, 16: 0.7, 100: 0.5}
ORDERED: Bars = {1: 1.0, 16: 1.0, 100: 1.0}
REPLICATED: Bars = {1: 1.0, 16: 0.8, 100: 0.6}
"""Of all writes while a replica follows."""


@dataclass(frozen=True)
class Request:
    """One kind of request. bars: by pipeline length. writes: also measured with a replica.

    weight: how many usual requests it is worth, so that no run takes much longer than another.
    takes: type and key of the collection that each request takes an element from.
    """

    name: str
    words: tuple[str, ...]
    bars: Bars
    writes: bool = False
    weight: int = 1
    takes: tuple[str, str] | None = None


def _words(line: str) -> tuple[str, ...]:
    return tuple(line.replace("#", NUMBER).split())


def _ten(command: str, *words: str) -> tuple[str, ...]:
    """Ten keys in one request. They have one hash tag: without, a cluster refuses them (CROSSSLOT)."""
    return (command, *[word for _ in range(10) for word in words])


SCRIPT = "return redis.call('GET', KEYS[1])"
SCRIPTED: Bars = {1: 1.5, 16: 1.5, 100: 1.5}

REQUESTS = {
    one.name: one
    for one in [
        Request("GET", _words("GET key:#"), USUAL),
        Request("SET", _words("SET key:# VXK"), USUAL, writes=True),
        Request("SETEX", _words("SET lease:# VXK EX 3600"), USUAL),
        Request("INCR", _words("INCR counter:#"), USUAL, writes=True),
        Request("MGET", _ten("MGET", f"{{t}}:{NUMBER}"), USUAL, weight=4),
        Request("MSET", _ten("MSET", f"{{t}}:{NUMBER}", "VXK"), USUAL, writes=True, weight=4),
        Request("EVALSHA", _words(f"EVALSHA {hashlib.sha1(SCRIPT.encode()).hexdigest()} 1 key:#"), SCRIPTED),
        Request("HSET", _words("HSET bench:hash element:# VXK"), COLLECTED),
        Request("HSETS", _words("HSET session:# seen #"), COLLECTED, writes=True),
        Request("HGETS", _words("HGET session:# seen"), COLLECTED),
        Request("HGETALLS", _words("HGETALL session:#"), COLLECTED, weight=2),
        Request("LPUSH", _words("LPUSH bench:list VXK"), COLLECTED, writes=True),
        Request("RPOP", _words("RPOP bench:list"), COLLECTED, takes=("list", "bench:list")),
        Request("LPUSHS", _words("LPUSH queue:# VXK"), COLLECTED),
        Request("SADD", _words("SADD bench:set element:#"), COLLECTED, writes=True),
        Request("SPOP", _words("SPOP bench:set"), COLLECTED, takes=("set", "bench:set")),
        Request("SADDS", _words("SADD tags:# element:#"), COLLECTED),
        Request("PUBLISH", _words("PUBLISH bench:channel VXK"), USUAL),
        Request("ZADD", _words("ZADD bench:zset # element:#"), ORDERED, writes=True),
        Request("ZADDS", _words("ZADD board:# # element:#"), ORDERED),
        Request("ZRANGE", _words("ZRANGE bench:zset100 0 99"), ORDERED, weight=6),
        Request("XADD", _words("XADD bench:stream * field VXK"), ORDERED, writes=True),
        Request("LRANGE", _words("LRANGE bench:list100 0 99"), ORDERED, weight=6),
    ]
}
"""By name, in the order in which they are sent. An S at the end: on one of many small collections, not on one large."""

QUICK = ("GET", "SET", "HSETS", "LPUSH", "SADDS", "ZADD", "XADD", "LRANGE")
"""What is sent for a first look."""

SESSION = [b"seen", b"0", b"name", b"somebody", b"mail", b"somebody@example.org", b"cart", b"17", b"lang", b"en"]
"""The fields of a session, before a request comes for it."""


def prepared() -> Iterator[bytes]:
    """Requests that make what is read: keys, sessions, and two collections of a hundred elements."""
    yield encode("SCRIPT", "LOAD", SCRIPT)
    yield from adding("list", "bench:list100", 100)
    yield from adding("zset", "bench:zset100", 100)
    for number in range(KEYS):
        yield encode("SET", b"key:%012d" % number, "VXK")
        yield encode("SET", b"{t}:%012d" % number, "VXK")
        yield encode("HSET", b"session:%012d" % number, *SESSION)
