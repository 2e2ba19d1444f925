"""The lock that lets only one server write an AOF. Performs I/O: files.

An AOF is identified by `appenddirname` and `appendfilename` together, so servers that differ in either can share a `dir`.
"""

from pathlib import Path
from typing import IO

from hashslot.node.base.files import LockHeldError, acquire_lock


def _get_lock_path(aof_directory: Path, name: str) -> Path:
    """Return the path of the lock file that protects the AOF `name` in `aof_directory`."""
    return aof_directory.parent / f"{aof_directory.name}.{name}.lock"


def lock_aof(aof_directory: Path, name: str) -> IO[str]:
    """Lock the AOF `name` in `aof_directory`, until the result is closed or the process ends.

    Raises: LockHeldError if another server writes that AOF; OSError if the lock file cannot be opened.
    """
    return acquire_lock(_get_lock_path(aof_directory, name))


def is_aof_locked(aof_directory: Path, name: str) -> bool:
    """Return whether a running server writes the AOF `name` in `aof_directory`. Creates no file."""
    try:
        if _get_lock_path(aof_directory, name).exists():
            lock_aof(aof_directory, name).close()
    except LockHeldError:
        return True
    return False
