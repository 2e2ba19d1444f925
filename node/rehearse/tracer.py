"""Reports each request of an application to the controlling program, and stops at its breakpoint (REHEARSE TRACE).

A node only holds the request or its reply. The controlling program decides which fault happens meanwhile, so every fault
of the fixtures can be placed at an exact request. Performs I/O through `RehearseDirectory`.
"""

import itertools
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial

import msgspec

from hashslot.node.base.logs import log
from hashslot.node.clients.blocking import BlockedRequest
from hashslot.node.engine.admission import SCRIPT_COMMANDS
from hashslot.node.engine.executor import Postponed
from hashslot.node.keyspace.database import Value
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError, InjectedError
from hashslot.node.protocol.registry import Args, Command, Flag
from hashslot.node.protocol.resp import Reply
from hashslot.node.rehearse.recent_requests import format_request, shorten_request, summarize_reply
from hashslot.node.rehearse.rehearse_dir import RehearseDirectory
from hashslot.node.rehearse.reply_hook import asks_for_retry, run_with_reply_hook
from hashslot.node.rehearse.request_keys import Parts, RequestKeys, ValueDigester
from hashslot.node.rehearse.trace import (
    Arrived,
    Breakpoint,
    CommandRan,
    Replied,
    RequestOutcome,
    ScriptLoaded,
    Stopped,
    TraceEvent,
)
from hashslot.node.state.client import Client
from hashslot.node.state.core import NodeCore

_DATA_FLAGS = Flag.WRITE | Flag.READONLY | Flag.PUBSUB
_EMPTY_REPLIES = frozenset((b"$-1\r\n", b"*-1\r\n", b"_\r\n", b":0\r\n", b"*0\r\n", b"%0\r\n", b"~0\r\n"))
_SHOWN_COMMANDS_MAX = 12
_QUEUED_BYTES_MAX = 60
_SUMMARIZED_BYTES_MAX = 2048
_VALUE_BYTES_MAX = 256


def is_traced(command: Command) -> bool:
    """Return whether `command` belongs in a request trace, because it works on an application's data.

    Handshakes, health checks, administrative commands and commands between nodes do not.
    """
    if command.flags & Flag.ADMIN or "._" in command.name:
        return False
    return bool(command.key_index or command.flags & _DATA_FLAGS) or command.name in ("wait", "waitaof")


def _list_parts(client: Client, command: Command, args: Args) -> Parts:
    """Return the commands that the request `args` of `client` will run."""
    transaction = client.transaction
    if command.name == "exec" and transaction is not None and not transaction.aborted:
        return list(transaction.queued or ())
    return [(command, args)]


def _format_queued(args: Args) -> bytes:
    """Format `args`, a command queued in a transaction, as text for the trace.

    A long command is shortened to its name and first argument.
    """
    text = format_request(args)
    return text if len(text) <= _QUEUED_BYTES_MAX or len(args) <= 2 else format_request(args[:2]) + b" ..."


def _digest_content(digest_value: ValueDigester, value: Value) -> bytes:
    """Return the digest of `value`, regardless of the order of a JSON object's fields, which Lua's cjson does not keep."""
    if isinstance(value, bytes) and value.startswith(b"{"):
        with suppress(msgspec.MsgspecError, ValueError, RecursionError):
            value = msgspec.json.encode(msgspec.json.decode(value), order="sorted")
    return digest_value(value)


def trace_command(core: NodeCore, directory: RehearseDirectory, client: Client, args: Args, from_script: bool) -> None:
    """Append the command `args` to the trace file in `directory`, if `client` belongs to the application under test.

    If writing fails, the file is deleted, so that its reader knows that the trace is incomplete.
    """
    if not client.is_application:
        return
    command = core.commands.find(args[0])
    if command is not None and command.subcommands and len(args) > 1:
        command = command.subcommands.get(args[1].lower(), command)
    if command is not None and len(args) < command.min_args:  # A target refuses a request before that is checked.
        return
    if max(map(len, args)) > _VALUE_BYTES_MAX and command is not None and "|" not in command.name:
        whole = {1, *command.find_key_positions(args)}  # The first argument of EVAL is its code.
        args = [arg if at in whole else arg[:_VALUE_BYTES_MAX] for at, arg in enumerate(args)]
    name = None if from_script else f"{client.id} {client.address}"
    try:
        directory.append_to_commands(
            msgspec.json.encode(CommandRan(core.io.ticks_ns(), client.database.index, name, args)) + b"\n"
        )
    except OSError:
        with suppress(OSError):
            directory.commands_path.unlink()


class RequestTracer:
    """One node's part of a trace."""

    def __init__(
        self,
        core: NodeCore,
        directory: RehearseDirectory,
        redact: Callable[[Args], Args],
        has_script: Callable[[bytes], bool],
        count_changes: Callable[[], int],
        digest_value: ValueDigester,
    ) -> None:
        """Create a tracer that appends an application's requests to the trace file in `directory` (REHEARSE TRACE).

        `count_changes` returns a number that grows when a key changes.
        """
        self._core, self._directory, self._redact = core, directory, redact
        self._has_script, self._count_changes = has_script, count_changes
        self._digest_value = partial(_digest_content, digest_value)
        self._refusals_left = 0
        self._failing: tuple[Arrived, bytes, int] | None = None
        """The arguments of `fail_repeats`."""
        self._publishers = [command for name in (b"publish", b"spublish") if (command := core.commands.find(name))]
        self._numbers = itertools.count(1)
        self._breakpoint: Breakpoint | None = None
        self._counter = b""
        """The name under which all nodes count the breakpoint's matches."""
        self._stopped: dict[Client, Deferred | None] = {}
        """The clients that wait at a breakpoint, each with its reply if its request has run."""
        self._postponed: dict[Client, tuple[Args, Arrived]] = {}
        """The requests that have been reported and have not run."""
        self._has_ended = False

    def adopt(self, blocked: Iterable[BlockedRequest]) -> None:
        """Add the `blocked` requests, such as a BLPOP sent before tracing began, and later their replies, to the trace."""
        for waiter in blocked:
            if request := self._describe(waiter.client, waiter.command, waiter.args):
                self._report(request)
                keys = self._watch_keys(waiter.client, waiter.command, waiter.args, request)
                waiter.deferred.before_sending(partial(self._on_reply, waiter.client, waiter.command, request, keys, None))

    def set_breakpoint(self, breakpoint: Breakpoint, counter: bytes) -> None:
        """Set the `breakpoint` at which a request is stopped, replacing any earlier one.

        From now on, all nodes count the matching requests under the new name `counter`.
        """
        self._breakpoint, self._counter = breakpoint, counter

    def refuse(self, count: int) -> None:
        """Make each of the next `count` requests, whatever its command, close its client's connection instead of running."""
        self._refusals_left = count

    def fail_repeats(self, request: Arrived, counter: bytes, count: int) -> None:
        """Make each repeat of `request` close its connection, until all nodes have counted `count` under `counter`."""
        self._failing = request, counter, count

    def _must_fail(self, request: Arrived) -> bool:
        """Count `request` if it repeats the one of `fail_repeats`, and return whether that fault still lasts."""
        if self._failing is None:
            return False
        failed, counter, count = self._failing
        if (request.command, request.args, request.queued) != (failed.command, failed.args, failed.queued):
            return False
        if request.key != failed.key:  # The arguments have only the beginning of a long key.
            return False
        with suppress(OSError):  # The directory is being removed.
            return self._directory.add_match(counter) <= count
        return False

    def resume(self, client: Client) -> None:
        """Let `client` continue from the breakpoint: run its held request, or send its held reply."""
        if reply := self._stopped.pop(client, None):
            reply.release()
        self._core.io.resume_clients()

    def end(self) -> None:
        """Stop tracing requests, and resume the clients that are stopped at a breakpoint."""
        self._has_ended = True
        for client in list(self._stopped):
            self.resume(client)

    def run(self, client: Client, command: Command, args: Args, run: Callable[[], Reply]) -> Reply:
        """Add the request `args` to the trace, execute it by calling `run`, and return its reply.

        Raises: Postponed if the request stops at the breakpoint; CommandError from `run`, or for a refused request.
        """
        if self._refusals_left > 0:
            self._refusals_left -= 1
            client.close()
            raise InjectedError("ERR The server is down.")
        if client in self._stopped and self._stopped[client] is None:
            raise Postponed(args)
        postponed_args, request = self._postponed.pop(client, (None, None))
        if request is None or postponed_args != args:
            if (request := self._describe(client, command, args)) is None:
                reply = run()
                if command.name == "script|load" and not isinstance(reply, CommandError):
                    self._report(ScriptLoaded(args[2]))
                return reply
            if self._must_fail(request):
                client.close()
                raise InjectedError("ERR The request has failed.")
            self._report(request)
            if self._stop_at_breakpoint(client, request, None, None):
                self._postponed[client] = args, request
                raise Postponed(args)
        effects: int | None = self._count_effects()
        keys = self._watch_keys(client, command, args, request)
        reply = run_with_reply_hook(
            client, run, lambda unsent: self._on_reply(client, command, request, keys, effects, unsent)
        )
        effects = None  # Before a deferred reply, other clients' requests run too.
        return reply

    def _describe(self, client: Client, command: Command, args: Args) -> Arrived | None:
        """Build the trace event for the arrival of the request `args`.

        Returns None if the request is not traced, or is an EVALSHA of an unknown script.
        """
        parts = _list_parts(client, command, args)
        if self._has_ended or not any(is_traced(part) for part, _ in parts):
            return None
        if command.name.startswith("evalsha") and not self._has_script(args[1].lower()):
            return None
        shown = [shorten_request(self._redact(its_args)) for _, its_args in parts[:_SHOWN_COMMANDS_MAX]]
        text = b"; ".join(map(_format_queued if command.name == "exec" else format_request, shown)).decode()
        if command.name == "exec":
            text = f"MULTI; {text}; {'...; ' if len(parts) > len(shown) else ''}EXEC"
        port = self._core.config.port or self._core.config.tls_port
        return Arrived(
            id=(port, next(self._numbers)),
            time_ns=self._core.io.ticks_ns(),
            command=command.name.replace("evalsha", "eval"),
            key=next((key for part, its_args in parts if part.key_index for key in part.get_keys(its_args)), None),
            args=shown[0],
            text=text,
            may_block=bool(command.key_index and command.flags & Flag.BLOCKING),
            connection=(port, client.id),
            queued=tuple(sorted({part.name for part, _ in parts})) if command.name == "exec" else (),
        )

    def _watch_keys(self, client: Client, command: Command, args: Args, request: Arrived) -> RequestKeys:
        """Record the state of the keys of `request` before it runs, and return that record for a later comparison."""
        at = self._breakpoint
        may_repeat = at is not None and (at.measures_all or (at.outcome is not None and at.command in ("", request.command)))
        digest_value = self._digest_value if may_repeat else None
        return RequestKeys(client.database, _list_parts(client, command, args), self._core.context.now_ms, digest_value)

    def _count_effects(self) -> int:
        """Return a number that grows with each change of a key and each published message."""
        return self._count_changes() + sum(command.calls for command in self._publishers)

    def _on_reply(
        self, client: Client, command: Command, request: Arrived, keys: RequestKeys, effects: int | None, reply: Deferred
    ) -> None:
        """Add `reply` and the effects of its `request` to the trace, and withhold the reply if it hits the breakpoint.

        `effects` is the result of `_count_effects` before the request ran, or None if the reply was deferred.
        """
        data = client.encode_reply(reply.value)[:_SUMMARIZED_BYTES_MAX]
        is_empty = data in _EMPTY_REPLIES
        if effects is None:
            may_write = command.flags & Flag.WRITE or command.name in (*SCRIPT_COMMANDS, "exec")
            has_effect = may_write and not (request.may_block and is_empty)
        else:
            has_effect = self._count_effects() != effects
        letters = ("w" if has_effect else "r") + ("e" if is_empty else "")
        outcome = None if asks_for_retry(reply.value) else RequestOutcome(letters)
        now_ms = self._core.context.now_ms
        states = keys.describe(now_ms) if outcome is not None and has_effect else ()
        text = summarize_reply(data, 0)[0].decode()
        self._report(Replied(request.id, text, outcome, states, keys.compute_digests(now_ms), keys.list_changes(now_ms)))
        if outcome is not None and self._stop_at_breakpoint(client, request, outcome, reply):
            reply.withhold()

    def _stop_at_breakpoint(
        self, client: Client, request: Arrived, outcome: RequestOutcome | None, reply: Deferred | None
    ) -> bool:
        """Stop `client` if `request` triggers the test's breakpoint, and return whether the client was stopped.

        Matching requests are counted across all nodes, and only the one with the breakpoint's ordinal triggers it. Any
        `reply` is held until the client is resumed.
        """
        breakpoint = self._breakpoint
        if self._has_ended or breakpoint is None or client in self._stopped:
            return False
        if breakpoint.outcome is not outcome or not breakpoint.matches(request):
            return False
        try:
            if self._directory.add_match(self._counter) != breakpoint.ordinal:
                return False
        except OSError as error:
            log.warning("Cannot count a request in rehearse-dir: %s", error.strerror)
            return False
        if is_reported := self._report(Stopped(request.id, client.id)):
            self._stopped[client] = reply
        return is_reported

    def _report(self, event: TraceEvent) -> bool:
        """Append `event` to the trace, and return whether that has worked. If not, the trace ends."""
        try:
            if not self._has_ended:
                self._directory.append_to_trace(msgspec.json.encode(event) + b"\n")
        except OSError as error:
            log.warning("Cannot write the trace in rehearse-dir: %s", error.strerror)
            self.end()
        return not self._has_ended
