"""Plan the repair of broken slots: choose one owner for each, and list the nodes whose keys must move there.

The first rule that applies decides:

- The slot has no owner. The node with most of its keys gets it. If there are no keys, a node that has it open gets it,
  or else the primaries with the fewest slots.
- The owner is migrating it to a node that is importing it. If keys have arrived there, the migration is completed, and
  the source's copy of a key wins because it is newer. If none has arrived, the migration is rolled back, since it may
  have been stopped for a reason.
- Several nodes claim it. The highest config epoch wins, as it would by gossip, but the others' keys are moved first.
- Otherwise the owner keeps it, receives any of its keys that other nodes hold, and open-slot marks are cleared.
"""

from collections import defaultdict
from collections.abc import Iterable

from msgspec import Struct, field
from msgspec.structs import replace

from hashslot.gossip.ids import NodeId
from hashslot.health.checks import (
    KeyCounts,
    find_conflicting_claims,
    find_owner_disagreements,
    find_uncovered_slots,
    format_slots,
)
from hashslot.health.observed import ObservedCluster, ObservedNode
from hashslot.placement.moves import level_slot_counts


class SlotRepair(Struct, frozen=True):
    """The repair of a group of slots that are all broken in the same way."""

    slots: tuple[int, ...]
    new_owner: NodeId
    key_sources: tuple[NodeId, ...]
    """The other nodes whose keys must first move to `new_owner`, starting with the current owner."""
    current_owner: NodeId | None
    """None if the slots are unassigned."""
    open_on: tuple[NodeId, ...]
    """The nodes that have the slots marked as migrating or importing."""
    contested: bool
    """Another node may claim the slots, so `new_owner` needs a new config epoch."""
    reason: str
    """A short description for the user."""
    ownerless: bool = False
    """The slots have no owner, or their owner is unreachable."""


class PlannedMeet(Struct, frozen=True):
    """A CLUSTER MEET to run on `initiator`, which does not know `target`."""

    initiator: NodeId
    target: NodeId


class RepairPlan(Struct):
    """Everything that `fix` would do. `skipped` has one message per group of slots that it will not repair."""

    meetings: list[PlannedMeet] = field(default_factory=list)
    slots: list[SlotRepair] = field(default_factory=list)
    skipped: list[str] = field(default_factory=list)

    def __bool__(self) -> bool:
        """Return whether the plan contains any CLUSTER MEET or slot repair."""
        return bool(self.meetings or self.slots)


def find_broken_slots(observed: ObservedCluster) -> list[int]:
    """Return, in ascending order, the slots that are migrating, importing, or without one agreed, reachable owner.

    Their keys must be counted before `plan_repairs` is called.
    """
    found = set(find_uncovered_slots(observed)) | set(_slots_of_unreachable_owners(observed))
    for slots in (*find_conflicting_claims(observed).values(), *find_owner_disagreements(observed).values()):
        found.update(slots)
    for member in _reachable_primaries(observed):
        assert member.view is not None
        found.update(member.view.migrating, member.view.importing)
    return sorted(found)


def _reachable_primaries(observed: ObservedCluster) -> list[ObservedNode]:
    """Return the primaries that answered and are not flagged as failed."""
    return [member for member in observed.primaries if member.is_reachable]


def _slots_of_unreachable_owners(observed: ObservedCluster) -> list[int]:
    """Return the slots whose owner could not be queried."""
    return [slot for slot, owner in enumerate(observed.owners) if owner and not observed.members[owner].is_reachable]


def plan_meetings(observed: ObservedCluster) -> list[PlannedMeet]:
    """Return one CLUSTER MEET for each pair of reachable nodes in which at least one does not know the other."""
    found: dict[frozenset[NodeId], PlannedMeet] = {}
    for member in observed.reachable_nodes:
        assert member.view is not None
        for other in observed.reachable_nodes:
            if other.id not in member.view.nodes:
                found.setdefault(frozenset((member.id, other.id)), PlannedMeet(member.id, other.id))
    return list(found.values())


def plan_repairs(
    observed: ObservedCluster, keys: KeyCounts, slots: Iterable[int], *, reassign_unreachable: bool = False
) -> RepairPlan:
    """Return a plan that gives each of `slots` one owner and moves its keys there. It also has any CLUSTER MEETs needed.

    Args:
        keys: Node -> slot -> number of keys, for at least `slots`.
        slots: The result of `find_broken_slots`, or all slots if the keys of all were counted.
        reassign_unreachable: Also reassign slots whose owner is unreachable and reported as down. Its keys are lost.
    """
    planner = _RepairPlanner(observed, keys, reassign_unreachable)
    for slot in slots:
        planner.plan_slot(slot)
    return RepairPlan(plan_meetings(observed), planner.build_repairs(), planner.describe_skipped())


class _RepairPlanner:
    """Decides slot by slot, and groups the slots that need the same repair."""

    def __init__(self, observed: ObservedCluster, keys: KeyCounts, reassign_unreachable: bool) -> None:
        """Prepare to plan slot repairs for the cluster `observed`, given the key counts per node and slot in `keys`.

        If `reassign_unreachable` is true, the slots of an owner that is down are given to other nodes instead of being
        skipped.
        """
        self._observed = observed
        self._primaries = _reachable_primaries(observed)
        self._views = {member.id: member.view for member in self._primaries if member.view is not None}
        self._keys = keys
        self._reassign_unreachable = reassign_unreachable
        self._slot_counts = {member.id: len(observed.slots.get(member.id, ())) for member in self._primaries}
        self._groups: dict[SlotRepair, list[int]] = defaultdict(list)
        self._unplaced: dict[NodeId | None, list[int]] = defaultdict(list)
        self._skipped: dict[NodeId | None, list[int]] = defaultdict(list)
        self._disputed: set[int] = set()
        for disputed in find_owner_disagreements(observed).values():
            self._disputed.update(disputed)

    def plan_slot(self, slot: int) -> None:
        """Decide which node should own `slot` and whose keys must move there, and record that for `build_repairs`.

        Does nothing if the slot is healthy.
        """
        owner = self._observed.owners[slot]
        holders = [node for node in self._views if self._keys.get(node, {}).get(slot)]
        open_on = tuple(node for node, view in self._views.items() if slot in view.migrating or slot in view.importing)
        if owner is not None and owner in self._views:
            self._plan_owned_slot(slot, owner, holders, open_on)
        else:
            self._plan_ownerless_slot(slot, owner, holders, open_on)

    def _plan_owned_slot(self, slot: int, owner: NodeId, holders: list[NodeId], open_on: tuple[NodeId, ...]) -> None:
        """Record a repair for `slot`, whose `owner` is reachable, unless it is healthy."""
        claims = [node for node in self._observed.claims[slot] if node in self._views]
        new_owner, reason, contested = self._choose_owner_for_owned(slot, owner, claims)
        key_sources = _order_key_sources(holders, owner, new_owner)
        if new_owner == owner and not open_on and not key_sources and slot not in self._disputed and not contested:
            return
        if not reason:
            reason = "open" if open_on else "stray keys" if key_sources else "nodes disagree"
        self._groups[SlotRepair((), new_owner, key_sources, owner, open_on, contested, reason)].append(slot)

    def _plan_ownerless_slot(
        self, slot: int, owner: NodeId | None, holders: list[NodeId], open_on: tuple[NodeId, ...]
    ) -> None:
        """Record a new owner for `slot`, whose `owner` is None or unreachable, or record why it gets none here."""
        if owner is not None and not self._can_reassign_from(owner):
            self._skipped[owner].append(slot)
            return
        if not self._views:
            self._skipped[None].append(slot)
            return
        new_owner = self._choose_owner_for_ownerless(slot, holders, open_on)
        if new_owner is None:
            self._unplaced[owner].append(slot)
            return
        self._slot_counts[new_owner] += 1
        key_sources = _order_key_sources(holders, owner, new_owner)
        reason = _ownerless_reason(owner)
        repair = SlotRepair((), new_owner, key_sources, owner, open_on, contested=True, reason=reason, ownerless=True)
        self._groups[repair].append(slot)

    def _can_reassign_from(self, owner: NodeId) -> bool:
        """Return whether the slots of the unreachable `owner` may be given to other nodes.

        They may if the user asked for that (`reassign_unreachable`) and another node also reports `owner` as down.
        """
        return self._reassign_unreachable and self._observed.is_reported_down(owner)

    def _choose_owner_for_ownerless(self, slot: int, holders: list[NodeId], open_on: tuple[NodeId, ...]) -> NodeId | None:
        """Return the node that should get `slot`, which has no reachable owner, or None if no node is preferable.

        The node with the most keys in the slot is chosen from `holders`, the nodes that have any. If `holders` is
        empty, a node is chosen from `open_on`, the nodes that have the slot marked as importing or migrating.
        """
        if holders:
            return max(holders, key=lambda node: (self._keys[node][slot], node))
        importing = [node for node in open_on if slot in self._views[node].importing]
        return min(importing or open_on, key=lambda node: (self._slot_counts[node], node), default=None)

    def _choose_owner_for_owned(self, slot: int, owner: NodeId, claims: list[NodeId]) -> tuple[NodeId, str, bool]:
        """Decide whether `slot` stays with its reachable `owner`. Return (new owner, reason to display, is contested).

        The slot goes to the target of an unfinished migration if keys have already arrived there, and otherwise stays.
        Outside a migration, it is contested if `claims` lists more than one primary that claims it.
        """
        target = self._views[owner].migrating.get(slot)
        if target is not None and target in self._observed.members:
            target = self._observed.members[target].entry.primary or target  # It may have been replaced by its replica.
        if target != owner and target in self._views:  # The target may have become a replica of the owner.
            # A failover may have outdated the target's mark. Its keys cannot return, because the owner would redirect them.
            if self._keys.get(target, {}).get(slot):
                return target, "partly migrated", False
            if self._views[target].importing.get(slot) == owner:
                return owner, "no keys migrated", False
        contested = len(claims) > 1
        return owner, "several owners" if contested else "", contested

    def build_repairs(self) -> list[SlotRepair]:
        """Return the slot repairs that `plan_slot` has decided on, in the order in which to execute them.

        Slots that have neither keys nor a reachable owner are given to the primaries with the fewest slots.
        """
        load = dict(self._slot_counts)
        for owner, slots in self._unplaced.items():
            counts = level_slot_counts(load, len(slots))
            start = 0
            for node, count in counts.items():
                extra = count - load[node]
                if extra:
                    reason = _ownerless_reason(owner)
                    self._groups[SlotRepair((), node, (), owner, (), True, reason, True)] += slots[start : start + extra]
                    start += extra
            load = counts
        found = [replace(repair, slots=tuple(sorted(slots))) for repair, slots in self._groups.items()]
        # MIGRATE fails while the cluster is down. So assign ownerless slots first, and do repairs that move no keys
        # before the rest.
        return sorted(found, key=lambda repair: (not repair.ownerless, bool(repair.key_sources)))

    def describe_skipped(self) -> list[str]:
        """Return one message per unreachable owner whose slots will not be repaired."""
        return [self._explain_skip(node, slots) for node, slots in self._skipped.items()]

    def _explain_skip(self, node: NodeId | None, slots: list[int]) -> str:
        """Return the message that tells the user why the `slots` of the unreachable `node` will not be repaired.

        If `node` is None, the message says that no reachable primary can take them.
        """
        if node is None:
            return f"{format_slots(slots)}: no reachable primary can take them"
        prefix = f"Skipping {format_slots(slots)} of {self._observed.display_name(node)}"
        if not self._observed.is_reported_down(node):
            error = self._observed.members[node].error
            return f"{prefix}: it is unreachable from here ({error}), but no other node reports it as failing yet"
        if advice := describe_surviving_replica(self._observed, node):
            return f"{prefix}: it {advice}"
        return (
            f"{prefix}: it does not answer. Restart it or wait for a failover; if it is gone for good, "
            "--fix-with-unreachable-primaries reassigns its slots and abandons its keys"
        )


def describe_surviving_replica(observed: ObservedCluster, primary: NodeId) -> str:
    """Return advice on recovering the unreachable `primary` through a replica, or "" if no replica answers.

    The text continues a sentence that starts with the primary's name.
    """
    for replica in observed.replicas_of(primary):
        if replica.is_reachable:
            return (
                f"does not answer, but its replica {replica.name} does. Restart the primary or, if it is gone for good "
                "and no failover follows, send CLUSTER FAILOVER TAKEOVER to its most up-to-date replica"
            )
    return ""


def _order_key_sources(holders: list[NodeId], owner: NodeId | None, new_owner: NodeId) -> tuple[NodeId, ...]:
    """Return those `holders` of a slot's keys that must send them to `new_owner`, starting with its current `owner`."""
    return tuple(sorted((node for node in holders if node != new_owner), key=lambda node: (node != owner, node)))


def _ownerless_reason(owner: NodeId | None) -> str:
    """Return the reason to display for reassigning a slot: "no owner" if `owner` is None, else "owner unreachable"."""
    return "no owner" if owner is None else "owner unreachable"
