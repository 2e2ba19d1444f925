"""Runs a pytest test again for its exploration, and turns all runs into one result.

The further runs happen while pytest builds the report of the first call. So pytest and other plugins keep their protocol of
one setup, call and teardown, and a test that does not explore is not affected.
"""

import sys
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import partial
from typing import Any

import pytest

from hashslot.node.net.clock import ticks_ns
from hashslot.testing.exploration.containment.leftovers import contain_runs
from hashslot.testing.exploration.containment.termination import interrupt_on_sigterm
from hashslot.testing.exploration.explorer import Explorer, KnownFindings, run_without_faults
from hashslot.testing.exploration.faults import RunPlan
from hashslot.testing.exploration.findings.report import format_report, list_entries
from hashslot.testing.exploration.pytest_plugin.pytest_options import format_replay
from hashslot.testing.exploration.pytest_plugin.pytest_phases import INTERRUPTS, RepeatedTest, is_failed_by_plugin
from hashslot.testing.exploration.pytest_plugin.pytest_shortfall import RunTally
from hashslot.testing.exploration.pytest_plugin.pytest_suite import ExploredSuite
from hashslot.testing.exploration.pytest_plugin.pytest_summary import (
    ExplorationOutcome,
    build_outcome,
    build_unexplored_outcome,
)
from hashslot.testing.exploration.runs import ExplorationError, show_progress
from hashslot.testing.isolation import SessionServers


class ExploredTest(RepeatedTest):
    """The exploration of one pytest test."""

    def __init__(self, item: pytest.Item, suite: ExploredSuite | None, timeout: Any) -> None:
        """Start exploring the test `item`, whose first run is already in progress.

        `timeout` has the settings of pytest-timeout, or is None.
        """
        self._format_replay = partial(format_replay, item)
        self._suite = suite
        self._budget = suite.budget if suite else None
        self._replay = item.config.getoption("hashslot_replay", None)
        self._known = replace(suite.known, confirmed=set()) if suite else KnownFindings()
        self._explorer = Explorer(RunPlan.parse(self._replay) if self._replay else None, self._known)
        super().__init__(item, self._explorer.plan or RunPlan(), timeout)
        self._run_count = 1
        self._tally: RunTally | None = None
        until_exit = ExitStack()  # The findings of this test are printed at the end of the session.
        until_exit.enter_context(interrupt_on_sigterm())
        item.config.add_cleanup(until_exit.close)

    def finish(self, call: pytest.CallInfo[None], session: SessionServers | None) -> ExplorationOutcome | None:
        """Rerun the test with faults after its first run `call`, and store any failure in `call` for pytest to report.

        Returns the outcome for the terminal's summary, or None if there is nothing to add.
        """
        self.is_finishing = True
        self.servers = session
        self.usual_s = call.duration
        report = self.item.ihook.pytest_runtest_makereport(item=self.item, call=call)  # Fixtures may read it.
        blocks = self.run.result.blocks.values()
        if self._replay and not self.item.config.getoption("usepdb", False):  # A debugger needs the state of this run.
            self.record(call)
        has_failed = call.excinfo is not None or self.run.result.error is not None or is_failed_by_plugin(report, call)
        if has_failed and not self.run.result.has_raised_injected_error:
            return None
        if self.run.has_called_explore or self.run.has_own_blocks or self._replay:
            return self._explore_now(call, session, is_whole_body=False)
        if any(block.has_own_faults for block in blocks):
            return build_unexplored_outcome("Not explored, because the test injects faults or resets the servers.")
        if not any(block.requests for block in blocks):
            return None
        # A strict xfail has not passed: its result must include its runs, so it cannot wait for the budget.
        if self._budget is not None and report.passed and session is not None and session.isolates:
            if hasattr(report, "wasxfail"):
                return build_unexplored_outcome("Not explored with a budget, because the test is marked xfail.")
            self._budget.add(self)
            return None
        return self._explore_now(call, session, is_whole_body=True)

    def _explore_now(
        self, call: pytest.CallInfo[None], session: SessionServers | None, *, is_whole_body: bool
    ) -> ExplorationOutcome | None:
        """Do all runs with faults, and add their failure and duration to `call`. Return the outcome, as `finish` does."""
        ending = pytest.CallInfo.from_call(partial(self._explore, session), "call", INTERRUPTS)
        call.excinfo = ending.excinfo or call.excinfo
        call.stop = ending.stop
        call.duration += ending.duration
        if ending.excinfo is not None and ending.excinfo.errisinstance(ExplorationError):
            outcome = build_unexplored_outcome(str(ending.excinfo.value).partition("\n")[0])
            outcome["tally"] = self._tally
            return outcome
        if ending.excinfo is not None and not ending.excinfo.errisinstance((pytest.fail.Exception, pytest.skip.Exception)):
            return None
        outcome = build_outcome(self._explorer.findings, self._format_replay, is_whole_body=is_whole_body)
        outcome["statements"] = self.list_statements(self._known.sources)
        outcome["tally"] = self._tally
        return outcome

    def describe_stop(self, reason: str) -> str:
        """Return the report of an exploration that has ended for `reason`: the current run, and the findings so far."""
        lines = [super().describe_stop(reason)]
        if entries := list_entries(self._explorer.findings, self._format_replay):
            lines += ["", "The findings so far:", *(f"\n{entry.text}" for entry in entries)]
        return "\n".join(lines)

    def _explore(self, session: SessionServers | None) -> None:
        """Rerun the test with each planned fault. Fail it if the runs find a problem, or skip it if they are incomplete."""
        if self.run.has_called_explore and not self.run.has_own_blocks:
            raise ExplorationError("explore() has no effect without a block. Put the code below `with servers.explore():`.")
        if session is not None and not session.isolates:
            raise ExplorationError("An exploration must reset the servers. Run it without --hashslot-no-isolation.")
        if self._replay and not self.run.result.has_fired:
            raise ExplorationError(
                f"The fault {self._replay} did not fire, so nothing was replayed. "
                "Repeat the options of the exploration, or explore again if the test has changed."
            )
        began_ns = ticks_ns()
        try:
            with contain_runs(), self.repeat():
                self._perform_runs()
        except ExplorationError as error:
            raise ExplorationError(self.describe_stop(str(error))) from error
        finally:
            show_progress(sys.stdout, None)
            self._tally = self._estimate_tally((ticks_ns() - began_ns) / 1e9)
            if self._suite is not None:
                self._suite.found |= self._explorer.findings.identities
                self._suite.tallies[self.item.nodeid] = self._tally
        findings = self._explorer.findings
        if findings.has_failed:
            self._raise_expected_type()
            pytest.fail(format_report(findings, self._format_replay), pytrace=False)
        if findings.gaps:
            raise pytest.skip.Exception(format_report(findings, self._format_replay), _use_item_location=True)

    def _estimate_tally(self, spent_s: float) -> RunTally:
        """Return the test's runs with faults, after `spent_s` seconds. Those left out take as long as the others."""
        tried = self._explorer.findings.tried
        left = self._explorer.count_runs_left()
        run_s = spent_s / max(self._run_count - 1, 1)
        return RunTally(tried=tried, planned=tried + left, total_s=spent_s + left * run_s)

    def _raise_expected_type(self) -> None:
        """If every failed run raised a type listed in the test's `xfail(raises=...)`, re-raise the first such exception.

        pytest then counts the test as an expected failure.
        """
        plans = [run.plan for runs in self._explorer.findings.failures.values() for run in runs]
        errors = [self.exceptions.get(plan) for plan in plans]
        types = tuple(each for each in self.expected if isinstance(each, type | tuple))
        if errors and errors[0] is not None and all(isinstance(error, types) for error in errors):
            errors[0].add_note(format_report(self._explorer.findings, self._format_replay))
            raise errors[0]

    def _perform_runs(self) -> None:
        """Tear down the test's first run, and then rerun the test for each planned fault.

        pytest tears the test down next, and a fixture may then check what the body has done. So one more run without
        faults comes last, and is left set up.
        """
        while self._explorer.plan is not None:
            self.end_run()
            self._explorer.add_result(self.run.result)
            self._begin_next_run(self._explorer.plan or RunPlan())
        if not self._explorer.findings.failures:
            last_runs = run_without_faults(self._explorer.findings)
            next(last_runs)
            with suppress(StopIteration):
                while plan := last_runs.send(self.run.result):
                    self.end_run()
                    self._begin_next_run(plan)

    def _begin_next_run(self, plan: RunPlan) -> None:
        """Show the next run's number, and rerun the test's setup and body with the faults of `plan`."""
        self._run_count += 1
        if self._suite is not None and self._suite.progress is not None:
            self._suite.progress.count_run()
        show_progress(sys.stdout, self._run_count)
        self.begin_run(plan, is_first=self._run_count == 2)
