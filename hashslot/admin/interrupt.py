"""Ctrl-C handling during slot moves: the first stops after the current step, the second at once. Performs I/O: signals."""

import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType, TracebackType
from typing import Self


class Interrupted(Exception):
    """The user interrupted the command, and it stopped cleanly. The message describes the resulting state."""


@contextmanager
def interrupt_on_sigterm() -> Iterator[None]:
    """Make SIGTERM raise KeyboardInterrupt during the block, if this is the main thread."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    previous_handler = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, previous_handler)


class InterruptHandler:
    """A context manager that turns the first Ctrl-C into `stop_requested`. A second Ctrl-C raises KeyboardInterrupt.

    `notify` is called with a message for the user on the first Ctrl-C.
    """

    def __init__(self, notify: Callable[[str], None]) -> None:
        """Create a Ctrl-C handler, to be installed by `with`. On the first Ctrl-C, it calls `notify` with a message."""
        self.stop_requested = False
        self._notify = notify
        self._previous_handler: object = None

    def _on_signal(self, number: int, frame: FrameType | None) -> None:
        """Handle Ctrl-C: the first time, set `stop_requested` and tell the user; after that, raise KeyboardInterrupt."""
        if self.stop_requested:
            raise KeyboardInterrupt
        self.stop_requested = True
        self._notify("Stopping after this step; Ctrl-C again stops at once.")

    def __enter__(self) -> Self:
        """Install the SIGINT handler, if this is the main thread."""
        if threading.current_thread() is threading.main_thread():
            self._previous_handler = signal.signal(signal.SIGINT, self._on_signal)
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        """Restore the previous SIGINT handler."""
        if self._previous_handler is not None:
            signal.signal(signal.SIGINT, self._previous_handler)  # type: ignore[arg-type]
