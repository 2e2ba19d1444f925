"""Check requests against a user's selectors, which are compiled once per change of the user. No I/O."""

from collections.abc import Sequence
from enum import IntEnum
from functools import lru_cache
from typing import NamedTuple

from hashslot.node.access.selectors import READ, WRITE, Selector
from hashslot.node.protocol.database_args import find_database_args
from hashslot.node.protocol.key_flags import find_keys_and_flags
from hashslot.node.protocol.registry import Args, Command, Flag
from hashslot.node.text.glob import Matcher, compile_glob
from hashslot.node.text.numbers import parse_int


class DenialReason(IntEnum):
    """Why a request is denied. If selectors fail for different reasons, the highest value is reported."""

    DATABASE = 1
    COMMAND = 2
    KEY = 3
    AUTH = 4
    CHANNEL = 5
    TLS_CERT = 6
    """A client certificate matches no user."""


class Denial(NamedTuple):
    """A failed permission check. `arg_index` is the position of the offending argument, or 0 for the command itself."""

    reason: DenialReason
    arg_index: int = 0


class DatabaseScope(NamedTuple):
    """The database that a request would run in, and how many databases the node has."""

    selected: int
    database_count: int


CHANNEL_ARGS = {
    "publish": slice(1, 2),
    "spublish": slice(1, 2),
    "subscribe": slice(1, None),
    "ssubscribe": slice(1, None),
    "psubscribe": slice(1, None),
}
"""The positions of the channel arguments in pub/sub commands."""
_ALL_DATABASE_COMMANDS = frozenset(("flushall", "cluster|migrateslots", "cluster|cancelslotmigrations"))
_DATA_CATEGORIES = frozenset(("@keyspace", "@read", "@write"))
_SHARD_CHANNEL_COMMANDS = frozenset(("spublish", "ssubscribe", "sunsubscribe"))
"""These commands have channels in their key positions, and channels belong to no database."""


class SelectorPermissions:
    """One selector, with its key patterns compiled for matching."""

    def __init__(self, selector: Selector) -> None:
        """Compile the key patterns of the ACL `selector`, so that requests can be checked against it quickly."""
        self._selector = selector
        self._commands, self._channels = selector.commands, selector.channels
        self._keys: list[tuple[int, Matcher]] | None = None
        if selector.keys is not None:
            self._keys = [(access, compile_glob(pattern)) for pattern, access in selector.keys.items()]

    def find_denial(self, command: Command, args: Args, scope: DatabaseScope) -> Denial | None:
        """Check the request `args` against this ACL selector. Return None if it is allowed, and otherwise a `Denial`.

        The `Denial` says which database, command, key or channel is forbidden. `scope` holds the client's selected
        database.
        """
        databases = self._selector.databases
        if databases is not None:
            for number, index in _find_accessed_databases(command, args, scope):
                if number not in databases:
                    return Denial(DenialReason.DATABASE, index)
        commands = self._commands
        if commands is not None and command not in commands and not self._is_exempt(command, args):
            return Denial(DenialReason.COMMAND)
        if self._keys is not None and command.key_index and len(args) >= command.min_args:
            for index, flags in find_keys_and_flags(command, args):
                if not self.allows_key(args[index], parse_access_flags(flags)):
                    return Denial(DenialReason.KEY, index)
        if self._channels is not None and command.name in CHANNEL_ARGS:
            for index in range(len(args))[CHANNEL_ARGS[command.name]]:
                if not self.allows_channel(args[index], is_pattern=command.name == "psubscribe"):
                    return Denial(DenialReason.CHANNEL, index)
        return None

    def _is_exempt(self, command: Command, args: Args) -> bool:
        """Return whether the request `args` may run although this ACL selector does not allow its `command`.

        True if the command needs no authentication (such as AUTH), or if a rule such as `+select|0` allows its first
        argument.
        """
        first_args = self._selector.allowed_first_args.get(command, ())
        return bool(command.flags & Flag.NO_AUTH) or (len(args) > 1 and args[1].lower() in first_args)

    def allows_key(self, key: bytes, access: int) -> bool:
        """Return whether the selector grants `access` (READ and WRITE bits) to `key`."""
        return self._keys is None or any(access & granted == access and matches(key) for granted, matches in self._keys)

    @property
    def can_read_all_keys(self) -> bool:
        """Whether the selector grants read access to every key."""
        keys = self._selector.keys
        return keys is None or bool(keys.get(b"*", 0) & READ)

    def allows_prefix(self, prefix: bytes, access: int) -> bool:
        """Return whether the selector grants `access` to every key that begins with `prefix`.

        That needs a pattern which ends in a star, and so matches whatever follows a key that it matches.
        """
        keys = self._selector.keys
        return keys is None or any(
            access & granted == access and _ends_in_star(pattern) and (pattern == b"*" or compile_glob(pattern)(prefix))
            for pattern, granted in keys.items()
        )

    def allows_channel(self, channel: bytes, *, is_pattern: bool = False) -> bool:
        """Return whether this ACL selector allows the pub/sub `channel`.

        With `is_pattern`, `channel` is a PSUBSCRIBE pattern and must equal one of the allowed patterns exactly.
        """
        return allows_channel(self._channels, channel, is_pattern=is_pattern)


def _ends_in_star(pattern: bytes) -> bool:
    """Return whether the glob `pattern` certainly ends in a wildcard, which is neither escaped nor in a character class."""
    return pattern.endswith(b"*") and not pattern.endswith(b"\\*") and (b"[" not in pattern or _is_class_closed(pattern))


def _is_class_closed(pattern: bytes) -> bool:
    """Return whether the last character class of the glob `pattern` certainly ends."""
    last_class = pattern[pattern.rindex(b"[") :]
    return b"]" in last_class and b"\\" not in last_class and b"-]" not in last_class


def allows_channel(patterns: dict[bytes, None] | None, channel: bytes, *, is_pattern: bool = False) -> bool:
    """Return whether `channel` matches one of `patterns`; None allows all channels.

    With `is_pattern`, `channel` is a PSUBSCRIBE pattern and must equal one of `patterns` exactly.
    """
    if patterns is None:
        return True
    return channel in patterns if is_pattern else any(compile_glob(pattern)(channel) for pattern in patterns)


def find_denial(
    selectors: Sequence[SelectorPermissions], command: Command, args: Args, scope: DatabaseScope
) -> Denial | None:
    """Check the request `args` against a user's ACL `selectors`. Return None if one of them allows the whole request.

    Otherwise returns a `Denial` that says which database, command, key or channel is forbidden. `scope` holds the
    client's selected database.
    """
    worst = Denial(DenialReason.DATABASE)
    for selector in selectors:
        selector_denial = selector.find_denial(command, args, scope)
        if selector_denial is None:
            return None
        worst = max(worst, selector_denial)
    return worst


@lru_cache(maxsize=64)
def parse_access_flags(flags: str) -> int:
    """Return the READ and WRITE bits required by a key spec's `flags`, such as "RW access update"."""
    flag_names = flags.split()
    return (READ if "access" in flag_names else 0) | (WRITE if {"insert", "delete", "update"} & set(flag_names) else 0)


# Databases ------------------------------------------------------------------------------------------------------------


def _find_accessed_databases(command: Command, args: Args, scope: DatabaseScope) -> list[tuple[int, int]]:
    """Return the databases that the request `args` accesses, as (database number, index in `args`) pairs.

    The index is that of the argument that names the database, as in SELECT or MOVE. It is 0 if no argument does, as for
    the client's selected database, which `scope` holds.
    """
    if command.name in _SHARD_CHANNEL_COMMANDS:
        return []
    current, positions = (scope.selected, 0), find_database_args(command.name, args)
    found = [(number, index) for index in positions if (number := _parse_database_index(args[index], scope)) >= 0]
    if command.name in ("move", "copy"):
        return [*found, current]
    if positions:
        return found if len(found) == len(positions) else []  # With an invalid number the command fails anyway.
    if command.name in _ALL_DATABASE_COMMANDS:
        return [(number, 0) for number in range(scope.database_count)]
    return [current] if command.key_index or not _DATA_CATEGORIES.isdisjoint(command.get_categories()) else []


def _parse_database_index(text: bytes, scope: DatabaseScope) -> int:
    """Parse a database number. Return -1 if no such database exists; the command itself reports that error."""
    number = parse_int(text)
    return number if number is not None and 0 <= number < scope.database_count else -1
