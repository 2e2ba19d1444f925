"""The records that `RdbReader` produces. The reader never modifies a record after returning it."""

from collections.abc import Sequence
from typing import Any

from msgspec import Struct, field


class RdbHeader(Struct):
    """The first record: the magic (`REDIS` or `VALKEY`) and the RDB version."""

    magic: str
    version: int


class AuxField(Struct):
    """A metadata field, such as `redis-ver` or `repl-id`."""

    name: bytes
    value: bytes


class SelectDb(Struct):
    """The keys that follow belong to database `db`."""

    db: int


class ResizeDb(Struct):
    """A size hint: the number of keys in the database, and how many of them have an expiry time."""

    keys: int
    expires: int


class SlotInfo(Struct):
    """A size hint: `keys` keys of `slot` follow, of which `expires` have an expiry time."""

    slot: int
    keys: int
    expires: int


class SlotImport(Struct):
    """Slots that the writer was importing, whose keys must stay hidden. `name` is the job's 40-character name."""

    name: str
    ranges: list[tuple[int, int]]


class FunctionRecord(Struct):
    """A function library's source, as given to FUNCTION LOAD."""

    code: bytes


class ModuleAux(Struct):
    """The index definitions of Redis's search module: the version of their format, and their numbers and strings."""

    version: int
    parts: list[int | float | bytes | bytearray]


class KeyRecord(Struct):
    """A key and its value.

    `expire_ms` is in Unix milliseconds, `idle_s` and `freq` are for eviction, and `size` is the bytes that key and
    value took in the input.
    """

    db: int
    key: bytes
    value: object
    expire_ms: int | None = None
    idle_s: int | None = None
    freq: int | None = None
    size: int = 0


class RawKeyTable(Struct):
    """Whole keys of one database, in columns, so that a tool can pass them on without a Python statement for each.

    An expiry time of 0 means none, as in RESTORE. `payloads` are those of DUMP. `sizes` and `elements` are as in `RawValue`.
    """

    db: int
    keys: list[bytes] = field(default_factory=list)
    slots: list[int] = field(default_factory=list)
    expiry_times_ms: list[int] = field(default_factory=list)
    payloads: list[bytes] = field(default_factory=list)
    sizes: list[int] = field(default_factory=list)
    elements: list[int] = field(default_factory=list)

    @property
    def columns(self) -> tuple[list[Any], ...]:
        """The lists that have one item for each key."""
        return self.keys, self.slots, self.expiry_times_ms, self.payloads, self.sizes, self.elements

    def select(self, rows: Sequence[int]) -> RawKeyTable:
        """Return a table of the keys that have the indexes `rows`."""
        return RawKeyTable(self.db, *[[column[row] for row in rows] for column in self.columns])


class EndOfFile(Struct):
    """The last record. `checksum_verified` is False if the file has no checksum."""

    checksum_verified: bool


RdbRecord = (
    RdbHeader
    | AuxField
    | SelectDb
    | ResizeDb
    | SlotInfo
    | SlotImport
    | FunctionRecord
    | ModuleAux
    | KeyRecord
    | RawKeyTable
    | EndOfFile
)
