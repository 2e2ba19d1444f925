"""What a running script asks of the node: redis.call and its kin. Hot.

A command of a script runs as one of a client does: through its handler, on the same context, told to replicas, files and
observers. What differs is which commands there are, how errors are worded, and that nothing is answered on a socket.

Functions that Lua calls answer with a plain value, or with (text, kind): see `lua/sandbox.lua`. They raise nothing, since an
exception would reach the script as an object.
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
"""What stands behind a value that is none of Lua's own: a status, an error's text, an encoded reply."""
NO_MEMORY: Final = (0, 4)
"""The script holds too much. Said without a text, for which there might be no room either."""

OUT_OF_MEMORY: Final = b"ERR not enough memory: a script may use 512 MB"
MEMORY_MAX: Final = 512 << 20
"""What a script may hold; `interpreter.py` tells how that is kept."""

LuaValue = Any
"""What Lua gets: bytes, int, float, bool, None, a table, or (bytes, STATUS | FAILED | REPLY)."""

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
KEY_MIGRATING = "TRYAGAIN A key that the script did not declare is on its way to another node"

REPL_REPLICA: Final = 2
"""The part of redis.set_repl that means something here: files are written from the data."""

_LOG_LEVELS = (logging.DEBUG, logging.INFO, NOTICE, logging.WARNING)
_SLOT_MASK = SLOT_COUNT - 1
_BRACE = ord("{")
_SMALL_REPLY_MAX = 64
"""Up to so many short texts are handed to Lua as a table without counting their bytes."""
_MIGRATING = int(SlowPathFlags.MIGRATING_KEYS | SlowPathFlags.EXPORTING)
_MONITORED = int(SlowPathFlags.MONITORED)
_TRACKED = int(SlowPathFlags.TRACKED)
_RESTRICTED = int(SlowPathFlags.RESTRICTED)


def encode_version(version: str) -> int:
    """As scripts compare it: 0x00MMmmpp."""
    major, minor, patch = map(int, version.split("."))
    return major << 16 | minor << 8 | patch


def to_argument(value: object) -> bytes | None:
    """An argument as a command gets it; None for what is neither a text nor a number."""
    if type(value) is bytes:
        return value
    if type(value) is int:
        return b"%d" % value if abs(value) < 1 << 60 else format_double(float(value))
    return format_double(value) if type(value) is float else None


class NativeCalls(Protocol):
    """`Scripting` of the native engine."""

    def __call__(self, *given: Any) -> LuaValue: ...
    def stop(self) -> None: ...


class ScriptCalls:
    """The commands of the script that runs. `begin` before it, `end` behind it."""

    def __init__(self, node: Node, busy: BusyScript) -> None:
        self._node = node
        self._busy = busy
        self._context = node.context
        self._executor = node.executor
        self._cached_commands: dict[bytes, Command] = {}
        """The commands that any script may run on keys, by name as sent: no question is left but their arguments."""
        self._cached_read_commands: dict[bytes, Command] = {}
        """Those of them that only read."""
        self._fast_path_commands = self._cached_commands
        self.client = node.context.client
        """For whom a script runs."""
        self.slot = -1
        """Where the keys are that it has declared; -1 without any."""
        self._single_slot = False
        self._read_only = self._allow_oom = False
        self.protocol = 2
        """What the script has chosen by redis.setresp."""
        self.needs_reset = False
        """The script has turned something that has to be put back behind it."""
        self._last_pcall_error_code = ""
        """The code of the error that redis.pcall gave last."""
        self.call = self._make_call()
        """redis.call."""
        self.native: NativeCalls | None = None
        """What stands before it in the native engine."""
        self.is_out_of_memory: Callable[[], bool] = bool
        self.make_table: Callable[[Sequence[bytes]], object] = list
        """Both are the interpreter's, once there is one."""
        self.debugger: Debugger | None = None
        """Hears of each command, while there is one."""

    def build_host_api(self, tick: Callable[[], bytes | None]) -> dict[str, object]:
        """What `lua/sandbox.lua` is given. tick: asked about every millisecond whether the script has to end."""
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

    # Around a script ----------------------------------------------------------------------------------------------

    def begin(self, client: Client, slot: int, *, read_only: bool, single_slot: bool, allow_oom: bool) -> None:
        """A script runs that is not of the usual kind. one_slot: whether all of its keys have to be in one slot. may_grow:
        whether it may take memory that there is not."""
        self.client = client
        self.slot, self._single_slot = slot, single_slot
        self._read_only, self._allow_oom = read_only, allow_oom
        self._fast_path_commands = self._cached_read_commands if read_only else self._cached_commands
        special = client.slow_path_flags & (_TRACKED | _RESTRICTED) or self.debugger is not None
        if special or (slot >= 0 and not self._executor.serves_slot(slot)):
            # What is read is noted for its client, its user may not do everything, or keys come or go: ask for each.
            self._fast_path_commands = {}
        self._busy.has_written = False
        self.needs_reset = True

    def end(self) -> None:
        """The script is over: what it has turned concerns nobody else, and the next one may be of the usual kind."""
        self._fast_path_commands, self._read_only, self._single_slot = self._cached_commands, False, False
        self.protocol = 2
        self._node.suppress_propagation = self.needs_reset = False

    # redis.call ---------------------------------------------------------------------------------------------------

    def _make_call(self) -> Callable[..., LuaValue]:
        """A function, since a method is slower to call from Lua."""
        node, context, tell = self._node, self._context, self._executor.finish_write
        clustered, busy = node.clustered, self._busy
        ticks_ns, took = node.io.ticks_ns, self._executor.record_call

        def call(*given: Any) -> LuaValue:
            if self.is_out_of_memory():
                return NO_MEMORY
            try:
                command = self._fast_path_commands.get(given[0]) if given else None
                if command is None or node.slow_path_flags or not command.min_args <= len(given) <= command.max_args:
                    return self._call_slow_path(given)
                for arg in given:
                    if arg.__class__ is not bytes:
                        return self._call_slow_path(given)
                if clustered:
                    key = given[command.key_index]
                    if (key_slot(key) if _BRACE in key else crc_hqx(key, 0) & _SLOT_MASK) != self.slot:
                        return self._call_slow_path(given)
                args, client, began_ns = list(given), context.client, ticks_ns()
                try:
                    reply = command.handler(context, args)
                except CommandError as error:
                    self._executor.record_failure(command)
                    took(client, command, args, ticks_ns() - began_ns)
                    return error.text.encode("utf-8", "surrogateescape"), FAILED
                took(client, command, args, ticks_ns() - began_ns)
                if context.dirty or context.effects is not None:
                    busy.has_written = True
                    tell(args)
                if (reply.__class__ is bytes and len(reply) < _SMALL_REPLY_MAX) or reply.__class__ is int:
                    return reply
                return self._convert_reply(reply)
            except Exception:
                return self._handle_internal_error(given)

        return call

    def _make_pcall(self, call: Callable[..., LuaValue]) -> Callable[..., LuaValue]:
        """redis.pcall: an error counts here, since the script may keep it to itself."""
        stats = self._node.stats

        def pcall(*given: Any) -> LuaValue:
            answer = call(*given)
            if answer.__class__ is tuple and answer[1] == FAILED:
                self._last_pcall_error_code = answer[0].partition(b" ")[0].decode("utf-8", "surrogateescape")
                stats.record_error(self._last_pcall_error_code)
            return answer

        return pcall

    def _uncount_pcall_error(self) -> None:
        """The script's reply is the error that redis.pcall gave last, and will be counted as such."""
        self._node.stats.undo_error(self._last_pcall_error_code)

    def _handle_internal_error(self, given: tuple[Any, ...]) -> LuaValue:
        log.exception("Internal error in %r, called by a script", given[:1])
        self._context.discard_effects()
        return b"ERR internal error, see the log of this node", FAILED

    def _call_slow_path(self, given: tuple[Any, ...]) -> LuaValue:
        """The same with every question asked, in Redis's order."""
        client, context, debugger = self.client, self._context, self.debugger
        try:
            args = _to_arguments(given)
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
        try:
            reply = self._executor.call(command, args)
        except CommandError as error:
            debugger.on_reply(error, self.protocol)
            return error.text.encode("utf-8", "surrogateescape"), FAILED
        debugger.on_reply(reply, self.protocol)
        return self._convert_reply(reply)

    def _admit_command(self, args: Args) -> tuple[Command, Args]:
        """CommandError when a script may not run this, or not now."""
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
        usual = command.key_index > 0 and not command.subcommands and not node.commands.has_renames
        if usual and len(self._cached_commands) < 4096:
            self._cached_commands[args[0]] = command
            if not command.flags & Flag.WRITE:
                self._cached_read_commands[args[0]] = command
        if node.slow_path_flags & _MONITORED and not command.flags & (Flag.SKIP_MONITOR | Flag.ADMIN):
            node.feed_monitors(self.client, args, from_script=True)
        return command, args

    def _check_command(self, command: Command, args: Args) -> None:
        node = self._node
        if not command.min_args <= len(args) <= command.max_args:
            raise CommandError(WRONG_ARITY)
        if command.flags & Flag.NOSCRIPT:
            raise CommandError(NOT_ALLOWED)
        if self.client.slow_path_flags & _RESTRICTED and (found := node.users.find_denial(self.client, command, args)):
            raise CommandError(
                f"ERR ACL failure in script: {node.users.record_denial(self.client, command, args, found, 'lua')}"
            )
        if command.flags & Flag.WRITE:
            if self._read_only:
                raise CommandError(READ_ONLY_SCRIPT)
            self._check_write_allowed(command)

    def _check_write_allowed(self, command: Command) -> None:
        unusual = self._node.slow_path_flags
        if self.client.is_primary:
            return
        if unusual & SlowPathFlags.REPLICA and self._node.config.replica_read_only:
            raise CommandError(errors.READ_ONLY)
        if unusual & SlowPathFlags.SAVE_FAILED:
            raise CommandError(errors.SAVE_FAILED)
        if unusual & SlowPathFlags.AOF_FAILED:
            raise CommandError(self._node.aof.write_error)
        if unusual & SlowPathFlags.TOO_FEW_REPLICAS:
            raise CommandError(errors.NO_REPLICAS)
        if command.flags & Flag.DENYOOM and self._node.memory.is_full and not (self._allow_oom or self._busy.has_written):
            raise CommandError(errors.OUT_OF_MEMORY)

    def _route_command(self, command: Command, args: Args) -> None:
        """Point the context at the slot of this command. CommandError where a script may not go."""
        node, client = self._node, self.client
        if node.slow_path_flags & _MIGRATING and command.flags & Flag.WRITE:
            moving = node.key_transit.must_postpone(client, command, args) or node.migrations.must_postpone(
                client, command, args
            )
            if moving:
                raise CommandError(KEY_MIGRATING)
        keys = command.get_keys(args) if node.clustered and command.key_index else []
        unusual = client.slow_path_flags | node.slow_path_flags
        if keys and key_slot(keys[0]) == self.slot:
            unusual |= SlowPathFlags.ASKING  # Who said so before EVAL was let in.
        try:
            self._executor.bind_context(client, command, args, unusual)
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

    # Answers ------------------------------------------------------------------------------------------------------

    def _convert_reply(self, reply: Reply) -> LuaValue:
        """A handler's reply as Lua gets it."""
        kind = reply.__class__
        if kind is bytes or kind is int:
            return reply
        if reply is None:
            return False if self.protocol == 2 else None
        if kind is str:
            return reply.encode("utf-8", "surrogateescape"), STATUS
        if kind is Deferred:
            return (b"ERR this command can not wait within a script", FAILED)
        if (
            (kind is list or kind is resp.BulkStrings)
            and len(reply) <= _SMALL_REPLY_MAX
            and {bytes}.issuperset(map(type, reply))
        ):
            return self.make_table(reply)
        return (resp.encode3 if self.protocol == 3 else resp.encode2)(reply), REPLY

    # The rest of the API ------------------------------------------------------------------------------------------

    def _mark_needs_reset(self) -> None:
        """The script turns something."""
        self.needs_reset = True
        if self.native is not None:
            self.native.stop()

    def _set_protocol(self, version: int) -> None:
        self._mark_needs_reset()
        self.client.resp = self.protocol = version  # Some commands look at what their client speaks.

    def _set_replication(self, flags: int) -> None:
        self._mark_needs_reset()
        self._node.suppress_propagation = not flags & REPL_REPLICA

    def _check_acl(self, *given: Any) -> bool | bytes:
        """redis.acl_check_cmd."""
        try:
            args = _to_arguments(given)
        except CommandError as error:
            return error.text[4:].encode()
        try:
            command = self._node.commands.resolve(args)
        except CommandError:
            return b"Invalid command passed to redis.acl_check_cmd()"
        return (
            not self.client.slow_path_flags & _RESTRICTED or self._node.users.find_denial(self.client, command, args) is None
        )


def _to_arguments(given: tuple[Any, ...]) -> Args:
    """What a script has given to redis.call. CommandError when that can be no command."""
    if not given:
        raise CommandError(NO_COMMAND)
    args = [text for arg in given if (text := to_argument(arg)) is not None]
    if len(args) < len(given):
        raise CommandError(BAD_ARGUMENT_TYPE)
    return args


def _log(level: int, text: bytes) -> None:
    log.log(_LOG_LEVELS[level], "%s", text.decode("utf-8", "backslashreplace"))


def _sha1hex(text: bytes) -> bytes:
    return hashlib.sha1(text).hexdigest().encode()
