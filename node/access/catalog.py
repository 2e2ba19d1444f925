"""The commands as rules name them: one by one, or by category. Pure."""

from __future__ import annotations

from functools import cached_property
from weakref import WeakValueDictionary

from hashslot.node.engine.registry import Command, CommandTable

CATEGORIES = (
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
)
"""Those of every server, in the order of ACL CAT; behind them stand those of commands that only some have."""


class CommandCatalog:
    """What a table declares, whatever clients call it (`rename-command`). Nothing is looked up before a rule asks for it."""

    def __init__(self, table: CommandTable) -> None:
        self._declared = table.declared
        self._interned_sets: WeakValueDictionary[int, frozenset[Command]] = WeakValueDictionary()

    @cached_property
    def all_commands(self) -> frozenset[Command]:
        """All commands, and all their subcommands."""
        return frozenset(one for parent in self._declared.values() for one in (parent, *parent.subcommands.values()))

    @cached_property
    def categories(self) -> dict[bytes, list[Command]]:
        """What is in each category."""
        found: dict[bytes, list[Command]] = {name.encode(): [] for name in CATEGORIES}
        for parent in self._declared.values():
            for command in (parent, *parent.subcommands.values()):
                for name in command.get_categories():
                    found.setdefault(name[1:].encode(), []).append(command)
        return found

    def intern_commands(self, commands: frozenset[Command]) -> frozenset[Command]:
        """An equal set that is there already, if there is one: many users who may do the same take the memory of one."""
        number = hash(commands)
        found = self._interned_sets.get(number)
        if found == commands:
            return found
        self._interned_sets[number] = commands
        return commands

    def find_command(self, name: bytes) -> Command | None:
        """The command of this name, "config|get" for a subcommand, in any case."""
        parent, bar, child = name.lower().partition(b"|")
        command = self._declared.get(parent)
        return command.subcommands.get(child) if command is not None and bar else command
