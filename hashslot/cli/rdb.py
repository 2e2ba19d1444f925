"""`hashslot rdb`: check and inspect RDB files. Performs I/O: reads a file or standard input."""

import sys
import time
from collections.abc import Iterator, Sequence
from io import DEFAULT_BUFFER_SIZE
from pathlib import Path

import click

from hashslot.cli.rdb_summary import RdbSummary
from hashslot.formats.input_file import STANDARD_INPUT, InputFile, UnreadableFileError
from hashslot.formats.printing import echo
from hashslot.formats.progress import ProgressBar
from hashslot.formats.quantities import format_count
from hashslot.formats.tables import format_table
from hashslot.node.base.standard_streams import write_fully
from hashslot.node.binary.errors import RdbError, UnsupportedTypeError
from hashslot.node.persistence.rdb import RdbReader
from hashslot.node.persistence.records import KeyRecord, RdbRecord
from hashslot.node.text.terminal import escape_text, format_key

_KEY_SHOWN_MAX = 60
_RESCUE_ADVICE = (
    "`hashslot rdb json` prints the keys before the error. If only some values are invalid, "
    "`hashslot cluster restore --skip-unsupported` loads all others."
)


class UnreadableRdbFileError(Exception):
    """The RDB file cannot be read to the end. The message names the file and the position."""


# Reading --------------------------------------------------------------------------------------------------------------


def _format_path(path: Path) -> str:
    """Return the name of `path` for messages: "standard input" for `-`."""
    return "standard input" if str(path) == STANDARD_INPUT else click.format_filename(path)


def read_records(path: Path) -> Iterator[RdbRecord]:
    """Yield the records of the RDB file at `path` (`-` for stdin) in order, without keeping them in memory.

    Raises: UnreadableRdbFileError if the file is corrupt or cannot be read.
    """
    name, file, reader = _format_path(path), InputFile(str(path)), RdbReader()
    try:
        with ProgressBar(name, None, "bytes") as bar:
            blocks = file.read_blocks()
            while not reader.finished and (block := next(blocks, b"")):
                yield from reader.feed(block)
                bar.update(file.bytes_read, file.size or None, name)
        reader.close()
    except RdbError as error:
        yield from reader.records_before_error
        position = f" at byte {error.offset}" if error.offset is not None else ""
        position += f" of the decompressed {file.compression} data" if file.compression else ""
        fault = "cannot be loaded" if isinstance(error, UnsupportedTypeError) else "is corrupt"
        raise UnreadableRdbFileError(f"{name} {fault}{position}: {error.reason}") from error
    except (UnreadableFileError, ValueError) as error:
        step = f"{file.compression} decompression" if file.compression else "reading"
        raise UnreadableRdbFileError(f"{name}: {step} failed after byte {reader.offset} of the RDB data: {error}") from error


# Commands -------------------------------------------------------------------------------------------------------------


_file_argument = click.argument("file", type=click.Path(exists=True, dir_okay=False, allow_dash=True, path_type=Path))


@click.group()
def rdb() -> None:
    """Check and inspect RDB files.

    Reads files from hashslot, Redis and Valkey. FILE may be compressed with gzip, bzip2 or xz, and - is standard input. The
    file is never modified, and only one key is held in memory at a time. If the file is corrupt, the exit status is 1 and
    the message gives the byte offset.
    """


def _fail(error: UnreadableRdbFileError, advice: str = "") -> None:
    """Print `error` and the line `advice` to stderr, and exit with status 1."""
    echo(f"hashslot rdb: {error}\n{advice}".rstrip(), err=True)
    sys.exit(1)


def _summarize_file(file: Path, biggest: int = 0) -> RdbSummary:
    """Read `file` and return its summary, including its `biggest` largest keys. Exit with status 1 if it is corrupt."""
    summary = RdbSummary(biggest)
    try:
        for record in read_records(file):
            summary.add(record)
    except UnreadableRdbFileError as error:
        echo(f"{summary.count:,} keys were read before the error.", err=True)
        _fail(error, _RESCUE_ADVICE)
    return summary


@rdb.command()
@_file_argument
def check(file: Path) -> None:
    """Check that a node could load the whole file."""
    summary = _summarize_file(file)
    checksum = "checksum OK" if summary.checksum_verified else "no checksum"
    echo(f"{_format_path(file)} is valid: {format_count(summary.count, 'key')}, {checksum}.")


@rdb.command()
@click.option("--biggest", type=click.IntRange(0), default=10, show_default=True, help="Number of largest keys to list.")
@_file_argument
def info(file: Path, biggest: int) -> None:
    """Show a file's databases, types and biggest keys."""
    summary = _summarize_file(file, biggest)
    echo(f"{_format_path(file)}: {summary.format}, {summary.count:,} keys, {summary.functions} function libraries")
    for name, value in summary.aux_fields.items():
        if name == "ctime" and value.isdigit():
            value = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(min(int(value), 1 << 36)))
        echo(f"  {name}: {escape_text(value)}")
    databases = [(str(item), f"{keys:,}", f"{summary.expiring[item]:,}") for item, keys in sorted(summary.keys.items())]
    _print_table(("database", "keys", "expire"), databases)
    types = sorted(summary.types.items(), key=lambda item: -item[1].bytes)
    _print_table(
        ("type", "keys", "elements", "bytes"),
        [(name, f"{item.keys:,}", f"{item.elements:,}", f"{item.bytes:,}") for name, item in types],
    )
    _print_table(
        ("bytes", "elements", "type", "database", "biggest keys"),
        [
            (f"{size:,}", f"{elements:,}", kind, str(database), format_key(key, _KEY_SHOWN_MAX))
            for size, _, database, key, kind, elements in sorted(summary.biggest, reverse=True)
        ],
    )


def _print_table(headings: tuple[str, ...], rows: Sequence[tuple[str, ...]]) -> None:
    """Print `rows` as a table after a blank line. Print nothing if there are no rows."""
    if rows:
        echo("\n" + format_table(headings, rows))


@rdb.command("json")
@click.option("--lines", is_flag=True, help="Write JSON Lines instead of an array.")
@_file_argument
def as_json(file: Path, lines: bool) -> None:
    """Export all keys as a JSON array, one object per line.

    Strings that are not valid UTF-8 become {"base64": "..."}. Hashes and sorted sets are lists of pairs.
    """
    try:
        _export_json(file, lines)
    except UnreadableRdbFileError as error:
        _fail(error)
    except BrokenPipeError:  # click exits quietly.
        raise
    except OSError as error:
        sys.exit(f"hashslot rdb: Cannot write the output: {error.strerror}")


def _export_json(file: Path, lines: bool) -> None:
    """Print the keys of `file` as a JSON array, or as JSON `lines`. Raises: UnreadableRdbFileError; OSError."""
    from hashslot.cli.rdb_json import key_to_json  # Only this subcommand needs orjson.

    pending, separator = bytearray(), b"" if lines else b"[\n"
    try:
        for record in read_records(file):
            if type(record) is KeyRecord:
                pending += separator + key_to_json(record)
                separator = b"\n" if lines else b",\n"
                if len(pending) >= DEFAULT_BUFFER_SIZE:
                    write_fully(sys.stdout, pending)
                    pending = bytearray()
    except UnreadableRdbFileError:
        write_fully(sys.stdout, pending + _format_json_end(separator, lines))
        raise
    write_fully(sys.stdout, pending + _format_json_end(separator, lines))


def _format_json_end(separator: bytes, lines: bool) -> bytes:
    """Return the end of the JSON export, which closes the array, or with `lines` (JSON Lines) the last line.

    This keeps the output valid even if reading the RDB file stopped early. `separator` is what would have been written
    before the next key, which shows whether any key has been written.
    """
    if lines:
        return separator
    return b"[]\n" if separator.startswith(b"[") else b"\n]\n"
