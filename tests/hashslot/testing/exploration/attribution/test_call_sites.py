"""`CallLog` finds the line and the client's settings for each command, and changes nothing that a test can notice."""

import asyncio
import sys
from contextlib import ExitStack, suppress
from math import inf
from unittest import mock

import pytest
import redis
import redis.asyncio
from redis.backoff import NoBackoff
from redis.retry import Retry

from hashslot.testing.exploration.attribution.call_sites import CallLog

valkey, wrapt = pytest.importorskip("valkey"), pytest.importorskip("wrapt")
URL = "redis://127.0.0.1:1"
"""Nothing connects to it: the commands stay in pipelines."""


@pytest.fixture
def log():
    log = CallLog()
    with log.observe():
        yield log


def find(log, *args):
    return log.find(mock.Mock(args=[arg.encode() for arg in args], time_ns=inf))


@pytest.mark.parametrize(
    ("create", "retries"),
    [
        (lambda: redis.Redis.from_url(URL), 0),
        (lambda: redis.Redis(port=1), 10),
        (lambda: redis.Redis.from_url(URL, retry_on_timeout=True), 1),
        (lambda: redis.Redis(port=1, retry=Retry(NoBackoff(), -1)), sys.maxsize),
        (lambda: redis.Redis(port=1, retry=Retry(NoBackoff(), 3, (redis.TimeoutError,))), 0),
        (lambda: redis.asyncio.Redis.from_url(URL), 0),
        (lambda: redis.asyncio.Redis(port=1), 10),
        (lambda: redis.asyncio.RedisCluster("127.0.0.1", 1, retry=redis.asyncio.retry.Retry(NoBackoff(), 4)), 4),
        (lambda: valkey.Valkey(port=1, retry=valkey.retry.Retry(NoBackoff(), 3)), 0),
        (lambda: valkey.Valkey(port=1, retry_on_error=[valkey.ConnectionError]), 1),
        (lambda: redis.client.Pipeline(mock.MagicMock(), {}, False, None), None),
    ],
)
def test_retries_are_those_of_the_client(log, create, retries):
    create().pipeline().get("a")
    assert find(log, "GET", "a").retries == retries


@pytest.mark.parametrize(
    ("create", "timeout_s"),
    [
        (lambda: redis.Redis.from_url(URL), redis.Connection().socket_timeout),
        (lambda: redis.Redis.from_url(URL + "?socket_timeout=0.5"), 0.5),
        (lambda: redis.Redis(port=1, socket_timeout=None), inf),
        (lambda: valkey.Valkey(port=1, socket_timeout=None), inf),
        (lambda: redis.asyncio.Redis(port=1, socket_timeout=None), None),
        (lambda: redis.asyncio.Redis(port=1, socket_timeout=2), 2),
        (lambda: redis.asyncio.RedisCluster("127.0.0.1", 1, socket_timeout=3), 3),
    ],
)
def test_timeout_is_that_of_the_client_and_unknown_for_asyncio_without_one(log, create, timeout_s):
    create().pipeline().get("a")
    assert find(log, "GET", "a").timeout_s == timeout_s


@pytest.mark.real
def test_pipelines_and_tasks_keep_their_own_timeouts(log, redis_node_proc):
    url = redis_node_proc.url

    async def run_tasks():
        async with (
            redis.asyncio.Redis.from_url(url, socket_timeout=7) as c,
            redis.asyncio.Redis.from_url(url, socket_timeout=8) as d,
        ):
            await asyncio.gather(c.get("c"), d.get("d"))

    with redis.Redis.from_url(url, socket_timeout=6) as a, redis.Redis.from_url(url, socket_timeout=None) as b:
        pipeline = a.pipeline().get("a")
        b.get("b")
        pipeline.execute()
    asyncio.run(run_tasks())
    assert [find(log, "GET", key).timeout_s for key in "abcd"] == [6, inf, 7, 8]


@pytest.mark.real
@pytest.mark.parametrize("package", [redis, redis.asyncio])
def test_cluster_clients_have_their_own_retries_and_not_those_of_their_nodes(log, redis_cluster_proc, package):
    async def run():
        client = package.RedisCluster.from_url(
            redis_cluster_proc.url, socket_timeout=6, retry=package.retry.Retry(NoBackoff(), 2)
        )
        for result in (client.get("a"), client.pipeline().get("b").execute(), getattr(client, "aclose", client.close)()):
            if asyncio.iscoroutine(result):
                await result

    asyncio.run(run())
    assert [(call.timeout_s, call.retries) for call in (find(log, "GET", "a"), find(log, "GET", "b"))] == [(6, 2)] * 2


@pytest.mark.parametrize("options", [{}, {"autospec": True}])
def test_mocks_of_coroutine_methods_can_be_awaited(log, options):
    with mock.patch.object(redis.asyncio.Redis, "execute_command", return_value=b"1", **options):
        assert asyncio.run(redis.asyncio.Redis().get("a")) == b"1"
    assert isinstance(mock.create_autospec(redis.asyncio.Redis).execute_command, mock.AsyncMock)
    assert not isinstance(mock.create_autospec(redis.Redis).execute_command, mock.AsyncMock)


def test_mock_that_is_older_than_the_observation_stays_in_place():
    with mock.patch.object(redis.Redis, "execute_command", autospec=True), CallLog().observe():
        redis.Redis().get("a")
        assert redis.Redis.execute_command.call_count == 1


@pytest.mark.parametrize("is_instrumented_first", [True, False])
def test_instrumentation_keeps_its_instance_and_can_be_removed(is_instrumented_first):
    owner, seen, log = redis.client.Pipeline, [], CallLog()
    original, pipeline = owner.execute_command, redis.Redis().pipeline()

    def trace(method, instance, args, kwargs):
        seen.append((instance, args))
        return method(*args, **kwargs)

    with mock.patch.object(owner, "execute_command", original), ExitStack() as stack:
        steps = [
            lambda: stack.enter_context(log.observe()),
            lambda: wrapt.wrap_function_wrapper(owner, "execute_command", trace),
        ]
        for step in reversed(steps) if is_instrumented_first else steps:
            step()
        pipeline.get("a")
        assert seen == [(pipeline, ("GET", "a"))] and find(log, "GET", "a").site
        assert isinstance(owner.execute_command, wrapt.BoundFunctionWrapper)  # OpenTelemetry removes only these.
        stack.close()
        assert owner.execute_command.__wrapped__ is original


def test_site_is_the_caller_of_a_subclass_that_overrides_execute_command(log):
    class Quiet(redis.client.Pipeline):
        def execute_command(self, *args, **options):
            with suppress(redis.RedisError):
                super().execute_command(*args, **options)

    Quiet(redis.ConnectionPool(), {}, False, None).get("a")
    assert find(log, "GET", "a").site.endswith(f"test_call_sites.py:{sys._getframe().f_lineno - 1}")


def test_loop_describes_its_stack_once_and_another_caller_gets_its_own(log):
    pipeline = redis.Redis.from_url(URL).pipeline()

    def read(key):
        pipeline.get(key)

    for key in "ab":
        read(key)
    read("c")
    first, repeat, other = (find(log, "GET", key) for key in "abc")
    assert repeat.test_lines is first.test_lines and repeat.stack_id == first.stack_id
    assert other.site == first.site and other.test_lines != first.test_lines and other.stack_id != first.stack_id
