"""Runs the blocking operations of `hashslot/admin/` beside the lab's event loop. Performs I/O: threads."""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future

from hashslot.admin.moves.classic_move import OpenSlotsError
from hashslot.admin.remote.connection import AdminError
from hashslot.admin.reporter import Reporter
from hashslot.health.observed import NodeLookupError
from hashslot.lab.own_nodes import ActionError
from hashslot.placement.moves import MoveError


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


async def run_operation[ResultT](operation: Callable[[Reporter], ResultT], *, is_disposable: bool) -> ResultT:
    """Run `operation` without asking, and return its result.

    Cancelling this call stops a move of slots. Unless the cluster `is_disposable`, the call then waits until no slot is
    open, and an error says how to close one.

    Raises: ActionError if the operation fails.
    """
    reporter = Reporter()
    try:
        return await run_in_background(lambda: operation(reporter))
    except OpenSlotsError as error:
        raise ActionError(error.reason if is_disposable else str(error)) from None
    except (AdminError, MoveError, NodeLookupError) as error:
        raise ActionError(str(error)) from None
    except asyncio.CancelledError:
        reporter.interrupt.stop_requested = True
        if not is_disposable:
            await asyncio.to_thread(reporter.stop_moves)
        raise
