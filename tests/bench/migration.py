"""Migrate a million small keys under load: hashslot's atomic migration versus redis-cli resharding redis-server.

    python -m tests.bench.migration [--keys N] [--ours-only]

Three primaries run on this machine. A writer increments keys in the migrating slots, and a reader fetches keys with
known values. Both use redis-py's cluster client, in separate processes. The benchmark counts client errors, and keys
with a wrong value afterwards. A third process pings the source and the target and reports the longest wait. That shows
event-loop stalls, but on a busy machine also scheduling delays, so it is also measured before the migration.
"""

from __future__ import annotations

import argparse
import contextlib
import multiprocessing
import random
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import redis
from redis.cluster import RedisCluster
from redis.crc import key_slot

from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.migrating_keys import (
    SLOTS,
    count_wrong_keys,
    fill,
    find_migrating_keys,
    get_expected_value,
    group_by_slot,
)
from tests.support.processes.polling import until
from tests.support.processes.servers import ServerProcess

RANGES = ((0, 5460), (5461, 10922), (10923, 16383))
COUNTERS = 200
TIMEOUT_S = 600


@dataclass
class MigrationResult:
    """The result of one migration. `stall_ms` is the longest PING to source and target during it, `idle_stall_ms`
    before it.
    """

    kind: str
    keys: int
    seconds: float
    errors: int
    wrong: int
    writes: int
    reads: int
    stall_ms: list[float]
    idle_stall_ms: list[float]


@contextlib.contextmanager
def start_cluster(kind: str) -> Iterator[list[ServerProcess]]:
    """Start three primaries of the given `kind`, joined into a cluster."""
    with (
        tempfile.TemporaryDirectory(prefix="hashslot-migration-") as directory,
        ProcessCluster(Path(directory), [kind] * 3, timeout_ms=5000) as cluster,
    ):
        yield cluster.servers


# Load -----------------------------------------------------------------------------------------------------------------


def run_writer(port: int, stop: Any, out: Any) -> None:
    """Increment counters until `stop` is set. The last acknowledged value of each must survive the migration."""
    client: Any = RedisCluster(host="127.0.0.1", port=port)
    names = [b"counter:%d" % number for number in range(100_000)]
    names = [name for name in names if SLOTS[0] <= key_slot(name) <= SLOTS[1]][:COUNTERS]
    acknowledged = dict.fromkeys(names, 0)
    errors, count, source = [], 0, random.Random(1)
    while not stop.is_set():
        name = source.choice(names)
        try:
            acknowledged[name] = client.incr(name)
            count += 1
        except redis.RedisError as error:
            errors.append(repr(error)[:120])
    out.put(("write", count, errors, acknowledged))


def run_reader(port: int, names: list[bytes], stop: Any, out: Any) -> None:
    """Read random keys until `stop` is set, recording errors and wrong values."""
    client: Any = RedisCluster(host="127.0.0.1", port=port)
    errors, count, source = [], 0, random.Random(2)
    while not stop.is_set():
        name = source.choice(names)
        try:
            if client.get(name) != get_expected_value(name):
                errors.append(f"{name!r} is wrong")
            count += 1
        except redis.RedisError as error:
            errors.append(repr(error)[:120])
    out.put(("read", count, errors, {}))


def run_ping_probe(ports: list[int], stop: Any, began: Any, out: Any) -> None:
    """Ping `ports` until `stop` is set, and report the longest waits before and after `began` is set."""
    clients = [redis.Redis(port=port) for port in ports]
    longest = [[0.0] * len(ports), [0.0] * len(ports)]
    while not stop.is_set():
        for index, client in enumerate(clients):
            sent = time.perf_counter()
            client.ping()
            phase = longest[int(began.is_set())]
            phase[index] = max(phase[index], time.perf_counter() - sent)
        time.sleep(0.0005)
    during, idle = ([round(wait * 1000, 1) for wait in phase] for phase in longest[::-1])
    out.put(("probe", during, [], {"idle": idle}))


# Migration methods ----------------------------------------------------------------------------------------------------


def migrate(nodes: list[ServerProcess]) -> None:
    """Run CLUSTER MIGRATESLOTS, and wait until both nodes report success."""
    source, target = nodes[0].client, nodes[1].client
    to = target.execute_command("CLUSTER", "MYID").decode()
    assert source.execute_command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *SLOTS, "NODE", to) == b"OK"

    def done() -> bool:
        states = []
        for client in (source, target):
            jobs = client.execute_command("CLUSTER", "GETSLOTMIGRATIONS")
            if not jobs:
                return False
            (job,) = jobs
            fields = job if isinstance(job, dict) else dict(zip(job[::2], job[1::2], strict=True))
            assert fields[b"state"] not in (b"failed", b"cancelled"), fields
            states.append(fields[b"state"])
        return states == [b"success", b"success"]

    until(done, "migrated", TIMEOUT_S)


def reshard(nodes: list[ServerProcess]) -> None:
    """Run `redis-cli --cluster reshard` with its default settings."""
    ids = [node.client.execute_command("CLUSTER", "MYID").decode() for node in nodes]
    cli = shutil.which("redis-cli")
    assert cli is not None, "redis-cli is missing: apt-get install redis-tools"
    args = ["--cluster-from", ids[0], "--cluster-to", ids[1], "--cluster-slots", str(SLOTS[1] + 1), "--cluster-yes"]
    run = subprocess.run(
        [cli, "--cluster", "reshard", f"127.0.0.1:{nodes[0].port}", *args],
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
    )
    assert run.returncode == 0, run.stdout[-2000:] + run.stderr[-2000:]


def measure(kind: str, count: int) -> MigrationResult:
    """Fill a cluster with `count` keys, migrate them under load, and verify the data."""
    names = find_migrating_keys(count)
    slots = group_by_slot(names)
    context = multiprocessing.get_context("spawn")
    with start_cluster(kind) as nodes:
        fill(nodes[0], slots)
        stop, began, out = context.Event(), context.Event(), context.Queue()
        port = nodes[2].port
        some = random.Random(3).sample(names, min(5000, count))
        workers = [
            context.Process(target=run_writer, args=(port, stop, out), daemon=True),
            context.Process(target=run_reader, args=(port, some, stop, out), daemon=True),
            context.Process(target=run_ping_probe, args=([nodes[0].port, nodes[1].port], stop, began, out), daemon=True),
        ]
        for worker in workers:
            worker.start()
        until(lambda: nodes[0].client.dbsize() > count, "a loaded node")
        time.sleep(3)
        began.set()
        at = time.perf_counter()
        (migrate if kind == "hashslot" else reshard)(nodes)
        seconds = time.perf_counter() - at
        time.sleep(0.5)
        stop.set()
        reports = {name: rest for name, *rest in (out.get(timeout=30) for _ in workers)}
        for worker in workers:
            worker.join(30)
        acknowledged = reports["write"][2]
        target = nodes[1].client
        wrong = count_wrong_keys(target, slots)
        wrong += sum(int(target.get(name) or 0) != value for name, value in acknowledged.items())
        until(lambda: nodes[0].client.dbsize() == 0, "the source is empty", 60)
        for error in (reports["write"][1] + reports["read"][1])[:5]:
            print("  ", error)
        return MigrationResult(
            kind,
            count,
            seconds,
            len(reports["write"][1]) + len(reports["read"][1]),
            wrong,
            reports["write"][0],
            reports["read"][0],
            reports["probe"][0],
            reports["probe"][2]["idle"],
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--ours-only", action="store_true")
    options = parser.parse_args()
    results = [measure(kind, options.keys) for kind in (["hashslot"] if options.ours_only else ["hashslot", "redis"])]
    for result in results:
        print(
            f"{result.kind:9} {result.keys:9,} keys in {result.seconds:6.2f} s; "
            f"client errors {result.errors}, wrong keys {result.wrong}; "
            f"meanwhile {result.writes:,} writes, {result.reads:,} reads; "
            f"longest PING to source and target {result.stall_ms} ms (before {result.idle_stall_ms})"
        )
    if len(results) == 2:
        print(f"redis-cli reshard takes {results[1].seconds / results[0].seconds:.1f} times as long")


if __name__ == "__main__":
    main()
