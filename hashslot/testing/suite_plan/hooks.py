"""The pytest hooks of `--hashslot-plan`. With pytest-xdist, each worker records, and the controller reports."""

from collections.abc import Iterator
from typing import Any

import pytest

from hashslot.node.settings.target import Target
from hashslot.plan.options import PlanError
from hashslot.testing.suite_plan.recording import SuiteRecorder
from hashslot.testing.unittest_cases import surround_test_method

_OUTPUT_NAME = "hashslot_plan"
_ACCEPT_OPTION = "hashslot_plan_accept"


class SuitePlanner:
    """The plugin that records a session, and ends it with the plan."""

    def __init__(self, target_name: str) -> None:
        """Create the pytest plugin that records the tests' commands and checks whether they would run on a cluster.

        `target_name` is the name or file of a managed service whose restrictions are checked too, or "".
        """
        self.recorder = SuiteRecorder(records_clusters=bool(target_name))
        self._target_name = target_name
        self._lines: list[str] = []
        self._failure = ""
        self._accept: list[str] = []
        self._target: Target | None = None

    def pytest_configure(self, config: pytest.Config) -> None:
        """Read the target and the accepted problems from the ini file and the command line.

        Raises: pytest.UsageError if one is invalid, so that no test runs in vain.
        """
        self._accept = [*config.getini(_ACCEPT_OPTION), *(config.getoption(_ACCEPT_OPTION) or ())]
        if not hasattr(config, "workerinput"):
            from hashslot.plan.acceptance import AcceptedProblems
            from hashslot.plan.refusals import read_target

            try:
                AcceptedProblems(self._accept)
            except PlanError as error:
                raise pytest.UsageError(f"--hashslot-plan-accept: {error}") from None
            try:
                self._target = read_target(self._target_name) if self._target_name else None
            except PlanError as error:
                raise pytest.UsageError(f"--hashslot-target: {error}") from None

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtestloop(self) -> Iterator[None]:
        """While the tests run, log each call to a Redis client with the source line that makes it."""
        with self.recorder.calls.observe():
            yield

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> Iterator[None]:
        """Record the Redis commands that are sent while the fixtures of the test `item` are set up."""
        with self.recorder.attribute_to(item.nodeid, is_body=False):
            yield

    pytest_runtest_teardown = pytest_runtest_setup

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_call(self, item: pytest.Item) -> Iterator[None]:
        """Record the Redis commands that the test `item` sends during pytest's call phase."""
        has_setup = surround_test_method(item, self.recorder.enter_body)
        with self.recorder.attribute_to(item.nodeid, is_body=not has_setup):
            yield

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node: Any) -> None:
        """Collect the commands that the xdist worker `node` has recorded.

        If it crashed, mark the recording as incomplete.
        """
        recordings, is_incomplete = getattr(node, "workeroutput", {}).pop(_OUTPUT_NAME, ([], True))
        self.recorder.recordings += recordings
        self.recorder.is_incomplete |= is_incomplete

    @pytest.hookimpl(trylast=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Check the recorded commands.

        The session fails if `--hashslot-plan-check` or `--hashslot-plan-strict` is not met.

        An xdist worker only passes its recordings to the controller.
        """
        config = session.config
        recorder = self.recorder
        if hasattr(config, "workeroutput"):
            config.workeroutput[_OUTPUT_NAME] = recorder.recordings, recorder.is_incomplete
            return
        if config.getoption("collectonly"):
            return
        from hashslot.testing.suite_plan.summary import SuiteSummary  # Workers need not import `plan`.

        has_passed = session.exitstatus == pytest.ExitCode.OK
        doubts = [] if has_passed else ["Not checked: the rest of the tests that failed or were interrupted."]
        if recorder.is_incomplete:
            doubts.append("Not checked: the requests of a worker that crashed, or of a server whose trace was lost.")
        summary = SuiteSummary(recorder.recordings, doubts, self._accept, self._target)
        self._lines = list(summary.format_lines(is_verbose=config.getoption("verbose") > 0))
        strict = config.getoption("hashslot_plan_strict")
        if (strict or config.getoption("hashslot_plan_check")) and not summary.passes_check(strict=strict):
            self._failure = f"The run fails because of --hashslot-plan-{'strict' if strict else 'check'}."
            if has_passed:
                session.exitstatus = pytest.ExitCode.TESTS_FAILED

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        """Print the "cluster plan" section, which says whether the tests' commands would run on a cluster."""
        if self._lines:
            terminalreporter.section("cluster plan")
            terminalreporter.line("\n".join(self._lines))
        if self._failure:
            terminalreporter.line(self._failure, red=True, bold=True)
