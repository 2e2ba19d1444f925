"""Finds the thread, and the line of the test, from which a client's call comes."""

import asyncio
import sys
import threading
from contextlib import suppress
from types import FrameType
from typing import NamedTuple


class CallOrigin(NamedTuple):
    """A thread, and the file and line of the innermost test function on its stack, or None if there is none."""

    thread_id: int
    test_line: tuple[str, int] | None
    task_id: int = 0

    @property
    def flow(self) -> tuple[int, int]:
        """A value that is equal for the calls of one asyncio task or, outside tasks, of one thread."""
        return self.thread_id, self.task_id


def find_origin() -> CallOrigin:
    """Return the calling thread, and the current line of the innermost test function on its stack."""
    frame: FrameType | None = sys._getframe()
    while frame is not None and not frame.f_code.co_name.startswith("test"):
        frame = frame.f_back
    test_line = None if frame is None else (frame.f_code.co_filename, frame.f_lineno)
    task_id = 0
    with suppress(RuntimeError):  # No loop is running.
        task_id = id(asyncio.current_task())
    return CallOrigin(threading.get_ident(), test_line, task_id)
