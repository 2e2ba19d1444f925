"""Eviction: how often a full cache still has what is asked for, at the same number of keys held.

Keys are drawn from a Zipf distribution, and set when they are missing, as a cache is used. In the middle a scan sets as many
keys as the cache holds, none of which is ever asked for again. The same requests go to each server; the first one's number
of keys is what the others get room for.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate

from tests.bench.client import BenchClient, encode
from tests.bench.servers import BenchServer, ServerProgram, start_servers
from tests.bench.tables import Cell, ResultTable

POLICIES = ("allkeys-lru", "allkeys-lfu")
SKEWS = (0.8, 1.1)
_BATCH_SIZE = 100
_VALUE = b"v" * 500
_KEYS_PER_CACHED_KEY = 8
"""A key in so many of all that there are fits into the cache."""


@dataclass(frozen=True)
class HitRate:
    """hits: percent of the requests, before and after the scan. held: keys, on average."""

    server: str
    policy: str
    skew: float
    hits: float
    held: int


def measure(kinds: Sequence[ServerProgram], keys: int, requests: int, tell: Callable[[str], None]) -> list[HitRate]:
    """Every policy and skew on each server. keys: how many different ones are asked for."""
    found = []
    for skew in SKEWS:
        weights = list(accumulate(1 / rank**skew for rank in range(1, keys + 1)))
        trace = random.Random(7).choices(range(keys), cum_weights=weights, k=requests)
        for policy in POLICIES:
            room = keys // _KEYS_PER_CACHED_KEY
            for kind in kinds:
                tell(f"eviction: {policy}, Zipf {skew}, on {kind.name}")
                with start_servers([kind]) as servers:
                    one = _replay(servers[0], policy, skew, trace, room)
                room = one.held
                found.append(one)
    return found


def _replay(running: BenchServer, policy: str, skew: float, trace: Sequence[int], room: int) -> HitRate:
    with running.connect() as client:
        client.execute("CONFIG", "SET", "maxmemory-policy", policy)
        client.execute_all(encode("SET", f"fill:{number}", _VALUE) for number in range(room))
        client.execute("CONFIG", "SET", "maxmemory", int(running.info("memory")["used_memory"]))
        middle = len(trace) // 2
        counted, hits, held = 0, 0, []
        for begin, part in ((0, trace[:middle]), (room, trace[middle:])):
            client.execute_all(encode("SET", f"scan:{number}", _VALUE) for number in range(begin))
            warm = len(part) // 4
            _count_hits(client, part[:warm])
            for batch in _batches(part[warm:], 20 * _BATCH_SIZE):
                hits += _count_hits(client, batch)
                held.append(int(client.execute("DBSIZE")))
            counted += len(part) - warm
    return HitRate(running.kind.name, policy, skew, 100 * hits / counted, sum(held) // len(held))


def _batches(trace: Sequence[int], size: int) -> Iterator[Sequence[int]]:
    return (trace[at : at + size] for at in range(0, len(trace), size))


def _count_hits(client: BenchClient, trace: Sequence[int]) -> int:
    """Ask for these keys, and set those that are missing. Returns how many were there."""
    hits = 0
    for batch in _batches(trace, _BATCH_SIZE):
        replies = client.execute_batch([encode("GET", f"key:{number}") for number in batch])
        missing = dict.fromkeys(number for number, reply in zip(batch, replies, strict=True) if reply is None)
        client.execute_batch([encode("SET", f"key:{number}", _VALUE) for number in missing])
        hits += len(batch) - sum(reply is None for reply in replies)
    return hits


def build_table(found: Sequence[HitRate]) -> ResultTable:
    """A row a policy and skew, a column a server."""
    servers = list(dict.fromkeys(one.server for one in found))
    made = ResultTable("Hits of 100 requests, and keys held", ["", *servers])
    for policy, skew in dict.fromkeys((one.policy, one.skew) for one in found):
        cells: list[Cell] = [f"{one.hits:.2f} ({one.held:,})" for one in found if (one.policy, one.skew) == (policy, skew)]
        made.rows.append([f"{policy}, Zipf {skew}", *cells])
    return made
