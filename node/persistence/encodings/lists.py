"""Lists: written as a quicklist (RDB type 18); also read from its predecessors (1, 10, 14).

A list that is a single listpack is written as a quicklist of one node, as in Redis 7.2.
"""

from collections.abc import Callable, Iterator

from hashslot.node.binary import listpack, ziplist
from hashslot.node.binary.errors import EmptyValue, RdbError
from hashslot.node.binary.primitives import RdbCursor, encode_length, encode_string
from hashslot.node.kernels.elements import split_elements
from hashslot.node.native.choice import prefer_native
from hashslot.node.persistence.encodings.base import RdbEncoding, RemainingItems, ValueChunks, ValueLoader
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.types.list import List
from hashslot.node.types.list_blocks import PLAIN, ListBlock, wrap_packed

TAG_LIST = 1
TAG_LIST_ZIPLIST = 10
TAG_LIST_QUICKLIST = 14
TAG_LIST_QUICKLIST_2 = 18

_NODE_PLAIN = 1
_NODE_PACKED = 2
_DEFAULT_FILL = -2

_decode_packed_node: Callable[[bytes], tuple[bytes, int, int] | None] | None = prefer_native("decode_list_node", None)


class _PartialList:
    """A partly loaded list: the number of nodes or elements still to read, and the nodes read so far."""

    __slots__ = ("nodes", "remaining")

    def __init__(self, count: int) -> None:
        """Create the empty state for loading a list of `count` elements or quicklist nodes across chunks of RDB input."""
        self.remaining = count
        self.nodes: list[ListBlock] = []


def _start_or_resume(cursor: RdbCursor) -> _PartialList:
    """Return the state of the list that is being loaded from `cursor`, creating it if the list is just starting.

    Starting reads the count of elements or nodes. The state is kept in `cursor`, so that loading can resume when more
    input arrives.

    Raises: EmptyValue if the count is 0.
    """
    partial = cursor.partial_value
    if not isinstance(partial, _PartialList):
        partial = cursor.partial_value = _PartialList(cursor.read_length())
        if partial.remaining == 0:
            raise EmptyValue("a list without elements")
        cursor.commit()
    return partial


def _build_list(nodes: list[ListBlock]) -> List:
    """Return the list made of `nodes`. Raises EmptyValue if there are none."""
    if not nodes:
        raise EmptyValue("a list without elements")
    return List.from_nodes(nodes)


def load_elements(cursor: RdbCursor) -> List:
    """Read a list of RDB type 1 from `cursor`: a count, then that many elements."""
    partial = _start_or_resume(cursor)
    nodes = partial.nodes
    while partial.remaining:
        element = cursor.read_string()
        if not nodes or not nodes[-1].can_insert(element, _DEFAULT_FILL):
            nodes.append(ListBlock())
        nodes[-1].replace(len(nodes[-1]), len(nodes[-1]), [element])
        partial.remaining -= 1
        cursor.commit()
    return _build_list(nodes)


def load_ziplist(cursor: RdbCursor) -> List:
    """Read a list of RDB type 10: one ziplist. As in Redis 7.2, it becomes a quicklist however small it is."""
    elements = ziplist.decode(cursor.read_string())
    if not elements:
        raise EmptyValue("a list without elements")
    return List.from_nodes([ListBlock(elements)], stays_quicklist=True)


def _make_quicklist_loader(read_node: Callable[[RdbCursor], ListBlock | None]) -> ValueLoader:
    """Return the loader for a quicklist: a count, then that many nodes, each read with `read_node`."""

    def load(cursor: RdbCursor) -> List:
        """Read a quicklist from `cursor`: a count, then that many nodes, each with `read_node`.

        Raises: RdbError if it is empty or invalid, or NeedMoreData if the input runs out; the next call then resumes.
        """
        partial = _start_or_resume(cursor)
        while partial.remaining:
            node = read_node(cursor)
            if node is not None:
                partial.nodes.append(node)
            partial.remaining -= 1
            cursor.commit()
        return _build_list(partial.nodes)

    return load


def _read_ziplist_node(cursor: RdbCursor) -> ListBlock | None:
    """Read one quicklist node that is stored as a ziplist (RDB type 14). Return None if it is empty."""
    elements = ziplist.decode(cursor.read_string())
    return ListBlock(elements) if elements else None


def _read_listpack_node(cursor: RdbCursor) -> ListBlock | None:
    """Read one node of a quicklist of RDB type 18: a listpack, or one plain element. Return None if the node is empty."""
    container = cursor.read_length()
    if container == _NODE_PLAIN:
        return ListBlock([cursor.read_string()], PLAIN)
    if container != _NODE_PACKED:
        raise RdbError(f"a list has a node of unknown kind {container}")
    data = cursor.read_string()
    if _decode_packed_node is not None and (decoded := _decode_packed_node(data)):
        return wrap_packed(*decoded)
    elements = listpack.decode(data)
    return ListBlock(elements, len(listpack.encode(elements))) if elements else None


def _encode_packed_node_in_python(packed: bytes, compress: bool) -> bytes:
    """Encode one quicklist node, given the `packed` bytes of its block."""
    return b"\x02" + encode_string(listpack.encode(split_elements(packed, 0, packed.count(0) - 1)), compress)


_encode_packed_node = prefer_native("encode_list_node", _encode_packed_node_in_python)


def _encode_node(block: ListBlock | bytes, compress: bool) -> bytes:
    """Encode one quicklist node, or its copy from `_copy_node`, as a plain element or a listpack."""
    if isinstance(block, bytes):
        return _encode_packed_node(block, compress)
    if block.items is None:
        return _encode_packed_node(block.packed, compress)
    if block.size == PLAIN:
        return b"\x01" + encode_string(block.items[0], compress)
    return b"\x02" + encode_string(listpack.encode(block), compress)


def save(value: List, options: SaveOptions) -> tuple[bytes, bytes]:
    """Encode the list `value` for an RDB file or DUMP, and return (type byte, encoded value)."""
    nodes = value.nodes()
    return b"\x12", b"".join([encode_length(len(nodes)), *[_encode_node(node, options.compress) for node in nodes]])


def _copy_node(node: ListBlock | bytes) -> ListBlock | bytes:
    """Return a copy of the quicklist `node` for a snapshot, which later changes to the list do not affect.

    If the node is already packed into immutable bytes, those bytes are returned without copying.
    """
    if isinstance(node, bytes):
        return node
    return node.packed if node.items is None else node.copy()


def _encode_chunks(remaining: RemainingItems[ListBlock | bytes], count: int, compress: bool) -> Iterator[bytes]:
    """Yield the RDB encoding of a list, one chunk for each of its `count` quicklist nodes in `remaining`.

    The first chunk starts with the type byte and `count`.
    """
    head = b"\x12" + encode_length(count)
    while nodes := remaining.take(1):
        yield head + _encode_node(nodes[0], compress)
        head = b""


def save_chunked(value: List, options: SaveOptions) -> ValueChunks:
    """Return an iterator over the RDB encoding of the list `value`, one quicklist node per chunk, type byte first."""
    nodes = value.nodes()
    remaining = RemainingItems[ListBlock | bytes](nodes, _copy_node)
    return ValueChunks(_encode_chunks(remaining, len(nodes), options.compress), remaining.detach)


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
