"""The files of a node's discarded sets. Performs I/O: files.

Each set is an RDB file `NAME.rdb` and a record `NAME.json`, in a subdirectory of `discarded/` that is named after the node's
nodes.conf, because several nodes may share a `dir`. The data is written to `NAME.tmp`, which a restart deletes.
"""

import os
import shutil
import threading
from collections import deque
from contextlib import suppress
from pathlib import Path

import msgspec

from hashslot.cluster.discarded_keys import DiscardedSet, DiscardState
from hashslot.node.base.files import fsync_directory, open_descriptor, sync_file, write_atomically
from hashslot.node.replication.discarded import DIRECTORY_NAME, SETS_SUFFIX
from hashslot.node.settings.config import Config
from hashslot.node.text.numbers import LLONG_MAX

SETS_MAX = 1000
"""The most sets that a node keeps, including those without a file."""
DISK_IS_FULL = "the disk is nearly full"
_RESERVED_BYTES = 16 << 20
_FSYNC_EVERY_BYTES = 8 << 20
"""One large fsync at the end would stall other users of the disk."""


def _measure_disk_room(directory: Path, written_bytes: int) -> int:
    """Return how large a file of discarded keys may grow in `directory`, including its `written_bytes` so far.

    A set takes at most half of the space that would be free without it, because the node must still write nodes.conf and
    its AOF. Other nodes may be saving to the same disk, so the result can fall during a save.
    """
    try:
        existing = next(path for path in (directory, *directory.parents) if path.exists())
        return (shutil.disk_usage(existing).free + written_bytes - _RESERVED_BYTES) // 2
    except OSError:
        return LLONG_MAX


class DiscardDirectory:
    """The sets that a node keeps. `sets` has their records by name, including those that could not be written."""

    def __init__(self, config: Config) -> None:
        """Represent the directory in which this node saves discarded keys. Nothing is read until `load`."""
        self.path = Path(config.dir, DIRECTORY_NAME, Path(config.cluster_config_file).name + SETS_SUFFIX).absolute()
        self.sets: dict[str, DiscardedSet] = {}

    def load(self) -> None:
        """Read the metadata of the saved files of discarded keys at startup, and delete the files of interrupted saves."""
        try:
            paths = sorted(self.path.iterdir())
        except OSError:
            return
        for path in paths:  # A record sorts before its RDB file.
            with suppress(OSError, msgspec.DecodeError, UnicodeDecodeError):
                if path.suffix == ".tmp":
                    path.unlink()
                elif path.suffix == ".json":
                    record = msgspec.json.decode(path.read_bytes(), type=DiscardedSet)
                    self.sets[path.stem] = msgspec.structs.replace(record, name=path.stem)
                elif path.suffix == ".rdb" and path.stem not in self.sets:
                    status = path.stat()
                    self.sets[path.stem] = DiscardedSet(
                        name=path.stem, time_ms=int(status.st_mtime * 1000), size=status.st_size, state=DiscardState.SAVED
                    )

    def add(self, record: DiscardedSet) -> None:
        """Add `record` to the known sets of discarded keys, replacing any earlier record with its name."""
        self.sets[record.name] = record

    def get_file(self, name: str) -> Path:
        """Return the path of the RDB file that holds the set of discarded keys called `name`."""
        return self.path / f"{name}.rdb"

    def measure_room(self, size_max: int) -> tuple[int, str]:
        """Return how many bytes a new set of discarded keys may take, and the error message for exceeding that.

        `size_max` is the limit for all sets together, or -1 for none.
        """
        room = LLONG_MAX if size_max < 0 else size_max - sum(each.size for each in self.sets.values())
        if (disk_room := _measure_disk_room(self.path, 0)) < room:
            return disk_room, DISK_IS_FULL
        return room, "cluster-discarded-max-size is reached"

    def read(self, name: str, offset: int, count: int) -> bytes:
        """Return up to `count` bytes, from `offset` on, of the saved file of discarded keys `name`. Raises: OSError."""
        with self.get_file(name).open("rb") as file:
            file.seek(offset)
            return file.read(count)

    def delete(self, name: str) -> None:
        """Delete the saved set of discarded keys `name`: its RDB file, its metadata file and its entry in `sets`.

        Raises: OSError if a file cannot be deleted. The set then stays listed.
        """
        for path in (self.get_file(name), self.path / f"{name}.json"):
            if os.path.lexists(path):
                path.unlink()
        del self.sets[name]


class DiscardWriter:
    """Writes the files of one set. The event loop queues the work, and any thread may do it by calling `flush`."""

    def __init__(self, directory: Path, name: str) -> None:
        """Prepare to write the RDB and metadata files for the set of discarded keys `name`.

        They go in `directory`, which is created when it is needed.
        """
        self.error = ""
        """Why the files could not be written. What had been written has been deleted."""
        self.is_done = False
        """Whether the set is durable, or has failed."""
        self.queued_bytes = self.written_bytes = 0
        self.disk_room = LLONG_MAX
        """The size that the disk allowed for the set after the last flush."""
        self._directory, self._name = directory, name
        self._queue: deque[bytes | DiscardedSet] = deque()
        self._lock = threading.Lock()
        self._descriptor: int | None = None
        self._synced_bytes = 0

    def queue_data(self, data: bytes) -> None:
        """Queue the next bytes of the RDB file."""
        self.queued_bytes += len(data)
        self._queue.append(data)

    def queue_record(self, record: DiscardedSet) -> None:
        """Queue `record`, the metadata of this set of discarded keys, as the last thing to write.

        If `record.size` is 0, the RDB data written so far is deleted.
        """
        self._queue.append(record)

    def flush(self) -> None:
        """Write the queued RDB data and metadata of the discarded keys to disk, blocking until done.

        An OSError is not raised: the RDB data is deleted, and `error` is set.
        """
        with self._lock:
            try:
                while self._queue and not self.is_done:
                    item = self._queue.popleft()
                    self._append(item) if isinstance(item, bytes) else self._commit(item)
                self.disk_room = _measure_disk_room(self._directory, self.written_bytes)
            except OSError as error:
                self._remove_data()
                self.error, self.is_done = f"{self._directory} cannot be written ({error.strerror or error})", True

    def _get_path(self, suffix: str) -> Path:
        """Return the path of the file with `suffix`, such as ".rdb", for the discarded keys being saved."""
        return self._directory / (self._name + suffix)

    def _append(self, data: bytes) -> None:
        """Append `data` to the temporary file. Raises: OSError."""
        if self._descriptor is None:
            self._directory.mkdir(parents=True, exist_ok=True)
            self._descriptor = open_descriptor(self._get_path(".tmp"), os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
        rest = memoryview(data)
        while rest:
            rest = rest[os.write(self._descriptor, rest) :]
        self.written_bytes += len(data)
        if self.written_bytes - self._synced_bytes >= _FSYNC_EVERY_BYTES:
            sync_file(self._descriptor)
            self._synced_bytes = self.written_bytes

    def _commit(self, record: DiscardedSet) -> None:
        """Fsync and rename the RDB file of the discarded keys, and then durably write their metadata `record`.

        The directories that lead to the files are fsynced too.

        Raises: OSError if the disk fails.
        """
        if record.size and self._descriptor is not None:
            sync_file(self._descriptor)
            descriptor, self._descriptor = self._descriptor, None
            os.close(descriptor)
            os.replace(self._get_path(".tmp"), self._get_path(".rdb"))
        else:
            self._remove_data()
            self._directory.mkdir(parents=True, exist_ok=True)
        for directory in (self._directory, *self._directory.parents[:2]):
            fsync_directory(directory)
        write_atomically(self._get_path(".json"), msgspec.json.encode(record))
        self.is_done = True

    def _remove_data(self) -> None:
        """Close and delete the temporary and the final RDB file of the discarded keys, ignoring errors."""
        descriptor, self._descriptor = self._descriptor, None
        if descriptor is not None:
            with suppress(OSError):
                os.close(descriptor)
        for suffix in (".tmp", ".rdb"):
            with suppress(OSError):
                self._get_path(suffix).unlink()
