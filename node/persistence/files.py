"""Atomic, durable file replacement, and lock files that keep out a second process. Performs I/O: files."""

from __future__ import annotations

import errno
import os
import tempfile
from pathlib import Path
from typing import IO

try:
    import fcntl
except ImportError:  # Windows
    fcntl = None  # type: ignore[assignment]


class LockHeldError(Exception):
    """Another process holds the lock."""


def write_atomically(path: Path, data: bytes, mode: int = 0o644, *, fsync: bool = True) -> None:
    """Replace the file at `path` with `data`, so that after a crash it has either the old or the new content.

    Writes a temporary file with permissions `mode`, fsyncs it, renames it, and fsyncs the directory to make the rename
    durable. With `fsync=False` the result survives a process crash but not a power loss.

    Raises: OSError if the file cannot be written.
    """
    handle, name = tempfile.mkstemp(prefix=path.name + ".", suffix=".tmp", dir=path.parent)
    try:
        with os.fdopen(handle, "wb") as file:
            file.write(data)
            file.flush()
            if fsync:
                os.fsync(file.fileno())
        os.chmod(name, mode)
        os.replace(name, path)
    except BaseException:
        Path(name).unlink(missing_ok=True)
        raise
    if fsync:
        fsync_directory(path.parent)


def fsync_directory(directory: Path) -> None:
    """Make renames in `directory` durable, on systems that support it."""
    if os.name != "posix":
        return
    handle = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(handle)
    finally:
        os.close(handle)


def lock_file_path(directory: Path, name: str) -> Path:
    """Return the path of the lock file that protects `name` in a node's `directory`."""
    return directory / f"{name}.lock"


def acquire_lock(path: Path) -> IO[str]:
    """Lock the file at `path`, and return the open file. The lock lasts until that is closed or the process ends.

    The file is never deleted, because two processes could then lock different files of the same name. On a file system
    without locks, this succeeds and excludes no one.

    Raises: LockHeldError if another process holds the lock.
    """
    file = open(path, "a+", encoding="utf-8")  # noqa: SIM115  # the lock lives as long as the file is open
    if fcntl is not None:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            file.close()
            raise LockHeldError(str(path)) from error
        except OSError as error:
            if error.errno not in (errno.ENOLCK, errno.ENOTSUP, errno.ENOSYS):
                file.close()
                raise
    return file
