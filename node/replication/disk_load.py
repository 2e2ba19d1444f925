"""A full sync's payload that waits in a file until it is whole, and then takes the place of the old data.

A node that has data must not hold it twice, so (as with Redis's `repl-diskless-load disabled`) what arrives is not read
but written to an unnamed file. When it is whole, the old data goes and the new is loaded in turns of a few milliseconds;
clients are answered -LOADING meanwhile. Its end no longer depends on the connection.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from hashslot.node.engine.client import SlowPathFlags
from hashslot.node.engine.errors import CommandError
from hashslot.node.persistence.errors import RdbError
from hashslot.node.persistence.rdb import RdbReader, make_native_key_loader
from hashslot.node.persistence.records import AuxField, FunctionRecord, KeyRecord, SlotImport
from hashslot.node.replication.spool import Spool

if TYPE_CHECKING:
    from hashslot.node.replication.interfaces import Node
    from hashslot.node.replication.state import Replication

BYTES_PER_SLICE = 32 * 1024


class DiskLoad:
    """One payload. done: called at the end with what went wrong ("" if nothing) and the stream's database."""

    def __init__(self, node: Node, replication: Replication) -> None:
        self._node = node
        self._replication = replication
        self._spool: Spool | None = Spool(node.config.dir)
        self._reader = RdbReader(relaxed=node.config.rdb_version_check == "relaxed")
        self._position = 0
        self._database = 0
        self._on_done: Callable[[str, int], None] | None = None
        self._library_sources: list[bytes] = []
        self.imports: list[SlotImport] = []
        """What the primary was importing: the keys are among the data, but nobody may see them yet."""

    @property
    def is_loading(self) -> bool:
        """Whether the old data is gone and the new is on its way in."""
        return self._on_done is not None

    def write(self, data: bytes) -> str:
        """Bytes of the payload. Returns why the disk does not take them, "" when it does."""
        try:
            if self._spool is not None:
                self._spool.write(data)
        except OSError as error:
            return error.strerror or str(error)
        return ""

    def start_loading(self, done: Callable[[str, int], None]) -> None:
        """It is whole: from here on it is our data."""
        self._on_done = done
        node = self._node
        self._replication.discard_data()
        self._reader.bulk_loader = make_native_key_loader(node.databases)
        node.set_slow_path_flag(SlowPathFlags.LOADING, True)
        node.io.call_later(0, self._load_slice)

    def abort(self) -> None:
        """Forget it. What of it was loaded is no data of anybody."""
        if self._spool is None:
            return
        self._spool.close()
        self._spool = None
        if self._on_done is not None:
            self._on_done = None
            self._replication.discard_data()
            self._node.set_slow_path_flag(SlowPathFlags.LOADING, False)

    def _load_slice(self) -> None:
        spool, done = self._spool, self._on_done
        if spool is None or done is None:
            return
        error = ""
        try:
            data = spool.read(self._position, BYTES_PER_SLICE)
            self._position += len(data)
            if data:
                self._load_chunk(data)
                self._node.io.call_later(0, self._load_slice)
                return
            self._reader.close()
            self._node.libraries.replace_all(self._node.libraries.compile_all(self._library_sources))
        except (RdbError, OSError, CommandError) as why:
            error = str(why)
        node = self._node
        if error:
            self.abort()
        else:
            spool.close()
            self._spool = None
            node.set_slow_path_flag(SlowPathFlags.LOADING, False)
            node.update_next_field_expiry()
            node.dirty += sum(map(len, node.databases))
        done(error, self._database)

    def _load_chunk(self, data: bytes) -> None:
        databases = self._node.databases
        for record in self._reader.feed(data):
            if type(record) is KeyRecord:
                if record.db >= len(databases):
                    raise RdbError(f"it has a database {record.db}, we have {len(databases)}")
                self._node.key_access.store_loaded_key(databases[record.db], record)
            elif type(record) is FunctionRecord:
                self._library_sources.append(record.code)
            elif type(record) is SlotImport:
                self.imports.append(record)
            elif type(record) is AuxField and record.name == b"repl-stream-db" and record.value.isdigit():
                self._database = int(record.value)
