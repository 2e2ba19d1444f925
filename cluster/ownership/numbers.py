"""The handover number of each slot, and the handovers that a node takes part in. `handovers.py` has the rules."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from operator import attrgetter

from msgspec import Struct, field

from hashslot.cluster.slotmap import SlotGrant
from hashslot.cluster.slots import bits_to_ranges
from hashslot.gossip.handover_status import Record

_PRIME = 2**61 - 1
_BASE = 0x9E3779B97F4A7C15
_FIRST, _LAST = attrgetter("first"), attrgetter("last")


def make_records(bits: int, number: int, shard: str) -> list[Record]:
    """Return records saying that `shard` received the slots in the bitmask `bits` under the handover `number`.

    There is one record for each range of consecutive slots.
    """
    return [Record(first, last, number, shard) for first, last in bits_to_ranges(bits)]


def records_to_bits(records: Iterable[Record]) -> int:
    """Return the bitmask of all slots that the slot handover `records` cover."""
    bits = 0
    for record in records:
        bits |= record.bits
    return bits


def restrict_records(records: Iterable[Record], bits: int) -> list[Record]:
    """Return the parts of `records` that concern the slots in the bitmask `bits`."""
    return [part for record in records for part in make_records(record.bits & bits, record.number, record.shard)]


def is_grant(record: Record) -> bool:
    """Return whether the handover `record` comes from an atomic slot migration, which an odd number indicates."""
    return record.number % 2 == 1


class HandoverTable:
    """The latest known record of each slot, as runs of adjacent slots. A slot that has never moved has the number 0."""

    def __init__(self, records: Iterable[Record] = ()) -> None:
        """Create a table of each slot's latest handover from `records`, which must be sorted and must not overlap."""
        self.records = list(records)

    def split(self, first: int, last: int) -> Iterator[Record]:
        """Yield this table's handover records, trimmed to cover exactly the slots from `first` to `last`.

        Slots that were never handed over get a record with the number 0 and no shard.
        """
        start, end = bisect_left(self.records, first, key=_LAST), bisect_right(self.records, last, key=_FIRST)
        for run in self.records[start:end]:
            if first < run.first:
                yield Record(first, run.first - 1, 0, "")
            yield Record(max(first, run.first), min(last, run.last), run.number, run.shard)
            first = run.last + 1
        if first <= last:
            yield Record(first, last, 0, "")

    def get_number(self, slot: int) -> int:
        """Return the number of the latest handover of `slot` that this table knows of, or 0 if it knows of none."""
        return next(self.split(slot, slot)).number

    def select(self, bits: int) -> list[Record]:
        """Return this table's handover records, trimmed to cover exactly the slots in the bitmask `bits`."""
        return [part for first, last in bits_to_ranges(bits) for part in self.split(first, last)]

    def list_news(self, records: Iterable[Record]) -> list[Record]:
        """Return the parts of the slot handover `records` that are newer (have a higher number) than this table's."""
        return [
            Record(part.first, part.last, record.number, record.shard)
            for record in records
            for part in self.split(record.first, record.last)
            if part.number < record.number
        ]

    def list_current(self, records: Iterable[Record]) -> list[Record]:
        """Return the parts of the slot handover `records` that have the same number as this table's entries."""
        return [
            Record(part.first, part.last, record.number, record.shard)
            for record in records
            for part in self.split(record.first, record.last)
            if part.number == record.number
        ]

    def choose_number(self, bits: int, *, is_grant: bool) -> int:
        """Return a handover number above the current numbers of all slots in the bitmask `bits`.

        It is odd for an atomic migration (`is_grant`) and even otherwise, so that a migration's target cannot mistake
        another handover for the one that it waits for.
        """
        number = 1 + max(part.number for part in self.select(bits))
        is_odd = number % 2 == 1
        return number if is_odd == is_grant else number + 1

    def store(self, record: Record) -> None:
        """Store the handover `record` for its slot range, overwriting what the table had for those slots.

        Adjacent ranges with the same handover number and shard are merged.
        """
        first, last, number, shard = record
        start, end = bisect_left(self.records, first - 1, key=_LAST), bisect_right(self.records, last + 1, key=_FIRST)
        rests = []
        for run in self.records[start:end]:
            if (run.number, run.shard) == (number, shard):
                first, last = min(first, run.first), max(last, run.last)
                continue
            if run.first < record.first:
                rests.append(run._replace(last=record.first - 1))
            if run.last > record.last:
                rests.append(run._replace(first=record.last + 1))
        self.records[start:end] = sorted([*rests, Record(first, last, number, shard)])


class Handovers(Struct):
    """A node's handover numbers, and the handovers in progress."""

    table: HandoverTable = field(default_factory=HandoverTable)
    """Invariant: a number never decreases, and no node knows it before the shard that owned the slot has committed it."""
    digest: int = 0
    """A checksum of the numbers in `table`, which does not depend on the order in which they were learned."""
    pending: dict[Record, int] = field(default_factory=dict)
    """Handover that this shard has begun but not committed -> since when this node has known of it."""
    offers: tuple[Record, ...] = ()
    """Those of `pending` that this primary asks the voters to commit, because a replica is unreachable."""
    wanted: int = 0
    """The bitmask of the slots that SETSLOT NODE has made this primary ask their owners for."""
    cancelling: dict[str, SlotGrant] = field(default_factory=dict)
    """Migration name -> an atomic import that this node asks the owner of its slots to rule out."""
    owes_epoch: bool = False
    """This primary has received slots, and has yet to take the config epoch that shows that."""
    disputed: int = 0
    """On a replica: the bitmask of its shard's slots that a node without numbers still assigns to another shard."""

    def store(self, record: Record) -> None:
        """Store the slot handover `record`, and update `digest`, the checksum of all slots' handover numbers."""
        for first, last, number, _ in self.table.split(record.first, record.last):
            assert number <= record.number, "a handover number never decreases"
            weight = pow(_BASE, last + 1, _PRIME) - pow(_BASE, first, _PRIME)
            self.digest = (self.digest + (record.number - number) * weight) % _PRIME
        self.table.store(record)

    @property
    def has_requests(self) -> bool:
        """Whether this node is asking an owner to hand over a slot, or to cancel the grant of an atomic migration."""
        return bool(self.wanted or self.cancelling)

    @property
    def pending_bits(self) -> int:
        """The bitmask of the slots of the pending handovers. Their owner accepts no writes to them."""
        return records_to_bits(self.pending)
