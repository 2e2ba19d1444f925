"""Measure the cost of each request for CLUSTER SLOT-STATS and HOTKEYS, which register as the node's meters.

While a meter is registered, `SlowPathFlags.MEASURED` sends every request through this module. Otherwise it costs
nothing.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Protocol

from hashslot.node.engine.admission import SCRIPT_COMMANDS
from hashslot.node.engine.client import Client, SlowPathFlags
from hashslot.node.engine.context import STILL_BLOCKED
from hashslot.node.engine.deferred import Deferred
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.node_flags import NodeFlags
from hashslot.node.engine.registry import Args, Command
from hashslot.node.engine.resp import Reply

if TYPE_CHECKING:
    from hashslot.node.runtime.node import Node

_NO_REPLIES = int(SlowPathFlags.FROM_PRIMARY | SlowPathFlags.REPLY_OFF)
_TRANSACTION_OVERHEAD_BYTES = len(b"*1\r\n$5\r\nMULTI\r\n*1\r\n$4\r\nEXEC\r\n"), len(b"+OK\r\n")
_QUEUED_BYTES = len(b"+QUEUED\r\n")


class RequestMeter(Protocol):
    """Receives the cost of every request that has keys."""

    def record_request(self, command: Command, args: Args, slot: int, ns: int, bytes_out: int) -> None:
        """Add one finished request on `slot` to the meter's statistics (CLUSTER SLOT-STATS or HOTKEYS).

        The request took `ns` nanoseconds and got a reply of `bytes_out` bytes. `slot` is -1 for a script that has no
        single slot.
        """


class RequestMeters(list[RequestMeter]):
    """The meters that are on. While there are any, requests take the slow path, which measures them."""

    def __init__(self, flags: NodeFlags) -> None:
        """Start with no meter."""
        self._flags = flags
        self._is_suspended = False

    def set_suspended(self, is_suspended: bool) -> None:
        """Stop or resume measuring. The commands of an AOF are not load, and measuring them rules out the fast path."""
        self._is_suspended = is_suspended
        self._update_flag()

    def set_metering(self, meter: RequestMeter, enabled: bool) -> None:
        """Add `meter` if `enabled` is true, and otherwise remove it. Repeating either has no effect."""
        if enabled != (meter in self):
            (self.append if enabled else self.remove)(meter)
        self._update_flag()

    def _update_flag(self) -> None:
        """Make requests take the slow path while they are measured."""
        self._flags.set(SlowPathFlags.MEASURED, bool(self) and not self._is_suspended)


class RequestMetering:
    """Wraps command calls and reports their cost to the node's meters.

    `run` calls a command on the already bound context.
    """

    def __init__(self, node: Node, run: Callable[[Command, Args], Reply]) -> None:
        """Create a wrapper that measures requests for CLUSTER SLOT-STATS and HOTKEYS. `run` executes one command."""
        self._node, self._run = node, run

    def call(self, client: Client, command: Command, args: Args) -> Reply:
        """Run a request and return its reply, reporting its duration and traffic to CLUSTER SLOT-STATS and HOTKEYS.

        Requests without keys are not reported, and a request that blocks is reported when it ends.
        """
        if not command.key_index:
            return self._run(command, args)
        node, slot, stream = self._node, self._node.context.slot, self._node.replication
        began_ns, start_offset, sent = command.nsec, stream.offset, 0
        try:
            reply = self._run(command, args)
            if reply is STILL_BLOCKED or (isinstance(reply, Deferred) and node.blocking.is_blocked(client)):
                return reply
            if not isinstance(reply, Deferred) and not client.slow_path_flags & _NO_REPLIES:
                reply = client.encode_reply(reply)
                sent = len(reply)
        except CommandError as error:
            self._report_to_meters(
                command, args, self._get_slot(command, args, slot), began_ns, len(client.encode_reply(error))
            )
            raise
        slot = self._get_slot(command, args, slot)
        node.slot_stats.add_traffic(slot, (stream.offset - start_offset) * stream.replica_count)
        self._report_to_meters(command, args, slot, began_ns, sent)
        return reply

    def _get_slot(self, command: Command, args: Args, routed_slot: int) -> int:
        """Return the slot to charge for a request that has run, or -1 for a script without keys or with several slots."""
        if command.name not in SCRIPT_COMMANDS or not self._node.clustered:
            return routed_slot
        return -1 if self._node.script_runner.take_cross_slot_mark() or not command.get_keys(args) else routed_slot

    def record_unblocked(self, client: Client, command: Command, args: Args, reply: Reply, began_ns: int) -> None:
        """Report a blocked request that has ended with `reply` without running again."""
        slot = client.database.get_slot(command.get_keys(args)[0])
        self._report_to_meters(command, args, slot, began_ns, len(client.encode_reply(reply)))

    def _report_to_meters(self, command: Command, args: Args, slot: int, began_ns: int, sent: int) -> None:
        """Report a request's duration and reply size (`sent` bytes) to CLUSTER SLOT-STATS and HOTKEYS, if active.

        `began_ns` is the value of the cumulative counter `command.nsec` before the call; the duration is its increase.
        """
        for meter in self._node.meters:
            meter.record_request(command, args, slot, command.nsec - began_ns, sent)

    def record_transaction(self, count: int, replicated_bytes: int) -> None:
        """Add the network overhead of a finished transaction of `count` requests to its slot's CLUSTER SLOT-STATS.

        The overhead is MULTI, EXEC and the QUEUED replies, plus, for each replica, the `replicated_bytes` that the
        transaction added to the replication stream.
        """
        received, answered = _TRANSACTION_OVERHEAD_BYTES
        sent = answered + count * _QUEUED_BYTES + len(b"*%d\r\n" % count)
        self._node.slot_stats.add_traffic(
            self._node.context.slot, sent + replicated_bytes * self._node.replication.replica_count, received
        )
