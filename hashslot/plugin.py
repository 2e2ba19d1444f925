"""The pytest plugin: the default fixtures, their options, and the hooks that isolate tests from each other.

pytest loads this module in every project that has hashslot installed. It must therefore import almost nothing, claim no
option that a project may define, and do nothing until a fixture starts a server.
"""

# Older versions of pytest evaluate the annotations of fixtures, whose types are not imported here.
from __future__ import annotations

import argparse
from collections import Counter
from collections.abc import Generator, Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import pytest

from hashslot import factories

if TYPE_CHECKING:
    from hashslot.testing.exploration.pytest_plugin.pytest_runs import ExploredTest

redis_cluster_proc = factories.redis_cluster_proc()
redis_cluster_noproc = factories.redis_cluster_noproc()
redis_cluster = factories.redis_cluster()
redis_cluster_async = factories.redis_cluster_async()
redis_node_proc = factories.redis_node_proc()
redis_node = factories.redis_node()
redis_node_async = factories.redis_node_async()
redis_sentinel_proc = factories.redis_sentinel_proc()
redis_sentinel = factories.redis_sentinel()
redis_sentinel_async = factories.redis_sentinel_async()

_PLAN_FLAGS = {
    "hashslot_plan": "List the requests to standalone fixtures that a cluster would reject, and propose hash tags.",
    "hashslot_plan_check": "Like --hashslot-plan, and fail if there is such a request, or nothing was recorded.",
    "hashslot_plan_strict": "Like --hashslot-plan-check, but an uncertain verdict fails too.",
}
_EXPLORE_OPTIONS = {
    "allow": "Further exceptions that count as the injected error, such as myapp.CacheError.",
    "faults": "The faults to try instead of the default ones, separated by commas.",
    "also": "Faults to try besides the default ones, such as lost-write.",
    "pairs": "Extend each run that passes by a second fault.",
    "timeout": "The client's timeout, such as 500ms, if it is not the socket_timeout of redis-py.",
    "ignore": "A glob pattern for keys whose requests get no faults. Repeatable.",
    "max_runs": "The limit on a test's runs with faults.  [default: 500]",
    "retry": "Make redis-py and valkey-py clients that never retry repeat a command once after a fault.",
    "strict": "Fail a test that has a warning.",
    "run_timeout": "The time limit of one run, such as 30s.  [default: from the run without faults]",
}
"""Help text of each option of `--hashslot-explore`. `also` becomes `--hashslot-explore-also` and `hashslot_explore_also`."""
_EXPLORE_SWITCHES = ("pairs", "retry", "strict")
_SUITE_OPTIONS = {
    "hashslot_explore_budget": ("TIME", "Explore the whole suite for this long, such as 60s, after its tests have run."),
    "hashslot_explore_accept": ("FILE", "The file of known findings, which are only counted."),
}
_SUITE_FLAGS = {
    "hashslot_explore_update": "Write the file of accepted findings. Obeys the budget only with --hashslot-gate.",
    "hashslot_explore_untried": "List the combinations of line, command and fault that the budget has left out.",
}
_GATE_BUDGET = "60s"
_SUITE_PLUGIN = "hashslot-explored-suite"
_TIMEOUT = pytest.StashKey[Any]()
"""The settings that pytest-timeout has for a test."""
_INTERRUPTED = pytest.StashKey[str]()
"""The report of the exploration that an interrupt has ended."""
_REFUSALS = pytest.StashKey[Counter[str]]()
"""The refused requests that pytest-xdist's workers have reported."""
_REFUSALS_OUTPUT = "hashslot_refusals"
_EXPLORED: dict[pytest.Item, ExploredTest] = {}
"""The tests whose exploration is in progress."""
_CALLED: set[pytest.Item] = set()
"""The tests whose body is running. A report for one of them is that of a subtest."""


# Options --------------------------------------------------------------------------------------------------------------


def pytest_addoption(parser: pytest.Parser) -> None:
    """Register each fixture option as a `--hashslot-*` flag and as a `hashslot_*` ini setting."""
    group = parser.getgroup("hashslot", "Redis servers and clusters for tests (hashslot)")
    for fixture, options in factories.OPTIONS.items():
        for name, help_text in options.items():
            dest = factories.get_option_name(fixture, name)
            action = "append" if name == "settings" else "store_true" if name in factories.SWITCHES else "store"
            group.addoption(_format_flag(dest), dest=dest, action=action, default=None, help=help_text)
            kind: Any = "linelist" if name == "settings" else None  # For an unset "string", pytest 7 returns [].
            parser.addini(dest, help_text, type=kind)
    group.addoption("--hashslot-explore", action="store_true", help="Run each test again with each fault at each request.")
    help_text = (
        f"Audit the whole suite: explore it with retry, strict, and a budget of {_GATE_BUDGET} unless another is set."
    )
    group.addoption("--hashslot-gate", action="store_true", help=help_text)
    group.addoption("--hashslot-replay", metavar="ID", type=_check_run_id, help="Inject only the faults of this run.")
    for name, help_text in _EXPLORE_OPTIONS.items():
        action = "append" if name == "ignore" else "store_true" if name in _EXPLORE_SWITCHES else "store"
        group.addoption(_format_flag(f"hashslot_explore_{name}"), action=action, default=None, help=help_text)
        kind = "bool" if name in _EXPLORE_SWITCHES else "string"
        parser.addini(f"hashslot_explore_{name}", help_text, type=kind)
    for dest, (metavar, help_text) in _SUITE_OPTIONS.items():
        group.addoption(_format_flag(dest), metavar=metavar, help=help_text)
        parser.addini(dest, help_text)
    for dest, help_text in _SUITE_FLAGS.items():
        group.addoption(_format_flag(dest), action="store_true", help=help_text)
    help_text = "Set this variable to the URL of redis_node_proc before collection, or to NAME={url}/1. Repeatable."
    group.addoption("--hashslot-env", action="append", metavar="NAME", help=help_text)
    parser.addini("hashslot_env", help_text, type="linelist")
    for dest, help_text in _PLAN_FLAGS.items():
        group.addoption(_format_flag(dest), action="store_true", help=help_text)
    help_text = "A known problem that --hashslot-plan only counts, such as single-node:KEYS. Can be repeated."
    group.addoption("--hashslot-plan-accept", action="append", metavar="KIND[:COMMAND[:KEYS]]", help=help_text)
    parser.addini("hashslot_plan_accept", help_text, type="linelist")


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker, check the options of `--hashslot-explore`, and prepare `--hashslot-env` and `--hashslot-plan`."""
    config.addinivalue_line("markers", "hashslot_explore(**options): the options of --hashslot-explore for this test.")
    _skip_assertion_rewriting(config)
    _check_target(config)
    _configure_exploration(config)
    _set_environment(config, config.option)  # In case a conftest.py has loaded this plugin.
    if config in factories.ENVIRONMENTS:
        config.addinivalue_line("usefixtures", "redis_node_proc")
    if any(config.getoption(dest, False) for dest in _PLAN_FLAGS):
        from hashslot.testing.suite_plan.hooks import SuitePlanner

        config.pluginmanager.register(SuitePlanner(factories.read_target_option(config)), factories.PLANNER_PLUGIN)


def _skip_assertion_rewriting(config: pytest.Config) -> None:
    """Let the rest of hashslot be imported from its bytecode.

    pytest compiles all modules of a plugin's distribution again, to rewrite their assertions. In a new or read-only
    environment, that takes about as long as starting a cluster. pytest has no public way to exempt a package, so this
    does nothing if its internals differ.
    """
    hook = getattr(config.pluginmanager, "rewrite_hook", None)
    if isinstance(packages := getattr(hook, "_must_rewrite", None), set):
        packages.discard("hashslot")


def _check_target(config: pytest.Config) -> None:
    """Check the file of `--hashslot-target` before any test runs. Raises: pytest.UsageError if it is invalid."""
    if target := factories.read_target_option(config):
        from hashslot.node.settings.target_file import TargetError, load_target

        try:
            load_target(target)
        except TargetError as error:
            raise pytest.UsageError(f"--hashslot-target: {error}") from None


def _configure_exploration(config: pytest.Config) -> None:
    """Validate the `--hashslot-explore` options, and register the session-wide `ExploredSuite` plugin if it is needed."""
    if config.getoption("hashslot_gate", False):
        option = config.option
        option.hashslot_explore_retry = option.hashslot_explore_strict = True
        budget = option.hashslot_explore_budget or config.getini("hashslot_explore_budget")
        option.hashslot_explore_budget = budget or _GATE_BUDGET
    if config.getoption("hashslot_explore_budget", None):
        config.option.hashslot_explore = True
    if config.getoption("hashslot_explore", False):
        from hashslot.testing.exploration.pytest_plugin.pytest_options import read_options

        read_options(config)
    has_flag = any(config.getoption(dest, None) for dest in ("hashslot_explore", *_SUITE_OPTIONS, *_SUITE_FLAGS))
    if (has_flag or config.getini("hashslot_explore_accept")) and not config.getoption("hashslot_replay", None):
        from hashslot.testing.exploration.pytest_plugin.pytest_suite import ExploredSuite

        config.pluginmanager.register(ExploredSuite(config, _EXPLORED), _SUITE_PLUGIN)


def _set_environment(config: pytest.Config, flags: argparse.Namespace) -> None:
    """Set the variables of `--hashslot-env`, once. `flags` has the command line, as far as it has been parsed.

    Raises: pytest.UsageError if the options are invalid.
    """

    def read(name: str) -> Any:
        """Return the value of the pytest option `name` from the command line or, failing that, from the ini file."""
        return getattr(flags, name, None) or config.getini(name)

    if config in factories.ENVIRONMENTS or not read("hashslot_env"):
        return
    from hashslot.testing.environment import ServerEnvironment

    port = read("hashslot_node_port").strip() or "0"
    if not (port.isdecimal() and int(port) < 2**16):
        raise pytest.UsageError(f"hashslot_node_port: {port!r} is not a port")
    if str(read("hashslot_node_tls")).lower() in ("true", "yes", "1"):
        raise pytest.UsageError("--hashslot-env cannot name TLS files before they exist. Set the variable in a fixture.")
    # A variable that a flag had displaced from the ini file would leave the application on its default server.
    assignments = [*config.getini("hashslot_env"), *read("hashslot_env")]
    factories.ENVIRONMENTS[config] = ServerEnvironment(assignments, int(port), read("hashslot_node_password"))
    config.add_cleanup(factories.ENVIRONMENTS[config].close)


def _check_run_id(text: str) -> str:
    """Check that `text`, the value of `--hashslot-replay`, is the ID of a run, and return it.

    Raises: pytest.UsageError if it is not the ID of a run.
    """
    from hashslot.testing.exploration.faults import RunPlan

    try:
        RunPlan.parse(text)
    except ValueError as error:
        raise pytest.UsageError(f"--hashslot-replay: {error}") from None
    return text


def _format_flag(dest: str) -> str:
    """Return the command-line flag for the ini setting `dest`, with hyphens, and with "settings" as "setting"."""
    return "--" + dest.replace("_settings", "_setting").replace("_", "-")


@pytest.hookimpl(hookwrapper=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> Iterator[None]:
    """Set the environment variables of `--hashslot-env` before pytest loads the conftest.py files."""
    with suppress(pytest.UsageError):  # `pytest_configure` raises it again, where pytest reports it without a warning.
        _set_environment(early_config, early_config.known_args_namespace)
    yield


# Isolation and reports ------------------------------------------------------------------------------------------------


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Reset the running servers before any of the test's fixtures is set up."""
    if session := factories.SESSIONS.get(item.config):
        session.reset_all()


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(fixturedef: Any, request: pytest.FixtureRequest) -> Generator[None, Any]:
    """Keep what a session, package, module or class fixture writes to the servers, for as long as that fixture lasts."""
    is_wide = fixturedef.scope != "function"
    before = {}
    if session := factories.SESSIONS.get(request.config):
        session.reset_all()
        before = session.read_changes() if is_wide else {}
    outcome = yield
    if is_wide and outcome.excinfo is None and (session := factories.SESSIONS.get(request.config)):
        session.keep_changes(before, request)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> Iterator[None]:
    """Note that the servers need a reset, after the test's fixtures have been torn down."""
    yield
    if session := factories.SESSIONS.get(item.config):
        session.end_test(is_last=nextitem is None)


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Generator[None, Any]:
    """Before pytest reports on a test that explores faults, rerun the test with those faults and attach the outcome.

    For any other failed test, add the servers' faults, commands and log lines to the report.
    """
    explored = _EXPLORED.get(item)
    summary = None
    is_repeat = False
    if explored is not None and item in _CALLED:
        explored.record(call)
        if is_repeat := explored.is_finishing:  # The exploration reports the subtests of later runs.
            call.excinfo = None
    elif explored is not None and not explored.is_finishing:
        try:
            summary = explored.finish(call, factories.SESSIONS.get(item.config))
        except KeyboardInterrupt, pytest.exit.Exception:
            item.config.stash[_INTERRUPTED] = f"{item.nodeid}: {explored.describe_stop('interrupted')}"
            raise
        finally:
            del _EXPLORED[item]
    if item not in _EXPLORED and item.config.getoption("hashslot_explore", False):
        from hashslot.testing.exploration.pytest_plugin.pytest_phases import stop_if_interrupted

        stop_if_interrupted(call, factories.SESSIONS.get(item.config))
    report = (yield).get_result()
    if is_repeat:
        report.hashslot_is_repeat = True
        report.when = "repeat"  # JUnit reports count each passed "call".
    elif summary is not None:
        report.hashslot_exploration = summary  # pytest-xdist passes it on.
    elif report.failed and item not in _EXPLORED and (session := factories.SESSIONS.get(item.config)):
        replay = item.config.getoption("hashslot_replay", None)
        report.sections.extend(session.list_report_sections(getattr(item, "fixturenames", ()), replay))
        if not replay and (hint := session.explain_failure(report.longreprtext)):
            report.sections.append(("hashslot: hint", hint))


# Fault exploration ----------------------------------------------------------------------------------------------------


def _get_exploration(item: pytest.Item) -> ExploredTest:
    """Return the `ExploredTest` that reruns the test `item` with faults, creating it on first use."""
    from hashslot.testing.exploration.pytest_plugin.pytest_runs import ExploredTest

    if item not in _EXPLORED:
        suite: Any = item.config.pluginmanager.get_plugin(_SUITE_PLUGIN)
        _EXPLORED[item] = ExploredTest(item, suite, item.stash.get(_TIMEOUT, None))
    return _EXPLORED[item]


@pytest.hookimpl(optionalhook=True, tryfirst=True)
def pytest_timeout_set_timer(item: pytest.Item, settings: Any) -> bool | None:
    """Store pytest-timeout's `settings` for the test `item`, so that its reruns with faults get the same limit.

    The fault exploration enforces that limit itself, so that it can continue after a run has hung.
    """
    item.stash[_TIMEOUT] = settings
    return True if settings.func_only and item in _EXPLORED and _EXPLORED[item].is_finishing else None


@pytest.hookimpl(hookwrapper=True, trylast=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, Any]:
    """Register `item` as the running test while pytest calls it, so that `explore()` can find it.

    With --hashslot-explore, the test's whole body is treated as if it were inside `with explore():`.
    """
    from hashslot.testing.exploration.current import RUN_GETTERS

    if item.config.getoption("hashslot_explore", False) and (session := factories.SESSIONS.get(item.config)):
        _get_exploration(item).explore_whole_body(session)
    RUN_GETTERS.append(lambda: _get_exploration(item).run)
    _CALLED.add(item)
    outcome = yield
    _CALLED.remove(item)
    RUN_GETTERS.pop()
    if item in _EXPLORED:
        from hashslot.testing.exploration.containment.forks import exit_if_forked

        exit_if_forked(_EXPLORED[item].pid, outcome.excinfo[1] if outcome.excinfo else None)
        try:
            _EXPLORED[item].run.whole_body.close()
        except Exception as error:
            outcome.force_exception(error)


@pytest.hookimpl(tryfirst=True)
def pytest_report_teststatus(report: pytest.TestReport) -> tuple[str, str, str] | None:
    """Show a test as INCOMPLETE, and count it as skipped, if some of its runs with faults are missing.

    The reports of subtests from reruns are hidden.
    """
    if hasattr(report, "hashslot_is_repeat"):
        return "", "", ""
    return ("skipped", "I", "INCOMPLETE") if getattr(report, "hashslot_exploration", {}).get("is_incomplete") else None


def _list_explored_reports(terminalreporter: Any) -> list[Any]:
    """Return the reports of the tests that have been explored, or left out with a reason."""
    return [each for reports in terminalreporter.stats.values() for each in reports if hasattr(each, "hashslot_exploration")]


def _has_missed_replay(config: pytest.Config) -> bool:
    """Return whether `--hashslot-replay` was given, and no test has performed that run."""
    terminalreporter = config.pluginmanager.get_plugin("terminalreporter")
    if not config.getoption("hashslot_replay", None) or terminalreporter is None or hasattr(config, "workerinput"):
        return False
    has_run = _list_explored_reports(terminalreporter) or terminalreporter.stats.keys() & {"failed", "xfailed"}
    return not has_run and not config.getoption("collectonly")


@pytest.hookimpl(tryfirst=True)
def pytest_sessionfinish(session: pytest.Session) -> None:
    """Tear down the fixtures if a fault exploration was interrupted, and check the result of `--hashslot-replay`.

    The session fails if the fault to replay was never injected, because the test may have used another server.
    """
    config: Any = session.config
    is_exploring = _INTERRUPTED in config.stash or config.getoption("hashslot_explore", False)
    if is_exploring and session.exitstatus == pytest.ExitCode.INTERRUPTED:
        from hashslot.testing.exploration.pytest_plugin.pytest_phases import tear_down_fixtures

        tear_down_fixtures(session, None)  # Without their servers they may fail, and pytest would then print no summary.
    if _INTERRUPTED in config.stash and hasattr(config, "workeroutput"):
        config.workeroutput[__name__] = config.stash[_INTERRUPTED]
    if hasattr(config, "workeroutput") and config in factories.SESSIONS:
        config.workeroutput[_REFUSALS_OUTPUT] = dict(factories.SESSIONS[config].refusals)
    if _has_missed_replay(session.config) and session.exitstatus == pytest.ExitCode.OK:
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any) -> None:
    """Copy the refused requests and the report of an interrupted exploration from the pytest-xdist worker `node`."""
    node.config.stash.setdefault(_REFUSALS, Counter()).update(getattr(node, "workeroutput", {}).pop(_REFUSALS_OUTPUT, {}))
    if report := getattr(node, "workeroutput", {}).get(__name__):
        node.config.stash[_INTERRUPTED] = report


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_terminal_summary(terminalreporter: Any) -> Iterator[None]:
    """Print the sections of pytest's summary on refused requests, and on the findings and gaps of a fault exploration."""
    reports = _list_explored_reports(terminalreporter)
    for report in reports:
        _shorten_failure(report)
    yield
    _print_refusals(terminalreporter)
    if lines := _list_summary_lines(terminalreporter.config, reports):
        terminalreporter.section("fault exploration")
        terminalreporter.line("\n".join(lines))


def _print_refusals(terminalreporter: Any) -> None:
    """Print the "target" section of pytest's summary, if a target has refused anything."""
    config = terminalreporter.config
    session = factories.SESSIONS.get(config)
    if refusals := session.refusals if session else config.stash.get(_REFUSALS, None):
        from hashslot.testing.target_summary import format_refusals

        terminalreporter.section("target")
        terminalreporter.line("\n".join(format_refusals(refusals)))


def _shorten_failure(report: Any) -> None:
    """Remove the findings from the `report` of an explored test, because the summary lists them grouped."""
    outcome = report.hashslot_exploration
    if not (report.failed and outcome["entries"]):
        return
    if outcome["is_whole_body"]:  # Other reporters, such as JUnit's, have received the full text.
        report.longrepr = outcome["summary"]
        report.sections = []
    elif hasattr(report.longrepr, "reprcrash"):  # In CI and with -vv, the short summary repeats the whole message.
        report.longrepr.reprcrash.message = report.longrepr.reprcrash.message.partition("\n")[0]


def _list_summary_lines(config: Any, reports: list[Any]) -> list[str]:
    """Return the lines of the "fault exploration" section, for the `reports` of the explored tests."""
    lines: list[str] = []
    suite = config.pluginmanager.get_plugin(_SUITE_PLUGIN)
    outcomes = {report.nodeid: report.hashslot_exploration for report in reports} | (suite.outcomes if suite else {})
    if outcomes:
        from hashslot.testing.exploration.pytest_plugin.pytest_summary import format_summary

        lines += format_summary(outcomes, is_verbose=config.getoption("verbose") > 0)
    if _INTERRUPTED in config.stash:
        lines.append(config.stash[_INTERRUPTED])
    elif _has_missed_replay(config):
        lines.append("Error: the replay has injected no fault. Repeat the options that start hashslot's servers.")
    elif config.getoption("hashslot_explore", False) and not outcomes and not config.getoption("hashslot_replay"):
        lines.append("No test was explored. A test must pass, and send requests to a hashslot fixture.")
    if suite:
        lines += suite.lines
    return lines
