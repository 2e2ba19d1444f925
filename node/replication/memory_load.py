"""Load a full sync straight from the socket into temporary databases, which replace the node's data at the end.

With `repl-diskless-load swapdb`, as in Redis, the old data can be served meanwhile, and survives a sync that fails.
`disk_load.py` is the alternative that never holds two datasets.
"""

from typing import TYPE_CHECKING

from hashslot.node.binary.errors import RdbError
from hashslot.node.dataset.contents import RecordLoader
from hashslot.node.keyspace.database import Database
from hashslot.node.persistence.rdb import make_native_key_loader
from hashslot.node.persistence.records import RdbRecord
from hashslot.node.replication.history import read_aux_history
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.core import NodeCore

if TYPE_CHECKING:
    from hashslot.node.replication.state import Replication


class MemoryLoad:
    """One full sync payload that is loaded as it arrives."""

    def __init__(self, core: NodeCore, replication: Replication) -> None:
        """Prepare to load a full sync into memory beside the current data, by creating empty temporary databases."""
        self._core = core
        self._replication = replication
        self.started_ms = core.now_ms
        temp_databases = [Database(database.index, database.clustered, core.config, database) for database in core.databases]
        self.records = RecordLoader(replication.dataset, temp_databases)
        self.bulk_loader = make_native_key_loader(temp_databases)
        self._blocks_clients = False

    def set_clients_blocked(self, blocks: bool) -> None:
        """Start or stop answering clients with LOADING errors."""
        if blocks != self._blocks_clients:
            self._blocks_clients = blocks
            self._core.flags.set(SlowPathFlags.LOADING, blocks)

    def add_records(self, records: list[RdbRecord]) -> None:
        """Store the keys among `records` in the temporary databases, and keep the other records for `install`.

        Raises: RdbError if a key's database does not exist, or the catalog is malformed.
        """
        for record in records:
            self.records.add(record)
        if any(map(len, self.records.databases)) and not any(map(len, self._core.databases)):
            self.set_clients_blocked(True)  # There is no old data to serve, and a key that exists would seem missing.

    def install(self, replid: str, offset: int) -> str:
        """Replace the node's data by the complete payload, which is the primary's data at `replid` and `offset`.

        Return "" on success. If a function library is invalid, keep the old keys and return the error message.
        """
        core, replication, records = self._core, self._replication, self.records
        try:
            records.install_libraries()
        except RdbError as error:
            return error.reason
        self.set_clients_blocked(False)
        replication.adopt_history(replid, offset, read_aux_history(records.aux_fields))
        for database, temp_database in zip(core.databases, records.databases, strict=True):
            database.swap(temp_database)
            replication.dataset.memory.drop_database(temp_database)
        records.install_catalog()
        replication.hooks.on_keys_replaced()
        replication.dataset.expiry.update_next_field_expiry()
        replication.rdb_saver.count_changes(sum(map(len, core.databases)))
        return ""
