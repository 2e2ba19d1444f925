"""Geospatial searches: GEOSEARCH, GEOSEARCHSTORE and the deprecated GEORADIUS commands."""

from array import array
from collections.abc import Iterable
from typing import Any

from hashslot.node.base.version import only_in_valkey
from hashslot.node.commands.arguments import OptionReader, parse_integer
from hashslot.node.commands.geo.commands import (
    READ,
    UPPER_CASE_UNITS,
    WRITE,
    coordinates_reply,
    parse_coordinates,
    parse_unit,
)
from hashslot.node.commands.sorted_sets.common import lookup_for_read, store_result
from hashslot.node.kernels.buffers import LIST, SCORED, ElementBuffer, create_buffer
from hashslot.node.kernels.scalars import parse_double
from hashslot.node.protocol.changes import NewOptions
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import KEY_READ, Args, CommandGroup, KeySpec
from hashslot.node.protocol.resp import Reply, build_array
from hashslot.node.state.context import Context
from hashslot.node.types import geohash
from hashslot.node.types.geohash import Box, Circle, GeoPoint, Match, Polygon, Position, format_distance
from hashslot.node.types.zset import ZSet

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


def _parse_polygon(options: OptionReader) -> Polygon:
    """Parse the arguments of BYPOLYGON, starting with the vertex count.

    Raises: CommandError if there are fewer than three vertices or a vertex is invalid.
    """
    count = parse_integer(options.next_value(), "ERR invalid number of vertices", _INT_MIN, _INT_MAX)
    if count < 3 or 2 * count > options.count_remaining():
        raise CommandError("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices")
    return Polygon.from_vertices(tuple([GeoPoint(*_parse_position(options)) for _ in range(count)]))


def _parse_position(options: OptionReader) -> Position:
    """Consume and parse a longitude and a latitude."""
    longitude = options.next_value()
    return parse_coordinates(longitude, options.next_value())


class _GeoSearch:
    """The parsed options of a GEOSEARCH or GEORADIUS request, and its result: `members` and, for WITHDIST, `distances`.

    `size` is `(radius,)` or `(width, height)`. `unit_m` is the length in meters of the unit of `size` and of the
    distances in the result. A `count` of 0 means no limit, and `stop_at_count` is the ANY option. `sort_step` is 1
    for ASC, -1 for DESC and 0 for neither.
    """

    def __init__(self) -> None:
        """Start with no options."""
        self.center: Position | None = None
        self.size: tuple[float, ...] = ()
        self.polygon: Polygon | None = None
        self.unit_m = 1.0
        self.count = self.sort_step = 0
        self.destination: bytes | None = None
        self.with_distance = self.with_hash = self.with_coordinates = self.stop_at_count = False
        self.store_distances = False
        self.center_option = self.shape_option = b""
        self.members: ElementBuffer = create_buffer(SCORED)
        self.distances = array("d")

    def find_matches(self, zset: ZSet) -> None:
        """Collect the members inside the polygon, circle or box, sorted and limited as the options specify."""
        limit = self.count if self.stop_at_count else 0
        center, size = self.center, self.size
        matches: Iterable[Match]
        if self.polygon is not None:
            matches = geohash.find_in_any_shape(zset, self.polygon, limit, self.sort_step, self.count)
        else:
            assert center is not None
            shape = Circle(center, size[0], self.unit_m) if len(size) == 1 else Box(center, size[0], size[1], self.unit_m)
            matches = geohash.find_in_circle_or_box(zset, shape, limit, self.sort_step, self.count)
        for member, distance_m, score in matches:
            self.members.append(member, distance_m / self.unit_m if self.store_distances else score)
            if self.with_distance:
                self.distances.append(distance_m / self.unit_m)

    def describe_match(self, index: int) -> Reply:
        """Return the member that was found at `index`, with the details that the WITH* options ask for."""
        row: list[Any] = [self.members.get(index)]
        if self.with_distance:
            row.append(format_distance(self.distances[index]))
        if self.with_hash:
            row.append(int(self.members.get_score(index)))
        if self.with_coordinates:
            row.append(coordinates_reply(self.members.get_score(index)))
        return row

    def parse_common_option(self, option: bytes, options: OptionReader) -> None:
        """Record `option`, which `options` has just returned: a WITH* option, ANY, ASC, DESC or COUNT.

        All geo search commands accept these. Raises: CommandError for any other option.
        """
        if option == b"WITHDIST":
            self.with_distance = True
        elif option == b"WITHHASH":
            self.with_hash = True
        elif option == b"WITHCOORD":
            self.with_coordinates = True
        elif option == b"ANY":
            self.stop_at_count = True
        elif option in (b"ASC", b"DESC"):
            self.sort_step = 1 if option == b"ASC" else -1
        elif option == b"COUNT":
            self.count = options.next_integer()
            if self.count <= 0:
                raise CommandError("ERR COUNT must be > 0")
        else:
            raise CommandError(SYNTAX)

    def parse_center_option(self, option: bytes, options: OptionReader, zset: ZSet | None) -> None:
        """Record `option`, which is FROMMEMBER or FROMLONLAT. `zset` is the searched set, or None if it does not exist."""
        self.center_option = options.choose(self.center_option)
        if option == b"FROMLONLAT":
            self.center = _parse_position(options)
            return
        member = options.next_value()
        if zset is not None:
            self.center = _get_member_position(zset, member)

    def parse_shape_option(self, option: bytes, options: OptionReader) -> None:
        """Record `option`, which is BYRADIUS, BYBOX or BYPOLYGON. A polygon also takes the place of the center."""
        self.shape_option = options.choose(self.shape_option)
        if option == b"BYRADIUS":
            amount, unit = options.next_values(2)
            self.parse_radius(amount, unit)
        elif option == b"BYBOX":
            width_text, height_text, unit = options.next_values(3)
            width, height = _parse_length(width_text, "width"), _parse_length(height_text, "height")
            if width < 0 or height < 0:
                raise CommandError("ERR height or width cannot be negative")
            self.size, self.unit_m = (width, height), parse_unit(unit)
        else:
            self.center_option = options.choose(self.center_option)
            if options.count_remaining() < 2:
                raise CommandError(SYNTAX)
            self.polygon = _parse_polygon(options)

    def parse_radius(self, amount: bytes, unit: bytes) -> None:
        """Record a radius and its unit."""
        radius = _parse_length(amount, "radius")
        if radius < 0:
            raise CommandError("ERR radius cannot be negative")
        self.size, self.unit_m = (radius,), parse_unit(unit)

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
        if self.count and not self.sort_step and not self.stop_at_count:
            self.sort_step = 1


def _get_member_position(zset: ZSet, member: bytes) -> Position:
    """Return the coordinates of `member`.

    Raises: CommandError if it is not in the sorted set.
    """
    score = zset.get(member)
    if score is None:
        raise CommandError(_NO_SUCH_MEMBER)
    return geohash.decode_coordinates(score)


def _run_search(ctx: Context, zset: ZSet | None, search: _GeoSearch, event: str) -> Reply:
    """Run the geo `search` on `zset` (None if the key does not exist), and return the matching members as a reply.

    If `search` has a destination key, store the members there instead, send the keyspace notification `event`, and
    return their number.
    """
    if zset is not None:
        search.find_matches(zset)
    if search.destination is not None:
        stored = store_result(ctx, search.destination, event, search.members)
        if stored:
            ctx.dirty += stored - 1
        return stored
    if search.with_distance or search.with_hash or search.with_coordinates:
        return build_array(len(search.members), search.describe_match)
    search.members.layout = LIST
    return search.members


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
    return _execute_geosearch(ctx, args, 1, None)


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
    return _execute_geosearch(ctx, args, 2, args[1])


def _execute_geosearch(ctx: Context, args: Args, key_index: int, destination: bytes | None) -> Reply:
    """Run a GEOSEARCH or GEOSEARCHSTORE request, and return the matching members, or their number if they are stored.

    The source key is `args[key_index]`, and the options follow it.
    """
    zset = lookup_for_read(ctx, args[key_index])
    search = _GeoSearch()
    search.destination = destination
    options: OptionReader = OptionReader(args, key_index + 1)
    for option in options:
        if option in (b"FROMMEMBER", b"FROMLONLAT"):
            search.parse_center_option(option, options, zset)
        elif option in (b"BYRADIUS", b"BYBOX", b"BYPOLYGON"):
            search.parse_shape_option(option, options)
        elif option == b"STOREDIST" and destination is not None:
            search.store_distances = True
        else:
            search.parse_common_option(option, options)
    search.check_store_options("GEOSEARCHSTORE")
    if not search.center_option:
        raise CommandError(f"ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for {args[0].decode()}")
    if not search.shape_option:
        raise CommandError(f"ERR exactly one of BYRADIUS and BYBOX can be specified for {args[0].decode()}")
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
    options: OptionReader = OptionReader(args, first_option)
    for option in options:
        if option in (b"STORE", b"STOREDIST") and options.count_remaining():
            destination_index = options.index
            options.next_value()
    return [1, destination_index] if destination_index else [1]


@group.command(
    "GEORADIUS key longitude latitude radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] "
    "[COUNT count [ANY]] [ASC | DESC] [STORE key | STOREDIST key]",
    arity=-6,
    flags=WRITE,
    keys=_make_store_key_specs(6),
    find_keys=lambda args: _find_georadius_keys(args, 6),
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
    find_keys=lambda args: _find_georadius_keys(args, 5),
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
    zset = lookup_for_read(ctx, args[1])
    search = _GeoSearch()
    search.center = parse_coordinates(args[2], args[3])
    search.parse_radius(args[4], args[5])
    return _execute_georadius(ctx, args, 6, zset, search, may_store)


def _search_around_member(ctx: Context, args: Args, may_store: bool) -> Reply:
    """Run GEORADIUSBYMEMBER: return the members within a radius of a given member, or their number if stored.

    `may_store` allows the STORE and STOREDIST options. It is false for GEORADIUSBYMEMBER_RO.
    """
    zset = lookup_for_read(ctx, args[1])
    search = _GeoSearch()
    if zset is not None:
        search.center = _get_member_position(zset, args[2])
        search.parse_radius(args[3], args[4])
    return _execute_georadius(ctx, args, 5, zset, search, may_store)


def _execute_georadius(
    ctx: Context, args: Args, index: int, zset: ZSet | None, search: _GeoSearch, may_store: bool
) -> Reply:
    """Finish a GEORADIUS or GEORADIUSBYMEMBER request: return the matching members, or their number if stored.

    `search` already has the center and radius; the options from `args[index]` on are parsed into it. `zset` is the set
    to search, or None if the key does not exist. STORE and STOREDIST are syntax errors unless `may_store` is true.
    """
    options: OptionReader = OptionReader(args, index)
    for option in options:
        if may_store and option in (b"STORE", b"STOREDIST"):
            search.destination = options.next_value()
            search.store_distances = option == b"STOREDIST"
        else:
            search.parse_common_option(option, options)
    search.check_store_options("STORE option in GEORADIUS")
    search.resolve_count_options()
    return _run_search(ctx, zset, search, "georadiusstore")
