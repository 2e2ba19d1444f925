"""The findings of explorations, and their reports of missing runs."""

import asyncio
import itertools
import re
import secrets
import socket
import subprocess
import sys
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from importlib import import_module
from unittest import SkipTest

import pytest
import redis
from hypothesis import given
from hypothesis import strategies as st
from redis.backoff import NoBackoff
from redis.retry import Retry

from hashslot import Cluster, ExplorationError, SentinelGroup
from hashslot.node.rehearse.trace import Breakpoint, RequestOutcome
from hashslot.node.text import glob
from hashslot.testing.control_explore import ExploreCommands
from hashslot.testing.exploration import faults as faults_module
from hashslot.testing.exploration.faults import Fault, Injection, RunPlan, build_options
from hashslot.testing.exploration.points import KeyGeneralizer

pytestmark = pytest.mark.real

ONE_SAFE_WRITE = "5 runs with faults at 1 request: 4 passed, and 1 ended with the injected error.\n"
NO_RETRIES = {"retry": Retry(NoBackoff(), 0)}


@pytest.fixture
def explore(capsys):
    """Explores `block(client)`, followed by an assertion of `check(client)`, and returns the report."""

    def get_report(servers, block, check=lambda client: True, client_options=(), **options):
        try:
            for run in servers.explore_runs():
                with run, servers.get_client(**{"socket_timeout": None, **dict(client_options)}) as client:
                    with servers.explore(**options):
                        block(client)
                    assert check(client)
        except (AssertionError, SkipTest) as error:
            return str(error)
        return capsys.readouterr().err.strip()

    return get_report


def is_counted_once(client):
    return client.get("n") == b"1"


@pytest.mark.parametrize(
    ("block", "request_text"),
    [
        (lambda client: client.pipeline().incr("n").get("n").execute(), "MULTI; INCRBY n 1; GET n; EXEC"),
        (lambda client: client.pipeline(transaction=False).incr("n").execute(), "INCRBY n 1 -> 1"),
        (lambda client: client.register_script("redis.call('incr', KEYS[1])")(["n"]), "EVALSHA"),
    ],
)
def test_repeated_write_is_found_with_its_line(server, explore, block, request_text):
    report = explore(server, block, is_counted_once)
    assert report.startswith("2 of 5 runs with faults at 1 request failed, and 1 ended with the injected error.")
    assert f"Request: {request_text}" in report and f"test_runs.py:{block.__code__.co_firstlineno}\nThen:" in report


def test_crash_loses_cached_scripts_except_one_that_is_about_to_run_first(servers, explore):
    def call_twice(client):
        sha = client.script_load("return 1")
        client.evalsha(sha, 1, "a")
        client.evalsha(sha, 1, "a")

    report = explore(servers, call_twice, faults="crash-before")
    assert report.startswith("1 of 2 runs") and "NoScriptError" in report and "crash-before/eval/a/2" in report


def test_crash_keeps_a_script_whose_first_call_is_being_retried(server, explore):
    report = explore(server, lambda client: client.register_script("return 1")(), pairs=True)
    assert report.startswith("9 runs with faults at 1 request: 6 passed, and 3 ended with the injected error.")


def test_different_scripts_from_one_line_are_not_sampled(server, explore):
    scripts = [f"redis.call('{command}', 'n')" for command in ("get", "incr", "ttl", "type")]
    report = explore(
        server,
        lambda client: [client.eval(script + " redis.call('set', 'a', 1)", 0) for script in scripts],
        is_counted_once,
        faults="lost-reply",
    )
    assert report.startswith("1 of 4 runs")


def test_report_shows_the_end_of_a_long_transaction_and_no_repr_of_the_client(server, explore):
    def enqueue(client):
        client.pipeline().hset("job", "a" * 40, "b" * 40).get("a").get("b").get("c").rpush("q", "job").execute()
        assert client.llen("q") == 1

    report = explore(server, enqueue, faults="lost-reply")
    assert "MULTI; HSET job ...; GET a; GET b; GET c; RPUSH q job; EXEC" in report and "ConnectionPool" not in report


def test_interrupted_loop_names_its_run(server, explore, capsys):
    with pytest.raises(SystemExit):
        explore(server, lambda client: client.incr("n") == 1 or sys.exit())
    assert "HASHSLOT_REPLAY=lost-reply/incrby/n/1w" in capsys.readouterr().err


def test_write_that_only_the_first_run_makes_is_reported(server, explore):
    runs, script = itertools.count(), "if ARGV[1] == '0' then redis.call('incr', 'n') end return 1"
    report = explore(server, lambda client: client.eval(script, 0, next(runs)))
    assert report.startswith("Incomplete") and "different changes: 1 and 0 EVAL" in report


def test_reset_inside_the_block_is_reported(server, explore):
    report = explore(server, lambda client: (client.get("n"), server.reset(), client.incr("n")))
    assert report.startswith("Incomplete") and "resets the servers" in report


def test_published_message_counts_as_an_effect_and_a_failed_setnx_does_not(server, explore):
    script = "redis.call('publish', 'news', 1)"
    report = explore(
        server, lambda c: (c.publish("news", 1), c.eval(script, 0), c.set("a", 1, xx=True)), faults="lost-reply"
    )
    assert report == "2 runs with faults at 2 requests passed."


def test_exception_fails_unless_it_is_allowed_and_follows_a_fault(server, explore):
    options = {"client_options": {"retry": Retry(NoBackoff(), 0)}, "faults": ["closed", "outage"]}
    assert "ConnectionError" in explore(server, lambda client: client.incr("n"), **options)
    report = explore(
        server, lambda client: client.incr("n"), lambda client: client.ping(), allow=redis.RedisError, **options
    )
    assert report == "2 runs with faults at 1 request passed."
    with pytest.raises(redis.ResponseError):
        explore(server, lambda client: client.incr("n", "x"), allow=redis.RedisError)


def test_lost_write_loses_only_its_own_request(servers, explore):
    seen = []
    explore(
        servers,
        lambda c: [c.rpush("a", n) for n in "12"],
        lambda c: not seen.append(c.lrange("a", 0, -1)),
        faults="lost-write",
    )
    assert seen == [[b"1", b"2"], [b"1", b"2"], [b"2"], [b"1"]]


def test_oom_refuses_only_what_needs_memory_and_ends_with_the_block(server, explore):
    report = explore(server, lambda c: (c.set("a", 1), c.delete("a")), lambda c: c.set("b", 1), faults="oom")
    assert report.startswith("1 of 2 runs") and "OutOfMemoryError" in report


def test_stale_replica_is_found(cluster, server, explore):
    def write_and_wait(client):
        with redis.Redis(*cluster.node("a").address) as primary:
            assert primary.set("a", 1) and primary.wait(1, 1000) == 1

    assert "The replicas received neither" in explore(cluster, write_and_wait, faults="stale-replica")
    report = explore(server, lambda client: client.incr("n"), faults="stale-replica")
    assert report.startswith("Incomplete") and "there are no replicas" in report


@pytest.mark.parametrize(
    ("block", "options", "runs"),
    [
        pytest.param(lambda client: client.get("a"), {}, 4, id="read"),
        pytest.param(lambda client: client.pipeline().set("a", 1).set("b", 2).execute(), {}, 6, id="transaction"),
        pytest.param(lambda client: (client.set("beat:1", 1), client.set("a", 1)), {"ignore": "beat:*"}, 6, id="ignored"),
        pytest.param(lambda client: client.set("a", 1), {"faults": ["closed", "lost-reply"], "pairs": True}, 6, id="pairs"),
    ],
)
def test_number_of_runs_depends_on_the_request_and_the_options(server, explore, block, options, runs):
    report = explore(server, block, client_options={"socket_timeout": 5}, **options)
    assert report.startswith(f"{runs} runs with faults at 1 request")


def test_pair_finds_what_single_faults_miss(server, explore):
    arguments = server, lambda client: client.incr("n"), lambda client: int(client.get("n")) <= 2
    assert "4 passed, and 1 ended" in explore(*arguments)
    report = explore(*arguments, pairs=True)
    assert report.startswith("4 of 25 runs") and "lost-reply/incrby/n/1w+lost-reply/incrby/n/1w" in report


def test_random_keys_in_a_pipeline_over_several_nodes(cluster, explore):
    def fill(client):
        pipeline = client.pipeline()
        for _ in range(20):
            pipeline.set(f"job:{secrets.token_urlsafe()}:state", secrets.token_hex())
        pipeline.execute()

    starts = cluster._parts.group.starts
    report = explore(cluster, fill, lambda c: c.dbsize(target_nodes="primaries") == 20, faults="lost-reply,slot-move")
    assert report == "6 runs with faults at 3 requests passed.\nLoops were sampled, which left out 17 of 20 requests."
    assert cluster._parts.group.starts == starts


def test_key_that_changes_only_in_later_runs_is_found_again(server, explore):
    runs = itertools.count()
    assert explore(server, lambda c: c.set(f"minute:{next(runs) // 3}", 1)).startswith(ONE_SAFE_WRITE)


def test_poll_that_finds_the_job_is_found_among_any_number_of_others(server, explore):
    counts = itertools.cycle([7, 5, 0, 2])

    def work(client):
        for _ in range(next(counts)):
            client.rpop("q")
        client.lpush("q", "job")
        assert client.rpop("q")

    report = explore(server, work)
    assert re.findall(r"REPLAY=(.*)", report) == ["lost-reply/lpush/q/1w", "lost-reply/rpop/q/1w"]  # A warning comes first.
    assert "Not counted: " in report and "did not fire" not in report


def test_worker_that_was_blocked_before_the_block_loses_its_reply(server):
    replies = []
    for run in server.explore_runs():
        with run, server.get_client() as client, socket.create_connection(server.node().address, 30) as worker:
            worker.sendall(b"*1\r\n$4\r\nPING\r\n*3\r\n$5\r\nBRPOP\r\n$1\r\nq\r\n$1\r\n0\r\n")
            worker.recv(100)
            with server.explore(faults="lost-reply"):
                client.lpush("q", "job")
                replies.append(b"job" in worker.recv(100))
    assert replies == [True, True, False, True] + [True] * 4  # The last four runs confirm the warning about LPUSH.


def test_timeout_of_another_process_is_found(server, explore):
    program = f"""import socket
for timeout in (0.5, 30):
    with socket.create_connection({server.node().address}, timeout) as link:
        link.sendall(b'INCR n\\r\\n')
        try: link.recv(9); break
        except TimeoutError: pass"""
    report = explore(
        server, lambda _: subprocess.run([sys.executable, "-Sc", program], check=True), is_counted_once, faults="late-reply"
    )
    assert "after the client's timeout" in report and "From:" not in report


def test_missing_runs_make_it_incomplete(server, explore):
    def write_for(runs):
        numbers = itertools.count()
        return lambda client: (client.set("a", 1), next(numbers) < runs and client.sadd("b", 1))

    for report, reason in (
        (explore(server, write_for(1)), "sent different requests: 1 and 0 SADD"),
        (explore(server, write_for(2)), "closed/sadd/b/1 did not fire"),
        (explore(server, write_for(99), max_runs=4), "The limit of 4 runs left out 4 more"),
    ):
        assert report.startswith("Incomplete: 5 runs") and reason in report
    assert explore(server, write_for(1), ignore="b*").startswith(ONE_SAFE_WRITE)


def test_misuse_is_an_error_and_leaves_nothing_behind(server, explore):
    method, threads = redis.Redis.execute_command, threading.active_count()
    with pytest.raises(ExplorationError, match="no request"):
        explore(server, lambda client: client.ping())
    with pytest.raises(ExplorationError, match="nested"):
        explore(server, lambda client: server.explore().__enter__(), allow=Exception)
    with pytest.raises(ExplorationError, match="with run"):
        list(server.explore_runs())
    with pytest.raises(ValueError, match="Choose from closed, "):
        server.explore(also="lost")
    assert redis.Redis.execute_command is method and threading.active_count() <= threads


def test_crash_of_a_synchronous_primary_with_tls(explore):
    with Cluster(sync=True, tls=True, password="secret") as cluster:
        report = explore(cluster, lambda client: client.incr("n"), is_counted_once, faults="crash-after,lost-write")
    assert "Then:    INCRBY n 1 -> 2" in report and "lost-write was not tried: synchronous" in report


def test_crash_of_the_only_synchronous_shard_is_no_outage(explore):
    with Cluster(nodes=2, replicas=1, sync=True) as cluster:
        assert explore(cluster, lambda client: client.incr("n"), is_counted_once, faults="crash-before").endswith(" passed.")


def test_crash_behind_sentinel():
    with SentinelGroup(sentinels=1, replicas=1) as group:
        for run in group.explore_runs(replay="crash-after/incrby/n/1w"):
            before = group.primary
            with run, group.get_client().master_for("mymaster") as client, group.explore(allow=redis.ConnectionError):
                client.incr("n")
            break  # The run without faults that follows would reset the group.
        assert group.primary.port != before.port and group._parts.group.describe_state(before) == "up"


@pytest.fixture
def count_errors(monkeypatch):
    """Makes blocks treat errors as `pytest --hashslot-explore` does."""
    import_module(
        "hashslot.testing.exploration.pytest_plugin.pytest_options"
    )  # A later first import would keep the patched function.
    monkeypatch.setattr(faults_module, "build_options", lambda *args: replace(build_options(*args), counts_errors=True))


def test_injected_error_is_counted_and_a_client_without_retries_is_named(server, explore, count_errors):
    def use_url(_):
        with redis.Redis.from_url(server.url) as client:
            client.set("a", 1)
            assert client.get("a") == b"1"

    summary, note = explore(server, use_url).splitlines()
    assert summary == "11 runs with faults at 2 requests: 0 passed, and 11 ended with the injected error."
    assert "never retries" in note and note.endswith("add --hashslot-explore-retry.")


def test_error_that_the_fault_does_not_explain_fails_although_errors_are_counted(server, explore, count_errors):
    def read(client):
        with suppress(redis.ConnectionError):
            value = client.get("a")
        return value

    assert "UnboundLocalError" in explore(server, read, client_options=NO_RETRIES, faults="closed")


def test_allow_and_the_report_see_into_a_task_group(server, explore):
    async def write(client):
        client.set("a", 1)

    async def run_group(client):
        async with asyncio.TaskGroup() as group:
            group.create_task(write(client))

    arguments = server, lambda client: asyncio.run(run_group(client)), lambda client: True, NO_RETRIES
    assert explore(*arguments, faults="closed", allow=redis.RedisError) == "1 run with faults at 1 request passed."
    assert f"test_runs.py:{write.__code__.co_firstlineno + 1}: ConnectionError" in explore(*arguments, faults="closed")


def test_downtime_finds_a_lock_that_fails_open(server):
    def acquire(client):
        with suppress(redis.ConnectionError):
            return client.set("lock", 1, nx=True)
        with suppress(redis.ConnectionError):
            return not client.ping()
        return True

    with pytest.raises(AssertionError, match=r"(?s)1 of 4 runs.*two holders.*downtime/set/lock/1"):
        for run in server.explore_runs():
            with run, server.get_client() as client:
                assert acquire(client)
                with server.explore():
                    assert not acquire(client), "two holders"


def test_error_of_a_cluster_client_ends_the_run_with_downtime(cluster, explore):
    report = explore(cluster, lambda client: client.set("a", 1), faults="downtime")
    assert report == "1 run with faults at 1 request: 0 passed, and 1 ended with the injected error."


def test_downtime_reaches_the_assertions_only_if_its_error_is_allowed(server, explore):
    arguments = server, lambda client: client.set("n", 1), is_counted_once
    assert explore(*arguments).startswith(ONE_SAFE_WRITE)
    assert "REPLAY=downtime/set/n/1" in explore(*arguments, allow=redis.ConnectionError)


def test_downtime_ends_for_a_client_that_retries_for_ever(server, explore):
    report = explore(server, lambda c: c.incr("n"), is_counted_once, {"retry": Retry(NoBackoff(), -1)}, faults="downtime")
    assert report == "1 run with faults at 1 request passed."


def test_omitted_faults_are_reported(server, explore):
    def read_in_thread(client):
        thread = threading.Thread(target=client.get, args=["a"])
        thread.start()
        thread.join()

    report = explore(server, read_in_thread)
    assert "late-reply was not tried for a client without" in report and "downtime was not tried at the requests" in report


@pytest.mark.parametrize(
    "block",
    [
        lambda client: client.incr("n"),
        lambda client: client.rpush(f"jobs:{secrets.token_hex()}", secrets.token_hex()),
        lambda client: client.xadd("events", {"a": 1}),
        lambda client: client.pipeline().set("a", 1).hincrby("h", "n").execute(),
        lambda client: client.register_script("return redis.call('incr', KEYS[1])")(["n"]),
    ],
)
def test_double_write_is_a_warning_that_strict_turns_into_a_failure(server, block, capsys):
    def explore_block(strict):
        for run in server.explore_runs():
            with run, server.get_client() as client, server.explore(strict=strict):
                block(client)

    explore_block(strict=False)
    report = capsys.readouterr().err
    assert report.count("A write took effect twice") == 1 and f"test_runs.py:{block.__code__.co_firstlineno}\n" in report
    with pytest.raises(AssertionError, match="1 warning, and `strict` is set"):
        explore_block(strict=True)


def test_remedy_names_the_error_that_allow_has_suppressed(server):
    with pytest.raises(AssertionError, match="Remedy:  The block has raised ConnectionError"):
        for run in server.explore_runs():
            with run, server.get_client() as client:
                count = None
                with server.explore(faults="downtime", allow=redis.RedisError):
                    count = client.exists("n")
                assert count == 0


def test_double_write_is_found_on_the_replica_that_takes_over(cluster, explore):
    assert "Repeat:  INCRBY n 1 -> 2" in explore(cluster, lambda client: client.incr("n"), faults="crash-after")


@pytest.mark.parametrize(
    "block",
    [
        lambda client: client.set("a", 1, ex=100),
        lambda client: client.hset("h", "a", 1),
        lambda client: client.pipeline().delete("q").rpush("q", 1).expire("q", 100).execute(),
        lambda client: client.pipeline(transaction=False).set("n", 0).incr("n").execute(),
        lambda client: client.pipeline(transaction=False).hset("h", "a", 1).hset("h", "b", 2).execute(),
        lambda client: (client.set("a", 1, ex=100), client.persist("a")),
    ],
)
def test_harmless_repeat_is_no_warning(server, explore, block):
    assert explore(server, block, faults="lost-reply,downtime", strict=True).partition("\n")[0].endswith("injected error.")


def test_next_write_after_a_swallowed_error_is_no_double_write(server, explore):
    def count_twice(client):
        for _ in range(2):
            with suppress(redis.ConnectionError):
                client.incr("n")

    assert "arning" not in explore(server, count_twice, client_options=NO_RETRIES, faults="lost-reply")


@pytest.mark.parametrize("name", [lambda: "session", lambda: f"session:{secrets.token_hex()}"])
def test_key_without_its_ttl_is_a_warning(server, explore, count_errors, name):
    def store(client):
        client.hset(key := name(), "user", "ann")
        client.expire(key, 100)

    report = explore(server, store, client_options=NO_RETRIES)
    assert report.count("was left without the TTL") == 1 and "Written: HSET session" in report
    assert "Missing: EXPIRE session" in report


def repeat_after_error(write):
    def block(client):
        for _ in range(2):
            with suppress(redis.ConnectionError):
                return write(client, uuid.uuid4().hex)
        return None

    return block


@pytest.mark.parametrize(
    "write",
    [
        lambda client, new: client.rpush("mail", new),
        lambda client, new: client.zadd("mail", {new: time.time()}),
        lambda client, new: client.hset("mail", new, 1),
        lambda client, new: client.append("log", new),
        lambda client, new: client.set(new, 1, ex=100),
        lambda client, new: client.xadd("events", {"id": new}, maxlen=1, approximate=False),
        lambda client, new: client.pipeline().hset(new, "a", 1).rpush("q", new).execute(),
        lambda client, new: client.pipeline().hset("h", "at", time.time()).hincrby("h", "n").execute(),
        lambda client, new: client.eval("redis.call('sadd', KEYS[1], ARGV[1])", 1, "s", new),
        lambda client, new: client.eval("redis.call('rpush', 'undeclared', ARGV[1])", 0, new),
        lambda client, new: client.eval("redis.call('incr', 'undeclared')", 0),
    ],
)
def test_repeat_with_a_new_payload_is_a_double_write_even_with_forced_retries(server, explore, write):
    block = repeat_after_error(write)
    report = explore(server, block, client_options=NO_RETRIES, faults="lost-reply,crash-after", retry=True)
    assert report.count("A write took effect twice") == 1


@pytest.mark.parametrize(
    "write",
    [
        lambda client, new: client.set("seen", time.time_ns()),
        lambda client, new: client.hset("h", mapping={"token": new, "at": time.time()}),
        lambda client, new: client.zadd("workers", {"a": time.time(), "b": "inf"}),
        lambda client, new: client.set("lock", new, nx=True),
        lambda client, new: client.pipeline().delete("q").rpush("q", new).execute(),
        lambda client, new: (client.delete("q"), client.rpush("q", new)),
        lambda client, new: [client.set(key, new) for key in "abc"],
        lambda client, new: [client.hset("h", field, new) for field in "abc"],
    ],
)
def test_overwrite_with_a_new_payload_is_no_warning(server, explore, write):
    assert "arning" not in explore(server, repeat_after_error(write), client_options=NO_RETRIES, faults="lost-reply")


@pytest.mark.parametrize(
    ("first", "second", "is_repeat"),
    [
        ("order:9", "order:10", True),
        ("order:{}", "order:x-{}", True),
        ("order:9", "unconfirmed:9", False),
        ("order:{}", "unconfirmed:{}", False),
    ],
)
def test_second_key_from_one_line_is_a_double_write_only_with_a_similar_name(server, explore, first, second, is_repeat):
    def store(client):
        for name in (first, second):
            with suppress(redis.ConnectionError):
                client.set(name.format(uuid.uuid4().hex), 1)
                break

    assert ("took effect twice" in explore(server, store, client_options=NO_RETRIES, faults="lost-reply")) == is_repeat


@pytest.mark.parametrize("name", [lambda: str(uuid.uuid4()), lambda: f"session{secrets.token_hex()}"])
@pytest.mark.parametrize(
    "write",
    [
        lambda client, key: client.set(key, 1),
        lambda client, key: client.pipeline().sadd("index", key).set(key, 1).execute(),
        lambda client, key: client.eval("redis.call('set', ARGV[1], 1)", 0, key),
    ],
)
def test_random_key_without_its_ttl_is_told_from_permanent_keys_of_the_same_line(server, explore, name, write):
    def store(client):
        write(client, "last-login")
        write(client, name())
        write(client, key := name())
        client.expire(key, 100)

    report = explore(server, store, faults="downtime")
    assert report.count("was left without the TTL") == 1 and "Request: EXPIRE" in report


def test_two_lines_that_set_a_ttl_after_the_same_write_are_two_warnings(server, explore, count_errors):
    def write(client):
        client.set("a", 1)

    def create(client):
        write(client)
        client.expire("a", 100)

    def update(client):
        write(client)
        client.expire("a", 200)

    def test_both(client):
        create(client)
        update(client)

    report = explore(server, test_both, faults="downtime")
    assert "Missing: EXPIRE a 100" in report and "Missing: EXPIRE a 200" in report


def test_task_that_the_injected_error_ends_is_named_unless_it_is_awaited(server, explore):
    async def count():
        async with redis.asyncio.Redis.from_url(server.url) as client:
            await client.incr("n")

    async def start(is_awaited):
        task = asyncio.create_task(count())
        with suppress(redis.ConnectionError):
            await (task if is_awaited else asyncio.wait([task]))

    report = explore(server, lambda _: asyncio.run(start(False)), is_counted_once, faults="closed")
    assert "Task:    The task count() ended with the injected error (ConnectionError at " in report
    assert f"test_runs.py:{count.__code__.co_firstlineno + 2})" in report
    assert "Task:" not in explore(server, lambda _: asyncio.run(start(True)), is_counted_once, faults="closed")


def test_thread_that_the_injected_error_ends_is_named(server, explore, monkeypatch):
    def count(client):
        thread = threading.Thread(target=client.incr, args=["n"], name="counter")
        thread.start()
        thread.join()

    monkeypatch.setattr(threading, "excepthook", lambda ending: None)
    assert "The thread counter ended with the" in explore(server, count, is_counted_once, NO_RETRIES, faults="closed")


@pytest.mark.parametrize(
    ("after_error", "always", "verdict", "text"),
    [
        ([b"ERROR"], [], "passed", b"ended every run"),
        ([b"ERROR"], [], "passed", b"add ALSO downtime"),
        ([b"ERROR", b"FAIL"], [], "failed", b"2 of 2 runs"),
        ([], [b"ERROR"], "failed", b"in a run without faults"),
    ],
)
def test_control_port_excuses_only_a_client_error_after_a_fault(server, after_error, always, verdict, text):
    commands = ExploreCommands(server)
    commands.run([b"START"])
    while commands.run([b"NEXT"]):
        with server.get_client(socket_timeout=None, **NO_RETRIES) as client, ThreadPoolExecutor() as pool:
            commands.run([b"BEGIN"])
            reply = pool.submit(client.get, "a")
            while commands.poll() and not reply.done():
                pass
            for name in after_error if reply.exception() else always:
                commands.run([name, b"closed"])
    result = commands.run([b"RESULT"])
    assert result[0] == verdict and text in result[1]


@pytest.mark.parametrize(
    ("failing_runs", "expected"),
    [((3, 5, 7), "Unstable"), (range(3, 99, 2), "1 of 1 run")],
)
def test_failure_at_the_start_of_a_second_needs_more_repeats(server, explore, monkeypatch, failing_runs, expected):
    times_ms = (second * 1000 + offset_ms for second in itertools.count() for offset_ms in (990, 1010))
    monkeypatch.setattr("hashslot.testing.exploration.injection.monotonic_ms", lambda: next(times_ms))
    runs = itertools.count(1)
    assert expected in explore(
        server, lambda client: client.get("a"), lambda _: next(runs) not in failing_runs, faults="closed"
    )


def test_unstable_failure_names_its_run_without_faults(server, explore):
    runs = itertools.count(1)
    report = explore(server, lambda client: client.get("a"), lambda _: next(runs) not in (3, 6, 7))
    assert "Also by: a run without faults, " in report


def lease_field(client):
    client.pipeline().hset("h", "lease", 1).hpexpire("h", 1000, "lease", nx=True).execute()


def deliver_entry(client):
    client.pipeline().xadd("s", {"a": 1}).xgroup_create("s", "g", 0).xreadgroup("g", "c", {"s": ">"}).execute()


@pytest.mark.parametrize(
    ("prepare", "has_aged"),
    [
        (lease_field, lambda client: not client.hexists("h", "lease")),
        (deliver_entry, lambda client: client.xautoclaim("s", "g", "other", 1000)[1]),
        (lambda client: client.set("lease", 1, px=1900), lambda client: client.pttl("lease") < 900),
    ],
)
def test_data_ages_during_a_late_reply(server, prepare, has_aged):
    for run in server.explore_runs():
        with run, server.get_client(socket_timeout=1.1) as client:
            prepare(client)
            with server.explore(faults="late-reply"):
                client.get("a")
            assert not run.result.plan.injections or has_aged(client)


def test_blocked_consumer_gives_up_during_a_late_reply(server, explore):
    def produce(client):
        with socket.create_connection((server.host, server.port)) as consumer:
            consumer.sendall(b"BLPOP jobs 2\r\n")
            while not client.info("clients")["blocked_clients"]:
                pass
            client.get("a")
            client.rpush("jobs", "first")
            assert b"first" in consumer.recv(100)

    report = explore(server, produce, client_options={"socket_timeout": 2.5}, faults="late-reply", ignore="jobs")
    assert report.startswith("1 of 1 run")


@pytest.mark.parametrize(("socket_timeout", "inner_s"), [(2, None), (3000, 2)])
def test_late_reply_counts_against_a_later_deadline(server, explore, socket_timeout, inner_s):
    async def work():
        async with redis.asyncio.Redis.from_url(server.url, socket_timeout=socket_timeout) as client, asyncio.timeout(2.2):
            with suppress(TimeoutError, redis.TimeoutError):
                await call_in_timeout(client.get("a"), inner_s)
            await asyncio.sleep(0.3)

    assert explore(server, lambda _: asyncio.run(work()), faults="late-reply").startswith("1 of 1 run")


def test_separate_steps_of_a_whole_test_are_no_missing_ttl(server, explore, count_errors):
    def test_expire(client):
        client.set("a", 1)
        client.expire("a", 100)

    assert "arning" not in explore(server, test_expire, client_options=NO_RETRIES)


def test_timeout_is_raised_without_waiting_for_it(server, explore):
    async def count():
        async with redis.asyncio.Redis.from_url(server.url, socket_timeout=3000) as client:
            await client.incr("n")

    for block in (lambda client: client.incr("n"), lambda _: asyncio.run(count())):
        report = explore(server, block, client_options={"socket_timeout": 3000, **NO_RETRIES}, faults="late-reply")
        assert "TimeoutError: Timeout reading" in report


def test_wait_is_not_skipped_if_a_key_expires_meanwhile(server, explore):
    def hold_lock(client):
        client.set("lock", 1, px=900)
        assert client.exists("lock"), "expired"

    assert "expired" in explore(server, hold_lock, client_options={"socket_timeout": 1}, faults="late-reply")


@pytest.mark.parametrize("socket_timeout", [None, 3000])
def test_timeout_outside_an_asyncio_client_is_found(server, explore, socket_timeout):
    async def count():
        async with redis.asyncio.Redis.from_url(server.url, socket_timeout=socket_timeout) as client:
            await client.ping()
            try:
                await asyncio.wait_for(client.incr("n"), 0.5)
            except TimeoutError:
                await client.incr("n")

    assert "Then:    INCRBY n 1 -> 2" in explore(
        server, lambda _: asyncio.run(count()), is_counted_once, faults="late-reply"
    )


async def call_in_timeout(coroutine, seconds):
    async with asyncio.timeout(seconds):
        return await coroutine


@pytest.mark.parametrize("limit", [asyncio.wait_for, call_in_timeout])
def test_late_reply_expires_the_callers_timeout_early_but_after_other_timers(server, explore, limit):
    async def count():
        async with redis.asyncio.Redis.from_url(server.url, socket_timeout=3600) as client:
            await client.ping()
            other = asyncio.create_task(asyncio.sleep(0.2))
            try:
                await limit(client.incr("n"), 1800)
            except TimeoutError:
                await client.incrby("n", 10 if other.done() else 1)

    report = explore(server, lambda _: asyncio.run(count()), is_counted_once, faults="late-reply")
    assert "Then:    INCRBY n 10 -> 11" in report


@given(st.binary(), st.lists(st.binary(), max_size=3))
def test_pattern_matches_its_key_and_survives_the_id(key, others):
    for known in (others, [key]):
        pattern = KeyGeneralizer(known).choose(key)
        plan = RunPlan(
            "2", (Injection(Fault.LOST_REPLY, Breakpoint("xgroup|create", pattern, 3, RequestOutcome.WROTE_EMPTY)),) * 2
        )
        assert (not key or glob.match(pattern, key)) and RunPlan.parse(str(plan)) == plan


def test_client_reloads_its_slot_map_at_once_after_an_injected_crash(cluster):
    """With this interval and so few retries, a client that waited would never find the new primary."""
    options = {"topology_refresh_min_interval": 3600, "retry": redis.retry.Retry(redis.backoff.NoBackoff(), 5)}
    replies = []
    for run in cluster.explore_runs():
        with run, cluster.get_client(**options) as client, cluster.explore(faults="crash-before"):
            replies.append(client.set("a", 1))
    assert len(replies) >= 2 and all(replies)
    with cluster.get_client(**options) as client:
        cluster.kill("a")
        with pytest.raises(redis.ConnectionError):
            client.get("a")


def test_run_that_ends_between_two_writes_is_named_and_an_invariant_fails_it(server, explore):
    def check_out(client):
        client.get("price")
        client.set("charged", 1)
        client.sadd("jobs", "ship")

    def is_consistent(client):
        return client.exists("jobs") or not client.exists("charged")

    _, note, run = explore(server, check_out, is_consistent, faults="downtime").splitlines()
    assert note.startswith("Not checked: 1 run ended between two writes") and "allow=redis.RedisError" in note
    assert run.startswith("  downtime/sadd/jobs/1 ended without SADD jobs ship from ")
    report = explore(server, check_out, is_consistent, faults="downtime", allow=redis.RedisError)
    assert report.startswith("1 of 3 runs") and "downtime/sadd/jobs/1" in report and "Not checked" not in report
