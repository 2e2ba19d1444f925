"""Runs the test's clients and its operator as greenlets on one event loop, so that their code can simply block."""

import asyncio
import traceback
from collections.abc import Callable, Coroutine
from typing import Any

from greenlet import getcurrent, greenlet


class Finding(Exception):
    """The cluster has misbehaved. `kind` stays the same while a failing plan is reduced."""

    def __init__(self, kind: str, details: str = "") -> None:
        super().__init__(f"{kind}: {details}")
        self.kind = kind


class Actors:
    """Starts actors, and keeps the first finding."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.finding: Finding | None = None
        self._main = getcurrent()

    def report(self, finding: Finding) -> None:
        """End the run with `finding`, unless there was an earlier one."""
        self.finding = self.finding or finding

    def spawn(self, work: Callable[..., object], *args: object) -> greenlet:
        """Run `work(*args)` as a new actor, whose attribute `dead` shows when it has ended."""

        def run() -> None:
            try:
                work(*args)
            except Finding as finding:
                self.report(finding)
            except Exception:
                self.report(Finding("exception in the test", traceback.format_exc()))

        actor = greenlet(run, self._main)
        self.loop.call_soon(actor.switch)
        return actor

    def sleep(self, seconds: float) -> None:
        """Let the other actors and the nodes run for `seconds`."""
        self.loop.call_later(seconds, getcurrent().switch)
        self._main.switch()

    def wait(self, future: asyncio.Future[Any], timeout_s: float | None = None) -> None:
        """Block until `future` is done or the timeout has passed."""
        actor, is_waiting = getcurrent(), True

        def wake(_: object = None) -> None:
            if is_waiting:
                actor.switch()

        future.add_done_callback(wake)
        timer = None if timeout_s is None else self.loop.call_later(timeout_s, wake)
        self._main.switch()
        is_waiting = False
        if timer is not None:
            timer.cancel()

    def run_coroutine(self, coroutine: Coroutine[Any, Any, Any]) -> Any:
        """Block until `coroutine` has ended, and return its result."""
        task = self.loop.create_task(coroutine)
        self.wait(task)
        return task.result()

    def poll(self, holds: Callable[[], object], timeout_s: float, interval_s: float = 0.01) -> bool:
        """Block until `holds()`. Return False if the timeout passes first."""
        deadline_s = self.loop.time() + timeout_s
        while not holds():
            if self.loop.time() > deadline_s:
                return False
            self.sleep(interval_s)
        return True

    def join(self, actors: list[greenlet], timeout_s: float) -> None:
        """Block until all `actors` have ended, which they must within the timeout."""
        if not self.poll(lambda: all(actor.dead for actor in actors), timeout_s, 0.1):
            raise Finding("no reply", "a client or an operation does not finish")
