"""Measure the cost of each request for CLUSTER SLOT-STATS and HOTKEYS, which register as the node's meters.

While a meter is registered, `SlowPathFlags.MEASURED` sends every request through this module. Otherwise it costs
nothing.
"""

from collections.abc import Callable

from hashslot.node.engine.admission import SCRIPT_COMMANDS
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, Command
from hashslot.node.protocol.resp import Reply
from hashslot.node.replication.state import Replication
from hashslot.node.state.client import Client, SlowPathFlags
from hashslot.node.state.context import STILL_BLOCKED
from hashslot.node.state.core import NodeCore
from hashslot.node.stats.meters import RequestMeters
from hashslot.node.stats.slot_stats import SlotStats

_NO_REPLIES = int(SlowPathFlags.FROM_PRIMARY | SlowPathFlags.REPLY_OFF)
_TRANSACTION_OVERHEAD_BYTES = len(b"*1\r\n$5\r\nMULTI\r\n*1\r\n$4\r\nEXEC\r\n"), len(b"+OK\r\n")
_QUEUED_BYTES = len(b"+QUEUED\r\n")


class RequestMetering:
    """Wraps command calls and reports their cost to the node's meters.

    `run` calls a command on the already bound context.
    """

    def __init__(
        self,
        core: NodeCore,
        run: Callable[[Command, Args], Reply],
        meters: RequestMeters,
        slot_stats: SlotStats,
        replication: Replication,
        is_blocked: Callable[[Client], bool],
        take_cross_slot_mark: Callable[[], bool],
    ) -> None:
        """Create a wrapper that measures requests for CLUSTER SLOT-STATS and HOTKEYS. `run` executes one command."""
        self._meters, self._slot_stats, self._replication, self._is_blocked = meters, slot_stats, replication, is_blocked
        self._take_cross_slot_mark = take_cross_slot_mark
        self._core, self._run = core, run

    def call(self, client: Client, command: Command, args: Args) -> Reply:
        """Run a request and return its reply, reporting its duration and traffic to CLUSTER SLOT-STATS and HOTKEYS.

        Requests without keys are not reported, and a request that blocks is reported when it ends.
        """
        if not command.key_index:
            return self._run(command, args)
        slot, stream = self._core.context.slot, self._replication
        began_ns, start_offset, sent = command.nsec, stream.offset, 0
        try:
            reply = self._run(command, args)
            if reply is STILL_BLOCKED or (isinstance(reply, Deferred) and self._is_blocked(client)):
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
        self._slot_stats.add_traffic(slot, (stream.offset - start_offset) * stream.replica_count)
        self._report_to_meters(command, args, slot, began_ns, sent)
        return reply

    def _get_slot(self, command: Command, args: Args, routed_slot: int) -> int:
        """Return the slot to charge for a request that has run, or -1 for a script without keys or with several slots."""
        if command.name not in SCRIPT_COMMANDS or not self._core.clustered:
            return routed_slot
        return -1 if self._take_cross_slot_mark() or not command.get_keys(args) else routed_slot

    def record_unblocked(self, client: Client, command: Command, args: Args, reply: Reply, began_ns: int) -> None:
        """Count a blocked request for CLUSTER SLOT-STATS and HOTKEYS when it ends without a retry, as on a timeout."""
        slot = client.database.get_slot(command.get_keys(args)[0])
        self._report_to_meters(command, args, slot, began_ns, len(client.encode_reply(reply)))

    def _report_to_meters(self, command: Command, args: Args, slot: int, began_ns: int, sent: int) -> None:
        """Report a request's duration and reply size (`sent` bytes) to CLUSTER SLOT-STATS and HOTKEYS, if active.

        `began_ns` is the value of the cumulative counter `command.nsec` before the call; the duration is its increase.
        """
        for meter in self._meters:
            meter.record_request(command, args, slot, command.nsec - began_ns, sent)

    def record_transaction(self, count: int, replicated_bytes: int) -> None:
        """Add the network overhead of a finished transaction of `count` requests to its slot's CLUSTER SLOT-STATS.

        The overhead is MULTI, EXEC and the QUEUED replies, plus, for each replica, the `replicated_bytes` that the
        transaction added to the replication stream.
        """
        received, answered = _TRANSACTION_OVERHEAD_BYTES
        sent = answered + count * _QUEUED_BYTES + len(b"*%d\r\n" % count)
        self._slot_stats.add_traffic(
            self._core.context.slot, sent + replicated_bytes * self._replication.replica_count, received
        )
