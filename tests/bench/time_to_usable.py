"""Measures how long `hashslot up` takes to make six nodes usable, and their memory, over ten runs. Not a test.

    python -m tests.bench.time_to_usable [RUNS] [--baseline CHECKOUT]

Time runs from the interpreter's start until another process sees `cluster_state:ok` on all six nodes and all replicas
in sync. Memory is the proportional set size (a page shared by n processes counts 1/n for each). A built baseline
takes turns with this checkout. Both have cached bytecode, as after an installation.

It also reports the waits for one node and for `up --detach` relative to `python -c "import asyncio"`, and how long the
first requests take that make a node import code.
"""

import argparse
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from rich.console import Console

from hashslot.health import phases
from hashslot.local.observer import LocalObserver
from tests.bench.tables import ResultTable, rate_against_target
from tests.support.first_requests import FIRST_REQUESTS
from tests.support.processes.ports import find_free_port_range
from tests.support.processes.server_run import client_of
from tests.support.processes.up import UpProcess
from tests.support.tools import ROOT

_BAR_S = 1.0
_WAIT_TARGETS = {"a node accepts connections": 1.0, "a node answers": 2.2, "hashslot up --detach": 4.5}
_FIRST_REQUEST_TARGET_MS = 50
_SCRIPTS = Path(sys.executable).parent


def proportional_memory_kib(pids: list[int]) -> int:
    """Return the total proportional set size of `pids`, in KiB."""
    total = 0
    for pid in pids:
        for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines():
            if line.startswith("Pss:"):
                total += int(line.split()[1])
    return total


def measure(root: Path) -> tuple[float, float, int, int]:
    """Launch once. Return the seconds until usable and until reported ready, and the KiB without and with the launcher."""
    port = find_free_port_range(6)
    began = time.monotonic()
    with UpProcess(port=port, wait=False, interpreter=True, root=root) as cluster:
        waiting, observer = list(cluster.ports), LocalObserver()
        while waiting:
            waiting = [one for one in waiting if observer.observe(("127.0.0.1", one)).phase != phases.READY]
            time.sleep(0.002)
            if cluster.process.poll() is not None:
                raise SystemExit(cluster.text())
        usable_s = time.monotonic() - began
        cluster.wait_until_ready()
        reported_s = time.monotonic() - began
        nodes_kib = proportional_memory_kib(cluster.node_pids)
        all_kib = proportional_memory_kib([cluster.process.pid, *cluster.node_pids])
        cluster.finish()
        cluster.assert_nothing_left()
    return usable_s, reported_s, nodes_kib, all_kib


def measure_command_s(*command: object) -> float:
    """Run `command`, and return how long it took."""
    began = time.perf_counter()
    subprocess.run(list(map(str, command)), check=True, stdout=subprocess.DEVNULL)
    return time.perf_counter() - began


@contextmanager
def start_node(port: int, *options: str) -> Iterator[tuple[float, float]]:
    """Run a node. Yield the seconds until it has accepted a connection, and until it has answered PING."""
    command = [_SCRIPTS / "hashslot-server", "--port", str(port), *options]
    with tempfile.TemporaryDirectory() as directory:
        began = time.perf_counter()
        with subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL) as node:
            try:
                while (client := socket.socket()).connect_ex(("127.0.0.1", port)):
                    client.close()
                    assert node.poll() is None
                    time.sleep(0.001)
                accepted_s = time.perf_counter() - began
                with client:
                    client.sendall(b"PING\r\n")
                    assert client.recv(7) == b"+PONG\r\n"
                yield accepted_s, time.perf_counter() - began
            finally:
                node.kill()


def measure_waits(runs: int) -> ResultTable:
    """Return the median of each wait in `_WAIT_TARGETS`, also relative to an interpreter that imports asyncio."""
    rounds = []
    for _ in range(runs):
        port = find_free_port_range(6)
        with start_node(port, "--cluster-enabled", "yes") as node_s:
            python_s = measure_command_s(sys.executable, "-c", "import asyncio")
        rounds.append((python_s, *node_s, measure_command_s(_SCRIPTS / "hashslot", "up", "--detach", "--port", port)))
        measure_command_s(_SCRIPTS / "hashslot", "down", "--port", port)
    python_s, *waits_s = map(statistics.median, zip(*rounds, strict=True))
    table = ResultTable("Waits at startup", ["", "ms", "ratio"], [["Python imports asyncio", f"{python_s * 1000:.0f}", ""]])
    for (name, target), wait_s in zip(_WAIT_TARGETS.items(), waits_s, strict=True):
        table.rows.append([name, f"{wait_s * 1000:.0f}", rate_against_target(wait_s / python_s, target)])
    return table


def measure_first_request_ms(part: str) -> float:
    """Return the time of the slowest request that makes a new node import `part`."""
    port, times_s = find_free_port_range(1), []
    with start_node(port), client_of(port) as client:
        client.ping()
        client.response_callbacks.clear()
        for request in FIRST_REQUESTS[part]:
            began = time.perf_counter()
            client.execute_command(*request)
            times_s.append(time.perf_counter() - began)
    return max(times_s) * 1000


def measure_first_requests() -> ResultTable:
    """Return the wait for each part that is imported on first use, as the median of three nodes."""
    table = ResultTable("First use of a feature on a standalone server", ["", "ms"])
    for part in FIRST_REQUESTS:
        took_ms = statistics.median(measure_first_request_ms(part) for _ in range(3))
        table.rows.append([part, rate_against_target(took_ms, _FIRST_REQUEST_TARGET_MS, ".1f")])
    return table


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("runs", nargs="?", type=int, default=10)
    parser.add_argument("--baseline", type=Path)
    options = parser.parse_args()
    roots = [options.baseline.resolve(), ROOT] if options.baseline else [ROOT]
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    _, *runs = [list(map(measure, roots)) for _ in range(options.runs + 1)]  # The first run writes the bytecode.
    print("usable (fastest)  reported  memory of six   with launcher")
    for root, results in zip(roots, zip(*runs, strict=True), strict=True):
        usable_s, reported_s, nodes_kib, all_kib = map(statistics.median, zip(*results, strict=True))
        memory = f"{nodes_kib / 1024:9.1f} MiB  {all_kib / 1024:10.1f} MiB"
        print(f"{usable_s:.3f} s ({min(results)[0]:.3f})   {reported_s:6.3f} s  {memory}  {root}")
    print(f"bar: usable in under {_BAR_S:.1f} s: {'held' if usable_s < _BAR_S else 'MISSED'}")
    Console().print(measure_waits(options.runs).to_rich_table(), measure_first_requests().to_rich_table())


if __name__ == "__main__":
    main()
