"""Count how often a node runs Python code, by cause, for INFO slowpath. No I/O.

On the native engine, none of these counts grows with the number of requests that take the fast path.
docs/internals/node.md lists the exceptions.
"""

from array import array
from enum import IntEnum

from hashslot.node.native.boundary import shared_constant


class EntryCause(IntEnum):
    """Why Python code runs."""

    REQUEST = shared_constant("ENTRY_REQUEST", 0)
    """Requests have taken the slow path."""
    STREAM = shared_constant("ENTRY_STREAM", 1)
    """The engine could not pass its writes to the replicas and the AOF by itself."""
    AOF = shared_constant("ENTRY_AOF", 2)
    """The engine's write to the AOF has failed or was slow."""
    REPLIES = shared_constant("ENTRY_REPLIES", 3)
    """Replies needed the verdict of the lease guard."""
    ACKNOWLEDGEMENT = shared_constant("ENTRY_ACKNOWLEDGEMENT", 4)
    """A rule was waiting for a replica's offset."""
    PRIMARY = shared_constant("ENTRY_PRIMARY", 5)
    """The engine could not apply or acknowledge input from this node's primary."""
    BUS = 6
    TIMER = 7


class PythonEntries:
    """The counts since the last CONFIG RESETSTAT. The native engine adds to `counts` in place."""

    def __init__(self) -> None:
        """Create the counters of how often the node runs Python code, one per cause, all at 0."""
        self.counts = array("q", [0] * len(EntryCause))

    def record(self, cause: EntryCause) -> None:
        """Count one occasion on which Python code had to run for `cause`, for the INFO field `python_entries`."""
        self.counts[cause] += 1

    def reset_stats(self) -> None:
        """Reset to 0 the counts of how often the node has run Python code (`python_entries` in INFO slowpath)."""
        for cause in EntryCause:
            self.counts[cause] = 0

    def format(self) -> str:
        """Return the value of the INFO field `python_entries`."""
        return ",".join(f"{cause.name.lower()}={self.counts[cause]}" for cause in EntryCause)
