"""This node as the shard of a query: the subsystems that a query uses, and the keys that it must leave out. No I/O."""

from collections.abc import Callable, Collection

from msgspec import Struct

from hashslot.cluster.slotmap import ALL_SLOTS
from hashslot.node.dataset.rdb_saver import RdbSaver
from hashslot.node.memory.working import WorkingMemory
from hashslot.node.migration.key_migration import KeyMigrator
from hashslot.node.queries.catalog_keeper import CatalogKeeper
from hashslot.node.queries.lanes import PeerLanes
from hashslot.node.replication.propagator import Propagator
from hashslot.node.replication.state import Replication
from hashslot.node.search.state import SearchState
from hashslot.node.state.core import NodeCore


class LocalShard(Struct, eq=False):
    """The parts of a node on which queries run.

    Attributes:
        paused_slots: The slots that an atomic migration is handing over.
        check_writable: Raises CommandError if the node would refuse DEL.
    """

    core: NodeCore
    search: SearchState
    catalog_keeper: CatalogKeeper
    memory: WorkingMemory
    propagator: Propagator
    replication: Replication
    rdb_saver: RdbSaver
    key_transit: KeyMigrator
    paused_slots: Collection[int]
    check_writable: Callable[[], None]
    lanes: PeerLanes
    _checked_version: int = -1
    _has_stray_keys: bool = False

    @property
    def is_receiving_keys(self) -> bool:
        """Whether the node holds, or may at any time get, keys of a migration."""
        return bool(self.core.databases[0].hidden or (self.core.cluster is not None and self.core.cluster.slotmap.importing))

    def holds_only(self, slots: int) -> bool:
        """Return whether all of this primary's keys are in `slots`, a bitmask of slots that it owns."""
        assert self.core.cluster is not None
        slotmap, myself = self.core.cluster.slotmap, self.core.cluster.myself.id
        if slots == ALL_SLOTS:
            return True
        if slots != slotmap.bits(myself) or self.is_receiving_keys:
            return False
        if self._checked_version != slotmap.version:  # Only an aborted migration or a lost slot leaves keys behind.
            get_keys = self.core.databases[0].slots.__getitem__
            count = sum(sum(map(len, map(get_keys, range(first, last + 1)))) for first, last in slotmap.ranges_of(myself))
            self._checked_version, self._has_stray_keys = slotmap.version, count != len(self.core.databases[0].data)
        return not self._has_stray_keys
