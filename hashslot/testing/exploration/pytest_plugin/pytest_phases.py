"""Runs the setup, call and teardown of a pytest test again, within time limits and without logging their reports."""

import bdb
import copy
import inspect
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from functools import partial
from importlib import import_module
from math import inf
from typing import Any, Literal

import pytest

from hashslot.testing.exploration.containment.forks import exit_if_forked
from hashslot.testing.exploration.containment.leftovers import collect_garbage
from hashslot.testing.exploration.containment.termination import raise_if_terminated
from hashslot.testing.exploration.containment.time_limit import (
    choose_limit_s,
    choose_short_limit_s,
    compute_waits_s,
    limit_time,
    measure_backoff_s,
)
from hashslot.testing.exploration.faults import RunPlan
from hashslot.testing.exploration.findings.identities import SourceIndex, find_released_statement
from hashslot.testing.exploration.injection import ExplorationTarget
from hashslot.testing.exploration.pytest_plugin.pytest_options import format_replay, read_options
from hashslot.testing.exploration.recording import RunError
from hashslot.testing.exploration.runs import ExplorationError, Run, describe_error, inject_in_background
from hashslot.testing.isolation import SessionServers
from hashslot.testing.private_interfaces import require_attributes
from hashslot.testing.unittest_cases import surround_test_method

INTERRUPTS = (pytest.exit.Exception, KeyboardInterrupt, bdb.BdbQuit)
_Phase = Literal["setup", "call", "teardown"]


def check_pytest_internals(item: pytest.Item) -> None:
    """Check that pytest has the internals that are needed to run `item` again. Raises: pytest.UsageError if not."""
    require = partial(require_attributes, library="pytest", feature="Fault exploration")
    try:
        require(item.session, "_setupstate")
        require(item.session._setupstate, "teardown_exact")
        require(item, "_report_sections", "_repr_failure_py")
        if isinstance(item, pytest.Function):
            require(item, "_initrequest")
    except RuntimeError as error:
        raise pytest.UsageError(str(error)) from None


def tear_down_fixtures(session: pytest.Session, next_item: pytest.Item | None) -> str:
    """Tear down the fixtures that `next_item` does not share, and return their error or "". pytest has no public way."""
    call = pytest.CallInfo.from_call(partial(session._setupstate.teardown_exact, next_item), "teardown", INTERRUPTS)
    return call.excinfo.exconly() if call.excinfo else ""


def stop_if_interrupted(call: pytest.CallInfo[None], session: SessionServers | None) -> None:
    """Stop pytest if SIGTERM has arrived, or if `call` has failed and the process that runs the servers has exited.

    No further run of a test could then pass.
    """
    __tracebackhide__ = True
    raise_if_terminated()
    if call.excinfo is not None and session is not None and (reason := session.describe_lost_launcher()):
        pytest.exit(reason, pytest.ExitCode.INTERRUPTED)


class RepeatedTest:
    """A pytest test that can run several times."""

    def __init__(self, item: pytest.Item, plan: RunPlan, timeout: Any) -> None:
        """Wrap the test `item`, whose first run is already in progress with the faults of `plan`.

        `timeout` has the settings of pytest-timeout, or is None.
        """
        check_pytest_internals(item)
        self.item, self._options, self._timeout = item, read_options(item.config, item), timeout
        self.run = self.first_run = Run(plan)
        self.pid = os.getpid()
        self.servers: SessionServers | None = None
        self.usual_s = 0.0
        """How long a run without faults takes, with its fixtures."""
        self.elapsed_s = 0.0
        """How long the phases of the current run have taken."""
        self.may_hang = False
        """Whether earlier faults may have left state that makes even a run without faults hang."""
        self._doctest_globals = dict(item.dtest.globs) if isinstance(item, pytest.DoctestItem) else {}
        self.exceptions: dict[RunPlan, BaseException] = {}
        """The exception of each failed run, if the test expects to fail with a certain type."""
        self.expected = tuple(mark.kwargs["raises"] for mark in item.iter_markers("xfail") if mark.kwargs.get("raises"))
        self.is_finishing = False
        """Whether the first call has ended."""

    def explore_whole_body(self, session: SessionServers) -> None:
        """Treat the test's whole body as an `explore()` block, so that all its requests can get faults.

        As with fixtures, the `setUp` and `tearDown` of a unittest case get no faults.
        """
        if not surround_test_method(self.item, partial(self._begin_blocks, session)):
            self._begin_blocks(session)

    def _begin_blocks(self, session: SessionServers) -> ExitStack:
        """Start tracing the test's body on each running server fixture, and return the `ExitStack` that ends the traces.

        Nothing is traced if the test's whole body is not explored, or if it has `explore()` blocks of its own.
        """
        for servers, fixture in session.running.items():
            if self._options.body is not None and not self.run.has_own_blocks:
                block = self.run.create_block(ExplorationTarget.from_servers(servers), self._options.body, fixture)
                self.run.whole_body.enter_context(inject_in_background(block))
        # A unittest case closes the stack itself. A forked child must end before it reaches the blocks.
        self.run.whole_body.push(lambda kind, error, trace: exit_if_forked(self.pid, error))
        return self.run.whole_body

    def record(self, call: pytest.CallInfo[None]) -> None:
        """Add the result of `call`, a phase of the test or a subtest, to the current run."""
        result = self.run.result
        if call.excinfo is not None and call.excinfo.errisinstance((pytest.skip.Exception, pytest.xfail.Exception)):
            result.is_skipped = True
        elif call.excinfo is not None and result.error is None:
            result.error = describe_error(call.excinfo.value)
            if self.expected:
                self.exceptions[result.plan] = call.excinfo.value

    def list_statements(self, sources: SourceIndex) -> list[list[str]]:
        """Return the distinct source code statements that sent Redis requests during the test's first run.

        One run does not show which parts of a key are random, so unknown statements have only their keys' prefixes.
        """
        requests = [request for block in self.first_run.result.blocks.values() for request in block.requests]
        statements = {sources.find_statement(request).widen() for request in requests}
        statements |= {released.widen() for released in map(find_released_statement, requests) if released}
        return [list(statement) for statement in statements]

    def describe_stop(self, reason: str) -> str:
        """Return the message that the current run has stopped for `reason`, with a replay command if the run has faults."""
        plan = self.run.result.plan
        if not plan.injections:
            return f"Stopped in the run without faults: {reason}"
        return f"Stopped in the run {plan}: {reason}\nReplay:  {format_replay(self.item, plan)}"

    @contextmanager
    def repeat(self) -> Iterator[None]:
        """Return a context for rerunning the test, which discards the output that the reruns produce.

        pytest-timeout's timer for the whole test is stopped inside the context, and restarted afterwards.
        """
        item, hooks = self.item, self.item.config.hook
        sections, properties = list(item._report_sections), list(item.user_properties)
        if has_timer := self._timeout is not None and not self._timeout.func_only:
            hooks.pytest_timeout_cancel_timer(item=item)
        try:
            yield
        finally:
            item._report_sections[:], item.user_properties[:] = sections, properties
        if has_timer:
            hooks.pytest_timeout_set_timer(item=item, settings=self._timeout)

    def begin_run(self, plan: RunPlan, *, is_first: bool = False, has_short_limit: bool = False) -> None:
        """Rerun the test's setup and body, injecting the faults of `plan`.

        `is_first` marks the first repeat, in which long-lived objects are frozen (`collect_garbage`). `has_short_limit`
        ends the call as soon as it probably hangs (`choose_short_limit_s`).
        """
        self.run, self.elapsed_s = Run(plan), 0.0
        self.may_hang |= bool(plan.injections)
        self._renew_item()
        collect_garbage(is_first=is_first)
        if self._run_phase("setup"):
            short_limit_s = choose_short_limit_s(plan, self.first_run.result, self.usual_s)
            self._run_phase("call", short_limit_s if has_short_limit else inf)

    def end_run(self) -> None:
        """Run pytest's teardown phase for the current run of the test, keeping the fixtures of wider scopes."""
        self._run_phase("teardown", nextitem=copy.copy(self.item))  # Its sibling keeps the fixtures of wider scopes.
        if self.run is not self.first_run and not self.run.result.plan.injections and self.run.result.error is None:
            self.usual_s = self.elapsed_s

    def choose_limit_s(self, plan: RunPlan, when: _Phase = "call", elapsed_s: float = 0) -> float:
        """Return the time limit in seconds, possibly infinite, for the pytest phase `when` of a rerun of this test.

        `plan` has the faults of that run, and `elapsed_s` is how long the run has taken before the phase.
        """
        if self.item.config.getoption("trace", False):
            return inf
        limit_s = choose_limit_s(plan, self.first_run.result, self.usual_s) if plan.injections or self.may_hang else inf
        if plan.injections and self._options.run_timeout_s:
            return self._options.run_timeout_s
        if self._timeout is None or import_module("pytest_timeout").is_debugging():
            return limit_s
        allowed_s: float = self._timeout.timeout + compute_waits_s(plan, self.first_run.result)
        if self._timeout.func_only:
            return min(limit_s, allowed_s) if when == "call" else limit_s
        # A teardown gets the whole time again, because it must clean up after a call that has hung.
        return min(limit_s, max(allowed_s - elapsed_s, 0) if when == "call" else allowed_s)

    def _run_phase(self, when: _Phase, limit_s: float = inf, **arguments: object) -> bool:
        """Run one phase of the test for at most `limit_s`, and return whether it has passed.

        Raises: ExplorationError; one of `INTERRUPTS` after a signal, or if the servers are gone.
        """
        item = self.item
        full_limit_s = self.choose_limit_s(self.run.result.plan, when, self.elapsed_s)
        limit_s = min(limit_s, full_limit_s)

        def get_extension_s() -> float:
            """Return the time to add to a short limit, because an application that waits to retry does not hang."""
            return min(measure_backoff_s(self.run.result), full_limit_s - limit_s)

        def run_hook() -> None:
            """Call pytest's hook for the test phase `when` (setup, call or teardown), within the time limit."""
            with limit_time(limit_s, get_extension_s) if limit_s < inf else nullcontext(), ExitStack() as guard:
                guard.push(lambda kind, error, trace: exit_if_forked(self.pid, error))
                getattr(item.ihook, f"pytest_runtest_{when}")(item=item, **arguments)

        call = pytest.CallInfo.from_call(run_hook, when, INTERRUPTS)
        self.elapsed_s += call.duration
        with _skip_tracebacks(item):
            report = item.ihook.pytest_runtest_makereport(item=item, call=call)  # This adds the failure of a unittest case.
        stop_if_interrupted(call, self.servers)
        if call.excinfo is not None and call.excinfo.errisinstance(ExplorationError):
            raise call.excinfo.value
        self.record(call)
        if is_failed_by_plugin(report, call) and self.run.result.error is None:
            self.run.result.error = RunError("Failed", report.longreprtext.partition("\n")[0] or "A plugin has failed it.")
        return call.excinfo is None

    def _renew_item(self) -> None:
        """Make the next setup create new fixtures, and a new instance of the test's class. pytest has no public way."""
        item: Any = self.item
        if isinstance(item, pytest.DoctestItem):
            item.dtest.globs.update(self._doctest_globals)  # doctest clears them after a run.
        elif vars(item).pop("_instance", None) is not None or inspect.ismethod(getattr(item, "_obj", None)):
            item._obj = None
            _allow_new_instances(item.function)
        if hasattr(item, "_initrequest"):
            item._initrequest()


def is_failed_by_plugin(report: pytest.TestReport, call: pytest.CallInfo[None]) -> bool:
    """Return whether a pytest plugin has marked `report` as failed, although the test's `call` raised nothing.

    The unexpected pass of a strict xfail test does not count, because another run of that test may still fail.
    """
    return report.failed and call.excinfo is None and not report.longreprtext.startswith("[XPASS(strict)]")


def _allow_new_instances(method: Any) -> None:
    """Let the Hypothesis `@given` test `method` be rerun on a new instance of its class.

    This suppresses the health check `differing_executors`.
    """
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
