"""Geospatial searches: GEOSEARCH, GEOSEARCHSTORE and the deprecated GEORADIUS commands."""

from __future__ import annotations

from hashslot.node.commands.geo.commands import (
    READ,
    UPPERCASE_UNITS_HISTORY,
    WRITE,
    GeoSearch,
    get_member_position,
    parse_coordinates,
    parse_radius,
    run_search,
)
from hashslot.node.engine.context import Context
from hashslot.node.engine.errors import SYNTAX, CommandError
from hashslot.node.engine.registry import KEY_READ, Args, CommandGroup, KeySpec
from hashslot.node.engine.resp import Reply
from hashslot.node.types.zset import ZSet

group = CommandGroup("geo")

_RADIUS_COMPLEXITY = "O(N+log(M)) for N places in the box around the circle and M in the whole sorted set."
_ANY_HISTORY = ("6.2.0", "`COUNT` takes `ANY`.")


def _make_store_key_specs(start: int) -> tuple[KeySpec, ...]:
    """Return the key specs of a GEORADIUS command: the source, and the key after STORE or STOREDIST from `start` on."""
    targets = [KeySpec("OW update", begin=start, keyword=keyword) for keyword in ("STORE", "STOREDIST")]
    return (KeySpec("RO access"), *targets)


def _find_georadius_keys(args: Args, first_option: int) -> list[int]:
    """Return the indexes of the keys in `args`: the source, and the destination after the last STORE or STOREDIST."""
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
    summary="Finds the places near a point; STORE and STOREDIST keep them in a key.",
    complexity=_RADIUS_COMPLEXITY,
    history=(_ANY_HISTORY, UPPERCASE_UNITS_HISTORY),
    deprecated_since="6.2.0",
    replaced_by="`GEOSEARCH` and `GEOSEARCHSTORE` with the `BYRADIUS` argument",
)
def georadius(ctx: Context, args: Args) -> Reply:
    return _search_around_coordinates(ctx, args, may_store=True)


@group.command(
    "GEORADIUS_RO key longitude latitude radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] "
    "[COUNT count [ANY]] [ASC | DESC]",
    arity=-6,
    flags=READ,
    keys=KEY_READ,
    since="3.2.10",
    summary="Finds the places near a point, and stores nothing.",
    complexity=_RADIUS_COMPLEXITY,
    history=(_ANY_HISTORY, UPPERCASE_UNITS_HISTORY),
    deprecated_since="6.2.0",
    replaced_by="`GEOSEARCH` with the `BYRADIUS` argument",
)
def georadius_ro(ctx: Context, args: Args) -> Reply:
    return _search_around_coordinates(ctx, args, may_store=False)


@group.command(
    "GEORADIUSBYMEMBER key member radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] "
    "[COUNT count [ANY]] [ASC | DESC] [STORE key | STOREDIST key]",
    arity=-5,
    flags=WRITE,
    keys=_make_store_key_specs(5),
    find_keys=lambda args: _find_georadius_keys(args, 4),
    since="3.2.0",
    summary="Finds the places near another one; STORE and STOREDIST keep them in a key.",
    complexity=_RADIUS_COMPLEXITY,
    history=(_ANY_HISTORY, UPPERCASE_UNITS_HISTORY),
    deprecated_since="6.2.0",
    replaced_by="`GEOSEARCH` and `GEOSEARCHSTORE` with the `BYRADIUS` and `FROMMEMBER` arguments",
)
def georadiusbymember(ctx: Context, args: Args) -> Reply:
    return _search_around_member(ctx, args, may_store=True)


@group.command(
    "GEORADIUSBYMEMBER_RO key member radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] "
    "[COUNT count [ANY]] [ASC | DESC]",
    arity=-5,
    flags=READ,
    keys=KEY_READ,
    since="3.2.10",
    summary="Finds the places near another one, and stores nothing.",
    complexity=_RADIUS_COMPLEXITY,
    history=(_ANY_HISTORY, UPPERCASE_UNITS_HISTORY),
    deprecated_since="6.2.0",
    replaced_by="`GEOSEARCH` with the `BYRADIUS` and `FROMMEMBER` arguments",
)
def georadiusbymember_ro(ctx: Context, args: Args) -> Reply:
    return _search_around_member(ctx, args, may_store=False)


def _search_around_coordinates(ctx: Context, args: Args, may_store: bool) -> Reply:
    """Run GEORADIUS, or GEORADIUS_RO if `may_store` is false."""
    zset = ctx.read_as(args[1], ZSet)
    center = parse_coordinates(args[2], args[3])
    radius, unit_m = parse_radius(args[4], args[5])
    return _execute_georadius(ctx, args, 6, zset, GeoSearch(center, (radius,), unit_m), may_store)


def _search_around_member(ctx: Context, args: Args, may_store: bool) -> Reply:
    """Run GEORADIUSBYMEMBER, or GEORADIUSBYMEMBER_RO if `may_store` is false."""
    zset = ctx.read_as(args[1], ZSet)
    search = GeoSearch(size=(0.0,))
    if zset is not None:
        center = get_member_position(zset, args[2])
        radius, unit_m = parse_radius(args[3], args[4])
        search = GeoSearch(center, (radius,), unit_m)
    return _execute_georadius(ctx, args, 5, zset, search, may_store)


def _execute_georadius(ctx: Context, args: Args, index: int, zset: ZSet | None, search: GeoSearch, may_store: bool) -> Reply:
    """Parse the options of a GEORADIUS command from `args[index]` on into `search`, then run it on `zset`."""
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
    return run_search(ctx, zset, search, "georadiusstore")
