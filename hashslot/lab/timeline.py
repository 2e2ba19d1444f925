"""What happened between two looks at a cluster, in words, and for how long slots had no owner that worked. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec import Struct

from hashslot.cluster.slots import format_range, to_ranges
from hashslot.lab.samples import Look, NodeLook

_SHOWN_RANGES = 4
_LONGEST_SUM_S = 10
_ORDER = ("silent", "suspected", "failed", "votes", "elected", "follows", "moved", "back", "joined", "left", "moving")
"""What is seen at once has mostly happened in this order."""


class Event(Struct, frozen=True):
    """One line of the time line. at_s: seconds since the lab began. kind: what a page colours it by."""

    at_s: float
    kind: str
    text: str


def events(before: Look, after: Look) -> list[Event]:
    """What has changed, in the order in which it is understood best."""
    told = [
        Event(round(after.at_s, 2), kind, text)
        for node, now in after.nodes.items()
        for kind, text in _of_node(before, after, before.nodes.get(node), now)
    ]
    told += [Event(round(after.at_s, 2), kind, text) for kind, text in _serving(before, after) if before.nodes]
    gone = [one for node, one in before.nodes.items() if node not in after.nodes]
    told += [Event(round(after.at_s, 2), "left", f"{one.name} has left the cluster") for one in gone]
    told += [
        Event(round(after.at_s, 2), "moved", f"{_slots(slots)} went from {_name(after, old)} to {_name(after, new)}")
        for (old, new), slots in changes(before, after).items()
    ]
    opened = by_way({slot: way for slot, way in after.moving.items() if slot not in before.moving})
    told += [
        Event(round(after.at_s, 2), "moving", f"{_slots(slots)} on the way from {_name(after, old)} to {_name(after, new)}")
        for (old, new), slots in opened.items()
    ]
    return sorted(told, key=lambda one: _ORDER.index(one.kind))


def _of_node(before: Look, after: Look, then: NodeLook | None, now: NodeLook) -> Iterator[tuple[str, str]]:
    if then is None:
        if before.nodes:
            yield "joined", f"{now.name} has joined the cluster"
        return
    if then.answers and not now.answers:
        yield "silent", f"{now.name} does not answer"
    if now.answers and not then.answers:
        yield "back", f"{now.name} answers again"
    if "fail?" in now.flags and not then.flags & {"fail?", "fail"}:
        yield "suspected", f"{now.name} is suspected by {_name(after, now.doubter)}, which gets no answer from it"
    if "fail" in now.flags and "fail" not in then.flags:
        yield "failed", f"{now.name} has failed: a majority agrees"
    if then.flags and not now.flags:
        yield "back", f"{now.name} is trusted again"
    if now.standing.polls > then.standing.polls:
        yield "votes", f"{now.name} asks for votes"
    if now.standing.votes > then.standing.votes:
        yield "votes", f"{now.name} votes"
    if now.seen.is_primary and not then.seen.is_primary:
        slots = after.shares.get(now.seen.id, 0)
        yield "elected", f"{now.name} is a primary now, with {slots:,} slots and epoch {now.seen.config_epoch}"
    if not now.seen.is_primary and now.seen.primary != then.seen.primary:
        yield "follows", f"{now.name} follows {_name(after, now.seen.primary or '')} now"


def _serving(before: Look, after: Look) -> Iterator[tuple[str, str]]:
    """Which nodes take the cluster for down since the last look, and which serve again.

    A node that was silent is not among the latter: `_of_node` tells that it answers again.
    """
    was = {node: one.standing.state for node, one in before.nodes.items()}
    changed = [(node, one) for node, one in after.nodes.items() if one.answers and one.standing.state != was.get(node, "")]
    down = [one.name for _, one in changed if one.standing.state != "ok"]
    if down:
        yield "silent", f"{_together(down, 'takes', 'take')} the cluster for down"
    back = [one.name for node, one in changed if one.standing.state == "ok" and was.get(node)]
    if back:
        yield "back", f"{_together(back, 'serves', 'serve')} again"


def _together(names: Sequence[str], does: str, do: str) -> str:
    return f"{names[0]} {does}" if len(names) == 1 else f"{len(names)} nodes {do}"


def _name(look: Look, node: str) -> str:
    one = look.nodes.get(node)
    return one.name if one is not None else node[:8] or "nobody"


def changes(before: Look, after: Look) -> dict[tuple[str, str], list[int]]:
    """The slots that have another owner than before, by the old and the new one."""
    if not before.nodes or before.owners == after.owners:
        return {}
    owners = enumerate(zip(before.owners, after.owners, strict=True))
    return by_way({slot: (old, new) for slot, (old, new) in owners if old != new})


def by_way(moving: Mapping[int, tuple[str, str]]) -> dict[tuple[str, str], list[int]]:
    """The slots, in their order, of each pair of nodes that they go between."""
    ways: dict[tuple[str, str], list[int]] = {}
    for slot in sorted(moving):
        ways.setdefault(moving[slot], []).append(slot)
    return ways


def _slots(slots: Collection[int]) -> str:
    ranges = to_ranges(slots)
    shown = ", ".join(map(format_range, ranges[:_SHOWN_RANGES])) + (", ..." if len(ranges) > _SHOWN_RANGES else "")
    return f"slot {shown}" if len(slots) == 1 else f"slots {shown} ({len(slots):,})"


class Outages:
    """For how long slots had no owner that answers. A look every so often bounds how exact it is."""

    def __init__(self) -> None:
        self._since: dict[int, float] = {}
        """Slots without one, and since when."""
        self._looked_s = 0.0
        """When it was looked last."""
        self.longest_s = 0.0
        self.last_s = 0.0

    @property
    def now(self) -> int:
        """How many slots are without one."""
        return len(self._since)

    def see(self, look: Look) -> list[Event]:
        """What there is to tell when slots have one again."""
        looked_s, self._looked_s = self._looked_s or look.at_s, look.at_s
        down = [(start, end) for start, end, owner in look.ranges if not look.serves(owner)]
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
            told.append(Event(round(look.at_s, 2), "outage", f"{_slots(slots)} had no owner for {self.last_s:.2f} s"))
        self._since = {slot: self._since.get(slot, looked_s) for slot in without}
        return told


class Redirects:
    """Adds up how often a client was sent to another node: told when a second has brought none, or after ten."""

    def __init__(self) -> None:
        self._told = self._last = (0, 0)
        self._seconds = 0

    def see(self, at_s: float, moved: int, asked: int) -> list[Event]:
        """Once a second. moved, asked: counted since the start."""
        now = (moved, asked)
        before, self._last = self._last, now
        self._seconds = self._seconds + 1 if now != self._told else 0
        if now == self._told or (now != before and self._seconds < _LONGEST_SUM_S):
            return []
        self._seconds = 0
        parts = zip(("MOVED", "ASK"), now, self._told, strict=True)
        told = " and ".join(f"{count - then:,} {name}" for name, count, then in parts if count > then)
        self._told = now
        return [Event(round(at_s, 2), "redirects", f"the load was sent to other nodes: {told}")]
