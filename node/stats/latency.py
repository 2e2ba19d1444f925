"""LATENCY: when something held this node up for longer than `latency-monitor-threshold`, and what that may mean. No I/O.

Each kind of event has its last samples, one a second at the most: the worst of it.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from hashslot.node.stats.interfaces import Node

_SAMPLES = 160
_COLUMNS = 80
_ROWS = 4
_HEIGHTS = "_o#"
_BELOW = "|"

_ADVICE = {
    "command": (
        "SLOWLOG GET lists the slow commands. Those that go through a whole key or database (KEYS, SMEMBERS, LRANGE 0 -1) "
        "can be asked in pieces: SCAN, SSCAN, HSCAN, ZSCAN."
    ),
    "fast-command": (
        "Commands that take no time by themselves were late: the processor was busy elsewhere, or the machine swaps. See "
        "that no more nodes run than there are processors, and that memory is not full."
    ),
    "expire-cycle": "Many keys expire at the same moment. Add a few random seconds to their time to live.",
    "eviction-cycle": "Memory is full, and writes wait until keys are evicted. Raise maxmemory, or let keys expire.",
    "aof-fsync-always": "With `appendfsync always` each write waits for the disk. With `appendfsync everysec` none does.",
    "aof-write": "The disk takes long to take the append-only file. See what else writes to it.",
}
"""By event: what can be done. Each is an event that this node may report."""


class LatencySample(NamedTuple):
    """The worst of one second."""

    time_s: int
    ms: int


class LatencySeries:
    """What is known of one event."""

    def __init__(self) -> None:
        self.samples: deque[LatencySample] = deque(maxlen=_SAMPLES)
        self.worst_ms = 0

    def add(self, time_s: int, ms: int) -> None:
        """It happened, for so long."""
        self.worst_ms = max(self.worst_ms, ms)
        if self.samples and self.samples[-1].time_s == time_s:
            ms = max(ms, self.samples.pop().ms)
        self.samples.append(LatencySample(time_s, ms))


class LatencyMonitor:
    """All events of a node, by name."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.events: dict[str, LatencySeries] = {}

    def record(self, event: str, ms: int) -> None:
        """This node did nothing else for so long. It counts from the threshold on."""
        threshold_ms = self._node.config.latency_monitor_threshold
        if threshold_ms and ms >= threshold_ms:
            self.events.setdefault(event, LatencySeries()).add(self._node.now_ms // 1000, ms)

    def reset(self, events: list[str]) -> int:
        """Drop what is known of these events, or of all. Returns of how many something was."""
        return sum(self.events.pop(event, None) is not None for event in events or list(self.events))

    def format_graph(self, event: str) -> str:
        """The last samples of an event as a picture, each with its age below it, from top to bottom."""
        series = self.events[event]
        samples = list(series.samples)[-_COLUMNS:]
        low, high = min(one.ms for one in samples), max(one.ms for one in samples)
        heights = [_scale_height(one.ms - low, max(1, high - low)) for one in samples]
        ages = [_format_age(self._node.now_ms // 1000 - one.time_s) for one in samples]
        lines = [f"{event} - high {high} ms, low {low} ms (all time high {series.worst_ms} ms)", "-" * _COLUMNS]
        lines += ["".join(_get_graph_character(height, row) for height in heights) for row in reversed(range(_ROWS))]
        lines.append(" " * len(samples))
        lines += ["".join(age[at : at + 1] or " " for age in ages) for at in range(max(map(len, ages)))]
        return "\n".join(lines) + "\n"

    def format_report(self) -> str:
        """What has happened, and what can be done about it, in sentences."""
        if not self._node.config.latency_monitor_threshold:
            return (
                "Latency is not monitored. CONFIG SET latency-monitor-threshold 100 notes whatever holds this node up for a "
                "tenth of a second.\n"
            )
        if not self.events:
            return f"Nothing has held this node up for {self._node.config.latency_monitor_threshold} ms or more.\n"
        parts = ["These events have held this node up:", ""]
        for name, series in sorted(self.events.items(), key=lambda item: -item[1].worst_ms):
            parts.append(f"- {name}: {_format_summary(series)}")
        parts += ["", "What can be done:", ""]
        parts += [f"- {name}: {_ADVICE[name]}" for name in self.events if name in _ADVICE]
        return "\n".join(parts) + "\n"


def _format_summary(series: LatencySeries) -> str:
    samples = series.samples
    mean_ms = sum(one.ms for one in samples) / len(samples)
    often = "once"
    if len(samples) > 1:
        often = f"{len(samples)} times, every {(samples[-1].time_s - samples[0].time_s) / (len(samples) - 1):.1f} s"
    return f"{often}; {mean_ms:.0f} ms on average, {series.worst_ms} ms at worst"


def _scale_height(part: int, whole: int) -> int:
    """From 0 to the number of steps that a column has, less one."""
    steps = _ROWS * len(_HEIGHTS)
    return min(part * steps // whole, steps - 1)


def _get_graph_character(height: int, row: int) -> str:
    """What a column of this height shows in a row, counted from below."""
    above = height - row * len(_HEIGHTS)
    if above < 0:
        return " "
    return _HEIGHTS[above] if above < len(_HEIGHTS) else _BELOW


def _format_age(seconds: int) -> str:
    """In the largest unit of which there is one."""
    for unit, size in (("d", 86400), ("h", 3600), ("m", 60)):
        if seconds >= size:
            return f"{seconds // size}{unit}"
    return f"{seconds}s"
