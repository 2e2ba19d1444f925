"""How long the atomic migration of one large value pauses the source, the target and their replicas, for every type.

    python -m tests.bench.migration_pauses [--cpu] [TYPE ...]

One client per node sends a PING every two milliseconds, from the start of the migration until half a second after its end,
to include the freeing. The result is each node's slowest PING. With --cpu it is the most CPU time that its main thread
used during one PING, which a busy machine distorts less (Linux only). The exit status is 1 if any is above 25 ms.
"""

from __future__ import annotations

import argparse
import gc
import socket
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from redis.crc import key_slot

from tests.support.generators.large_values import LARGE_VALUES, migrate_slot, send_lines
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.servers import ServerProcess

LIMIT_MS = 25
SIZES = {
    "string": (50_000_000, "bytes"),
    "list": (1_000_000, "elements"),
    "set": (500_000, "members"),
    "sorted set": (500_000, "members"),
    "hash": (200_000, "fields"),
    "array": (200_000, "elements"),
    "JSON": (50_000, "objects"),
    "stream": (100_000, "entries"),
    "stream consumers": (100_000, "in one group"),
    "stream producers": (20_000, "producers"),
    "time series": (1_000_000, "samples"),
    "vector set": (50_000, "vectors"),
    "suggestions": (100_000, "strings"),
    "Bloom filter": (40_000_000, "capacity"),
    "cuckoo filter": (60_000_000, "capacity"),
    "count-min sketch": (12_000_000, "counters"),
    "top-k": (100_000, "items"),
    "t-digest": (10_000, "centroids"),
}
_FREEING_S = 0.5
_SLOTS = ((0, 8191), (8192, 16383))


def measure_longest_ping_ms(server: ServerProcess, stop: threading.Event, uses_cpu_time: bool) -> float:
    """Ping `server` until `stop` is set, and return the longest time that one PING took."""
    statistics = Path(f"/proc/{server.process.pid}/schedstat")
    read_ns = (lambda: int(statistics.read_bytes().split()[0])) if uses_cpu_time else time.perf_counter_ns
    longest_ns = 0
    with socket.create_connection((server.host, server.port)) as connection:
        while not stop.wait(0.002):
            began_ns = read_ns()
            connection.sendall(b"*1\r\n$4\r\nPING\r\n")
            assert connection.recv(64) == b"+PONG\r\n"
            longest_ns = max(longest_ns, read_ns() - began_ns)
    return longest_ns / 1e6


def measure(cluster: ProcessCluster, name: str, uses_cpu_time: bool) -> tuple[float, list[float]]:
    """Create the value `name` and migrate it. Return the seconds that this took, and each node's longest pause in ms."""
    source, target, source_replica, target_replica = cluster.servers
    tags = (f"{{{name.replace(' ', '-')}{number}}}" for number in range(100))
    key = next(tag for tag in tags if key_slot(tag.encode()) <= _SLOTS[0][1])
    send_lines(source, LARGE_VALUES[name].create(SIZES[name][0]), key)
    source_replica.until_caught_up(source)
    expected = source.client.dbsize(), source.client.type(key)
    time.sleep(_FREEING_S)
    stop = threading.Event()
    with ThreadPoolExecutor(len(cluster.servers)) as pool:
        probes = [pool.submit(measure_longest_ping_ms, server, stop, uses_cpu_time) for server in cluster.servers]
        try:
            began_s = time.perf_counter()
            migrate_slot(source, target, key_slot(key.encode()))
            seconds = time.perf_counter() - began_s
            time.sleep(_FREEING_S)
        finally:
            stop.set()
    for server in target, target_replica:
        assert tuple(send_lines(server, ["DBSIZE", "TYPE @"], key)) == expected
    target.client.flushall()
    target_replica.until_caught_up(target)
    return seconds, [probe.result() for probe in probes]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--cpu", action="store_true")
    parser.add_argument("types", nargs="*", default=list(LARGE_VALUES), help=", ".join(LARGE_VALUES))
    options = parser.parse_args()
    print("| Value | Size | Seconds | Source | Target | Source's replica | Target's replica |\n|---|---|" + "---:|" * 5)
    longest_ms = 0.0
    with (
        tempfile.TemporaryDirectory(prefix="hashslot-migration-") as directory,
        ProcessCluster(Path(directory), ["hashslot"] * 4, primaries=2, slots=_SLOTS, timeout_ms=15_000) as cluster,
    ):
        gc.disable()  # A collection in this process would look like a pause of every node.
        for name in options.types:
            seconds, pauses_ms = measure(cluster, name, options.cpu)
            cells = [name, "{:,} {}".format(*SIZES[name]), f"{seconds:.1f}", *[f"{ms:.0f}" for ms in pauses_ms]]
            print("|", " | ".join(cells), "|", flush=True)
            longest_ms = max(longest_ms, *pauses_ms)
    sys.exit(longest_ms > LIMIT_MS)


if __name__ == "__main__":
    main()
