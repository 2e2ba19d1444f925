"""Measures how long `hashslot up` takes to make six nodes usable, and their memory, over ten runs. Not a test.

    python -m tests.bench.time_to_usable [RUNS]

Time runs from the interpreter's start until another process sees `cluster_state:ok` on all six nodes and all replicas
in sync. Memory is the proportional set size (a page shared by n processes counts 1/n for each).
"""

from __future__ import annotations

import statistics
import sys
import time
from pathlib import Path

from hashslot.local.probe import StatusProbe
from tests.support.processes.ports import find_free_port_range
from tests.support.processes.up import UpProcess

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


def measure() -> tuple[float, float, int, int]:
    """Launch once. Return the seconds until usable and until reported ready, and the KiB without and with the launcher."""
    port = find_free_port_range(6)
    began = time.monotonic()
    with UpProcess(port=port, wait=False, interpreter=True) as cluster:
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
    runs = int(sys.argv[1]) if len(sys.argv) > 1 else 10
    print("run   usable   reported  memory of six   with launcher")
    results = []
    for run in range(1, runs + 1):
        results.append(measure())
        usable_s, reported_s, nodes_kib, all_kib = results[-1]
        print(f"{run:3}  {usable_s:5.2f} s  {reported_s:6.2f} s  {nodes_kib / 1024:10.1f} MiB  {all_kib / 1024:10.1f} MiB")
    usable_s, reported_s, nodes_kib, all_kib = (statistics.median(column) for column in zip(*results, strict=True))
    print(f"median {usable_s:.2f} s  {reported_s:6.2f} s  {nodes_kib / 1024:10.1f} MiB  {all_kib / 1024:10.1f} MiB")
    print(f"bar: usable in under {_BAR_S:.1f} s: {'held' if usable_s < _BAR_S else 'MISSED'}")


if __name__ == "__main__":
    main()
