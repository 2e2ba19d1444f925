"""Count the bytes of a node's data. Each engine has its own way, and neither needs support from a command or a type.

The native engine counts at the allocator: its own heap, and every allocation that Python makes after startup
(`store/python_allocator.h`). That includes the buffers that Python holds for clients, replicas and the AOF.

The Python engine cannot hook the allocator. It measures each key after it has changed (`engine/size_ledger.py`), and
adds the sizes of the buffers.

Lua allocates from the C library, so the memory of scripts is never counted.
"""

from __future__ import annotations

import _tracemalloc
import builtins
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from hashslot.node.engine.choice import NATIVE
from hashslot.node.engine.keyspace import Database
from hashslot.node.engine.size_ledger import SizeLedger
from hashslot.node.memory.clients import estimate_client_memory

if NATIVE:
    from hashslot.node.engine.native import core

if TYPE_CHECKING:
    from hashslot.node.memory.interfaces import Node

_NATIVE_INPUT_MAX = 1 << 19
"""The native engine keeps longer input in a Python object, which its allocator has already counted."""
_UNSETTLED_MAX = 256


def exclude_imports() -> None:
    """Keep the modules that this process imports on first use, such as Lua's and JSON's, out of `used_memory`.

    They are part of the program, and would take a large share of a small `maxmemory`.
    """
    original = builtins.__import__

    def import_uncounted(*args: Any, **options: Any) -> Any:
        """Import a module as the `import` statement does, without counting what that allocates."""
        core.pause_counting(True)
        try:
            return original(*args, **options)
        finally:
            core.pause_counting(False)

    if NATIVE:
        builtins.__import__ = import_uncounted


class AllocatorAccounting:
    """The native engine's accounting.

    Attributes:
        baseline: The counted bytes that are not this node's: 0, unless a test has created other nodes in this process.
    """

    def __init__(self, node: Node) -> None:
        """Start counting Python's allocations."""
        self._node = node
        core.count_python_allocations(_tracemalloc.is_tracing())
        self.baseline = core.allocated_bytes()

    def count_data(self) -> int:
        """Return the bytes of the keys and values, and of everything else that Python holds for the node."""
        allocated = core.allocated_bytes()
        if allocated < self.baseline:
            self.baseline = allocated
        return allocated - self.baseline

    def count_buffers(self) -> int:
        """Return the bytes of the buffers that `count_data` leaves out: those of the native engine's sockets."""
        return sum(
            [client.output_bytes + min(client.query_bytes, _NATIVE_INPUT_MAX) for client in self._node.clients.values()]
        )


class LedgerAccounting:
    """The Python engine's accounting. It learns of changes as an incremental snapshot does: as a `Walker`."""

    def __init__(self, node: Node, on_change: Callable[[], None]) -> None:
        """Observe all databases of `node`. `on_change` is called when a key changes while no change is unmeasured."""
        self._node, self._on_change = node, on_change
        self._unsettled = 0
        for database in node.databases:
            database.walkers.append(self)

    def _list_ledgers(self) -> list[SizeLedger]:
        """Return the ledger of each database."""
        return [database.data.ledger for database in self._node.databases]

    def count_data(self) -> int:
        """Return the bytes of the keys and values. Must not be called in the middle of a write command."""
        self._unsettled = 0
        return sum([ledger.settle() for ledger in self._list_ledgers()])

    def count_buffers(self) -> int:
        """Return the bytes of the buffers for clients, replicas and the AOF."""
        node, backlog = self._node, self._node.replication.backlog
        clients = sum(map(estimate_client_memory, node.clients.values()))
        return clients + (0 if backlog is None else backlog.length) + node.aof.writer.queued

    def recheck_documents(self) -> None:
        """Take into account that JSON documents have been closed."""
        for ledger in self._list_ledgers():
            ledger.recheck_documents()

    def before_change(self, database: Database, slot: int, key: bytes) -> None:
        """Have `key` measured again after the running command."""
        database.data.ledger.subtract(slot, key)
        self._unsettled += 1
        if self._unsettled == 1:
            self._on_change()
        elif self._unsettled == _UNSETTLED_MAX:
            self._node.io.call_soon(self._settle)  # Measuring a tenth of a second's writes at once would stall the node.

    def _settle(self) -> None:
        """Measure the changed keys."""
        self.count_data()

    def before_flush(self, database: Database) -> None:
        """Note the change. The ledger is dropped together with the keys."""
        self._on_change()

    def before_swap(self, one: Database, other: Database) -> None:
        """Note the change. Each ledger moves together with its keys."""
        self._on_change()
