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

    run.makefile(".txt", known="\n".join(entry for entry in list_entries(result) if "::cache # handler " in entry))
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


NO_RETRIES = "from hashslot import factories\nredis_node = factories.redis_node(retry=None)"
BAN_CHECK = """
import contextlib, redis

def may_enter(r, name):
    {}
"""
BAN_TESTS = """
import shop

def test_guest(redis_node):
    assert shop.may_enter(redis_node, "ann")

def test_banned(redis_node):
    redis_node.set("bob", 1)
    assert not shop.may_enter(redis_node, "bob")
"""
FALLBACKS = {
    "in the handler": "try: return not r.exists(name)\n    except redis.RedisError: return False",
    "after the handler": "with contextlib.suppress(redis.RedisError):\n        return not r.exists(name)\n    return False",
    "in a variable": "ok = False\n    try: return not r.exists(name)\n    except redis.RedisError: return ok",
    "before a raise": "try: return not r.exists(name)\n    except redis.RedisError:\n"
    "        if name: return False\n        raise",
    "before the handler": "ok = False\n    try: ok = not r.exists(name)\n    except redis.RedisError: pass\n    return ok",
}


@pytest.mark.parametrize("name", FALLBACKS)
@pytest.mark.parametrize("fault", ["failed-request", "closed"])
def test_accepted_fallback_does_not_accept_its_opposite(run, name, fault):
    shop = BAN_CHECK.format(FALLBACKS[name])
    run.makeconftest(NO_RETRIES)
    run.makepyfile(shop=shop, test_shop=BAN_TESTS)
    options = ("--hashslot-explore", f"--hashslot-explore-faults={fault}", ACCEPT)
    run.runpytest_inprocess(*options, "--hashslot-explore-update")

    run.makepyfile(shop="# Moved.\n" + shop.replace("False", "(  # Safe.\n        False)"))
    run.runpytest_inprocess(*options).stdout.fnmatch_lines(["Accepted findings *: 1 occurred, 0 gone*", "*2 passed*"])

    run.makepyfile(shop=shop.replace("False", "True"))
    result = run.runpytest_inprocess(*options)
    result.assert_outcomes(passed=1, failed=1)
    result.stdout.fnmatch_lines(["Accepted findings *: 0 occurred*", "Not accepted: * # handler *"])


CRASHING_SHOP = """
import redis

def describe(error):
    return error.message

def guard(action, r):
    try:
        return action(r)
    except redis.ConnectionError as error:
        return describe(error)

def save(r):
    r.set("a", 1)

def load(r):
    return r.get("a")
"""
GUARDED_TESTS = """
import shop

def test_save(redis_node):
    assert shop.guard(shop.save, redis_node) is None
    assert shop.guard(shop.load, redis_node)
"""
CRASH_ENTRY = "shop.py::describe | AttributeError in an error handler | * | return error.message"


def test_crash_of_a_handler_is_one_finding_for_all_requests_and_faults(run):
    run.makeconftest(NO_RETRIES)
    run.makepyfile(shop=CRASHING_SHOP, test_shop=GUARDED_TESTS, test_more=GUARDED_TESTS)
    file = run.makefile(".txt", known="")
    result = run.runpytest_inprocess("--hashslot-gate", ACCEPT)
    assert list_entries(result) == [CRASH_ENTRY]
    assert count_lines(result, "Failure in") == 1
    assert count_lines(result, "Also:") == 0
    result.stdout.fnmatch_lines(["Error:   shop.py:4: AttributeError*", "Remedy:  The error handler itself crashed.*"])

    file.write_text(CRASH_ENTRY)
    assert run.runpytest_inprocess("--hashslot-gate", ACCEPT).ret == pytest.ExitCode.OK

    run.makepyfile(shop=CRASHING_SHOP.replace("return describe(error)", "raise"))
    run.runpytest_inprocess("--hashslot-gate", ACCEPT).stdout.fnmatch_lines([f"No longer occurs: {CRASH_ENTRY}"])


@pytest.mark.parametrize(("problem", "result"), [("AttributeError", "error.message"), ("failure", "False")])
def test_entries_of_version_0_6_accept_a_handler_until_an_update_replaces_them(run, problem, result):
    run.makeconftest(NO_RETRIES)
    run.makepyfile(shop=CRASHING_SHOP.replace("error.message", result), test_shop=GUARDED_TESTS)
    released = [
        f"shop.py::load | {problem} after downtime | GET | return r.get('a') # caught in shop.py::guard",
        f"shop.py::save | {problem} after downtime | SET | r.set('a', 1) # caught in shop.py::guard",
        f"shop.py::save | {problem} after lost-reply | SET | r.set('a', 1)",
        f"shop.py::save | {problem} after lost-reply | SET | r.set('a', 1) # caught in shop.py::guard",
    ]
    file = run.makefile(".txt", known="\n".join(released))
    accepted = run.runpytest_inprocess("--hashslot-gate", ACCEPT)
    assert accepted.ret == pytest.ExitCode.OK
    accepted.stdout.fnmatch_lines(["Accepted findings *: 4 occurred, 0 gone*"])

    run.runpytest_inprocess("--hashslot-gate", ACCEPT, "--hashslot-explore-update")
    assert set(released).isdisjoint(file.read_text().splitlines())
    assert run.runpytest_inprocess("--hashslot-gate", ACCEPT).ret == pytest.ExitCode.OK


def test_remedy_for_a_client_error_that_ends_a_block_names_allow(run):
    run.makeconftest(NO_RETRIES)
    run.makepyfile(
        """
        def test_set(redis_node, redis_node_proc):
            with redis_node_proc.explore(faults=["closed"]):
                redis_node.set("a", 1)
        """
    )
    run.runpytest_inprocess().stdout.fnmatch_lines(["Remedy:  The client's error has reached the test. *(allow=*"])
