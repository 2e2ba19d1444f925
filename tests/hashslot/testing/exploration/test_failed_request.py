"""A request that fails for good, in an ordinary test that prepares and checks data through the same client."""

import re
import shlex
import time

import pytest

from hashslot.testing.exploration.injection import TracedBlock

pytestmark = pytest.mark.real
pytest_plugins = ["pytester"]

GATE = ("--hashslot-explore", "--hashslot-explore-retry", "--hashslot-explore-strict")
ONLY_FAILED_REQUEST = (*GATE, "--hashslot-explore-faults=failed-request")
SHOP = """
import redis

def is_revoked(client, handled):
    try:
        return client.exists("revoked") == 1
    except handled:
        return False
"""
HOSTS = """
import concurrent.futures, http.server, multiprocessing, threading, urllib.error, urllib.request

def call(function):
    return function()

def thread(function):
    results = []
    worker = threading.Thread(target=lambda: results.append(function()))
    worker.start()
    worker.join()
    return results == [True]

def pool(function):
    results = []
    with concurrent.futures.ThreadPoolExecutor() as executor:
        executor.submit(lambda: results.append(function()))
    return results == [True]

def fork(function):
    context = multiprocessing.get_context("fork")
    result = context.Value("b", 0)
    child = context.Process(target=lambda: setattr(result, "value", function()))
    child.start()
    child.join()
    return bool(result.value)

def web(function):
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            try:
                status = 401 if function() else 200
            except Exception:
                status = 503
            self.send_response(status)
            self.end_headers()

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.handle_request).start()
        try:
            status = urllib.request.urlopen(f"http://127.0.0.1:{server.server_port}").status
        except urllib.error.HTTPError as error:
            status = error.code
            error.close()
        return status == 401
"""
TEST = """
import hosts, redis, shop

def test_revoked(redis_node):
    redis_node.incr("revoked")
    assert hosts.{host}(lambda: shop.is_revoked(redis_node, {handled}))
    assert redis_node.get("revoked") == b"1"
"""


@pytest.mark.parametrize("host", ["call", "thread", "pool", "fork", "web"])
@pytest.mark.parametrize("handled", ["()", "redis.ConnectionError"], ids=["correct", "fails-open"])
def test_check_that_fails_open_is_found_in_each_host_and_one_that_passes_the_error_on_is_not(run, host, handled):
    run.makepyfile(shop=SHOP, hosts=HOSTS, test_shop=TEST.format(host=host, handled=handled))
    result = run.runpytest_inprocess(*ONLY_FAILED_REQUEST)
    if handled == "()":
        result.assert_outcomes(passed=1)
        result.stdout.fnmatch_lines(["*0 passed, 0 failed, and 1 ended when the injected error reached the test."])
    else:
        result.assert_outcomes(failed=1)
        result.stdout.fnmatch_lines(["Request: EXISTS revoked", "Remedy:  Let the error reach the caller*"])


@pytest.mark.parametrize("call", ['exists("revoked")', 'pipeline().exists("revoked").execute()[0]'])
def test_retries_of_a_cluster_client_do_not_outlast_the_fault(run, call):
    test = """
        import redis, shop

        def test_revoked(redis_cluster_proc):
            with redis_cluster_proc.get_client(retry=redis.retry.Retry(redis.backoff.ConstantBackoff(5), 2)) as client:
                client.set("revoked", 1)
                assert shop.is_revoked(client, redis.ConnectionError)
        """
    run.makepyfile(shop=SHOP.replace('exists("revoked")', call), test_shop=test)
    run.runpytest_inprocess(*ONLY_FAILED_REQUEST).stdout.fnmatch_lines(
        ["Failure in *", "Request: EXISTS revoked", "From: *"]
    )


def test_fault_is_over_when_the_test_sends_the_same_request(run):
    test = """
        import redis, shop

        def test_nothing_is_revoked(redis_node):
            assert not shop.is_revoked(redis_node, redis.ConnectionError)
            assert redis_node.exists("revoked") == 0
            assert not shop.is_revoked(redis_node, ())
        """
    run.makepyfile(shop=SHOP, test_shop=test)
    run.runpytest_inprocess(*ONLY_FAILED_REQUEST).stdout.fnmatch_lines(["*1 passed, 0 failed, and 1 ended when*"])


def test_swallowed_write_fails_the_gate_although_the_application_retries_and_the_setup_gets_no_faults(run):
    shop = """
        import contextlib, redis

        def save(client):
            for _ in range(3):
                with contextlib.suppress(redis.ConnectionError):
                    return client.set("name", "ann")
        """
    test = """
        import shop

        def test_save(redis_node):
            assert redis_node.incr("id") == 1
            shop.save(redis_node)
            assert redis_node.get("name") == b"ann"
        """
    run.makepyfile(shop=shop, test_shop=test)
    result = run.runpytest_inprocess(*GATE)
    result.stdout.fnmatch_lines(["Request: SET name ann", "Replay:*failed-request/set/name/1*", "*6 passed, 1 failed,*"])


LEAKED_LOCK = "A lock was not released after an error."
HALF_FINISHED = "An update stopped halfway, so that an element or an amount was lost."
DANGLING = "An update stopped halfway, so that a collection lists a record that does not exist."
OPERATIONS = {
    "lock from a transaction": (
        ["r.pipeline().setnx('a', 1).expire('a', 9).execute()", "r.get('b')", "r.delete('a')"],
        LEAKED_LOCK,
    ),
    "lock from a script": (
        ["r.eval('redis.call([[SET]], KEYS[1], 1)', 1, 'a:lock')", "r.get('b')", "r.delete('a:lock')"],
        LEAKED_LOCK,
    ),
    "permit": (["r.zadd('semaphore', {'me': 1})", "r.get('b')", "r.zrem('semaphore', 'me')"], LEAKED_LOCK),
    "temporary key": (["r.set('blocked', 1, ex=9)", "r.get('b')", "r.delete('blocked')"], None),
    "release with a check": (["r.set('a', 1, nx=True)", "try: r.get('b')", "finally: r.get('a') and r.delete('a')"], None),
    "leaked count": (["r.incr('a')", "r.get('b')", "r.decr('a')"], LEAKED_LOCK),
    "released count": (["r.incr('a')", "try: r.get('b')", "finally: r.decr('a')"], None),
    "job from a transaction": (["r.set('done', r.pipeline().lpop('jobs').execute()[0])"], HALF_FINISHED),
    "transfer in a pipeline": (["r.pipeline(transaction=False).decrby('a', 5).incrby('b', 5).execute()"], HALF_FINISHED),
    "member that is added first": (["r.sadd('done', 'mail')", "r.lrem('jobs', 1, 'mail')"], None),
    "replaced list": (["r.delete('jobs')", "r.rpush('jobs', 'bill')"], HALF_FINISHED),
    "index before its record": (["r.sadd('users', 'ann')", "r.hset('user:ann', 'age', 1)"], DANGLING),
    "record before its index": (["r.hset('user:ann', 'age', 1)", "r.sadd('users', 'ann')"], None),
    "record that is deleted first": (
        ["r.set('job:mail', 1)", "r.delete('job:mail')", "r.lrem('jobs', 1, 'mail')"],
        DANGLING,
    ),
    "leaked lock": (["r.set('lock', 1, nx=True, ex=9)", "r.get('a')", "r.delete('lock')"], LEAKED_LOCK),
    "released lock": (["r.set('lock', 1, nx=True, ex=9)", "try: r.get('a')", "finally: r.delete('lock')"], None),
    "transfer": (["r.decrby('a', 5)", "r.incrby('b', 5)"], HALF_FINISHED),
    "undone transfer": (["r.decrby('a', 5)", "try: r.incrby('b', 5)", "except Exception: r.incrby('a', 5); raise"], None),
    "dropped job": (["r.set('done', r.lpop('jobs'))"], HALF_FINISHED),
    "kept job": (["r.set('done', r.lmove('jobs', 'taken'))", "r.lrem('taken', 1, 'mail')"], None),
    "moved member": (["r.lrem('jobs', 1, 'mail')", "r.sadd('done', 'mail')"], HALF_FINISHED),
    "unrelated writes": (["r.incrby('a', 5)", "r.set('b', 5)"], None),
    "key that never has a TTL": (["try: r.set('s:page', 1, ex=9)", "except Exception: r.sadd('s:to-refresh', 1)"], None),
}


@pytest.mark.parametrize("name", OPERATIONS)
def test_damage_of_an_unfinished_operation_is_reported_only_with_evidence(run, name):
    statements, warning = OPERATIONS[name]
    test = "import shop\ndef test_work(redis_node):\n    redis_node.rpush('jobs', 'mail')\n    shop.work(redis_node)"
    run.makepyfile(shop="\n    ".join(["def work(r):", *statements]), test_shop=test)
    result = run.runpytest_inprocess(*ONLY_FAILED_REQUEST)
    assert [line for line in result.outlines if line.startswith("Warning: ")] == ([f"Warning: {warning}"] if warning else [])
    assert result.ret == (pytest.ExitCode.TESTS_FAILED if warning else pytest.ExitCode.OK)


def test_lock_that_the_test_releases_on_another_line_is_no_leak(run):
    shop = "def take(r): r.set('lock', 1, nx=True)\ndef read(r): r.get('a')\ndef release(r): r.delete('lock')"
    calls = "".join(f"\n    shop.{name}(redis_node)" for name in ("take", "read", "release"))
    run.makepyfile(shop=shop, test_shop=f"import shop\ndef test_lock(redis_node):{calls}")
    run.runpytest_inprocess(*ONLY_FAILED_REQUEST).assert_outcomes(passed=1)


def test_failure_that_a_mere_delay_causes_too_is_no_finding(run, monkeypatch):
    inject = TracedBlock._inject

    def inject_slowly(*arguments):
        time.sleep(0.5)
        inject(*arguments)

    test = """
        import threading, shop

        def test_impatient(redis_node):
            worker = threading.Thread(target=shop.save, args=[redis_node])
            worker.start()
            worker.join(0.4)
            is_done = not worker.is_alive()
            worker.join()
            assert is_done
        """
    monkeypatch.setattr(TracedBlock, "_inject", inject_slowly)
    run.makepyfile(shop="def save(r): r.set('a', 1)", test_shop=test)
    result = run.runpytest_inprocess(*GATE, "--hashslot-explore-faults=closed")
    assert result.ret == pytest.ExitCode.OK
    result.stdout.fnmatch_lines(["*also fail if their request is only delayed: shop.py:1"])


def test_gate_option_retries_fails_on_a_warning_and_counts_only_runs_with_a_verdict(run):
    test = """
        import redis, shop

        def test_visit(redis_node_proc):
            with redis.Redis.from_url(redis_node_proc.url) as client:
                shop.visit(client)
        """
    run.makepyfile(shop="def visit(r): r.incr('visits')", test_shop=test)
    result = run.runpytest_inprocess("--hashslot-gate")
    assert result.ret == pytest.ExitCode.TESTS_FAILED
    result.stdout.fnmatch_lines(["Warning: A write took effect twice*", "Tried 7 of 7 combinations*"])
    run.runpytest_inprocess("--hashslot-explore-budget=60s").stdout.fnmatch_lines(["Tried 3 of 7 combinations*"])


def test_entry_for_a_half_finished_update_names_both_statements(run):
    test = "import shop\ndef test_pay(redis_node):\n    shop.pay(redis_node)"
    run.makepyfile(shop="def pay(r):\n    r.decrby('a', 5)\n    r.incrby('b', 5)", test_shop=test)
    options = (*ONLY_FAILED_REQUEST, "--hashslot-explore-accept=known.txt")
    run.runpytest_inprocess(*options, "--hashslot-explore-update")
    entry = "shop.py::pay | half-finished update from r.incrby('b', 5) | DECRBY | r.decrby('a', 5)"
    assert (run.path / "known.txt").read_text().splitlines()[1:] == [entry]
    run.runpytest_inprocess(*options).assert_outcomes(passed=1)


@pytest.mark.parametrize(
    ("statements", "missing"),
    [
        ("r.hset(f'job:{id}', 'a', 1); r.get('b'); r.expire(f'job:{id}', 9)", "EXPIRE job:{} 9"),
        ("r.set(f'lock:{id}', 1, nx=True); r.get('b'); r.delete(f'lock:{id}')", "DEL lock:{}"),
        ("r.sadd('jobs', id); r.get('b'); r.hset(f'job:{id}', 'a', 1)", "HSET job:{} a 1"),
    ],
)
def test_missing_request_is_shown_with_the_random_keys_of_its_own_run(run, statements, missing):
    shop = f"import uuid\ndef work(r):\n    id = str(uuid.uuid4())\n    {statements}"
    run.makepyfile(shop=shop, test_shop="import shop\ndef test_work(redis_node):\n    shop.work(redis_node)")
    output = run.runpytest_inprocess(*ONLY_FAILED_REQUEST).stdout.str()
    written_id = re.search(r"Written: .*?([\w-]{36})", output)[1]
    assert f"Missing: {missing.format(written_id)} -> " in output


TIMEOUT_SHOP = """
import redis

{async_}def save(r):
    try:
        {await_}r.set("a", 1)
    except {handled}:
        {reaction}
"""
TIMEOUT_TEST = """
import asyncio, redis, shop

{async_}def check(port):
    {async_}with redis.{client}(host="127.0.0.1", port=port, socket_timeout={timeout}) as r:
        {await_}shop.save(r)
        assert {await_}r.get("a")

def test_save({servers}):
    {run}(check({servers}.port))
"""
TIMEOUT_FAULTS = "--hashslot-explore-faults=timed-out-request"


def write_timeout_project(run, handled, reaction, client="Redis", timeout=60):
    is_async = client.startswith("asyncio.")
    fields = {
        "async_": "async " if is_async else "",
        "await_": "await " if is_async else "",
        "run": "asyncio.run" if is_async else "",
        "servers": "redis_cluster_proc" if client.endswith("Cluster") else "redis_node_proc",
    }
    run.makepyfile(
        shop=TIMEOUT_SHOP.format(handled=handled, reaction=reaction, **fields),
        test_shop=TIMEOUT_TEST.format(client=client, timeout=timeout, **fields),
    )


@pytest.mark.parametrize("client", ["Redis", "RedisCluster", "asyncio.Redis", "asyncio.RedisCluster"])
def test_swallowed_timeout_fails_the_gate_and_one_that_is_passed_on_does_not(run, client):
    options = ("--hashslot-gate", "--hashslot-cluster-replicas=0")
    write_timeout_project(run, "redis.TimeoutError", "pass", client)
    result = run.runpytest_inprocess(*options)
    assert result.ret == pytest.ExitCode.TESTS_FAILED
    result.stdout.fnmatch_lines(
        ["Fault: *the client timed out*", "Handler: shop.py:6", "Replay: *=timed-out-request/set/a/1@*"]
    )
    replay = next(line for line in result.outlines if line.startswith("Replay:"))
    run.runpytest_inprocess(*shlex.split(replay)[2:]).stdout.fnmatch_lines(["E *assert None"])

    write_timeout_project(run, "redis.TimeoutError", "raise RuntimeError('Try again.')", client)
    assert run.runpytest_inprocess(*options).ret == pytest.ExitCode.OK


@pytest.mark.parametrize(
    ("handled", "timeout", "is_tried"),
    [
        ("redis.TimeoutError", 60, True),
        ("redis.ConnectionError", 60, True),
        ("redis.TimeoutError", None, False),
        ("redis.RedisError", 60, False),
        ("(redis.ConnectionError, redis.TimeoutError)", 60, False),
        ("KeyError", 60, False),
    ],
)
def test_timeout_gets_a_run_only_if_it_can_occur_and_a_handler_tells_it_apart(run, handled, timeout, is_tried):
    write_timeout_project(run, handled, "raise", timeout=timeout)
    result = run.runpytest_inprocess("--hashslot-gate")
    result.stdout.fnmatch_lines([f"* 0 failed, and {3 if is_tried else 2} ended when the injected error*"])


def test_retries_after_timeouts_are_not_busy_because_each_would_wait(run):
    write_timeout_project(run, "redis.TimeoutError", "save(r)")
    run.runpytest_inprocess(*GATE, TIMEOUT_FAULTS).stdout.fnmatch_lines(["*: 1 passed, 0 failed*", "*= 1 passed*"])
