"""Spares redis-py and valkey-py the waits that a fault causes: for a timeout, and between retries. Patches their classes.

Nothing shortens a timeout itself, because a slow machine would then cause timeouts at other requests. Instead, the server
closes the connection whose reply it withholds, and the client's read raises a timeout error instead of a connection error.
"""

from __future__ import annotations

import asyncio
import functools
import inspect
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from importlib import import_module
from types import FunctionType
from typing import Any

from hashslot.testing.exploration.call_sites import CLIENT_PACKAGES, list_classes


@contextmanager
def skip_backoff() -> Iterator[None]:
    """Make clients retry at once inside the context."""
    with _wrap_methods(("backoff",), "compute", lambda package, original: lambda *args, **kwargs: 0):
        yield


class EarlyTimeout:
    """Lets one read of the thread that has created this object time out early."""

    def __init__(self) -> None:
        """Start without reads."""
        self._thread_id = threading.get_ident()
        self._reads: list[bool] = []
        """For each read in progress, whether nothing else is due before its timeout."""
        self._is_armed = False

    @contextmanager
    def observe(self) -> Iterator[None]:
        """Watch the clients' reads inside the context."""
        with _wrap_methods(("connection", "asyncio.connection"), "read_response", self._wrap):
            yield

    def arm(self) -> bool:
        """Turn the next connection error into a timeout, if the thread only waits for that. Return whether it does."""
        reads = list(self._reads)
        self._is_armed = bool(reads) and all(reads)
        return self._is_armed

    def _wrap(self, package: str, original: Callable[..., Any]) -> Callable[..., Any]:
        """Return the replacement for `original`, a `read_response` of `package`."""

        def read(connection: object, /, *args: Any, **kwargs: Any) -> Any:
            """Read a reply."""
            with self._track(package, _get_timeout_s(connection, kwargs) is not None):
                return original(connection, *args, **kwargs)

        async def read_async(connection: object, /, *args: Any, **kwargs: Any) -> Any:
            """Read a reply in an event loop."""
            timeout_s = _get_timeout_s(connection, kwargs)
            with self._track(package, timeout_s is not None and not _has_timer_within(timeout_s)):
                return await original(connection, *args, **kwargs)

        return read_async if inspect.iscoroutinefunction(original) else read

    @contextmanager
    def _track(self, package: str, may_end_early: bool) -> Iterator[None]:
        """Note a read for the context, and replace its connection error if `arm` has asked for that."""
        if threading.get_ident() != self._thread_id:
            yield
            return
        errors = import_module(f"{package}.exceptions")
        self._reads.append(may_end_early)
        try:
            yield
        except errors.ConnectionError:
            if not self._is_armed:
                raise
            self._is_armed = False
            raise errors.TimeoutError("Timeout reading from socket") from None
        finally:
            self._reads.remove(may_end_early)


def _get_timeout_s(connection: object, options: Mapping[str, object]) -> float | None:
    """Return the `socket_timeout` of `connection`, or None if a read with `options` does not disconnect after that time."""
    has_own_timeout = isinstance(options.get("timeout"), int | float) or options.get("disconnect_on_error") is False
    return None if has_own_timeout else getattr(connection, "socket_timeout", None)


def _has_timer_within(seconds: float) -> bool:
    """Return whether the running event loop may have a timer that is due in `seconds`, as for `asyncio.wait_for`."""
    loop = asyncio.get_running_loop()
    timers = getattr(loop, "_scheduled", None)
    return timers is None or any(not timer.cancelled() and timer.when() <= loop.time() + seconds for timer in timers)


@contextmanager
def _wrap_methods(
    modules: tuple[str, ...], name: str, wrap: Callable[[str, Callable[..., Any]], Callable[..., Any]]
) -> Iterator[None]:
    """Replace the method `name` of all classes in the installed clients' `modules`, inside the context.

    `wrap` receives the package's name and the method, and returns the replacement. Mocks are left alone.
    """

    def restore(owner: type, wrapper: object, original: object) -> None:
        """Put `original` back, unless the test has replaced `wrapper`."""
        if vars(owner).get(name) is wrapper:
            setattr(owner, name, original)

    with ExitStack() as patches:
        for path in (f"{package}.{module}" for package in CLIENT_PACKAGES for module in modules):
            for owner in list_classes(path):
                if type(original := vars(owner).get(name)) is FunctionType and not hasattr(original, "mock"):
                    wrapper = functools.wraps(original)(wrap(path.partition(".")[0], original))
                    setattr(owner, name, wrapper)
                    patches.callback(restore, owner, wrapper, original)
        yield
