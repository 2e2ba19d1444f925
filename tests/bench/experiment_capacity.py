"""Compares the capacity that `hashslot experiment` reports for one node with redis-benchmark's, at the same share of a core.

python -m tests.bench.experiment_capacity [hashslot] [redis8] [valkey]
"""

import subprocess
import sys
from typing import Any

from hashslot import experiment
from tests.support.tools import find

NODE = {"shards": 1, "replicas": 0, "node_cpu": "5%", "writes": 0, "node_timeout": "15s"}
CONNECTIONS = 32
DEPTH = 16
KEYS = 10_000
REQUESTS = 150_000
COMMANDS = {1: ["GET", "key:__rand_int__"], 0: ["SET", "key:__rand_int__", "x" * 100, "EX", "3600"]}
"""The request for each share of reads."""


def run_redis_benchmark(server: str) -> dict[int, float]:
    """Return redis-benchmark's requests per second for each of `COMMANDS`, on a node that an idle experiment throttles."""
    rates = {}

    def measure(hosts: dict[str, Any]) -> None:
        options = ["-p", hosts["p1"].port, "-c", CONNECTIONS, "-P", DEPTH, "-r", KEYS, "-n", REQUESTS, "--csv"]
        for reads in (0, 1):  # The writes come first, so that the reads find their keys.
            output = subprocess.check_output(["redis-benchmark", *map(str, options), *COMMANDS[reads]], text=True)
            rates[reads] = float(output.splitlines()[-1].split(",")[1].strip('"'))

    experiment.run([{"call": measure}], server=server, rate=1, keys=1, warmup=0, after=100, **NODE)
    return rates


def main() -> None:
    """Print both capacities for the servers that the arguments name, or for all three."""
    for kind in sys.argv[1:] or ("hashslot", "redis8", "valkey"):
        server = kind if kind == "hashslot" else find(kind)
        if not server:
            sys.exit(f"{kind} is not installed. See tests/support/tools.py.")
        expected = run_redis_benchmark(server)
        load = {"reads": list(COMMANDS), "connections": CONNECTIONS, "depth": DEPTH, "keys": KEYS}
        for row in experiment.run("capacity", server=server, **NODE, **load).rows():
            rate = expected[row["reads"]]
            print(
                f"{row['server_version']}, {COMMANDS[row['reads']][0]}: {row['throughput']:,} per second, "
                f"redis-benchmark {rate:,.0f} ({row['throughput'] / rate - 1:+.0%})"
            )


if __name__ == "__main__":
    main()
