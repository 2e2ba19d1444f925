"""A six-node cluster shared by all client tests of a session, started by the real launcher and stopped with Ctrl-C.

HASHSLOT_TEST_PORT=7000 runs the same tests against an existing cluster. Pointing it at real Redis validates the tests.
"""

import os
import secrets
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest
import redis
import redis.cluster

from tests.support.processes.polling import until
from tests.support.processes.up import UpProcess

RUN = secrets.token_hex(4)
"""Included in every key, so that repeated runs on the same cluster do not collide."""


@dataclass(frozen=True)
class SixNodes:
    """The cluster's first port, and whether it is a hashslot cluster started by this session."""

    port: int
    is_hashslot: bool

    @property
    def ports(self) -> list[int]:
        return list(range(self.port, self.port + 6))


@pytest.fixture(scope="session")
def six_nodes() -> Iterator[SixNodes]:
    """A ready cluster of three primaries with one replica each. Afterwards, Ctrl-C must leave no process running."""
    if port := os.environ.get("HASHSLOT_TEST_PORT"):
        yield SixNodes(int(port), is_hashslot=False)
        return
    with UpProcess() as cluster:
        wait_until_replicas_listed(cluster.ports)
        yield SixNodes(cluster.port, is_hashslot=True)
        died = [pid for pid in cluster.node_pids if pid not in cluster.children()]
        assert not died, f"nodes died under the clients: {cluster.text()}"
        assert cluster.finish() == 0, cluster.text()
        cluster.assert_nothing_left()


def wait_until_replicas_listed(ports: list[int]) -> None:
    """Wait until CLUSTER SLOTS lists the replicas. As in Redis, a replica is listed only once its offset is above 0."""
    with redis.cluster.RedisCluster(host="127.0.0.1", port=ports[0]) as cluster:
        for number in range(50):
            cluster.set(f"first:{number}", number)
    for port in ports:
        with redis.Redis(port=port, protocol=2) as client:
            until(lambda client=client: _count_listed_nodes(client) == len(ports), "replicas shown to clients")


def _count_listed_nodes(client: Any) -> int:
    return sum(len(entry) - 2 for entry in client.execute_command("CLUSTER", "SLOTS"))


BIG = bytes(range(256)) * 40960
"""10 MiB containing every byte value."""


def supports_command(client: Any, command: str) -> bool:
    """Return whether the servers implement `command`."""
    node = client.get_redis_connection(client.get_random_node())
    return bool(node.command_list(pattern=command.lower()))
