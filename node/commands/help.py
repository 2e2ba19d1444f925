"""The HELP subcommand of container commands, generated from the syntax and summary of each subcommand."""

from collections.abc import Mapping
from textwrap import wrap

from hashslot.node.protocol.registry import Args, Command, CommandGroup, Flag
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context

_WIDTH = 74


def format_help_lines(command: Command) -> list[str]:
    """Return the lines of the HELP reply of `command`, such as OBJECT: the syntax and summary of each subcommand.

    As in Redis, a usage line comes first and the entry for HELP itself last.
    """
    subcommands = [subcommand for subcommand in command.subcommands.values() if not subcommand.name.endswith("|help")]
    summaries = {subcommand.syntax.partition(" ")[2]: subcommand.summary for subcommand in subcommands}
    return format_subcommand_help(command.name.upper(), summaries)


def format_subcommand_help(name: str, summaries: Mapping[str, str]) -> list[str]:
    """Return the lines of the HELP reply of the command `name`. `summaries` maps each subcommand's syntax to its summary."""
    lines = [f"{name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"]
    for syntax, summary in summaries.items():
        lines += [syntax, *("    " + line for line in wrap(summary, _WIDTH))]
    return [*lines, "HELP", "    Shows these lines."]


def add_help(
    group: CommandGroup, container: str, *, since: str, acl: tuple[str, ...] | None = None, valkey_since: str = ""
) -> None:
    """Register in `group` a HELP subcommand that lists the subcommands of the command `container`, such as "OBJECT".

    `since` and `valkey_since` are the versions that introduced it, and `acl` its ACL categories. Call this after
    declaring the other subcommands.
    """
    group.command(
        f"{container} HELP",
        arity=2,
        flags=Flag.LOADING | Flag.STALE,
        since=since,
        valkey_since=valkey_since,
        summary="Lists the subcommands with a summary of each.",
        acl=acl,
        of=container,
    )(container_help)


def container_help(ctx: Context, args: Args) -> Reply:
    """Handle `<command> HELP`, such as OBJECT HELP: reply with the syntax and summary of each subcommand."""
    command = ctx.node.commands.find(args[0])
    assert command is not None
    return format_help_lines(ctx.node.commands.describe(command) or command)
