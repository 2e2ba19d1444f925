"""The median and 99th percentile of the latency of single requests, and their throughput, with 1 and 50 clients."""

from __future__ import annotations

from dataclasses import replace

from tests.bench import load
from tests.bench.comparison import THROUGHPUT, BenchPlan, Comparison
from tests.bench.mix_definitions import SCRIPTS, SHA
from tests.bench.requests import NUMBER, BenchRequest
from tests.bench.servers import OURS, start_servers
from tests.bench.tables import ResultTable
from tests.bench.value_sizes import prepare_strings

CLIENTS = {1: 8, 50: 3}
"""The weight of a request (`BenchRequest`), by the number of clients."""
PERCENTILES = ("p50", "p99")
_SCRIPT = BenchRequest("lua-bucket", ("EVALSHA", SHA["bucket"], "1", f"bucket:{NUMBER}", "1"), {}, keys=2000)


def measure(plan: BenchPlan) -> Comparison:
    """Return the latency percentiles in microseconds and the throughput, by request and number of clients."""
    results = Comparison()
    with start_servers(plan.kinds) as servers:
        for server in servers:
            server.execute("SCRIPT", "LOAD", SCRIPTS["bucket"])
        for request in [*prepare_strings(servers, "200 B"), _SCRIPT]:
            for clients, weight in CLIENTS.items():
                name = f"{request.name}, {clients} client{'s' * (clients > 1)}"
                plan.show_status(name)
                for server in plan.take_turns(servers):
                    run = load.run_benchmark(server, replace(request, weight=weight), 1, plan.share, clients=clients)
                    for metric, value in zip((*PERCENTILES, THROUGHPUT), (run.p50_us, run.p99_us, run.rps), strict=True):
                        results.add(name, metric, server.kind.name, value)
    return results


def build_tables(results: Comparison) -> list[ResultTable]:
    table = ResultTable(f"Without pipelining: best other server / {OURS}", ["", "p50, µs", "p99, µs", THROUGHPUT])
    for name in results.samples:
        table.rows.append([name, *[results.format_pair(name, metric) for metric in (*PERCENTILES, THROUGHPUT)]])
    return [table]
