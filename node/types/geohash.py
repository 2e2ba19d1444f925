"""52-bit geohashes and shape searches, bit for bit as in Redis. No I/O.

A point is a cell in a grid of 2^26 by 2^26 that spans longitudes -180..180 and latitudes -85.05..85.05 (the range of
Web Mercator). Its geohash interleaves the bits of column and row, so points with a common prefix are close together.
With geohashes as sorted set scores, each cell of a coarser grid is a score range. Redis 7.2's `geohash.c`,
`geohash_helper.c` and `geo.c` define which cells a search visits and in what order, and therefore the order of its
results.

The functions under "Kernels" also exist in C (`native/algorithms/geo_cells.c`), which gives the same results.
"""

import math
from collections.abc import Iterable, Iterator
from itertools import islice
from operator import itemgetter
from typing import ClassVar, NamedTuple

from msgspec import Struct

from hashslot.node.native.choice import prefer_native
from hashslot.node.types.zset import ZSet

LONGITUDE_MAX = 180.0
LATITUDE_MAX = 85.05112878
STEP_MAX = 26
"""The number of bits of a column or row in the finest grid."""

_EARTH_RADIUS_M = 6372797.560856
_MERCATOR_MAX_M = 20037726.37
_RADIANS = math.pi / 180.0
_ALPHABET = b"0123456789bcdefghjkmnpqrstuvwxyz"
_LETTER_SHIFTS = range(47, 0, -5)
_RANKS_AT_A_TIME = 128
_WORD = (1 << 64) - 1
_OUT_OF_RANGE = 1 << 63
"""The result in C on x86 of converting an out-of-range double to a 64-bit integer."""


Position = tuple[float, float]
"""A longitude and a latitude. It is much faster to create than a `GeoPoint`, which can be used in its place."""


class GeoPoint(NamedTuple):
    """A position in degrees. East and north are positive."""

    longitude: float
    latitude: float


class Cell(NamedTuple):
    """A cell in the grid of 2^step columns and rows. `bits` interleaves them, with the row in the even bits."""

    bits: int
    step: int


class _Area(NamedTuple):
    """A rectangle, given by its edges in degrees."""

    west: float
    east: float
    south: float
    north: float


# Encoding and decoding ------------------------------------------------------------------------------------------------


def _spread_bits(value: int) -> int:
    """Move each of the 32 bits of `value` to an even bit position, with zeros in between."""
    value = (value | value << 16) & 0x0000FFFF0000FFFF
    value = (value | value << 8) & 0x00FF00FF00FF00FF
    value = (value | value << 4) & 0x0F0F0F0F0F0F0F0F
    value = (value | value << 2) & 0x3333333333333333
    return (value | value << 1) & 0x5555555555555555


def _gather_bits(value: int) -> int:
    """Collect the even bits of a 64-bit `value` into 32 bits. This is the inverse of `_spread_bits`."""
    value &= 0x5555555555555555
    value = (value | value >> 1) & 0x3333333333333333
    value = (value | value >> 2) & 0x0F0F0F0F0F0F0F0F
    value = (value | value >> 4) & 0x00FF00FF00FF00FF
    value = (value | value >> 8) & 0x0000FFFF0000FFFF
    return (value | value >> 16) & 0x00000000FFFFFFFF


def _deinterleave(bits: int) -> tuple[int, int]:
    """Split the interleaved `bits` of a geohash into its grid column (longitude) and row (latitude)."""
    return _gather_bits(bits >> 1), _gather_bits(bits)


def _find_cell(longitude: float, latitude: float, step: int, latitude_max: float = LATITUDE_MAX) -> Cell:
    """Return the geohash grid cell that contains the position (`longitude`, `latitude`).

    The grid has 2^`step` columns and rows, and spans the latitudes from -`latitude_max` to `latitude_max`.
    """
    cells = 1 << step
    column = int((longitude + LONGITUDE_MAX) / (2 * LONGITUDE_MAX) * cells)
    row = int((latitude + latitude_max) / (2 * latitude_max) * cells)
    return Cell(_spread_bits(row & 0xFFFFFFFF) | _spread_bits(column & 0xFFFFFFFF) << 1, step)


def _compute_cell_area(cell: Cell) -> _Area:
    """Return the edges of `cell` in degrees."""
    column, row = _deinterleave(cell.bits)
    cells = float(1 << cell.step)
    width, height = 2 * LONGITUDE_MAX, 2 * LATITUDE_MAX
    return _Area(
        -LONGITUDE_MAX + column / cells * width,
        -LONGITUDE_MAX + (column + 1) / cells * width,
        -LATITUDE_MAX + row / cells * height,
        -LATITUDE_MAX + (row + 1) / cells * height,
    )


def is_valid_point(point: Position) -> bool:
    """Return whether `point` is within the range of coordinates that can be stored."""
    return abs(point[0]) <= LONGITUDE_MAX and abs(point[1]) <= LATITUDE_MAX


def _encode(point: Position, latitude_max: float = LATITUDE_MAX) -> int:
    """Return the 52-bit geohash of `point`, which is its score in the sorted set."""
    return _find_cell(*point, STEP_MAX, latitude_max).bits


def _cast_score_to_bits(score: float) -> int:
    """Convert a sorted set `score` to an unsigned 64-bit geohash, truncating and overflowing as a C cast does on x86."""
    if score >= 2 * _OUT_OF_RANGE:
        return 0
    return _OUT_OF_RANGE if score < -_OUT_OF_RANGE else int(score) & _WORD


def _decode_coordinates(score: float) -> Position:
    """Return the longitude and latitude that a geohash `score` stands for: the center of its grid cell."""
    area = _compute_cell_area(Cell(_cast_score_to_bits(score), STEP_MAX))
    longitude = (area.west + area.east) / 2
    latitude = (area.south + area.north) / 2
    return max(-LONGITUDE_MAX, min(longitude, LONGITUDE_MAX)), max(-LATITUDE_MAX, min(latitude, LATITUDE_MAX))


def decode(score: float) -> GeoPoint:
    """Return the position that a geohash `score` stands for."""
    return GeoPoint(*decode_coordinates(score))


def format_geohash(score: float) -> bytes:
    """Convert a member's sorted set `score` to the standard 11-character geohash string that GEOHASH returns.

    Unlike the score, the string is based on latitudes from -90 to 90. Its last character is always 0.
    """
    bits = encode(decode_coordinates(score), 90.0)
    return bytes([_ALPHABET[bits >> shift & 31] for shift in _LETTER_SHIFTS]) + b"0"


# Distances ------------------------------------------------------------------------------------------------------------


def _latitude_distance_m(first: float, second: float) -> float:
    """Return the distance in metres between two latitudes along a meridian."""
    return _EARTH_RADIUS_M * abs(second * _RADIANS - first * _RADIANS)


def _distance_m(first: Position, second: Position) -> float:
    """Return the great-circle distance between two points in metres (haversine formula)."""
    (first_longitude, first_latitude), (second_longitude, second_latitude) = first, second
    longitude_sine = math.sin((second_longitude * _RADIANS - first_longitude * _RADIANS) / 2)
    if longitude_sine == 0.0:
        return _latitude_distance_m(first_latitude, second_latitude)
    south, north = first_latitude * _RADIANS, second_latitude * _RADIANS
    latitude_sine = math.sin((north - south) / 2)
    haversine = latitude_sine * latitude_sine + math.cos(south) * math.cos(north) * longitude_sine * longitude_sine
    return 2.0 * _EARTH_RADIUS_M * math.asin(math.sqrt(min(haversine, 1.0)))


def _format_distance(distance: float) -> bytes:
    """Format a distance with four decimal places, as Redis does."""
    return b"%.4f" % distance


def _format_coordinate(degrees: float) -> bytes:
    """Format a longitude or a latitude as GEOPOS does: with 17 decimal places, but without trailing zeros."""
    text = (b"%.17f" % degrees).rstrip(b"0").rstrip(b".")
    return b"0" if text == b"-0" else text


# Shapes ---------------------------------------------------------------------------------------------------------------


class Circle(Struct, frozen=True):
    """All points within `radius` units of `center`. `unit_m` is the number of metres per unit."""

    is_box: ClassVar[bool] = False
    center: Position
    radius: float
    unit_m: float

    @property
    def half_size_m(self) -> tuple[float, float]:
        """Half of the width and half of the height of the circle's bounding box, in metres. Both equal the radius."""
        return self.radius * self.unit_m, self.radius * self.unit_m

    @property
    def reach_m(self) -> float:
        """The circle's radius in metres: the farthest that a point inside it can be from the center."""
        return self.radius * self.unit_m

    def distance_m(self, point: GeoPoint) -> float | None:
        """Return the distance of `point` from the center in metres, or None if it is outside the circle."""
        distance = distance_m(self.center, point)
        return distance if distance <= self.radius * self.unit_m else None


class Box(Struct, frozen=True):
    """A rectangle of `width` by `height` units around `center`. `unit_m` is the number of metres per unit."""

    is_box: ClassVar[bool] = True
    center: Position
    width: float
    height: float
    unit_m: float

    @property
    def half_size_m(self) -> tuple[float, float]:
        """Half of the width and half of the height, in metres."""
        return self.unit_m * (self.width / 2), self.unit_m * (self.height / 2)

    @property
    def reach_m(self) -> float:
        """The distance from the center to a corner, in metres."""
        half_width, half_height = self.width / 2, self.height / 2
        return math.sqrt(half_width * half_width + half_height * half_height) * self.unit_m

    def distance_m(self, point: GeoPoint) -> float | None:
        """Return the distance of `point` from the center in metres, or None if it is outside the box."""
        center = GeoPoint(*self.center)
        if _latitude_distance_m(point.latitude, center.latitude) > self.height * self.unit_m / 2:
            return None
        beside = GeoPoint(center.longitude, point.latitude)
        if distance_m(point, beside) > self.width * self.unit_m / 2:
            return None
        return distance_m(center, point)


class Polygon(Struct, frozen=True):
    """A closed polygon. Its edges are straight lines in longitude and latitude, and none crosses the date line."""

    vertices: tuple[GeoPoint, ...]
    center: GeoPoint

    @staticmethod
    def from_vertices(vertices: tuple[GeoPoint, ...]) -> Polygon:
        """Build a polygon whose center is the spherical centroid of its `vertices`."""
        x = y = z = 0.0
        for longitude, latitude in vertices:
            east, north = longitude * _RADIANS, latitude * _RADIANS
            x += math.cos(north) * math.cos(east)
            y += math.cos(north) * math.sin(east)
            z += math.sin(north)
        middle = GeoPoint(math.atan2(y, x) / _RADIANS, math.atan2(z, math.sqrt(x * x + y * y)) / _RADIANS)
        return Polygon(vertices, middle)

    @property
    def area(self) -> _Area:
        """The polygon's bounding rectangle, as its west, east, south and north edges in degrees. Not its surface area."""
        longitudes, latitudes = zip(*self.vertices, strict=True)
        return _Area(min(longitudes), max(longitudes), min(latitudes), max(latitudes))

    @property
    def reach_m(self) -> float:
        """The distance from the center to the farthest corner of the bounding rectangle, in metres."""
        area = self.area
        corners = [GeoPoint(x, y) for x in (area.west, area.east) for y in (area.south, area.north)]
        return max(distance_m(self.center, corner) for corner in corners)

    def distance_m(self, point: GeoPoint) -> float | None:
        """Return the distance of `point` from the center in metres, or None if it is outside the polygon.

        Takes O(vertices).
        """
        longitude, latitude = point
        inside = False
        previous = self.vertices[-1]
        for vertex in self.vertices:
            # Ray casting: a ray to the east crosses an odd number of edges if the point is inside.
            if (vertex.latitude > latitude) != (previous.latitude > latitude):
                product = (previous.longitude - vertex.longitude) * (latitude - vertex.latitude)
                if longitude < product / (previous.latitude - vertex.latitude) + vertex.longitude:
                    inside = not inside
            previous = vertex
        return distance_m(self.center, point) if inside else None


Shape = Circle | Box | Polygon


def _compute_bounding_box(shape: Shape) -> _Area:
    """Return the west, east, south and north edges, in degrees, of a rectangle that contains the search area `shape`.

    A width in metres is converted to degrees at the edge farther from the equator, where it spans the most degrees.
    """
    if isinstance(shape, Polygon):
        return shape.area
    longitude, latitude = shape.center
    width, height = shape.half_size_m
    latitude_delta = height / _EARTH_RADIUS_M / _RADIANS
    edge = latitude - latitude_delta if latitude < 0 else latitude + latitude_delta
    narrowing = math.cos(edge * _RADIANS) if math.isfinite(edge) else math.nan
    longitude_delta = width / _EARTH_RADIUS_M / narrowing / _RADIANS
    return _Area(
        longitude - longitude_delta, longitude + longitude_delta, latitude - latitude_delta, latitude + latitude_delta
    )


def _estimate_step(radius_m: float, latitude: float) -> int:
    """Estimate the finest geohash precision, in bits per coordinate, at which 3 by 3 grid cells cover a search area.

    The area extends `radius_m` from a center at `latitude`.
    """
    if radius_m == 0:
        return STEP_MAX
    step = 1
    while radius_m < _MERCATOR_MAX_M:
        radius_m *= 2
        step += 1
    step -= 2
    if abs(latitude) > 66:
        step -= 2 if abs(latitude) > 80 else 1
    return max(1, min(step, STEP_MAX))


def _find_neighbour(cell: Cell, east: int, north: int) -> Cell:
    """Return the cell that is `east` columns and `north` rows away from `cell`, wrapping around the grid."""
    column, row = _deinterleave(cell.bits)
    mask = (1 << cell.step) - 1
    # A cell on the very edge of the map lies outside the grid. It wraps only in a direction in which it moves.
    if east:
        column = column + east & mask
    if north:
        row = row + north & mask
    return Cell(_spread_bits(row) | _spread_bits(column) << 1, cell.step)


_NEIGHBOUR_OFFSETS = ((0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1))
"""The (east, north) offsets from the center cell, in the order in which cells are visited."""


def _neighbours_cover(cell: Cell, bounds: _Area) -> bool:
    """Return whether the 3 by 3 grid cells centered on `cell` cover the rectangle `bounds`. A NaN edge counts as covered."""
    return not (
        _compute_cell_area(_find_neighbour(cell, 0, 1)).north < bounds.north
        or _compute_cell_area(_find_neighbour(cell, 0, -1)).south > bounds.south
        or _compute_cell_area(_find_neighbour(cell, 1, 0)).east < bounds.east
        or _compute_cell_area(_find_neighbour(cell, -1, 0)).west > bounds.west
    )


def iter_score_ranges(shape: Shape) -> Iterator[tuple[int, int]]:
    """Yield the ranges of geohash scores, as (minimum, exclusive maximum), to scan for points inside `shape`.

    They come in Redis's search order, and may also contain points outside the shape.
    """
    longitude, latitude = shape.center
    bounds = _compute_bounding_box(shape)
    middle = _find_cell(longitude, latitude, _estimate_step(shape.reach_m, latitude))
    if middle.step > 1 and not _neighbours_cover(middle, bounds):
        middle = _find_cell(longitude, latitude, middle.step - 1)
    excluded: set[tuple[int, int]] = set()
    if middle.step >= 2:
        area = _compute_cell_area(middle)
        if area.south < bounds.south:
            excluded.update(((0, -1), (-1, -1), (1, -1)))
        if area.north > bounds.north:
            excluded.update(((0, 1), (1, 1), (-1, 1)))
        if area.west < bounds.west:
            excluded.update(((-1, 0), (-1, -1), (-1, 1)))
        if area.east > bounds.east:
            excluded.update(((1, 0), (1, -1), (1, 1)))
    previous = -1
    for east, north in _NEIGHBOUR_OFFSETS:
        if (east, north) in excluded:
            continue
        cell = _find_neighbour(middle, east, north)
        if cell.bits == previous:
            continue  # A coarse grid has fewer than nine cells.
        previous = cell.bits
        shift = 2 * (STEP_MAX - cell.step)
        yield cell.bits << shift, cell.bits + 1 << shift


Match = tuple[bytes, float, float]
"""A member inside a shape, its distance from the center in metres, and its score."""


def _iter_matches(zset: ZSet, shape: Shape) -> Iterator[Match]:
    """Yield the members of `zset` that are inside `shape`, in the order of the search."""
    for low, high in iter_score_ranges(shape):
        start, stop = zset.find_ranks_by_score((float(low), float(high), False, True))
        for first in range(start, stop, _RANKS_AT_A_TIME):
            for member, score in zip(*zset.slice(first, min(first + _RANKS_AT_A_TIME, stop)), strict=True):
                distance = shape.distance_m(decode(score))
                if distance is not None:
                    yield member, distance, score


def find_in_any_shape(zset: ZSet, shape: Shape, limit: int, step: int, kept: int) -> Iterable[Match]:
    """Find up to `limit` members of `zset` inside `shape`, sort them, and return the first `kept`. 0 means all for both.

    They are in ascending order of distance if `step` is 1, in descending order if it is -1, and unsorted if it is 0.
    `zset` must not change until they have been read.
    """
    matches = list(islice(_iter_matches(zset, shape), limit or None))
    if step:
        matches.sort(key=itemgetter(1), reverse=step < 0)
    return matches[: kept or None]


# Kernels --------------------------------------------------------------------------------------------------------------

encode = prefer_native("encode_geohash", _encode)
decode_coordinates = prefer_native("decode_geohash", _decode_coordinates)
distance_m = prefer_native("measure_distance_m", _distance_m)
format_distance = prefer_native("format_distance", _format_distance)
format_coordinate = prefer_native("format_coordinate", _format_coordinate)
find_in_circle_or_box = prefer_native("find_in_shape", find_in_any_shape)
