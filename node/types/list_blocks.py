"""The blocks of a list, which correspond to Redis's quicklist nodes: their contents, listpack size and limits.

A block is either open (a Python list of elements) or sealed (all elements in one bytes object). A sealed element has 1
byte of overhead instead of about 40. A sealed block can be searched without unsealing it. The size rules are those of
Redis's `quicklist.c`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Protocol

from hashslot.node.native.boundary import shared_constant
from hashslot.node.text.numbers import parse_int

LISTPACK_OVERHEAD = 7
PLAIN = shared_constant("PLAIN_BLOCK", 1 << 62)
"""The `ListBlock.size` of a plain node, which holds one element without a listpack."""

PACKED_MAX = shared_constant("LIST_PACKED_MAX", 8192)
ENTRY_OVERHEAD_ESTIMATE = shared_constant("ENTRY_OVERHEAD_ESTIMATE", 8)
"""The overhead that Redis adds to an element's length when it checks whether a node has space for it."""
_SIZE_LIMITS = (4096, 8192, 16384, 32768, 65536)
_SAFE_SIZE = 8192
_NO_LIMIT = 1 << 62
_INTEGER_DIGITS_MAX = 20
ABOVE_INTEGERS = b":"


class ListLimits(Protocol):
    """The `list-max-listpack-size` setting: a number of elements, or -1 to -5 for a size of 4 to 64 KiB."""

    @property
    def list_max_listpack_size(self) -> int:
        """The size limit of a listpack or quicklist node: a number of elements, or -1 to -5 for 4 to 64 KiB."""


def get_node_limits(fill: int) -> tuple[int, int]:
    """Return the (maximum bytes, maximum elements) of a quicklist node when `list-max-listpack-size` is `fill`."""
    if fill >= 0:
        return _NO_LIMIT, max(fill, 1)
    return _SIZE_LIMITS[min(-fill, len(_SIZE_LIMITS)) - 1], _NO_LIMIT


class _CapacityTable(dict[int, tuple[int, int]]):
    """Caches, for each `list-max-listpack-size`, the bytes and elements beyond which nothing is added to a node."""

    def __missing__(self, fill: int) -> tuple[int, int]:
        """Compute, cache and return a quicklist node's (maximum bytes, maximum elements) for `list-max-listpack-size` =
        `fill`.

        An element-count limit also implies Redis's 8 KiB safety limit.
        """
        size_max, count_max = get_node_limits(fill)
        capacity = self[fill] = min(size_max, _SAFE_SIZE) if fill >= 0 else size_max, count_max
        return capacity


NODE_CAPACITY = _CapacityTable()


def exceeds_node_limit(fill: int, size: int, count: int) -> bool:
    """Return whether a node of `size` bytes and `count` elements is too large when `list-max-listpack-size` is `fill`."""
    size_max, count_max = NODE_CAPACITY[fill]
    return size > size_max or count > count_max


def compute_entry_size(element: bytes) -> int:
    """Return the number of bytes that `element` takes in a listpack."""
    size = len(element)
    if size <= _INTEGER_DIGITS_MAX and element < ABOVE_INTEGERS:
        number = parse_int(element)
        if number is not None:
            return _compute_integer_size(number)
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
    if -4096 <= number <= 4095:
        return 3
    for size, bits in ((4, 15), (5, 23), (6, 31)):
        if -1 << bits <= number < 1 << bits:
            return size
    return 10


class ListBlock:
    """A run of consecutive list elements.

    Attributes:
        size: the bytes that the elements would take as a listpack, or `PLAIN`.
        items: the elements of an open block; None if it is sealed.
        packed: the elements of a sealed block, in the format of `pack_elements`.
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
        self.size = size or LISTPACK_OVERHEAD + sum(map(compute_entry_size, self.items))

    @classmethod
    def from_packed(cls, packed: bytes, count: int, size: int) -> ListBlock:
        """Return a sealed block of the `count` elements in `packed`, which take `size` bytes as a listpack."""
        block = cls(size=size)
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
            return self.packed[1:-1].split(b"\0")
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
        items = self.elements() if self.items else None
        if items and self.size != PLAIN:
            packed = b"\0".join((b"", *items, b""))
            if packed.count(b"\0") == len(items) + 1:
                self.packed, self._count, self.items, self.backwards = packed, len(items), None, False

    def copy(self) -> ListBlock:
        """Return an independent copy."""
        if self.items is None:
            return ListBlock.from_packed(self.packed, self._count, self.size)
        return ListBlock(self.items, self.size, backwards=self.backwards)

    def __contains__(self, element: bytes) -> bool:
        items = self.items
        if items is not None:
            return element in items
        return b"\0" not in element and b"\0%b\0" % element in self.packed

    def get_slice(self, start: int, stop: int) -> list[bytes]:
        """Return a new list of the elements from index `start` up to but not including `stop`."""
        items = self.items
        if items is not None and self.backwards:
            count = len(items)
            return items[max(0, count - stop) : count - start][::-1]
        if items is not None:
            return items[start:stop]
        return slice_packed(self.packed, self._count, start, min(stop, self._count))

    def can_insert(self, element: bytes, fill: int) -> bool:
        """Return whether this quicklist node has space for `element` when `list-max-listpack-size` is `fill`, as Redis
        judges it.
        """
        return not exceeds_node_limit(fill, self.size + len(element) + ENTRY_OVERHEAD_ESTIMATE, len(self) + 1)


def slice_packed(packed: bytes, count: int, start: int, stop: int) -> list[bytes]:
    """Return the elements from index `start` up to but not including `stop` of `packed`. Requires start < stop.

    `packed` holds `count` elements delimited by zero bytes, as `pack_elements` produces.
    """
    if stop <= count >> 1:
        return packed.split(b"\0", stop + 1)[start + 1 : stop + 1]
    return packed.rsplit(b"\0", count + 1 - start)[1 : stop - count - 1]


def pack_elements(elements: list[bytes]) -> bytes | None:
    """Return `elements` joined into one bytes object, with a zero byte before, between and after them.

    Return None if an element contains a zero byte, or if the result would exceed 8 KiB.
    """
    packed = b"\0".join((b"", *elements, b""))
    return packed if len(packed) <= PACKED_MAX and packed.count(b"\0") == len(elements) + 1 else None


def remove_matches(block: list[bytes], value: bytes, count: int, from_tail: bool) -> int:
    """Remove up to `count` occurrences of `value` from `block` in place, and return how many were removed.

    It removes the last ones if `from_tail` is true, otherwise the first. `block` must contain `value`.
    """
    if count == 1 and not from_tail:
        del block[block.index(value)]
        return 1
    indexes = [index for index, element in enumerate(block) if element == value]
    chosen = indexes[-count:] if from_tail else indexes[:count]
    if len(chosen) == 1:
        del block[chosen[0]]
    else:
        removed = set(chosen)
        block[:] = [element for index, element in enumerate(block) if index not in removed]
    return len(chosen)


def find_matches(blocks: Sequence[ListBlock], count: int, value: bytes, backwards: bool, max_compared: int) -> Iterator[int]:
    """Yield the indexes at which `value` occurs in the list that consists of `blocks` and has `count` elements (LPOS).

    The search starts at the head, or at the tail if `backwards` is true, and stops after `max_compared` elements.
    """
    if backwards:
        base = count
        for block in reversed(blocks):
            base -= len(block)
            if value in block:
                elements = block.elements()
                for offset in range(len(elements) - 1, -1, -1):
                    if count - base - offset > max_compared:
                        return
                    if elements[offset] == value:
                        yield base + offset
            if count - base >= max_compared:
                return
        return
    base = 0
    for block in blocks:
        if value in block:
            for offset, element in enumerate(block):
                if base + offset >= max_compared:
                    return
                if element == value:
                    yield base + offset
        base += len(block)
        if base >= max_compared:
            return
