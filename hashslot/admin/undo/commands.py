"""`hashslot cluster history` and `undo`. Performs I/O.

Expensive imports are inside the commands, because `hashslot --help` imports this module.
"""

import os
import time
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from hashslot.admin.backup.commands import MOMENT, explain_failure
from hashslot.admin.options import PLAN_OPTIONS, admin_command, confirm_plan, run_reporting_errors, to_command_line_args
from hashslot.formats.option_types import ADDRESS_FOR_WRITES
from hashslot.formats.printing import echo

if TYPE_CHECKING:
    from hashslot.admin.undo.write_selection import WriteSelection
    from hashslot.client.options import ConnectOptions
    from hashslot.formats.host_port import HostPort

undo_commands = click.Group()
"""Holds the commands until `cli.py` adds them to `hashslot cluster`."""

_SINCE_HELP = "The first second: an age such as 15m, or a time such as 14:30:05Z or 2027-01-05T14:30:05+01:00."
_UNTIL_HELP = "The first second that is not selected."
_MATCH = click.option("--match", "patterns", multiple=True, metavar="PATTERN", help="Only keys like this. Repeatable.")
_COMMAND = click.option("--command", "commands", multiple=True, metavar="NAME,...", help="Only these commands, as logged.")
_ARGS = click.option("--args", "arguments", multiple=True, metavar="PATTERN", help="Only these arguments after the key.")
_PATHS = click.argument("paths", nargs=-1, required=True, metavar="DIR...", type=click.Path(exists=True, path_type=Path))


@undo_commands.command("history")
@click.option("--since", type=MOMENT, default="1h", show_default=True, help=_SINCE_HELP)
@click.option("--until", type=MOMENT, help=_UNTIL_HELP)
@_MATCH
@_COMMAND
@_ARGS
@click.option("--list", "lists", is_flag=True, help="List each write. That is the default if --match names one key.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@_PATHS
def history(paths: tuple[Path, ...], lists: bool, as_json: bool, **options: Any) -> None:
    """Show a cluster's recent writes.

    Reads the AOFs in the directory of a cluster, or in those of its nodes. Each row counts the writes of one command and key
    pattern, for as long as their rate was steady. The last line is the `undo` command for all the writes that are shown.

    \b
      hashslot cluster history ./data --since 15m --match 'order:*'
      hashslot cluster history ./data --match order:1042
    """
    from hashslot.admin.undo.history import show_history

    selection = _build_selection(**options)
    is_one_key = len(selection.patterns) == 1 and not set(selection.patterns[0]) & set(b"*?[")
    run_reporting_errors("history", lambda: show_history(paths, selection, lists=lists or is_one_key, as_json=as_json))


@admin_command(undo_commands, "undo")
@click.option("--since", type=MOMENT, required=True, help=_SINCE_HELP)
@click.option("--until", type=MOMENT, required=True, help=_UNTIL_HELP)
@_MATCH
@_COMMAND
@_ARGS
@click.option(
    "--transactions",
    type=click.Choice(("refuse", "whole", "keep", "split")),
    default="refuse",
    show_default=True,
    help="If only part of a transaction or script is selected: refuse, undo all of it, undo none of it, or undo that part.",
)
@PLAN_OPTIONS
@click.argument("entry", metavar="CLUSTER", type=ADDRESS_FOR_WRITES)
@_PATHS
def undo(
    connect_options: ConnectOptions, entry: HostPort, paths: tuple[Path, ...], yes: bool, dry_run: bool, **options: Any
) -> None:
    """Take back some writes, and keep all others.

    Gives each key the value that it would have if the selected writes had never run. DIR and the selection are as for
    `history`. Conflicts are listed and left alone. The cluster keeps serving, and no concurrent write is lost. After an
    interruption, run the command again with the same times.

    \b
      hashslot cluster undo 127.0.0.1:7000 ./data --since 14:30:05Z --until 14:30:17Z --match 'order:*' --command DEL,HSET
    """
    from hashslot.admin.remote.primaries import connect_to_primaries
    from hashslot.admin.undo.operation import Undo
    from hashslot.admin.undo.write_log import find_recorded_aofs

    selection, login = _build_selection(**options), to_command_line_args(connect_options)
    with (
        connect_to_primaries(entry, connect_options) as primaries,
        find_recorded_aofs(paths) as directories,
        Undo(primaries, directories, selection) as operation,
    ):
        with explain_failure(lambda: "Nothing was changed"):
            has_changes = operation.plan(lists_all=dry_run)
        if has_changes and confirm_plan(yes, dry_run, "Undo these writes?"):
            again = selection.format_undo(entry, paths, login)
            with explain_failure(lambda: f"The undo is unfinished, and `{again}` continues it"):
                reverse = operation.run()
            echo(f"The undo is complete. To take it back:\n  {reverse.format_undo(entry, paths, login)}")


def _build_selection(
    since: int, until: int | None, patterns: Sequence[str], commands: Sequence[str], arguments: Sequence[str], **rest: Any
) -> WriteSelection:
    """Return the selection that the options give. Raises: click.UsageError."""
    from hashslot.admin.undo.write_log import UNDO
    from hashslot.admin.undo.write_selection import WriteSelection
    from hashslot.formats.command_table import get_command_table

    names = tuple(name.strip().upper() for text in commands for name in text.split(","))
    for name in names:
        if name != UNDO and get_command_table().find(os.fsencode(name)) is None:
            raise click.UsageError(f"--command has {name!r}, which is no command. Give names such as DEL,HSET.")
    if until is not None and until <= since:
        raise click.UsageError("--until must be later than --since, because its own second is not selected.")
    globs = [tuple(map(os.fsencode, each)) for each in (patterns, arguments)]
    return WriteSelection(since, int(time.time()) + 1 if until is None else until, globs[0], names, globs[1], **rest)
