"""Write a file that the user has named, so that a failure leaves no part of it and keeps an earlier one. Performs I/O."""

import os
from collections.abc import Iterable
from functools import partial
from pathlib import Path

from hashslot.node.base.files import Durability, write_atomically


def write_output_file(path: Path, parts: Iterable[bytes], mode: int = 0o666) -> int:
    """Write `parts` to `path`, and return their size. A path that cannot be replaced is written in place.

    A new file gets the permissions `mode`, less the umask.

    Raises: OSError if the file cannot be written.
    """
    if _is_replaceable(path):
        return write_atomically(path, parts, mode, durability=Durability.OLD_OR_NEW, keeps_mode=True)
    with open(path, "wb", opener=partial(os.open, mode=mode)) as file:
        return sum(map(file.write, parts))


def _is_replaceable(path: Path) -> bool:
    """Return whether a rename may create `path`: not if it is a device, pipe, link or mount, or is write-protected."""
    if not os.path.lexists(path):
        return True
    if path.is_symlink() or not path.is_file() or path.stat().st_dev != path.parent.stat().st_dev:
        return False
    return os.access(path, os.W_OK) and os.access(path.parent, os.W_OK)
