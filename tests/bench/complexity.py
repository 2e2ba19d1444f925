"""What an operation costs on 10^3, 10^5 and 10^6 elements: its growth shows what it is in kind, beside redis-server's.

CPU microseconds of the server a request, so that neither the client nor what else the machine does is in them.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from tests.bench.client import encode
from tests.bench.datasets import ADDING, element, fill
from tests.bench.servers import Kind, Running, started
from tests.bench.tables import Table, figure

SIZES = (1000, 100_000, 1_000_000)
_PIPELINE = 20
_BUDGET = 2_000_000
"""Of a linear operation, elements looked at in one measurement."""

Words = list[str | bytes | int]
Make = Callable[[int, random.Random], Words]


@dataclass(frozen=True)
class Operation:
    """One thing that is measured. linear: a request looks at all elements, so few are sent."""

    name: str
    key: str
    words: Make
    linear: bool = False


def _words(line: str) -> Make:
    return lambda size, rng: [*line.split()]


def _member(command: str, key: str) -> Make:
    return lambda size, rng: [command, key, element(rng.randrange(size))]


def _ranks(size: int, rng: random.Random) -> Words:
    start = rng.randrange(max(1, size - 10))
    return ["ZRANGE", "c:zset", start, start + 9]


def _scores(size: int, rng: random.Random) -> Words:
    low = rng.randrange(size)
    return ["ZCOUNT", "c:zset", low, rng.randrange(low, size)]


OPERATIONS = [
    Operation("LPUSH", "list", _words("LPUSH c:list x")),
    Operation("RPUSH", "list", _words("RPUSH c:list x")),
    Operation("LPOP", "list", _words("LPOP c:list")),
    Operation("RPOP", "list", _words("RPOP c:list")),
    Operation("ZRANK", "zset", _member("ZRANK", "c:zset")),
    Operation("ZRANGE (10)", "zset", _ranks),
    Operation("ZCOUNT", "zset", _scores),
    Operation("XADD", "stream", _words("XADD c:stream * f x")),
    Operation("XADD MAXLEN ~", "stream", lambda size, rng: ["XADD", "c:stream", "MAXLEN", "~", size, "*", "f", "x"]),
    Operation("XTRIM MAXLEN =", "stream", lambda size, rng: ["XTRIM", "c:stream", "MAXLEN", size]),
    Operation("SRANDMEMBER", "set", _words("SRANDMEMBER c:set")),
    Operation("HRANDFIELD", "hash", _words("HRANDFIELD c:hash")),
    Operation("ZRANDMEMBER", "zset", _words("ZRANDMEMBER c:zset")),
    Operation("SPOP", "set", _words("SPOP c:set")),
    Operation("LREM (none)", "list", _words("LREM c:list 0 no-such-element"), linear=True),
    Operation("LINSERT (none)", "list", _words("LINSERT c:list BEFORE no-such-element x"), linear=True),
]
SCAN = "HSCAN of all, a field"

Costs = dict[tuple[str, str, int], float]
"""Microseconds by operation, server and size."""


def measure(kinds: Sequence[Kind], sizes: Sequence[int], count: int, tell: Callable[[str], None]) -> Costs:
    """Microseconds of CPU a request. count: requests of each operation that is not linear."""
    costs: Costs = {}
    for size in sizes:
        for kind in kinds:
            with started([kind]) as (running,):
                for name in ADDING:
                    tell(f"{size:,} elements in a {name} on {kind.name}")
                    fill(running, name, f"c:{name}", size)
                for operation in OPERATIONS:
                    tell(f"{operation.name} on {size:,} elements, {kind.name}")
                    times = min(count, max(3, _BUDGET // size)) if operation.linear else min(count, size // 2)
                    costs[operation.name, kind.name, size] = _cost(running, operation, size, times)
                tell(f"HSCAN on {size:,} elements, {kind.name}")
                costs[SCAN, kind.name, size] = _scan(running, size)
    return costs


def _cost(running: Running, operation: Operation, size: int, times: int) -> float:
    rng = random.Random(5)
    asked = [encode(*operation.words(size, rng)) for _ in range(times)]
    with running.client(300.0) as client:
        client.send(asked[:1])
        before = running.cpu_s()
        client.stream(asked, 1 if operation.linear else _PIPELINE)
        return (running.cpu_s() - before) / times * 1e6


def _scan(running: Running, size: int) -> float:
    """A whole HSCAN with COUNT 100: microseconds a field."""
    cursor = b""
    with running.client(300.0) as client:
        before = running.cpu_s()
        while cursor != b"0":
            cursor, _ = client.ask("HSCAN", "c:hash", cursor or b"0", "COUNT", 100)
        return (running.cpu_s() - before) / size * 1e6


def table(costs: Costs, servers: Sequence[str], sizes: Sequence[int]) -> Table:
    """A row an operation, for each server a column a size."""
    headings = ["operation", *[f"{server}, {size:,}" for server in servers for size in sizes]]
    found = Table("CPU microseconds a request, by elements", headings)
    found.note = "linear: LREM, LINSERT; all others should hardly grow"
    for name in [one.name for one in OPERATIONS] + [SCAN]:
        found.rows.append([name, *[figure(costs[name, server, size]) for server in servers for size in sizes]])
    return found


def as_json(costs: Costs) -> list[dict[str, object]]:
    """Each measurement."""
    return [
        {"operation": name, "server": server, "elements": size, "cpu_us": cost}
        for (name, server, size), cost in costs.items()
    ]
