"""A node's RDB file, read when it starts. I/O: reads the file, and a clock for how long a turn lasts.

The node listens from the start and answers -LOADING; loading takes its turns of a few milliseconds between requests. A
file that can not be read to its end stops the start: the log says where it is damaged, and nothing is written over it.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

from hashslot.node.engine.client import Unusual
from hashslot.node.engine.errors import CommandError
from hashslot.node.persistence.errors import RdbError
from hashslot.node.persistence.rdb import RdbReader, native_taker
from hashslot.node.persistence.rdb_saver import SHARD
from hashslot.node.persistence.records import Aux, Function, Header, Key, Record, Resize, SelectDb, SlotImport, SlotInfo
from hashslot.node.runtime.logs import NOTICE

if TYPE_CHECKING:
    from hashslot.node.persistence.interfaces import Node

log = logging.getLogger("hashslot")

_FIRST_BYTES = 1024
"""What is read before the node serves: keys of it are read in Python."""
USED_MEMORY = b"used-mem"
CHUNK_BYTES = 16 * 1024
TURN_NS = 2_000_000
_TELL_MS = 2000
_FACTS = (Header, Aux, Function, Resize, SelectDb, SlotImport, SlotInfo)


class LoadError(Exception):
    """The data can not be loaded; the text names file, offset and reason."""


def progress(began_ms: int, now_ms: int, size: int, read: int, used_memory: bytes) -> dict[str, object]:
    """What INFO persistence tells of a load of so many bytes. used_memory: what the data took, as the file says."""
    elapsed_s = max(0, now_ms - began_ms) / 1000
    share = read / size if size else 0.0
    return {
        "loading_start_time": began_ms // 1000,
        "loading_total_bytes": size,
        "loading_rdb_used_mem": int(used_memory) if used_memory.isdigit() else 0,
        "loading_loaded_bytes": read,
        "loading_loaded_perc": f"{100 * share:.2f}",
        "loading_eta_seconds": int(elapsed_s * (1 - share) / share) if share else 1,
    }


class Teller:
    """Says in the log how far a load is, when it takes long."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._told_ms = node.now_ms

    def tell(self, read: int, size: int) -> None:
        """So many bytes were read."""
        now_ms = self._node.io.clock_ms()
        if now_ms - self._told_ms >= _TELL_MS:
            self._told_ms = now_ms
            share, keys = 100 * read / max(size, 1), sum(map(len, self._node.databases))
            log.log(NOTICE, "Loading: %.0f %% of %d MB, %d keys", share, size >> 20, keys)


def load_at_once(node: Node, path: Path, *, merge: bool = False) -> None:
    """Put a file's keys beside those that are there, while everybody waits. merge: a key that is there gives way. LoadError
    when the file can not be read to its end, or has a key that is there."""
    reader, databases = RdbReader(), node.databases
    try:
        with path.open("rb") as file:
            while chunk := file.read(CHUNK_BYTES):
                for record in reader.feed(chunk):
                    if type(record) is not Key or (record.expire_ms is not None and record.expire_ms <= node.now_ms):
                        continue
                    if record.db >= len(databases):
                        raise LoadError(f"{path} has a database {record.db}, this node has {len(databases)}")
                    database = databases[record.db]
                    if record.key in database.keys_of(record.key) and not merge:
                        raise LoadError(f"{path} has the key {record.key[:128]!r}, which is there already")
                    node.access.store(database, record)
        reader.close()
    except (OSError, RdbError) as error:
        raise LoadError(f"{path} can not be loaded: {error}") from error
    finally:
        node.note_field_deadlines()


class Loading:
    """Puts a file's keys into a node's databases, turn by turn.

    done: called once, with the error or None, when there is nothing more to do.
    """

    def __init__(self, node: Node, path: Path, done: Callable[[LoadError | None], None]) -> None:
        self._node = node
        self._path = path
        self._done = done
        self._file: BinaryIO | None = None
        self._error: LoadError | None = None
        self._reader = RdbReader(relaxed=node.config.rdb_version_check == "relaxed")
        self._started = False
        self._place: dict[bytes, bytes] = {}
        self._codes: list[bytes] = []
        self._is_replica = False
        self.began_ms = node.now_ms
        self._teller = Teller(node)
        self.size = 0
        """Of the file, in bytes."""
        self.read = 0
        self.keys = 0
        self.expired = 0

    def look(self) -> None:
        """Open the file, and read of it how far the data is: a cluster must know that before it is asked."""
        try:
            self._file = open(self._path, "rb")  # noqa: SIM115 - open for as long as loading lasts
            self.size = self._path.stat().st_size
        except FileNotFoundError:
            return
        except OSError as error:
            self._error = LoadError(f"Fatal error: can't open the RDB file {self._path} for reading: {error.strerror}")
            return
        node = self._node
        node.loading = self
        node.mark(Unusual.LOADING, True)
        self._is_replica = node.replication.is_replica or (node.cluster is not None and node.cluster.myself.is_replica)
        log.log(NOTICE, "Loading RDB from %s, %d bytes", self._path, self.size)
        try:
            size = _FIRST_BYTES
            while self._read_chunk(size) and not self._started:
                size = CHUNK_BYTES
        except (RdbError, OSError, LoadError) as error:
            self._error = self._failure(error)

    def begin(self) -> None:
        """Load the rest. When there is nothing to load, `done` is called before this returns. To be called after `look`."""
        if self._error is not None or self._file is None:
            self._end(self._error)
        else:
            self._node.io.call_later(0, self._turn)

    def info(self, now_ms: int) -> dict[str, object]:
        """The fields of INFO persistence that there are only while loading."""
        return progress(self.began_ms, now_ms, self.size, self.read, self._place.get(USED_MEMORY, b""))

    def _turn(self) -> None:
        """Load for a few milliseconds."""
        if self._file is None:
            return
        began_ns = time.perf_counter_ns()
        try:
            while time.perf_counter_ns() - began_ns < TURN_NS:
                if not self._read_chunk():
                    self._reader.close()
                    self._finish()
                    return
        except (RdbError, OSError, LoadError) as error:
            self._end(self._failure(error))
            return
        self._teller.tell(self.read, self.size)
        self._node.io.call_later(0, self._turn)

    def _read_chunk(self, size: int = CHUNK_BYTES) -> bool:
        """Take in a piece of the file; False at its end."""
        assert self._file is not None
        chunk = self._file.read(size)
        self.read += len(chunk)
        self._store(self._reader.feed(chunk))
        return bool(chunk)

    def _store(self, records: list[Record]) -> None:
        databases = self._node.databases
        for record in records:
            if type(record) is not Key:
                if type(record) is Aux:
                    self._place[record.name] = record.value
                elif type(record) is Function:
                    self._codes.append(record.code)
                elif not self._started and type(record) not in _FACTS:
                    self._restore_history()
                continue
            if not self._started:
                self._restore_history()
            if record.db >= len(databases):
                raise LoadError(f"it has a database {record.db}, this node has {len(databases)} (databases)")
            database = databases[record.db]
            if record.expire_ms is not None and record.expire_ms <= self._node.now_ms and not self._is_replica:
                self.expired += 1
                if self._node.replication.feeding:
                    self._node.replication.feed(record.db, [b"DEL", record.key])
                continue
            keys = database.keys_of(record.key)
            if record.key in keys:
                raise LoadError(f"it has the key {record.key[:128]!r} twice")
            self._node.access.store(database, record)
            self.keys += 1

    def _taken(self, keys: int) -> None:
        self.keys += keys

    def _restore_history(self) -> None:
        """Before the first key: which point of which replication history this is."""
        self._started = True
        now_ms = None if self._is_replica else self._node.now_ms
        self._reader.take_keys = native_taker(self._node.databases, self._taken, now_ms)
        self._take_functions()
        replid = self._place.get(b"repl-id", b"")
        offset = self._place.get(b"repl-offset", b"")
        database = self._place.get(b"repl-stream-db", b"0")
        node = self._node
        replication = node.replication
        if len(replid) == 40 and replid.isalnum() and offset.isdigit():
            number = int(database) if database.isdigit() else 0
            written = self._place.get(b"ctime", b"")
            age_ms = max(0, node.now_ms - int(written) * 1000) if written.isdigit() else 0
            replication.resume(replid.decode(), int(offset), number, age_ms, as_replica=self._is_replica)
            if node.cluster is not None and SHARD in self._place:
                node.cluster.data_loaded(self._place[SHARD].decode("latin-1"), int(offset))
        elif offset.isdigit():
            replication.offset = int(offset)

    def _take_functions(self) -> None:
        """Libraries stand before the keys, and are loaded as one: they may not fit to each other."""
        libraries = self._node.libraries
        try:
            libraries.take(libraries.read(self._codes))
        except CommandError as error:
            raise LoadError(f"a library of functions can not be loaded ({error.text})") from None

    def _finish(self) -> None:
        if self._reader.empty_keys:
            log.log(NOTICE, "%d empty keys of the RDB file were passed over", self._reader.empty_keys)
        node = self._node
        node.note_field_deadlines()
        node.saving.loaded_keys, node.saving.loaded_expired = self.keys, self.expired
        node.replication.counted = not self.keys or self._place.get(b"repl-offset", b"").isdigit()
        node.replication.flush()
        elapsed_s = (node.io.clock_ms() - self.began_ms) / 1000
        log.log(NOTICE, "Done loading RDB, keys loaded: %d, keys expired: %d.", self.keys, self.expired)
        log.log(NOTICE, "DB loaded from disk: %.3f seconds", elapsed_s)
        self._end(None)

    def _failure(self, error: Exception) -> LoadError:
        if isinstance(error, RdbError):
            where = f"at offset {error.offset}: " if error.offset is not None else ""
            reason = error.reason
        else:
            where = f"at offset {self._reader.offset}: "
            reason = str(error)
        text = f"The RDB file {self._path} can not be loaded, {where}{reason}. It is left as it is; move it away to start"
        return LoadError(text + " without it.")

    def _end(self, error: LoadError | None) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None
        if error is None:
            self._node.mark(Unusual.LOADING, False)
            self._node.loading = None
        self._done(error)
