"""Estimate the memory of a suspended query from the objects that it refers to, for the Python engine. No I/O.

The search follows generators, containers, `Struct`s and `RowHolder`s. It stops at any other object, and so never reaches
the node or its keys. A large container is estimated from a sample of its elements.
"""

import gc
from array import array
from collections import deque
from itertools import islice
from sys import getsizeof
from types import CellType, GeneratorType
from typing import Any

from msgspec import Struct

_SAMPLES_MAX, _SAMPLES_MIN, _DEPTH_MAX = 64, 4, 40


class RowHolder:
    """The base of the classes whose attributes are working memory of a query."""


_FOLLOWED: tuple[type, ...] = (GeneratorType, CellType, Struct, RowHolder, islice, type(iter([])))


def estimate_reachable_bytes(root: object) -> int:
    """Return about how many bytes `root` and the working memory that it refers to take."""
    return _measure(root, _SAMPLES_MAX, _DEPTH_MAX, set())


def _measure(value: Any, samples: int, depth: int, seen: set[int]) -> int:
    """Return the size of `value` and what it holds, without the objects `seen`. Look at about `samples` elements."""
    if id(value) in seen or not depth:
        return 0
    seen.add(id(value))
    if isinstance(value, _FOLLOWED):
        held = (
            [getattr(value, name) for name in value.__struct_fields__]
            if isinstance(value, Struct)
            else gc.get_referents(value)
        )
        return getsizeof(value) + sum([_measure(each, samples, depth - 1, seen) for each in held])
    if not isinstance(value, list | tuple | deque | dict | set | frozenset):
        return getsizeof(value) if isinstance(value, bytes | bytearray | array) else object.__sizeof__(value)
    if not (count := min(len(value), max(samples, _SAMPLES_MIN))):
        return getsizeof(value)
    if isinstance(value, list | tuple | deque):
        # The start varies, so that all columns of similar rows are sampled.
        held = [value[(hash((len(seen),)) + at * len(value) // count) % len(value)] for at in range(count)]
    else:
        held = [*islice(value, count), *islice(value.values() if isinstance(value, dict) else (), count)]
    return getsizeof(value) + sum([_measure(each, samples // count, depth - 1, seen) for each in held]) * len(value) // count
