"""How many bytes a key takes with its value, from a few elements of it: what MEMORY USAGE tells, and eviction goes by."""

from __future__ import annotations

import sys
from itertools import islice
from typing import TYPE_CHECKING, cast

from hashslot.node.engine.choice import NATIVE
from hashslot.node.engine.keyspace import Database

if NATIVE:
    from hashslot.node.engine.native.core import FieldTable

if TYPE_CHECKING:
    from hashslot.node.engine.native.core import Keyspace

SAMPLES = 5
_DICT_ENTRY_BYTES = 104
"""What a key costs in a dict of many: its share of the table, and the objects that hold hash and index."""


def get_native_keyspace(database: Database) -> Keyspace:
    """The keys as the native engine has them, where that runs."""
    return cast("Keyspace", database.data)


def estimate_key_size(database: Database, key: bytes, samples: int = SAMPLES) -> int:
    """Bytes of a key that is there, of its place and its value; 0 of another. samples: how many elements of each collection
    are looked at, 0 for all."""
    if NATIVE:
        size, value = get_native_keyspace(database).measure_key(key)
        return int(size + _estimate_object_size(value, samples or sys.maxsize, set()))
    value = database.get_mapping(key).get(key)
    return (
        0
        if value is None
        else sys.getsizeof(key) + _DICT_ENTRY_BYTES + _estimate_object_size(value, samples or sys.maxsize, set())
    )


def is_stored_natively(value: object) -> bool:
    """Whether the elements of this value lie in tables of the native engine, which counts them itself."""
    return NATIVE and isinstance(getattr(value, "store", None), FieldTable)


def _estimate_object_size(value: object, samples: int, met: set[int]) -> int:
    """Bytes of an object and of what it holds, from the first `samples` elements of each of its collections.

    met: ids of objects already counted; a delivery of a stream and its consumer, for one, hold each other.
    """
    if value is None or isinstance(value, bool):
        return 0  # there is only one of each
    size = sys.getsizeof(value)
    if isinstance(value, (bytes, bytearray, int, float, str)):
        return size
    if isinstance(value, dict):
        parts: list[object] = [part for pair in islice(value.items(), samples) for part in pair]
        seen, count = min(samples, len(value)), len(value)
    elif isinstance(value, (list, tuple, set, frozenset)):
        parts = list(islice(value, samples))
        seen, count = len(parts), len(value)
    else:
        if id(value) in met:
            return 0
        met.add(id(value))
        names = [name for kind in type(value).__mro__ for name in getattr(kind, "__slots__", ())]
        return size + sum(_estimate_object_size(getattr(value, name, None), samples, met) for name in names)
    return size + (sum(_estimate_object_size(part, samples, met) for part in parts) * count // seen if seen else 0)
