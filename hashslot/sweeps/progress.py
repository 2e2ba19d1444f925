"""A progress bar for the runs of a simulation or an experiment. Performs I/O: terminal."""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import TracebackType

from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

from hashslot.node.text.terminal import escape_text


class RunProgressBar:
    """A progress bar that is called with the numbers of finished and total runs. For a single run it is indeterminate."""

    def __init__(self) -> None:
        """Create a progress bar on stderr that counts simulation runs. It appears when this object is first called."""
        stage = TextColumn("{task.description}", markup=False)
        columns = (TextColumn("runs"), BarColumn(), MofNCompleteColumn(), TimeRemainingColumn(), stage)
        self._progress = Progress(*columns, console=Console(stderr=True), transient=True)
        self._task = self._progress.add_task("", total=None)

    def __call__(self, done: int, total: int, stage: str = "") -> None:
        """Show that `done` of `total` runs have finished, and the next one's `stage`. A single run has no total."""
        self._progress.start()
        self._progress.update(self._task, completed=done, total=total if total > 1 else None, description=stage)

    def __enter__(self) -> RunProgressBar:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        """Remove the progress bar from the terminal."""
        self._progress.stop()


@contextmanager
def show_stages() -> Iterator[Callable[[int, int, str], None]]:
    """Yield a `RunProgressBar` or, if stderr is not a terminal, a callback that prints each stage of a run once."""
    if sys.stderr.isatty():
        with RunProgressBar() as bar:
            yield bar
        return
    announced = set()

    def announce(done: int, total: int, stage: str) -> None:
        """Print a line if a new stage has begun. A count after a colon does not make it a new one."""
        name = stage.partition(": ")[0]
        if (done, name) not in announced:
            announced.add((done, name))
            print(f"Run {done + 1} of {total}: {escape_text(name)} ...", file=sys.stderr, flush=True)

    yield announce
