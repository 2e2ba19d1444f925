"""Servers that the tests of the test API share. Each test gets them freshly reset."""

import os
import sys

import pytest
from redis.backoff import NoBackoff
from redis.retry import Retry

from hashslot import Cluster, Server

ONCE = {"retry": Retry(NoBackoff(), 0)}
"""Client options that turn redis-py's retries off."""


def require_module(name, package):
    """Import the module `name`, or skip the test. In CI, a missing module is an error."""
    if os.environ.get("CI"):
        __import__(name)
        return sys.modules[name]
    return pytest.importorskip(name, reason=f"pip install {package}")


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
def run(pytester):
    """A nested pytest run in which every warning is an error."""
    pytester.makeini("[pytest]\nasyncio_default_fixture_loop_scope = function\nfilterwarnings = error")
    return pytester
