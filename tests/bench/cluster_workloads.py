"""Basic workloads for a whole cluster, from none at all to reshards and failovers."""

import contextlib
import sys
import time
from functools import partial

import redis

from tests.bench.comparison import require
from tests.bench.servers import BenchServer
from tests.bench.workload_cluster import WorkloadCluster
from tests.support.processes.client import PipeliningClient, encode

_MIX = (
    "GET page:{}", "SET page:{} 0123456789 EX 600", "GET page:{}", "HINCRBY cart:{} items 1",
    "HGETALL cart:{}", "ZADD scores:{} 1 ann", "GET page:{}", "INCR visits:{}",
)  # fmt: skip
_MONITORING = ("INFO ALL", "CLUSTER INFO", "CLUSTER NODES", "CLUSTER SHARDS", "SLOWLOG GET 1", "CLIENT LIST", "PING")
_KEYS_PER_LOAD_STEP = 300


def idle(cluster: WorkloadCluster) -> None:
    time.sleep(8 * cluster.plan.share)


def write_steadily(cluster: WorkloadCluster, per_s: int, duration_s: int) -> None:
    for number in cluster.pace(per_s, duration_s):
        cluster.route(f"page:{number}").execute("SET", f"page:{number}", number)


def send_mix(cluster: WorkloadCluster) -> None:
    for number in cluster.pace(2000, 5):
        args = _MIX[number % len(_MIX)].format(number * 7 % 1000).split()
        cluster.route(args[1]).execute(*args)


def set_and_wait(cluster: WorkloadCluster) -> None:
    for number in range(cluster.plan.scale(3000)):
        cluster.send_and_wait(cluster.route(f"page:{number}"), [encode("SET", f"page:{number}", number)])


def publish(cluster: WorkloadCluster) -> None:
    with contextlib.ExitStack() as stack:
        subscribers = [stack.enter_context(node.connect()) for node in cluster.primaries]
        for subscriber in subscribers:
            subscriber.execute("SUBSCRIBE", "news")
        for number in range(cluster.plan.scale(3000)):
            cluster.clients[0].execute("PUBLISH", "news", number)
            require(all(each.read_replies(1)[0][2] == b"%d" % number for each in subscribers), "a message is missing")


def connect_clients(cluster: WorkloadCluster) -> None:
    for _ in range(cluster.plan.scale(60)):
        with redis.RedisCluster("127.0.0.1", cluster.nodes[0].port, protocol=2) as client:
            for number in range(10):
                client.get(f"page:{number}")


def get_redirects(cluster: WorkloadCluster) -> None:
    client = cluster.connections[cluster.nodes[0].port]
    requests = [encode("GET", f"page:{n}") for n in range(400) if cluster.route(f"page:{n}") is not client][:100]
    for _ in range(cluster.plan.scale(1000)):
        replies = client.execute_batch(requests, allow_errors=True)
        require(all(str(reply).startswith("MOVED") for reply in replies), "a request was not redirected")


def monitor(cluster: WorkloadCluster) -> None:
    for client in [*cluster.connections.values()] * cluster.plan.scale(100):
        for request in _MONITORING:
            client.execute(*request.split())


def load(cluster: WorkloadCluster) -> None:
    """Write new keys as a cluster client's pipeline does: each step sends one batch to each primary."""
    for step in range(cluster.plan.scale(1000)):
        batches: dict[PipeliningClient, list[bytes]] = {}
        for number in range(step * _KEYS_PER_LOAD_STEP, (step + 1) * _KEYS_PER_LOAD_STEP):
            batches.setdefault(cluster.route(f"user:{number}"), []).append(encode("SET", f"user:{number}", "v" * 100))
        for client, requests in batches.items():
            client.execute_batch(requests)
    for primary in cluster.primaries:
        cluster.send_and_wait(cluster.connections[primary.port], [])


def reshard_with_redis_cli(cluster: WorkloadCluster) -> None:
    source, target = (client.execute("CLUSTER", "MYID").decode() for client in cluster.clients[:2])
    options = "--cluster-from", source, "--cluster-to", target, "--cluster-slots", cluster.plan.scale(300), "--cluster-yes"
    cluster.run_tool("redis-cli", "--cluster", "reshard", f"127.0.0.1:{cluster.nodes[0].port}", *options)


def reshard_with_hashslot(cluster: WorkloadCluster) -> None:
    source, target = (f"127.0.0.1:{node.port}" for node in cluster.primaries[1:3])
    options = "--from", source, "--to", target, "--slots", cluster.plan.scale(3000), "--yes"
    cluster.run_tool(sys.executable, "-m", "hashslot", "cluster", "reshard", source, *options)


def send_large_transactions(cluster: WorkloadCluster) -> None:
    pushes = [encode("LPUSH", "big", *["v" * 18] * 1000)] * 200
    for _ in range(cluster.plan.scale(5)):
        cluster.send_and_wait(cluster.route("big"), [encode("MULTI"), *pushes, encode("DEL", "big"), encode("EXEC")])


def fail_over(cluster: WorkloadCluster) -> None:
    for replica in cluster.replicas[-3:]:
        replica.execute("CLUSTER", "FAILOVER")
        replica.wait_until("promoted", partial(_is_primary, replica))
        time.sleep(2 * cluster.plan.share)


def _is_primary(node: BenchServer) -> bool:
    return bool(node.execute("ROLE")[0] == b"master")
