"""The slot map: the owner of each slot as this node sees it, and the state of this node's slot migrations.

Redirects look up the owner of a slot, and every ping sends or compares the slots of an owner. So the map is stored
twice: as a list indexed by slot, and as one large integer ("bits") per owner. Bit n stands for slot n, as in the bus's
bitmap read little-endian, so claims to thousands of slots are compared and moved in a few operations.

The map also says why a slot is assigned to its owner, which decides what this node may send to others about it:

- *claimed*: the owner has advertised the slot under its present config epoch. Only these slots are named in an UPDATE.
- *unclaimed*: a handover record or a failover implies the owner, or the owner has stopped advertising the slot.
- *hinted*: unclaimed, and only an operator's SETSLOT NODE has named the owner.
"""

from collections.abc import Iterable, Sequence

from msgspec import Struct, field

from hashslot.cluster.slots import SlotRange, bitmap_to_ranges, bitmap_to_slots, bits_to_ranges
from hashslot.gossip.ids import NodeId, is_id
from hashslot.gossip.messages import NO_SLOTS, SLOT_BITMAP_BYTES, SLOT_COUNT

ALL_SLOTS = (1 << SLOT_COUNT) - 1
_NUMBER_MARK = "0" * 8
SPARSE_BIT_LIMIT = 32
"""Up to this many set bits, extracting them one by one is faster than converting to a bitmap."""


def has_slot(bits: int, slot: int) -> bool:
    """Return whether `slot` is in the bitmask `bits`."""
    return bool(bits >> slot & 1)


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
    """The slots that the source of an atomic migration grants to its target at the end."""

    job: str
    """The migration's name: 40 hexadecimal digits."""
    peer: NodeId
    """The target when stored on the source, and the source when stored on the target."""
    ranges: tuple[SlotRange, ...]

    @property
    def bits(self) -> int:
        """The slots as a bitmask, in which bit n is slot n."""
        return ranges_to_bits(self.ranges)

    @property
    def number(self) -> int:
        """The handover number encoded in this migration's job name, or 0 if a shard does not support such numbers."""
        return int(self.job[-8:], 16) if self.job[:-8].endswith(_NUMBER_MARK) and is_id(self.job) else 0


def name_migration(random_name: str, number: int) -> str:
    """Return the name of an atomic migration: `random_name`, changed to end with the handover `number` unless that is 0.

    Valkey's commands have no field for the number, so the name carries it to the target's replicas and files.
    """
    return f"{random_name[:24]}{_NUMBER_MARK}{number:08x}" if number else random_name


class PostponedMark(Struct, frozen=True):
    """A migrating or importing mark of the shard's primary, whose `peer` this node does not know as a primary yet."""

    peer: NodeId
    is_migrating: bool


class SlotNews(Struct):
    """The moves of slots that have yet to be announced or saved. See `ownership/pacing.py`."""

    receivers: set[NodeId] = field(default_factory=set)
    """The nodes that are sent this node's state at the end of the step."""
    is_unannounced: bool = False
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
        self.postponed_marks: dict[int, PostponedMark] = {}
        """Slot -> the mark that it gets once this node knows the peer. Not saved: the primary repeats it at each sync."""
        self.grants: dict[str, SlotGrant] = {}
        """Migration name -> slots of this node that a target without handover numbers may claim."""
        self.imports: dict[str, SlotGrant] = {}
        """Migration name -> slots whose keys this node is receiving, as the target or as its replica."""
        self.news = SlotNews()
        self.unclaimed = 0
        """The slots, as bits, that their owner does not claim itself. They stay with it until another node claims them."""
        self.hinted = 0
        """Those of `unclaimed` that only SETSLOT NODE has assigned, so that a third node may be their real owner."""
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

    def list_open_slots(self) -> list[int]:
        """Return the slots that have a migrating or importing mark, even a postponed one."""
        return [*self.migrating, *self.importing, *self.postponed_marks]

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

    def unclaimed_bits(self, node: NodeId) -> int:
        """Return the bitmask of the slots that this map assigns to `node`, but that `node` is not known to claim."""
        return self._bits.get(node, 0) & self.unclaimed

    def bits_of_all(self, nodes: Iterable[NodeId]) -> int:
        """Return the bitmask of the slots that any of `nodes` owns."""
        bits = 0
        for node in nodes:
            bits |= self.bits(node)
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
        self.mark_claimed(bits)
        self.version += 1
        return touched

    def mark_claimed(self, bits: int) -> None:
        """Record that the owners of the slots `bits` advertise them."""
        self.unclaimed &= ~bits
        self.hinted &= ~bits

    def mark_unclaimed(self, bits: int) -> None:
        """Record that the owners of the slots `bits` are not known to advertise them."""
        self.unclaimed |= bits

    def mark_hinted(self, bits: int) -> None:
        """Mark the owners of the slots in the bitmask `bits` as named by SETSLOT NODE, but not yet claiming them."""
        self.unclaimed |= bits
        self.hinted |= bits

    def close_slot(self, slot: int) -> None:
        """Clear the migrating or importing state of `slot`."""
        self.migrating.pop(slot, None)
        self.importing.pop(slot, None)
        self.postponed_marks.pop(slot, None)
        self.version += 1

    def close_all_slots(self) -> None:
        """Clear all migrating and importing marks."""
        self.migrating.clear()
        self.importing.clear()
        self.postponed_marks.clear()
        self.version += 1

    def close_slots_with(self, node: NodeId) -> None:
        """Clear the migrating and importing marks that name `node`, which is leaving the cluster."""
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
