"""Publicly reported bugs of Redis clients. `test_client_bugs.py` runs each function with an affected release."""

import asyncio
import socket
import sys

import pytest
import redis

from hashslot import Cluster, Server


def show_forgotten_endpoint():
    """The client replaces the endpoint with the nodes that it discovers, and never recovers once those are gone."""
    with Cluster(shards=2) as cluster:
        default = redis.RedisCluster.from_url(cluster.endpoint_url)
        cured = redis.RedisCluster.from_url(cluster.endpoint_url, dynamic_startup_nodes=False)
        default.set("a", 1)
        cluster.change_addresses()
        for _ in range(2):
            with pytest.raises(redis.exceptions.RedisClusterException, match="cannot be connected"):
                default.get("a")
        assert cured.get("a") == b"1"


async def show_stall_on_a_dead_connection():
    """Without TCP keepalive or a timeout, the client waits on a dead connection until the application cancels it."""
    probes = {socket.TCP_KEEPIDLE: 1, socket.TCP_KEEPINTVL: 1, socket.TCP_KEEPCNT: 1}
    with Cluster(shards=2) as cluster:
        default = redis.asyncio.RedisCluster.from_url(cluster.url)
        cured = redis.asyncio.RedisCluster.from_url(cluster.url, socket_keepalive=True, socket_keepalive_options=probes)
        assert await default.incr("a") == 1 and await cured.incr("a") == 2
        await asyncio.sleep(0.5)  # Linux acknowledges the replies within 0.2 s. The connections are then idle.
        cluster.drop_connections()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(default.incr("a"), 5)  # Meanwhile, the probes of the idle client fail.
        assert await asyncio.wait_for(cured.incr("a"), 30) == 3


async def show_timeout_of_a_steady_reply():
    """`socket_timeout` limits each read of the blocking client, but the whole reply of the asyncio client."""
    import redis.asyncio  # redis-py 3, which redis-py-cluster needs, lacks it.

    with Server() as server:
        blocking = redis.from_url(server.url, socket_timeout=2)
        blocking.set("report", bytes(1_000_000))
        server.delay("report", "3s", trickle=True, times=None)
        assert len(blocking.get("report")) == 1_000_000
        with pytest.raises(redis.TimeoutError):
            await redis.asyncio.from_url(server.url, socket_timeout=2).get("report")
        assert len(await redis.asyncio.from_url(server.url, socket_timeout=60).get("report")) == 1_000_000


def show_slot_that_stays_uncovered():
    """A client that has seen a slot without an owner does not ask again, although the cluster has recovered."""
    with Cluster(shards=2, load=lambda client: client.set("a", 1)) as cluster:
        cluster.unassign_slot("a")
        client = redis.RedisCluster.from_url(cluster.url, require_full_coverage=False)
        cluster.heal()
        for _ in range(2):
            with pytest.raises(redis.exceptions.SlotNotCoveredError):
                client.get("a")
        client.nodes_manager.initialize()
        assert client.get("a") == b"1"


def show_error_of_a_loading_replica():
    """The client raises a replica's LOADING, although the primary could serve the read."""
    from rediscluster import RedisCluster

    with Cluster(shards=1, replicas=1) as cluster:
        balanced = RedisCluster(cluster.host, cluster.port, read_from_replicas=True)
        balanced.set("a", 1)
        cluster.answer("*", "LOADING", on=cluster.replicas_of("a"), times=None)
        with pytest.raises(redis.BusyLoadingError):
            for _ in range(100):  # It chooses a node at random.
                assert balanced.get("a") == b"1"
        assert RedisCluster(cluster.host, cluster.port).get("a") == b"1"


if __name__ == "__main__":
    if coroutine := globals()[sys.argv[1]]():
        asyncio.run(coroutine)
