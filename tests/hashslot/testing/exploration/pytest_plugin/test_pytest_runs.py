"""Explorations under the pytest plugin: fixtures, asyncio, unittest, xdist, mocked time and whole bodies."""

import multiprocessing
import os
import shlex
import signal

import pytest
import redis

from hashslot.testing.exploration import runs
from hashslot.testing.exploration.containment.termination import interrupt_on_sigterm
from tests.support.processes.ports import free_port
from tests.support.tools import require_library

pytestmark = pytest.mark.real
pytest_plugins = ["pytester"]

CONFTEST = """
from hashslot import factories
client = factories.redis_node(socket_timeout=None)
async_client = factories.redis_node_async(socket_timeout=None)
"""


def test_each_run_has_new_function_fixtures_and_the_test_has_one_result(run):
    require_library("freezegun", "freezegun")
    run.makeconftest(CONFTEST)
    run.makepyfile(
        test_all="""
        import asyncio, unittest, freezegun, pytest
        modules = []

        @pytest.mark.asyncio
        async def test_async(async_client, redis_node_proc):
            with redis_node_proc.explore():
                await asyncio.gather(async_client.incr("n"))
            assert await async_client.get("n") == b"1"

        @pytest.fixture(scope="module")
        def stock(redis_node_proc):
            modules.append(1)
            with redis_node_proc.get_client() as client:
                client.set("stock", 5)

        class TestFresh:
            def test_state(self, stock, client, redis_node_proc, tmp_path, caplog):
                assert modules == [1] and not vars(self) and client.getdel("stock") == b"5"
                self.used = (tmp_path / "new").mkdir()
                with freezegun.freeze_time("2024-01-01") as clock, redis_node_proc.explore():
                    client.set("a", 1, ex=10)
                    clock.tick(3)
                    assert client.ttl("a") == 7
                with redis_node_proc.explore(faults="closed"):
                    client.get("b")

        class TestCase(unittest.TestCase):
            @pytest.fixture(autouse=True)
            def connect(self, client, redis_node_proc):
                self.client, self.server = client, redis_node_proc

            def test_unittest(self):
                with self.server.explore():
                    self.client.incr("n")
                with self.subTest():
                    self.assertEqual(self.client.get("n"), b"1")

        @pytest.mark.xfail(strict=True)
        def test_known_bug(client, redis_node_proc):
            with redis_node_proc.explore():
                assert client.incr("n") == 1

        @pytest.fixture
        def verified(client):
            yield
            assert client.exists("a")

        def test_checked_in_teardown(client, redis_node_proc, verified):
            with redis_node_proc.explore(faults="closed"):
                client.set("a", 1)

        def test_limit(client, redis_node_proc):
            with redis_node_proc.explore(max_runs=1):
                client.get("a")
        """
    )
    result = run.runpytest_subprocess("-n1", "--hashslot-follow-time")
    result.assert_outcomes(passed=2, failed=2, xfailed=1, skipped=1)
    result.stdout.fnmatch_lines_random(
        [
            "From:    test_all.py:7",
            "*test_async: 2 of 5 runs with faults at 1 request failed*",
            "*test_unittest: 2 of 5 runs with faults at 1 request failed*",
            "*test_state: 9 runs with faults at 3 requests: 7 passed*",
            "*test_limit: Incomplete: 1 run *",
        ]
    )


def test_flag_explores_whole_bodies(run):
    run.makeconftest(CONFTEST)
    run.makepyfile(
        test_old="""
        def test_unsafe(client):
            assert client.incr("n") == 1

        def test_without_requests():
            pass

        def test_own_fault(client, redis_node_proc):
            redis_node_proc.answer("n", "LOST")
            assert client.incr("n") == 2

        def test_own_loop(client, redis_node_proc):
            for run in redis_node_proc.explore_runs():
                with run, redis_node_proc.explore():
                    client.get("n")

        def test_own_block(client, redis_node_proc):
            assert client.incr("n") == 1
            with redis_node_proc.explore():
                client.get("n")
        """
    )
    result = run.runpytest_inprocess("--hashslot-explore")
    result.assert_outcomes(passed=4, failed=1)
    replay = "test_old.py::test_unsafe --hashslot-explore --hashslot-replay=lost-reply/incrby/n/1w@redis_node_proc"
    pattern = f"Replay:  pytest {replay.replace(' ', ' *', 1)}"  # pytester adds an option of its own.
    result.stdout.fnmatch_lines_random([pattern, "*own_fault: Not explored*", "*own_block: 3 runs *"])
    run.runpytest_inprocess(*replay.split()).stdout.fnmatch_lines(["E *assert 2 == 1"])


def test_setup_and_teardown_of_unittest_cases_get_no_faults(run):
    run.makepyfile(
        test_old="""
        import os, unittest, redis

        class TestPlain(unittest.TestCase):
            def setUp(self):
                self.client = redis.Redis.from_url(os.environ["APP_URL"])
                self.addCleanup(self.client.close)
                self.client.incr("before")

            def tearDown(self):
                self.client.incr("after")

            def test_get(self):
                self.client.get("k")

        class TestAsync(TestPlain, unittest.IsolatedAsyncioTestCase):
            async def test_get(self):
                self.client.get("k")
        """
    )
    result = run.runpytest_inprocess("--hashslot-explore", "--hashslot-explore-faults=closed", "--hashslot-env=APP_URL")
    result.stdout.fnmatch_lines(["Runs with faults in 2 tests: 0 passed, 0 failed, and 2 ended *"])


def test_flag_takes_options_from_the_ini_file_the_command_line_and_markers(run):
    run.makeconftest(CONFTEST)
    run.makeini(
        "[pytest]\nasyncio_default_fixture_loop_scope = function\nhashslot_explore_faults = lost-reply\n"
        "hashslot_explore_ignore =\n  beat:*\n  a,b"
    )
    run.makepyfile(
        test_old="""
        import pytest

        def test_plain(client):
            assert client.incr("beat:1") == client.incr("a,b") == 1
            client.set("k", 1)

        @pytest.mark.hashslot_explore(faults="closed,crash-before")
        def test_marked(client):
            client.set("k", 1)

        @pytest.mark.hashslot_explore(enabled=False)
        def test_left_out(client):
            assert client.incr("n") == 1
        """
    )
    result = run.runpytest_inprocess("--hashslot-explore", "--strict-markers", "-v")
    result.assert_outcomes(passed=3)
    result.stdout.fnmatch_lines(["*test_plain: 1 run with faults at 1 request*", "*test_marked: 2 runs with faults*"])
    result = run.runpytest_inprocess("--hashslot-explore", "--hashslot-explore-faults=closed,lost-reply,crash-after", "-v")
    result.stdout.fnmatch_lines(["*test_plain: 3 runs with faults at 1 request*", "*test_marked: 2 runs with faults*"])


@pytest.mark.parametrize(
    ("option", "message"),
    [
        ("--hashslot-explore-also=flood", "*Unknown fault 'flood'*"),
        ("--hashslot-explore-max-runs=many", "*max_runs is 'many'*"),
        ("--hashslot-explore-run-timeout=-1", "*above 0 seconds*"),
        ("--hashslot-env=REDIS_URL=redis://cache", "*is invalid. Give a name*"),
    ],
)
def test_invalid_option_is_a_usage_error(run, option, message):
    result = run.runpytest_inprocess("--hashslot-explore", option)
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    result.stderr.fnmatch_lines([message])


def test_finding_of_several_tests_is_shown_once_and_junit_has_each(run):
    run.makeconftest(CONFTEST)
    run.makepyfile(
        test_old="""
        import pytest

        def take(client):
            assert client.set("lock", "me", nx=True)

        @pytest.mark.parametrize("number", range(4))
        def test_lock(client, number):
            take(client)
        """
    )
    result = run.runpytest_inprocess("--hashslot-explore", "--hashslot-explore-faults=lost-reply", "--junitxml=out.xml")
    result.assert_outcomes(failed=4)
    assert result.stdout.str().count("Replay: ") == 1
    result.stdout.fnmatch_lines(["Failure in *test_lock* and 1 more", "Runs * in 4 tests: *"])
    assert (run.path / "out.xml").read_text().count("Replay: ") >= 4


def test_short_summary_does_not_repeat_the_findings_in_ci(run, monkeypatch):
    monkeypatch.setenv("CI", "true")
    run.makeconftest(CONFTEST)
    run.makepyfile(
        test_old="""
        def test_whole(client):
            assert client.incr("n") == 1

        def test_block(client, redis_node_proc):
            with redis_node_proc.explore(faults="lost-reply"):
                assert client.incr("n") == 1
        """
    )
    result = run.runpytest_inprocess("--hashslot-explore", "--hashslot-explore-faults=lost-reply")
    result.assert_outcomes(failed=2)
    assert result.stdout.str().count("Replay: ") == 2


def test_reply_of_a_repeated_delete_is_a_note_and_a_warning_replaces_its_failure(run):
    run.makeconftest(CONFTEST)
    run.makepyfile(
        test_old="""
        def test_delete(client):
            client.set("a", 1)
            assert client.delete("a")

        def test_redeem(client):
            client.set("token", 1)
            if client.delete("token"):
                client.set("paid", 1)
            assert client.get("paid")

        def test_count(client):
            assert client.incr("n") == 1
        """
    )
    options = "--hashslot-explore", "--hashslot-explore-faults=lost-reply"
    result = run.runpytest_inprocess(*options)
    result.assert_outcomes(passed=1, failed=2)
    assert result.stdout.str().count("Replay: ") == 2
    result.stdout.fnmatch_lines(
        ["Warning in *test_count", "Error: *assert 2 == 1*", "Failure in *test_redeem", "Note*repeated DEL*test_old.py:3"]
    )
    run.runpytest_inprocess(*options, "--hashslot-explore-strict", "-k", "test_delete").assert_outcomes(failed=1)
    replay = "lost-reply/incrby/n/1w@redis_node_proc"
    result = run.runpytest_inprocess(*options, f"--hashslot-replay={replay}", "-k", "test_count")
    result.stdout.fnmatch_lines([f"Replay of {replay}."])


def test_failure_beside_a_warning_shows_a_run_that_the_warning_does_not_explain(run):
    run.makeconftest(CONFTEST)
    run.makepyfile(
        """
        def test_drain(client):
            client.rpush("q", "a", "b")
            assert list(iter(lambda: client.lpop("q"), None)) == [b"a", b"b"]
        """
    )
    result = run.runpytest_inprocess("--hashslot-explore", "--hashslot-explore-faults=lost-reply")
    result.stdout.fnmatch_lines(["Failure in *", "Fault: *", 'Request: LPOP q -> "b"'], consecutive=True)


def test_garbage_and_warnings_of_a_run_reach_neither_later_runs_nor_the_report(run):
    run.makeconftest(CONFTEST)
    run.makepyfile(
        """
        import gc, warnings

        class Temporary:
            def __init__(self, client):
                self.client, self.cycle = client, self

            def __del__(self):
                self.client.delete("k")

        def test_set(client):
            warnings.warn("deprecated")
            client.set("k", 1)
            gc.collect()
            kept = Temporary(client)
            assert client.get("k")
        """
    )
    result = run.runpytest_subprocess("--hashslot-explore", "--hashslot-explore-faults=downtime", "-Walways::UserWarning")
    result.assert_outcomes(passed=1, warnings=1)


@pytest.mark.parametrize("options", [(), ("--hashslot-explore",)])
def test_call_of_explore_without_a_block_fails(run, options):
    run.makepyfile("def test_bare(redis_node, redis_node_proc):\n    redis_node_proc.explore()\n    redis_node.set('a', 1)")
    result = run.runpytest_inprocess(*options)
    result.stdout.fnmatch_lines(["*explore() has no effect without a block*", "*1 failed*"])


def test_replay_shows_its_warning(run):
    run.makeconftest(CONFTEST)
    run.makepyfile(test_old="def test_count(client):\n    client.incr('n') and client.expire('n', 60)")
    doubled, without_ttl = (
        ("--hashslot-explore", f"--hashslot-replay={fault}@redis_node_proc")
        for fault in ("lost-reply/incrby/n/1w", "downtime/expire/n/1")
    )
    result = run.runpytest_inprocess(*doubled)
    result.stdout.fnmatch_lines(["Warning: A write took effect twice*", "*1 passed*"])
    run.runpytest_inprocess(*doubled, "--hashslot-explore-strict").assert_outcomes(failed=1)
    result = run.runpytest_inprocess(*without_ttl, "--tb=line")
    result.stdout.fnmatch_lines(["*ConnectionError*", "Warning: The key n was left without the TTL*", "*1 failed*"])


def test_replay_of_a_loop_shows_its_warning_and_raises_the_injected_error(server, capsys):
    with pytest.raises(redis.ConnectionError):
        for run in server.explore_runs(replay="downtime/expire/n/1"):
            with run, server.get_client() as client, server.explore():
                client.incr("n")
                client.expire("n", 60)
    assert "Warning: The key n was left without the TTL" in capsys.readouterr().err


def test_whole_test_is_left_after_two_hangs(run):
    run.makeconftest(CONFTEST)
    run.makepyfile(
        test_old="""
        def test_locks(client):
            for name in "abc":
                if not client.set(name, "me", nx=True):
                    client.blpop("never", 0)
        """
    )
    options = "--hashslot-explore-faults=lost-reply", "--hashslot-explore-run-timeout=1"
    result = run.runpytest_inprocess("--hashslot-explore", *options)
    result.stdout.fnmatch_lines(["Note*remaining faults were not tried*", "Runs *: 0 passed, 2 failed*"])


def test_replay_repeats_the_options_that_choose_the_server_and_fails_if_no_fault_fires(run):
    run.makepyfile(
        test_old="""
        import os, redis
        URL = os.environ.get("APP_URL")

        def test_count():
            if URL:
                with redis.Redis(port=int(URL.rpartition(":")[2]), socket_timeout=None) as client:
                    assert client.incr("n") == 1
        """
    )
    options = ["--hashslot-env", "APP_URL", "--hashslot-explore-faults=lost-reply"]
    result = run.runpytest_inprocess("-xq", "test_old.py", "-k", "count", "--tb=short", *options, "--hashslot-explore")
    (replay,) = {line.removeprefix("Replay:  pytest ") for line in result.outlines if line.startswith("Replay:")}
    arguments = [each for each in shlex.split(replay) if not each.startswith("--basetemp")]
    assert arguments[:-2] == ["test_old.py::test_count", *options]
    run.runpytest_inprocess(*arguments).stdout.fnmatch_lines(["E *assert 2 == 1"])
    result = run.runpytest_inprocess(*arguments[-2:])
    assert result.ret == pytest.ExitCode.TESTS_FAILED
    result.stdout.fnmatch_lines(["Error: the replay has injected no fault*"])
    result = run.runpytest_inprocess(*arguments[:-1], arguments[-1].replace("incrby", "decrby"))
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["*did not fire, so nothing was replayed*"])


def test_variables_name_the_server_before_conftest_is_imported(run):
    run.makeconftest("import os\nEARLY = os.environ['BROKER'], os.environ['REDIS_URL']")
    run.makepyfile(
        """
        import os, pytest, redis
        from conftest import EARLY

        @pytest.mark.parametrize("number", range(4))
        def test_url(number):
            with redis.Redis.from_url(EARLY[0]) as client:
                assert client.incr("n") == 1 and client.client_info()["db"] == 1
            assert EARLY[1] == os.environ["REDIS_URL"]
        """
    )
    options = "--hashslot-env=BROKER={url}/1", "--hashslot-env", "REDIS_URL", "--hashslot-node-password=p@ss"
    run.runpytest_subprocess("-n2", *options).assert_outcomes(passed=4)


def test_variables_of_the_ini_file_stay_beside_a_flag_and_conflicts_are_reported(run):
    run.makeconftest("import os\nEARLY = os.environ['REDIS_URL']\nos.environ['BROKER'] = 'elsewhere'")
    run.makepyfile("from conftest import EARLY\ndef test_url(redis_node_proc): assert EARLY == redis_node_proc.url")
    options = "-o", "hashslot_env=REDIS_URL", "--hashslot-env=BROKER", "-Wdefault::pytest.PytestConfigWarning"
    result = run.runpytest_inprocess(*options)
    result.assert_outcomes(passed=1, warnings=1)
    result.stdout.fnmatch_lines(["*has overwritten BROKER, so*"])
    port = free_port()
    run.makepyfile(f"""
        from hashslot import factories
        redis_node_proc = factories.redis_node_proc(port={port})
        def test_port(redis_node_proc): pass
    """)
    result = run.runpytest_inprocess(*options)
    result.stdout.fnmatch_lines([f"E *Pass --hashslot-node-port {port}."])


SPINNING_TEST = """
import os, signal, time

def test_spin(client, redis_node_proc):
    with redis_node_proc.explore(faults="lost-reply"):
        assert client.incr("n") == 1
        while not client.set("lock", "me", nx=True, ex=600):
            try:
                {}
            except Exception:
                pass
"""


def test_run_that_hangs_is_a_failure_beside_the_others(run):
    run.makeconftest(CONFTEST)
    run.makepyfile(test_spin=SPINNING_TEST.format("time.sleep(600)"))
    result = run.runpytest_subprocess("--hashslot-explore-run-timeout=3")
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["Error: *assert 2 == 1*", "Error: *test_spin.py:8: RunTimeout: The run did not end*"])


def test_loop_of_runs_ends_a_run_that_hangs(server, monkeypatch):
    monkeypatch.setattr(runs, "choose_limit_s", lambda *_: 3)
    with pytest.raises(AssertionError, match="RunTimeout: The run did not end"):
        for run in server.explore_runs():
            with run, server.get_client(socket_timeout=None) as client, server.explore(faults="lost-reply"):
                if not client.set("lock", "me", nx=True):
                    client.blpop("never", 0)


@pytest.mark.parametrize("interrupt", ["raise KeyboardInterrupt", "signal.raise_signal(signal.SIGTERM)"])
def test_interrupt_prints_the_current_run_and_the_findings_so_far(run, interrupt):
    run.makeconftest(CONFTEST)
    run.makepyfile(test_spin=SPINNING_TEST.format(interrupt))
    result = run.runpytest_subprocess()
    assert result.ret == pytest.ExitCode.INTERRUPTED
    result.stdout.fnmatch_lines(["*Stopped in the run lost-reply/set/lock/1w: interrupted", "Error: *assert 2 == 1*"])


@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_sigterm_still_ends_a_child_of_an_explored_test():
    with interrupt_on_sigterm():
        child = multiprocessing.get_context("fork").Process(target=signal.raise_signal, args=[signal.SIGTERM])
        child.start()
        child.join()
    assert child.exitcode == -signal.SIGTERM


def test_report_shows_the_error_inside_a_flaky_failure_of_hypothesis(run):
    run.makepyfile(
        """
        from hypothesis import given, settings, strategies

        @settings(deadline=None, database=None)
        @given(strategies.just(1))
        def test_given(redis_node_proc, value):
            with redis_node_proc.get_client() as client:
                client.delete("k")
                assert client.set("k", value, nx=True)
        """
    )
    result = run.runpytest_subprocess("--hashslot-explore", "--hashslot-explore-faults=lost-reply")
    result.stdout.fnmatch_lines(["Error: *AssertionError: assert None"])


def test_other_plugins_and_kinds_of_test_keep_their_meaning(run, monkeypatch):
    monkeypatch.delenv("PYTEST_ADDOPTS")
    run.makeconftest(
        CONFTEST
        + """
import pytest

@pytest.fixture
def errors(request):
    request.node.errors = []
    return request.node.errors

@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item, call):
    report = (yield).get_result()
    if call.when == "call" and getattr(item, "errors", None):
        report.outcome, report.longrepr = "failed", "An error was logged."

def pytest_runtest_teardown(item, nextitem):
    assert nextitem is None or nextitem.fixturenames is not None
"""
    )
    run.makepyfile(
        test_kinds='''
        import signal, unittest, pytest
        from hypothesis import given, settings, strategies
        KEY = "k"

        def documented():
            """
            >>> getfixture("client").set(KEY, 1)
            True
            """

        def test_logged(client, errors):
            errors += [1] * (client.incr("n") - 1)

        @pytest.mark.xfail(raises=AssertionError, strict=True)
        def test_known_bug(client):
            assert client.incr("n") == 1

        @pytest.mark.xfail(raises=KeyError)
        def test_other_bug(client):
            assert client.incr("n") == 1

        class TestProperty:
            @settings(deadline=None, database=None)
            @given(strategies.just(1))
            def test_given(self, redis_node_proc, value):
                with redis_node_proc.get_client(socket_timeout=None) as client:
                    client.set("k", value)

        class TestCase(unittest.TestCase):
            @pytest.fixture(autouse=True)
            def connect(self, client):
                self.client = client

            def test_subtests(self):
                for key in "ab":
                    with self.subTest(key):
                        self.client.set(key, 1)

        ended = []

        @pytest.fixture
        def slow_teardown(request):
            yield
            ended.append(1)
            if len(ended) in (3, 5):  # The run with the fault, and its repeat.
                signal.pause()

        @pytest.mark.timeout(3)
        def test_timeout(client, slow_teardown):
            client.set("k", 1)
        '''
    )
    options = "--hashslot-explore", "--hashslot-explore-faults=lost-reply", "--doctest-modules", "--junitxml=out.xml"
    result = run.runpytest_subprocess(*options, "-o", "usefixtures=redis_node_proc", "-v")
    outcomes = result.parseoutcomes()
    assert [outcomes.get(name) for name in ("passed", "failed", "xfailed", "errors")] == [3, 3, 1, None]
    result.stdout.fnmatch_lines_random(
        [
            "Error: *An error was logged.",
            "*documented: 1 run with faults at 1 request passed.",
            "*test_given: 1 run with faults at 1 request passed.",
            "Error: *RunTimeout: The run did not end within 3 s.",
        ]
    )
    assert f'tests="{7 + 2 * (pytest.version_tuple >= (9,))}"' in (run.path / "out.xml").read_text()
