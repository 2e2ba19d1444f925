"""Runs a pytest test again for its exploration, and turns all runs into one result.

The further runs happen while pytest builds the report of the first call. So pytest and other plugins keep their protocol of
one setup, call and teardown, and a test that does not explore is not affected.
"""

from __future__ import annotations

import bdb
import copy
import inspect
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from functools import partial
from importlib import import_module
from typing import Any, Literal

import pytest

from hashslot.testing.exploration.explorer import Explorer
from hashslot.testing.exploration.faults import RunPlan
from hashslot.testing.exploration.leftovers import collect_garbage, contain_runs
from hashslot.testing.exploration.pytest_options import format_replay, read_options
from hashslot.testing.exploration.pytest_summary import ExplorationOutcome, build_outcome, build_unexplored_outcome
from hashslot.testing.exploration.recording import RunError
from hashslot.testing.exploration.report import format_report, list_entries
from hashslot.testing.exploration.runs import ExplorationError, Run, describe_error, inject_in_background, show_progress
from hashslot.testing.exploration.termination import interrupt_on_sigterm
from hashslot.testing.exploration.time_limit import choose_limit_s, limit_time
from hashslot.testing.isolation import SessionServers
from hashslot.testing.unittest_cases import surround_test_method

_INTERRUPTS = (pytest.exit.Exception, KeyboardInterrupt, bdb.BdbQuit)


class ExploredTest:
    """The exploration of one pytest test."""

    def __init__(self, item: pytest.Item) -> None:
        """Begin with the run of `item` that is in progress."""
        self._item, self._format_replay = item, partial(format_replay, item)
        self._options = read_options(item.config, item)
        self._replay = item.config.getoption("hashslot_replay", None)
        self._explorer = Explorer(RunPlan.parse(self._replay) if self._replay else None)
        self.run = self._first_run = Run(self._explorer.plan or RunPlan())
        self._usual_s = 0.0
        """How long a run without faults takes, with its fixtures."""
        self._doctest_globals = dict(item.dtest.globs) if isinstance(item, pytest.DoctestItem) else {}
        self._exceptions: dict[RunPlan, BaseException] = {}
        """The exception of each failed run, if the test expects to fail with a certain type."""
        self._expected = tuple(mark.kwargs["raises"] for mark in item.iter_markers("xfail") if mark.kwargs.get("raises"))
        self.is_finishing = False
        until_exit = ExitStack()  # The findings of this test are printed at the end of the session.
        until_exit.enter_context(interrupt_on_sigterm())
        item.config.add_cleanup(until_exit.close)

    def explore_whole_body(self, session: SessionServers) -> None:
        """Make the test's body a block. As with fixtures, the `setUp` and `tearDown` of a unittest case get no faults."""
        if not surround_test_method(self._item, partial(self._begin_blocks, session)):
            self._begin_blocks(session)

    def _begin_blocks(self, session: SessionServers) -> ExitStack:
        """Begin a block on all running servers, unless the test is left out. Return `run.whole_body`, which ends them."""
        for servers, fixture in session.running.items():
            if self._options.body is not None and not self.run.has_own_blocks:
                block = self.run.create_block(servers.exploration_target, self._options.body, fixture)
                self.run.whole_body.enter_context(inject_in_background(block))
        return self.run.whole_body

    def record(self, call: pytest.CallInfo[None]) -> None:
        """Add the result of `call`, a phase of the test or a subtest, to the current run."""
        result = self.run.result
        if call.excinfo is not None and call.excinfo.errisinstance((pytest.skip.Exception, pytest.xfail.Exception)):
            result.is_skipped = True
        elif call.excinfo is not None and result.error is None:
            result.error = describe_error(call.excinfo.value)
            if self._expected:
                self._exceptions[result.plan] = call.excinfo.value

    def finish(self, call: pytest.CallInfo[None], session: SessionServers | None) -> ExplorationOutcome | None:
        """Perform the remaining runs after the first `call`, and make their result the result of `call`.

        Returns the outcome for the terminal's summary, or None if there is nothing to add.
        """
        self.is_finishing = True
        report = self._item.ihook.pytest_runtest_makereport(item=self._item, call=call)  # Fixtures may read it.
        blocks = self.run.result.blocks.values()
        if self._replay and not self._item.config.getoption("usepdb", False):  # A debugger needs the state of this run.
            self.record(call)
        has_failed = call.excinfo is not None or self.run.result.error is not None or _is_failed_by_plugin(report, call)
        if has_failed and not self.run.result.has_raised_injected_error:
            return None
        if not (self.run.has_own_blocks or self._replay):
            if any(block.has_own_faults for block in blocks):
                return build_unexplored_outcome("Not explored, because the test injects faults or resets the servers.")
            if not any(block.requests for block in blocks):
                return None
        is_whole_body = not (self.run.has_own_blocks or self._replay)
        ending = pytest.CallInfo.from_call(partial(self._explore, session), "call", _INTERRUPTS)
        call.excinfo, call.stop, call.duration = ending.excinfo or call.excinfo, ending.stop, call.duration + ending.duration
        if ending.excinfo is not None and ending.excinfo.errisinstance(ExplorationError):
            return build_unexplored_outcome(str(ending.excinfo.value).partition("\n")[0])
        if ending.excinfo is not None and not ending.excinfo.errisinstance((pytest.fail.Exception, pytest.skip.Exception)):
            return None
        return build_outcome(self._explorer.findings, self._format_replay, is_whole_body=is_whole_body)

    def describe_stop(self, reason: str) -> str:
        """Return the report of an exploration that has ended for `reason`: the current run, and the findings so far."""
        plan = self.run.result.plan
        lines = [f"Stopped in the run {str(plan) if plan.injections else 'without faults'}: {reason}"]
        lines += [f"Replay:  {self._format_replay(plan)}"] if plan.injections else []
        if entries := list_entries(self._explorer.findings, self._format_replay):
            lines += ["", "The findings so far:", *(f"\n{entry.text}" for entry in entries)]
        return "\n".join(lines)

    def _explore(self, session: SessionServers | None) -> None:
        """Perform the remaining runs, and fail or skip unless all have passed."""
        if session is not None and not session.isolates:
            raise ExplorationError("An exploration must reset the servers. Run it without --hashslot-no-isolation.")
        if self._replay and not self.run.result.has_fired:
            raise ExplorationError(
                f"The fault {self._replay} did not fire, so nothing was replayed. "
                "Repeat the options of the exploration, or explore again if the test has changed."
            )
        with contain_runs():
            self._perform_runs()
        findings = self._explorer.findings
        if findings.has_failed:
            self._raise_expected_type()
            pytest.fail(format_report(findings, self._format_replay), pytrace=False)
        if findings.gaps:
            raise pytest.skip.Exception(format_report(findings, self._format_replay), _use_item_location=True)

    def _raise_expected_type(self) -> None:
        """Raise the exception of a failed run, if all have a type that `xfail(raises=...)` names."""
        plans = [run.plan for runs in self._explorer.findings.failures.values() for run in runs]
        errors = [self._exceptions.get(plan) for plan in plans]
        types = tuple(each for each in self._expected if isinstance(each, type | tuple))
        if errors and errors[0] is not None and all(isinstance(error, types) for error in errors):
            errors[0].add_note(format_report(self._explorer.findings, self._format_replay))
            raise errors[0]

    def _perform_runs(self) -> None:
        """End the first run, and perform the others.

        pytest tears the test down next, and a fixture may then check what the body has done. So one more run without
        faults comes last, and is left set up.
        """
        item: Any = self._item
        sections, properties, number = list(item._report_sections), list(item.user_properties), 1
        try:
            while self._explorer.plan is not None:
                try:
                    self._run_phase("teardown", nextitem=copy.copy(item))  # Its sibling keeps the fixtures of wider scopes.
                except ExplorationError:
                    self._renew_item()
                    self._run_phase("setup")
                    raise
                self._explorer.add_result(self.run.result)
                self.run, number = Run(self._explorer.plan or RunPlan()), number + 1
                self._renew_item()
                collect_garbage(is_first=number == 2)
                show_progress(sys.stdout, number)
                if self._run_phase("setup"):
                    self._run_phase("call")
            if self.run.result.error is not None and not self._explorer.findings.failures:
                self._explorer.findings.failures[None] = [self.run.result]
        finally:
            show_progress(sys.stdout, None)
            item._report_sections[:], item.user_properties[:] = sections, properties

    def _run_phase(self, when: Literal["setup", "call", "teardown"], **arguments: object) -> bool:
        """Run one phase of the test without logging its report, and return whether it has passed.

        Raises: ExplorationError, also for the failure of pytest-timeout, whose limit is for all runs together.
        """
        item, plan = self._item, self.run.result.plan
        limit_s = self._options.run_timeout_s or choose_limit_s(plan, self._first_run.result, self._usual_s)

        def run_hook() -> None:
            """Run the phase. Without a fault it is the ordinary test, and a debugger may stop it for any time."""
            with limit_time(limit_s) if plan.injections and not item.config.getoption("trace", False) else nullcontext():
                getattr(item.ihook, f"pytest_runtest_{when}")(item=item, **arguments)

        call = pytest.CallInfo.from_call(run_hook, when, _INTERRUPTS)
        self._usual_s += 0 if plan.injections else call.duration
        with _skip_tracebacks(item):
            report = item.ihook.pytest_runtest_makereport(item=item, call=call)  # This adds the failure of a unittest case.
        if call.excinfo is not None:
            is_timeout = any(
                entry.frame.f_globals.get("__name__") == "pytest_timeout" for entry in call.excinfo.traceback[-2:]
            )
            if is_timeout or call.excinfo.errisinstance(ExplorationError):
                raise ExplorationError(self.describe_stop(str(call.excinfo.value))) from call.excinfo.value
        self.record(call)
        if _is_failed_by_plugin(report, call) and self.run.result.error is None:
            self.run.result.error = RunError("Failed", report.longreprtext.partition("\n")[0] or "A plugin has failed it.")
        return call.excinfo is None

    def _renew_item(self) -> None:
        """Make the next setup create new fixtures, and a new instance of the test's class. pytest has no public way."""
        item: Any = self._item
        if isinstance(item, pytest.DoctestItem):
            item.dtest.globs.update(self._doctest_globals)  # doctest clears them after a run.
        elif vars(item).pop("_instance", None) is not None or inspect.ismethod(getattr(item, "_obj", None)):
            item._obj = None
            _allow_new_instances(item.function)
        if hasattr(item, "_initrequest"):
            item._initrequest()


def _is_failed_by_plugin(report: pytest.TestReport, call: pytest.CallInfo[None]) -> bool:
    """Return whether a plugin has failed `report`, although `call` raised nothing. One run of a strict xfail may pass."""
    return report.failed and call.excinfo is None and not report.longreprtext.startswith("[XPASS(strict)]")


def _allow_new_instances(method: Any) -> None:
    """Keep Hypothesis from rejecting a second instance of the class of a `@given` method, as it does for parameters."""
    if (settings := getattr(method, "_hypothesis_internal_use_settings", None)) is not None:
        checks = {*settings.suppress_health_check, import_module("hypothesis").HealthCheck.differing_executors}
        method._hypothesis_internal_use_settings = type(settings)(settings, suppress_health_check=checks)


@contextmanager
def _skip_tracebacks(item: Any) -> Iterator[None]:
    """Keep pytest from formatting a failure of `item` inside the context, which takes longer than most runs."""
    with pytest.MonkeyPatch.context() as patch:
        for name in ("repr_failure", "_repr_failure_py"):  # The second is for setup and teardown.
            patch.setattr(item, name, lambda excinfo, style=None: excinfo.exconly())
        yield
