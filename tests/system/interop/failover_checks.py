"""Failovers that any mix of servers must pass."""

import signal

from tests.support.processes.cluster import ProcessCluster, key_in_shard
from tests.support.processes.polling import until

KEYS = 10_000


def fill(cluster: ProcessCluster, shard: int, primary: int, replicas: int = 1) -> list[bytes]:
    """Write 10,000 keys to `shard`, wait until `replicas` replicas have acknowledged them, and return the keys."""
    keys = [key_in_shard(shard, number) for number in range(KEYS)]
    client = cluster.nodes[primary].client
    for at in range(0, KEYS, 1000):
        with client.pipeline(transaction=False) as pipe:
            for key in keys[at : at + 1000]:
                pipe.set(key, key)
            pipe.wait(replicas, 5000)
            assert pipe.execute()[-1] >= replicas, "not acknowledged"
    return keys


def count_missing(cluster: ProcessCluster, index: int, keys: list[bytes]) -> int:
    """Return how many of `keys` are missing on the node at `index`, which owns their slots."""
    with cluster.nodes[index].client.pipeline(transaction=False) as pipe:
        for key in keys:
            pipe.get(key)
        return sum(value != key for key, value in zip(keys, pipe.execute(), strict=True))


def role(cluster: ProcessCluster, at: int) -> str:
    return str(cluster.nodes[at].info()["role"])


def check_failover(cluster: ProcessCluster, dead: int, successor: int, shard: int) -> None:
    """Kill the node `dead`, wait until `successor` accepts writes, then restart it and check that it becomes a replica."""
    cluster.nodes[dead].kill(signal.SIGKILL)
    cluster.until_writable(successor, key_in_shard(shard, 1))
    back = cluster.restart(dead)
    until(lambda: back.info().get("master_link_status") == "up", f"{back.kind} replicates its successor", 30)
    assert back.info()["master_port"] == cluster.nodes[successor].port
    cluster.until_healthy(30)


def check_manual_failover(cluster: ProcessCluster, replica: int, shard: int, *how: str) -> None:
    """Run CLUSTER FAILOVER on `replica`, and wait until it is a writable primary and all nodes are healthy."""
    client = cluster.nodes[replica].client
    assert client.execute_command("CLUSTER", "FAILOVER", *how) == b"OK"
    until(lambda: role(cluster, replica) == "master", f"{cluster.nodes[replica].kind} master", 10)
    cluster.until_writable(replica, key_in_shard(shard, 2))
    cluster.until_healthy(30)
