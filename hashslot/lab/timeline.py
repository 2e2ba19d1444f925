"""Derives timeline events from consecutive cluster samples, and measures slot outages. No I/O."""

from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from hashslot.cluster.outage_advice import explain_wait
from hashslot.cluster.slots import format_range, slots_to_ranges
from hashslot.formats.quantities import format_count
from hashslot.gossip.detector import quorum
from hashslot.health.observed import ObservedNode
from hashslot.lab.samples import ClusterSample

_MAX_RANGES_SHOWN = 4
_MAX_REDIRECT_WINDOW_S = 10
_EVENT_ORDER = (
    "joined", "silent", "responding", "suspected", "failed", "clusterdown", "error", "election", "votes", "elected",
    "follows", "moving", "moved", "back", "left",
)  # fmt: skip
"""Events detected in the same sample are sorted by kind in this order, which is usually the order of cause and effect."""
_PUBLISHED_KINDS = {"responding": "back", "clusterdown": "silent", "election": "votes"}
"""Kinds that exist only for sorting, and the kinds under which they appear in frames."""


class LabEvent(Struct, frozen=True):
    """One line of the timeline. `at_s` is in seconds since the lab started; the page colors the line by `kind`."""

    at_s: float
    kind: str
    text: str


def detect_events(before: ClusterSample, after: ClusterSample) -> list[LabEvent]:
    """Compare two polls of the cluster, and return timeline events for what changed from `before` to `after`.

    Examples are a node failing, a replica being promoted and slots moving. Causes are sorted before their effects.
    """
    events = [
        LabEvent(round(after.at_s, 2), kind, text)
        for node, current in after.nodes.items()
        for kind, text in _describe_node_changes(before, after, before.nodes.get(node), current)
    ]
    events += [
        LabEvent(round(after.at_s, 2), kind, text)
        for kind, text in _describe_cluster_state_changes(before, after)
        if before.nodes
    ]
    names = {item.name for item in after.nodes.values()}
    departed = [item for node, item in before.nodes.items() if node not in after.nodes and item.name not in names]
    events += [LabEvent(round(after.at_s, 2), "left", f"{item.name} has left the cluster") for item in departed]
    events += [
        LabEvent(
            round(after.at_s, 2),
            "moved",
            f"{_format_slots(slots)} moved from {_format_node(after, old)} to {_format_node(after, new)}",
        )
        for (old, new), slots in find_owner_changes(before, after).items()
    ]
    started = group_by_route({slot: route for slot, route in after.moving.items() if slot not in before.moving})
    events += [
        LabEvent(
            round(after.at_s, 2),
            "moving",
            f"{_format_slots(slots)} migrating from {_format_node(after, old)} to {_format_node(after, new)}",
        )
        for (old, new), slots in started.items()
    ]
    if (problem := explain_missing_majority(after)) and problem != explain_missing_majority(before):
        events.append(LabEvent(round(after.at_s, 2), "error", problem))
    events.sort(key=lambda event: _EVENT_ORDER.index(event.kind))
    return [replace(event, kind=_PUBLISHED_KINDS.get(event.kind, event.kind)) for event in events]


def explain_missing_majority(sample: ClusterSample) -> str:
    """Return why no replica can replace a dead primary, if too few primaries are left to elect it, and otherwise ""."""
    owners = sample.slot_counts.keys()
    dead = [node for node in owners if node in sample.flags and not sample.nodes[node].is_reachable]
    has_undecided = any("fail" not in sample.flags[node] for node in dead)
    left = len(owners) - len(dead)
    if not has_undecided or left >= quorum(len(owners)):
        return ""
    return (
        f"no replica can be elected: that takes the votes of {quorum(len(owners))} of the {len(owners)} primaries, and "
        f"{format_count(left, 'primary is', 'primaries are')} left. Bring one back, or run CLUSTER FAILOVER TAKEOVER."
    )


def _describe_node_changes(
    before: ClusterSample, after: ClusterSample, previous: ObservedNode | None, current: ObservedNode
) -> Iterator[tuple[str, str]]:
    """Yield a timeline event, as (kind, text), for each change in a node's reachability, failure flags, votes or role.

    `before` and `after` are consecutive polls of the cluster. `previous` is the node's state in `before` (None if the
    node is new), and `current` is its state in `after`.
    """
    if previous is None:
        if any(item.name == current.name for item in before.nodes.values()):
            yield "joined", f"{current.name} is a new node, with another ID"
        elif before.nodes:
            yield "joined", f"{current.name} has joined the cluster"
        return
    yield from _describe_health_changes(before, after, previous, current)
    yield from _describe_failover_steps(after, previous, current)


def _describe_health_changes(
    before: ClusterSample, after: ClusterSample, previous: ObservedNode, current: ObservedNode
) -> Iterator[tuple[str, str]]:
    """Yield an event for each change in whether a node responds, is suspected or is marked as failed."""
    if previous.is_reachable and not current.is_reachable:
        yield "silent", f"{current.name} is not responding"
    if current.is_reachable and not previous.is_reachable:
        yield "responding", f"{current.name} is responding again"
    old_flags, flags = before.flags.get(current.id, {}), after.flags.get(current.id, {})
    if "fail?" in flags and not old_flags:
        yield "suspected", f"{current.name} is suspected (PFAIL) by {_format_node(after, flags['fail?'])}"
    if "fail" in flags and "fail" not in old_flags:
        yield "failed", f"{current.name} is marked as failed (FAIL) by a majority"
    if old_flags and not flags:
        yield "back", f"{current.name} is no longer flagged as failing"


def _describe_failover_steps(
    after: ClusterSample, previous: ObservedNode, current: ObservedNode
) -> Iterator[tuple[str, str]]:
    """Yield an event if a node has requested or granted votes, has been promoted, or follows another primary."""
    if previous.is_reachable and current.vote_requests > previous.vote_requests:
        yield "election", f"{current.name} requests failover votes"
    if previous.is_reachable and current.votes > previous.votes:
        yield "votes", f"{current.name} grants its vote"
    if current.entry.is_primary and not previous.entry.is_primary:
        slots = after.slot_counts.get(current.entry.id, 0)
        yield (
            "elected",
            f"{current.name} is promoted to primary, with {slots:,} slots and epoch {current.entry.config_epoch}",
        )
    if not current.entry.is_primary and current.entry.primary != previous.entry.primary:
        yield "follows", f"{current.name} is now a replica of {_format_node(after, current.entry.primary or '')}"


def _describe_cluster_state_changes(before: ClusterSample, after: ClusterSample) -> Iterator[tuple[str, str]]:
    """Yield timeline events, as (kind, text), for nodes whose `cluster_state` left or returned to "ok" between two polls.

    A node that was not responding in `before` is not listed as recovered; `_describe_node_changes` reports that.
    """
    previous_states = {node: node_sample.state for node, node_sample in before.nodes.items()}
    changed = [
        (node, node_sample)
        for node, node_sample in after.nodes.items()
        if node_sample.is_reachable and node in before.nodes and node_sample.state != previous_states[node]
    ]
    down = [node_sample.name for _, node_sample in changed if node_sample.state != "ok"]
    if down:
        yield "clusterdown", f"{_format_subject_and_verb(down, 'reports', 'report')} CLUSTERDOWN"
    recovered = [
        node_sample.name for node, node_sample in changed if node_sample.state == "ok" and previous_states.get(node)
    ]
    if recovered:
        yield "back", f"{_format_subject_and_verb(recovered, 'serves', 'serve')} requests again"


def _format_subject_and_verb(names: Sequence[str], singular_verb: str, plural_verb: str) -> str:
    """Return "<name> <singular_verb>" for one name, or "<count> nodes <plural_verb>" for several."""
    return f"{names[0]} {singular_verb}" if len(names) == 1 else f"{len(names)} nodes {plural_verb}"


def _format_node(sample: ClusterSample, node: str) -> str:
    """Return the `host:port` of the node with ID `node`, or a shortened ID if it is not in `sample`."""
    node_sample = sample.nodes.get(node)
    return node_sample.name if node_sample is not None else node[:8] or "no owner"


def find_owner_changes(before: ClusterSample, after: ClusterSample) -> dict[tuple[str, str], list[int]]:
    """Return the slots that migrated between the samples, grouped by `(old owner ID, new owner ID)`.

    The slots of a promoted replica are left out, because a failover moves no data.
    """
    if not before.nodes or before.owners == after.owners:
        return {}
    owners = enumerate(zip(before.owners, after.owners, strict=True))
    replicas = {node for node, node_sample in before.nodes.items() if not node_sample.entry.is_primary}
    return group_by_route({slot: (old, new) for slot, (old, new) in owners if old != new and new not in replicas})


def group_by_route(moving: Mapping[int, tuple[str, str]]) -> dict[tuple[str, str], list[int]]:
    """Invert a mapping of slot to `(source ID, target ID)`: return the sorted slots of each pair."""
    routes: dict[tuple[str, str], list[int]] = {}
    for slot in sorted(moving):
        routes.setdefault(moving[slot], []).append(slot)
    return routes


def _format_slots(slots: Collection[int]) -> str:
    """Format `slots` for an event, such as "slot 7" or "slots 0-99, 200 (101)". Long lists are shortened."""
    ranges = slots_to_ranges(slots)
    text = ", ".join(map(format_range, ranges[:_MAX_RANGES_SHOWN])) + (", ..." if len(ranges) > _MAX_RANGES_SHOWN else "")
    return f"slot {text}" if len(slots) == 1 else f"slots {text} ({len(slots):,})"


class OutageTracker:
    """Measures how long slots have no serving owner. The precision is limited by the sampling interval."""

    def __init__(self) -> None:
        """Start tracking slot outages, with every slot considered available."""
        self._since: dict[int, float] = {}
        """The unavailable slots, each with the time of the last sample in which it was still served."""
        self._last_sample_s = 0.0
        """The time of the previous sample."""
        self.longest_s = 0.0
        self.last_s = 0.0
        """The duration of the last outage. Of outages that overlap, the longest counts."""
        self._last_end_s = 0.0

    @property
    def unavailable_slot_count(self) -> int:
        """The number of slots that currently have no serving owner."""
        return len(self._since)

    def on_sample(self, sample: ClusterSample) -> list[LabEvent]:
        """Record which slots have no serving owner in `sample`, the latest poll of the cluster.

        Returns a timeline event, with the outage's duration, for each group of slots that is served again.
        """
        previous_s = self._last_sample_s or sample.at_s
        self._last_sample_s = sample.at_s
        down = sample.unserved_ranges
        if not down and not self._since:
            return []
        unavailable = {slot for start, end in down for slot in range(start, end + 1)}
        recovered: dict[float, list[int]] = {}
        for slot, since_s in self._since.items():
            if slot not in unavailable:
                recovered.setdefault(since_s, []).append(slot)
        events = []
        for since_s, slots in sorted(recovered.items(), reverse=True):
            duration_s = sample.at_s - since_s
            self.last_s = max(self.last_s, duration_s) if since_s < self._last_end_s else duration_s
            self.longest_s = max(self.longest_s, duration_s)
            self._last_end_s = sample.at_s
            events.append(
                LabEvent(round(sample.at_s, 2), "outage", f"{_format_slots(slots)} unavailable for {duration_s:.2f} s")
            )
        self._since = {slot: self._since.get(slot, previous_s) for slot in unavailable}
        return events


class WaitTracker:
    """Reports each node of a synchronous shard that starts to wait for other nodes."""

    def __init__(self) -> None:
        """Create an empty record of why each synchronous node is waiting, so that only changes reach the timeline."""
        self._explanations: dict[str, tuple[str, str] | None] = {}

    def on_node_stats(self, at_s: float, sample: ClusterSample, node: str, stats: ObservedNode) -> list[LabEvent]:
        """Return a timeline event if `stats` show that the synchronous `node` has a new reason to wait.

        Otherwise the list is empty. The event gives the reason and the remedy.
        """
        explanation = explain_wait(stats.sync_mode, [_format_node(sample, other) for other in stats.sync_waiting_for])
        previous = self._explanations.get(node)
        self._explanations[node] = explanation
        if explanation is None or explanation == previous:
            return []
        return [LabEvent(round(at_s, 2), "failed", f"{_format_node(sample, node)} {explanation[0]}: {explanation[1]}")]


class RedirectTracker:
    """Batches the load generator's redirects into one event, emitted after a second without redirects or
    after ten seconds.
    """

    def __init__(self) -> None:
        """Start counting the load generator's MOVED and ASK redirects from zero."""
        self._reported = self._last = (0, 0)
        self._seconds = 0

    def on_counts(self, at_s: float, moved: int, ask: int) -> list[LabEvent]:
        """Record the load generator's total `moved` and `ask` redirect counts at time `at_s`. Call once per second.

        Returns an empty list, or one timeline event that sums up a burst of redirects. A burst is reported after a
        second without new redirects, or when it has lasted ten seconds.
        """
        current = (moved, ask)
        before, self._last = self._last, current
        self._seconds = self._seconds + 1 if current != self._reported else 0
        if current == self._reported or (current != before and self._seconds < _MAX_REDIRECT_WINDOW_S):
            return []
        self._seconds = 0
        parts = zip(("MOVED", "ASK"), current, self._reported, strict=True)
        summary = " and ".join(f"{count - reported:,} {name}" for name, count, reported in parts if count > reported)
        self._reported = current
        return [LabEvent(round(at_s, 2), "redirects", f"the load generator was redirected: {summary}")]
