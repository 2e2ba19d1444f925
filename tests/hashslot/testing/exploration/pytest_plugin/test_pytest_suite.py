"""The exploration of a suite: unstable findings, accepted findings, the budget, time limits and interrupts."""

import os

import pytest

pytestmark = pytest.mark.real
pytest_plugins = ["pytester"]

EXPLORE = ("--hashslot-explore", "--hashslot-explore-faults=lost-reply", "--hashslot-explore-strict")
BUDGET, ACCEPT, UPDATE = "--hashslot-explore-budget=10m", "--hashslot-explore-accept=known.txt", "--hashslot-explore-update"
SHOP = """
import uuid

def order(client):
    client.set("last", 1)
    return client.incr(uuid.uuid4().hex)
"""
TESTS = """
from shop import order

def test_asserted(redis_node):
    assert order(redis_node) == 1

def test_looked_up(redis_node):
    {1: "first"}[order(redis_node)]
"""
ENTRY = "shop.py::order | double write | INCRBY | return client.incr(uuid.uuid4().hex)"
CUT_SHORT = "The exploration was cut short"
SLOW_CLOCK = """
import pytest
from importlib import import_module
pytest_budget = import_module("hashslot.testing.exploration.pytest_plugin.pytest_budget")
calls = []

def pytest_configure(config):
    patch = pytest.MonkeyPatch()
    patch.setattr(pytest_budget, "ticks_ns", lambda: len(calls) * 300 * 10**9)
    config.add_cleanup(patch.undo)

def pytest_runtest_call(item):
    calls.append(item)
"""
"""A conftest.py with which each run takes five minutes of the budget."""
with_and_without_budget = pytest.mark.parametrize("options", [EXPLORE, (*EXPLORE, BUDGET)], ids=["whole", "budget"])


@with_and_without_budget
def test_accepted_finding_survives_edits_and_a_new_one_in_its_function_fails(run, options):
    run.makepyfile(shop=SHOP, test_shop=TESTS)
    file = run.path / "known.txt"
    assert run.runpytest_inprocess(*options, ACCEPT, UPDATE, "-k", "asserted").ret == 0
    assert file.read_text().splitlines()[1:] == [ENTRY]

    run.makepyfile(shop="import os\n" + SHOP.replace("incr(", "incr(  # Counts.\n        "))
    result = run.runpytest_inprocess(*options, ACCEPT)
    result.assert_outcomes(passed=2)
    result.stdout.fnmatch_lines(["2 further runs failed with an accepted*", "Accepted findings *: 1 occurred, 0 gone*"])

    run.makepyfile(shop=SHOP.replace('set("last", 1)', 'incr("last")'))
    result = run.runpytest_inprocess(*options, ACCEPT, "--junitxml=out.xml")
    assert result.ret == pytest.ExitCode.TESTS_FAILED
    result.stdout.fnmatch_lines(["Not accepted: shop.py::order | double write | INCRBY | client.incr('last')"])
    assert "A write took effect twice" in (run.path / "out.xml").read_text()


@with_and_without_budget
def test_entry_that_no_longer_occurs_is_reported_and_an_update_removes_it(run, options):
    run.makepyfile(shop=SHOP, test_shop=TESTS)
    gone = ["shop.py::order | double write | SET | client.set('last', 1)", "shop.py::pay | missing TTL | SET | pay()"]
    file = run.makefile(".txt", known="\n".join(["# Harmless.", ENTRY, *gone]))
    result = run.runpytest_inprocess(*options, ACCEPT, UPDATE)
    result.stdout.fnmatch_lines([f"No longer occurs: {entry}" for entry in gone])
    assert file.read_text().splitlines() == ["# Harmless.", ENTRY]


@pytest.mark.parametrize("narrowing", ["test_lax.py", "--ignore=test_strict.py", "--hashslot-explore-faults=closed"])
def test_update_keeps_an_entry_whose_test_or_fault_is_left_out(run, narrowing):
    test = "from shop import claim\ndef test_claim(redis_node):\n    {}claim(redis_node)"
    shop = "def claim(client):\n    return client.setnx('lock', 1)"
    run.makepyfile(shop=shop, test_lax=test.format(""), test_strict=test.format("assert "))
    entry = "shop.py::claim | failure after lost-reply | SETNX | return client.setnx('lock', 1)"
    file = run.makefile(".txt", known=entry)
    assert run.runpytest_inprocess(*EXPLORE, ACCEPT, UPDATE, narrowing).ret == 0
    assert file.read_text().splitlines() == [entry]


def test_finding_is_the_same_in_a_test_that_changes_the_directory(run):
    moved = "def test_moved(redis_node, monkeypatch):\n    monkeypatch.chdir('..')\n    order(redis_node)"
    run.makepyfile(shop=SHOP, test_shop=TESTS + moved)
    run.makefile(".txt", known=ENTRY)
    result = run.runpytest_inprocess(*EXPLORE, BUDGET, ACCEPT)
    result.assert_outcomes(passed=3)
    result.stdout.fnmatch_lines(["Tried 2 of 2 *"])


def test_accepted_hangs_do_not_hide_a_later_finding(run):
    run.makepyfile(
        test_lock="""
        def test_lock(redis_node):
            if not redis_node.setnx("lock", 1):
                redis_node.blpop("never", 0)
            redis_node.incr("n")
        """
    )
    run.makefile(
        ".txt", known="test_lock.py::test_lock | failure after lost-reply | SETNX | if not redis_node.setnx('lock', 1):"
    )
    result = run.runpytest_subprocess(
        *EXPLORE, ACCEPT, "--hashslot-explore-also=crash-after", "--hashslot-explore-run-timeout=3"
    )
    assert result.ret == pytest.ExitCode.TESTS_FAILED
    result.stdout.fnmatch_lines(["2 further runs failed with an accepted*", "Not accepted: * | double write | INCRBY | *"])


def test_thread_that_a_fault_leaves_waiting_does_not_keep_pytest_from_exiting(run):
    run.makepyfile(
        """
        import threading

        def test_worker(redis_node):
            done = threading.Event()
            worker = threading.Thread(target=done.wait)
            worker.start()
            assert not worker.daemon
            redis_node.set("a", 1)
            done.set()
        """
    )
    result = run.runpytest_subprocess(BUDGET, "--hashslot-explore-faults=downtime", timeout=120)
    assert result.ret == 0
    result.stdout.fnmatch_lines(["*1 ended when the injected error reached the test."])


def test_different_transactions_and_scripts_from_one_line_are_different_combinations(run):
    run.makepyfile(
        """
        import pytest

        @pytest.mark.parametrize("commands", ["set", "set set", "set sadd"])
        def test_transaction(redis_node, commands):
            pipeline = redis_node.pipeline()
            for command in commands.split():
                pipeline.execute_command(command, command, 1)
            pipeline.execute()

        @pytest.mark.parametrize("command", ["set", "set", "sadd"])
        def test_script(redis_node, command):
            redis_node.register_script(f"redis.call('{command}', KEYS[1], 1)")(["a"])
        """
    )
    run.runpytest_inprocess(*EXPLORE, BUDGET).stdout.fnmatch_lines(["Tried 4 of 4 *"])


def test_budget_that_ends_lists_the_rest_and_calls_no_untried_entry_gone(run):
    run.makeconftest(SLOW_CLOCK)
    run.makepyfile(shop=SHOP, test_shop=TESTS.partition("def test_looked_up")[0])
    file = run.makefile(".txt", known=ENTRY)
    result = run.runpytest_inprocess(*EXPLORE, BUDGET, ACCEPT, "--hashslot-explore-untried")
    assert result.ret == 0
    result.stdout.fnmatch_lines(
        ["Not tried: shop.py:5 INCRBY lost-reply", "Tried 1 of 2 *", "*0 occurred, 0 gone, and 1 not fully checked."]
    )
    assert result.outlines[-1] == f"{CUT_SHORT}: it tried 1 of 2 runs (50 %). All would take about 15min."
    update = run.runpytest_inprocess(*EXPLORE, "--hashslot-gate", BUDGET, ACCEPT, UPDATE)
    assert update.ret == 0 and file.read_text().splitlines() == [ENTRY]
    update.stdout.fnmatch_lines(
        ["Updating known.txt: run 1, and at least 2 to go.*", "Tried 1 of 2 *", "The file may lack *left out 1 run. Update*"]
    )
    complete = run.runpytest_inprocess(*EXPLORE, BUDGET, ACCEPT, UPDATE)
    complete.stdout.fnmatch_lines(["Tried 2 of 2 * (100 %)."])
    assert CUT_SHORT not in complete.stdout.str()


def test_share_counts_the_runs_of_each_test_that_reaches_a_line(run):
    run.makeconftest(SLOW_CLOCK)
    test = (
        "import pytest, shop\n@pytest.mark.parametrize('n', range(4))\ndef test_save(redis_node, n): shop.save(redis_node)"
    )
    run.makepyfile(shop="def save(client): client.set('a', 1)", test_shop=test)
    result = run.runpytest_inprocess(*EXPLORE, "--hashslot-explore-budget=25m")
    assert result.ret == 0 and "100 %" not in result.stdout.str()
    result.stdout.fnmatch_lines(["Tried 1 of 1 combinations *, each in at least one test."])
    assert result.outlines[-1].startswith(
        (f"{CUT_SHORT}: it tried 1 of 4 runs (25 %)", f"{CUT_SHORT}: it tried 2 of 4 runs")
    )


@with_and_without_budget
@pytest.mark.parametrize("workers", [0, 2])
def test_last_line_counts_the_runs_that_max_runs_has_left_out(run, options, workers):
    run.makepyfile(
        """
        import pytest

        @pytest.mark.parametrize("key", "ab")
        def test_writes(redis_node, key):
            redis_node.set(key, 1)
            redis_node.set(key, 2)
            redis_node.set(key, 3)
        """
    )
    result = run.runpytest_subprocess(*options, "--hashslot-explore-max-runs=1", f"-n{workers}")
    assert result.ret == 0
    assert result.outlines[-1].startswith(f"{CUT_SHORT}: it tried 2 of 6 runs (33 %). All would take about ")


@pytest.mark.parametrize(
    ("options", "share"),
    [(EXPLORE, "1 of 4 runs (25 %), judging by 1 of 2 tests"), ((*EXPLORE, BUDGET), "1 of 2 runs (50 %)")],
    ids=["whole", "budget"],
)
def test_last_line_of_an_interrupted_session_allows_for_the_tests_that_have_not_run(run, options, share):
    run.makepyfile(
        """
        def test_lock(redis_node):
            redis_node.set("a", 1)
            if not redis_node.setnx("lock", 1):
                raise KeyboardInterrupt

        def test_other():
            pass
        """
    )
    result = run.runpytest_inprocess(*options, no_reraise_ctrlc=True)
    assert result.ret == pytest.ExitCode.INTERRUPTED
    assert result.outlines[-1].startswith(f"{CUT_SHORT}: it tried {share}. All would take about ")


@with_and_without_budget
def test_last_line_gives_no_share_if_the_first_test_is_interrupted(run, options):
    run.makepyfile("def test_stop(redis_node): raise KeyboardInterrupt")
    result = run.runpytest_inprocess(*options, no_reraise_ctrlc=True)
    assert result.outlines[-1].startswith(f"{CUT_SHORT}, too early to estimate")


@with_and_without_budget
def test_interrupted_update_adds_the_findings_so_far_and_removes_nothing(run, options):
    run.makepyfile(
        shop=SHOP + "def lock(client): return client.set('lock', 'me', nx=True)",
        test_shop="""
        from shop import lock, order

        def test_order(redis_node):
            order(redis_node)
            if not lock(redis_node):
                raise KeyboardInterrupt
        """,
    )
    removed = "shop.py::pay | missing TTL | SET | pay()"
    file = run.makefile(".txt", known=removed)
    result = run.runpytest_inprocess(*options, ACCEPT, UPDATE, no_reraise_ctrlc=True)
    assert result.ret == pytest.ExitCode.INTERRUPTED
    assert file.read_text().splitlines() == [removed, ENTRY]
    result.stdout.fnmatch_lines(["Updating known.txt: run 1*", "Wrote *1 finding added, 0 removed.", "*file is partial*"])


def test_budget_that_tries_no_fault_fails(run):
    run.makepyfile(shop=SHOP, test_shop=TESTS)
    result = run.runpytest_inprocess("--hashslot-explore-budget=0.001")
    assert result.ret == pytest.ExitCode.TESTS_FAILED
    result.stdout.fnmatch_lines(["Error: no fault was tried*"])


def test_budget_explores_an_xfail_only_if_it_is_strict(run):
    run.makepyfile(
        """
        import pytest

        @pytest.mark.parametrize("key", [pytest.param("n", marks=pytest.mark.xfail(strict=each)) for each in (True, False)])
        def test_count(redis_node, key):
            assert redis_node.incr(key) == 1
        """
    )
    result = run.runpytest_inprocess(*EXPLORE, BUDGET)
    result.assert_outcomes(xfailed=1, xpassed=1)
    assert result.ret == 0


def test_workers_share_a_budget_and_keep_their_session_fixtures(run):
    run.makeconftest(
        """
        import os, pathlib, pytest

        @pytest.fixture(scope="session", autouse=True)
        def once():
            pathlib.Path(str(os.getpid())).touch(exist_ok=False)
        """
    )
    case = """
        import unittest, pytest

        class TestCase(unittest.TestCase):
            @pytest.fixture(autouse=True)
            def connect(self, redis_node):
                self.client = redis_node

            def test_subtest(self):
                with self.subTest():
                    self.client.set("k", 1)
        """
    run.makepyfile(shop=SHOP, test_case=case, test_shop=TESTS, test_more=TESTS)
    result = run.runpytest_subprocess(*EXPLORE, BUDGET, "-n2")
    assert result.ret == pytest.ExitCode.TESTS_FAILED
    result.assert_outcomes(passed=5, failed=4)
    result.stdout.fnmatch_lines(["Warning in * and 1 more", "Tried 3 of 3 * (100 %)."])


def test_budget_leaves_out_a_test_that_depends_on_the_order(run):
    run.makepyfile(
        """
        state = []

        def test_early(redis_node):
            assert redis_node.set("a", 1) and not state

        def test_late(redis_node):
            state.append(redis_node.set("b", 1))

        def test_third_run(redis_node, runs=[]):
            runs.append(redis_node.set("c", 1))
            assert len(runs) < 3
        """
    )
    result = run.runpytest_inprocess(*EXPLORE, BUDGET)
    result.assert_outcomes(passed=3)
    result.stdout.fnmatch_lines(["Incomplete, in *test_early and 1 more: The test fails without*", "Tried 2 of 3 *"])


@with_and_without_budget
def test_failure_and_warning_that_do_not_repeat_are_unstable(run, options):
    run.makepyfile(
        """
        import collections, pytest
        runs = collections.Counter()

        @pytest.mark.parametrize("failing", [(2,), (3,), (4,), (3, 4, 6)])
        def test_failure(redis_node, failing):
            runs[failing] += 1
            redis_node.set("a", 1)
            assert runs[failing] not in failing

        def test_warning(redis_node):
            runs["ttl"] += 1
            redis_node.set("a", 1, ex=None if runs["ttl"] == 3 else 600)
        """
    )
    result = run.runpytest_inprocess(*options)
    result.assert_outcomes(passed=5)
    result.stdout.fnmatch_lines_random(["Unstable in *::test_failure*", "Unstable in *::test_warning"])


@with_and_without_budget
@pytest.mark.parametrize("arguments", ["method='signal'", "method='thread', func_only=True"])
def test_limit_of_pytest_timeout_ends_one_run_and_the_others_follow(run, options, arguments):
    run.makepyfile(
        f"""
        import pytest

        def test_start(redis_node):
            pass

        @pytest.mark.timeout(3, {arguments})
        def test_lock(redis_node):
            if not redis_node.set("lock", "me", nx=True):
                redis_node.blpop("never", 0)
            redis_node.incr("n")
        """
    )
    result = run.runpytest_subprocess(*options)
    assert result.ret == pytest.ExitCode.TESTS_FAILED
    result.stdout.fnmatch_lines(["Warning: A write took*", "Error: *RunTimeout: The run did not end within [23][. ]*"])


@pytest.mark.skipif(os.name != "posix", reason="needs SIGTERM")
@with_and_without_budget
@pytest.mark.parametrize(
    ("stop", "workers"), [("signal.raise_signal(signal.SIGTERM)", 0), ("stop_launcher()", 0), ("stop_launcher()", 1)]
)
def test_swallowed_signal_or_lost_launcher_ends_with_the_findings_so_far(run, options, stop, workers):
    run.makepyfile(
        f"""
        import contextlib, signal, pytest

        @pytest.fixture(scope="session")
        def stop_launcher(redis_node_proc):
            process = redis_node_proc._parts.group._launcher.close.args[0]
            yield lambda: process.terminate() or process.wait()
            redis_node_proc.reset()

        def test_stop(redis_node, stop_launcher):
            redis_node.incr("n")
            if not redis_node.set("lock", "me", nx=True):
                with contextlib.suppress(BaseException):
                    {stop}
            redis_node.set("a", 1)
        """
    )
    result = run.runpytest_subprocess(*options, f"-n{workers}")
    assert result.ret == pytest.ExitCode.INTERRUPTED
    result.stdout.fnmatch_lines(["Warning: A write took effect twice*"])
    assert result.outlines[-1].startswith(CUT_SHORT)
    output = result.stdout.str() + result.stderr.str()
    assert "Traceback" not in output and "INTERNALERROR" not in output


@pytest.mark.parametrize(
    ("option", "message"),
    [
        ("--hashslot-explore-budget=soon", "*'soon' is not a time*"),
        ("--hashslot-explore-budget=0s", "*is not a time above 0*"),
        ("--hashslot-explore-untried", "*Add --hashslot-explore-budget."),
        (UPDATE, "*Add --hashslot-explore-accept FILE."),
        (ACCEPT, "*known.txt: The file does not exist*"),
        ("--hashslot-explore-accept=tox.ini", "*is not `function | problem*"),
    ],
)
def test_invalid_option_is_a_usage_error(run, option, message):
    result = run.runpytest_inprocess("--hashslot-explore", option)
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    result.stderr.fnmatch_lines([message])


def test_hang_and_failed_assertion_after_one_fault_are_one_finding(run):
    run.makepyfile(
        lock="def claim(client): return client.setnx('lock', 1)",
        test_lock="""
        from lock import claim
        def test_asserts(redis_node): assert claim(redis_node)
        def test_waits(redis_node): claim(redis_node) or redis_node.blpop("never", 0)
        """,
    )
    assert run.runpytest_subprocess(*EXPLORE, ACCEPT, UPDATE, "-k", "asserts").ret == pytest.ExitCode.OK
    result = run.runpytest_subprocess(*EXPLORE, ACCEPT, "-k", "waits", "--hashslot-explore-run-timeout=3")
    assert result.ret == pytest.ExitCode.OK and "1 occurred" in result.stdout.str()


def test_update_replaces_a_prefix_entry_with_ones_that_hide_no_other_key(run):
    source = """
        import random, socket, string

        def send(server, request):
            for _ in range(2):
                with socket.create_connection((server.host, server.port)) as connection:
                    connection.sendall(request.encode() + b"\\r\\n")
                    if connection.recv(100):
                        return

        def test_shop(redis_node_proc):
            send(redis_node_proc, "INCR shop:views:" + "".join(random.choices(string.ascii_lowercase, k=12)))
        """
    run.makepyfile(test_shop=source)
    file = run.makefile(".txt", known="unknown | double write | INCR | shop:*")
    released = run.runpytest_inprocess(*EXPLORE, ACCEPT)
    assert released.ret == 0
    released.stdout.fnmatch_lines(["Accepted findings *: 1 occurred, 0 gone*", "Covers a whole prefix*"])
    run.runpytest_inprocess(*EXPLORE, ACCEPT, UPDATE)
    assert file.read_text().splitlines() == ["unknown | double write | INCR | key shop:views:*"]

    run.makepyfile(test_shop=source + '    send(redis_node_proc, "INCR shop:balance:ann")')
    result = run.runpytest_inprocess(*EXPLORE, ACCEPT)
    assert result.ret == pytest.ExitCode.TESTS_FAILED
    result.stdout.fnmatch_lines(["Accepted findings *: 1 occurred*", "Not accepted: * | INCR | key shop:balance:ann"])


@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
@with_and_without_budget
def test_forked_child_that_an_injected_error_reaches_ends_with_status_1(run, options):
    run.makepyfile(
        """
        import os, redis

        def test_fork(redis_node_proc):
            if not (pid := os.fork()):
                redis.Redis(redis_node_proc.host, redis_node_proc.port, retry=None).set("a", 1)
                os._exit(0)
            with open("statuses", "a") as file:
                print(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), file=file)
        """
    )
    result = run.runpytest_subprocess(*options, timeout=120)
    assert result.ret == 0 and result.stdout.str().count("= fault exploration =") == 1
    assert set((run.path / "statuses").read_text().split()) == {"0", "1"}
