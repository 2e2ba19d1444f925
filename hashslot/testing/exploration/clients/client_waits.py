"""Spares redis-py and valkey-py the waits that a fault causes: for a timeout, and between retries. Patches their classes.

Nothing shortens a timeout itself, because a slow machine would then cause timeouts at other requests. Instead, the server
closes the connection whose reply it withholds, and the client's read raises a timeout error instead of a connection error.
If the caller's `asyncio.timeout` or `wait_for` would expire first, that is made to expire instead.
"""

import asyncio
import inspect
import threading
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from importlib import import_module
from typing import Any

from hashslot.testing.client_timers import PatchedView
from hashslot.testing.exploration.clients.client_patches import Method, list_classes, wrap_methods

_CLUSTER_PAUSE_S_MAX = 0.001


@contextmanager
def skip_backoff() -> Iterator[None]:
    """Patch the Redis client libraries inside the context, so that they retry without a backoff delay."""
    with wrap_methods(list_classes("backoff"), "compute", lambda owner, original: lambda *args, **kwargs: 0):
        yield


@contextmanager
def skip_cluster_pauses() -> Iterator[None]:
    """Shorten the pauses that cluster clients add to their backoff, with which their retries would outlast a fault."""

    def shorten_sleep(library: Any) -> PatchedView:
        """Return a view of `library`, which is `time` or `asyncio`, whose `sleep` hardly waits."""
        return PatchedView(library, sleep=lambda seconds: library.sleep(min(seconds, _CLUSTER_PAUSE_S_MAX)))

    with ExitStack() as patches:
        for module in {import_module(owner.__module__) for owner in list_classes("cluster", "asyncio.cluster")}:
            for name in {"time", "asyncio"} & vars(module).keys():
                patches.callback(setattr, module, name, getattr(module, name))
                setattr(module, name, shorten_sleep(getattr(module, name)))
        yield


@contextmanager
def skip_refresh_wait() -> Iterator[None]:
    """Let each cluster client reload its slot map once without waiting, inside the context.

    redis-py 8.2 reloads it at most once a second, and counts its constructor's request. Each run has a new client, so each
    crash would cost that wait, and a client with few retries would pass or fail with the speed of the machine.
    """
    earlier_refreshes: dict[object, float | None] = {}

    def wrap(owner: type, is_due: Method) -> Method:
        """Return a replacement for `is_due` that disregards the last refresh before its first call."""

        def is_refresh_due(manager: Any, *args: Any, **kwargs: Any) -> Any:
            last_refresh = getattr(manager, "_last_refresh_at", None)
            return earlier_refreshes.setdefault(manager, last_refresh) == last_refresh or is_due(manager, *args, **kwargs)

        return is_refresh_due

    with wrap_methods(list_classes("cluster", "asyncio.cluster"), "_refresh_due", wrap):
        yield


class _Read:
    """A client's read of a reply, with the asyncio task in which it happens, or None."""

    def __init__(self, timeout_s: float | None) -> None:
        """Record that a client has begun to wait for a reply, along with its asyncio task and the existing timers.

        The client disconnects after `timeout_s`, or never if that is None.
        """
        self.timeout_s = timeout_s
        self.task: Any = None
        with suppress(RuntimeError):  # No loop is running.
            self.task = asyncio.current_task()
        self._earlier_timers = [] if self.task is None else _list_timers(self.task.get_loop())

    def is_own_timeout(self, timer: Any) -> bool:
        """Return whether `timer` is the asyncio timer that implements this read's timeout."""
        return self.task is not None and _is_timeout_of(timer, self.task) and timer not in self._earlier_timers


class EarlyTimeout:
    """Lets reads time out early: one of the thread that has created this object, or all whose connection closes."""

    def __init__(self, remaining_s: float) -> None:
        """Prepare to make the current thread's Redis clients time out at once, instead of after their real timeout.

        `remaining_s` is how long the `explore()` block may go on running after a timeout.
        """
        self._thread_id, self._remaining_s = threading.get_ident(), remaining_s
        self._reads: list[_Read] = []
        self._is_armed = False
        self._has_expired = False
        self._is_lasting = False

    @contextmanager
    def observe(self) -> Iterator[None]:
        """Patch the client libraries inside the context, to track each wait for a reply and its timeout."""
        with wrap_methods(list_classes("connection", "asyncio.connection"), "read_response", self._wrap):
            yield

    def arm(self) -> bool:
        """Make the client's next connection error look like a timeout, and return whether that is possible.

        It is possible if the thread is waiting for a reply, and skipping the real wait would not keep any other timer from
        firing during the `explore()` block.
        """
        reads = list(self._reads)
        self._is_armed = bool(reads) and all(map(self._may_end_early, reads))
        return self._is_armed

    def arm_all(self) -> None:
        """Make every connection error of a read look like a timeout from now on, in any thread."""
        self._is_lasting = True

    def _may_end_early(self, read: _Read) -> bool:
        """Return whether `read` can time out at once without changing what the test does.

        The read must have a timeout. With asyncio, no other timer may be due before that timeout and the rest of the block
        would have passed.
        """
        if read.timeout_s is None or read.task is None:
            return read.timeout_s is not None
        loop = read.task.get_loop()
        if not _has_known_timers(loop):
            return False
        end = loop.time() + read.timeout_s + self._remaining_s
        return all(timer.when() > end for timer in self._list_other_timers(loop))

    def _list_other_timers(self, loop: Any) -> list[Any]:
        """Return the event `loop`'s timers, earliest first, except the timeouts of clients that are waiting for a reply."""
        reads = list(self._reads)
        return sorted(timer for timer in _list_timers(loop) if not any(read.is_own_timeout(timer) for read in reads))

    def expire_callers_timeout(self, within_s: float) -> None:
        """Make the application's `asyncio.timeout` or `wait_for` around the current read expire now, if that is safe.

        The timeout must be due within `within_s` seconds. `_expire_first_timer` has the other conditions.
        """
        for read in self._reads[:1]:
            if read.task is not None:
                loop = read.task.get_loop()
                with suppress(RuntimeError):  # The loop has closed. `call_soon` lets it finish waking up first.
                    loop.call_soon_threadsafe(loop.call_soon, self._expire_first_timer, read, within_s)

    def _expire_first_timer(self, read: _Read, within_s: float) -> None:
        """Fire the event loop's earliest timer now, if it is a timeout for the task of `read` and due within `within_s`.

        The loop must be idle, no other task may be reading, and no other timer may be due during the rest of the block.
        This runs in the loop's thread.
        """
        loop = read.task.get_loop()
        is_only_reader = read in self._reads and all(other.task is read.task for other in self._reads)
        if self._has_expired or not is_only_reader or not _is_idle(loop):
            return
        timer = min(_list_timers(loop), default=None)
        if timer is None or timer.when() > loop.time() + within_s or not _is_timeout_of(timer, read.task):
            return
        if all(other is timer or other.when() > timer.when() + self._remaining_s for other in self._list_other_timers(loop)):
            self._has_expired = True
            _fire_now(loop, timer)

    def _wrap(self, owner: type, original: Method) -> Method:
        """Wrap `original`, the `read_response` method of the connection class `owner`, so that each read is tracked."""
        package = owner.__module__.partition(".")[0]

        def read(connection: object, /, *args: Any, **kwargs: Any) -> Any:
            """Call the connection's original `read_response`, tracking the wait so that it can time out early."""
            with self._track_read(package, _get_timeout_s(connection, kwargs)):
                return original(connection, *args, **kwargs)

        async def read_async(connection: object, /, *args: Any, **kwargs: Any) -> Any:
            """Await the connection's original `read_response`, tracking the wait so that it can time out early."""
            with self._track_read(package, _get_timeout_s(connection, kwargs)):
                return await original(connection, *args, **kwargs)

        return read_async if inspect.iscoroutinefunction(original) else read

    @contextmanager
    def _track_read(self, package: str, timeout_s: float | None) -> Iterator[None]:
        """Record that a client is waiting for a reply while the context lasts.

        After `arm` or `arm_all`, a ConnectionError from that wait is raised as the client library's TimeoutError.
        """
        is_own_thread = threading.get_ident() == self._thread_id
        errors = import_module(f"{package}.exceptions")
        read = _Read(timeout_s)
        if is_own_thread:
            self._reads.append(read)
        try:
            yield
        except errors.ConnectionError:
            if not (self._is_lasting or (self._is_armed and is_own_thread)):
                raise
            self._is_armed = False
            raise errors.TimeoutError("Timeout reading from socket") from None
        finally:
            if is_own_thread:
                self._reads.remove(read)


def _get_timeout_s(connection: object, options: Mapping[str, object]) -> float | None:
    """Return the `socket_timeout` of `connection`, or None if a read with `options` does not disconnect after that time."""
    has_own_timeout = isinstance(options.get("timeout"), int | float) or options.get("disconnect_on_error") is False
    return None if has_own_timeout else getattr(connection, "socket_timeout", None)


# asyncio's private attributes -----------------------------------------------------------------------------------------
# asyncio has no public way to list or fire its timers. Only these functions use its internals. On a loop without them,
# such as uvloop's, they report no timers and no idleness, and so the client waits for its real timeout.


def _has_known_timers(loop: Any) -> bool:
    """Return whether `_list_timers` sees all timers of the event `loop`."""
    return hasattr(loop, "_scheduled")


def _is_idle(loop: Any) -> bool:
    """Return whether the event `loop` is known to have no callback that is ready to run."""
    return not getattr(loop, "_ready", True)


def _fire_now(loop: Any, timer: Any) -> None:
    """Make the event `loop` run the callback of `timer` in its next iteration, instead of when it is due."""
    loop.call_soon(timer._callback, *timer._args)
    timer.cancel()


def _list_timers(loop: Any) -> list[Any]:
    """Return the active timers of the event `loop`, as far as they are known."""
    return [timer for timer in list(getattr(loop, "_scheduled", ())) if not timer.cancelled()]


def _is_timeout_of(timer: Any, task: Any) -> bool:
    """Return whether `timer` cancels `task`, for `asyncio.timeout` or `asyncio.wait_for`."""
    name = getattr(timer._callback, "__name__", "")
    return name == "_on_timeout" and getattr(getattr(timer._callback, "__self__", None), "_task", None) is task
