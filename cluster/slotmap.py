"""The owner of each slot, as this node sees it, and which of this node's slots are on the move.

The table answers by slot (every redirect asks) and by owner (every ping tells and compares): a list for the first, and
one big integer an owner for the second, in which slot n is bit n, as in the bus's bitmap read little-endian. So claims of
thousands of slots are compared and moved in a few operations.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct

from hashslot.cluster.slots import SlotRange, bitmap_to_ranges, bitmap_to_slots, bits_to_ranges
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import NO_SLOTS, SLOT_BITMAP_BYTES, SLOT_COUNT

ALL_SLOTS = (1 << SLOT_COUNT) - 1
SPARSE_BIT_LIMIT = 32
"""Up to so many bits are found faster one by one."""


def slots_to_bits(slots: Iterable[int]) -> int:
    """The integer in which exactly these slots' bits are set."""
    bits = 0
    for slot in slots:
        bits |= 1 << slot
    return bits


def ranges_to_bits(ranges: Iterable[SlotRange]) -> int:
    """The integer in which exactly these ranges' bits are set."""
    bits = 0
    for first, last in ranges:
        bits |= ((1 << (last - first + 1)) - 1) << first
    return bits


def bits_to_slots(bits: int) -> list[int]:
    """The slots whose bits are set, ascending."""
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
    """The permission to take slots at the end of an atomic migration. job: the migration's name, 40 hex digits. other: who
    has got the permission, on the node that has given it; and the reverse."""

    job: str
    peer: NodeId
    ranges: tuple[SlotRange, ...]

    @property
    def bits(self) -> int:
        """The slots."""
        return ranges_to_bits(self.ranges)


class RecentImport(Struct):
    """Slots that this node got from another one by SETSLOT NODE, with their keys, as integers.

    open: those that the source has not been heard to give up yet. given: the others. since_ms: when the source gave up
    the last of those. noted_ms: when the last of all came.
    """

    unreleased: int = 0
    released: int = 0
    released_ms: int = 0
    imported_ms: int = 0

    @property
    def bits(self) -> int:
        """All of them."""
        return self.unreleased | self.released


class SlotMap:
    """At most one owner for each slot, and this node's open slots.

    migrating: slots that this node owns -> the node to which they move. importing: slots that it does not own -> the node
    from which they come. On a replica both are its primary's, as far as the primary has told.

    grants: by the migration's name, slots of this node that another may claim now, and perhaps has. accepted: slots that
    this node has claimed so, as long as the node that had them may not have noticed.

    taken: by source, slots that came by SETSLOT NODE, until it is sure that the source does not claim them any more.
    handed: by target, slots that left so (`left_behind.py`).

    unclaimed: bits of slots that their owner has ceased to claim; they stay its slots until another node claims them.

    owner_count: how many nodes own slots, which is the cluster's size, by which majorities are counted. version: grows with
    every change.
    """

    def __init__(self) -> None:
        self._owner: list[NodeId | None] = [None] * SLOT_COUNT
        self._bits: dict[NodeId, int] = {}
        self._bitmaps: dict[NodeId, bytes] = {}
        self._ranges: dict[NodeId, list[SlotRange]] = {}
        self.migrating: dict[int, NodeId] = {}
        self.importing: dict[int, NodeId] = {}
        self.grants: dict[str, SlotGrant] = {}
        self.accepted_grants: dict[str, SlotGrant] = {}
        self.recent_imports: dict[NodeId, RecentImport] = {}
        self.recent_exports: dict[NodeId, int] = {}
        self.unclaimed = 0
        self.assigned_count = 0
        self.owner_count = 0
        self.version = 0

    # Asking -------------------------------------------------------------------------------------------------------

    def owner_of(self, slot: int) -> NodeId | None:
        """The slot's owner."""
        return self._owner[slot]

    def owners(self) -> list[NodeId]:
        """All that own at least one slot."""
        return list(self._bits)

    def bits(self, node: NodeId) -> int:
        """The node's slots as an integer."""
        return self._bits.get(node, 0)

    def count(self, node: NodeId) -> int:
        """How many slots the node owns."""
        return self._bits.get(node, 0).bit_count()

    def migrating_to(self, node: NodeId) -> int:
        """The slots that are on their way to the node, as an integer."""
        return slots_to_bits(slot for slot, to in self.migrating.items() if to == node)

    def granted_to(self, node: NodeId) -> int:
        """The slots that the node may claim now, as an integer."""
        bits = 0
        for grant in self.grants.values():
            if grant.peer == node:
                bits |= grant.bits
        return bits

    def bitmap(self, node: NodeId) -> bytes:
        """The node's slots as the bus writes them."""
        bits = self._bits.get(node)
        if bits is None:
            return NO_SLOTS
        bitmap = self._bitmaps.get(node)
        if bitmap is None:
            bitmap = self._bitmaps[node] = bits.to_bytes(SLOT_BITMAP_BYTES, "little")
        return bitmap

    def claimed_bits(self, node: NodeId) -> int:
        """The node's slots, without those that it has ceased to claim."""
        return self._bits.get(node, 0) & ~self.unclaimed

    def is_unclaimed(self, slot: int) -> bool:
        """Whether nobody claims the slot, as far as is known: it has no owner, or that has given it away."""
        return self.owner_of(slot) is None or bool(self.unclaimed >> slot & 1)

    def recent_import_bits(self) -> int:
        """All slots that came by SETSLOT NODE of late."""
        bits = 0
        for one in self.recent_imports.values():
            bits |= one.bits
        return bits

    def ranges_of(self, node: NodeId) -> list[SlotRange]:
        """The node's slots as the fewest ranges, ascending."""
        ranges = self._ranges.get(node)
        if ranges is None:
            ranges = self._ranges[node] = bitmap_to_ranges(self.bitmap(node))
        return ranges

    # Changing -----------------------------------------------------------------------------------------------------

    def assign(self, bits: int, node: NodeId | None) -> set[NodeId]:
        """Make `node` the owner of these slots; None: nobody. Returns all nodes whose slots may have changed."""
        owners = self._owner
        before: set[NodeId | None] = set()
        for first, last in bits_to_ranges(bits):
            before.update(owners[first : last + 1])
            owners[first : last + 1] = [node] * (last + 1 - first)
        touched = {owner for owner in before if owner is not None and owner != node}
        for owner in touched:
            self.assigned_count -= (self._bits[owner] & bits).bit_count()
            self._set_bits(owner, self._bits[owner] & ~bits)
        if node is not None and bits:
            touched.add(node)
            self.assigned_count += (bits & ~self._bits.get(node, 0)).bit_count()
            self._set_bits(node, self._bits.get(node, 0) | bits)
        self.unclaimed &= ~bits
        self.version += 1
        return touched

    def record_import(self, bits: int, source: NodeId, now_ms: int) -> None:
        """These slots came by SETSLOT NODE."""
        one = self.recent_imports.setdefault(source, RecentImport())
        one.unreleased |= bits
        one.imported_ms = now_ms

    def record_export(self, bits: int, target: NodeId) -> None:
        """These slots left by SETSLOT NODE."""
        if bits:
            self.recent_exports[target] = self.recent_exports.get(target, 0) | bits

    def forget_imports(self, bits: int) -> None:
        """These slots belong to another node, or surely to this one: forget from which node they came."""
        for source, one in list(self.recent_imports.items()):
            one.unreleased &= ~bits
            one.released &= ~bits
            if not one.bits:
                del self.recent_imports[source]

    def close_slot(self, slot: int) -> None:
        """The slot is no longer on the move."""
        self.migrating.pop(slot, None)
        self.importing.pop(slot, None)
        self.version += 1

    def close_all_slots(self) -> None:
        """No slot is on the move any longer."""
        self.recent_imports.clear()
        self.recent_exports.clear()
        self.migrating.clear()
        self.importing.clear()
        self.version += 1

    def close_slots_with(self, node: NodeId) -> None:
        """Slots on the move to or from this node are not any longer: it is gone."""
        self.recent_imports.pop(node, None)
        self.recent_exports.pop(node, None)
        for opened in (self.migrating, self.importing):
            for slot in [slot for slot, other in opened.items() if other == node]:
                del opened[slot]
        self.version += 1

    def retarget_open_slots(self, former: NodeId, now: NodeId) -> None:
        """A node at the other end of open slots was replaced by another one of its shard: that one is the other end now."""
        for opened in (self.migrating, self.importing):
            for slot in [slot for slot, other in opened.items() if other == former]:
                opened[slot] = now
        self.version += 1

    def _set_bits(self, node: NodeId, bits: int) -> None:
        self._bitmaps.pop(node, None)
        self._ranges.pop(node, None)
        if bits:
            self._bits[node] = bits
        else:
            self._bits.pop(node, None)
        self.owner_count = len(self._bits)
