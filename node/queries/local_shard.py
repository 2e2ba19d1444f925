"""Knows whether this node holds keys outside its own slots, which a query must leave out. No I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING

from hashslot.cluster.slotmap import ALL_SLOTS

if TYPE_CHECKING:
    from hashslot.cluster.machine import ClusterMachine
    from hashslot.node.engine.keyspace import Database


class LocalShard:
    """Spares most queries the check of each key's slot."""

    def __init__(self, cluster: ClusterMachine | None, database: Database) -> None:
        """Watch `database`, the only one of a cluster node."""
        self._cluster, self._database = cluster, database
        self._checked_version = -1
        self._has_stray_keys = False

    @property
    def is_receiving_keys(self) -> bool:
        """Whether the node holds, or may at any time get, keys of a migration."""
        return bool(self._database.hidden or (self._cluster is not None and self._cluster.slotmap.importing))

    def holds_only(self, slots: int) -> bool:
        """Return whether all of this primary's keys are in `slots`, a bitmask of slots that it owns."""
        assert self._cluster is not None
        slotmap, myself = self._cluster.slotmap, self._cluster.myself.id
        if slots == ALL_SLOTS:
            return True
        if slots != slotmap.bits(myself) or self.is_receiving_keys:
            return False
        if self._checked_version != slotmap.version:  # Only an aborted migration or a lost slot leaves keys behind.
            get_keys = self._database.slots.__getitem__
            count = sum(sum(map(len, map(get_keys, range(first, last + 1)))) for first, last in slotmap.ranges_of(myself))
            self._checked_version, self._has_stray_keys = slotmap.version, count != len(self._database.data)
        return not self._has_stray_keys
