"""Simulated clusters beside real ones: `python -m tests.simulation.measured [--nodes 6,12] [--timeout-ms 1000,2000]`.

For each size and node timeout real clusters are started on this machine (`hashslot up`). What their buses send is read from
the kernel's counters of their connections; then a primary is killed, and its replica is asked to take a write until it does.
The scenarios `gossip` and `failover` play the same. With --loss 1% (Linux, root) both lose packets: it starts itself anew in
a network namespace of its own, on whose loopback nothing but this cluster is disturbed.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from statistics import median

import click
import redis
from rich.console import Console
from rich.table import Table

from hashslot.cluster.slots import key_slot
from hashslot.node.persistence.files import write_atomically
from hashslot.simulation.scenario import load_scenario
from hashslot.simulation.sweep import run_sweep
from hashslot.simulation.values import parse_value
from tests.clients.up import UpProcess

NAMESPACE = "HASHSLOT_MEASURED_APART"
POLL_S = 0.002
SEEDS = 10


def bus_bytes(ports: list[int]) -> int:
    """What has been sent over the buses of these nodes so far, as the kernel has counted it."""
    buses = {port + 10_000 for port in ports}
    lines = subprocess.run(["ss", "-tinH"], capture_output=True, text=True, check=True).stdout.splitlines()
    total = 0
    for head, facts in zip(lines[::2], lines[1::2], strict=False):
        ends = {int(word.rpartition(":")[2]) for word in head.split()[3:5]}
        sent = re.search(r"bytes_sent:(\d+)", facts)
        if ends & buses and sent:
            total += int(sent[1])
    return total


def measure_failover_ms(cluster: UpProcess) -> float:
    """Kill a primary; how long it takes until its replica takes a write."""
    with cluster.connect() as client:
        nodes = client.execute_command("CLUSTER NODES")
    victim = next(one for one in nodes.values() if "myself" in one["flags"])
    heirs = [address for address, one in nodes.items() if one["master_id"] == victim["node_id"]]
    port = int(heirs[0].split("@")[0].rpartition(":")[2])
    first, last = (int(slot) for slot in victim["slots"][0])
    key = next(name for name in map(str, range(10**6)) if first <= key_slot(name.encode()) <= last)
    pid = cluster.pid_of(cluster.port)
    with cluster.connect(port) as heir:
        heir.ping()
        began = time.monotonic()
        os.kill(pid, signal.SIGKILL)
        while True:
            try:
                heir.set(key, "1")
                return (time.monotonic() - began) * 1000
            except redis.RedisError:
                time.sleep(POLL_S)


def measure_real_cluster(nodes: int, timeout_ms: int, kills: int) -> tuple[float, float]:
    """kB that a node sends in a second; median ms without an owner."""
    gaps, rates = [], []
    for at in range(kills):
        with UpProcess("--cluster-node-timeout", str(timeout_ms), nodes=nodes) as cluster:
            time.sleep(max(1.0, timeout_ms / 1000) + at * 0.13)
            if at == 0:
                before, began = bus_bytes(cluster.ports), time.monotonic()
                time.sleep(2 * timeout_ms / 1000)
                rates.append((bus_bytes(cluster.ports) - before) / nodes / (time.monotonic() - began) / 1000)
            gaps.append(measure_failover_ms(cluster))
    return median(rates), median(gaps)


def measure_fsync_ms() -> int:
    """How long this machine needs until a file like nodes.conf is safe: nodes wait for that several times in a failover."""
    took = []
    with tempfile.TemporaryDirectory() as folder:
        for _ in range(20):
            began = time.monotonic()
            write_atomically(Path(folder, "nodes.conf"), b"x" * 1500)
            took.append((time.monotonic() - began) * 1000)
    return round(median(took))


def simulate_cluster(nodes: int, timeout_ms: int, loss: str, disk: int) -> tuple[float, float]:
    """The same, played."""
    sent = run_sweep(load_scenario("gossip"), {"nodes": nodes, "node_timeout": timeout_ms}, range(1, 4))
    told = {"nodes": nodes, "node_timeout": timeout_ms, "latency": 0, "loss": loss, "disk": disk}
    gaps = run_sweep(load_scenario("failover"), told, range(1, 1 + SEEDS))
    return median(one.figures["sent_kb"] for one in sent), median(one.figures["without_owner_ms"] for one in gaps)


def _reexec_in_lossy_namespace(loss: str) -> None:
    """Go on in a network namespace that loses packets."""
    drop = f"iptables -A INPUT -m statistic --mode random --probability {float(parse_value(loss)):.4f} -j DROP"
    set_up = f"ip link set lo up && {drop}"
    again = [sys.executable, "-m", "tests.simulation.measured", *sys.argv[1:]]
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
    disk = measure_fsync_ms()
    table = Table(title=f"Measured and simulated; packets lost: {loss}, a file is safe after {disk} ms")
    for head in ("nodes", "node timeout", "bus, kB/s a node", "simulated", "off by", "without owner", "simulated", "off by"):
        table.add_column(head, justify="right")
    for count in map(int, nodes.split(",")):
        for timeout in map(int, timeout_ms.split(",")):
            real, played = measure_real_cluster(count, timeout, kills), simulate_cluster(count, timeout, loss, disk)
            off = [f"{one / other - 1:+.1%}" for one, other in zip(played, real, strict=True)]
            table.add_row(
                str(count),
                f"{timeout} ms",
                f"{real[0]:.1f}",
                f"{played[0]:.1f}",
                off[0],
                f"{real[1]:.0f} ms",
                f"{played[1]:.0f} ms",
                off[1],
            )
    Console(width=120).print(table)


if __name__ == "__main__":
    main()
