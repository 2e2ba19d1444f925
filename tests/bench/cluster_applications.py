"""Workloads for a whole cluster that resemble the traffic of applications and their operators."""

import time

from tests.bench.comparison import require
from tests.bench.workload_cluster import WorkloadCluster
from tests.support.processes.client import encode

_COUNT_SCRIPT = "redis.call('incr', KEYS[1]) redis.call('pexpire', KEYS[1], 900)"
_WORKER_BLOCKS_S = 0.001
"""How long a producer waits so that the worker blocks first."""


def touch_sessions(cluster: WorkloadCluster) -> None:
    for number in cluster.pace(500, 4):
        key = f"session:{number % 50}"
        writes = encode("HSET", key, "seen", number), encode("EXPIRE", key, 60)
        cluster.route(key).execute_batch([encode("MULTI"), *writes, encode("EXEC")])


def count_with_script(cluster: WorkloadCluster) -> None:
    for number in cluster.pace(500, 4):
        key = f"rate:{number % 50}"
        cluster.route(key).execute("EVAL", _COUNT_SCRIPT, 1, key)


def feed_blocked_worker(cluster: WorkloadCluster) -> None:
    with cluster.find_primary("jobs").connect() as worker:
        for number in cluster.pace(300, 4):
            worker.send_without_waiting([encode("BLPOP", "jobs", 5)])
            time.sleep(_WORKER_BLOCKS_S)
            cluster.route("jobs").execute("RPUSH", "jobs", number)
            require(worker.read_replies(1) == [[b"jobs", b"%d" % number]], "a job is missing")


def set_short_ttls(cluster: WorkloadCluster) -> None:
    for number in cluster.pace(300, 4):
        cluster.route(f"lock:{number}").execute("SET", f"lock:{number}", 1, "PX", 200)


def read_from_replica(cluster: WorkloadCluster) -> None:
    with cluster.find_replica("page").connect() as reader:
        reader.execute("READONLY")
        for number in cluster.pace(200, 4):
            cluster.route("page").execute("SET", "page", number)
            for _ in range(5):
                reader.execute("GET", "page")


def publish_to_shard(cluster: WorkloadCluster) -> None:
    with cluster.find_primary("room").connect() as subscriber:
        subscriber.execute("SSUBSCRIBE", "room")
        for number in range(cluster.plan.scale(3000)):
            cluster.route("room").execute("SPUBLISH", "room", number)
            require(subscriber.read_replies(1)[0][2] == b"%d" % number, "a message is missing")


def append_batches_and_wait(cluster: WorkloadCluster) -> None:
    streams = [f"{{orders}}:{index}" for index in range(5)]
    for number in range(cluster.plan.scale(1500)):
        entries = [encode("XADD", stream, "MAXLEN", 100, "*", "n", number) for stream in streams]
        cluster.send_and_wait(cluster.route(streams[0]), entries)


def set_large_values(cluster: WorkloadCluster) -> None:
    value = b"v" * 50_000
    for number in range(cluster.plan.scale(1500)):
        key = f"blob:{number % 200}"
        cluster.route(key).execute("SET", key, value)


def refresh_slot_maps(cluster: WorkloadCluster) -> None:
    clients = list(cluster.connections.values())
    for number in range(cluster.plan.scale(3000)):
        clients[number % len(clients)].execute("CLUSTER", ("NODES", "SLOTS")[number % 2])


def rebalance_with_redis_cli(cluster: WorkloadCluster) -> None:
    """Lower the weight of the first primary by 5 %, which moves about 185 slots."""
    node_id, weight = cluster.clients[0].execute("CLUSTER", "MYID").decode(), 1 - min(0.05 * cluster.plan.share, 1)
    options = "--cluster-weight", f"{node_id}={weight:g}", "--cluster-threshold", 0.1 * cluster.plan.share
    cluster.run_tool("redis-cli", "--cluster", "rebalance", f"127.0.0.1:{cluster.nodes[0].port}", *options)
