"""The cost of operations on 10^3, 10^5 and 10^6 elements, which shows their complexity class, compared with redis-server.

Costs are server CPU microseconds per request, so they exclude the client and other load on the machine.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from tests.bench.datasets import ADD_COMMANDS, fill, make_element
from tests.bench.servers import BenchServer, start_servers
from tests.bench.tables import ResultTable, format_number
from tests.support.processes.client import encode
from tests.support.processes.servers import ServerProgram

SIZES = (1000, 100_000, 1_000_000)
_PIPELINE = 20
_BUDGET = 2_000_000
"""The total number of elements that a linear operation visits in one measurement."""

Arguments = list[str | bytes | int]
ArgumentFactory = Callable[[int, random.Random], Arguments]


@dataclass(frozen=True)
class Operation:
    """One operation to measure. A `linear` operation visits all elements, so few requests are sent."""

    name: str
    key: str
    build_args: ArgumentFactory
    linear: bool = False


def _fixed_request(line: str) -> ArgumentFactory:
    """Return a factory that always produces the request in `line`."""
    return lambda size, rng: [*line.split()]


def _random_member_request(command: str, key: str) -> ArgumentFactory:
    """Return a factory that produces `command key member` with a random member."""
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
SCAN = "full HSCAN, per field"

Costs = dict[tuple[str, str, int], float]
"""Microseconds by (operation, server, size)."""


def measure(kinds: Sequence[ServerProgram], sizes: Sequence[int], count: int, show_status: Callable[[str], None]) -> Costs:
    """Return the CPU microseconds per request of each operation.

    `count` is the number of requests for non-linear operations.
    """
    costs: Costs = {}
    for size in sizes:
        for kind in kinds:
            with start_servers([kind]) as (server,):
                for name in ADD_COMMANDS:
                    show_status(f"{size:,} elements in a {name} on {kind.name}")
                    fill(server, name, f"c:{name}", size)
                for operation in OPERATIONS:
                    show_status(f"{operation.name} on {size:,} elements, {kind.name}")
                    times = min(count, max(3, _BUDGET // size)) if operation.linear else min(count, size // 2)
                    costs[operation.name, kind.name, size] = _measure_operation(server, operation, size, times)
                show_status(f"HSCAN on {size:,} elements, {kind.name}")
                costs[SCAN, kind.name, size] = _measure_hscan(server, size)
    return costs


def _measure_operation(server: BenchServer, operation: Operation, size: int, times: int) -> float:
    """Return the CPU microseconds per request of `operation`, averaged over `times` requests."""
    rng = random.Random(5)
    requests = [encode(*operation.build_args(size, rng)) for _ in range(times)]
    with server.connect(300.0) as client:
        client.execute_batch(requests[:1])
        before = server.read_cpu_s()
        client.execute_all(requests, 1 if operation.linear else _PIPELINE)
        return (server.read_cpu_s() - before) / times * 1e6


def _measure_hscan(server: BenchServer, size: int) -> float:
    """Run a complete HSCAN with COUNT 100, and return the CPU microseconds per field."""
    cursor = b""
    with server.connect(300.0) as client:
        before = server.read_cpu_s()
        while cursor != b"0":
            cursor, _ = client.execute("HSCAN", "c:hash", cursor or b"0", "COUNT", 100)
        return (server.read_cpu_s() - before) / size * 1e6


def build_table(costs: Costs, servers: Sequence[str], sizes: Sequence[int]) -> ResultTable:
    """Return a table with one row per operation, and one column per server and size."""
    headings = ["operation", *[f"{server}, {size:,}" for server in servers for size in sizes]]
    result = ResultTable("CPU time per request by collection size, µs", headings)
    result.note = "LREM and LINSERT are linear; the others should stay nearly constant"
    for name in [item.name for item in OPERATIONS] + [SCAN]:
        result.rows.append([name, *[format_number(costs[name, server, size]) for server in servers for size in sizes]])
    return result


def as_json(costs: Costs) -> list[dict[str, object]]:
    """Return one JSON record per measurement."""
    return [
        {"operation": name, "server": server, "elements": size, "cpu_us": cost}
        for (name, server, size), cost in costs.items()
    ]
