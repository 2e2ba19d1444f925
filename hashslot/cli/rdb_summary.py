"""Summarize an RDB file: key counts by type, and the biggest keys. Uses a single pass and holds one value at a time."""

from collections import Counter
from dataclasses import dataclass, field
from heapq import heappush, heappushpop

from hashslot.node.keyspace.database import Value
from hashslot.node.persistence.records import AuxField, EndOfFile, FunctionRecord, KeyRecord, RdbHeader, RdbRecord
from hashslot.node.types import get_type_name
from hashslot.node.types.series.time_series import TimeSeries
from hashslot.node.types.string import STRING_TYPES


@dataclass(slots=True)
class TypeTotals:
    """The number of keys of one type, and their total elements and serialized bytes."""

    keys: int = 0
    elements: int = 0
    bytes: int = 0


@dataclass(slots=True)
class RdbSummary:
    """Statistics of an RDB file, collected by passing each record to `add`.

    `biggest` is a heap of the `biggest_max` largest keys, as (bytes, negated sequence number, database, key, type,
    elements).
    """

    biggest_max: int = 10
    format: str = ""
    aux_fields: dict[str, str] = field(default_factory=dict)
    """The file's aux fields, such as `redis-ver`, `ctime` and `repl-id`."""
    functions: int = 0
    count: int = 0
    keys: Counter[int] = field(default_factory=Counter)
    """Key counts by database."""
    expiring: Counter[int] = field(default_factory=Counter)
    types: dict[str, TypeTotals] = field(default_factory=dict)
    biggest: list[tuple[int, int, int, bytes, str, int]] = field(default_factory=list)
    checksum_verified: bool = False
    """Whether the file had a checksum and it was correct."""

    def add(self, record: RdbRecord) -> None:
        """Add one record of the RDB file (a key, the header, an aux field, a function or the end) to the statistics."""
        if type(record) is KeyRecord:
            self._add_key(record)
        elif type(record) is RdbHeader:
            self.format = f"{record.magic} {record.version}"
        elif type(record) is AuxField:
            self.aux_fields[record.name.decode("utf-8", "backslashreplace")] = record.value.decode(
                "utf-8", "backslashreplace"
            )
        elif type(record) is FunctionRecord:
            self.functions += 1
        elif type(record) is EndOfFile:
            self.checksum_verified = record.checksum_verified

    def _add_key(self, record: KeyRecord) -> None:
        """Add the key in `record` to the totals per database and type, and to the list of biggest keys if it qualifies."""
        value, name = record.value, get_type_name(record.value)
        elements = _count_elements(value)
        self.count += 1
        self.keys[record.db] += 1
        self.expiring[record.db] += record.expire_ms is not None
        totals = self.types.setdefault(name, TypeTotals())
        totals.keys += 1
        totals.elements += elements
        totals.bytes += record.size
        if self.biggest_max <= 0:
            return
        entry = (record.size, -self.count, record.db, record.key, name, elements)
        if len(self.biggest) < self.biggest_max:
            heappush(self.biggest, entry)
        elif entry > self.biggest[0]:
            heappushpop(self.biggest, entry)


def _count_elements(value: Value) -> int:
    """Return the number of elements or samples in `value`. A string or a sketch counts as one."""
    if isinstance(value, TimeSeries):
        return value.count
    return 1 if type(value) in STRING_TYPES or not hasattr(value, "__len__") else len(value)
