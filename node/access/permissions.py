"""What a user may do, ready to be asked about each request: made once for each change of the user. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum
from functools import lru_cache
from typing import NamedTuple

from hashslot.node.access.selectors import READ, WRITE, Selector
from hashslot.node.engine.key_flags import find_keys_and_flags
from hashslot.node.engine.registry import Args, Command, Flag
from hashslot.node.text.glob import Matcher, compile_glob
from hashslot.node.text.numbers import parse_int


class DenialReason(IntEnum):
    """Why a request is refused. Where each selector has another reason, the greatest is told."""

    DATABASE = 1
    COMMAND = 2
    KEY = 3
    AUTH = 4
    CHANNEL = 5
    TLS_CERT = 6
    """A certificate names nobody."""


class Denial(NamedTuple):
    """at: which word of the request is in the way, 0 for the command itself."""

    reason: DenialReason
    arg_index: int = 0


class DatabaseScope(NamedTuple):
    """Where a request would run: the number of its database, and how many there are."""

    selected: int
    database_count: int


CHANNEL_ARGS = {
    "publish": slice(1, 2),
    "spublish": slice(1, 2),
    "subscribe": slice(1, None),
    "ssubscribe": slice(1, None),
    "psubscribe": slice(1, None),
}
"""Where the channels stand that a request speaks to, or listens to."""
_ALL_DATABASE_COMMANDS = frozenset(("flushall", "cluster|flushslot", "cluster|migrateslots", "cluster|cancelslotmigrations"))
_DATA_CATEGORIES = frozenset(("@keyspace", "@read", "@write"))
_SHARD_CHANNEL_COMMANDS = frozenset(("spublish", "ssubscribe", "sunsubscribe"))
"""Channels stand there where other commands have keys; they belong to no database."""


class SelectorPermissions:
    """What one selector allows."""

    def __init__(self, selector: Selector) -> None:
        self._selector = selector
        self._commands, self._channels = selector.commands, selector.channels
        self._keys: list[tuple[int, Matcher]] | None = None
        if selector.keys is not None:
            self._keys = [(access, compile_glob(pattern)) for pattern, access in selector.keys.items()]

    def find_denial(self, command: Command, args: Args, place: DatabaseScope) -> Denial | None:
        """What is in the way of a request; None when nothing is."""
        databases = self._selector.databases
        if databases is not None:
            for number, at in _find_accessed_databases(command, args, place):
                if number not in databases:
                    return Denial(DenialReason.DATABASE, at)
        commands = self._commands
        if commands is not None and command not in commands and not self._is_exempt(command, args):
            return Denial(DenialReason.COMMAND)
        if self._keys is not None and command.key_index and len(args) >= command.min_args:
            for at, flags in find_keys_and_flags(command, args):
                if not self.allows_key(args[at], parse_access_flags(flags)):
                    return Denial(DenialReason.KEY, at)
        if self._channels is not None and command.name in CHANNEL_ARGS:
            for at in range(len(args))[CHANNEL_ARGS[command.name]]:
                if not self.allows_channel(args[at], is_pattern=command.name == "psubscribe"):
                    return Denial(DenialReason.CHANNEL, at)
        return None

    def _is_exempt(self, command: Command, args: Args) -> bool:
        """Whether a command that is not allowed as such may be run like this."""
        words = self._selector.allowed_first_args.get(command, ())
        return bool(command.flags & Flag.NO_AUTH) or (len(args) > 1 and args[1].lower() in words)

    def allows_key(self, key: bytes, access: int) -> bool:
        """Whether this may be done with a key."""
        return self._keys is None or any(access & given == access and matches(key) for given, matches in self._keys)

    @property
    def can_read_all_keys(self) -> bool:
        """Whether there is no key that may not be read."""
        keys = self._selector.keys
        return keys is None or bool(keys.get(b"*", 0) & READ)

    def allows_channel(self, channel: bytes, *, is_pattern: bool = False) -> bool:
        """Whether one may speak or listen on a channel. A pattern has to be among the allowed ones as it stands."""
        return allows_channel(self._channels, channel, is_pattern=is_pattern)


def allows_channel(patterns: dict[bytes, None] | None, channel: bytes, *, is_pattern: bool = False) -> bool:
    """Whether a channel is one of these; None: of all."""
    if patterns is None:
        return True
    return channel in patterns if is_pattern else any(compile_glob(pattern)(channel) for pattern in patterns)


def find_denial(rights: Sequence[SelectorPermissions], command: Command, args: Args, place: DatabaseScope) -> Denial | None:
    """What is in the way of a request; None when one of the selectors allows all of it."""
    worst = Denial(DenialReason.DATABASE)
    for one in rights:
        found = one.find_denial(command, args, place)
        if found is None:
            return None
        worst = max(worst, found)
    return worst


@lru_cache(maxsize=64)
def parse_access_flags(flags: str) -> int:
    """The access that a key spec's flags ask for."""
    words = flags.split()
    return (READ if "access" in words else 0) | (WRITE if {"insert", "delete", "update"} & set(words) else 0)


# Databases ------------------------------------------------------------------------------------------------------------


def _find_accessed_databases(command: Command, args: Args, place: DatabaseScope) -> list[tuple[int, int]]:
    """The numbers of the databases that a request touches, each with where it stands in the request."""
    if command.name in _SHARD_CHANNEL_COMMANDS:
        return []
    here, named = (place.selected, 0), _find_database_args(command.name, args)
    found = [(number, at) for at in named if (number := _parse_database_index(args[at], place)) >= 0]
    if command.name in ("move", "copy"):
        return [*found, here]
    if named:
        return found if len(found) == len(named) else []  # It can only fail.
    if command.name in _ALL_DATABASE_COMMANDS:
        return [(number, 0) for number in range(place.database_count)]
    return [here] if command.key_index or not _DATA_CATEGORIES.isdisjoint(command.get_categories()) else []


def _find_database_args(name: str, args: Args) -> Sequence[int]:
    """Where a request names databases."""
    if name == "select":
        return (1,)
    if name == "move":
        return (2,)
    if name == "swapdb":
        return (1, 2)
    return [at + 1 for at in range(3, len(args) - 1) if args[at].upper() == b"DB"] if name == "copy" else ()


def _parse_database_index(text: bytes, place: DatabaseScope) -> int:
    """The number that a request says; -1 when there is no such database, which is what it will be told."""
    number = parse_int(text)
    return number if number is not None and 0 <= number < place.database_count else -1
