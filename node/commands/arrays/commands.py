"""Commands: arrays of Redis 8.8, single places and the cursor (https://redis.io/docs/data-types/arrays/).

Ranges of them are in arrays_ranges.py.
"""

from __future__ import annotations

from collections.abc import Sequence

from hashslot.node.commands.arguments import SPACES, unsigned
from hashslot.node.engine.context import Context
from hashslot.node.engine.errors import SYNTAX, CommandError, wrong_arity
from hashslot.node.engine.registry import KEY_DELETE, KEY_READ, KEY_UPDATE, Args, Flag, Group
from hashslot.node.engine.resp import BigNumber, Reply
from hashslot.node.text.numbers import LLONG_MAX, parse_int
from hashslot.node.types.array import PLACE_MAX, SLICE_BITS, Array

group = Group("array")

ACL = ("array",)
_READ = Flag.READONLY | Flag.FAST
_WRITE = Flag.WRITE | Flag.DENYOOM | Flag.FAST

_OVERFLOW = "ERR insert index overflow"


def place_of(text: bytes, highest: int = PLACE_MAX) -> int:
    """A place in an array. CommandError when it is none."""
    digits = text.partition(b"\0")[0]
    number = parse_int(digits)
    if number is None and (digits := digits.lstrip(SPACES)):
        number = unsigned(digits)
    if number is None or not 0 <= number <= highest:
        raise CommandError("ERR invalid array index")
    return number


def place_shown(number: int) -> Reply:
    """A place in a reply: beyond 63 bits it is no integer there."""
    return number if number <= LLONG_MAX else BigNumber(number)


def _to_write(ctx: Context, key: bytes) -> Array:
    """The array at `key`, made when there is none."""
    found = ctx.write_as(key, Array)
    if found is None:
        found = Array()
        ctx.set(key, found)
    return found


def _changed(ctx: Context, event: str, key: bytes, changes: int) -> None:
    ctx.modified(event, key)
    ctx.dirty += changes - 1


def _emptied(ctx: Context, event: str, key: bytes, found: Array, count: int) -> Reply:
    """So many places were emptied: tell, and remove the key with the last."""
    if count:
        if not len(found):
            ctx.discard(key)
        _changed(ctx, event, key, count)
        if not len(found) and ctx.node.observers:
            ctx.node.observe(ctx.database, "del", key)
    return count


# Single places --------------------------------------------------------------------------------------------------------


@group.command(
    "ARSET key index value [value ...]",
    arity=-4,
    flags=_WRITE,
    keys=KEY_UPDATE,
    acl=ACL,
    since="8.8.0",
    summary="Writes values from a place on. Tells how many places were empty.",
    complexity="O(N) for N values.",
)
def arset(ctx: Context, args: Args) -> Reply:
    start = place_of(args[2])
    texts = args[3:]
    if start + len(texts) - 1 > PLACE_MAX:
        raise CommandError("ERR array index overflow")
    return _write(ctx, "arset", args[1], range(start, start + len(texts)), texts)


@group.command(
    "ARMSET key index value [index value ...]",
    arity=-4,
    flags=_WRITE,
    keys=KEY_UPDATE,
    acl=ACL,
    since="8.8.0",
    summary="Writes values to several places. Tells how many of them were empty.",
    complexity="O(N) for N values.",
)
def armset(ctx: Context, args: Args) -> Reply:
    if len(args) % 2:
        raise wrong_arity("armset")
    return _write(ctx, "armset", args[1], [place_of(text) for text in args[2::2]], args[3::2])


def _write(ctx: Context, event: str, key: bytes, places: Sequence[int], texts: Args) -> Reply:
    found = _to_write(ctx, key)
    before = len(found)
    for place, text in zip(places, texts, strict=True):
        found.set(place, text)
    _changed(ctx, event, key, len(texts))
    return len(found) - before


@group.command(
    "ARGET key index",
    arity=3,
    flags=_READ,
    keys=KEY_READ,
    acl=ACL,
    since="8.8.0",
    summary="Reads the value at a place.",
)
def arget(ctx: Context, args: Args) -> Reply:
    found = ctx.read_as(args[1], Array)
    place = place_of(args[2])
    return None if found is None else found.get(place)


@group.command(
    "ARMGET key index [index ...]",
    arity=-3,
    flags=_READ,
    keys=KEY_READ,
    acl=ACL,
    since="8.8.0",
    summary="Reads the values at several places.",
    complexity="O(N) for N places.",
)
def armget(ctx: Context, args: Args) -> Reply:
    found = ctx.read_as(args[1], Array)
    places = [place_of(text) for text in args[2:]]
    return [None if found is None else found.get(place) for place in places]


@group.command(
    "ARDEL key index [index ...]",
    arity=-3,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_DELETE,
    acl=ACL,
    since="8.8.0",
    summary="Empties places. Tells how many were not.",
    complexity="O(N) for N places.",
)
def ardel(ctx: Context, args: Args) -> Reply:
    places = [place_of(text) for text in args[2:]]
    found = ctx.write_as(args[1], Array)
    if found is None:
        return 0
    return _emptied(ctx, "ardel", args[1], found, sum([found.delete(place) for place in places]))


@group.command(
    "ARDELRANGE key <start end [start end ...]>",
    arity=-4,
    flags=Flag.WRITE,
    keys=KEY_DELETE,
    acl=ACL,
    since="8.8.0",
    summary="Empties ranges of places, both ends included. Tells how many were not empty.",
    complexity="O(N) for N values that go, however wide the ranges are.",
)
def ardelrange(ctx: Context, args: Args) -> Reply:
    if len(args) % 2:
        raise wrong_arity("ardelrange")
    places = [place_of(text) for text in args[2:]]
    found = ctx.write_as(args[1], Array)
    if found is None:
        return 0
    ranges = zip(places[::2], places[1::2], strict=True)
    count = sum([found.delete_range(min(start, end), max(start, end)) for start, end in ranges])
    return _emptied(ctx, "ardelrange", args[1], found, count)


# As a whole -----------------------------------------------------------------------------------------------------------


@group.command(
    "ARLEN key",
    arity=2,
    flags=_READ,
    keys=KEY_READ,
    acl=ACL,
    since="8.8.0",
    summary="Tells an array's length: the last place that is not empty, plus one.",
)
def arlen(ctx: Context, args: Args) -> Reply:
    found = ctx.read_as(args[1], Array)
    return 0 if found is None else place_shown(found.length)


@group.command(
    "ARCOUNT key",
    arity=2,
    flags=_READ,
    keys=KEY_READ,
    acl=ACL,
    since="8.8.0",
    summary="Counts the places that are not empty.",
)
def arcount(ctx: Context, args: Args) -> Reply:
    found = ctx.read_as(args[1], Array)
    return 0 if found is None else len(found)


@group.command(
    "ARINFO key [FULL]",
    arity=-2,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=ACL,
    since="8.8.0",
    summary="Describes an array. FULL adds how its slices are filled, which here lie in tables, none in rows.",
    complexity="O(N) for N slices of 4096 places.",
)
def arinfo(ctx: Context, args: Args) -> Reply:
    if len(args) > 2 and (len(args) > 3 or args[2].upper() != b"FULL"):
        raise CommandError(SYNTAX)
    found = ctx.read_as(args[1], Array)
    if found is None:
        raise CommandError("ERR no such key")
    sizes = found.slice_sizes()
    places, blocks = found.directory()
    told: dict[bytes, Reply] = {
        b"count": len(found),
        b"len": place_shown(found.length),
        b"next-insert-index": place_shown(found.cursor) if found.cursor <= PLACE_MAX else 0,
        b"slices": len(sizes),
        b"directory-size": places,
        b"super-dir-entries": blocks,
        b"slice-size": 1 << SLICE_BITS,
    }
    if len(args) > 2:
        told |= {b"dense-slices": 0, b"sparse-slices": len(sizes), b"avg-dense-size": 0.0, b"avg-dense-fill": 0.0}
        told[b"avg-sparse-size"] = sum(sizes) / len(sizes)
    return told


# The cursor -----------------------------------------------------------------------------------------------------------


@group.command(
    "ARINSERT key value [value ...]",
    arity=-3,
    flags=_WRITE,
    keys=KEY_UPDATE,
    acl=ACL,
    since="8.8.0",
    summary="Writes values from the cursor on, which moves behind them. Tells the last place.",
    complexity="O(N) for N values.",
)
def arinsert(ctx: Context, args: Args) -> Reply:
    found = ctx.write_as(args[1], Array)
    if found is None:
        found = _to_write(ctx, args[1])
    last = found.insert(args[2:])
    if last is None:
        raise CommandError(_OVERFLOW)
    _changed(ctx, "arinsert", args[1], len(args) - 2)
    return place_shown(last)


@group.command(
    "ARRING key size value [value ...]",
    arity=-4,
    flags=Flag.WRITE | Flag.DENYOOM,
    keys=KEY_UPDATE,
    acl=ACL,
    since="8.8.0",
    summary="Writes values from the cursor on and, behind so many places, from the start on. Tells the last place.",
    complexity="O(M) for M values; O(N+M) when the size is another than before, for N places of the greater.",
)
def arring(ctx: Context, args: Args) -> Reply:
    size = parse_int(args[2])
    if size is None:
        raise CommandError("ERR invalid size")
    if size <= 0:
        raise CommandError("ERR size must be positive")
    last = _to_write(ctx, args[1]).insert_in_ring(size, args[3:])
    _changed(ctx, "arring", args[1], len(args) - 3)
    return last


@group.command(
    "ARNEXT key",
    arity=2,
    flags=_READ,
    keys=KEY_READ,
    acl=ACL,
    since="8.8.0",
    summary="Tells where the cursor is; nothing when no place is left.",
)
def arnext(ctx: Context, args: Args) -> Reply:
    found = ctx.read_as(args[1], Array)
    if found is None:
        return 0
    return place_shown(found.cursor) if found.cursor <= PLACE_MAX else None


@group.command(
    "ARSEEK key index",
    arity=3,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_UPDATE,
    acl=ACL,
    since="8.8.0",
    summary="Moves the cursor of an array that is there.",
)
def arseek(ctx: Context, args: Args) -> Reply:
    place = place_of(args[2], PLACE_MAX + 1)
    found = ctx.write_as(args[1], Array)
    if found is None:
        return 0
    found.cursor = place
    ctx.modified("arseek", args[1])
    return 1


@group.command(
    "ARLASTITEMS key count [REV]",
    arity=-3,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=ACL,
    since="8.8.0",
    summary="Reads what was inserted last, in order; REV: the latest first.",
    complexity="O(N) for N places.",
)
def arlastitems(ctx: Context, args: Args) -> Reply:
    count = parse_int(args[2])
    if count is None:
        raise CommandError("ERR invalid COUNT")
    if count <= 0:
        return []
    if len(args) > 4:
        raise wrong_arity("arlastitems")
    if len(args) == 4 and args[3].upper() != b"REV":
        raise CommandError(SYNTAX)
    found = ctx.read_as(args[1], Array)
    if found is None:
        return []
    latest = found.latest(count)
    return latest if len(args) == 4 else latest[::-1]

