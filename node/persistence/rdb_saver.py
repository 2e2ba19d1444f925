"""When and how a node's data is saved to its RDB file: SAVE, BGSAVE and the save points. Without a fork.

A save in the background is a walk over the data (`snapshot.py`) that takes its turns between requests, and
writes each key as it was when the save began. What the file says of the replication history (`repl-id`, `repl-offset`)
is that moment's too, so that whoever starts from it goes on exactly there. A cluster's node adds of which shard that is
(`SHARD`), for a replica that is restarted together with its primary (`cluster/restarts.py`); others pass over it.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import Struct

from hashslot.node.engine.client import SlowPathFlags
from hashslot.node.persistence.options import (
    RDB_VERSION,
    RDB_VERSION_FIELD_EXPIRY,
    EncodingLimits,
    SaveOptions,
)
from hashslot.node.persistence.rdb import build_aux_fields
from hashslot.node.persistence.snapshot import IncrementalSnapshot
from hashslot.node.persistence.snapshot_file import SnapshotFile
from hashslot.node.runtime.logs import NOTICE

if TYPE_CHECKING:
    from hashslot.node.persistence.interfaces import Node

log = logging.getLogger("hashslot")

KEYS_PER_SLICE = 512
BYTES_PER_SLICE = 24 * 1024
_KEYS_PER_BLOCKING_STEP = 1 << 14
_BYTES_PER_BLOCKING_STEP = 1 << 20
_DISK_POLL_MS = 2
_UNWRITTEN_MAX = 8 << 20
"""Bytes that may wait for the disk before the walk does, too."""
SHARD_AUX_FIELD = b"hashslot-shard"
_RETRY_MS = 5000
"""After a save that failed, the save points wait so long before they try again."""


class _BackgroundSave(Struct, eq=False):
    """One save in the background. asked: not since all data was dropped. walk, file: None until its first turn."""

    started_ms: int
    requested: bool = True
    dirty: int = 0
    snapshot: IncrementalSnapshot | None = None
    file: SnapshotFile | None = None


class RdbSaver:
    """Saves one node's data. Times are unix ms. What the fields of INFO persistence say is here."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.last_ok = True
        self.last_duration_s = -1
        self.saves = 0
        """How many were begun."""
        self.consecutive_failures = 0
        """How many in the background have failed since one succeeded."""
        self.can_save = True
        """Whether what is on disk may be replaced: not while it is being loaded, nor after it could not be, nor while a
        replica has no data, since a full sync is on its way or has failed."""
        self.loaded_keys = 0
        self.loaded_expired = 0
        """Of the file that the data came from: keys that were loaded, and keys whose time had come."""
        self._save: _BackgroundSave | None = None
        self._last_attempt_ms = 0
        for name in ("stop-writes-on-bgsave-error", "save"):
            node.config.on_change(name, self._on_setting_changed)

    @property
    def path(self) -> Path:
        """Where the file is, or would be."""
        return Path(self._node.config.dir) / self._node.config.dbfilename

    @property
    def in_progress(self) -> bool:
        """Whether a save in the background is under way."""
        return self._save is not None

    @property
    def has_requested_save(self) -> bool:
        """Whether a save in the background is under way that another one must not take the place of."""
        return self._save is not None and self._save.requested

    @property
    def has_save_points(self) -> bool:
        """Whether this node is to keep its data on disk by itself: it has save points."""
        return bool(self._node.config.save) and bool(self._node.config.dbfilename)

    def progress(self, now_ms: int) -> tuple[int, int, int]:
        """Of the save under way: seconds since it began (-1 for none), keys written, keys in all."""
        save = self._save
        if save is None:
            return -1, 0, 0
        walk = save.snapshot
        return (now_ms - save.started_ms) // 1000, walk.keys_written if walk else 0, walk.keys_total if walk else 0

    # Saving -------------------------------------------------------------------------------------------------------

    def save_blocking(self) -> None:
        """Save while everybody waits. OSError when it fails; the file is then what it was before."""
        self.abort_background_save()
        node = self._node
        began_ms = node.now_ms
        self.saves += 1
        try:
            write_rdb_blocking(self.path, self._create_snapshot)
        except BaseException:
            self._record_result(False, began_ms)
            raise
        node.dirty = 0
        log.log(NOTICE, "DB saved on disk")
        self._record_result(True, began_ms)

    def start_background_save(self, *, requested: bool = True) -> None:
        """Save in the background, from the next loop turn on. One that is under way begins anew."""
        self.abort_background_save()
        save = self._save = _BackgroundSave(self._node.now_ms, requested)
        self.saves += 1
        self._last_attempt_ms = self._node.now_ms
        log.log(NOTICE, "Background saving started")
        self._node.io.call_later(0, lambda: self._run_slice(save))

    def cancel_requested_save(self) -> bool:
        """Give up the save that somebody asked for; False when there is none."""
        asked = self.has_requested_save
        if asked:
            self.abort_background_save()
        return asked

    def abort_background_save(self) -> None:
        """Give up the save under way. What is on disk stays."""
        save, self._save = self._save, None
        if save is None:
            return
        self._discard(save)
        log.log(NOTICE, "Background saving given up")

    def _discard(self, save: _BackgroundSave) -> None:
        if save.snapshot is not None:
            save.snapshot.close()
        if save.file is not None:
            save.file.abort()

    def _run_slice(self, save: _BackgroundSave) -> None:
        if save is not self._save:
            return
        try:
            delay_ms = self._write_slice(save)
        except Exception as error:  # whatever it was, it must neither pass for a success nor stay under way
            self._save = None
            self._discard(save)
            log.warning("Background saving error: %s", error)
            self.consecutive_failures += 1
            self._record_result(False, save.started_ms)
            return
        if delay_ms is not None:
            self._node.io.call_later(delay_ms, lambda: self._run_slice(save))
            return
        self._save = None
        self._node.dirty = max(0, self._node.dirty - save.dirty)
        log.log(NOTICE, "Background saving terminated with success")
        self._record_result(True, save.started_ms)

    def _write_slice(self, save: _BackgroundSave) -> int | None:
        """One slice. How many ms until the next; None when all is on disk."""
        if save.file is None:
            save.file = SnapshotFile(self.path)
        if save.snapshot is None:
            save.snapshot = self._create_snapshot()
            save.dirty = self._node.dirty
        if not save.snapshot.finished:
            if save.file.unwritten_bytes > _UNWRITTEN_MAX:
                return _DISK_POLL_MS
            save.file.write_in_background(save.snapshot.step(KEYS_PER_SLICE, BYTES_PER_SLICE))
            if save.snapshot.finished:
                save.file.commit_in_background()
            return 0
        return None if save.file.is_committed() else _DISK_POLL_MS

    def _create_snapshot(self) -> IncrementalSnapshot:
        node = self._node
        replication = node.replication
        replication.flush()
        place = replication.position()
        aux = build_aux_fields(replication.server_version, node.now_ms // 1000, node.memory.used, False, place)
        if place is None and replication.offset and replication.offset_is_meaningful:
            aux.append((b"repl-offset", replication.offset))  # No history, but what comes after is counted on from there.
        if node.cluster is not None and replication.offset:
            aux.append((SHARD_AUX_FIELD, node.cluster.shard_name.encode()))
        return create_file_snapshot(node, aux, RDB_VERSION)

    def _record_result(self, ok: bool, began_ms: int) -> None:
        node = self._node
        self.last_ok = ok
        self.last_duration_s = (node.now_ms - began_ms) // 1000
        self._last_attempt_ms = node.now_ms
        if ok:
            self.consecutive_failures = 0
            node.last_save_ms = node.now_ms
        self.update_write_refusal()

    def reset_stats(self) -> None:
        """CONFIG RESETSTAT."""
        self.saves = self.consecutive_failures = 0

    # Save points --------------------------------------------------------------------------------------------------

    def tick(self, now_ms: int) -> None:
        """Ten times a second: begin a save when a save point asks for it."""
        node = self._node
        if self._save is not None or not self.can_save or not self.has_save_points:
            return
        if not self.last_ok and now_ms - self._last_attempt_ms <= _RETRY_MS:
            return
        since_ms = now_ms - node.last_save_ms
        for seconds, changes in node.config.save:
            if node.dirty >= changes and since_ms > seconds * 1000:
                log.log(NOTICE, "%d changes in %d seconds. Saving...", changes, seconds)
                self.start_background_save()
                return

    def on_flushall(self) -> None:
        """All data was dropped on purpose (FLUSHALL): the file must not bring it back, as in Redis."""
        if self.can_save and (self.has_save_points or self._save is not None):
            self.start_background_save(requested=False)

    def _on_setting_changed(self, value: object) -> str | None:
        self.update_write_refusal()
        return None

    def update_write_refusal(self) -> None:
        """Recompute whether writes are refused because the last save failed (stop-writes-on-bgsave-error)."""
        config = self._node.config
        failed = config.stop_writes_on_bgsave_error and bool(config.save) and not self.last_ok
        self._node.set_slow_path_flag(SlowPathFlags.SAVE_FAILED, failed)


def create_file_snapshot(node: Node, aux: Iterable[tuple[bytes, bytes | int]], version: int) -> IncrementalSnapshot:
    """A walk over all data, to be written to a file. version: of the file, unless fields of hashes expire, which only a
    newer one can say."""
    config = node.config
    if any(database.next_field_expiry_ms is not None for database in node.databases):
        version = RDB_VERSION_FIELD_EXPIRY
    limits = EncodingLimits(config.hash_max_listpack_entries, config.hash_max_listpack_value)
    options = SaveOptions(limits=limits, compress=config.rdbcompression, version=version)
    codes, free, note = node.libraries.list_sources(), node.io.free_later, node.key_access.rdb_access_encoder
    return IncrementalSnapshot(node.databases, options, aux, functions=codes, free=free, eviction_info=note)


def write_rdb_blocking(path: Path, begin: Callable[[], IncrementalSnapshot]) -> None:
    """Write a whole file while everybody waits. begin: the walk over what is to be in it. OSError when it fails; what was
    there is there still."""
    file, walk = SnapshotFile(path), begin()
    try:
        while not walk.finished:
            file.write(walk.step(_KEYS_PER_BLOCKING_STEP, _BYTES_PER_BLOCKING_STEP))
        file.commit()
    except BaseException:
        walk.close()
        file.abort()
        raise
