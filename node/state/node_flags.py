"""The special states of a whole node, such as loading or paused."""

from hashslot.node.native.boundary import shared_slots
from hashslot.node.native.shared_fields import NodeFlagsFields
from hashslot.node.state.client import SlowPathFlags


@shared_slots("NODE_FLAGS", "mask")
class NodeFlags(NodeFlagsFields):
    """The `SlowPathFlags` that apply to every client. While any is set, all requests get the full admission checks."""

    __slots__ = ("mask",)

    def __init__(self) -> None:
        """Create the bitmask of the node's special states, such as loading or paused, with none set."""
        self.mask = 0
        """A plain int, because it is tested per request and IntFlag arithmetic is slow."""
        self.is_exiting = False

    def set(self, flag: SlowPathFlags, enabled: bool) -> None:
        """Set `flag` if `enabled` is true, and otherwise clear it."""
        self.mask = self.mask | int(flag) if enabled else self.mask & ~int(flag)

    def set_exiting(self) -> None:
        """Record that a shutdown has saved the files for the last time, and can no longer be aborted."""
        self.is_exiting = True
