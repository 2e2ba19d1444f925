"""Runs a pytest test again for its exploration, and turns all runs into one result.

The further runs happen while pytest builds the report of the first call. So pytest and other plugins keep their protocol of
one setup, call and teardown, and a test that does not explore is not affected.
"""

from __future__ import annotations

import bdb
import inspect
import shlex
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, Literal

import pytest

from hashslot.testing.exploration.explorer import Explorer
from hashslot.testing.exploration.faults import ExploreOptions, RunPlan
from hashslot.testing.exploration.report import format_report, list_omissions, summarize
from hashslot.testing.exploration.runs import ExplorationError, Run, describe_error, inject_in_background, show_progress
from hashslot.testing.isolation import SessionServers

_INTERRUPTS = (pytest.exit.Exception, KeyboardInterrupt, bdb.BdbQuit)


class ExploredTest:
    """The exploration of one pytest test."""

    def __init__(self, item: pytest.Item) -> None:
        """Begin with the run of `item` that is in progress."""
        self._item = item
        self._replay = item.config.getoption("hashslot_replay", None)
        self._explorer = Explorer(RunPlan.parse(self._replay) if self._replay else None)
        self.run = Run(self._explorer.plan or RunPlan())
        self.is_finishing = False

    def explore_whole_body(self, session: SessionServers) -> None:
        """Begin a block on all running servers. Closing `run.whole_body` ends it."""
        for servers, fixture in session.running.items():
            block = self.run.create_block(servers.exploration_target, ExploreOptions(), fixture)
            self.run.whole_body.enter_context(inject_in_background(block))

    def record(self, call: pytest.CallInfo[None]) -> None:
        """Add the result of `call`, a phase of the test or a subtest, to the current run."""
        result = self.run.result
        if call.excinfo is not None and call.excinfo.errisinstance((pytest.skip.Exception, pytest.xfail.Exception)):
            result.is_skipped = True
        elif call.excinfo is not None and result.error is None:
            result.error = describe_error(call.excinfo.value)

    def finish(self, call: pytest.CallInfo[None], session: SessionServers | None) -> dict[str, Any] | None:
        """Perform the remaining runs after the first `call`, and make their result the result of `call`.

        Returns the lines for the terminal's summary and whether they are incomplete, or None if there is nothing to add.
        """
        self.is_finishing = True
        self._item.ihook.pytest_runtest_makereport(item=self._item, call=call)  # Fixtures may read this in their teardown.
        blocks = self.run.result.blocks.values()
        if call.excinfo is not None or self.run.result.error is not None:
            return None
        if not (self.run.has_own_blocks or self._replay):
            if any(block.has_own_faults for block in blocks):
                return {
                    "lines": ["Not explored, because the test injects faults or resets the servers."],
                    "is_incomplete": False,
                }
            if not any(block.requests for block in blocks):
                return None
        ending = pytest.CallInfo.from_call(partial(self._explore, session), "call", _INTERRUPTS)
        call.excinfo, call.stop, call.duration = ending.excinfo, ending.stop, call.duration + ending.duration
        if call.excinfo is not None and not call.excinfo.errisinstance((pytest.fail.Exception, pytest.skip.Exception)):
            return None
        findings = self._explorer.findings
        lines = [summarize(findings), *([] if findings.failures else list_omissions(findings))]
        return {"lines": lines, "is_incomplete": bool(findings.gaps and not findings.failures)}

    def _explore(self, session: SessionServers | None) -> None:
        """Perform the remaining runs, and fail or skip unless all have passed."""
        if session is not None and not session.isolates:
            raise ExplorationError("An exploration must reset the servers. Run it without --hashslot-no-isolation.")
        if self._replay:
            self._explorer.add_result(self.run.result)
        else:
            self._perform_runs()
        findings = self._explorer.findings
        if findings.failures:
            pytest.fail(format_report(findings, self._format_replay), pytrace=False)
        if findings.gaps:
            raise pytest.skip.Exception(format_report(findings, self._format_replay), _use_item_location=True)

    def _perform_runs(self) -> None:
        """End the first run, and perform the others.

        pytest tears the test down next, and a fixture may then check what the body has done. So one more run without
        faults comes last, and is left set up.
        """
        item: Any = self._item
        sections, properties, number = list(item._report_sections), list(item.user_properties), 1
        try:
            while self._explorer.plan is not None:
                self._run_phase("teardown", nextitem=item.parent)  # Fixtures of wider scopes stay.
                self._explorer.add_result(self.run.result)
                self.run, number = Run(self._explorer.plan or RunPlan()), number + 1
                _renew_item(item)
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

        Raises: ExplorationError, and the failure of pytest-timeout, whose limit is for all runs together.
        """
        item = self._item
        hook = getattr(item.ihook, f"pytest_runtest_{when}")
        call = pytest.CallInfo.from_call(partial(hook, item=item, **arguments), when, _INTERRUPTS)
        with _skip_tracebacks(item):
            item.ihook.pytest_runtest_makereport(item=item, call=call)  # This also adds the failure of a unittest case.
        if call.excinfo is not None:
            is_timeout = any(
                entry.frame.f_globals.get("__name__") == "pytest_timeout" for entry in call.excinfo.traceback[-2:]
            )
            if when != "teardown" and (is_timeout or call.excinfo.errisinstance(ExplorationError)):
                name = str(self.run.result.plan) or "without faults"
                raise ExplorationError(f"Stopped in the run {name}: {call.excinfo.value}") from call.excinfo.value
        self.record(call)
        return call.excinfo is None

    def _format_replay(self, plan: RunPlan) -> str:
        """Return the command that performs only the run `plan`."""
        path, start = self._item.path, self._item.config.invocation_params.dir
        path = path.relative_to(start) if path.is_relative_to(start) else path
        test = "".join((str(path), *self._item.nodeid.partition("::")[1:]))
        flags = [] if plan.block.isdecimal() else ["--hashslot-explore"]
        return shlex.join(["pytest", test, *flags, f"--hashslot-replay={plan}"])


def _renew_item(item: Any) -> None:
    """Make the next setup of `item` create new fixtures, and a new instance of its class. pytest has no public way."""
    if hasattr(item, "_initrequest"):
        if vars(item).pop("_instance", None) is not None or inspect.ismethod(getattr(item, "_obj", None)):
            item._obj = None
        item._initrequest()


@contextmanager
def _skip_tracebacks(item: Any) -> Iterator[None]:
    """Keep pytest from formatting a failure of `item` inside the context, which takes longer than most runs."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(item, "repr_failure", lambda excinfo, style=None: excinfo.exconly())
        yield
