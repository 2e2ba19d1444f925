"""Memory: what a server grows by for each key, small collection or element that it holds."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial

from tests.bench.client import BenchError, encode
from tests.bench.datasets import ADD_COMMANDS, generate_add_requests
from tests.bench.servers import BenchServer, ServerProgram, start_servers
from tests.bench.tables import Cell, ResultTable, format_number, rate_against_target

KEYS = 1_000_000
COLLECTIONS = 100_000
ELEMENTS = 10
"""In a small collection."""
LISTPACK = 50
"""Elements of a collection that every server still holds in one piece."""
_TARGETS = {"key": 80.0, "key with a deadline": 97.0}
_SETTLED_BYTES = 256 * 1024
_SETTLE_TRIES = 20


@dataclass(frozen=True)
class Dataset:
    """What a server is filled with: `count` of a thing, in so many keys, by these requests."""

    label: str
    count: int
    keys: int
    requests: Callable[[], Iterable[bytes]]


@dataclass(frozen=True)
class MemoryCost:
    """Bytes that one `thing` took on a server that held `count` of them."""

    label: str
    server: str
    count: int
    bytes_each: float


def create_string_datasets() -> list[Dataset]:
    """Small strings, without and with a deadline."""
    return [
        Dataset("key", KEYS, KEYS, partial(_generate_strings, KEYS)),
        Dataset("key with a deadline", KEYS, KEYS, partial(_generate_strings, KEYS, "EX", "100000")),
    ]


def create_small_collection_datasets() -> list[Dataset]:
    """Many small collections of each type."""
    return [
        Dataset(f"small {name}", COLLECTIONS, COLLECTIONS, partial(_generate_collections, name, COLLECTIONS, ELEMENTS))
        for name in ADD_COMMANDS
    ]


def create_element_datasets(count: int) -> list[Dataset]:
    """About so many elements of each type: in collections of `LISTPACK`, and in a single one."""
    return [
        Dataset(
            f"{name} of {size:,}",
            count // size * size,
            count // size,
            partial(_generate_collections, name, count // size, size),
        )
        for name in ADD_COMMANDS
        for size in (LISTPACK, count)
    ]


def _generate_strings(count: int, *deadline: str) -> Iterator[bytes]:
    """Keys of 16 bytes with different values of 32."""
    for number in range(count):
        yield encode("SET", b"mem:%012d" % number, b"value:%026d" % number, *deadline)


def _generate_collections(kind: str, count: int, size: int) -> Iterator[bytes]:
    for number in range(count):
        yield from generate_add_requests(kind, f"{kind:.3}:{number:012d}", size)


def measure(kinds: Sequence[ServerProgram], contents: Sequence[Dataset], tell: Callable[[str], None]) -> list[MemoryCost]:
    """What each of these things takes, on a new server of each kind. BenchError when keys are missing afterwards."""
    found = []
    for content in contents:
        with start_servers(kinds) as servers:
            for running in servers:
                tell(f"memory: {content.count:,} times a {content.label} on {running.kind.name}")
                each = _measure_growth(running, content) / content.count
                found.append(MemoryCost(content.label, running.kind.name, content.count, each))
    return found


def _measure_growth(running: BenchServer, content: Dataset) -> int:
    """Bytes that a new server grows by when it is filled."""
    with running.connect() as client:
        for name in ADD_COMMANDS:  # buffers and code paths that belong to no key
            client.execute_all(generate_add_requests(name, f"warm:{name}", 1000))
        client.execute_all(encode("SET", f"warm:{number}", "value", "EX", 1000) for number in range(1000))
        before, held = running.read_memory_bytes(), client.execute("DBSIZE")
        client.execute_all(content.requests())
        grown = _read_settled_memory(running) - before
        if (added := client.execute("DBSIZE") - held) != content.keys:
            raise BenchError(f"{running.kind.name}: {content.keys} keys were set, {added} are there")
        return grown


def _read_settled_memory(running: BenchServer) -> int:
    """Its memory once that stays the same: a table that grows may still hold the old one."""
    after = running.read_memory_bytes()
    for _ in range(_SETTLE_TRIES):
        time.sleep(0.1)
        previous, after = after, running.read_memory_bytes()
        if abs(after - previous) < _SETTLED_BYTES:
            break
    return after


def build_table(taken: Sequence[MemoryCost], ours: str, title: str) -> ResultTable:
    """A row a thing, a column a server; ours beside its bar, which is what the best of the others takes unless set."""
    servers = list(dict.fromkeys(one.server for one in taken))
    held = " or ".join(f"{count:,}" for count in dict.fromkeys(one.count for one in taken))
    found = ResultTable(title, ["", *servers], note=f"on a server that holds {held} of them")
    for thing in dict.fromkeys(one.label for one in taken):
        each = {one.server: one.bytes_each for one in taken if one.label == thing}
        bar = _TARGETS.get(thing) or min((value for server, value in each.items() if server != ours), default=None)
        cells: list[Cell] = [
            rate_against_target(value, round(bar), ".0f") if server == ours and bar else format_number(value)
            for server, value in each.items()
        ]
        found.rows.append([thing, *cells])
    return found
