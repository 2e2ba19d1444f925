"""The folder of the append-only file: its manifest, and the files that it names. I/O.

    dir/appendonlydir/appendonly.aof.manifest
                      appendonly.aof.2.base.rdb
                      appendonly.aof.2.incr.aof

A manifest is replaced as a whole, and a file is removed only when the disk has a manifest that calls it history. No number
is given twice in a process: after an error nobody can say which manifest the disk has, and what either names stays.
"""

from __future__ import annotations

import logging
import os
import re
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from hashslot.node.aof.manifest import BASE, INCREMENT, Manifest, ManifestEntry, ManifestError, parse_manifest
from hashslot.node.aof.writer import IncrementFile
from hashslot.node.persistence.files import fsync_directory, write_atomically
from hashslot.node.persistence.snapshot_file import remove_stale_temp_files

if TYPE_CHECKING:
    from hashslot.node.settings.config import Config


log = logging.getLogger("hashslot")


class AofDirectory:
    """Where one node has its append-only file. Every method that touches the disk: OSError."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._last_sequence = 0
        self._manifest_was_read = False
        """Whether `manifest` is what was there, or has been written since."""
        self._is_durable = False
        """Whether the disk has the folder's name."""
        self._lock = threading.Lock()
        self._last_written: Manifest | None = None
        self.manifest = Manifest()
        """What the disk has, as far as this process knows."""
        self.unused: set[ManifestEntry] = set()
        """Files of attempts that came to nothing. The disk may have a manifest that names them."""

    @property
    def _base_name(self) -> str:
        return self._config.appendfilename

    @property
    def path(self) -> Path:
        """The folder."""
        return Path(self._config.dir) / self._config.appenddirname

    @property
    def manifest_path(self) -> Path:
        """The file that names the others."""
        return self.path / f"{self._base_name}.manifest"

    def file_path(self, part: ManifestEntry) -> Path:
        """Where a file is."""
        return self.path / part.name

    def open_for_loading(self) -> Manifest | None:
        """What is there, to load it; None without an append-only file. ManifestError."""
        self._upgrade_legacy_file()
        if self.path.is_dir():
            remove_stale_temp_files(self.path)
            for path in self.path.glob("*.manifest.*.tmp"):
                path.unlink(missing_ok=True)
        return self._read_manifest()

    def _read_manifest(self) -> Manifest | None:
        self._manifest_was_read = True
        try:
            data = self.manifest_path.read_bytes()
        except FileNotFoundError:
            self._skip_orphaned_files()
            return None
        self.manifest = parse_manifest(data)
        self._last_sequence = self.manifest.highest_sequence
        return self.manifest

    def ensure_manifest_read(self) -> None:
        """Before something is written where nothing was loaded: what is there stays whole until it has been replaced."""
        if not self._manifest_was_read:
            try:
                self._read_manifest()
            except (ManifestError, OSError):
                self._skip_orphaned_files()

    def _skip_orphaned_files(self) -> None:
        """Without a manifest nobody knows which files are the data: all stay, and no new one takes the name of one."""
        pattern = re.compile(re.escape(self._base_name) + r"\.(\d+)\.(base|incr)\.(rdb|aof)")
        names = os.listdir(self.path) if self.path.is_dir() else ()
        numbers = [int(found[1]) for found in map(pattern.fullmatch, names) if found]
        if numbers:
            self._last_sequence = max(numbers)
            text = "%s has no manifest that says what the %d files of an append-only file in it are: they are left there"
            log.warning(text, self.path, len(numbers))

    def _upgrade_legacy_file(self) -> None:
        """Servers before Redis 7 had one file in `dir`: it becomes the base, as it does there."""
        old = Path(self._config.dir) / self._base_name
        if not old.is_file():
            return
        base = ManifestEntry(self._base_name, 1, BASE)
        if self.manifest_path.exists():
            begun = not self.file_path(base).exists() and parse_manifest(self.manifest_path.read_bytes()) == Manifest(base)
            if not begun:
                return  # It is none of ours: the folder has data of its own.
        self.write_manifest(Manifest(base))
        os.replace(old, self.file_path(base))
        fsync_directory(self.path)
        fsync_directory(old.parent)

    def write_manifest(self, manifest: Manifest, wanted: Callable[[], bool] = lambda: True) -> None:
        """Make this what the folder holds, for good when it returns. wanted: asked at the last moment."""
        with self._lock:
            if wanted():
                self.ensure_exists()
                write_atomically(self.manifest_path, manifest.serialize())
                self._last_written = manifest

    def ensure_exists(self) -> None:
        """The folder itself. That it is there does not say that it lasts: whoever made it may not have forced its name."""
        if not self._is_durable or not self.path.is_dir():
            self.path.mkdir(exist_ok=True)
            fsync_directory(self.path.parent)
            self._is_durable = True

    def allocate_base(self) -> ManifestEntry:
        """The name of a base that nobody has had."""
        self._last_sequence += 1
        return ManifestEntry(f"{self._base_name}.{self._last_sequence}.base.rdb", self._last_sequence, BASE)

    def allocate_increment(self) -> ManifestEntry:
        """The name of an increment that nobody has had."""
        self._last_sequence += 1
        return ManifestEntry(f"{self._base_name}.{self._last_sequence}.incr.aof", self._last_sequence, INCREMENT)

    def create_increment(self, part: ManifestEntry) -> IncrementFile:
        """A new, empty increment."""
        self.ensure_exists()
        path = self.file_path(part)
        path.unlink(missing_ok=True)  # Left by a process that ended before it was of any use.
        increment = IncrementFile(path)
        fsync_directory(self.path)
        return increment

    def total_size(self) -> int:
        """Bytes of all files that are the data."""
        total = 0
        for part in self.manifest.data_files:
            with suppress(OSError):
                total += self.file_path(part).stat().st_size
        return total

    def replace_with_base(self, base: ManifestEntry) -> None:
        """Let this base, which is there, be all data."""
        after = self.manifest.with_new_base(base, ()).with_unused(self.unused)
        self.write_manifest(after)
        self.unused.clear()
        self.manifest = after

    def add_increment(self) -> IncrementFile:
        """An increment behind all that there is, to append to."""
        part = self.allocate_increment()
        increment = self.create_increment(part)
        self.write_manifest(self.manifest.with_increment(part))
        self.manifest = self.manifest.with_increment(part)
        return increment

    def remove_history(self, manifest: Manifest) -> None:
        """Remove what this manifest, which the disk has, says that nobody needs."""
        for part in manifest.history:
            with suppress(OSError):
                self.file_path(part).unlink(missing_ok=True)
        if manifest.history:
            with suppress(OSError):
                self.write_manifest(manifest.without_history(), lambda: self._last_written in (None, manifest))
