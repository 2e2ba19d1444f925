"""Lets SIGTERM, as CI sends it at a time limit, end an exploration as Ctrl-C does: with the findings so far."""

import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType

from hashslot.node.net.clock import ticks_ns

_REPEAT_NS = 10**9
"""A second signal within this time is ignored. `timeout` sends one to the process, and one to its group."""


class _Interrupter:
    """A signal handler that raises KeyboardInterrupt."""

    def __init__(self) -> None:
        """Create a SIGTERM handler that has not received the signal yet."""
        self.last_ns: int | None = None

    def __call__(self, number: int, frame: FrameType | None) -> None:
        """Handle SIGTERM by raising KeyboardInterrupt, unless this handler has raised it only moments ago."""
        __tracebackhide__ = True
        if self.last_ns is None or ticks_ns() - self.last_ns > _REPEAT_NS:
            self.last_ns = ticks_ns()
            raise KeyboardInterrupt("SIGTERM")


@contextmanager
def interrupt_on_sigterm() -> Iterator[None]:
    """Turn SIGTERM into KeyboardInterrupt inside the context, unless it has a handler or this is not the main thread."""
    if threading.current_thread() is not threading.main_thread() or signal.getsignal(signal.SIGTERM) != signal.SIG_DFL:
        yield
        return
    signal.signal(signal.SIGTERM, _Interrupter())
    try:
        yield
    finally:
        _restore_default()


def raise_if_terminated() -> None:
    """Raise KeyboardInterrupt again if SIGTERM has arrived. A bare `except` or a destructor may have swallowed it."""
    __tracebackhide__ = True
    handler = signal.getsignal(signal.SIGTERM)
    if isinstance(handler, _Interrupter) and handler.last_ns is not None:
        raise KeyboardInterrupt("SIGTERM")


def _restore_default() -> None:
    """Let SIGTERM end the process again, unless the application has installed a handler."""
    if isinstance(signal.getsignal(signal.SIGTERM), _Interrupter):
        signal.signal(signal.SIGTERM, signal.SIG_DFL)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_restore_default)  # A test may `terminate` its child.
