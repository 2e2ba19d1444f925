"""`hashslot aof check`: verify an AOF and report where it is damaged. Performs I/O: reads files; --fix truncates one."""

import re
import sys
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NoReturn

import click

from hashslot.formats.aof_files import list_aof_files
from hashslot.formats.printing import echo
from hashslot.node.aof import repair
from hashslot.node.aof.file_format import CorruptAofError, explain_converted_line_ends
from hashslot.node.aof.locking import is_aof_locked
from hashslot.node.aof.reader import AofReader, find_cut
from hashslot.node.aof.retained_files import read_creation_time_s
from hashslot.node.aof.verified_file import VerifiedFile, open_verified_files
from hashslot.node.binary.errors import RdbError
from hashslot.node.protocol.errors import ProtocolError

_AOF_FILE_NAME = re.compile(r"(.+?)(\.\d+\.(base|incr)\.\w+)?")


class _TruncatedAofError(CorruptAofError):
    """The file ends in the middle of a request or transaction."""


class _ConvertedAofError(CorruptAofError):
    """The file's line ends have been converted. Truncating it would lose all its requests."""


def check_file(file: VerifiedFile, on_progress: Callable[[int], None] = lambda size: None) -> int:
    """Parse one AOF file to its end and return the number of requests in it.

    `on_progress` is called with the size of each chunk that is read.

    Raises: CorruptAofError with `args` (reason, length of the valid content).
    """
    try:
        reader = AofReader(file, on_progress)
    except RdbError as error:
        raise CorruptAofError(f"invalid RDB data: {error}", 0) from None
    count = depth = 0
    offset = valid_bytes = reader.requests_offset
    damage = file.damage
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
        damage = error.text
    if damage:
        if conversion := explain_converted_line_ends(file.path, reader.requests_offset):
            raise _ConvertedAofError(conversion, valid_bytes)
        raise CorruptAofError(damage, valid_bytes)
    if offset < file.size or depth:
        raise _TruncatedAofError("the file ends in the middle of a " + ("transaction" if depth else "request"), valid_bytes)
    if file.is_torn and not _is_in_use(file.path):
        raise _TruncatedAofError("the file ends in the middle of a write", valid_bytes)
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

    PATH is a manifest, the directory that contains it, or a single file. To change it, stop the server that uses it. The
    exit status is 1 if damage was found and not fixed.
    """
    with ExitStack() as stack:
        try:
            files = stack.enter_context(open_verified_files(list_aof_files(path)))
        except (CorruptAofError, OSError) as error:
            _exit_with_error(f"{path}: {error.strerror if isinstance(error, OSError) else error}")
        if timestamp is not None:
            _truncate_to_timestamp(files, timestamp)
            return
        with click.progressbar(length=sum(file.size for file in files), label="Reading", file=sys.stderr) as progress:
            for index, file in enumerate(files):
                is_last = not any(later.size or later.damage for later in files[index + 1 :])
                _check_and_fix(file, progress.update, is_first=not index, is_last=is_last, fix=fix)


def _check_and_fix(
    file: VerifiedFile, on_progress: Callable[[int], None], *, is_first: bool, is_last: bool, fix: bool
) -> None:
    """Check one file, repair it with `fix`, and print the result. Exit with status 1 if it stays damaged."""
    path = file.path
    try:
        count = check_file(file, on_progress)
    except OSError as error:
        _exit_with_error(f"{path}: {error.strerror}")
    except _ConvertedAofError as error:
        _exit_with_error(f"{path}: {error.args[0]}.")
    except CorruptAofError as error:
        reason, valid_bytes = error.args
        offset, _ = file.locate(valid_bytes)
        echo(f"\n{path}: damaged at offset {offset}: {reason}", err=True)
        if not is_last:
            _exit_with_error(
                "Later files depend on this one, and only the last file can be truncated. Restore from a backup."
            )
        if is_first and not offset:
            _exit_with_error("There is no valid data before that offset. Restore from a backup.")
        if not fix:
            _exit_with_error(f"Run with --fix to truncate the file from {path.stat().st_size} to {offset} bytes.")
        _repair_file(file, valid_bytes)
        return
    echo(f"{path}: valid, {count} requests")
    if file.trailing_bytes and not _is_in_use(path):
        _handle_prepared_space(file, fix=fix)


def _handle_prepared_space(file: VerifiedFile, *, fix: bool) -> None:
    """Report the zeros after the content of `file`, or remove them with `fix`. Exit with status 1 if that fails."""
    if not fix:
        echo(f"{file.path} ends with unused space. To load it with Redis or Valkey, first run this with --fix.")
        return
    try:
        repair.remove_unwritten_end(file)
    except OSError as error:
        _exit_with_error(f"Cannot remove the unused space of {file.path}: {error.strerror}. The file must be writable.")
    echo(f"{file.path} no longer ends with unused space.")


def _truncate_to_timestamp(files: Sequence[VerifiedFile], last_s: int) -> None:
    """Remove the writes after the second `last_s` from the AOF with these `files`. Exit with status 1 if that fails."""
    last = files[-1]
    try:
        first_s, cut = find_cut([file for file in files if file.path.suffix != ".rdb"], last_s + 1)
        base_s = read_creation_time_s(files[0].path)
    except (CorruptAofError, OSError) as error:
        _exit_with_error(f"{last.path}: {error.strerror if isinstance(error, OSError) else error}")
    if cut is None and (damaged := next((file for file in files if file.damage), None)):
        _exit_with_error(f"{damaged.path} is damaged before that time. Run this without --truncate-to-timestamp.")
    if first_s is None:
        _exit_with_error("This AOF has no timestamps. They come from aof-timestamp-enabled.")
    if base_s > last_s or (cut is not None and cut[0] is not last):
        _exit_with_error("An earlier file has later writes, and only the last file can be truncated.")
    if cut is None:
        echo(f"{last.path} has no later writes.")
    else:
        _repair_file(last, cut[1])


def _repair_file(file: VerifiedFile, valid_bytes: int) -> None:
    """Truncate `file` after `valid_bytes` of its content, and print the result. Exit with status 1 if that fails."""
    path = file.path
    if _is_in_use(path):
        _exit_with_error("A running server is using this file. Stop it first.")
    try:
        backup = repair.set_rest_aside(file, valid_bytes)
    except OSError as error:
        _exit_with_error(
            f"Cannot repair {path}: {error.strerror}. Its directory must be writable, and have room for the removed bytes."
        )
    echo(f"{path} was truncated to {file.end} bytes. The removed bytes are in {backup}")


def _exit_with_error(text: str) -> NoReturn:
    """Print `text` to stderr and exit with status 1."""
    echo(f"hashslot aof check: {text}", err=True)
    sys.exit(1)


def _is_in_use(path: Path) -> bool:
    """Return whether a running hashslot server holds the lock on the AOF that the file `path` belongs to."""
    match = _AOF_FILE_NAME.fullmatch(path.name)
    return is_aof_locked(path.absolute().parent, match[1] if match else path.name)
