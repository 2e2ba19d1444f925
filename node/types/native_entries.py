"""Converts small collections to and from the bytes that the native keyspace stores inline, without a Python object.

`node/native/store/packed.h` defines the formats. Each type's module has a `pack_*` and an `unpack_*` function.
Packing returns None if the value needs more than the inline format can hold, such as field expiry times, consumer
groups or a large encoding. A value loaded from a file is first converted to the encoding that the settings require.
"""

from typing import Any

from hashslot.node.native import core
from hashslot.node.types import vector_set
from hashslot.node.types.documents.json import OPEN_DOCUMENTS, OPEN_DOCUMENTS_KEPT, Json
from hashslot.node.types.field_expiries import set_expiry_table_class
from hashslot.node.types.hash import Hash, pack_hash, unpack_hash
from hashslot.node.types.list import List, pack_list, unpack_list
from hashslot.node.types.set import Set, pack_set, unpack_set
from hashslot.node.types.streams.stream import Stream, pack_stream, unpack_stream
from hashslot.node.types.tables import field_tables, native_tables
from hashslot.node.types.tables.expiry_tables import NativeExpiryTable
from hashslot.node.types.zset import ZSet, pack_zset, unpack_zset

_JSON_VALUES_MAX = 256
_BYTES_PER_OPEN_DOCUMENT = 512 * 1024
"""One document may stay open for this much of `maxmemory`. The fast path evicts keys without closing any first."""


def pack_json(value: Json, limits: Any) -> bytes | None:
    """Return the text of a JSON document, which the native engine stores directly in its key table.

    Return None if the document is currently held as parsed values and is not tiny. It may still be in use, and parsing it
    again would be expensive.
    """
    while limits.maxmemory and len(OPEN_DOCUMENTS) > max(OPEN_DOCUMENTS_KEPT, limits.maxmemory // _BYTES_PER_OPEN_DOCUMENT):
        OPEN_DOCUMENTS.close_oldest()
    value.close(_JSON_VALUES_MAX)
    return value.text


def unpack_json(data: bytes) -> Json:
    """Rebuild a `Json` document from `data`, the JSON text that the native engine stores, without parsing it."""
    return Json(text=data)


def get_table(value: object) -> object:
    """Return the native table that holds all of a hash, set or sorted set, if its encoding is settled. Otherwise None."""
    if type(value) is Hash:
        return value.store if value.table and value.expiries is None else None
    if type(value) is Set:
        return value.store if value.table and not value.loaded else None
    return value.get_skiplist_table() if type(value) is ZSet else None


def create_large_value(kind: type) -> Hash | Set | ZSet:
    """Return an empty hash, set or sorted set in the hashtable or skiplist encoding, for C code to fill its table."""
    if kind is Hash:
        hash_value = Hash({})
        hash_value.store, hash_value.table = core.FieldTable(), True
        return hash_value
    if kind is Set:
        return Set(core.FieldTable(), table=True)
    zset = ZSet.from_loaded_table(native_tables.NativeScoreTable({}))
    zset.skiplist = True
    return zset


def register() -> None:
    """Connect the Python value types to the native engine.

    The engine gets the functions that convert small collections to and from bytes. The value types start using the
    engine's C versions of hash tables and vector search.
    """
    field_tables.set_table_class(core.FieldTable)
    native_tables.register()
    set_expiry_table_class(NativeExpiryTable)
    vector_set.set_implementations(core.NativeVectorGraph, core.encode_vector, core.project_vector, core.scale_int8_vector)
    core.register_large_values(get_table, create_large_value)
    core.register_packed_type(core.KIND_HASH, Hash, pack_hash, unpack_hash)
    core.register_packed_type(core.KIND_SET, Set, pack_set, unpack_set)
    core.register_packed_type(core.KIND_LIST, List, pack_list, unpack_list)
    core.register_packed_type(core.KIND_ZSET, ZSet, pack_zset, unpack_zset)
    core.register_packed_type(core.KIND_JSON, Json, pack_json, unpack_json)
    core.register_packed_type(core.KIND_STREAM, Stream, pack_stream, unpack_stream)
