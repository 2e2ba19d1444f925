"""Memory use: how much a server grows per key, small collection or element."""

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial

from tests.bench.datasets import ADD_COMMANDS, generate_add_requests
from tests.bench.errors import BenchError
from tests.bench.servers import BenchServer, start_servers
from tests.bench.tables import Cell, ResultTable, format_number, rate_against_target
from tests.support.processes.client import encode
from tests.support.processes.servers import ServerProgram

KEYS = 1_000_000
COLLECTIONS = 100_000
ELEMENTS = 10
"""The number of elements in a small collection."""
LISTPACK = 50
"""A collection size that every server still stores in its compact encoding."""
_TARGETS = {"key": 80.0, "key with a TTL": 97.0}
_SETTLED_BYTES = 256 * 1024
_SETTLE_TRIES = 20


@dataclass(frozen=True)
class Dataset:
    """Data to load into a server: `requests` create `count` items of the kind `label`, spread over `keys` keys."""

    label: str
    count: int
    keys: int
    requests: Callable[[], Iterable[bytes]]


@dataclass(frozen=True)
class MemoryCost:
    """The bytes per item of the kind `label`, on a server that held `count` of them."""

    label: str
    server: str
    count: int
    bytes_each: float


def create_string_datasets() -> list[Dataset]:
    """Return datasets of small strings, without and with an expiry time."""
    return [
        Dataset("key", KEYS, KEYS, partial(_generate_strings, KEYS)),
        Dataset("key with a TTL", KEYS, KEYS, partial(_generate_strings, KEYS, "EX", "100000")),
    ]


def create_small_collection_datasets() -> list[Dataset]:
    """Return one dataset of many small collections for each type."""
    return [
        Dataset(f"small {name}", COLLECTIONS, COLLECTIONS, partial(_generate_collections, name, COLLECTIONS, ELEMENTS))
        for name in ADD_COMMANDS
    ]


def create_element_datasets(count: int) -> list[Dataset]:
    """Return datasets of about `count` elements per type: in collections of `LISTPACK` elements, and in a single
    collection.
    """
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


def _generate_strings(count: int, *expiry_options: str) -> Iterator[bytes]:
    """Yield SET requests for `count` 16-byte keys with distinct 32-byte values, and the given expiry options."""
    for number in range(count):
        yield encode("SET", b"mem:%012d" % number, b"value:%026d" % number, *expiry_options)


def _generate_collections(kind: str, count: int, size: int) -> Iterator[bytes]:
    """Yield requests that create `count` collections of type `kind` with `size` elements each."""
    for number in range(count):
        yield from generate_add_requests(kind, f"{kind:.3}:{number:012d}", size)


def measure(
    kinds: Sequence[ServerProgram], contents: Sequence[Dataset], show_status: Callable[[str], None]
) -> list[MemoryCost]:
    """Measure each dataset on a new server of each kind.

    Raises: BenchError if keys are missing after loading.
    """
    result = []
    for content in contents:
        with start_servers(kinds) as servers:
            for server in servers:
                show_status(f"memory: {content.count:,} x {content.label} on {server.kind.name}")
                each = _measure_growth(server, content) / content.count
                result.append(MemoryCost(content.label, server.kind.name, content.count, each))
    return result


def _measure_growth(server: BenchServer, content: Dataset) -> int:
    """Load a dataset into a new server, and return how many bytes the server grew."""
    with server.connect() as client:
        for name in ADD_COMMANDS:  # Warm up buffers and code paths that belong to no key.
            client.execute_all(generate_add_requests(name, f"warm:{name}", 1000))
        client.execute_all(encode("SET", f"warm:{number}", "value", "EX", 1000) for number in range(1000))
        before, held = server.read_memory_bytes(), client.execute("DBSIZE")
        client.execute_all(content.requests())
        grown = _read_settled_memory(server) - before
        if (added := client.execute("DBSIZE") - held) != content.keys:
            raise BenchError(f"{server.kind.name}: {content.keys} keys were set, {added} were found")
        return grown


def _read_settled_memory(server: BenchServer) -> int:
    """Return the server's memory once it is stable. A table that is being resized may still hold its old array."""
    after = server.read_memory_bytes()
    for _ in range(_SETTLE_TRIES):
        time.sleep(0.1)
        previous, after = after, server.read_memory_bytes()
        if abs(after - previous) < _SETTLED_BYTES:
            break
    return after


def build_table(taken: Sequence[MemoryCost], ours: str, title: str) -> ResultTable:
    """Return a table with one row per dataset and one column per server.

    The server `ours` is rated against a fixed target if there is one, otherwise against the best other server.
    """
    servers = list(dict.fromkeys(item.server for item in taken))
    held = " or ".join(f"{count:,}" for count in dict.fromkeys(item.count for item in taken))
    result = ResultTable(title, ["", *servers], note=f"Measured with {held} keys or collections.")
    for label in dict.fromkeys(item.label for item in taken):
        each = {item.server: item.bytes_each for item in taken if item.label == label}
        bar = _TARGETS.get(label) or min((value for server, value in each.items() if server != ours), default=None)
        cells: list[Cell] = [
            rate_against_target(value, round(bar), ".0f") if server == ours and bar else format_number(value)
            for server, value in each.items()
        ]
        result.rows.append([label, *cells])
    return result
