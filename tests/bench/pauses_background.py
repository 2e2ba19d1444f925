"""The longest pause of a node that saves a snapshot, builds an index, expires keys and exports a slot at the same time.

One client sends a PING every two milliseconds, from before the first job starts until all have ended.
The exit status is 1 if a pause reaches 15 ms, or if the four jobs did not run together for half a second.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from redis import ResponseError
from redis.crc import key_slot

from tests.bench.pauses_plan import PausePlan, PauseRow
from tests.bench.ping_probe import record_pings
from tests.support.generators.large_values import read_newest_job, send_lines
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.servers import ServerProcess

LIMIT_MS, OVERLAP_MIN_S = 15, 0.5
DOCUMENTS, EXPIRING_KEYS, EXPORTED_KEYS = 50_000, 1_000_000, 500_000
_TIMEOUT_S = 120


@dataclass(frozen=True)
class KeyCounts:
    """The number of keys to index, to expire and to export."""

    documents: int
    expiring: int
    exported: int


def fill(source: ServerProcess, counts: KeyCounts) -> None:
    """Create the documents, the keys to export, and keys that have expired but are not deleted yet."""
    source.execute("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    send_lines(source, (f"HSET doc:{{d}}{n} title word{n % 5000} price {n}" for n in range(counts.documents)), "")
    send_lines(source, (f"SET {{exported}}{n} value-{n}" for n in range(counts.exported)), "")
    send_lines(source, (f"SET {{e{n % 100}}}{n} value-{n} PX 1000" for n in range(counts.expiring)), "")
    time.sleep(1)


def is_indexing(source: ServerProcess) -> bool:
    """Return whether the index is incomplete. No counter shows that, but a query waits for it."""
    try:
        source.execute("FT.SEARCH", "documents", "absent", "TIMEOUT", 50)
    except ResponseError as error:
        assert "Timeout" in str(error), error
        return True
    return False


def read_progress(source: ServerProcess, counts: KeyCounts) -> list[int | None]:
    """Return for each job a number that grows while it runs, or None if it has ended."""
    saving, expired = source.info("persistence"), source.info("stats")["expired_keys"]
    exported = source.info("stats")["total_net_cluster_slot_export_bytes"]
    return [
        saving["current_save_keys_processed"] if saving["rdb_bgsave_in_progress"] else None,
        time.monotonic_ns() if is_indexing(source) else None,
        expired if expired < counts.expiring else None,
        exported if read_newest_job(source)[b"state"] != b"success" else None,
    ]


def run_jobs(source: ServerProcess, target: ServerProcess, counts: KeyCounts) -> tuple[float, float]:
    """Run the four jobs to their end. Return the seconds in which all ran, and the seconds in total."""
    slot, began_s = key_slot(b"exported"), time.monotonic()
    source.execute("FT.CREATE", "documents", "PREFIX", 1, "doc:", "SCHEMA", "title", "TEXT", "price", "NUMERIC")
    source.execute("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.execute("CLUSTER", "MYID"))
    source.execute("BGSAVE")
    source.execute("DEBUG", "SET-ACTIVE-EXPIRE", 1)
    overlap_s, previous, previous_s = 0.0, [0] * 4, began_s
    while previous != [None] * 4:
        time.sleep(0.1)
        progress, now_s = read_progress(source, counts), time.monotonic()
        assert now_s - began_s < _TIMEOUT_S, progress
        if all(old and new and new > old for old, new in zip(previous, progress, strict=True)):
            overlap_s += now_s - previous_s
        previous, previous_s = progress, now_s
    assert source.info("persistence")["rdb_last_bgsave_status"] == "ok" and target.client.dbsize() == counts.exported
    return overlap_s, previous_s - began_s


def measure(counts: KeyCounts, uses_cpu_time: bool) -> tuple[float, float, float]:
    """Play one round on a new cluster. Return the longest pause in ms, and the results of `run_jobs`."""
    slots, settings = ((0, 16382), (16383, 16383)), {"enable-debug-command": "yes"}
    with (
        tempfile.TemporaryDirectory(prefix="hashslot-background-") as directory,
        ProcessCluster(
            Path(directory), ["hashslot"] * 2, primaries=2, slots=slots, timeout_ms=15_000, settings=settings
        ) as cluster,
    ):
        source, target = cluster.servers
        source.execute("FT.CREATE", "first", "SCHEMA", "title", "TEXT")  # A node imports the search modules on first use.
        source.execute("FT.DROPINDEX", "first")
        fill(source, counts)
        with record_pings(source, uses_cpu_time=uses_cpu_time) as pings_ms:
            seconds = run_jobs(source, target, counts)
        return max(pings_ms), *seconds


def measure_rows(plan: PausePlan) -> Iterator[PauseRow]:
    """Yield a row for each round."""
    counts = KeyCounts(plan.scale(DOCUMENTS), plan.scale(EXPIRING_KEYS), plan.scale(EXPORTED_KEYS))
    for number in range(1, plan.rounds + 1):
        plan.show_status(f"background jobs, round {number}")
        pause_ms, overlap_s, total_s = measure(counts, plan.uses_cpu_time)
        failure = ""
        if pause_ms >= LIMIT_MS:
            failure = f"a pause reached {LIMIT_MS} ms"
        elif overlap_s < OVERLAP_MIN_S:
            failure = f"the jobs ran together for less than {OVERLAP_MIN_S} s; use a larger --share"
        results = {"longest pause, ms": pause_ms, "all four running, s": overlap_s, "total, s": total_s}
        yield PauseRow(f"round {number}", results, failure)
