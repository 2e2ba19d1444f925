"""The server side of the Lua API: `redis.call`, `redis.pcall`, `redis.log` and related functions. Hot path.

A command from a script runs like one from a client: through its handler, on the same context, and it is propagated to
replicas, the AOF and observers. The differences are which commands are allowed, the wording of errors, and that no
reply is written to a socket.

Functions that Lua calls return a plain value or a (text, kind) pair; see `lua/sandbox.lua`. They never raise, because
an exception would reach the script as a Python object.
"""

from __future__ import annotations

import hashlib
import logging
import operator
from binascii import crc_hqx
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final, Protocol

from hashslot.cluster.routing import UNBOUND
from hashslot.cluster.slots import key_slot
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.engine import errors, resp
from hashslot.node.engine.client import Client, SlowPathFlags
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.gate import Deferred
from hashslot.node.engine.registry import Args, Command, Flag
from hashslot.node.engine.resp import Reply
from hashslot.node.runtime.logs import NOTICE
from hashslot.node.runtime.version import REDIS_VERSION
from hashslot.node.scripts import struct_library
from hashslot.node.scripts.busy import BusyScript
from hashslot.node.scripts.source import FLAGS
from hashslot.node.text.numbers import format_double

if TYPE_CHECKING:
    from hashslot.node.scripts.debugger import Debugger
    from hashslot.node.scripts.interfaces import Node

log = logging.getLogger("hashslot")

STATUS: Final = 1
FAILED: Final = 2
REPLY: Final = 3
"""The kind in a (text, kind) pair: a status reply, an error message, or a RESP-encoded reply."""
NO_MEMORY: Final = (0, 4)
"""Tells Lua that the script has exceeded its memory limit. It has no text, because allocating one could fail too."""

OUT_OF_MEMORY: Final = b"ERR not enough memory: a script may use at most 512 MB"
MEMORY_MAX: Final = 512 << 20
"""The memory limit of a script. `interpreter.py` explains how it is enforced."""

LuaValue = Any
"""A value for Lua: bytes, int, float, bool, None, a table, or (bytes, STATUS | FAILED | REPLY)."""

NO_COMMAND = "ERR Please specify at least one argument for this redis lib call"
BAD_ARGUMENT_TYPE = "ERR Lua redis lib command arguments must be strings or integers"
UNKNOWN_COMMAND = "ERR Unknown Redis command called from script"
WRONG_ARITY = "ERR Wrong number of args calling Redis command from script"
NOT_ALLOWED = "ERR This Redis command is not allowed from script"
READ_ONLY_SCRIPT = "ERR Write commands are not allowed from read-only scripts."
NON_LOCAL_KEY = "ERR Script attempted to access a non local key in a cluster node"
CLUSTER_DOWN = "ERR Script attempted to execute a command while the cluster is down"
SLOT_NOT_SERVED = "ERR Script attempted to access a slot not served"
CROSS_SLOT = "ERR Script attempted to access keys that do not hash to the same slot"
KEY_MIGRATING = "TRYAGAIN A key that the script did not declare is being migrated to another node"

REPL_REPLICA: Final = 2
"""The only flag of `redis.set_repl` that has an effect here: the AOF is written from the replication stream."""

_LOG_LEVELS = (logging.DEBUG, logging.INFO, NOTICE, logging.WARNING)
_SLOT_MASK = SLOT_COUNT - 1
_BRACE = ord("{")
_SMALL_REPLY_MAX = 64
"""Strings shorter than this, and lists of at most this many strings, are passed to Lua directly."""
_MIGRATING = int(SlowPathFlags.MIGRATING_KEYS | SlowPathFlags.EXPORTING)
_MONITORED = int(SlowPathFlags.MONITORED)
_TRACKED = int(SlowPathFlags.TRACKED)
_RESTRICTED = int(SlowPathFlags.RESTRICTED)


def encode_version(version: str) -> int:
    """Convert "major.minor.patch" to the integer 0x00MMmmpp, as in `redis.REDIS_VERSION_NUM`."""
    major, minor, patch = map(int, version.split("."))
    return major << 16 | minor << 8 | patch


def to_argument(value: object) -> bytes | None:
    """Convert a Lua value to a command argument. Return None if it is neither a string nor a number."""
    if type(value) is bytes:
        return value
    if type(value) is int:
        return b"%d" % value if abs(value) < 1 << 60 else format_double(float(value))
    return format_double(value) if type(value) is float else None


class NativeCalls(Protocol):
    """The native engine's implementation of `redis.call`."""

    def __call__(self, *lua_args: Any) -> LuaValue:
        """Run the command `lua_args` for the script's `redis.call`, and return the reply or error as a value for Lua.

        Commands that the native engine cannot run are passed to the Python implementation.
        """

    def stop(self) -> None:
        """Stop running the current script's `redis.call` commands in the native engine, and pass them to Python instead."""


class ScriptCalls:
    """Executes the commands of the running script. Call `begin` before a slow-path script and `end` after it."""

    def __init__(self, node: Node, busy: BusyScript) -> None:
        """Create the object that runs the commands of scripts (`redis.call`, `redis.pcall`) on `node`.

        It records in `busy` when a script has written, after which the script cannot be killed.
        """
        self._node = node
        self._busy = busy
        self._context = node.context
        self._executor = node.executor
        self._cached_commands: dict[bytes, Command] = {}
        """Key commands that have passed the admission checks before, by name as sent. Only their arguments need checking."""
        self._cached_read_commands: dict[bytes, Command] = {}
        """The subset of `_cached_commands` that does not write."""
        self._fast_path_commands = self._cached_commands
        self.client = node.context.client
        """The client that the script runs for."""
        self.slot = -1
        """The slot of the script's declared keys, or -1 if it declared none."""
        self._single_slot = False
        self._read_only = self._allow_oom = False
        self.protocol = 2
        """The RESP version that the script chose with `redis.setresp`."""
        self.needs_reset = False
        """Whether the script has changed state that `end` must reset."""
        self._last_pcall_error_code = ""
        """The code of the last error that `redis.pcall` returned."""
        self.call = self._make_call()
        """The Python implementation of `redis.call`."""
        self.native: NativeCalls | None = None
        """The native `redis.call`, if there is one. It falls back to `call`."""
        self.is_out_of_memory: Callable[[], bool] = bool
        self.make_table: Callable[[Sequence[bytes]], object] = list
        """This and `is_out_of_memory` are replaced by the interpreter's functions once it exists."""
        self.debugger: Debugger | None = None
        """The attached debugger, which is notified of each command."""

    def build_host_api(self, tick: Callable[[], bytes | None]) -> dict[str, object]:
        """Return the Python functions and constants that `lua/sandbox.lua` builds the Lua API from.

        Lua calls `tick` about once per millisecond; it returns an error if the script must end, otherwise None.
        """
        call = self.native or self.call
        return {
            "call": call,
            "pcall": self._make_pcall(call),
            "count_once": self._uncount_pcall_error,
            "log": _log,
            "sha1hex": _sha1hex,
            "set_protocol": self._set_protocol,
            "set_replication": self._set_replication,
            "may_run": self._check_acl,
            "tick": tick,
            "out_of_memory": OUT_OF_MEMORY,
            "flags": " ".join(FLAGS).encode(),
            "both_bits": operator.and_,
            "either_bits": operator.or_,
            "one_bit": operator.xor,
            **struct_library.HOST_FUNCTIONS,
            "version": REDIS_VERSION.encode(),
            "version_number": encode_version(REDIS_VERSION),
        }

    # Before and after a script ----------------------------------------------------------------------------------------

    def begin(self, client: Client, slot: int, *, read_only: bool, single_slot: bool, allow_oom: bool) -> None:
        """Set the restrictions on the `redis.call` commands of a script that `client` runs on the slow path.

        Args:
            slot: the slot of the declared keys, or -1 if there are none.
            read_only: reject write commands.
            single_slot: require all keys to be in one slot.
            allow_oom: allow commands that use memory even when `maxmemory` is reached.
        """
        self.client = client
        self.slot, self._single_slot = slot, single_slot
        self._read_only, self._allow_oom = read_only, allow_oom
        self._fast_path_commands = self._cached_read_commands if read_only else self._cached_commands
        needs_checks = client.slow_path_flags & (_TRACKED | _RESTRICTED) or self.debugger is not None
        if needs_checks or (slot >= 0 and not self._executor.serves_slot(slot)):
            # Client tracking, ACL rules, a debugger or a slot migration: check every command on the slow path.
            self._fast_path_commands = {}
        self._busy.has_written = False
        self.needs_reset = True

    def end(self) -> None:
        """Reset the per-script state after a script has ended: its restrictions, `redis.setresp` and `redis.set_repl`."""
        self._fast_path_commands, self._read_only, self._single_slot = self._cached_commands, False, False
        self.protocol = 2
        self._node.suppress_propagation = self.needs_reset = False

    # redis.call ---------------------------------------------------------------------------------------------------

    def _make_call(self) -> Callable[..., LuaValue]:
        """Return the function that implements `redis.call`, with a fast path for commands that have passed the checks
        before.

        It is a closure because Lua calls a function faster than a method.
        """
        node, context, after_change = self._node, self._context, self._executor.finish_write
        clustered, busy = node.clustered, self._busy
        ticks_ns, record_duration = node.io.ticks_ns, self._executor.record_call

        def call(*lua_args: Any) -> LuaValue:
            """Implement `redis.call`: run the command `lua_args` and return its reply as a value for Lua.

            Never raises: an error is returned as (message, FAILED).
            """
            if self.is_out_of_memory():
                return NO_MEMORY
            try:
                command = self._fast_path_commands.get(lua_args[0]) if lua_args else None
                if command is None or node.slow_path_flags or not command.min_args <= len(lua_args) <= command.max_args:
                    return self._call_slow_path(lua_args)
                for arg in lua_args:
                    if arg.__class__ is not bytes:
                        return self._call_slow_path(lua_args)
                if clustered:
                    key = lua_args[command.key_index]
                    if (key_slot(key) if _BRACE in key else crc_hqx(key, 0) & _SLOT_MASK) != self.slot:
                        return self._call_slow_path(lua_args)
                args, client, started_ns = list(lua_args), context.client, ticks_ns()
                try:
                    reply = command.handler(context, args)
                except CommandError as error:
                    self._executor.record_failure(command)
                    record_duration(client, command, args, ticks_ns() - started_ns)
                    return error.text.encode("utf-8", "surrogateescape"), FAILED
                record_duration(client, command, args, ticks_ns() - started_ns)
                if context.dirty or context.effects is not None:
                    busy.has_written = True
                    after_change(args)
                if (reply.__class__ is bytes and len(reply) < _SMALL_REPLY_MAX) or reply.__class__ is int:
                    return reply
                return self._convert_reply(reply)
            except Exception:
                return self._handle_internal_error(lua_args)

        return call

    def _make_pcall(self, call: Callable[..., LuaValue]) -> Callable[..., LuaValue]:
        """Return the function that implements `redis.pcall`, by wrapping `call`, the implementation of `redis.call`.

        The wrapper counts errors in INFO errorstats, because the script may swallow them.
        """
        stats = self._node.stats

        def pcall(*lua_args: Any) -> LuaValue:
            """Implement `redis.pcall`: run the command `lua_args`, and return its reply or error as a value for Lua.

            An error is also counted in INFO errorstats.
            """
            result = call(*lua_args)
            if result.__class__ is tuple and result[1] == FAILED:
                self._last_pcall_error_code = result[0].partition(b" ")[0].decode("utf-8", "surrogateescape")
                stats.record_error(self._last_pcall_error_code)
            return result

        return pcall

    def _uncount_pcall_error(self) -> None:
        """Subtract the last `redis.pcall` error from INFO errorstats, so that it is not counted twice.

        Called when the script returns that error as its own reply, which counts it again.
        """
        self._node.stats.undo_error(self._last_pcall_error_code)

    def _handle_internal_error(self, lua_args: tuple[Any, ...]) -> LuaValue:
        """Log the unexpected exception that the script's command `lua_args` raised, and return an "internal error" for Lua.

        Call this inside the `except` block. Anything that the command had queued for propagation is discarded.
        """
        log.exception("Internal error in %r, called by a script", lua_args[:1])
        self._context.discard_effects()
        return b"ERR internal error, see the log of this node", FAILED

    def _call_slow_path(self, lua_args: tuple[Any, ...]) -> LuaValue:
        """Run a `redis.call` request with all admission checks, in Redis's order, and return the result for Lua."""
        client, context, debugger = self.client, self._context, self.debugger
        try:
            args = _to_arguments(lua_args)
            if debugger is not None:
                debugger.on_command(args)
            command, args = self._admit_command(args)
            self._route_command(command, args)
            if debugger is not None:
                return self._call_with_debugger(debugger, command, args)
            reply = self._executor.call(command, args)
        except CommandError as error:
            if debugger is not None:
                debugger.on_command_rejected(error)
            return error.text.encode("utf-8", "surrogateescape"), FAILED
        finally:
            context.client = client
            context.select_slot(client.database, max(self.slot, 0))
        return self._convert_reply(reply)

    def _call_with_debugger(self, debugger: Debugger, command: Command, args: Args) -> LuaValue:
        """Run `command`, report its reply or error to `debugger`, and return the result for Lua."""
        try:
            reply = self._executor.call(command, args)
        except CommandError as error:
            debugger.on_reply(error, self.protocol)
            return error.text.encode("utf-8", "surrogateescape"), FAILED
        debugger.on_reply(reply, self.protocol)
        return self._convert_reply(reply)

    def _admit_command(self, args: Args) -> tuple[Command, Args]:
        """Look up the command that a script calls with `args`, and check that the script may run it.

        The command is also shown to MONITOR clients, and cached so that later calls can skip these checks.

        Returns: (command, `args`). If `rename-command` applies, the returned `args` start with the original name.

        Raises: CommandError if the command is unknown or is not allowed at the moment.
        """
        node = self._node
        try:
            if node.commands.has_renames:
                args = node.commands.restore_original_name(args)
            command = node.commands.resolve(args)
        except CommandError:
            raise CommandError(UNKNOWN_COMMAND) from None
        try:
            self._check_command(command, args)
        except CommandError:
            command.rejected += 1
            raise
        if command.flags & Flag.WRITE:
            self._busy.has_written = True
        if command.name == "select":
            self.needs_reset = True
        cacheable = command.key_index > 0 and not command.subcommands and not node.commands.has_renames
        if cacheable and len(self._cached_commands) < 4096:
            self._cached_commands[args[0]] = command
            if not command.flags & Flag.WRITE:
                self._cached_read_commands[args[0]] = command
        if node.slow_path_flags & _MONITORED and not command.flags & (Flag.SKIP_MONITOR | Flag.ADMIN):
            node.feed_monitors(self.client, args, from_script=True)
        return command, args

    def _check_command(self, command: Command, args: Args) -> None:
        """Check the command's arity, its `noscript` flag, the user's ACL rules and whether the script may write.

        Raises: CommandError if a check fails.
        """
        node = self._node
        if not command.min_args <= len(args) <= command.max_args:
            raise CommandError(WRONG_ARITY)
        if command.flags & Flag.NOSCRIPT:
            raise CommandError(NOT_ALLOWED)
        if self.client.slow_path_flags & _RESTRICTED and (denial := node.users.find_denial(self.client, command, args)):
            raise CommandError(
                f"ERR ACL failure in script: {node.users.record_denial(self.client, command, args, denial, 'lua')}"
            )
        if command.flags & Flag.WRITE:
            if self._read_only:
                raise CommandError(READ_ONLY_SCRIPT)
            self._check_write_allowed(command)

    def _check_write_allowed(self, command: Command) -> None:
        """Check that the node accepts the write `command` in its current state.

        Raises: CommandError on a read-only replica, after a failed save or AOF write, with too few replicas, or when
            memory is full.
        """
        flags = self._node.slow_path_flags
        if self.client.is_primary:
            return
        if flags & SlowPathFlags.REPLICA and self._node.config.replica_read_only:
            raise CommandError(errors.READ_ONLY)
        if flags & SlowPathFlags.SAVE_FAILED:
            raise CommandError(errors.SAVE_FAILED)
        if flags & SlowPathFlags.AOF_FAILED:
            raise CommandError(self._node.aof.write_error)
        if flags & SlowPathFlags.TOO_FEW_REPLICAS:
            raise CommandError(errors.NO_REPLICAS)
        if command.flags & Flag.DENYOOM and self._node.memory.is_full and not (self._allow_oom or self._busy.has_written):
            raise CommandError(errors.OUT_OF_MEMORY)

    def _route_command(self, command: Command, args: Args) -> None:
        """Check that a script may access the keys of `command` on this node, and make their hash slot the current one.

        Raises: CommandError if the keys are migrating, are not served by this node, or are in a slot that the script
            may not use.
        """
        node, client = self._node, self.client
        if node.slow_path_flags & _MIGRATING and command.flags & Flag.WRITE:
            migrating = node.key_transit.must_postpone(client, command, args) or node.migrations.must_postpone(
                client, command, args
            )
            if migrating:
                raise CommandError(KEY_MIGRATING)
        keys = command.get_keys(args) if node.clustered and command.key_index else []
        flags = client.slow_path_flags | node.slow_path_flags
        if keys and key_slot(keys[0]) == self.slot:
            flags |= SlowPathFlags.ASKING  # The client passed the ASKING check when EVAL was admitted.
        try:
            self._executor.bind_context(client, command, args, flags)
        except CommandError as error:
            if error.code == "CROSSSLOT":
                raise CommandError(
                    f"ERR Command '{command.name}' in script attempted to access keys that don't hash to the same slot"
                ) from None
            unserved = error.text == UNBOUND.text
            raise CommandError(
                SLOT_NOT_SERVED if unserved else CLUSTER_DOWN if error.code == "CLUSTERDOWN" else NON_LOCAL_KEY
            ) from None
        slot = self._context.slot
        if keys and self.slot < 0:
            self.slot = slot
            if not self._executor.serves_slot(slot):
                self._fast_path_commands = {}
        elif keys and self._single_slot and slot != self.slot:
            raise CommandError(CROSS_SLOT)

    # Replies ----------------------------------------------------------------------------------------------------------

    def _convert_reply(self, reply: Reply) -> LuaValue:
        """Convert a handler's reply to a value for Lua. Nested replies are RESP-encoded, and decoded again in Lua."""
        kind = reply.__class__
        if kind is bytes or kind is int:
            return reply
        if reply is None:
            return False if self.protocol == 2 else None
        if kind is str:
            return reply.encode("utf-8", "surrogateescape"), STATUS
        if kind is Deferred:
            return (b"ERR this command would block, which is not allowed in a script", FAILED)
        if (
            (kind is list or kind is resp.BulkStrings)
            and len(reply) <= _SMALL_REPLY_MAX
            and {bytes}.issuperset(map(type, reply))
        ):
            return self.make_table(reply)
        return (resp.encode3 if self.protocol == 3 else resp.encode2)(reply), REPLY

    # The rest of the Lua API ------------------------------------------------------------------------------------------

    def _mark_needs_reset(self) -> None:
        """Record that the script has changed a setting (`redis.setresp`, `redis.set_repl`) that `end` must restore.

        The script's remaining commands then run in Python instead of the native engine.
        """
        self.needs_reset = True
        if self.native is not None:
            self.native.stop()

    def _set_protocol(self, version: int) -> None:
        """Implement `redis.setresp`: choose the RESP version of the replies that the script receives."""
        self._mark_needs_reset()
        self.client.resp = self.protocol = version  # Some handlers check the client's protocol version.

    def _set_replication(self, flags: int) -> None:
        """Implement `redis.set_repl`: stop propagating the script's writes unless `flags` includes REPL_REPLICA."""
        self._mark_needs_reset()
        self._node.suppress_propagation = not flags & REPL_REPLICA

    def _check_acl(self, *lua_args: Any) -> bool | bytes:
        """Implement `redis.acl_check_cmd`: return whether the user may run the command, or an error message if it is
        invalid.
        """
        try:
            args = _to_arguments(lua_args)
        except CommandError as error:
            return error.text[4:].encode()
        try:
            command = self._node.commands.resolve(args)
        except CommandError:
            return b"Invalid command passed to redis.acl_check_cmd()"
        return (
            not self.client.slow_path_flags & _RESTRICTED or self._node.users.find_denial(self.client, command, args) is None
        )


def _to_arguments(lua_args: tuple[Any, ...]) -> Args:
    """Convert the Lua arguments of `redis.call` to command arguments.

    Raises: CommandError if there are none, or one is neither a string nor a number.
    """
    if not lua_args:
        raise CommandError(NO_COMMAND)
    args = [text for arg in lua_args if (text := to_argument(arg)) is not None]
    if len(args) < len(lua_args):
        raise CommandError(BAD_ARGUMENT_TYPE)
    return args


def _log(level: int, text: bytes) -> None:
    """Implement `redis.log`: write `text` to the server log at Redis's log `level` (0 to 3)."""
    log.log(_LOG_LEVELS[level], "%s", text.decode("utf-8", "backslashreplace"))


def _sha1hex(text: bytes) -> bytes:
    """Implement `redis.sha1hex`: return the SHA-1 of `text` in hexadecimal."""
    return hashlib.sha1(text).hexdigest().encode()
