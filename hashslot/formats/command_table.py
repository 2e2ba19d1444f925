"""The table of all commands, for the tools that read requests. No I/O."""

from functools import cache

from hashslot.node.protocol.registry import CommandTable


@cache
def get_command_table() -> CommandTable:
    """Return the table of all commands. Most runs of a tool do not need it, so it is imported here."""
    from hashslot.node.commands import GROUPS

    return CommandTable(GROUPS)
