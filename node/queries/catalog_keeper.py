"""Store a cluster node's catalog of search indexes, and announce it to the primaries that may lack it. No I/O.

`cluster/catalog.py` has the rules, and `catalog_exchange.py` the requests between nodes. A cluster that has never had an
index sends none of them.
"""

from collections.abc import Iterable
from functools import partial

from msgspec import Struct, msgpack

from hashslot.cluster.catalog import Catalog, Stamp, admit_loaded_catalog, choose_catalog_without_slots
from hashslot.cluster.synchronous.sync_queries import is_foreign
from hashslot.gossip.ids import NodeId
from hashslot.node.base.logs import log
from hashslot.node.dataset.rdb_saver import RdbSaver
from hashslot.node.replication.propagator import Propagator
from hashslot.node.replication.state import Replication
from hashslot.node.search.state import SearchState
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.core import NodeCore
from hashslot.node.state.node_io import PeerReply

_UNWRITABLE = int(SlowPathFlags.REPLICA | SlowPathFlags.LOADING | SlowPathFlags.OFFSET_FROZEN)
_ANNOUNCE_ATTEMPTS = 8
_FIRST_RETRY_DELAY_MS = 100


class CatalogRequest(Struct, frozen=True, omit_defaults=True):
    """The argument of FT._CATALOG.

    Attributes:
        stamp: That of the sender's catalog. The reply includes the receiver's if it is newer.
        catalog: The sender's catalog. Unless it is an offer, it only makes the receiver ask the voters for theirs.
        is_offer: `catalog` is the result of a change, which the receiver must accept or refuse.
        skips_scan: That change has the option SKIPINITIALSCAN.
        change: A command such as FT.CREATE, for the owner of slot 0 to run.
        is_committed: The sender is the only voter, and may be none by the time the receiver asks.
    """

    stamp: Stamp
    catalog: Catalog | None = None
    is_offer: bool = False
    skips_scan: bool = False
    change: list[bytes] = []
    is_committed: bool = False


class CatalogKeeper:
    """The cluster's side of `node.search.catalog`.

    Attributes:
        is_current: Every successful change has reached this node: it has compared catalogs since it became a voter.
        is_changing: This node is making a change, so the next one must wait.
        is_fetching: This node is comparing catalogs in the background.
        generation: Rises when the catalog is reset, which makes the answers to earlier requests obsolete.
        loaded: The catalog with which the node has started.
    """

    def __init__(
        self, core: NodeCore, search: SearchState, propagator: Propagator, replication: Replication, rdb_saver: RdbSaver
    ) -> None:
        """Create the keeper of this node's search index definitions (its catalog), which start out as possibly outdated."""
        self._core, self._search, self._propagator, self._replication = core, search, propagator, replication
        self._rdb_saver = rdb_saver
        self.is_current = self.is_changing = self.is_fetching = False
        self.generation = 0
        self.loaded = Catalog()
        self._loads_member_aof = False
        self._is_changed_locally = False
        """Whether the latest change was a command such as FT.CREATE. A cluster's own AOF has only FT._SETCATALOG."""
        self._holders: list[NodeId] = []
        """The nodes that needed the catalog when the slots last changed."""
        self._announcements: dict[NodeId, CatalogRequest] = {}
        """The request that is on its way to each node."""

    @property
    def can_write(self) -> bool:
        """Whether this node may add to its replication stream now."""
        return not self._core.flags.mask & _UNWRITABLE and not self._core.pause.is_active

    def set_changing(self, is_changing: bool) -> None:
        """Record whether this node is in the middle of changing the cluster's index definitions."""
        self.is_changing = is_changing

    def set_fetching(self, is_fetching: bool) -> None:
        """Record whether this node is fetching the other primaries' index definitions in the background."""
        self.is_fetching = is_fetching

    def on_data_loaded(self) -> None:
        """Check that the index definitions loaded at startup belong to this cluster, and reset their version if not.

        From now on, the version of each new set of definitions is saved in nodes.conf. A standalone server does neither.
        """
        search, cluster = self._search, self._core.cluster
        self.loaded = search.catalog
        if cluster is None:
            return
        self.loaded = self._admit_catalog()
        if self.loaded != search.catalog:
            if self.loaded.data:
                log.warning("The loaded search indexes are not from this cluster. Its own definitions will replace them.")
            search.install(self.loaded)
            self._record(cluster.catalog_stamp or Catalog().stamp)
        search.watch_catalog(lambda: self._core.io.call_later(0, self._record_installed))
        if cluster.catalog_stamp is None:
            self._record_installed()
        self._holders = []
        self.on_slots_changed()

    def _record_installed(self) -> None:
        """Save the version stamp of the current index definitions in nodes.conf, if it has changed and is not version 0.

        A lower version than before is saved too. That occurs after the cluster has lost its data.
        """
        catalog, cluster = self._search.catalog, self._core.cluster
        assert cluster is not None
        if catalog.version and catalog.stamp != cluster.catalog_stamp:
            self._record(catalog.stamp)

    def _admit_catalog(self) -> Catalog:
        """Return the search index definitions that were loaded from the data files, after checking where they come from.

        Their version is reset to 0 unless this cluster has committed them.
        """
        catalog, cluster = self._search.catalog, self._core.cluster
        assert cluster is not None
        return admit_loaded_catalog(catalog, cluster.catalog_stamp, cluster.shard_primary(cluster.myself).owns_slots)

    def _record(self, stamp: Stamp) -> None:
        """Save `stamp` in nodes.conf as the version of this cluster's index definitions.

        If a data file later holds definitions with a higher stamp, they are known to come from another cluster.
        """
        io, cluster = self._core.io, self._core.cluster
        assert cluster is not None
        io.run_cluster(lambda now_ms: cluster.operations.record_catalog(stamp, now_ms))

    def on_compared(self) -> None:
        """Mark the index definitions as up to date, after they have been compared with the other primaries'.

        This applies only to a primary with slots. If its definitions are provisional and it may write, it also commits
        them.
        """
        catalog, cluster = self._search.catalog, self._core.cluster
        assert cluster is not None
        self.is_current = cluster.myself.owns_slots
        if self.is_current and catalog.is_provisional and self.can_write:
            self.store(catalog.build_next(catalog.data))

    def on_stamp_seen(self, stamp: Stamp) -> None:
        """Mark this node's index definitions as outdated if `stamp`, the version of another node's, is newer.

        The next query then fetches the newest definitions first.
        """
        self.is_current &= stamp <= self._search.catalog.stamp

    def store(self, catalog: Catalog, *, skips_scan: bool = False) -> None:
        """Install `catalog` on this primary, and send it to the replicas and the AOF.

        With `skips_scan`, a new index does not index the existing keys.
        """
        core = self._core
        self._is_changed_locally = False
        self._search.install(catalog, skips_scan=skips_scan)
        self._rdb_saver.count_changes(1)
        command = [b"FT._SETCATALOG", b"%d" % catalog.version, catalog.data]
        if skips_scan:
            command.append(b"SKIPINITIALSCAN")
        self._propagator.propagate_within_shard(core.databases[0], command)
        core.io.call_later(0, self._replication.flush)

    def change_locally(self, data: bytes, skips_scan: bool) -> None:
        """Install the definitions in `data` on this node alone, as a standalone server does."""
        self._is_changed_locally = True
        self._search.install(self._search.catalog.build_next(data), skips_scan=skips_scan)

    def adopt(self, catalog: Catalog, *, skips_scan: bool = False) -> bool:
        """Replace this node's index definitions with `catalog`, if that is newer and the node may write.

        Returns whether the node's definitions are now at least as new as `catalog`.
        """
        if catalog.is_newer_than(self._search.catalog) and self.can_write:
            self.store(catalog, skips_scan=skips_scan and catalog.version == self._search.catalog.version + 1)
        return not catalog.is_newer_than(self._search.catalog)

    def on_slots_changed(self) -> None:
        """After slot owners have changed, send this node's index definitions to the primaries that may lack them.

        A node that already had slots sends them to new owners and migration targets. A node that has just got its first
        slots sends them to all owners, in case the previous owner failed before it could.
        """
        cluster = self._core.cluster
        assert cluster is not None
        if self._core.flags.mask & SlowPathFlags.LOADING:
            return
        myself = cluster.myself
        self.is_current &= myself.owns_slots
        earlier, self._holders = self._holders, [*cluster.slotmap.owners(), *cluster.slotmap.migrating.values()]
        if myself.is_primary and not myself.owns_slots:
            self._give_up_foreign_catalog()
        if myself.id in earlier:
            self.announce(node_id for node_id in self._holders if node_id not in earlier)
        elif myself.owns_slots:
            self.announce(self._holders)

    def _give_up_foreign_catalog(self) -> None:
        """On a primary without slots, drop index definitions that may be from another cluster, or reset their version.

        Otherwise they could overwrite the definitions of a cluster that this node joins.
        """
        core, cluster = self._core, self._core.cluster
        assert cluster is not None
        is_joining_empty = bool(self._holders) and not len(core.databases[0])
        own = self._search.catalog
        kept = choose_catalog_without_slots(own, is_alone=len(cluster.members) == 1, is_joining_empty=is_joining_empty)
        if kept != own and cluster.is_confirmed:
            self.store(kept)
            self._record(Catalog().stamp)

    def expect_member_aof(self) -> None:
        """Make this standalone server load a cluster node's AOF, which has its own entry if a flush drops the indexes."""
        self._loads_member_aof = True

    def on_flush(self) -> None:
        """Drop all index definitions after FLUSHALL or FLUSHDB.

        In a running cluster, only the owner of slot 0 does this. Any other node marks its definitions as possibly outdated.
        """
        core, cluster = self._core, self._core.cluster
        if not self._search.catalog.data:
            return
        empty = self._search.catalog.build_next(b"")
        is_loading = core.flags.mask & SlowPathFlags.LOADING
        if self._loads_member_aof and not self._is_changed_locally:
            return
        if cluster is None or (is_loading and (self._is_changed_locally or self._admit_catalog().is_provisional)):
            self._search.install(empty)  # A standalone server's replicas and AOF have only the flush itself.
        elif cluster.slot_owner(0) is cluster.myself and not core.context.client.is_primary:
            self.store(empty)
            self.announce(cluster.slotmap.owners())
        else:
            self.is_current = False  # A client flushes all primaries, and then expects no index on any of them.

    def on_cluster_reset(self) -> None:
        """Drop the search index definitions after CLUSTER RESET, because they belong to the cluster that this node left."""
        self.cancel_exchanges()
        if self._search.catalog != Catalog():
            self.store(Catalog())
            self._record(Catalog().stamp)

    def cancel_exchanges(self) -> None:
        """Abandon all exchanges of index definitions with other nodes, because this node's definitions are being reset."""
        self.generation += 1
        self._announcements.clear()

    def announce(self, node_ids: Iterable[NodeId], catalog: Catalog | None = None) -> None:
        """Send the search index definitions `catalog` to the other hashslot nodes among `node_ids`, in the background.

        By default, this node's own definitions are sent.
        """
        catalog, cluster = catalog or self._search.catalog, self._core.cluster
        assert cluster is not None
        if catalog == Catalog():
            return
        is_only_voter = cluster.myself.owns_slots and cluster.slotmap.owner_count == 1
        request = CatalogRequest(catalog.stamp, catalog, is_committed=is_only_voter)
        for node_id in node_ids:
            if node_id not in self._announcements or self._announcements[node_id].catalog != catalog:
                self._announcements[node_id] = request
                self._send_announcement(node_id, request, 0)

    def _send_announcement(self, node_id: NodeId, request: CatalogRequest, attempt: int) -> None:
        """Send `request`, which announces this node's index definitions, to the node `node_id`.

        Nothing is sent if a newer announcement has replaced it, `attempt` has reached the limit, or `node_id` is not
        another hashslot node of the cluster.
        """
        cluster = self._core.cluster
        assert cluster is not None
        if self._announcements.get(node_id) is not request:
            return
        member = cluster.members.get(node_id)
        if member is None or member is cluster.myself or is_foreign(member) or attempt == _ANNOUNCE_ATTEMPTS:
            del self._announcements[node_id]
            return
        args = [b"FT._CATALOG", msgpack.encode(request)]
        self._core.io.send_to_peer(node_id, args, partial(self._on_announced, node_id, request, attempt))

    def _on_announced(self, node_id: NodeId, request: CatalogRequest, attempt: int, reply: PeerReply) -> None:
        """Handle the `reply` of `node_id` to an announcement of index definitions. Retry with backoff if it has failed."""
        if not isinstance(reply, bytes):
            retry = partial(self._send_announcement, node_id, request, attempt + 1)
            self._core.io.call_later(_FIRST_RETRY_DELAY_MS << attempt, retry)
        elif self._announcements.get(node_id) is request:
            del self._announcements[node_id]
