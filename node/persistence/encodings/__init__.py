"""The registry of value types that can be saved and loaded. To add one, write a module here and list it in ENCODINGS."""

from typing import Any

from hashslot.node.binary.primitives import encode_length
from hashslot.node.persistence.encodings import (
    arrays,
    bloom,
    count_min,
    cuckoo,
    hashes,
    json,
    lists,
    sets,
    streams,
    strings,
    suggestions,
    tdigest,
    time_series,
    top_k,
    vectors,
    zsets,
)
from hashslot.node.persistence.encodings.base import ChunkedSaver, RdbEncoding, ValueLoader, ValueSaver
from hashslot.node.persistence.encodings.modules import TAG_MODULE_2, is_legacy_value, make_module_encoding
from hashslot.node.persistence.options import RDB_VERSION_FIELD_EXPIRY, RDB_VERSION_VALKEY, SaveOptions

_SOURCES = (bloom, cuckoo, count_min, top_k, tdigest, vectors, suggestions, time_series)
_MODULES = tuple(module for source in _SOURCES for module in source.MODULES)

MODULE_CLASSES = frozenset((*json.ENCODING.classes, *(module.value_class for module in _MODULES), *arrays.ENCODING.classes))
"""Classes of values that Redis and Valkey can read only with a module, or only in the newest versions."""

LEGACY_PAYLOAD_PREFIXES = tuple(
    bytes((TAG_MODULE_2,)) + encode_length(module.type_id) for module in _MODULES if module.legacy
)
"""The first bytes of DUMP payloads that hold legacy values (see `modules.py`)."""


def is_readable(value: Any, options: SaveOptions) -> bool:
    """Return whether the server that an RDB is written for, as described by `options`, can load the type of `value`.

    Core types always load. Module types and arrays need `options.modules`, and filters and sketches with hashslot's old
    hash functions also need `options.legacy_values`.
    """
    return type(value) not in MODULE_CLASSES or (options.modules and (options.legacy_values or not is_legacy_value(value)))


ENCODINGS: tuple[RdbEncoding, ...] = (
    arrays.ENCODING,
    strings.ENCODING,
    streams.ENCODING,
    hashes.ENCODING,
    json.ENCODING,
    make_module_encoding(_MODULES, fallback_loader=json.load),
    lists.ENCODING,
    sets.ENCODING,
    zsets.ENCODING,
)

LOADERS: list[ValueLoader | None] = [None] * 256
"""Indexed by RDB type tag."""
SAVERS: dict[type, ValueSaver] = {}
"""Keyed by the exact class of the value."""
CHUNKED_SAVERS: dict[type, ChunkedSaver] = {}

for _encoding in ENCODINGS:
    for _tag, _loader in _encoding.loaders.items():
        LOADERS[_tag] = _loader
    for _class in _encoding.classes:
        SAVERS[_class] = _encoding.save
        CHUNKED_SAVERS[_class] = _encoding.save_chunked

VALKEY_LOADERS = [loader if tag < hashes.TAG_HASH_VALKEY else None for tag, loader in enumerate(LOADERS)]
"""The loaders for RDB data from Valkey 9 and later. From tag 22 on, Valkey and Redis use the same tags
for different types.
"""
VALKEY_LOADERS[hashes.TAG_HASH_VALKEY] = hashes.load_valkey_table

_UNSUPPORTED_TYPES = {
    6: "a module value from a Redis 4.0 release candidate",
    33: "a compressed bitmap",
    34: "a set whose members expire",
    35: "a set whose members expire",
    36: "a rate limiter",
}
_UNSUPPORTED_VALKEY_TYPES = {6: _UNSUPPORTED_TYPES[6], 23: "a path hash", 24: "a set whose members expire"}

_VERSION_BY_FIRST_TAG = ((16, 10), (20, 11), (22, RDB_VERSION_VALKEY), (23, RDB_VERSION_FIELD_EXPIRY), (26, 13), (27, 14))
"""Pairs of (first tag, RDB version that it requires). Every server with RESTORE reads lower tags. Tag 22 is Valkey's."""
_FIRST_VERSION_WITH_RESTORE = 6


def describe_unsupported_type(tag: int, is_valkey: bool) -> str:
    """Return an error text that names the RDB value type `tag`, which hashslot cannot load, or "" if it is unknown.

    `is_valkey` selects Valkey's numbering of the types instead of Redis's.
    """
    name = (_UNSUPPORTED_VALKEY_TYPES if is_valkey else _UNSUPPORTED_TYPES).get(tag)
    return "" if name is None else f"it is {name} (type {tag}), which is not supported"


def min_rdb_version(tag: int) -> int:
    """Return the lowest RDB version whose servers can read a value of type `tag`."""
    version = _FIRST_VERSION_WITH_RESTORE
    for first, needed in _VERSION_BY_FIRST_TAG:
        if tag >= first:
            version = needed
    return version
