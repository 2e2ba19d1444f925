"""Measure the time from `kill -9` of a primary until its successor accepts writes. This is a benchmark, not a test.

    python -m tests.bench.time_to_failover [ROUNDS] [KIND] [CANDIDATE]

The cluster has three primaries with one replica each and a node timeout of 2 s. Every primary continuously receives
batches of 100 writes. Each round kills the first shard's primary, waits until its replica accepts a write, restarts the
killed node and waits until it has synced.

KIND is hashslot, redis or valkey. If CANDIDATE is given, the first shard's replica is of that kind and fails back after
each round, so that it is always the node being elected, by voters of KIND.
"""

from __future__ import annotations

import contextlib
import signal
import statistics
import sys
import tempfile
import threading
from pathlib import Path

import redis

from tests.support.processes.cluster import ProcessCluster, key_in_shard
from tests.support.processes.polling import until


def write_continuously(cluster: ProcessCluster, over: threading.Event, shard: int) -> None:
    """Write to whichever node of `shard` accepts writes, until `over` is set."""
    at = shard
    batch = [key_in_shard(shard, number) for number in range(1000, 1100)]
    while not over.is_set():
        with (
            contextlib.suppress(redis.RedisError, OSError),
            cluster.client(at, 20) as client,
        ):
            while not over.is_set():
                with client.pipeline(transaction=False) as pipe:
                    for key in batch:
                        pipe.set(key, b"x" * 100)
                    pipe.execute()
        at = shard + 3 if at == shard else shard
        over.wait(0.05)


def measure_rounds(count: int, kind: str, candidate: str) -> list[float]:
    """Run `count` rounds and return the failover time of each in seconds."""
    results = []
    with tempfile.TemporaryDirectory(prefix="hashslot-failover-") as directory:
        kinds = [kind, kind, kind, candidate, kind, kind]
        with ProcessCluster(Path(directory), kinds) as cluster:
            primary, replica = 0, 3
            over = threading.Event()
            writers = [threading.Thread(target=write_continuously, args=(cluster, over, shard)) for shard in range(3)]
            for writer in writers:
                writer.start()
            for number in range(count):
                cluster.nodes[primary].kill(signal.SIGKILL)
                results.append(cluster.seconds_until_writable(replica, key_in_shard(0, number)))
                print(f"{number + 1:3}  {results[-1]:.2f} s", flush=True)
                back = cluster.restart(primary)
                until(lambda node=back: node.info().get("master_link_status") == "up", "a replica again", 30)
                until(lambda: cluster.is_healthy(1), "everyone well", 30)
                if candidate == kind:
                    primary, replica = replica, primary
                    continue
                back.client.execute_command("CLUSTER", "FAILOVER")
                until(lambda node=back: node.info()["role"] == "master", "back in its place", 20)
                cluster.until_healthy(30)
            over.set()
            for writer in writers:
                writer.join()
    return results


def main() -> None:
    given = dict(enumerate(sys.argv[1:]))
    kind = given.get(1, "hashslot")
    results = measure_rounds(int(given.get(0, 10)), kind, given.get(2, kind))
    print(f"median {statistics.median(results):.2f} s, longest {max(results):.2f} s of {len(results)}")


if __name__ == "__main__":
    main()
