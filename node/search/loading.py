"""Restore the catalog and the indexes when a node loads RDB data. No I/O."""

from __future__ import annotations

from hashslot.cluster.catalog import Catalog
from hashslot.node.persistence.catalog import CATALOG_AUX_FIELD
from hashslot.node.persistence.records import AuxField, ModuleAux, RdbRecord
from hashslot.node.search.state import SearchState


class CatalogLoader:
    """Serves the loaders of RDB files, AOF bases and full syncs, which need not know what an index is."""

    def __init__(self, search: SearchState) -> None:
        """Create the loader for a node's `search` state."""
        self._search = search

    def read(self, record: RdbRecord) -> Catalog | None:
        """Return the catalog that `record` holds, in hashslot's form or in Redis's, or None if it holds none.

        Raises: RdbError if hashslot's form is malformed.
        """
        if type(record) is AuxField and record.name == CATALOG_AUX_FIELD:
            from hashslot.node.search.stored_definitions import parse_catalog_field

            return parse_catalog_field(record.value)
        if type(record) is ModuleAux:
            from hashslot.node.search.stored_definitions import convert_redis_indexes

            return convert_redis_indexes(record)
        return None

    def restore(self, catalog: Catalog) -> None:
        """Install `catalog`, and index all keys again, because loading them has not notified the indexes."""
        self._search.install(catalog)
        self._search.rebuild()
