"""The mistakes of error handlers, and how findings are told apart by their handlers and callers."""

import textwrap

import pytest

pytestmark = pytest.mark.real
pytest_plugins = ["pytester"]

GATE = ("--hashslot-explore", "--hashslot-explore-retry", "--hashslot-explore-strict")
FAULTS = "--hashslot-explore-faults=failed-request,failed-reply"
ACCEPT = "--hashslot-explore-accept=known.txt"
HEADER = """
import contextlib, json, redis, time, uuid

ONCE = "if redis.call('SADD', 'seen', ARGV[1]) == 1 then redis.call('INCR', 'n') end"
UNLOCK = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1])"

def notify(): pass

def retry(action, count=2, pause_s=0):
    for _ in range(count):
        try:
            return action()
        except redis.ConnectionError:
            pause_s and time.sleep(pause_s)

def work(r):
"""
RELEASE = "r.set('a', 'me', nx=True, ex=60)\ntry: r.eval(UNLOCK, 1, 'a', 'me')\nexcept redis.RedisError: "
RECOVERIES = {
    "new token": ("retry(lambda: r.eval(ONCE, 0, uuid.uuid4().hex))", ["double write"]),
    "same token": ("retry(lambda: r.eval(ONCE, 0, 'token'))", []),
    "counter in a retried operation": ("retry(lambda: (r.incr('n'), r.get('a')))", ["double write", "repeated operation"]),
    "harmless retried operation": ("retry(lambda: (r.set('n', 1), r.get('a')))", []),
    "endless retries": ("retry(lambda: r.get('a'), 10**9)", ["busy retry"]),
    "limited retries": ("retry(lambda: r.get('a'), 10)", []),
    "endless retries with pauses": ("retry(lambda: r.get('a'), 10**9, 0.01)", []),
    "loop that is no retry": ("for _ in range(150): retry(lambda: r.get('a'), 1)", []),
    "built-in class": ("try: json.dumps(r.get('a'))\nexcept ConnectionError: pass", ["missed handler"]),
    "both classes": ("try: r.get('a')\nexcept (ConnectionError, redis.ConnectionError): raise", []),
    "local import": ("from redis import ConnectionError\ntry: r.get('a')\nexcept ConnectionError: raise", []),
    "handler for another call": ("try: r.get('a'); notify()\nexcept ConnectionError: pass", []),
    "deleted lock": (RELEASE + "r.delete('a')", ["unchecked release"]),
    "lock that is read first": (RELEASE + "r.get('a') == b'me' and r.delete('a')", []),
    "histogram": ("r.hincrby('counts', 1, 1)\nr.get('a')\nr.hincrby('counts', 1, -1)", []),
    "distant steps at long keys": ("r.incr('k' * 99 + 'a')\nr.set('b', 1)\nr.decr('k' * 99 + 'c')", []),
    "destructor": ("class Lock:\n def __del__(self): r.set('a', 1)\nLock()\nassert r.get('a')", []),
}


def write_project(run, body):
    test = "import shop\ndef test_work(redis_node):\n    shop.work(redis_node)"
    run.makepyfile(shop=HEADER + textwrap.indent(body, "    "), test_shop=test)
    run.makefile(".txt", known="")


def list_entries(result):
    return [line.removeprefix("Not accepted: ") for line in result.outlines if line.startswith("Not accepted: ")]


def count_lines(result, start):
    return sum(line.startswith(start) for line in result.outlines)


@pytest.mark.parametrize("name", RECOVERIES)
def test_recovery_is_reported_only_with_evidence_of_a_mistake(run, name):
    body, problems = RECOVERIES[name]
    write_project(run, body)
    result = run.runpytest_inprocess(*GATE, FAULTS, ACCEPT)
    assert [entry.split(" | ")[1] for entry in list_entries(result)] == problems
    assert count_lines(result, "Replay:") == len(problems)
    assert result.ret == (pytest.ExitCode.TESTS_FAILED if problems else pytest.ExitCode.OK)


@pytest.mark.parametrize("statement", ["r.eval(code, 1, 'n')", "script(['n'])", "getattr(r, name)(code, 1, 'n')"])
def test_callers_of_a_helper_are_accepted_separately_except_by_a_released_entry(run, statement):
    shop = f"""
        def send(r, code, name="eval"):
            script = r.register_script(code)
            {statement}
        def add(r):
            send(r, "redis.call('INCR', KEYS[1])")
        def take(r):
            send(r, "redis.call('DECR', KEYS[1])")
        """
    run.makepyfile(
        shop=shop, test_shop="import shop\ndef test_both(redis_node): shop.add(redis_node); shop.take(redis_node)"
    )
    options = (*GATE, ACCEPT, "--hashslot-explore-faults=lost-reply")
    released = f"shop.py::send | double write | EVAL | {statement}"
    run.makefile(".txt", known=f"{released} # for shop.py::add")
    result = run.runpytest_inprocess(*options)
    assert list_entries(result) == [f"{released} # for shop.py::take"]
    result.stdout.fnmatch_lines(["From:    shop.py:3, for shop.py:7"])

    file = run.makefile(".txt", known=released)
    run.runpytest_inprocess(*options).assert_outcomes(passed=1)
    run.runpytest_inprocess(*options, "--hashslot-explore-update")
    assert file.read_text().splitlines() == [f"{released} # for shop.py::{name}" for name in ("add", "take")]


def test_each_handler_is_one_finding_with_a_replay_for_each_entry(run):
    shop = """
        import contextlib, redis
        def save(r, value):
            r.set("a", value)
            r.set("b", value)
        def cache(r):
            with contextlib.suppress(redis.RedisError):
                save(r, 1)
        def pay(r):
            try:
                save(r, 2)
            except redis.RedisError:
                pass
        """
    test = """
        import pytest, shop

        @pytest.mark.parametrize("action", [shop.cache, shop.pay])
        def test_saved(redis_node, action):
            action(redis_node)
            assert redis_node.get("b")
        """
    run.makepyfile(shop=shop, test_shop=test)
    run.makefile(".txt", known="")
    result = run.runpytest_inprocess(*GATE, FAULTS, ACCEPT)
    result.stdout.fnmatch_lines(["Handler: shop.py:6", "*If this fallback is intended*", "Handler: shop.py:11"])
    assert count_lines(result, "Failure in") == 2
    assert count_lines(result, "Replay:") == len(list_entries(result)) == 6

    run.makefile(".txt", known="\n".join(entry for entry in list_entries(result) if entry.endswith("::cache")))
    run.runpytest_inprocess(*GATE, FAULTS, ACCEPT).assert_outcomes(passed=1, failed=1)


def test_backoff_is_not_stopped_as_a_possible_hang(run):
    write_project(run, "try: retry(lambda: r.get('a'), 2, 4.5)\nexcept BaseException: open('stopped', 'w').close(); raise")
    run.runpytest_inprocess("--hashslot-gate", FAULTS).stdout.fnmatch_lines(["Runs with faults in 1 test: 1 passed,*"])
    assert not (run.path / "stopped").exists()


def test_late_reply_is_left_out_only_if_its_real_wait_exceeds_the_budget(run):
    run.makepyfile(
        """
        def test_wait(redis_node_proc):
            with redis_node_proc.get_client(socket_timeout=600) as client:
                client.set("a", 1)
                client.set("b", 1, ex=100)
        """
    )
    result = run.runpytest_inprocess("--hashslot-gate", "--hashslot-explore-faults=late-reply")
    result.stdout.fnmatch_lines(["*timeout is too long for the rest of the budget.", "Tried 1 of 2 *", "Left out 1 run."])
