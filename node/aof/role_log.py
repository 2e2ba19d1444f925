"""Record in which stretches of time a cluster node's AOF was its shard's data. Performs I/O: files.

An AOF alone does not show where it ends: an idle primary, a dead one and a copy of either look alike. So each change of
the node's role, slots, history or open file appends a `RoleRecord`. Once a second, a primary that cannot have been replaced
overwrites its last record with the present time and offset. That is never fsynced, because an earlier end is true too.
"""

import os
import threading
from collections.abc import Callable, Container
from contextlib import suppress
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from hashslot.cluster.failover import lease
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.slots import slots_to_ranges
from hashslot.node.aof.directory import AofDirectory
from hashslot.node.aof.noop_log import NoopLog
from hashslot.node.aof.retained_files import NOOPS_SUFFIX, ROLES_FILE, RoleRecord, read_roles
from hashslot.node.base.files import fsync_directory, open_descriptor, sync_path, write_atomically
from hashslot.node.replication.state import Replication
from hashslot.node.state.core import NodeCore

_ID_LENGTH = 12
_STEP_MS = 500
"""A larger difference between the advances of the wall clock and of the monotonic one is a step of the wall clock."""


class RoleLog:
    """Writes a node's records. `get_open_file` returns the AOF's open file, or "" unless the AOF is on and complete."""

    def __init__(
        self, core: NodeCore, directory: AofDirectory, replication: Replication, get_open_file: Callable[[], str]
    ) -> None:
        self._core, self._directory, self._replication, self._get_open_file = core, directory, replication, get_open_file
        self.noops = NoopLog(replication, core.context)
        self._record_count = 0
        self._is_started = False
        self._seen_state: tuple[object, ...] = ()
        self._role: RoleRecord | None = None
        """The last record, without its times and offsets."""
        self._tail: list[RoleRecord] = []
        """The last record, after any others that the disk has refused."""
        self._tail_start: int | None = None
        """Where `_tail` begins in the file, once that has been opened."""
        self._is_tail_written = True
        self._lock = threading.Lock()
        """Keeps a record from being lost while a thread shortens the file."""
        self._clock_offset_ms = 0
        self.last_written: RoleRecord | None = None
        """The last record in the file. It lacks its end if it names a file, so that time alone does not change it."""

    @property
    def is_recording(self) -> bool:
        """Whether this process has made a record."""
        return bool(self._tail)

    def start(self) -> None:
        """Begin to record, or begin again because the file has been deleted or `dir` has changed."""
        self._is_started, self._seen_state, self._role = True, (), None
        with self._lock:
            self._tail, self._tail_start = [], None
        self.record_role()

    def record_role(self) -> None:
        """Record the node's role and slots, if they have changed. Call this before a lost slot's keys are deleted."""
        cluster = self._core.cluster
        if cluster is None or not self._is_started:
            return
        myself, slotmap, file, history = cluster.myself, cluster.slotmap, self._get_open_file(), self._replication.history
        imports = len(slotmap.importing), len(slotmap.imports)
        state = slotmap.version, imports, myself.is_primary, myself.config_epoch, file, history
        if state == self._seen_state or not self._core.config.retains_aof:
            return
        self._seen_state = state
        role = _describe_primary(cluster, file, history) if myself.is_primary else RoleRecord(0)
        if role != self._role:
            self._role = role
            now_ms, step_ms = self._read_clock()
            self._append(now_ms, follows_step=bool(step_ms))

    def record_time(self, new_bytes: int = 0) -> None:
        """Move the end of the last record to the present second, and begin another record after a step of the clock.

        The last `new_bytes` of the replication stream have yet to get their timestamp.
        """
        if self._tail and (last := self._tail[-1]).shard:
            now_ms, step_ms = self._read_clock()
            end_ms, end_offset = now_ms - step_ms, self._replication.offset - (new_bytes if step_ms else 0)
            if (step_ms or end_ms // 1000 > (last.end_ms or 0) // 1000) and self._is_current():
                self._tail[-1], self._is_tail_written = replace(last, end_ms=end_ms, end_offset=end_offset), False
            if step_ms:
                self._append(now_ms, follows_step=True)
        if self._tail and not self._is_tail_written and not self._lock.locked():  # `drop_records` may take a while.
            self._write_tail()

    def sync_noops(self) -> None:
        """Start to fsync the no-ops that have been recorded since the last call."""
        for path in self.noops.take_unsynced():
            self._core.io.run_in_thread(partial(_sync_with_directories, path), lambda: None)

    def _read_clock(self) -> tuple[int, int]:
        """Return the Unix time in ms, and by how much the clock has stepped since the last call, or 0."""
        now_ms, earlier_offset_ms = self._core.io.system_us() // 1000, self._clock_offset_ms
        self._clock_offset_ms = now_ms - self._core.io.monotonic_ms()
        step_ms = self._clock_offset_ms - earlier_offset_ms
        return now_ms, step_ms if self._tail and abs(step_ms) > _STEP_MS else 0

    def _is_current(self) -> bool:
        """Return whether this node is a primary that writes its shard's history or imports slots, and has no successor."""
        cluster = self._core.cluster
        assert cluster is not None
        if not cluster.myself.is_primary or not cluster.is_confirmed or cluster.lease.revalidating_since_ms:
            return False
        has_begun = cluster.history.own_number == self._replication.history != 0
        only_imports = not cluster.myself.owns_slots and bool(cluster.slotmap.importing or cluster.slotmap.imports)
        return (has_begun or only_imports) and not lease.may_have_successor(cluster, self._core.io.monotonic_ms())

    def _append(self, now_ms: int, *, follows_step: bool) -> None:
        """Append a record of the present role, begin its file of no-ops, and start to fsync it."""
        assert self._role is not None
        offset, end_ms = self._replication.offset, now_ms if self._is_current() else 0
        record = replace(self._role, time_ms=now_ms, offset=offset, end_ms=end_ms, end_offset=offset)
        self._record_count += 1
        noops = f"{record.file}.{now_ms}-{self._record_count}{NOOPS_SUFFIX}" if record.file else ""
        self.noops.switch_file(self._directory.retained_path / noops if noops else None)
        self._tail.append(replace(record, noops=noops, follows_step=follows_step))
        self._write_tail()
        path = self._path
        self._core.io.run_in_thread(lambda: _sync_with_directories(path), lambda: None)

    @property
    def _path(self) -> Path:
        """The path of the file."""
        return self._directory.retained_path / ROLES_FILE

    def _write_tail(self) -> None:
        """Write `_tail` over its earlier form, which has the same length."""
        lines = [record.encode() for record in self._tail]
        self._is_tail_written = False
        with suppress(OSError), self._lock:
            with suppress(FileExistsError):
                self._path.parent.mkdir()
            with open(open_descriptor(self._path, os.O_WRONLY | os.O_CREAT), "wb") as file:
                size = file.seek(0, os.SEEK_END)
                self._tail_start = file.seek(size if self._tail_start is None else min(self._tail_start, size))
                file.write(b"".join(lines))
            self._tail_start += sum(map(len, lines[:-1]))
            self._tail, self._is_tail_written = self._tail[-1:], True
            last = self._tail[0]
            self.last_written = replace(last, end_ms=0, end_offset=0) if last.file else last

    def drop_records(self, existing_files: Container[str]) -> None:
        """Drop the oldest records, up to the last one before those whose files exist. Runs in a thread.

        Raises: OSError.
        """
        with self._lock:
            records = read_roles(self._directory.path)
            is_kept = (each.file in existing_files or each is records[-1] for each in records)
            first_kept = next((index for index, keeps in enumerate(is_kept) if keeps), 0)
            # The last lost stretch stays, because it shows where the window begins.
            first_kept = max((index for index, each in enumerate(records[:first_kept]) if each.end_ms), default=0)
            if first_kept and self._is_tail_written:
                lines = [record.encode() for record in records[first_kept:]]
                write_atomically(self._path, lines)
                self._tail_start = sum(map(len, lines[:-1]))


def _describe_primary(cluster: ClusterMachine, file: str, history: int) -> RoleRecord:
    """Return the record of this primary, without its times and offsets."""
    slotmap, myself = cluster.slotmap, cluster.myself
    return RoleRecord(
        time_ms=0,
        shard=cluster.shard_name,
        config_epoch=myself.config_epoch,
        slots=tuple(slotmap.ranges_of(myself.id)),
        importing=tuple(slots_to_ranges(sorted(slotmap.importing))),
        incoming=tuple(slot_range for grant in slotmap.imports.values() for slot_range in grant.ranges),
        lacks_data=not file,
        node=myself.id[:_ID_LENGTH],
        owners=tuple(sorted(owner[:_ID_LENGTH] for owner in slotmap.owners())),
        file=file,
        history=history,
    )


def _sync_with_directories(path: Path) -> None:
    """Fsync the file at `path`, its name and that of its directory. Errors are left to the AOF, which meets them too."""
    with suppress(OSError):
        sync_path(path)
        fsync_directory(path.parent)
        fsync_directory(path.parent.parent)
