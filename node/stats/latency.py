"""The latency monitor (LATENCY): events that stalled the node for at least `latency-monitor-threshold` ms. No I/O.

Each event type keeps its latest samples, at most one per second: the worst of that second.
"""

from collections import deque
from typing import NamedTuple

from hashslot.node.replies.commit_timer import CommitTimer
from hashslot.node.settings.config import Config
from hashslot.node.state.context import Context

_SAMPLES = 160
_COLUMNS = 80
_ROWS = 4
_HEIGHTS = "_o#"
_BELOW = "|"

_ADVICE = {
    "command": (
        "SLOWLOG GET lists the slow commands. Replace commands that read a whole key or database (KEYS, SMEMBERS, "
        "LRANGE 0 -1) with incremental ones: SCAN, SSCAN, HSCAN, ZSCAN."
    ),
    "fast-command": (
        "Commands that are normally fast were delayed: the CPU was busy with other processes, or the machine is swapping. "
        "Run no more nodes than there are CPU cores, and check that memory is not full."
    ),
    "expire-cycle": "Many keys expire at the same time. Add a few seconds of random jitter to their TTLs.",
    "eviction-cycle": "Memory is full, so writes wait for keys to be evicted. Raise maxmemory, or give keys a TTL.",
    "aof-fsync-always": "With `appendfsync always`, every write waits for the disk. Consider `appendfsync everysec`.",
    "commit": "Replies waited for their writes to be safe. The events commit-disk and commit-replica name the cause.",
    "commit-disk": "Replies waited for this node's append-only file. Check what else is using the disk.",
    "commit-replica": "Replies waited for a replica. Check its CPU and its disk, and the network between the two nodes.",
    "aof-write": "Writes to the append-only file are slow. Check what else is using the disk.",
}
"""The advice that LATENCY DOCTOR gives for each event type that this node can report."""


class LatencySample(NamedTuple):
    """The worst latency of an event within one second."""

    time_s: int
    ms: int


class LatencySeries:
    """The recent samples and the all-time maximum of one event type."""

    def __init__(self) -> None:
        """Create an empty history of the latest 160 latency samples of one event type, and its all-time maximum."""
        self.samples: deque[LatencySample] = deque(maxlen=_SAMPLES)
        self.worst_ms = 0

    def add(self, time_s: int, ms: int) -> None:
        """Record a latency of `ms` milliseconds at the Unix time `time_s`. Only the worst sample of each second is kept."""
        self.worst_ms = max(self.worst_ms, ms)
        if self.samples and self.samples[-1].time_s == time_s:
            ms = max(ms, self.samples.pop().ms)
        self.samples.append(LatencySample(time_s, ms))


class LatencyMonitor:
    """A node's latency samples, by event name."""

    def __init__(self, config: Config, context: Context) -> None:
        """Create the store behind the LATENCY commands, with no events recorded yet."""
        self._config, self._context = config, context
        self.events: dict[str, LatencySeries] = {}

    def watch_commits(self, timer: CommitTimer) -> None:
        """Have `timer` report the commits that reach `latency-monitor-threshold`."""
        timer.record_latency = self.record
        timer.set_report_ms(self._config.latency_monitor_threshold)
        self._config.on_change("latency-monitor-threshold", timer.set_report_ms)

    def record(self, event: str, ms: int) -> None:
        """Record that `event` stalled the node for `ms`, if that reaches `latency-monitor-threshold`."""
        threshold_ms = self._config.latency_monitor_threshold
        if threshold_ms and ms >= threshold_ms:
            self.events.setdefault(event, LatencySeries()).add(self._context.now_ms // 1000, ms)

    def reset(self, events: list[str]) -> int:
        """Delete the samples of `events`, or of all events if it is empty. Return how many events had samples."""
        return sum(self.events.pop(event, None) is not None for event in events or list(self.events))

    def format_graph(self, event: str) -> str:
        """Return an ASCII graph of the event's latest samples (LATENCY GRAPH), each labelled with its age."""
        series = self.events[event]
        samples = list(series.samples)[-_COLUMNS:]
        low, high = min(sample.ms for sample in samples), max(sample.ms for sample in samples)
        heights = [_scale_height(sample.ms - low, max(1, high - low)) for sample in samples]
        ages = [_format_age(self._context.now_ms // 1000 - sample.time_s) for sample in samples]
        lines = [f"{event} - high {high} ms, low {low} ms (all time high {series.worst_ms} ms)", "-" * _COLUMNS]
        lines += ["".join(_get_graph_character(height, row) for height in heights) for row in reversed(range(_ROWS))]
        lines.append(" " * len(samples))
        lines += ["".join(age[index : index + 1] or " " for age in ages) for index in range(max(map(len, ages)))]
        return "\n".join(lines) + "\n"

    def format_report(self) -> str:
        """Return the LATENCY DOCTOR report: a summary of the recorded events, with advice."""
        if not self._config.latency_monitor_threshold:
            return (
                "Latency monitoring is disabled. CONFIG SET latency-monitor-threshold 100 records events that stall this "
                "node for 100 ms or more.\n"
            )
        if not self.events:
            return f"No event has stalled this node for {self._config.latency_monitor_threshold} ms or more.\n"
        parts = ["These events have stalled this node:", ""]
        for name, series in sorted(self.events.items(), key=lambda item: -item[1].worst_ms):
            parts.append(f"- {name}: {_format_summary(series)}")
        parts += ["", "Advice:", ""]
        parts += [f"- {name}: {_ADVICE[name]}" for name in self.events if name in _ADVICE]
        return "\n".join(parts) + "\n"


def _format_summary(series: LatencySeries) -> str:
    """Describe an event's frequency and its average and worst latency in one line."""
    samples = series.samples
    mean_ms = sum(sample.ms for sample in samples) / len(samples)
    frequency = "once"
    if len(samples) > 1:
        frequency = f"{len(samples)} times, every {(samples[-1].time_s - samples[0].time_s) / (len(samples) - 1):.1f} s"
    return f"{frequency}; {mean_ms:.0f} ms on average, {series.worst_ms} ms at worst"


def _scale_height(part: int, whole: int) -> int:
    """Scale the fraction `part` / `whole` to the height of a LATENCY GRAPH column, from 0 to 11."""
    steps = _ROWS * len(_HEIGHTS)
    return min(part * steps // whole, steps - 1)


def _get_graph_character(height: int, row: int) -> str:
    """Return the character to draw in `row` (0 is the bottom) of a LATENCY GRAPH column of `height`.

    That is a space above the column, one of `_o#` at its top, and `|` below that. Each row spans three units of height.
    """
    above = height - row * len(_HEIGHTS)
    if above < 0:
        return " "
    return _HEIGHTS[above] if above < len(_HEIGHTS) else _BELOW


def _format_age(seconds: int) -> str:
    """Format `seconds` in the largest unit that fits, such as "3m" or "2d"."""
    for unit, size in (("d", 86400), ("h", 3600), ("m", 60)):
        if seconds >= size:
            return f"{seconds // size}{unit}"
    return f"{seconds}s"
