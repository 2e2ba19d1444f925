"""Geospatial commands that add and read single members (https://redis.io/docs/data-types/geospatial/).

A geospatial index is a sorted set whose scores are 52-bit geohashes. The searches are in `search.py`, and the geometry
is in `node/types/geohash.py`.
"""

from __future__ import annotations

from msgspec import Struct

from hashslot.node.commands.sorted_sets.commands import zadd
from hashslot.node.commands.sorted_sets.common import parse_score, store_result
from hashslot.node.engine.context import Context
from hashslot.node.engine.errors import SYNTAX, CommandError
from hashslot.node.engine.registry import KEY_READ, KEY_UPDATE, Args, CommandGroup, Flag, KeySpec
from hashslot.node.engine.resp import NULL_ARRAY, HumanDouble, Reply
from hashslot.node.text.numbers import parse_double, parse_int
from hashslot.node.types import geohash
from hashslot.node.types.geohash import Box, Circle, GeoPoint, Polygon, Shape
from hashslot.node.types.zset import ScoreRange, ZSet

group = CommandGroup("geo")

READ = Flag.READONLY
WRITE = Flag.WRITE | Flag.DENYOOM

_METERS_PER_UNIT = {b"M": 1.0, b"KM": 1000.0, b"FT": 0.3048, b"MI": 1609.34}
_BAD_UNIT = "ERR unsupported unit provided. please use M, KM, FT, MI"
_NO_SUCH_MEMBER = "ERR could not decode requested zset member"
_SEARCH_COMPLEXITY = "O(N+log(M)) for N places in the box of grid cells around the shape, M of them inside it."
_INT_MIN, _INT_MAX = -(1 << 31), (1 << 31) - 1
UPPERCASE_UNITS_HISTORY = ("7.0.0", "Units can be written in capitals.")


# Argument parsing -----------------------------------------------------------------------------------------------------


def _parse_unit(text: bytes) -> float:
    """Return the length in meters of the unit M, KM, FT or MI.

    Raises: CommandError for any other unit.
    """
    unit = _METERS_PER_UNIT.get(text.upper())
    if unit is None:
        raise CommandError(_BAD_UNIT)
    return unit


def parse_coordinates(longitude: bytes, latitude: bytes) -> GeoPoint:
    """Parse a longitude and a latitude.

    Raises: CommandError if they are not numbers or are outside the area that geohashes cover.
    """
    position = GeoPoint(parse_score(longitude), parse_score(latitude))
    if not geohash.is_valid_point(position):
        raise CommandError(f"ERR invalid longitude,latitude pair {position.longitude:f},{position.latitude:f}")
    return position


def _parse_length(text: bytes, name: str) -> float:
    """Parse a radius, width or height. `name` says which, for the error message."""
    number = parse_double(text)
    if number is None:
        raise CommandError(f"ERR need numeric {name}")
    return number


def parse_radius(amount: bytes, unit: bytes) -> tuple[float, float]:
    """Parse a radius and its unit. Return the radius and the unit's length in meters."""
    radius = _parse_length(amount, "radius")
    if radius < 0:
        raise CommandError("ERR radius cannot be negative")
    return radius, _parse_unit(unit)


def _parse_polygon(args: Args, index: int) -> Polygon:
    """Parse the arguments of BYPOLYGON, starting with the vertex count at `args[index]`.

    Raises: CommandError if there are fewer than three vertices or a vertex is invalid.
    """
    count = parse_int(args[index])
    if count is None or not _INT_MIN <= count <= _INT_MAX:
        raise CommandError("ERR invalid number of vertices")
    if count < 3 or 2 * count > len(args) - index - 1:
        raise CommandError("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices")
    return Polygon.from_vertices(
        tuple(
            parse_coordinates(args[vertex_index], args[vertex_index + 1])
            for vertex_index in range(index + 1, index + 1 + 2 * count, 2)
        )
    )


# Commands -------------------------------------------------------------------------------------------------------------


@group.command(
    "GEOADD key [NX | XX] [CH] longitude latitude member [longitude latitude member ...]",
    arity=-5,
    flags=WRITE,
    keys=KEY_UPDATE,
    since="3.2.0",
    summary="Puts places into a sorted set, each by longitude and latitude; one that is there moves.",
    complexity="O(log(N)) per place, in a sorted set of N.",
    history=(("6.2.0", "Takes `CH`, `NX` and `XX`."),),
)
def geoadd(ctx: Context, args: Args) -> Reply:
    """Rewrite the request as ZADD with geohashes as scores, then run and propagate that."""
    first = 2
    options: list[bytes] = []
    while first < len(args) and (option := args[first].upper()) in (b"NX", b"XX", b"CH"):
        options.append(option)
        first += 1
    if (len(args) - first) % 3 or (b"NX" in options and b"XX" in options):
        raise CommandError(SYNTAX)
    request = [b"zadd", *args[1:first]]
    for index in range(first, len(args), 3):
        score = geohash.encode(parse_coordinates(args[index], args[index + 1]))
        request += (b"%d" % score, args[index + 2])
    if len(request) == first:
        raise CommandError(SYNTAX)
    added = zadd(ctx, request)
    if ctx.dirty:
        ctx.propagate(*request)
    return added


@group.command(
    "GEODIST key member1 member2 [M | KM | FT | MI]",
    arity=-4,
    flags=READ,
    keys=KEY_READ,
    since="3.2.0",
    summary="Measures how far two places are apart.",
    complexity="O(1)",
)
def geodist(ctx: Context, args: Args) -> Reply:
    if len(args) > 5:
        raise CommandError(SYNTAX)
    unit_m = _parse_unit(args[4]) if len(args) == 5 else 1.0
    zset = ctx.read_as(args[1], ZSet)
    if zset is None:
        return None
    first_score, second_score = zset.get(args[2]), zset.get(args[3])
    if first_score is None or second_score is None:
        return None
    return _format_distance(geohash.distance_m(geohash.decode(first_score), geohash.decode(second_score)) / unit_m)


def _format_distance(distance: float) -> bytes:
    """Format a distance with four decimal places, as Redis does."""
    return b"%.4f" % distance


@group.command(
    "GEOHASH key [member [member ...]]",
    arity=-2,
    flags=READ,
    keys=KEY_READ,
    since="3.2.0",
    summary="Writes where places are as geohashes, the short texts that maps use.",
    complexity="O(1) per place.",
)
def geohash_texts(ctx: Context, args: Args) -> Reply:
    """Reply with the standard geohash string of each member, or nil for a missing member."""
    zset = ctx.read_as(args[1], ZSet)
    scores = [None if zset is None else zset.get(member) for member in args[2:]]
    return [None if score is None else geohash.format_geohash(score) for score in scores]


@group.command(
    "GEOPOS key [member [member ...]]",
    arity=-2,
    flags=READ,
    keys=KEY_READ,
    since="3.2.0",
    summary="Reads the longitude and latitude of places.",
    complexity="O(1) per place.",
)
def geopos(ctx: Context, args: Args) -> Reply:
    zset = ctx.read_as(args[1], ZSet)
    scores = [None if zset is None else zset.get(member) for member in args[2:]]
    return [NULL_ARRAY if score is None else _coordinates_reply(geohash.decode(score)) for score in scores]


def _coordinates_reply(position: GeoPoint) -> list[HumanDouble]:
    """Return a position as a [longitude, latitude] reply."""
    return [HumanDouble(position.longitude), HumanDouble(position.latitude)]


# Searching ------------------------------------------------------------------------------------------------------------


class GeoSearch(Struct):
    """The parsed options of a GEOSEARCH or GEORADIUS request.

    `size` is `(radius,)` or `(width, height)`. `unit_m` is the length in meters of the unit of `size` and of the
    distances in the result. A `count` of 0 means no limit, and `stop_at_count` is the ANY option.
    """

    center: GeoPoint | None = None
    size: tuple[float, ...] = ()
    unit_m: float = 1.0
    with_distance: bool = False
    with_hash: bool = False
    with_coordinates: bool = False
    stop_at_count: bool = False
    sort: bytes = b""
    count: int = 0
    destination: bytes | None = None
    store_distances: bool = False
    from_member: bool = False
    from_coordinates: bool = False
    polygon: Polygon | None = None

    @property
    def shape(self) -> Shape:
        """The area to search: the polygon if there is one, otherwise a circle or a box around `center`."""
        if self.polygon is not None:
            return self.polygon
        assert self.center is not None
        if len(self.size) == 1:
            return Circle(self.center, self.size[0], self.unit_m)
        width, height = self.size
        return Box(self.center, width, height, self.unit_m)

    def parse_common_option(self, args: Args, index: int) -> int:
        """Parse the option at `args[index]` if all geo searches accept it.

        Return the number of arguments consumed, or 0 if it is another option.
        """
        option = args[index].upper()
        if option == b"WITHDIST":
            self.with_distance = True
        elif option == b"WITHHASH":
            self.with_hash = True
        elif option == b"WITHCOORD":
            self.with_coordinates = True
        elif option == b"ANY":
            self.stop_at_count = True
        elif option in (b"ASC", b"DESC"):
            self.sort = option
        elif option == b"COUNT" and index + 1 < len(args):
            number = parse_int(args[index + 1])
            if number is None:
                raise CommandError("ERR value is not an integer or out of range")
            if number <= 0:
                raise CommandError("ERR COUNT must be > 0")
            self.count = number
            return 2
        else:
            return 0
        return 1

    def parse_shape_option(self, args: Args, index: int, zset: ZSet | None) -> int:
        """Parse the option at `args[index]` if it gives the center or the shape of a GEOSEARCH.

        Return the number of arguments consumed, or 0 if it is another option or conflicts with an earlier one.
        FROMMEMBER is looked up in `zset`.
        """
        option = args[index].upper()
        remaining = len(args) - index - 1
        if option == b"BYPOLYGON" and remaining >= 2 and not (self.from_member or self.from_coordinates or self.size):
            self.polygon = _parse_polygon(args, index + 1)
            return 2 + 2 * len(self.polygon.vertices)
        if self.polygon is not None:
            return 0
        if option == b"FROMMEMBER" and remaining >= 1 and not self.from_coordinates:
            self.from_member = True
            if zset is not None:
                self.center = get_member_position(zset, args[index + 1])
            return 2
        if option == b"FROMLONLAT" and remaining >= 2 and not self.from_member:
            self.from_coordinates = True
            self.center = parse_coordinates(args[index + 1], args[index + 2])
            return 3
        if option == b"BYRADIUS" and remaining >= 2 and len(self.size) != 2:
            radius, self.unit_m = parse_radius(args[index + 1], args[index + 2])
            self.size = (radius,)
            return 3
        if option == b"BYBOX" and remaining >= 3 and len(self.size) != 1:
            width, height = _parse_length(args[index + 1], "width"), _parse_length(args[index + 2], "height")
            if width < 0 or height < 0:
                raise CommandError("ERR height or width cannot be negative")
            self.unit_m = _parse_unit(args[index + 3])
            self.size = (width, height)
            return 4
        return 0

    def check_store_options(self, name: str) -> None:
        """Raise CommandError if a search that stores its result has a WITH* option. `name` is for the error message."""
        if self.destination is not None and (self.with_distance or self.with_hash or self.with_coordinates):
            raise CommandError(f"ERR {name} is not compatible with WITHDIST, WITHHASH and WITHCOORD options")

    def resolve_count_options(self) -> None:
        """Default to ascending order when COUNT is given without ANY, so that the nearest members are returned.

        Raises: CommandError if ANY is given without COUNT.
        """
        if self.stop_at_count and not self.count:
            raise CommandError("ERR the ANY argument requires COUNT argument")
        if self.count and not self.sort and not self.stop_at_count:
            self.sort = b"ASC"


def get_member_position(zset: ZSet, member: bytes) -> GeoPoint:
    """Return the coordinates of `member`.

    Raises: CommandError if it is not in the sorted set.
    """
    score = zset.get(member)
    if score is None:
        raise CommandError(_NO_SUCH_MEMBER)
    return geohash.decode(score)


_SearchResult = tuple[float, bytes, float, GeoPoint]
"""Distance from the center in meters, member, score and coordinates."""


def _find_members(zset: ZSet, search: GeoSearch) -> list[_SearchResult]:
    """Return the members inside the search area, sorted and limited as `search` specifies."""
    shape = search.shape
    stop_count = search.count if search.stop_at_count else 0
    results: list[_SearchResult] = []
    for low, high in geohash.iter_score_ranges(shape):
        start, stop = zset.find_ranks_by_score(ScoreRange(float(low), float(high), without_high=True))
        for member, score in zip(*zset.slice(start, stop), strict=True):
            position = geohash.decode(score)
            distance = shape.distance_m(position)
            if distance is not None:
                results.append((distance, member, score, position))
                if len(results) == stop_count:
                    break
        if stop_count and len(results) >= stop_count:
            break
    if search.sort:
        results.sort(key=_get_result_distance, reverse=search.sort == b"DESC")
    return results[: search.count] if search.count else results


def _get_result_distance(result: _SearchResult) -> float:
    return result[0]


def run_search(ctx: Context, zset: ZSet | None, search: GeoSearch, event: str) -> Reply:
    """Run a parsed search and return its reply: the matching members, or their number if they are stored.

    `event` is the keyspace notification for the destination key.
    """
    results = [] if zset is None else _find_members(zset, search)
    if search.destination is not None:
        unit_m = search.unit_m
        scores = {result[1]: result[0] / unit_m if search.store_distances else result[2] for result in results}
        stored = store_result(ctx, search.destination, event, scores)
        if stored:
            ctx.dirty += stored - 1
        return stored
    if not (search.with_distance or search.with_hash or search.with_coordinates):
        return [member for _, member, _, _ in results]
    reply = []
    for distance, member, score, position in results:
        row: list[object] = [member]
        if search.with_distance:
            row.append(_format_distance(distance / search.unit_m))
        if search.with_hash:
            row.append(int(score))
        if search.with_coordinates:
            row.append(_coordinates_reply(position))
        reply.append(row)
    return reply


@group.command(
    "GEOSEARCH key [FROMMEMBER member | FROMLONLAT longitude latitude] "
    "<BYRADIUS radius <M | KM | FT | MI> | BYBOX width height <M | KM | FT | MI>"
    " | BYPOLYGON num-vertices <longitude latitude [longitude latitude ...]>> "
    "[ASC | DESC] [COUNT count [ANY]] [WITHCOORD] [WITHDIST] [WITHHASH]",
    arity=-7,
    flags=READ,
    keys=KEY_READ,
    since="6.2.0",
    summary="Finds the places in a circle, a box or a polygon.",
    complexity=_SEARCH_COMPLEXITY,
    history=(UPPERCASE_UNITS_HISTORY,),
)
def geosearch(ctx: Context, args: Args) -> Reply:
    return _execute_geosearch(ctx, args, 1, GeoSearch())


@group.command(
    "GEOSEARCHSTORE destination source [FROMMEMBER member | FROMLONLAT longitude latitude] "
    "<BYRADIUS radius <M | KM | FT | MI> | BYBOX width height <M | KM | FT | MI>"
    " | BYPOLYGON num-vertices <longitude latitude [longitude latitude ...]>> "
    "[ASC | DESC] [COUNT count [ANY]] [STOREDIST]",
    arity=-8,
    flags=WRITE,
    keys=(KeySpec("OW update"), KeySpec("RO access", begin=2)),
    since="6.2.0",
    summary="Stores the places in a circle, a box or a polygon.",
    complexity=_SEARCH_COMPLEXITY,
    history=(UPPERCASE_UNITS_HISTORY,),
)
def geosearchstore(ctx: Context, args: Args) -> Reply:
    return _execute_geosearch(ctx, args, 2, GeoSearch(destination=args[1]))


def _execute_geosearch(ctx: Context, args: Args, key_index: int, search: GeoSearch) -> Reply:
    """Parse and run GEOSEARCH or GEOSEARCHSTORE. The source key is `args[key_index]`; options are parsed into `search`."""
    zset = ctx.read_as(args[key_index], ZSet)
    index = key_index + 1
    while index < len(args):
        consumed = search.parse_common_option(args, index) or search.parse_shape_option(args, index, zset)
        if not consumed and search.destination is not None and args[index].upper() == b"STOREDIST":
            search.store_distances = True
            consumed = 1
        if not consumed:
            raise CommandError(SYNTAX)
        index += consumed
    search.check_store_options("GEOSEARCHSTORE")
    name = args[0].decode()
    if not (search.from_member or search.from_coordinates or search.polygon):
        raise CommandError(f"ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for {name}")
    if not (search.size or search.polygon):
        raise CommandError(f"ERR exactly one of BYRADIUS and BYBOX can be specified for {name}")
    search.resolve_count_options()
    return run_search(ctx, zset, search, "geosearchstore")
