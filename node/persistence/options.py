"""Options for writing RDB: the thresholds for compact encodings, compression, and the RDB version."""

from msgspec import Struct, field

RDB_VERSION = 11
"""The version of Redis 7.2, written unless the reader needs another."""

RDB_VERSION_FIELD_EXPIRY = 12
"""The version of Redis 7.4, the first with hash field expiry. Used for DUMP and for hashslot replicas."""

RDB_VERSION_OLDEST_WRITTEN = 10
"""The version of Redis 7.0, the first with listpacks."""

RDB_VERSION_VALKEY = 80
"""The version of Valkey 9, which has its own format for hash field expiry."""


class EncodingLimits(Struct, frozen=True):
    """Redis's settings of the same names, with Redis 7.2's defaults. The limits are inclusive."""

    hash_max_listpack_entries: int = 512
    hash_max_listpack_value: int = 64
    """Longest field or value, in bytes."""


class SaveOptions(Struct, frozen=True):
    """How values are written, and what the reader supports.

    `compress` is `rdbcompression`, and `version` is the reader's RDB version. `modules` says whether it supports module
    types, and `legacy_values` whether it also supports legacy filters and sketches, as only hashslot does.
    """

    limits: EncodingLimits = field(default_factory=EncodingLimits)
    compress: bool = True
    version: int = RDB_VERSION
    modules: bool = True
    legacy_values: bool = True


DEFAULT_OPTIONS = SaveOptions()


def rdb_version_for_replica(announced: str | None) -> int:
    """Return the RDB version in which to send a full sync to a replica, given the server version that it `announced`.

    `announced` is the argument of its `REPLCONF version`, or None if it sent none.

    hashslot announces 7.2 or a later 7.x, and gets 12, which Redis 7.4 writes. Valkey 8 gets 11 (higher versions belong
    to Redis), and Valkey 9 or later gets its own 80. Redis announces nothing, and Redis 7.0 rejects version 11, so a
    missing or invalid version gets 10. For strings and hashes, 10 and 11 differ only in the header; version 11 has new
    types for sets and streams.
    """
    if announced is None:
        return RDB_VERSION_OLDEST_WRITTEN
    numbers = announced.split(".")
    if len(numbers) < 2 or not all(n.isascii() and n.isdigit() for n in numbers[:2]):
        return RDB_VERSION_OLDEST_WRITTEN
    major, minor = int(numbers[0]), int(numbers[1])
    if major == 7 and minor >= 2:
        return RDB_VERSION_FIELD_EXPIRY
    if major >= 9:
        return RDB_VERSION_VALKEY
    return RDB_VERSION if major > 7 else RDB_VERSION_OLDEST_WRITTEN


def supports_field_expiry(version: int) -> bool:
    """Return whether RDB `version` can store the expiry times of hash fields."""
    return version >= RDB_VERSION_FIELD_EXPIRY
