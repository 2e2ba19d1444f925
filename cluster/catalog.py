"""The catalog: the definitions of all search indexes, with one version number, and the rules by which a cluster changes it.

The catalog is small, so it is always sent whole. The owner of slot 0 makes one change at a time. It first adopts the newest
catalog of all primaries with slots, and then offers them the next version. The change succeeds once all have stored it,
so it is lost only if every shard loses it.

A primary accepts one offer per version. If two nodes both believe that they own slot 0, at most one of their changes
succeeds. A change that fails midway may still spread, because a node adopts any newer catalog that it sees.
"""

from __future__ import annotations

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
        """The value by which nodes compare their catalogs without sending them."""
        return self.version, _compute_checksum(self.data)

    def is_newer_than(self, other: Catalog) -> bool:
        """Return whether a node that has `other` should adopt this catalog."""
        return self.stamp > other.stamp

    def accepts_offer(self, offer: Catalog) -> bool:
        """Return whether a primary that has this catalog accepts `offer` as the result of a change."""
        return offer.version > self.version or offer == self

    def build_next(self, data: bytes) -> Catalog:
        """Return the version that follows this one, with the definitions `data`."""
        return Catalog(self.version + 1, data)


@lru_cache(maxsize=2)
def _compute_checksum(data: bytes) -> int:
    """Return the checksum of `data`. It is cached, because every query sends it."""
    return crc32(data)


class CatalogRound:
    """One request to all primaries with slots. If they change meanwhile, as in a failover, the new ones are asked too."""

    def __init__(self) -> None:
        """Begin a round in which no node has been asked."""
        self._answered: set[NodeId] = set()
        self._awaited: set[NodeId] = set()
        self._retry_ms: dict[NodeId, int] = {}

    def choose_receivers(self, voters: Collection[NodeId], now_ms: int) -> list[NodeId]:
        """Return the `voters` to send the request to now. Report each to `on_answer` or `on_failure`."""
        missing = [node for node in self.list_missing(voters) if node not in self._awaited]
        due = [node for node in missing if self._retry_ms.get(node, now_ms) <= now_ms]
        self._awaited.update(due)
        return due

    def on_answer(self, node: NodeId) -> None:
        """Record that `node` has answered as a primary."""
        self._awaited.remove(node)
        self._answered.add(node)

    def on_failure(self, node: NodeId, now_ms: int) -> None:
        """Record that `node` is unreachable, or cannot answer now."""
        self._awaited.remove(node)
        self._retry_ms[node] = now_ms + RETRY_DELAY_MS

    def list_missing(self, voters: Collection[NodeId]) -> list[NodeId]:
        """Return the `voters` that have not answered. The round is complete when there are none."""
        return [node for node in voters if node not in self._answered]
