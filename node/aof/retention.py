"""Keep a cluster node's replaced AOFs for `aof-retention` seconds. Performs I/O: files.

Redis deletes the old files as soon as a rewrite has ended, and with them the only way to undo a mistake. Here, a rewrite
moves them aside (`retained_files.py`), which copies nothing. They give way first when the disk gets full.

The files are read again only after a change, or when one has to go. They age on the monotonic clock while the node runs,
so neither a step of the wall clock nor a stop uses up their time.
"""

import math
import os
import shutil
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import accumulate, pairwise
from pathlib import Path

from hashslot.node.aof.directory import AofDirectory
from hashslot.node.aof.retained_files import (
    ROLES_FILE,
    Generation,
    RoleRecord,
    list_generations,
    list_noop_files,
    read_roles,
)
from hashslot.node.aof.role_log import RoleLog
from hashslot.node.aof.room import RetainedAof, delete_until_free, list_retained_aofs
from hashslot.node.base.logs import log
from hashslot.node.state.core import NodeCore

_PRUNE_INTERVAL_MS = 2000
_RESERVE_BYTES = 1 << 30
"""Kept free besides the room for a rewrite. On a small disk, a tenth of its size is."""


class AofRetention:
    """Maintains the directory `retained` of a node's AOF."""

    def __init__(self, core: NodeCore, directory: AofDirectory, roles: RoleLog) -> None:
        self._core, self._directory, self._roles = core, directory, roles
        self.count_unwritten: Callable[[], int] = lambda: 0
        """Returns how many bytes the AOF has yet to write. Reads may be waiting for them, so they need room too."""
        self._is_started = False
        self._stopped_s = 0
        """The last Unix time that the previous process has recorded, until the first pruning."""
        self._replaced_ms: dict[Path, float] = {}
        """When each retained AOF began to age, on the monotonic clock, by its first path."""
        self._window_start_ms = 0
        self._lost_ms = 0
        """The end of the last stretch as a primary whose files are gone."""
        self._next_prune_ms = 0
        self._is_pruning = False
        self._pruned_inputs: tuple[object, ...] = ()
        """What `_describe_inputs` returned before the last pruning, if that has succeeded."""
        self._oldest_kept_ms = math.inf
        """The lowest of `_replaced_ms` among the AOFs that it has kept."""
        core.config.after_change(("aof-retention", "dir"), self._on_settings_changed)

    def start(self, *, is_new_aof: bool) -> None:
        """Begin to record the node's role. A new AOF does not continue an earlier process's files, so those are deleted."""
        if not self._is_started:
            if is_new_aof or not self._core.config.retains_aof:
                self.delete_all()
            with suppress(OSError, IndexError):
                last = read_roles(self._directory.path)[-1]
                self._stopped_s = (last.end_ms or last.time_ms) // 1000
            self._is_started = True
            self._roles.start()

    def _on_settings_changed(self) -> None:
        """Delete the retained files if retention has ended, or else record the role, as a new directory needs."""
        if self._is_started:
            if not self._core.config.retains_aof:
                self.delete_all()
            self._roles.start()

    def delete_all(self) -> None:
        """Delete the retained files and the records. A standalone server leaves those of a cluster node alone."""
        if self._core.config.cluster_enabled:
            self._roles.noops.switch_file(None)
            shutil.rmtree(self._directory.retained_path, ignore_errors=True)
            self._window_start_ms = self._lost_ms = 0

    @property
    def window_s(self) -> int:
        """For how many seconds back the node has the files of all that it has served as a primary."""
        return max(0, self._core.io.system_us() // 1000 - self._window_start_ms) // 1000 if self._window_start_ms else 0

    @property
    def is_window_short(self) -> bool:
        """Whether files of the last `aof-retention` seconds are gone."""
        age_ms = self._core.io.system_us() // 1000 - self._lost_ms
        return self._lost_ms > 0 and age_ms < 1000 * self._core.config.aof_retention

    def tick(self, monotonic_ms: int) -> None:
        """Record the time, and start to fsync the no-ops and to delete the files that are no longer retained."""
        self._roles.record_time()
        if not self._roles.is_recording or self._is_pruning or monotonic_ms < self._next_prune_ms:
            return
        self._next_prune_ms = monotonic_ms + _PRUNE_INTERVAL_MS
        self._roles.sync_noops()
        with suppress(OSError):
            inputs = self._describe_inputs()
            if inputs != self._pruned_inputs or self._must_delete(monotonic_ms):
                self._is_pruning, self._pruned_inputs = True, ()
                self._core.io.run_in_thread(lambda: self._prune(monotonic_ms, inputs), self._on_pruned)

    def _describe_inputs(self) -> tuple[object, ...]:
        """Return a value that changes with the files, records and settings that pruning reads. Raises: OSError."""
        names = frozenset(os.listdir(self._directory.retained_path))
        return names, self._directory.manifest, self._roles.last_written, self._core.config.aof_retention_max_size

    def _must_delete(self, monotonic_ms: int) -> bool:
        """Return whether an AOF that the last pruning has kept is now too old, or takes needed room. Raises: OSError."""
        if self._oldest_kept_ms == math.inf:
            return False
        if self._oldest_kept_ms <= monotonic_ms - 1000 * self._core.config.aof_retention:
            return True
        return shutil.disk_usage(self._directory.path).free < self._compute_reserve()

    def _compute_reserve(self) -> int:
        """Return how many bytes of the disk must stay free. Raises: OSError."""
        rewrite_bytes = 2 * (self._directory.total_size() + self.count_unwritten())
        return min(_RESERVE_BYTES, shutil.disk_usage(self._directory.path).total // 10) + rewrite_bytes

    def _on_pruned(self) -> None:
        """Allow the next pruning."""
        self._is_pruning = False

    def _prune(self, monotonic_ms: int, inputs: tuple[object, ...]) -> None:
        """Delete the retained files that are too old, of no use, or beyond the limits. Runs in a thread."""
        directory = self._directory
        with suppress(OSError), directory.retention_lock:
            records, generations = read_roles(directory.path), list_generations(directory.path)
            useful = list_retained_aofs(directory.path, [each for each in generations if _was_primary(records, each)])
            young = self._select_young(useful, monotonic_ms)
            self._oldest_kept_ms = self._replaced_ms[young[0].paths[0]] if young else math.inf
            self._delete_all_but(young)
            kept = [each for each in generations if each.manifest_path.exists()]
            files = {path.name for generation in kept for path in generation.files}
            self._lost_ms = next((each.end_ms for each in reversed(records) if each.end_ms and each.file not in files), 0)
            self._window_start_ms = max(self._lost_ms, 1000 * min((each.start_s for each in kept), default=0))
            if len(kept) < len(generations) and not any(_has_old_record(records, each) for each in kept):
                self._roles.drop_records(files)
            self._pruned_inputs = inputs

    def _select_young(self, aofs: Sequence[RetainedAof], monotonic_ms: int) -> list[RetainedAof]:
        """Return those of `aofs` that are younger than `aof-retention`, oldest first."""
        known, self._replaced_ms = self._replaced_ms, {}
        for aof in aofs:
            earlier_age_ms = 1000 * max(0, self._stopped_s - aof.end_s)
            self._replaced_ms[aof.paths[0]] = known.get(aof.paths[0], monotonic_ms - earlier_age_ms)
        self._stopped_s, oldest_ms = 0, monotonic_ms - 1000 * self._core.config.aof_retention
        young = [aof for aof in aofs if self._replaced_ms[aof.paths[0]] > oldest_ms]
        return sorted(young, key=lambda aof: self._replaced_ms[aof.paths[0]])

    def _delete_all_but(self, wanted: Sequence[RetainedAof]) -> None:
        """Keep only the last of `wanted` that fit `aof-retention-max-size`, and leave enough of the disk free.

        Raises: OSError.
        """
        directory, fitting = self._directory, wanted
        if limit := self._core.config.aof_retention_max_size:
            fitting = wanted[sum(size > limit for size in accumulate(aof.measure() for aof in reversed(wanted))) :]
        entries = {path for path in directory.retained_path.iterdir() if not path.name.startswith(ROLES_FILE)}
        entries.difference_update(list_noop_files(directory.path, set(os.listdir(directory.path))))
        RetainedAof(0, list(entries.difference(*(aof.paths for aof in fitting)))).delete()
        if len(fitting) < len(wanted):
            log.warning("Deleting retained AOF files early, because they exceed aof-retention-max-size.")
        if delete_until_free(fitting, directory.path, self._compute_reserve()):
            log.warning("Deleting retained AOF files early, because the disk is short of room.")


def _was_primary(records: Sequence[RoleRecord], generation: Generation) -> bool:
    """Return whether the node with these `records` was a primary at any time of `generation`."""
    names = {path.name for path in generation.files}
    return any(record.file in names for record in records) or _has_old_record(records, generation)


def _has_old_record(records: Sequence[RoleRecord], generation: Generation) -> bool:
    """Return whether a primary's record of version 0.8, which names no file, is from the time of `generation`."""
    return any(
        record.shard and record.end_ms is None and generation.start_s * 1000 < later.time_ms
        for record, later in pairwise(records)
    )
