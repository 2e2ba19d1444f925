"""Run redis-benchmark against one server at a time, measuring throughput and CPU per request and checking for errors."""

import csv
import shutil
import subprocess
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field

from tests.bench.datasets import fill
from tests.bench.errors import BenchError
from tests.bench.requests import BenchRequest, generate_setup_requests
from tests.bench.servers import BenchServer, start_servers
from tests.support.processes.servers import ServerProgram

CLIENTS = 50
RUN_TIMEOUT_S = 300
_REQUESTS = {1: 40_000, 16: 250_000, 100: 500_000}
"""The number of requests per run, by the maximum pipeline depth that it applies to."""


@dataclass
class Runs:
    """All runs of one request and pipeline depth on one server. `cpu_us` is the server's CPU microseconds per request.

    The best run counts: other load can make a run twice as slow, but never faster.
    """

    rps: list[float] = field(default_factory=list)
    cpu_us: list[float] = field(default_factory=list)

    def best_rps(self) -> float:
        return max(self.rps)

    def best_cpu_us(self) -> float:
        return min(self.cpu_us)


Case = tuple[str, int]
"""(request name, pipeline depth)"""
Results = dict[tuple[Case, str], Runs]
"""Runs by (case, server name)."""


def find_redis_benchmark() -> str:
    program = shutil.which("redis-benchmark")
    if program is None:
        raise BenchError("redis-benchmark is missing: apt-get install redis-tools")
    return program


def run(
    server: BenchServer, request: BenchRequest, pipeline: int, share: float, more: Sequence[str] = ()
) -> tuple[float, float]:
    """Run redis-benchmark once, and return the requests per second and the server's CPU microseconds per request.

    `share` scales the number of requests, and `more` holds extra redis-benchmark options. If the server has a replica,
    the time includes its catching up.

    Raises: BenchError on an error reply.
    """
    program = find_redis_benchmark()
    default_count = next((count for longest, count in _REQUESTS.items() if pipeline <= longest), _REQUESTS[100])
    # redis-benchmark sends whole pipelines, so any other count would be exceeded.
    count = max(1, int(default_count * share) // request.weight // pipeline) * pipeline
    if request.pops_from is not None:
        fill(server, *request.pops_from, count)
    line = [program, "-h", "127.0.0.1", "-p", str(server.port), "-c", str(CLIENTS), "-r", str(request.keys)]
    line += ["-n", str(count), "-P", str(pipeline), "--csv", *more, *request.args]
    server.wait_until_replicated()
    errors, cpu_s = server.count_error_replies(), server.read_cpu_s()
    done = subprocess.run(line, capture_output=True, text=True, timeout=RUN_TIMEOUT_S)
    server.wait_until_replicated()
    cpu_s = server.read_cpu_s() - cpu_s
    output, label = done.stdout + done.stderr, f"{server.kind.name}: {request.name} -P {pipeline}"
    if done.returncode or "Error" in output:
        raise BenchError(f"{label}: redis-benchmark failed: {output[-500:]}")
    # redis-benchmark ignores some error replies, so check the server's own count.
    if server.count_error_replies() != errors:
        raise BenchError(f"{label}: there were error replies")
    *_, row = csv.DictReader(line for line in done.stdout.splitlines() if line.startswith('"'))
    return float(row["rps"]), cpu_s / count * 1e6


def measure(
    kinds: Sequence[ServerProgram],
    requests: Sequence[BenchRequest],
    pipelines: Sequence[int],
    rounds: int,
    share: float,
    show_status: Callable[[str], None],
    replica: bool = False,
) -> Results:
    """Run every request at every pipeline depth for `rounds` rounds, alternating servers so that noise affects all equally.

    With `replica`, each server has a replica in sync. `share` scales the number of requests.
    """
    results: Results = {}
    show_status("starting servers")
    with start_servers(kinds, replica) as servers:
        for server in servers:
            show_status(f"filling {server.kind.name}")
            with server.connect() as client:
                client.execute_all(generate_setup_requests())
        schedule = [step for number in range(rounds) for step in _iter_round(servers, requests, pipelines, number)]
        for number, (request, pipeline, server) in enumerate(schedule, 1):
            label = f"{request.name} -P {pipeline} on {server.kind.name}{' with a replica' * replica}"
            show_status(f"run {number}/{len(schedule)}: {label}")
            rps, cpu_us = run(server, request, pipeline, share)
            runs = results.setdefault(((request.name, pipeline), server.kind.name), Runs())
            runs.rps.append(rps)
            runs.cpu_us.append(cpu_us)
    return results


def _iter_round(
    servers: Sequence[BenchServer], requests: Sequence[BenchRequest], pipelines: Sequence[int], number: int
) -> Iterator[tuple[BenchRequest, int, BenchServer]]:
    """Yield the (request, pipeline depth, server) combinations of round `number`.

    A different server goes first in each round.
    """
    first = number % len(servers)
    for request in requests:
        for pipeline in pipelines:
            for server in [*servers[first:], *servers[:first]]:
                yield request, pipeline, server
