"""Measure the time from a write to its commit, which no command's own latency includes. No I/O. Hot path.

The writes of one event-loop iteration are one commit. It ends when `ReplyTracker` lets replies reveal them. The disk and the
replicas work at the same time, so the *disk* part lasts until this node's AOF has the writes, and the *replica* part is the
rest. The two add up to the total.
"""

from collections.abc import Callable

from hashslot.node.protocol.histogram import LatencyHistogram
from hashslot.node.replies.reply_tracker import ReplyPolicy, ReplyTracker

COMMIT_EVENTS = ("commit", "commit-disk", "commit-replica")
"""The names of a commit and of its two parts."""
_ON_DISK = int(ReplyPolicy.ON_DISK)
_RING_SIZE = 256
"""While this many commits are open, further ones are not timed. The .pxd file has the same number."""


class CommitStatistics:
    """The commits that have ended: their number, the sums of their parts, and a histogram for each of `COMMIT_EVENTS`."""

    def __init__(self) -> None:
        """Begin with no commits."""
        self.count = self.disk_ns = self.replica_ns = 0
        self.histograms = tuple(LatencyHistogram() for _ in COMMIT_EVENTS)

    def add(self, disk_ns: int, replica_ns: int) -> None:
        """Count a commit with these two parts."""
        self.count += 1
        self.disk_ns += disk_ns
        self.replica_ns += replica_ns
        total, disk, replica = self.histograms
        total.add(disk_ns + replica_ns)
        disk.add(disk_ns)
        replica.add(replica_ns)


class CommitTimer:
    """Times a primary's commits.

    A node that has slept has cold caches. So a commit is only a few numbers in a ring, and the statistics get many at once.

    Attributes:
        clock_ns: The clock of all times.
        record_latency: Receives the events of a slow commit, with their durations in ms.
    """

    def __init__(self, tracker: ReplyTracker) -> None:
        """Create a timer for the limits of `tracker`. Set `clock_ns` before the first commit."""
        self._tracker, self._limits = tracker, tracker.limits
        self._offsets = _create_ring()
        self._started_ns = _create_ring()
        self._stored_ns = _create_ring()
        self._ended_ns = _create_ring()
        self._begun = self._stored = self._ended = self._counted = 0
        """How many commits have reached each stage. Invariant: no number is above the one before it."""
        self._statistics = CommitStatistics()
        self._report_ns = 0
        self.clock_ns: Callable[[], int] = int
        self.record_latency: Callable[[str, int], None] | None = None

    def set_report_ms(self, report_ms: int) -> None:
        """Pass the commits that take at least `report_ms` to `record_latency`, or none if that is 0."""
        self._report_ns = min(report_ms, 1 << 40) * 1_000_000

    def begin(self, offset: int, started_ns: int, now_ns: int) -> None:
        """Time the commit of the stream up to `offset`, which the replicas and the AOF were given from `started_ns` on."""
        if self._begun - self._counted == _RING_SIZE:
            self.collect_statistics()
        if self._begun - self._counted < _RING_SIZE:
            index = self._begun % _RING_SIZE
            self._offsets[index], self._started_ns[index] = offset, started_ns
            self._begun += 1
        self.advance(now_ns)

    def on_limit_changed(self) -> None:
        """Call `advance` if any commit is open."""
        if self._ended < self._begun:
            self.advance(self.clock_ns())

    def advance(self, now_ns: int) -> None:
        """End the disk parts and the commits that the tracker's limits have reached by `now_ns`."""
        on_disk = self._limits[_ON_DISK]
        while self._stored < self._begun and self._offsets[self._stored % _RING_SIZE] <= on_disk:
            index = self._stored % _RING_SIZE
            self._stored_ns[index] = max(now_ns, self._started_ns[index])
            self._stored += 1
        while self._ended < self._stored and self._offsets[self._ended % _RING_SIZE] <= self._tracker.offset:
            index = self._ended % _RING_SIZE
            self._ended_ns[index] = max(now_ns, self._stored_ns[index])
            self._ended += 1
            if 0 < self._report_ns <= now_ns - self._started_ns[index]:
                self._report(index)

    def _report(self, index: int) -> None:
        """Pass the commit at `index` of the ring, and its parts, to `record_latency`."""
        disk_ns, replica_ns = self._measure_parts(index)
        if self.record_latency is not None:
            for event, ns in zip(COMMIT_EVENTS, (disk_ns + replica_ns, disk_ns, replica_ns), strict=True):
                self.record_latency(event, ns // 1_000_000)

    def _measure_parts(self, index: int) -> tuple[int, int]:
        """Return the disk part and the replica part of the commit at `index` of the ring, which has ended."""
        return self._stored_ns[index] - self._started_ns[index], self._ended_ns[index] - self._stored_ns[index]

    def abandon(self) -> None:
        """Forget the open commits, because their offsets may come to stand for another primary's writes."""
        self._begun = self._stored = self._ended

    def collect_statistics(self) -> CommitStatistics:
        """Return the statistics of all commits that have ended."""
        while self._counted < self._ended:
            disk_ns, replica_ns = self._measure_parts(self._counted % _RING_SIZE)
            self._statistics.add(disk_ns, replica_ns)
            self._counted += 1
        return self._statistics

    def reset_stats(self) -> None:
        """Forget the commits that have ended."""
        self._statistics, self._counted = CommitStatistics(), self._ended


def _create_ring() -> list[int]:
    """Return a ring of zeros. The compiled module copies it into a C array."""
    return [0] * _RING_SIZE
