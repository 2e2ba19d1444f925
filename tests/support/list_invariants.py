"""The invariants of the list type."""

from hashslot.node.types.list import List
from hashslot.node.types.list_blocks import LISTPACK_OVERHEAD, compute_entry_size


def check(value: List) -> list[bytes]:
    """Check that the list's cached counts and sizes are consistent, and return its elements."""
    elements = value.elements()
    assert len(elements) == len(value) == value.count
    assert list(value) == elements
    if value.packed is not None:
        assert value.fill is None
        assert value.blocks == []
    elif value.fill is not None:
        assert all(map(len, value.blocks))
        for block in value.blocks:
            assert block.size == LISTPACK_OVERHEAD + sum(map(compute_entry_size, block))
    if value.fill is None:
        assert value.get_listpack_size() == LISTPACK_OVERHEAD + sum(map(compute_entry_size, elements))
    for at in range(0, len(elements), max(1, len(elements) // 7)):
        assert value.get_element(at) == elements[at]
    return elements
