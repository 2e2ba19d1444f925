"""Record a simulated cluster's timeline: its events, the state of each host over time, and the writes that were lost."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import TYPE_CHECKING

from hashslot.cluster import events
from hashslot.gossip.events import Level
from hashslot.simulation.nodes import SimNode

if TYPE_CHECKING:
    from hashslot.simulation.client_world import ClientWorld

_NODE_ID = re.compile(r"\b([0-9a-f]{40})\b(?: \(\w*\))?")
_RECORDED_LEVELS = (Level.NOTICE, Level.WARNING)
ELECTION_WON, ACKNOWLEDGES = "Failover election won", "acknowledges"
"""How the events for a won election and for lost writes begin."""

SERVES, STOPPED, EMPTY = "serves slots", "cluster down", "no slots"
REPLICA, PAUSED, DOWN = "replica", "paused", "down"


@dataclass(frozen=True, slots=True)
class TimelineEvent:
    """One event of the timeline. `host` is "" for events of the network."""

    time_ms: int
    host: str
    text: str
    is_major: bool = False
    """Whether it is the start or end of an injected fault, or a won election."""


@dataclass(slots=True)
class Timeline:
    """The recorded history of a run, independent of its cluster.

    `lanes` maps each host to its (time in ms, state) changes.
    """

    events: list[TimelineEvent] = field(default_factory=list)
    lanes: dict[str, list[tuple[int, str]]] = field(default_factory=dict)
    length_ms: int = 0
    partitions: dict[str, list[tuple[int, int]]] = field(default_factory=dict)
    """For each host, the (start, end) times in ms between which it is partitioned from the largest group of hosts."""
    silences: dict[str, list[tuple[int, int]]] = field(default_factory=dict)
    """For each host, the (start, end) times in ms between which it serves slots but acknowledges no write."""
    lost_writes: dict[str, list[int]] = field(default_factory=dict)
    """For each host, the times in ms at which it acknowledged the writes that are lost."""

    def merge_events(self, major: bool | None = None) -> list[tuple[int, list[str], str]]:
        """Return the (time in ms, hosts, text) of the events in order, merging those that differ only in their host.

        `major` selects the events with that value of `is_major`. Each host's lost writes are one more major event.
        """
        losses = [
            TimelineEvent(times[0], name, _describe_lost_writes(times), is_major=True)
            for name, times in self.lost_writes.items()
        ]
        hosts: dict[tuple[int, str], dict[str, None]] = {}
        for event in sorted([*self.events, *losses], key=lambda event: event.time_ms):
            if major in (None, event.is_major):
                hosts.setdefault((event.time_ms, event.text), {})[event.host] = None
        return [(time_ms, list(names), text) for (time_ms, text), names in hosts.items()]


def _describe_lost_writes(times: Sequence[int]) -> str:
    """Return the event text for lost writes that were acknowledged at `times`, in ms."""
    if len(times) == 1:
        return f"{ACKNOWLEDGES} a write that is later lost"
    return f"{ACKNOWLEDGES} {len(times):,} writes that are later lost, the last at {times[-1] / 1000:.3f} s"


class TimelineRecorder:
    """Records the log lines and host states of `cluster` by installing its `watch` and `after_step` hooks."""

    def __init__(self, cluster: ClientWorld) -> None:
        """Start recording `cluster`."""
        self._cluster = cluster
        self._acknowledgements: dict[int, tuple[str, int]] = {}
        """For each acknowledged write, the host that acknowledged it and when."""
        self._partitioned_pairs: set[frozenset[str]] = set()
        self._partitioned_hosts: list[tuple[int, set[str]]] = []
        """Each change of the set of partitioned hosts, with its time."""
        self.timeline = Timeline()
        for host in cluster.hosts:
            self.timeline.lanes[host.name] = [(0, _classify_host(host))]
        cluster.watch = self._record_log_lines
        cluster.after_step = self.record_state

    def finish(self) -> Timeline:
        """Return the recorded timeline, with the current simulated time as its end."""
        timeline, end_ms = self.timeline, self._cluster.time_ms
        timeline.length_ms = end_ms
        timeline.partitions, timeline.silences, timeline.lost_writes = {}, {}, {}
        for (since_ms, names), (until_ms, _) in pairwise([*self._partitioned_hosts, (end_ms, set())]):
            for name in sorted(names):
                timeline.partitions.setdefault(name, []).append((since_ms, until_ms))
        for value in self._cluster.find_lost_writes():
            if value in self._acknowledgements:
                name, time_ms = self._acknowledgements[value]
                timeline.lost_writes.setdefault(name, []).append(time_ms)
        timeline.silences = {name: spans for name in timeline.lanes if (spans := self._find_silences(name))}
        return timeline

    def _find_silences(self, name: str) -> list[tuple[int, int]]:
        """Return the (start, end) times between which the host `name` serves slots but acknowledges no write."""
        shortest_ms = self._cluster.min_outage_ms
        times = [time_ms for host, time_ms in self._acknowledgements.values() if host == name]
        spans = []
        for (since_ms, state), (until_ms, _) in pairwise([*self.timeline.lanes[name], (self.timeline.length_ms, "")]):
            if state == SERVES:
                edges = [since_ms, *(time_ms for time_ms in times if since_ms < time_ms < until_ms), until_ms]
                spans += [(start_ms, end_ms) for start_ms, end_ms in pairwise(edges) if end_ms - start_ms >= shortest_ms]
        return spans

    def record_event(self, name: str, text: str) -> None:
        """Add the start or end of a fault, described by `text`, for the host `name` at the current time."""
        self.timeline.events.append(TimelineEvent(self._cluster.time_ms, name, text, is_major=True))
        self._record_partitions()

    def record_acknowledgement(self, host: SimNode, value: int) -> None:
        """Record that `host` has just acknowledged the client write `value`."""
        self._acknowledgements[value] = host.name, self._cluster.time_ms

    def _record_partitions(self) -> None:
        """Record which hosts are partitioned, if that has changed: all but the largest group, or all if groups tie."""
        pairs = self._cluster.network.partitioned_pairs
        if pairs == self._partitioned_pairs:
            return
        self._partitioned_pairs = set(pairs)
        hosts = self.timeline.lanes
        unreachable = {name: frozenset(other for other in hosts if frozenset((name, other)) in pairs) for name in hosts}
        fewest = min(map(len, unreachable.values()))
        has_largest_group = len({others for others in unreachable.values() if len(others) == fewest}) == 1
        names = {name for name, others in unreachable.items() if len(others) > fewest or not has_largest_group}
        self._partitioned_hosts.append((self._cluster.time_ms, names))

    def record_state(self, host: SimNode) -> None:
        """Record the current state of `host` (serving, replica, down and so on) in the timeline, if it has changed."""
        lane, state = self.timeline.lanes[host.name], _classify_host(host)
        if lane[-1][1] != state:
            lane.append((self._cluster.time_ms, state))
        self._record_partitions()

    def _record_log_lines(self, node: SimNode, cause: events.Event | None, effects: Sequence[events.Effect]) -> None:
        """Add the notice and warning messages that `node` has just logged to the timeline.

        They are the `Log` items in `effects`, the output of one state machine step. `cause` is unused.
        """
        for effect in effects:
            if isinstance(effect, events.Log) and effect.level in _RECORDED_LEVELS:
                text = self._replace_node_ids(effect.text)
                self.timeline.events.append(TimelineEvent(self._cluster.time_ms, node.name, text, ELECTION_WON in text))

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
