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

from hashslot.node.aof.manifest import BASE, INCREMENT, Manifest, ManifestError, Part, parse
from hashslot.node.aof.writer import Increment
from hashslot.node.persistence.files import sync_folder, write_atomically
from hashslot.node.persistence.snapshot_file import remove_leftovers

if TYPE_CHECKING:
    from hashslot.node.settings.config import Config


log = logging.getLogger("hashslot")


class Folder:
    """Where one node has its append-only file. Every method that touches the disk: OSError."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._number = 0
        self._is_known = False
        """Whether `manifest` is what was there, or has been written since."""
        self._lasts = False
        """Whether the disk has the folder's name."""
        self._lock = threading.Lock()
        self._written: Manifest | None = None
        self.manifest = Manifest()
        """What the disk has, as far as this process knows."""
        self.unused: set[Part] = set()
        """Files of attempts that came to nothing. The disk may have a manifest that names them."""

    @property
    def _name(self) -> str:
        return self._config.appendfilename

    @property
    def path(self) -> Path:
        """The folder."""
        return Path(self._config.dir) / self._config.appenddirname

    @property
    def manifest_path(self) -> Path:
        """The file that names the others."""
        return self.path / f"{self._name}.manifest"

    def path_of(self, part: Part) -> Path:
        """Where a file is."""
        return self.path / part.name

    def read(self) -> Manifest | None:
        """What is there, to load it; None without an append-only file. ManifestError."""
        self._take_over_old_file()
        if self.path.is_dir():
            remove_leftovers(self.path)
            for path in self.path.glob("*.manifest.*.tmp"):
                path.unlink(missing_ok=True)
        return self._read()

    def _read(self) -> Manifest | None:
        self._is_known = True
        try:
            data = self.manifest_path.read_bytes()
        except FileNotFoundError:
            self._pass_over_strays()
            return None
        self.manifest = parse(data)
        self._number = self.manifest.highest
        return self.manifest

    def look(self) -> None:
        """Before something is written where nothing was loaded: what is there stays whole until it has been replaced."""
        if not self._is_known:
            try:
                self._read()
            except (ManifestError, OSError):
                self._pass_over_strays()

    def _pass_over_strays(self) -> None:
        """Without a manifest nobody knows which files are the data: all stay, and no new one takes the name of one."""
        pattern = re.compile(re.escape(self._name) + r"\.(\d+)\.(base|incr)\.(rdb|aof)")
        names = os.listdir(self.path) if self.path.is_dir() else ()
        numbers = [int(found[1]) for found in map(pattern.fullmatch, names) if found]
        if numbers:
            self._number = max(numbers)
            text = "%s has no manifest that says what the %d files of an append-only file in it are: they are left there"
            log.warning(text, self.path, len(numbers))

    def _take_over_old_file(self) -> None:
        """Servers before Redis 7 had one file in `dir`: it becomes the base, as it does there."""
        old = Path(self._config.dir) / self._name
        if not old.is_file():
            return
        base = Part(self._name, 1, BASE)
        if self.manifest_path.exists():
            begun = not self.path_of(base).exists() and parse(self.manifest_path.read_bytes()) == Manifest(base)
            if not begun:
                return  # It is none of ours: the folder has data of its own.
        self.write(Manifest(base))
        os.replace(old, self.path_of(base))
        sync_folder(self.path)
        sync_folder(old.parent)

    def write(self, manifest: Manifest, wanted: Callable[[], bool] = lambda: True) -> None:
        """Make this what the folder holds, for good when it returns. wanted: asked at the last moment."""
        with self._lock:
            if wanted():
                self.make()
                write_atomically(self.manifest_path, manifest.text())
                self._written = manifest

    def make(self) -> None:
        """The folder itself. That it is there does not say that it lasts: whoever made it may not have forced its name."""
        if not self._lasts or not self.path.is_dir():
            self.path.mkdir(exist_ok=True)
            sync_folder(self.path.parent)
            self._lasts = True

    def new_base(self) -> Part:
        """The name of a base that nobody has had."""
        self._number += 1
        return Part(f"{self._name}.{self._number}.base.rdb", self._number, BASE)

    def new_increment(self) -> Part:
        """The name of an increment that nobody has had."""
        self._number += 1
        return Part(f"{self._name}.{self._number}.incr.aof", self._number, INCREMENT)

    def create(self, part: Part) -> Increment:
        """A new, empty increment."""
        self.make()
        path = self.path_of(part)
        path.unlink(missing_ok=True)  # Left by a process that ended before it was of any use.
        increment = Increment(path)
        sync_folder(self.path)
        return increment

    def size(self) -> int:
        """Bytes of all files that are the data."""
        total = 0
        for part in self.manifest.parts:
            with suppress(OSError):
                total += self.path_of(part).stat().st_size
        return total

    def begin_with(self, base: Part) -> None:
        """Let this base, which is there, be all data."""
        after = self.manifest.begun_anew(base, ()).with_unused(self.unused)
        self.write(after)
        self.unused.clear()
        self.manifest = after

    def add_increment(self) -> Increment:
        """An increment behind all that there is, to append to."""
        part = self.new_increment()
        increment = self.create(part)
        self.write(self.manifest.followed_by(part))
        self.manifest = self.manifest.followed_by(part)
        return increment

    def remove_history(self, manifest: Manifest) -> None:
        """Remove what this manifest, which the disk has, says that nobody needs."""
        for part in manifest.history:
            with suppress(OSError):
                self.path_of(part).unlink(missing_ok=True)
        if manifest.history:
            with suppress(OSError):
                self.write(manifest.without_history(), lambda: self._written in (None, manifest))
