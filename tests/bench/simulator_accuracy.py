"""Compare simulated clusters with real ones.

    python -m tests.bench.simulator_accuracy [--nodes 6,12] [--timeout-ms 1000,2000]

For each size and node timeout, real clusters are started on this machine with `hashslot up`. Their bus traffic is read
from the kernel's socket counters. Then a primary is killed, and a write is retried on its replica until it succeeds.
The simulator then does the same, with its default latency.

With --loss 1% (Linux, root), both lose packets. The program then restarts in its own network namespace, so that only
this cluster is affected.
"""

import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable
from itertools import product
from pathlib import Path
from statistics import median

import click
import redis
from rich.console import Console

from hashslot.cluster.slots import key_slot
from hashslot.formats.units import parse_value
from hashslot.node.base.files import write_atomically
from hashslot.simulation.bus_traffic import MEASURED_TIMEOUTS, TrafficMeter
from hashslot.simulation.cluster import SimulatedCluster, get_world
from hashslot.sweeps.scenario import load_scenario
from hashslot.sweeps.sweep import run_sweep
from tests.bench.tables import ResultTable
from tests.support.processes.up import UpProcess

NAMESPACE = "HASHSLOT_MEASURED_APART"
POLL_S = 0.002
SEEDS = 10


def bus_bytes(ports: list[int]) -> int:
    """Return the bytes sent so far on the bus connections of the nodes at `ports`, as counted by the kernel."""
    buses = {port + 10_000 for port in ports}
    lines = subprocess.run(["ss", "-tinH"], capture_output=True, text=True, check=True).stdout.splitlines()
    total = 0
    for head, details in zip(lines[::2], lines[1::2], strict=False):
        ends = {int(word.rpartition(":")[2]) for word in head.split()[3:5]}
        sent = re.search(r"bytes_sent:(\d+)", details)
        if ends & buses and sent:
            total += int(sent[1])
    return total


def measure_failover_ms(cluster: UpProcess) -> float:
    """Kill a primary and return the milliseconds until its replica accepts a write."""
    with cluster.connect() as client:
        nodes = client.execute_command("CLUSTER NODES")
    victim = next(item for item in nodes.values() if "myself" in item["flags"])
    replicas = [address for address, item in nodes.items() if item["master_id"] == victim["node_id"]]
    port = int(replicas[0].split("@")[0].rpartition(":")[2])
    first, last = (int(slot) for slot in victim["slots"][0])
    key = next(name for name in map(str, range(10**6)) if first <= key_slot(name.encode()) <= last)
    pid = cluster.pid_of(cluster.port)
    with cluster.connect(port) as promoted:
        promoted.ping()
        began = time.monotonic()
        os.kill(pid, signal.SIGKILL)
        while True:
            try:
                promoted.set(key, "1")
                return (time.monotonic() - began) * 1000
            except redis.RedisError:
                time.sleep(POLL_S)


def measure_real_cluster(nodes: int, timeout_ms: int, kills: int) -> tuple[float, float]:
    """Return real clusters' median bus traffic in kB per node and second, and failover time in milliseconds."""
    gaps, rates = [], []
    for at in range(kills):
        with UpProcess("--cluster-node-timeout", str(timeout_ms), nodes=nodes) as cluster:
            time.sleep(max(1.0, timeout_ms / 1000) + at * 0.13)
            before, began = bus_bytes(cluster.ports), time.monotonic()
            time.sleep(MEASURED_TIMEOUTS * timeout_ms / 1000)
            rates.append((bus_bytes(cluster.ports) - before) / nodes / (time.monotonic() - began) / 1000)
            gaps.append(measure_failover_ms(cluster))
    return median(rates), median(gaps)


def measure_fsync_ms() -> int:
    """Return how long this machine takes to fsync a file like nodes.conf, which nodes do several times in a failover."""
    took = []
    with tempfile.TemporaryDirectory() as directory:
        for _ in range(20):
            began = time.monotonic()
            write_atomically(Path(directory, "nodes.conf"), b"x" * 1500)
            took.append((time.monotonic() - began) * 1000)
    return round(median(took))


def simulate_traffic(seed: int, nodes: int, timeout_ms: int, loss: str) -> float:
    """Return the bus traffic in kB per node and second, as the `gossip` scenario does, but with packet `loss`."""
    cluster = SimulatedCluster(seed, nodes=nodes, node_timeout=timeout_ms, loss=loss, writes=0, tells=False)
    meter = TrafficMeter()
    get_world(cluster).before_send = meter
    cluster.run(MEASURED_TIMEOUTS * timeout_ms)
    return meter.size / nodes / (MEASURED_TIMEOUTS * timeout_ms)


def simulate_cluster(nodes: int, timeout_ms: int, loss: str, disk: int) -> tuple[float, float]:
    """Return the simulated bus traffic and failover time, in the units of `measure_real_cluster`."""
    rates = [simulate_traffic(seed, nodes, timeout_ms, loss) for seed in range(1, 1 + SEEDS)]
    parameters = {"nodes": nodes, "node_timeout": timeout_ms, "loss": loss, "disk": disk}
    gaps = run_sweep(load_scenario("failover"), parameters, range(1, 1 + SEEDS))
    return median(rates), median(item.figures["without_owner_ms"] for item in gaps)


def measure(sizes: Iterable[int], timeouts_ms: Iterable[int], kills: int, loss: str) -> ResultTable:
    """Compare real and simulated clusters of each size and node timeout. The network must already have the packet `loss`."""
    disk = measure_fsync_ms()
    table = ResultTable(
        f"Real / simulated, with a packet loss of {loss} and {disk} ms per fsync",
        ["nodes", "node timeout, ms", "bus traffic per node, kB/s", "write outage, ms"],
    )
    for size, timeout_ms in product(sizes, timeouts_ms):
        pairs = zip(
            measure_real_cluster(size, timeout_ms, kills), simulate_cluster(size, timeout_ms, loss, disk), strict=True
        )
        cells = [f"{real:,.0f} / {simulated:,.0f} ({simulated / real - 1:+.0%})" for real, simulated in pairs]
        table.rows.append([str(size), f"{timeout_ms:,}", *cells])
    return table


def _reexec_in_lossy_namespace(loss: str) -> None:
    """Replace this process with a copy that runs in a new network namespace with the packet loss rate `loss`."""
    drop = f"iptables -A INPUT -m statistic --mode random --probability {float(parse_value(loss)):.4f} -j DROP"
    set_up = f"ip link set lo up && {drop}"
    again = [sys.executable, "-m", "tests.bench.simulator_accuracy", *sys.argv[1:]]
    command = ["unshare", "-n", "sh", "-c", f'{set_up} && exec "$@"', "sh", *again]
    os.execvpe("unshare", command, {**os.environ, NAMESPACE: "1"})


@click.command(help=__doc__)
@click.option("--nodes", default="6,12", show_default=True)
@click.option("--timeout-ms", default="1000,2000", show_default=True)
@click.option("--kills", default=5, show_default=True)
@click.option("--loss", default="0", show_default=True)
def main(nodes: str, timeout_ms: str, kills: int, loss: str) -> None:
    if parse_value(loss) and NAMESPACE not in os.environ:
        _reexec_in_lossy_namespace(loss)
    table = measure(map(int, nodes.split(",")), map(int, timeout_ms.split(",")), kills, loss)
    Console(width=120).print(table.to_rich_table())


if __name__ == "__main__":
    main()
