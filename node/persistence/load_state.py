"""Whether the node is loading its files at startup. No I/O."""

from typing import Protocol

from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.node_flags import NodeFlags


class LoadProgress(Protocol):
    """A load in progress, from an RDB file or an AOF."""

    def info(self, now_ms: int) -> dict[str, object]:
        """Return the `loading_*` fields of INFO persistence as of the Unix time `now_ms`."""


class LoadState:
    """The load that is in progress. Until it ends, most commands get a LOADING error."""

    def __init__(self, flags: NodeFlags) -> None:
        """Create the state that records whether the node is loading its dataset. Initially it is not."""
        self._flags = flags
        self.progress: LoadProgress | None = None

    def begin(self, progress: LoadProgress) -> None:
        """Enter the loading state, in which commands that use the data are refused and INFO reports `progress`."""
        self.progress = progress
        self._flags.set(SlowPathFlags.LOADING, True)

    def end(self) -> None:
        """Accept all commands again, after the data has been loaded."""
        self.progress = None
        self._flags.set(SlowPathFlags.LOADING, False)
