"""A new user's first steps, on real processes: the README's redis-py example, a failover and an exploration."""

import re
import subprocess
import sys

import pytest
import redis

from hashslot import Cluster
from tests.support.processes.six_nodes import SixNodes
from tests.support.tools import ROOT

pytestmark = pytest.mark.real


@pytest.mark.parametrize(
    ("page", "name", "printed"),
    [
        ("README.md", "redis-py", "Ada {'visits': '2', 'city': 'London'} ok\n"),
        ("docs/performance.md", "caching", "4\n"),
        ("docs/tutorials/first-cluster.md", "first-cluster", "yellow\n"),
    ],
)
def test_example(six_nodes: SixNodes, page: str, name: str, printed: str) -> None:
    found = re.search(rf"<!-- example: {name} -->\n```python\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)
    assert found is not None, f"{page} has no such example"
    example = found[1].replace("7000", str(six_nodes.port))
    ran = subprocess.run([sys.executable, "-c", example], capture_output=True, text=True, timeout=60, check=False)
    assert ran.returncode == 0, ran.stderr
    assert ran.stdout == printed


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as running:
        yield running


def test_writes_survive_the_failover_of_a_killed_primary(cluster):
    with redis.RedisCluster(cluster.host, cluster.port) as client:
        client.rpush("orders", "tea")
        old_port = client.get_node_from_key("orders").port
        cluster.kill("orders")
        client.rpush("orders", "cake")
        assert client.lrange("orders", 0, -1) == [b"tea", b"cake"]
        assert client.get_node_from_key("orders").port != old_port


def test_exploration_finds_a_write_that_a_retry_repeats(cluster):
    with pytest.raises(AssertionError, match=r"(?s)DECRBY balance 30 -> 70.*DECRBY balance 30 -> 40.*crash-after"):
        for run in cluster.explore_runs():
            with run, redis.RedisCluster(cluster.host, cluster.port) as client:
                client.set("balance", 100)
                with cluster.explore():
                    client.decrby("balance", 30)
                assert client.get("balance") == b"70"
