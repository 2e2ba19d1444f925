"""Geospatial searches: GEOSEARCH, GEOSEARCHSTORE and the deprecated GEORADIUS commands."""

from __future__ import annotations

from msgspec import Struct

from hashslot.node.base.version import only_in_valkey
from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.geo.commands import (
    READ,
    UPPER_CASE_UNITS,
    WRITE,
    coordinates_reply,
    format_distance,
    parse_coordinates,
    parse_unit,
)
from hashslot.node.commands.sorted_sets.common import store_result
from hashslot.node.protocol.changes import NewOptions
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import KEY_READ, Args, CommandGroup, KeySpec
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import parse_double
from hashslot.node.types import geohash
from hashslot.node.types.geohash import Box, Circle, GeoPoint, Polygon, Shape
from hashslot.node.types.zset import ScoreRange, ZSet

group = CommandGroup("geo")

_NO_SUCH_MEMBER = "ERR could not decode requested zset member"
_SEARCH_COMPLEXITY = "O(N+log(M)) for N members in the grid cells that cover the shape, M of them inside it."
_INT_MIN = -(1 << 31)
_INT_MAX = (1 << 31) - 1
_UPPERCASE_UNITS_HISTORY = ("7.0.0", "Accepts units in upper case.")
_RADIUS_COMPLEXITY = "O(N+log(M)) for N members in the circle's bounding box and M in the whole sorted set."
_ANY_HISTORY = ("6.2.0", "`COUNT` accepts `ANY`.")


# Parsing and running a search -----------------------------------------------------------------------------------------


def _parse_length(text: bytes, name: str) -> float:
    """Parse a radius, width or height. Raises CommandError, which mentions `name`, if `text` is not a number."""
    number = parse_double(text)
    if number is None:
        raise CommandError(f"ERR need numeric {name}")
    return number


def _parse_radius(amount: bytes, unit: bytes) -> tuple[float, float]:
    """Parse a radius and its unit. Return the radius and the unit's length in meters."""
    radius = _parse_length(amount, "radius")
    if radius < 0:
        raise CommandError("ERR radius cannot be negative")
    return radius, parse_unit(unit)


def _parse_polygon(args: Args, index: int) -> Polygon:
    """Parse the arguments of BYPOLYGON, starting with the vertex count at `args[index]`.

    Raises: CommandError if there are fewer than three vertices or a vertex is invalid.
    """
    count = parse_integer(args[index], "ERR invalid number of vertices", _INT_MIN, _INT_MAX)
    if count < 3 or 2 * count > len(args) - index - 1:
        raise CommandError("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices")
    return Polygon.from_vertices(
        tuple(
            parse_coordinates(args[vertex_index], args[vertex_index + 1])
            for vertex_index in range(index + 1, index + 1 + 2 * count, 2)
        )
    )


class _GeoSearch(Struct):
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
        """Record the option at `args[index]` in this search if it is a WITH* option, ANY, ASC, DESC or COUNT.

        All geo search commands accept these. Return the number of arguments consumed, or 0 for any other option.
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
            number = parse_integer(args[index + 1])
            if number <= 0:
                raise CommandError("ERR COUNT must be > 0")
            self.count = number
            return 2
        else:
            return 0
        return 1

    def parse_shape_option(self, args: Args, index: int, zset: ZSet | None) -> int:
        """Record the option at `args[index]` in this search if it gives the center (FROM*) or shape (BY*) of a GEOSEARCH.

        Return the number of arguments consumed, or 0 if it is another option or conflicts with an earlier one.
        FROMMEMBER is looked up in the searched set `zset`, which is None if the key does not exist.
        """
        option = args[index].upper()
        remaining = len(args) - index - 1
        if option == b"BYPOLYGON" and remaining >= 2 and not (self.from_member or self.from_coordinates or self.size):
            self.polygon = _parse_polygon(args, index + 1)
            return 2 + 2 * len(self.polygon.vertices)
        if self.polygon is not None:
            return 0
        return self._parse_center_option(option, args, index, zset) or self._parse_size_option(option, args, index)

    def _parse_center_option(self, option: bytes, args: Args, index: int, zset: ZSet | None) -> int:
        """Record FROMMEMBER or FROMLONLAT at `args[index]`. Return the number of arguments consumed, which may be 0."""
        remaining = len(args) - index - 1
        if option == b"FROMMEMBER" and remaining >= 1 and not self.from_coordinates:
            self.from_member = True
            if zset is not None:
                self.center = _get_member_position(zset, args[index + 1])
            return 2
        if option == b"FROMLONLAT" and remaining >= 2 and not self.from_member:
            self.from_coordinates = True
            self.center = parse_coordinates(args[index + 1], args[index + 2])
            return 3
        return 0

    def _parse_size_option(self, option: bytes, args: Args, index: int) -> int:
        """Record BYRADIUS or BYBOX at `args[index]`. Return the number of arguments consumed, which may be 0."""
        remaining = len(args) - index - 1
        if option == b"BYRADIUS" and remaining >= 2 and len(self.size) != 2:
            radius, self.unit_m = _parse_radius(args[index + 1], args[index + 2])
            self.size = (radius,)
            return 3
        if option == b"BYBOX" and remaining >= 3 and len(self.size) != 1:
            width, height = _parse_length(args[index + 1], "width"), _parse_length(args[index + 2], "height")
            if width < 0 or height < 0:
                raise CommandError("ERR height or width cannot be negative")
            self.unit_m = parse_unit(args[index + 3])
            self.size = (width, height)
            return 4
        return 0

    def check_store_options(self, name: str) -> None:
        """Raise CommandError if this search both stores its result and has WITHDIST, WITHHASH or WITHCOORD.

        `name` is the command or option that the error message calls incompatible with them.
        """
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


def _get_member_position(zset: ZSet, member: bytes) -> GeoPoint:
    """Return the coordinates of `member`.

    Raises: CommandError if it is not in the sorted set.
    """
    score = zset.get(member)
    if score is None:
        raise CommandError(_NO_SUCH_MEMBER)
    return geohash.decode(score)


_SearchResult = tuple[float, bytes, float, GeoPoint]
"""Distance from the center in meters, member, score and coordinates."""


def _find_members(zset: ZSet, search: _GeoSearch) -> list[_SearchResult]:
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
    """Return a search result's distance from the center of the search, as a sort key."""
    return result[0]


def _run_search(ctx: Context, zset: ZSet | None, search: _GeoSearch, event: str) -> Reply:
    """Run the geo `search` on `zset` (None if the key does not exist), and return the matching members as a reply.

    If `search` has a destination key, store the members there instead, send the keyspace notification `event`, and
    return their number.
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
            row.append(format_distance(distance / search.unit_m))
        if search.with_hash:
            row.append(int(score))
        if search.with_coordinates:
            row.append(coordinates_reply(position))
        reply.append(row)
    return reply


# GEOSEARCH ------------------------------------------------------------------------------------------------------------


@group.command(
    "GEOSEARCH key [FROMMEMBER member | FROMLONLAT longitude latitude] "
    "<BYRADIUS radius <M | KM | FT | MI> | BYBOX width height <M | KM | FT | MI>"
    " | BYPOLYGON num-vertices <longitude latitude [longitude latitude ...]>> "
    "[ASC | DESC] [COUNT count [ANY]] [WITHCOORD] [WITHDIST] [WITHHASH]",
    arity=-7,
    flags=READ,
    keys=KEY_READ,
    since="6.2.0",
    summary="Finds the members inside a circle, a box or a polygon.",
    complexity=_SEARCH_COMPLEXITY,
    history=(_UPPERCASE_UNITS_HISTORY,),
    changes=(
        UPPER_CASE_UNITS,
        NewOptions(only_in_valkey("9.0.0"), "BYPOLYGON"),
    ),
)
def geosearch(ctx: Context, args: Args) -> Reply:
    """Handle GEOSEARCH: reply with the members that are inside a circle, a box or a polygon."""
    return _execute_geosearch(ctx, args, 1, _GeoSearch())


@group.command(
    "GEOSEARCHSTORE destination source [FROMMEMBER member | FROMLONLAT longitude latitude] "
    "<BYRADIUS radius <M | KM | FT | MI> | BYBOX width height <M | KM | FT | MI>"
    " | BYPOLYGON num-vertices <longitude latitude [longitude latitude ...]>> "
    "[ASC | DESC] [COUNT count [ANY]] [STOREDIST]",
    arity=-8,
    flags=WRITE,
    keys=(KeySpec("OW update"), KeySpec("RO access", begin=2)),
    since="6.2.0",
    summary="Stores the members that are inside a circle, a box or a polygon.",
    complexity=_SEARCH_COMPLEXITY,
    history=(_UPPERCASE_UNITS_HISTORY,),
    changes=(
        UPPER_CASE_UNITS,
        NewOptions(only_in_valkey("9.0.0"), "BYPOLYGON"),
    ),
)
def geosearchstore(ctx: Context, args: Args) -> Reply:
    """Handle GEOSEARCHSTORE: store the members that are inside a circle, a box or a polygon, and reply with their number."""
    return _execute_geosearch(ctx, args, 2, _GeoSearch(destination=args[1]))


def _execute_geosearch(ctx: Context, args: Args, key_index: int, search: _GeoSearch) -> Reply:
    """Run a GEOSEARCH or GEOSEARCHSTORE request, and return the matching members, or their number if they are stored.

    The source key is `args[key_index]`. The options after it are parsed into `search`, in which the caller has already
    set the destination key, if any.
    """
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
    return _run_search(ctx, zset, search, "geosearchstore")


# GEORADIUS ------------------------------------------------------------------------------------------------------------


def _make_store_key_specs(start: int) -> tuple[KeySpec, ...]:
    """Return the key specs of a GEORADIUS command: the source key, and the key that follows STORE or STOREDIST.

    `start` is the argument index at which the search for those two options begins.
    """
    targets = [KeySpec("OW update", begin=start, keyword=keyword) for keyword in ("STORE", "STOREDIST")]
    return (KeySpec("RO access"), *targets)


def _find_georadius_keys(args: Args, first_option: int) -> list[int]:
    """Return the indexes in `args` of a GEORADIUS request's keys: the source and, if there is one, the destination.

    The destination follows the last STORE or STOREDIST. `first_option` is the index at which the options begin.
    """
    destination_index = 0
    index = first_option
    while index < len(args):
        if args[index].upper() in (b"STORE", b"STOREDIST") and index + 1 < len(args):
            index += 1
            destination_index = index
        index += 1
    return [1, destination_index] if destination_index else [1]


@group.command(
    "GEORADIUS key longitude latitude radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] "
    "[COUNT count [ANY]] [ASC | DESC] [STORE key | STOREDIST key]",
    arity=-6,
    flags=WRITE,
    keys=_make_store_key_specs(6),
    find_keys=lambda args: _find_georadius_keys(args, 5),
    since="3.2.0",
    summary="Finds the members within a radius of a point. STORE and STOREDIST save them in a key.",
    complexity=_RADIUS_COMPLEXITY,
    history=(_ANY_HISTORY, _UPPERCASE_UNITS_HISTORY),
    changes=(UPPER_CASE_UNITS,),
    deprecated_since="6.2.0",
    replaced_by="`GEOSEARCH` and `GEOSEARCHSTORE` with the `BYRADIUS` argument",
)
def georadius(ctx: Context, args: Args) -> Reply:
    """Handle GEORADIUS: reply with the members within a radius of a point, or store them with STORE or STOREDIST."""
    return _search_around_coordinates(ctx, args, may_store=True)


@group.command(
    "GEORADIUS_RO key longitude latitude radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] "
    "[COUNT count [ANY]] [ASC | DESC]",
    arity=-6,
    flags=READ,
    keys=KEY_READ,
    since="3.2.10",
    summary="Finds the members within a radius of a point, without the option to store them.",
    complexity=_RADIUS_COMPLEXITY,
    history=(_ANY_HISTORY, _UPPERCASE_UNITS_HISTORY),
    changes=(UPPER_CASE_UNITS,),
    deprecated_since="6.2.0",
    replaced_by="`GEOSEARCH` with the `BYRADIUS` argument",
)
def georadius_ro(ctx: Context, args: Args) -> Reply:
    """Handle GEORADIUS_RO: reply with the members within a radius of a point."""
    return _search_around_coordinates(ctx, args, may_store=False)


@group.command(
    "GEORADIUSBYMEMBER key member radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] "
    "[COUNT count [ANY]] [ASC | DESC] [STORE key | STOREDIST key]",
    arity=-5,
    flags=WRITE,
    keys=_make_store_key_specs(5),
    find_keys=lambda args: _find_georadius_keys(args, 4),
    since="3.2.0",
    summary="Finds the members within a radius of another member. STORE and STOREDIST save them in a key.",
    complexity=_RADIUS_COMPLEXITY,
    history=(_ANY_HISTORY, _UPPERCASE_UNITS_HISTORY),
    changes=(UPPER_CASE_UNITS,),
    deprecated_since="6.2.0",
    replaced_by="`GEOSEARCH` and `GEOSEARCHSTORE` with the `BYRADIUS` and `FROMMEMBER` arguments",
)
def georadiusbymember(ctx: Context, args: Args) -> Reply:
    """Handle GEORADIUSBYMEMBER: reply with the members within a radius of a member, or store them with
    STORE or STOREDIST.
    """
    return _search_around_member(ctx, args, may_store=True)


@group.command(
    "GEORADIUSBYMEMBER_RO key member radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] "
    "[COUNT count [ANY]] [ASC | DESC]",
    arity=-5,
    flags=READ,
    keys=KEY_READ,
    since="3.2.10",
    summary="Finds the members within a radius of another member, without the option to store them.",
    complexity=_RADIUS_COMPLEXITY,
    history=(_ANY_HISTORY, _UPPERCASE_UNITS_HISTORY),
    changes=(UPPER_CASE_UNITS,),
    deprecated_since="6.2.0",
    replaced_by="`GEOSEARCH` with the `BYRADIUS` and `FROMMEMBER` arguments",
)
def georadiusbymember_ro(ctx: Context, args: Args) -> Reply:
    """Handle GEORADIUSBYMEMBER_RO: reply with the members within a radius of another member."""
    return _search_around_member(ctx, args, may_store=False)


def _search_around_coordinates(ctx: Context, args: Args, may_store: bool) -> Reply:
    """Run GEORADIUS: return the members within a radius of a longitude and latitude, or their number if stored.

    `may_store` allows the STORE and STOREDIST options. It is false for GEORADIUS_RO.
    """
    zset = ctx.read_as(args[1], ZSet)
    center = parse_coordinates(args[2], args[3])
    radius, unit_m = _parse_radius(args[4], args[5])
    return _execute_georadius(ctx, args, 6, zset, _GeoSearch(center, (radius,), unit_m), may_store)


def _search_around_member(ctx: Context, args: Args, may_store: bool) -> Reply:
    """Run GEORADIUSBYMEMBER: return the members within a radius of a given member, or their number if stored.

    `may_store` allows the STORE and STOREDIST options. It is false for GEORADIUSBYMEMBER_RO.
    """
    zset = ctx.read_as(args[1], ZSet)
    search = _GeoSearch(size=(0.0,))
    if zset is not None:
        center = _get_member_position(zset, args[2])
        radius, unit_m = _parse_radius(args[3], args[4])
        search = _GeoSearch(center, (radius,), unit_m)
    return _execute_georadius(ctx, args, 5, zset, search, may_store)


def _execute_georadius(
    ctx: Context, args: Args, index: int, zset: ZSet | None, search: _GeoSearch, may_store: bool
) -> Reply:
    """Finish a GEORADIUS or GEORADIUSBYMEMBER request: return the matching members, or their number if stored.

    `search` already has the center and radius; the options from `args[index]` on are parsed into it. `zset` is the set
    to search, or None if the key does not exist. STORE and STOREDIST are syntax errors unless `may_store` is true.
    """
    while index < len(args):
        consumed = search.parse_common_option(args, index)
        if not consumed and may_store and index + 1 < len(args) and args[index].upper() in (b"STORE", b"STOREDIST"):
            search.destination = args[index + 1]
            search.store_distances = args[index].upper() == b"STOREDIST"
            consumed = 2
        if not consumed:
            raise CommandError(SYNTAX)
        index += consumed
    search.check_store_options("STORE option in GEORADIUS")
    search.resolve_count_options()
    return _run_search(ctx, zset, search, "georadiusstore")
