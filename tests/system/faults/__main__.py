"""Inject faults into real processes, each in its own network namespace, and then check every acknowledged write.

python -m tests.system.faults                          20 rounds of each fault, about 20 minutes
python -m tests.system.faults --fault stop --rounds 3  kill, flood, stutter, restart, stop, isolate, halve, delay, move
python -m tests.system.faults --fault isolate --kind hashslot --kind valkey    compare with other servers
python -m tests.system.faults --fault flood --busy 3 --rounds 40    while three other processes keep the machine busy

`python -m tests.bench.durability` runs the scenarios with the AOF on, in both replication modes and on Valkey.
"""

from __future__ import annotations

import argparse
import contextlib
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.support.processes.cluster import CLIENT, NODES, NamespaceCluster
from tests.support.processes.namespaces import NamespaceHosts, missing_requirement
from tests.system.faults.moves import kill_side
from tests.system.faults.rounds import FAULTS, RoundOutcome

KINDS = ("hashslot", "valkey", "redis")
ROUNDS = {**FAULTS, "move": kill_side}


def run_rounds(fault: str, rounds: int, timeout_ms: int, kind: str) -> list[RoundOutcome]:
    """Run `rounds` rounds of `fault` on one cluster of servers of `kind`, and return their outcomes."""
    outcomes = []
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="hashslot-rounds-"))
        hosts = stack.enter_context(NamespaceHosts(NODES + 1))
        stack.enter_context(hosts.entered(CLIENT))
        with NamespaceCluster(hosts, Path(directory), kind, timeout_ms=timeout_ms) as nodes:
            for number in range(rounds):
                try:
                    outcome = ROUNDS[fault](nodes, number)
                except BaseException:
                    print(nodes.log_tails(), file=sys.stderr)
                    raise
                outcomes.append(outcome)
                print(
                    f"{kind} {fault:8} {number + 1:3}  {outcome.acknowledged:7,} acknowledged  {outcome.lost:5} lost  "
                    f"{outcome.unknown:3} unknown  no write for {outcome.unavailable_s:.2f} s"
                    + (f"  cut-off side wrote for {outcome.written_s:.2f} s" if outcome.written_s else "")
                    + (f"  ({outcome.note})" if outcome.note else ""),
                    flush=True,
                )
    return outcomes


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--fault", choices=sorted(ROUNDS), action="append", help="the fault to inject; all by default")
    parser.add_argument("--kind", choices=KINDS, action="append", help="the server to test; hashslot by default")
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--node-timeout", type=int, default=2000, help="cluster-node-timeout in ms")
    parser.add_argument("--busy", type=int, default=0, help="number of CPU-bound processes to run beside the nodes")
    args = parser.parse_args()
    if reason := missing_requirement():
        sys.exit(reason)
    busy = [subprocess.Popen([sys.executable, "-c", "while True: pass"]) for _ in range(args.busy)]
    try:
        for fault in args.fault or ROUNDS:
            for kind in args.kind or KINDS[:1]:
                print(
                    f"{kind} {fault}: {_format_summary(run_rounds(fault, args.rounds, args.node_timeout, kind))}",
                    flush=True,
                )
    finally:
        for process in busy:
            process.kill()


def _format_summary(outcomes: list[RoundOutcome]) -> str:
    """Return a one-line summary of `outcomes`."""
    gaps = [outcome.unavailable_s for outcome in outcomes]
    lost = [outcome.lost for outcome in outcomes]
    wrote = max(outcome.written_s for outcome in outcomes)
    return (
        f"{sum(outcome.acknowledged for outcome in outcomes):,} acknowledged, {sum(lost)} lost in {len(outcomes)} rounds "
        f"({min(lost)} to {max(lost)} a round); no write for {statistics.median(gaps):.2f} s (median), {max(gaps):.2f} s "
        f"(longest)" + (f"; the cut-off side wrote for {wrote:.2f} s at most" if wrote else "")
    )


if __name__ == "__main__":
    main()
