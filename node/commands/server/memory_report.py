"""A breakdown of memory use, shared by INFO memory and the MEMORY command."""

import sys
from typing import TYPE_CHECKING

from msgspec import Struct

from hashslot.node.memory.clients import estimate_client_memory
from hashslot.node.memory.process import read_resident_bytes

if TYPE_CHECKING:
    from hashslot.node.assembly.node import Node


class MemoryReport(Struct, frozen=True):
    """A snapshot of the node's memory use, in bytes.

    Attributes:
        startup: The part of `used` that the program itself takes. Always 0, because the program is not counted.
        idle: Memory that is free between the entries of the native heap, available for reuse.
        scripts, libraries: The source text of the cached scripts, and of the function libraries.
        tables: The size of the hash tables of each non-empty database.
        uncounted: Memory exempt from `maxmemory`.
    """

    used: int
    peak: int
    resident: int
    startup: int
    idle: int
    backlog: int
    replicas: int
    clients: int
    scripts: int
    libraries: int
    tables: dict[int, int]
    uncounted: int

    @property
    def overhead(self) -> int:
        """The bytes used for everything but keys and values: buffers, scripts and hash tables."""
        buffers = self.backlog + self.replicas + self.clients
        return min(self.used, buffers + self.scripts + self.libraries + sum(self.tables.values()))

    @property
    def dataset(self) -> int:
        """The bytes used by keys and values: the used memory minus `overhead`."""
        return self.used - self.overhead

    @property
    def dataset_percent(self) -> float:
        """The bytes used by keys and values, as a percentage of the used memory."""
        return min(100.0, 100 * self.dataset / max(1, self.used))

    @property
    def peak_percent(self) -> float:
        """The used memory as a percentage of its peak."""
        return 100 * self.used / max(1, self.peak)


def build_memory_report(node: Node) -> MemoryReport:
    """Measure the node's memory now, and return its totals and their breakdown (clients, backlog, scripts ...)."""
    memory = node.memory
    memory.measure()  # This updates the census.
    replicas = sum(map(estimate_client_memory, node.census.replicas))
    return MemoryReport(
        used=memory.used,
        peak=memory.peak,
        resident=read_resident_bytes(),
        startup=0,
        idle=memory.accounting.count_idle(),
        backlog=0 if node.replication.backlog is None else node.replication.backlog.length,
        replicas=replicas,
        clients=node.census.total_bytes - replicas,
        scripts=node.scripts.source_bytes,
        libraries=node.libraries.source_bytes,
        tables={each.index: sys.getsizeof(each.data) for each in node.databases if each.data and len(each)},
        uncounted=memory.uncounted_bytes,
    )
