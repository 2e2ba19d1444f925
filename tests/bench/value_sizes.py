"""The CPU time and throughput of GET and SET with values of realistic sizes."""

from tests.bench import load
from tests.bench.comparison import THROUGHPUT, BenchPlan, Comparison, require
from tests.bench.requests import KEYS, NUMBER, BenchRequest
from tests.bench.servers import OURS, BenchServer, start_servers
from tests.bench.tables import ResultTable
from tests.support.processes.client import encode

PIPELINE = 16
TARGET = 0.8
CPU = "CPU time"
SIZES = {"200 B": (200, KEYS, 2), "1 KiB": (1024, KEYS, 3), "16 KiB": (16384, 10_000, 12)}
"""The size of a value, the number of keys, and the weight of a request (`BenchRequest`)."""


def _prepare_strings(servers: list[BenchServer], label: str) -> list[BenchRequest]:
    """Replace each server's data with strings of the size `label`, and return the GET and SET that use them."""
    size, keys, weight = SIZES[label]
    value = "v" * size
    requests = [encode("SET", b"key:%012d" % number, value) for number in range(keys)]
    for server in servers:
        with server.connect() as client:
            client.execute("FLUSHALL", "SYNC")
            client.execute_all(requests)
            require(client.execute("GET", b"key:%012d" % 0) == value.encode(), f"{server.kind.name}: GET is wrong")
    return [
        BenchRequest(f"{args[0]}, {label}", args, {}, weight=weight, keys=keys)
        for args in (("GET", f"key:{NUMBER}"), ("SET", f"key:{NUMBER}", value))
    ]


def measure(plan: BenchPlan) -> Comparison:
    """Return the CPU microseconds per request and the throughput, by command and value size."""
    results = Comparison()
    with start_servers(plan.kinds) as servers:
        for label in SIZES:
            for request in _prepare_strings(servers, label):
                plan.show_status(request.name)
                for server in plan.take_turns(servers):
                    rps, cpu_us = load.run(server, request, PIPELINE, plan.share)
                    results.add(request.name, CPU, server.kind.name, cpu_us)
                    results.add(request.name, THROUGHPUT, server.kind.name, rps)
        for server in servers:
            require(server.info("stats")["keyspace_misses"] == "0", f"{server.kind.name}: GET missed keys")
    return results


def build_tables(results: Comparison) -> list[ResultTable]:
    headings = ["", *results.list_servers(), "ratio", f"{THROUGHPUT}: best other / {OURS}"]
    table = ResultTable(f"Server CPU time per request at pipeline depth {PIPELINE}, µs", headings)
    for name in results.samples:
        costs = results.format_medians(name, CPU)
        table.rows.append([name, *costs, results.format_ratio(name, CPU, TARGET), results.format_pair(name, THROUGHPUT)])
    return [table]
