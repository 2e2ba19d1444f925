"""The blocks of a list, which correspond to Redis's quicklist nodes: their contents, listpack size and limits.

A block is either open (a Python list of elements) or sealed (all elements in one bytes object). A sealed element has 1
byte of overhead instead of about 40. A sealed block can be searched without unsealing it. The size rules are those of
Redis's `quicklist.c`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Protocol

from hashslot.node.kernels.elements import find_element, find_item, join_elements, locate_element, split_elements
from hashslot.node.kernels.packed import copy_range, count_byte
from hashslot.node.kernels.scalars import parse_int
from hashslot.node.native.compiled_modules import Int64

LISTPACK_OVERHEAD = 7
PLAIN = 1 << 62
"""The `ListBlock.size` of a plain node, which holds one element without a listpack."""

_ENTRY_OVERHEAD_ESTIMATE = 8
"""The overhead that Redis adds to an element's length when it checks whether a node has space for it."""
_SAFE_SIZE = 8192
"""The size limit of a node if `list-max-listpack-size` is a number of elements."""


class ListLimits(Protocol):
    """The `list-max-listpack-size` setting: a number of elements, or -1 to -5 for a size of 4 to 64 KiB."""

    @property
    def list_max_listpack_size(self) -> int:
        """The size limit of a listpack or quicklist node: a number of elements, or -1 to -5 for 4 to 64 KiB."""


def _get_size_limit(fill: int) -> int:
    """Return the bytes that a negative `list-max-listpack-size` allows."""
    return 2048 << min(-fill, 5)


def exceeds_node_limit(fill: int, size: int, count: int) -> bool:
    """Return whether a node of `size` bytes and `count` elements is too large when `list-max-listpack-size` is `fill`."""
    if fill < 0:
        return size > _get_size_limit(fill)
    return size > _SAFE_SIZE or count > max(fill, 1)


def is_within_half_limit(fill: int, size: int, count: int) -> bool:
    """Return whether a node of `size` bytes and `count` elements is at most half as large as the setting `fill` allows."""
    if fill < 0:
        return size <= _get_size_limit(fill) // 2
    return size != PLAIN and count <= fill // 2


def compute_entry_size(element: bytes) -> int:
    """Return the number of bytes that `element` takes in a listpack."""
    number = parse_int(element)
    if number is not None:
        return _compute_integer_size(number)
    size: Int64 = len(element)
    if size < 64:
        return size + 2
    size += 2 if size < 4096 else 5
    if size < 128:
        return size + 1
    if size < 16383:
        return size + 2
    return size + (3 if size < 2097151 else 4 if size < 268435455 else 5)


def _compute_integer_size(number: int) -> int:
    """Return the number of bytes that the integer `number` takes in a listpack."""
    if 0 <= number <= 127:
        return 2
    magnitude: Int64 = ~number if number < 0 else number
    if magnitude >> 15 == 0:
        return 4 if magnitude >> 12 else 3
    return 10 if magnitude >> 31 else 6 if magnitude >> 23 else 5


def sum_entry_sizes(elements: list[bytes]) -> int:
    """Return the number of bytes that `elements` take in a listpack."""
    size: Int64 = 0
    for element in elements:
        size += compute_entry_size(element)
    return size


class ListBlock:
    """A run of consecutive list elements.

    Attributes:
        size: the bytes that the elements would take as a listpack, or `PLAIN`.
        items: the elements of an open block; None if it is sealed.
        packed: the elements of a sealed block, in the format of `kernels/elements.py`.
        backwards: whether `items` is reversed, so that pushing at the head of a list does not move other elements.
    """

    __slots__ = ("_count", "backwards", "items", "packed", "size")

    def __init__(self, elements: Iterable[bytes] = (), size: int = 0, *, backwards: bool = False) -> None:
        """Create a block (quicklist node) that holds a copy of `elements`.

        `size` is the size of the elements as a listpack, in bytes, or 0 to have it computed. `backwards` means that the
        elements are given and stored in reverse order, which makes pushing at the head cheap.
        """
        self.items: list[bytes] | None = list(elements)
        self.backwards = backwards
        self.packed = b""
        self._count = 0
        self.size = size or LISTPACK_OVERHEAD + sum_entry_sizes(self.items)

    @classmethod
    def from_packed(cls, packed: bytes, count: int, size: int) -> ListBlock:
        """Return a sealed block of the `count` elements in `packed`, which take `size` bytes as a listpack."""
        block: ListBlock = cls(size=size)
        block.items = None
        block.packed = packed
        block._count = count
        return block

    def __len__(self) -> int:
        items = self.items
        return self._count if items is None else len(items)

    def __iter__(self) -> Iterator[bytes]:
        """Iterate over the block's elements in list order, from head to tail."""
        return iter(self.elements())

    def elements(self) -> list[bytes]:
        """Return all elements in order. The caller must not modify the list."""
        items = self.items
        if items is None:
            return split_elements(self.packed, 0, self._count)
        return items[::-1] if self.backwards else items

    def unseal(self) -> list[bytes]:
        """Return the block's elements, head first, as a Python list that the caller may modify in place.

        If the elements were packed into bytes (see `seal`), they are unpacked first. The caller must keep `size`, the
        block's listpack size in bytes, up to date.
        """
        items = self.items
        if items is None:
            items = self.items = self.elements()
            self.packed = b""
        elif self.backwards:
            items.reverse()
        self.backwards = False
        return items

    def seal(self) -> None:
        """Pack the block's elements into one bytes object to save memory, until `unseal` is called.

        Does nothing if an element contains a zero byte, or if the block is a plain quicklist node (one element without
        a listpack).
        """
        if self.items and self.size != PLAIN:
            packed = join_elements(self.elements())
            if packed is not None:
                self.packed, self._count, self.items, self.backwards = packed, len(self), None, False

    def copy(self) -> ListBlock:
        """Return an independent copy."""
        if self.items is None:
            return ListBlock.from_packed(self.packed, self._count, self.size)
        return ListBlock(self.items, self.size, backwards=self.backwards)

    def __contains__(self, element: bytes) -> bool:
        if self.items is None:
            return find_element(self.packed, element, 0) >= 0
        return find_item(self.items, element, 0) >= 0

    def find(self, element: bytes, start: int) -> int:
        """Return the first index of `element` from `start` on, or -1. `start` is at most the number of elements."""
        if self.items is not None:
            return find_item(self.unseal(), element, start)
        position: Int64 = locate_element(self.packed, self._count, start)
        found: Int64 = find_element(self.packed, element, position)
        return start + count_byte(copy_range(self.packed, position, found), 0) if found >= 0 else -1

    def get_slice(self, start: int, stop: int) -> list[bytes]:
        """Return a new list of the elements from index `start` up to but not including `stop`."""
        items = self.items
        count: Int64 = len(self)
        stop = min(stop, count)
        if items is None:
            return split_elements(self.packed, locate_element(self.packed, count, start), stop - start)
        if not self.backwards:
            return items[start:stop]
        elements = items[count - stop : count - start]
        elements.reverse()
        return elements

    def can_insert(self, element: bytes, fill: int) -> bool:
        """Return whether this quicklist node has space for `element` when `list-max-listpack-size` is `fill`, as Redis
        judges it.
        """
        return not exceeds_node_limit(fill, self.size + len(element) + _ENTRY_OVERHEAD_ESTIMATE, len(self) + 1)

    def push(self, element: bytes, head: bool) -> None:
        """Add `element` at the head if `head` is true, otherwise at the tail."""
        size: Int64 = compute_entry_size(element)
        if not head:
            self.unseal().append(element)
        elif self.backwards and self.items is not None:
            self.items.append(element)
        else:
            self.unseal().insert(0, element)
        self.size += size

    def pop(self, head: bool) -> bytes:
        """Remove and return the first element if `head` is true, otherwise the last."""
        items = self.items if head and self.backwards and self.items else self.unseal()
        index: Int64 = 0 if head and not self.backwards else len(items) - 1
        size: Int64 = compute_entry_size(items[index])
        element = items.pop(index)
        self.size -= size
        return element

    def drop(self, count: int, head: bool) -> None:
        """Remove `count` elements from the head if `head` is true, otherwise from the tail. More must remain."""
        items = self.unseal()
        start: Int64 = 0 if head else len(items) - count
        removed_bytes: Int64 = sum_entry_sizes(items[start : start + count])
        del items[start : start + count]
        self.size -= removed_bytes

    def remove(self, element: bytes, limit: int, from_tail: bool) -> int:
        """Remove the first `limit` occurrences of `element`, or the last if `from_tail` is true. Return their number."""
        items = self.unseal()
        size: Int64 = compute_entry_size(element)
        removed: Int64 = 0
        if from_tail:
            items.reverse()
            self.backwards = True
        index = find_item(items, element, 0)
        while index >= 0:
            del items[index]
            removed += 1
            index = find_item(items, element, index) if removed < limit else -1
        self.size -= removed * size
        return removed
