"""Durable file operations that work on every system, and lock files that keep out a second process. Performs I/O: files.

Use `sync_file` instead of `os.fsync`, and `open_descriptor` instead of `os.open`.
"""

import errno
import os
import shutil
import stat
from collections.abc import Iterable
from contextlib import suppress
from enum import Enum
from pathlib import Path
from typing import IO

from hashslot.node.base.logs import log

try:
    import fcntl
except ImportError:  # Windows
    fcntl = None  # type: ignore[assignment]

_UNSUPPORTED = frozenset((errno.EINVAL, errno.ENOSYS, errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY))
"""The errors with which a file system says that it lacks an operation."""


class Durability(Enum):
    """The content that a file has after a power loss, once `write_atomically` has replaced it."""

    NEW = "the new content"
    OLD_OR_NEW = "the new content or an earlier one, complete"
    NONE = "any content, or none; only for files that are not read after a reboot"


class LockHeldError(Exception):
    """Another process holds the lock."""


def open_descriptor(path: Path | str, flags: int, mode: int = 0o644) -> int:
    """Open `path` like `os.open`, in binary mode. By default, Windows would write each LF as CR LF.

    Raises: OSError if the file cannot be opened.
    """
    return os.open(path, flags | getattr(os, "O_BINARY", 0), mode)


HAS_PLAIN_FDATASYNC = hasattr(os, "fdatasync") and not hasattr(fcntl, "F_FULLFSYNC")
"""Whether `sync_file` with `data_only` is the same as `os.fdatasync`."""


def sync_file(descriptor: int, *, data_only: bool = False) -> None:
    """Block until the open file `descriptor` would survive a power loss. `data_only` skips metadata such as its times.

    On macOS, fsync leaves the data in the drive's cache, so F_FULLFSYNC is used if the file system has it.

    Raises: OSError if the disk fails.
    """
    if (full_fsync := getattr(fcntl, "F_FULLFSYNC", None)) is not None:
        try:
            fcntl.fcntl(descriptor, full_fsync)
            return
        except OSError as error:
            if error.errno not in _UNSUPPORTED:  # After a real failure, a second attempt could report a false success.
                raise
    if data_only and hasattr(os, "fdatasync"):
        os.fdatasync(descriptor)
    else:
        os.fsync(descriptor)


def sync_path(path: Path) -> None:
    """Block until the content of the file at `path` would survive a power loss, whichever process has written it.

    Does nothing for a read-only file on Windows, which can fsync a file only with write access.

    Raises: OSError if the file cannot be opened, or the disk fails.
    """
    if os.name == "posix":
        _open_and_sync(path, os.O_RDONLY)
    elif os.access(path, os.W_OK):
        _open_and_sync(path, os.O_RDWR)


def _open_and_sync(path: Path, flags: int) -> None:
    """Open the file or directory at `path` with `flags`, fsync it, and close it. Raises OSError if the first two fail."""
    descriptor = open_descriptor(path, flags)
    try:
        sync_file(descriptor)
    finally:
        with suppress(OSError):  # Only the fsync's result says whether the data is durable.
            os.close(descriptor)


def write_atomically(
    path: Path,
    data: bytes | Iterable[bytes],
    mode: int = 0o644,
    *,
    durability: Durability = Durability.NEW,
    keeps_mode: bool = False,
) -> int:
    """Replace the file at `path` with `data` or its parts, so that after a crash it has either the old or the new content.

    Writes a temporary file, fsyncs it, renames it, and fsyncs the directory to make the rename durable. A lower
    `durability` skips the second fsync or both. The new content always survives a process crash.

    The file gets the permissions `mode`, less the umask. With `keeps_mode`, an existing file keeps its own instead.

    Returns: The size of the new content.
    Raises: OSError if the file cannot be written.
    """
    name = str(path.with_name(f"{path.name[-50:]}.{os.urandom(6).hex()}.tmp"))  # Within the limit on a name's length.
    kept_mode = stat.S_IMODE(path.stat().st_mode) if keeps_mode and path.exists() else None
    descriptor = open_descriptor(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode if kept_mode is None else 0o600)
    size = 0
    try:
        try:
            for part in [data] if isinstance(data, bytes) else data:
                size += len(part)
                unwritten = memoryview(part)
                while unwritten:
                    unwritten = unwritten[os.write(descriptor, unwritten) :]
            if durability is not Durability.NONE:  # Otherwise the rename can reach the disk before the data.
                sync_file(descriptor)
        finally:
            os.close(descriptor)
        if kept_mode is not None:
            _set_permissions(name, kept_mode)
        os.replace(name, path)
    except BaseException:
        remove_unneeded_file(Path(name))
        raise
    if durability is Durability.NEW:
        fsync_directory(path.parent)
    return size


def remove_durably(path: Path) -> None:
    """Delete the file at `path`, so that it does not return after a power loss. Raises: OSError if that fails."""
    path.unlink()
    fsync_directory(path.parent)


def remove_unneeded_file(path: Path) -> None:
    """Delete the file at `path` if it exists. A failure is only logged, so that cleaning up cannot interrupt a recovery."""
    try:
        path.unlink(missing_ok=True)
    except OSError as error:
        log.warning("Cannot delete %s, which is no longer needed: %s", path, error.strerror)


def _set_permissions(name: str, mode: int) -> None:
    """Give the file `name` the permissions `mode`, unless its file system has none, like FAT and some CIFS mounts."""
    try:
        os.chmod(name, mode)
    except OSError as error:
        if error.errno != errno.EPERM and error.errno not in _UNSUPPORTED:
            raise


def fsync_directory(directory: Path) -> None:
    """Make renames in `directory` durable.

    Does nothing where directories cannot be synced: on Windows, and on some network and shared file systems.

    Raises: OSError if the disk fails.
    """
    if os.name != "posix":
        return
    try:
        _open_and_sync(directory, os.O_RDONLY | os.O_DIRECTORY)
    except OSError as error:
        if error.errno not in (errno.EBADF, errno.EISDIR) and error.errno not in _UNSUPPORTED:
            raise


def copy_tail(path: Path, size: int) -> Path:
    """Return the path of a new, durable file that has the bytes of `path` after the first `size`, and its permissions.

    Raises: OSError if that file cannot be written.
    """
    backup = path.with_name(f"{path.name}.from-{size}")
    with path.open("rb") as file, backup.open("wb") as rest:
        _set_permissions(str(backup), stat.S_IMODE(path.stat().st_mode))
        file.seek(size)
        shutil.copyfileobj(file, rest)
        rest.flush()
        sync_file(rest.fileno())
    fsync_directory(path.parent)
    return backup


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
