"""Count the bytes of a node's data. Each engine has its own way, and neither needs support from a command or a type.

The native engine counts at the allocator: its own heap, and every allocation that Python makes after startup
(`store/python_allocator.h`). That includes the buffers that Python holds for clients, replicas and the AOF.

The Python engine cannot hook the allocator. It measures each key after it has changed (`keyspace/size_ledger.py`), and
adds the sizes of the buffers.

Lua allocates from the C library, so the memory of scripts is never counted.
"""

import builtins
from collections.abc import Callable, Sequence
from typing import Any, Protocol

from msgspec import Struct

from hashslot.node.keyspace.database import Database
from hashslot.node.keyspace.size_ledger import SizeLedger
from hashslot.node.memory.client_census import ClientCensus
from hashslot.node.native.choice import prefer_native
from hashslot.node.state.node_io import NodeIO
from hashslot.node.types.documents.json import OPEN_DOCUMENTS

_UNSETTLED_MAX = 256
_BYTES_PER_OPEN_DOCUMENT = 256 * 1024
"""One document may be open for this much of `maxmemory`.

Python's allocator rarely returns the space of their many small values, and the text of closed documents cannot reuse it.
"""


class StreamBuffers(Struct, frozen=True):
    """The bytes in the replication backlog, in the unsent payloads of full syncs, and in the AOF's queue."""

    backlog: int
    payloads: int
    aof: int


class Accounting(Protocol):
    """How an engine counts and releases memory. `native_memory.py` has the native engine's implementation."""

    allocator_name: str
    counts_garbage: bool
    """Whether deleted values count until they have been freed."""
    baseline: int
    """The counted bytes that are not this node's: 0, unless a test has created other nodes in this process."""

    def count_data(self) -> int:
        """Return the bytes of the keys and values. Must not be called in the middle of a write command."""

    def count_buffers(self) -> int:
        """Return the bytes of the buffers for clients, replicas and the AOF that `count_data` leaves out."""

    def count_idle(self) -> int:
        """Return the bytes lost to fragmentation: the free gaps between the engine's allocations."""

    def recheck_documents(self) -> None:
        """Update the memory count after idle JSON documents have been converted from Python objects back to text."""

    def has_too_many_documents(self, limit: int) -> bool:
        """Return whether too many JSON documents are held parsed, rather than as text, for a `maxmemory` of `limit`."""

    def is_exhausted(self) -> bool:
        """Return whether the operating system has refused an allocation, and still has no memory to spare."""

    def release_step(self) -> bool:
        """Return a little free memory to the operating system, and return whether there is more to do."""


class LedgerAccounting:
    """The Python engine's accounting. It learns of changes as an incremental snapshot does: as a `Walker`."""

    allocator_name, counts_garbage, baseline = "python", False, 0

    def __init__(
        self,
        databases: Sequence[Database],
        census: ClientCensus,
        io: NodeIO,
        measure_stream: Callable[[], StreamBuffers],
        on_change: Callable[[], None],
        count_index_bytes: Callable[[], int],
    ) -> None:
        """Create the Python engine's memory counter, for the keys of `databases` and the client, replica and AOF buffers.

        `on_change` is called for the first change of a key since the last measurement. `count_index_bytes` returns the size
        of the search indexes.
        """
        self._databases, self._census, self._io, self._measure_stream = databases, census, io, measure_stream
        self._on_change, self._unsettled, self._count_index_bytes = on_change, 0, count_index_bytes
        for database in databases:
            database.walkers.append(self)

    def _list_ledgers(self) -> list[SizeLedger]:
        """Return each database's `SizeLedger`, the running total of the sizes of its keys and values."""
        return [database.data.ledger for database in self._databases]

    def count_data(self) -> int:
        """Return the bytes of the keys and values. Must not be called in the middle of a write command."""
        self._unsettled = 0
        return sum([ledger.settle() for ledger in self._list_ledgers()]) + self._count_index_bytes()

    def count_buffers(self) -> int:
        """Return the bytes of the buffers for clients, replicas and the AOF."""
        stream = self._measure_stream()
        self._census.update()
        return self._census.total_bytes + stream.backlog + stream.aof

    def recheck_documents(self) -> None:
        """Update the memory count after idle JSON documents have been converted from Python objects back to text."""
        for ledger in self._list_ledgers():
            ledger.recheck_documents()

    def has_too_many_documents(self, limit: int) -> bool:
        """Return whether too many JSON documents are held parsed, rather than as text, for a `maxmemory` of `limit`.

        One is allowed for every `_BYTES_PER_OPEN_DOCUMENT` bytes of `limit`.
        """
        return len(OPEN_DOCUMENTS) > limit // _BYTES_PER_OPEN_DOCUMENT

    def count_idle(self) -> int:
        """Return 0, because Python's allocator does not report its free space."""
        return 0

    def is_exhausted(self) -> bool:
        """Return False: on the Python engine, an allocation that the OS refuses fails only the command that made it."""
        return False

    def release_step(self) -> bool:
        """Return False, because Python's allocator releases memory by itself."""
        return False

    def before_change(self, database: Database, slot: int, key: bytes) -> None:
        """Subtract the size of `key`, which is about to change, and have it measured again after the running command."""
        database.data.ledger.subtract(slot, key)
        self._unsettled += 1
        if self._unsettled == 1:
            self._on_change()
        elif self._unsettled == _UNSETTLED_MAX:
            self._io.call_soon(self._settle)  # Measuring a tenth of a second's writes at once would stall the node.

    def _settle(self) -> None:
        """Bring the memory count up to date, by measuring the keys that have changed."""
        self.count_data()

    def before_flush(self, database: Database) -> None:
        """Report that memory use will change. The recorded sizes need no update, because they are dropped with the keys."""
        self._on_change()

    def before_swap(self, one: Database, other: Database) -> None:
        """Report that the data will change. The recorded sizes need no update, because SWAPDB moves them with the keys."""
        self._on_change()


def exclude_imports() -> None:
    """Keep the modules that this process imports on first use, such as Lua's and JSON's, out of `used_memory`.

    They are part of the program, and would take a large share of a small `maxmemory`.
    """
    pause_counting: Callable[[bool], None] | None = prefer_native("pause_counting", None)
    if pause_counting is None:
        return
    original = builtins.__import__

    def import_uncounted(*args: Any, **options: Any) -> Any:
        """Import a module as the `import` statement does, without counting what that allocates."""
        pause_counting(True)
        try:
            return original(*args, **options)
        finally:
            pause_counting(False)

    builtins.__import__ = import_uncounted
