"""Fixtures for application scenarios: RedisCluster clients in RESP2 and RESP3, and key names unique to each test."""

import itertools
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from redis.cluster import RedisCluster

from tests.support.processes.six_nodes import RUN, SixNodes

_numbers = itertools.count()


@pytest.fixture(params=[2, 3], ids=["resp2", "resp3"])
def protocol(request: pytest.FixtureRequest) -> int:
    """The RESP version that the test's clients use."""
    found: int = request.param
    return found


@pytest.fixture
def connect(six_nodes: SixNodes, protocol: int) -> Iterator[Callable[[], Any]]:
    """A function that creates another cluster client, as a second application process would."""
    clients: list[Any] = []

    def create_client() -> Any:
        clients.append(RedisCluster(host="127.0.0.1", port=six_nodes.port, protocol=protocol, decode_responses=True))
        return clients[-1]

    yield create_client
    for client in clients:
        client.close()


@pytest.fixture
def client(connect: Callable[[], Any]) -> Any:
    """The application's client."""
    return connect()


@pytest.fixture
def name() -> Callable[[str], str]:
    """A function that makes a key name unique to this test. A hash tag in the name still determines the slot."""
    number = next(_numbers)
    return lambda text: f"{text}:{RUN}:{number}"
