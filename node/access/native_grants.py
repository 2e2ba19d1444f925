"""Reduce a user's permissions to the subset that the native engine can check by itself. No I/O.

The subset covers common commands on keys that match a literal name or prefix, which is how most users are defined.
Every other request is checked in Python.
"""

from functools import lru_cache
from typing import Final, NamedTuple

from hashslot.node.access.permissions import CHANNEL_ARGS, parse_access_flags
from hashslot.node.access.selectors import Selector
from hashslot.node.protocol.registry import Command

NO_KEYS: Final = -1
_GLOB_CHARACTERS = frozenset(b"*?[\\")


class GrantSpec(NamedTuple):
    """Permissions in the form that the native engine checks.

    Attributes:
        required_access: The allowed commands' names, each with the READ and WRITE bits that its keys need, or `NO_KEYS`.
        patterns: The allowed keys as (access bits, text, whether the text is a prefix). None allows all keys.
    """

    required_access: frozenset[tuple[str, int]]
    patterns: list[tuple[int, bytes, bool]] | None


def build_grant_spec(selector: Selector, commands: frozenset[Command]) -> GrantSpec | None:
    """Return the part of the ACL `selector` that the native engine can check without Python, as a `GrantSpec`.

    It lists the allowed commands whose keys their key specs describe, and the key patterns that are a literal key or a
    prefix. `commands` must be all of the server's commands, for a selector that allows every command. Returns None if
    the selector restricts databases.
    """
    if selector.databases is not None:
        return None
    required_access = _list_required_access(
        commands if selector.commands is None else selector.commands, selector.channels is None
    )
    if selector.keys is None:
        return GrantSpec(required_access, None)
    patterns = [(access, *_split_trailing_star(pattern)) for pattern, access in selector.keys.items()]
    return GrantSpec(required_access, [entry for entry in patterns if _GLOB_CHARACTERS.isdisjoint(entry[1])])


@lru_cache(maxsize=64)  # Thousands of users often share a few sets of commands.
def _list_required_access(commands: frozenset[Command], allows_all_channels: bool) -> frozenset[tuple[str, int]]:
    """Return `GrantSpec.required_access` for a selector that allows `commands`."""
    checkable = [command for command in commands if allows_all_channels or command.name not in CHANNEL_ARGS]
    return frozenset((each.name, access) for each in checkable if (access := _get_required_access(each)) is not None)


def _split_trailing_star(pattern: bytes) -> tuple[bytes, bool]:
    """Return `pattern` without a trailing "*", and whether it had one."""
    return pattern.removesuffix(b"*"), pattern.endswith(b"*")


def _get_required_access(command: Command) -> int | None:
    """Return the ACL key permissions (READ and WRITE bits) that a user needs for the keys of `command`.

    Returns `NO_KEYS` if the command takes no keys, and None if the native engine cannot find them all. If its keys need
    different permissions, each must have all of them.
    """
    if not command.key_index or command.name == "spublish":
        return NO_KEYS
    if command.find_keys is not None:
        return None
    return parse_access_flags(" ".join(spec.flags for spec in command.keys))
