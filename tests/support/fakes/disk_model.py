"""The files that a power loss leaves in a real directory, given the fsyncs that were made in it.

Each sector of a file has either the content of the last fsync or its latest one, whatever the other sectors have. The
file's length is anything between those two. A sector that was never written has zeros, or what the disk had there before.
A directory has either the entries of its last fsync or its latest ones. So a rename can be lost, and a name can survive
without its data.
"""

import os
import stat
from collections.abc import Callable
from os import close as close_unpatched
from os import open as open_unpatched
from pathlib import Path
from random import Random

SECTOR_BYTES = 512


class DiskModel:
    """Tracks what is durable below `directory`. At first, all of its content is."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._handles: dict[int, int] = {}
        """A descriptor for each known inode, which keeps it readable and its number from being reused."""
        self._synced_data: dict[int, bytes] = {}
        self._synced_entries: dict[int, dict[str, int]] = {}
        self._root = self._track(directory)
        for inode in self._track_all():
            self._mark_durable(inode)

    def close(self) -> None:
        while self._handles:
            close_unpatched(self._handles.popitem()[1])

    def fsync(self, descriptor: int) -> None:
        """Record the content of an open file or directory as durable."""
        inode = os.fstat(descriptor).st_ino
        if inode in self._handles or inode in self._track_all():
            self._mark_durable(inode)

    def read_after_power_loss(
        self, keeps_latest_names: Callable[[], bool], mix: Callable[[bytes, bytes], bytes] = lambda synced, latest: synced
    ) -> dict[Path, bytes]:
        """Return the files that a power loss would leave now, by their relative paths.

        `keeps_latest_names` decides for each directory, and `mix` for each file, given its fsynced and latest content.
        """
        files: dict[Path, bytes] = {}
        found = [(Path(), self._root)]
        for path, inode in found:
            if self._is_directory(inode):
                entries = self._read_entries(inode) if keeps_latest_names() else self._synced_entries.get(inode, {})
                found += [(path / name, entry) for name, entry in entries.items()]
            else:
                files[path] = mix(self._synced_data.get(inode, b""), self._read_data(inode))
        return files

    def _track(self, path: Path | str, parent: int | None = None) -> int:
        """Keep `path` open, and return its inode. It may be relative to the descriptor `parent`."""
        inode = os.stat(path, dir_fd=parent).st_ino
        if inode not in self._handles:
            self._handles[inode] = open_unpatched(path, os.O_RDONLY, dir_fd=parent)
        return inode

    def _track_all(self) -> list[int]:
        """Return the inodes that have a name now, and forget those that no power loss can bring back."""
        named = [self._root]
        for inode in named:
            if self._is_directory(inode):
                named += self._read_entries(inode).values()
        for inode in set(self._handles).difference(named, *map(dict.values, self._synced_entries.values())):
            close_unpatched(self._handles.pop(inode))
            self._synced_data.pop(inode, None)
            self._synced_entries.pop(inode, None)
        return named

    def _mark_durable(self, inode: int) -> None:
        if self._is_directory(inode):
            self._synced_entries[inode] = self._read_entries(inode)
        else:
            self._synced_data[inode] = self._read_data(inode)

    def _is_directory(self, inode: int) -> bool:
        return stat.S_ISDIR(os.fstat(self._handles[inode]).st_mode)

    def _read_entries(self, inode: int) -> dict[str, int]:
        handle = self._handles[inode]
        return {name: self._track(name, handle) for name in sorted(os.listdir(handle))}

    def _read_data(self, inode: int) -> bytes:
        handle = self._handles[inode]
        return os.pread(handle, os.fstat(handle).st_size, 0)


def tear(synced: bytes, latest: bytes, random: Random, stale: bytes = b"") -> bytes:
    """Return a content that a power loss may leave of a file. Sectors never written have `stale` bytes, or zeros."""
    if synced == latest:
        return synced
    shorter, longer = sorted((len(synced), len(latest)))
    size = random.choice((len(synced), len(latest), len(latest), random.randint(shorter, longer)))
    written_share, sectors = random.choice((0, 0.3, 0.7, 1)), []
    for start in range(0, size, SECTOR_BYTES):
        old, new = synced[start : start + SECTOR_BYTES], latest[start : start + SECTOR_BYTES]
        sector = new if new and new != old and random.random() < written_share else old
        sectors.append((sector or stale[start : start + SECTOR_BYTES]).ljust(SECTOR_BYTES, b"\0"))
    return b"".join(sectors)[:size]


def flip_bit(data: bytes, random: Random, start: int = 0) -> bytes:
    """Return `data` with one bit flipped, at or after `start`, and before the zeros at its end."""
    index = random.randrange(start, len(data.rstrip(b"\0")))
    return data[:index] + bytes([data[index] ^ 1 << random.randrange(8)]) + data[index + 1 :]


def write_files(directory: Path, files: dict[Path, bytes]) -> None:
    """Create `directory` with `files`, whose paths are relative to it."""
    directory.mkdir()
    for path, data in files.items():
        (directory / path).parent.mkdir(parents=True, exist_ok=True)
        (directory / path).write_bytes(data)
