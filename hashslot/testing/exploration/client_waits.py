"""Spares redis-py and valkey-py the waits that a fault causes: for a timeout, and between retries. Patches their classes.

Nothing shortens a timeout itself, because a slow machine would then cause timeouts at other requests. Instead, the server
closes the connection whose reply it withholds, and the client's read raises a timeout error instead of a connection error.
"""

from __future__ import annotations

import asyncio
import inspect
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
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

    @contextmanager
    def observe(self) -> Iterator[None]:
        """Watch the clients' reads inside the context."""
        with wrap_methods(list_classes("connection", "asyncio.connection"), "read_response", self._wrap):
            yield

    def arm(self) -> bool:
        """Turn the next connection error into a timeout, if the thread only waits for that. Return whether it does."""
        reads = list(self._reads)
        self._is_armed = bool(reads) and all(reads)
        return self._is_armed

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
