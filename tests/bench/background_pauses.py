"""The longest pause of a node that saves a snapshot, builds an index, expires keys and exports a slot at the same time.

    python -m tests.bench.background_pauses [--cpu] [--rounds N]

One client sends a PING every two milliseconds, from before the first job starts until all have ended. With --cpu, a pause
is the CPU time that the node's main thread used during one PING, which a busy machine distorts less (Linux only).
The exit status is 1 if a pause reaches 15 ms, or if the four jobs did not run together for half a second.
"""

from __future__ import annotations

import argparse
import gc
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from redis import ResponseError
from redis.crc import key_slot

from tests.bench.migration_pauses import measure_longest_ping_ms
from tests.support.generators.large_values import read_newest_job, send_lines
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.servers import ServerProcess

LIMIT_MS, OVERLAP_MIN_S = 15, 0.5
DOCUMENTS, EXPIRING_KEYS, EXPORTED_KEYS = 50_000, 1_000_000, 500_000
_TIMEOUT_S = 120


def fill(source: ServerProcess) -> None:
    """Create the documents, the keys to export, and keys that have expired but are not deleted yet."""
    source.execute("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    send_lines(source, (f"HSET doc:{{d}}{n} title word{n % 5000} price {n}" for n in range(DOCUMENTS)), "")
    send_lines(source, (f"SET {{exported}}{n} value-{n}" for n in range(EXPORTED_KEYS)), "")
    send_lines(source, (f"SET {{e{n % 100}}}{n} value-{n} PX 1000" for n in range(EXPIRING_KEYS)), "")
    time.sleep(1)


def is_indexing(source: ServerProcess) -> bool:
    """Return whether the index is incomplete. No counter shows that, but a query waits for it."""
    try:
        source.execute("FT.SEARCH", "documents", "absent", "TIMEOUT", 50)
    except ResponseError as error:
        assert "Timeout" in str(error), error
        return True
    return False


def read_progress(source: ServerProcess) -> list[int | None]:
    """Return for each job a number that grows while it runs, or None if it has ended."""
    saving, expired = source.info("persistence"), source.info("stats")["expired_keys"]
    exported = source.info("stats")["total_net_cluster_slot_export_bytes"]
    return [
        saving["current_save_keys_processed"] if saving["rdb_bgsave_in_progress"] else None,
        time.monotonic_ns() if is_indexing(source) else None,
        expired if expired < EXPIRING_KEYS else None,
        exported if read_newest_job(source)[b"state"] != b"success" else None,
    ]


def run_jobs(source: ServerProcess, target: ServerProcess) -> tuple[float, float]:
    """Run the four jobs to their end. Return the seconds in which all ran, and the seconds in total."""
    slot, began_s = key_slot(b"exported"), time.monotonic()
    source.execute("FT.CREATE", "documents", "PREFIX", 1, "doc:", "SCHEMA", "title", "TEXT", "price", "NUMERIC")
    source.execute("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.execute("CLUSTER", "MYID"))
    source.execute("BGSAVE")
    source.execute("DEBUG", "SET-ACTIVE-EXPIRE", 1)
    overlap_s, previous, previous_s = 0.0, [0] * 4, began_s
    while previous != [None] * 4:
        time.sleep(0.1)
        progress, now_s = read_progress(source), time.monotonic()
        assert now_s - began_s < _TIMEOUT_S, progress
        if all(old and new and new > old for old, new in zip(previous, progress, strict=True)):
            overlap_s += now_s - previous_s
        previous, previous_s = progress, now_s
    assert source.info("persistence")["rdb_last_bgsave_status"] == "ok" and target.client.dbsize() == EXPORTED_KEYS
    return overlap_s, previous_s - began_s


def measure(uses_cpu_time: bool) -> tuple[float, float, float]:
    """Play one round on a new cluster. Return the longest pause in ms, and the results of `run_jobs`."""
    slots, settings, stop = ((0, 16382), (16383, 16383)), {"enable-debug-command": "yes"}, threading.Event()
    with (
        tempfile.TemporaryDirectory(prefix="hashslot-background-") as directory,
        ProcessCluster(
            Path(directory), ["hashslot"] * 2, primaries=2, slots=slots, timeout_ms=15_000, settings=settings
        ) as cluster,
        ThreadPoolExecutor(1) as pool,
    ):
        source, target = cluster.servers
        source.execute("FT.CREATE", "first", "SCHEMA", "title", "TEXT")  # A node imports the search modules on first use.
        source.execute("FT.DROPINDEX", "first")
        fill(source)
        probe = pool.submit(measure_longest_ping_ms, source, stop, uses_cpu_time)
        try:
            seconds = run_jobs(source, target)
        finally:
            stop.set()
        return probe.result(), *seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--cpu", action="store_true")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    gc.disable()  # A collection in this process would look like a pause of the node.
    has_failed = False
    for _ in range(options.rounds):
        pause_ms, overlap_s, total_s = measure(options.cpu)
        print(
            f"Longest pause: {pause_ms:.1f} ms. All four jobs ran together for {overlap_s:.1f} of {total_s:.1f} s.",
            flush=True,
        )
        has_failed |= pause_ms >= LIMIT_MS or overlap_s < OVERLAP_MIN_S
    sys.exit(has_failed)


if __name__ == "__main__":
    main()
