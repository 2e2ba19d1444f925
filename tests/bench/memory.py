"""Memory: what a server grows by for each key, small collection or element that it holds."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial

from tests.bench.client import BenchError, encode
from tests.bench.datasets import ADDING, adding
from tests.bench.servers import Kind, Running, started
from tests.bench.tables import Cell, Table, figure, judged

KEYS = 1_000_000
COLLECTIONS = 100_000
ELEMENTS = 10
"""In a small collection."""
LISTPACK = 50
"""Elements of a collection that every server still holds in one piece."""
_BARS = {"key": 80.0, "key with a deadline": 97.0}
_SETTLED_BYTES = 256 * 1024
_SETTLE_TRIES = 20


@dataclass(frozen=True)
class Content:
    """What a server is filled with: `count` of a thing, in so many keys, by these requests."""

    thing: str
    count: int
    keys: int
    requests: Callable[[], Iterable[bytes]]


@dataclass(frozen=True)
class Taken:
    """Bytes that one `thing` took on a server that held `count` of them."""

    thing: str
    server: str
    count: int
    each: float


def keys() -> list[Content]:
    """Small strings, without and with a deadline."""
    return [
        Content("key", KEYS, KEYS, partial(_keys, KEYS)),
        Content("key with a deadline", KEYS, KEYS, partial(_keys, KEYS, "EX", "100000")),
    ]


def small_collections() -> list[Content]:
    """Many small collections of each type."""
    return [
        Content(f"small {name}", COLLECTIONS, COLLECTIONS, partial(_collections, name, COLLECTIONS, ELEMENTS))
        for name in ADDING
    ]


def elements(count: int) -> list[Content]:
    """About so many elements of each type: in collections of `LISTPACK`, and in a single one."""
    return [
        Content(f"{name} of {size:,}", count // size * size, count // size, partial(_collections, name, count // size, size))
        for name in ADDING
        for size in (LISTPACK, count)
    ]


def _keys(count: int, *deadline: str) -> Iterator[bytes]:
    """Keys of 16 bytes with different values of 32."""
    for number in range(count):
        yield encode("SET", b"mem:%012d" % number, b"value:%026d" % number, *deadline)


def _collections(kind: str, count: int, size: int) -> Iterator[bytes]:
    for number in range(count):
        yield from adding(kind, f"{kind:.3}:{number:012d}", size)


def measure(kinds: Sequence[Kind], contents: Sequence[Content], tell: Callable[[str], None]) -> list[Taken]:
    """What each of these things takes, on a new server of each kind. BenchError when keys are missing afterwards."""
    found = []
    for content in contents:
        with started(kinds) as servers:
            for running in servers:
                tell(f"memory: {content.count:,} times a {content.thing} on {running.kind.name}")
                each = _grown(running, content) / content.count
                found.append(Taken(content.thing, running.kind.name, content.count, each))
    return found


def _grown(running: Running, content: Content) -> int:
    """Bytes that a new server grows by when it is filled."""
    with running.client() as client:
        for name in ADDING:  # buffers and code paths that belong to no key
            client.stream(adding(name, f"warm:{name}", 1000))
        client.stream(encode("SET", f"warm:{number}", "value", "EX", 1000) for number in range(1000))
        before, held = running.memory_bytes(), client.ask("DBSIZE")
        client.stream(content.requests())
        grown = _settled(running) - before
        if (added := client.ask("DBSIZE") - held) != content.keys:
            raise BenchError(f"{running.kind.name}: {content.keys} keys were set, {added} are there")
        return grown


def _settled(running: Running) -> int:
    """Its memory once that stays the same: a table that grows may still hold the old one."""
    after = running.memory_bytes()
    for _ in range(_SETTLE_TRIES):
        time.sleep(0.1)
        previous, after = after, running.memory_bytes()
        if abs(after - previous) < _SETTLED_BYTES:
            break
    return after


def table(taken: Sequence[Taken], ours: str, title: str) -> Table:
    """A row a thing, a column a server; ours beside its bar, which is what the best of the others takes unless set."""
    servers = list(dict.fromkeys(one.server for one in taken))
    held = " or ".join(f"{count:,}" for count in dict.fromkeys(one.count for one in taken))
    found = Table(title, ["", *servers], note=f"on a server that holds {held} of them")
    for thing in dict.fromkeys(one.thing for one in taken):
        each = {one.server: one.each for one in taken if one.thing == thing}
        bar = _BARS.get(thing) or min((value for server, value in each.items() if server != ours), default=None)
        cells: list[Cell] = [
            judged(value, round(bar), ".0f") if server == ours and bar else figure(value) for server, value in each.items()
        ]
        found.rows.append([thing, *cells])
    return found
