"""Fixtures for the oracle tests: real servers, started once per session, and an `Oracle` for each server and protocol."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from hashslot.node.base.version import Version
from tests.support.oracle.oracle import Oracle
from tests.support.processes.servers import ServerProcess, start
from tests.system.oracle.reference_servers import ReferenceServers


def pytest_itemcollected(item: pytest.Item) -> None:
    """Mark each test of this directory as one that uses real servers."""
    item.add_marker(pytest.mark.real)


@pytest.fixture(scope="session")
def servers() -> Iterator[ReferenceServers]:
    """The real servers, shared by all tests of the session."""
    with ExitStack() as stack:
        yield ReferenceServers(stack)


@pytest.fixture(params=["redis", "valkey"])
def real(request: pytest.FixtureRequest, servers: ReferenceServers) -> ServerProcess:
    """redis-server 7.0, then valkey-server 9.1."""
    return servers.get_server(request.param)


@pytest.fixture
def redis70(servers: ReferenceServers) -> ServerProcess:
    """redis-server 7.0."""
    return servers.get_server("redis")


@pytest.fixture(params=[2, 3], ids=["resp2", "resp3"])
def oracle(request: pytest.FixtureRequest, real: ServerProcess, servers: ReferenceServers) -> Iterator[Oracle]:
    """An `Oracle` with both sides empty and at default settings. Settings changed by `reset` are restored afterwards."""
    oracle = Oracle(real, servers.get_connection(real.kind, request.param), request.param)
    yield oracle
    oracle.restore_server()


@pytest.fixture
def valkey(oracle: Oracle) -> Oracle:
    """The `oracle` fixture for Valkey only, for features that Redis 7.0 does not have."""
    if oracle.kind != "valkey":
        pytest.skip("Redis 7.0 does not have this feature")
    return oracle


@pytest.fixture(params=[2, 3], ids=["resp2", "resp3"])
def redis8(request: pytest.FixtureRequest, servers: ReferenceServers) -> Iterator[Oracle]:
    """An `Oracle` for redis-server 8.8, for features that were added after Redis 7.2."""
    oracle = Oracle(servers.get_server("redis8"), servers.get_connection("redis8", request.param), request.param)
    yield oracle
    oracle.restore_server()


@pytest.fixture(scope="module")
def ours() -> Iterator[ServerProcess]:
    with start("hashslot") as server:
        yield server


@pytest.fixture(autouse=True)
def emulate_bugs_of_redis_8_8(monkeypatch: pytest.MonkeyPatch) -> None:
    """Run a few commands as under `redis-version 8.8`, because no reference server has the fixes of later releases."""
    modules = "arrays.commands", "sorted_sets.set_operations", "streams.deletion", "streams.last_id", "streams.reading"
    for module in modules:
        monkeypatch.setattr(f"hashslot.node.commands.{module}.get_client_version", lambda ctx: Version((8, 8)))
