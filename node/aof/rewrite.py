"""Rewrite the AOF (write a new base) while clients are served. Performs I/O: writes the base in slices.

An incremental snapshot (`persistence/snapshot.py`) captures the data at one offset of the replication stream. Later
writes go to a new incremental file, which is created first. Blocking disk operations run in threads:

1. Create the incremental file and list it in the manifest. It has no content, so it is harmless whatever happens next.
2. In a single event-loop iteration, switch appending to that file and start the snapshot.
3. Fsync the base, and write a manifest in which it replaces all earlier files.

If there is no valid AOF for the incremental file to extend (`from_scratch`), the manifest lists it only together with
the base.
"""

from collections.abc import Callable

from hashslot.node.aof.directory import AofDirectory
from hashslot.node.aof.increment_file import IncrementFile
from hashslot.node.aof.manifest import BASE, ManifestEntry
from hashslot.node.dataset.rdb_saver import BYTES_PER_SLICE, KEYS_PER_SLICE, write_rdb_blocking
from hashslot.node.persistence.options import RDB_VERSION_OLDEST_WRITTEN
from hashslot.node.persistence.snapshot import IncrementalSnapshot
from hashslot.node.persistence.snapshot_file import SnapshotFile
from hashslot.node.replication.state import Replication
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.core import NodeCore

_SLICES_PER_WRITE = 32
"""Snapshot slices, of about 24 KB each, that are handed to a thread at a time."""


def create_base_snapshot(replication: Replication) -> IncrementalSnapshot:
    """Return a new incremental snapshot of the dataset, which produces the RDB contents of an AOF base file.

    It uses an RDB version that Redis 7.0 can read, unless hash fields have expiry times. A stream that uses XNACK or
    IDMP has a newer type all the same, because the older one would lose that state.
    """
    header = replication.build_file_header(is_aof_base=True)
    return replication.dataset.create_file_snapshot(header, RDB_VERSION_OLDEST_WRITTEN)


class AofRewrite:
    """One attempt to rewrite the AOF.

    If `needs_increment` is set, `on_increment_ready` is called with the new incremental file and the replication
    offset; the snapshot starts when it returns. `on_done` is called once, with the error message or "".
    """

    def __init__(
        self,
        core: NodeCore,
        directory: AofDirectory,
        *,
        from_scratch: bool,
        needs_increment: bool,
        on_increment_ready: Callable[[IncrementFile, int], None],
        on_done: Callable[[str], None],
        replication: Replication,
    ) -> None:
        """Set up one rewrite of the AOF of a node in `directory`; `start` runs it.

        With `needs_increment`, the rewrite first creates an incremental file for the writes that arrive meanwhile, and
        calls `on_increment_ready(file, replication_offset)`. `from_scratch` means that there is no valid AOF yet, so
        the manifest lists that file only once the new base file is complete. `on_done` is called once, with the error
        message or "".
        """
        self._replication = replication
        self.from_scratch = from_scratch
        self.succeeded = False
        self.started_ms = core.now_ms
        self._core = core
        self._directory = directory
        self._on_increment_ready = on_increment_ready
        self._on_done = on_done
        self._increments: tuple[ManifestEntry, ...] = (directory.allocate_increment(),) if needs_increment else ()
        self._increment: IncrementFile | None = None
        self._base = ManifestEntry("", 0, BASE)
        self._manifest = directory.manifest
        self._snapshot: IncrementalSnapshot | None = None
        self._file: SnapshotFile | None = None
        self._slices: list[bytes] = []
        self._error = ""
        self._aborted = self._thread_busy = False

    def start(self) -> None:
        """Start the AOF rewrite in the background and return at once. The `on_done` callback receives the result."""
        if self._increments:
            self._thread_busy = True
            self._run_in_thread(self._create_increment, self._start_snapshot)
        else:
            self._core.io.call_later(0, self._start_snapshot)

    def abort(self) -> None:
        """Abandon the rewrite without calling `on_done`. Files that the manifest already lists are kept."""
        self._aborted = True
        if not self._thread_busy:
            self._clean_up()

    def _run_in_thread(self, work: Callable[[], None], then: Callable[[], None]) -> None:
        """Run `work` in a thread, storing any OSError in `_error`, then call `then` on the event loop."""

        def attempt() -> None:
            """Call `work`, a blocking disk operation of the AOF rewrite.

            An OSError is stored as the rewrite's error, not raised.
            """
            try:
                work()
            except OSError as error:
                self._error = f"{error.strerror or error}"

        self._core.io.run_in_thread(attempt, then)

    # Steps ------------------------------------------------------------------------------------------------------------

    def _create_increment(self) -> None:
        """Create the new incremental AOF file and, if it extends a valid AOF, add it to the manifest. Runs in a thread."""
        entry = self._increments[0]
        self._increment = self._directory.create_increment(entry)
        if not self.from_scratch:
            # After an abort, another rewrite may have deleted the files that this manifest lists.
            self._directory.write_manifest(self._manifest.with_increment(entry), lambda: not self._aborted)
            self._manifest = self._manifest.with_increment(entry)

    def _start_snapshot(self) -> None:
        """Begin writing the dataset to a new AOF base file, and direct new writes to the rewrite's incremental file, if
        any.

        Ends the rewrite instead if it has been aborted or has already failed.
        """
        if self._aborted or self._error:
            self._directory.unused.update(self._increments)
            if self._increment is not None:
                self._increment.close()
            self._thread_busy = False
            self._finish()
            return
        if self._core.flags.mask & SlowPathFlags.BUSY:
            # The script's writes so far would be in the base, and again in the incremental file when it ends.
            self._core.io.call_later(0, self._start_snapshot)
            return
        self._thread_busy = False
        core, directory = self._core, self._directory
        directory.manifest = self._manifest
        self._replication.flush()
        if self._increment is not None:
            self._on_increment_ready(self._increment, self._replication.offset)
        self._base = directory.allocate_base()
        try:
            directory.ensure_exists()
            self._snapshot = create_base_snapshot(self._replication)
            self._file = SnapshotFile(directory.file_path(self._base))
        except OSError as error:
            self._error = f"{error.strerror}"
            self._finish()
            return
        core.io.scheduler.start(self._snapshot_slice)

    def _snapshot_slice(self) -> int | None:
        """Encode the next batch of keys for the new AOF base file.

        After every 32 batches, and after the last one, a thread first writes the buffered batches to the file.

        Returns the ms until the scheduler should call this again, or None to stop.
        """
        if self._aborted:
            return None
        assert self._snapshot is not None and self._file is not None
        try:
            self._slices.append(self._snapshot.step(KEYS_PER_SLICE, BYTES_PER_SLICE))
        except TypeError as error:
            self._error = str(error)
            self._finish()
            return None
        if self._snapshot.finished or len(self._slices) == _SLICES_PER_WRITE:
            self._thread_busy = True
            self._run_in_thread(self._write_slices, self._on_slices_written)
            return None
        return 0

    def _write_slices(self) -> None:
        """Write the buffered RDB data to the new AOF base file. Runs in a thread.

        If the snapshot is finished, also fsync the file and list it in the manifest.
        """
        assert self._snapshot is not None and self._file is not None
        for data in self._slices:
            self._file.write(data)
        if self._snapshot.finished:
            self._commit_base()

    def _on_slices_written(self) -> None:
        """Continue the AOF rewrite with the next keys, now that a thread has written the previous ones to the base file.

        Ends the rewrite instead if all keys are written, or if it has failed or was aborted.
        """
        assert self._snapshot is not None
        self._slices.clear()  # Not in the thread (`memory/transfers.py`).
        if self._snapshot.finished or self._error or self._aborted:
            self._finish()
        else:
            self._thread_busy = False
            self._core.io.scheduler.start(self._snapshot_slice)

    def _commit_base(self) -> None:
        """Fsync and rename the finished base, then write the manifest that lists it. Runs in a thread."""
        assert self._file is not None
        self._file.commit()
        manifest = self._manifest.with_new_base(self._base, self._increments).with_unused(self._directory.unused)
        self._directory.write_manifest(manifest, lambda: not self._aborted)
        self._manifest, self.succeeded = manifest, True

    def _finish(self) -> None:
        """End the AOF rewrite: release its resources and, unless it was aborted, call `on_done` with the error or "".

        After a success, the new manifest becomes the directory's current one.
        """
        self._clean_up()
        if self._aborted:
            return
        if self.succeeded:
            self._directory.unused.clear()
            self._directory.manifest = self._manifest
        self._on_done(self._error)

    def _clean_up(self) -> None:
        """Close the rewrite's snapshot and, if the rewrite failed or was aborted, discard the partly written base file.

        The discarded file is added to `directory.unused`, the files that the next successful rewrite deletes. So is the
        rewrite's new incremental file, unless the existing AOF is already using it.
        """
        if self._snapshot is not None:
            self._snapshot.close()
        if self.succeeded and not self._aborted:
            return
        if self._file is not None:
            self._file.abort()
            self._directory.unused.add(self._base)
        if self.from_scratch or self._increment is None:
            self._directory.unused.update(self._increments)


def write_base_blocking(replication: Replication, directory: AofDirectory) -> None:
    """Write the dataset to a new AOF base file in `directory`, and list only that file as data in the manifest.

    Blocks until done.

    Raises: OSError if the disk fails.
    """
    directory.ensure_exists()
    base = directory.allocate_base()
    write_rdb_blocking(directory.file_path(base), lambda: create_base_snapshot(replication))
    directory.replace_with_base(base)
