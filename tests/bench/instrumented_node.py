"""Run a node that times every event-loop iteration: `python -m tests.bench.instrumented_node FILE node --port ...`.

It records the CPU time of the loop's thread per iteration, which is how long clients would wait on an otherwise idle
machine. To make that possible, the loop never sleeps.
"""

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
"""The number of histogram buckets, each `STEP_NS` wide. The last one also counts all longer iterations."""
SIZE = 8 * (STEPS + 1)
"""The size of the shared file: the longest iteration in ns, followed by the buckets."""


def _create_instrumented_loop(path: Path) -> asyncio.AbstractEventLoop:
    """Return an event loop that records its iteration lengths in the file at `path`."""
    with path.open("r+b") as file:
        shared = memoryview(mmap(file.fileno(), SIZE)).cast("q")
    loop = new_event_loop()
    before = 0
    """Unset until the first iteration is over, because that one includes opening the listeners."""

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
