"""Scripts that take long, on a node with one thread: they stand aside in slices while others are answered with BUSY.

Such a script runs on a stack of its own (greenlet). Lua asks `look` about every millisecond; once the script has taken
`busy-reply-threshold`, that switches to the event loop, and a callback of the loop switches back for the next slice. What
the node does on its own stands still meanwhile (`Unusual.BUSY`, `NodeIO.call_later`): nobody sees half a script's effects.

A script without loops and functions of its own ends by itself. It runs where it is called, which costs nothing.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import Enum
from typing import TYPE_CHECKING, Any, Final

from hashslot.node.engine.client import SlowPathFlags
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.gate import Deferred
from hashslot.node.engine.registry import Args
from hashslot.node.engine.resp import Reply

if TYPE_CHECKING:
    from greenlet import greenlet

    from hashslot.node.scripts.interfaces import Node

log = logging.getLogger("hashslot")

SLICE_NS: Final = 5_000_000
"""So long a script runs before others have their turn."""

LOAD_MAX_NS: Final = 500_000_000
"""So long FUNCTION LOAD may take, as in Redis."""

_SUSPENDED: Final = object()
_CONTEXT_FIELDS: Final = (
    "client", "database", "dirty", "effects", "expires", "keys", "may_block", "now_ms", "is_retry", "slot",
)  # fmt: skip
"""What belongs to the request that is being run: the context serves others while a script stands aside."""


class ScriptKind(Enum):
    """What runs. The value is the word of the command that ends it."""

    SCRIPT = "SCRIPT"
    FUNCTION = "FUNCTION"


class BusyScript:
    """The one script that may be running, as far as time goes."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.request: Args = []
        """What runs, while something does: EVAL or FCALL as it was sent."""
        self.name = b""
        """Of the script or function."""
        self.is_suspended = False
        """A script has taken so long that others are answered with BUSY."""
        self.has_written = False
        self._started_ns = 0
        self._in_worker = False
        self._worker: greenlet | None = None
        self._kill_error: bytes | None = None
        self._slice_ends_ns = 0
        self._load_deadline_ns = 0
        self._reply = Deferred()
        self._saved_context: list[Any] = []
        self._deferred_actions: list[Callable[[], None]] = []

    # Running ------------------------------------------------------------------------------------------------------

    def run(self, work: Callable[[], Reply]) -> Reply:
        """What `work` returns or raises; a Deferred when it takes longer than others can be kept waiting."""
        if self._in_worker:
            return work()  # A script of a transaction, which as a whole is run here.
        node = self._node
        threshold_ms = node.config.busy_reply_threshold
        if not threshold_ms:
            return work()
        worker = self._worker or self._create_worker()
        self._started_ns = node.io.ticks_ns()
        self._slice_ends_ns = self._started_ns + threshold_ms * 1_000_000
        self._in_worker = True
        answer = worker.switch(work)
        if answer is not _SUSPENDED:
            return self._finish(answer)
        log.warning(
            "Slow script detected: still in execution after %d milliseconds. You can try killing the script using the "
            "%s KILL command.", threshold_ms, self.kind.value
        )  # fmt: skip
        self._suspend()
        self._reply = Deferred(blocks_client=True)
        return self._reply

    def _create_worker(self) -> greenlet:
        from greenlet import getcurrent, greenlet

        def serve(work: Callable[[], Reply]) -> None:
            while True:
                try:
                    answer: tuple[Reply, Exception | None] = work(), None
                except Exception as error:
                    answer = None, error
                work = getcurrent().parent.switch(answer)

        self._worker = made = greenlet(serve)
        return made

    def _finish(self, answer: tuple[Reply, Exception | None]) -> Reply:
        self._in_worker = False
        self._kill_error = None
        reply, error = answer
        if error is not None:
            raise error
        return reply

    def _suspend(self) -> None:
        node, context = self._node, self._node.context
        self._saved_context = [getattr(context, name) for name in _CONTEXT_FIELDS]
        context.discard_effects()
        context.may_block, context.is_retry = True, False
        self.is_suspended = True
        node.set_slow_path_flag(SlowPathFlags.BUSY, True)
        node.io.call_soon(self._resume)

    def _resume(self) -> None:
        """The next slice of the script."""
        node, context, worker = self._node, self._node.context, self._worker
        assert worker is not None
        now_ms = context.now_ms  # For the script time has stood still.
        for name, value in zip(_CONTEXT_FIELDS, self._saved_context, strict=True):
            setattr(context, name, value)
        node.set_slow_path_flag(SlowPathFlags.BUSY, False)
        self._slice_ends_ns = node.io.ticks_ns() + SLICE_NS
        answer = worker.switch()
        if answer is _SUSPENDED:
            self._suspend()
            context.now_ms = now_ms
            return
        context.now_ms = now_ms
        self.is_suspended = False
        try:
            reply = self._finish(answer)
        except CommandError as error:
            node.stats.record_error(error.code)
            reply = error
        except Exception:
            log.exception("Internal error in a script")
            reply = CommandError("ERR internal error, see the log of this node")
        node.dirty += context.dirty
        context.discard_effects()
        context.may_block = True
        self._reply.resolve(reply)
        waiting, self._deferred_actions = self._deferred_actions, []
        for action in waiting:
            node.io.call_soon(action)

    def call_after_script(self, action: Callable[[], None]) -> None:
        """Run this on the loop when the script that stands aside has ended."""
        self._deferred_actions.append(action)

    # From Lua -----------------------------------------------------------------------------------------------------

    def poll(self) -> bytes | None:
        """Asked about every millisecond: None to go on, else the error with which the script ends."""
        if self._load_deadline_ns and self._node.io.ticks_ns() >= self._load_deadline_ns:
            self._kill_error = b"ERR FUNCTION LOAD timeout"
        elif self._kill_error is None and self._in_worker and self._node.io.ticks_ns() >= self._slice_ends_ns:
            from greenlet import GreenletExit, getcurrent

            try:
                getcurrent().parent.switch(_SUSPENDED)
            except GreenletExit:
                self._kill_error = b"ERR the node ends"
        return self._kill_error

    @contextmanager
    def limit_load_time(self) -> Iterator[None]:
        """A library is loaded meanwhile, which must not take long."""
        self._load_deadline_ns = self._node.io.ticks_ns() + LOAD_MAX_NS
        try:
            yield
        finally:
            self._load_deadline_ns = 0
            self._kill_error = None

    # Ending -------------------------------------------------------------------------------------------------------

    def kill(self, kind: ScriptKind) -> None:
        """SCRIPT KILL, FUNCTION KILL. CommandError when there is nothing to be ended so."""
        if not self.is_suspended:
            raise CommandError("NOTBUSY No scripts in execution right now.")
        if self.kind is not kind:
            raise CommandError(self.busy_error)
        if self.has_written:
            raise CommandError(
                "UNKILLABLE Sorry the script already executed write commands against the dataset. You can either wait the "
                "script termination or kill the server in a hard way using the SHUTDOWN NOSAVE command."
            )
        self._kill_error = b"ERR Script killed by user with SCRIPT KILL..."  # Redis says so of functions too.

    def abort_for_shutdown(self) -> None:
        """End what stands aside, if that does no harm: the node is to end."""
        if not self.has_written:
            self._kill_error = b"ERR the node ends"

    @property
    def kind(self) -> ScriptKind:
        """What runs."""
        return ScriptKind.FUNCTION if self.request[0][:1] in b"fF" else ScriptKind.SCRIPT

    def describe_running_script(self) -> Reply:
        """For FUNCTION STATS: what runs, None for nothing."""
        if not self.is_suspended:
            return None
        elapsed_ms = (self._node.io.ticks_ns() - self._started_ns) // 1_000_000
        return {b"name": self.name, b"command": self.request, b"duration_ms": elapsed_ms}

    @property
    def busy_error(self) -> str:
        """What others are told meanwhile."""
        return f"BUSY Redis is busy running a script. You can only call {self.kind.value} KILL or SHUTDOWN NOSAVE."
