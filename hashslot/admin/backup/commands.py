"""`hashslot cluster backup` and `restore`. Performs I/O.

Expensive imports are inside the commands, because `hashslot --help` imports this module.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import click

from hashslot.admin.options import PLAN_OPTIONS, admin_command, confirm_plan
from hashslot.formats.option_types import ADDRESS, ADDRESS_FOR_WRITES
from hashslot.formats.sentences import end_sentence

if TYPE_CHECKING:
    from hashslot.admin.backup.restore import ExistingKeys
    from hashslot.client.options import ConnectOptions
    from hashslot.formats.host_port import HostPort

backup_commands = click.Group()
"""Holds the commands until `cli.py` adds them to `hashslot cluster`."""


@admin_command(backup_commands, "backup")
@click.option("--allow-incomplete", is_flag=True, help="Back up even if keys are discarded, or a restore has not finished.")
@click.argument("entry", metavar="ADDRESS", type=ADDRESS)
@click.argument("directory", metavar="DIR", type=click.Path(file_okay=False, path_type=Path))
def backup(connect_options: ConnectOptions, entry: HostPort, directory: Path, allow_incomplete: bool) -> None:
    """Back up a running cluster or a standalone server.

    Writes one RDB file per shard and a manifest into DIR, which must be new or empty. The backup has every write that the
    primaries had acknowledged when the command began. It fails if a slot moves or a primary changes meanwhile.

    \b
      hashslot cluster backup 127.0.0.1:7000 backups/monday
    """
    from hashslot.admin.backup.create import create_backup
    from hashslot.admin.primaries import connect_to_primaries

    with _explain_failure("No backup was made"), connect_to_primaries(entry, connect_options) as primaries:
        create_backup(primaries, directory, allows_incomplete=allow_incomplete)


@admin_command(backup_commands, "restore")
@click.option(
    "--existing",
    type=click.Choice(("refuse", "keep", "replace")),
    default="refuse",
    show_default=True,
    help="If the target has data: refuse to restore, keep its version of a key, library or index, or replace that.",
)
@click.option(
    "--skip-unsupported", is_flag=True, help="Leave out the keys, libraries and indexes that the target cannot take."
)
@click.option(
    "--allow-incomplete",
    is_flag=True,
    help="Restore even the base file of an AOF without its later writes, or compaction rules that will not work.",
)
@PLAN_OPTIONS
@click.argument("entry", metavar="ADDRESS", type=ADDRESS_FOR_WRITES)
@click.argument("paths", nargs=-1, required=True, metavar="DIR|FILE...", type=click.Path(exists=True, path_type=Path))
def restore(
    connect_options: ConnectOptions,
    entry: HostPort,
    paths: tuple[Path, ...],
    existing: ExistingKeys,
    skip_unsupported: bool,
    allow_incomplete: bool,
    yes: bool,
    dry_run: bool,
) -> None:
    """Load a backup or RDB files into a cluster or a server.

    The target may have any number of shards. The files, their types and the target's room are checked before anything is
    written, and the keys are counted at the end. The command then waits until the replicas and the append-only files have
    them. After an interruption, run the same command again.

    \b
      hashslot cluster restore 127.0.0.1:7000 backups/monday
      hashslot cluster restore 127.0.0.1:7000 dump.rdb --existing keep
    """
    from hashslot.admin.backup.restore import BackupRestorer
    from hashslot.admin.backup.source import RestoreSource
    from hashslot.admin.primaries import connect_to_primaries

    with connect_to_primaries(entry, connect_options) as primaries:
        with _explain_failure("Nothing was changed"):
            restorer = BackupRestorer(RestoreSource(paths), primaries, existing, skip_unsupported)
            definitions = restorer.check(allows_incomplete=allow_incomplete)
        if confirm_plan(yes, dry_run, "Restore this data?"):
            with _explain_failure("The restore is unfinished, and the same command continues it"):
                restorer.run(definitions)


@contextmanager
def _explain_failure(consequence: str) -> Iterator[None]:
    """Append the sentence `consequence` to the error message if the `with` block fails, or on Ctrl-C or SIGTERM."""
    from hashslot.admin.connection import AdminError
    from hashslot.admin.interrupt import Interrupted, interrupt_on_sigterm

    try:
        with interrupt_on_sigterm():
            yield
    except AdminError as error:
        raise AdminError(f"{end_sentence(str(error))} {consequence}.") from None
    except MemoryError:
        raise AdminError(f"this machine lacks the memory for the largest value. {consequence}.") from None
    except KeyboardInterrupt:
        raise Interrupted(f"interrupted. {consequence}.") from None
