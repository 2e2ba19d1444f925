"""From a request to its reply: lookup, checks, routing, call, propagation. Hot: every request passes through.

The usual request pays for one dict lookup, an arity check, one mask test and one look into the table of served slots.
Whatever is unusual about a client or the node shows in the mask, and only then the checks of `_admit` run, in the
order of Redis's `processCommand`.
"""

from __future__ import annotations

import logging
from binascii import crc_hqx
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, cast

from hashslot.cluster.routing import UNBOUND
from hashslot.cluster.slots import key_slot
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.engine import errors
from hashslot.node.engine.admission import check_client, find_rejection
from hashslot.node.engine.client import NOT_QUEUED_IN_MULTI, Client, SlowPathFlags
from hashslot.node.engine.context import STILL_BLOCKED
from hashslot.node.engine.cross_protocol import HTTP_COMMANDS, CrossProtocolGuard
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.gate import Deferred
from hashslot.node.engine.metering import RequestMetering
from hashslot.node.engine.registry import Args, Command, Flag
from hashslot.node.engine.resp import Reply, append_messages, keep_only_messages

if TYPE_CHECKING:
    from hashslot.node.engine.interfaces import Node

log = logging.getLogger("hashslot")

_SLOT_MASK = SLOT_COUNT - 1
_BRACE = ord("{")  # To look for a byte is five times faster than to look for a string.

_RESTRICTED = int(SlowPathFlags.RESTRICTED)
_ASKING = int(SlowPathFlags.ASKING)
_FROM_PRIMARY = int(SlowPathFlags.FROM_PRIMARY)
_UNWRITABLE = (
    SlowPathFlags.TOO_FEW_REPLICAS | SlowPathFlags.SAVE_FAILED | SlowPathFlags.AOF_FAILED | SlowPathFlags.OUT_OF_MEMORY
)
_NODE_UNAVAILABLE = int(SlowPathFlags.LOADING | SlowPathFlags.STALE | _UNWRITABLE)
_REPLICA = int(SlowPathFlags.REPLICA)
_PAUSED = int(SlowPathFlags.PAUSED)
_COMMAND_DEPENDENT = (
    _NODE_UNAVAILABLE | _REPLICA | _PAUSED | int(SlowPathFlags.BUSY | SlowPathFlags.UNAUTHENTICATED) | _RESTRICTED
)
"""What some commands may run under, and others not."""
_MONITORED = int(SlowPathFlags.MONITORED)
_QUEUEING = int(SlowPathFlags.QUEUEING)
_RECORDING_ACCESS = int(SlowPathFlags.RECORDING_ACCESS)
_MIGRATING_KEYS = int(SlowPathFlags.MIGRATING_KEYS)
_MEASURED = int(SlowPathFlags.MEASURED)
_EXPORTING = int(SlowPathFlags.EXPORTING)
_FAULT_INJECTION = int(SlowPathFlags.FAULT_INJECTION)
_REPLY_OFF = int(SlowPathFlags.REPLY_OFF)
_TRACKED = int(SlowPathFlags.TRACKED)
_DEBUGGED = int(SlowPathFlags.DEBUGGED)
_RECEIVES_PUSHES = _TRACKED | int(SlowPathFlags.SUBSCRIBED)
_NO_REPLIES = _FROM_PRIMARY | _REPLY_OFF


class Postponed(Exception):
    """The request `args` can not run now (CLIENT PAUSE): keep it, and everything behind it, until the node resumes."""

    def __init__(self, args: Args) -> None:
        super().__init__()
        self.request = args


class Executor:
    """Runs requests on a node, one after the other."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._context = node.context
        self._table = node.commands
        self._spellings = node.commands.spellings
        self._clustered = node.clustered
        self._slot_mask = _SLOT_MASK if node.clustered else 0
        self._replication = node.replication
        self._ready_keys = node.blocking.ready_keys
        self._served = node.cluster.served_slots if node.cluster is not None else bytearray(b"\x01")
        """One byte a slot, 1 where this node serves it with nothing more to ask: kept up to date by the cluster. A node
        without a cluster has one slot."""
        self._command_log = node.command_log
        self._ticks_ns = node.io.ticks_ns
        self._metering = RequestMetering(node, self.call)
        self._cross_protocol = CrossProtocolGuard()

    def run(self, client: Client, requests: Iterator[Args], out: list[bytes]) -> Deferred | None:
        """Run requests, one after the other, and append their encoded replies to `out`.

        Returns when all are done, when the client is to be closed, or with a reply that is not there yet; Postponed when
        a request has to wait, which it names. Whatever is left in `requests` then has not been run.

        The usual request, on one key that is served here, is dealt with right here; everything else goes through `execute`.
        """
        node, context, lookup = self._node, self._context, self._spellings.get
        served, mask, replication, ready = self._served, self._slot_mask, self._replication, self._ready_keys
        append, encode, ticks_ns = out.append, client.encode, self._ticks_ns
        row: list[Args] = []
        last = cast(Command, None)
        began_ns, together = ticks_ns(), self._command_log.timing_batch_size
        for args in requests:
            command = lookup(args[0])
            if row and (command is not last or len(row) >= together or not last.is_constant_time):
                began_ns = self._record_batch(client, last, row, began_ns)
            if (
                command is not None
                and not client.slow_path_flags
                and not node.slow_path_flags
                and command.key_index > 0
                and command.min_args <= len(args) <= command.max_args
            ):
                key = args[command.key_index]
                slot = (key_slot(key) if _BRACE in key else crc_hqx(key, 0)) & mask
                if served[slot]:
                    context.client = client
                    database = context.database = client.database
                    context.expires = database.expires
                    context.slot = slot
                    context.keys = database.slots[slot]
                    try:
                        reply = command.handler(context, args)
                        if context.effects is not None or (context.dirty and (replication.is_feeding or ready)):
                            self.finish_write(args)
                        append(encode(reply))
                    except CommandError as error:
                        self.record_failure(command)
                        append(self._encode_error(client, error))
                    except Exception:
                        append(self._encode_internal_error(client, args))
                    last = command
                    row.append(args)
                    continue
            if row:
                self._record_batch(client, last, row, began_ns)
            try:
                node.dirty += context.dirty
                context.dirty = 0
                reply = self.execute(client, args)
                if reply.__class__ is Deferred:
                    return reply
                encode = client.encode
                append(encode(reply))
            except CommandError as error:
                append(self._encode_error(client, error))
            except Postponed:
                raise
            except Exception:
                append(self._encode_internal_error(client, args))
            if client.closing:
                return None
            began_ns = ticks_ns()
        if row:
            self._record_batch(client, last, row, began_ns)
        node.dirty += context.dirty  # Changes of which nobody is told are counted once for all of them.
        context.dirty = 0
        return None

    def _encode_error(self, client: Client, error: CommandError) -> bytes:
        """The encoded error reply, counted; nothing for a client that wants no replies."""
        self._node.stats.record_error(error.code)
        return b"" if client.slow_path_flags & _REPLY_OFF else client.encode(error)

    def _encode_internal_error(self, client: Client, args: Args) -> bytes:
        """The reply after an exception that is a mistake of ours: the node goes on."""
        log.exception("Internal error in %r", args[0][:64])
        self._context.discard_effects()
        return client.encode(CommandError("ERR internal error, see the log of this node"))

    def execute(self, client: Client, args: Args) -> Reply:
        """The reply to one request. CommandError for an error reply; Postponed when it has to wait.

        args: at least one element, the command's name first.
        """
        command = self._spellings.get(args[0])
        unusual = client.slow_path_flags or self._node.slow_path_flags
        if command is None or unusual or not command.min_args <= len(args) <= command.max_args:
            return self._execute_slow_path(client, args)
        self.bind_context(client, command, args, 0)
        return self.call(command, args)

    def _execute_slow_path(self, client: Client, args: Args) -> Reply:
        """`execute` with everything that may stand in a request's way, in the order of Redis's `processCommand`."""
        unusual = client.slow_path_flags | self._node.slow_path_flags
        command = None
        try:
            if self._table.has_renames and not unusual & _FROM_PRIMARY:
                args = self._table.restore_original_name(args)
            command = self._table.resolve(args)
            if not command.min_args <= len(args) <= command.max_args:
                command.rejected += 1
                command.check_arity(args)
            if unusual:
                self._admit(client, command, args, unusual)
            self.bind_context(client, command, args, unusual)
            if unusual & _DEBUGGED and command.name.startswith("eval"):
                return self._node.script_debugging.run(client, command, args)
        except CommandError:
            if args[0].lower() in HTTP_COMMANDS:
                return self._cross_protocol.reject(client, self._node.now_ms)
            if unusual & _QUEUEING and client.transaction is not None:
                client.transaction.aborted = True
            if client.tracking is not None:
                self._node.tracking.end_request(client, command)
            raise
        if unusual & _QUEUEING and client.transaction is not None and command.name not in NOT_QUEUED_IN_MULTI:
            return client.transaction.queue(command, args)
        if unusual & _RECEIVES_PUSHES:
            return self._call_buffering_pushes(client, command, args, unusual)
        reply = self._metering.call(client, command, args) if unusual & _MEASURED else self.call(command, args)
        if unusual & _NO_REPLIES and self._should_suppress_reply(client, command):
            return _suppress_reply(reply)
        return reply

    def bind_context(self, client: Client, command: Command, args: Args, unusual: int) -> None:
        """Point the context at the client, the database and the slot of a request. CommandError when another node
        serves that slot, or its keys are in several."""
        context = self._context
        context.client = client
        database = context.database = client.database
        context.expires = database.expires
        if self._clustered:
            at = command.key_index
            if at > 0:
                key = args[at]
                slot = key_slot(key) if _BRACE in key else crc_hqx(key, 0) & _SLOT_MASK
            elif at:
                slot = self._find_common_slot(command, args)
            else:
                return
            if slot >= 0:
                if not self._served[slot]:
                    self._route(client, command, args, slot, unusual)
                context.slot = slot
                context.keys = database.slots[slot]
        else:
            context.slot = 0
            context.keys = database.slots[0]

    def serves_slot(self, slot: int) -> bool:
        """Whether there is nothing to ask about the keys of this slot."""
        return bool(self._served[slot])

    def execute_transaction(self, client: Client, queued: Sequence[tuple[Command, Args]]) -> list[Reply]:
        """EXEC: run what was queued, each with its reply or error. CommandError when another node serves its slot by now.

        `_admit` has looked at EXEC as at all of it; only what its user may do is asked again for each.
        """
        node = self._node
        unusual = client.slow_path_flags | node.slow_path_flags
        if self._clustered:
            self._route_transaction(client, queued, unusual)
        replies: list[Reply] = []
        context = self._context
        context.may_block = False
        began_at = self._replication.offset
        try:
            with node.propagate_atomically():
                for command, args in queued:
                    self.bind_context(client, command, args, unusual)
                    if client.slow_path_flags & _RESTRICTED and (
                        refused := node.users.recheck_queued(client, command, args)
                    ):
                        replies.append(refused)
                    else:
                        replies.append(self._call_returning_error(client, command, args, unusual))
        finally:
            context.may_block = True
        if unusual & _MEASURED and any(command.key_index for command, _ in queued):
            self._metering.record_transaction(len(queued), self._replication.offset - began_at)
        if node.blocking.ready_keys:
            node.io.clock_ms()  # All of it ran at one moment, after which something may have expired.
            node.blocking.serve_ready_keys()
        return replies

    def call(self, command: Command, args: Args) -> Reply:
        """Run a command on the context as it stands, and tell replicas what it changed."""
        context, client, ticks_ns = self._context, self._context.client, self._ticks_ns
        began_ns = ticks_ns()
        try:
            reply = command.handler(context, args)
        except CommandError:
            self.record_failure(command)
            self.record_call(client, command, args, ticks_ns() - began_ns)
            raise
        finally:
            if client.slow_path_flags & _TRACKED:
                self._node.tracking.record_read(client, command, args)
        ns = ticks_ns() - began_ns
        if reply is STILL_BLOCKED or (reply.__class__ is Deferred and self._node.blocking.is_blocked(client)):
            client.spent_ns += ns  # It is counted as one call when it has its answer.
        else:
            self.record_call(client, command, args, ns)
        if context.dirty or context.effects is not None:
            self.finish_write(args)
        return reply

    def _record_batch(self, client: Client, command: Command, row: list[Args], began_ns: int) -> int:
        """These requests were run since then: count them, with one look at the clock. Returns what it says."""
        now_ns = self._ticks_ns()
        self.record_call(client, command, row[-1], now_ns - began_ns, len(row))
        row.clear()
        return now_ns

    def record_call(self, client: Client, command: Command, args: Args, ns: int, calls: int = 1) -> None:
        """A client's request was run, for so long: count it. calls: so many like it were, together."""
        if client.spent_ns:
            ns, client.spent_ns = ns + client.spent_ns, 0
        command.calls += calls
        command.nsec += ns
        log = self._command_log
        if log.tracks_latency:
            (command.histogram or command.get_or_create_histogram()).add(ns if calls == 1 else ns // calls, calls)
        if ns >= log.slow_ns:
            log.record(client, command, args, ns)

    def _call_returning_error(self, client: Client, command: Command, args: Args, unusual: int) -> Reply:
        """`call` where an error is one of several replies: in EXEC, or with messages behind it."""
        try:
            return self._metering.call(client, command, args) if unusual & _MEASURED else self.call(command, args)
        except CommandError as error:
            self._node.stats.record_error(error.code)
            return error

    def _call_buffering_pushes(self, client: Client, command: Command, args: Args, unusual: int) -> Reply:
        """Run the request of a client that gets messages: those that it causes itself stand behind the reply."""
        with self._node.pubsub.buffer_own_messages(client) as messages:
            reply = self._call_returning_error(client, command, args, unusual)
            self._node.tracking.end_request(client, command)
        if client.slow_path_flags & _REPLY_OFF:
            reply = _suppress_reply(reply)
        if messages and isinstance(reply, Deferred):
            self._node.io.call_later(0, lambda: client.send(b"".join(messages)))
            return reply
        return append_messages(reply, messages)

    def retry_blocked(self, client: Client, command: Command, args: Args) -> Reply:
        """Try the request of a client that waits. `NOT_YET` when there is still nothing for it."""
        context = self._context
        if self._node.slow_path_flags & _MIGRATING_KEYS and self._node.key_transit.must_postpone(client, command, args):
            return STILL_BLOCKED
        if self._node.slow_path_flags & _EXPORTING and self._node.migrations.must_postpone(client, command, args):
            return STILL_BLOCKED
        if client.slow_path_flags & _RESTRICTED:
            self._node.users.check_permissions(client, command, args)
        # Who waits in a slot that comes here was let in by its ASKING.
        self.bind_context(client, command, args, client.slow_path_flags | self._node.slow_path_flags | _ASKING)
        context.is_retry, measured = True, self._node.slow_path_flags & _MEASURED
        try:
            with self._node.propagate_atomically():
                return self._metering.call(client, command, args) if measured else self.call(command, args)
        finally:
            context.is_retry = False

    def _route_transaction(self, client: Client, queued: Sequence[tuple[Command, Args]], unusual: int) -> None:
        """All keys of a transaction together are routed like those of one command."""
        keyed = [(command, args, command.get_keys(args)) for command, args in queued if command.key_index]
        keys = [key for _, _, found in keyed for key in found]
        if not keys:
            return
        slot = key_slot(keys[0])
        if any(key_slot(key) != slot for key in keys):
            self._raise_if_unassigned(slot)
            raise CommandError(errors.CROSS_SLOT)
        if not self._served[slot] and not client.is_primary:
            writing = next((one for one, _, _ in keyed if one.flags & Flag.WRITE), keyed[0][0])
            self._node.check_redirect(client, writing, keys, slot, asking=bool(unusual & _ASKING))

    def _should_suppress_reply(self, client: Client, command: Command) -> bool:
        """Whether this client gets no reply: the primary's stream (but to REPLCONF GETACK), or after CLIENT REPLY OFF."""
        return command.name != "replconf" if client.is_primary else bool(client.slow_path_flags & _REPLY_OFF)

    def finish_write(self, args: Args) -> None:
        """Tell replicas and files what happened: the request as sent, or the effects that its handler named."""
        context = self._context
        node = self._node
        effects, context.effects = context.effects, None
        node.dirty += context.dirty
        context.dirty = 0
        if node.is_propagating:
            self._propagate(args, effects)
        if node.blocking.ready_keys and context.may_block and not context.is_retry:
            node.blocking.serve_ready_keys()

    def _propagate(self, args: Args, effects: list[Args] | None) -> None:
        context, node = self._context, self._node
        if effects is None:
            node.propagate(context.database, args)
        elif len(effects) == 1:
            node.propagate(context.database, effects[0])
        else:
            with node.propagate_atomically():
                for effect in effects:
                    node.propagate(context.database, effect)

    def record_failure(self, command: Command) -> None:
        """A handler failed. What it changed before it did is told all the same: data and stream must not part."""
        command.failed += 1
        context = self._context
        effects, context.effects = context.effects, None
        dirty, context.dirty = context.dirty, 0
        self._node.dirty += dirty
        if dirty and effects:
            for effect in effects:
                self._node.propagate(context.database, effect)

    # The slow way -------------------------------------------------------------------------------------------------

    def _admit(self, client: Client, command: Command, args: Args, unusual: int) -> None:
        """The checks that usual requests need not pay for. CommandError or Postponed when the request may not run."""
        flags: int = command.flags
        try:
            if unusual & _COMMAND_DEPENDENT and command.name == "exec" and not client.is_primary:
                flags = self._admit_exec(client, command, args, unusual)
            else:
                self._check_admission(client, command, args, flags, unusual)
        except CommandError:
            command.rejected += 1
            raise
        if unusual & _MIGRATING_KEYS and self._node.key_transit.must_postpone(client, command, args):
            raise Postponed(args)
        if unusual & _EXPORTING and self._node.migrations.must_postpone(client, command, args):
            raise Postponed(args)
        if unusual & _PAUSED and self._node.pause.should_postpone(client, command, flags):
            raise Postponed(args)
        if unusual & _FAULT_INJECTION:
            self._node.fault_injection.inject_fault(client, command, args)
        if unusual & _ASKING:
            client.set_slow_path_flag(SlowPathFlags.ASKING, False)
        if unusual & _MONITORED and not command.flags & (Flag.SKIP_MONITOR | Flag.ADMIN):
            self._node.feed_monitors(client, args)
        if unusual & _RECORDING_ACCESS and command.key_index:
            self._node.key_access.record_access(client, command, args)

    def _admit_exec(self, client: Client, command: Command, args: Args, unusual: int) -> int:
        """Much may have changed since the requests of a transaction were admitted: EXEC is checked as all of them, whose
        flags are returned."""
        queued = None if client.transaction is None else client.transaction.queued
        flags = command.flags if client.transaction is None or queued is None else client.transaction.flags
        try:
            if self._clustered and queued:
                self._route_transaction(client, queued, unusual)
            try:
                self._check_admission(client, command, args, flags, unusual)
            except CommandError as error:
                raise CommandError(f"EXECABORT Transaction discarded because of: {error.text}") from None
        except CommandError:
            self._node.watches.end(client)
            raise
        return flags

    def _check_admission(self, client: Client, command: Command, args: Args, flags: int, unusual: int) -> None:
        check_client(self._node, client, command, args, flags, unusual)
        if client.is_primary:
            return
        if unusual & _NODE_UNAVAILABLE and self._clustered and command.key_index:
            # Who asks for another node's slot is told so whatever is wrong with this one: it may just have been replaced.
            self.bind_context(client, command, args, unusual)
        if reason := find_rejection(self._node, client, command, flags, unusual):
            raise CommandError(reason)

    def _find_common_slot(self, command: Command, args: Args) -> int:
        """The slot of all keys of a request; -1 when it has none. CommandError CROSSSLOT when they differ."""
        keys = command.get_keys(args)
        if not keys:
            return -1
        first = keys[0]
        # Keys that are meant to be together mostly begin with the same tag: then there is little to compute. They all
        # do if the least and the greatest of them do.
        if first.startswith(b"{") and (end := first.find(b"}")) > 1:
            tag = first[: end + 1]
            if min(keys).startswith(tag) and max(keys).startswith(tag):
                return crc_hqx(first[1:end], 0) & _SLOT_MASK
        slot = key_slot(first)
        for key in keys:
            if key_slot(key) != slot:
                command.rejected += 1
                self._raise_if_unassigned(slot)
                raise CommandError(errors.CROSS_SLOT)
        return slot

    def _raise_if_unassigned(self, slot: int) -> None:
        """Redis looks for the owner of the first key's slot before it looks at the second key."""
        cluster = self._node.cluster
        if cluster is not None and cluster.slot_owner(slot) is None:
            raise CommandError(UNBOUND.text)

    def _route(self, client: Client, command: Command, args: Args, slot: int, unusual: int) -> None:
        """A slot that is not simply served here. Returns when it may be served all the same; CommandError otherwise."""
        if client.is_primary:
            return
        asking = bool(unusual & _ASKING) or bool(command.flags & Flag.ASKING)
        try:
            self._node.check_redirect(client, command, command.get_keys(args), slot, asking=asking)
        except CommandError:
            command.rejected += 1
            raise


def _suppress_reply(reply: Reply) -> Reply:
    """What of it goes to a client that wants no replies: messages. For one that comes later its next requests wait."""
    return reply if reply.__class__ is Deferred else keep_only_messages(reply)
