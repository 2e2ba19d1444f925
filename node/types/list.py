"""The list type: bytes elements, stored packed while they are few and otherwise in blocks like Redis's quicklist nodes.

A list that Redis would store as one listpack is packed into one bytes object: a zero byte, then each element followed
by a zero byte. A Python object per element would take three times as much. If an element contains a zero byte, or the
list exceeds a few kilobytes, it is a single block instead. A longer list is a list of blocks: both ends change in O(1),
an index in the middle is found by binary search over the blocks, and an insertion or removal there shifts only one
block. Blocks away from the ends are sealed, except the one that was modified last.

Block boundaries and the conversions between listpack and quicklist follow Redis 7.2's `quicklist.c` and `t_list.c`, so
OBJECT ENCODING and the bytes of DUMP are the same as in Redis.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from itertools import accumulate, chain, islice
from struct import Struct

from hashslot.node.native.boundary import shared_constant
from hashslot.node.types.list_blocks import (
    ABOVE_INTEGERS,
    ENTRY_OVERHEAD_ESTIMATE,
    LISTPACK_OVERHEAD,
    NODE_CAPACITY,
    PACKED_MAX,
    PLAIN,
    ListBlock,
    ListLimits,
    compute_entry_size,
    exceeds_node_limit,
    find_matches,
    get_node_limits,
    pack_elements,
    remove_matches,
    slice_packed,
)

_EMPTY_PACK = b"\0"
OPEN_END_BLOCKS = shared_constant("OPEN_END_BLOCKS", 2)
"""The number of blocks that stay open at each end, so that pushing and popping across a block boundary does not seal
and unseal a block each time.
"""


class List:
    """The value of a list key. It is never empty while the key exists.

    Attributes:
        fill: None for a listpack. For a quicklist, the `list-max-listpack-size` at its creation, which limits its nodes.
        packed: the elements of a small listpack, or None if they are in `blocks`.
        size: the size in bytes of a listpack.
        loaded: whether it was loaded from a file and needs `normalize_encoding` before it is modified.
    """

    __slots__ = ("_block_ends", "_open_inner_block", "blocks", "count", "fill", "loaded", "packed", "size")

    def __init__(self) -> None:
        """Create an empty Redis list in the listpack encoding."""
        self.packed: bytes | None = _EMPTY_PACK
        self.blocks: list[ListBlock] = _NO_BLOCKS
        self.count = 0
        self.size = LISTPACK_OVERHEAD
        self.fill: int | None = None
        self.loaded = False
        self._block_ends: list[int] | None = None
        self._open_inner_block: ListBlock | None = None
        """The block away from the ends that was unsealed last."""

    @staticmethod
    def from_nodes(nodes: list[ListBlock], *, stays_quicklist: bool = False) -> List:
        """Build a list from the non-empty quicklist `nodes` of an RDB file, taking ownership of them.

        A single node gives the listpack encoding unless `stays_quicklist` is true.
        """
        result = List()
        result.count = sum(map(len, nodes))
        result.loaded = True
        result.packed = None
        result.blocks = nodes
        for node in nodes[OPEN_END_BLOCKS:-OPEN_END_BLOCKS]:
            node.seal()
        for node in (*nodes[:OPEN_END_BLOCKS], *nodes[-OPEN_END_BLOCKS:]):
            node.unseal()
        if len(nodes) == 1 and nodes[0].size != PLAIN and not stays_quicklist:
            result._convert_to_listpack()
        else:
            result.fill = -2
        return result

    def __len__(self) -> int:
        return self.count

    def __iter__(self) -> Iterator[bytes]:
        """Iterate over the elements from head to tail."""
        return iter(self.elements()) if self.packed is not None else chain.from_iterable(self.blocks)

    def elements(self) -> list[bytes]:
        """Return a new list of all elements, from head to tail."""
        packed = self.packed
        if packed is None:
            return list(chain.from_iterable(self.blocks))
        return packed[1:-1].split(b"\0") if self.count else []

    def nodes(self) -> list[ListBlock]:
        """Return the list as Redis's quicklist nodes. The caller must not modify them."""
        return [ListBlock(self.elements(), self.size)] if self.packed is not None else self.blocks

    def copy(self) -> List:
        """Return an independent copy."""
        clone = List()
        clone.packed, clone.count, clone.size = self.packed, self.count, self.size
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

    def normalize_encoding(self, limits: ListLimits) -> None:
        """Give a list that was loaded from a file the encoding that Redis would have chosen under `limits`."""
        self.loaded = False
        fill = limits.list_max_listpack_size
        if self.fill is not None:
            self.fill = fill
        elif exceeds_node_limit(fill, self.size, self.count):
            self._convert_to_quicklist(fill)

    def prepare_to_add(self, values: list[bytes], limits: ListLimits) -> None:
        """Convert a listpack to a quicklist if adding `values` would exceed `limits`. Call this before adding them."""
        if self.loaded:
            self.normalize_encoding(limits)
        if self.fill is None:
            fill = limits.list_max_listpack_size
            if exceeds_node_limit(fill, self.size + sum(map(len, values)), self.count + len(values)):
                self._convert_to_quicklist(fill)

    def _convert_to_quicklist(self, fill: int) -> None:
        """Convert a listpack to a quicklist whose nodes are limited by `fill` (`list-max-listpack-size`)."""
        if self.packed is not None:
            self.blocks = [ListBlock(self.elements(), self.size)] if self.count else []
            self.packed = None
        else:
            self.blocks[0].size = self.size
        self.fill = fill

    def _convert_to_listpack(self) -> None:
        """Switch a list that consists of exactly one quicklist node to the listpack encoding."""
        block = self.blocks[0]
        self.fill = None
        self.size = block.size
        self.packed = pack_elements(block.unseal())
        self._block_ends = self._open_inner_block = None
        if self.packed is not None:
            self.blocks = _NO_BLOCKS

    def try_convert_to_listpack(self, limits: ListLimits) -> None:
        """Convert a quicklist back to the listpack encoding if it has shrunk enough. Call this after removing elements.

        It must be down to one node that is at most half as large as `list-max-listpack-size` allows.
        """
        if self.fill is None or len(self.blocks) != 1:
            return
        size_max, count_max = get_node_limits(limits.list_max_listpack_size)
        if self.blocks[0].size <= size_max // 2 and self.count <= count_max // 2:
            self._convert_to_listpack()

    def _edit_listpack(self) -> list[bytes]:
        """Return the elements of a listpack-encoded list as a Python list to modify. Save changes with `_store_listpack`."""
        return self.elements() if self.packed is not None else self.blocks[0].unseal()

    def _store_listpack(self, elements: list[bytes], size_delta: int) -> None:
        """Save `elements`, obtained from `_edit_listpack` and then modified, as the contents of a listpack-encoded list.

        `size_delta` is the resulting change in the listpack's size, in bytes.
        """
        self.count = len(elements)
        self.size += size_delta
        if self.packed is not None:
            self.packed = pack_elements(elements)
            if self.packed is None:
                self.blocks = [ListBlock(elements, self.size)]

    # Operations at the ends -------------------------------------------------------------------------------------------

    def push(self, values: list[bytes], head: bool, limits: ListLimits) -> None:
        """Add `values` one by one at the head if `head` is true (LPUSH), otherwise at the tail (RPUSH). Takes O(1) each.

        A listpack becomes a quicklist if it would exceed `limits`.
        """
        if self.fill is None or self.loaded:
            self.prepare_to_add(values, limits)
            if self.fill is None:
                self._push_to_listpack(values, head)
                return
        self._block_ends = None
        self.count += len(values)
        size_max, count_max = NODE_CAPACITY[self.fill]
        blocks = self.blocks
        block = blocks[0 if head else -1] if blocks else self._add_end_block(head)
        items = block.items if block.items and (head or not block.backwards) else block.unseal()
        for value in values:
            size = len(value)
            if items and (block.size + size + ENTRY_OVERHEAD_ESTIMATE > size_max or len(items) >= count_max):
                block = self._add_end_block(head)
                items = block.items = []
            if head and not block.backwards:
                items[:0] = (value,)  # Twice as fast as `insert`.
            else:
                items.append(value)
            # Inlined for short non-numeric strings, where the call would cost more than everything else.
            block.size += size + 2 if size < 64 and value >= ABOVE_INTEGERS else compute_entry_size(value)

    def _add_end_block(self, head: bool) -> ListBlock:
        """Add an empty block (quicklist node) at the head if `head` is true, otherwise at the tail, and return it.

        To save memory, the third block from that end, which pushes and pops no longer reach, is packed into one bytes
        object.
        """
        block = ListBlock(size=LISTPACK_OVERHEAD, backwards=head)
        blocks = self.blocks
        blocks.insert(0 if head else len(blocks), block)
        if len(blocks) > 2 * OPEN_END_BLOCKS:
            blocks[OPEN_END_BLOCKS if head else -1 - OPEN_END_BLOCKS].seal()
        return block

    def _unseal_block(self, block_index: int) -> list[bytes]:
        """Return the elements of the block (quicklist node) at `block_index` as a Python list to modify in place.

        Blocks in the middle of the list are normally packed into bytes to save memory. Unpacking one of them packs the
        previously unpacked one again.
        """
        block = self.blocks[block_index]
        previous = self._open_inner_block
        if previous is not block and OPEN_END_BLOCKS <= block_index < len(self.blocks) - OPEN_END_BLOCKS:
            if previous is not None:
                previous.seal()
            self._open_inner_block = block
        return block.unseal()

    def _release_inner_block(self) -> None:
        """Pack the block (quicklist node) that `_unseal_block` unpacked last into bytes again, and stop tracking it.

        The block may have been removed from the list, in which case dropping the reference frees it.
        """
        if self._open_inner_block is not None:
            self._open_inner_block.seal()
            self._open_inner_block = None

    def _push_to_listpack(self, values: list[bytes], head: bool) -> None:
        """Add `values` one by one to a listpack-encoded list: at the head if `head` is true, otherwise at the tail."""
        packed = self.packed
        self.count += len(values)
        self.size += compute_entry_size(values[0]) if len(values) == 1 else sum(map(compute_entry_size, values))
        if packed is None:
            block = self.blocks[0].unseal()
            if head:
                block[:0] = values[::-1]
            else:
                block += values
            return
        for index, value in enumerate(values):
            if b"\0" in value or len(packed) + len(value) >= PACKED_MAX:
                existing = packed[1:-1].split(b"\0") if len(packed) > 1 else []
                rest = values[index:]
                self.packed = None
                self.blocks = [ListBlock(rest[::-1] + existing if head else existing + rest, self.size)]
                return
            packed = b"".join((b"\0", value, packed) if head else (packed, value, b"\0"))
        self.packed = packed

    def pop(self, head: bool, limits: ListLimits) -> bytes:
        """Remove and return the first element if `head` is true, otherwise the last. Takes O(1).

        The list must not be empty. The caller must call `try_convert_to_listpack` afterwards, in case it is now small
        enough.
        """
        if self.loaded:
            self.normalize_encoding(limits)
        packed = self.packed
        self.count -= 1
        if packed is not None:
            if head:
                index = packed.index(0, 1)
                value = packed[1:index]
                self.packed = packed[index:]
            else:
                index = packed.rindex(0, 0, -1)
                value = packed[index + 1 : -1]
                self.packed = packed[: index + 1]
            self.size -= compute_entry_size(value)
            return value
        index = 0 if head else -1
        block = self.blocks[index]
        items = block.items if block.items and (head or not block.backwards) else block.unseal()
        value = items.pop(-1 if block.backwards else index)
        size = len(value)
        size = size + 2 if size < 64 and value >= ABOVE_INTEGERS else compute_entry_size(value)
        if self.fill is None:
            self.size -= size
            return value
        self._block_ends = None
        if items:
            block.size -= size
        else:
            del self.blocks[index]
        return value

    def pop_many(self, count: int, head: bool, limits: ListLimits) -> list[bytes]:
        """Remove up to `count` elements, from the head if `head` is true and otherwise from the tail.

        Return them in the order in which they were popped.
        """
        if self.loaded:
            self.normalize_encoding(limits)
        count = min(count, self.count)
        popped = self.range(0, count - 1) if head else self.range(self.count - count, self.count - 1)[::-1]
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
        if self.fill is None:
            elements = self._edit_listpack()
            span = slice(0, count) if head else slice(len(elements) - count, None)
            removed_bytes = sum(map(compute_entry_size, elements[span]))
            del elements[span]
            self._store_listpack(elements, -removed_bytes)
            return
        self._block_ends = None
        self.count -= count
        blocks = self.blocks
        whole_blocks = 0
        while count and len(blocks[whole_blocks if head else -1 - whole_blocks]) <= count:
            count -= len(blocks[whole_blocks if head else -1 - whole_blocks])
            whole_blocks += 1
            if whole_blocks == len(blocks):
                break
        if whole_blocks:
            del blocks[slice(0, whole_blocks) if head else slice(len(blocks) - whole_blocks, None)]
            self._release_inner_block()
        if count:
            block = blocks[0 if head else -1]
            items = block.unseal()
            span = slice(0, count) if head else slice(len(items) - count, None)
            block.size -= sum(map(compute_entry_size, items[span]))
            del items[span]

    # Operations at any index ------------------------------------------------------------------------------------------

    def _locate(self, index: int) -> tuple[int, int]:
        """Return which block (quicklist node) holds the element at the list `index`, and the element's offset in that
        block.

        `index` must be from 0 to the list's length minus 1.
        """
        blocks = self.blocks
        if index < len(blocks[0]):
            return 0, index
        from_end = self.count - index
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
            return self.range(index, index)[0]
        block_index, offset = self._locate(index)
        block = self.blocks[block_index]
        return block.get_slice(offset, offset + 1)[0]

    def range(self, start: int, stop: int) -> list[bytes]:
        """Return the elements from index `start` to `stop` inclusive, or [] if `stop` < `start`.

        Otherwise, both indexes must be non-negative and within the list.
        """
        if stop < start:
            return []
        packed = self.packed
        if packed is not None:
            return slice_packed(packed, self.count, start, stop + 1)
        block_index, offset = self._locate(start)
        blocks = self.blocks
        wanted = stop + 1 - start
        elements = blocks[block_index].get_slice(offset, offset + wanted)
        while len(elements) < wanted:
            block_index += 1
            block = blocks[block_index]
            missing = wanted - len(elements)
            elements += block.elements() if len(block) <= missing else block.get_slice(0, missing)
        return elements

    def replace(self, index: int, value: bytes, limits: ListLimits) -> None:
        """Replace the element at the non-negative `index` with `value` (LSET).

        Call `prepare_to_add` first, which switches to the quicklist encoding if `value` would not fit in a listpack.
        """
        if self.fill is None:
            elements = self._edit_listpack()
            size_delta = compute_entry_size(value) - compute_entry_size(elements[index])
            elements[index] = value
            self._store_listpack(elements, size_delta)
            return
        block_index, offset = self._locate(index)
        block = self.blocks[block_index]
        if block.size == PLAIN:
            self.blocks[block_index] = ListBlock([value])
        else:
            items = self._unseal_block(block_index)
            block.size += compute_entry_size(value) - compute_entry_size(items[offset])
            items[offset] = value
        self.try_convert_to_listpack(limits)

    def insert(self, pivot: bytes, value: bytes, after: bool) -> bool:
        """Insert `value` next to the first occurrence of `pivot`: after it if `after` is true, otherwise before it
        (LINSERT).

        Return False if `pivot` is not in the list. Takes O(N). Call `prepare_to_add` first, which switches to the
        quicklist encoding if `value` would not fit in a listpack.
        """
        if self.fill is None:
            elements = self._edit_listpack()
            if pivot not in elements:
                return False
            elements.insert(elements.index(pivot) + after, value)
            self._store_listpack(elements, compute_entry_size(value))
            return True
        for block_index, block in enumerate(self.blocks):
            if pivot in block:
                self.count += 1
                self._block_ends = None
                self._insert_at(block_index, self._unseal_block(block_index).index(pivot), value, after)
                return True
        return False

    def _insert_at(self, block_index: int, offset: int, value: bytes, after: bool) -> None:
        """Insert `value` next to element `offset` of the block (quicklist node) at `block_index`.

        It goes after that element if `after` is true, otherwise before it. If the block is full, a neighbour or a new
        block takes the value, or the block is split, as in Redis's `_quicklistInsert`.
        """
        blocks = self.blocks
        block = blocks[block_index]
        items = block.unseal()
        fill = self.fill
        assert fill is not None
        size = compute_entry_size(value)
        if block.can_insert(value, fill):
            items.insert(offset + after, value)
            block.size += size
            return
        at_edge = offset == (len(block) - 1 if after else 0)
        neighbour = block_index + 1 if after else block_index - 1
        if at_edge and 0 <= neighbour < len(blocks) and blocks[neighbour].can_insert(value, fill):
            self._unseal_block(neighbour).insert(0 if after else len(blocks[neighbour]), value)
            blocks[neighbour].size += size
        elif at_edge:
            blocks.insert(block_index + after, ListBlock([value]))
        else:
            span = slice(offset + 1, None) if after else slice(0, offset)
            moved = items[span]
            del items[span]
            new_block = ListBlock([value, *moved] if after else [*moved, value])
            block.size -= new_block.size - size - LISTPACK_OVERHEAD
            blocks.insert(block_index + after, new_block)
            self._merge_around(block_index if after else block_index + 1)

    def _merge_around(self, center: int) -> None:
        """Merge neighbouring blocks (quicklist nodes) that are small enough to fit in one, after a block was split.

        Only the block at index `center` and the two on each side are considered, in the order of Redis's
        `_quicklistMergeNodes`.
        """
        if center >= 2 and self._merge(center - 2):
            center -= 1
        self._merge(center + 1)
        if center >= 1 and self._merge(center - 1):
            center -= 1
        self._merge(center)

    def _merge(self, block_index: int) -> bool:
        """Merge the block at `block_index` with the next one if both exist and fit in one node.

        Return whether they were merged.
        """
        blocks = self.blocks
        assert self.fill is not None
        if block_index + 1 >= len(blocks):
            return False
        first, second = blocks[block_index], blocks[block_index + 1]
        size = first.size + second.size - LISTPACK_OVERHEAD
        if PLAIN in (first.size, second.size) or exceeds_node_limit(self.fill, size, len(first) + len(second)):
            return False
        self._unseal_block(block_index).extend(second.elements())
        first.size = size
        del blocks[block_index + 1]
        return True

    def remove(self, value: bytes, count: int, limits: ListLimits) -> int:
        """Remove occurrences of `value` and return how many were removed (LREM).

        A positive `count` removes that many from the head, a negative one from the tail, and 0 removes all.
        """
        if self.loaded:
            self.normalize_encoding(limits)
        limit = abs(count) or self.count
        size = compute_entry_size(value)
        removed_count = 0
        if self.fill is None:
            elements = self._edit_listpack()
            if value in elements:
                removed_count = remove_matches(elements, value, limit, count < 0)
                self._store_listpack(elements, -removed_count * size)
            return removed_count
        block_indexes = range(len(self.blocks) - 1, -1, -1) if count < 0 else range(len(self.blocks))
        for block_index in block_indexes:
            block = self.blocks[block_index]
            if value in block:
                removed = remove_matches(self._unseal_block(block_index), value, limit - removed_count, count < 0)
                block.size -= removed * size
                removed_count += removed
                if removed_count == limit:
                    break
        if removed_count:
            self.blocks[:] = [block for block in self.blocks if len(block)]
            self.count -= removed_count
            self._block_ends = None
            self.try_convert_to_listpack(limits)
        return removed_count

    def find_positions(self, value: bytes, rank: int, count: int, compared_max: int) -> list[int]:
        """Return the indexes at which `value` occurs (LPOS).

        Args:
            rank: the match to start from: 1 for the first, -1 for the last (searching backwards). Never 0.
            count: the maximum number of matches, or 0 for all.
            compared_max: the maximum number of elements to compare, or 0 for all.
        """
        skipped = abs(rank) - 1
        limit = min(skipped + count, self.count) if count else self.count
        max_compared = min(compared_max or self.count, self.count)
        indexes = list(islice(find_matches(self.nodes(), self.count, value, rank < 0, max_compared), limit))
        return indexes[skipped:]


_NO_BLOCKS: list[ListBlock] = []
"""The shared value of `blocks` while a list is packed. It is never modified."""


# The form in an entry of the native keyspace (`native_entries.py`) --------------------------------------------------------

_LIST_HEAD = Struct("=II")
"""The number of elements, and their size as a listpack."""


def pack_list(value: List, limits: ListLimits) -> bytes | None:
    """Serialize a small list to the bytes that the native engine stores directly in its key table.

    Return None if it must stay a Python object, because it is too large or an element contains a zero byte.
    """
    if value.loaded:
        value.normalize_encoding(limits)
    if value.packed is None or value.fill is not None:
        return None
    return _LIST_HEAD.pack(value.count, value.size) + value.packed


def unpack_list(data: bytes) -> List:
    """Rebuild a `List` from `data`, the compact bytes in which the native engine stores a small list (see `pack_list`)."""
    value = List()
    value.count, value.size = _LIST_HEAD.unpack_from(data)
    value.packed = data[_LIST_HEAD.size :]
    return value
