"""Keep Python's garbage collector away from the data. Performs I/O: reads the CPU clock.

Values have no reference cycles, so reference counting frees them. The collector is needed only for the rest of the node,
yet by default each full collection would traverse every value. Collections therefore run often, while few objects have
accumulated, and as soon as one takes a millisecond, its survivors are frozen (`gc.freeze`): no later collection visits
them. A frozen object is still freed when its last reference goes, but a frozen cycle is not, so whatever lives long
must break its cycles when it ends.
"""

import gc
from time import thread_time_ns

_THRESHOLDS = 4000, 1, 1
_FREEZE_AFTER_NS = 1_000_000


class CollectorPolicy:
    """A callback of the garbage collector that freezes the survivors of each slow collection."""

    def __init__(self) -> None:
        """Create a garbage collector callback that calls `gc.freeze` after slow collections. `install` activates it."""
        self._began_ns = 0

    def install(self) -> None:
        """Install the garbage collector's thresholds and callback, and exempt all existing objects with `gc.freeze`."""
        gc.freeze()
        gc.set_threshold(*_THRESHOLDS)
        gc.callbacks.append(self._on_collection)

    def _on_collection(self, phase: str, info: dict[str, int]) -> None:
        """Time a garbage collection, and call `gc.freeze` after a slow one. `phase` is "start" or "stop"."""
        if phase == "start":
            self._began_ns = thread_time_ns()
        elif thread_time_ns() - self._began_ns > _FREEZE_AFTER_NS:
            gc.freeze()
