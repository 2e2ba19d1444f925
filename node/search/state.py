"""A node's catalog, and its indexes once it has any. No I/O."""

from __future__ import annotations

from hashslot.cluster.catalog import Catalog


class SearchState:
    """Holds the catalog, and keeps the indexes in line with it."""

    def __init__(self) -> None:
        """Start without any index."""
        self.catalog = Catalog()
        self.needs_scan = False

    def install(self, catalog: Catalog, *, skips_scan: bool = False) -> None:
        """Make `catalog` the current one, without propagating it. New indexes get the existing keys, unless `skips_scan`."""
        self.catalog = catalog

    def rebuild(self) -> None:
        """Index all keys again. Call this after keys were stored without notifying the observers."""
        self.needs_scan = True
