"""Record a simulated cluster's timeline: its events, and the state of each host over time."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from hashslot.cluster import events
from hashslot.gossip.events import Level
from hashslot.simulation.compat import with_old_names
from hashslot.simulation.nodes import SimNode

if TYPE_CHECKING:
    from hashslot.simulation.cluster import SimulatedCluster

_NODE_ID = re.compile(r"\b([0-9a-f]{40})\b(?: \(\w*\))?")
_RECORDED_LEVELS = (Level.NOTICE, Level.WARNING)

SERVES, STOPPED, EMPTY = "serves slots", "cluster down", "no slots"
REPLICA, PAUSED, DOWN = "replica", "paused", "down"


@dataclass(frozen=True, slots=True)
class TimelineEvent:
    """One event of the timeline. `host` is "" for events of the network."""

    time_ms: int
    host: str
    text: str


@with_old_names
@dataclass(slots=True)
class Timeline:
    """The recorded history of a run, independent of its cluster.

    `lanes` maps each host to its (time in ms, state) changes.
    """

    events: list[TimelineEvent] = field(default_factory=list)
    lanes: dict[str, list[tuple[int, str]]] = field(default_factory=dict)
    length_ms: int = 0


class TimelineRecorder:
    """Records the log lines and host states of `cluster` by installing its `watch` and `after_step` hooks."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        """Start recording the log lines and host states of `cluster`, by setting its `watch` and `after_step` hooks."""
        self._cluster = cluster
        self.timeline = Timeline()
        for host in cluster.hosts:
            self.timeline.lanes[host.name] = [(0, _classify_host(host))]
        cluster.watch = self._record_log_lines
        cluster.after_step = self.record_state

    def finish(self) -> Timeline:
        """Return the recorded timeline, after marking the current simulated time as its end."""
        self.timeline.length_ms = self._cluster.time_ms
        return self.timeline

    def record_event(self, name: str, text: str) -> None:
        """Add the event `text` for the host `name` at the current time."""
        self.timeline.events.append(TimelineEvent(self._cluster.time_ms, name, text))

    def record_state(self, host: SimNode) -> None:
        """Record the current state of `host` (serving, replica, down and so on) in the timeline, if it has changed."""
        lane, state = self.timeline.lanes[host.name], _classify_host(host)
        if lane[-1][1] != state:
            lane.append((self._cluster.time_ms, state))

    def _record_log_lines(self, node: SimNode, cause: events.Event | None, effects: Sequence[events.Effect]) -> None:
        """Add the notice and warning messages that `node` has just logged to the timeline.

        They are the `Log` items in `effects`, the output of one state machine step. `cause` is unused.
        """
        for effect in effects:
            if isinstance(effect, events.Log) and effect.level in _RECORDED_LEVELS:
                self.record_event(node.name, self._replace_node_ids(effect.text))

    def _replace_node_ids(self, text: str) -> str:
        """Replace the node IDs in a log line with host names, and shorten unknown IDs."""
        names = {str(host.id): host.name for host in self._cluster.hosts}
        return _NODE_ID.sub(lambda match: names.get(str(match[1]), str(match[1])[:8]), text)


def _classify_host(host: SimNode) -> str:
    """Return the timeline state of `host`, such as `SERVES`, `REPLICA` or `DOWN`."""
    cluster = host.cluster
    if not host.running:
        return DOWN
    if host.paused_events is not None:
        return PAUSED
    if cluster.myself.is_replica:
        return REPLICA
    if not cluster.myself.slot_count:
        return EMPTY
    return SERVES if cluster.ok else STOPPED


__all__ = ["DOWN", "EMPTY", "PAUSED", "REPLICA", "SERVES", "STOPPED", "TimelineEvent", "TimelineRecorder", "Timeline"]
