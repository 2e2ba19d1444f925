"""The lock that lets only one server write an AOF. Performs I/O: files.

An AOF is identified by `appenddirname` and `appendfilename` together, so servers that differ in either can share a `dir`.
Earlier versions take an exclusive lock that is named after `appendfilename` alone. Holding that one as a shared lock
excludes those versions, but no server of this one.
"""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

from hashslot.node.base.files import LockHeldError, acquire_lock


def _list_lock_files(aof_directory: Path, name: str) -> list[tuple[Path, bool]]:
    """Return (path, whether the lock is shared) for each lock file that protects the AOF `name` in `aof_directory`."""
    parent = aof_directory.parent
    return [(parent / f"{name}.lock", True), (parent / f"{aof_directory.name}.{name}.lock", False)]


def lock_aof(aof_directory: Path, name: str) -> ExitStack:
    """Lock the AOF `name` in `aof_directory`, until the result is closed or the process ends.

    Raises: LockHeldError if another server writes that AOF; OSError if a lock file cannot be opened.
    """
    with ExitStack() as locks:
        for path, is_shared in _list_lock_files(aof_directory, name):
            locks.enter_context(acquire_lock(path, is_shared=is_shared))
        return locks.pop_all()


def is_aof_locked(aof_directory: Path, name: str) -> bool:
    """Return whether a running server writes the AOF `name` in `aof_directory`. Creates no file."""
    try:
        for path, is_shared in _list_lock_files(aof_directory, name):
            if path.exists():
                acquire_lock(path, is_shared=is_shared).close()
    except LockHeldError:
        return True
    return False
