"""Store a cluster node's catalog of search indexes, and pass it to the primaries that may lack it. No I/O.

`cluster/catalog.py` has the rules, and `catalog_exchange.py` the requests between nodes. A cluster that has never had an
index sends none of them.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import TYPE_CHECKING

from msgspec import Struct, msgpack

from hashslot.cluster.catalog import Catalog, Stamp
from hashslot.cluster.sync_queries import is_foreign
from hashslot.node.engine.client import SlowPathFlags

if TYPE_CHECKING:
    from hashslot.gossip.ids import NodeId
    from hashslot.node.engine.node_io import PeerReply
    from hashslot.node.runtime.node import Node

_UNWRITABLE = int(SlowPathFlags.REPLICA | SlowPathFlags.LOADING)
_ANNOUNCE_ATTEMPTS = 8
_FIRST_RETRY_DELAY_MS = 100


class CatalogRequest(Struct, frozen=True, omit_defaults=True):
    """The argument of FT._CATALOG.

    Attributes:
        stamp: That of the sender's catalog. The reply includes the receiver's if it is newer.
        catalog: A catalog for the receiver to adopt if it is newer.
        is_offer: `catalog` is the result of a change, which the receiver must accept or refuse.
        skips_scan: That change has the option SKIPINITIALSCAN.
        change: A command such as FT.CREATE, for the owner of slot 0 to run.
    """

    stamp: Stamp
    catalog: Catalog | None = None
    is_offer: bool = False
    skips_scan: bool = False
    change: list[bytes] = []


class CatalogKeeper:
    """The cluster's side of `node.search.catalog`.

    Attributes:
        is_current: Every successful change has reached this node: it has compared catalogs since it became a voter.
        is_changing: This node is making a change, so the next one must wait.
    """

    def __init__(self, node: Node) -> None:
        """Start with a catalog that may be outdated."""
        self._node = node
        self.is_current = self.is_changing = False
        self._holders: list[NodeId] = []
        """The nodes that needed the catalog when the slots last changed."""
        self._announcements: dict[NodeId, Catalog] = {}
        """The catalog that is on its way to each node."""

    @property
    def can_write(self) -> bool:
        """Whether this node may add to its replication stream now."""
        return not self._node.flags.mask & _UNWRITABLE and not self._node.pause.is_active

    def set_changing(self, is_changing: bool) -> None:
        """Record that a change begins or has ended."""
        self.is_changing = is_changing

    def on_compared(self) -> None:
        """Record that this node has a catalog as new as that of every voter."""
        self.is_current = self._node.cluster is not None and self._node.cluster.myself.is_voter

    def store(self, catalog: Catalog, *, skips_scan: bool = False) -> None:
        """Install `catalog` on this primary, and send it to the replicas and the AOF."""
        node = self._node
        node.search.install(catalog, skips_scan=skips_scan)
        node.rdb_saver.count_changes(1)
        command = [b"FT._SETCATALOG", b"%d" % catalog.version, catalog.data, *[b"SKIPINITIALSCAN"] * skips_scan]
        node.propagator.propagate_within_shard(node.databases[0], command)
        node.io.call_later(0, node.replication.flush)

    def adopt(self, catalog: Catalog, *, skips_scan: bool = False) -> bool:
        """Store `catalog` if it is newer and this node may write. Return whether its own is now at least as new."""
        if catalog.is_newer_than(self._node.search.catalog) and self.can_write:
            self.store(catalog, skips_scan=skips_scan and catalog.version == self._node.search.catalog.version + 1)
        return not catalog.is_newer_than(self._node.search.catalog)

    def on_slots_changed(self) -> None:
        """Pass the catalog to the nodes that have become voters or are about to, if this node is or just was a voter."""
        cluster = self._node.cluster
        assert cluster is not None
        self.is_current &= cluster.myself.is_voter
        earlier, self._holders = self._holders, [*cluster.slotmap.owners(), *cluster.slotmap.migrating.values()]
        if self._node.search.catalog.version and cluster.myself.id in (*earlier, *self._holders):
            self.announce(node_id for node_id in self._holders if node_id not in earlier)

    def on_flush(self) -> None:
        """Drop all definitions after FLUSHALL or FLUSHDB, unless that is another node's task."""
        node, cluster = self._node, self._node.cluster
        if not node.search.catalog.data:
            return
        empty = node.search.catalog.build_next(b"")
        if cluster is None:
            node.search.install(empty)  # The replicas and the AOF get the flush itself.
        elif cluster.slot_owner(0) is cluster.myself and not node.context.client.is_primary:
            self.store(empty)
            self.announce(cluster.slotmap.owners())
        else:
            self.is_current = False  # A client flushes all primaries, and then expects no index on any of them.

    def on_cluster_reset(self) -> None:
        """Forget the catalog of the cluster that this node has left."""
        self._announcements.clear()
        if self._node.search.catalog.version:
            self.store(Catalog())

    def announce(self, node_ids: Iterable[NodeId], catalog: Catalog | None = None) -> None:
        """Send `catalog`, by default this node's, to the other hashslot nodes among `node_ids`, in the background."""
        catalog = catalog or self._node.search.catalog
        for node_id in node_ids if catalog.version else ():
            if self._announcements.get(node_id) != catalog:
                self._announcements[node_id] = catalog
                self._send_announcement(node_id, catalog, 0)

    def _send_announcement(self, node_id: NodeId, catalog: Catalog, attempt: int) -> None:
        """Send `catalog` to `node_id`, unless another has superseded it or there is no point in trying."""
        cluster = self._node.cluster
        assert cluster is not None
        if self._announcements.get(node_id) is not catalog:
            return
        member = cluster.members.get(node_id)
        if member is None or member is cluster.myself or is_foreign(member) or attempt == _ANNOUNCE_ATTEMPTS:
            del self._announcements[node_id]
            return
        request = [b"FT._CATALOG", msgpack.encode(CatalogRequest(catalog.stamp, catalog))]
        self._node.io.send_to_peer(node_id, request, partial(self._on_announced, node_id, catalog, attempt))

    def _on_announced(self, node_id: NodeId, catalog: Catalog, attempt: int, reply: PeerReply) -> None:
        """End an announcement that has succeeded, or repeat it after a growing delay."""
        if not isinstance(reply, bytes):
            retry = partial(self._send_announcement, node_id, catalog, attempt + 1)
            self._node.io.call_later(_FIRST_RETRY_DELAY_MS << attempt, retry)
        elif self._announcements.get(node_id) is catalog:
            del self._announcements[node_id]
