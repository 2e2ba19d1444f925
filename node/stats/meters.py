"""The statistics that need the cost of each request: CLUSTER SLOT-STATS and HOTKEYS. No I/O."""

from typing import Protocol

from hashslot.node.protocol.registry import Args, Command
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.node_flags import NodeFlags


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
        """Create the empty list of the collectors that are given each request's cost (CLUSTER SLOT-STATS and HOTKEYS)."""
        self._flags = flags
        self._is_suspended = False

    def set_suspended(self, is_suspended: bool) -> None:
        """Suspend or resume the measuring of requests for CLUSTER SLOT-STATS and HOTKEYS.

        Commands replayed from an AOF are not client traffic, and measuring them would keep them off the fast path.
        """
        self._is_suspended = is_suspended
        self._update_flag()

    def set_metering(self, meter: RequestMeter, enabled: bool) -> None:
        """Start reporting the cost of each request to `meter` if `enabled` is true, and otherwise stop. Safe to repeat."""
        if enabled != (meter in self):
            (self.append if enabled else self.remove)(meter)
        self._update_flag()

    def _update_flag(self) -> None:
        """Set the node's MEASURED flag while SLOT-STATS or HOTKEYS is measuring requests, and otherwise clear it.

        The flag makes requests take the slow path.
        """
        self._flags.set(SlowPathFlags.MEASURED, bool(self) and not self._is_suspended)
