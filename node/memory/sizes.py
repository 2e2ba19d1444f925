"""Estimate the size of one key and its value, for MEMORY USAGE and lazy eviction."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from hashslot.node.engine.choice import NATIVE
from hashslot.node.engine.keyspace import Database
from hashslot.node.engine.size_ledger import KEY_OVERHEAD_BYTES
from hashslot.node.engine.value_size import SAMPLES, estimate_value_size

if TYPE_CHECKING:
    from hashslot.node.engine.native.core import Keyspace


def get_native_keyspace(database: Database) -> Keyspace:
    """Return the database's key store, typed as the native `Keyspace`. Valid only with the native engine."""
    return cast("Keyspace", database.data)


def estimate_key_size(database: Database, key: bytes, samples: int = SAMPLES) -> int:
    """Return the estimated bytes of `key`, its table entry and its value, or 0 if it does not exist.

    `samples` is the number of elements to inspect in each collection; 0 inspects all.
    """
    if NATIVE:
        size, value = get_native_keyspace(database).measure_key(key)
        return int(size + estimate_value_size(value, samples))
    value = database.get_mapping(key).get(key)
    return 0 if value is None else KEY_OVERHEAD_BYTES + len(key) + estimate_value_size(value, samples)
