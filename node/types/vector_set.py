"""The vector set type: named elements with a vector each, searched by similarity.

A small set is searched exhaustively, which is faster than the HNSW search (`vector_graph.py`) and exact.
"""

from __future__ import annotations

import itertools
import math
from array import array
from collections.abc import Callable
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
"""The name of each quantization type, as VINFO reports it."""

DIMENSIONS_MAX = 1 << 16
WIDTH_MIN, WIDTH_MAX = 4, 4096
DEFAULT_WIDTH = 16
DEFAULT_EFFORT = 200

_EXACT_SEARCH_BYTES = 1 << 20
_ELEMENT_OVERHEAD = 100
"""A search is exhaustive while the vectors, plus this overhead per element, take at most `_EXACT_SEARCH_BYTES`."""
_set_ids = itertools.count()


def _compute_layer_count(name: bytes) -> int:
    """Return how many layers of the HNSW graph the element `name` is placed in.

    The number is derived from a hash of the name, so that it is pseudo-random but the same on every server.
    """
    mixed = crc32(name) * 0x9E3779B1 & 0xFFFFFFFF
    return (32 - mixed.bit_length()) // 2 + 1


Quantizer = Callable[[int, bytes, int], tuple[bytes, float]]
Projector = Callable[[bytes, bytes], bytes]

_implementations: tuple[type[HnswGraph], Quantizer, Projector] = (
    HnswGraph,
    vector_graph.quantize_vector,
    vector_graph.project_vector,
)


def set_implementations(graph: type[HnswGraph], quantize: Quantizer, project: Projector) -> None:
    """Make vector sets use the given `graph` class and `quantize` and `project` functions instead of the
    pure Python ones.
    """
    global _implementations
    _implementations = graph, quantize, project


def build_projection_matrix(rows: int, columns: int) -> bytes:
    """Return the matrix that VADD REDUCE uses to project vectors from `columns` dimensions to `rows`, as 32-bit floats.

    It is row-major, and consists of the first Walsh functions instead of random numbers, so it is the same on every
    server.
    """
    scale = 1 / math.sqrt(columns)
    matrix = []
    for row in range(rows):
        # An element is negative if its row and column numbers share an odd number of bits, so each bit doubles the row.
        cells, negated = array("f", [scale]).tobytes(), array("f", [-scale]).tobytes()
        for bit in range((columns - 1).bit_length()):
            cells, negated = (cells + negated, negated + cells) if row >> bit & 1 else (cells * 2, negated * 2)
        matrix.append(cells[: 4 * columns])
    return b"".join(matrix)


class VectorElement:
    """An element of a vector set. `norm` is the length of its original vector. It is immutable: an update replaces it."""

    __slots__ = ("attributes", "id", "name", "norm")

    def __init__(self, element_id: int, name: bytes, norm: float, attributes: bytes = b"") -> None:
        """Create the record of one vector set element. Its vector is stored separately, in the graph, under `element_id`.

        `norm` is the length of the vector before it was normalized, and `attributes` its JSON attributes, or b"".
        """
        self.id = element_id
        self.name = name
        self.norm = norm
        self.attributes = attributes


class VectorSet:
    """The value of a vector set key.

    Attributes:
        quantization: how vectors are stored: `FLOATS`, `BYTES` or `BITS`.
        max_links: the number of links per element in each layer (the M option).
        matrix: the projection applied to incoming vectors (REDUCE), or b"" for none.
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

    def __init__(self, quantization: int, dimensions: int, max_links: int = DEFAULT_WIDTH, matrix: bytes = b"") -> None:
        """Create an empty vector set that stores vectors of `dimensions` components as `FLOATS`, `BYTES` or `BITS`.

        `max_links` is the number of graph links per element and layer (VADD's M). `matrix` projects incoming vectors to
        `dimensions` (REDUCE), or is b"" for no projection.
        """
        self.quantization = quantization
        self.dimensions = dimensions
        self.max_links = max_links
        self.matrix = matrix
        self.uid = next(_set_ids)
        self.by_id: dict[int, VectorElement] = {}
        self.by_name: dict[bytes, VectorElement] = {}
        self.graph = _implementations[0](quantization, dimensions, max_links)
        """The vectors and their links, keyed by element ID."""
        self.last_id = 0
        self._sorted_names: list[bytes] | None = None

    def __len__(self) -> int:
        return len(self.by_id)

    @property
    def input_dimensions(self) -> int:
        """The number of dimensions that clients send if the set reduces its vectors (VADD REDUCE), otherwise 0."""
        return len(self.matrix) // 4 // self.dimensions

    @property
    def max_level(self) -> int:
        """The number of the highest layer in the set's HNSW graph, where 0 is the bottom layer."""
        return len(self.graph.links(self.graph.entry)) - 1

    def copy(self) -> VectorSet:
        """Return an independent copy."""
        clone = VectorSet(self.quantization, self.dimensions, self.max_links, self.matrix)
        clone.last_id, clone.graph = self.last_id, self.graph
        clone.by_id, clone.by_name = self.by_id, self.by_name
        clone.unshare()
        return clone

    def unshare(self) -> None:
        """Replace this set's graph and element tables with copies, so that later changes do not affect the originals.

        The originals may be shared with a snapshot or with another set.
        """
        self.graph, self.by_id, self.by_name = self.graph.copy(), self.by_id.copy(), self.by_name.copy()

    # Vectors ------------------------------------------------------------------------------------------------------

    def quantize(self, raw: bytes) -> tuple[bytes, float]:
        """Normalize the vector of 32-bit floats in `raw` and quantize it for this set. Return (stored bytes, original
        norm).
        """
        return _implementations[1](self.quantization, raw, compute_vector_size(self.quantization, self.dimensions))

    def project(self, raw: bytes) -> bytes:
        """Reduce the 32-bit floats in `raw` from `input_dimensions` to `dimensions` with the set's projection matrix."""
        return _implementations[2](self.matrix, raw)

    def dequantize(self, element: VectorElement) -> list[float]:
        """Return the element's vector as floats, approximating the original values (VEMB)."""
        vector = self.graph.vector(element.id)
        if self.quantization == BITS:
            bits = int.from_bytes(vector, "little")
            return [1.0 if bits >> index & 1 else -1.0 for index in range(self.dimensions)]
        if self.quantization == FLOATS:
            return [round_to_float32(number * element.norm) for number in decode_floats(vector)]
        magnitude = read_int8_range(vector, self.dimensions)
        steps = memoryview(vector)[: self.dimensions].cast("b")
        return [
            round_to_float32(round_to_float32(round_to_float32(step * magnitude) / INT8_MAX) * element.norm)
            for step in steps
        ]

    # Searching ----------------------------------------------------------------------------------------------------

    def _is_small(self) -> bool:
        """Return whether the set is small enough (about 1 MiB) that a brute-force search is faster than a graph search."""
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
        """Return up to `count` (distance, element) pairs nearest to the quantized `vector`, nearest first.

        Args:
            effort: the number of candidates that the graph search keeps (EF). Higher values miss fewer neighbours.
            accepts: a filter on the elements, which is applied to only about `tries` of them.
            exact: compare with all elements instead of searching the graph.
        """
        elements, graph = self.by_id, self.graph
        if not exact and not self._is_small():
            neighbours = graph.search(
                vector, effort, None if accepts is None else lambda candidate: accepts(elements[candidate]), tries
            )
        elif accepts is None:
            neighbours = graph.search_exact(vector, count)
        else:
            neighbours = []
            for candidate in graph.search_exact(vector, len(elements) if exact else tries):
                if accepts(elements[candidate[1]]):
                    neighbours.append(candidate)
                    if len(neighbours) == count:
                        break
        return [(distance, elements[candidate]) for distance, candidate in neighbours[:count]]

    # Writing ----------------------------------------------------------------------------------------------------------

    def add(self, name: bytes, raw: bytes, effort: int) -> bool:
        """Add the element `name` with the 32-bit floats in `raw`, or replace its vector and keep its attributes.

        `effort` is the number of candidates considered when linking it (EF). Return True if the element is new.
        """
        previous = self.by_name.get(name)
        if previous is not None:
            self.remove(name)
        vector, norm = self.quantize(raw)
        self.last_id += 1
        self.graph.add(self.last_id, vector, _compute_layer_count(name), effort, self._is_small())
        element = VectorElement(self.last_id, name, norm, b"" if previous is None else previous.attributes)
        self.by_id[element.id] = self.by_name[name] = element
        self._sorted_names = None
        return previous is None

    def set_attributes(self, name: bytes, attributes: bytes) -> bool:
        """Set the JSON attributes of the element `name`. Return False if it does not exist."""
        element = self.by_name.get(name)
        if element is None:
            return False
        self.by_id[element.id] = self.by_name[name] = VectorElement(element.id, name, element.norm, attributes)
        return True

    def remove(self, name: bytes) -> bool:
        """Remove the element `name`. Return False if it does not exist."""
        element = self.by_name.pop(name, None)
        if element is None:
            return False
        del self.by_id[element.id]
        self.graph.remove(element.id)
        self._sorted_names = None
        return True

    # Element names ----------------------------------------------------------------------------------------------------

    def get_sorted_names(self) -> list[bytes]:
        """Return all element names in sorted order. The list is cached, and the caller must not modify it."""
        if self._sorted_names is None:
            self._sorted_names = sorted(self.by_name)
        return self._sorted_names

    def sample_name(self, random: RandomSource) -> bytes:
        """Return the name of a uniformly random element.

        It tries random IDs first, since IDs are consecutive except for removals.
        """
        for _ in range(100):
            element = self.by_id.get(random.randrange(self.last_id) + 1)
            if element is not None:
                return element.name
        return list(self.by_name)[random.randrange(len(self.by_name))]
