"""Lazy freeing: free large values incrementally, because freeing a million elements at once would stall the event loop.

A dropped value is taken apart container by container. If the reference count shows that something else still holds a
container (a running snapshot, a deferred reply), it is simply released. The algorithm therefore needs no knowledge of
the value types, and a new type needs no support here.
"""

import gc
from array import array
from collections import deque
from collections.abc import Iterable
from sys import getrefcount
from typing import Any

from hashslot.node.native.boundary import shared_constant
from hashslot.node.native.choice import prefer_native
from hashslot.node.types import VALUE_TYPES

_FREED_WHILE_SHARED = (prefer_native("Keyspace", None), prefer_native("KeyspaceSnapshot", None))
"""The native classes that decide by themselves what they can free while something else refers to them."""

LAZY_FREE_THRESHOLD = shared_constant("LAZY_FREE_THRESHOLD", 1000)
"""Values with more elements than this are freed incrementally."""

_LEAF_TYPES = frozenset((float, str, bool, type(None), array, type)) | {
    kind for kind, value_type in VALUE_TYPES.items() if value_type.is_slow_to_free is None
}
"""The types that are not worth taking apart, because they hold few other objects or none."""
_SOLE_OWNER_REFCOUNT = 2
"""The reference count of an object held only by the queue: the queue plus the argument of `getrefcount`.

It must not be measured through a local variable, which Python 3.14 passes without adding a reference.
"""


def is_slow_to_free(value: Any) -> bool:
    """Return whether `value`, which may be None, should be freed incrementally."""
    is_slow = None if value is None else VALUE_TYPES[type(value)].is_slow_to_free
    return is_slow is not None and is_slow(value, LAZY_FREE_THRESHOLD)


class LazyFreeQueue:
    """Dropped objects that have not been freed yet. An object must not be used after it is added."""

    __slots__ = ("_pending",)

    def __init__(self) -> None:
        """Create an empty queue of deleted values, which are freed a little at a time to avoid stalling the node."""
        self._pending: list[Any] = []

    def __bool__(self) -> bool:
        """Return whether any object is still waiting to be freed."""
        return bool(self._pending)

    def add(self, dropped: Iterable[Any]) -> None:
        """Queue the objects in `dropped` for later calls of `free`. The caller must not use them afterwards."""
        self._pending.extend(dropped)

    def free(self, budget: int) -> None:
        """Free about `budget` elements of the queued objects, leaving the rest for later calls."""
        pending = self._pending
        while pending and budget > 0:
            value: Any = None  # It may still refer to the object that is next.
            references = getrefcount(pending[-1])
            value = pending.pop()
            budget -= 1
            if type(value) in _FREED_WHILE_SHARED:
                remaining = value.free(budget)
                if remaining is not None:
                    pending.append(value)
                    pending += remaining
                    break
            elif references > _SOLE_OWNER_REFCOUNT or type(value) in _LEAF_TYPES:
                continue
            elif hasattr(value, "free"):  # A native container, which frees its own elements.
                if value.free(budget) is not None:
                    pending.append(value)
                    break
            elif isinstance(value, (dict, list, deque)):
                if value:
                    pending.append(value)  # Revisit it after the elements pushed next are freed.
                    budget -= _pop_elements(value, pending, budget)
            else:
                pending += [held for held in gc.get_referents(value) if type(held) not in _LEAF_TYPES]


def _pop_elements(value: dict[Any, Any] | list[Any] | deque[Any], pending: list[Any], budget: int) -> int:
    """Free up to `budget` elements (at least one) of the container `value`, and return how many were removed.

    Removed elements that may hold other objects are appended to `pending`, to be freed later.
    """
    count = min(len(value), max(budget, 1))
    if isinstance(value, list):
        taken = value[-count:]
        del value[-count:]
    elif isinstance(value, dict):
        taken = [value.popitem()[1] for _ in range(count)]
    else:
        taken = [value.pop() for _ in range(count)]
    pending += [held for held in taken if type(held) not in _LEAF_TYPES]
    return count
