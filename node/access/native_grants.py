"""What of a user's rights the native engine can look after itself: the usual commands on keys that begin with some text,
which is what most users are for. About everything else it asks Python. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from hashslot.node.access.permissions import CHANNEL_ARGS, parse_access_flags
from hashslot.node.access.selectors import Selector
from hashslot.node.engine.registry import Command

NO_KEYS: Final = -1
_GLOB_CHARACTERS = frozenset(b"*?[\\")


class GrantSpec(NamedTuple):
    """needs: the commands that may be run, each with what it does with its keys. patterns: of keys, each as what may be done
    with them, a text, and whether more may follow it; None: all keys."""

    required_access: dict[Command, int]
    patterns: list[tuple[int, bytes, bool]] | None


def build_grant_spec(selector: Selector, commands: Iterable[Command]) -> GrantSpec | None:
    """What is sure about a selector; None for nothing. commands: all there are."""
    if selector.databases is not None:
        return None
    needs: dict[Command, int] = {}
    for command in commands if selector.commands is None else selector.commands:
        if command.name in CHANNEL_ARGS and selector.channels is not None:
            continue
        if (access := _get_required_access(command)) is not None:
            needs[command] = access
    if selector.keys is None:
        return GrantSpec(needs, None)
    patterns = [(access, *_split_trailing_star(pattern)) for pattern, access in selector.keys.items()]
    return GrantSpec(needs, [one for one in patterns if _GLOB_CHARACTERS.isdisjoint(one[1])])


def _split_trailing_star(pattern: bytes) -> tuple[bytes, bool]:
    """A pattern as a text, and whether it ends in a star."""
    return pattern.removesuffix(b"*"), pattern.endswith(b"*")


def _get_required_access(command: Command) -> int | None:
    """What a command does with all of its keys; None where they are not simply its first arguments."""
    if not command.key_index or command.name == "spublish":
        return NO_KEYS
    if command.find_keys is not None or len(command.keys) != 1 or command.keys[0].begin != 1:
        return None
    return parse_access_flags(command.keys[0].flags) if command.key_index > 0 or command.key_slice is not None else None
