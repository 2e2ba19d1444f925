"""Estimate the size of a key and its value by sampling elements, for MEMORY USAGE and eviction."""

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
"""The cost of one key in a large dict: its share of the table, and the objects that hold its hash and index."""


def get_native_keyspace(database: Database) -> Keyspace:
    """Return the database's key store, typed as the native `Keyspace`. Valid only with the native engine."""
    return cast("Keyspace", database.data)


def estimate_key_size(database: Database, key: bytes, samples: int = SAMPLES) -> int:
    """Return the estimated bytes of `key`, its table entry and its value, or 0 if it does not exist.

    `samples` is the number of elements to inspect in each collection; 0 inspects all.
    """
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
    """Return whether the collection `value` keeps its elements in a C hash table of the native engine.

    The native engine counts the memory of such tables itself.
    """
    return NATIVE and isinstance(getattr(value, "store", None), FieldTable)


def _estimate_object_size(value: object, samples: int, visited: set[int]) -> int:
    """Return the size of `value` and everything it references, extrapolated from `samples` elements of each collection.

    `visited` holds the IDs of objects already counted. Cycles occur, for example between a stream's pending entry and
    its consumer.
    """
    if value is None or isinstance(value, bool):
        return 0  # These are singletons.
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
        if id(value) in visited:
            return 0
        visited.add(id(value))
        names = [name for kind in type(value).__mro__ for name in getattr(kind, "__slots__", ())]
        return size + sum(_estimate_object_size(getattr(value, name, None), samples, visited) for name in names)
    return size + (sum(_estimate_object_size(part, samples, visited) for part in parts) * count // seen if seen else 0)
