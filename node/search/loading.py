"""Find the catalog of search indexes in RDB data. No I/O."""

from hashslot.cluster.catalog import Catalog
from hashslot.node.persistence.catalog import CATALOG_AUX_FIELD
from hashslot.node.persistence.records import AuxField, ModuleAux, RdbRecord


def read_catalog(record: RdbRecord) -> Catalog | None:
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
