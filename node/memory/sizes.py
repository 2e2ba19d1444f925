"""Estimate the size of one key and its value, for MEMORY USAGE and lazy eviction."""

from hashslot.node.keyspace.database import Database
from hashslot.node.keyspace.value_size import SAMPLES, estimate_value_size


def estimate_key_size(database: Database, key: bytes, samples: int = SAMPLES) -> int:
    """Return the estimated bytes of `key`, its table entry and its value, or 0 if it does not exist.

    `samples` is the number of elements to inspect in each collection; 0 inspects all.
    """
    size, value = database.data.measure_key(key)
    return size if value is None else size + estimate_value_size(value, samples)
