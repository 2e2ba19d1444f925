"""The catalog of search indexes in RDB data. Only the definitions are saved, and indexes are rebuilt after loading. No I/O.

Redis saves them as module data, which a server without that module refuses to load. An aux field is skipped instead.
"""

from hashslot.cluster.catalog import Catalog

CATALOG_AUX_FIELD = b"hashslot-catalog"
"""Its value is the catalog's version in decimal, a space, and the catalog's data."""


def build_catalog_fields(catalog: Catalog) -> list[tuple[bytes, bytes | int]]:
    """Return the RDB aux fields that store the search index definitions `catalog`; [] if none was ever defined."""
    return [(CATALOG_AUX_FIELD, b"%d %b" % (catalog.version, catalog.data))] if catalog != Catalog() else []
