"""Servers that the tests of the test API share. Each test gets them freshly reset."""

import pytest

from hashslot import Cluster, Server


@pytest.fixture(scope="package")
def shared_cluster():
    with Cluster() as running:
        yield running


@pytest.fixture(scope="package")
def shared_server():
    with Server() as running:
        yield running


@pytest.fixture
def cluster(shared_cluster):
    shared_cluster.reset()
    return shared_cluster


@pytest.fixture
def server(shared_server):
    shared_server.reset()
    return shared_server


@pytest.fixture(params=["server", "cluster"])
def servers(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def run(pytester, monkeypatch):
    """A nested pytest run in which every warning is an error."""
    monkeypatch.setenv("PYTEST_ADDOPTS", "-p no:hypothesispytest")  # It warns if it is imported a second time.
    pytester.makeini("[pytest]\nasyncio_default_fixture_loop_scope = function\nfilterwarnings = error")
    return pytester
