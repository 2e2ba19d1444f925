"""Who is near whom among vectors, each of which has a number.

That is kept as links, in layers: every vector is in the lowest one, and a quarter of those in a layer are in the next one
too. A search goes from link to link, always nearer, from the top layer down (Malkov and Yashunin, "Efficient and robust
approximate nearest neighbor search using Hierarchical Navigable Small World graphs", 2016). Links go both ways.

Distances are those of directions: 0 for the same, 1 for a right angle, 2 for the opposite. Vectors are brought to the length
1 and kept as floats, as bytes (each number as so many 127ths of the largest, which stands behind them) or as bits (whether a
number is above 0). What is here defines the graph; the native engine does the same in C (`native/graph.h`).
"""

from __future__ import annotations

import math
from array import array
from collections.abc import Callable, Collection, Iterable
from heapq import heapify, heappop, heappush, heapreplace, nsmallest
from operator import mul
from struct import Struct

FLOATS, BYTES, BITS = range(3)
"""How vectors are kept, as numbered in a dump."""

CANDIDATE_FACTOR = 3
"""Among so many times as many as it needs, a new vector chooses whom to link with."""
INT8_MAX = 127
_FLOAT32 = Struct("=f")

Neighbour = tuple[float, int]
"""A distance, and the number of the vector that is that far away."""
IdFilter = Callable[[int], bool]
"""Whether the vector of this number may be found."""


# Vectors --------------------------------------------------------------------------------------------------------------


def round_to_float32(number: float) -> float:
    """What is left of it in 32 bits."""
    try:
        found: float = _FLOAT32.unpack(_FLOAT32.pack(number))[0]
    except OverflowError:
        return math.copysign(math.inf, number)
    return found


def decode_floats(data: bytes) -> array[float]:
    """The numbers in these bytes."""
    found = array("f")
    found.frombytes(data)
    return found


def compute_vector_size(kind: int, dimensions: int) -> int:
    """How many bytes a vector takes."""
    if kind == BITS:
        return (dimensions + 63) // 64 * 8
    return dimensions * 4 if kind == FLOATS else dimensions + 4


def read_int8_range(vector: bytes, dimensions: int) -> float:
    """What 127 stands for in a vector that is kept as bytes."""
    found: float = _FLOAT32.unpack_from(vector, dimensions)[0]
    return found


def compute_distances(kind: int, dimensions: int, one: bytes, others: list[bytes]) -> list[float]:
    """How far vectors are from one."""
    if kind == BITS:
        bits = int.from_bytes(one, "little")
        return [round_to_float32((bits ^ int.from_bytes(other, "little")).bit_count() * 2 / dimensions) for other in others]
    if kind == FLOATS:
        numbers = decode_floats(one)
        products = [sum(map(mul, numbers, decode_floats(other))) for other in others]
    else:
        signed = memoryview(one)[:dimensions].cast("b")
        step = round_to_float32(read_int8_range(one, dimensions) / INT8_MAX)
        products = [
            sum(map(mul, signed, memoryview(other)[:dimensions].cast("b")))
            * round_to_float32(step * round_to_float32(read_int8_range(other, dimensions) / INT8_MAX))
            for other in others
        ]
    return [min(max(round_to_float32(1 - round_to_float32(product)), 0.0), 2.0) for product in products]


def quantize_vector(kind: int, given: bytes, size: int) -> tuple[bytes, float]:
    """Floats as they are kept, in so many bytes, and the length that they had."""
    numbers = decode_floats(given)
    total = round_to_float32(sum(map(mul, numbers, numbers)))
    length = round_to_float32(math.sqrt(total)) if total > 0 else 1.0
    if kind == BITS:
        return sum((number > 0) << at for at, number in enumerate(numbers)).to_bytes(size, "little"), length
    shares = array("f", [number / length for number in numbers])
    if kind == FLOATS:
        return shares.tobytes(), length
    most = max([abs(share) for share in shares if share == share], default=0.0)
    scale = round_to_float32(INT8_MAX / most) if most else 0.0
    steps = [round_to_float32(share * scale) if abs(share) <= most else 0.0 for share in shares]
    rounded = array("b", [int(step + math.copysign(0.5, step)) for step in steps])
    return rounded.tobytes() + _FLOAT32.pack(most), length


def project_vector(matrix: bytes, given: bytes) -> bytes:
    """The product of a matrix, row by row, and a vector."""
    numbers, rows = decode_floats(given), decode_floats(matrix)
    width = len(numbers)
    return array("f", [sum(map(mul, numbers, rows[at : at + width])) for at in range(0, len(rows), width)]).tobytes()


# The graph ------------------------------------------------------------------------------------------------------------


class HnswGraph:
    """Vectors by number, and their links. width: how many links one gets in a layer; the lowest has room for twice that."""

    __slots__ = ("_dimensions", "_links", "_max_links", "_quantization", "_vectors", "entry")

    def __init__(self, kind: int, dimensions: int, width: int) -> None:
        self._quantization = kind
        self._dimensions = dimensions
        self._max_links = width
        self._vectors: dict[int, bytes] = {}
        self._links: dict[int, list[list[int]]] = {}
        """Whom each is linked with, layer by layer from the lowest."""
        self.entry = 0
        """Who is in the top layer: there every search begins. 0: there is nobody."""

    def __len__(self) -> int:
        return len(self._vectors)

    def copy(self) -> HnswGraph:
        """An equal one."""
        copied = HnswGraph(self._quantization, self._dimensions, self._max_links)
        copied._vectors = dict(self._vectors)
        copied._links = {number: self.links(number) for number in self._links}
        copied.entry = self.entry
        return copied

    def vector(self, number: int) -> bytes:
        """The vector of this number."""
        return self._vectors[number]

    def links(self, number: int) -> list[list[int]]:
        """Whom it is linked with, layer by layer from the lowest."""
        return [list(links) for links in self._links[number]]

    def distances(self, vector: bytes, numbers: Iterable[int]) -> list[float]:
        """How far these are from a vector."""
        vectors = self._vectors
        return compute_distances(self._quantization, self._dimensions, vector, [vectors[one] for one in numbers])

    # Searching ----------------------------------------------------------------------------------------------------

    def search_exact(self, vector: bytes, count: int, level: int = 0) -> list[Neighbour]:
        """The nearest in a layer, the nearest first, found by comparing with all."""
        found = zip(self.distances(vector, self._vectors), self._vectors, strict=True)
        return nsmallest(count, (one for one in found if len(self._links[one[1]]) > level) if level else found)

    def search(self, vector: bytes, effort: int, accepts: IdFilter | None = None, tries: int = 0) -> list[Neighbour]:
        """Up to `effort` that are near a vector, the nearest first, found by links.

        accepts: which may be found; it goes on until about `tries` were looked at.
        """
        return self._search_layer(vector, self._descend(vector, 0), 0, effort, accepts, tries)

    def _descend(self, vector: bytes, level: int) -> list[Neighbour]:
        """The nearest in the layer above this one, from where to go on in it."""
        found = [(self.distances(vector, [self.entry])[0], self.entry)]
        for above in range(len(self._links[self.entry]) - 1, level, -1):
            found = self._search_layer(vector, found, above, 1)
        return found

    def _search_layer(
        self,
        vector: bytes,
        start: list[Neighbour],
        level: int,
        effort: int,
        accepts: IdFilter | None = None,
        tries: int = 0,
    ) -> list[Neighbour]:
        """The nearest in a layer, in order, found from `start` on: up to `effort`."""
        seen = {one for _, one in start}
        waiting = list(start)
        best = [(-distance, -one) for distance, one in start if accepts is None or accepts(one)]
        heapify(best)
        while waiting:
            distance, at = heappop(waiting)
            if len(best) >= effort and distance > -best[0][0]:
                break
            fresh = [one for one in self._links[at][level] if one not in seen]
            if not fresh:
                continue
            seen.update(fresh)
            for distance, one in zip(self.distances(vector, fresh), fresh, strict=True):
                if len(best) >= effort and distance >= -best[0][0]:
                    continue
                heappush(waiting, (distance, one))
                if accepts is not None and not accepts(one):
                    continue
                if len(best) < effort:
                    heappush(best, (-distance, -one))
                else:
                    heapreplace(best, (-distance, -one))
            if accepts is not None and len(seen) >= tries:
                break
        return sorted((-distance, -one) for distance, one in best)

    # Changing -----------------------------------------------------------------------------------------------------

    def add_unlinked(self, number: int, vector: bytes, layers: int) -> None:
        """Add one without links, for `tie_as` to link it."""
        self._vectors[number], self._links[number] = vector, [[] for _ in range(layers)]
        if not self.entry or layers > len(self._links[self.entry]):
            self.entry = number

    def set_links(self, number: int, links: list[list[int]]) -> None:
        """Its links are these. The others are there, and will be told the same of theirs."""
        self._links[number] = links

    def has_symmetric_links(self) -> bool:
        """Whether each link is there once from both sides."""
        links = self._links
        return all(
            other != one and len(links[other]) > level and links[other][level].count(one) == 1
            for one, layers in links.items()
            for level, others in enumerate(layers)
            for other in others
        )

    def add(self, number: int, vector: bytes, layers: int, effort: int, compares: bool) -> None:
        """Add one that is in so many layers, and link it with some that are near. compares: with all, to find them."""
        links = self._links
        highest = min(len(links[self.entry]), layers) - 1 if self.entry else -1
        found = self._descend(vector, highest) if highest >= 0 and not compares else []
        levels: list[tuple[int, list[Neighbour]]] = []
        for level in range(highest, -1, -1):
            if compares:
                found = self.search_exact(vector, CANDIDATE_FACTOR * self._max_links, level)
            else:
                found = self._search_layer(vector, found, level, effort)
            levels.append((level, found[: CANDIDATE_FACTOR * self._max_links]))
        self.add_unlinked(number, vector, layers)
        for level, some in levels:
            self._link_new_vector(number, level, some)

    def _get_link_capacity(self, level: int) -> int:
        return self._max_links if level else 2 * self._max_links

    def _link_new_vector(self, number: int, level: int, found: list[Neighbour]) -> None:
        """Link a new one with some who are near: rather with such that lie in different directions."""
        chosen: list[int] = []
        others: list[Neighbour] = []
        for distance, one in found:
            if len(chosen) == self._max_links:
                return
            if chosen and min(self.distances(self._vectors[one], chosen)) < distance:
                others.append((distance, one))
            elif self._try_link(number, one, distance, level):
                chosen.append(one)
        for distance, one in others:
            if len(chosen) >= self._max_links // 2:
                return
            if self._try_link(number, one, distance, level):
                chosen.append(one)
        if not chosen and found:
            self._add_link(number, found[0][1], level)

    def _try_link(self, number: int, other: int, distance: float, level: int) -> bool:
        """Link two, if the other has room or can do without the farthest link that it has."""
        links = self._links[other][level]
        if len(links) >= self._get_link_capacity(level):
            away, farthest = max(zip(self.distances(self._vectors[other], links), links, strict=True))
            left = self._links[farthest][level]
            if away <= distance or len(left) <= self._max_links // 2:
                return False
            links.remove(farthest)
            left.remove(other)
        self._add_link(number, other, level)
        return True

    def _add_link(self, one: int, other: int, level: int) -> None:
        self._links[one][level].append(other)
        self._links[other][level].append(one)

    def remove(self, number: int) -> None:
        """Take one out, and link those around it with each other."""
        gone = self._links.pop(number)
        del self._vectors[number]
        for level, links in enumerate(gone):
            for one in links:
                self._links[one][level].remove(number)
            for one in links:
                self._replace_lost_link(one, level, links)
        if number == self.entry:
            self.entry = self._choose_entry_point(gone)

    def _choose_entry_point(self, around: list[list[int]]) -> int:
        """One of the top layer, rather of those around the one that has gone; 0 when nobody is left."""
        layers = max(map(len, self._links.values()), default=0)
        if not layers:
            return 0
        beside = around[layers - 1]
        return beside[0] if beside else min(one for one, links in self._links.items() if len(links) == layers)

    def _replace_lost_link(self, number: int, level: int, around: Collection[int]) -> None:
        """Link who has lost a neighbour with the nearest that has lost the same."""
        mine, room = self._links[number][level], self._get_link_capacity(level)
        if len(mine) >= room:
            return
        known = {number, *mine}
        others = [one for one in around if one not in known and len(self._links[one][level]) < room]
        if others:
            self._add_link(number, min(zip(self.distances(self._vectors[number], others), others, strict=True))[1], level)
