"""Finds the thread, and the line of the test, from which a client's call comes."""

from __future__ import annotations

import sys
import threading
from types import FrameType
from typing import NamedTuple


class CallOrigin(NamedTuple):
    """A thread, and the file and line of the innermost test function on its stack, or None if there is none."""

    thread_id: int
    test_line: tuple[str, int] | None


def find_origin() -> CallOrigin:
    """Return the calling thread, and the current line of the innermost test function on its stack."""
    frame: FrameType | None = sys._getframe()
    while frame is not None and not frame.f_code.co_name.startswith("test"):
        frame = frame.f_back
    return CallOrigin(threading.get_ident(), None if frame is None else (frame.f_code.co_filename, frame.f_lineno))
