"""The progress of work that is measured in bytes. Performs I/O: the terminal."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from rich.progress import BarColumn, DownloadColumn, Progress, TextColumn, TimeRemainingColumn

from hashslot.admin.display import make_console
from hashslot.formats.quantities import format_bytes

_LINE_INTERVAL_S = 10.0

Advance = Callable[[int], None]
"""Receives a number of bytes that are done."""


def ignore_progress(count: int) -> None:
    """Do nothing with `count`, as the `Advance` of work that shows no progress."""


@contextmanager
def show_progress(activity: str, total_bytes: int | None) -> Iterator[Advance]:
    """Show the progress of `activity` on standard error: as a bar on a terminal, and otherwise as a line now and then."""
    console = make_console(stderr=True)
    columns = (TextColumn(activity, markup=False), BarColumn(), DownloadColumn(), TimeRemainingColumn())
    bar = Progress(*columns, console=console, transient=True)
    task, printed_s = bar.add_task("", total=total_bytes), time.monotonic()

    def advance(count: int) -> None:
        nonlocal printed_s
        bar.advance(task, count)
        if not console.is_terminal and time.monotonic() > printed_s + _LINE_INTERVAL_S:
            printed_s = time.monotonic()
            total = f" of {format_bytes(total_bytes)}" if total_bytes else ""
            console.print(f"{activity}: {format_bytes(int(bar.tasks[0].completed))}{total}", markup=False)

    if console.is_terminal:
        with bar:
            yield advance
    else:
        yield advance
