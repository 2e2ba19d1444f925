"""Background work that keeps the process close to `used_memory`: closing idle JSON documents, forgetting the field expiry
times of deleted hashes, compacting the native heap, and returning free memory to the operating system. None of it
decides what is evicted.
"""

from collections.abc import Callable, Sequence

from hashslot.node.keyspace.database import Database
from hashslot.node.memory.accounting import Accounting
from hashslot.node.memory.process import read_resident_bytes, trim_heap
from hashslot.node.state.node_io import NodeIO
from hashslot.node.state.scheduler import STEP_NS
from hashslot.node.types.documents.json import OPEN_DOCUMENTS

_TRIM_EVERY_TICKS = 10
_TRIM_MIN_BYTES = 4 << 20


class MemoryReleaser:
    """Releases memory in slices of about a millisecond."""

    def __init__(self, accounting: Accounting, databases: Sequence[Database], io: NodeIO) -> None:
        """Create the object that returns the node's unused memory to the operating system in background steps."""
        self._accounting, self._databases, self._io = accounting, databases, io
        self._ticks = 0
        self._least_slack: int | None = None
        """The least by which the process has exceeded `used_memory` since the C library's heap was last trimmed."""
        self._most_output = 0
        """The most output that has been queued for clients since its memory was last returned."""

    def tick(self, used: int, output: int) -> None:
        """Convert idle JSON documents to text and return free memory to the system, when that is due.

        `used` is `used_memory`, and `output` the bytes that are queued for clients. Called periodically.
        """
        OPEN_DOCUMENTS.begin_round()
        for database in self._databases:
            database.check_field_schedule()
        if (delay_ms := self._run_slice()) is not None:
            self._io.scheduler.start(self._run_slice, delay_ms)
        self._ticks += 1
        self._most_output = max(self._most_output, output)
        if self._ticks % _TRIM_EVERY_TICKS == 0:
            self._release_sent_output(output)
            self._trim_if_grown(used)

    def _run_slice(self) -> int | None:
        """Spend one time slice on each kind of background work.

        Returns the delay in ms until the next slice, or None if no work is left.
        """
        io = self._io
        if OPEN_DOCUMENTS.has_candidates:
            until_ns = io.ticks_ns() + STEP_NS
            while OPEN_DOCUMENTS.close_if_idle() and io.ticks_ns() < until_ns:
                pass
            self._accounting.recheck_documents()
        if self._repeat(self._sweep_step) or self._repeat(self._accounting.release_step):
            return 0  # Without a delay, the scheduler's share grows with the load that frees the memory.
        return 1 if OPEN_DOCUMENTS.has_candidates else None

    def _sweep_step(self) -> bool:
        """Remove a few deleted hashes from a schedule of field expiry. Return whether there is more to do."""
        return any(database.sweep_field_schedule() for database in self._databases)

    def _repeat(self, step: Callable[[], bool]) -> bool:
        """Call `step` for one time slice, or until it returns False. Return whether it has more to do."""
        until_ns = self._io.ticks_ns() + STEP_NS
        while step():
            if self._io.ticks_ns() >= until_ns:
                return True
        return False

    def _release_sent_output(self, output: int) -> None:
        """Return the free memory if the queued `output` has fallen by a few megabytes.

        `_trim_if_grown` cannot notice that: it has taken the buffers for slack that a trim does not remove.
        """
        if self._most_output - output > _TRIM_MIN_BYTES:
            self._most_output = output
            self._io.release_unused_memory()

    def _trim_if_grown(self, used: int) -> None:
        """Have the C library return its free memory if a few more megabytes of the process are unused than before.

        It would otherwise keep the space of deleted large values, which small values cannot reuse.
        """
        slack = read_resident_bytes() - used
        if self._least_slack is None or slack < self._least_slack:
            self._least_slack = slack
        elif slack - self._least_slack > _TRIM_MIN_BYTES:
            trim_heap()
            self._least_slack = read_resident_bytes() - used
