"""Which commands and values a Redis or Valkey replica supports, and what must not be sent to it. No I/O.

All replicas get the same stream. Redis and Valkey log and skip a command that they do not know, and their data silently
diverges; a transaction that contains one is dropped entirely. So a replica that lacks a command is disconnected before
the command is sent, and needs a full sync. That is refused while the dataset has values that the replica cannot read:
it keeps its old data and retries until they are gone.

Hash field expiry is an exception. A replica without it gets the hash without expiry times, and gets a deletion when a
field expires, so its data is correct as long as it stays a replica. It skips the commands that set the expiry times, so
these must be sent outside transactions while it is connected (`split_skippable_commands`). The same applies to the
producer state of streams.
"""

from collections.abc import Iterator, Sequence
from enum import IntEnum
from functools import lru_cache

from hashslot.node.keyspace.database import Database
from hashslot.node.native.boundary import shared_constant
from hashslot.node.persistence.encodings import LEGACY_PAYLOAD_PREFIXES, MODULE_CLASSES
from hashslot.node.persistence.encodings.arrays import TAG_ARRAY
from hashslot.node.persistence.encodings.modules import TAG_MODULE_2, is_legacy_value
from hashslot.node.persistence.options import supports_field_expiry
from hashslot.node.protocol.registry import Args
from hashslot.node.replication.connected_replica import ReplicaCapabilities
from hashslot.node.types import VALUE_TYPES

HASHSLOT_CAPABILITY = b"hashslot"
"""The REPLCONF capability that identifies a hashslot replica. Redis and Valkey ignore unknown capabilities."""
CHUNKS_CAPABILITY = b"restore-chunk"
"""The capability of having RESTORE-CHUNK, in CLUSTER SYNCSLOTS CAPA. A primary of 0.7 needs it in REPLCONF too."""
NOTICES_CAPABILITY = b"commit-notices"
"""The capability of reading the lines of `commit_notices.py`."""
UNINDEXED_CAPABILITY = b"unindexed"
"""The capability of having CLUSTER SYNCSLOTS UNINDEXED."""
SHARD_CAPABILITY_PREFIX = b"shard:"
"""Precedes the ID of the shard that a replica expects its primary in. Unlike an option, it is no error on other servers."""
NODE_CAPABILITY_PREFIX = b"node:"
"""Precedes the replica's own node ID."""
OPEN_SLOTS_CAPABILITY_PREFIX = b"open:"
"""Precedes the hexadecimal bitmask of the slots that a replica has marked as migrating or importing."""


class FeatureLevel(IntEnum):
    """The features that a replica needs to apply a command. Each level includes the lower ones."""

    BASIC = 0
    """Supported by every server."""
    PRODUCERS = 1
    """The producer state of streams. A replica may skip these commands harmlessly, except inside a transaction."""
    FIELD_EXPIRY = 2
    """Hash field expiry. These commands may be skipped in the same way."""
    NEWER_COMMANDS = shared_constant("LEVEL_NEWER_COMMANDS", 3)
    """Commands that Valkey 9 has and Redis 7.0 lacks."""
    MODULES = 4
    """Module types (JSON, filters, sketches), and arrays, which only Redis 8.8 has."""
    HASHSLOT_ONLY = shared_constant("LEVEL_HASHSLOT_ONLY", 5)
    """Filters and sketches with legacy hash functions, and hashslot's internal commands."""


_NEWER_COMMANDS = frozenset({b"hsetex", b"hgetex", b"hgetdel", b"delifeq", b"msetex"})
"""Only a Redis or Valkey primary sends these. A hashslot primary propagates their effects instead."""
_FIELD_EXPIRY_COMMANDS = frozenset({b"hexpire", b"hexpireat", b"hpexpire", b"hpexpireat", b"hpersist"})

_PRODUCER_COMMANDS = frozenset({b"xidmprecord", b"xcfgset"})
_LEVEL_IN_TRANSACTION = {
    FeatureLevel.PRODUCERS: FeatureLevel.MODULES,
    FeatureLevel.FIELD_EXPIRY: FeatureLevel.NEWER_COMMANDS,
}
"""The level required for a skippable command when it is part of a transaction."""

_ARRAY_COMMANDS = frozenset({b"arset", b"armset", b"ardel", b"ardelrange", b"arinsert", b"arring", b"arseek"})

_VECTOR_COMMANDS = frozenset({b"vadd", b"vrem", b"vsetattr"})

_INTERNAL_COMMANDS = frozenset({b"ft._setcatalog", b"ts._insertchunks", b"restore-chunk"})

_LEVEL_BY_COMMAND = {
    **dict.fromkeys(_ARRAY_COMMANDS | _VECTOR_COMMANDS, FeatureLevel.MODULES),
    **dict.fromkeys(_NEWER_COMMANDS, FeatureLevel.NEWER_COMMANDS),
    **dict.fromkeys(_FIELD_EXPIRY_COMMANDS, FeatureLevel.FIELD_EXPIRY),
    **dict.fromkeys(_PRODUCER_COMMANDS, FeatureLevel.PRODUCERS),
}
_RESTORE_COMMANDS = frozenset({b"restore", b"restore-asking"})
_BASIC = FeatureLevel.BASIC

CommandGroup = Sequence[tuple[int, Args]]
"""Commands that take effect atomically, each with its database index."""


def required_level(args: Sequence[bytes]) -> FeatureLevel:
    """Return the lowest `FeatureLevel` (set of supported commands and types) that a replica needs to apply `args`.

    It depends on the command's name and, for RESTORE, on the type in the payload.
    """
    if args[0] != b"RESTORE" and (level := get_required_level(args[0])) is not None:  # The first test only saves time.
        return level
    if len(args) < 4 or not args[3] or args[3][0] not in (TAG_MODULE_2, TAG_ARRAY):
        return _BASIC
    return FeatureLevel.HASHSLOT_ONLY if args[3].startswith(LEGACY_PAYLOAD_PREFIXES) else FeatureLevel.MODULES


@lru_cache(maxsize=1024)  # Called for every write.
def get_required_level(name: bytes) -> FeatureLevel | None:
    """Return the lowest `FeatureLevel` (set of supported commands) that a replica needs for the command `name`.

    Returns None for RESTORE, where it depends on the payload.
    """
    name = name.lower()
    if name in _INTERNAL_COMMANDS:
        return FeatureLevel.HASHSLOT_ONLY
    if b"." in name:  # Only module commands have a dot in their name.
        return FeatureLevel.MODULES
    return None if name in _RESTORE_COMMANDS else _LEVEL_BY_COMMAND.get(name, FeatureLevel.BASIC)


def highest_required_level(commands: Sequence[Args]) -> tuple[FeatureLevel, Args]:
    """Return the `FeatureLevel` (set of supported commands) that a replica needs to apply all of `commands`.

    The result is (level, the command that needs it). Several commands count as a transaction, which can need a higher
    level: a replica drops a whole transaction if it does not know one of the commands.
    """
    if len(commands) == 1:
        return required_level(commands[0]), commands[0]

    def level_in_transaction(args: Sequence[bytes]) -> FeatureLevel:
        """Return the `FeatureLevel` (set of supported commands) that a replica needs to apply `args` inside MULTI/EXEC.

        Some commands, such as HEXPIRE, need a higher level there than on their own. An older replica can safely skip
        such a command alone, but would drop a whole transaction that contains one.
        """
        level = required_level(args)
        return _LEVEL_IN_TRANSACTION.get(level, level)

    command = max(commands, key=level_in_transaction)
    return level_in_transaction(command), command


def split_skippable_commands(group: CommandGroup) -> Iterator[CommandGroup]:
    """Yield the transaction `group` in consecutive parts, with each command that older replicas lack in its own part.

    This applies to the commands for hash field expiry and idempotent stream producers. An older replica can safely skip
    such a command alone, but would drop a whole transaction that contains one.
    """
    part: list[tuple[int, Args]] = []
    for entry in group:
        if required_level(entry[1]) not in _LEVEL_IN_TRANSACTION:
            part.append(entry)
            continue
        if part:
            yield part
            part = []
        yield [entry]
    if part:
        yield part


def supported_level(capabilities: ReplicaCapabilities, foreign_have_modules: bool) -> FeatureLevel:
    """Return the `FeatureLevel` (set of commands and types) that a replica supports, by its REPLCONF `capabilities`.

    `foreign_have_modules` says that Redis and Valkey replicas have the module types (`foreign-replicas-have-modules`).
    A client that announced no port, or wants only the RDB, is taken to be a tool that accepts any data.
    """
    if capabilities.is_hashslot or capabilities.rdb_only or not capabilities.port:
        return FeatureLevel.HASHSLOT_ONLY
    if foreign_have_modules:
        return FeatureLevel.MODULES
    return FeatureLevel.NEWER_COMMANDS if supports_field_expiry(capabilities.rdb_version) else FeatureLevel.BASIC


class UnsupportedKeyTracker:
    """Remembers the last key seen with a module value, which may prevent a full sync to Redis or Valkey."""

    def __init__(self) -> None:
        """Create a tracker for the last key seen with a module value, which Redis and Valkey replicas may be unable to
        load.
        """
        self._last_key: tuple[int, bytes] | None = None

    def remember(self, database: int, key: bytes) -> None:
        """Record that `key` in `database` holds a module value, such as JSON, replacing the key recorded before.

        Later full syncs check this key first, so that a replica that cannot load the value is refused at once.
        """
        self._last_key = database, key

    def describe_blocking_key(self, databases: Sequence[Database], level: FeatureLevel) -> str:
        """Return "<type> at '<key>'" if the last key passed to `remember` prevents a full sync, otherwise "".

        The key prevents the sync if it still holds a module value, such as JSON, that a replica with the features of
        `level` cannot load.
        """
        if self._last_key is None:
            return ""
        db_index, key = self._last_key
        database = databases[db_index]
        value = database.slots[database.get_slot(key)].get(key)
        if type(value) not in MODULE_CLASSES:
            self._last_key = None
            return ""
        is_legacy = is_legacy_value(value)
        if level >= (FeatureLevel.HASHSLOT_ONLY if is_legacy else FeatureLevel.MODULES):
            return ""
        hint = ", which only hashslot can read until it is recreated" if is_legacy else ""
        return f"{VALUE_TYPES[type(value)].name} at '{key.decode('utf-8', 'backslashreplace')}'{hint}"
