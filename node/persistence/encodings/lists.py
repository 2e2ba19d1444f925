"""Lists: written as a quicklist (18), read from it and from its forerunners (1, 10, 14).

A list that is one listpack is written as a quicklist of one node, as in Redis 7.2.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from hashslot.node.persistence import listpack, ziplist
from hashslot.node.persistence.encodings.base import RdbEncoding, RemainingItems, ValueChunks, ValueLoader
from hashslot.node.persistence.errors import EmptyValue, RdbError
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.primitives import RdbCursor, encode_length, encode_string
from hashslot.node.types.list import OPEN_END_BLOCKS, List
from hashslot.node.types.list_blocks import LISTPACK_OVERHEAD, PLAIN, ListBlock, compute_entry_size

TAG_LIST = 1
TAG_LIST_ZIPLIST = 10
TAG_LIST_QUICKLIST = 14
TAG_LIST_QUICKLIST_2 = 18

_NODE_PLAIN = 1
_NODE_PACKED = 2
_DEFAULT_FILL = -2


class _PartialList:
    """How many items a list has, and the nodes that arrived."""

    __slots__ = ("nodes", "remaining")

    def __init__(self, count: int) -> None:
        self.remaining = count
        self.nodes: list[ListBlock] = []


def _start_or_resume(cursor: RdbCursor) -> _PartialList:
    half = cursor.partial_value
    if not isinstance(half, _PartialList):
        half = cursor.partial_value = _PartialList(cursor.read_length())
        if half.remaining == 0:
            raise EmptyValue("a list without elements")
        cursor.commit()
    return half


def _append_node(nodes: list[ListBlock], node: ListBlock) -> None:
    """Take in a node. One that is near no end is sealed now: to seal all when the last has come would take long."""
    nodes.append(node)
    if len(nodes) > 2 * OPEN_END_BLOCKS:
        nodes[-1 - OPEN_END_BLOCKS].seal()


def _build_list(nodes: list[ListBlock]) -> List:
    if not nodes:
        raise EmptyValue("a list without elements")
    return List.from_nodes(nodes)


def load_elements(cursor: RdbCursor) -> List:
    """Type 1: a count, then that many elements."""
    half = _start_or_resume(cursor)
    nodes = half.nodes
    while half.remaining:
        element = cursor.read_string()
        if not nodes or not nodes[-1].can_insert(element, _DEFAULT_FILL):
            _append_node(nodes, ListBlock(size=LISTPACK_OVERHEAD))
        nodes[-1].unseal().append(element)
        nodes[-1].size += compute_entry_size(element)
        half.remaining -= 1
        cursor.commit()
    return _build_list(nodes)


def load_ziplist(cursor: RdbCursor) -> List:
    """Type 10: one ziplist. Redis 7.2 makes a quicklist of it, however small."""
    elements = ziplist.decode(cursor.read_string())
    if not elements:
        raise EmptyValue("a list without elements")
    return List.from_nodes([ListBlock(elements)], stays_quicklist=True)


def _make_quicklist_loader(read: Callable[[RdbCursor], ListBlock | None]) -> ValueLoader:
    def load(cursor: RdbCursor) -> List:
        half = _start_or_resume(cursor)
        while half.remaining:
            node = read(cursor)
            if node is not None:
                _append_node(half.nodes, node)
            half.remaining -= 1
            cursor.commit()
        return _build_list(half.nodes)

    return load


def _read_ziplist_node(cursor: RdbCursor) -> ListBlock | None:
    elements = ziplist.decode(cursor.read_string())
    return ListBlock(elements) if elements else None


def _read_listpack_node(cursor: RdbCursor) -> ListBlock | None:
    container = cursor.read_length()
    if container == _NODE_PLAIN:
        return ListBlock([cursor.read_string()], PLAIN)
    if container != _NODE_PACKED:
        raise RdbError(f"a list has a node of unknown kind {container}")
    data = cursor.read_string()
    elements = listpack.decode(data)
    return ListBlock(elements) if elements else None


def _encode_node(block: ListBlock, compress: bool) -> bytes:
    if block.size == PLAIN:
        return b"\x01" + encode_string(block.elements()[0], compress)
    return b"\x02" + encode_string(listpack.encode(block), compress)


def save(value: List, options: SaveOptions) -> tuple[bytes, bytes]:
    """See `Saver`."""
    nodes = value.nodes()
    return b"\x12", encode_length(len(nodes)) + b"".join([_encode_node(node, options.compress) for node in nodes])


def _encode_chunks(rest: RemainingItems[ListBlock], count: int, compress: bool) -> Iterator[bytes]:
    head = b"\x12" + encode_length(count)
    while some := rest.take(1):
        yield head + _encode_node(some[0], compress)
        head = b""


def save_chunked(value: List, options: SaveOptions) -> ValueChunks:
    """See `PiecewiseSaver`: a node is a piece."""
    nodes = value.nodes()
    rest = RemainingItems(nodes, ListBlock.copy)
    return ValueChunks(_encode_chunks(rest, len(nodes), options.compress), rest.detach)


ENCODING = RdbEncoding(
    name="list",
    loaders={
        TAG_LIST: load_elements,
        TAG_LIST_ZIPLIST: load_ziplist,
        TAG_LIST_QUICKLIST: _make_quicklist_loader(_read_ziplist_node),
        TAG_LIST_QUICKLIST_2: _make_quicklist_loader(_read_listpack_node),
    },
    classes=(List,),
    save=save,
    save_chunked=save_chunked,
)
