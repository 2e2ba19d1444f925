"""The CPU time, memory and pauses of time series, beside Redis Stack 7.4.

Samples are a second apart, with up to 9 ms of jitter. Writes are pipelined by 100, and queries are sent singly.
The servers' replies must agree. The pauses are measured on random doubles, which do not compress.
"""

import contextlib
import math
import time
from collections.abc import Callable, Iterator
from itertools import accumulate, count, islice
from random import Random
from typing import Any

from tests.bench.comparison import BenchPlan, Comparison, require
from tests.bench.servers import BenchServer, list_module_servers, start_empty_server
from tests.bench.tables import ResultTable
from tests.support.processes.client import encode

SERIES, WRITES, HISTORY, LONG_HISTORY = 1000, 300_000, 1_000_000, 10_000_000
_CPU, _BYTES, _PAUSE = "CPU time", "bytes", "pause"
_MINUTE, _HOUR, _DAY = 60_000, 3_600_000, 86_400_000

VALUES: dict[str, Callable[[Random], Iterator[float]]] = {
    "gauge": lambda random: (round(value, 1) for value in accumulate(random.gauss(0, 0.3) for _ in count())),
    "counter": lambda random: accumulate(random.randrange(20) for _ in count()),
    "random doubles": lambda random: iter(random.random, None),
}
RANGES = {
    "avg, an hour by the minute": (500, _HOUR, f"AGGREGATION avg {_MINUTE}"),
    "avg, a day by the minute": (60, _DAY, f"AGGREGATION avg {_MINUTE}"),
    "max, ten days by the hour": (10, 10 * _DAY, f"AGGREGATION max {_HOUR}"),
    "std.s, a day by the hour": (60, _DAY, f"AGGREGATION std.s {_HOUR}"),
    "twa, an hour by the minute": (500, _HOUR, f"AGGREGATION twa {_MINUTE}"),
    "twa, a day by the minute": (60, _DAY, f"AGGREGATION twa {_MINUTE}"),
    "sum with EMPTY, an hour by the minute": (500, _HOUR, f"AGGREGATION sum {_MINUTE} EMPTY"),
    "count with a value filter, a day by the hour": (60, _DAY, f"FILTER_BY_VALUE -50 50 AGGREGATION count {_HOUR}"),
    "an hour of raw samples": (100, _HOUR, ""),
}
"""For each range: how many a round sends, their length, and their options."""
LABEL_QUERIES = {
    "TS.QUERYINDEX, 100 series": "TS.QUERYINDEX rack=1",
    "TS.MGET, 100 series": "TS.MGET FILTER rack=1",
    "TS.MRANGE with avg, 100 series": f"TS.MRANGE - + AGGREGATION avg {_MINUTE} FILTER rack=1",
}
LONG_REQUESTS = {
    "TS.RANGE with avg": f"TS.RANGE long - + AGGREGATION avg {_HOUR}",
    "TS.REVRANGE with twa": f"TS.REVRANGE long - + AGGREGATION twa {_HOUR}",
    "TS.MRANGE with GROUPBY": f"TS.MRANGE - + AGGREGATION max {_HOUR} FILTER size=long GROUPBY size REDUCE max",
    "TS.ADD of an old sample": "TS.ADD long 5000 1 ON_DUPLICATE LAST",
    "TS.INFO": "TS.INFO long",
    "BGSAVE": "BGSAVE",
    "COPY": "COPY long copy",
    "TS.DEL of nearly all, with a rule": "TS.DEL long 10000 +",
    "DEL": "DEL copy",
    "DUMP": "DUMP original",
}
"""These run in this order on the long series, which has an hourly compaction rule."""
_PREPARATION = (
    "DEL long hours",
    "COPY original long",
    "TS.ALTER long LABELS size long",
    "TS.CREATE hours",
    f"TS.CREATERULE long hours AGGREGATION avg {_HOUR}",
)
WORKLOADS = ("writes", "ranges", "pauses")


def _load(servers: list[BenchServer], key: str, shape: str, size: int) -> None:
    """Add `size` samples with values of the given `shape` to the series at `key`."""
    random = Random(1)
    samples = zip((second * 1000 + random.randrange(10) for second in range(size)), VALUES[shape](random), strict=False)
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(server.connect()) for server in servers]
        while batch := list(islice(samples, 1000)):
            request = encode("TS.MADD", *[part for sample in batch for part in (key, *sample)])
            for client in clients:
                require(client.execute_batch([request]) == [[sample[0] for sample in batch]], "a sample was refused")


def _is_close(one: Any, other: Any) -> bool:
    """Return whether two replies are equal, apart from the rounding of their numbers."""
    if isinstance(one, list) and isinstance(other, list):
        return len(one) == len(other) and all(map(_is_close, one, other, strict=False))
    with contextlib.suppress(TypeError, ValueError):
        return one == other or math.isclose(float(one), float(other), rel_tol=1e-6, abs_tol=1e-9)
    return False


def _measure_requests(
    plan: BenchPlan, servers: list[BenchServer], row: str, requests: list[bytes], depth: int, results: Comparison
) -> None:
    """Send an equal part of `requests` in each round, in pipelines of `depth`, and compare the servers' last replies."""
    plan.show_status(row)
    size, unsent, replies = len(requests) // plan.rounds, {server: iter(requests) for server in servers}, {}
    for server in plan.take_turns(servers):
        part = islice(unsent[server], size)
        with server.connect() as client, server.measure_usage() as usage:
            while batch := list(islice(part, depth)):
                replies[server] = client.execute_batch(batch)
        results.add(row, _CPU, server.kind.name, usage.cpu_s / size * 1e6)
    require(_is_close(replies[servers[0]], replies[servers[-1]]), f"the servers disagree on {row}")


def _measure_writes(plan: BenchPlan, servers: list[BenchServer], results: Comparison) -> None:
    for server in servers:
        with server.connect() as client:
            for number in range(SERIES):
                client.execute("TS.CREATE", f"plain:{number}", "LABELS", "rack", number % 10)
                client.execute_all(encode("TS.CREATE", f"{name}:{number}") for name in ("ruled", "minutes"))
                client.execute("TS.CREATERULE", f"ruled:{number}", f"minutes:{number}", "AGGREGATION", "avg", _MINUTE)
    for row, name in ("TS.ADD", "plain"), ("TS.ADD with a rule", "ruled"):
        random = Random(1)
        requests = [
            encode("TS.ADD", f"{name}:{number % SERIES}", number // SERIES * 1000 + random.randrange(10), value)
            for number, value in enumerate(islice(VALUES["gauge"](random), plan.scale(WRITES) * plan.rounds))
        ]
        _measure_requests(plan, servers, row, requests, 100, results)
    for row, line in LABEL_QUERIES.items():
        _measure_requests(plan, servers, row, [encode(*line.split())] * plan.scale(100) * plan.rounds, 1, results)


def _measure_ranges(plan: BenchPlan, servers: list[BenchServer], results: Comparison) -> None:
    size, random = plan.scale(HISTORY), Random(1)
    for shape in VALUES:
        before = [int(server.info("memory")["used_memory"]) for server in servers]
        for server in servers:
            server.execute("TS.CREATE", shape)
        _load(servers, shape, shape, size)
        for server, used in zip(servers, before, strict=True):
            growth = int(server.info("memory")["used_memory"]) - used
            results.add(f"bytes per sample, {shape}", _BYTES, server.kind.name, growth / size)
    for row, (number, length_ms, options) in RANGES.items():
        starts = [random.randrange(max(1, size * 1000 - length_ms)) for _ in range(plan.scale(number) * plan.rounds)]
        requests = [encode("TS.RANGE", "gauge", start, start + length_ms, *options.split()) for start in starts]
        _measure_requests(plan, servers, f"TS.RANGE: {row}", requests, 1, results)


def _measure_pause_ms(server: BenchServer, request: bytes) -> float:
    """Return the longest time that a PING took until shortly after `request`, and any save that it started, had ended."""
    longest_s, end_s = 0.0, math.inf
    with server.connect() as client, server.connect() as observer:
        observer.execute("PING")
        client.execute("PING")
        client.send_without_waiting([request])
        while (began_s := time.perf_counter()) < end_s:
            observer.execute("PING")
            longest_s = max(longest_s, time.perf_counter() - began_s)
            if end_s == math.inf and client.is_readable():
                began_s = time.perf_counter()
                is_saved = b"rdb_bgsave_in_progress:0" in observer.execute("INFO", "persistence")
                longest_s = max(longest_s, time.perf_counter() - began_s)
                end_s = began_s + 0.2 if is_saved else end_s
        client.read_replies(1)
    return longest_s * 1000


def _measure_pauses(plan: BenchPlan, servers: list[BenchServer], results: Comparison) -> None:
    size = plan.scale(LONG_HISTORY)
    plan.show_status("loading the long series")
    for server in servers:
        server.execute("TS.CREATE", "original")
    _load(servers, "original", "random doubles", size)
    for _ in range(plan.rounds):
        for server in servers:
            with server.connect() as client:
                client.execute_all([encode(*line.split()) for line in _PREPARATION])
                client.execute("TS.ADD", "long", size * 1000, 1)  # This opens the rule's bucket.
        time.sleep(2)  # The previous round's memory is released in the background.
        for row, line in LONG_REQUESTS.items():
            plan.show_status(row)
            for server in servers:
                results.add(row, _PAUSE, server.kind.name, _measure_pause_ms(server, encode(*line.split())))


def measure(plan: BenchPlan) -> Comparison:
    """Return the CPU microseconds of each write and query, the bytes per sample, and the pauses in milliseconds."""
    results = Comparison()
    functions = dict(zip(WORKLOADS, (_measure_writes, _measure_ranges, _measure_pauses), strict=True))
    for name in plan.select(WORKLOADS):
        with contextlib.ExitStack() as stack:
            kinds = list_module_servers(plan.kinds)
            functions[name](plan, [stack.enter_context(start_empty_server(kind, cluster=False)) for kind in kinds], results)
    return results


def build_tables(results: Comparison) -> list[ResultTable]:
    costs = ResultTable("Server CPU time in µs, and memory", ["", "Redis Stack 7.4 / hashslot", "ratio"])
    pauses = ResultTable("Longest PING during a request on ten million samples, ms", ["", "Redis Stack 7.4 / hashslot"])
    for row, metrics in results.samples.items():
        (metric,) = metrics
        if metric == _PAUSE:
            pauses.rows.append([row, results.format_pair(row, metric)])
        else:
            target = None if row in LABEL_QUERIES else 0.7 if row.startswith("TS.ADD") else 1.0
            costs.rows.append([row, results.format_pair(row, metric), results.format_ratio(row, metric, target)])
    return [table for table in (costs, pauses) if table.rows]
