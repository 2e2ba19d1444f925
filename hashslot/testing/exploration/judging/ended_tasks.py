"""Finds the asyncio tasks and the threads that the injected error has ended. Patches asyncio, threading and the clients.

Such an error never reaches the test, which then hangs or fails an assertion for no visible reason.
"""

import asyncio
import threading
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from typing import Any

from hashslot.testing.exploration.attribution.call_sites import find_error_location
from hashslot.testing.exploration.clients.client_patches import Method, list_classes, wrap_methods
from hashslot.testing.exploration.judging.errors import is_explained, list_causes, list_chains
from hashslot.testing.exploration.recording import Recording


@contextmanager
def record_ended_tasks(recording: Recording) -> Iterator[None]:
    """Record the asyncio tasks and threads that an injected fault ends inside the context, in `recording.ended_tasks`."""
    tasks: dict[asyncio.Task[Any], None] = {}

    def wrap_creation(owner: type, original: Method) -> Method:
        """Wrap an event loop's `create_task` method, so that each new task is tracked."""

        def create_task(*args: Any, **kwargs: Any) -> Any:
            """Call the event loop's original `create_task`, and track the task in case an injected fault ends it."""
            task = original(*args, **kwargs)
            tasks[task] = None
            return task

        return create_task

    def wrap_disconnection(owner: type, original: Method) -> Method:
        """Wrap a connection's `disconnect` method, to track the asyncio tasks that call it.

        A client calls it after each connection error.
        """

        def disconnect(*args: Any, **kwargs: Any) -> Any:
            """Track the current asyncio task, which may have been created before the block, and then disconnect."""
            with suppress(RuntimeError):  # No loop is running.
                if task := asyncio.current_task():
                    tasks[task] = None
            return original(*args, **kwargs)

        return disconnect

    try:
        with (
            wrap_methods([asyncio.BaseEventLoop], "create_task", wrap_creation),
            wrap_methods(list_classes("asyncio.connection"), "disconnect", wrap_disconnection),
            _record_ended_threads(recording),
            _record_failed_futures(recording),
        ):
            yield
    finally:
        for task in list(tasks):
            _record_task(recording, task)


@contextmanager
def _record_ended_threads(recording: Recording) -> Iterator[None]:
    """Add to `recording.ended_tasks` the threads that the injected error ends inside the context.

    They are added when the context exits, because only then are all fired faults known.
    """
    original = threading.excepthook
    endings: list[tuple[str, BaseException]] = []

    def record_and_report(ending: threading.ExceptHookArgs) -> None:
        """Record a thread's uncaught exception `ending`, and pass it to the original `threading.excepthook`."""
        if ending.exc_value is not None and ending.thread is not None:
            endings.append((ending.thread.name, ending.exc_value))
        original(ending)

    threading.excepthook = record_and_report
    try:
        yield
    finally:
        if threading.excepthook is record_and_report:
            threading.excepthook = original
        for name, error in endings:
            _record_if_injected(recording, f"thread {name}", error)


@contextmanager
def _record_failed_futures(recording: Recording) -> Iterator[None]:
    """Add to `recording.ended_tasks` the calls in an executor that the injected error ends, unless their result is read."""
    unread: dict[Future[Any], BaseException] = {}

    def wrap_failure(owner: type, original: Method) -> Method:
        """Wrap `Future.set_exception`, to track the error."""

        def set_exception(future: Future[Any], exception: BaseException | None) -> Any:
            """Track `exception`, and store it in `future`."""
            if exception is not None:
                unread[future] = exception
            return original(future, exception)

        return set_exception

    def wrap_reading(owner: type, original: Method) -> Method:
        """Wrap a method that passes a future's error to its caller."""

        def read(future: Future[Any], *args: Any, **kwargs: Any) -> Any:
            """Call the original method, and stop tracking the error of `future`."""
            try:
                return original(future, *args, **kwargs)
            finally:
                unread.pop(future, None)

        return read

    try:
        with (
            wrap_methods([Future], "set_exception", wrap_failure),
            wrap_methods([Future], "result", wrap_reading),
            wrap_methods([Future], "exception", wrap_reading),
        ):
            yield
    finally:
        for error in list(unread.values()):
            _record_if_injected(recording, "call in an executor", error)


def _record_task(recording: Recording, task: asyncio.Task[Any]) -> None:
    """Add the asyncio `task` to `recording` if an injected fault ended it, and no `await` has re-raised the error."""
    error = getattr(task, "_exception", None)  # `exception()` would silence asyncio's own log entry.
    code = getattr(task.get_coro(), "cr_code", None)
    if error is not None and error.__traceback__ is not None and code and error.__traceback__.tb_frame.f_code is code:
        _record_if_injected(recording, f"task {code.co_name}()", error)


def _record_if_injected(recording: Recording, subject: str, error: BaseException) -> None:
    """Note in `recording` that the task or thread `subject` has ended with `error`, if an injected fault explains it."""
    faults = [fired.fault for fired in recording.fired]
    chains = (tuple(map(type, list_causes(chain))) for chain in list_chains(error))
    if all(is_explained(causes, faults, recording.options.allow) for causes in chains):
        location = find_error_location(error)
        where = f" at {location}" if location else ""
        recording.ended_tasks.append(f"The {subject} ended with the injected error ({type(error).__name__}{where}).")
