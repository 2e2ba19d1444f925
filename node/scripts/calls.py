"""The server side of the Lua API: `redis.call`, `redis.pcall`, `redis.log` and related functions. Hot path.

A command from a script runs like one from a client: through its handler, on the same context, and it is propagated to
replicas, the AOF and observers. The differences are which commands are allowed, the wording of errors, and that no
reply is written to a socket.

On the native engine, only the commands that its dispatcher does not complete arrive here.
"""

import hashlib
import logging
import operator
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, cast

from hashslot.cluster.routing import UNBOUND
from hashslot.cluster.slots import key_slot
from hashslot.node.access.users import Users
from hashslot.node.base.logs import NOTICE, log
from hashslot.node.base.version import (
    Releases,
    Since,
    is_later,
    is_valkey_since,
    only_in_valkey,
)
from hashslot.node.engine.executor import Executor
from hashslot.node.engine.target_checks import close_if_replica_write, get_client_target
from hashslot.node.protocol import errors, resp
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError, make_internal_error
from hashslot.node.protocol.registry import Args, Command, Flag
from hashslot.node.protocol.resp import Reply
from hashslot.node.replication.propagation import REPL_ALL
from hashslot.node.replication.propagator import Propagator
from hashslot.node.scripts.busy import BusyScript
from hashslot.node.scripts.source import FLAGS, ScriptFlag
from hashslot.node.settings.target import Target, find_refusal
from hashslot.node.state.client import Client, SlowPathFlags
from hashslot.node.state.core import NodeCore
from hashslot.node.text.numbers import format_double

if TYPE_CHECKING:
    from hashslot.node.scripts.debugger import Debugger


STATUS: Final = 1
ENCODED: Final = 2
"""The kind in a (text, kind) pair for `lua/libraries.lua`: a status reply, or a RESP-encoded reply or error."""
NO_MEMORY: Final = (0, 3)
"""Tells Lua that a reply does not fit into its memory."""

LuaValue = Any
"""A value for Lua: bytes, int, or a (text, kind) pair."""

NO_COMMAND = "ERR Please specify at least one argument for this redis lib call"
BAD_ARGUMENT_TYPE = "ERR Lua redis lib command arguments must be strings or integers"
UNKNOWN_COMMAND = "ERR Unknown Redis command called from script"
WRONG_ARITY = "ERR Wrong number of args calling Redis command from script"
NON_LOCAL_KEY = "ERR Script attempted to access a non local key in a cluster node"
CLUSTER_DOWN = "ERR Script attempted to execute a command while the cluster is down"
SLOT_NOT_SERVED = "ERR Script attempted to access a slot not served"
CROSS_SLOT = "ERR Script attempted to access keys that do not hash to the same slot"
KEY_MIGRATING = "TRYAGAIN A key that the script did not declare is being migrated to another node"

_LATER_API: dict[Since, str] = {
    "7.0.0": "REDIS_VERSION REDIS_VERSION_NUM acl_check_cmd",
    Releases("7.4.0", valkey="8.0.0"): "os",
    only_in_valkey("7.2.5"): "server SERVER_NAME",
    "8.4.0": "decode_array_with_array_mt",
}
"""The globals, and the fields of `redis` and `cjson`, that each version has added."""
_ERRORS_OF_6_2 = {
    UNKNOWN_COMMAND: "ERR Unknown Redis command called from Lua script",
    WRONG_ARITY: "ERR Wrong number of args calling Redis command From Lua script",
}

_LOG_LEVELS = (logging.DEBUG, logging.INFO, NOTICE, logging.WARNING)
_WRITE = int(Flag.WRITE)
_MIGRATING = int(SlowPathFlags.MIGRATING_KEYS | SlowPathFlags.EXPORTING)


def encode_version(version: str) -> int:
    """Convert "major.minor.patch" to the integer 0x00MMmmpp, as in `redis.REDIS_VERSION_NUM`."""
    major, minor, patch = map(int, version.split("."))
    return major << 16 | minor << 8 | patch


def _format_number(value: object) -> bytes | None:
    """Convert a Lua number to a command argument. Return None for any other value."""
    if type(value) is int:
        return b"%d" % value if abs(value) < 1 << 60 else format_double(float(value))
    return format_double(value) if type(value) is float else None


class ScriptCalls:
    """Executes the commands of the running script. Call `begin` before its first command and `end` after its last."""

    def __init__(self, core: NodeCore, busy: BusyScript, executor: Executor, propagator: Propagator, users: Users) -> None:
        """Create the object that runs the commands of scripts (`redis.call`, `redis.pcall`) on a node.

        It records in `busy` when a script has written, after which the script cannot be killed.
        """
        self._core, self._executor, self._propagator, self._users = core, executor, propagator, users
        self._busy = busy
        self._context = core.context
        self.client = core.context.client
        """The client that the script runs for."""
        self.command_name = b""
        """The command that has started the script, such as EVALSHA."""
        self._database = core.context.database
        """The client's database. A SELECT in the script lasts only until it ends."""
        self.slot = -1
        """The slot of the script's declared keys, or else of the first key that it has used; -1 if there is none."""
        self.is_cross_slot = False
        """Whether the script has used a key outside `slot`."""
        self._single_slot = self._read_only = self._allow_oom = False
        self._target: Target | None = None
        """The target whose restrictions apply to the script."""
        self._protocol = 2
        """The RESP version that the script chose with `redis.setresp`."""
        self.is_executing = False
        """Whether a command of a script is being executed."""
        self.has_space: Callable[[int], bool] = bool
        """Replaced by `Interpreter.has_space` once that exists."""
        self.debugger: Debugger | None = None
        """The attached debugger, which is notified of each command."""

    def build_host_api(self) -> dict[str, object]:
        """Return the Python functions and constants that `lua/sandbox.lua` builds the Lua API from."""
        release, valkey_release = self._core.config.redis_release, self._core.config.valkey_version
        return {
            "call": self._call,
            "call_with_table": self._call_with_table,
            "log": _log,
            "sha1hex": _sha1hex,
            "set_replication": self._propagator.set_targets,
            "may_run": self._check_acl,
            "flags": " ".join(FLAGS).encode(),
            "both_bits": operator.and_,
            "either_bits": operator.or_,
            "one_bit": operator.xor,
            "version": release.encode(),
            "version_number": encode_version(release),
            "valkey_version": valkey_release.encode() or None,
            "valkey_version_number": encode_version(valkey_release) if valkey_release else None,
            "missing_names": " ".join(
                names for since, names in _LATER_API.items() if is_later(since, self._core.commands.version)
            ).encode(),
        }

    # Before and after a script ----------------------------------------------------------------------------------------

    def begin(self, client: Client, command_name: bytes, slot: int, flags: ScriptFlag | None, *, read_only: bool) -> None:
        """Set the restrictions on the commands of a script that `client` has sent with the command `command_name`.

        Args:
            slot: the slot of the declared keys, or -1 if there are none.
            flags: the flags that the script declares.
            read_only: reject write commands, whatever the flags say.
        """
        self.client, self._database, self.slot, self._protocol = client, client.database, slot, 2
        self._read_only = read_only or (flags is not None and ScriptFlag.NO_WRITES in flags)
        self._single_slot = flags is not None and self._core.clustered and ScriptFlag.ALLOW_CROSS_SLOT_KEYS not in flags
        if self._core.config.loaded_target is not None:
            self._target = get_client_target(self._core.config, client)
            self._single_slot |= self._target is not None and self._target.scripts_single_slot
        self.command_name, self.is_cross_slot, self._allow_oom = command_name, False, flags is not None
        self._busy.has_written = False

    def end(self) -> None:
        """Undo the SELECT and `redis.set_repl` of a script that has ended."""
        self.client.database = self._database
        self._propagator.set_targets(REPL_ALL)

    # redis.call -------------------------------------------------------------------------------------------------------

    def execute(self, args: Args | None) -> Reply:
        """Run a command of the script with all admission checks, in Redis's order. Return its reply or its CommandError.

        `args` is None if one of them was neither a string nor a number. An error is counted in INFO, because the script
        may ignore it.
        """
        client, context = self.client, self._context
        protocol, client.resp = client.resp, self._protocol  # Some handlers check the client's protocol version.
        self.is_executing = True
        try:
            reply = self._execute_checked(args)
        except Exception as error:
            log.exception("Internal error in %r, called by a script", args and args[0][:64])
            context.discard_effects()
            reply = make_internal_error(error)
        self.is_executing = False
        client.resp, context.client = protocol, client
        context.select_slot(client.database, max(self.slot, 0))
        if reply.__class__ is CommandError:
            self._core.stats.record_error(reply.code)
        return reply

    def _execute_checked(self, args: Args | None) -> Reply:
        """Check and run a script's command `args`, and return its reply or CommandError. Any debugger is shown both."""
        debugger = self.debugger
        try:
            if not args:
                raise CommandError(BAD_ARGUMENT_TYPE if args is None else NO_COMMAND)
            if debugger is not None:
                debugger.on_command(args)
            command, args = self._admit_command(args)
        except CommandError as error:
            if debugger is not None:
                debugger.on_command_rejected(error)
            return CommandError(error.text)  # A new one, without a traceback that refers to this frame.
        if command.key_index:
            self._core.stats.script_calls += 1
        try:
            reply = self._executor.call(command, args)
        except CommandError as error:
            reply = CommandError(error.text)
        except MemoryError:
            self._context.discard_effects()
            reply = CommandError(errors.OUT_OF_MEMORY)
        if reply.__class__ is Deferred:
            reply = CommandError("ERR this command would block, which is not allowed in a script")
        if debugger is not None:
            debugger.on_reply(reply, self._protocol)
        return reply

    def call_encoded(self, args: Args | None, protocol: int, has_written: int) -> bytes:
        """Run a command for the native `redis.call`, and return its reply or error in RESP version `protocol`.

        `has_written` says whether the script has written on the fast path.
        """
        self._protocol = protocol
        if has_written:
            self._busy.has_written = True
        return (resp.encode3 if protocol == 3 else resp.encode2)(self.execute(args))

    def _call(self, protocol: int, *lua_args: Any) -> LuaValue:
        """Run a command for the `redis.call` of `lua/libraries.lua`, and return its reply or error as a value for Lua."""
        self._protocol = protocol
        reply = self.execute(_to_arguments(lua_args))
        kind = reply.__class__
        if kind is int and abs(reply) < 1 << 63:
            return reply
        if kind is str:
            return reply.encode("utf-8", "surrogateescape"), STATUS
        text = reply if kind is bytes else (resp.encode3 if protocol == 3 else resp.encode2)(reply)
        if not self.has_space(len(text)):
            return NO_MEMORY
        return text if kind is bytes else (text, ENCODED)

    def _call_with_table(self, protocol: int, table: Any, count: int) -> LuaValue:
        """Run a `redis.call` whose `count` arguments are in the Lua `table`, because lupa cannot pass that many directly."""
        return self._call(protocol, *(table[index] for index in range(1, count + 1)))

    def _admit_command(self, args: Args) -> tuple[Command, Args]:
        """Look up the command that a script calls with `args`, check that the script may run it, and route it.

        Returns: (command, `args`). If `rename-command` applies, the returned `args` start with the original name.

        Raises: CommandError if the command is unknown or is not allowed at the moment.
        """
        core = self._core
        try:
            if core.commands.has_renames:
                args = core.commands.restore_original_name(args)
            command = core.commands.resolve_in_version(args)
        except CommandError:
            raise self._make_lookup_error(UNKNOWN_COMMAND) from None
        if self._target is not None and (refusal := find_refusal(self._target, args, in_script=True)):
            self._executor.report_refused_call(self.client, args)
            raise CommandError(f"{self._make_lookup_error(UNKNOWN_COMMAND).text} ({refusal.reason})")
        try:
            if not command.min_args <= len(args) <= command.max_args:
                raise self._make_lookup_error(WRONG_ARITY)
            self._executor.admission.check_script_call(
                self.client, command, args,
                read_only=self._read_only, allow_oom=self._allow_oom, has_written=self._busy.has_written,
            )  # fmt: skip
            self._route_command(command, args)
        except CommandError as error:
            command.rejected += 1
            if self._target is not None:
                close_if_replica_write(core.config, self.client, error)
            raise
        if int(command.flags) & _WRITE:
            self._busy.has_written = True
        return command, args

    def _make_lookup_error(self, text: str) -> CommandError:
        """Return the error for a script's call of an unknown command, or with the wrong number of arguments.

        The message `text`, which is `UNKNOWN_COMMAND` or `WRONG_ARITY`, is reworded to match the emulated server version.
        """
        version = self._core.commands.version
        if is_valkey_since("8.0.0", version):
            return CommandError(text.replace("Redis ", ""))
        return CommandError(_ERRORS_OF_6_2[text] if is_later("7.0.0", version) else text)

    def _route_command(self, command: Command, args: Args) -> None:
        """Check that a script may access the keys of `command` on this node, and make their hash slot the current one.

        Raises: CommandError if the keys are migrating, are not served by this node, or are in a slot that the script
            may not use.
        """
        core, client = self._core, self.client
        if (
            core.flags.mask & _MIGRATING
            and command.flags & (Flag.WRITE | Flag.READONLY)
            and self._executor.awaits_migration(client, command, args)
        ):
            raise CommandError(KEY_MIGRATING)
        keys = command.get_keys(args) if core.clustered and command.key_index else []
        flags = client.slow_path_flags | core.flags.mask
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
        elif keys and slot != self.slot:
            if self._single_slot:
                raise CommandError(CROSS_SLOT)
            self.is_cross_slot = True

    # The rest of the Lua API ------------------------------------------------------------------------------------------

    def _check_acl(self, *lua_args: Any) -> bool | bytes:
        """Implement `redis.acl_check_cmd`: return whether the user may run the command, or an error message if it is
        invalid.
        """
        args = _to_arguments(lua_args)
        if not args:
            return (BAD_ARGUMENT_TYPE if args is None else NO_COMMAND).removeprefix("ERR ").encode()
        try:
            command = self._core.commands.resolve_in_version(args)
        except CommandError:
            return b"Invalid command passed to redis.acl_check_cmd()"
        return (
            not self.client.slow_path_flags & SlowPathFlags.RESTRICTED
            or self._users.find_denial(self.client, command, args) is None
        )


def _to_arguments(lua_args: tuple[Any, ...]) -> Args | None:
    """Convert the Lua arguments of `redis.call` to command arguments. Return None unless all are strings or numbers."""
    args = [arg if type(arg) is bytes else _format_number(arg) for arg in lua_args]
    return None if None in args else cast(Args, args)


def _log(level: int, text: bytes) -> None:
    """Implement `redis.log`: write `text` to the server log at Redis's log `level` (0 to 3)."""
    log.log(_LOG_LEVELS[level], "%s", text.decode("utf-8", "backslashreplace"))


def _sha1hex(text: bytes) -> bytes:
    """Implement `redis.sha1hex`: return the SHA-1 of `text` in hexadecimal."""
    return hashlib.sha1(text).hexdigest().encode()
