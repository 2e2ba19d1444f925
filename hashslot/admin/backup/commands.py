"""`hashslot cluster backup` and `restore`. Performs I/O.

Expensive imports are inside the commands, because `hashslot --help` imports this module.
"""

import os
import re
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from hashslot.admin.options import PLAN_OPTIONS, admin_command, confirm_plan
from hashslot.formats.option_types import ADDRESS, ADDRESS_FOR_WRITES, Duration, OptionType, warn_about_unused_parts
from hashslot.formats.printing import echo
from hashslot.formats.sentences import end_sentence

if TYPE_CHECKING:
    from hashslot.admin.backup.restore import ExistingKeys
    from hashslot.admin.backup.selection import KeySelection
    from hashslot.client.options import ConnectOptions
    from hashslot.formats.host_port import HostPort

SOURCE_AUTH_VARIABLE = "HASHSLOT_SOURCE_AUTH"
_SOURCE_HINT = (
    f"the source's login and TLS go into its URL, as in rediss://USER:PASSWORD@HOST:PORT?ssl_ca_certs=FILE, with redis:// "
    f"for no TLS. Its password may be in {SOURCE_AUTH_VARIABLE}"
)
_CLOCK_SLACK_S = 12 * 3600
"""A time of day that is at most this far ahead is a mistake, such as the wrong zone, and not one of yesterday."""
_UNCHANGED = "Nothing was changed"
_UNFINISHED = "The restore is unfinished, and the same command continues it"

backup_commands = click.Group()
"""Holds the commands until `cli.py` adds them to `hashslot cluster`."""


@admin_command(backup_commands, "backup")
@click.option("--allow-incomplete", is_flag=True, help="Back up even if keys are discarded, or a restore has not finished.")
@click.option("--keep", type=click.IntRange(1), metavar="N", help="Use a dated subdirectory of DIR, and keep the last N.")
@click.option(
    "--every",
    type=Duration(1, needs_unit=True),  # Backups in quick succession would displace all older ones.
    help="With --keep, go on making backups at this interval, such as 6h.",
)
@click.argument("entry", metavar="ADDRESS", type=ADDRESS)
@click.argument("directory", metavar="DIR", type=click.Path(file_okay=False, path_type=Path))
def backup(
    connect_options: ConnectOptions,
    entry: HostPort,
    directory: Path,
    allow_incomplete: bool,
    keep: int | None,
    every: float | None,
) -> None:
    """Back up a running cluster or a standalone server.

    Writes one RDB file per shard and a manifest into DIR, which without --keep must be new or empty. The backup has every
    write that the primaries had acknowledged when it began. It fails if a slot moves or a primary changes meanwhile.

    \b
      hashslot cluster backup 127.0.0.1:7000 backups/monday
    """
    from hashslot.admin.backup.create import create_backup
    from hashslot.admin.backup.schedule import add_backup, repeat_backups
    from hashslot.admin.remote.primaries import connect_to_primaries

    def create(path: Path) -> None:
        """Make one backup in `path`."""
        with explain_failure(lambda: "No backup was made"), connect_to_primaries(entry, connect_options) as primaries:
            create_backup(primaries, path, allows_incomplete=allow_incomplete)

    if keep and every:
        with explain_failure(lambda: "No further backups are made"):
            repeat_backups(directory, every, partial(add_backup, directory, keep, create))
    elif keep:
        add_backup(directory, keep, create)
    elif every:
        raise click.UsageError("--every needs --keep, so that the disk does not fill up.")
    else:
        create(directory)


def _parse_moment(text: str) -> int:
    """Return the Unix time that `text` gives as an age, or as a time with its zone. A time of day is the nearest such.

    Raises: ValueError.
    """
    from datetime import datetime, timedelta

    from hashslot.formats.units import has_time_unit, parse_duration

    text = text.strip()
    if has_time_unit(age := text.lower().removesuffix("ago")):
        until_s = time.time() - parse_duration(age, "s")
    else:
        later_day = f"{(datetime.now() + timedelta(days=2)).date()}T" if re.match(r"\d\d:", text) else ""
        try:
            moment = datetime.fromisoformat(later_day + re.sub(r" *(UTC|GMT)$", "Z", text.upper()))
        except ValueError:
            raise ValueError(f"{text!r} is neither an age, such as 10m, nor a time, such as 2027-01-05T14:30:00Z") from None
        if moment.tzinfo is None:
            local = moment.astimezone().isoformat().removeprefix(later_day)
            raise ValueError(f"{text!r} has no time zone. For this machine's, write {local}")
        until_s = moment.timestamp()
        while later_day and until_s > time.time() + _CLOCK_SLACK_S:
            until_s -= timedelta(days=1).total_seconds()
    if not 0 <= until_s <= time.time() + 1:  # The present second ends then.
        raise ValueError(f"{text!r} is {'too long ago' if until_s < 0 else 'in the future. Check its date and zone'}")
    return int(until_s)


MOMENT = OptionType("moment", _parse_moment)


def _parse_database_prefix(text: str) -> tuple[int, str]:
    """Return the database and the prefix in N=PREFIX. Raises: ValueError."""
    number, equals, prefix = text.partition("=")
    if not equals or not number.strip().isdecimal():
        raise ValueError(f"{text!r} is not a database and a prefix, such as 1=cache:")
    return int(number), prefix


@admin_command(backup_commands, "restore")
@click.option("--match", "patterns", multiple=True, metavar="PATTERN", help="Take only these keys, as in KEYS. Repeatable.")
@click.option(
    "--tag", "tags", multiple=True, metavar="RULE", help="Rename keys by a rule of `plan`, such as 'user:{*}:*'. Repeatable."
)
@click.option(
    "--db",
    "prefixes",
    multiple=True,
    type=OptionType("n=prefix", _parse_database_prefix),
    help="Move the keys of a database to database 0, under a prefix. Repeatable.",
)
@click.option(
    "--only-db", "databases", multiple=True, type=click.IntRange(0), metavar="N", help="Take only this database. Repeatable."
)
@click.option(
    "--until",
    type=MOMENT,
    help="Restore the data as it was before this second: an age such as 10m, or a time such as 2027-01-05T14:30:00Z.",
)
@click.option("--follow", is_flag=True, help="Keep copying a server's changes, until you type `finish` or send SIGUSR1.")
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
    help="Accept what the warnings say will be missing or not work, and keys that a full source evicts.",
)
@PLAN_OPTIONS
@click.argument("entry", metavar="ADDRESS", type=ADDRESS_FOR_WRITES)
@click.argument("paths", nargs=-1, required=True, metavar="URL|DIR|FILE...", type=click.Path())
def restore(
    connect_options: ConnectOptions,
    entry: HostPort,
    paths: tuple[str, ...],
    patterns: tuple[str, ...],
    tags: tuple[str, ...],
    prefixes: tuple[tuple[int, str], ...],
    databases: tuple[int, ...],
    until: int | None,
    follow: bool,
    existing: ExistingKeys,
    skip_unsupported: bool,
    allow_incomplete: bool,
    yes: bool,
    dry_run: bool,
) -> None:
    """Load a backup, a running server or a cluster's past.

    The target at ADDRESS is a cluster of any size, or a server. The source is a backup, RDB files, the directory of a
    cluster or of an AOF, or the URL of a running server or cluster. The URL has the source's own login, whose password may
    also be in HASHSLOT_SOURCE_AUTH. Everything is checked before anything is written. A copy of a server ends with a
    comparison of all keys. After an interruption, run the same command again.

    \b
      hashslot cluster restore 127.0.0.1:7000 backups/monday
      hashslot cluster restore 127.0.0.1:7000 redis://old-server:6379 --db 1=cache: --follow
      hashslot cluster restore 127.0.0.1:7000 ./data --until 10m --match 'orders:*' --existing replace
    """
    import tempfile

    from hashslot.admin.backup.aof_source import open_files
    from hashslot.admin.backup.finish_request import FinishRequest
    from hashslot.admin.backup.restore import BackupRestorer
    from hashslot.admin.backup.server_copy import CopyOptions, ServerCopy, ServerSide
    from hashslot.admin.remote.primaries import connect_to_primaries
    from hashslot.admin.restoring.copies import read_run_ids

    selection, server = _build_selection(patterns, tags, prefixes, databases), _find_source(paths, until, connect_options)
    if follow and (server is None or existing != "refuse"):
        raise click.UsageError("--follow needs the URL of a running server, and an empty target without --existing.")
    with tempfile.TemporaryDirectory(prefix="hashslot-restore-") as directory:
        scratch, confirm = Path(directory), partial(confirm_plan, yes, dry_run, "Restore this data?")
        if server is not None and existing == "refuse":
            request = FinishRequest(is_wanted=follow)
            options = CopyOptions(
                selection=selection, skips_unsupported=skip_unsupported, allows_incomplete=allow_incomplete, follows=follow,
                confirm=confirm, should_finish=request.is_made, on_not_quiet=request.refuse,
            )  # fmt: skip
            side = ServerSide(*server, is_followed=follow, allows_eviction=allow_incomplete)
            copy = ServerCopy(side, ServerSide(entry, connect_options), options, scratch)
            with explain_failure(lambda: copy.consequence if copy.has_written else _UNCHANGED):
                copy.run()
            return
        with connect_to_primaries(entry, connect_options) as primaries:
            with explain_failure(lambda: _UNCHANGED):
                if server is None:
                    source = open_files(list(map(Path, paths)), until, scratch, primaries)
                else:
                    with (side := ServerSide(*server, allows_eviction=allow_incomplete)).connect() as servers:
                        primaries.require_other_than(read_run_ids(servers).values())
                        source = side.take_snapshot(servers, scratch)
                source.selection = selection
                source.fingerprint += selection.description
                restorer = BackupRestorer(source, primaries, existing, skip_unsupported)
                definitions = restorer.check(allows_incomplete=allow_incomplete)
            if until is not None:
                echo(f"To restore this same second later, pass --until {source.time}.")
            if confirm():
                with explain_failure(lambda: _UNFINISHED):
                    restorer.run(definitions)


def _build_selection(
    patterns: Sequence[str], tags: Sequence[str], prefixes: Sequence[tuple[int, str]], databases: Sequence[int]
) -> KeySelection:
    """Return the selection that --match, --tag, --db and --only-db give. Raises: click.UsageError."""
    from hashslot.admin.backup.selection import KeySelection

    if len(dict(prefixes)) < len(set(prefixes)):
        raise click.UsageError("--db gives one database two prefixes. Choose one.")
    try:
        return KeySelection(patterns, tags, dict(prefixes), databases)
    except ValueError as error:
        raise click.UsageError(str(error)) from None


def _find_source(paths: Sequence[str], until: int | None, target: ConnectOptions) -> tuple[HostPort, ConnectOptions] | None:
    """Return the server that `paths` name, with its own login and TLS, or None for files. Raises: click.UsageError."""
    from hashslot.admin.remote.connection import apply_url_options
    from hashslot.client.options import ConnectOptions
    from hashslot.formats.addresses import is_server_address, parse_address
    from hashslot.formats.host_port import HostPort

    if not any(map(is_server_address, paths)):
        if missing := [path for path in paths if not os.path.exists(path)]:
            raise click.UsageError(f"Path {missing[0]!r} does not exist. For a running server, give its URL or HOST:PORT.")
        return None
    if until is not None:
        raise click.UsageError("--until reads a cluster's files. Give its directory, and not its address.")
    if len(paths) > 1:
        raise click.UsageError("Give one server as the source. Any one node stands for its whole cluster.")
    try:
        address = parse_address(paths[0])
    except ValueError as error:
        raise click.UsageError(f"Invalid source: {error}.") from None
    if address.database:
        raise click.UsageError(f"Leave the database out of the source's URL, and pass --only-db {address.database}.")
    warn_about_unused_parts(address)
    options = ConnectOptions(password=os.environ.get(SOURCE_AUTH_VARIABLE, ""), timeout_s=target.timeout_s)
    return HostPort(address.host, address.port), apply_url_options(address, replace(options, own_advice=_SOURCE_HINT))


@contextmanager
def explain_failure(describe_consequence: Callable[[], str]) -> Iterator[None]:
    """Append the sentence `describe_consequence()` to the error if the `with` block fails, or on Ctrl-C or SIGTERM."""
    from hashslot.admin.interrupt import Interrupted, interrupt_on_sigterm
    from hashslot.admin.remote.connection import AdminError

    try:
        with interrupt_on_sigterm():
            yield
    except AdminError as error:
        raise AdminError(f"{end_sentence(str(error))} {describe_consequence()}.") from None
    except OSError as error:
        reason = f"cannot write a temporary file: {error.strerror or error}. Make room, or set TMPDIR"
        raise AdminError(f"{reason}. {describe_consequence()}.") from None
    except MemoryError:
        raise AdminError(f"this machine lacks the memory for the largest value. {describe_consequence()}.") from None
    except KeyboardInterrupt:
        raise Interrupted(f"interrupted. {describe_consequence()}.") from None
