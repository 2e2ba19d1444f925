"""Runs one script from admission to reply: checks its flags, propagates its effects atomically and formats its errors."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Protocol

from hashslot.node.engine import errors
from hashslot.node.engine.client import Client, SlowPathFlags
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.registry import Args
from hashslot.node.engine.resp import EncodedReply, Reply
from hashslot.node.scripts.busy import BusyScript, ScriptKind
from hashslot.node.scripts.calls import MEMORY_MAX, OUT_OF_MEMORY, NativeCalls, ScriptCalls
from hashslot.node.scripts.source import ScriptFlag, disable_tail_calls

if TYPE_CHECKING:
    from hashslot.node.scripts.debugger import DebuggerConnection
    from hashslot.node.scripts.interfaces import Node
    from hashslot.node.scripts.interpreter import Interpreter

_TRACKED = int(SlowPathFlags.TRACKED)
_RESTRICTING_STATES = int(
    SlowPathFlags.REPLICA
    | SlowPathFlags.STALE
    | SlowPathFlags.SAVE_FAILED
    | SlowPathFlags.AOF_FAILED
    | SlowPathFlags.TOO_FEW_REPLICAS
)
_CHECKED_CLIENT = int(SlowPathFlags.RESTRICTED | SlowPathFlags.DEBUGGED)
"""Client states in which every command of a script must be checked or reported individually."""
FAST_PATH_ARGS_MAX = 100
_DEBUG_TIMEOUT_MS = 5000
_LLONG_MIN = -(1 << 63)
STALE = (
    "MASTERDOWN Link with MASTER is down, replica-serve-stale-data is set to 'no' and 'allow-stale' flag is not set on the "
    "script."
)


class Runnable(Protocol):
    """A script or a library function. `name` appears in error messages; `flags` is None if it declares none."""

    name: bytes
    body: Any
    flags: ScriptFlag | None
    is_loop_free: bool
    """Whether it has no loops and therefore always terminates."""


class ScriptRunner:
    """Runs scripts, one at a time. Lua is imported and initialized when the first script runs."""

    def __init__(self, node: Node) -> None:
        """Create the object that runs `node`'s Lua scripts and functions. Lua itself is started on first use."""
        self._node = node
        self.busy = BusyScript(node)
        self._calls = ScriptCalls(node, self.busy)
        self._interpreter: Interpreter | None = None
        self._database, self._protocol = node.context.database, 2

    # For the native engine, which runs fast-path scripts itself -------------------------------------------------------

    memory_max = MEMORY_MAX

    def install_native_call(self, native: NativeCalls) -> Callable[..., Any]:
        """Register `native`, the native engine's `redis.call`, and return the Python `redis.call` for it to fall back on."""
        self._calls.native = native
        return self._calls.call

    def enter_from_native(self, client: Client, slot: int) -> None:
        """Prepare the Python execution context for a script that the native engine is running for `client`.

        Called before the script's first command that needs a Python handler. `slot` is the hash slot of the script's
        keys.
        """
        context = self._node.context
        context.client = client
        context.select_slot(client.database, slot)
        context.may_block = False
        self._calls.client, self._calls.slot = client, slot
        self._database, self._protocol = client.database, client.resp
        client.resp = 2  # RESP2 until the script calls `redis.setresp`; some handlers check this.

    def finish_native_script(self, client: Client, script: Runnable, outcome: Any, entered: bool) -> Any:
        """Clean up after the native engine ran `script`, and return the reply for `outcome`, its result or exception.

        `entered` says that `enter_from_native` was called; its changes to `client` and the execution context are then
        undone.

        Returns: bytes or an integer as they are; any other reply RESP-encoded, in a list of one.
        """
        node = self._node
        if entered:
            client.database, client.resp = self._database, self._protocol
        if isinstance(outcome, Exception):
            outcome = self.interpreter.convert_exception(outcome)
        elif outcome is not None and type(outcome) not in (bytes, int, float, bool, tuple):
            outcome = self.interpreter.encode_reply(outcome, client.resp)
            outcome = outcome and (outcome, True)
        try:
            reply = self._convert_outcome(outcome, script.name)
        except CommandError as error:
            node.stats.record_error(error.code)
            node.executor.record_failure(node.commands.by_name[b"evalsha"])
            reply = error
        if entered:
            node.context.may_block = True
            if self._calls.needs_reset:
                self._calls.end()
            if node.blocking.ready_keys:
                node.blocking.serve_ready_keys()
        return reply if type(reply) is bytes or type(reply) is int else [client.encode(reply)]

    # ----------------------------------------------------------------------------------------------------------------

    @property
    def interpreter(self) -> Interpreter:
        """The Lua state that all scripts of this node share, created on first use."""
        if self._interpreter is None:
            from hashslot.node.scripts.interpreter import Interpreter

            self._interpreter = interpreter = Interpreter(self._calls.build_host_api(self._poll))
            self._calls.is_out_of_memory, self._calls.make_table = interpreter.is_out_of_memory, interpreter.make_table
        return self._interpreter

    def _poll(self) -> bytes | None:
        """Let a long script yield to the event loop, and return the error that must end it (killed, out of memory) or None.

        Lua calls this about once per millisecond.
        """
        return self.busy.poll() or (OUT_OF_MEMORY if self._calls.is_out_of_memory() else None)

    def compile(self, text: bytes) -> Any:
        """Compile the Lua script `text`. Return the Lua function, or the error message as bytes."""
        return self.interpreter.compile(disable_tail_calls(text))

    @contextmanager
    def attach_debugger(self, text: bytes, connection: DebuggerConnection) -> Iterator[None]:
        """Attach a Lua debugger to the script that runs inside the `with` block, and end the session afterwards.

        `text` is the script's source, for listings. The debugger talks to the client over `connection`.
        """
        from hashslot.node.scripts.debugger import Debugger

        interpreter, calls, io = self.interpreter, self._calls, self._node.io
        timeout_ns = (self._node.config.busy_reply_threshold or _DEBUG_TIMEOUT_MS) * 1_000_000
        debugger = Debugger(text, connection, calls.call, interpreter.is_out_of_memory, io.clock_ms, io.ticks_ns, timeout_ns)
        calls.debugger = debugger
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
    def memory_used(self) -> int:
        """The number of bytes that Lua has allocated."""
        return self._interpreter.memory_used() if self._interpreter is not None else 0

    def load_library(self, text: bytes) -> tuple[Any, ...]:
        """Run the function library source `text` under the FUNCTION LOAD time limit, and return what it registered.

        Returns: on success True, followed by each function's name, body, description and flags. On failure (False,
            whether it is a compile error, message).
        """
        with self.busy.limit_load_time():
            return self.interpreter.load_library(disable_tail_calls(text))

    def collect_garbage(self) -> None:
        """Run a Lua garbage collection if Lua has been started, to free scripts that were flushed."""
        if self._interpreter is not None:
            self._interpreter.collect_garbage()

    @property
    def busy_error(self) -> str:
        """The BUSY error that other clients get while a script is suspended."""
        return self.busy.busy_error

    def kill(self, kind: ScriptKind) -> None:
        """Stop the busy script (SCRIPT KILL, FUNCTION KILL).

        Raises: CommandError if no script of this `kind` is busy, or it has already written.
        """
        self.busy.kill(kind)

    def run(self, client: Client, script: Runnable, count: int, request: Args, *, read_only: bool) -> Reply:
        """Run `script` for `client` and return its reply. With `read_only`, the script may not write.

        `request` is the whole EVAL or FCALL request: from index 3 it holds `count` keys, then the other arguments. The
        common case, a loop-free script without flags on keys that this node serves, takes a fast path.

        Raises: CommandError if the script is rejected or fails.
        """
        node, context = self._node, self._node.context
        args = request[3:]
        if not script.is_loop_free:
            self.busy.name, self.busy.request = script.name, request
            return self.busy.run(lambda: self._run_slow_path(client, script, count, args, read_only))
        if (
            script.flags is not None
            or read_only
            or node.slow_path_flags
            or client.slow_path_flags & _CHECKED_CLIENT
            or client.resp != 2
            or client.slow_path_flags & _TRACKED
            or node.replication.is_feeding
            or (node.clustered and not (count and node.executor.serves_slot(context.slot)))
            or len(args) > FAST_PATH_ARGS_MAX
        ):
            return self._run_slow_path(client, script, count, args, read_only)
        calls, may_block, database = self._calls, context.may_block, client.database
        calls.client, calls.slot = client, context.slot
        context.may_block = False
        try:
            outcome = self.interpreter.run_on_stack(script.body, 2, count, *args)
            if self.interpreter.memory_used() > MEMORY_MAX:
                self.interpreter.collect_garbage()
            kind = outcome.__class__
            if kind is not bytes and kind is not int:
                outcome = self._convert_outcome(outcome, script.name)
        finally:
            context.may_block = may_block
            if calls.needs_reset:
                calls.end()
                client.database, client.resp = database, 2
        if node.blocking.ready_keys and may_block:
            node.blocking.serve_ready_keys()
        return outcome

    def _run_slow_path(self, client: Client, script: Runnable, count: int, args: Args, read_only: bool) -> Reply:
        """Run `script` for `client` with all checks and return its reply, propagating its writes as one transaction.

        The first `count` of `args` are KEYS and the rest are ARGV. With `read_only`, the script may not write.
        """
        node, interpreter = self._node, self.interpreter
        context, calls, flags = node.context, self._calls, script.flags
        if flags is not None:
            self._check_flags(client, flags, read_only)
            read_only = read_only or bool(flags & ScriptFlag.NO_WRITES)
        single_slot = node.clustered and flags is not None and not flags & ScriptFlag.ALLOW_CROSS_SLOT_KEYS
        allow_oom = flags is not None and bool(flags & ScriptFlag.ALLOW_OOM)
        slot = -1 if node.clustered and not count else context.slot
        calls.begin(client, slot, read_only=read_only, single_slot=single_slot, allow_oom=allow_oom)
        may_block, protocol, database = context.may_block, client.resp, client.database
        context.may_block, client.resp = False, 2
        try:
            with node.propagate_atomically():
                outcome = interpreter.run(script.body, protocol, count, args)
            reply = self._convert_outcome(outcome, script.name)
        finally:
            context.may_block, client.resp, client.database = may_block, protocol, database
            calls.end()
        if node.blocking.ready_keys and may_block:
            node.blocking.serve_ready_keys()
        return reply

    def _check_flags(self, client: Client, flags: ScriptFlag, read_only: bool) -> None:
        """Check that a script with the declared `flags` may run in the node's current state, such as out of memory.

        `read_only` is true for EVAL_RO, EVALSHA_RO and FCALL_RO, which require the `no-writes` flag.

        Raises: CommandError, with Redis's message, if the script may not run.
        """
        node = self._node
        if node.memory.is_full and not (flags & (ScriptFlag.ALLOW_OOM | ScriptFlag.NO_WRITES) or client.is_primary):
            raise CommandError(errors.OUT_OF_MEMORY)
        if flags & ScriptFlag.NO_CLUSTER and node.clustered:
            raise CommandError("ERR Can not run script on cluster, 'no-cluster' flag is set.")
        state = node.slow_path_flags & _RESTRICTING_STATES
        if state & SlowPathFlags.STALE and not flags & ScriptFlag.ALLOW_STALE:
            raise CommandError(STALE)
        if flags & ScriptFlag.NO_WRITES or client.is_primary:
            return
        if state & SlowPathFlags.REPLICA and node.config.replica_read_only:
            raise CommandError("READONLY Can not run script with write flag on readonly replica.")
        if state & SlowPathFlags.SAVE_FAILED:
            raise CommandError(errors.SAVE_FAILED)
        if state & SlowPathFlags.AOF_FAILED:
            raise CommandError(node.aof.write_error)
        if read_only:
            raise CommandError("ERR Can not execute a script with write flag using *_ro command.")
        if state & SlowPathFlags.TOO_FEW_REPLICAS:
            raise CommandError(errors.NO_REPLICAS)

    def _convert_outcome(self, outcome: Any, name: bytes) -> Reply:
        """Convert `outcome`, the value or error with which a Lua script ended, to a reply.

        `name` identifies the script in error messages.

        Raises: CommandError if the script raised or returned an error.
        """
        kind = outcome.__class__
        if kind is bytes or kind is int:
            return outcome
        if kind is tuple:
            if len(outcome) == 2:
                if outcome[0].startswith(b"-"):  # Returning an error counts as a failure, like raising one.
                    raise CommandError(outcome[0][1:-2].decode("utf-8", "surrogateescape"))
                return EncodedReply(outcome[0])
            text, source, line = outcome
            text = text.partition(b"\0")[0]
            if source:
                text += b" script: %b, on %b:%d." % (name, source, line)
            raise CommandError(text.decode("utf-8", "surrogateescape"))
        if kind is bool:
            return self._convert_boolean(outcome)
        if kind is float:
            return int(outcome) if -(2.0**63) <= outcome < 2.0**63 else _LLONG_MIN
        return None  # nil, and values that have no reply form: functions and coroutines

    def _convert_boolean(self, value: bool) -> Reply:
        """Convert a Lua boolean to a reply: a boolean if the script chose RESP3, otherwise 1 or null."""
        if self._calls.protocol == 3:
            return value
        return 1 if value else None
