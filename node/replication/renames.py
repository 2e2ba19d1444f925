"""Command names in a replication stream or AOF, on a node that has `rename-command` lines.

hashslot propagates a command under its original name, so that any server can apply it. Redis and Valkey propagate it under
the name that the client used, and expect the reader to have the same `rename-command` lines. Both are understood.
"""

from __future__ import annotations

from hashslot.node.protocol.registry import Args, CommandTable, Flag


def restore_propagated_name(table: CommandTable, args: Args, *, is_foreign: bool = False) -> Args:
    """Return the propagated command `args` with its original name.

    A name is ambiguous if it is the original name of one command and the new name of another. It then means the original,
    unless the other command is a write and `is_foreign` says that Redis or Valkey has written `args`.
    """
    name = args[0].lower()
    original = table.original_names.get(name)
    if original is None or (name in table.declared and not (is_foreign and table.declared[original].flags & Flag.WRITE)):
        return args
    return [original, *args[1:]]
