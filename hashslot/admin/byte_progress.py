"""The progress of work that is measured in bytes. Performs I/O: the terminal."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from hashslot.formats.printing import echo
from hashslot.formats.progress import ProgressBar
from hashslot.formats.quantities import format_bytes

_LINE_INTERVAL_S = 10.0

Advance = Callable[[int], None]
"""Receives a number of bytes that are done."""


def ignore_progress(count: int) -> None:
    """Do nothing with `count`, as the `Advance` of work that shows no progress."""


@contextmanager
def show_progress(activity: str, total_bytes: int | None) -> Iterator[Advance]:
    """Show the progress of `activity` on standard error: as a bar on a terminal, and otherwise as a line now and then."""
    bar = ProgressBar(activity, total_bytes, "bytes")
    printed_s = time.monotonic()

    def advance(count: int) -> None:
        nonlocal printed_s
        bar.advance(count)
        if not bar.is_shown and time.monotonic() > printed_s + _LINE_INTERVAL_S:
            printed_s = time.monotonic()
            total = f" of {format_bytes(total_bytes)}" if total_bytes else ""
            echo(f"{activity}: {format_bytes(int(bar.completed))}{total}", err=True)

    with bar:
        yield advance
