"""How a cluster with broken slots is put right: for each such slot one home, and the nodes whose keys go there.

The rules, in the order in which they are tried:
- Nobody owns the slot: the node with most of its keys gets it; without keys the node that had it open, else the
  primaries with the fewest slots.
- Its owner moves it to a node that expects it, and keys have arrived there: the move is completed. What the source has of
  a key is newer. As long as none has arrived the move is undone, for there may be a reason.
- Several claim it: the greatest config epoch wins, as it would by gossip, but the others' keys are moved first.
- In all other cases the owner keeps it, gets what others hold of its keys, and the open ends are closed.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

from msgspec import Struct, field
from msgspec.structs import replace

from hashslot.cluster.admin.checks import (
    KeyCounts,
    find_conflicting_claims,
    find_owner_disagreements,
    find_uncovered_slots,
    format_slots,
)
from hashslot.cluster.admin.moves import level_slot_counts
from hashslot.cluster.admin.observed import ObservedCluster, ObservedNode
from hashslot.gossip.ids import NodeId


class SlotRepair(Struct, frozen=True):
    """One decision, for all slots that are broken in the same way.

    home: the node that owns them afterwards. movers: other nodes whose keys move there first, the owner at the head.
    owner: the present owner. opened: the nodes that have them marked as on the move. contested: another node claims them,
    so home needs a new epoch for its claim to win.
    """

    slots: tuple[int, ...]
    new_owner: NodeId
    key_sources: tuple[NodeId, ...]
    current_owner: NodeId | None
    open_on: tuple[NodeId, ...]
    contested: bool
    reason: str
    ownerless: bool = False


class PlannedMeet(Struct, frozen=True):
    """The node `who` is to meet the node `whom`, which it does not know."""

    initiator: NodeId
    target: NodeId


class RepairPlan(Struct):
    """All that `fix` would do. refused: what it will not touch, and why."""

    meetings: list[PlannedMeet] = field(default_factory=list)
    slots: list[SlotRepair] = field(default_factory=list)
    skipped: list[str] = field(default_factory=list)

    def __bool__(self) -> bool:
        return bool(self.meetings or self.slots)


def find_broken_slots(picture: ObservedCluster) -> list[int]:
    """The slots about which something is wrong, ascending: those whose keys have to be counted before a plan is made."""
    found = set(find_uncovered_slots(picture)) | set(_slots_of_unreachable_owners(picture))
    for slots in (*find_conflicting_claims(picture).values(), *find_owner_disagreements(picture).values()):
        found.update(slots)
    for one in _reachable_primaries(picture):
        assert one.view is not None
        found.update(one.view.migrating, one.view.importing)
    return sorted(found)


def _reachable_primaries(picture: ObservedCluster) -> list[ObservedNode]:
    return [one for one in picture.primaries if one.is_reachable]


def _slots_of_unreachable_owners(picture: ObservedCluster) -> list[int]:
    return [slot for slot, owner in enumerate(picture.owners) if owner and not picture.members[owner].is_reachable]


def plan_meetings(picture: ObservedCluster) -> list[PlannedMeet]:
    """One for each pair of reachable nodes of which at least one does not know the other."""
    found: dict[frozenset[NodeId], PlannedMeet] = {}
    for one in picture.reachable_nodes:
        assert one.view is not None
        for other in picture.reachable_nodes:
            if other.id not in one.view.nodes:
                found.setdefault(frozenset((one.id, other.id)), PlannedMeet(one.id, other.id))
    return list(found.values())


def plan_repairs(
    picture: ObservedCluster, keys: KeyCounts, slots: Iterable[int], *, reassign_unreachable: bool = False
) -> RepairPlan:
    """The decisions about these slots: `suspects`, or all slots when the keys of all were counted.

    unreachable_too: slots whose owner does not answer, and is missed by other nodes, are given to others, and the keys
    that it had are lost with it.
    """
    planner = _RepairPlanner(picture, keys, reassign_unreachable)
    for slot in slots:
        planner.plan_slot(slot)
    return RepairPlan(plan_meetings(picture), planner.build_repairs(), planner.describe_skipped())


class _RepairPlanner:
    def __init__(self, picture: ObservedCluster, keys: KeyCounts, unreachable_too: bool) -> None:
        self._observed = picture
        self._primaries = _reachable_primaries(picture)
        self._views = {one.id: one.view for one in self._primaries if one.view is not None}
        self._keys = keys
        self._reassign_unreachable = unreachable_too
        self._slot_counts = {one.id: len(picture.slots.get(one.id, ())) for one in self._primaries}
        self._groups: dict[SlotRepair, list[int]] = defaultdict(list)
        self._unplaced: dict[NodeId | None, list[int]] = defaultdict(list)
        self._skipped: dict[NodeId | None, list[int]] = defaultdict(list)
        self._disputed: set[int] = set()
        for disputed in find_owner_disagreements(picture).values():
            self._disputed.update(disputed)

    def plan_slot(self, slot: int) -> None:
        """Decide about one slot; nothing when there is nothing wrong with it."""
        owner = self._observed.owners[slot]
        holders = [node for node in self._views if self._keys.get(node, {}).get(slot)]
        opened = tuple(node for node, view in self._views.items() if slot in view.migrating or slot in view.importing)
        claims = [node for node in self._observed.claims[slot] if node in self._views]
        if owner is not None and owner not in self._views and not self._can_reassign_from(owner):
            self._skipped[owner].append(slot)
            return
        lost = owner is None or owner not in self._views
        if owner is None or lost:
            if not self._views:
                self._skipped[None].append(slot)
                return
            adopted = self._choose_owner_for_ownerless(slot, holders, opened)
            if adopted is None:
                self._unplaced[owner].append(slot)
                return
            home, why, contested = adopted, _ownerless_reason(owner), True
            self._slot_counts[home] += 1
        else:
            home, why, contested = self._choose_owner_for_owned(slot, owner, opened, claims)
        movers = tuple(sorted((node for node in holders if node != home), key=lambda node: (node != owner, node)))
        if home == owner and not opened and not movers and slot not in self._disputed and not contested:
            return
        if not why:
            why = "open" if opened else "stray keys" if movers else "nodes disagree"
        self._groups[SlotRepair((), home, movers, owner, opened, contested, why, lost)].append(slot)

    def _can_reassign_from(self, owner: NodeId) -> bool:
        return self._reassign_unreachable and self._observed.is_reported_down(owner)

    def _choose_owner_for_ownerless(self, slot: int, holders: list[NodeId], opened: tuple[NodeId, ...]) -> NodeId | None:
        if holders:
            return max(holders, key=lambda node: (self._keys[node][slot], node))
        importing = [node for node in opened if slot in self._views[node].importing]
        return min(importing or opened, key=lambda node: (self._slot_counts[node], node), default=None)

    def _choose_owner_for_owned(
        self, slot: int, owner: NodeId, opened: tuple[NodeId, ...], claims: list[NodeId]
    ) -> tuple[NodeId, str, bool]:
        target = self._views[owner].migrating.get(slot)
        if target in self._views and self._views[target].importing.get(slot) == owner:
            if self._keys.get(target, {}).get(slot):
                return target, "half moved", False
            return owner, "nothing moved yet", False
        contested = len(claims) > 1
        return owner, "several owners" if contested else "", contested

    def build_repairs(self) -> list[SlotRepair]:
        """The decisions, slots with the same one together. Slots that nobody has keys of are dealt out in ranges."""
        load = dict(self._slot_counts)
        for owner, slots in self._unplaced.items():
            counts = level_slot_counts(load, len(slots))
            given = 0
            for node, count in counts.items():
                more = count - load[node]
                if more:
                    why = _ownerless_reason(owner)
                    self._groups[SlotRepair((), node, (), owner, (), True, why, True)] += slots[given : given + more]
                    given += more
            load = counts
        found = [replace(repair, slots=tuple(sorted(slots))) for repair, slots in self._groups.items()]
        # A cluster that is down takes no MIGRATE: first all slots get an owner, and what needs no keys moved is done.
        return sorted(found, key=lambda repair: (not repair.ownerless, bool(repair.key_sources)))

    def describe_skipped(self) -> list[str]:
        """A line for each node whose slots are left alone."""
        return [self._explain_skip(node, slots) for node, slots in self._skipped.items()]

    def _explain_skip(self, node: NodeId | None, slots: list[int]) -> str:
        if node is None:
            return f"{format_slots(slots)}: there is no primary that could take them"
        left = f"{format_slots(slots)} of {self._observed.display_name(node)} are left alone"
        if not self._observed.is_reported_down(node):
            why = self._observed.members[node].error
            return f"{left}: it can not be asked from here ({why}), but the other nodes do not miss it (yet)"
        return (
            f"{left}: it does not answer. Start it or wait for a failover; if it is gone for good, "
            "--fix-with-unreachable-primaries gives its slots to others, without its keys"
        )


def _ownerless_reason(owner: NodeId | None) -> str:
    return "nobody owns it" if owner is None else "owner lost"
