"""Runs a coroutine on an event loop with precise timers, in a thread of its own. Performs I/O: a thread.

The thread lets a notebook, whose own loop is running, call an experiment. It also keeps Ctrl-C out of the cleanup.
"""

import asyncio
import select
import selectors
import sys
from collections.abc import Coroutine
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

if sys.platform == "linux":

    class _PreciseSelector(selectors.EpollSelector):
        """epoll rounds a timeout up to a millisecond, which would make requests late by more than a node takes to reply."""

        def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
            """Wait for events on the epoll descriptor with `select`, which counts microseconds, and return them."""
            if timeout is not None and timeout > 0:
                with suppress(ValueError):  # The descriptor's number is too high for `select`.
                    select.select([self], [], [], timeout)
                    timeout = 0
            return super().select(timeout)


class InterruptedWithResult(KeyboardInterrupt):
    """Ctrl-C has cancelled a coroutine, which has nevertheless returned `result`."""

    def __init__(self, result: Any) -> None:
        """Keep `result`."""
        super().__init__()
        self.result = result


def _create_loop() -> asyncio.AbstractEventLoop:
    """Return a new event loop, with precise timers on Linux."""
    if sys.platform == "linux":
        return asyncio.SelectorEventLoop(_PreciseSelector())
    return asyncio.new_event_loop()


async def finish_despite_cancel(coroutine: Coroutine[Any, Any, None]) -> None:
    """Run `coroutine` to its end. If this call is cancelled meanwhile, that takes effect afterwards."""
    task = asyncio.create_task(coroutine)
    try:
        await asyncio.shield(task)
    except asyncio.CancelledError:
        await asyncio.gather(task, return_exceptions=True)
        raise


def run_in_thread[ResultT](coroutine: Coroutine[Any, Any, ResultT]) -> ResultT:
    """Run `coroutine` and return its result. After Ctrl-C, cancel it and wait for its cleanup before raising.

    Raises: InterruptedWithResult if it returns although it was cancelled.
    """
    loop = _create_loop()
    task = loop.create_task(coroutine)

    def run() -> ResultT:
        """Run the task, and close the loop."""
        with asyncio.Runner(loop_factory=lambda: loop):
            return loop.run_until_complete(task)

    try:
        with ThreadPoolExecutor(1) as pool:
            try:
                return pool.submit(run).result()
            finally:
                with suppress(RuntimeError):  # The loop is closed, because the task has ended.
                    loop.call_soon_threadsafe(task.cancel)
    except KeyboardInterrupt:
        if task.done() and not task.cancelled() and task.exception() is None:
            raise InterruptedWithResult(task.result()) from None
        raise
