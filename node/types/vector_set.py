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
from hashslot.node.types.vector_graph import BITS, FLOATS, STEPS, Graph, floats, largest, single, size_of

NAMES = ("f32", "int8", "bin")
"""By how vectors are kept."""

DIMENSIONS_MAX = 1 << 16
WIDTH_MIN, WIDTH_MAX = 4, 4096
DEFAULT_WIDTH = 16
DEFAULT_EFFORT = 200

_COMPARED_BYTES = 1 << 20
_BESIDE_BYTES = 100
"""A search compares with all names while their vectors take no more, each with so many bytes that are looked at with it."""
_numbers = counted()


def _layers_of(name: bytes) -> int:
    """In how many layers a name is: as if by chance, and the same on each node that holds it."""
    mixed = crc32(name) * 0x9E3779B1 & 0xFFFFFFFF
    return (32 - mixed.bit_length()) // 2 + 1


Stored = Callable[[int, bytes, int], tuple[bytes, float]]
Projected = Callable[[bytes, bytes], bytes]

_best: tuple[type[Graph], Stored, Projected] = (Graph, vector_graph.stored, vector_graph.projected)


def use(graph: type[Graph], stored: Stored, projected: Projected) -> None:
    """Compute with these from now on."""
    global _best
    _best = graph, stored, projected


def projection(rows: int, columns: int) -> bytes:
    """The matrix that brings vectors from `columns` numbers to `rows`: the first Walsh functions, so the same everywhere."""
    scale = 1 / math.sqrt(columns)
    signs = (-1 if (row & column).bit_count() & 1 else 1 for row in range(rows) for column in range(columns))
    return array("f", [sign * scale for sign in signs]).tobytes()


class Node:
    """A name. length: that of its vector as given. It does not change: what is said of the name anew is another one."""

    __slots__ = ("attributes", "id", "length", "name")

    def __init__(self, number: int, name: bytes, length: float, attributes: bytes = b"") -> None:
        self.id = number
        self.name = name
        self.length = length
        self.attributes = attributes


class VectorSet:
    """Names with a vector each. kind: how vectors are kept. width: how many links a name gets in each layer.

    matrix: what vectors are multiplied with before, b"" for nothing.
    """

    __slots__ = ("_in_order", "by_name", "dimensions", "graph", "kind", "last_id", "matrix", "nodes", "number", "width")

    def __init__(self, kind: int, dimensions: int, width: int = DEFAULT_WIDTH, matrix: bytes = b"") -> None:
        self.kind = kind
        self.dimensions = dimensions
        self.width = width
        self.matrix = matrix
        self.number = next(_numbers)
        self.nodes: dict[int, Node] = {}
        self.by_name: dict[bytes, Node] = {}
        self.graph = _best[0](kind, dimensions, width)
        """The vectors, by the ids of their names."""
        self.last_id = 0
        self._in_order: list[bytes] | None = None

    def __len__(self) -> int:
        return len(self.nodes)

    @property
    def dimensions_given(self) -> int:
        """How many numbers the vectors have before they are projected; 0 where they are not."""
        return len(self.matrix) // 4 // self.dimensions

    @property
    def top(self) -> int:
        """The number of the top layer."""
        return len(self.graph.links(self.graph.entry)) - 1

    def copy(self) -> VectorSet:
        """An equal one."""
        copied = VectorSet(self.kind, self.dimensions, self.width, self.matrix)
        copied.last_id, copied.graph = self.last_id, self.graph
        copied.nodes, copied.by_name = self.nodes, self.by_name
        copied.part()
        return copied

    def part(self) -> None:
        """Go on with copies of the names and the graph: somebody else has these and wants them as they are."""
        self.graph, self.nodes, self.by_name = self.graph.copy(), self.nodes.copy(), self.by_name.copy()

    # Vectors ------------------------------------------------------------------------------------------------------

    def stored(self, given: bytes) -> tuple[bytes, float]:
        """Floats as a vector of this set, and their length."""
        return _best[1](self.kind, given, size_of(self.kind, self.dimensions))

    def projected(self, given: bytes) -> bytes:
        """Floats, so many as are given, as so many as are kept."""
        return _best[2](self.matrix, given)

    def numbers(self, node: Node) -> list[float]:
        """About the numbers that were given."""
        vector = self.graph.vector(node.id)
        if self.kind == BITS:
            bits = int.from_bytes(vector, "little")
            return [1.0 if bits >> at & 1 else -1.0 for at in range(self.dimensions)]
        if self.kind == FLOATS:
            return [single(number * node.length) for number in floats(vector)]
        most = largest(vector, self.dimensions)
        steps = memoryview(vector)[: self.dimensions].cast("b")
        return [single(single(single(step * most) / STEPS) * node.length) for step in steps]

    # Searching ----------------------------------------------------------------------------------------------------

    def _are_few(self) -> bool:
        return len(self.nodes) * (size_of(self.kind, self.dimensions) + _BESIDE_BYTES) <= _COMPARED_BYTES

    def near(
        self,
        vector: bytes,
        count: int,
        effort: int,
        accepts: Callable[[Node], bool] | None = None,
        tries: int = 0,
        exact: bool = False,
    ) -> list[tuple[float, Node]]:
        """Up to `count` names near a vector, the nearest first.

        effort: how many candidates are kept; the more, the fewer are missed. accepts: which names may be found; only about
        `tries` are asked. exact: compare with all.
        """
        nodes, graph = self.nodes, self.graph
        if not exact and not self._are_few():
            found = graph.search(vector, effort, None if accepts is None else lambda one: accepts(nodes[one]), tries)
        elif accepts is None:
            found = graph.nearest(vector, count)
        else:
            found = []
            for one in graph.nearest(vector, len(nodes) if exact else tries):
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
        vector, length = self.stored(given)
        self.last_id += 1
        self.graph.add(self.last_id, vector, _layers_of(name), effort, self._are_few())
        node = Node(self.last_id, name, length, b"" if before is None else before.attributes)
        self.nodes[node.id] = self.by_name[name] = node
        self._in_order = None
        return before is None

    def set_attributes(self, name: bytes, attributes: bytes) -> bool:
        """Give a name these attributes. False when it is not there."""
        node = self.by_name.get(name)
        if node is None:
            return False
        self.nodes[node.id] = self.by_name[name] = Node(node.id, name, node.length, attributes)
        return True

    def remove(self, name: bytes) -> bool:
        """False when it was not there."""
        node = self.by_name.pop(name, None)
        if node is None:
            return False
        del self.nodes[node.id]
        self.graph.remove(node.id)
        self._in_order = None
        return True

    # Names --------------------------------------------------------------------------------------------------------

    def in_order(self) -> list[bytes]:
        """All names, sorted."""
        if self._in_order is None:
            self._in_order = sorted(self.by_name)
        return self._in_order

    def draw(self, random: RandomSource) -> bytes:
        """Any name, each equally likely. Ids are in a row but for those that are gone."""
        for _ in range(100):
            node = self.nodes.get(random.randrange(self.last_id) + 1)
            if node is not None:
                return node.name
        return list(self.by_name)[random.randrange(len(self.by_name))]
