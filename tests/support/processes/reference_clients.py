"""Fixtures for clients of real servers: redis-server 7.0 and valkey-server 9.1."""

from collections.abc import Iterator
from typing import Any

import pytest

from tests.support.processes.servers import start

type Client = Any  # redis-py's own types say too little about replies


@pytest.fixture(scope="session")
def redis70(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    """A client of a fresh redis-server 7.0."""
    with start("redis", tmp_path_factory.mktemp("redis"), "--enable-protected-configs", "yes") as server:
        yield server.client


@pytest.fixture(scope="session")
def valkey91(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    """A client of a fresh valkey-server 9.1."""
    with start("valkey", tmp_path_factory.mktemp("valkey")) as server:
        yield server.client
