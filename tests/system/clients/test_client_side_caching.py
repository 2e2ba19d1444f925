"""Client-side caching with redis-py and node-redis, on a standalone server and on a cluster."""

from collections.abc import Iterator
from typing import Any

import pytest
import redis
from redis.cache import CacheConfig
from redis.cluster import RedisCluster

from tests.support.processes.nodejs import run_script
from tests.support.processes.servers import ServerProcess, start
from tests.support.processes.six_nodes import RUN, SixNodes

pytestmark = pytest.mark.real

KEYS = [f"cache:{RUN}:{number}" for number in range(50)]


@pytest.fixture(scope="module")
def node() -> Iterator[ServerProcess]:
    with start("hashslot") as server:
        yield server


def count_gets(servers: list[Any]) -> int:
    """Return the total number of GET commands that `servers` have executed."""
    return sum(server.info("commandstats").get("cmdstat_get", {"calls": 0})["calls"] for server in servers)


def check_caching(cached: Any, other: Any, servers: list[Any]) -> None:
    """Assert that `cached` does not request a key again until `other` has changed it."""
    for key in KEYS:
        cached.get(key)  # Opens all connections: redis-py empties its cache when it reconnects to a startup node.
    for round_number in range(5):
        for key in KEYS:
            other.set(key, f"{key} {round_number}")
        assert [cached.get(key) for key in KEYS] == [f"{key} {round_number}" for key in KEYS]
        before = count_gets(servers)
        for _ in range(3):
            assert [cached.get(key) for key in KEYS] == [f"{key} {round_number}" for key in KEYS]
        assert count_gets(servers) == before
    other.delete(KEYS[0])
    assert cached.get(KEYS[0]) is None and cached.get(KEYS[1]) == f"{KEYS[1]} 4"


def test_redis_py_on_a_node(node: ServerProcess) -> None:
    with redis.Redis(port=node.port, protocol=3, decode_responses=True, cache_config=CacheConfig()) as cached:
        check_caching(cached, node.client, [node.client])
        node.client.flushall()
        assert cached.get(KEYS[1]) is None


def test_redis_py_on_a_cluster(six_nodes: SixNodes) -> None:
    options = {"host": "127.0.0.1", "port": six_nodes.port, "decode_responses": True}
    servers = [redis.Redis(port=port) for port in six_nodes.ports]
    with RedisCluster(**options, protocol=3, cache_config=CacheConfig()) as cached, RedisCluster(**options) as other:
        check_caching(cached, other, servers)


@pytest.mark.parametrize("kind", ["node", "cluster"])
def test_node_redis(six_nodes: SixNodes, node: ServerProcess, kind: str) -> None:
    port = six_nodes.port if kind == "cluster" else node.port
    assert len(run_script("caches.mjs", str(port), RUN, kind)) == 4
