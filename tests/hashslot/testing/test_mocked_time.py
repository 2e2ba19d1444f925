"""`follow_time`: the servers behave under freezegun and time-machine as fakeredis does, which is the judge here."""

import asyncio
import inspect
import os
import random
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta

import pytest

from hashslot import Cluster, Server
from hashslot.testing.parts.group import wait_until
from tests.support.processes.polling import until
from tests.support.seeds import FUZZ_SEED
from tests.support.tools import require_library

pytestmark = pytest.mark.real
pytest_plugins = ["pytester"]

SEQUENCES = int(os.environ.get("HASHSLOT_TIME_SEQUENCES", 4))
NEW_YEAR = datetime(2024, 1, 1, tzinfo=UTC)
NEW_YEAR_S = int(NEW_YEAR.timestamp())


@pytest.fixture(scope="module")
def followers():
    with Server(follow_time=True) as server, Cluster(nodes=4, replicas=1, follow_time=True) as cluster:
        yield {"server": server, "cluster": cluster}


@pytest.fixture
def follower(followers, request):
    for servers in followers.values():
        servers.reset()
    return followers[getattr(request, "param", "server")]


@pytest.fixture
def freeze_time():
    return require_library("freezegun", "freezegun").freeze_time


@pytest.fixture
def travel():
    return require_library("time_machine", "time-machine").travel


both = pytest.mark.parametrize("follower", ["server", "cluster"], indirect=True)


# Generated sequences --------------------------------------------------------------------------------------------------


def generate_command(rng, now_s, is_clustered):
    """No expiry time is set in the past: Redis deletes the key at once then, and fakeredis does not."""
    key, other, seconds = f"{{t}}{rng.randrange(4)}", f"{{t}}{rng.randrange(4)}", rng.choice([1, 30, 60, 3600])
    field = rng.choice("fg")
    commands = [
        ("SET", key, 1, "EX", seconds), ("SET", key, 2, "PX", seconds * 1000, "NX"), ("SET", key, 3, "KEEPTTL"),
        ("SET", key, 4, "EXAT", now_s + seconds), ("EXPIRE", key, seconds), ("EXPIREAT", key, now_s + seconds),
        ("PERSIST", key), ("GET", key), ("GETEX", key, "EX", seconds), ("INCR", key), ("TTL", key), ("PTTL", key),
        ("EXPIRETIME", key), ("EXISTS", key, other), ("MGET", key, other), ("DEL", key), ("TYPE", key),
        ("HSET", "{t}hash", field, 1), ("HEXPIRE", "{t}hash", seconds, "FIELDS", 1, field), ("HGETALL", "{t}hash"),
        ("HTTL", "{t}hash", "FIELDS", 1, field), ("HSET", "{t}hash", "kept", 1),
    ]  # fmt: skip
    return rng.choice(commands if is_clustered else [*commands, ("DBSIZE",), ("KEYS", "*"), ("TIME",)])


async def call(client, *command):
    reply = client.execute_command(*command)
    reply = await reply if inspect.isawaitable(reply) else reply
    return sorted(reply) if command[0] == "KEYS" else reply


async def compare_sequence(rng, mock, ours, fake, is_clustered):
    """Enter, move and leave mocked times at random, and send both clients the same commands while the time stands still."""
    steps, blocks = [], []
    for client in (ours, fake):
        await call(client, "HSET", "{t}hash", "kept", 1)  # fakeredis keeps a hash whose last field has expired.
    try:
        for _ in range(120):
            roll, moment = rng.random(), NEW_YEAR.replace(year=rng.choice([2024] * 5 + [2001, 2040]))
            moment += timedelta(seconds=rng.choice([0, 1, 29, 30, 60, 61, 3600]))
            if not blocks or (roll < 0.08 and len(blocks) < 3):
                steps.append(f"enter {moment}")
                stack = ExitStack()
                blocks.append((stack, stack.enter_context(mock(moment, tick=False))))
            elif roll < 0.18:
                steps.append("leave")
                blocks.pop()[0].close()
            elif roll < 0.24:
                steps.append(f"move to {moment}")
                blocks[-1][1].move_to(moment)
            elif roll < 0.36:
                steps.append(f"tick {(seconds := rng.choice([1, 29, 30, 60, -30]))}")
                (getattr(blocks[-1][1], "shift", None) or blocks[-1][1].tick)(seconds)
            else:
                steps.append(command := generate_command(rng, int(time.time()), is_clustered))
                assert await call(ours, *command) == await call(fake, *command), "\n".join(map(str, steps))
    finally:
        for stack, _ in reversed(blocks):
            stack.close()


@both
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("library", ["freeze_time", "travel"])
def test_generated_sequences_agree_with_fakeredis(follower, is_async, library, request):
    fakeredis, mock = require_library("fakeredis", "fakeredis"), request.getfixturevalue(library)

    async def compare(seed):
        follower.reset()
        ours = follower.get_async_client(protocol=2) if is_async else follower.get_client(protocol=2)
        fake = (fakeredis.FakeAsyncRedis if is_async else fakeredis.FakeRedis)(server=fakeredis.FakeServer(), protocol=2)
        await compare_sequence(random.Random(seed), mock, ours, fake, isinstance(follower, Cluster))
        for client in (ours, fake):
            await client.aclose() if is_async else client.close()

    for number in range(SEQUENCES):
        asyncio.run(compare(f"{FUZZ_SEED} {request.node.name} {number}"))


# Single cases ---------------------------------------------------------------------------------------------------------


@both
def test_time_at_which_a_key_is_not_touched_does_not_expire_it(follower, freeze_time):
    with follower.get_client() as client:
        client.set("real", 1, ex=1000)
        with freeze_time(NEW_YEAR):
            client.set("a", 1, ex=100)
            client.hset("hash", "field", 1)
            client.hexpire("hash", 100, "field")
        with freeze_time("2040-01-01"):
            client.get("other")
        follower.restart("a")
        with freeze_time(NEW_YEAR + timedelta(seconds=50)):
            assert client.ttl("a") == 50 and client.httl("hash", "field") == [50]
        assert 900 < client.ttl("real") <= 1000
        assert client.exists("a") == client.exists("hash") == 0
    assert "clock: mocked, frozen at 2040-01-01" in follower.report()


def test_keys_expire_in_the_background_again_after_a_reset(follower, freeze_time):
    with freeze_time(NEW_YEAR):
        pass
    follower.reset()
    with follower.get_client() as client:
        client.set("a", 1, px=1)
        until(lambda: client.info("stats")["expired_keys"] and not client.info("keyspace"), "expired")


def test_tick_does_not_end_a_blocked_command(follower, freeze_time):
    with follower.get_client(socket_timeout=30) as client, ThreadPoolExecutor(1) as pool, freeze_time(NEW_YEAR) as clock:
        blocked = pool.submit(client.blpop, "queue", 25)
        wait_until(lambda: client.info("clients")["blocked_clients"] == 1, "not blocked")
        clock.tick(60)
        client.rpush("queue", "x")
        assert blocked.result() == (b"queue", b"x")


def test_advance_adds_to_the_mocked_time_until_the_mock_ends(follower, freeze_time):
    with follower.get_client() as client:
        with freeze_time(NEW_YEAR) as clock:
            client.set("a", 1, ex=100)
            follower.advance(30)
            clock.tick(30)
            assert client.ttl("a") == 40
        with freeze_time(NEW_YEAR):
            assert client.ttl("a") == 100


@both
def test_ticking_travel_starts_with_the_first_command_or_reading(follower, travel):
    with follower.get_client() as client, travel(NEW_YEAR):
        before_ns = time.monotonic_ns()
        assert follower.time() == NEW_YEAR_S, "nothing has started the clock"
        client.set("a", 1, px=5)
        until(lambda: not client.exists("a"), "expired")
        assert 0 < follower.time() - NEW_YEAR_S <= (time.monotonic_ns() - before_ns) / 1e9 + 0.002
        assert time.time() == NEW_YEAR_S, "the application's first reading is not affected"
        earliest, shown, latest = time.time(), follower.time(), time.time()
        assert earliest - 0.5 <= shown <= latest + 0.002


def test_earliest_times(follower, freeze_time, travel):
    with follower.get_client() as client:
        with travel(0, tick=False):
            assert client.time() == (0, 0) and client.xadd("stream", {"a": 1}) == b"0-1"
        with freeze_time("1955-11-05") as clock:
            client.set("a", 1, ex=60)
            clock.tick(59)
            assert client.ttl("a") == 1
            clock.tick(2)
            assert client.get("a") is None


@pytest.mark.parametrize("follower", ["cluster"], indirect=True)
def test_code_that_the_cluster_client_calls_back_stays_frozen(follower, freeze_time):
    with follower.get_client() as client, freeze_time(NEW_YEAR):
        times = client.transaction(lambda pipeline: (time.time(), time.monotonic()), "a", value_from_callable=True)
        assert times == (NEW_YEAR_S, time.monotonic())


@pytest.mark.parametrize("follower", ["cluster"], indirect=True)
@pytest.mark.parametrize("is_async", [False, True])
def test_cluster_client_finds_the_new_primary_under_freezegun(follower, freeze_time, is_async):
    async def fail_over():
        client = follower.get_async_client() if is_async else follower.get_client()
        await call(client, "SET", "a", 1)
        with freeze_time(NEW_YEAR):
            follower.kill("a")
            assert await call(client, "GET", "a") == b"1"
        await client.aclose() if is_async else client.close()

    asyncio.run(fail_over())


def test_seed_data_that_was_written_under_a_freeze_keeps_its_expiry_time(run):
    require_library("freezegun", "freezegun")
    run.makepyfile("""
        import pytest
        from freezegun import freeze_time
        from hashslot import factories

        def fill(client):
            with freeze_time("2024-01-01 00:00:00"):
                client.set("loaded", 1, ex=200)

        proc = factories.redis_node_proc(follow_time=True, load=fill)
        client = factories.redis_node("proc")

        @pytest.fixture(scope="module")
        def token(proc):
            with freeze_time("2024-01-01 00:00:00"), proc.get_client() as client:
                client.set("token", 1, ex=100)

        @pytest.mark.parametrize("then", ["delete", "kill", "nothing"])
        @freeze_time("2024-01-01 00:00:30")
        def test_ttl(token, client, proc, then):
            assert client.pttl("token") == 70_000 and client.pttl("loaded") == 170_000
            client.delete("token", "loaded")
            if then == "kill":
                proc.kill()
    """)
    run.runpytest_subprocess().assert_outcomes(passed=3)
