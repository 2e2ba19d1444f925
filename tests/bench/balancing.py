"""Measure `hashslot cluster rebalance --watch`, with its default options, on six real primaries under a shifting load.

    python -m tests.bench.balancing [LOAD ...] [--server hashslot|redis8|valkey] [--by requests|cpu]

Each load runs for a minute, and the last one then goes on unchanged. The busiest node's share is computed from the
load's true distribution and the slots' owners, not from the balancer's samples. With `--by cpu`, it is the nodes'
own time in commands instead (the median of the last 20 seconds), compared with their mean.

Exits with status 1 if a load is not within 10% of the best placement after its minute, a client sees an error, or a slot
moves under the steady load. Each slot holds one key. With more data, or with nodes that are starved of CPU, corrections
can continue past the first minute.
"""

import argparse
import signal
import subprocess
import sys
import tempfile
import time
from collections import deque
from contextlib import ExitStack
from itertools import pairwise
from random import Random
from statistics import fmean, median

from tests.support.generators.skewed_loads import LOADS, PRIMARIES, compute_excess
from tests.support.processes.servers import start
from tests.support.processes.traffic import Traffic, query_owners
from tests.support.tools import ROOT

TARGET_PERCENT = 10
PHASE_S = 60
COMMAND = [sys.executable, "-m", "hashslot", "cluster"]


def read_cpu_usec(nodes):
    return [node.info("commandstats").get("cmdstat_rpush", {}).get("usec", 0) for node in nodes]


def observe(nodes, by, load, duration_s):
    """Watch the nodes for `duration_s`. Return the first and last excess, since when it meets the target, and the moves."""
    began, address = time.monotonic(), f"127.0.0.1:{nodes[0].port}"
    owners, readings = query_owners(address), deque([read_cpu_usec(nodes)], maxlen=21)
    excesses, within_since, moved = [], 0.0, 0
    while time.monotonic() - began < duration_s - 1:
        time.sleep(1)
        previous, owners = owners, query_owners(address)
        moved += sum(old != new for old, new in zip(previous, owners, strict=True))
        if by == "cpu":
            readings.append(read_cpu_usec(nodes))
            usec = [median(new - old for old, new in pairwise(series)) for series in zip(*readings, strict=True)]
            assert any(usec), "the nodes report no CPU time for the load's requests"
            excesses.append(100 * (max(usec) / fmean(usec) - 1))
        else:
            excesses.append(compute_excess(load, owners))
        if max(excesses[-2:]) > TARGET_PERCENT:
            within_since = time.monotonic() - began
    return excesses[0], excesses[-1], within_since, moved


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("loads", nargs="*", metavar="LOAD", help=", ".join(LOADS))
    parser.add_argument("--server", default="hashslot", choices=("hashslot", "redis8", "valkey"))
    parser.add_argument("--by", default="requests", choices=("requests", "cpu"))
    parser.add_argument("--rate", type=int, default=2000, help="requests per second")
    parser.add_argument("--steady", type=int, default=120, help="seconds of steady load at the end")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    if unknown := set(options.loads) - set(LOADS):
        parser.error(f"unknown load: {', '.join(unknown)}")
    random = Random(options.seed)
    loads = [(name, LOADS[name](random)) for name in options.loads or ("zipf", "hot-spot", "hot-range", "steep-zipf")]
    with ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory())
        settings = "--cluster-enabled", "yes", "--cluster-slot-stats-enabled", "yes"
        nodes = [stack.enter_context(start(options.server, directory, *settings)) for _ in range(PRIMARIES)]
        addresses = [f"127.0.0.1:{node.port}" for node in nodes]
        subprocess.run([*COMMAND, "create", *addresses, "--yes"], cwd=ROOT, check=True, stdout=subprocess.DEVNULL)
        traffic = stack.enter_context(Traffic(addresses[0], loads[0][1], options.rate, random))
        watcher = subprocess.Popen([*COMMAND, "rebalance", addresses[0], "--by", options.by, "--watch"], cwd=ROOT)
        stack.callback(watcher.wait)
        stack.callback(watcher.send_signal, signal.SIGINT)
        is_met = True
        for name, load in loads:
            traffic.set_load(load)
            first, last, since_s, moved = observe(nodes, options.by, load, PHASE_S)
            is_met &= last <= TARGET_PERCENT
            reached = f"within {TARGET_PERCENT}% after {since_s:.0f} s" if last <= TARGET_PERCENT else "TARGET MISSED"
            print(f"== {name}: {first:.1f}% above the best, then {last:.1f}%; {reached}; {moved} slots moved", flush=True)
        moved = observe(nodes, options.by, loads[-1][1], options.steady)[-1]
        print(f"== steady for {options.steady} s: {moved} slots moved", flush=True)
        traffic.close()
        print(f"== {traffic.requests:,} requests, {len(traffic.errors)} errors", *traffic.errors[:5], sep="\n", flush=True)
        sys.exit(0 if is_met and not moved and not traffic.errors and watcher.poll() is None else 1)


if __name__ == "__main__":
    main()
