"""What replicas of other kinds can follow, and what must not be sent to them. Pure.

A stream is the same bytes for everybody, and a real server passes over a command that it does not know: it logs that, and
its data is another's from then on. A transaction with such a command in it is dropped whole. So whoever lacks what a
command takes is disconnected before it comes, and must begin anew with a full sync, which in turn does not begin while
there are values that the replica can not read. It stays what it was, and tries again until they are gone.

Fields of hashes that expire are the exception: a replica that does not know them gets the hash without, and hears when they
go, so its data is right as long as it is a replica. What tells their times is left out by it, alone; therefore it must stand
outside of transactions where such a replica follows (`units`). The same holds for what streams remember of producers.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from enum import IntEnum
from functools import lru_cache
from typing import TYPE_CHECKING

from hashslot.node.engine.registry import Args
from hashslot.node.persistence.encodings import LEGACY_PAYLOAD_PREFIXES, MODULE_CLASSES
from hashslot.node.persistence.encodings.arrays import TAG_ARRAY
from hashslot.node.persistence.encodings.modules import TAG_MODULE_2, is_legacy_value
from hashslot.node.persistence.options import supports_field_expiry
from hashslot.node.types import VALUE_TYPES

if TYPE_CHECKING:
    from hashslot.node.engine.keyspace import Database
    from hashslot.node.replication.connected_replica import ReplicaCapabilities

HASHSLOT_CAPABILITY = b"hashslot"
"""What a replica of our own kind says with REPLCONF capa; real primaries pass over capabilities that they do not know."""


class FeatureLevel(IntEnum):
    """What a replica must know to follow a command; who knows one of these knows those before."""

    BASIC = 0
    """Every server has it."""
    PRODUCERS = 1
    """What streams remember of producers. Who does not know it leaves the command out, without harm if it stands alone."""
    FIELD_EXPIRY = 2
    """Fields that expire: likewise."""
    NEWER_COMMANDS = 3
    """What Redis 7.0 does not have, and Valkey 9 has."""
    MODULES = 4
    """Values of modules' types, JSON, filters, sketches; and arrays, which only Redis 8.8 has."""
    LEGACY_VALUES = 5
    """Filters and sketches by hashes that only nodes of our own kind know."""


_NEWER_COMMANDS = frozenset({b"hsetex", b"hgetex", b"hgetdel", b"delifeq", b"msetex"})
"""Only a primary of another kind sends these: ours tells of their effects."""
_FIELD_EXPIRY_COMMANDS = frozenset({b"hexpire", b"hexpireat", b"hpexpire", b"hpexpireat", b"hpersist"})

_PRODUCER_COMMANDS = frozenset({b"xidmprecord", b"xcfgset"})
_LEVEL_IN_TRANSACTION = {
    FeatureLevel.PRODUCERS: FeatureLevel.MODULES,
    FeatureLevel.FIELD_EXPIRY: FeatureLevel.NEWER_COMMANDS,
}
"""What it takes to know what may be left out alone."""

_ARRAY_COMMANDS = frozenset({b"arset", b"armset", b"ardel", b"ardelrange", b"arinsert", b"arring", b"arseek"})

_VECTOR_COMMANDS = frozenset({b"vadd", b"vrem", b"vsetattr"})

_LEVEL_BY_COMMAND = {
    **dict.fromkeys(_ARRAY_COMMANDS | _VECTOR_COMMANDS, FeatureLevel.MODULES),
    **dict.fromkeys(_NEWER_COMMANDS, FeatureLevel.NEWER_COMMANDS),
    **dict.fromkeys(_FIELD_EXPIRY_COMMANDS, FeatureLevel.FIELD_EXPIRY),
    **dict.fromkeys(_PRODUCER_COMMANDS, FeatureLevel.PRODUCERS),
}
_RESTORE_COMMANDS = frozenset({b"restore", b"restore-asking"})
_MODULE_PAYLOAD_PREFIXES = (bytes((TAG_MODULE_2,)), bytes((TAG_ARRAY,)))
"""Of payloads with such values."""

CommandGroup = Sequence[tuple[int, Args]]
"""Commands that take effect together, each with the number of its database."""


def required_level(args: Args) -> FeatureLevel:
    """What a replica must know to follow this command of the stream."""
    need = _required_level_by_name(args[0])
    if need is None:
        if len(args) < 4 or not args[3].startswith(_MODULE_PAYLOAD_PREFIXES):
            return FeatureLevel.BASIC
        return FeatureLevel.LEGACY_VALUES if args[3].startswith(LEGACY_PAYLOAD_PREFIXES) else FeatureLevel.MODULES
    return need


@lru_cache(maxsize=1024)  # Every write asks.
def _required_level_by_name(name: bytes) -> FeatureLevel | None:
    """None: it depends on the payload."""
    name = name.lower()
    if b"." in name:  # Every module's commands have one, and nothing else has.
        return FeatureLevel.MODULES
    return None if name in _RESTORE_COMMANDS else _LEVEL_BY_COMMAND.get(name, FeatureLevel.BASIC)


def highest_required_level(commands: Sequence[Args]) -> tuple[FeatureLevel, Args]:
    """What a replica must know to follow these, which take effect together, and for the sake of which of them: it drops all
    of a transaction when there is one that it does not know."""
    if len(commands) == 1:
        return required_level(commands[0]), commands[0]

    def together(args: Args) -> FeatureLevel:
        need = required_level(args)
        return _LEVEL_IN_TRANSACTION.get(need, need)

    found = max(commands, key=together)
    return together(found), found


def split_skippable_commands(unit: CommandGroup) -> Iterator[CommandGroup]:
    """The same in parts, of which each that some leave out is one command."""
    part: list[tuple[int, Args]] = []
    for one in unit:
        if required_level(one[1]) not in _LEVEL_IN_TRANSACTION:
            part.append(one)
            continue
        if part:
            yield part
            part = []
        yield [one]
    if part:
        yield part


def supported_level(announced: ReplicaCapabilities, foreign_have_modules: bool) -> FeatureLevel:
    """What a replica knows, by what it has said of itself.

    foreign_have_modules: the setting `foreign-replicas-have-modules`. One that told no port, or wants the payload alone,
    is a tool that takes the data as it is.
    """
    if announced.is_hashslot or announced.rdb_only or not announced.port:
        return FeatureLevel.LEGACY_VALUES
    if foreign_have_modules:
        return FeatureLevel.MODULES
    return FeatureLevel.NEWER_COMMANDS if supports_field_expiry(announced.rdb_version) else FeatureLevel.BASIC


class UnsupportedKeyTracker:
    """The value that was last found in the way of replicas that can not read it."""

    def __init__(self) -> None:
        self._last_key: tuple[int, bytes] | None = None

    def remember(self, database: int, key: bytes) -> None:
        """There is, or will be in a moment, such a value."""
        self._last_key = database, key

    def describe_blocking_key(self, databases: Sequence[Database], known: FeatureLevel) -> str:
        """What is in the way of replicas that know so much, in words; "" when nothing is that we know of."""
        if self._last_key is None:
            return ""
        number, key = self._last_key
        database = databases[number]
        value = database.slots[database.get_slot(key)].get(key)
        if type(value) not in MODULE_CLASSES:
            self._last_key = None
            return ""
        old = is_legacy_value(value)
        if known >= (FeatureLevel.LEGACY_VALUES if old else FeatureLevel.MODULES):
            return ""
        made = ", which only hashslot reads until it is made anew" if old else ""
        return f"{VALUE_TYPES[type(value)].name} at '{key.decode('utf-8', 'backslashreplace')}'{made}"
