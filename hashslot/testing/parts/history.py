"""The faults and clock changes that test servers have had since their last reset. No I/O."""

from collections.abc import Iterable

from hashslot.local.remote_control.messages import NodeHandle
from hashslot.node.net.clock import ticks_ns


class FaultHistory:
    """The events that a failure report lists.

    Attributes:
        events: The faults and clock changes since the last reset.
        times_ns: When each of them happened, by the clock that the nodes use for their requests.
        is_disturbed: Whether a failure has been injected since the nodes were last started, so that a reset must restart
            them.
    """

    def __init__(self) -> None:
        """Create an empty history."""
        self.events: list[object] = []
        self.times_ns: list[int] = []
        self.is_disturbed = False

    def add_event(self, event: object) -> None:
        """Add a fault or a clock change, which is about to happen, to the history."""
        self.events.append(event)
        self.times_ns.append(ticks_ns())

    def record(self, action: str, nodes: Iterable[NodeHandle], failover: bool = True, note: str = "") -> None:
        """Add a failure to the history, and note that the next reset must restart the nodes."""
        self.is_disturbed = True
        names = ", ".join(f"node {node.number} ({node.host}:{node.port})" for node in nodes)
        self.add_event(" ".join(filter(None, [action, names, note, "" if failover else "without failover"])))

    def mark_disturbed(self) -> None:
        """Note that the next reset must restart nodes."""
        self.is_disturbed = True

    def mark_restored(self) -> None:
        """Note that the nodes which had a failure have been restarted."""
        self.is_disturbed = False

    def clear(self) -> None:
        """Forget the events."""
        self.events = []
        self.times_ns = []
