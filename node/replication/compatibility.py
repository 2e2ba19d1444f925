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
from hashslot.node.persistence.encodings import MODULE_CLASSES, OLD_HEADS
from hashslot.node.persistence.encodings.arrays import TAG_ARRAY
from hashslot.node.persistence.encodings.modules import TAG_MODULE_2, is_old
from hashslot.node.persistence.options import expires_fields
from hashslot.node.types import KINDS

if TYPE_CHECKING:
    from hashslot.node.engine.keyspace import Database
    from hashslot.node.replication.connected_replica import Announced

OWN_CAPABILITY = b"hashslot"
"""What a replica of our own kind says with REPLCONF capa; real primaries pass over capabilities that they do not know."""


class Needs(IntEnum):
    """What a replica must know to follow a command; who knows one of these knows those before."""

    NOTHING = 0
    """Every server has it."""
    PRODUCERS = 1
    """What streams remember of producers. Who does not know it leaves the command out, without harm if it stands alone."""
    FIELD_TIMES = 2
    """Fields that expire: likewise."""
    NEWER = 3
    """What Redis 7.0 does not have, and Valkey 9 has."""
    MODULES = 4
    """Values of modules' types, JSON, filters, sketches; and arrays, which only Redis 8.8 has."""
    OLD_VALUES = 5
    """Filters and sketches by hashes that only nodes of our own kind know."""


_NEWER = frozenset({b"hsetex", b"hgetex", b"hgetdel", b"delifeq", b"msetex"})
"""Only a primary of another kind sends these: ours tells of their effects."""
_FIELD_TIMES = frozenset({b"hexpire", b"hexpireat", b"hpexpire", b"hpexpireat", b"hpersist"})

_PRODUCERS = frozenset({b"xidmprecord", b"xcfgset"})
_IN_A_TRANSACTION = {Needs.PRODUCERS: Needs.MODULES, Needs.FIELD_TIMES: Needs.NEWER}
"""What it takes to know what may be left out alone."""

_ARRAYS = frozenset({b"arset", b"armset", b"ardel", b"ardelrange", b"arinsert", b"arring", b"arseek"})

_VECTORS = frozenset({b"vadd", b"vrem", b"vsetattr"})

_BY_NAME = {
    **dict.fromkeys(_ARRAYS | _VECTORS, Needs.MODULES),
    **dict.fromkeys(_NEWER, Needs.NEWER),
    **dict.fromkeys(_FIELD_TIMES, Needs.FIELD_TIMES),
    **dict.fromkeys(_PRODUCERS, Needs.PRODUCERS),
}
_RESTORES = frozenset({b"restore", b"restore-asking"})
_HEADS = (bytes((TAG_MODULE_2,)), bytes((TAG_ARRAY,)))
"""Of payloads with such values."""

Unit = Sequence[tuple[int, Args]]
"""Commands that take effect together, each with the number of its database."""


def needs(args: Args) -> Needs:
    """What a replica must know to follow this command of the stream."""
    need = _by_name(args[0])
    if need is None:
        if len(args) < 4 or not args[3].startswith(_HEADS):
            return Needs.NOTHING
        return Needs.OLD_VALUES if args[3].startswith(OLD_HEADS) else Needs.MODULES
    return need


@lru_cache(maxsize=1024)  # Every write asks.
def _by_name(name: bytes) -> Needs | None:
    """None: it depends on the payload."""
    name = name.lower()
    if b"." in name:  # Every module's commands have one, and nothing else has.
        return Needs.MODULES
    return None if name in _RESTORES else _BY_NAME.get(name, Needs.NOTHING)


def hardest(commands: Sequence[Args]) -> tuple[Needs, Args]:
    """What a replica must know to follow these, which take effect together, and for the sake of which of them: it drops all
    of a transaction when there is one that it does not know."""
    if len(commands) == 1:
        return needs(commands[0]), commands[0]

    def together(args: Args) -> Needs:
        need = needs(args)
        return _IN_A_TRANSACTION.get(need, need)

    found = max(commands, key=together)
    return together(found), found


def units(unit: Unit) -> Iterator[Unit]:
    """The same in parts, of which each that some leave out is one command."""
    part: list[tuple[int, Args]] = []
    for one in unit:
        if needs(one[1]) not in _IN_A_TRANSACTION:
            part.append(one)
            continue
        if part:
            yield part
            part = []
        yield [one]
    if part:
        yield part


def known_by(announced: Announced, foreign_have_modules: bool) -> Needs:
    """What a replica knows, by what it has said of itself.

    foreign_have_modules: the setting `foreign-replicas-have-modules`. One that told no port, or wants the payload alone,
    is a tool that takes the data as it is.
    """
    if announced.own or announced.rdb_only or not announced.port:
        return Needs.OLD_VALUES
    if foreign_have_modules:
        return Needs.MODULES
    return Needs.NEWER if expires_fields(announced.rdb_version) else Needs.NOTHING


class Unreadable:
    """The value that was last found in the way of replicas that can not read it."""

    def __init__(self) -> None:
        self._found: tuple[int, bytes] | None = None

    def note(self, database: int, key: bytes) -> None:
        """There is, or will be in a moment, such a value."""
        self._found = database, key

    def still_there(self, databases: Sequence[Database], known: Needs) -> str:
        """What is in the way of replicas that know so much, in words; "" when nothing is that we know of."""
        if self._found is None:
            return ""
        number, key = self._found
        database = databases[number]
        value = database.slots[database.slot_of(key)].get(key)
        if type(value) not in MODULE_CLASSES:
            self._found = None
            return ""
        old = is_old(value)
        if known >= (Needs.OLD_VALUES if old else Needs.MODULES):
            return ""
        made = ", which only hashslot reads until it is made anew" if old else ""
        return f"{KINDS[type(value)].name} at '{key.decode('utf-8', 'backslashreplace')}'{made}"
