"""The catalog: the definitions of all search indexes, with one version number, and the rules by which a cluster changes it.

The catalog is small, so it is always sent whole. The owner of slot 0 makes one change at a time. It first adopts the newest
catalog of all primaries with slots, and then offers them the next version. The change succeeds once all have stored it,
so it is lost only if every shard loses it.

A primary accepts one offer per version. If two nodes both believe that they own slot 0, at most one of their changes
succeeds. A change that fails midway may still spread from the voters that have stored it.

Versions order only the changes of one cluster. Two rules keep any other catalog from replacing its definitions:

- A node adopts a catalog only from a voter that every other voter regards as one (`CatalogRound`). A primary that has been
  replaced may hold changes, such as a FLUSHALL, that are lost with its last writes.
- A data file may come from another server or cluster, so nodes.conf records the last catalog that the node has stored in
  this one. Any newer catalog in a data file gets version 0 (`admit_loaded_catalog`), as does that of a node without a
  cluster. Such definitions last only if the cluster has committed none.
"""

from collections.abc import Collection
from functools import lru_cache
from zlib import crc32

from msgspec import Struct

from hashslot.gossip.ids import NodeId

Stamp = tuple[int, int]
"""A catalog's version and checksum. The catalog with the higher stamp is the newer one."""

RETRY_DELAY_MS = 50


class Catalog(Struct, frozen=True):
    """One version of the definitions. `data` is encoded by `node/search/definitions.py`, and empty if there are none."""

    version: int = 0
    data: bytes = b""

    @property
    def stamp(self) -> Stamp:
        """The (version, checksum) pair by which nodes compare their search index definitions without sending them."""
        return self.version, _compute_checksum(self.data)

    @property
    def is_provisional(self) -> bool:
        """Whether this catalog holds search index definitions that the cluster has not committed (version 0)."""
        return not self.version and bool(self.data)

    def is_newer_than(self, other: Catalog) -> bool:
        """Return whether these search index definitions supersede `other`, comparing versions and then checksums."""
        return self.stamp > other.stamp

    def accepts_offer(self, offer: Catalog) -> bool:
        """Return whether the search index catalog `offer` may replace this one: it is identical, or has a higher version."""
        return offer.version > self.version or offer == self

    def build_next(self, data: bytes) -> Catalog:
        """Return a catalog with the next version number and the search index definitions `data`."""
        return Catalog(self.version + 1, data)


@lru_cache(maxsize=2)
def _compute_checksum(data: bytes) -> int:
    """Return the checksum of `data`. It is cached, because every query sends it."""
    return crc32(data)


def admit_loaded_catalog(loaded: Catalog, recorded: Stamp | None, shard_has_slots: bool) -> Catalog:
    """Return the catalog `loaded` from the data files, reset to version 0 unless this cluster has committed it.

    It counts as committed if it is no newer than the stamp `recorded` in nodes.conf. `recorded` is None if the node has
    never had an index in this cluster, or an older version wrote nodes.conf. `shard_has_slots` then decides.
    """
    is_committed = shard_has_slots if recorded is None else loaded.stamp <= recorded
    return loaded if is_committed else Catalog(0, loaded.data)


def choose_catalog_without_slots(own: Catalog, *, is_alone: bool, is_joining_empty: bool) -> Catalog:
    """Return the search index definitions (catalog) that a primary without slots should use instead of its `own`.

    `is_alone` means that the node may still join any cluster, so its definitions get version 0. `is_joining_empty` means
    that it has no keys and knows nodes with slots, so it drops definitions that the cluster has not committed.
    """
    if is_alone:
        return Catalog(0, own.data)
    return Catalog() if is_joining_empty and own.is_provisional else own


class VoterAnswer(Struct, frozen=True):
    """A voter's `catalog`, and the `voters` that it knows."""

    catalog: Catalog
    voters: Collection[NodeId]


class CatalogRound:
    """One request to all primaries with slots. If they change meanwhile, as in a failover, the new ones are asked too."""

    def __init__(self) -> None:
        """Begin collecting the voters' search index catalogs, with no node asked yet."""
        self._answers: dict[NodeId, VoterAnswer] = {}
        self._awaited: set[NodeId] = set()
        self._retry_ms: dict[NodeId, int] = {}

    def choose_receivers(self, voters: Collection[NodeId], now_ms: int) -> list[NodeId]:
        """Return the `voters` to send the search index catalog request to now, and mark them as awaited.

        These have not answered, and have no pending request or retry delay. The caller must report each one's outcome to
        `on_answer` or `on_failure`.
        """
        missing = [node for node in self.list_missing(voters) if node not in self._awaited]
        due = [node for node in missing if self._retry_ms.get(node, now_ms) <= now_ms]
        self._awaited.update(due)
        return due

    def on_answer(self, node: NodeId, answer: VoterAnswer) -> None:
        """Record the `answer` of the primary `node`, which holds its search index catalog, and stop waiting for it."""
        self._awaited.remove(node)
        self._answers[node] = answer

    def on_failure(self, node: NodeId, now_ms: int) -> None:
        """Record that `node` has not answered the request for its search index catalog, and schedule a retry."""
        self._awaited.remove(node)
        self._retry_ms[node] = now_ms + RETRY_DELAY_MS

    def list_missing(self, voters: Collection[NodeId]) -> list[NodeId]:
        """Return the `voters` that have not answered. The round is complete when there are none."""
        return [node for node in voters if node not in self._answers]

    def is_disputed(self, node: NodeId) -> bool:
        """Return whether some node's answer omits `node` from its list of voters, a sign that `node` has been replaced."""
        return any(answer.voters and node not in answer.voters for answer in self._answers.values())

    def choose_newest(self, voters: Collection[NodeId]) -> Catalog | None:
        """Return the newest search index catalog that any of `voters` has sent.

        Returns None if each node that has sent it is missing from some answer's list of voters, and so may have been
        replaced.
        """
        catalogs = {node: answer.catalog for node, answer in self._answers.items() if node in voters}
        newest = max(catalogs.values(), key=lambda catalog: catalog.stamp, default=Catalog())
        holders = [node for node, catalog in catalogs.items() if catalog == newest]
        return None if newest != Catalog() and all(map(self.is_disputed, holders)) else newest
