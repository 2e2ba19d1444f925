"""The blocks of a list, which correspond to Redis's quicklist nodes: their contents, listpack size and limits.

A block is packed into one bytes object (`kernels/elements.py`), in which an element has 1 byte of overhead instead of about
40. Only a block with a long element is a Python list. The size rules are those of Redis's `quicklist.c`.
"""

from collections.abc import Iterable, Iterator
from sys import getsizeof
from typing import Protocol

from hashslot.node.kernels.buffers import ElementBuffer
from hashslot.node.kernels.elements import (
    delete_element,
    escape_element,
    find_element,
    find_item,
    join_elements,
    locate_element,
    needs_escaping,
    read_element,
    split_elements,
)
from hashslot.node.kernels.packed import copy_range, count_byte, find_byte, splice
from hashslot.node.kernels.scalars import parse_int_or
from hashslot.node.native.compiled_modules import Int64

LISTPACK_OVERHEAD = 7
PLAIN = 1 << 62
"""The `ListBlock.size` of a plain node, which holds one element without a listpack."""

_ENTRY_OVERHEAD_ESTIMATE = 8
"""The overhead that Redis adds to an element's length when it checks whether a node has space for it."""
_SAFE_SIZE = 8192
"""The size limit of a node if `list-max-listpack-size` is a number of elements."""
_LAST_DIGIT = ord("9")
_ALWAYS_PACKED_MAX, _TEXT_PACKED_MAX = 256, 4096
"""Escaping an element that is longer than the first, or copying one longer than the second, costs more than it saves."""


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


def has_space(fill: int, size: int, count: int, element: bytes) -> bool:
    """Return whether a node of `size` bytes and `count` elements has space for `element`, as Redis judges it."""
    return not exceeds_node_limit(fill, size + len(element) + _ENTRY_OVERHEAD_ESTIMATE, count + 1)


def is_within_half_limit(fill: int, size: int, count: int) -> bool:
    """Return whether a node of `size` bytes and `count` elements is at most half as large as the setting `fill` allows."""
    if fill < 0:
        return size <= _get_size_limit(fill) // 2
    return size != PLAIN and count <= fill // 2


def compute_entry_size(element: bytes) -> int:
    """Return the number of bytes that `element` takes in a listpack."""
    number: Int64 = parse_int_or(element, 0)
    if number or element == b"0":
        return _compute_integer_size(number)
    return _compute_string_size(len(element))


def _compute_string_size(size: int) -> int:
    """Return the number of bytes that a string of `size` bytes takes in a listpack."""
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


def _sum_packed_sizes(packed: bytes) -> int:
    """Return `sum_entry_sizes` of the elements in `packed`. Only one that may be a number or escaped becomes an object."""
    has_escapes = find_byte(packed, 1, 0) >= 0
    size: Int64 = 0
    start: Int64 = 1
    while start < len(packed):
        end: Int64 = find_byte(packed, 0, start)
        if has_escapes or packed[start] <= _LAST_DIGIT:
            size += compute_entry_size(read_element(packed, start - 1))
        else:
            size += _compute_string_size(end - start)
        start = end + 1
    return size


def is_packable(element: bytes) -> bool:
    """Return whether `element` may be stored in the packed form."""
    return len(element) <= _ALWAYS_PACKED_MAX or (len(element) <= _TEXT_PACKED_MAX and not needs_escaping(element))


def _are_packable(elements: list[bytes]) -> bool:
    """Return whether `is_packable` holds for all `elements`."""
    for element in elements:  # noqa: SIM110 - Compiled, a generator is many times slower.
        if not is_packable(element):
            return False
    return True


def find_last_element(packed: bytes, element: bytes, end: int) -> int:
    """Return the last position of `element` in `packed` before the position `end`, or -1."""
    return packed.rfind(b"\0" + escape_element(element) + b"\0", 0, end + 1)


class ListBlock:
    """A run of consecutive list elements. Ranges of indexes exclude `stop`, and must be within the block.

    Attributes:
        size: the bytes that the elements would take as a listpack, or `PLAIN`.
        count: the number of elements.
        items: the elements, or None if they are in `packed`.
    """

    __slots__ = ("count", "items", "packed", "size")

    def __init__(self, elements: Iterable[bytes] = (), size: int = 0) -> None:
        """Create a block that holds a copy of `elements`. `size` is their size as a listpack, or 0 to have it computed."""
        items = list(elements)
        self.count = len(items)
        self.size = size or LISTPACK_OVERHEAD + sum_entry_sizes(items)
        self.items: list[bytes] | None = items
        self.packed = b""
        if size != PLAIN and _are_packable(items):
            self.items, self.packed = None, join_elements(items)

    def __len__(self) -> int:
        return self.count

    def __iter__(self) -> Iterator[bytes]:
        """Iterate over the block's elements in list order, from head to tail."""
        return iter(self.get_slice(0, self.count))

    def __sizeof__(self) -> int:
        """Return the bytes of the block and its elements."""
        size = object.__sizeof__(self) + getsizeof(self.packed)
        return size if self.items is None else size + getsizeof(self.items) + sum(map(getsizeof, self.items))

    def split(self, index: int) -> tuple[ListBlock, ListBlock]:
        """Return two new blocks: with the elements before `index`, and with the others."""
        if self.items is not None:
            return ListBlock(self.items[:index]), ListBlock(self.items[index:])
        position: Int64 = locate_element(self.packed, self.count, index)
        head, tail = copy_range(self.packed, 0, position + 1), copy_range(self.packed, position, len(self.packed))
        head_size: Int64 = _sum_packed_sizes(head)
        first = wrap_packed(head, index, LISTPACK_OVERHEAD + head_size)
        return first, wrap_packed(tail, self.count - index, self.size - head_size)

    def join(self, following: ListBlock) -> ListBlock:
        """Return a new block with the elements of this one and of `following`. Neither may be a plain node."""
        size: Int64 = self.size + following.size - LISTPACK_OVERHEAD
        if self.items is not None or following.items is not None:
            return ListBlock([*self, *following], size)
        return wrap_packed(self.packed[:-1] + following.packed, self.count + following.count, size)

    def copy(self) -> ListBlock:
        """Return an independent copy."""
        return wrap_packed(self.packed, self.count, self.size) if self.items is None else ListBlock(self.items, self.size)

    def get(self, index: int) -> bytes:
        """Return the element at `index`."""
        if self.items is not None:
            return self.items[index]
        return read_element(self.packed, locate_element(self.packed, self.count, index))

    def get_slice(self, start: int, stop: int) -> list[bytes]:
        """Return a new list of the elements from index `start` up to `stop`."""
        if self.items is not None:
            return self.items[start:stop]
        return split_elements(self.packed, locate_element(self.packed, self.count, start), stop - start)

    def read_into(self, buffer: ElementBuffer, start: int, stop: int) -> None:
        """Add the elements from index `start` up to `stop` to `buffer`."""
        if self.items is not None:
            buffer.extend(self.items[start:stop])
        else:
            buffer.add_packed(self.packed, self.count, start, stop)

    def find(self, element: bytes, start: int) -> int:
        """Return the first index of `element` from `start` on, or -1."""
        if self.items is not None:
            return find_item(self.items, element, start)
        position: Int64 = locate_element(self.packed, self.count, start)
        found: Int64 = find_element(self.packed, element, position)
        return start + count_byte(copy_range(self.packed, position, found), 0) if found >= 0 else -1

    def find_last(self, element: bytes, stop: int) -> int:
        """Return the last index of `element` before `stop`, or -1."""
        if self.items is not None:
            index: Int64 = stop - 1
            while index >= 0 and self.items[index] != element:
                index -= 1
            return index
        end: Int64 = locate_element(self.packed, self.count, stop)
        if find_element(self.packed, element, 0) < 0:  # This search is many times faster.
            return -1
        found: Int64 = find_last_element(self.packed, element, end)
        return stop - count_byte(copy_range(self.packed, found, end), 0) if found >= 0 else -1

    def can_insert(self, element: bytes, fill: int) -> bool:
        """Return whether this node has space for `element` if `list-max-listpack-size` is `fill`, as Redis judges it."""
        return has_space(fill, self.size, self.count, element)

    def replace(self, start: int, stop: int, elements: list[bytes]) -> None:
        """Replace the elements from index `start` up to `stop` with `elements`. Nothing changes if memory runs out."""
        growth: Int64 = sum_entry_sizes(elements)
        if start < stop:
            growth -= sum_entry_sizes(self.get_slice(start, stop))
        if self.items is None and not _are_packable(elements):
            self.items, self.packed = self.get_slice(0, self.count), b""
        if self.items is not None:
            self.items[start:stop] = elements
        else:
            first: Int64 = locate_element(self.packed, self.count, start)
            last: Int64 = locate_element(self.packed, self.count, stop)
            self.packed = splice(self.packed, first, last + 1, join_elements(elements))
        self.count += len(elements) - (stop - start)
        self.size += growth

    def pop(self, index: int) -> bytes:
        """Remove and return the element at `index`."""
        element = self.get(index)
        size: Int64 = compute_entry_size(element)
        if self.items is not None:
            del self.items[index]
        else:
            self.packed = delete_element(self.packed, locate_element(self.packed, self.count, index))
        self.count -= 1
        self.size -= size
        return element

    def drop(self, count: int, head: bool) -> None:
        """Remove `count` elements from the head if `head` is true, otherwise from the tail. More must remain."""
        if 2 * count <= self.count:
            self.replace(0 if head else self.count - count, count if head else self.count, [])
            return
        rest: ListBlock = ListBlock(self.get_slice(count, self.count) if head else self.get_slice(0, self.count - count))
        self.items, self.packed, self.count, self.size = rest.items, rest.packed, rest.count, rest.size

    def remove(self, element: bytes, limit: int, from_tail: bool) -> int:
        """Remove the first `limit` occurrences of `element`, or the last if `from_tail` is true. Return their number."""
        removed: Int64 = 0
        index: Int64 = self.count if from_tail else 0
        while removed < limit:
            index = self.find_last(element, index) if from_tail else self.find(element, index)
            if index < 0:
                break
            self.pop(index)
            removed += 1
        return removed


def wrap_packed(packed: bytes, count: int, size: int) -> ListBlock:
    """Return a block of the `count` elements in `packed`, which take `size` bytes as a listpack."""
    block: ListBlock = ListBlock.__new__(ListBlock)
    block.items, block.packed, block.count, block.size = None, packed, count, size
    return block
