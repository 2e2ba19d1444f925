"""What happened between two looks at a cluster, in words, and for how long slots had no owner that worked. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec import Struct

from hashslot.cluster.slots import format_range, slots_to_ranges
from hashslot.lab.samples import ClusterSample, NodeSample

_MAX_RANGES_SHOWN = 4
_MAX_REDIRECT_WINDOW_S = 10
_EVENT_ORDER = ("silent", "suspected", "failed", "votes", "elected", "follows", "moved", "back", "joined", "left", "moving")
"""What is seen at once has mostly happened in this order."""


class TimelineEvent(Struct, frozen=True):
    """One line of the time line. at_s: seconds since the lab began. kind: what a page colours it by."""

    at_s: float
    kind: str
    text: str


def detect_events(before: ClusterSample, after: ClusterSample) -> list[TimelineEvent]:
    """What has changed, in the order in which it is understood best."""
    told = [
        TimelineEvent(round(after.at_s, 2), kind, text)
        for node, now in after.nodes.items()
        for kind, text in _describe_node_changes(before, after, before.nodes.get(node), now)
    ]
    told += [
        TimelineEvent(round(after.at_s, 2), kind, text)
        for kind, text in _describe_cluster_state_changes(before, after)
        if before.nodes
    ]
    gone = [one for node, one in before.nodes.items() if node not in after.nodes]
    told += [TimelineEvent(round(after.at_s, 2), "left", f"{one.name} has left the cluster") for one in gone]
    told += [
        TimelineEvent(
            round(after.at_s, 2),
            "moved",
            f"{_format_slots(slots)} went from {_format_node(after, old)} to {_format_node(after, new)}",
        )
        for (old, new), slots in find_owner_changes(before, after).items()
    ]
    opened = group_by_route({slot: way for slot, way in after.moving.items() if slot not in before.moving})
    told += [
        TimelineEvent(
            round(after.at_s, 2),
            "moving",
            f"{_format_slots(slots)} on the way from {_format_node(after, old)} to {_format_node(after, new)}",
        )
        for (old, new), slots in opened.items()
    ]
    return sorted(told, key=lambda one: _EVENT_ORDER.index(one.kind))


def _describe_node_changes(
    before: ClusterSample, after: ClusterSample, then: NodeSample | None, now: NodeSample
) -> Iterator[tuple[str, str]]:
    if then is None:
        if before.nodes:
            yield "joined", f"{now.name} has joined the cluster"
        return
    if then.is_responding and not now.is_responding:
        yield "silent", f"{now.name} does not answer"
    if now.is_responding and not then.is_responding:
        yield "back", f"{now.name} answers again"
    if "fail?" in now.flags and not then.flags & {"fail?", "fail"}:
        yield (
            "suspected",
            f"{now.name} is suspected by {_format_node(after, now.suspected_by)}, which gets no answer from it",
        )
    if "fail" in now.flags and "fail" not in then.flags:
        yield "failed", f"{now.name} has failed: a majority agrees"
    if then.flags and not now.flags:
        yield "back", f"{now.name} is trusted again"
    if now.cluster_info.vote_requests > then.cluster_info.vote_requests:
        yield "votes", f"{now.name} asks for votes"
    if now.cluster_info.votes > then.cluster_info.votes:
        yield "votes", f"{now.name} votes"
    if now.entry.is_primary and not then.entry.is_primary:
        slots = after.slot_counts.get(now.entry.id, 0)
        yield "elected", f"{now.name} is a primary now, with {slots:,} slots and epoch {now.entry.config_epoch}"
    if not now.entry.is_primary and now.entry.primary != then.entry.primary:
        yield "follows", f"{now.name} follows {_format_node(after, now.entry.primary or '')} now"


def _describe_cluster_state_changes(before: ClusterSample, after: ClusterSample) -> Iterator[tuple[str, str]]:
    """Which nodes take the cluster for down since the last look, and which serve again.

    A node that was silent is not among the latter: `_of_node` tells that it answers again.
    """
    was = {node: one.cluster_info.state for node, one in before.nodes.items()}
    changed = [
        (node, one) for node, one in after.nodes.items() if one.is_responding and one.cluster_info.state != was.get(node, "")
    ]
    down = [one.name for _, one in changed if one.cluster_info.state != "ok"]
    if down:
        yield "silent", f"{_format_subject_and_verb(down, 'takes', 'take')} the cluster for down"
    back = [one.name for node, one in changed if one.cluster_info.state == "ok" and was.get(node)]
    if back:
        yield "back", f"{_format_subject_and_verb(back, 'serves', 'serve')} again"


def _format_subject_and_verb(names: Sequence[str], does: str, do: str) -> str:
    return f"{names[0]} {does}" if len(names) == 1 else f"{len(names)} nodes {do}"


def _format_node(look: ClusterSample, node: str) -> str:
    one = look.nodes.get(node)
    return one.name if one is not None else node[:8] or "nobody"


def find_owner_changes(before: ClusterSample, after: ClusterSample) -> dict[tuple[str, str], list[int]]:
    """The slots that have another owner than before, by the old and the new one."""
    if not before.nodes or before.owners == after.owners:
        return {}
    owners = enumerate(zip(before.owners, after.owners, strict=True))
    return group_by_route({slot: (old, new) for slot, (old, new) in owners if old != new})


def group_by_route(moving: Mapping[int, tuple[str, str]]) -> dict[tuple[str, str], list[int]]:
    """The slots, in their order, of each pair of nodes that they go between."""
    ways: dict[tuple[str, str], list[int]] = {}
    for slot in sorted(moving):
        ways.setdefault(moving[slot], []).append(slot)
    return ways


def _format_slots(slots: Collection[int]) -> str:
    ranges = slots_to_ranges(slots)
    shown = ", ".join(map(format_range, ranges[:_MAX_RANGES_SHOWN])) + (", ..." if len(ranges) > _MAX_RANGES_SHOWN else "")
    return f"slot {shown}" if len(slots) == 1 else f"slots {shown} ({len(slots):,})"


class OutageTracker:
    """For how long slots had no owner that answers. A look every so often bounds how exact it is."""

    def __init__(self) -> None:
        self._since: dict[int, float] = {}
        """Slots without one, and since when."""
        self._last_sample_s = 0.0
        """When it was looked last."""
        self.longest_s = 0.0
        self.last_s = 0.0

    @property
    def unavailable_slot_count(self) -> int:
        """How many slots are without one."""
        return len(self._since)

    def on_sample(self, look: ClusterSample) -> list[TimelineEvent]:
        """What there is to tell when slots have one again."""
        looked_s, self._last_sample_s = self._last_sample_s or look.at_s, look.at_s
        down = [(start, end) for start, end, owner in look.ranges if not look.is_serving(owner)]
        if not down and not self._since:
            return []
        without = {slot for start, end in down for slot in range(start, end + 1)}
        again: dict[float, list[int]] = {}
        for slot, since_s in self._since.items():
            if slot not in without:
                again.setdefault(since_s, []).append(slot)
        told = []
        for since_s, slots in sorted(again.items(), reverse=True):
            self.last_s = look.at_s - since_s
            self.longest_s = max(self.longest_s, self.last_s)
            told.append(
                TimelineEvent(round(look.at_s, 2), "outage", f"{_format_slots(slots)} had no owner for {self.last_s:.2f} s")
            )
        self._since = {slot: self._since.get(slot, looked_s) for slot in without}
        return told


class RedirectTracker:
    """Adds up how often a client was sent to another node: told when a second has brought none, or after ten."""

    def __init__(self) -> None:
        self._reported = self._last = (0, 0)
        self._seconds = 0

    def on_counts(self, at_s: float, moved: int, asked: int) -> list[TimelineEvent]:
        """Once a second. moved, asked: counted since the start."""
        now = (moved, asked)
        before, self._last = self._last, now
        self._seconds = self._seconds + 1 if now != self._reported else 0
        if now == self._reported or (now != before and self._seconds < _MAX_REDIRECT_WINDOW_S):
            return []
        self._seconds = 0
        parts = zip(("MOVED", "ASK"), now, self._reported, strict=True)
        told = " and ".join(f"{count - then:,} {name}" for name, count, then in parts if count > then)
        self._reported = now
        return [TimelineEvent(round(at_s, 2), "redirects", f"the load was sent to other nodes: {told}")]
