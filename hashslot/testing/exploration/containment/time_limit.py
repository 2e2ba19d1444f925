"""Ends a run that hangs, by raising an exception in the main thread. Performs I/O: a thread and a signal.

pytest-timeout and many applications use SIGALRM, so this uses another signal. Windows cannot send one to a thread, so there
the exception is raised only once a blocking call has returned.
"""

import _thread
import signal
import threading
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from math import inf
from types import FrameType

from hashslot.testing.exploration.faults import (
    LASTING_FAULTS,
    UNKNOWN_TIMEOUT_S,
    Fault,
    RunPlan,
    choose_duration_s,
)
from hashslot.testing.exploration.recording import RunResult

_BASE_S = 15.0
_SLOWDOWN = 10
_SHORT_BASE_S, _SHORT_SLOWDOWN = 1.5, 1.5
_BACKOFF_S_MAX = 10.0
_REPEAT_S = 0.5
"""The exception is raised again after this time, because an event loop or a bare `except` may have swallowed it."""
_SIGNAL = signal.Signals.__members__.get("SIGVTALRM", signal.SIGABRT)
_INTERRUPTIBLE_MODULES = (
    "time_limit",
    "pytest_budget",
    "pytest_phases",
    "pytest_runs",
    "pytest_suite",
    "call_sites",
    "client_errors",
    "client_retries",
    "client_waits",
    "ended_tasks",
    "log_tracebacks",
    "responses",
    "unittest_cases",
)


class RunTimeout(BaseException):
    """A run has exceeded its time limit. `except Exception` in the code under test does not catch this."""


def choose_limit_s(plan: RunPlan, first: RunResult, usual_s: float) -> float:
    """Return the default number of seconds after which a test run with the faults of `plan` counts as hung.

    `first` is the result of a fault-free run, and `usual_s` the duration of such a run.
    """
    return _BASE_S + _SLOWDOWN * usual_s + compute_waits_s(plan, first)


def choose_short_limit_s(plan: RunPlan, first: RunResult, usual_s: float) -> float:
    """Return a short time limit, in seconds, after which a test run with the faults of `plan` probably hangs.

    `first` is the result of a fault-free run, and `usual_s` the duration of such a run.
    """
    return _SHORT_BASE_S + _SHORT_SLOWDOWN * usual_s + compute_waits_s(plan, first)


def has_hung(result: RunResult) -> bool:
    """Return whether the test run that produced `result` was stopped for exceeding its time limit."""
    return result.error is not None and result.error.kind == RunTimeout.__name__


def compute_waits_s(plan: RunPlan, first: RunResult) -> float:
    """Return how long the faults of `plan` may make a correct client wait. `first` is a run without faults."""
    timeouts_s = [block.options.timeout_s for block in first.blocks.values()]
    timeouts_s += [request.call.timeout_s for block in first.blocks.values() for request in block.requests if request.call]
    timeout_s = max((each for each in timeouts_s if each is not None and each < inf), default=UNKNOWN_TIMEOUT_S)
    are_calls_known = all(request.call for block in first.blocks.values() for request in block.requests)
    waits_s = {fault: choose_duration_s(fault, is_call_known=are_calls_known) for fault in LASTING_FAULTS}
    waits_s[Fault.LATE_REPLY] = timeout_s
    return sum(waits_s.get(injection.fault, 0) for injection in plan.injections)


def measure_backoff_s(result: RunResult) -> float:
    """Return how long the test's thread has paused after its client's errors so far, up to a limit."""
    recording = result.recording
    errors = (error for error in recording.client_errors if error.origin.thread_id == recording.thread_id)
    return min(sum(error.measure_pause_s() for error in errors), _BACKOFF_S_MAX)


@contextmanager
def limit_time(limit_s: float, get_extension_s: Callable[[], float] = lambda: 0) -> Iterator[None]:
    """Raise RunTimeout inside the context after `limit_s` plus `get_extension_s()` seconds, in the main thread only."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    has_ended = threading.Event()

    def interrupt(number: int, frame: FrameType | None) -> None:
        """Handle the signal that marks the end of a test run's time limit, by raising RunTimeout.

        Does nothing if the run has ended, or is in the middle of an operation on the test servers.
        """
        __tracebackhide__ = True
        if not has_ended.is_set() and not _is_controlling_servers(frame):
            raise RunTimeout(f"The run did not end within {limit_s:.3g} s.")

    def watch() -> None:
        """Wait for the time limit, and then interrupt the main thread repeatedly until it leaves the context."""
        wait_s = limit_s
        extended_s = 0.0
        while not has_ended.wait(wait_s):
            wait_s = _REPEAT_S
            if extended_s < get_extension_s():
                extended_s += wait_s
                continue
            if hasattr(signal, "pthread_kill"):
                signal.pthread_kill(threading.main_thread().ident or 0, _SIGNAL)
            else:
                _thread.interrupt_main(_SIGNAL)

    previous, thread = signal.signal(_SIGNAL, interrupt), threading.Thread(target=watch, name="hashslot-limit", daemon=True)
    thread.start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join()
        signal.signal(_SIGNAL, signal.SIG_DFL if previous is None else previous)


def _is_controlling_servers(frame: FrameType | None) -> bool:
    """Return whether `frame` is inside an operation on the test servers, such as a reset, which must not be left halfway."""
    modules = (str(each.f_globals.get("__name__")) for each, _ in traceback.walk_stack(frame))
    return any(name.startswith("hashslot.testing.") and not name.endswith(_INTERRUPTIBLE_MODULES) for name in modules)
