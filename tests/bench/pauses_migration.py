"""How long the atomic migration of one large value pauses the source, the target and their replicas, for every type.

One client per node sends a PING every two milliseconds, from the start of the migration until half a second after its end,
to include the freeing. The result is each node's slowest PING. The exit status is 1 if any is above 25 ms.
"""

import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

from redis.crc import key_slot

from tests.bench.pauses_plan import PausePlan, PauseRow
from tests.bench.ping_probe import record_pings
from tests.support.generators.large_values import LARGE_VALUES, migrate_slot, send_lines
from tests.support.processes.cluster import ProcessCluster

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
_ROLES = ("source", "target", "source's replica", "target's replica")


def measure(cluster: ProcessCluster, name: str, size: int, uses_cpu_time: bool) -> tuple[float, list[float]]:
    """Create the value `name` and migrate it. Return the seconds that this took, and each node's longest pause in ms."""
    source, target, source_replica, target_replica = cluster.servers
    tags = (f"{{{name.replace(' ', '-')}{number}}}" for number in range(100))
    key = next(tag for tag in tags if key_slot(tag.encode()) <= _SLOTS[0][1])
    send_lines(source, LARGE_VALUES[name].create(size), key)
    source_replica.until_caught_up(source)
    expected = source.client.dbsize(), source.client.type(key)
    time.sleep(_FREEING_S)
    with ExitStack() as stack:
        probes = [stack.enter_context(record_pings(server, uses_cpu_time=uses_cpu_time)) for server in cluster.servers]
        began_s = time.perf_counter()
        migrate_slot(source, target, key_slot(key.encode()))
        seconds = time.perf_counter() - began_s
        time.sleep(_FREEING_S)
    for server in target, target_replica:
        assert tuple(send_lines(server, ["DBSIZE", "TYPE @"], key)) == expected
    target.client.flushall()
    target_replica.until_caught_up(target)
    return seconds, [max(pings_ms) for pings_ms in probes]


def measure_rows(plan: PausePlan) -> Iterator[PauseRow]:
    """Yield a row for each selected type, all from one cluster."""
    with (
        tempfile.TemporaryDirectory(prefix="hashslot-migration-") as directory,
        ProcessCluster(Path(directory), ["hashslot"] * 4, primaries=2, slots=_SLOTS, timeout_ms=15_000) as cluster,
    ):
        for name in plan.cases:
            plan.show_status(f"migrating: {name}")
            default_size, unit = SIZES[name]
            size = plan.scale(default_size)
            seconds, pauses_ms = measure(cluster, name, size, plan.uses_cpu_time)
            results = {"size": f"{size:,} {unit}", "seconds": seconds, **dict(zip(_ROLES, pauses_ms, strict=True))}
            yield PauseRow(name, results, f"a pause exceeded {LIMIT_MS} ms" if max(pauses_ms) > LIMIT_MS else "")
