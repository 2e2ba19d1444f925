"""The list type: bytes elements, stored packed while they are few and otherwise in blocks like Redis's quicklist nodes.

A list that Redis would store as one listpack is packed into one bytes object (`kernels/elements.py`). A Python object per
element would take three times as much. If it has a long element, or exceeds a few kilobytes, it is a single block instead.
A longer list is a list of blocks: both ends change in O(1), an index in the middle is found by binary search over the
blocks, and an insertion or removal there shifts only one block.

Block boundaries and the conversions between listpack and quicklist follow Redis 7.2's `quicklist.c` and `t_list.c`, so
OBJECT ENCODING and the bytes of DUMP are the same as in Redis.
"""

from bisect import bisect_right
from collections.abc import Iterator
from itertools import accumulate, chain

from hashslot.node.kernels.buffers import LIST, ElementBuffer, create_buffer
from hashslot.node.kernels.elements import (
    delete_element,
    find_element,
    insert_element,
    locate_element,
    prepend_counts,
    read_count,
    read_element,
    split_elements,
)
from hashslot.node.kernels.packed import copy_range, find_byte
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.types.list_blocks import (
    LISTPACK_OVERHEAD,
    PLAIN,
    ListBlock,
    ListLimits,
    compute_entry_size,
    exceeds_node_limit,
    find_last_element,
    has_space,
    is_packable,
    is_within_half_limit,
    sum_entry_sizes,
    wrap_packed,
)
from hashslot.node.types.list_splitting import insert_into_full_block

_PACKED_MAX = 8192
_PUSHED_AT_ONCE = 512
_NO_BLOCKS: list[ListBlock] = []
"""The shared value of `blocks` while a list is packed. It is never modified."""


class List:
    """The value of a list key. It is never empty while the key exists.

    Attributes:
        fill: None for a listpack. For a quicklist, the `list-max-listpack-size` at its creation, which limits its nodes.
        packed: the elements of a small listpack, or None if they are in `blocks`.
        loaded: whether it was loaded from a file and needs `normalize_encoding` before it is modified.
    """

    __slots__ = ("_block_ends", "_packed_size", "blocks", "count", "fill", "loaded", "packed")

    def __init__(self) -> None:
        """Create an empty Redis list in the listpack encoding."""
        self.packed: bytes | None = b"\0"
        self.blocks: list[ListBlock] = _NO_BLOCKS
        self.count = 0
        self._packed_size = LISTPACK_OVERHEAD
        """The bytes that the elements in `packed` would take as a listpack."""
        self.fill: int | None = None
        self.loaded = False
        self._block_ends: list[int] | None = None

    @staticmethod
    def from_nodes(nodes: list[ListBlock], *, stays_quicklist: bool = False) -> List:
        """Build a list from the non-empty quicklist `nodes` of an RDB file, taking ownership of them.

        A single node gives the listpack encoding unless `stays_quicklist` is true.
        """
        result: List = List()
        result.count = sum(map(len, nodes))
        result.loaded = True
        result.packed = None
        result.blocks = nodes
        if len(nodes) == 1 and nodes[0].size != PLAIN and not stays_quicklist:
            result._convert_to_listpack()
        else:
            result.fill = -2
        return result

    @staticmethod
    def from_buffer(elements: ElementBuffer, limits: ListLimits) -> List:
        """Build a list as SORT does: by filling the nodes of a quicklist, which becomes a listpack if it has only one."""
        result: List = List()
        fill: Int64 = limits.list_max_listpack_size
        result._unpack()
        result.fill = fill
        for start in range(0, len(elements), _PUSHED_AT_ONCE):
            indexes = range(start, min(start + _PUSHED_AT_ONCE, len(elements)))
            result.push([elements.get(index) for index in indexes], False, limits)
        if len(result.blocks) == 1 and not exceeds_node_limit(fill, result.blocks[0].size, result.count):
            result._convert_to_listpack()
        return result

    def __len__(self) -> int:
        return self.count

    def __iter__(self) -> Iterator[bytes]:
        """Iterate over the elements from head to tail."""
        return iter(self.elements()) if self.packed is not None else chain.from_iterable(self.blocks)

    def elements(self) -> list[bytes]:
        """Return a new list of all elements, from head to tail."""
        if self.packed is None:
            return list(chain.from_iterable(self.blocks))
        return split_elements(self.packed, 0, self.count)

    def nodes(self) -> list[ListBlock]:
        """Return the list as Redis's quicklist nodes. The caller must not modify them."""
        return self.blocks if self.packed is None else [wrap_packed(self.packed, self.count, self._packed_size)]

    def copy(self) -> List:
        """Return an independent copy."""
        clone: List = List()
        clone.packed, clone.count, clone._packed_size = self.packed, self.count, self._packed_size
        clone.fill, clone.loaded = self.fill, self.loaded
        if self.packed is None:
            clone.blocks = [block.copy() for block in self.blocks]
        return clone

    # Encoding -----------------------------------------------------------------------------------------------------

    def encoding(self, limits: ListLimits) -> str:
        """Return the name that OBJECT ENCODING reports."""
        if self.loaded:
            self.normalize_encoding(limits)
        return "listpack" if self.fill is None else "quicklist"

    def get_listpack_size(self) -> int:
        """Return the size in bytes of a list in the listpack encoding."""
        if self.packed is not None:
            return self._packed_size
        return self.blocks[0].size if self.blocks else LISTPACK_OVERHEAD

    def normalize_encoding(self, limits: ListLimits) -> None:
        """Give a list that was loaded from a file the encoding that Redis would have chosen under `limits`."""
        self.loaded = False
        fill: Int64 = limits.list_max_listpack_size
        if self.fill is not None:
            self.fill = fill
        elif exceeds_node_limit(fill, self.get_listpack_size(), self.count):
            self._unpack()
            self.fill = fill

    def prepare_to_add(self, values: list[bytes], limits: ListLimits) -> None:
        """Convert a listpack to a quicklist if adding `values` would exceed `limits`. Call this before adding them."""
        if self.loaded:
            self.normalize_encoding(limits)
        if self.fill is None:
            fill: Int64 = limits.list_max_listpack_size
            size: Int64 = self.get_listpack_size()
            value: bytes
            for value in values:
                size += len(value)
            if exceeds_node_limit(fill, size, self.count + len(values)):
                self._unpack()
                self.fill = fill

    def _unpack(self) -> None:
        """Move the elements of a packed list to a block. This does not change the encoding."""
        if self.packed is not None:
            self.blocks = self.nodes() if self.count else []
            self.packed = None

    def _unpack_unless_packable(self, value: bytes) -> None:
        """Call `_unpack` unless the packed form can hold `value`."""
        if self.packed is not None and (len(self.packed) + len(value) >= _PACKED_MAX or not is_packable(value)):
            self._unpack()

    def _convert_to_listpack(self) -> None:
        """Switch a list that consists of exactly one quicklist node to the listpack encoding."""
        block: ListBlock = self.blocks[0]
        self.fill = self._block_ends = None
        if block.items is None and len(block.packed) <= _PACKED_MAX:
            self.packed, self._packed_size, self.blocks = block.packed, block.size, _NO_BLOCKS

    def try_convert_to_listpack(self, limits: ListLimits) -> None:
        """Convert a quicklist back to the listpack encoding if it has shrunk enough. Call this after removing elements.

        It must be down to one node that is at most half as large as `list-max-listpack-size` allows.
        """
        if self.fill is not None and len(self.blocks) == 1:
            block: ListBlock = self.blocks[0]
            if is_within_half_limit(limits.list_max_listpack_size, block.size, self.count):
                self._convert_to_listpack()

    # Operations at the ends -------------------------------------------------------------------------------------------

    def push(self, values: list[bytes], head: bool, limits: ListLimits) -> None:
        """Add `values` one by one at the head if `head` is true (LPUSH), otherwise at the tail (RPUSH). Takes O(1) each.

        A listpack becomes a quicklist if it would exceed `limits`.
        """
        self.prepare_to_add(values, limits)
        self._block_ends = None
        index: Int64 = 0
        while index < len(values):
            self._unpack_unless_packable(values[index])
            if self.packed is None:
                index = self._push_to_block(values, index, head)
            else:
                self._insert_packed(self.packed, 0 if head else len(self.packed) - 1, values[index])
                index += 1

    def _push_to_block(self, values: list[bytes], start: int, head: bool) -> int:
        """Add as many of `values` from index `start` on as the block at one end can take. Return the index of the next.

        If that block is full, a new one is added.
        """
        blocks = self.blocks
        block: ListBlock | None = blocks[0 if head else -1] if blocks else None
        if block is not None and self.fill is not None and not block.can_insert(values[start], self.fill):
            block = None
        size: Int64 = LISTPACK_OVERHEAD if block is None else block.size
        count: Int64 = 0 if block is None else block.count
        stop: Int64 = start + 1
        while stop < len(values):
            size += compute_entry_size(values[stop - 1])
            if self.fill is not None and not has_space(self.fill, size, count + stop - start, values[stop]):
                break
            stop += 1
        added = values[start:stop]
        if head:
            added.reverse()
        if block is None:
            blocks.insert(0 if head else len(blocks), ListBlock(added))
        else:
            block.replace(0 if head else count, 0 if head else count, added)
        self.count += stop - start
        return stop

    def pop(self, head: bool, limits: ListLimits) -> bytes:
        """Remove and return the first element if `head` is true, otherwise the last. Takes O(1).

        The list must not be empty. The caller must call `try_convert_to_listpack` afterwards, in case it is now small
        enough.
        """
        if self.loaded:
            self.normalize_encoding(limits)
        if self.packed is None:
            block: ListBlock = self.blocks[0 if head else -1]
            value = block.pop(0 if head else block.count - 1)
            self.count -= 1
            self._block_ends = None
            if not len(block):
                del self.blocks[0 if head else -1]
            return value
        position: Int64 = locate_element(self.packed, self.count, 0 if head else self.count - 1)
        value = read_element(self.packed, position)
        self._remove_packed(self.packed, position, value)
        return value

    def _insert_packed(self, packed: bytes, position: int, value: bytes) -> None:
        """Insert `value` at `position` of the list's `packed` form, which can hold it."""
        size: Int64 = compute_entry_size(value)
        self.packed = insert_element(packed, position, value)
        self._packed_size += size
        self.count += 1

    def _remove_packed(self, packed: bytes, position: int, value: bytes) -> None:
        """Remove the element `value`, which is at `position` of the list's `packed` form."""
        size: Int64 = compute_entry_size(value)
        self.packed = delete_element(packed, position)
        self._packed_size -= size
        self.count -= 1

    def pop_many(self, count: int, head: bool, limits: ListLimits) -> ElementBuffer:
        """Remove up to `count` elements, from the head if `head` is true and otherwise from the tail.

        Return them in the order in which they were popped.
        """
        if self.loaded:
            self.normalize_encoding(limits)
        count = min(count, self.count)
        popped = self.read_range(0, count, False) if head else self.read_range(self.count - count, self.count, True)
        self._remove_from_end(count, head)
        self.try_convert_to_listpack(limits)
        return popped

    def trim(self, from_head: int, from_tail: int, limits: ListLimits) -> None:
        """Remove `from_head` elements at the head and `from_tail` at the tail. The list must have at least that many."""
        if self.loaded:
            self.normalize_encoding(limits)
        self._remove_from_end(from_head, True)
        self._remove_from_end(from_tail, False)
        self.try_convert_to_listpack(limits)

    def _remove_from_end(self, count: int, head: bool) -> None:
        """Remove `count` elements from the head if `head` is true, otherwise from the tail."""
        if not count:
            return
        packed = self.packed
        if packed is not None:
            cut: Int64 = locate_element(packed, self.count, count if head else self.count - count)
            remaining: Int64 = self.count - count
            size: Int64
            if count <= remaining:
                size = self._packed_size - sum_entry_sizes(split_elements(packed, 0 if head else cut, count))
            else:
                size = LISTPACK_OVERHEAD + sum_entry_sizes(split_elements(packed, cut if head else 0, remaining))
            self.packed = copy_range(packed, cut, len(packed)) if head else copy_range(packed, 0, cut + 1)
            self._packed_size, self.count = size, remaining
            return
        self._block_ends = None
        blocks = self.blocks
        whole_blocks: Int64 = 0
        rest: Int64 = count
        while rest:
            block: ListBlock = blocks[whole_blocks if head else -1 - whole_blocks]
            if len(block) > rest:
                block.drop(rest, head)
                break
            rest -= len(block)
            whole_blocks += 1
        self.count -= count
        if whole_blocks:
            first: Int64 = 0 if head else len(blocks) - whole_blocks
            del blocks[first : first + whole_blocks]

    # Operations at any index ------------------------------------------------------------------------------------------

    def _locate(self, index: int) -> tuple[int, int]:
        """Return which block (quicklist node) holds the element at the list `index`, and the element's offset in that
        block.

        `index` must be from 0 to the list's length minus 1.
        """
        blocks = self.blocks
        if index < len(blocks[0]):
            return 0, index
        from_end: Int64 = self.count - index
        if from_end <= len(blocks[-1]):
            return len(blocks) - 1, len(blocks[-1]) - from_end
        ends = self._block_ends
        if ends is None:
            ends = self._block_ends = list(accumulate(map(len, blocks)))
        block_index = bisect_right(ends, index)
        return block_index, index - ends[block_index - 1]

    def get_element(self, index: int) -> bytes:
        """Return the element at `index`, which must be from 0 to the list's length minus 1."""
        if self.packed is not None:
            return read_element(self.packed, locate_element(self.packed, self.count, index))
        block_index, offset = self._locate(index)
        block: ListBlock = self.blocks[block_index]
        return block.get(offset)

    def read_range(self, start: int, stop: int, reverse: bool) -> ElementBuffer:
        """Return the elements from index `start` up to but not including `stop`, from the last one on if `reverse`.

        Unless the range is empty, it must be within the list.
        """
        elements = create_buffer(LIST)
        if start >= stop:
            return elements
        if self.packed is not None:
            elements.add_packed(self.packed, self.count, start, stop)
        else:
            block_index, offset = self._locate(start)
            while len(elements) < stop - start:
                block: ListBlock = self.blocks[block_index]
                block.read_into(elements, offset, min(block.count, offset + stop - start - len(elements)))
                block_index, offset = block_index + 1, 0
        return _reverse_elements(elements) if reverse else elements

    def replace(self, index: int, value: bytes, limits: ListLimits) -> None:
        """Replace the element at the non-negative `index` with `value` (LSET).

        Call `prepare_to_add` first, which switches to the quicklist encoding if `value` would not fit in a listpack.
        """
        self._unpack_unless_packable(value)
        packed = self.packed
        if packed is not None:
            position: Int64 = locate_element(packed, self.count, index)
            growth: Int64 = compute_entry_size(value) - compute_entry_size(read_element(packed, position))
            self.packed = insert_element(delete_element(packed, position), position, value)
            self._packed_size += growth
            return
        block_index, offset = self._locate(index)
        block: ListBlock = self.blocks[block_index]
        if block.size == PLAIN:
            self.blocks[block_index] = ListBlock([value])
        else:
            block.replace(offset, offset + 1, [value])
        self.try_convert_to_listpack(limits)

    def insert(self, pivot: bytes, value: bytes, after: bool) -> bool:
        """Insert `value` next to the first occurrence of `pivot`: after it if `after` is true, otherwise before it
        (LINSERT).

        Return False if `pivot` is not in the list. Takes O(N). Call `prepare_to_add` first, which switches to the
        quicklist encoding if `value` would not fit in a listpack.
        """
        self._unpack_unless_packable(value)
        if self.packed is not None:
            position: Int64 = find_element(self.packed, pivot, 0)
            if position < 0:
                return False
            self._insert_packed(self.packed, find_byte(self.packed, 0, position + 1) if after else position, value)
            return True
        block: ListBlock
        for block_index, block in enumerate(self.blocks):
            offset: Int64 = block.find(pivot, 0)
            if offset >= 0:
                self._block_ends = None
                if self.fill is None or block.can_insert(value, self.fill):
                    block.replace(offset + after, offset + after, [value])
                    self.count += 1
                else:
                    insert_into_full_block(self, block_index, offset, value, after)
                return True
        return False

    def remove(self, value: bytes, count: int, limits: ListLimits) -> int:
        """Remove occurrences of `value` and return how many were removed (LREM).

        A positive `count` removes that many from the head, a negative one from the tail, and 0 removes all.
        """
        if self.loaded:
            self.normalize_encoding(limits)
        count_before: Int64 = self.count
        limit: Int64 = abs(count) or self.count
        if self.packed is None:
            self._remove_from_blocks(value, limit, count < 0)
        while self.packed is not None and count_before - self.count < limit:
            position: Int64 = find_element(self.packed, value, 0)
            if position < 0:
                break
            if count < 0:
                position = find_last_element(self.packed, value, len(self.packed))
            self._remove_packed(self.packed, position, value)
        if self.count < count_before:
            self.try_convert_to_listpack(limits)
        return count_before - self.count

    def _remove_from_blocks(self, value: bytes, limit: int, from_tail: bool) -> None:
        """Remove the first `limit` occurrences of `value` from the blocks, or the last if `from_tail` is true."""
        blocks = self.blocks
        block_index: Int64 = len(blocks) - 1 if from_tail else 0
        has_empty_blocks = False
        while limit and 0 <= block_index < len(blocks):
            block: ListBlock = blocks[block_index]
            removed: Int64 = block.remove(value, limit, from_tail)
            if removed:
                self.count -= removed
                self._block_ends = None
                limit -= removed
                has_empty_blocks = has_empty_blocks or not block.count
            block_index += -1 if from_tail else 1
        if has_empty_blocks:
            self.blocks = list(filter(len, blocks))

    def find_positions(self, value: bytes, rank: int, count: int, compared_max: int) -> list[int]:
        """Return the indexes at which `value` occurs (LPOS).

        Args:
            rank: the match to start from: 1 for the first, -1 for the last (searching backwards). Never 0.
            count: the maximum number of matches, or 0 for all.
            compared_max: the maximum number of elements to compare, or 0 for all.
        """
        skipped: Int64 = abs(rank) - 1
        compared: Int64 = 0
        compared_max = compared_max or self.count
        indexes: list[int] = []
        block: ListBlock
        for block in reversed(self.nodes()) if rank < 0 else self.nodes():
            offset: Int64 = block.find(value, 0) if rank > 0 else block.find_last(value, block.count)
            while offset >= 0:
                distance: Int64 = compared + (offset if rank > 0 else block.count - 1 - offset)
                if distance >= compared_max:
                    break
                if skipped:
                    skipped -= 1
                else:
                    indexes.append(distance if rank > 0 else self.count - 1 - distance)
                    if len(indexes) == count:
                        return indexes
                offset = block.find(value, offset + 1) if rank > 0 else block.find_last(value, offset)
            compared += len(block)
            if compared >= compared_max:
                break
        return indexes


def _reverse_elements(elements: ElementBuffer) -> ElementBuffer:
    """Return `elements` in the opposite order."""
    result = create_buffer(LIST)
    index: Int64
    for index in range(len(elements) - 1, -1, -1):
        result.copy_from(elements, index, 1.0)
    return result


# The form in an entry of the native keyspace (`native_entries.py`) --------------------------------------------------------


def pack_list(value: List, limits: ListLimits) -> bytes | None:
    """Serialize a small list to the bytes that the native engine stores directly in its key table.

    Return None if it must stay a Python object, because it is too large or has a long element.
    """
    if value.loaded:
        value.normalize_encoding(limits)
    if value.packed is None or value.fill is not None:
        return None
    return prepend_counts(value.count, value._packed_size, value.packed)


def unpack_list(data: bytes) -> List:
    """Rebuild a `List` from `data`, the compact bytes in which the native engine stores a small list (see `pack_list`)."""
    value: List = List()
    value.count, value._packed_size = read_count(data, 0), read_count(data, 4)
    value.packed = copy_range(data, 8, len(data))
    return value
