"""The lock that lets only one command at a time start the nodes of a cluster. Performs I/O: a file."""

from pathlib import Path
from typing import IO

from hashslot.local.errors import LaunchError
from hashslot.node.base.files import LockHeldError, acquire_lock

_LOCK_FILE = "start.lock"


def lock_starts(directory: Path) -> IO[str]:
    """Take the lock of the cluster in `directory`. Closing the returned file releases it.

    Raises: LaunchError if another process has it; OSError if the directory is not writable.
    """
    try:
        return acquire_lock(directory / _LOCK_FILE)
    except LockHeldError:
        raise LaunchError(
            f"Another `hashslot up`, `scale` or `restart` is starting the nodes in {directory}. Wait for it."
        ) from None
