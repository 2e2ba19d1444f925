"""The length that an incremental AOF file is known to have had, by which a node notices a shortened file. Performs I/O.

A repaired or truncated AOF loads like a complete one, and a cluster node would overwrite its replica's intact copy with it.
So a small file beside it records how many bytes were fsynced. The record is only a lower bound, and may itself be lost or
outdated. No crash makes a file shorter than that, so only a loss of acknowledged data is reported.
It also distinguishes a torn write from damage to the last batches, whose fsync no later batch records (`verified_file.py`).
"""

import os
from contextlib import suppress
from pathlib import Path

from hashslot.node.base.files import copy_tail, fsync_directory, open_descriptor, write_atomically

_FORMAT = b"%020d\n"
"""The fixed width lets one write replace the record."""


def get_record_path(path: Path) -> Path:
    """Return the path of the length record of the AOF file `path`."""
    return path.with_name(f"{path.name}.length")


def record_length(path: Path, length: int) -> None:
    """Record that the first `length` bytes of the AOF file `path` are fsynced. Errors leave an older lower bound."""
    with suppress(OSError):
        descriptor = open_descriptor(get_record_path(path), os.O_WRONLY | os.O_CREAT)
        try:
            os.write(descriptor, _FORMAT % length)
        finally:
            os.close(descriptor)


def read_length(path: Path) -> int:
    """Return the recorded length of the AOF file `path`, or 0 if there is no valid record."""
    try:
        record = get_record_path(path).read_bytes()
        return int(record) if record == _FORMAT % int(record) else 0
    except OSError, ValueError:
        return 0


def is_shortened(path: Path) -> bool:
    """Return whether the AOF file `path` is shorter than its record says."""
    try:
        return path.stat().st_size < read_length(path)
    except OSError:
        return False


def remove_record(path: Path) -> None:
    """Durably remove the length record of the AOF file `path`, if it has one. Raises: OSError."""
    record = get_record_path(path)
    if record.exists():
        record.unlink()
        fsync_directory(path.parent)


def back_up_tail(path: Path, valid_bytes: int) -> Path:
    """Prepare to cut the AOF file `path` to its `valid_bytes`: record its length, and return the path of a copy of the rest.

    Raises: OSError if a file cannot be written.
    """
    write_atomically(get_record_path(path), _FORMAT % max(path.stat().st_size, read_length(path)))
    return copy_tail(path, valid_bytes)
