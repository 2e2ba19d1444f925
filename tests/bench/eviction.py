"""Eviction quality: the hit rate of a full cache, with every server holding the same number of keys.

Keys are drawn from a Zipf distribution and set on a miss, as in a real cache. Halfway through, a scan sets as many
one-off keys as the cache holds. Every server gets the same requests, and its limit is sized to hold as many keys as the
first server.
"""

import random
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate

from tests.bench.servers import BenchServer, start_servers
from tests.bench.tables import Cell, ResultTable
from tests.support.processes.client import PipeliningClient, encode
from tests.support.processes.servers import ServerProgram

POLICIES = ("allkeys-lru", "allkeys-lfu")
SKEWS = (0.8, 1.1)
_BATCH_SIZE = 100
_VALUE = b"v" * 500
_KEYS_PER_CACHED_KEY = 8
"""The cache holds one in this many of all keys."""


@dataclass(frozen=True)
class HitRate:
    """One result. `hits` is the hit rate in percent, before and after the scan; `held` is the average number of keys."""

    server: str
    policy: str
    skew: float
    hits: float
    held: int


def measure(kinds: Sequence[ServerProgram], keys: int, requests: int, show_status: Callable[[str], None]) -> list[HitRate]:
    """Measure every policy and skew on each server. `keys` is the number of distinct keys requested."""
    found = []
    for skew in SKEWS:
        weights = list(accumulate(1 / rank**skew for rank in range(1, keys + 1)))
        trace = random.Random(7).choices(range(keys), cum_weights=weights, k=requests)
        for policy in POLICIES:
            capacity = keys // _KEYS_PER_CACHED_KEY
            for kind in kinds:
                show_status(f"eviction: {policy}, Zipf {skew}, on {kind.name}")
                with start_servers([kind]) as servers:
                    item = _replay(servers[0], policy, skew, trace, capacity)
                capacity = item.held
                found.append(item)
    return found


def _replay(server: BenchServer, policy: str, skew: float, trace: Sequence[int], capacity: int) -> HitRate:
    """Limit the server to about `capacity` keys, replay `trace`, and return the hit rate."""
    with server.connect() as client:
        client.execute("CONFIG", "SET", "maxmemory-policy", policy)
        client.execute_all(encode("SET", f"fill:{number}", _VALUE) for number in range(capacity))
        client.execute("CONFIG", "SET", "maxmemory", int(server.info("memory")["used_memory"]))
        middle = len(trace) // 2
        counted, hits, held = 0, 0, []
        for begin, part in ((0, trace[:middle]), (capacity, trace[middle:])):
            client.execute_all(encode("SET", f"scan:{number}", _VALUE) for number in range(begin))
            warm = len(part) // 4
            _count_hits(client, part[:warm])
            for batch in _batches(part[warm:], 20 * _BATCH_SIZE):
                hits += _count_hits(client, batch)
                held.append(int(client.execute("DBSIZE")))
            counted += len(part) - warm
    return HitRate(server.kind.name, policy, skew, 100 * hits / counted, sum(held) // len(held))


def _batches(trace: Sequence[int], size: int) -> Iterator[Sequence[int]]:
    """Split `trace` into slices of `size`."""
    return (trace[at : at + size] for at in range(0, len(trace), size))


def _count_hits(client: PipeliningClient, trace: Sequence[int]) -> int:
    """GET the keys in `trace`, SET those that are missing, and return the number of hits."""
    hits = 0
    for batch in _batches(trace, _BATCH_SIZE):
        replies = client.execute_batch([encode("GET", f"key:{number}") for number in batch])
        missing = dict.fromkeys(number for number, reply in zip(batch, replies, strict=True) if reply is None)
        client.execute_batch([encode("SET", f"key:{number}", _VALUE) for number in missing])
        hits += len(batch) - sum(reply is None for reply in replies)
    return hits


def build_table(results: Sequence[HitRate]) -> ResultTable:
    """Return a table with one row per policy and skew, and one column per server."""
    servers = list(dict.fromkeys(item.server for item in results))
    result_table = ResultTable("Hit rate in percent, and keys held", ["", *servers])
    for policy, skew in dict.fromkeys((item.policy, item.skew) for item in results):
        cells: list[Cell] = [
            f"{item.hits:.2f} ({item.held:,})" for item in results if (item.policy, item.skew) == (policy, skew)
        ]
        result_table.rows.append([f"{policy}, Zipf {skew}", *cells])
    return result_table
