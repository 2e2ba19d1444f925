"""Waits for replicas to catch up: before a shutdown, a FAILOVER, and the takeover of imported slots.

Each has its own condition and timeout. The conditions are tested after every acknowledgement, fsync and loss of a replica.
The periodic tick covers what else they depend on, such as the cluster's view of a replica.
"""

from collections.abc import Callable, Hashable

from hashslot.node.state.node_io import NodeIO


class ReplicaWaits:
    """The waits in progress, at most one for each owner."""

    def __init__(self, io: NodeIO) -> None:
        """Create an empty registry of the callbacks that wait for replicas to catch up."""
        self._io = io
        self.by_owner: dict[Hashable, tuple[Callable[[], object], Callable[[], None]]] = {}
        self._is_check_scheduled = False

    def start(self, owner: Hashable, is_caught_up: Callable[[], object], done: Callable[[], None]) -> None:
        """Register a wait for replicas: call `done` as soon as `is_caught_up()` is true.

        `done` is never called in the middle of a command or a script. The wait replaces any earlier one of `owner`.
        """
        self.by_owner[owner] = is_caught_up, done
        self.wake()

    def cancel(self, owner: Hashable) -> None:
        """Cancel the wait for replicas that `owner` registered with `start`, if any, without calling its callback."""
        self.by_owner.pop(owner, None)

    def wake(self) -> None:
        """Schedule a check of all pending waits for replicas to catch up, for the next event-loop iteration."""
        if self.by_owner and not self._is_check_scheduled:
            self._is_check_scheduled = True
            self._io.call_later(0, self._finish_satisfied)

    def _finish_satisfied(self) -> None:
        """End each wait whose replicas have caught up, and call its callback, which may cancel or replace other waits."""
        self._is_check_scheduled = False
        for owner in list(self.by_owner):
            if owner in self.by_owner and self.by_owner[owner][0]():
                self.by_owner.pop(owner)[1]()
