"""Look up commands the way ACL rules name them: individually or by category. No I/O."""

from functools import cached_property
from weakref import WeakValueDictionary

from hashslot.node.protocol.registry import Command, CommandTable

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
"""The categories common to all supported servers, in ACL CAT order. Other categories are listed after these."""


class CommandCatalog:
    """The commands of a `CommandTable` under their original names, ignoring `rename-command`.

    Indexes are built on first use.
    """

    def __init__(self, table: CommandTable) -> None:
        """Prepare to look up the commands of `table` by name or category for ACL rules, ignoring `rename-command`."""
        self._declared = table.declared
        self._interned_sets: WeakValueDictionary[int, frozenset[Command]] = WeakValueDictionary()

    @cached_property
    def all_commands(self) -> frozenset[Command]:
        """All commands and all their subcommands."""
        return frozenset(command for parent in self._declared.values() for command in (parent, *parent.subcommands.values()))

    @cached_property
    def categories(self) -> dict[bytes, list[Command]]:
        """The commands in each ACL category, by category name without the "@"."""
        by_category: dict[bytes, list[Command]] = {name.encode(): [] for name in CATEGORIES}
        for parent in self._declared.values():
            for command in (parent, *parent.subcommands.values()):
                for name in command.get_categories():
                    by_category.setdefault(name[1:].encode(), []).append(command)
        return by_category

    def intern_commands(self, commands: frozenset[Command]) -> frozenset[Command]:
        """Return a cached set equal to `commands`, or else cache and return `commands` itself.

        ACL users with the same allowed commands thus share one set in memory.
        """
        set_hash = hash(commands)
        existing = self._interned_sets.get(set_hash)
        if existing == commands:
            return existing
        self._interned_sets[set_hash] = commands
        return commands

    def find_command(self, name: bytes) -> Command | None:
        """Return the command called `name` (case-insensitive, "config|get" for a subcommand), or None."""
        parent, bar, child = name.lower().partition(b"|")
        command = self._declared.get(parent)
        return command.subcommands.get(child) if command is not None and bar else command
