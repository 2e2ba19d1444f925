"""The vector set type: named elements with a vector each, searched by similarity.

A small set is searched exhaustively, which is faster than the HNSW search (`vector_graph.py`) and exact.
"""

import itertools
import marshal
import math
from array import array
from collections.abc import Callable, Iterator
from weakref import ref
from zlib import crc32

from hashslot.gossip.ids import RandomSource
from hashslot.node.types import vector_graph
from hashslot.node.types.tables.paged_dict import IdDict, NameDict
from hashslot.node.types.vector_graph import (
    BITS,
    FLOATS,
    HnswGraph,
    compute_vector_size,
    decode_floats,
    read_int8_range,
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
_PLAIN_NAMES_MAX = 4096
"""A set with more elements keeps their names in a `NameDict`, which would waste memory in a small set."""
_set_ids = itertools.count()


def _compute_layer_count(name: bytes) -> int:
    """Return how many layers of the HNSW graph the element `name` is placed in.

    The number is derived from a hash of the name, so that it is pseudo-random but the same on every server.
    """
    mixed = crc32(name) * 0x9E3779B1 & 0xFFFFFFFF
    return (32 - mixed.bit_length()) // 2 + 1


Quantizer = Callable[[int, bytes, int], tuple[bytes, float]]
Projector = Callable[[bytes, bytes], bytes]
Scaler = Callable[[bytes, float, float], list[float]]

_implementations: tuple[type[HnswGraph], Quantizer, Projector, Scaler] = (
    HnswGraph,
    vector_graph.quantize_vector,
    vector_graph.project_vector,
    vector_graph.scale_int8_vector,
)


def set_implementations(graph: type[HnswGraph], quantize: Quantizer, project: Projector, scale: Scaler) -> None:
    """Make vector sets use the given `graph` class and functions instead of the pure Python ones."""
    global _implementations
    _implementations = graph, quantize, project, scale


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


class VectorSetSnapshot:
    """A point-in-time view of a vector set, which is read once while the set changes.

    It reads the set's own graph, except for the elements that were saved just before a change.
    """

    __slots__ = ("__weakref__", "_graph", "_saved", "_unread", "count", "has_attributes")

    def __init__(self, source: VectorSet) -> None:
        """Create a copy-on-write snapshot of the vector set `source`.

        Call `VectorSet.snapshot` instead, which also registers the snapshot so that it is notified of changes.
        """
        self.count = len(source)
        self.has_attributes = source.attribute_count > 0
        self._graph = source.graph
        self._unread = source.by_id.copy()
        self._saved: IdDict[bytes] = IdDict()
        """The vector and links of each changed element. They are marshalled, which takes a fraction of the memory."""

    def save(self, element_id: int) -> None:
        """Save the current vector and links of an element, unless they are saved already or no longer needed."""
        if element_id in self._unread and element_id not in self._saved:
            self._saved[element_id] = marshal.dumps((self._graph.vector(element_id), self._graph.links(element_id)))

    def read(self) -> Iterator[tuple[VectorElement, bytes, list[list[int]]]]:
        """Yield each element with its stored vector and its links in each layer."""
        for element in self._unread.drain():
            if element.id in self._saved:
                vector, links = marshal.loads(self._saved.pop(element.id))
            else:
                vector, links = self._graph.vector(element.id), self._graph.links(element.id)
            yield element, vector, links


class VectorSet:
    """The value of a vector set key.

    Attributes:
        quantization: how vectors are stored: `FLOATS`, `BYTES` or `BITS`.
        max_links: the number of links per element in each layer (the M option).
        matrix: the projection applied to incoming vectors (REDUCE), or b"" for none.
        attribute_count: the number of elements that have attributes.
    """

    __slots__ = (
        "_snapshots",
        "_sorted_names",
        "attribute_count",
        "by_id",
        "dimensions",
        "graph",
        "id_by_name",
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
        self.by_id: IdDict[VectorElement] = IdDict()
        self.id_by_name: dict[bytes, int] | NameDict[int] = {}
        self.attribute_count = 0
        self.graph = _implementations[0](quantization, dimensions, max_links)
        """The vectors and their links, keyed by element ID."""
        self.last_id = 0
        self._sorted_names: list[bytes] | None = None
        self._snapshots: tuple[ref[VectorSetSnapshot], ...] = ()

    def __len__(self) -> int:
        return len(self.id_by_name)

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
        clone.last_id, clone.attribute_count = self.last_id, self.attribute_count
        clone.graph, clone.by_id, clone.id_by_name = self.graph.copy(), self.by_id.copy(), self.id_by_name.copy()
        return clone

    def find(self, name: bytes) -> VectorElement | None:
        """Return the element `name`, or None if it does not exist."""
        element_id = self.id_by_name.get(name)
        return None if element_id is None else self.by_id[element_id]

    # Snapshots ----------------------------------------------------------------------------------------------------

    def snapshot(self) -> VectorSetSnapshot:
        """Return a view of the set as it is now, which later changes do not affect."""
        snapshot = VectorSetSnapshot(self)
        self._snapshots = (*(other for other in self._snapshots if other() is not None), ref(snapshot))
        return snapshot

    def _before_relink(self, element_id: int) -> None:
        """Let the running snapshots save an element whose links are about to change, or that is about to be removed."""
        for reference in self._snapshots:
            if (snapshot := reference()) is not None:
                snapshot.save(element_id)
            else:
                self._snapshots = tuple(other for other in self._snapshots if other is not reference)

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
        norm = element.norm
        if self.quantization == FLOATS:
            return array("f", [number * norm for number in decode_floats(vector)]).tolist()
        return _implementations[3](vector[: self.dimensions], read_int8_range(vector, self.dimensions), norm)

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
        previous = self.find(name)
        if previous is not None:
            self.remove(name)
        vector, norm = self.quantize(raw)
        self.last_id += 1
        observer = self._before_relink if self._snapshots else None
        self.graph.add(self.last_id, vector, _compute_layer_count(name), effort, self._is_small(), observer)
        self.register(VectorElement(self.last_id, name, norm, b"" if previous is None else previous.attributes))
        return previous is None

    def register(self, element: VectorElement) -> None:
        """Record `element`, whose name and ID must be new. The caller adds its vector to the graph."""
        if len(self.by_id) >= _PLAIN_NAMES_MAX and isinstance(self.id_by_name, dict):
            paged: NameDict[int] = NameDict()
            paged.update(self.id_by_name)
            self.id_by_name = paged
        self.by_id[element.id], self.id_by_name[element.name] = element, element.id
        self.attribute_count += bool(element.attributes)
        self._sorted_names = None

    def set_attributes(self, name: bytes, attributes: bytes) -> bool:
        """Set the JSON attributes of the element `name`. Return False if it does not exist."""
        element = self.find(name)
        if element is None:
            return False
        self.by_id.replace(element.id, VectorElement(element.id, element.name, element.norm, attributes))
        self.attribute_count += bool(attributes) - bool(element.attributes)
        return True

    def remove(self, name: bytes) -> bool:
        """Remove the element `name`. Return False if it does not exist."""
        element = self.find(name)
        if element is None:
            return False
        if self._snapshots:
            for element_id in itertools.chain((element.id,), *self.graph.links(element.id)):
                self._before_relink(element_id)
        del self.by_id[element.id], self.id_by_name[name]
        self.attribute_count -= bool(element.attributes)
        self.graph.remove(element.id)
        self._sorted_names = None
        return True

    # Element names ----------------------------------------------------------------------------------------------------

    def get_sorted_names(self) -> list[bytes]:
        """Return all element names in sorted order. The list is cached, and the caller must not modify it."""
        if self._sorted_names is None:
            self._sorted_names = sorted(self.id_by_name)
        return self._sorted_names

    def sample_name(self, random: RandomSource) -> bytes:
        """Return the name of a uniformly random element.

        It tries random IDs first, since IDs are consecutive except for removals.
        """
        for _ in range(100):
            element = self.by_id.find(random.randrange(self.last_id) + 1)
            if element is not None:
                return element.name
        return list(self.id_by_name)[random.randrange(len(self))]
