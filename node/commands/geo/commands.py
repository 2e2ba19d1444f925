"""Geospatial commands that add and read single members (https://redis.io/docs/data-types/geospatial/).

A geospatial index is a sorted set whose scores are 52-bit geohashes. The searches are in `search.py`, and the geometry
is in `node/types/geohash.py`.
"""

from hashslot.node.commands.arguments import OptionReader
from hashslot.node.commands.sorted_sets.commands import execute_zadd
from hashslot.node.commands.sorted_sets.common import lookup_for_read, parse_score
from hashslot.node.kernels.scalars import format_int, to_upper
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.protocol.changes import NewUsage
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import KEY_READ, KEY_UPDATE, Args, CommandGroup, Flag
from hashslot.node.protocol.resp import NULL_ARRAY, HumanDouble, Reply
from hashslot.node.state.context import Context
from hashslot.node.types import geohash
from hashslot.node.types.geohash import (
    LATITUDE_MAX,
    LONGITUDE_MAX,
    Position,
    decode_coordinates,
    distance_m,
    format_coordinate,
    format_distance,
)

group = CommandGroup("geo")

READ = Flag.READONLY
WRITE = Flag.WRITE | Flag.DENYOOM

_METERS_PER_UNIT = {b"M": 1.0, b"KM": 1000.0, b"FT": 0.3048, b"MI": 1609.34}
_BAD_UNIT = "ERR unsupported unit provided. please use M, KM, FT, MI"

UPPER_CASE_UNITS = NewUsage(
    "7.0.0",
    lambda used: any(not text.islower() for unit in _METERS_PER_UNIT for text in used.get(unit.decode(), ())),
    "ERR unsupported unit provided. please use m, km, ft, mi",
)


# Argument parsing -----------------------------------------------------------------------------------------------------


def parse_unit(text: bytes) -> float:
    """Return the length in meters of the unit M, KM, FT or MI.

    Raises: CommandError for any other unit.
    """
    unit = _METERS_PER_UNIT.get(to_upper(text))
    if unit is None:
        raise CommandError(_BAD_UNIT)
    return unit


def parse_coordinates(longitude_text: bytes, latitude_text: bytes) -> Position:
    """Parse a longitude and a latitude.

    Raises: CommandError if they are not numbers or are outside the area that geohashes cover.
    """
    longitude, latitude = parse_score(longitude_text), parse_score(latitude_text)
    if abs(longitude) > LONGITUDE_MAX or abs(latitude) > LATITUDE_MAX:
        raise CommandError(f"ERR invalid longitude,latitude pair {longitude:f},{latitude:f}")
    return longitude, latitude


# Commands -------------------------------------------------------------------------------------------------------------


@group.command(
    "GEOADD key [NX | XX] [CH] longitude latitude member [longitude latitude member ...]",
    arity=-5,
    flags=WRITE,
    keys=KEY_UPDATE,
    since="3.2.0",
    summary="Adds members to a geospatial index by longitude and latitude, or moves existing ones.",
    complexity="O(log(N)) per member, in a sorted set of N members.",
    history=(("6.2.0", "Accepts `CH`, `NX` and `XX`."),),
)
def geoadd(ctx: Context, args: Args) -> Reply:
    """Handle GEOADD: add members at the given coordinates, or move existing ones, and reply as ZADD does.

    It is run and propagated as a ZADD whose scores are the members' geohashes.
    """
    first: Int64 = 2
    condition = b""
    options: OptionReader = OptionReader(args, first)
    for option in options:
        if option in (b"NX", b"XX"):
            condition = options.choose(condition)
        elif option != b"CH":
            break
        first = options.index
    if (len(args) - first) % 3:
        raise CommandError(SYNTAX)
    request = [b"zadd", *args[1:first]]
    index: Int64
    for index in range(first, len(args), 3):
        score = geohash.encode(parse_coordinates(args[index], args[index + 1]))
        request.append(format_int(score))
        request.append(args[index + 2])
    if len(request) == first:
        raise CommandError(SYNTAX)
    added = execute_zadd(ctx, request, increment=False)
    if ctx.dirty:
        ctx.propagate(*request)
    return added


@group.command(
    "GEODIST key member1 member2 [M | KM | FT | MI]",
    arity=-4,
    flags=READ,
    keys=KEY_READ,
    since="3.2.0",
    changes=(UPPER_CASE_UNITS,),
    summary="Measures the distance between two members of a geospatial index.",
    complexity="O(1)",
)
def geodist(ctx: Context, args: Args) -> Reply:
    """Handle GEODIST: reply with the distance between two members, in meters by default, or nil if one is missing."""
    if len(args) > 5:
        raise CommandError(SYNTAX)
    unit_m = parse_unit(args[4]) if len(args) == 5 else 1.0
    zset = lookup_for_read(ctx, args[1])
    if zset is None:
        return None
    first_score, second_score = zset.get(args[2]), zset.get(args[3])
    if first_score is None or second_score is None:
        return None
    return format_distance(distance_m(decode_coordinates(first_score), decode_coordinates(second_score)) / unit_m)


@group.command(
    "GEOHASH key [member [member ...]]",
    arity=-2,
    flags=READ,
    keys=KEY_READ,
    since="3.2.0",
    summary="Reads the positions of members as standard geohash strings.",
    complexity="O(1) per member.",
)
def geohash_texts(ctx: Context, args: Args) -> Reply:
    """Handle GEOHASH: reply with the standard geohash string of each member, or nil for a missing member."""
    zset = lookup_for_read(ctx, args[1])
    scores = [None if zset is None else zset.get(member) for member in args[2:]]
    return [None if score is None else geohash.format_geohash(score) for score in scores]


@group.command(
    "GEOPOS key [member [member ...]]",
    arity=-2,
    flags=READ,
    keys=KEY_READ,
    since="3.2.0",
    summary="Reads the longitude and latitude of members.",
    complexity="O(1) per member.",
)
def geopos(ctx: Context, args: Args) -> Reply:
    """Handle GEOPOS: reply with the [longitude, latitude] of each member, or nil for a missing member."""
    zset = lookup_for_read(ctx, args[1])
    scores = [None if zset is None else zset.get(member) for member in args[2:]]
    return [NULL_ARRAY if score is None else coordinates_reply(score) for score in scores]


def coordinates_reply(score: float) -> list[HumanDouble]:
    """Return the position that `score` stands for as a [longitude, latitude] reply."""
    longitude, latitude = decode_coordinates(score)
    return [HumanDouble(format_coordinate(longitude)), HumanDouble(format_coordinate(latitude))]
