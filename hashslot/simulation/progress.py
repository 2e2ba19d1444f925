"""A progress bar for simulation runs. Performs I/O: terminal."""

from __future__ import annotations

from types import TracebackType

from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn


class RunProgressBar:
    """A progress bar that is called with the numbers of finished and total runs. For a single run it is indeterminate."""

    def __init__(self) -> None:
        """Create a progress bar on stderr that counts simulation runs. It appears when this object is first called."""
        columns = (TextColumn("runs"), BarColumn(), MofNCompleteColumn(), TimeRemainingColumn())
        self._progress = Progress(*columns, console=Console(stderr=True), transient=True)
        self._task = self._progress.add_task("runs", total=None)

    def __call__(self, done: int, total: int) -> None:
        """Show that `done` of `total` simulation runs have finished. A single run gets an indeterminate bar."""
        self._progress.start()
        self._progress.update(self._task, completed=done, total=total if total > 1 else None)

    def __enter__(self) -> RunProgressBar:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        """Remove the progress bar from the terminal."""
        self._progress.stop()
