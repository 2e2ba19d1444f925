"""Execute requests: command lookup, admission checks, routing, the handler call and propagation. Hot path.

A request on the fast path costs one dict lookup, an arity check, one mask test and one lookup in the table of served
slots. Any special state of the client or the node sets a bit in the mask (`SlowPathFlags`). Only then does `_admit` run
the checks of `admission.py`, in the order of Redis's `processCommand`.
"""

from binascii import crc_hqx
from collections.abc import Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, cast

from hashslot.cluster.routing import UNBOUND
from hashslot.cluster.slots import key_slot
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.base.logs import log
from hashslot.node.engine.admission import SCRIPT_COMMANDS, Admission
from hashslot.node.engine.cross_protocol import HTTP_COMMANDS, CrossProtocolGuard
from hashslot.node.engine.failed_writes import repair_copies
from hashslot.node.engine.handler_call import call_handler
from hashslot.node.engine.metering import RequestMetering
from hashslot.node.engine.refusal_log import log_if_refused
from hashslot.node.engine.reply_budget import ReplyBudget
from hashslot.node.engine.side_effects import call_without_waiting_for_aof
from hashslot.node.engine.target_checks import check_request, close_if_replica_write
from hashslot.node.engine.transaction_labels import label_transaction
from hashslot.node.protocol import errors
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError, make_internal_error
from hashslot.node.protocol.output_labels import Reveals, add_label
from hashslot.node.protocol.registry import Args, Command, Flag, unknown_command_error
from hashslot.node.protocol.resp import NO_REPLY, Reply, append_messages, encode_error, keep_only_messages
from hashslot.node.replication import replay
from hashslot.node.state.client import NOT_QUEUED_IN_MULTI, Client, SlowPathFlags, Transaction
from hashslot.node.state.context import STILL_BLOCKED
from hashslot.node.state.redirection import find_redirect

if TYPE_CHECKING:
    from hashslot.node.assembly.node import Node


_ALLOCATION_REFUSED = "OOM out of memory: the operating system refused an allocation. Free memory or set maxmemory"

_SLOT_MASK = SLOT_COUNT - 1
_BRACE = ord("{")  # Searching for an int is five times faster than searching for a one-byte string.

_RESTRICTED = int(SlowPathFlags.RESTRICTED)
_ASKING = int(SlowPathFlags.ASKING)
_FROM_PRIMARY = int(SlowPathFlags.FROM_PRIMARY)
_PAUSED = int(SlowPathFlags.PAUSED)
_BUSY = int(SlowPathFlags.BUSY)
_MONITORED = int(SlowPathFlags.MONITORED)
_QUEUEING = int(SlowPathFlags.QUEUEING)
_RECORDING_ACCESS = int(SlowPathFlags.RECORDING_ACCESS)
_MIGRATING_KEYS = int(SlowPathFlags.MIGRATING_KEYS)
_MEASURED = int(SlowPathFlags.MEASURED)
_EXPORTING = int(SlowPathFlags.EXPORTING)
_FAULT_INJECTION = int(SlowPathFlags.FAULT_INJECTION)
_AOF_FAILED = int(SlowPathFlags.AOF_FAILED)
_TRACKED = int(SlowPathFlags.TRACKED)
_DEBUGGED = int(SlowPathFlags.DEBUGGED)
_TARGETED = int(SlowPathFlags.TARGETED)
_RECEIVES_PUSHES = _TRACKED | int(SlowPathFlags.SUBSCRIBED)
_WRITE = int(Flag.WRITE)
_IMPLIES_ASKING = int(Flag.ASKING)
_NOT_MONITORED = int(Flag.SKIP_MONITOR | Flag.ADMIN)


class Postponed(Exception):
    """Raised when `request` cannot run yet, as during CLIENT PAUSE.

    The caller keeps it and all later requests until the node resumes.
    """

    def __init__(self, args: Args) -> None:
        """Create the signal that the request `args` cannot run yet. It is stored in `request` for the caller to retry."""
        super().__init__()
        self.request = args


class Executor:
    """Runs requests on a node, one at a time.

    `run` handles the common case inline: one key, in a slot served here. Everything else goes through `execute`.
    """

    def __init__(self, node: Node) -> None:
        """Create the executor that checks, routes and runs all client requests on `node`."""
        self._node = node
        self._context = node.context
        self._table = node.commands
        self._spellings = node.commands.spellings
        self._clustered = node.clustered
        self._slot_mask = _SLOT_MASK if node.clustered else 0
        self._replication, self._noops = node.replication, node.aof.roles.noops
        self._flags, self._count_changes = node.flags, node.rdb_saver.count_changes
        self._served = node.cluster.served_slots if node.cluster is not None else bytearray(b"\x01")
        """One byte per slot: 1 if this node serves the slot with no further routing checks.

        The cluster state machine keeps it up to date. A standalone node has one slot.
        """
        self._command_log = node.command_log
        self._ticks_ns = node.io.ticks_ns
        self._time_valid_until_ns = 0
        self.admission = Admission(node)
        self._metering = RequestMetering(
            node.core,
            self.call,
            node.meters,
            node.slot_stats,
            node.replication,
            lambda client: node.blocking.is_blocked(client),
            lambda: node.script_runner.take_cross_slot_mark(),
        )
        self._cross_protocol = CrossProtocolGuard()

    def run(self, client: Client, requests: Iterator[Args], out: list[bytes]) -> Deferred | None:
        """Run `requests` in order for `client`, and append their encoded replies to `out`.

        Stop at a `Deferred` reply (BLPOP, WAIT) and return it, or if the client must close. The rest stay in `requests`.

        Raises: Postponed if a request has to wait, as during CLIENT PAUSE. The exception carries that request.
        """
        # A call or an attribute lookup per request is measurable, so the usual case is inline and uses locals.
        context, flags, ticks_ns = self._context, self._flags, self._ticks_ns
        lookup, served, mask = self._spellings.get, self._served, self._slot_mask
        replication, ready = self._replication, self._node.blocking.ready_keys
        append, encode, noops = out.append, client.encode, self._noops
        batch: list[Args] = []  # Consecutive requests of the command `last`, timed together from `began_ns`.
        last, began_ns, batch_size = cast(Command, None), 0, self._command_log.timing_batch_size
        for args in requests:
            command, now_ns = lookup(args[0]), ticks_ns()
            if batch and (command is not last or len(batch) >= batch_size or not last.is_constant_time):
                self._record_batch(client, last, batch, now_ns - began_ns)
            began_ns = began_ns if batch else now_ns
            if now_ns >= self._time_valid_until_ns:
                self._read_clock(now_ns)
            if (
                command is not None
                and not client.slow_path_flags
                and not flags.mask
                and command.key_index > 0
                and command.min_args <= len(args) <= command.max_args
            ):
                key = args[command.key_index]
                slot = (key_slot(key) if _BRACE in key else crc_hqx(key, 0)) & mask
                if served[slot]:
                    context.client, context.database, context.slot = client, client.database, slot
                    try:
                        reply = call_handler(context, command, args)
                        if noops.is_open and command.reveals is Reveals.WRITE and not (context.dirty or context.effects):
                            self.record_noop(command, args)
                        if context.effects is not None or (context.dirty and (replication.is_feeding or ready)):
                            self.finish_write(args)
                        if reply.__class__ is Deferred:  # A long read continues in slices.
                            self._end_pipeline(client, command, [*batch, args], began_ns)
                            return reply
                        append(encode(reply))
                    except Exception as error:
                        append(self.encode_failure(client, command, args, error))
                    last = command
                    batch.append(args)
                    continue
            if batch:  # From here on, the request needs the full checks of `execute`.
                self._record_batch(client, last, batch, now_ns - began_ns)
            transaction = client.transaction if client.slow_path_flags & _QUEUEING else None
            try:
                if context.dirty:
                    self._flush_changes()
                reply = self.execute(client, args)
                if reply.__class__ is Deferred:
                    return reply
                encode = client.encode
                append(encode(reply) if transaction is None else self._label_in_multi(client, transaction, encode(reply)))
            except CommandError as error:
                data = self._encode_error(client, args, error)
                append(data if transaction is None else self._label_in_multi(client, transaction, data))
            except Postponed:
                raise Postponed(args) from None  # As it was sent: the retry undoes `rename-command` again.
            except Exception as error:
                append(self._encode_internal_error(client, args, error))
            if client.closing:
                return None
        self._end_pipeline(client, last, batch, began_ns)
        return None

    def _end_pipeline(self, client: Client, command: Command, batch: list[Args], began_ns: int) -> None:
        """Update the command statistics and the count of changes at the end of a pipeline.

        `batch` holds the pipeline's last consecutive calls of `command`, which began at `began_ns`. If many changed keys
        await search indexing, some are indexed now.
        """
        if batch:
            self._record_batch(client, command, batch, self._ticks_ns() - began_ns)
        if self._context.dirty:  # Changes that are not propagated are added up once for the whole pipeline.
            self._flush_changes()
        if (indexer := self._node.search.indexer) is not None:
            indexer.relieve_backlog()

    def _flush_changes(self) -> None:
        """Add the recent commands' `dirty` count to the number of changes since the last save, and reset it."""
        self._count_changes(self._context.dirty)
        self._context.dirty = 0

    def _read_clock(self, now_ns: int) -> None:
        """Refresh the node's cached wall-clock time, and note that it stays valid until the next millisecond begins.

        `now_ns` is the current monotonic time.
        """
        self._time_valid_until_ns = now_ns + (1000 - self._node.io.system_us() % 1000) * 1000
        self._node.io.clock_ms()

    def encode_failure(self, client: Client, command: Command, args: Args, error: BaseException) -> bytes:
        """End a request whose handler has raised `error`, and return its encoded error reply."""
        if not isinstance(error, CommandError):
            repair_copies(self._context, client, command, args, error)
            return self._encode_internal_error(client, args, error)
        self.record_failure(command)
        return self._encode_error(client, args, error)

    def _encode_error(self, client: Client, args: Args, error: CommandError) -> bytes:
        """Add `error` to the error statistics, and return it as a RESP error reply, or b"" under CLIENT REPLY OFF."""
        text = error.args[0]
        self._node.stats.record_error(text.partition(" ")[0])
        if client.is_replica:  # It would take the reply for a part of the replication stream, and write it to its AOF.
            log.warning("Disconnecting the replica %s, because its request has failed: %s", client.address, text)
            client.closing = True
            return b""
        if client.slow_path_flags & _TARGETED:
            log_if_refused(self._node.config, client, args, error)
        data = client.encode(error) if client.reply_skip or client.slow_path_flags else encode_error(text)
        return add_label(data, error.reveals) if self._replication.held_replies.is_synchronous else data

    def _label_in_multi(self, client: Client, transaction: Transaction, reply: bytes) -> bytes:
        """Mark whether a `reply` within MULTI or to EXEC exposes data, so that synchronous mode can withhold it.

        Only the reply that ends `transaction` without an error can expose any.
        """
        if not self._replication.held_replies.is_synchronous or type(reply) is not bytes:
            return reply
        if client.transaction is transaction or reply.startswith(b"-"):
            return add_label(reply, Reveals.NOTHING)
        return label_transaction(self._replication.uncommitted, transaction.queued or (), reply)

    def _encode_internal_error(self, client: Client, args: Args, error: BaseException) -> bytes:
        """Log an unexpected exception from a handler and return a generic error reply. The node keeps running."""
        self._context.discard_effects()
        if isinstance(error, MemoryError):
            log.warning("Out of memory in %r", args[0][:64])
            return client.encode(CommandError(_ALLOCATION_REFUSED))
        log.error("Internal error in %r", args[0][:64], exc_info=error)
        return client.encode(make_internal_error(error))

    def execute(self, client: Client, args: Args) -> Reply:
        """Run one request and return its reply. `args` must hold at least the command name.

        Raises: CommandError for an error reply, or Postponed if the request has to wait.
        """
        command = self._spellings.get(args[0])
        slow_path_flags = client.slow_path_flags or self._flags.mask
        if command is None or slow_path_flags or not command.min_args <= len(args) <= command.max_args:
            return self._execute_slow_path(client, args)
        try:
            self.bind_context(client, command, args, 0)
        except CommandError as error:
            raise self._reject(client, command, args, error) from None
        return self.call(command, args)

    def _execute_slow_path(self, client: Client, args: Args) -> Reply:
        """Run one request with all admission checks, in the order of Redis's `processCommand`, and return its reply.

        Inside MULTI, the request is queued instead.

        Raises: CommandError for an error reply, or Postponed if the request has to wait.
        """
        slow_path_flags = client.slow_path_flags | self._flags.mask
        command = None
        try:
            if self._table.has_renames and not client.is_internal:
                args = self._table.restore_original_name(args)
            if slow_path_flags & _TARGETED:
                check_request(self._node.config, self._table, self._node.monitors, client, args)
            is_emulated = self._table.version is not None and not client.is_internal
            command = self._table.resolve_in_version(args) if is_emulated else self._table.resolve(args)
            command.check_arity(args)
            if slow_path_flags:
                self._admit(client, command, args, slow_path_flags)
            self.bind_context(client, command, args, slow_path_flags)
            if slow_path_flags & _DEBUGGED and command.name.startswith("eval"):
                _end_asking(client)
                return self._node.script_debugging.run(client, command, args)
        except CommandError as error:
            if args[0].lower() in HTTP_COMMANDS:
                return self._cross_protocol.reject(client, self._node.now_ms)
            if slow_path_flags & _TARGETED and close_if_replica_write(self._node.config, client, error):
                return NO_REPLY
            raise self._reject(client, command, args, error) from None
        if slow_path_flags & _QUEUEING and client.transaction is not None and command.name not in NOT_QUEUED_IN_MULTI:
            return client.transaction.queue(command, args)
        if not slow_path_flags & (_FAULT_INJECTION | _AOF_FAILED):
            return self._call_admitted(client, command, args, slow_path_flags)
        run = partial(self._call_admitted, client, command, args, slow_path_flags)
        if slow_path_flags & _FAULT_INJECTION:
            run = partial(self._node.fault_injection.run_request, client, command, args, run)
        return call_without_waiting_for_aof(self._node.aof, client, run) if slow_path_flags & _AOF_FAILED else run()

    def _call_admitted(self, client: Client, command: Command, args: Args, slow_path_flags: int) -> Reply:
        """Run a request that has passed the admission checks and routing, and return its reply."""
        try:
            if slow_path_flags & _RECEIVES_PUSHES:
                return self._call_buffering_pushes(client, command, args, slow_path_flags)
            measured = slow_path_flags & _MEASURED
            reply = self._metering.call(client, command, args) if measured else self.call(command, args)
        finally:
            if slow_path_flags & _ASKING and command.name != "asking":
                _end_asking(client)
        if slow_path_flags & _FROM_PRIMARY and command.name != "replconf" and reply.__class__ is not Deferred:
            if client.replay_error is not None and client.migration_flag:
                raise CommandError(f"ERR {client.replay_error}")  # The source of a migration then gives up.
            return keep_only_messages(reply)  # A primary gets replies only to REPLCONF GETACK.
        return reply

    def refuse(self, client: Client, args: Args) -> bytes:
        """Count and return the encoded error for a request with an unknown command, a wrong arity or a slot to redirect.

        Return b"" for any other request, which must go through `execute`. This is a shortcut for the native engine, which
        has checked that no special state applies to the client and that the command does not end a transaction.
        """
        command = self._spellings.get(args[0])
        if command is None:
            if self._table.find(args[0]) is not None or args[0].lower() in HTTP_COMMANDS:
                return b""
            text = unknown_command_error(args).text
        elif not command.min_args <= len(args) <= command.max_args:
            text = errors.WRONG_ARITY.format(command.name)
        elif not (text := self._find_redirect(client, command, args)):
            return b""
        if command is not None:
            command.rejected += 1
        self._node.stats.record_error(text.partition(" ")[0])
        return encode_error(text)

    def _find_redirect(self, client: Client, command: Command, args: Args) -> str:
        """Return the routing error for the request `args`, such as MOVED or CROSSSLOT, or "" if this node may serve it.

        This is the text of the error that `bind_context` would raise.
        """
        if not (self._clustered and command.key_index):
            return ""
        try:
            slot = key_slot(args[command.key_index]) if command.key_index > 0 else self._find_common_slot(command, args)
        except CommandError as error:
            return error.text
        return "" if slot < 0 or self._served[slot] else self._route(client, command, args, slot, client.slow_path_flags)

    def _reject(self, client: Client, command: Command | None, args: Args, error: CommandError) -> CommandError:
        """End a request that was refused with `error` before it ran, and return the error for the client.

        A refused command makes its transaction fail at EXEC, and a refused EXEC discards the transaction.
        """
        node = self._node
        if command is not None:
            command.rejected += 1
        if command is not None and command.name == "exec":
            node.watches.end(client)
            if error.code not in errors.ROUTING_CODES and not isinstance(error, errors.InjectedError):
                error = CommandError(f"EXECABORT Transaction discarded because of: {error.text.removeprefix('ERR ')}")
                if node.flags.mask & _MONITORED:
                    node.monitors.feed(client, args)
        elif client.slow_path_flags & _QUEUEING and client.transaction is not None:
            client.transaction.aborted = True
        elif command is not None and command.name == "select":
            client.set_slow_path_flag(SlowPathFlags.SELECT_REFUSED, True)
        if client.tracking is not None:
            node.tracking.end_request(client, command)
        _end_asking(client)
        return error if isinstance(error, errors.MissingDatabaseError) else errors.make_refusal(error.text)

    def bind_context(self, client: Client, command: Command, args: Args, slow_path_flags: int) -> None:
        """Point the shared handler `Context` at the client, its database and the hash slot of the request's keys.

        Raises: CommandError if this node does not serve the slot, or the keys are in different slots.
        """
        context = self._context
        context.client, context.database = client, client.database
        if self._clustered:
            key_index = command.key_index
            if key_index > 0:
                key = args[key_index]
                slot = key_slot(key) if _BRACE in key else crc_hqx(key, 0) & _SLOT_MASK
            elif key_index:
                slot = self._find_common_slot(command, args)
            else:
                return
            if slot >= 0:
                if not self._served[slot] and (redirect := self._route(client, command, args, slot, slow_path_flags)):
                    raise CommandError(redirect)
                context.slot = slot
        else:
            context.slot = 0

    def report_refused_call(self, client: Client, args: Args) -> None:
        """Add a script's call `args` to the command trace, if any, although the imitated service has refused the call."""
        self._node.monitors.notify_observer(client, args, from_script=True)

    def awaits_client_pause(self, client: Client, requests: Sequence[Args]) -> bool:
        """Return whether CLIENT PAUSE applies to the first of the client's postponed `requests`.

        If so, it must not be retried until the pause ends, even if it was postponed for another reason. After a failover, a
        retry would get READONLY or MOVED at once, but Sentinel relies on the pause to disconnect the clients first.
        """
        pause = self._node.pause
        if not (pause.until_ms and requests):
            return False
        args = requests[0] if client.is_internal else self._table.restore_original_name(requests[0])
        command = self._table.resolve(args)  # It cannot fail, because it has succeeded before the request was postponed.
        return pause.holds_request(client, command, self.admission.get_request_flags(client, command, args))

    def awaits_migration(self, client: Client, command: Command, args: Args) -> bool:
        """Return whether a request must wait, because its keys or their slot are being handed to another node."""
        if self._flags.mask & _MIGRATING_KEYS and self._node.key_transit.must_postpone(client, command, args):
            return True
        return bool(self._flags.mask & _EXPORTING) and self._node.migrations.pauses.must_postpone(client, command, args)

    def create_reply_budget(self, client: Client, spent_bytes: int = 0) -> ReplyBudget:
        """Create the budget that limits the size of the replies of one transaction of `client`.

        `spent_bytes` is the size of the replies that the transaction has already produced.
        """
        return ReplyBudget(self._node.memory, self._node.stats, client, spent_bytes)

    def serves_slot(self, slot: int) -> bool:
        """Return whether requests for `slot` can run here without checking for MOVED, ASK or CLUSTERDOWN."""
        return bool(self._served[slot])

    def execute_transaction(self, client: Client, queued: Sequence[tuple[Command, Args]]) -> list[Reply]:
        """Run the requests queued by MULTI (EXEC), and return the reply or error of each.

        The transaction has already passed the admission checks and `route_transaction` as a whole; only ACL permissions
        are checked again for each request.
        """
        node = self._node
        slow_path_flags = client.slow_path_flags | node.flags.mask
        replies: list[Reply] = []
        budget, call = self.create_reply_budget(client), self._call_returning_error
        context = self._context
        context.may_block, context.atomic_time_us = False, 0
        start_offset = self._replication.offset
        try:
            with node.propagator.group_writes():
                for command, args in queued:
                    self.bind_context(client, command, args, slow_path_flags)
                    if client.slow_path_flags & _RESTRICTED and (error := node.users.recheck_queued(client, command, args)):
                        replies.append(error)
                        continue
                    if self._flags.mask & _EXPORTING and (error := self._refuse_if_paused(client, command, args)):
                        replies.append(error)
                        continue
                    if slow_path_flags & _RECORDING_ACCESS and command.key_index:
                        node.key_access.record_access(client, command, args)
                    replies.append(budget.run(command, call, client, command, args, slow_path_flags))
        finally:
            context.may_block = True
        if slow_path_flags & _MEASURED and any(command.key_index for command, _ in queued):
            self._metering.record_transaction(len(queued), self._replication.offset - start_offset)
        node.blocking.serve_ready_keys()
        return replies

    def _refuse_if_paused(self, client: Client, command: Command, args: Args) -> CommandError | None:
        """Return a TRYAGAIN error if this command of a transaction writes to a paused slot, and otherwise None.

        That happens when an earlier command of the same transaction has begun to hand the slot to another node.
        """
        if not self._node.migrations.pauses.must_postpone(client, command, args):
            return None
        self._node.stats.record_error("TRYAGAIN")
        return CommandError("TRYAGAIN The slot is being handed over to another node")

    def run_for_native_exec(self, client: Client, command: Command, args: Args) -> bytes | Deferred:
        """Run one command of a transaction that the native engine has admitted, and return its encoded reply or error.

        Return a `Deferred` instead if it is a script that has been suspended.
        """
        slow_path_flags = client.slow_path_flags | self._flags.mask
        try:
            self.bind_context(client, command, args, slow_path_flags)
            if slow_path_flags & _RECORDING_ACCESS and command.key_index:
                self._node.key_access.record_access(client, command, args)
            reply = self.call(command, args)
            return reply if isinstance(reply, Deferred) else client.encode_reply(reply)
        except CommandError as error:
            self._node.stats.record_error(error.code)
            return client.encode_reply(error)
        except Exception as error:
            return self._encode_internal_error(client, args, error)

    def call(self, command: Command, args: Args) -> Reply:
        """Call the command's handler, record its statistics, show it to MONITOR, propagate it, and return its reply.

        `bind_context` must have been called for this request. A CommandError from the handler is re-raised.
        """
        context, client, ticks_ns = self._context, self._context.client, self._ticks_ns
        is_monitored = self._flags.mask & _MONITORED and not context.is_retry
        if is_monitored and command.name in SCRIPT_COMMANDS:
            self._node.monitors.feed(client, args)  # A script comes before its commands; any other command after it ran.
        began_ns = ticks_ns()
        try:
            reply = call_handler(context, command, args)
        except CommandError as error:
            if client.is_primary and not self._node.script_runner.is_running:
                replay.record_failure(client, args, error)  # EXEC would hide it.
            self.record_failure(command)
            self.record_call(client, command, args, ticks_ns() - began_ns)
            raise
        except Exception as error:
            if client.is_primary:
                replay.record_failure(client, args, error)
            repair_copies(context, client, command, args, error)
            raise
        finally:
            if client.slow_path_flags & _TRACKED:
                self._node.tracking.record_read(client, command, args)
            if is_monitored and not command.flags & _NOT_MONITORED:
                self._node.monitors.feed(client, args, from_script=self._node.script_runner.is_running)
            elif is_monitored and command.flags & Flag.ADMIN:
                self._node.monitors.notify_observer(client, args, from_script=self._node.script_runner.is_running)
        ns = ticks_ns() - began_ns
        if reply is STILL_BLOCKED or (reply.__class__ is Deferred and self._node.blocking.is_blocked(client)):
            client.spent_ns += ns  # A blocked request counts as one call, when it completes.
        else:
            self.record_call(client, command, args, ns)
        if self._noops.is_open and not (context.dirty or context.effects):
            self.record_noop(command, args)
        if context.dirty or context.effects is not None:
            self.finish_write(args)
        return reply

    def record_noop(self, command: Command, args: Args) -> None:
        """Record that the request `args` has changed nothing, if it is a write."""
        propagator = self._node.propagator
        if self._noops.add(command, args, propagator.group_size) and not propagator.is_grouping:
            self._noops.end()

    def _record_batch(self, client: Client, command: Command, batch: list[Args], ns: int) -> None:
        """Add `batch`, consecutive calls of `command` that took `ns` together, to the command statistics, and empty it."""
        self.record_call(client, command, batch[-1], ns, len(batch))
        batch.clear()

    def record_call(self, client: Client, command: Command, args: Args, ns: int, calls: int = 1) -> None:
        """Add `calls` calls of `command`, which took `ns` in total, to the command statistics and latency histogram.

        If `ns` reaches the slow log's threshold, also logs the request `args` of `client`.
        """
        if client.spent_ns:
            ns, client.spent_ns = ns + client.spent_ns, 0
        command.calls += calls
        command.nsec += ns
        log = self._command_log
        if log.tracks_latency:
            (command.histogram or command.get_or_create_histogram()).add(ns if calls == 1 else ns // calls, calls)
        if ns >= log.slow_ns:
            log.record(client, command, args, ns)

    def _call_returning_error(self, client: Client, command: Command, args: Args, slow_path_flags: int) -> Reply:
        """Call the command's handler and return its reply. A CommandError is counted and returned instead of raised.

        Used in EXEC, and when push messages follow the reply.
        """
        try:
            return self._metering.call(client, command, args) if slow_path_flags & _MEASURED else self.call(command, args)
        except CommandError as error:
            self._node.stats.record_error(error.code)
            if slow_path_flags & _TARGETED:
                log_if_refused(self._node.config, client, args, error)
            return error

    def _call_buffering_pushes(self, client: Client, command: Command, args: Args, slow_path_flags: int) -> Reply:
        """Run a subscribed or tracking client's request, and return its reply or error followed by any push messages.

        Those are the pub/sub messages and invalidations that the request caused for this same client.
        """
        with self._node.pubsub.buffer_own_messages(client) as messages:
            reply = self._call_returning_error(client, command, args, slow_path_flags)
            self._node.tracking.end_request(client, command)
        if messages and isinstance(reply, Deferred):
            self._node.io.call_later(0, lambda: client.send(b"".join(messages)))
            return reply
        return append_messages(reply, messages)

    def retry_blocked(self, client: Client, command: Command, args: Args) -> Reply:
        """Run a blocked client's request again. Return its reply, or `STILL_BLOCKED` if it must keep waiting."""
        context = self._context
        synchronous = self._replication.synchronous
        awaits_commit = synchronous is not None and synchronous.is_commit_late and command.flags & _WRITE
        if awaits_commit or self.awaits_migration(client, command, args):
            return STILL_BLOCKED
        try:
            self.admission.check_retry(client, command, args)
            # A client blocked on an importing slot was admitted with ASKING.
            self.bind_context(client, command, args, client.slow_path_flags | self._flags.mask | _ASKING)
        except CommandError as error:
            command.rejected += 1
            client.spent_ns = 0
            raise errors.make_refusal(error.text) from None
        context.is_retry, measured = True, self._flags.mask & _MEASURED
        try:
            with self._node.propagator.group_writes():
                return self._metering.call(client, command, args) if measured else self.call(command, args)
        finally:
            context.is_retry = False

    def record_unblocked(self, client: Client, command: Command, args: Args, reply: Reply) -> None:
        """Count a blocked request that ends with `reply` without running again, as after a timeout, as one call."""
        began_ns = command.nsec
        self.record_call(client, command, args, 0)
        if isinstance(reply, CommandError):
            command.failed += 1
        elif self._flags.mask & _MEASURED:
            self._metering.record_unblocked(client, command, args, reply, began_ns)

    def route_transaction(self, client: Client, queued: Sequence[tuple[Command, Args]]) -> None:
        """Check that all keys of the `queued` MULTI commands are in one slot, and that this node may serve that slot.

        A transaction from the primary or the AOF always passes: it may hold the writes of a script to several slots.

        Raises: CommandError (CROSSSLOT, MOVED, ASK, TRYAGAIN or CLUSTERDOWN) otherwise.
        """
        if client.is_primary or not self._clustered:
            return
        keyed = [(command, args, command.get_keys(args)) for command, args in queued if command.key_index]
        keys = [key for _, _, command_keys in keyed for key in command_keys]
        if not keys:
            return
        slot = key_slot(keys[0])
        if any(key_slot(key) != slot for key in keys):
            self._raise_if_unassigned(slot)
            raise CommandError(errors.CROSS_SLOT)
        if not self._served[slot]:
            node = self._node
            writes = any(self.admission.get_request_flags(client, command, args) & Flag.WRITE for command, args in queued)
            asking = bool(client.slow_path_flags & _ASKING)
            if redirect := find_redirect(node.core, client, keyed[0][0], keys, slot, writes=writes, asking=asking):
                raise CommandError(redirect)

    def finish_write(self, args: Args) -> None:
        """Finish the write request `args`: add its changes to the node's count, and send them to replicas and the AOF.

        Then serves the blocked clients whose keys have become ready, except inside a transaction or the retry of a
        blocked request.
        """
        context = self._context
        node = self._node
        effects = context.take_effects()
        self._flush_changes()
        if node.propagator.is_active:
            self._propagate(args, effects)
        if node.blocking.ready_keys and context.may_block and not context.is_retry:
            node.blocking.serve_ready_keys()

    def propagate_direct_call(self, args: Args) -> int:
        """Propagate the write command `args`, whose handler the native engine has called, but has left the fast path.

        Returns the number of bytes that this has added to the replication stream.
        """
        offset = self._replication.offset
        self.finish_write(args)
        return self._replication.offset - offset

    def _propagate(self, args: Args, effects: list[Args] | None) -> None:
        """Send the commands in `effects` to replicas and the AOF, or the request `args` itself if `effects` is None.

        Several commands are wrapped in MULTI and EXEC.
        """
        context, node = self._context, self._node
        if effects is None:
            node.propagator.propagate(context.database, args)
        elif len(effects) == 1:
            node.propagator.propagate(context.database, effects[0])
        else:
            with node.propagator.group_writes():
                for effect in effects:
                    node.propagator.propagate(context.database, effect)

    def record_failure(self, command: Command) -> None:
        """Count a failed call of `command` in its statistics, after its handler has raised an error.

        If the handler had already changed data, the commands that it passed to `ctx.propagate` are still sent, so that
        replicas do not diverge.
        """
        command.failed += 1
        context = self._context
        if not context.dirty and context.effects is None:
            return
        effects = context.take_effects()
        dirty, context.dirty = context.dirty, 0
        self._count_changes(dirty)
        if dirty and effects:
            for effect in effects:
                self._node.propagator.propagate(context.database, effect)

    # The slow path ----------------------------------------------------------------------------------------------------

    def _admit(self, client: Client, command: Command, args: Args, slow_path_flags: int) -> None:
        """Check that a request may run now (ACL, node state, pauses, migration), then update LRU data.

        These are the steps that the fast path skips.

        Raises: CommandError if the request is rejected, or Postponed if it has to wait.
        """
        node = self._node
        if slow_path_flags & _BUSY and client.is_primary:  # An import's writes would become part of the script's.
            raise Postponed(args)
        self.admission.check_client(client, command, args, slow_path_flags)
        flags = self.admission.get_request_flags(client, command, args)
        if rejection := self.admission.find_rejection(client, command, flags, slow_path_flags):
            self._redirect_early(client, command, args, slow_path_flags)  # This node may just have been replaced.
            raise CommandError(rejection)
        if slow_path_flags & (_MIGRATING_KEYS | _EXPORTING) and self.awaits_migration(client, command, args):
            if node.cluster is not None and not node.cluster.ok:  # A handover cannot end while the cluster is down.
                self._redirect_early(client, command, args, slow_path_flags)
            raise Postponed(args)
        is_paused = slow_path_flags & _PAUSED and node.pause.should_postpone(client, command, flags)
        if is_paused and not node.fault_injection.is_exempt_from_partition(command, args):
            if node.pause.allows_redirects:
                self._redirect_early(client, command, args, slow_path_flags)
            if node.pause.should_refuse(client, command, flags):
                raise CommandError(errors.FAILOVER_OVERDUE)
            raise Postponed(args)
        if slow_path_flags & _FAULT_INJECTION:
            node.fault_injection.inject_fault(client, command, args)
        if slow_path_flags & (_RECORDING_ACCESS | _QUEUEING) == _RECORDING_ACCESS and command.key_index:
            node.key_access.record_access(client, command, args)  # A queued command counts when EXEC runs it.

    def _redirect_early(self, client: Client, command: Command, args: Args, slow_path_flags: int) -> None:
        """Redirect a request that cannot run now if its keys belong to another node, so that its client need not wait.

        Raises: CommandError if this node does not serve the request's keys or, for EXEC, those of the queued commands.
        """
        if not self._clustered:
            return
        if command.name == "exec" and client.transaction is not None:
            self.route_transaction(client, client.transaction.queued or ())
        elif command.key_index:
            self.bind_context(client, command, args, slow_path_flags)

    def _find_common_slot(self, command: Command, args: Args) -> int:
        """Return the slot shared by all keys of a request, or -1 if it has no keys.

        Raises: CommandError (CROSSSLOT) if the keys are in different slots.
        """
        keys = command.get_keys(args)
        if not keys:
            return -1
        first = keys[0]
        # Related keys usually start with the same hash tag, which saves hashing each one. All keys start with the tag
        # if the smallest and the largest do.
        if first.startswith(b"{") and (end := first.find(b"}")) > 1:
            tag = first[: end + 1]
            if min(keys).startswith(tag) and max(keys).startswith(tag):
                return crc_hqx(first[1:end], 0) & _SLOT_MASK
        slot = key_slot(first)
        for key in keys:
            if key_slot(key) != slot:
                self._raise_if_unassigned(slot)
                raise CommandError(errors.CROSS_SLOT)
        return slot

    def _raise_if_unassigned(self, slot: int) -> None:
        """Raise CLUSTERDOWN if `slot` has no owner. Redis checks this for the first key before it reports CROSSSLOT."""
        cluster = self._node.cluster
        if cluster is not None and cluster.slot_owner(slot) is None:
            raise CommandError(UNBOUND.text)

    def _route(self, client: Client, command: Command, args: Args, slot: int, slow_path_flags: int) -> str:
        """Return the error text (MOVED, ASK, TRYAGAIN or CLUSTERDOWN), or "" if this node may run the request on `slot`.

        Called for slots that need a routing decision, such as another node's slot or one that is being migrated.
        Requests from this node's primary always pass.
        """
        if client.is_primary:
            return ""
        asking = bool(slow_path_flags & _ASKING or int(command.flags) & _IMPLIES_ASKING)
        writes = bool(self.admission.get_request_flags(client, command, args) & _WRITE)
        core, keys, has_begun = self._node.core, command.get_keys(args), self._node.script_runner.busy.outlasts_outage
        return find_redirect(core, client, command, keys, slot, writes=writes, asking=asking, has_begun=has_begun)


def _end_asking(client: Client) -> None:
    """Clear the client's ASKING flag after a request, unless the client is now inside MULTI."""
    if client.slow_path_flags & (_ASKING | _QUEUEING) == _ASKING:
        client.set_slow_path_flag(SlowPathFlags.ASKING, False)
