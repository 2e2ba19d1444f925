"""Long-running scripts on a single-threaded node: they run in time slices while other clients get a BUSY error.

A script runs on its own stack (a greenlet). Lua calls `BusyScript.poll` a few times per millisecond. Once the
script has run for `busy-reply-threshold`, `poll` switches to the event loop, and a loop callback switches back for the
next slice.

The invariant: **a script is one step for everything outside it.** While it is suspended, the node's background work waits
(the BUSY slow-path flag, `NodeIO.call_later`). So do changes of its role and slots (`net/cluster_bus/bus.py`), and in a
synchronous shard the script's own messages and notifications (`replies/held_replies.py`). If the cluster goes down
meanwhile, the script and its transaction still run to their end.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import Enum
from typing import TYPE_CHECKING, Any, Final, Protocol

from hashslot.node.base.logs import log
from hashslot.node.dataset.rdb_saver import RdbSaver
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError, make_internal_error
from hashslot.node.protocol.registry import Args
from hashslot.node.protocol.resp import Reply
from hashslot.node.replication.state import Replication
from hashslot.node.state.client import Client, SlowPathFlags
from hashslot.node.state.core import NodeCore

if TYPE_CHECKING:
    from greenlet import greenlet


SLICE_NS: Final = 5_000_000
"""How long a busy script runs before it yields to the event loop again."""

LOAD_MAX_NS: Final = 500_000_000
"""The time limit of FUNCTION LOAD, as in Redis."""

_SUSPENDED: Final = object()
_CONTEXT_FIELDS: Final = ("client", "database", "dirty", "effects", "may_block", "now_ms", "is_retry", "slot")
"""The per-request fields of the context.

They are saved while a script is suspended, because the context serves other clients meanwhile.
"""


class ScriptKind(Enum):
    """What is running. The value is the name of the command whose KILL subcommand stops it."""

    SCRIPT = "SCRIPT"
    FUNCTION = "FUNCTION"


class NativeScripts(Protocol):
    """The native engine's `ScriptFastPath`."""

    def begin_slice(self, client: Client) -> None:
        """Let the suspended script of `client` call native command handlers during its next time slice, until `end_slice`.

        This applies only to a script that the native engine has started.
        """

    def end_slice(self) -> None:
        """End the time slice in which `begin_slice` has let a suspended script call native command handlers."""


class BusyScript:
    """Tracks the running time of the current script, suspends it when it is slow, and lets it be killed."""

    def __init__(self, core: NodeCore, rdb_saver: RdbSaver, replication: Replication) -> None:
        """Create the supervisor of a node's scripts, which suspends one that exceeds `busy-reply-threshold` and can
        kill it.
        """
        self._core, self._rdb_saver, self._replication = core, rdb_saver, replication
        self.request: Args = []
        """The EVAL or FCALL request that is running, as the client sent it."""
        self.name = b""
        """The SHA-1 of the running script, or the name of the running function."""
        self.is_suspended = False
        """Whether a script has exceeded `busy-reply-threshold`, so that other clients get a BUSY error."""
        self.has_written = False
        self.native: NativeScripts | None = None
        self._started_ns = 0
        self._in_worker = False
        self._may_suspend = True
        self._worker: greenlet | None = None
        """The greenlet for scripts that Python starts. The native engine has its own."""
        self._suspended_worker: greenlet | None = None
        self._kill_error: bytes | None = None
        self._slice_ends_ns = 0
        self._load_deadline_ns = 0
        self._reply = Deferred()
        self._was_cluster_ok = False
        """Whether a step is under way whose first script was suspended while the cluster was up."""
        self._saved_context: list[Any] = []
        self._deferred_actions: list[Callable[[], None]] = []
        self._on_step_ended: Callable[[Client], None] = lambda client: None

    # Running ------------------------------------------------------------------------------------------------------

    def run(self, work: Callable[[], Reply]) -> Reply:
        """Run the script function `work` in a greenlet that can be suspended, and return its reply or raise its exception.

        If `work` runs longer than `busy-reply-threshold`, it continues in time slices on the event loop, and this
        returns a `Deferred` for its reply.
        """
        if self._in_worker:
            return work()  # A script inside a transaction: the whole transaction already runs in the worker.
        if not self._start_clock(0):
            return work()
        worker = self._worker or self._create_worker()
        result = worker.switch(work)
        return self.take_over(worker) if result is _SUSPENDED else self._finish(result)

    def _start_clock(self, elapsed_ns: int) -> bool:
        """Start timing a script that has already run for `elapsed_ns`. Return whether it may ever be suspended."""
        threshold_ms = self._core.config.busy_reply_threshold
        self._started_ns = self._core.io.ticks_ns() - elapsed_ns
        self._slice_ends_ns = self._started_ns + threshold_ms * 1_000_000
        self._in_worker = threshold_ms > 0 and self._may_suspend
        return self._in_worker

    @contextmanager
    def forbid_suspension(self) -> Iterator[None]:
        """Run the scripts of the `with` block to their end, because their caller cannot wait for a deferred reply."""
        self._may_suspend = False
        try:
            yield
        finally:
            self._may_suspend = True

    def attach_native(self, native: NativeScripts) -> None:
        """Register the `native` engine, so that it keeps running the commands of its scripts after a suspension."""
        self.native = native

    def attach_cluster(self, on_step_ended: Callable[[Client], None]) -> None:
        """Call `on_step_ended` with the client of each suspended script when it has ended, before any other request runs."""
        self._on_step_ended = on_step_ended

    def begin_native(self, elapsed_ns: int) -> None:
        """Supervise a script that has been running in the native engine's greenlet for `elapsed_ns`, until `end`."""
        self._start_clock(elapsed_ns)

    def end(self) -> None:
        """Mark the script as ended."""
        self._in_worker = False
        self._kill_error = self._suspended_worker = None

    def take_over(self, worker: greenlet) -> Deferred:
        """Schedule the slow script that has just been suspended in the greenlet `worker`, and return its deferred reply.

        The script continues in time slices on the event loop.
        """
        log.warning(
            "Slow script detected: still in execution after %d milliseconds. You can try killing the script using the "
            "%s KILL command.", self._core.config.busy_reply_threshold, self.kind.value
        )  # fmt: skip
        self._suspended_worker = worker
        self._was_cluster_ok |= self._core.cluster is not None and self._core.cluster.ok
        self._replication.held_replies.on_script_suspended()
        self._suspend()
        self._reply = Deferred(blocks_client=True)
        return self._reply

    @property
    def outlasts_outage(self) -> bool:
        """Whether the running command is part of a step that began while the cluster was up, and so gets no CLUSTERDOWN."""
        return self._was_cluster_ok and not self._core.flags.mask & SlowPathFlags.BUSY

    def close(self) -> None:
        """End the idle greenlet, which the garbage collector cannot free.

        Dropping it is not enough: it holds the last script's error, whose traceback refers back to it.
        """
        worker, self._worker = self._worker, None
        if worker is not None and not self._in_worker:
            worker.throw()

    def _create_worker(self) -> greenlet:
        """Create, store and return the reusable greenlet in which scripts run, so that a slow one can be suspended.

        Switching to the greenlet with a function runs that function, and passes back (reply, exception).
        """
        from greenlet import getcurrent, greenlet

        def serve(work: Callable[[], Reply]) -> None:
            """Run scripts forever in the worker greenlet, starting with `work`.

            After each script, switch to the parent greenlet with (reply, exception), and receive the next script to
            run.
            """
            while True:
                try:
                    result: tuple[Reply, Exception | None] = work(), None
                except Exception as error:
                    result = None, error
                del work  # It refers to the request, which may be large.
                work = getcurrent().parent.switch(result)

        self._worker = worker = greenlet(serve)
        return worker

    def _finish(self, result: tuple[Reply, Exception | None]) -> Reply:
        """Mark the script as ended. `result` is (reply, exception): raise the exception if any, else return the reply."""
        self.end()
        reply, error = result
        if error is not None:
            raise error
        return reply

    def _suspend(self) -> None:
        """Let the node answer other clients, with BUSY, while a slow script is suspended, and schedule its next time slice.

        The script's request context is saved for `_resume`.
        """
        core, context = self._core, self._core.context
        self._saved_context = [getattr(context, name) for name in _CONTEXT_FIELDS]
        context.discard_effects()
        context.may_block, context.is_retry = True, False
        self.is_suspended = True
        core.flags.set(SlowPathFlags.BUSY, True)
        core.io.call_soon(self._resume)

    def _resume(self) -> None:
        """Run the next time slice of the suspended script, and suspend it again unless it ends.

        If it ends, deliver its reply to the waiting client, and schedule the callbacks given to `call_after_script`.
        """
        core, context, worker = self._core, self._core.context, self._suspended_worker
        assert worker is not None
        now_ms = context.now_ms  # The script keeps seeing the time at which it started.
        for name, value in zip(_CONTEXT_FIELDS, self._saved_context, strict=True):
            setattr(context, name, value)
        core.flags.set(SlowPathFlags.BUSY, False)
        self._slice_ends_ns = core.io.ticks_ns() + SLICE_NS
        if self.native is not None:
            self.native.begin_slice(context.client)
        result = worker.switch()
        if self.native is not None:
            self.native.end_slice()
        if result is _SUSPENDED:
            self._suspend()
            context.now_ms = now_ms
            return
        client, context.now_ms = context.client, now_ms
        self.is_suspended = False
        try:
            reply = self._finish(result)
        except CommandError as error:
            core.stats.record_error(error.code)
            reply = error
        except Exception as error:
            log.exception("Internal error in a script")
            reply = make_internal_error(error)
        self._rdb_saver.count_changes(context.dirty)
        context.discard_effects()
        context.may_block = True
        self._reply.resolve(reply)
        if not self.is_suspended:  # Otherwise the script's transaction has gone on to another slow one.
            self._end_step(client)

    def _end_step(self, client: Client) -> None:
        """Let everything continue that has waited for the script of `client`, whose writes have now been propagated."""
        io, replication = self._core.io, self._replication
        self._was_cluster_ok = False
        replication.flush()
        replication.held_replies.on_script_ended(replication.offset)
        self._on_step_ended(client)
        io.resume_clients()
        actions, self._deferred_actions = self._deferred_actions, []
        for action in actions:
            io.call_later(0, action)  # It waits again if another script has been suspended by then.

    def call_after_script(self, action: Callable[[], None]) -> None:
        """Schedule `action` to run on the event loop after the suspended script has ended."""
        self._deferred_actions.append(action)

    # Called from Lua --------------------------------------------------------------------------------------------------

    def poll(self) -> bytes | None:
        """Yield to the event loop if the script's time slice is over. Lua calls this a few times per millisecond.

        Returns: None if the script may continue, otherwise the error with which it must end.
        """
        if self._load_deadline_ns and self._core.io.ticks_ns() >= self._load_deadline_ns:
            self._kill_error = b"ERR FUNCTION LOAD timeout"
        elif self._kill_error is None and self._in_worker and self._core.io.ticks_ns() >= self._slice_ends_ns:
            from greenlet import GreenletExit, getcurrent

            try:
                getcurrent().parent.switch(_SUSPENDED)
            except GreenletExit:
                self._kill_error = b"ERR Script aborted because the node is shutting down"
        return self._kill_error

    @contextmanager
    def limit_load_time(self) -> Iterator[None]:
        """Enforce the FUNCTION LOAD time limit on the Lua code that runs inside the `with` block."""
        self._load_deadline_ns = self._core.io.ticks_ns() + LOAD_MAX_NS
        try:
            yield
        finally:
            self._load_deadline_ns = 0
            self._kill_error = None

    # Killing ----------------------------------------------------------------------------------------------------------

    def kill(self, kind: ScriptKind) -> None:
        """Make the busy script end with an error at its next poll (SCRIPT KILL, FUNCTION KILL).

        Raises: CommandError if no script is busy, it is not of the given `kind`, or it has already written.
        """
        if not self.is_suspended:
            raise CommandError("NOTBUSY No scripts in execution right now.")
        if self.kind is not kind:
            raise CommandError(self.busy_error)
        if self.has_written:
            raise CommandError(
                "UNKILLABLE Sorry the script already executed write commands against the dataset. You can either wait the "
                "script termination or kill the server in a hard way using the SHUTDOWN NOSAVE command."
            )
        self._kill_error = b"ERR Script killed by user with SCRIPT KILL..."  # Redis uses this text for functions too.

    def abort_for_shutdown(self) -> None:
        """Make the running script end with an error because the node is shutting down, unless the script
        has written data.
        """
        if not self.has_written:
            self._kill_error = b"ERR Script aborted because the node is shutting down"

    @property
    def kind(self) -> ScriptKind:
        """The kind of the running Lua code: `ScriptKind.FUNCTION` for FCALL, or `ScriptKind.SCRIPT` for EVAL."""
        return ScriptKind.FUNCTION if self.request[0][:1] in b"fF" else ScriptKind.SCRIPT

    def describe_running_script(self) -> Reply:
        """Return the `running_script` field of FUNCTION STATS, or None if no script is busy."""
        if not self.is_suspended:
            return None
        elapsed_ms = (self._core.io.ticks_ns() - self._started_ns) // 1_000_000
        return {b"name": self.name, b"command": self.request, b"duration_ms": elapsed_ms}

    @property
    def busy_error(self) -> str:
        """The BUSY error that other clients get while the script is suspended."""
        return f"BUSY Redis is busy running a script. You can only call {self.kind.value} KILL or SHUTDOWN NOSAVE."
