"""Vector sets: names with a vector each, found by how near they are to another vector.

Few names are all compared: that takes less time than a search by links (`vector_graph.py`), and misses nobody.
"""

from __future__ import annotations

import math
from array import array
from collections.abc import Callable
from itertools import count as counted
from zlib import crc32

from hashslot.gossip.ids import RandomSource
from hashslot.node.types import vector_graph
from hashslot.node.types.vector_graph import (
    BITS,
    FLOATS,
    INT8_MAX,
    HnswGraph,
    compute_vector_size,
    decode_floats,
    read_int8_range,
    round_to_float32,
)

QUANTIZATION_NAMES = ("f32", "int8", "bin")
"""By how vectors are kept."""

DIMENSIONS_MAX = 1 << 16
WIDTH_MIN, WIDTH_MAX = 4, 4096
DEFAULT_WIDTH = 16
DEFAULT_EFFORT = 200

_EXACT_SEARCH_BYTES = 1 << 20
_ELEMENT_OVERHEAD = 100
"""A search compares with all names while their vectors take no more, each with so many bytes that are looked at with it."""
_set_ids = counted()


def _compute_layer_count(name: bytes) -> int:
    """In how many layers a name is: as if by chance, and the same on each node that holds it."""
    mixed = crc32(name) * 0x9E3779B1 & 0xFFFFFFFF
    return (32 - mixed.bit_length()) // 2 + 1


Quantizer = Callable[[int, bytes, int], tuple[bytes, float]]
Projector = Callable[[bytes, bytes], bytes]

_implementations: tuple[type[HnswGraph], Quantizer, Projector] = (
    HnswGraph,
    vector_graph.quantize_vector,
    vector_graph.project_vector,
)


def set_implementations(graph: type[HnswGraph], stored: Quantizer, projected: Projector) -> None:
    """Compute with these from now on."""
    global _implementations
    _implementations = graph, stored, projected


def build_projection_matrix(rows: int, columns: int) -> bytes:
    """The matrix that brings vectors from `columns` numbers to `rows`: the first Walsh functions, so the same everywhere."""
    scale = 1 / math.sqrt(columns)
    signs = (-1 if (row & column).bit_count() & 1 else 1 for row in range(rows) for column in range(columns))
    return array("f", [sign * scale for sign in signs]).tobytes()


class VectorElement:
    """A name. length: that of its vector as given. It does not change: what is said of the name anew is another one."""

    __slots__ = ("attributes", "id", "name", "norm")

    def __init__(self, number: int, name: bytes, length: float, attributes: bytes = b"") -> None:
        self.id = number
        self.name = name
        self.norm = length
        self.attributes = attributes


class VectorSet:
    """Names with a vector each. kind: how vectors are kept. width: how many links a name gets in each layer.

    matrix: what vectors are multiplied with before, b"" for nothing.
    """

    __slots__ = (
        "_sorted_names",
        "by_id",
        "by_name",
        "dimensions",
        "graph",
        "last_id",
        "matrix",
        "max_links",
        "quantization",
        "uid",
    )

    def __init__(self, kind: int, dimensions: int, width: int = DEFAULT_WIDTH, matrix: bytes = b"") -> None:
        self.quantization = kind
        self.dimensions = dimensions
        self.max_links = width
        self.matrix = matrix
        self.uid = next(_set_ids)
        self.by_id: dict[int, VectorElement] = {}
        self.by_name: dict[bytes, VectorElement] = {}
        self.graph = _implementations[0](kind, dimensions, width)
        """The vectors, by the ids of their names."""
        self.last_id = 0
        self._sorted_names: list[bytes] | None = None

    def __len__(self) -> int:
        return len(self.by_id)

    @property
    def input_dimensions(self) -> int:
        """How many numbers the vectors have before they are projected; 0 where they are not."""
        return len(self.matrix) // 4 // self.dimensions

    @property
    def max_level(self) -> int:
        """The number of the top layer."""
        return len(self.graph.links(self.graph.entry)) - 1

    def copy(self) -> VectorSet:
        """An equal one."""
        copied = VectorSet(self.quantization, self.dimensions, self.max_links, self.matrix)
        copied.last_id, copied.graph = self.last_id, self.graph
        copied.by_id, copied.by_name = self.by_id, self.by_name
        copied.unshare()
        return copied

    def unshare(self) -> None:
        """Go on with copies of the names and the graph: somebody else has these and wants them as they are."""
        self.graph, self.by_id, self.by_name = self.graph.copy(), self.by_id.copy(), self.by_name.copy()

    # Vectors ------------------------------------------------------------------------------------------------------

    def quantize(self, given: bytes) -> tuple[bytes, float]:
        """Floats as a vector of this set, and their length."""
        return _implementations[1](self.quantization, given, compute_vector_size(self.quantization, self.dimensions))

    def project(self, given: bytes) -> bytes:
        """Floats, so many as are given, as so many as are kept."""
        return _implementations[2](self.matrix, given)

    def dequantize(self, node: VectorElement) -> list[float]:
        """About the numbers that were given."""
        vector = self.graph.vector(node.id)
        if self.quantization == BITS:
            bits = int.from_bytes(vector, "little")
            return [1.0 if bits >> at & 1 else -1.0 for at in range(self.dimensions)]
        if self.quantization == FLOATS:
            return [round_to_float32(number * node.norm) for number in decode_floats(vector)]
        most = read_int8_range(vector, self.dimensions)
        steps = memoryview(vector)[: self.dimensions].cast("b")
        return [round_to_float32(round_to_float32(round_to_float32(step * most) / INT8_MAX) * node.norm) for step in steps]

    # Searching ----------------------------------------------------------------------------------------------------

    def _is_small(self) -> bool:
        return (
            len(self.by_id) * (compute_vector_size(self.quantization, self.dimensions) + _ELEMENT_OVERHEAD)
            <= _EXACT_SEARCH_BYTES
        )

    def search(
        self,
        vector: bytes,
        count: int,
        effort: int,
        accepts: Callable[[VectorElement], bool] | None = None,
        tries: int = 0,
        exact: bool = False,
    ) -> list[tuple[float, VectorElement]]:
        """Up to `count` names near a vector, the nearest first.

        effort: how many candidates are kept; the more, the fewer are missed. accepts: which names may be found; only about
        `tries` are asked. exact: compare with all.
        """
        nodes, graph = self.by_id, self.graph
        if not exact and not self._is_small():
            found = graph.search(vector, effort, None if accepts is None else lambda one: accepts(nodes[one]), tries)
        elif accepts is None:
            found = graph.search_exact(vector, count)
        else:
            found = []
            for one in graph.search_exact(vector, len(nodes) if exact else tries):
                if accepts(nodes[one[1]]):
                    found.append(one)
                    if len(found) == count:
                        break
        return [(distance, nodes[one]) for distance, one in found[:count]]

    # Changing -----------------------------------------------------------------------------------------------------

    def add(self, name: bytes, given: bytes, effort: int) -> bool:
        """Give a name this vector. False when it had one, in whose place this comes; its attributes stay."""
        before = self.by_name.get(name)
        if before is not None:
            self.remove(name)
        vector, length = self.quantize(given)
        self.last_id += 1
        self.graph.add(self.last_id, vector, _compute_layer_count(name), effort, self._is_small())
        node = VectorElement(self.last_id, name, length, b"" if before is None else before.attributes)
        self.by_id[node.id] = self.by_name[name] = node
        self._sorted_names = None
        return before is None

    def set_attributes(self, name: bytes, attributes: bytes) -> bool:
        """Give a name these attributes. False when it is not there."""
        node = self.by_name.get(name)
        if node is None:
            return False
        self.by_id[node.id] = self.by_name[name] = VectorElement(node.id, name, node.norm, attributes)
        return True

    def remove(self, name: bytes) -> bool:
        """False when it was not there."""
        node = self.by_name.pop(name, None)
        if node is None:
            return False
        del self.by_id[node.id]
        self.graph.remove(node.id)
        self._sorted_names = None
        return True

    # Names --------------------------------------------------------------------------------------------------------

    def get_sorted_names(self) -> list[bytes]:
        """All names, sorted."""
        if self._sorted_names is None:
            self._sorted_names = sorted(self.by_name)
        return self._sorted_names

    def sample_name(self, random: RandomSource) -> bytes:
        """Any name, each equally likely. Ids are in a row but for those that are gone."""
        for _ in range(100):
            node = self.by_id.get(random.randrange(self.last_id) + 1)
            if node is not None:
                return node.name
        return list(self.by_name)[random.randrange(len(self.by_name))]
