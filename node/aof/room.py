"""Delete retained AOFs (`retained_files.py`) to make room on a disk. Performs I/O: files.

A running node does that before its disk is full. But a start writes files before any node runs, so it must make room too.
"""

import shutil
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from hashslot.node.aof.retained_files import (
    REMOVED_NODE_PREFIX,
    RETAINED_DIRECTORY,
    Generation,
    list_generations,
    list_noop_files,
)

_START_BYTES = 1 << 20
"""Enough for the small files that one node writes until it runs."""


class RetainedAof(Struct, frozen=True):
    """The `paths` of a generation that was replaced at the Unix time `end_s`, or of a node that was removed then."""

    end_s: float
    paths: list[Path]

    def measure(self) -> int:
        """Return the size of the files. Raises: OSError."""
        return sum(each.stat().st_size for path in self.paths for each in (path, *path.rglob("*")))

    def delete(self) -> None:
        """Delete the files. Raises: OSError."""
        for path in self.paths:
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink(missing_ok=True)


def list_retained_aofs(aof_directory: Path, generations: Iterable[Generation]) -> list[RetainedAof]:
    """Return the retained ones of the `generations` in `aof_directory`, and its removed nodes, oldest first.

    Raises: OSError.
    """
    retained = aof_directory / RETAINED_DIRECTORY
    aofs = []
    for generation in generations:
        if generation.manifest_path.parent == retained:
            paths = [path for path in (generation.manifest_path, *generation.files) if path.parent == retained]
            aofs.append(RetainedAof(generation.end_s, paths + list_noop_files(aof_directory, {path.name for path in paths})))
    aofs += [RetainedAof(path.stat().st_mtime, [path]) for path in retained.glob(f"{REMOVED_NODE_PREFIX}*")]
    return sorted(aofs, key=lambda aof: aof.end_s)


def delete_until_free(aofs: Sequence[RetainedAof], directory: Path, needed_bytes: int) -> int:
    """Delete the first of `aofs` until the disk of `directory` has `needed_bytes` free, and return their number.

    Raises: OSError.
    """
    free_bytes = 0
    for count, aof in enumerate(aofs):
        # Other nodes may be making room too, and some file systems report freed room late.
        free_bytes = max(free_bytes, shutil.disk_usage(directory).free)
        if free_bytes >= needed_bytes:
            return count
        free_bytes += aof.measure()
        aof.delete()
    return len(aofs)


def make_room_for_start(node_directories: Iterable[Path]) -> str:
    """If the nodes with these directories lack the room to start, delete their oldest retained AOFs.

    Returns a notice for the user, or "" if nothing was deleted. Errors are left to the start, which meets them too.
    """
    by_disk: dict[int, list[Path]] = {}
    count = 0
    with suppress(OSError):
        for retained in (each for path in node_directories for each in path.glob(f"*/{RETAINED_DIRECTORY}")):
            by_disk.setdefault(retained.stat().st_dev, []).append(retained.parent)
        for directories in by_disk.values():
            aofs = [aof for each in directories for aof in list_retained_aofs(each, list_generations(each))]
            aofs.sort(key=lambda aof: aof.end_s)
            count += delete_until_free(aofs, directories[0], _START_BYTES * len(directories))
    if not count:
        return ""
    return "The disk was full, so the oldest retained AOFs have been deleted. `restore --until` no longer reaches them."
