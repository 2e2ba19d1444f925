"""One script from its admission to its reply: what it may do, that its effects are one unit, and how its errors read."""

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
"""Somebody wants to know of each command of this client's scripts."""
FAST_PATH_ARGS_MAX = 100
_DEBUG_TIMEOUT_MS = 5000
_LLONG_MIN = -(1 << 63)
STALE = (
    "MASTERDOWN Link with MASTER is down, replica-serve-stale-data is set to 'no' and 'allow-stale' flag is not set on the "
    "script."
)


class Runnable(Protocol):
    """A script or a function of a library. name: as errors call it. flags: None where it does not declare any."""

    name: bytes
    body: Any
    flags: ScriptFlag | None
    is_loop_free: bool
    """It has no loops, so that it ends by itself."""


class ScriptRunner:
    """Runs scripts, one at a time. Lua is imported and set up for the first one."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.busy = BusyScript(node)
        self._calls = ScriptCalls(node, self.busy)
        self._interpreter: Interpreter | None = None
        self._database, self._protocol = node.context.database, 2

    # For the native engine, which runs what is usual by itself ----------------------------------------------------

    memory_max = MEMORY_MAX

    def install_native_call(self, native: NativeCalls) -> Callable[..., Any]:
        """Scripts get this as redis.call. Returns what it asks when it does not know the answer."""
        self._calls.native = native
        return self._calls.call

    def enter_from_native(self, client: Client, slot: int) -> None:
        """A script that runs natively comes to a command in Python. slot: of its keys."""
        context = self._node.context
        context.client = client
        context.select_slot(client.database, slot)
        context.may_block = False
        self._calls.client, self._calls.slot = client, slot
        self._database, self._protocol = client.database, client.resp
        client.resp = 2  # Until the script says otherwise: some commands look at it.

    def finish_native_script(self, client: Client, script: Runnable, outcome: Any, entered: bool) -> Any:
        """It is over: its outcome if that is bytes or an integer, else the encoded reply in a list."""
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
        """The state of Lua that all scripts of this node share."""
        if self._interpreter is None:
            from hashslot.node.scripts.interpreter import Interpreter

            self._interpreter = made = Interpreter(self._calls.build_host_api(self._poll))
            self._calls.is_out_of_memory, self._calls.make_table = made.is_out_of_memory, made.make_table
        return self._interpreter

    def _poll(self) -> bytes | None:
        """A script has run for another millisecond: None if it may go on, else the error with which it ends."""
        return self.busy.poll() or (OUT_OF_MEMORY if self._calls.is_out_of_memory() else None)

    def compile(self, text: bytes) -> Any:
        """What `run` takes as a body, or bytes that say what is wrong with the script."""
        return self.interpreter.compile(disable_tail_calls(text))

    @contextmanager
    def attach_debugger(self, text: bytes, wire: DebuggerConnection) -> Iterator[None]:
        """The script with this text runs meanwhile, with a debugger to which a client speaks."""
        from hashslot.node.scripts.debugger import Debugger

        interpreter, calls, io = self.interpreter, self._calls, self._node.io
        patience_ns = (self._node.config.busy_reply_threshold or _DEBUG_TIMEOUT_MS) * 1_000_000
        debugger = Debugger(text, wire, calls.call, interpreter.is_out_of_memory, io.clock_ms, io.ticks_ns, patience_ns)
        calls.debugger = debugger
        functions = (debugger.come, debugger.found, debugger.is_late, debugger.breakpoint, debugger.debug)
        interpreter.set_debugger({one.__name__: one for one in functions})
        try:
            yield
        finally:
            calls.debugger = None
            interpreter.set_debugger({})
            debugger.end()

    @property
    def memory_used(self) -> int:
        """Bytes that Lua holds."""
        return self._interpreter.memory_used() if self._interpreter is not None else 0

    def load_library(self, text: bytes) -> tuple[Any, ...]:
        """See `Interpreter.load_library`."""
        with self.busy.limit_load_time():
            return self.interpreter.load_library(disable_tail_calls(text))

    def collect_garbage(self) -> None:
        """Scripts were forgotten: free what they held."""
        if self._interpreter is not None:
            self._interpreter.collect_garbage()

    @property
    def busy_error(self) -> str:
        """What others are told while a script takes long."""
        return self.busy.busy_error

    def kill(self, kind: ScriptKind) -> None:
        """End the script that runs. CommandError when there is none, or it has written."""
        self.busy.kill(kind)

    def run(self, client: Client, script: Runnable, count: int, request: Args, *, read_only: bool) -> Reply:
        """The reply of a script. count: of the keys, which stand from the fourth word of the request on, before the other
        arguments. CommandError for an error.

        What most scripts ask for, a few commands on keys that are served here, is dealt with without what others need.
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

    def _run_slow_path(self, client: Client, script: Runnable, count: int, args: Args, only_reads: bool) -> Reply:
        node, interpreter = self._node, self.interpreter
        context, calls, flags = node.context, self._calls, script.flags
        if flags is not None:
            self._check_flags(client, flags, only_reads)
            only_reads = only_reads or bool(flags & ScriptFlag.NO_WRITES)
        one_slot = node.clustered and flags is not None and not flags & ScriptFlag.ALLOW_CROSS_SLOT_KEYS
        may_grow = flags is not None and bool(flags & ScriptFlag.ALLOW_OOM)
        slot = -1 if node.clustered and not count else context.slot
        calls.begin(client, slot, read_only=only_reads, single_slot=one_slot, allow_oom=may_grow)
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

    def _check_flags(self, client: Client, flags: ScriptFlag, only_reads: bool) -> None:
        """Whether a script that says what it does may run now: in Redis's words, CommandError when not."""
        node = self._node
        if node.memory.is_full and not (flags & (ScriptFlag.ALLOW_OOM | ScriptFlag.NO_WRITES) or client.is_primary):
            raise CommandError(errors.OUT_OF_MEMORY)
        if flags & ScriptFlag.NO_CLUSTER and node.clustered:
            raise CommandError("ERR Can not run script on cluster, 'no-cluster' flag is set.")
        unusual = node.slow_path_flags & _RESTRICTING_STATES
        if unusual & SlowPathFlags.STALE and not flags & ScriptFlag.ALLOW_STALE:
            raise CommandError(STALE)
        if flags & ScriptFlag.NO_WRITES or client.is_primary:
            return
        if unusual & SlowPathFlags.REPLICA and node.config.replica_read_only:
            raise CommandError("READONLY Can not run script with write flag on readonly replica.")
        if unusual & SlowPathFlags.SAVE_FAILED:
            raise CommandError(errors.SAVE_FAILED)
        if unusual & SlowPathFlags.AOF_FAILED:
            raise CommandError(node.aof.write_error)
        if only_reads:
            raise CommandError("ERR Can not execute a script with write flag using *_ro command.")
        if unusual & SlowPathFlags.TOO_FEW_REPLICAS:
            raise CommandError(errors.NO_REPLICAS)

    def _convert_outcome(self, outcome: Any, name: bytes) -> Reply:
        """The reply that an outcome of the interpreter stands for."""
        kind = outcome.__class__
        if kind is bytes or kind is int:
            return outcome
        if kind is tuple:
            if len(outcome) == 2:
                if outcome[0].startswith(b"-"):  # A script that returns an error has failed, as one that raises it.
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
        return None  # nil, and whatever has no reply: functions, threads

    def _convert_boolean(self, value: bool) -> Reply:
        if self._calls.protocol == 3:
            return value
        return 1 if value else None
