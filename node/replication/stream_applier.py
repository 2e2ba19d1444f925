"""Applies the primary's replication stream on a replica, in slices between which other clients are served.

Applied commands are forwarded to the backlog, sub-replicas and the AOF, which advances the offset. A transaction is
forwarded only when it has ended, so that a partial resync never starts inside one.
"""

from functools import partial
from typing import TYPE_CHECKING

from hashslot.node.base.logs import log
from hashslot.node.protocol.registry import Args
from hashslot.node.replication.renames import restore_propagated_name
from hashslot.node.replication.replay import replay_command
from hashslot.node.replication.stream_parser import StreamParser
from hashslot.node.state.client import Client, Transaction
from hashslot.node.state.core import NodeCore

if TYPE_CHECKING:
    from hashslot.node.replication.state import Replication


COMMANDS_PER_SLICE = 256
"""Commands of the stream that are applied before other clients are served."""
_NATIVE_BYTES_PER_SLICE = 16 * 1024
"""A slice also ends once the native engine has applied this many bytes in one call."""
_LONG_COMMAND_BYTES, _SLICE_NS = 1024, 2_000_000
"""A slice also ends once commands of this size have taken this long. Shorter ones are not worth timing."""


class ReplayError(Exception):
    """A command of the primary has failed on this replica."""


class StreamApplier:
    """The commands that have arrived from the primary, from their parsing until they count towards the offset."""

    def __init__(self, core: NodeCore, replication: Replication) -> None:
        """Create the object that executes the primary's commands on a replica. The caller feeds their bytes to `parser`."""
        self._core = core
        self._replication = replication
        self.parser = StreamParser()
        self._transaction_bytes: list[bytes] = []
        """The bytes of a transaction whose EXEC has not arrived. They do not count towards the offset yet."""
        self._transaction_commands: list[list[bytes]] = []

    @property
    def has_input(self) -> bool:
        """Whether any input has yet to be applied, or belongs to a transaction that has not ended."""
        return bool(self.parser.buffered_bytes or self._transaction_bytes)

    def discard_input(self) -> None:
        """Drop the primary's input that has not been applied, including an unfinished transaction.

        If `apply_slice` is running, it stops after the current command.
        """
        self.parser = StreamParser()
        self._transaction_bytes, self._transaction_commands = [], []

    def apply_slice(self, client: Client) -> bool:
        """Execute a bounded batch of commands as `client`, which represents the primary. Return True if more may remain.

        Raises: ProtocolError if the stream is malformed, MissingDatabaseError if this node lacks its database, or
            ReplayError if a command has failed.
        """
        parser = self.parser
        replication = self._replication
        spent_ns = 0
        for _ in range(COMMANDS_PER_SLICE):
            if replication.native_apply is not None:
                transaction = client.transaction
                if raw := parser.consume_with(partial(replication.native_apply, client)):
                    client.last_seen_ms = self._core.now_ms
                    self.check_success(client)
                    self._forward_applied(client, raw, [], transaction)
                if len(raw) >= _NATIVE_BYTES_PER_SLICE:
                    return True
                if not parser.buffered_bytes:
                    return False
            if (request := parser.next_request()) is None:
                return False
            (args, raw), transaction = request, client.transaction
            if replication.commit_notices.read(raw):
                if replication.synchronous is not None:
                    replication.synchronous.on_notice()
                continue
            began_ns = self._core.io.ticks_ns() if len(raw) >= _LONG_COMMAND_BYTES else None
            if args:
                self._apply_command(client, args)
            if self.parser is not parser:  # The command has closed the link.
                return False
            self._forward_applied(client, raw, args, transaction)
            if began_ns is not None:
                spent_ns += self._core.io.ticks_ns() - began_ns
                if spent_ns >= _SLICE_NS:
                    return True
        return True

    def _apply_command(self, client: Client, args: Args) -> None:
        """Execute the replicated command `args` as `client`, and discard the reply. Raises: as `apply_slice`."""
        core = self._core
        client.last_seen_ms = core.now_ms
        client.commands += 1
        if core.commands.has_renames:
            args = restore_propagated_name(core.commands, args)
        replay_command(self._replication.hooks, client, args)
        self.check_success(client)

    def check_success(self, client: Client) -> None:
        """Check that the commands of `client` have succeeded.

        A writable replica differs from its primary on purpose, so it only logs a failure, as Redis does.

        Raises: ReplayError if one has failed.
        """
        error, client.replay_error = client.replay_error, None
        if error is None:
            return
        self._core.stats.unexpected_error_replies += 1
        self._core.context.discard_effects()
        if self._core.config.replica_read_only or self._replication.held_replies.is_synchronous:
            raise ReplayError(error)
        log.critical("This replica is sending an error to its master: %s", error)

    def _forward_applied(self, client: Client, raw: bytes, args: Args, transaction: Transaction | None) -> None:
        """Append `raw`, bytes from the primary that have just been applied, to this replica's own replication stream.

        A transaction is buffered until it ends. `args` is the command in `raw`, if Python has parsed it. `transaction` is
        the transaction that was open before `raw` was applied, if any.
        """
        self._transaction_bytes.append(raw)
        if args:
            self._transaction_commands.append(args)
        if client.transaction is None:
            if transaction is not None:  # The native engine may have queued some of them.
                self._transaction_commands += [queued for _, queued in transaction.requests or ()]
            self._replication.forward(self._transaction_bytes, self._transaction_commands)
            self._transaction_bytes.clear()
            self._transaction_commands.clear()
