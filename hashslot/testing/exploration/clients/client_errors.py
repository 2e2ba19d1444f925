"""Records the connection errors that redis-py and valkey-py raise to their callers. Patches their classes.

An error's traceback grows until a handler catches it. Keeping the error would keep the application's objects alive and
delay their destructors. So its traceback is read when the error is destroyed, or else at the end of the block.
"""

import inspect
import traceback
import weakref
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from importlib import import_module
from typing import Any

from hashslot.node.net.clock import ticks_ns
from hashslot.testing.exploration.attribution.call_sites import CLIENT_MODULES
from hashslot.testing.exploration.attribution.handlers import TracebackLine
from hashslot.testing.exploration.attribution.origins import CallOrigin, find_origin
from hashslot.testing.exploration.attribution.syntax import CodeLine
from hashslot.testing.exploration.clients.client_patches import Method, list_classes, wrap_methods
from hashslot.testing.exploration.faults import Fault
from hashslot.testing.exploration.judging.errors import is_explained

_NOTICEABLE_PAUSE_S = 0.005
_is_in_client = ContextVar("is_in_client", default=False)


@dataclass(slots=True)
class ClientError:
    """An error with which a client has given up.

    Attributes:
        timeout_kind: The class of the error that the same client raises after a timeout.
        pause_s: How long its thread has then taken to call a client again, or None if it has not.
        path: Its traceback, innermost first.
    """

    kind: type[BaseException]
    timeout_kind: type[BaseException]
    time_ns: int
    origin: CallOrigin
    pause_s: float | None = None
    path: list[TracebackLine] = field(default_factory=list)

    def measure_pause_s(self) -> float:
        """Return the length of the pause after this error, up to now if it still lasts."""
        return (ticks_ns() - self.time_ns) / 1e9 if self.pause_s is None else self.pause_s

    def has_pause(self) -> bool:
        """Return whether the application has waited noticeably after this error."""
        return self.measure_pause_s() >= _NOTICEABLE_PAUSE_S


class ClientErrorLog:
    """The errors of all clients in this process."""

    def __init__(self, errors: list[ClientError], on_error: Callable[[ClientError], None]) -> None:
        """Prepare to append to `errors`. `on_error` gets each before the application does."""
        self._errors = errors
        self._on_error = on_error
        self._alive: dict[int, tuple[weakref.ref[BaseException], ClientError]] = {}
        """The errors whose tracebacks have not been read, by the ID of their exception."""

    @contextmanager
    def observe(self) -> Iterator[None]:
        """Patch the client libraries inside the context. The errors have their paths afterwards."""
        with ExitStack() as patches:
            base: Any
            for base in list_classes("exceptions"):
                if base.__bases__ == (Exception,) and not hasattr(base, "__del__"):
                    base.__del__ = lambda exception: self._read_path(exception)
                    patches.callback(delattr, base, "__del__")
            patches.callback(self._read_remaining_paths)
            for name in ("execute_command", "execute"):
                patches.enter_context(wrap_methods(list_classes(*CLIENT_MODULES), name, self._wrap))
            yield

    def _wrap(self, owner: type, original: Method) -> Method:
        """Wrap `original`, with which a client sends a command or a pipeline, so that its errors are recorded."""
        timeout_kind = import_module(owner.__module__.partition(".")[0]).TimeoutError

        def call(*args: Any, **kwargs: Any) -> Any:
            """Call the original method."""
            with self._track_call(timeout_kind):
                return original(*args, **kwargs)

        async def call_async(*args: Any, **kwargs: Any) -> Any:
            """Await the original method."""
            with self._track_call(timeout_kind):
                return await original(*args, **kwargs)

        return call_async if inspect.iscoroutinefunction(original) else call

    @contextmanager
    def _track_call(self, timeout_kind: type[BaseException]) -> Iterator[None]:
        """Record a connection error that leaves the context, unless the client has called itself and may still retry."""
        if _is_in_client.get():
            yield
            return
        for last in self._errors[-1:]:
            if last.pause_s is None and last.origin.thread_id == find_origin().thread_id:
                last.pause_s = last.measure_pause_s()
        _is_in_client.set(True)
        try:
            yield
        except Exception as exception:
            if not isinstance(exception, OSError) and is_explained((type(exception),), [Fault.CLOSED]):
                error = ClientError(type(exception), timeout_kind, ticks_ns(), find_origin())
                self._errors.append(error)
                self._alive[id(exception)] = weakref.ref(exception), error
                self._on_error(error)
            raise
        finally:
            _is_in_client.set(False)

    def _read_path(self, exception: BaseException) -> None:
        """Copy the traceback of `exception` to its record, if it has one."""
        _, error = self._alive.pop(id(exception), (None, None))
        if error is not None:
            for frame, number in traceback.walk_tb(exception.__traceback__):
                error.path.insert(
                    0, TracebackLine(CodeLine(frame.f_code.co_filename, number, frame.f_code), frame.f_globals)
                )

    def _read_remaining_paths(self) -> None:
        """Copy the tracebacks of the exceptions that still exist."""
        for reference, _ in self._alive.copy().values():
            if (exception := reference()) is not None:
                self._read_path(exception)
