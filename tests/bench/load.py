"""redis-benchmark on one server at a time: requests per second, CPU per request, and that no reply was an error."""

from __future__ import annotations

import csv
import shutil
import subprocess
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field

from tests.bench.client import BenchError
from tests.bench.datasets import fill
from tests.bench.requests import KEYS, BenchRequest, generate_setup_requests
from tests.bench.servers import BenchServer, ServerProgram, start_servers

CLIENTS = 50
RUN_TIMEOUT_S = 300
_REQUESTS = {1: 40_000, 16: 250_000, 100: 500_000}
"""How many requests are sent in a run, by the longest pipeline that they are for."""


@dataclass
class Runs:
    """All runs of one request and pipeline length on one server. cpu_us: microseconds of the server a request.

    The best one counts: what else the machine does makes a run up to twice as slow, and none faster.
    """

    rps: list[float] = field(default_factory=list)
    cpu_us: list[float] = field(default_factory=list)

    def best_rps(self) -> float:
        return max(self.rps)

    def best_cpu_us(self) -> float:
        return min(self.cpu_us)


Case = tuple[str, int]
"""The name of a request, and how many are sent at a time."""
Results = dict[tuple[Case, str], Runs]
"""By case and server."""


def run(
    running: BenchServer, request: BenchRequest, pipeline: int, share: float, more: Sequence[str] = ()
) -> tuple[float, float]:
    """One run: requests per second and the server's CPU microseconds a request. BenchError on an error reply.

    share: of the usual number of requests. Where a replica follows, the time counts in which it catches up. more: options
    for redis-benchmark.
    """
    program = shutil.which("redis-benchmark")
    if program is None:
        raise BenchError("redis-benchmark is missing: apt-get install redis-tools")
    usual = next((count for longest, count in _REQUESTS.items() if pipeline <= longest), _REQUESTS[100])
    count = int(usual * share) // request.weight
    if request.pops_from is not None:
        fill(running, *request.pops_from, count)
    line = [program, "-h", "127.0.0.1", "-p", str(running.port), "-c", str(CLIENTS), "-r", str(KEYS)]
    line += ["-n", str(count), "-P", str(pipeline), "--csv", *more, *request.args]
    running.wait_until_replicated()
    errors, cpu_s = running.count_error_replies(), running.read_cpu_s()
    done = subprocess.run(line, capture_output=True, text=True, timeout=RUN_TIMEOUT_S)
    running.wait_until_replicated()
    cpu_s = running.read_cpu_s() - cpu_s
    said, what = done.stdout + done.stderr, f"{running.kind.name}: {request.name} -P {pipeline}"
    if done.returncode or "Error" in said:
        raise BenchError(f"{what}: redis-benchmark failed: {said[-500:]}")
    # redis-benchmark does not stop at every kind of error reply; the server has counted them.
    if running.count_error_replies() != errors:
        raise BenchError(f"{what}: there were error replies")
    rows = list(csv.DictReader(row for row in done.stdout.splitlines() if row.startswith('"')))
    return float(rows[-1]["rps"]), cpu_s / count * 1e6


def measure(
    kinds: Sequence[ServerProgram],
    requests: Sequence[BenchRequest],
    pipelines: Sequence[int],
    rounds: int,
    share: float,
    tell: Callable[[str], None],
    replica: bool = False,
) -> Results:
    """Some runs of everything, the servers in turn within each round: what else the machine does hits all alike.

    replica: each server has one in sync. share: of the usual number of requests.
    """
    results: Results = {}
    tell("starting servers")
    with start_servers(kinds, replica) as servers:
        for running in servers:
            tell(f"filling {running.kind.name}")
            with running.connect() as client:
                client.execute_all(generate_setup_requests())
        turns = [turn for number in range(rounds) for turn in _iter_round(servers, requests, pipelines, number)]
        for number, (request, pipeline, running) in enumerate(turns, 1):
            what = f"{request.name} -P {pipeline} on {running.kind.name}{' with a replica' * replica}"
            tell(f"run {number}/{len(turns)}: {what}")
            rps, cpu_us = run(running, request, pipeline, share)
            runs = results.setdefault(((request.name, pipeline), running.kind.name), Runs())
            runs.rps.append(rps)
            runs.cpu_us.append(cpu_us)
    return results


def _iter_round(
    servers: Sequence[BenchServer], requests: Sequence[BenchRequest], pipelines: Sequence[int], number: int
) -> Iterator[tuple[BenchRequest, int, BenchServer]]:
    """One round. In each another server goes first."""
    first = number % len(servers)
    for request in requests:
        for pipeline in pipelines:
            for running in [*servers[first:], *servers[:first]]:
                yield request, pipeline, running
