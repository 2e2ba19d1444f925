"""What of a user's rights the native engine can look after itself: the usual commands on keys that begin with some text,
which is what most users are for. About everything else it asks Python. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from hashslot.node.access.permissions import CHANNELS_AT, access_of
from hashslot.node.access.selectors import Selector
from hashslot.node.engine.registry import Command

NO_KEYS: Final = -1
_SPECIAL = frozenset(b"*?[\\")


class Quick(NamedTuple):
    """needs: the commands that may be run, each with what it does with its keys. patterns: of keys, each as what may be done
    with them, a text, and whether more may follow it; None: all keys."""

    needs: dict[Command, int]
    patterns: list[tuple[int, bytes, bool]] | None


def quick(selector: Selector, commands: Iterable[Command]) -> Quick | None:
    """What is sure about a selector; None for nothing. commands: all there are."""
    if selector.databases is not None:
        return None
    needs: dict[Command, int] = {}
    for command in commands if selector.commands is None else selector.commands:
        if command.name in CHANNELS_AT and selector.channels is not None:
            continue
        if (access := _need(command)) is not None:
            needs[command] = access
    if selector.keys is None:
        return Quick(needs, None)
    patterns = [(access, *_beginning(pattern)) for pattern, access in selector.keys.items()]
    return Quick(needs, [one for one in patterns if _SPECIAL.isdisjoint(one[1])])


def _beginning(pattern: bytes) -> tuple[bytes, bool]:
    """A pattern as a text, and whether it ends in a star."""
    return pattern.removesuffix(b"*"), pattern.endswith(b"*")


def _need(command: Command) -> int | None:
    """What a command does with all of its keys; None where they are not simply its first arguments."""
    if not command.key_at or command.name == "spublish":
        return NO_KEYS
    if command.find_keys is not None or len(command.keys) != 1 or command.keys[0].begin != 1:
        return None
    return access_of(command.keys[0].flags) if command.key_at > 0 or command.key_slice is not None else None
