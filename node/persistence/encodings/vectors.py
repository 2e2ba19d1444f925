"""Vector sets: dimensions, number of names, how vectors are kept, the matrix if there is one, then name by name.

Behind a name stand its attributes, if any name has some, its vector, and a row of integers: its id and its top layer, for
each layer the links, and the vector's length. Each link must be there from both sides.
"""

from __future__ import annotations

from collections.abc import Iterator
from operator import attrgetter
from struct import Struct
from typing import Final

from hashslot.node.persistence.encodings.modules import ModuleType, Part, PartReader, Parts
from hashslot.node.persistence.errors import RdbError
from hashslot.node.types.vector_graph import BITS, BYTES, Graph, largest, size_of
from hashslot.node.types.vector_set import DEFAULT_WIDTH, DIMENSIONS_MAX, WIDTH_MAX, Node, VectorSet

_HAS_MATRIX, _HAS_ATTRIBUTES = 1, 2
_KIND_BITS = 8
_LAYERS_MAX = 255
_WITH_FARTHEST = 1
"""The newer of two forms: behind the links stands which is the farthest, and how far. Ours is the older, where the reader
finds that out."""
_VERSION_SHIFT = 24
_LINKS_MAX = 4 * WIDTH_MAX
_ULLONG_MAX: Final = (1 << 64) - 1
_ENDS = Struct("<ff")


def _parts(value: VectorSet) -> Parts:
    """The set may part from its names and its graph meanwhile."""
    return _parts_of(value, value.graph, value.nodes)


def _parts_of(value: VectorSet, graph: Graph, nodes: dict[int, Node]) -> Iterator[Part | list[int]]:
    yield from (value.dimensions, len(nodes), value.width << _KIND_BITS | value.kind)
    has_attributes = any(node.attributes for node in nodes.values())
    yield (_HAS_MATRIX if value.matrix else 0) | (_HAS_ATTRIBUTES if has_attributes else 0)
    if value.matrix:
        yield value.dimensions_given
        yield value.matrix
    size = size_of(value.kind, value.dimensions) - (4 if value.kind == BYTES else 0)
    for node in nodes.values():
        yield node.name
        if has_attributes:
            yield node.attributes
        vector, layers = graph.vector(node.id), graph.links(node.id)
        yield vector[:size]
        row = [node.id, len(layers) - 1]
        for level, links in enumerate(layers):
            row += [len(links), max(len(links), value.width if level else 2 * value.width), *links]
        most = largest(vector, value.dimensions) if value.kind == BYTES else 0.0
        row.append(int.from_bytes(_ENDS.pack(node.length, most), "little"))
        yield [len(row), *row]


def _build(parts: list[Part]) -> VectorSet:
    reader = PartReader(parts)
    dimensions = reader.integer(1, DIMENSIONS_MAX)
    count = reader.integer(0, _ULLONG_MAX)
    form = reader.integer(0, (WIDTH_MAX << _KIND_BITS) + BITS)
    kind, width = form & (1 << _KIND_BITS) - 1, form >> _KIND_BITS or DEFAULT_WIDTH
    if kind > BITS:
        raise RdbError(f"{kind} is no way to keep vectors")
    has = reader.integer(0, _ULLONG_MAX)
    value = VectorSet(kind, dimensions, width)
    if has & _HAS_MATRIX:
        value.matrix = bytes(reader.whole(reader.integer(dimensions, DIMENSIONS_MAX) * dimensions * 4))
    links: dict[int, list[list[int]]] = {}
    for _ in range(count):
        node, vector, links_of = _node(reader, value, bool(has & _HAS_ATTRIBUTES))
        if node.name in value.by_name or node.id in value.nodes or not node.id:
            raise RdbError("a name or an id is twice in a vector set")
        value.by_name[node.name] = value.nodes[node.id] = node
        value.graph.put(node.id, vector, len(links_of))
        links[node.id] = links_of
    reader.end()
    if not value.nodes:
        raise RdbError("an empty vector set")
    for number, links_of in links.items():
        if not all(links.keys() >= set(some) for some in links_of):
            raise RdbError("a link in a vector set leads nowhere")
        value.graph.tie_as(number, links_of)
    if not value.graph.is_whole():
        raise RdbError("a link in a vector set is not there once from both sides")
    value.last_id = max(value.nodes)
    return value


def _node(reader: PartReader, value: VectorSet, has_attributes: bool) -> tuple[Node, bytes, list[list[int]]]:
    """A name, its vector, and its links, layer by layer."""
    name = reader.text()
    attributes = reader.text() if has_attributes else b""
    kind, dimensions = value.kind, value.dimensions
    vector = bytes(reader.whole(size_of(kind, dimensions) - (4 if kind == BYTES else 0)))
    row = reader.integers(reader.integer(2, _ULLONG_MAX))
    number, layers, at = row[0], row[1], 2
    room_of_farthest = layers >> _VERSION_SHIFT == _WITH_FARTHEST
    links = []
    try:
        for _ in range((layers & _LAYERS_MAX) + 1):
            size, room = row[at], row[at + 1]
            if not size <= room <= _LINKS_MAX:
                raise RdbError("a name in a vector set has too many links")
            links.append(row[at + 2 : at + 2 + size])
            at += 2 + size + room_of_farthest
        length, most = _ENDS.unpack(row[at].to_bytes(8, "little"))
    except IndexError:
        raise RdbError("a name in a vector set is not as long as it says") from None
    if kind == BYTES:
        vector += _ENDS.pack(most, 0)[:4]
    return Node(number, name, length, attributes), vector, links


MODULES = (ModuleType("vectorset", 0, VectorSet, _parts, _build, part=VectorSet.part, held=attrgetter("graph")),)
