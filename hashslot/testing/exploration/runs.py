"""One run of a test with its blocks, and the loop over runs for unittest and scripts. Performs I/O: a thread, stderr."""

import itertools
import os
import re
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from types import TracebackType
from typing import TextIO
from unittest import SkipTest

from hashslot.node.net.clock import ticks_ns
from hashslot.node.text.terminal import format_command
from hashslot.testing.exploration.attribution.call_sites import find_error_location
from hashslot.testing.exploration.containment.forks import exit_if_forked
from hashslot.testing.exploration.containment.termination import interrupt_on_sigterm
from hashslot.testing.exploration.containment.time_limit import RunTimeout, choose_limit_s, limit_time
from hashslot.testing.exploration.current import RUN_GETTERS
from hashslot.testing.exploration.explorer import Explorer, Findings
from hashslot.testing.exploration.faults import ExploreOptions, Fault, RunPlan
from hashslot.testing.exploration.findings.identities import HandlerError
from hashslot.testing.exploration.findings.report import format_report, list_entries
from hashslot.testing.exploration.injection import POLL_INTERVAL_S, ExplorationTarget, TracedBlock
from hashslot.testing.exploration.judging.caught_errors import list_caught_errors
from hashslot.testing.exploration.judging.errors import is_explained, is_handler_crash, list_causes, list_chains
from hashslot.testing.exploration.recording import RunError, RunResult

AllowedErrors = type[BaseException] | tuple[type[BaseException], ...]

NO_REQUESTS = "The block sent no request to these servers, so there is nothing to explore. Check the client's address."
_FAILED_CHECKS = ("AssertionError", "Failed")
_MESSAGE_LINES_MAX = 4
_MESSAGE_CHARS_MAX = 500
_OBJECT_EXPLANATION = re.compile(r"\n \+ +where \w+ = <.*")
"""A line in which pytest explains a method by the repr of its object, which for a client fills the screen."""


class ExplorationError(Exception):
    """An exploration is used wrongly, or a fault could not be injected. This is no finding about the code under test."""


class Run:
    """One run of a test. As a context manager, it records a failure instead of raising it, unless `raises` is true."""

    def __init__(self, plan: RunPlan, *, raises: bool = False, limit_s: float = 0, earlier: Findings | None = None) -> None:
        """Create the context manager for one run of a test, in which the faults of `plan` are injected.

        `limit_s` is the time limit of its `with` block. `earlier` has the findings of the previous runs, which are printed
        if this run stops the exploration.
        """
        self.result, self._raises, self._limit_s, self._earlier = RunResult(plan), raises, limit_s, earlier
        self._signals = ExitStack()
        self._pid = os.getpid()
        self.has_called_explore = False
        self.has_own_blocks = False
        """Whether the test has also entered the block that `explore` returns."""
        self.whole_body = ExitStack()
        """The blocks around the whole test."""
        self.deferred_error: Exception | None = None
        """The injected error of a run that `raises`. It is raised once the run's warnings have been reported."""

    def __enter__(self) -> None:
        """Make this the current run for `explore()` blocks, and start its time limit and SIGTERM handling."""
        RUN_GETTERS.append(lambda: self)
        self._signals.enter_context(interrupt_on_sigterm())
        if self._limit_s:
            self._signals.enter_context(limit_time(self._limit_s))

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> bool:
        """Record the test's exception as this run's failure. Return whether to suppress it, so that more runs follow.

        Interrupts, skips and `ExplorationError` are neither recorded nor suppressed.
        """
        exit_if_forked(self._pid, error)
        self._signals.close()
        RUN_GETTERS.pop()
        if not isinstance(error, Exception | RunTimeout) or isinstance(error, ExplorationError | SkipTest):
            if error is not None and self.result.plan.injections and not self._raises:
                print(f"Stopped in the run {_format_replay(self.result.plan)}", file=sys.stderr)
                for entry in list_entries(self._earlier, _format_replay) if self._earlier else ():
                    print(f"\n{entry.text}", file=sys.stderr)
            return False
        self.result.error = describe_error(error)
        if self._raises and self.result.has_raised_injected_error and isinstance(error, Exception):
            self.deferred_error = error
        return not self._raises or self.deferred_error is not None

    def discard_whole_body(self) -> None:
        """Cancel the automatic exploration of the whole test body, since the test calls `explore` or `explore_runs`."""
        if not self.has_own_blocks:
            self.whole_body.close()
            self.result.blocks.clear()

    def create_block(self, target: ExplorationTarget, options: ExploreOptions, name: str = "") -> TracedBlock:
        """Create the `TracedBlock` that records one `explore()` block of this run and injects its planned faults.

        `name` defaults to the block's position in the run, counted from 1.
        """
        plan, name = self.result.plan, name or str(len(self.result.blocks) + 1)
        block = TracedBlock(target, options, plan.injections if name == plan.block else ())
        self.result.blocks[name] = block.recording
        return block


def explore_block(target: ExplorationTarget, options: ExploreOptions, allow: AllowedErrors) -> AbstractContextManager[None]:
    """Implement `servers.explore()`. The call is recorded, so that a test fails if it never enters the block."""
    if RUN_GETTERS:
        RUN_GETTERS[-1]().has_called_explore = True
    return _trace_block(target, options, allow)


@contextmanager
def _trace_block(target: ExplorationTarget, options: ExploreOptions, allow: AllowedErrors) -> Iterator[None]:
    """Trace the requests of a `with servers.explore():` block, and inject the current run's faults.

    After a fault, exceptions that match `allow` are suppressed.

    Raises: ExplorationError if the test cannot be rerun from here, or the block sends no request in a fault-free run.
    """
    __tracebackhide__ = True
    if not RUN_GETTERS:
        raise ExplorationError(
            "explore() must run the test again. Call it in the body of a pytest test, "
            "or below `for run in servers.explore_runs():` and `with run:`."
        )
    run = RUN_GETTERS[-1]()
    run.discard_whole_body()
    run.has_own_blocks = True
    block = run.create_block(target, options)
    try:
        with inject_in_background(block):
            yield
    except BaseException as error:
        if isinstance(error, ExplorationError) or not block.recording.fired or not _is_allowed(error, allow):
            raise
        block.recording.allowed_error = type(error).__name__
    if not block.recording.requests and not run.result.plan.injections:
        raise ExplorationError(NO_REQUESTS)


def _is_allowed(error: BaseException, allow: AllowedErrors) -> bool:
    """Return whether `error` is one of `allow`, or a group of only such exceptions."""
    if isinstance(error, allow):
        return True
    return isinstance(error, BaseExceptionGroup) and all(_is_allowed(member, allow) for member in error.exceptions)


@contextmanager
def inject_in_background(block: TracedBlock) -> Iterator[None]:
    """Trace the requests sent inside the context, and inject the faults planned for `block` from a background thread.

    The calling thread cannot inject them, because it is blocked waiting for a reply.
    """
    __tracebackhide__ = True
    is_ending, errors = threading.Event(), list[Exception]()

    def poll() -> None:
        """In the background thread, poll `block` until all its faults are injected or the `with` block ends."""
        try:
            while block.poll() and not is_ending.wait(POLL_INTERVAL_S):
                pass
        except Exception as error:
            errors.append(error)

    try:
        block.begin()
    except (OSError, ValueError) as error:
        raise ExplorationError(str(error)) from error
    thread = threading.Thread(target=poll, name="hashslot-explore", daemon=True)
    pid = os.getpid()
    try:
        thread.start()
        yield
    finally:
        if os.getpid() == pid:  # A forked child must not end its parent's trace.
            is_ending.set()
            thread.join()
            try:
                block.end()
            except Exception as error:
                errors.append(error)
        if errors:
            raise ExplorationError(f"Cannot inject or heal the fault: {errors[0]}") from errors[0]


def describe_error(error: BaseException) -> RunError:
    """Return the first paragraph of the message of `error`, with the innermost line of the application.

    Of an exception group, a member is described instead: one that is no connection error, if there is any.
    """
    causes = [list_causes(chain) for chain in list_chains(error)]
    chains = tuple(tuple(map(type, chain)) for chain in causes)
    shown = causes[min(range(len(chains)), key=lambda index: is_explained(chains[index], [Fault.CLOSED]))][0]
    message = _OBJECT_EXPLANATION.sub("", str(shown).strip())
    lines = itertools.takewhile(str.strip, message[:_MESSAGE_CHARS_MAX].splitlines()[:_MESSAGE_LINES_MAX])
    location = find_error_location(shown) or find_error_location(error)
    caught = list_caught_errors(shown) if type(shown).__name__ in _FAILED_CHECKS else ()
    caught_types = tuple(tuple(map(type, list_causes(chain))) for each in caught for chain in list_chains(each))
    error_class = HandlerError if is_handler_crash(shown) else RunError
    return error_class(type(shown).__name__, "\n".join(lines), location, chains, caught=caught_types)


def iterate_runs(reset: Callable[[], None], replay: str) -> Iterator[Run]:
    """Implement `explore_runs`: yield a `Run` for each repetition of the test, calling `reset` before each.

    `replay` is the ID of the only run to inject faults into, or "" for all.

    Raises: At the end, AssertionError with the report if a run has failed, or SkipTest if runs are missing.
    """
    __tracebackhide__ = True
    explorer, number = Explorer(RunPlan.parse(replay) if replay else None), 0
    usual, usual_s, deferred_error = RunResult(RunPlan()), 0.0, None
    if RUN_GETTERS:
        RUN_GETTERS[-1]().discard_whole_body()
    while explorer.plan is not None:
        number += 1
        show_progress(sys.stderr, number)
        reset()
        limit_s = choose_limit_s(explorer.plan, usual, usual_s) if explorer.plan.injections and not replay else 0
        run, began_ns = Run(explorer.plan, raises=number == 1, limit_s=limit_s, earlier=explorer.findings), ticks_ns()
        yield run
        deferred_error = deferred_error or run.deferred_error
        if not explorer.plan.injections:
            usual, usual_s = run.result, (ticks_ns() - began_ns) / 1e9
        if number == 1 and not run.has_own_blocks:
            raise ExplorationError(
                "The loop has no block. Its body needs `with run:`, and in that `with servers.explore():`."
            )
        explorer.add_result(run.result)
    show_progress(sys.stderr, None)
    report = format_report(explorer.findings, _format_replay)
    if explorer.findings.has_failed:
        raise AssertionError(report)
    if explorer.findings.gaps:
        raise SkipTest(report)
    print(report, file=sys.stderr)
    if deferred_error is not None:
        raise deferred_error


def _format_replay(plan: RunPlan) -> str:
    """Return the shell assignment `HASHSLOT_REPLAY=...` that makes `explore_runs` inject only the faults of `plan`."""
    return f"HASHSLOT_REPLAY={format_command(plan)}"


def show_progress(output: TextIO, number: int | None) -> None:
    """Show the `number` of the current run after the cursor, if `output` is a terminal. None erases it."""
    if output.isatty():
        text = f"{f' run {number}' if number else '':10}"
        output.write(text + "\b" * len(text))
        output.flush()
