"""Runs the blocking operations of `hashslot/admin/` beside the lab's event loop. Performs I/O: threads."""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future


async def run_in_background[ResultT](operation: Callable[[], ResultT]) -> ResultT:
    """Run `operation` in a thread, and return its result.

    Unlike with `asyncio.to_thread`, the program can end meanwhile. An operation whose nodes have been stopped may
    otherwise hold it up until a timeout.
    """
    outcome = Future[ResultT]()
    outcome.set_running_or_notify_cancel()

    def run() -> None:
        """Run the operation, and store its result or its error."""
        try:
            outcome.set_result(operation())
        except Exception as error:
            outcome.set_exception(error)

    threading.Thread(target=run, name="operation", daemon=True).start()
    return await asyncio.wrap_future(outcome)
