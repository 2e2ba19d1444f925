"""An HNSW graph for approximate nearest-neighbour search over vectors with integer IDs.

Vectors are linked in layers: every vector is in the lowest layer, and a quarter of those in each layer are also in the
next. A search follows links towards the query, from the top layer down (Malkov and Yashunin, "Efficient and robust
approximate nearest neighbor search using Hierarchical Navigable Small World graphs", 2016). Links are bidirectional.

Distances are cosine distances: 0 for the same direction, 1 for a right angle and 2 for the opposite. Vectors are
normalized to length 1 and stored as floats, as signed bytes (multiples of 1/127 of the largest component, which is
stored after them), or as bits (whether each component is positive). This module is the reference implementation;
`node/native/algorithms/hnsw.h` does the same in C.
"""

import math
from array import array
from collections.abc import Callable, Collection, Iterable
from heapq import heapify, heappop, heappush, heapreplace, nsmallest
from operator import mul
from struct import Struct

FLOATS, BYTES, BITS = range(3)
"""The quantization types, numbered as in a dump."""

CANDIDATE_FACTOR = 3
"""A new vector chooses its links among this many times `max_links` candidates."""
INT8_MAX = 127
_FLOAT32 = Struct("=f")

Neighbour = tuple[float, int]
"""A distance, and the ID of the vector at that distance."""
IdFilter = Callable[[int], bool]
"""Returns whether the vector with this ID may appear in the results."""
LinkObserver = Callable[[int], None]
"""Receives the ID of a vector whose links are about to change."""


# Vectors --------------------------------------------------------------------------------------------------------------


def round_to_float32(number: float) -> float:
    """Round `number` to the nearest 32-bit float, or to infinity if it is out of range."""
    try:
        rounded: float = _FLOAT32.unpack(_FLOAT32.pack(number))[0]
    except OverflowError:
        return math.copysign(math.inf, number)
    return rounded


def decode_floats(data: bytes) -> array[float]:
    """Decode `data` as an array of 32-bit floats."""
    values = array("f")
    values.frombytes(data)
    return values


def compute_vector_size(quantization: int, dimensions: int) -> int:
    """Return the number of bytes that a vector of `dimensions` takes with this `quantization` (`FLOATS`, `BYTES` or
    `BITS`).
    """
    if quantization == BITS:
        return (dimensions + 63) // 64 * 8
    return dimensions * 4 if quantization == FLOATS else dimensions + 4


def read_int8_range(vector: bytes, dimensions: int) -> float:
    """Return the scale of an int8-quantized `vector`: the float that the value 127 stands for, stored
    after its components.
    """
    magnitude: float = _FLOAT32.unpack_from(vector, dimensions)[0]
    return magnitude


def scale_int8_vector(steps: bytes, magnitude: float, norm: float) -> list[float]:
    """Return the floats that the quantized `steps` stand for, rounded to 32 bits after each operation as in Redis."""
    return [
        round_to_float32(round_to_float32(round_to_float32(step * magnitude) / INT8_MAX) * norm)
        for step in array("b", steps)
    ]


def compute_distances(quantization: int, dimensions: int, query: bytes, others: list[bytes]) -> list[float]:
    """Return the cosine distance from the vector `query` to each vector in `others`.

    All of them have `dimensions` components, and are encoded as `quantization` says (`FLOATS`, `BYTES` or `BITS`).
    """
    if quantization == BITS:
        bits = int.from_bytes(query, "little")
        return [round_to_float32((bits ^ int.from_bytes(other, "little")).bit_count() * 2 / dimensions) for other in others]
    if quantization == FLOATS:
        numbers = decode_floats(query)
        products = [sum(map(mul, numbers, decode_floats(other))) for other in others]
    else:
        signed = memoryview(query)[:dimensions].cast("b")
        step = round_to_float32(read_int8_range(query, dimensions) / INT8_MAX)
        products = [
            sum(map(mul, signed, memoryview(other)[:dimensions].cast("b")))
            * round_to_float32(step * round_to_float32(read_int8_range(other, dimensions) / INT8_MAX))
            for other in others
        ]
    return [min(max(round_to_float32(1 - round_to_float32(product)), 0.0), 2.0) for product in products]


def quantize_vector(quantization: int, raw: bytes, size: int) -> tuple[bytes, float]:
    """Normalize the vector of 32-bit floats in `raw` and encode it. Return (encoded vector, norm before normalizing).

    `quantization` selects the encoding (`FLOATS`, `BYTES` or `BITS`), and `size` is the encoded length in bytes.
    """
    numbers = decode_floats(raw)
    total = round_to_float32(sum(map(mul, numbers, numbers)))
    norm = round_to_float32(math.sqrt(total)) if total > 0 else 1.0
    if quantization == BITS:
        return sum((number > 0) << index for index, number in enumerate(numbers)).to_bytes(size, "little"), norm
    components = array("f", [number / norm for number in numbers])
    if quantization == FLOATS:
        return components.tobytes(), norm
    magnitude = max([abs(component) for component in components if component == component], default=0.0)
    scale = round_to_float32(INT8_MAX / magnitude) if magnitude else 0.0
    steps = [round_to_float32(component * scale) if abs(component) <= magnitude else 0.0 for component in components]
    rounded = array("b", [int(step + math.copysign(0.5, step)) for step in steps])
    return rounded.tobytes() + _FLOAT32.pack(magnitude), norm


def project_vector(matrix: bytes, raw: bytes) -> bytes:
    """Return the product of the row-major `matrix` and the vector `raw`. All three are packed arrays of 32-bit floats."""
    numbers, rows = decode_floats(raw), decode_floats(matrix)
    columns = len(numbers)
    return array(
        "f", [sum(map(mul, numbers, rows[start : start + columns])) for start in range(0, len(rows), columns)]
    ).tobytes()


# The graph ------------------------------------------------------------------------------------------------------------


class HnswGraph:
    """Vectors by ID, and the links between them.

    A vector has up to `max_links` links per layer, and twice that in layer 0.
    """

    __slots__ = ("_dimensions", "_links", "_max_links", "_quantization", "_vectors", "entry")

    def __init__(self, quantization: int, dimensions: int, max_links: int) -> None:
        """Create an empty HNSW graph for nearest-neighbour search over vectors of `dimensions` components.

        `quantization` is how they are stored (`FLOATS`, `BYTES` or `BITS`). Each has up to `max_links` neighbours per
        layer, and twice that in layer 0.
        """
        self._quantization = quantization
        self._dimensions = dimensions
        self._max_links = max_links
        self._vectors: dict[int, bytes] = {}
        self._links: dict[int, list[list[int]]] = {}
        """For each vector, the IDs of its neighbours in each layer, lowest layer first."""
        self.entry = 0
        """The ID of a vector in the top layer, where every search starts. 0 if the graph is empty."""

    def __len__(self) -> int:
        """Return the number of vectors in the graph."""
        return len(self._vectors)

    def copy(self) -> HnswGraph:
        """Return an independent copy."""
        clone = HnswGraph(self._quantization, self._dimensions, self._max_links)
        clone._vectors = dict(self._vectors)
        clone._links = {vector_id: self.links(vector_id) for vector_id in self._links}
        clone.entry = self.entry
        return clone

    def vector(self, vector_id: int) -> bytes:
        """Return the stored vector with this ID."""
        return self._vectors[vector_id]

    def links(self, vector_id: int) -> list[list[int]]:
        """Return a copy of the vector's neighbour IDs in each layer, lowest layer first."""
        return [list(links) for links in self._links[vector_id]]

    def distances(self, vector: bytes, ids: Iterable[int]) -> list[float]:
        """Return the distance from `vector` to each of the vectors in `ids`."""
        vectors = self._vectors
        return compute_distances(self._quantization, self._dimensions, vector, [vectors[vector_id] for vector_id in ids])

    # Searching ----------------------------------------------------------------------------------------------------

    def search_exact(self, vector: bytes, count: int, level: int = 0) -> list[Neighbour]:
        """Return (distance, ID) for the `count` vectors in layer `level` that are nearest to `vector`, nearest first.

        This is a brute-force search, which compares `vector` with every stored vector.
        """
        candidates = zip(self.distances(vector, self._vectors), self._vectors, strict=True)
        return nsmallest(
            count, (candidate for candidate in candidates if len(self._links[candidate[1]]) > level) if level else candidates
        )

    def search(self, vector: bytes, effort: int, accepts: IdFilter | None = None, tries: int = 0) -> list[Neighbour]:
        """Return up to `effort` approximate nearest neighbours of `vector` as (distance, ID), nearest first.

        They are found by following the graph's links. If `accepts` is given, only IDs that pass it are returned, and
        the search stops after visiting about `tries` vectors.
        """
        return self._search_layer(vector, self._descend(vector, 0), 0, effort, accepts, tries)

    def _descend(self, vector: bytes, level: int) -> list[Neighbour]:
        """Return the starting point for a search for `vector` in layer `level`, as a list of one (distance, ID) pair.

        It is the nearest stored vector that a greedy search through the higher layers finds, from the top layer down.
        """
        nearest = [(self.distances(vector, [self.entry])[0], self.entry)]
        for upper_level in range(len(self._links[self.entry]) - 1, level, -1):
            nearest = self._search_layer(vector, nearest, upper_level, 1)
        return nearest

    def _search_layer(
        self,
        vector: bytes,
        start: list[Neighbour],
        level: int,
        effort: int,
        accepts: IdFilter | None = None,
        tries: int = 0,
    ) -> list[Neighbour]:
        """Return up to `effort` (distance, ID) pairs nearest to `vector` in layer `level`, by best-first search from
        `start`.

        If `accepts` is given, only IDs that pass it are returned, and the search stops after visiting about `tries`
        vectors.
        """
        seen = {candidate for _, candidate in start}
        frontier = list(start)
        best = [(-distance, -candidate) for distance, candidate in start if accepts is None or accepts(candidate)]
        heapify(best)
        while frontier:
            distance, current = heappop(frontier)
            if len(best) >= effort and distance > -best[0][0]:
                break
            unvisited = [candidate for candidate in self._links[current][level] if candidate not in seen]
            if not unvisited:
                continue
            seen.update(unvisited)
            for distance, candidate in zip(self.distances(vector, unvisited), unvisited, strict=True):
                if len(best) >= effort and distance >= -best[0][0]:
                    continue
                heappush(frontier, (distance, candidate))
                if accepts is not None and not accepts(candidate):
                    continue
                if len(best) < effort:
                    heappush(best, (-distance, -candidate))
                else:
                    heapreplace(best, (-distance, -candidate))
            if accepts is not None and len(seen) >= tries:
                break
        return sorted((-distance, -candidate) for distance, candidate in best)

    # Writing ----------------------------------------------------------------------------------------------------------

    def add_unlinked(self, vector_id: int, vector: bytes, layers: int) -> None:
        """Store `vector` under `vector_id` in the graph's lowest `layers` layers, without any links to neighbours.

        The caller must link it afterwards, for example with `set_links` when loading a dump.
        """
        self._vectors[vector_id], self._links[vector_id] = vector, [[] for _ in range(layers)]
        if not self.entry or layers > len(self._links[self.entry]):
            self.entry = vector_id

    def set_links(self, vector_id: int, links: list[list[int]]) -> None:
        """Set the neighbours of the vector `vector_id`: `links` holds a list of neighbour IDs for each layer, lowest first.

        The caller must set the reverse links too.
        """
        self._links[vector_id] = links

    def has_symmetric_links(self) -> bool:
        """Return whether every link joins two different vectors and appears exactly once in the reverse direction."""
        links = self._links
        return all(
            other != vector_id and len(links[other]) > level and links[other][level].count(vector_id) == 1
            for vector_id, layers in links.items()
            for level, others in enumerate(layers)
            for other in others
        )

    def add(
        self, vector_id: int, vector: bytes, layers: int, effort: int, exact: bool, before_relink: LinkObserver | None = None
    ) -> None:
        """Add a vector to the lowest `layers` layers and link it to near neighbours.

        Neighbours are found by comparing with all vectors if `exact`, otherwise by a search that keeps `effort`
        candidates. `before_relink` is called for each other vector whose links change, possibly more than once.
        """
        links = self._links
        highest = min(len(links[self.entry]), layers) - 1 if self.entry else -1
        nearest = self._descend(vector, highest) if highest >= 0 and not exact else []
        levels: list[tuple[int, list[Neighbour]]] = []
        for level in range(highest, -1, -1):
            if exact:
                nearest = self.search_exact(vector, CANDIDATE_FACTOR * self._max_links, level)
            else:
                nearest = self._search_layer(vector, nearest, level, effort)
            levels.append((level, nearest[: CANDIDATE_FACTOR * self._max_links]))
        self.add_unlinked(vector_id, vector, layers)
        for level, candidates in levels:
            self._link_new_vector(vector_id, level, candidates, before_relink or (lambda _: None))

    def _get_link_capacity(self, level: int) -> int:
        """Return the maximum number of links that a vector may have in layer `level`."""
        return self._max_links if level else 2 * self._max_links

    def _link_new_vector(self, vector_id: int, level: int, candidates: list[Neighbour], before_relink: LinkObserver) -> None:
        """Link the new vector `vector_id` to neighbours in layer `level`, chosen from the (distance, ID) `candidates`.

        Near candidates that lie in different directions from the new vector are preferred (the HNSW heuristic).
        """
        chosen: list[int] = []
        others: list[Neighbour] = []
        for distance, candidate in candidates:
            if len(chosen) == self._max_links:
                return
            if chosen and min(self.distances(self._vectors[candidate], chosen)) < distance:
                others.append((distance, candidate))
            elif self._try_link(vector_id, candidate, distance, level, before_relink):
                chosen.append(candidate)
        for distance, candidate in others:
            if len(chosen) >= self._max_links // 2:
                return
            if self._try_link(vector_id, candidate, distance, level, before_relink):
                chosen.append(candidate)
        if not chosen and candidates:
            before_relink(candidates[0][1])
            self._add_link(vector_id, candidates[0][1], level)

    def _count_copies(self, vector_id: int, level: int, other: int) -> int:
        """Return how many neighbours of `vector_id` in layer `level` have the same vector as `other`."""
        vectors = self._vectors
        return [vectors[neighbour] for neighbour in self._links[vector_id][level]].count(vectors[other])

    def _is_redundant_link(self, vector_id: int, other: int, level: int) -> bool:
        """Return whether a link between two vectors is redundant, because one has enough links to duplicates of the other.

        Without a limit, identical vectors displace all other links, and become disconnected from the rest of the graph.
        """
        own_limit, other_limit = (2, self._max_links) if self._vectors[vector_id] == self._vectors[other] else (1, 1)
        return (
            self._count_copies(vector_id, level, other) >= own_limit
            or self._count_copies(other, level, vector_id) >= other_limit
        )

    def _try_link(self, vector_id: int, other: int, distance: float, level: int, before_relink: LinkObserver) -> bool:
        """Try to link the vectors `vector_id` and `other`, which are `distance` apart, in layer `level`.

        Return whether it did.

        If `other` already has its maximum number of links, the new link replaces its longest one. That is refused if
        the new link is not shorter, or if the dropped neighbour would be left with too few links.
        """
        if self._is_redundant_link(vector_id, other, level):
            return False
        links = self._links[other][level]
        if len(links) >= self._get_link_capacity(level):
            farthest_distance, farthest = max(zip(self.distances(self._vectors[other], links), links, strict=True))
            farthest_links = self._links[farthest][level]
            if farthest_distance <= distance or len(farthest_links) <= self._max_links // 2:
                return False
            before_relink(other)
            before_relink(farthest)
            links.remove(farthest)
            farthest_links.remove(other)
        else:
            before_relink(other)
        self._add_link(vector_id, other, level)
        return True

    def _add_link(self, first: int, second: int, level: int) -> None:
        """Add a bidirectional link between two vectors in layer `level`."""
        self._links[first][level].append(second)
        self._links[second][level].append(first)

    def remove(self, vector_id: int) -> None:
        """Remove a vector, and link its former neighbours to each other. No other vector's links change."""
        removed_links = self._links.pop(vector_id)
        del self._vectors[vector_id]
        for level, links in enumerate(removed_links):
            for neighbour in links:
                self._links[neighbour][level].remove(vector_id)
            for neighbour in links:
                self._replace_lost_link(neighbour, level, links)
        if vector_id == self.entry:
            self.entry = self._choose_entry_point(removed_links)

    def _choose_entry_point(self, removed_links: list[list[int]]) -> int:
        """Return the ID of a top-layer vector at which searches can start, after the previous entry point was removed.

        `removed_links` lists the removed vector's neighbours by layer, and one of those is preferred. Return 0 if the
        graph is empty.
        """
        layers = max(map(len, self._links.values()), default=0)
        if not layers:
            return 0
        neighbours = removed_links[layers - 1]
        return (
            neighbours[0]
            if neighbours
            else min(candidate for candidate, links in self._links.items() if len(links) == layers)
        )

    def _replace_lost_link(self, vector_id: int, level: int, candidates: Collection[int]) -> None:
        """Give the vector `vector_id` a new neighbour in layer `level`, to replace a neighbour that was removed from
        the graph.

        It is linked to the nearest of `candidates` (the removed vector's other neighbours) that can take another link.
        Does nothing if there is none, or if `vector_id` has its maximum number of links.
        """
        links, capacity = self._links[vector_id][level], self._get_link_capacity(level)
        if len(links) >= capacity:
            return
        linked = {vector_id, *links}
        others = [
            candidate
            for candidate in candidates
            if candidate not in linked and len(self._links[candidate][level]) < capacity
        ]
        if others:
            self._add_link(
                vector_id, min(zip(self.distances(self._vectors[vector_id], others), others, strict=True))[1], level
            )
