"""The option `retry`, with each kind of client that does not retry by itself."""

import asyncio
import inspect
import shlex
import sys
from importlib import import_module
from unittest import mock

import pytest

from hashslot import Server
from tests.support.tools import require_library

pytestmark = pytest.mark.real
pytest_plugins = ["pytester"]

MODULES = ("redis", "redis.asyncio", "valkey", "valkey.asyncio")
WRITES = {
    "command": lambda client: client.incr("n"),
    "pipeline": lambda client: client.pipeline(transaction=False).incr("n").execute(),
    "transaction": lambda client: client.pipeline(transaction=True).incr("n").execute(),
}


@pytest.fixture(params=MODULES)
def library(request):
    package = request.param.partition(".")[0]
    require_library(package, package)
    return import_module(request.param)


@pytest.fixture
def finish():
    """Returns the result of a call, of a synchronous or an asyncio client."""
    with asyncio.Runner() as runner:
        yield lambda result: runner.get_loop().run_until_complete(result) if inspect.isawaitable(result) else result


def close(client):
    return getattr(client, "aclose", client.close)()


def check_repeat(servers, write, faults):
    for run in servers.explore_runs():
        with run, servers.get_client() as reader:
            with servers.explore(faults=faults, retry=True):
                write()
            assert reader.get("n") == (b"2" if run.result.plan.injections else b"1")


@pytest.mark.parametrize("kind", WRITES)
def test_existing_client_retries_only_with_the_option(server, library, finish, kind):
    client = library.from_url(server.url, socket_timeout=3000)
    finish(client.ping())
    check_repeat(server, lambda: finish(WRITES[kind](client)), "lost-reply,late-reply")
    with pytest.raises(AssertionError, match="ConnectionError"):
        for run in server.explore_runs():
            with run, server.explore(faults="lost-reply"):
                finish(WRITES[kind](client))
    finish(close(client))


def test_client_of_a_blocking_pool_retries(server, library, finish):
    pool = library.BlockingConnectionPool.from_url(server.url, max_connections=1)
    check_repeat(server, lambda: finish(library.Redis(connection_pool=pool).incr("n")), "lost-reply")
    finish(pool.disconnect())


@pytest.mark.parametrize("kind", ["command", "pipeline"])
def test_cluster_client_without_retries_retries(cluster, library, finish, kind):
    if library.__name__.startswith("redis"):
        policy = import_module(f"{library.__name__}.retry").Retry(import_module("redis.backoff").NoBackoff(), 0)
        client = library.RedisCluster.from_url(cluster.url, retry=policy)
    else:
        attempts = int(kind == "pipeline" and "asyncio" in library.__name__)  # With 0, that pipeline sends nothing.
        client = library.ValkeyCluster.from_url(cluster.url, cluster_error_retry_attempts=attempts)

    def write():
        finish(client.ping())
        finish(WRITES[kind](client))

    check_repeat(cluster, write, "lost-reply")
    finish(close(client))


def test_library_that_is_imported_again_retries(server):
    require_library("valkey", "valkey")
    for _ in range(2):
        others = {name: module for name, module in sys.modules.items() if not name.startswith("valkey")}
        with mock.patch.dict(sys.modules, others, clear=True), import_module("valkey").from_url(server.url) as client:
            check_repeat(server, lambda: client.incr("n"), "lost-reply")


def test_client_backs_off_under_a_frozen_clock(library, finish):
    require_library("freezegun", "freezegun")
    backoff = import_module(f"{library.__name__.partition('.')[0]}.backoff").ConstantBackoff(0.01)
    policy = import_module(f"{library.__name__}.retry").Retry(backoff, 3)
    with Server(follow_time=True) as server, import_module("freezegun").freeze_time("2024-01-01"):
        client = library.from_url(server.url, retry=policy)
        check_repeat(server, lambda: finish(client.incr("n")), "lost-reply")
        finish(close(client))


def test_summary_names_the_option_whose_finding_can_be_replayed(run):
    run.makepyfile("""
        import redis

        def test_count(redis_node_proc):
            with redis.from_url(redis_node_proc.url) as client:
                assert client.incr("n") == 1
    """)
    options = "--hashslot-explore", "--hashslot-explore-faults=lost-reply"
    unchecked = run.runpytest_inprocess(*options)
    unchecked.assert_outcomes(passed=1)
    unchecked.stdout.fnmatch_lines(["1 test reached no assertion after any fault*--hashslot-explore-retry*"])
    checked = run.runpytest_inprocess(*options, "--hashslot-explore-retry")
    checked.assert_outcomes(failed=1)
    assert "no assertion" not in checked.stdout.str() and "never retries" not in checked.stdout.str()
    replay = next(line for line in checked.outlines if line.startswith("Replay:"))
    run.runpytest_inprocess(*shlex.split(replay)[2:]).stdout.fnmatch_lines(["E *assert 2 == 1"])
