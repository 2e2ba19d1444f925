"""Keep a cluster node's replaced AOFs for `aof-retention` seconds, and record its role. Performs I/O: files.

Redis deletes the old files as soon as a rewrite has ended, and with them the only way to undo a mistake. Here, a rewrite
moves them aside (`retained_files.py`), which copies nothing. They give way first when the disk gets full.
"""

from __future__ import annotations

import os
import shutil
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import accumulate, pairwise
from pathlib import Path

from msgspec.structs import replace

from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.slots import slots_to_ranges
from hashslot.node.aof.directory import AofDirectory
from hashslot.node.aof.retained_files import ROLES_FILE, Generation, RoleRecord, list_generations, read_roles
from hashslot.node.aof.room import RetainedAof, delete_until_free, list_retained_aofs
from hashslot.node.base.files import fsync_directory, sync_path, write_atomically
from hashslot.node.base.logs import log
from hashslot.node.state.core import NodeCore

_ID_LENGTH = 12
_PRUNE_INTERVAL_MS = 2000
_RESERVE_BYTES = 1 << 30
"""Kept free besides the room for a rewrite. On a small disk, a tenth of its size is."""


class AofRetention:
    """Maintains the directory `retained` of a node's AOF. `has_all_data` returns whether that AOF is on and complete."""

    def __init__(self, core: NodeCore, directory: AofDirectory, has_all_data: Callable[[], bool]) -> None:
        self._core, self._directory, self._has_all_data = core, directory, has_all_data
        self.count_unwritten: Callable[[], int] = lambda: 0
        """Returns how many bytes the AOF has yet to write. Reads may be waiting for them, so they need room too."""
        self._is_started = False
        self._seen_state: tuple[object, ...] = ()
        self._last_record: RoleRecord | None = None
        self._unwritten: list[RoleRecord] = []
        self._roles_lock = threading.Lock()
        """Keeps an appended record from being lost while a thread shortens the file."""
        self._next_prune_ms = 0
        self._is_pruning = False
        core.config.after_change(("aof-retention", "dir"), self._on_settings_changed)

    def start(self, *, is_new_aof: bool) -> None:
        """Begin to record the node's role. A new AOF does not continue an earlier process's files, so those are deleted."""
        if (is_new_aof and not self._is_started) or not self._core.config.retains_aof:
            self.delete_all()
        self._is_started = True
        self.record_role()

    def _on_settings_changed(self) -> None:
        """Delete the retained files if retention has ended, or else record the role, as a new directory needs."""
        if self._is_started:
            self._seen_state, self._last_record = (), None
            self.start(is_new_aof=False)

    def delete_all(self) -> None:
        """Delete the retained files and the records, because the AOF does not continue them."""
        self._unwritten.clear()
        self._seen_state, self._last_record = (), None
        shutil.rmtree(self._directory.retained_path, ignore_errors=True)

    def record_role(self) -> None:
        """Record the node's role and slots, if they have changed. Call this before a lost slot's keys are deleted."""
        cluster = self._core.cluster
        if cluster is None or not self._is_started:
            return
        myself, slotmap, has_all_data = cluster.myself, cluster.slotmap, self._has_all_data()
        imports = len(slotmap.importing), len(slotmap.imports)
        state = slotmap.version, imports, myself.is_primary, myself.config_epoch, has_all_data
        if state == self._seen_state or not self._core.config.retains_aof:
            return
        self._seen_state = state
        record = _describe_primary(cluster, lacks_data=not has_all_data) if myself.is_primary else RoleRecord(0)
        if record != self._last_record:
            self._last_record = record
            self._unwritten.append(replace(record, time_ms=self._core.io.system_us() // 1000))
            self._write_records()

    def _write_records(self) -> None:
        """Append the new records to their file, and start to fsync it. After an error, `tick` tries again."""
        path = self._directory.retained_path / ROLES_FILE
        with suppress(OSError), self._roles_lock:
            path.parent.mkdir(parents=True, exist_ok=True)
            with path.open("ab") as file:
                file.write(b"".join(record.encode() for record in self._unwritten))
            self._unwritten.clear()
            self._core.io.run_in_thread(lambda: _sync_with_directories(path), lambda: None)

    def tick(self, now_ms: int, monotonic_ms: int) -> None:
        """Write any records that the disk has refused, and start to delete the files that are no longer retained."""
        if self._unwritten:
            self._write_records()
        if self._last_record is None or self._is_pruning or monotonic_ms < self._next_prune_ms:
            return
        self._next_prune_ms = monotonic_ms + _PRUNE_INTERVAL_MS
        with suppress(OSError):
            if os.listdir(self._directory.retained_path) != [ROLES_FILE]:
                self._is_pruning = True
                self._core.io.run_in_thread(lambda: self._prune(now_ms // 1000), self._on_pruned)

    def _on_pruned(self) -> None:
        """Allow the next pruning."""
        self._is_pruning = False

    def _prune(self, now_s: int) -> None:
        """Delete the retained files that are too old, of no use, or beyond the limits. Runs in a thread."""
        with suppress(OSError), self._directory.retention_lock:
            self._delete_unneeded_files(now_s)

    def _delete_unneeded_files(self, now_s: int) -> None:
        """Do the work of `_prune`. Raises: OSError."""
        directory, config = self._directory, self._core.config
        records, generations = read_roles(directory.path), list_generations(directory.path)
        useful = list_retained_aofs(directory.path, [each for each in generations if _was_primary(records, each)])
        wanted = [aof for aof in useful if aof.end_s > now_s - config.aof_retention]
        sizes = accumulate(aof.measure() for aof in reversed(wanted))
        fitting = wanted[sum(size > config.aof_retention_max_size for size in sizes) :]
        entries = {path for path in directory.retained_path.iterdir() if not path.name.startswith(ROLES_FILE)}
        unneeded = entries.difference(*(aof.paths for aof in fitting))
        RetainedAof(0, list(unneeded)).delete()
        reserve = min(_RESERVE_BYTES, shutil.disk_usage(directory.path).total // 10) + 2 * (directory.total_size() + self.count_unwritten())
        deleted_early = len(wanted) - len(fitting) + delete_until_free(fitting, directory.path, reserve)
        if deleted_early:
            log.warning("Deleting retained AOF files early, to keep aof-retention-max-size and room on the disk.")
        if unneeded or deleted_early:
            self._shorten_records(min((each.start_s for each in generations if each.manifest_path.exists()), default=0))

    def _shorten_records(self, start_s: int) -> None:
        """Drop the changes of slots before `start_s`. Changes of role stay, or a former primary would seem current."""
        with self._roles_lock:
            records = read_roles(self._directory.path)
            kept = records[:1]
            for (before, record), after in zip(pairwise(records), [*records[2:], None], strict=False):
                if record.shard != before.shard or after is None or after.time_ms > start_s * 1000:
                    kept.append(record)
            if len(kept) < len(records):
                write_atomically(self._directory.retained_path / ROLES_FILE, (record.encode() for record in kept))


def _describe_primary(cluster: ClusterMachine, *, lacks_data: bool) -> RoleRecord:
    """Return the record of this primary, without a time."""
    slotmap, myself = cluster.slotmap, cluster.myself
    return RoleRecord(
        time_ms=0,
        shard=cluster.shard_name,
        config_epoch=myself.config_epoch,
        slots=tuple(slotmap.ranges_of(myself.id)),
        importing=tuple(slots_to_ranges(sorted(slotmap.importing))),
        incoming=tuple(slot_range for grant in slotmap.imports.values() for slot_range in grant.ranges),
        lacks_data=lacks_data,
        node=myself.id[:_ID_LENGTH],
        owners=tuple(sorted(owner[:_ID_LENGTH] for owner in slotmap.owners())),
    )


def _was_primary(records: Sequence[RoleRecord], generation: Generation) -> bool:
    """Return whether the node with these `records` was a primary at any time of `generation`."""
    earlier = [record for record in records if record.time_ms <= generation.start_s * 1000]
    during = [record for record in records[len(earlier) :] if record.time_ms <= generation.end_s * 1000]
    return any(record.shard for record in (*earlier[-1:], *during))


def _sync_with_directories(path: Path) -> None:
    """Fsync the file at `path`, its name and that of its directory. Errors are left to the AOF, which meets them too."""
    with suppress(OSError):
        sync_path(path)
        fsync_directory(path.parent)
        fsync_directory(path.parent.parent)
