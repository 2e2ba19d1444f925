"""What an RDB file holds, item by item, as the reader hands it out. Nothing here is changed once it was handed out."""

from __future__ import annotations

from msgspec import Struct


class RdbHeader(Struct):
    """The first record: the writer's kind (`REDIS` or `VALKEY`) and RDB version."""

    magic: str
    version: int


class AuxField(Struct):
    """A fact about the writer, such as `redis-ver` or `repl-id`."""

    name: bytes
    value: bytes


class SelectDb(Struct):
    """The keys that follow belong to database `db`."""

    db: int


class ResizeDb(Struct):
    """A hint: how many keys the database has, and how many of them expire."""

    keys: int
    expires: int


class SlotInfo(Struct):
    """A hint: `keys` keys of `slot` follow, `expires` of which expire."""

    slot: int
    keys: int
    expires: int


class SlotImport(Struct):
    """The writer was importing these slots: what it has of them belongs to nobody yet. name: of the job, 40 characters."""

    name: str
    ranges: list[tuple[int, int]]


class FunctionRecord(Struct):
    """A library as given to FUNCTION LOAD."""

    code: bytes


class KeyRecord(Struct):
    """A key and its value; `expire_ms` is Unix time in milliseconds, `idle_s` and `freq` are for eviction.

    size: of both in bytes, where they were read.
    """

    db: int
    key: bytes
    value: object
    expire_ms: int | None = None
    idle_s: int | None = None
    freq: int | None = None
    size: int = 0


class EndOfFile(Struct):
    """The last record. `checked`: the file carried a checksum, and it was right."""

    checksum_verified: bool


RdbRecord = RdbHeader | AuxField | SelectDb | ResizeDb | SlotInfo | SlotImport | FunctionRecord | KeyRecord | EndOfFile
