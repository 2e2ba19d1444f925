"""What an operation costs on 10^3, 10^5 and 10^6 elements: its growth shows what it is in kind, beside redis-server's.

CPU microseconds of the server a request, so that neither the client nor what else the machine does is in them.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from tests.bench.client import encode
from tests.bench.datasets import ADD_COMMANDS, fill, make_element
from tests.bench.servers import BenchServer, ServerProgram, start_servers
from tests.bench.tables import ResultTable, format_number

SIZES = (1000, 100_000, 1_000_000)
_PIPELINE = 20
_BUDGET = 2_000_000
"""Of a linear operation, elements looked at in one measurement."""

Arguments = list[str | bytes | int]
ArgumentFactory = Callable[[int, random.Random], Arguments]


@dataclass(frozen=True)
class Operation:
    """One thing that is measured. linear: a request looks at all elements, so few are sent."""

    name: str
    key: str
    build_args: ArgumentFactory
    linear: bool = False


def _fixed_request(line: str) -> ArgumentFactory:
    return lambda size, rng: [*line.split()]


def _random_member_request(command: str, key: str) -> ArgumentFactory:
    return lambda size, rng: [command, key, make_element(rng.randrange(size))]


def _build_rank_range_request(size: int, rng: random.Random) -> Arguments:
    start = rng.randrange(max(1, size - 10))
    return ["ZRANGE", "c:zset", start, start + 9]


def _build_score_range_request(size: int, rng: random.Random) -> Arguments:
    low = rng.randrange(size)
    return ["ZCOUNT", "c:zset", low, rng.randrange(low, size)]


OPERATIONS = [
    Operation("LPUSH", "list", _fixed_request("LPUSH c:list x")),
    Operation("RPUSH", "list", _fixed_request("RPUSH c:list x")),
    Operation("LPOP", "list", _fixed_request("LPOP c:list")),
    Operation("RPOP", "list", _fixed_request("RPOP c:list")),
    Operation("ZRANK", "zset", _random_member_request("ZRANK", "c:zset")),
    Operation("ZRANGE (10)", "zset", _build_rank_range_request),
    Operation("ZCOUNT", "zset", _build_score_range_request),
    Operation("XADD", "stream", _fixed_request("XADD c:stream * f x")),
    Operation("XADD MAXLEN ~", "stream", lambda size, rng: ["XADD", "c:stream", "MAXLEN", "~", size, "*", "f", "x"]),
    Operation("XTRIM MAXLEN =", "stream", lambda size, rng: ["XTRIM", "c:stream", "MAXLEN", size]),
    Operation("SRANDMEMBER", "set", _fixed_request("SRANDMEMBER c:set")),
    Operation("HRANDFIELD", "hash", _fixed_request("HRANDFIELD c:hash")),
    Operation("ZRANDMEMBER", "zset", _fixed_request("ZRANDMEMBER c:zset")),
    Operation("SPOP", "set", _fixed_request("SPOP c:set")),
    Operation("LREM (none)", "list", _fixed_request("LREM c:list 0 no-such-element"), linear=True),
    Operation("LINSERT (none)", "list", _fixed_request("LINSERT c:list BEFORE no-such-element x"), linear=True),
]
SCAN = "HSCAN of all, a field"

Costs = dict[tuple[str, str, int], float]
"""Microseconds by operation, server and size."""


def measure(kinds: Sequence[ServerProgram], sizes: Sequence[int], count: int, tell: Callable[[str], None]) -> Costs:
    """Microseconds of CPU a request. count: requests of each operation that is not linear."""
    costs: Costs = {}
    for size in sizes:
        for kind in kinds:
            with start_servers([kind]) as (running,):
                for name in ADD_COMMANDS:
                    tell(f"{size:,} elements in a {name} on {kind.name}")
                    fill(running, name, f"c:{name}", size)
                for operation in OPERATIONS:
                    tell(f"{operation.name} on {size:,} elements, {kind.name}")
                    times = min(count, max(3, _BUDGET // size)) if operation.linear else min(count, size // 2)
                    costs[operation.name, kind.name, size] = _measure_operation(running, operation, size, times)
                tell(f"HSCAN on {size:,} elements, {kind.name}")
                costs[SCAN, kind.name, size] = _measure_hscan(running, size)
    return costs


def _measure_operation(running: BenchServer, operation: Operation, size: int, times: int) -> float:
    rng = random.Random(5)
    asked = [encode(*operation.build_args(size, rng)) for _ in range(times)]
    with running.connect(300.0) as client:
        client.execute_batch(asked[:1])
        before = running.read_cpu_s()
        client.execute_all(asked, 1 if operation.linear else _PIPELINE)
        return (running.read_cpu_s() - before) / times * 1e6


def _measure_hscan(running: BenchServer, size: int) -> float:
    """A whole HSCAN with COUNT 100: microseconds a field."""
    cursor = b""
    with running.connect(300.0) as client:
        before = running.read_cpu_s()
        while cursor != b"0":
            cursor, _ = client.execute("HSCAN", "c:hash", cursor or b"0", "COUNT", 100)
        return (running.read_cpu_s() - before) / size * 1e6


def build_table(costs: Costs, servers: Sequence[str], sizes: Sequence[int]) -> ResultTable:
    """A row an operation, for each server a column a size."""
    headings = ["operation", *[f"{server}, {size:,}" for server in servers for size in sizes]]
    found = ResultTable("CPU microseconds a request, by elements", headings)
    found.note = "linear: LREM, LINSERT; all others should hardly grow"
    for name in [one.name for one in OPERATIONS] + [SCAN]:
        found.rows.append([name, *[format_number(costs[name, server, size]) for server in servers for size in sizes]])
    return found


def as_json(costs: Costs) -> list[dict[str, object]]:
    """Each measurement."""
    return [
        {"operation": name, "server": server, "elements": size, "cpu_us": cost}
        for (name, server, size), cost in costs.items()
    ]
