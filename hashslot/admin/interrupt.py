"""Ctrl-C while slots move: the first one lets the step that runs end, the second one does not wait. I/O (signals)."""

from __future__ import annotations

import signal
import threading
from collections.abc import Callable
from types import FrameType, TracebackType
from typing import Self


class Interrupted(Exception):
    """Somebody asked to stop, and what ran has come to an end of its own. The text says how things stand."""


class InterruptHandler:
    """`asked` is true from the first Ctrl-C on; the second one raises KeyboardInterrupt. tell: says so to the user."""

    def __init__(self, tell: Callable[[str], None]) -> None:
        self.stop_requested = False
        self._notify = tell
        self._previous_handler: object = None

    def _on_signal(self, number: int, frame: FrameType | None) -> None:
        if self.stop_requested:
            raise KeyboardInterrupt
        self.stop_requested = True
        self._notify("Stopping after this step; Ctrl-C again stops at once.")

    def __enter__(self) -> Self:
        if threading.current_thread() is threading.main_thread():
            self._previous_handler = signal.signal(signal.SIGINT, self._on_signal)
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        if self._previous_handler is not None:
            signal.signal(signal.SIGINT, self._previous_handler)  # type: ignore[arg-type]
