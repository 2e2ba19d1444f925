"""A progress bar for the runs of a simulation or an experiment. Performs I/O: terminal."""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from hashslot.formats.progress import ProgressBar
from hashslot.node.text.terminal import escape_text


@contextmanager
def show_runs() -> Iterator[Callable[..., None] | None]:
    """Yield a callback that moves a bar, or None if stderr is not a terminal."""
    with ProgressBar("runs", None, "count") as bar:

        def update(done: int, total: int, stage: str = "") -> None:
            """Show that `done` of `total` runs have finished, and the next one's `stage`. A single run has no total."""
            bar.update(done, total if total > 1 else None, f"runs {stage}")

        yield update if bar.is_shown else None


@contextmanager
def show_stages() -> Iterator[Callable[[int, int, str], None]]:
    """Yield the callback of `show_runs` or, if stderr is not a terminal, one that prints each stage of a run once."""
    announced = set()

    def announce(done: int, total: int, stage: str) -> None:
        """Print a line if a new stage has begun. A count after a colon does not make it a new one."""
        name = stage.partition(": ")[0]
        if (done, name) not in announced:
            announced.add((done, name))
            print(f"Run {done + 1} of {total}: {escape_text(name)} ...", file=sys.stderr, flush=True)

    with show_runs() as update:
        yield update or announce
