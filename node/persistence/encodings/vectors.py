"""Vector sets as module values: dimensions, element count, quantization, the projection matrix if any, then the elements.

An element is its name, its attributes (if any element has some), its vector, and a row of integers: its ID, its top
layer, its links in each layer, and the vector's norm. Every link must be listed from both ends.
"""

import marshal
from collections.abc import Iterator
from struct import Struct
from typing import Final

from hashslot.node.binary.errors import RdbError
from hashslot.node.persistence.encodings.modules import (
    Loading,
    ModulePart,
    ModuleParts,
    ModuleType,
    PartReader,
)
from hashslot.node.types.vector_graph import BITS, BYTES, HnswGraph, compute_vector_size, read_int8_range
from hashslot.node.types.vector_set import (
    DEFAULT_WIDTH,
    DIMENSIONS_MAX,
    WIDTH_MAX,
    VectorElement,
    VectorSet,
    VectorSetSnapshot,
)

_HAS_MATRIX, _HAS_ATTRIBUTES = 1, 2
_KIND_BITS = 8
_LAYERS_MAX = 255
_WITH_FARTHEST = 1
"""The newer of two link formats, which adds the index and distance of the farthest link.

We write the older one, where the reader computes them.
"""
_VERSION_SHIFT = 24
_LINKS_MAX = 4 * WIDTH_MAX
_ULLONG_MAX: Final = (1 << 64) - 1
_ID = Struct("Q")
_NORM_AND_RANGE = Struct("<ff")


def _to_parts(value: VectorSet) -> ModuleParts:
    """Return an iterator over the numbers and byte strings that represent the vector set `value` in an RDB.

    The iterator gives the contents that `value` has now, even if it changes meanwhile.
    """
    return _iter_parts(value, value.snapshot())


def _iter_parts(value: VectorSet, snapshot: VectorSetSnapshot) -> Iterator[ModulePart | list[int]]:
    """Yield the numbers and byte strings that represent the vector set `value` in an RDB: a header, then each element.

    The elements come from `snapshot`. A yielded list stands for consecutive integers.
    """
    yield from (value.dimensions, snapshot.count, value.max_links << _KIND_BITS | value.quantization)
    has_attributes = snapshot.has_attributes
    yield (_HAS_MATRIX if value.matrix else 0) | (_HAS_ATTRIBUTES if has_attributes else 0)
    if value.matrix:
        yield value.input_dimensions
        yield value.matrix
    size = compute_vector_size(value.quantization, value.dimensions) - (4 if value.quantization == BYTES else 0)
    for node, vector, layers in snapshot.read():
        yield node.name
        if has_attributes:
            yield node.attributes
        yield vector[:size]
        row = [node.id, len(layers) - 1]
        for level, links in enumerate(layers):
            row += [len(links), max(len(links), value.max_links if level else 2 * value.max_links), *links]
        max_magnitude = read_int8_range(vector, value.dimensions) if value.quantization == BYTES else 0.0
        row.append(int.from_bytes(_NORM_AND_RANGE.pack(node.norm, max_magnitude), "little"))
        yield [len(row), *row]


def _from_parts(reader: PartReader) -> Loading[VectorSet]:
    """Build a vector set from the numbers and strings that an RDB stores for it.

    Raises: RdbError if they are invalid or the HNSW graph is inconsistent.
    """
    yield from reader.wait_for(6)
    dimensions = reader.read_integer(1, DIMENSIONS_MAX)
    count = reader.read_integer(0, _ULLONG_MAX)
    form = reader.read_integer(0, (WIDTH_MAX << _KIND_BITS) + BITS)
    kind, width = form & (1 << _KIND_BITS) - 1, form >> _KIND_BITS or DEFAULT_WIDTH
    if kind > BITS:
        raise RdbError(f"a vector set has an unknown quantization type: {kind}")
    flags = reader.read_integer(0, _ULLONG_MAX)
    value = VectorSet(kind, dimensions, width)
    if flags & _HAS_MATRIX:
        value.matrix = bytes(reader.read_buffer(reader.read_integer(dimensions, DIMENSIONS_MAX) * dimensions * 4))
    linker = _GraphLinker(value.graph)
    for _ in range(count):
        node, vector, links = yield from _read_element(reader, value, bool(flags & _HAS_ATTRIBUTES))
        if node.name in value.id_by_name or node.id in value.by_id or not node.id:
            raise RdbError("a vector set has a duplicate element name or ID")
        value.register(node)
        value.last_id = max(value.last_id, node.id)
        value.graph.add_unlinked(node.id, vector, len(links))
        linker.add(node.id, links)
    if not value.by_id:
        raise RdbError("an empty vector set")
    linker.expect_end()
    return value


class _GraphLinker:
    """Links each element of a graph as soon as its last neighbour has been loaded, and checks that links are mutual.

    Its tables hold only integers and bytes, which the garbage collector need not visit.
    """

    def __init__(self, graph: HnswGraph) -> None:
        self._graph = graph
        self._links: dict[int, bytes] = {}
        """The marshalled links of each element that is not linked yet."""
        self._missing: dict[int, int] = {}
        """For each such element, how many of its links have not been listed from the other end."""
        self._referrers: list[dict[int, bytes]] = []
        """For each layer and element that has yet to be loaded, the packed IDs of the elements that link to it."""

    def add(self, element_id: int, links: list[list[int]]) -> None:
        """Record the HNSW neighbours of a vector set element that has just been loaded. `links` has their IDs per layer.

        Raises: RdbError if the links contradict those of earlier elements.
        """
        missing, packed_id, forward_count = self._missing, _ID.pack(element_id), 0
        self._referrers += [{} for _ in range(len(self._referrers), len(links))]
        for neighbours, referrers in zip(links, self._referrers, strict=False):
            earlier, later = memoryview(referrers.pop(element_id, b"")).cast("Q").tolist(), set(neighbours)
            if len(later) != len(neighbours) or not later.issuperset(earlier):
                raise RdbError("a link in a vector set is duplicated or not mutual")
            later.difference_update(earlier)
            forward_count += len(later)
            for other in later:
                referrers[other] = referrers.get(other, b"") + packed_id
            for other in earlier:
                missing[other] -= 1
                if not missing[other]:
                    del missing[other]
                    self._graph.set_links(other, marshal.loads(self._links.pop(other)))
        if forward_count:
            self._links[element_id], missing[element_id] = marshal.dumps(links), forward_count
        else:
            self._graph.set_links(element_id, links)

    def expect_end(self) -> None:
        """Raise RdbError if, after the last element, an HNSW link still refers to a missing element or is not mutual."""
        if self._missing:
            raise RdbError("a link in a vector set refers to a missing element, or is not mutual")


def _read_element(
    reader: PartReader, value: VectorSet, has_attributes: bool
) -> Loading[tuple[VectorElement, bytes, list[list[int]]]]:
    """Read one element of the vector set `value`, without adding it to the set.

    Returns: the element, its stored vector, and the IDs of its neighbours in each HNSW layer.
    """
    yield from reader.wait_for(4)
    name = reader.read_string()
    attributes = reader.read_string() if has_attributes else b""
    kind, dimensions = value.quantization, value.dimensions
    vector = bytes(reader.read_buffer(compute_vector_size(kind, dimensions) - (4 if kind == BYTES else 0)))
    row_length = reader.read_integer(2, _ULLONG_MAX)
    yield from reader.wait_for(row_length)
    row = reader.read_integers(row_length)
    node_id, layers, index = row[0], row[1], 2
    farthest_fields = layers >> _VERSION_SHIFT == _WITH_FARTHEST
    links = []
    try:
        for _ in range((layers & _LAYERS_MAX) + 1):
            size, capacity = row[index], row[index + 1]
            if not size <= capacity <= _LINKS_MAX:
                raise RdbError("an element of a vector set has too many links")
            links.append(row[index + 2 : index + 2 + size])
            index += 2 + size + farthest_fields
        length, max_magnitude = _NORM_AND_RANGE.unpack(row[index].to_bytes(8, "little"))
    except IndexError:
        raise RdbError("an element of a vector set is truncated") from None
    if kind == BYTES:
        vector += _NORM_AND_RANGE.pack(max_magnitude, 0)[:4]
    return VectorElement(node_id, name, length, attributes), vector, links


MODULES = (
    ModuleType(
        "vectorset", 0, VectorSet, _to_parts, _from_parts, detach=lambda value: None, get_retained=lambda value: value
    ),
)
