"""Estimate the bytes that a value's Python objects take, by sampling the elements of its containers.

The estimate follows containers and the attributes of classes with `__slots__`, so a new value type needs no support
here. It serves MEMORY USAGE, and the Python engine's memory accounting (`size_ledger.py`).
"""

import gc
from array import array
from collections import deque
from functools import cache
from itertools import chain, islice
from sys import getrefcount, getsizeof, maxsize
from types import GetSetDescriptorType
from typing import Any

from hashslot.node.native.compiled_modules import Int64
from hashslot.node.types.list_blocks import ListBlock
from hashslot.node.types.streams.stream import StreamNode

SAMPLES = 16
_NESTED_SAMPLES = 4
"""Each sample of the outermost container may lead to this many samples of the containers within it."""
_FLAT_TYPES = frozenset((bytes, bytearray, float, str, array, ListBlock, StreamNode))
"""`getsizeof` counts all that these own."""
_FREE_TYPES = frozenset((type(None), bool, type))
_SOLE_OWNER_REFCOUNT = 3
"""The references to an attribute that nothing else holds: its owner, the list of attributes, and `getrefcount`'s own."""


def round_to_block(size: int) -> int:
    """Return the bytes that an allocation of `size` bytes takes."""
    return (size + 15) & -16


def estimate_value_size(value: object, samples: int = SAMPLES) -> int:
    """Return the bytes of `value` and everything it owns, from up to `samples` elements of each container (0 for all)."""
    return _estimate(value, samples or maxsize, min(samples * _NESTED_SAMPLES, maxsize) or maxsize, set())


def _estimate(value: Any, samples: int, budget: int, visited: set[int]) -> int:
    """Return the estimated bytes of `value`.

    The sampled elements of a container share its `budget` of samples, so that deep nesting does not multiply the cost.
    `visited` holds the IDs of the instances that were already counted.
    """
    kind = type(value)
    if kind in _FLAT_TYPES:
        return round_to_block(getsizeof(value))
    if kind is int:
        return 0 if -5 <= value <= 256 else round_to_block(getsizeof(value))  # Python shares small integers.
    if kind in _FREE_TYPES:
        return 0
    size: Int64 = round_to_block(getsizeof(value))
    if isinstance(value, (dict, list, tuple, set, frozenset)) or kind is deque:
        count: Int64 = min(len(value), samples, budget)
        if not count:
            return size
        share: Int64 = budget if budget == maxsize else max(1, budget // count)
        sampled = 0
        for part in _sample(value, count):
            sampled += _estimate(part, samples, share, visited)
        return size + sampled * len(value) // count
    if not hasattr(kind, "__slots__"):
        return size
    if id(value) in visited:
        return 0
    visited.add(id(value))
    return size + _estimate_attributes(value, samples, budget, visited)


def _estimate_attributes(value: Any, samples: int, budget: int, visited: set[int]) -> int:
    """Return the estimated bytes of the attributes of `value`, an instance with `__slots__`."""
    size: Int64 = 0
    attributes = gc.get_referents(value)
    references = list(map(getrefcount, attributes))
    for index in range(len(attributes)):
        # A shared instance is counted in the container that holds it, as the consumer of a stream's pending entry is.
        if references[index] <= _SOLE_OWNER_REFCOUNT or not hasattr(attributes[index], "__slots__"):
            size += _estimate(attributes[index], samples, budget, visited)
    for name in _list_compiled_attributes(value.__class__):  # The garbage collector misses those declared as strings.
        part = getattr(value, name)
        if type(part) in _FLAT_TYPES and not _is_among(part, attributes):
            size += round_to_block(getsizeof(part))
    return size


def _is_among(wanted: object, objects: list[object]) -> bool:
    """Return whether the very object `wanted` is in `objects`."""
    for each in objects:  # noqa: SIM110 - Compiled, a generator is many times slower.
        if each is wanted:
            return True
    return False


@cache
def _list_compiled_attributes(kind: Any) -> list[str]:
    """Return those of the `__slots__` of the class `kind` that Cython has compiled."""
    return [name for name in kind.__slots__ if isinstance(getattr(kind, name, None), GetSetDescriptorType)]


def _sample(container: Any, count: int) -> list[Any]:
    """Return `count` elements of `container`. Each item of a dict gives both its key and its value."""
    if isinstance(container, dict):
        items = container.items()
        return [
            part for item in chain(islice(items, count // 2), islice(reversed(items), count - count // 2)) for part in item
        ]
    if isinstance(container, (list, tuple)):
        return [container[(2 * index + 1) * len(container) // (2 * count)] for index in range(count)]
    return list(islice(container, count))
