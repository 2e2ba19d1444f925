"""The AOF directory: the manifest and the files that it lists. Performs I/O: files.

    dir/appendonlydir/appendonly.aof.manifest
                      appendonly.aof.2.base.rdb
                      appendonly.aof.2.incr.aof

The manifest is replaced atomically, and a file is deleted only after a manifest on disk lists it as history. A process
never reuses a sequence number: after an error it is unknown which of two manifests is on disk, so the files of both
must survive.

No write is acknowledged before all files that it depends on are durable, with their names. That includes files that this
process has only found, which may have been copied from a backup a moment ago.
"""

import os
import re
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from hashslot.node.aof import length_record
from hashslot.node.aof.increment_file import IncrementFile, get_failure_marker, mark_on_failure
from hashslot.node.aof.manifest import BASE, INCREMENT, Manifest, ManifestEntry, ManifestError, parse_manifest
from hashslot.node.aof.retained_files import RETAINED_DIRECTORY, name_generation, read_creation_time_s
from hashslot.node.base.files import fsync_directory, remove_unneeded_file, sync_path, write_atomically
from hashslot.node.base.logs import log
from hashslot.node.persistence.snapshot_file import remove_stale_temp_files
from hashslot.node.settings.config import Config

_CHECKSUM_BYTES = 8


def _identify_snapshot(path: Path) -> bytes:
    """Return a line with the size and the checksum of the RDB file at `path`. Raises: OSError."""
    with path.open("rb") as file:
        position = file.seek(-_CHECKSUM_BYTES, os.SEEK_END)
        return f"{position + _CHECKSUM_BYTES} {file.read().hex()}\n".encode()


class AofDirectory:
    """The AOF directory of one node. Methods that touch the disk may raise OSError."""

    def __init__(self, config: Config) -> None:
        """Represent the AOF directory that `config` names (`dir`/`appenddirname`). Nothing is read or created yet."""
        self._config = config
        self._last_sequence = 0
        self._manifest_was_read = False
        """Whether the manifest on disk has been looked up."""
        self._is_durable = False
        """Whether the directory's own entry has been fsynced in its parent."""
        self._lock = threading.Lock()
        self._last_written: Manifest | None = None
        self.manifest = Manifest()
        """The manifest on disk, as far as this process knows."""
        self._is_last_file_appendable = False
        self.unused: set[ManifestEntry] = set()
        """Files of failed rewrites. A manifest on disk may still list them."""
        self.retention_lock = threading.Lock()
        """Held by the thread that moves files to `retained_path`, or deletes them there."""

    @property
    def _base_name(self) -> str:
        """The prefix of all file names in the directory (`appendfilename`)."""
        return self._config.appendfilename

    @property
    def path(self) -> Path:
        """The path of the directory (`dir`/`appenddirname`)."""
        return Path(self._config.dir) / self._config.appenddirname

    @property
    def manifest_path(self) -> Path:
        """The path of the AOF's manifest file: `<appendfilename>.manifest` in the AOF directory."""
        return self.path / f"{self._base_name}.manifest"

    @property
    def retained_path(self) -> Path:
        """The path of the directory that keeps replaced files (`retained_files.py`)."""
        return self.path / RETAINED_DIRECTORY

    @property
    def _retains_files(self) -> bool:
        """Whether replaced files are moved to `retained_path`, instead of being deleted."""
        return self._config.retains_aof and self._config.appendonly

    def file_path(self, entry: ManifestEntry) -> Path:
        """Return the path of the file that a manifest entry names."""
        return self.path / entry.name

    def open_for_loading(self) -> Manifest | None:
        """Prepare the AOF directory for loading, and return its manifest, or None if there is no AOF.

        Moves a single-file AOF from before Redis 7 into the directory, and deletes stale temporary files. An AOF that
        `mark_as_outdated` has marked is set aside, so that the snapshot is loaded.

        Raises: ManifestError if the manifest is invalid.
        """
        self._upgrade_legacy_file()
        if self._is_outdated():
            self._set_aside()
        if self.path.is_dir():
            remove_stale_temp_files(self.path)
            for path in self.path.glob("*.manifest.*.tmp"):
                remove_unneeded_file(path)
        return self._read_manifest()

    def _read_manifest(self) -> Manifest | None:
        """Read the manifest from disk and remember it. Return None if there is none."""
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
        """Read the AOF manifest from disk unless that has been done, ignoring errors.

        A rewrite must know which files an existing AOF has, so that it does not overwrite them before the new AOF is
        complete.
        """
        if not self._manifest_was_read:
            try:
                self._read_manifest()
            except ManifestError, OSError:
                self._skip_orphaned_files()

    def _skip_orphaned_files(self) -> None:
        """Make new AOF files use higher sequence numbers than any file in the directory, so that none is overwritten.

        Called when the manifest is missing or unreadable. It is then unknown which files hold the data, so all are
        kept.
        """
        pattern = re.compile(re.escape(self._base_name) + r"\.(\d+)\.(base|incr)\.(rdb|aof)")
        names = os.listdir(self.path) if self.path.is_dir() else ()
        numbers = [int(match[1]) for match in map(pattern.fullmatch, names) if match]
        if numbers:
            self._last_sequence = max(numbers)
            text = "%s has no manifest; ignoring its %d AOF files and leaving them in place"
            log.warning(text, self.path, len(numbers))

    def _upgrade_legacy_file(self) -> None:
        """Move a single-file AOF from before Redis 7 into the directory and make it the base, as Redis 7 does."""
        old = Path(self._config.dir) / self._base_name
        if not old.is_file():
            return
        base = ManifestEntry(self._base_name, 1, BASE)
        if self.manifest_path.exists():
            upgrade_interrupted = not self.file_path(base).exists() and parse_manifest(
                self.manifest_path.read_bytes()
            ) == Manifest(base)
            if not upgrade_interrupted:
                return  # The directory has its own AOF, so the legacy file is unrelated.
        self.write_manifest(Manifest(base))
        os.replace(old, self.file_path(base))
        fsync_directory(self.path)
        fsync_directory(old.parent)

    def write_manifest(self, manifest: Manifest, is_wanted: Callable[[], bool] = lambda: True) -> None:
        """Atomically replace the manifest file with `manifest` and fsync it. Safe to call from a thread.

        Nothing is written if `is_wanted()`, which is called while holding the write lock, returns False.
        """
        with self._lock:
            if is_wanted():
                self.ensure_exists()
                self._retain_manifest(manifest)
                write_atomically(self.manifest_path, manifest.serialize())
                self._last_written = manifest

    def _retain_manifest(self, successor: Manifest) -> None:
        """Keep a list of the files that `successor` replaces, if it has another base. An error leaves a gap in the past."""
        old = self.manifest
        if self._retains_files and old.base and successor.base and old.base != successor.base:
            replaced = Manifest(old.base, tuple(entry for entry in old.increments if entry not in successor.increments))
            with suppress(OSError), self.retention_lock:
                name = name_generation(replaced, read_creation_time_s(self.file_path(successor.base)))
                write_atomically(self.retained_path / name, replaced.serialize())

    def ensure_exists(self) -> None:
        """Create the directory if necessary, and fsync its parent once: an existing directory may not be durable yet."""
        if not self._is_durable or not self.path.is_dir():
            self.path.mkdir(exist_ok=True)
            fsync_directory(self.path.parent)
            self._is_durable = True

    def sync_found_files(self) -> None:
        """Fsync the manifest, the directory, and each data file but the one that the writer will continue and fsync."""
        files = self.manifest.data_files
        for path in map(self.file_path, files[:-1] if self._can_continue_last_file else files):
            with mark_on_failure(path):
                sync_path(path)
        sync_path(self.manifest_path)
        fsync_directory(self.path)
        self.ensure_exists()

    def set_last_file_appendable(self, is_appendable: bool) -> None:
        """Record whether the last file has only intact batches (`batches.py`), so that more can be appended."""
        self._is_last_file_appendable = is_appendable

    @property
    def _can_continue_last_file(self) -> bool:
        """Whether the last file that was loaded is an incremental one with checksums."""
        return self._is_last_file_appendable and bool(self.manifest.increments)

    def open_increment(self) -> IncrementFile:
        """Return the file to which a node that has just started appends: the last one if possible, or else a new one."""
        if self._can_continue_last_file:
            return IncrementFile(self.file_path(self.manifest.increments[-1]))
        return self.add_increment()

    def link_base(self, source: Path) -> ManifestEntry:
        """Create a durable base file that is a hard link to the RDB file `source`, and return its entry."""
        base = self.allocate_base()
        path = self.file_path(base)
        try:
            self.ensure_exists()
            self._remove_file(base)
            os.link(os.path.realpath(source), path)  # On Linux, a symbolic link would itself be linked.
            sync_path(path)
            fsync_directory(self.path)
        except OSError:
            remove_unneeded_file(path)
            raise
        return base

    def allocate_base(self) -> ManifestEntry:
        """Return a manifest entry for a base file with an unused sequence number."""
        self._last_sequence += 1
        return ManifestEntry(f"{self._base_name}.{self._last_sequence}.base.rdb", self._last_sequence, BASE)

    def allocate_increment(self) -> ManifestEntry:
        """Return a manifest entry for an incremental file with an unused sequence number."""
        self._last_sequence += 1
        return ManifestEntry(f"{self._base_name}.{self._last_sequence}.incr.aof", self._last_sequence, INCREMENT)

    def create_increment(self, entry: ManifestEntry) -> IncrementFile:
        """Create an incremental AOF file without content for `entry`, fsync the directory, and return the open file."""
        self.ensure_exists()
        self._remove_file(entry)  # May be left over from a process that exited before using it.
        increment = IncrementFile(self.file_path(entry))
        try:
            fsync_directory(self.path)
        except OSError:
            increment.close()
            raise
        return increment

    def _remove_file(self, entry: ManifestEntry) -> None:
        """Delete the file that `entry` names with its length record and failure marker, where they exist."""
        path = self.file_path(entry)
        path.unlink(missing_ok=True)
        if os.path.exists(record := length_record.get_record_path(path)):
            record.unlink(missing_ok=True)
        if self._is_marked(entry):
            get_failure_marker(path).unlink(missing_ok=True)

    def _is_marked(self, entry: ManifestEntry) -> bool:
        """Return whether a marker file shows that an fsync or close of the AOF file `entry` has failed."""
        return os.path.exists(get_failure_marker(self.file_path(entry)))

    def has_failure_marker(self) -> bool:
        """Return whether an fsync of a listed data file has failed, in this process or an earlier one."""
        return any(map(self._is_marked, self.manifest.data_files))

    def is_newer_than(self, snapshot: Path) -> bool:
        """Return whether there is an AOF that was written after the RDB file `snapshot`, which may be missing."""
        try:
            written_ns = self._list_write_times_ns()
            return bool(written_ns) and (not snapshot.exists() or max(written_ns) >= snapshot.stat().st_mtime_ns)
        except OSError:
            return False

    def has_unsaved_writes(self) -> bool:
        """Return whether an AOF, or the single file of Redis before 7, may have writes that the snapshot lacks.

        Only a marker proves otherwise for an AOF directory, because a copy changes the times of its files.
        """
        snapshot, legacy = (Path(self._config.dir, name) for name in (self._config.dbfilename, self._base_name))
        if self.manifest_path.exists():
            return not (self._is_covered_by(snapshot) or self._is_outdated())
        return legacy.is_file() and (not snapshot.exists() or legacy.stat().st_mtime_ns > snapshot.stat().st_mtime_ns)

    def mark_as_covered_by(self, snapshot: Path) -> None:
        """Make `is_newer_than` and `has_unsaved_writes` false, because the RDB file `snapshot` has all data of the AOF.

        File times are coarse, and the last write of a shutdown can follow its snapshot. Errors leave both true.
        """
        with suppress(OSError, ManifestError):
            write_atomically(self._covered_marker, self._describe_files() + _identify_snapshot(snapshot))
            status = snapshot.stat()
            later_ns = max(self._list_write_times_ns(), default=0) + 1000
            if later_ns > status.st_mtime_ns:
                os.utime(snapshot, ns=(status.st_atime_ns, later_ns))

    def mark_as_outdated(self) -> None:
        """Record that the snapshot has writes that the AOF lacks, if there is an AOF. Errors leave it unmarked.

        Redis loads such an AOF once `appendonly` is on again, and so loses those writes. File times cannot show this,
        because a copy changes them. The marker describes the AOF's files, so it lapses when any server writes to them.
        """
        with suppress(OSError, ManifestError):
            description = self._describe_files()
            if not self._is_outdated():
                write_atomically(self._outdated_marker, description)

    @property
    def _outdated_marker(self) -> Path:
        """The path of the file that `mark_as_outdated` writes. Its name keeps it out of `_list_write_times_ns`."""
        return self.path / f"outdated.{self._base_name}"

    @property
    def _covered_marker(self) -> Path:
        """The path of the file that `mark_as_covered_by` writes."""
        return self.path / f"covered.{self._base_name}"

    def _describe_files(self) -> bytes:
        """Return the snapshot's name, and the name and size of each data file on disk. Raises: OSError or ManifestError."""
        entries = parse_manifest(self.manifest_path.read_bytes()).data_files
        sizes = [f"{entry.name} {self.file_path(entry).stat().st_size}" for entry in entries]
        return os.fsencode("\n".join([self._config.dbfilename, *sizes, ""]))

    def _is_covered_by(self, snapshot: Path) -> bool:
        """Return whether the AOF and the RDB file `snapshot` are unchanged since `mark_as_covered_by`."""
        try:
            return self._covered_marker.read_bytes() == self._describe_files() + _identify_snapshot(snapshot)
        except OSError, ManifestError:
            return False

    def _is_outdated(self) -> bool:
        """Return whether the AOF is unchanged since `mark_as_outdated`, and there still is a snapshot."""
        try:
            is_marked = self._outdated_marker.read_bytes() == self._describe_files()
            return is_marked and (Path(self._config.dir) / self._config.dbfilename).is_file()
        except OSError, ManifestError:
            return False

    def _set_aside(self) -> None:
        """Rename the manifest, so that there is no AOF. Its files are kept, like any without a manifest."""
        aside = self.path / f"outdated.{self.manifest_path.name}"
        os.replace(self.manifest_path, aside)
        fsync_directory(self.path)
        remove_unneeded_file(self._outdated_marker)
        text = "Loading the snapshot, which has later writes than the AOF. You can delete the files that %s lists"
        log.warning(text, aside)

    def _list_write_times_ns(self) -> list[int]:
        """Return when each file of the AOF was last written, except its length records. Raises: OSError."""
        paths = [path for path in self.path.iterdir() if path.name.startswith(self._base_name)]
        records = set(map(length_record.get_record_path, paths))
        return [path.stat().st_mtime_ns for path in paths if path not in records]

    def has_shortened_file(self) -> bool:
        """Return whether a listed data file is known to have been longer, as after a repair."""
        return any(length_record.is_shortened(self.file_path(entry)) for entry in self.manifest.data_files)

    def accept_shortened_files(self) -> None:
        """Forget the former lengths of the shortened files, so that the next start takes them as they are."""
        for path in map(self.file_path, self.manifest.data_files):
            if length_record.is_shortened(path):
                length_record.remove_record(path)

    def total_size(self, open_file: IncrementFile | None = None) -> int:
        """Return the combined size in bytes of the base and incremental files, without the prepared space of `open_file`."""
        total = 0
        for path in map(self.file_path, self.manifest.data_files):
            with suppress(OSError):
                total += open_file.size if open_file is not None and open_file.path == path else path.stat().st_size
        return total

    def replace_with_base(self, base: ManifestEntry) -> None:
        """Write a manifest in which the existing file `base` is the only data file.

        All other files are listed as history, which marks them for deletion.
        """
        manifest = self.manifest.with_new_base(base, ()).with_unused(self.unused)
        self.write_manifest(manifest)
        self.unused.clear()
        self.manifest = manifest

    def add_increment(self) -> IncrementFile:
        """Create an incremental file, add it to the end of the manifest, and return it open for appending."""
        entry = self.allocate_increment()
        increment = self.create_increment(entry)
        self.write_manifest(self.manifest.with_increment(entry))
        self.manifest = self.manifest.with_increment(entry)
        return increment

    def remove_history(self, manifest: Manifest) -> None:
        """Delete or retain the AOF files that `manifest` lists as history, then rewrite the manifest file without them.

        The caller must already have written `manifest` to disk. If a newer manifest has been written since, the
        manifest file is left alone. I/O errors are not raised.
        """
        if self._retains_files:
            with self.retention_lock:
                for entry in manifest.history:
                    with suppress(OSError):
                        self.file_path(entry).replace(self.retained_path / entry.name)
        for entry in manifest.history:
            try:
                self._remove_file(entry)
            except OSError as error:
                log.warning("Cannot delete %s, which is no longer needed: %s", self.file_path(entry), error.strerror)
        if manifest.history:
            with suppress(OSError):
                self.write_manifest(manifest.without_history(), lambda: self._last_written in (None, manifest))
