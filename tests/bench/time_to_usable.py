"""Measures how long `hashslot up` takes to make six nodes usable, and their memory, over ten runs. Not a test.

    python -m tests.bench.time_to_usable [RUNS] [--baseline CHECKOUT]

Time runs from the interpreter's start until another process sees `cluster_state:ok` on all six nodes and all replicas
in sync. Memory is the proportional set size (a page shared by n processes counts 1/n for each). A built baseline
takes turns with this checkout. Both have cached bytecode, as after an installation.
"""

from __future__ import annotations

import argparse
import os
import statistics
import time
from pathlib import Path

from hashslot.local.probe import StatusProbe
from tests.support.processes.ports import find_free_port_range
from tests.support.processes.up import UpProcess
from tests.support.tools import ROOT

_BAR_S = 1.0


def usable(status: dict[str, str]) -> bool:
    """Return whether a node's status shows `cluster_state:ok` and, for a replica, a working replication link."""
    in_sync = status.get("role") == "master" or status.get("master_link_status") == "up"
    return status.get("cluster_state") == "ok" and in_sync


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
        waiting = {one: StatusProbe("127.0.0.1", one) for one in cluster.ports}
        while waiting:
            for one, probe in list(waiting.items()):
                if usable(probe.fetch_status()):
                    probe.close()
                    del waiting[one]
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


if __name__ == "__main__":
    main()
