"""Our node, with a clock at each turn of its event loop: `python -m tests.bench.watched FILE node --port ...`.

What counts is the CPU time of the loop's thread from one turn to the next: for so long others are kept waiting on a machine
that has time for the node. The loop never sleeps for that.
"""

from __future__ import annotations

import asyncio
import sys
from mmap import mmap
from pathlib import Path
from time import thread_time_ns

from hashslot.cli.main import main
from hashslot.node.net.server import new_event_loop
from hashslot.node.runtime import process

STEP_NS = 50_000
STEPS = 4000
"""Turns are counted by so many steps of length; the last one has all that are longer."""
SIZE = 8 * (STEPS + 1)
"""Of the file: the longest turn in ns, and how many there were of each length."""


def _create_instrumented_loop(path: Path) -> asyncio.AbstractEventLoop:
    with path.open("r+b") as file:
        shared = memoryview(mmap(file.fileno(), SIZE)).cast("q")
    loop = new_event_loop()
    before = 0
    """Not known before the first turn is over: in that one the node starts to listen."""

    def turn() -> None:
        nonlocal before
        now = thread_time_ns()
        took, before = now - before if before else 0, now
        shared[1 + min(took // STEP_NS, STEPS - 1)] += 1
        if took > shared[0]:
            shared[0] = took
        loop.call_soon(turn)

    loop.call_soon(turn)
    return loop


if __name__ == "__main__":
    file = Path(sys.argv.pop(1)).absolute()
    process.new_event_loop = lambda: _create_instrumented_loop(file)  # type: ignore[attr-defined]
    main()
