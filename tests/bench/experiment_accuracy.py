"""Check `hashslot experiment` on hashslot, Redis 8.8 and Valkey 9.1. It needs a quiet machine, and about 20 minutes.

    python -m tests.bench.experiment_accuracy [durations] [planted] [outages] [--servers hashslot,valkey] [--seeds 3]

durations: each built-in experiment, with its defaults, must end within a minute.
planted: a pause of 200 ms and a loss of 50 writes must be reported as such.
outages: an outage must agree within 15 % with that of a redis-py client in another process, and with the simulator's.

The exit status is 1 if a row misses its target.
"""

import multiprocessing
import subprocess
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from itertools import cycle, product
from statistics import median

import click
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from rich.console import Console

from hashslot import experiment, simulate
from tests.bench.tables import ResultTable
from tests.support.planted_faults import LOST_WRITES, PlantedPause, lose_writes
from tests.support.tools import INSTALL, find

MAX_DURATION_S = 60
TOLERANCE = 0.15
KEY_OF_P1 = "b"
OUTAGES = (("kill", 1000), ("kill", 5000), ("pause", 2000))
"""Each fault, with a node timeout in ms."""
SIMULATED_FAULTS = {"kill": "kill", "pause": "power-off"}
NEEDS_NETWORK_FAULTS = ("slow-shard",)
"""The experiments that only hashslot can run."""
MISSED = "MISSED"


def judge(is_met: bool) -> str:
    return "met" if is_met else MISSED


def agrees(value: float, reference: float) -> bool:
    return abs(value / reference - 1) <= TOLERANCE


def measure_durations(servers: dict[str, str], _seeds: int) -> ResultTable:
    table = ResultTable("Duration of each command with its defaults, s", ["experiment", *servers, "target"])
    for name in experiment.READY:
        durations_s = {}
        for kind, path in servers.items():
            if name in NEEDS_NETWORK_FAULTS and kind != "hashslot":
                continue
            start_s = time.monotonic()
            subprocess.run(
                [sys.executable, "-m", "hashslot", "experiment", name, f"server={path}"], stdout=sys.stderr, check=True
            )
            durations_s[kind] = time.monotonic() - start_s
        if durations_s:
            cells = [f"{durations_s[kind]:.0f}" if kind in durations_s else "-" for kind in servers]
            table.rows.append([name, *cells, judge(max(durations_s.values()) <= MAX_DURATION_S)])
    return table


def measure_planted_faults(servers: dict[str, str], seeds: int) -> ResultTable:
    headings = ["server", "planted pause, ms", "outage, ms", "longest latency, ms", "lost writes", "target"]
    table = ResultTable(f"A planted pause, and a planted loss of {LOST_WRITES} writes", headings)
    for (kind, path), seed in product(servers.items(), range(seeds)):
        planted = PlantedPause()
        steps = [{"at": "2s", "call": planted.pause}, {"at": "4s", "call": lose_writes}]
        (row,) = experiment.run(steps, server=path, seed=seed, after="1s").rows()
        values = [planted.actual_ms, row["during_outage_ms"], row["during_max_ms"], row["lost"]]
        is_met = agrees(row["during_outage_ms"], planted.actual_ms) and row["lost"] == LOST_WRITES
        table.rows.append([kind, *(f"{value:.0f}" for value in values), judge(is_met)])
    return table


def probe_outage_ms(primary_port: int, replica_port: int) -> float:
    """Write to a primary and its replica in turn. Return the time from the primary's last OK to the replica's first."""
    primary, replica = (
        redis.Redis("127.0.0.1", port, socket_timeout=0.03, retry=Retry(NoBackoff(), 0))
        for port in (primary_port, replica_port)
    )
    served_s = time.monotonic()
    deadline_s = served_s + MAX_DURATION_S
    clients = cycle([primary, replica])
    while time.monotonic() < deadline_s:
        client = next(clients)
        time.sleep(0.005)
        try:
            client.set(KEY_OF_P1, 1)
        except redis.RedisError:
            continue
        if client is replica:
            return 1000 * (time.monotonic() - served_s)
        served_s = time.monotonic()
    raise TimeoutError("The replica was never promoted.")


def measure_outage_pairs(path: str, fault: str, timeout_ms: int, seeds: int) -> list[tuple[float, float]]:
    """Return the outage that the experiment reports, and that of the separate client, for each of `seeds` runs."""
    probes = []
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        pool.submit(judge, True).result()  # The worker has finished its imports.

        def start_probe(hosts):
            probes.append(pool.submit(probe_outage_ms, hosts["p1"].port, hosts["r1"].port))

        steps = [{"at": 0, "call": start_probe}, {"at": "2s", fault: "p1"}]
        rows = experiment.run(steps, server=path, node_timeout=timeout_ms, seeds=seeds, after="1s").rows()
        return [(row["outage_ms"], probe.result()) for row, probe in zip(rows, probes, strict=True)]


def measure_outages(servers: dict[str, str], seeds: int) -> ResultTable:
    headings = ["server", "fault", "node timeout", "experiment", "redis-py", "largest difference", "simulator", "target"]
    table = ResultTable("Median outage, ms", headings)
    for (kind, path), (fault, timeout_ms) in product(servers.items(), OUTAGES):
        pairs = measure_outage_pairs(path, fault, timeout_ms, seeds)
        reported_ms, probed_ms = map(median, zip(*pairs, strict=True))
        difference = max((reported / probed - 1 for reported, probed in pairs), key=abs)
        is_met = abs(difference) <= TOLERANCE
        simulated = "-"
        if kind == "hashslot":
            report = simulate.run("failover", fault=SIMULATED_FAULTS[fault], node_timeout=timeout_ms, seeds=10)
            simulated_ms = median(row["without_owner_ms"] for row in report.rows())
            simulated = f"{simulated_ms:.0f} ({simulated_ms / reported_ms - 1:+.0%})"
            is_met = is_met and agrees(simulated_ms, reported_ms)
        measured = [f"{reported_ms:.0f}", f"{probed_ms:.0f}", f"{difference:+.0%}", simulated]
        table.rows.append([kind, fault, str(timeout_ms), *measured, judge(is_met)])
    return table


PARTS = {"durations": measure_durations, "planted": measure_planted_faults, "outages": measure_outages}


@click.command(help=__doc__)
@click.argument("parts", nargs=-1, type=click.Choice(list(PARTS)))
@click.option("--servers", default="hashslot,redis8,valkey", show_default=True)
@click.option("--seeds", default=3, show_default=True)
def main(parts: tuple[str, ...], servers: str, seeds: int) -> None:
    paths = {kind: kind if kind == "hashslot" else find(kind) for kind in servers.split(",")}
    for kind, path in paths.items():
        if path is None:
            raise click.UsageError(f"{kind} is missing: {INSTALL[kind]}")
    verdicts = []
    for part in parts or PARTS:
        table = PARTS[part](paths, seeds)
        Console(width=120).print(table.to_rich_table())
        verdicts += [row[-1] for row in table.rows]
    sys.exit(MISSED in verdicts)


if __name__ == "__main__":
    main()
