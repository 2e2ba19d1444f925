"""`hashslot aof check`: verify an AOF and report where it is damaged. Performs I/O: reads files; --fix truncates one."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NoReturn

import click

from hashslot.formats.aof_files import list_aof_files
from hashslot.formats.printing import echo
from hashslot.node.aof import length_record
from hashslot.node.aof.file_format import CorruptAofError, explain_converted_line_ends
from hashslot.node.aof.locking import is_aof_locked
from hashslot.node.aof.reader import AofReader, find_cut
from hashslot.node.aof.retained_files import read_creation_time_s
from hashslot.node.base.files import sync_path
from hashslot.node.binary.errors import RdbError
from hashslot.node.protocol.errors import ProtocolError

_AOF_FILE_NAME = re.compile(r"(.+?)(\.\d+\.(base|incr)\.\w+)?")


class _TruncatedAofError(CorruptAofError):
    """The file ends in the middle of a request or transaction."""


class _ConvertedAofError(CorruptAofError):
    """The file's line ends have been converted. Truncating it would lose all its requests."""


def check_file(path: Path, on_progress: Callable[[int], None] = lambda size: None) -> int:
    """Parse one AOF file to its end and return the number of requests in it.

    `on_progress` is called with the size of each chunk that is read.

    Raises: CorruptAofError with `args` (reason, length of the valid prefix).
    """
    with path.open("rb") as file:
        try:
            reader = AofReader(file, on_progress)
        except RdbError as error:
            raise CorruptAofError(f"invalid RDB data: {error}", 0) from None
        count = depth = 0
        offset = valid_bytes = reader.requests_offset
        try:
            for args, raw in reader.iter_requests():
                if raw[:1] not in (b"*", b"#") or not args:
                    raise CorruptAofError("expected the start of a request", valid_bytes)
                offset += len(raw)
                count += raw[:1] == b"*"
                depth += (args[0].lower() == b"multi") - (args[0].lower() == b"exec")
                if not depth:
                    valid_bytes = offset
        except ProtocolError as error:
            if conversion := explain_converted_line_ends(file, reader.requests_offset):
                raise _ConvertedAofError(conversion, valid_bytes) from None
            raise CorruptAofError(error.text, valid_bytes) from None
        if offset < path.stat().st_size or depth:
            raise _TruncatedAofError(
                "the file ends in the middle of a " + ("transaction" if depth else "request"), valid_bytes
            )
    return count


@click.group(context_settings={"help_option_names": ["-h", "--help"]})
def aof() -> None:
    """Inspect append-only files of hashslot, Redis and Valkey."""


@aof.command()
@click.argument("path", type=click.Path(exists=True, path_type=Path))
@click.option(
    "--fix",
    is_flag=True,
    help="Truncate the last file after its last complete request. The removed bytes are saved to a backup file.",
)
@click.option(
    "--truncate-to-timestamp",
    "timestamp",
    type=click.IntRange(0),
    metavar="UNIX_TIME",
    help="Remove the writes after this second from the last file, and save them to a backup file.",
)
def check(path: Path, fix: bool, timestamp: int | None) -> None:
    """Verify an append-only file and report where it is damaged.

    PATH is a manifest, the directory that contains it, or a single file. Stop the server that uses it first. The exit
    status is 1 if damage was found and not fixed.
    """
    try:
        paths = list_aof_files(path)
        size = sum(file.stat().st_size for file in paths)
    except (CorruptAofError, OSError) as error:
        _exit_with_error(f"{path}: {error.strerror if isinstance(error, OSError) else error}")
    if timestamp is not None:
        _truncate_to_timestamp(paths, timestamp)
        return
    with click.progressbar(length=size, label="Reading", file=sys.stderr) as progress:
        for file in paths:
            try:
                count = check_file(file, progress.update)
            except OSError as error:
                _exit_with_error(f"{file}: {error.strerror}")
            except _ConvertedAofError as error:
                _exit_with_error(f"{file}: {error.args[0]}.")
            except CorruptAofError as error:
                reason, valid_bytes = error.args
                echo(f"\n{file}: damaged at offset {valid_bytes}: {reason}", err=True)
                if file != paths[-1]:
                    _exit_with_error(
                        "Later files depend on this one, and only the last file can be truncated. Restore from a backup."
                    )
                if not valid_bytes:
                    _exit_with_error("There is no valid data before that offset. Restore from a backup.")
                if not fix:
                    _exit_with_error(
                        f"Run with --fix to truncate the file from {file.stat().st_size} to {valid_bytes} bytes."
                    )
                if _is_in_use(file):
                    _exit_with_error("A running server is using this file. Stop it first.")
                _repair_file(file, valid_bytes)
                return
            echo(f"{file}: valid, {count} requests")


def _truncate_to_timestamp(paths: Sequence[Path], last_s: int) -> None:
    """Remove the writes after the second `last_s` from the AOF with the files `paths`. Exit with status 1 if that fails."""
    try:
        with ExitStack() as stack:
            files = [stack.enter_context(path.open("rb")) for path in paths if path.suffix != ".rdb"]
            first_s, cut = find_cut(files, last_s + 1)
        base_s = read_creation_time_s(paths[0])
    except (CorruptAofError, OSError) as error:
        _exit_with_error(f"{paths[-1]}: {error.strerror if isinstance(error, OSError) else error}")
    if first_s is None:
        _exit_with_error("This AOF has no timestamps. They come from aof-timestamp-enabled.")
    if base_s > last_s or (cut is not None and cut[0] is not files[-1]):
        _exit_with_error("An earlier file has later writes, and only the last file can be truncated.")
    if cut is None:
        echo(f"{paths[-1]} has no later writes.")
    elif _is_in_use(paths[-1]):
        _exit_with_error("A running server is using this file. Stop it first.")
    else:
        _repair_file(paths[-1], cut[1])


def _repair_file(path: Path, valid_bytes: int) -> None:
    """Truncate `path` to its `valid_bytes` on disk, and print the result. Exit with status 1 if that fails."""
    try:
        backup = length_record.remove_damaged_tail(path, valid_bytes)
        sync_path(path)
    except OSError as error:
        _exit_with_error(
            f"Cannot repair {path}: {error.strerror}. Its directory must be writable, and have room for the removed bytes."
        )
    echo(f"{path} was truncated to {valid_bytes} bytes. The removed bytes are in {backup}")


def _exit_with_error(text: str) -> NoReturn:
    """Print `text` to stderr and exit with status 1."""
    echo(f"hashslot aof check: {text}", err=True)
    sys.exit(1)


def _is_in_use(path: Path) -> bool:
    """Return whether a running hashslot server holds the lock on the AOF that the file `path` belongs to."""
    match = _AOF_FILE_NAME.fullmatch(path.name)
    return is_aof_locked(path.absolute().parent, match[1] if match else path.name)
