"""Compare the SET throughput of synchronous replication with asynchronous mode, and with Valkey and WAIT.

python -m tests.bench.synchronous                       about a minute
python -m tests.bench.synchronous --appendonly yes      with the AOF on all nodes

Fifty clients write to one primary of a cluster of three, each with one replica. The exit status is 1 if a target is missed.
"""

import argparse
import contextlib
import itertools
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

from tests.bench.errors import BenchError
from tests.bench.load import CLIENTS
from tests.bench.tables import ResultTable, format_number
from tests.bench.write_load import REPLY_TIMEOUT_S, build_pipelines, generate_load
from tests.support.faults.trial import MODES
from tests.support.processes.cluster import NODES, ProcessCluster, tag_of

DEPTHS = (1, 16)
SHARE_OF_DEFAULT_MIN = 0.5
_NODE_TIMEOUT_MS = 15_000


@dataclass(frozen=True, order=True)
class WriteRate:
    """SETs per second, and the CPU time that each costs the primary and the replica."""

    per_s: float
    primary_us: float
    replica_us: float


def _read_cpu_s(nodes: ProcessCluster) -> list[float]:
    """Return the CPU time of the first shard's primary and replica, once the replica has caught up."""
    primary, replica = nodes.nodes_of(0)
    with nodes.client(primary, REPLY_TIMEOUT_S) as client:
        if not client.set(tag_of(0), "last") or client.wait(1, 0) != 1:
            raise BenchError("the replica is not replicating")
    return [
        info["used_cpu_user"] + info["used_cpu_sys"] for info in (nodes.info(node, "cpu") for node in (primary, replica))
    ]


def measure(nodes: ProcessCluster, depth: int, load: tuple[list[bytes], bytes], seconds: float) -> WriteRate:
    """Send `load`, a result of `build_pipelines` for `depth`, to the first primary of `nodes` for `seconds`."""
    epoch, before = nodes.info(0).get("sync_epoch"), _read_cpu_s(nodes)
    answered, elapsed_s = generate_load(nodes.addresses[0], *load, seconds)
    writes = answered * depth
    cpu_us = [(after - start) / writes * 1e6 for start, after in zip(before, _read_cpu_s(nodes), strict=True)]
    if nodes.info(0).get("sync_epoch") != epoch:
        raise BenchError("the replica left the in-sync set, so some writes did not wait for it")
    return WriteRate(writes / elapsed_s, *cpu_us)


def measure_all(rounds: int, seconds: float, appendonly: str) -> dict[tuple[int, str], WriteRate]:
    """Return the best of `rounds` runs for each pipeline depth and mode. The modes take turns."""
    best: dict[tuple[int, str], WriteRate] = {}
    with contextlib.ExitStack() as stack:
        clusters = {}
        for name, mode in MODES.items():
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="hashslot-bench-")))
            settings = {"appendonly": appendonly, **mode.settings}
            clusters[name] = stack.enter_context(
                ProcessCluster(
                    directory, [mode.kind] * NODES, formed_by="files", timeout_ms=_NODE_TIMEOUT_MS, settings=settings
                )
            )
        for depth in DEPTHS:
            loads = {with_wait: build_pipelines(depth, with_wait=with_wait) for with_wait in (False, True)}
            for _, (name, nodes) in itertools.product(range(rounds), clusters.items()):
                rate = measure(nodes, depth, loads[name == "valkey"], seconds)
                best[depth, name] = max(rate, best.get((depth, name), rate))
    return best


def build_table(best: dict[tuple[int, str], WriteRate], appendonly: str) -> ResultTable:
    table = ResultTable(
        f"SET from {CLIENTS} clients on a primary with one replica, `appendonly {appendonly}`",
        [
            "Pipeline depth",
            "Server",
            "SETs/s",
            "Relative rate",
            "Primary CPU, µs per SET",
            "Replica CPU, µs per SET",
        ],
        text_columns=2,
    )
    for (depth, name), rate in best.items():
        server = MODES[name].heading + ", WAIT 1 after each pipeline" * (name == "valkey")
        figures = rate.per_s, rate.per_s / best[depth, "default"].per_s, rate.primary_us, rate.replica_us
        table.rows.append([str(depth), server, *map(format_number, figures)])
    return table


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=4, help="runs per row; the best counts")
    parser.add_argument("--seconds", type=float, default=2.0, help="the duration of a run")
    parser.add_argument("--appendonly", choices=("yes", "no"), default="no")
    args = parser.parse_args()
    best = measure_all(args.rounds, args.seconds, args.appendonly)
    print(build_table(best, args.appendonly).to_markdown())
    missed = [
        f"Missed at depth {depth}: synchronous mode must reach {share:.0%} of {MODES[other].heading}."
        for depth in DEPTHS
        for other, share in (("default", SHARE_OF_DEFAULT_MIN), ("valkey", 1.0))
        if best[depth, "sync"].per_s < share * best[depth, other].per_s
    ]
    sys.exit("\n".join(missed) or 0)


if __name__ == "__main__":
    main()
