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
from hashslot.node.engine.client import Client, Unusual
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.gate import Deferred
from hashslot.node.engine.registry import Args, Command, Flag
from hashslot.node.engine.resp import Reply
from hashslot.node.runtime.logs import NOTICE
from hashslot.node.runtime.version import REDIS_VERSION
from hashslot.node.scripts import struct_library
from hashslot.node.scripts.busy import Busy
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

Answer = Any
"""What Lua gets: bytes, int, float, bool, None, a table, or (bytes, STATUS | FAILED | REPLY)."""

NO_COMMAND = "ERR Please specify at least one argument for this redis lib call"
NO_TEXT = "ERR Lua redis lib command arguments must be strings or integers"
UNKNOWN = "ERR Unknown Redis command called from script"
WRONG_ARITY = "ERR Wrong number of args calling Redis command from script"
NOT_ALLOWED = "ERR This Redis command is not allowed from script"
ONLY_READS = "ERR Write commands are not allowed from read-only scripts."
ELSEWHERE = "ERR Script attempted to access a non local key in a cluster node"
DOWN = "ERR Script attempted to execute a command while the cluster is down"
UNSERVED = "ERR Script attempted to access a slot not served"
OTHER_SLOT = "ERR Script attempted to access keys that do not hash to the same slot"
IN_TRANSIT = "TRYAGAIN A key that the script did not declare is on its way to another node"

TO_REPLICAS: Final = 2
"""The part of redis.set_repl that means something here: files are written from the data."""

_LEVELS = (logging.DEBUG, logging.INFO, NOTICE, logging.WARNING)
_SLOT_MASK = SLOT_COUNT - 1
_BRACE = ord("{")
_FEW = 64
"""Up to so many short texts are handed to Lua as a table without counting their bytes."""
_MOVING = int(Unusual.IN_TRANSIT | Unusual.EXPORTING)
_MONITORED = int(Unusual.MONITORED)
_TRACKED = int(Unusual.TRACKED)
_RESTRICTED = int(Unusual.RESTRICTED)


def version_number(version: str) -> int:
    """As scripts compare it: 0x00MMmmpp."""
    major, minor, patch = map(int, version.split("."))
    return major << 16 | minor << 8 | patch


def as_text(value: object) -> bytes | None:
    """An argument as a command gets it; None for what is neither a text nor a number."""
    if type(value) is bytes:
        return value
    if type(value) is int:
        return b"%d" % value if abs(value) < 1 << 60 else format_double(float(value))
    return format_double(value) if type(value) is float else None


class NativeCalls(Protocol):
    """`Scripting` of the native engine."""

    def __call__(self, *given: Any) -> Answer: ...
    def stop(self) -> None: ...


class Calls:
    """The commands of the script that runs. `begin` before it, `end` behind it."""

    def __init__(self, node: Node, busy: Busy) -> None:
        self._node = node
        self._busy = busy
        self._context = node.context
        self._executor = node.executor
        self._everything: dict[bytes, Command] = {}
        """The commands that any script may run on keys, by name as sent: no question is left but their arguments."""
        self._reads: dict[bytes, Command] = {}
        """Those of them that only read."""
        self._open = self._everything
        self.client = node.context.client
        """For whom a script runs."""
        self.slot = -1
        """Where the keys are that it has declared; -1 without any."""
        self._one_slot = False
        self._only_reads = self._may_grow = False
        self.protocol = 2
        """What the script has chosen by redis.setresp."""
        self.turned = False
        """The script has turned something that has to be put back behind it."""
        self._counted = ""
        """The code of the error that redis.pcall gave last."""
        self.call = self._make_call()
        """redis.call."""
        self.native: NativeCalls | None = None
        """What stands before it in the native engine."""
        self.is_full: Callable[[], bool] = bool
        self.table: Callable[[Sequence[bytes]], object] = list
        """Both are the interpreter's, once there is one."""
        self.debugger: Debugger | None = None
        """Hears of each command, while there is one."""

    def host(self, tick: Callable[[], bytes | None]) -> dict[str, object]:
        """What `lua/sandbox.lua` is given. tick: asked about every millisecond whether the script has to end."""
        call = self.native or self.call
        return {
            "call": call,
            "pcall": self._make_pcall(call),
            "count_once": self._count_once,
            "log": _log,
            "sha1hex": _sha1hex,
            "set_protocol": self._set_protocol,
            "set_replication": self._set_replication,
            "may_run": self._may_run,
            "tick": tick,
            "out_of_memory": OUT_OF_MEMORY,
            "flags": " ".join(FLAGS).encode(),
            "both_bits": operator.and_,
            "either_bits": operator.or_,
            "one_bit": operator.xor,
            **struct_library.FOR_LUA,
            "version": REDIS_VERSION.encode(),
            "version_number": version_number(REDIS_VERSION),
        }

    # Around a script ----------------------------------------------------------------------------------------------

    def begin(self, client: Client, slot: int, *, only_reads: bool, one_slot: bool, may_grow: bool) -> None:
        """A script runs that is not of the usual kind. one_slot: whether all of its keys have to be in one slot. may_grow:
        whether it may take memory that there is not."""
        self.client = client
        self.slot, self._one_slot = slot, one_slot
        self._only_reads, self._may_grow = only_reads, may_grow
        self._open = self._reads if only_reads else self._everything
        special = client.unusual & (_TRACKED | _RESTRICTED) or self.debugger is not None
        if special or (slot >= 0 and not self._executor.serves(slot)):
            # What is read is noted for its client, its user may not do everything, or keys come or go: ask for each.
            self._open = {}
        self._busy.has_written = False
        self.turned = True

    def end(self) -> None:
        """The script is over: what it has turned concerns nobody else, and the next one may be of the usual kind."""
        self._open, self._only_reads, self._one_slot = self._everything, False, False
        self.protocol = 2
        self._node.silent = self.turned = False

    # redis.call ---------------------------------------------------------------------------------------------------

    def _make_call(self) -> Callable[..., Answer]:
        """A function, since a method is slower to call from Lua."""
        node, context, tell = self._node, self._context, self._executor.after_change
        clustered, busy = node.clustered, self._busy
        ticks_ns, took = node.io.ticks_ns, self._executor.took

        def call(*given: Any) -> Answer:
            if self.is_full():
                return NO_MEMORY
            try:
                command = self._open.get(given[0]) if given else None
                if command is None or node.unusual or not command.min_args <= len(given) <= command.max_args:
                    return self._call_carefully(given)
                for arg in given:
                    if arg.__class__ is not bytes:
                        return self._call_carefully(given)
                if clustered:
                    key = given[command.key_at]
                    if (key_slot(key) if _BRACE in key else crc_hqx(key, 0) & _SLOT_MASK) != self.slot:
                        return self._call_carefully(given)
                args, client, began_ns = list(given), context.client, ticks_ns()
                try:
                    reply = command.handler(context, args)
                except CommandError as error:
                    self._executor.failed(command)
                    took(client, command, args, ticks_ns() - began_ns)
                    return error.text.encode("utf-8", "surrogateescape"), FAILED
                took(client, command, args, ticks_ns() - began_ns)
                if context.dirty or context.effects is not None:
                    busy.has_written = True
                    tell(args)
                if (reply.__class__ is bytes and len(reply) < _FEW) or reply.__class__ is int:
                    return reply
                return self._answer(reply)
            except Exception:
                return self._bug(given)

        return call

    def _make_pcall(self, call: Callable[..., Answer]) -> Callable[..., Answer]:
        """redis.pcall: an error counts here, since the script may keep it to itself."""
        stats = self._node.stats

        def pcall(*given: Any) -> Answer:
            answer = call(*given)
            if answer.__class__ is tuple and answer[1] == FAILED:
                self._counted = answer[0].partition(b" ")[0].decode("utf-8", "surrogateescape")
                stats.error(self._counted)
            return answer

        return pcall

    def _count_once(self) -> None:
        """The script's reply is the error that redis.pcall gave last, and will be counted as such."""
        self._node.stats.forget_error(self._counted)

    def _bug(self, given: tuple[Any, ...]) -> Answer:
        log.exception("Internal error in %r, called by a script", given[:1])
        self._context.abandon()
        return b"ERR internal error, see the log of this node", FAILED

    def _call_carefully(self, given: tuple[Any, ...]) -> Answer:
        """The same with every question asked, in Redis's order."""
        client, context, debugger = self.client, self._context, self.debugger
        try:
            args = _texts(given)
            if debugger is not None:
                debugger.asked(args)
            command, args = self._admit(args)
            self._point(command, args)
            if debugger is not None:
                return self._call_debugged(debugger, command, args)
            reply = self._executor.call(command, args)
        except CommandError as error:
            if debugger is not None:
                debugger.refused(error)
            return error.text.encode("utf-8", "surrogateescape"), FAILED
        finally:
            context.client = client
            context.point_at(client.database, max(self.slot, 0))
        return self._answer(reply)

    def _call_debugged(self, debugger: Debugger, command: Command, args: Args) -> Answer:
        try:
            reply = self._executor.call(command, args)
        except CommandError as error:
            debugger.answered(error, self.protocol)
            return error.text.encode("utf-8", "surrogateescape"), FAILED
        debugger.answered(reply, self.protocol)
        return self._answer(reply)

    def _admit(self, args: Args) -> tuple[Command, Args]:
        """CommandError when a script may not run this, or not now."""
        node = self._node
        try:
            if node.commands.has_other_names:
                args = node.commands.as_declared(args)
            command = node.commands.resolve(args)
        except CommandError:
            raise CommandError(UNKNOWN) from None
        try:
            self._check(command, args)
        except CommandError:
            command.rejected += 1
            raise
        if command.flags & Flag.WRITE:
            self._busy.has_written = True
        if command.name == "select":
            self.turned = True
        usual = command.key_at > 0 and not command.subcommands and not node.commands.has_other_names
        if usual and len(self._everything) < 4096:
            self._everything[args[0]] = command
            if not command.flags & Flag.WRITE:
                self._reads[args[0]] = command
        if node.unusual & _MONITORED and not command.flags & (Flag.SKIP_MONITOR | Flag.ADMIN):
            node.monitor(self.client, args, from_script=True)
        return command, args

    def _check(self, command: Command, args: Args) -> None:
        node = self._node
        if not command.min_args <= len(args) <= command.max_args:
            raise CommandError(WRONG_ARITY)
        if command.flags & Flag.NOSCRIPT:
            raise CommandError(NOT_ALLOWED)
        if self.client.unusual & _RESTRICTED and (found := node.users.denial(self.client, command, args)):
            raise CommandError(f"ERR ACL failure in script: {node.users.refuse(self.client, command, args, found, 'lua')}")
        if command.flags & Flag.WRITE:
            if self._only_reads:
                raise CommandError(ONLY_READS)
            self._check_writes(command)

    def _check_writes(self, command: Command) -> None:
        unusual = self._node.unusual
        if self.client.is_primary:
            return
        if unusual & Unusual.REPLICA and self._node.config.replica_read_only:
            raise CommandError(errors.READ_ONLY)
        if unusual & Unusual.SAVE_FAILED:
            raise CommandError(errors.SAVE_FAILED)
        if unusual & Unusual.LOG_FAILED:
            raise CommandError(self._node.aof.refusal)
        if unusual & Unusual.TOO_FEW_REPLICAS:
            raise CommandError(errors.NO_REPLICAS)
        if command.flags & Flag.DENYOOM and self._node.memory.is_full and not (self._may_grow or self._busy.has_written):
            raise CommandError(errors.OUT_OF_MEMORY)

    def _point(self, command: Command, args: Args) -> None:
        """Point the context at the slot of this command. CommandError where a script may not go."""
        node, client = self._node, self.client
        if node.unusual & _MOVING and command.flags & Flag.WRITE:
            moving = node.transit.holds(client, command, args) or node.migrations.holds(client, command, args)
            if moving:
                raise CommandError(IN_TRANSIT)
        keys = command.keys_of(args) if node.clustered and command.key_at else []
        unusual = client.unusual | node.unusual
        if keys and key_slot(keys[0]) == self.slot:
            unusual |= Unusual.ASKING  # Who said so before EVAL was let in.
        try:
            self._executor.point(client, command, args, unusual)
        except CommandError as error:
            if error.code == "CROSSSLOT":
                raise CommandError(
                    f"ERR Command '{command.name}' in script attempted to access keys that don't hash to the same slot"
                ) from None
            unserved = error.text == UNBOUND.text
            raise CommandError(UNSERVED if unserved else DOWN if error.code == "CLUSTERDOWN" else ELSEWHERE) from None
        slot = self._context.slot
        if keys and self.slot < 0:
            self.slot = slot
            if not self._executor.serves(slot):
                self._open = {}
        elif keys and self._one_slot and slot != self.slot:
            raise CommandError(OTHER_SLOT)

    # Answers ------------------------------------------------------------------------------------------------------

    def _answer(self, reply: Reply) -> Answer:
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
        if (kind is list or kind is resp.Texts) and len(reply) <= _FEW and {bytes}.issuperset(map(type, reply)):
            return self.table(reply)
        return (resp.encode3 if self.protocol == 3 else resp.encode2)(reply), REPLY

    # The rest of the API ------------------------------------------------------------------------------------------

    def _turn(self) -> None:
        """The script turns something."""
        self.turned = True
        if self.native is not None:
            self.native.stop()

    def _set_protocol(self, version: int) -> None:
        self._turn()
        self.client.resp = self.protocol = version  # Some commands look at what their client speaks.

    def _set_replication(self, flags: int) -> None:
        self._turn()
        self._node.silent = not flags & TO_REPLICAS

    def _may_run(self, *given: Any) -> bool | bytes:
        """redis.acl_check_cmd."""
        try:
            args = _texts(given)
        except CommandError as error:
            return error.text[4:].encode()
        try:
            command = self._node.commands.resolve(args)
        except CommandError:
            return b"Invalid command passed to redis.acl_check_cmd()"
        return not self.client.unusual & _RESTRICTED or self._node.users.denial(self.client, command, args) is None


def _texts(given: tuple[Any, ...]) -> Args:
    """What a script has given to redis.call. CommandError when that can be no command."""
    if not given:
        raise CommandError(NO_COMMAND)
    args = [text for arg in given if (text := as_text(arg)) is not None]
    if len(args) < len(given):
        raise CommandError(NO_TEXT)
    return args


def _log(level: int, text: bytes) -> None:
    log.log(_LEVELS[level], "%s", text.decode("utf-8", "backslashreplace"))


def _sha1hex(text: bytes) -> bytes:
    return hashlib.sha1(text).hexdigest().encode()
