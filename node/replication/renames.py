"""Command names in a replication stream or AOF, on a node that has `rename-command` lines.

hashslot propagates a command under its original name, so that any server can apply it. Redis and Valkey propagate it under
the name that the client used, and expect the reader to have the same `rename-command` lines. Both are understood.
"""

from hashslot.node.protocol.registry import Args, CommandTable, Flag


def restore_propagated_name(table: CommandTable, args: Args, *, is_foreign: bool = False) -> Args:
    """Return the command `args`, from the primary or the AOF, with any `rename-command` undone.

    A name can be both the original name of command A and the new name of command B. It is then taken to mean A, unless B is
    a write and `args` was written by Redis or Valkey (`is_foreign`).
    """
    name = args[0].lower()
    original = table.original_names.get(name)
    if original is None or (name in table.declared and not (is_foreign and table.declared[original].flags & Flag.WRITE)):
        return args
    return [original, *args[1:]]
