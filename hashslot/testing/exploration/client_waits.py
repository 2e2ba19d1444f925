"""Spares redis-py and valkey-py the waits that a fault causes: for a timeout, and between retries. Patches their classes.

Nothing shortens a timeout itself, because a slow machine would then cause timeouts at other requests. Instead, the server
closes the connection whose reply it withholds, and the client's read raises a timeout error instead of a connection error.
If the caller's `asyncio.timeout` or `wait_for` would expire first, that is made to expire instead.
"""

from __future__ import annotations

import asyncio
import inspect
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from importlib import import_module
from typing import Any

from hashslot.testing.exploration.client_patches import Method, list_classes, wrap_methods


@contextmanager
def skip_backoff() -> Iterator[None]:
    """Make clients retry at once inside the context."""
    with wrap_methods(list_classes("backoff"), "compute", lambda owner, original: lambda *args, **kwargs: 0):
        yield


class EarlyTimeout:
    """Lets one read of the thread that has created this object time out early."""

    def __init__(self) -> None:
        """Start without reads."""
        self._thread_id = threading.get_ident()
        self._reads: list[bool] = []
        """For each read in progress, whether nothing else is due before its timeout."""
        self._is_armed = False
        self._tasks: list[Any] = []
        """The task of each asyncio read in progress."""
        self._has_expired = False

    @contextmanager
    def observe(self) -> Iterator[None]:
        """Watch the clients' reads inside the context."""
        with wrap_methods(list_classes("connection", "asyncio.connection"), "read_response", self._wrap):
            yield

    def arm(self) -> bool:
        """Make the client's next connection error look like a timeout, and return whether that is possible.

        It is possible if the thread is reading a reply, and waits for nothing but that read's timeout.
        """
        reads = list(self._reads)
        self._is_armed = bool(reads) and all(reads)
        return self._is_armed

    def expire_callers_timeout(self, within_s: float) -> None:
        """Let an asyncio timeout around the only read expire now, if it is due `within_s` and before any other timer."""
        for task in self._tasks[:1]:
            loop = task.get_loop()
            with suppress(RuntimeError):  # The loop has closed. `call_soon` lets it finish waking up first.
                loop.call_soon_threadsafe(loop.call_soon, self._expire_first_timer, task, within_s)

    def _expire_first_timer(self, task: Any, within_s: float) -> None:
        """Perform `expire_callers_timeout` in the loop of `task`, if that is idle. asyncio has no public way."""
        loop = task.get_loop()
        if self._has_expired or set(self._tasks) != {task} or getattr(loop, "_ready", True):
            return
        timer = min((timer for timer in loop._scheduled if not timer.cancelled()), default=None)
        if timer is not None and timer.when() <= loop.time() + within_s and _is_timeout_of(timer, task):
            self._has_expired = True
            loop.call_soon(timer._callback, *timer._args)
            timer.cancel()

    def _wrap(self, owner: type, original: Method) -> Method:
        """Return the replacement for `original`, the `read_response` of `owner`."""
        package = owner.__module__.partition(".")[0]

        def read(connection: object, /, *args: Any, **kwargs: Any) -> Any:
            """Read a reply."""
            with self._track(package, _get_timeout_s(connection, kwargs) is not None):
                return original(connection, *args, **kwargs)

        async def read_async(connection: object, /, *args: Any, **kwargs: Any) -> Any:
            """Read a reply in an event loop."""
            timeout_s = _get_timeout_s(connection, kwargs)
            with self._track(package, timeout_s is not None and not _has_timer_within(timeout_s), asyncio.current_task()):
                return await original(connection, *args, **kwargs)

        return read_async if inspect.iscoroutinefunction(original) else read

    @contextmanager
    def _track(self, package: str, may_end_early: bool, task: object = None) -> Iterator[None]:
        """Note a read for the context, and replace its connection error if `arm` has asked for that."""
        if threading.get_ident() != self._thread_id:
            yield
            return
        errors = import_module(f"{package}.exceptions")
        self._reads.append(may_end_early)
        if task is not None:
            self._tasks.append(task)
        try:
            yield
        except errors.ConnectionError:
            if not self._is_armed:
                raise
            self._is_armed = False
            raise errors.TimeoutError("Timeout reading from socket") from None
        finally:
            self._reads.remove(may_end_early)
            if task is not None:
                self._tasks.remove(task)


def _get_timeout_s(connection: object, options: Mapping[str, object]) -> float | None:
    """Return the `socket_timeout` of `connection`, or None if a read with `options` does not disconnect after that time."""
    has_own_timeout = isinstance(options.get("timeout"), int | float) or options.get("disconnect_on_error") is False
    return None if has_own_timeout else getattr(connection, "socket_timeout", None)


def _has_timer_within(seconds: float) -> bool:
    """Return whether the running event loop may have a timer that is due in `seconds`, as for `asyncio.wait_for`."""
    loop = asyncio.get_running_loop()
    timers = getattr(loop, "_scheduled", None)
    return timers is None or any(not timer.cancelled() and timer.when() <= loop.time() + seconds for timer in timers)


def _is_timeout_of(timer: Any, task: Any) -> bool:
    """Return whether `timer` cancels `task`, for `asyncio.timeout` or `asyncio.wait_for`."""
    name = getattr(timer._callback, "__name__", "")
    if name == "_release_waiter":  # Python 3.11's `wait_for` waits for a future, which the timer or the task completes.
        return any(getattr(callback, "args", None) == timer._args for callback, _ in task._callbacks or ())
    return name == "_on_timeout" and getattr(getattr(timer._callback, "__self__", None), "_task", None) is task
