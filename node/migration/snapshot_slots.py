"""The aux field in which a snapshot carries the marks, imports and claim that account for its keys. No I/O.

The replication stream has them ahead of the keys (`slot_cleaner.py` says why). A snapshot replaces the beginning of that
stream, so it must have them too. Other servers skip the field.
"""

from collections.abc import Mapping

import msgspec
from msgspec import Struct

from hashslot.cluster.ownership.setslot import SetSlotRequest
from hashslot.cluster.slotmap import SlotGrant
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.dataset.contents import AuxFields

_AUX_FIELD = b"hashslot-slots"


class SnapshotSlots(Struct, frozen=True, omit_defaults=True):
    """The state of a shard's slots when a snapshot began."""

    imports: tuple[SlotGrant, ...] = ()
    """The atomic imports in progress."""
    marks: tuple[SetSlotRequest, ...] = ()
    claim: tuple[bytes, ...] = ()
    """The primary's claim to the slots that have moved to it (`stream_claims.py`)."""

    def __post_init__(self) -> None:
        """Raise ValueError if a slot does not exist."""
        ranges = [(mark.slot, mark.slot) for mark in self.marks]
        ranges += [slot_range for grant in self.imports for slot_range in grant.ranges]
        if not all(0 <= first <= last < SLOT_COUNT for first, last in ranges):
            raise ValueError("a slot is out of range")

    def to_aux_fields(self) -> AuxFields:
        """Return this slot metadata as a list with one RDB aux field, or an empty list if it has only default values."""
        return [] if self == SnapshotSlots() else [(_AUX_FIELD, msgspec.json.encode(self))]


def read_snapshot_slots(aux_fields: Mapping[bytes, bytes]) -> SnapshotSlots:
    """Return the state of slot migrations stored in an RDB's `aux_fields`. It is empty if missing or malformed."""
    try:
        return msgspec.json.decode(aux_fields.get(_AUX_FIELD, b"{}"), type=SnapshotSlots)
    except msgspec.DecodeError, UnicodeError:
        return SnapshotSlots()
