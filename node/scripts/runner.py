"""Runs one script from admission to reply: checks its flags, propagates its effects atomically and formats its errors.

On the native engine, most scripts are started by `native/lua/runner.c` instead. It calls the methods under "For the
native engine" only if the script needs Python: for a command on the slow path, after an error, or when it is slow.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from typing import TYPE_CHECKING, Any, Protocol

from hashslot.node.clients.blocking import BlockedClients
from hashslot.node.engine.admission import Admission
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args
from hashslot.node.protocol.resp import EncodedReply, Reply
from hashslot.node.replication.propagator import Propagator
from hashslot.node.scripts import limits
from hashslot.node.scripts.busy import BusyScript, ScriptKind
from hashslot.node.scripts.calls import ScriptCalls
from hashslot.node.scripts.source import ScriptFlag, to_command_flags
from hashslot.node.state.client import Client
from hashslot.node.state.core import NodeCore

if TYPE_CHECKING:
    from greenlet import greenlet

    from hashslot.node.scripts.debugger import DebuggerConnection
    from hashslot.node.scripts.interpreter import Failure, Interpreter, Outcome, RegisteredFunction

_DEBUG_TIMEOUT_MS = 5000
_LOAD_GARBAGE_MAX = 256 << 10
"""A library that has allocated more than this is measured after a garbage collection."""
_COLLECT_DELAY_MS = 1000
_DELAYED_GARBAGE_MAX = 32 << 20
"""Less garbage than this waits for `_COLLECT_DELAY_MS`, so that a series of large scripts shares one collection."""


class Runnable(Protocol):
    """A script or a library function. `name` appears in error messages; `flags` is None if it declares none."""

    name: bytes
    index: int
    """Identifies its compiled body for `Interpreter.run`."""
    flags: ScriptFlag | None


class ScriptRunner:
    """Runs scripts, one at a time. Lua is imported and initialized when the first script is compiled."""

    def __init__(
        self,
        core: NodeCore,
        busy: BusyScript,
        calls: ScriptCalls,
        admission: Admission,
        propagator: Propagator,
        blocking: BlockedClients,
    ) -> None:
        """Create the object that runs a node's Lua scripts and functions. Lua itself is started on first use."""
        self._core, self._admission, self._propagator, self._blocking = core, admission, propagator, blocking
        self.busy, self.calls = busy, calls
        self._interpreter: Interpreter | None = None
        self._set_native_lua: Callable[[Any], None] = lambda native: None
        self._is_collection_scheduled = False

    @property
    def interpreter(self) -> Interpreter:
        """The Lua state that all scripts of this node share, created on first use."""
        if self._interpreter is None:
            from hashslot.node.scripts.interpreter import Interpreter

            self._interpreter = interpreter = Interpreter({**self.calls.build_host_api(), "poll": self.poll}, self)
            self.calls.has_space = interpreter.has_space
            self._set_native_lua(interpreter.native)
        return self._interpreter

    def close(self) -> None:
        """Drop the Lua state and the greenlets, which would keep the node from being garbage collected."""
        self._set_native_lua(None)
        self._interpreter, self.calls.has_space = None, bool
        self.busy.close()

    @property
    def is_running(self) -> bool:
        """Whether the command that Python is executing comes from a script."""
        return self.calls.is_executing

    @property
    def command_name(self) -> bytes:
        """The command that has started the running script, such as EVALSHA."""
        return self.calls.command_name

    def take_cross_slot_mark(self) -> bool:
        """Return whether the last script has used keys of several slots, and reset that flag."""
        is_cross_slot, self.calls.is_cross_slot = self.calls.is_cross_slot, False
        return is_cross_slot

    def poll(self, has_written: bool) -> bytes | None:
        """Let a long script yield to the event loop, and return the error that must end it, or None.

        Lua calls this a few times per millisecond. `has_written` says whether the script has written on the fast path.
        """
        if has_written:
            self.busy.has_written = True
        return self.busy.poll() if self.calls.debugger is None else None

    # Loading ----------------------------------------------------------------------------------------------------------

    def compile(self, text: bytes) -> tuple[Any, int]:
        """Compile the Lua script `text`. Return an object that keeps it alive, and its `Runnable.index`.

        Raises: CommandError if it does not compile.
        """
        from hashslot.node.scripts.interpreter import CompileError

        try:
            return self.interpreter.compile(text)
        except CompileError as error:
            raise CommandError(f"ERR Error compiling script (new function): {error}") from None
        finally:
            self._release_garbage()

    def load_library(self, text: bytes, *, is_stored: bool) -> tuple[list[RegisteredFunction], int]:
        """Run the function library source `text`.

        The time limit of FUNCTION LOAD does not apply to a library that `is_stored` in RDB data, or comes from a primary or
        the AOF. It has passed that limit once, and a stall must not make it fail now.

        Returns: The functions that it registered, and an estimate of the Lua memory that it keeps, in bytes.

        Raises: CommandError if it does not compile or fails.
        """
        from hashslot.node.scripts.interpreter import CompileError, RegistrationError

        try:
            before = self.interpreter.get_memory_used()
            is_replay = is_stored or self._core.context.client.is_primary
            with nullcontext() if is_replay else self.busy.limit_load_time():
                functions = self.interpreter.load_library(text)
            if self.memory_used > before + _LOAD_GARBAGE_MAX:
                self.collect_garbage()
            return functions, max(len(text), self.memory_used - before)
        except CompileError as error:
            raise CommandError(f"ERR Error compiling function: {error}") from None
        except RegistrationError as error:
            raise CommandError(f"ERR Error registering functions: {error}") from None
        finally:
            self._release_garbage()

    # Memory -----------------------------------------------------------------------------------------------------------

    @property
    def memory_used(self) -> int:
        """The number of bytes that Lua has allocated."""
        return self._interpreter.get_memory_used() if self._interpreter is not None else 0

    def collect_garbage(self) -> None:
        """Run a Lua garbage collection if Lua has been started, to free scripts that were flushed."""
        if self._interpreter is not None:
            self._interpreter.collect_garbage()

    def _release_garbage(self) -> None:
        """Give back the memory of a large script that has ended. Lua collects garbage only while scripts allocate."""
        interpreter = self.interpreter
        used = interpreter.get_memory_used()
        if used <= interpreter.garbage_threshold:
            return
        if self._is_collection_scheduled or used > interpreter.garbage_threshold + _DELAYED_GARBAGE_MAX:
            interpreter.collect_garbage()
        else:
            interpreter.set_garbage_threshold(used + _DELAYED_GARBAGE_MAX)
        if not self._is_collection_scheduled:
            self._is_collection_scheduled = True
            self._core.io.call_later(_COLLECT_DELAY_MS, self._return_memory)

    def _return_memory(self) -> None:
        """Collect Lua's garbage and return the free memory to the system."""
        self._is_collection_scheduled = False
        self.collect_garbage()
        self._core.io.release_unused_memory()

    # Debugging and killing --------------------------------------------------------------------------------------------

    @contextmanager
    def attach_debugger(self, text: bytes, connection: DebuggerConnection) -> Iterator[None]:
        """Attach a Lua debugger to the script that runs inside the `with` block, and end the session afterwards.

        `text` is the script's source, for listings. The debugger talks to the client over `connection`.
        """
        from hashslot.node.scripts.debugger import Debugger

        interpreter, calls, io = self.interpreter, self.calls, self._core.io
        timeout_ns = (self._core.config.busy_reply_threshold or _DEBUG_TIMEOUT_MS) * 1_000_000
        calls.debugger = debugger = Debugger(text, connection, calls.execute, io.clock_ms, io.ticks_ns, timeout_ns)
        interpreter.set_debugger(
            {
                "come": debugger.on_line,
                "found": debugger.on_result,
                "is_late": debugger.has_timed_out,
                "breakpoint": debugger.breakpoint,
                "debug": debugger.debug,
            }
        )
        try:
            yield
        finally:
            calls.debugger = None
            interpreter.set_debugger({})
            debugger.end()

    @property
    def busy_error(self) -> str:
        """The BUSY error that other clients get while a script is suspended."""
        return self.busy.busy_error

    def kill(self, kind: ScriptKind) -> None:
        """Stop the busy script (SCRIPT KILL, FUNCTION KILL).

        Raises: CommandError if no script of this `kind` is busy, or it has already written.
        """
        self.busy.kill(kind)

    # Running ----------------------------------------------------------------------------------------------------------

    def run(self, client: Client, script: Runnable, count: int, request: Args, *, read_only: bool) -> Reply:
        """Run `script` for `client` and return its reply. With `read_only`, the script may not write.

        `request` is the whole EVAL or FCALL request: from index 3 it holds `count` keys, then the other arguments.

        Raises: CommandError if the script is rejected or fails.
        """
        flags = script.flags
        if flags is not None and self._core.clustered and ScriptFlag.NO_CLUSTER in flags:
            raise CommandError("ERR Can not run script on cluster, 'no-cluster' flag is set.")
        self._admission.check_script_start(client, None if flags is None else to_command_flags(flags), read_only=read_only)
        self.busy.name, self.busy.request = script.name, request
        return self.busy.run(lambda: self._run_admitted(client, script, count, request, read_only))

    def _run_admitted(self, client: Client, script: Runnable, count: int, request: Args, read_only: bool) -> Reply:
        """Run a `script` that has passed the checks of `run`, and return its reply.

        Its writes are propagated as one transaction.
        """
        core, context = self._core, self._core.context
        slot = -1 if core.clustered and not count else context.slot
        self.calls.begin(client, request[0], slot, script.flags, read_only=read_only)
        may_block, context.may_block = context.may_block, False
        if may_block:
            context.atomic_time_us = 0
        try:
            with self._propagator.group_writes():
                outcome = self.interpreter.run(script.index, client.resp, count, request)
        finally:
            context.may_block, self.busy.request = may_block, []
            self.calls.end()
        self._release_garbage()
        if self._blocking.ready_keys and may_block:
            self._blocking.serve_ready_keys()
        if not isinstance(outcome, bytes):
            raise self._make_error(outcome, script.name)
        return _decode_reply(outcome)

    def _make_error(self, failure: Failure | None, name: bytes) -> CommandError:
        """Return the error reply of the script called `name`. A `failure` of None means that it ran out of memory."""
        from hashslot.node.scripts.interpreter import LUA_OUT_OF_MEMORY

        if failure is None or failure[0] == LUA_OUT_OF_MEMORY:
            return CommandError(limits.OUT_OF_MEMORY)
        text, source, line, is_counted = failure
        if source:
            text = text.partition(b"\0")[0] + b" script: %b, on %b:%d." % (name, source, line)
        error = CommandError(text.decode("utf-8", "surrogateescape"))
        if is_counted:
            self._core.stats.undo_error(error.code)  # Sending it counts it again.
        return error

    # For the native engine --------------------------------------------------------------------------------------------

    def attach_fast_path(self, set_native_lua: Callable[[Any], None]) -> None:
        """Register `set_native_lua`, the callback that gives the native command handlers access to the Lua interpreter.

        It is called when the interpreter is created or dropped, and at once if there is one already.
        """
        self._set_native_lua = set_native_lua
        if self._interpreter is not None:
            set_native_lua(self._interpreter.native)

    def enter_from_native(
        self, client: Client, command_name: bytes, script: Runnable, slot: int, read_only: int, elapsed_ns: int
    ) -> None:
        """Set up Python's state for a script that the native engine has started, before the script first calls Python.

        `elapsed_ns` is how long the script has been running.
        """
        self.calls.begin(client, command_name, slot, script.flags, read_only=bool(read_only))
        self.busy.begin_native(elapsed_ns)

    def finish_native(self, script: Runnable, failure: Failure | bool | None) -> bytes | None:
        """Clean up the state that `enter_from_native` has set up for a script, now that the script has ended.

        Returns the text of the script's error, on one line, or None if `failure` is False.
        """
        self.calls.end()
        self.busy.end()
        self._release_garbage()
        if isinstance(failure, bool):
            return None
        text = self._make_error(failure, script.name).text
        return text.replace("\r", " ").replace("\n", " ").encode("utf-8", "surrogateescape")

    def suspend_native(self, worker: greenlet, script: Runnable, request: Args) -> Deferred:
        """Suspend a slow script that the native engine has started in the greenlet `worker`, and return its deferred reply.

        The script continues in time slices on the event loop.
        """
        self.busy.name, self.busy.request = script.name, request
        return self.busy.take_over(worker)

    def finish_suspended(self, script: Runnable, outcome: Outcome | None) -> tuple[Reply, CommandError | None]:
        """Clean up after a slow script that the native engine started and that was suspended, now that it has ended.

        Returns (reply, None) if the script succeeded, and otherwise (None, error).
        """
        self.busy.request = []
        self.calls.end()
        self._release_garbage()
        return (
            (_decode_reply(outcome), None) if isinstance(outcome, bytes) else (None, self._make_error(outcome, script.name))
        )


def _decode_reply(encoded: bytes) -> Reply:
    """Decode a script's RESP reply to a Python value if it is an integer, a bulk string or null.

    Any other reply stays encoded, and is wrapped in `EncodedReply`.
    """
    if encoded.startswith(b":"):
        return int(encoded[1:])
    if encoded.startswith((b"$-", b"_")):
        return None
    if encoded.startswith(b"$"):
        return encoded[encoded.index(b"\n") + 1 : -2]
    return EncodedReply(encoded)
