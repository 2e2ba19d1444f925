"""`hashslot aof check`: is an append-only file whole, and where is it not? I/O: reads files, and with --fix cuts one off."""

from __future__ import annotations

import os
import re
import shutil
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import BinaryIO

import click

from hashslot.node.aof.file_format import CorruptAofError
from hashslot.node.aof.manifest import ManifestError, parse_manifest
from hashslot.node.engine.errors import ProtocolError
from hashslot.node.persistence.errors import RdbError
from hashslot.node.persistence.files import LockHeldError, acquire_lock, lock_file_path
from hashslot.node.persistence.rdb import RdbReader
from hashslot.node.replication.stream_parser import StreamParser

_READ_BYTES = 1 << 20


_AOF_FILE_NAME = re.compile(r"(.+?)(\.\d+\.(base|incr)\.\w+)?")


class _TruncatedAofError(CorruptAofError):
    """The file ends in the middle of something."""


def list_aof_files(path: Path) -> list[Path]:
    """The files of the append-only file that a path means: a manifest, the folder with one, or a file. Damaged, OSError."""
    if path.is_dir():
        found = sorted([*path.glob("*.manifest"), *path.glob("*/*.manifest")])
        if len(found) != 1:
            raise CorruptAofError(f"there {'are several manifests' if found else 'is no manifest'} in it")
        path = found[0]
    if path.suffix != ".manifest":
        return [path]
    try:
        return [path.parent / part.name for part in parse_manifest(path.read_bytes()).data_files]
    except ManifestError as error:
        raise CorruptAofError(str(error)) from None


def check_file(path: Path, tell: Callable[[int], None] = lambda read: None) -> int:
    """Read a file to its end. Returns how many requests it has. Damaged with `args` (reason, up to where it is whole).

    tell: hears how many bytes were read.
    """
    with path.open("rb") as file:
        whole = 0
        parser = StreamParser()
        if file.read(5) in (b"REDIS", b"VALKE"):
            file.seek(0)
            whole = _check_rdb_preamble(file, parser, tell)
        else:
            file.seek(0)
        count = depth = 0
        at = whole
        try:
            for args, raw in _iter_requests(file, parser, tell):
                if raw[:1] not in (b"*", b"#") or not args:
                    raise CorruptAofError("no request begins here", whole)
                at += len(raw)
                count += raw[:1] == b"*"
                depth += (args[0].lower() == b"multi") - (args[0].lower() == b"exec")
                if not depth:
                    whole = at
        except ProtocolError as error:
            raise CorruptAofError(error.text, whole) from None
        if at < path.stat().st_size or depth:
            raise _TruncatedAofError("it ends in the middle of a " + ("transaction" if depth else "request"), whole)
    return count


def _check_rdb_preamble(file: BinaryIO, parser: StreamParser, tell: Callable[[int], None]) -> int:
    reader = RdbReader()
    try:
        while not reader.finished and (chunk := file.read(_READ_BYTES)):
            reader.feed(chunk)
            tell(len(chunk))
        reader.close()
    except RdbError as error:
        raise CorruptAofError(f"its RDB part: {error}", 0) from None
    parser.feed(reader.leftover)
    return reader.offset


def _iter_requests(file: BinaryIO, parser: StreamParser, tell: Callable[[int], None]) -> Iterator[tuple[list[bytes], bytes]]:
    while True:
        while (found := parser.next_request()) is not None:
            yield found
        if not (chunk := file.read(_READ_BYTES)):
            return
        tell(len(chunk))
        parser.feed(chunk)


@click.group(context_settings={"help_option_names": ["-h", "--help"]})
def aof() -> None:
    """Look at append-only files, of hashslot, Redis and Valkey."""


@aof.command()
@click.argument("path", type=click.Path(exists=True, path_type=Path))
@click.option("--fix", is_flag=True, help="Cut the last file off behind its last whole request. What is cut off is kept.")
def check(path: Path, fix: bool) -> None:
    """Read an append-only file to its end, and say where it is damaged.

    PATH is a manifest, the folder that has it, or a single file. The server must not run on it. The exit status is 1 when
    something is wrong, and left so.
    """
    try:
        paths = list_aof_files(path)
        size = sum(one.stat().st_size for one in paths)
    except (CorruptAofError, OSError) as error:
        _exit_with_error(f"{path}: {error.strerror if isinstance(error, OSError) else error}")
    with click.progressbar(length=size, label="Reading", file=sys.stderr) as shown:
        for one in paths:
            try:
                count = check_file(one, shown.update)
            except OSError as error:
                _exit_with_error(f"{one}: {error.strerror}")
            except CorruptAofError as error:
                reason, whole = error.args
                click.echo(f"\n{one}: damaged at offset {whole}: {reason}", err=True)
                if one != paths[-1]:
                    _exit_with_error(
                        "Others follow it, and rest on it: only the last file can be cut off. Use a copy of the data."
                    )
                if not whole:
                    _exit_with_error("Nothing before that can be kept.")
                if not fix:
                    _exit_with_error(f"--fix keeps the {whole} bytes before that, of {one.stat().st_size}.")
                if _is_in_use(one):
                    _exit_with_error("A server writes it: end that first.")
                kept = _truncate_with_backup(one, whole)
                click.echo(f"{one} has {whole} bytes now. What was behind them is in {kept}")
                return
            click.echo(f"{one}: whole, {count} requests")


def _exit_with_error(text: str) -> None:
    click.echo(f"hashslot aof check: {text}", err=True)
    sys.exit(1)


def _is_in_use(path: Path) -> bool:
    """Whether a server of ours has this file: it holds a lock in its `dir`, where the file's folder is."""
    found = _AOF_FILE_NAME.fullmatch(path.name)
    place = lock_file_path(path.absolute().parent.parent, found[1] if found else path.name)
    try:
        if place.exists():
            acquire_lock(place).close()
    except LockHeldError:
        return True
    return False


def _truncate_with_backup(path: Path, size: int) -> Path:
    """Shorten a file. Returns where the rest is."""
    kept = path.with_name(f"{path.name}.from-{size}")
    with path.open("rb") as file, kept.open("wb") as rest:
        file.seek(size)
        shutil.copyfileobj(file, rest)
        rest.flush()
        os.fsync(rest.fileno())
    os.truncate(path, size)
    return kept
