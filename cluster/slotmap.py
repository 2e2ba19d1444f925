"""The slot map: the owner of each slot as this node sees it, and the state of this node's slot migrations.

Redirects look up the owner of a slot, and every ping sends or compares the slots of an owner. So the map is stored
twice: as a list indexed by slot, and as one large integer ("bits") per owner. Bit n stands for slot n, as in the bus's
bitmap read little-endian, so claims to thousands of slots are compared and moved in a few operations.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec import Struct, field

from hashslot.cluster.slots import SlotRange, bitmap_to_ranges, bitmap_to_slots, bits_to_ranges
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import NO_SLOTS, SLOT_BITMAP_BYTES, SLOT_COUNT

ALL_SLOTS = (1 << SLOT_COUNT) - 1
SPARSE_BIT_LIMIT = 32
"""Up to this many set bits, extracting them one by one is faster than converting to a bitmap."""


def slots_to_bits(slots: Iterable[int]) -> int:
    """Return the integer in which bit n is set for each slot n in `slots`."""
    bits = 0
    for slot in slots:
        bits |= 1 << slot
    return bits


def ranges_to_bits(ranges: Iterable[SlotRange]) -> int:
    """Return the integer in which bit n is set for each slot n in the inclusive `ranges`."""
    bits = 0
    for first, last in ranges:
        bits |= ((1 << (last - first + 1)) - 1) << first
    return bits


def bits_to_slots(bits: int) -> list[int]:
    """Return the slots whose bits are set in `bits`, in ascending order."""
    if bits.bit_count() > SPARSE_BIT_LIMIT:
        return bitmap_to_slots(bits.to_bytes(SLOT_BITMAP_BYTES, "little"))
    slots = []
    while bits:
        slot = bits.bit_length() - 1
        slots.append(slot)
        bits ^= 1 << slot
    slots.reverse()
    return slots


class SlotGrant(Struct, frozen=True):
    """The source's permission for the target to take slots at the end of an atomic migration."""

    job: str
    """The migration's name: 40 hexadecimal digits."""
    peer: NodeId
    """The target when stored on the source, and the source when stored on the target."""
    ranges: tuple[SlotRange, ...]
    is_own_import: bool = False
    """In `mirrored_imports`: whether this node is the target itself, and so knows that the slots were not taken."""

    @property
    def bits(self) -> int:
        """The slots that the migration's target may take, as a bitmask in which bit n is slot n."""
        return ranges_to_bits(self.ranges)


class RecentImport(Struct):
    """Slots that this shard recently imported from one source with SETSLOT NODE."""

    unreleased: int = 0
    """The slots, as bits, that the source has not yet been seen to release."""
    released: int = 0
    """The slots, as bits, that the source has stopped claiming."""
    released_ms: int = 0
    """When the source last released a slot."""
    imported_ms: int = 0
    """When the last slot was imported."""
    reopened_ms: int = 0
    """When one of the slots last began to migrate away again."""
    given_up: int = 0
    """The slots, as bits, that the source itself has provably stopped claiming, at least for a time."""
    outbids: list[int] = field(default_factory=list)
    """Those of them that it has claimed again, for each of its last claims in a higher epoch than this node's."""

    @property
    def bits(self) -> int:
        """A bitmask (bit n is slot n) of the slots in this record, which were received from one node with SETSLOT NODE.

        It includes those that the previous owner still claims.
        """
        return self.unreleased | self.released


class SlotNews(Struct):
    """The results of SETSLOT NODE that have yet to be announced or saved. See `resharding/pacing.py`."""

    has_imports: bool = False
    announced_ms: int = 0
    announced_epoch: int = -1
    unsaved_since_ms: int = 0


class SlotMap:
    """The owner of each slot (at most one), and the state of this node's slot migrations."""

    def __init__(self) -> None:
        """Create a map in which no slot has an owner or is being migrated."""
        self._owner: list[NodeId | None] = [None] * SLOT_COUNT
        self._bits: dict[NodeId, int] = {}
        self._bitmaps: dict[NodeId, bytes] = {}
        self._ranges: dict[NodeId, list[SlotRange]] = {}
        self.migrating: dict[int, NodeId] = {}
        """Slot that this node owns -> the node it is moving to. On a replica, this and `importing` mirror the primary's."""
        self.importing: dict[int, NodeId] = {}
        """Slot that this node does not own -> the node it is coming from."""
        self.grants: dict[str, SlotGrant] = {}
        """Migration name -> slots of this node that the target may claim, and perhaps already has."""
        self.demoted_targets: list[NodeId] = []
        """The nodes in `recent_exports` that were seen as replicas. One that is promoted again has lost the slots."""
        self.accepted_grants: dict[str, SlotGrant] = {}
        """Migration name -> slots that this node has claimed, kept until the source has certainly noticed."""
        self.mirrored_imports: dict[str, SlotGrant] = {}
        """Migration name -> slots that this node receives as the target or its replica, and has not taken."""
        self.recent_imports: dict[NodeId, RecentImport] = {}
        """Source -> slots received by SETSLOT NODE, kept until the source's shard can no longer claim them."""
        self.recent_exports: dict[NodeId, int] = {}
        """Target -> slots given away by SETSLOT NODE, as bits. See `unowned_slots.py`."""
        self.postponed_claimants: set[NodeId] = set()
        """The nodes whose config epoch is recorded, but whose claim in it to a recent import has yet to be applied."""
        self.postponed_handovers: dict[NodeId, int] = {}
        """Target -> the migrating slots, as bits, whose first claim was postponed. Its next claim counts as the first."""
        self.opened_as_primary = 0
        """The slots, as bits, that this node has marked as migrating since it last started or was a replica."""
        self.news = SlotNews()
        self.unclaimed = 0
        """The slots, as bits, that their owner has stopped claiming. They stay assigned to it until another node claims
        them."""
        self.assigned_count = 0
        """The number of slots that have an owner."""
        self.owner_count = 0
        """The number of nodes that own slots. This is the cluster size from which majorities are computed."""
        self.version = 0
        """Incremented whenever an owner or an open slot changes."""

    # Queries ----------------------------------------------------------------------------------------------------------

    def owner_of(self, slot: int) -> NodeId | None:
        """Return the owner of `slot`, or None if it is unassigned."""
        return self._owner[slot]

    @property
    def owners_by_slot(self) -> Sequence[NodeId | None]:
        """The owner of each slot, for callers that look up many."""
        return self._owner

    def owners(self) -> list[NodeId]:
        """Return all nodes that own at least one slot."""
        return list(self._bits)

    def bits(self, node: NodeId) -> int:
        """Return the slots that `node` owns, as an integer with one bit per slot."""
        return self._bits.get(node, 0)

    def owned_or_importing_bits(self, myself: NodeId) -> int:
        """Return the bitmask of the slots that this node, `myself`, owns or is importing key by key."""
        return self.bits(myself) | slots_to_bits(self.importing)

    def count(self, node: NodeId) -> int:
        """Return the number of slots that `node` owns."""
        return self._bits.get(node, 0).bit_count()

    def migrating_to(self, node: NodeId) -> int:
        """Return a bitmask (bit n is slot n) of the slots that are marked as migrating to `node`."""
        return slots_to_bits(slot for slot, to in self.migrating.items() if to == node)

    def granted_to(self, node: NodeId) -> int:
        """Return a bitmask (bit n is slot n) of the slots that this node has permitted `node` to take over.

        The source of an atomic slot migration gives that permission in the last step.
        """
        bits = 0
        for grant in self.grants.values():
            if grant.peer == node:
                bits |= grant.bits
        return bits

    def bitmap(self, node: NodeId) -> bytes:
        """Return the slots that `node` owns as a 2048-byte bitmap, the format of the bus."""
        bits = self._bits.get(node)
        if bits is None:
            return NO_SLOTS
        bitmap = self._bitmaps.get(node)
        if bitmap is None:
            bitmap = self._bitmaps[node] = bits.to_bytes(SLOT_BITMAP_BYTES, "little")
        return bitmap

    def claimed_bits(self, node: NodeId) -> int:
        """Return a bitmask (bit n is slot n) of the slots assigned to `node` that its pings still advertise."""
        return self._bits.get(node, 0) & ~self.unclaimed

    def is_unclaimed(self, slot: int) -> bool:
        """Return whether `slot` is unassigned, or its recorded owner no longer advertises it in its pings."""
        return self.owner_of(slot) is None or bool(self.unclaimed >> slot & 1)

    def recent_import_bits(self) -> int:
        """Return a bitmask (bit n is slot n) of the slots that this shard recently received with SETSLOT NODE.

        A slot stays in it until its previous shard can no longer claim it.
        """
        bits = 0
        for recent in self.recent_imports.values():
            bits |= recent.bits
        return bits

    def ranges_of(self, node: NodeId) -> list[SlotRange]:
        """Return the slots that `node` owns as a minimal list of ranges, in ascending order."""
        ranges = self._ranges.get(node)
        if ranges is None:
            ranges = self._ranges[node] = bitmap_to_ranges(self.bitmap(node))
        return ranges

    # Changes ----------------------------------------------------------------------------------------------------------

    def assign(self, bits: int, node: NodeId | None) -> set[NodeId]:
        """Assign the slots in the bitmask `bits` to `node`, or unassign them if it is None.

        Return the nodes whose slots may have changed.
        """
        owners = self._owner
        old_owners: set[NodeId | None] = set()
        for first, last in bits_to_ranges(bits):
            old_owners.update(owners[first : last + 1])
            owners[first : last + 1] = [node] * (last + 1 - first)
        touched = {owner for owner in old_owners if owner is not None and owner != node}
        for owner in touched:
            self.assigned_count -= (self._bits[owner] & bits).bit_count()
            self._set_bits(owner, self._bits[owner] & ~bits)
        if node is not None and bits:
            touched.add(node)
            self.assigned_count += (bits & ~self._bits.get(node, 0)).bit_count()
            self._set_bits(node, self._bits.get(node, 0) | bits)
        assert self.owner_count <= self.assigned_count <= SLOT_COUNT, "a slot has at most one owner"
        self.unclaimed &= ~bits
        self.version += 1
        return touched

    def record_import(self, bits: int, source: NodeId, now_ms: int) -> None:
        """Record that the slots in the bitmask `bits` were imported from the node `source` with SETSLOT NODE.

        While the record exists, stale claims by `source` to those slots are ignored.
        """
        recent = self.recent_imports.setdefault(source, RecentImport())
        recent.unreleased |= bits
        recent.imported_ms = now_ms

    def mark_migrating(self, slot: int, target: NodeId, now_ms: int) -> None:
        """Mark `slot` as migrating to `target`, and record the time if the slot was recently imported."""
        self.migrating[slot] = target
        for recent in self.recent_imports.values():
            if recent.bits >> slot & 1:
                recent.reopened_ms = now_ms

    def record_export(self, bits: int, target: NodeId) -> None:
        """Record that the slots in the bitmask `bits` were given to `target` with SETSLOT NODE.

        This lets the source reclaim them if the target fails over and no node claims them.
        """
        if bits:
            self.recent_exports[target] = self.recent_exports.get(target, 0) | bits

    def forget_imports(self, bits: int) -> None:
        """Drop the record that the slots in the bitmask `bits` were recently imported with SETSLOT NODE.

        Claims by their previous owner are then no longer ignored. Call this when they have moved on or their ownership
        is settled.
        """
        for source, recent in list(self.recent_imports.items()):
            recent.unreleased &= ~bits
            recent.released &= ~bits
            recent.given_up &= ~bits
            recent.outbids = [claimed & ~bits for claimed in recent.outbids]
            if not recent.bits:
                del self.recent_imports[source]

    def close_slot(self, slot: int) -> None:
        """Clear the migrating or importing state of `slot`."""
        self.migrating.pop(slot, None)
        self.importing.pop(slot, None)
        self.version += 1

    def close_all_slots(self) -> None:
        """Clear all migrating and importing marks, and all records of slots recently moved with SETSLOT NODE."""
        self.recent_imports.clear()
        self.recent_exports.clear()
        self.migrating.clear()
        self.importing.clear()
        self.version += 1

    def close_slots_with(self, node: NodeId) -> None:
        """Clear the migrating and importing marks that name `node`, and the records of recent moves to or from it.

        Call this when `node` leaves the cluster.
        """
        self.recent_imports.pop(node, None)
        self.recent_exports.pop(node, None)
        self.postponed_claimants.discard(node)
        self.postponed_handovers.pop(node, None)
        for open_slots in (self.migrating, self.importing):
            for slot in [slot for slot, peer in open_slots.items() if peer == node]:
                del open_slots[slot]
        self.version += 1

    def retarget_open_slots(self, former: NodeId, successor: NodeId) -> None:
        """Make migrating and importing marks that name `former` name `successor`, which has replaced it in a failover."""
        for open_slots in (self.migrating, self.importing):
            for slot in [slot for slot, peer in open_slots.items() if peer == former]:
                open_slots[slot] = successor
        self.version += 1

    def _set_bits(self, node: NodeId, bits: int) -> None:
        """Store the bitmask `bits` as the slots of `node`, drop its cached bitmap and ranges, and update `owner_count`."""
        self._bitmaps.pop(node, None)
        self._ranges.pop(node, None)
        if bits:
            self._bits[node] = bits
        else:
            self._bits.pop(node, None)
        self.owner_count = len(self._bits)
