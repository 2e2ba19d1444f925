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

from hashslot.node.engine.client import Unusual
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

_ASIDE: Final = object()
_STATE: Final = (
    "client", "database", "dirty", "effects", "expires", "keys", "may_block", "now_ms", "retries", "slot",
)  # fmt: skip
"""What belongs to the request that is being run: the context serves others while a script stands aside."""


class Kind(Enum):
    """What runs. The value is the word of the command that ends it."""

    SCRIPT = "SCRIPT"
    FUNCTION = "FUNCTION"


class Busy:
    """The one script that may be running, as far as time goes."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.request: Args = []
        """What runs, while something does: EVAL or FCALL as it was sent."""
        self.name = b""
        """Of the script or function."""
        self.aside = False
        """A script has taken so long that others are answered with BUSY."""
        self.has_written = False
        self._began_ns = 0
        self._inside = False
        self._worker: greenlet | None = None
        self._verdict: bytes | None = None
        self._slice_ends_ns = 0
        self._loads_until_ns = 0
        self._reply = Deferred()
        self._saved: list[Any] = []
        self._waiting: list[Callable[[], None]] = []

    # Running ------------------------------------------------------------------------------------------------------

    def run(self, work: Callable[[], Reply]) -> Reply:
        """What `work` returns or raises; a Deferred when it takes longer than others can be kept waiting."""
        if self._inside:
            return work()  # A script of a transaction, which as a whole is run here.
        node = self._node
        threshold_ms = node.config.busy_reply_threshold
        if not threshold_ms:
            return work()
        worker = self._worker or self._new_worker()
        self._began_ns = node.io.ticks_ns()
        self._slice_ends_ns = self._began_ns + threshold_ms * 1_000_000
        self._inside = True
        answer = worker.switch(work)
        if answer is not _ASIDE:
            return self._ended(answer)
        log.warning(
            "Slow script detected: still in execution after %d milliseconds. You can try killing the script using the "
            "%s KILL command.", threshold_ms, self.kind.value
        )  # fmt: skip
        self._step_aside()
        self._reply = Deferred(pauses=True)
        return self._reply

    def _new_worker(self) -> greenlet:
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

    def _ended(self, answer: tuple[Reply, Exception | None]) -> Reply:
        self._inside = False
        self._verdict = None
        reply, error = answer
        if error is not None:
            raise error
        return reply

    def _step_aside(self) -> None:
        node, context = self._node, self._node.context
        self._saved = [getattr(context, name) for name in _STATE]
        context.abandon()
        context.may_block, context.retries = True, False
        self.aside = True
        node.mark(Unusual.BUSY, True)
        node.io.call_soon(self._go_on)

    def _go_on(self) -> None:
        """The next slice of the script."""
        node, context, worker = self._node, self._node.context, self._worker
        assert worker is not None
        now_ms = context.now_ms  # For the script time has stood still.
        for name, value in zip(_STATE, self._saved, strict=True):
            setattr(context, name, value)
        node.mark(Unusual.BUSY, False)
        self._slice_ends_ns = node.io.ticks_ns() + SLICE_NS
        answer = worker.switch()
        if answer is _ASIDE:
            self._step_aside()
            context.now_ms = now_ms
            return
        context.now_ms = now_ms
        self.aside = False
        try:
            reply = self._ended(answer)
        except CommandError as error:
            node.stats.error(error.code)
            reply = error
        except Exception:
            log.exception("Internal error in a script")
            reply = CommandError("ERR internal error, see the log of this node")
        node.dirty += context.dirty
        context.abandon()
        context.may_block = True
        self._reply.resolve(reply)
        waiting, self._waiting = self._waiting, []
        for action in waiting:
            node.io.call_soon(action)

    def later(self, action: Callable[[], None]) -> None:
        """Run this on the loop when the script that stands aside has ended."""
        self._waiting.append(action)

    # From Lua -----------------------------------------------------------------------------------------------------

    def look(self) -> bytes | None:
        """Asked about every millisecond: None to go on, else the error with which the script ends."""
        if self._loads_until_ns and self._node.io.ticks_ns() >= self._loads_until_ns:
            self._verdict = b"ERR FUNCTION LOAD timeout"
        elif self._verdict is None and self._inside and self._node.io.ticks_ns() >= self._slice_ends_ns:
            from greenlet import GreenletExit, getcurrent

            try:
                getcurrent().parent.switch(_ASIDE)
            except GreenletExit:
                self._verdict = b"ERR the node ends"
        return self._verdict

    @contextmanager
    def loading(self) -> Iterator[None]:
        """A library is loaded meanwhile, which must not take long."""
        self._loads_until_ns = self._node.io.ticks_ns() + LOAD_MAX_NS
        try:
            yield
        finally:
            self._loads_until_ns = 0
            self._verdict = None

    # Ending -------------------------------------------------------------------------------------------------------

    def kill(self, kind: Kind) -> None:
        """SCRIPT KILL, FUNCTION KILL. CommandError when there is nothing to be ended so."""
        if not self.aside:
            raise CommandError("NOTBUSY No scripts in execution right now.")
        if self.kind is not kind:
            raise CommandError(self.refusal)
        if self.has_written:
            raise CommandError(
                "UNKILLABLE Sorry the script already executed write commands against the dataset. You can either wait the "
                "script termination or kill the server in a hard way using the SHUTDOWN NOSAVE command."
            )
        self._verdict = b"ERR Script killed by user with SCRIPT KILL..."  # Redis says so of functions too.

    def give_up(self) -> None:
        """End what stands aside, if that does no harm: the node is to end."""
        if not self.has_written:
            self._verdict = b"ERR the node ends"

    @property
    def kind(self) -> Kind:
        """What runs."""
        return Kind.FUNCTION if self.request[0][:1] in b"fF" else Kind.SCRIPT

    def told(self) -> Reply:
        """For FUNCTION STATS: what runs, None for nothing."""
        if not self.aside:
            return None
        elapsed_ms = (self._node.io.ticks_ns() - self._began_ns) // 1_000_000
        return {b"name": self.name, b"command": self.request, b"duration_ms": elapsed_ms}

    @property
    def refusal(self) -> str:
        """What others are told meanwhile."""
        return f"BUSY Redis is busy running a script. You can only call {self.kind.value} KILL or SHUTDOWN NOSAVE."
