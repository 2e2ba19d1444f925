"""The progress bar of all tools. Performs I/O: the terminal."""

import sys
import threading
from typing import Literal, Self

from hashslot.node.text.terminal import escape_text


class ProgressBar:
    """A bar on standard error, for the duration of a `with` block. Unless that is a terminal, it only counts.

    Attributes:
        is_shown: Whether standard error is a terminal.
        completed: The amount of work that is done.
    """

    def __init__(self, description: str, total: float | None, unit: Literal["bytes", "count", "percent"]) -> None:
        """Describe a bar for a `total` amount of work, which is None if unknown. `unit` is how amounts are shown."""
        self.is_shown = sys.stderr.isatty()
        self.completed = 0.0
        self._lock = threading.Lock()
        if not self.is_shown:
            return
        from rich import progress
        from rich.console import Console

        amounts = {"bytes": progress.DownloadColumn, "count": progress.MofNCompleteColumn}
        self._display = progress.Progress(
            progress.BarColumn(20),
            amounts.get(unit, progress.TaskProgressColumn)(),
            progress.TimeRemainingColumn(),
            progress.TextColumn("{task.description}", markup=False),
            console=Console(stderr=True),
            transient=True,
            refresh_per_second=4,
        )
        self._task = self._display.add_task(escape_text(description), total=total)

    def advance(self, amount: float) -> None:
        """Add `amount` to the work that is done. Threads may call this at the same time."""
        with self._lock:
            self.completed += amount
        if self.is_shown:
            self._display.advance(self._task, amount)

    def update(self, completed: float, total: float | None, description: str) -> None:
        """Show that `completed` of `total` is done, with a new `description`."""
        self.completed = completed
        if self.is_shown:
            self._display.tasks[0].total = total  # To `update`, None means no change.
            self._display.update(self._task, completed=completed, description=escape_text(description))

    def __enter__(self) -> Self:
        """Show the bar."""
        if self.is_shown:
            self._display.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Remove the bar."""
        if self.is_shown:
            self._display.stop()
