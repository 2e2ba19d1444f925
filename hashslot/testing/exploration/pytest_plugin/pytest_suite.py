"""The pytest hooks for what the explorations of a session share: the budget, and the accepted findings.

With pytest-xdist, each worker spends the budget on the tests that it has run, and the controller reports.
"""

import copy
import os
import shutil
import tempfile
from collections.abc import Generator, Iterator
from contextlib import ExitStack
from functools import partial
from typing import Any

import pytest

from hashslot.formats.quantities import format_count
from hashslot.testing.exploration.attribution.call_sites import pin_directory
from hashslot.testing.exploration.containment.termination import interrupt_on_sigterm
from hashslot.testing.exploration.explorer import KnownFindings
from hashslot.testing.exploration.findings.acceptance import AcceptedFile, parse_entry
from hashslot.testing.exploration.findings.identities import FindingId, SourceIndex
from hashslot.testing.exploration.pytest_plugin.pytest_budget import BudgetedSuite, BudgetResult
from hashslot.testing.exploration.pytest_plugin.pytest_options import read_options, read_suite_options
from hashslot.testing.exploration.pytest_plugin.pytest_phases import INTERRUPTS, check_pytest_internals, tear_down_fixtures
from hashslot.testing.exploration.pytest_plugin.pytest_progress import UpdateProgress
from hashslot.testing.exploration.pytest_plugin.pytest_shortfall import RunTally, describe_shortfall
from hashslot.testing.exploration.pytest_plugin.pytest_summary import ExplorationOutcome
from hashslot.testing.exploration.pytest_plugin.pytest_workers import WorkerDirectory

_DIRECTORY_INPUT = "hashslot_explore_directory"

_NO_REQUEST_REMEDY = (
    "Check that the tests use hashslot's servers: `hashslot_env` in your pytest settings must name the variable from which "
    "your application reads its Redis URL."
)


class ExploredSuite:
    """The plugin for a session that explores whole tests, or accepts findings."""

    def __init__(self, config: pytest.Config, explored: dict[pytest.Item, Any]) -> None:
        """Create the pytest plugin that manages fault exploration for the whole session, with the options in `config`.

        `explored` is the dict in which the main plugin looks up the tests whose exploration is in progress.

        Raises: pytest.UsageError if an option is invalid.
        """
        self._config, self._explored, self._options = config, explored, read_suite_options(config)
        options, worker_input = self._options, getattr(config, "workerinput", {})
        accepted = options.accepted or frozenset[FindingId]()
        sources = SourceIndex(config.rootpath, kept=() if options.updates else accepted)
        self.known = KnownFindings(sources, accepted, accepts_all=options.updates)
        self._is_worker = bool(worker_input)
        self._workers = WorkerDirectory(worker_input[_DIRECTORY_INPUT]) if _DIRECTORY_INPUT in worker_input else None
        if self._workers is not None and not self._workers.path.is_dir():
            raise pytest.UsageError("--hashslot-explore-budget needs all workers on one machine. Start them with -n.")
        self.progress = UpdateProgress(config, options.accepted.path.name) if options.accepted and options.updates else None
        self.budget: BudgetedSuite | None = None
        if options.budget_s is not None:
            claim = self._workers.claim if self._workers else lambda _: True
            self.budget = BudgetedSuite(options.budget_s, self.known, claim, self.progress)
        self.found: set[FindingId] = set()
        """The findings of the tests explored without the budget. An interrupted test has no outcome to hold them."""
        self.tallies: dict[str, RunTally] = {}
        """The runs of the same tests."""
        self._budget_results: list[BudgetResult] = []
        self._ended_tests: set[str] = set()
        self._worker_count = 0
        self._last_line = ""
        self._runs_left = 0
        self.outcomes: dict[str, ExplorationOutcome] = {}
        self.lines: list[str] = []
        """The end of the summary."""
        self._errors: list[str] = []
        self._locations: dict[str, tuple[str, int | None, str]] = {}
        self._is_spent = False
        self._lacks_tests = False
        """Whether a test has failed before its exploration."""
        until_exit = ExitStack()
        config.add_cleanup(until_exit.close)
        until_exit.enter_context(pin_directory())
        if config.getoption("hashslot_explore"):
            until_exit.enter_context(interrupt_on_sigterm())

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node: Any) -> None:
        """Give the pytest-xdist worker `node` the directory in which workers coordinate a time-budgeted exploration."""
        self._worker_count += 1
        if self.budget is not None:
            if self._workers is None:
                self._workers = WorkerDirectory(tempfile.mkdtemp(prefix="hashslot-budget-"))
                self._config.add_cleanup(partial(shutil.rmtree, self._workers.path, ignore_errors=True))
            node.workerinput[_DIRECTORY_INPUT] = str(self._workers.path)

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node: Any) -> None:
        """Collect the exploration errors that the finished pytest-xdist worker `node` has reported."""
        self._errors += getattr(node, "workeroutput", {}).pop(__name__, [])

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        """Refuse to explore the suite, before any test has run, if this version of pytest cannot rerun tests."""
        if session.items and self._config.getoption("hashslot_explore"):
            check_pytest_internals(session.items[0])

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Store the results of a test's runs with injected faults, if `report` has any, for the session's summary."""
        self._locations[report.nodeid] = report.location
        if report.when == "teardown":
            self._ended_tests.add(report.nodeid)
        if hasattr(report, "hashslot_exploration"):
            self.outcomes[report.nodeid] = report.hashslot_exploration
            if tally := report.hashslot_exploration["tally"]:
                self.tallies[report.nodeid] = tally
        elif report.failed:
            self._lacks_tests = True

    # The budget -------------------------------------------------------------------------------------------------------

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_teardown(self, item: pytest.Item, nextitem: pytest.Item | None) -> Iterator[None]:
        """Keep shared fixtures alive after the last test, because the time-budgeted fault-injection runs still need them."""
        with pytest.MonkeyPatch.context() as patch:
            if self.budget is not None and nextitem is None and not (item.session.shouldfail or item.session.shouldstop):
                tear_down = item.session._setupstate.teardown_exact
                patch.setattr(item.session._setupstate, "teardown_exact", lambda _: tear_down(copy.copy(item)))
            yield

    @pytest.hookimpl(hookwrapper=True, trylast=True)
    def pytest_runtestloop(self, session: pytest.Session) -> Generator[None, Any]:
        """After the last test, rerun tests with injected faults within the time budget, if any, and report the findings."""
        outcome = yield
        if self.budget is None or self._config.getoption("collectonly"):
            return
        try:
            if outcome.excinfo is None:
                self._share_result()
                self.budget.spend(session, self._share_result)
                self._is_spent = True
                if error := tear_down_fixtures(session, None):
                    self._errors.append(f"the teardown of a fixture failed after the last run: {error}")
        except INTERRUPTS as interrupt:
            outcome.force_exception(interrupt)
            if (test := self.budget.current) is not None:
                self.lines.append(f"{test.item.nodeid}: {test.describe_stop('interrupted')}")
        self._share_result()
        if self._workers is None:
            self._report_budget([self.budget.build_result(is_finished=self._is_spent, test_count=len(self._ended_tests))])
        elif not self._is_worker:
            self._report_budget(self._workers.read_results())

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> bool | None:
        """Run the test `item` with the faults that the time-budgeted exploration has chosen, and return True.

        Returns None if no such run is in progress, so that pytest runs the test normally.
        """
        if self.budget is None or self.budget.current is None:
            return None
        self._explored[item] = self.budget.current
        try:
            self.budget.perform_chosen()
        finally:
            del self._explored[item]
        return True

    def _share_result(self) -> None:
        """On a pytest-xdist worker, write the exploration's results so far to the directory that the controller reads."""
        if self._is_worker and self._workers is not None and self.budget is not None:
            self._workers.write_result(
                self.budget.build_result(is_finished=self._is_spent, test_count=len(self._ended_tests))
            )

    def _report_budget(self, results: list[BudgetResult]) -> None:
        """Report the `results` of a time-budgeted exploration: the tests that failed, and how many faults were tried."""
        self._budget_results = results
        for result in results:
            self.outcomes |= result["outcomes"]
            for test, outcome in result["outcomes"].items():
                if outcome["has_failed"]:
                    self._log_failure(test, outcome)
        combinations = {each for result in results for each in result["combinations"]}
        untried = combinations.difference(*(result["tried"] for result in results))
        tried = len(combinations) - len(untried)
        self._runs_left = sum(result["runs_left"] for result in results)
        if self._options.lists_untried:
            self.lines += [f"Not tried: {each}" for each in sorted(untried)]
        if combinations:
            share = f"{tried} of {len(combinations)} combinations of line, command and fault"
            # Beside runs that were left out, this percentage would overstate what has been checked.
            is_complete = all(result["tally"]["tried"] == result["tally"]["planned"] for result in results)
            percentage = f" ({100 * tried // len(combinations)} %)" if is_complete else ", each in at least one test"
            self.lines.append(f"Tried {share}{percentage}.")
        if self._runs_left:
            purpose = "" if untried else ", which would try the same combinations in other tests or at other requests"
            self.lines.append(f"Left out {format_count(self._runs_left, 'run')}{purpose}.")
        if untried and not self._options.lists_untried:
            self.lines.append("To list the other combinations, add --hashslot-explore-untried.")
        if not all(result["is_finished"] for result in results):
            self._errors.append("the exploration stopped before its budget was spent.")
        elif not any(sum(outcome["runs"].values()) for outcome in self.outcomes.values()) and not tried:
            remedy = "Raise the budget." if self._runs_left else _NO_REQUEST_REMEDY
            self._errors.append(f"no fault was tried. {remedy}")

    def _log_failure(self, test: str, outcome: ExplorationOutcome) -> None:
        """Report to pytest that `test` has failed under injected faults, with `outcome` as the message.

        Its fault-free run was already reported as passed, so this is a second result in the counts and JUnit reports.
        """
        text = "\n\n".join([outcome["summary"], *(text for _, _, text, *_ in outcome["entries"])])
        build_report = partial(pytest.TestReport, test, self._locations.get(test, (test, None, test)), {})
        self._config.hook.pytest_runtest_logreport(report=build_report("failed", text, "call", hashslot_exploration=outcome))
        self._config.hook.pytest_runtest_logreport(report=build_report("passed", None, "teardown"))

    # The last line ----------------------------------------------------------------------------------------------------

    def _describe_omitted_runs(self, session: pytest.Session) -> str:
        """Return the line which says that the exploration of the suite was cut short, or "" if it was not."""
        if not self._config.getoption("hashslot_explore") or self._config.getoption("collectonly"):
            return ""
        if self.budget is None:
            tests_counted = len(self._ended_tests | self.tallies.keys())
        else:  # An interrupted worker may not have reported the runs of its tests.
            tests_counted = sum(result["test_count"] for result in self._budget_results)
        # A test may be collected twice. The controller of pytest-xdist has only the number of tests.
        tests_collected = len({item.nodeid for item in getattr(session, "items", ())}) or session.testscollected
        return describe_shortfall(
            [*self.tallies.values(), *(result["tally"] for result in self._budget_results)],
            tests_counted=tests_counted,
            tests_collected=tests_collected,
            processes=self._worker_count or 1,
        )

    @pytest.hookimpl(trylast=True)
    def pytest_unconfigure(self) -> None:
        """If the exploration was cut short, say so below pytest's count of passed tests, which would suggest more."""
        if self._last_line and (reporter := self._config.pluginmanager.get_plugin("terminalreporter")):
            reporter.write_line(self._last_line, yellow=True)

    # Accepted findings ------------------------------------------------------------------------------------------------

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Compare the fault exploration's findings with the user's file of accepted findings, for the summary.

        The session fails if the exploration had an error. A pytest-xdist worker only passes its errors to the controller.
        """
        config: Any = self._config
        if self._is_worker:
            config.workeroutput[__name__] = self._errors
            return
        self._last_line = self._describe_omitted_runs(session)
        if self._options.accepted is not None and (self.outcomes or self._options.updates):
            has_ended = session.exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED) and not session.shouldfail
            self._report_accepted(
                self._options.accepted, has_finished=has_ended and not self._errors and bool(self.outcomes)
            )
        self.lines += [f"Error: {error}" for error in self._errors]
        if self._errors and session.exitstatus == pytest.ExitCode.OK:
            session.exitstatus = pytest.ExitCode.TESTS_FAILED

    def _report_accepted(self, file: AcceptedFile, *, has_finished: bool) -> None:
        """Compare this session's findings with the `file` of accepted findings, and add the result to the summary.

        If the user has asked for an update, the file is rewritten. It loses no entry unless the session `has_finished`.
        """
        seen = self.found | {parse_entry(line) for outcome in self.outcomes.values() for line in outcome["identities"]}
        wide = (file.entries & {entry for finding in seen for entry in finding.list_wider_entries()}) - seen
        checked = {entry for entry in file.entries - seen if has_finished and self._is_obsolete(entry)}
        gone = checked - wide
        self.lines += [f"No longer occurs: {entry}" for entry in sorted(gone)]
        if self._options.updates:
            self.lines += [f"Replaced by exact entries: {entry}" for entry in sorted(wide & checked)]
            self.lines += [f"Kept, because it was not fully checked: {entry}" for entry in sorted(wide - checked)]
            self._update_file(file, seen - file.entries, checked, has_finished=has_finished)
            return
        occurred = (file.entries & seen) | wide
        self.lines.append(
            f"Accepted findings in {file.path.name}: {len(occurred)} occurred, {len(gone)} gone, "
            f"and {len(file.entries - occurred - gone)} not fully checked."
        )
        for entry in sorted(wide):
            scope = "all callers and handlers" if "::" in entry.function else "a whole prefix"
            self.lines.append(f"Covers {scope}, until --hashslot-explore-update: {entry}")
        self.lines += [f"Not accepted: {finding}" for finding in sorted(seen) if finding not in file]

    def _update_file(
        self, file: AcceptedFile, added: set[FindingId], removed: set[FindingId], *, has_finished: bool
    ) -> None:
        """Write the `file` of accepted findings, and say in the summary how complete it is."""
        if not (has_finished or added):
            self._errors.append(f"{file.path.name} was not written: the exploration did not finish, and found nothing new.")
            return
        try:
            file.update(added, removed)
        except OSError as error:
            self._errors.append(f"cannot write {file.path}: {error.strerror}.")
            return
        self.lines.append(f"Wrote {file.path.name}: {format_count(len(added), 'finding')} added, {len(removed)} removed.")
        if not has_finished:
            self._errors.append("the file is partial, because the exploration did not finish. Update it again for the rest.")
        elif shortfall := self._describe_shortfall():
            self.lines.append(f"The file may lack findings, which would fail a later session: {shortfall}")

    def _describe_shortfall(self) -> str:
        """Return what a finished update has left out and what to do about it, or "" if it has performed every run."""
        if self._runs_left:
            runs = format_count(self._runs_left, "run")
            return f"it left out {runs}. Update it again with a larger --hashslot-explore-budget than your CI job has."
        if self._lacks_tests:
            return "tests have failed without faults. Fix them, and update it again."
        if count := sum(bool(outcome["gaps"]) for outcome in self.outcomes.values()):
            return f"runs are missing in {format_count(count, 'test')}. Fix the causes named above, and update it again."
        return ""

    def _is_obsolete(self, entry: FindingId) -> bool:
        """Return whether the accepted finding `entry`, which this session has not shown, can be removed from the file.

        It can if its statement is no longer in the source, or if all tests that reach the statement were fully explored,
        with options that could show the finding.
        """
        if self.known.sources.is_removed(entry.statement):
            return True
        options = read_options(self._config, None).body
        if _selects_tests(self._config) or (options is not None and not entry.is_tested_by(options)):
            return False
        statement = list(entry.statement.widen())
        reaching = [each for each in self.outcomes.values() if entry.is_handler_crash or statement in each["statements"]]
        return bool(reaching) and not self._lacks_tests and all(outcome["is_exhaustive"] for outcome in reaching)


def _selects_tests(config: pytest.Config) -> bool:
    """Return whether pytest runs only a selection of tests, as with `-k` or a file name, instead of whole directories.

    A test that is left out may still show a finding.
    """
    if any(config.getoption(name, None) for name in ("keyword", "markexpr", "deselect", "lf", "ignore", "ignore_glob")):
        return True
    return not all(os.path.isdir(config.invocation_params.dir / path) for path in config.getoption("file_or_dir"))
