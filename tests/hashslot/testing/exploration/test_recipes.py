"""Correct recipes raise no false alarm, and their explorations are complete.

For a longer check, set RECIPES_ROUNDS=20, RECIPES_TIMEOUT=0.2 (which adds late replies) or RECIPES_ON=cluster.
"""

import asyncio
import os
import secrets
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from unittest import SkipTest

import pytest
from redis.asyncio.retry import Retry as AsyncRetry
from redis.backoff import ConstantBackoff
from redis.retry import Retry

pytestmark = pytest.mark.real

TIMEOUT_S = float(os.environ.get("RECIPES_TIMEOUT", "0")) or None
RETRIES = ConstantBackoff(0.002), 20
CHARGE = "if redis.call('set', KEYS[2], 1, 'NX', 'EX', 600) then redis.call('decrby', KEYS[1], ARGV[1]) end"
UNLOCK = "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('del', KEYS[1])"


def charge_with_idempotency_key(servers, client):
    client.set("{ann}:balance", 100)
    with servers.explore():
        client.register_script(CHARGE)(["{ann}:balance", f"{{ann}}:paid:{uuid.uuid4()}"], [30])
    assert client.get("{ann}:balance") == b"70"


def reserve_with_watch(servers, client):
    def reserve(pipeline):
        if not pipeline.sismember("{stock}:orders", order):
            stock = int(pipeline.get("{stock}"))
            pipeline.multi()
            pipeline.set("{stock}", stock - 1)  # Not DECR: RedisCluster repeats a transaction without its WATCH.
            pipeline.sadd("{stock}:orders", order)

    order = secrets.token_hex()
    client.set("{stock}", 5)
    with servers.explore():
        client.transaction(reserve, "{stock}", "{stock}:orders")
    assert client.get("{stock}") == b"4"


def lock_with_token(servers, client):
    token = secrets.token_bytes()
    with servers.explore():
        assert client.set("lock", token, nx=True, ex=600, get=True) in (None, token)
        client.eval(UNLOCK, 1, "lock", token)
    assert not client.exists("lock")


def cache_under_random_key(servers, client):
    key = secrets.token_urlsafe()
    with servers.explore():
        if client.get(key) is None:
            client.set(key, "page", ex=600)
    assert client.ttl(key) > 0


def limit_rate_in_transaction(servers, client):
    with servers.explore():
        pipeline = client.pipeline(transaction=True)
        *_, count = pipeline.zadd("hits", {uuid.uuid4().hex: 1}).expire("hits", 600).zcard("hits").execute()
    assert count == 1 and client.ttl("hits") > 0


def consume_stream_in_group(servers, client):
    client.xgroup_create("events", "mailers", mkstream=True)
    entry = client.xadd("events", {"to": "ann"})
    with servers.explore():
        client.xreadgroup("mailers", "one", {"events": ">"})
        handled = [pending["message_id"] for pending in client.xpending_range("events", "mailers", "-", "+", 10, "one")]
        client.xack("events", "mailers", *handled)
    assert handled == [entry] and client.xpending("events", "mailers")["pending"] == 0


def poll_in_worker_thread(servers, client):
    def work():
        while not (jobs := client.zrange("due", 0, 0)) and not is_over.wait(0.005):
            is_idle.set()
        return jobs

    is_idle, is_over = threading.Event(), threading.Event()
    with ThreadPoolExecutor() as pool, servers.explore():
        try:
            worker = pool.submit(work)
            assert is_idle.wait(30)
            client.zadd("due", {"mail": 1})
            assert worker.result(30) == [b"mail"]
        finally:
            is_over.set()


def block_in_worker_thread(servers, client):
    def work():
        while not (jobs := client.lrange("{jobs}:taken", 0, -1)) and not is_over.is_set():
            client.blmove("{jobs}", "{jobs}:taken", 0.05)
        return jobs

    is_over = threading.Event()
    with ThreadPoolExecutor() as pool:
        try:
            worker = pool.submit(work)
            with servers.explore():
                client.lpush("{jobs}", "mail")
                assert set(worker.result(30)) == {b"mail"}
        finally:
            is_over.set()


def fill_in_pipeline_over_nodes(servers, client):
    keys = [f"user:{uuid.uuid4()}:profile" for _ in range(12)]
    with servers.explore():
        pipeline = client.pipeline(transaction=False)
        for key in keys:
            pipeline.hset(key, "name", "Ann")
        pipeline.execute()
    assert client.exists(*keys) == len(keys)


def tag_concurrently_with_asyncio(servers, client):
    async def tag():
        async with servers.get_async_client(socket_timeout=TIMEOUT_S, retry=AsyncRetry(*RETRIES)) as connection:
            with servers.explore():
                await asyncio.gather(connection.sadd("a", "post"), connection.sadd("b", "post"))

    asyncio.run(tag())
    assert client.scard("a") == client.scard("b") == 1


@pytest.mark.parametrize(
    "recipe",
    [
        charge_with_idempotency_key,
        reserve_with_watch,
        lock_with_token,
        cache_under_random_key,
        limit_rate_in_transaction,
        consume_stream_in_group,
        poll_in_worker_thread,
        block_in_worker_thread,
        fill_in_pipeline_over_nodes,
        tag_concurrently_with_asyncio,
    ],
)
@pytest.mark.parametrize("round_number", range(int(os.environ.get("RECIPES_ROUNDS", "1"))))
def test_correct_recipe_passes(request, recipe, round_number):
    servers = request.getfixturevalue(os.environ.get("RECIPES_ON", "server"))
    try:
        for run in servers.explore_runs():
            with run, servers.get_client(socket_timeout=TIMEOUT_S, retry=Retry(*RETRIES)) as client:
                recipe(servers, client)
    except SkipTest as incomplete:
        pytest.fail(str(incomplete))
