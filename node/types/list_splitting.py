"""Insertion into a full block of a list, which may split it and merge its neighbours as Redis's `quicklist.c` does."""

from typing import TYPE_CHECKING

from hashslot.node.types.list_blocks import LISTPACK_OVERHEAD, PLAIN, ListBlock, exceeds_node_limit

if TYPE_CHECKING:
    from hashslot.node.types.list import List


def insert_into_full_block(quicklist: List, block_index: int, offset: int, value: bytes, after: bool) -> None:
    """Insert `value` next to element `offset` of the block at `block_index`: after it if `after` is true, else before it.

    A neighbour or a new block takes the value, or the block is split, as in Redis's `_quicklistInsert`.
    """
    blocks, fill = quicklist.blocks, quicklist.fill
    assert fill is not None
    block = blocks[block_index]
    at_edge = offset == (len(block) - 1 if after else 0)
    neighbour = block_index + 1 if after else block_index - 1
    if at_edge and 0 <= neighbour < len(blocks) and blocks[neighbour].can_insert(value, fill):
        edge = 0 if after else len(blocks[neighbour])
        blocks[neighbour].replace(edge, edge, [value])
    elif at_edge:
        blocks.insert(block_index + after, ListBlock([value]))
    else:
        head, tail = block.split(offset + after)
        if after:
            tail.replace(0, 0, [value])
        else:
            head.replace(len(head), len(head), [value])
        blocks[block_index : block_index + 1] = [head, tail]
    quicklist.count += 1
    if not at_edge:
        _merge_around(quicklist, block_index if after else block_index + 1)


def _merge_around(quicklist: List, center: int) -> None:
    """Merge neighbouring blocks that are small enough to fit in one, after a block was split.

    Only the block at index `center` and the two on each side are considered, in the order of Redis's `_quicklistMergeNodes`.
    """
    if center >= 2 and _merge(quicklist, center - 2):
        center -= 1
    _merge(quicklist, center + 1)
    if center >= 1 and _merge(quicklist, center - 1):
        center -= 1
    _merge(quicklist, center)


def _merge(quicklist: List, block_index: int) -> bool:
    """Merge the block at `block_index` with the next one if both exist and fit in one node. Return whether they did."""
    blocks, fill = quicklist.blocks, quicklist.fill
    assert fill is not None
    if block_index + 1 >= len(blocks):
        return False
    first, second = blocks[block_index], blocks[block_index + 1]
    size = first.size + second.size - LISTPACK_OVERHEAD
    if PLAIN in (first.size, second.size) or exceeds_node_limit(fill, size, len(first) + len(second)):
        return False
    blocks[block_index : block_index + 2] = [first.join(second)]
    return True
