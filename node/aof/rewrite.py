"""A new base for the append-only file, written while clients are served. I/O: its file is written in slices.

The walk of a full sync (`persistence/snapshot.py`) writes the data as it is at one moment of the stream. What comes after
that goes into a new increment, which is there before. Threads do what waits for the disk:

1. make the increment, and let the manifest name it: it is empty, and does no harm whatever happens then
2. from one turn of the loop on, append to it; the walk begins there
3. sync the base, and let the manifest name it in the place of all that was before

Where there is nothing yet that the increment could follow (`anew`), the manifest names it only together with the base.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from hashslot.node.aof.directory import AofDirectory
from hashslot.node.aof.manifest import BASE, ManifestEntry
from hashslot.node.aof.writer import IncrementFile
from hashslot.node.persistence.options import RDB_VERSION_OLDEST_WRITTEN
from hashslot.node.persistence.rdb import build_aux_fields
from hashslot.node.persistence.rdb_saver import BYTES_PER_SLICE, KEYS_PER_SLICE, create_file_snapshot, write_rdb_blocking
from hashslot.node.persistence.snapshot import IncrementalSnapshot
from hashslot.node.persistence.snapshot_file import SnapshotFile

if TYPE_CHECKING:
    from hashslot.node.aof.interfaces import Node


_SLICES_PER_WRITE = 32
"""Of the walk, some 24 KB each: a thread writes them."""


def create_base_snapshot(node: Node) -> IncrementalSnapshot:
    """A walk over all data, in a form that redis-server 7.0 reads, unless fields of hashes expire."""
    aux = build_aux_fields(node.replication.server_version, node.now_ms // 1000, node.memory.used, True)
    return create_file_snapshot(node, aux, RDB_VERSION_OLDEST_WRITTEN)


class AofRewrite:
    """One attempt.

    switch: called when the increment is there, if one is wanted, to append to it from now on; the walk begins when it
    returns. ended: called once, with what went wrong or "".
    """

    def __init__(
        self,
        node: Node,
        folder: AofDirectory,
        *,
        from_scratch: bool,
        needs_increment: bool,
        on_increment_ready: Callable[[IncrementFile, int], None],
        on_done: Callable[[str], None],
    ) -> None:
        self.from_scratch = from_scratch
        self.succeeded = False
        self.started_ms = node.now_ms
        self._node = node
        self._directory = folder
        self._on_increment_ready = on_increment_ready
        self._on_done = on_done
        self._increments: tuple[ManifestEntry, ...] = (folder.allocate_increment(),) if needs_increment else ()
        self._increment: IncrementFile | None = None
        self._base = ManifestEntry("", 0, BASE)
        self._manifest = folder.manifest
        self._snapshot: IncrementalSnapshot | None = None
        self._file: SnapshotFile | None = None
        self._slices: list[bytes] = []
        self._error = ""
        self._aborted = self._thread_busy = False

    def start(self) -> None:
        """Start. Everything else follows by itself."""
        if self._increments:
            self._thread_busy = True
            self._run_in_thread(self._create_increment, self._start_snapshot)
        else:
            self._node.io.call_later(0, self._start_snapshot)

    def abort(self) -> None:
        """The data is another by now, or the node ends. What was written is of no use, what the manifest names stays."""
        self._aborted = True
        if not self._thread_busy:
            self._clean_up()

    def _run_in_thread(self, work: Callable[[], None], then: Callable[[], None]) -> None:
        def attempt() -> None:
            try:
                work()
            except OSError as error:
                self._error = f"{error.strerror or error}"

        self._node.io.run_in_thread(attempt, then)

    # The steps ----------------------------------------------------------------------------------------------------

    def _create_increment(self) -> None:
        """In a thread: the increment, and a manifest that names it behind the others."""
        part = self._increments[0]
        self._increment = self._directory.create_increment(part)
        if not self.from_scratch:
            self._directory.write_manifest(self._manifest.with_increment(part))
            self._manifest = self._manifest.with_increment(part)

    def _start_snapshot(self) -> None:
        if self._aborted or self._error:
            self._directory.unused.update(self._increments)
            if self._increment is not None:
                self._increment.close()
            self._thread_busy = False
            self._finish()
            return
        self._thread_busy = False
        node, folder = self._node, self._directory
        folder.manifest = self._manifest
        node.replication.flush()
        if self._increment is not None:
            self._on_increment_ready(self._increment, node.replication.offset)
        self._base = folder.allocate_base()
        try:
            folder.ensure_exists()
            self._file = SnapshotFile(folder.file_path(self._base))
        except OSError as error:
            self._error = f"{error.strerror}"
            self._finish()
            return
        self._snapshot = create_base_snapshot(node)
        self._snapshot_slice()

    def _snapshot_slice(self) -> None:
        if self._aborted:
            return
        assert self._snapshot is not None and self._file is not None
        try:
            self._slices.append(self._snapshot.step(KEYS_PER_SLICE, BYTES_PER_SLICE))
        except TypeError as error:
            self._error = str(error)
            self._finish()
            return
        if self._snapshot.finished or len(self._slices) == _SLICES_PER_WRITE:
            self._thread_busy = True
            self._run_in_thread(self._write_slices, self._on_slices_written)
        else:
            self._node.io.call_later(0, self._snapshot_slice)

    def _write_slices(self) -> None:
        """In a thread: what has come together since the last time."""
        assert self._snapshot is not None and self._file is not None
        for data in self._slices:
            self._file.write(data)
        self._slices.clear()
        if self._snapshot.finished:
            self._commit_base()

    def _on_slices_written(self) -> None:
        assert self._snapshot is not None
        if self._snapshot.finished or self._error or self._aborted:
            self._finish()
        else:
            self._thread_busy = False
            self._snapshot_slice()

    def _commit_base(self) -> None:
        """In a thread: the base is whole."""
        assert self._file is not None
        self._file.commit()
        after = self._manifest.with_new_base(self._base, self._increments).with_unused(self._directory.unused)
        self._directory.write_manifest(after, lambda: not self._aborted)
        self._manifest, self.succeeded = after, True

    def _finish(self) -> None:
        self._clean_up()
        if self._aborted:
            return
        if self.succeeded:
            self._directory.unused.clear()
            self._directory.manifest = self._manifest
        self._on_done(self._error)

    def _clean_up(self) -> None:
        if self._snapshot is not None:
            self._snapshot.close()
        if self.succeeded and not self._aborted:
            return
        if self._file is not None:
            self._file.abort()
            self._directory.unused.add(self._base)
        if self.from_scratch or self._increment is None:
            self._directory.unused.update(self._increments)


def write_base_blocking(node: Node, folder: AofDirectory) -> None:
    """A new base while everybody waits, and nothing behind it. OSError."""
    folder.ensure_exists()
    base = folder.allocate_base()
    write_rdb_blocking(folder.file_path(base), lambda: create_base_snapshot(node))
    folder.replace_with_base(base)
