"""Ordinary ways to write an application and its test neither fail correct code nor hide a bug."""

import textwrap

import pytest

pytestmark = pytest.mark.real
pytest_plugins = ["pytester"]

GATE = ("--hashslot-explore", "--hashslot-explore-retry", "--hashslot-explore-strict")
SHOP = """
import asyncio, contextlib, subprocess, sys
import click, redis

def read(r):
    return r.get("a")

def take(r):
    r.set("lock", 1, nx=True)

def release(r):
    r.delete("lock")

def expire(r):
    r.expire("lock", 9)

def save_quietly(r):
    with contextlib.suppress(redis.RedisError):
        r.set("a", 1)

def reject(r):
    read(r)
    raise RuntimeError("sold out")

def main(r):
    try:
        read(r)
    except redis.RedisError:
        sys.exit("Redis is down")

def take_at(port):
    take(redis.Redis("127.0.0.1", port, retry=None))

def redeem(r):
    return int(r.getdel("coupon"))

@click.command()
@click.pass_obj
def command(r):
    read(r)

@contextlib.contextmanager
def hold_without_finally(r):
    take(r)
    yield
    release(r)

def convert(r):
    take(r)
    subprocess.run(["true"])
    read(r)
    release(r)

async def hold(r, is_held, may_release):
    take(r)
    is_held.set()
    try:
        await may_release.wait()
    finally:
        release(r)

async def read_meanwhile(r, is_held, may_release):
    await is_held.wait()
    read(r)
    may_release.set()
"""
HELPERS = """
import concurrent.futures, contextlib, http.client, http.server

def prepare(r):
    r.set("b", 1)
    r.expire("b", 9)

def request(function, r):
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            status = 500
            with contextlib.suppress(Exception):
                function(r)
                status = 200
            self.send_response(status)
            self.end_headers()

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server, concurrent.futures.ThreadPoolExecutor() as pool:
        pool.submit(server.handle_request)
        with contextlib.closing(http.client.HTTPConnection(*server.server_address)) as connection:
            connection.request("GET", "/")
            with connection.getresponse() as response:
                return response.status
"""
HEADER = """
import asyncio, click.testing, multiprocessing, os, pytest, shop
from suite.tests.helpers import prepare, request

@pytest.fixture
def loop():
    with asyncio.Runner() as runner:
        yield runner.get_loop()

def test_shop(redis_node, loop):
    r = redis_node
"""
CORRECT = {
    "setup in a helper module": "prepare(r); shop.read(r)",
    "separate steps through one helper": """
        def step(function): function(r)
        step(shop.take)
        step(shop.read)
        step(shop.release)
        """,
    "TTL from a later HTTP request": "assert request(shop.take, r) == request(shop.expire, r) == 200",
    "lock of another task": """
        events = asyncio.Event(), asyncio.Event()
        tasks = [loop.create_task(work(r, *events)) for work in (shop.hold, shop.read_meanwhile)]
        loop.run_until_complete(asyncio.gather(*tasks))
        """,
    "collected errors": """
        errors = []
        try: shop.read(r)
        except Exception as error: errors.append(error)
        assert not errors
        """,
    "another error is expected": """
        with pytest.raises(Exception) as raised: shop.reject(r)
        assert str(raised.value) == "sold out"
        """,
    "another message is expected": "with pytest.raises(Exception, match='sold out'): shop.reject(r)",
    "error becomes a failure": """
        try: shop.read(r)
        except Exception: pytest.fail("It must not raise.")
        """,
    "command line": "assert click.testing.CliRunner().invoke(shop.command, obj=r).exit_code == 0",
    "child that is not joined": """
        child = multiprocessing.get_context("fork").Process(target=shop.take, args=[r])
        child.start()
        os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
        assert r.exists("lock")
        """,
    "child of a fork server": """
        port = r.get_connection_kwargs()["port"]
        child = multiprocessing.get_context("forkserver").Process(target=shop.take_at, args=[port])
        child.start()
        child.join()
        assert child.exitcode == 0
        """,
    "exit with a message": "shop.main(r)",
}
BROKEN = {
    "context manager without finally": ("with shop.hold_without_finally(r):\n    shop.read(r)", "*lock was not released*"),
    "child process under a lock": ("shop.convert(r)", "*lock was not released*"),
    "error response that the test expects": (
        "request(shop.save_quietly, r); assert request(shop.reject, r) == 500; assert r.get('a')",
        "Request: SET a 1",
    ),
}


def explore(run, body, fault="failed-request"):
    test = HEADER + textwrap.indent(textwrap.dedent(body), "    ")
    run.makepyfile(shop=SHOP, test_shop=test, **{"suite/tests/helpers": HELPERS})
    return run.runpytest_inprocess(*GATE, f"--hashslot-explore-faults={fault}")


@pytest.mark.parametrize("name", CORRECT)
def test_correct_code_passes(run, name):
    result = explore(run, CORRECT[name])
    result.assert_outcomes(passed=1)
    result.stdout.fnmatch_lines(["Runs with faults in 1 test: *"])


@pytest.mark.parametrize("name", BROKEN)
def test_bug_is_named(run, name):
    body, line = BROKEN[name]
    result = explore(run, body)
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines([line])


def test_error_status_is_a_finding_if_the_retry_has_succeeded(run):
    result = explore(run, "r.set('coupon', 5); assert request(shop.redeem, r) == 200", "lost-reply")
    result.stdout.fnmatch_lines(["Request: GETDEL coupon*", "Error: *assert 500 == 200"])


@pytest.mark.parametrize(("repeated", "is_double"), [('{"b":2,"a":1}', False), ('{"b":3,"a":1}', True), ("{b", True)])
def test_repeat_that_only_reorders_json_fields_is_no_double_write(run, repeated, is_double):
    script = "redis.call('SET', KEYS[1], ARGV[1 + redis.call('EXISTS', KEYS[1])])"
    first = '{"a":1,"b":2}'
    result = explore(run, f"r.eval({script!r}, 1, 'a', {first!r}, {repeated!r})", "lost-reply")
    assert ("took effect twice" in result.stdout.str()) == is_double


def test_bug_is_reported_once_however_the_tests_notice_it(run):
    tests = """
        import pytest, shop

        @pytest.mark.parametrize("check", [lambda value: int(value), lambda value: value or pytest.fail("lost")])
        def test_save(redis_node, check):
            shop.save_quietly(redis_node)
            check(redis_node.get("a"))
        """
    run.makepyfile(shop=SHOP, test_shop=tests)
    result = run.runpytest_inprocess(*GATE, "--hashslot-explore-faults=failed-request")
    result.assert_outcomes(failed=2)
    assert result.outlines.count("Request: SET a 1") == 1


def test_gate_leaves_out_a_test_without_application_code_only_if_another_test_has_some(run):
    tests = """
        import shop

        def test_server(redis_node):
            assert redis_node.incr("a") == 1

        def test_read(redis_node):
            shop.read(redis_node)
        """
    run.makepyfile(shop=SHOP, test_shop=tests)
    result = run.runpytest_inprocess("--hashslot-gate")
    result.assert_outcomes(passed=2)
    result.stdout.fnmatch_lines(["Note, in *test_server: No fault was tried, because the test sends all requests itself*"])
    run.runpytest_inprocess("--hashslot-gate", "-k", "test_server").assert_outcomes(passed=1, failed=1)


def test_key_that_expires_during_a_late_reply_is_no_finding(run):
    test = """
        import shop

        def test_read(redis_node_proc):
            with redis_node_proc.get_client(socket_timeout=2.5) as client:
                client.set("a", 1, ex=2)
                assert shop.read(client)
        """
    run.makepyfile(shop=SHOP, test_shop=test)
    result = run.runpytest_inprocess(*GATE)
    result.assert_outcomes(passed=1)
    result.stdout.fnmatch_lines(["*also fail if their request is only delayed: shop.py:*"])


def test_forked_child_that_outlives_its_run_does_not_continue_the_loop(run):
    script = """
        import os
        from hashslot import Server

        with Server() as server:
            for run in server.explore_runs():
                with run, server.get_client() as client, server.explore(faults="failed-request"):
                    if (child := os.fork()) == 0:
                        client.get("a")
                        os._exit(0)
                    print("status", os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), flush=True)
        """
    result = run.runpython(run.makepyfile(script=script))
    assert result.outlines == ["status 0", "status 0", "status 1"]
    result.stderr.fnmatch_lines(["hashslot has ended a forked child*", "1 run with faults at 1 request passed."])


NOW = "local time = redis.call('TIME'); local now = time[1] + time[2] / 1e6; "
STAMP = "redis.call('ZADD', KEYS[1], now, 'ann'); "
SCRIPTS = {
    "score": (STAMP, False),
    "microseconds in a field": ("redis.call('HSET', KEYS[1], 'seen', string.format('%d', now * 1e6))", False),
    "new member": ("redis.call('ZADD', KEYS[1], now, string.format('%f', now))", True),
    "score and counter": (STAMP + "redis.call('INCR', KEYS[2])", True),
    "score and list": (STAMP + "redis.call('RPUSH', KEYS[2], 1)", True),
    "score and another score": (STAMP + "redis.call('ZINCRBY', KEYS[1], 1, 'bob')", True),
    "score and doubling": (STAMP + "redis.call('SET', KEYS[2], 2 * (redis.call('GET', KEYS[2]) or 5))", True),
    "end of a lease": ("redis.call('SET', KEYS[1], string.format('%f', now + 30))", False),
    "score and JSON": (STAMP + "redis.call('SET', KEYS[2], '[' .. (redis.call('GET', KEYS[2]) or 0) .. ']')", True),
    "large sum": ("redis.call('SET', KEYS[2], 2500000.1, 'NX'); redis.call('INCRBYFLOAT', KEYS[2], 0.1)", True),
    "counter as large as a time": ("redis.call('INCR', KEYS[3])", True),
}


@pytest.mark.parametrize("name", SCRIPTS)
def test_repeat_that_only_refreshes_a_timestamp_is_no_double_write(run, name):
    script, is_double = SCRIPTS[name]
    body = f"r.set('large', r.time()[0]); r.eval({NOW + script!r}, 3, 'a', 'b', 'large')"
    result = explore(run, body, "lost-reply")
    assert ("took effect twice" in result.stdout.str()) == is_double
    assert result.ret == (pytest.ExitCode.TESTS_FAILED if is_double else pytest.ExitCode.OK)


JOB = """
import socket, sys

with socket.create_connection(("127.0.0.1", int(sys.argv[1]))) as connection:
    connection.sendall(b"SET a 1\\r\\n")
    if not connection.recv(100):
        sys.exit(int(sys.argv[2]))
"""
LAUNCHES = {"system": "os.system(command)", "uvloop": "uvloop.run(launch(command))"}


@pytest.mark.parametrize("name", LAUNCHES)
@pytest.mark.parametrize("error_status", [1, 0])
def test_job_passes_the_error_on_only_with_an_exit_status_above_0(run, name, error_status):
    pytest.importorskip("uvloop")
    test = f"""
        import asyncio, os, sys, uvloop

        async def launch(command):
            process = await asyncio.create_subprocess_shell(command)
            await process.communicate()
            return process.returncode

        def test_job(redis_node, redis_node_proc):
            command = f"{{sys.executable}} job.py {{redis_node_proc.port}} {error_status}"
            assert {LAUNCHES[name]} == 0
            assert redis_node.get("a")
        """
    run.makepyfile(job=JOB, test_job=test)
    result = run.runpytest_inprocess(*GATE, "--hashslot-explore-faults=closed")
    result.stdout.fnmatch_lines([f"* {1 - error_status} failed, and {error_status} ended when the injected error*"])
