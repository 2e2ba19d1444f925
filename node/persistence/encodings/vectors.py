"""Vector sets: dimensions, number of names, how vectors are kept, the matrix if there is one, then name by name.

Behind a name stand its attributes, if any name has some, its vector, and a row of integers: its id and its top layer, for
each layer the links, and the vector's length. Each link must be there from both sides.
"""

from __future__ import annotations

from collections.abc import Iterator
from operator import attrgetter
from struct import Struct
from typing import Final

from hashslot.node.persistence.encodings.modules import ModulePart, ModuleParts, ModuleType, PartReader
from hashslot.node.persistence.errors import RdbError
from hashslot.node.types.vector_graph import BITS, BYTES, HnswGraph, compute_vector_size, read_int8_range
from hashslot.node.types.vector_set import DEFAULT_WIDTH, DIMENSIONS_MAX, WIDTH_MAX, VectorElement, VectorSet

_HAS_MATRIX, _HAS_ATTRIBUTES = 1, 2
_KIND_BITS = 8
_LAYERS_MAX = 255
_WITH_FARTHEST = 1
"""The newer of two forms: behind the links stands which is the farthest, and how far. Ours is the older, where the reader
finds that out."""
_VERSION_SHIFT = 24
_LINKS_MAX = 4 * WIDTH_MAX
_ULLONG_MAX: Final = (1 << 64) - 1
_NORM_AND_RANGE = Struct("<ff")


def _to_parts(value: VectorSet) -> ModuleParts:
    """The set may part from its names and its graph meanwhile."""
    return _iter_parts(value, value.graph, value.by_id)


def _iter_parts(value: VectorSet, graph: HnswGraph, nodes: dict[int, VectorElement]) -> Iterator[ModulePart | list[int]]:
    yield from (value.dimensions, len(nodes), value.max_links << _KIND_BITS | value.quantization)
    has_attributes = any(node.attributes for node in nodes.values())
    yield (_HAS_MATRIX if value.matrix else 0) | (_HAS_ATTRIBUTES if has_attributes else 0)
    if value.matrix:
        yield value.input_dimensions
        yield value.matrix
    size = compute_vector_size(value.quantization, value.dimensions) - (4 if value.quantization == BYTES else 0)
    for node in nodes.values():
        yield node.name
        if has_attributes:
            yield node.attributes
        vector, layers = graph.vector(node.id), graph.links(node.id)
        yield vector[:size]
        row = [node.id, len(layers) - 1]
        for level, links in enumerate(layers):
            row += [len(links), max(len(links), value.max_links if level else 2 * value.max_links), *links]
        most = read_int8_range(vector, value.dimensions) if value.quantization == BYTES else 0.0
        row.append(int.from_bytes(_NORM_AND_RANGE.pack(node.norm, most), "little"))
        yield [len(row), *row]


def _from_parts(parts: list[ModulePart]) -> VectorSet:
    reader = PartReader(parts)
    dimensions = reader.read_integer(1, DIMENSIONS_MAX)
    count = reader.read_integer(0, _ULLONG_MAX)
    form = reader.read_integer(0, (WIDTH_MAX << _KIND_BITS) + BITS)
    kind, width = form & (1 << _KIND_BITS) - 1, form >> _KIND_BITS or DEFAULT_WIDTH
    if kind > BITS:
        raise RdbError(f"{kind} is no way to keep vectors")
    has = reader.read_integer(0, _ULLONG_MAX)
    value = VectorSet(kind, dimensions, width)
    if has & _HAS_MATRIX:
        value.matrix = bytes(reader.read_buffer(reader.read_integer(dimensions, DIMENSIONS_MAX) * dimensions * 4))
    links: dict[int, list[list[int]]] = {}
    for _ in range(count):
        node, vector, links_of = _read_element(reader, value, bool(has & _HAS_ATTRIBUTES))
        if node.name in value.by_name or node.id in value.by_id or not node.id:
            raise RdbError("a name or an id is twice in a vector set")
        value.by_name[node.name] = value.by_id[node.id] = node
        value.graph.add_unlinked(node.id, vector, len(links_of))
        links[node.id] = links_of
    reader.expect_end()
    if not value.by_id:
        raise RdbError("an empty vector set")
    for number, links_of in links.items():
        if not all(links.keys() >= set(some) for some in links_of):
            raise RdbError("a link in a vector set leads nowhere")
        value.graph.set_links(number, links_of)
    if not value.graph.has_symmetric_links():
        raise RdbError("a link in a vector set is not there once from both sides")
    value.last_id = max(value.by_id)
    return value


def _read_element(
    reader: PartReader, value: VectorSet, has_attributes: bool
) -> tuple[VectorElement, bytes, list[list[int]]]:
    """A name, its vector, and its links, layer by layer."""
    name = reader.read_string()
    attributes = reader.read_string() if has_attributes else b""
    kind, dimensions = value.quantization, value.dimensions
    vector = bytes(reader.read_buffer(compute_vector_size(kind, dimensions) - (4 if kind == BYTES else 0)))
    row = reader.read_integers(reader.read_integer(2, _ULLONG_MAX))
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
        length, most = _NORM_AND_RANGE.unpack(row[at].to_bytes(8, "little"))
    except IndexError:
        raise RdbError("a name in a vector set is not as long as it says") from None
    if kind == BYTES:
        vector += _NORM_AND_RANGE.pack(most, 0)[:4]
    return VectorElement(number, name, length, attributes), vector, links


MODULES = (
    ModuleType(
        "vectorset", 0, VectorSet, _to_parts, _from_parts, detach=VectorSet.unshare, get_retained=attrgetter("graph")
    ),
)
