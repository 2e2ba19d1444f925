"""An append-only file, loaded when a node starts. I/O: reads files, cuts off what is no whole request, and a clock.

The base first, then the requests behind it, which run as a primary's do: natively where that goes, and whatever the time is.
Loading takes its turns of a few milliseconds; clients are answered -LOADING.

The end of the last file may be missing, where a process or a machine stopped while it was written: it is cut off behind the
last whole request or transaction (`aof-load-truncated`). Any other damage stops the start, and nothing is changed.
"""

from __future__ import annotations

import logging
import os
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

from hashslot.node.aof.directory import Folder
from hashslot.node.aof.file_format import Damaged, Place, first_place, goes_on, is_blank, place_in
from hashslot.node.aof.manifest import ManifestError
from hashslot.node.engine.client import Client, Unusual
from hashslot.node.engine.errors import CommandError, ProtocolError
from hashslot.node.persistence.errors import RdbError
from hashslot.node.persistence.rdb import RdbReader, native_taker
from hashslot.node.persistence.rdb_loader import CHUNK_BYTES, TURN_NS, USED_MEMORY, LoadError, Teller, progress
from hashslot.node.persistence.records import Aux, Function, Key
from hashslot.node.replication.stream_parser import StreamParser
from hashslot.node.runtime.logs import NOTICE

if TYPE_CHECKING:
    from hashslot.node.aof.interfaces import Node

log = logging.getLogger("hashslot")

_BYTES = 256 * 1024
_APPLIED = 32 * 1024
"""What the native engine applies at a time, or a request more."""
_MAGIC = (b"REDIS", b"VALKE")


class Replay:
    """Puts an append-only file into a node's databases. done: called once, with the error or None."""

    def __init__(self, node: Node, folder: Folder, done: Callable[[LoadError | None], None]) -> None:
        self._node = node
        self._folder = folder
        self._done = done
        self._error: LoadError | None = None
        self._paths: list[Path] = []
        """Files that are still to be read, the one that is being read first."""
        self._file: BinaryIO | None = None
        self._rdb: RdbReader | None = None
        self._codes: list[bytes] = []
        self._parser = StreamParser()
        self._at = self._whole = 0
        """In the file: behind the last request, and behind the last one outside of a transaction."""
        self._client: Client | None = None
        self._place: Place | None = None
        self._passed = 0
        """Bytes of the replication stream since that place was told."""
        self._failed = 0
        self.began_ms = node.now_ms
        self._teller = Teller(node)
        self.size = self.read = 0
        self._used_memory = b""
        """What the data of the base took, as that says."""

    # As `persistence.loading.Loading` -------------------------------------------------------------------------------

    def look(self) -> bool:
        """Whether there is an append-only file, and how far its data is: a cluster must know that before it is asked."""
        node = self._node
        try:
            manifest = self._folder.read()
            if manifest is None or not manifest.parts:
                return False
            self._paths = [self._folder.path_of(part) for part in manifest.parts]
            self.size = sum(path.stat().st_size for path in self._paths)
            self._estimate()
        except ManifestError as error:
            self._error = LoadError(f"The manifest {self._folder.manifest_path} can not be read, {error}")
        except OSError as error:
            self._error = LoadError(f"The append-only file can not be read: {error.filename}: {error.strerror}")
        node.loading = self
        node.mark(Unusual.LOADING, True)
        log.log(NOTICE, "Loading the append-only file from %s, %d bytes", self._folder.path, self.size)
        return True

    def begin(self) -> None:
        """Load. To be called after `look`."""
        if self._error is not None:
            self._end(self._error)
            return
        client = self._client = self._node.new_client()
        client.obey()
        self._node.io.call_later(0, self._turn)

    def info(self, now_ms: int) -> dict[str, object]:
        """The fields of INFO persistence that there are only while loading."""
        return progress(self.began_ms, now_ms, self.size, self.read, self._used_memory)

    # Which history it is --------------------------------------------------------------------------------------------

    def _estimate(self) -> None:
        """Where in which history the file probably ends: `_restore_history` knows at the end."""
        for path in reversed(self._paths):
            with path.open("rb") as file:
                found = first_place(file.read(4096))
            if found is not None:
                place, behind = found
                offset = place.offset + path.stat().st_size - behind
                self._node.replication.offset = offset
                if self._node.cluster is not None:
                    self._node.cluster.data_loaded(place.shard, offset)
                return

    def _restore_history(self) -> None:
        node, place, client = self._node, self._place, self._client
        assert client is not None
        node.replication.counted = place is not None or not any(map(len, node.databases))
        if place is None:
            node.replication.offset = 0
            return
        offset = place.offset + self._passed
        is_replica = node.replication.is_replica or (node.cluster is not None and node.cluster.myself.is_replica)
        written_ms = int(self._paths[-1].stat().st_mtime * 1000)
        age_ms = max(0, node.now_ms - written_ms)
        node.replication.resume(place.replid, offset, client.database.index, age_ms, as_replica=is_replica)
        if node.cluster is not None:
            node.cluster.data_loaded(place.shard, offset)

    # Turns --------------------------------------------------------------------------------------------------------

    def _turn(self) -> None:
        """Load for a few milliseconds."""
        began_ns = time.perf_counter_ns()
        try:
            while time.perf_counter_ns() - began_ns < TURN_NS:
                if not self._advance():
                    self._finish()
                    return
        except (Damaged, RdbError, ProtocolError, OSError) as error:
            self._end(self._failure(error))
            return
        self._teller.tell(self.read, self.size)
        self._node.io.call_later(0, self._turn)

    def _advance(self) -> bool:
        """A slice of the work. False when all is loaded."""
        if self._file is None:
            self._open()
        if self._rdb is not None:
            self._load_base(self._rdb)
            return True
        try:
            if self._apply():
                return True
        except ProtocolError:
            if not self._is_blank_here():
                raise
            self._end_file()
            return bool(self._paths)
        if self._parser.missing <= self.size_left and (chunk := self._read(_BYTES)):
            self._parser.feed(chunk)
            return True
        self._end_file()
        return bool(self._paths)

    def _open(self) -> None:
        self._file = self._paths[0].open("rb")
        self._parser = StreamParser()
        self._at = self._whole = 0
        if self._file.read(5) in _MAGIC:
            self._rdb = RdbReader(relaxed=self._node.config.rdb_version_check == "relaxed")
            self._rdb.take_keys = native_taker(self._node.databases)
            self._codes = []
        self._file.seek(0)

    @property
    def size_left(self) -> int:
        """Bytes of this file that were not read yet."""
        assert self._file is not None
        return os.fstat(self._file.fileno()).st_size - self._file.tell()

    def _read(self, size: int) -> bytes:
        assert self._file is not None
        chunk = self._file.read(size)
        self.read += len(chunk)
        return chunk

    def _load_base(self, reader: RdbReader) -> None:
        """Keys whose time has come stay: what follows may say that they do not expire."""
        chunk = self._read(CHUNK_BYTES)
        databases = self._node.databases
        for record in reader.feed(chunk):
            if type(record) is Key:
                if record.db >= len(databases):
                    raise Damaged(f"it has a database {record.db}, this node has {len(databases)} (databases)")
                self._node.access.store(databases[record.db], record)
            elif type(record) is Function:
                self._codes.append(record.code)
            elif type(record) is Aux and record.name == USED_MEMORY:
                self._used_memory = record.value
        if not chunk:
            reader.close()
        if reader.finished:
            self._take_functions()
            self._rdb = None
            self._at = self._whole = reader.offset
            if reader.leftover:
                self._parser.feed(reader.leftover)

    def _take_functions(self) -> None:
        libraries = self._node.libraries
        try:
            libraries.take(libraries.read(self._codes))
        except CommandError as error:
            raise Damaged(f"a library of functions can not be loaded ({error.text})") from None

    # Requests -----------------------------------------------------------------------------------------------------

    def _apply(self) -> bool:
        """Run some requests. False when more has to be read first."""
        client, parser, applies = self._client, self._parser, self._node.replication.applies
        assert client is not None
        if applies is not None and client.transaction is None:
            raw = parser.take(partial(applies, client))
            self._pass(len(raw))
            if len(raw) >= _APPLIED:
                return True
        if (found := parser.next()) is None:
            return False
        args, raw = found
        if raw[:1] == b"#":
            self._at += len(raw)
            if client.transaction is None:
                self._whole = self._at
            if (place := place_in(raw)) is not None:
                self._place, self._passed = place, 0
            return True
        if raw[:1] != b"*" or not args:
            raise Damaged("no request begins here")
        self._run(client, args)
        self._pass(len(raw))
        return True

    def _pass(self, size: int) -> None:
        self._at += size
        self._passed += size
        if self._client is not None and self._client.transaction is None:
            self._whole = self._at

    def _run(self, client: Client, args: list[bytes]) -> None:
        node = self._node
        name = args[0].decode("utf-8", "backslashreplace")
        if node.commands.named(args[0]) is None:
            raise Damaged(f"the command {name[:64]!r} is not known")
        try:
            node.executor.execute(client, args)
        except CommandError as error:
            if args[0].lower() == b"select":
                raise Damaged(f"{b' '.join(args).decode()}: {error.text}") from None
            self._failed += 1
            if self._failed == 1:
                log.warning("%s at offset %d: %s was answered with an error: %s", self._paths[0], self._at, name, error.text)

    # The end of a file ----------------------------------------------------------------------------------------------

    def _end_file(self) -> None:
        assert self._file is not None and self._client is not None
        path = self._paths[0]
        size = os.fstat(self._file.fileno()).st_size
        if self._whole < size:
            self._cut(path, size)
        self._file.close()
        self._file = None
        if len(self._paths) == 1:
            self._restore_history()
        del self._paths[0]

    def _is_blank_here(self) -> bool:
        assert self._file is not None
        self._file.seek(self._at)
        return is_blank(self._file)

    def _cut(self, path: Path, size: int) -> None:
        """The file ends in the middle of a request or transaction: what is whole is the data, if no other file follows."""
        assert self._file is not None and self._client is not None
        self._at = self._whole
        if any(other.stat().st_size for other in self._paths[1:]):
            raise Damaged("it ends in the middle of a request, and others follow it")
        self._file.seek(self._whole)
        if not is_blank(self._file):
            self._file.seek(self._whole)
            if self._client.transaction is None and goes_on(self._file, self._node.commands.named):
                raise Damaged("this request is damaged, and others follow it")
            if not self._node.config.aof_load_truncated:
                raise Damaged("it ends in the middle of a request (aof-load-truncated is no)")
        self._node.watches.end(self._client)
        os.truncate(path, self._whole)
        log.warning(
            "%s ended in the middle of a request: its last %d bytes, from offset %d on, were cut off", path,
            size - self._whole, self._whole,
        )  # fmt: skip

    def _failure(self, error: Exception) -> LoadError:
        path = self._paths[0]
        if isinstance(error, OSError):
            return LoadError(f"The append-only file {path} can not be read: {error.strerror}")
        at = error.offset if isinstance(error, RdbError) and error.offset is not None else self._at
        reason = error.reason if isinstance(error, RdbError) else str(error)
        return LoadError(
            f"The append-only file {path} can not be loaded, at offset {at}: {reason}. It is left as it is; to keep what is "
            f"before that, make a copy and run `hashslot aof check --fix {self._folder.manifest_path}`"
        )

    def _finish(self) -> None:
        node = self._node
        node.note_field_deadlines()
        node.dirty = 0
        elapsed_s = (node.io.clock_ms() - self.began_ms) / 1000
        log.log(NOTICE, "DB loaded from append only file: %.3f seconds", elapsed_s)
        self._end(None)

    def _end(self, error: LoadError | None) -> None:
        node = self._node
        if self._file is not None:
            self._file.close()
            self._file = None
        if self._client is not None:
            node.forget_client(self._client)
        if error is None:
            node.mark(Unusual.LOADING, False)
            node.loading = None
            node.stats.keyspace_hits = node.stats.keyspace_misses = 0
            node.commands.forget_calls()
        self._done(error)
