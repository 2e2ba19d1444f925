"""Save a node's data to its RDB file, without forking: SAVE, BGSAVE and save points.

A background save is an incremental snapshot (`snapshot.py`) that runs between requests and writes each key as it was
when the save began. The file's replication position (`repl-id`, `repl-offset`) is from the same moment, so a node that
starts from the file resumes exactly there. A cluster node also records its shard (`SHARD_AUX_FIELD`), for a replica
that restarts together with its primary (`cluster/failover/restarts.py`); other servers ignore that field.
"""

from collections.abc import Callable
from pathlib import Path

from msgspec import Struct

from hashslot.node.base.files import remove_durably
from hashslot.node.base.logs import NOTICE, log
from hashslot.node.persistence.snapshot import IncrementalSnapshot
from hashslot.node.persistence.snapshot_file import SnapshotFile
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.core import NodeCore

KEYS_PER_SLICE = 512
BYTES_PER_SLICE = 24 * 1024
_KEYS_PER_BLOCKING_STEP = 1 << 14
_BYTES_PER_BLOCKING_STEP = 1 << 20
_DISK_POLL_MS = 2
_UNWRITTEN_MAX = 8 << 20
"""The snapshot pauses while more than this many bytes are waiting for the disk."""
SHARD_AUX_FIELD = b"hashslot-shard"
_RETRY_MS = 5000
"""How long save points wait before retrying a failed save."""


class _BackgroundSave(Struct, eq=False):
    """One background save. `snapshot` and `file` are None until its first slice."""

    started_ms: int
    dirty: int = 0
    snapshot: IncrementalSnapshot | None = None
    file: SnapshotFile | None = None
    is_waiting_for_disk: bool = False


class RdbSaver:
    """Saves one node's data, and keeps the statistics for INFO persistence. Times are in Unix milliseconds."""

    def __init__(self, core: NodeCore, now_ms: int, create_snapshot: Callable[[bool], IncrementalSnapshot]) -> None:
        """Create the object that runs a node's SAVE, BGSAVE and automatic saves, and keeps their statistics.

        `create_snapshot(resumable)` starts a snapshot, which has the replication position if `resumable`.
        """
        self._core, self._create_snapshot = core, create_snapshot
        self.unsaved_changes = 0
        """The number of changes since the last save (INFO rdb_changes_since_last_save)."""
        self.last_save_ms, self.last_ok = now_ms, True
        self.last_duration_s = -1
        self.saves = 0
        """The number of saves started."""
        self.consecutive_failures = 0
        """Failed background saves since the last successful save."""
        self.can_save = True
        """Whether the files on disk may be replaced.

        False during loading, after a failed load, and while a replica has dropped its data for a full sync that has not
        completed.
        """
        self.loaded_keys = 0
        self.loaded_expired = 0
        """The number of keys loaded from the file at startup, and the number skipped because they had expired."""
        self._on_changes_saved: Callable[[int], None] = lambda started_ms: None
        self._save: _BackgroundSave | None = None
        self._last_attempt_ms = 0
        for name in ("stop-writes-on-bgsave-error", "save"):
            core.config.on_change(name, self._on_setting_changed)

    @property
    def path(self) -> Path:
        """The path of the RDB file, whether or not it exists."""
        return Path(self._core.config.dir) / self._core.config.dbfilename

    @property
    def in_progress(self) -> bool:
        """Whether a background save is running."""
        return self._save is not None

    @property
    def is_waiting_for_disk(self) -> bool:
        """Whether a background save cannot continue until its thread has caught up."""
        return self._save is not None and self._save.is_waiting_for_disk

    @property
    def has_save_points(self) -> bool:
        """Whether save points and a file name are configured, so that the node saves by itself."""
        return bool(self._core.config.save) and bool(self._core.config.dbfilename)

    def progress(self, now_ms: int) -> tuple[int, int, int]:
        """Return (elapsed seconds, keys written, total keys) for the running save, or (-1, 0, 0) if there is none."""
        save = self._save
        if save is None:
            return -1, 0, 0
        snapshot = save.snapshot
        return (
            (now_ms - save.started_ms) // 1000,
            snapshot.keys_written if snapshot else 0,
            snapshot.keys_total if snapshot else 0,
        )

    def count_changes(self, count: int) -> None:
        """Add `count` changes to those since the last save, which decide when a save point is reached."""
        self.unsaved_changes += count

    def reset_changes(self) -> None:
        """Note that the data is the same as on disk, because it has just been saved or loaded."""
        self.unsaved_changes = 0

    def watch_saved_changes(self, callback: Callable[[int], None]) -> None:
        """Call `callback` with the start time of each completed save that has changes since the last load or save."""
        self._on_changes_saved = callback

    def allow_saving(self, is_allowed: bool) -> None:
        """Allow or forbid replacing the files on disk. Forbid it while the data in memory is incomplete."""
        self.can_save = is_allowed

    def record_load(self, key_count: int, expired_count: int) -> None:
        """Record for INFO how many keys were loaded from the file, and how many were skipped as expired."""
        self.loaded_keys, self.loaded_expired = key_count, expired_count

    # Saving -------------------------------------------------------------------------------------------------------

    def save_blocking(self, *, resumable: bool = True) -> None:
        """Save the dataset, blocking until done (SAVE). Unless `resumable`, the file gets no replication ID.

        Raises: OSError on failure, leaving the old file intact. Writes are not refused then, because the caller learns of
            the failure. That is only for background saves.
        """
        self.abort_background_save()
        core = self._core
        started_ms = core.now_ms
        self.saves += 1
        write_rdb_blocking(self.path, lambda: self._create_snapshot(resumable))
        if self.unsaved_changes or not resumable:  # FLUSHALL is counted only after its save.
            self._on_changes_saved(started_ms)
        self.reset_changes()
        log.log(NOTICE, "DB saved on disk")
        self._record_result(True, started_ms)

    def start_background_save(self) -> None:
        """Start a background save in the next event-loop iteration, aborting any that is running."""
        self.abort_background_save()
        save = self._save = _BackgroundSave(self._core.now_ms)
        self.saves += 1
        self._last_attempt_ms = self._core.now_ms
        log.log(NOTICE, "Background saving started")
        self._core.io.scheduler.start(lambda: self._run_slice(save))

    def replace_outdated_file(self) -> None:
        """Delete the RDB file, whose replication history this node no longer follows, and start saving a new one.

        A running background save is outdated too, and is restarted. Without a file or a running save, nothing is saved.
        """
        has_file, was_saving = self.path.is_file(), self.in_progress
        self.abort_background_save()  # Its thread could otherwise put a file in the place of the deleted one.
        try:
            if has_file:
                remove_durably(self.path)
        except OSError as error:
            log.warning("Cannot delete the outdated RDB file %s: %s", self.path, error.strerror)
        if has_file or was_saving:
            self.start_background_save()

    def abort_background_save(self) -> None:
        """Abort the running background save, if any. The existing RDB file is kept."""
        save, self._save = self._save, None
        if save is None:
            return
        self._discard(save)
        log.log(NOTICE, "Background saving aborted")

    def _discard(self, save: _BackgroundSave) -> None:
        """Release what the aborted or failed background `save` holds: close its snapshot and delete its temporary file."""
        if save.snapshot is not None:
            save.snapshot.close()
        if save.file is not None:
            save.file.abort()

    def _run_slice(self, save: _BackgroundSave) -> int | None:
        """Write the next batch of keys for the background `save`, and record its success or failure.

        Does nothing if `save` has been aborted.

        Returns the ms until the scheduler should call this again, or None to stop.
        """
        if save is not self._save:
            return None
        try:
            delay_ms = self._write_slice(save)
        except Exception as error:  # Any error must end the save and count as a failure.
            self._save = None
            self._discard(save)
            log.warning("Background saving error: %s", error)
            self.consecutive_failures += 1
            self._record_result(False, save.started_ms)
            return None
        if delay_ms is None:
            self._save = None
            if save.dirty:
                self._on_changes_saved(save.started_ms)
            self.unsaved_changes = max(0, self.unsaved_changes - save.dirty)
            log.log(NOTICE, "Background saving terminated with success")
            self._record_result(True, save.started_ms)
        save.is_waiting_for_disk = bool(delay_ms)
        return delay_ms

    def _write_slice(self, save: _BackgroundSave) -> int | None:
        """Encode the next batch of keys for the background `save`, and queue it for the thread that writes the file.

        Return the milliseconds to wait before the next call, or None once the file is fsynced and renamed into place.
        """
        if save.file is None:
            save.file = SnapshotFile(self.path)
        if save.snapshot is None:
            save.snapshot = self._create_snapshot(True)
            save.dirty = self.unsaved_changes
        if not save.snapshot.finished:
            if save.file.unwritten_bytes > _UNWRITTEN_MAX:
                return _DISK_POLL_MS
            save.file.write_in_background(save.snapshot.step(KEYS_PER_SLICE, BYTES_PER_SLICE))
            if save.snapshot.finished:
                save.file.commit_in_background()
            return 0
        return None if save.file.is_committed() else _DISK_POLL_MS

    def _record_result(self, ok: bool, started_ms: int) -> None:
        """Record for INFO and LASTSAVE that the save begun at `started_ms` has succeeded (`ok`) or failed.

        Also start or stop refusing writes, according to `stop-writes-on-bgsave-error`.
        """
        core = self._core
        self.last_ok = ok
        self.last_duration_s = (core.now_ms - started_ms) // 1000
        self._last_attempt_ms = core.now_ms
        if ok:
            self.consecutive_failures = 0
            self.last_save_ms = core.now_ms
        self.update_write_refusal()

    def reset_stats(self) -> None:
        """Reset the counts of started saves and of consecutive failed saves to 0, for CONFIG RESETSTAT."""
        self.saves = self.consecutive_failures = 0

    # Save points --------------------------------------------------------------------------------------------------

    def tick(self, now_ms: int) -> None:
        """Start a background save if a save point has been reached. Called periodically."""
        core = self._core
        if self._save is not None or not self.can_save or not self.has_save_points:
            return
        if not self.last_ok and now_ms - self._last_attempt_ms <= _RETRY_MS:
            return
        since_ms = now_ms - self.last_save_ms
        for seconds, changes in core.config.save:
            if self.unsaved_changes >= changes and since_ms > seconds * 1000:
                log.log(NOTICE, "%d changes in %d seconds. Saving...", changes, seconds)
                self.start_background_save()
                return

    def on_flushall(self) -> bool:
        """Abort a background save and, if there are save points, save the empty dataset. Return whether it was saved.

        This blocks, as in Redis, so that no restart after the reply can bring the old data back. The file is not resumable:
        FLUSHALL is not in the stream yet, so a replica at the file's offset would still have that data.
        """
        if not self.can_save:
            return False
        self.abort_background_save()
        if not self.has_save_points:
            return False
        try:
            self.save_blocking(resumable=False)
        except OSError as error:
            log.warning("Error saving DB on disk after FLUSHALL: %s", error)
            return False
        return True

    def _on_setting_changed(self, value: object) -> str | None:
        """Recompute whether a failed save makes the node refuse writes. Always returns None, which accepts the new `value`.

        Called after CONFIG SET of `save` or `stop-writes-on-bgsave-error`.
        """
        self.update_write_refusal()
        return None

    def update_write_refusal(self) -> None:
        """Recompute whether writes are refused because a background save has failed (stop-writes-on-bgsave-error)."""
        config = self._core.config
        failed = config.stop_writes_on_bgsave_error and bool(config.save) and not self.last_ok
        self._core.flags.set(SlowPathFlags.SAVE_FAILED, failed)


def write_rdb_blocking(path: Path, create_snapshot: Callable[[], IncrementalSnapshot]) -> None:
    """Write the snapshot from `create_snapshot()` to `path`, blocking until done.

    Raises: OSError on failure, leaving the old file intact.
    """
    file, snapshot = SnapshotFile(path), create_snapshot()
    try:
        while not snapshot.finished:
            file.write(snapshot.step(_KEYS_PER_BLOCKING_STEP, _BYTES_PER_BLOCKING_STEP))
        file.commit()
    except BaseException:
        snapshot.close()
        file.abort()
        raise
