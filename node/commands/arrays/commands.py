"""Commands: arrays of Redis 8.8, single places and the cursor (https://redis.io/docs/data-types/arrays/).

Ranges of them are in arrays_ranges.py.
"""

from __future__ import annotations

from collections.abc import Sequence

from hashslot.node.commands.arguments import SPACES, parse_unsigned
from hashslot.node.engine.context import Context
from hashslot.node.engine.errors import SYNTAX, CommandError, arity_error
from hashslot.node.engine.registry import KEY_DELETE, KEY_READ, KEY_UPDATE, Args, CommandGroup, Flag
from hashslot.node.engine.resp import BigNumber, Reply
from hashslot.node.text.numbers import LLONG_MAX, parse_int
from hashslot.node.types.array import INDEX_MAX, SLICE_BITS, Array

group = CommandGroup("array")

ACL = ("array",)
_READ = Flag.READONLY | Flag.FAST
_WRITE = Flag.WRITE | Flag.DENYOOM | Flag.FAST

_OVERFLOW = "ERR insert index overflow"


def parse_array_index(text: bytes, highest: int = INDEX_MAX) -> int:
    """A place in an array. CommandError when it is none."""
    digits = text.partition(b"\0")[0]
    number = parse_int(digits)
    if number is None and (digits := digits.lstrip(SPACES)):
        number = parse_unsigned(digits)
    if number is None or not 0 <= number <= highest:
        raise CommandError("ERR invalid array index")
    return number


def index_reply(number: int) -> Reply:
    """A place in a reply: beyond 63 bits it is no integer there."""
    return number if number <= LLONG_MAX else BigNumber(number)


def _get_or_create_array(ctx: Context, key: bytes) -> Array:
    """The array at `key`, made when there is none."""
    found = ctx.write_as(key, Array)
    if found is None:
        found = Array()
        ctx.set(key, found)
    return found


def _record_changes(ctx: Context, event: str, key: bytes, changes: int) -> None:
    ctx.modified(event, key)
    ctx.dirty += changes - 1


def _record_deletions(ctx: Context, event: str, key: bytes, found: Array, count: int) -> Reply:
    """So many places were emptied: tell, and remove the key with the last."""
    if count:
        if not len(found):
            ctx.discard(key)
        _record_changes(ctx, event, key, count)
        if not len(found) and ctx.node.observers:
            ctx.node.notify_observers(ctx.database, "del", key)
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
    start = parse_array_index(args[2])
    texts = args[3:]
    if start + len(texts) - 1 > INDEX_MAX:
        raise CommandError("ERR array index overflow")
    return _write_values(ctx, "arset", args[1], range(start, start + len(texts)), texts)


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
        raise arity_error("armset")
    return _write_values(ctx, "armset", args[1], [parse_array_index(text) for text in args[2::2]], args[3::2])


def _write_values(ctx: Context, event: str, key: bytes, places: Sequence[int], texts: Args) -> Reply:
    found = _get_or_create_array(ctx, key)
    before = len(found)
    for place, text in zip(places, texts, strict=True):
        found.set(place, text)
    _record_changes(ctx, event, key, len(texts))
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
    place = parse_array_index(args[2])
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
    places = [parse_array_index(text) for text in args[2:]]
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
    places = [parse_array_index(text) for text in args[2:]]
    found = ctx.write_as(args[1], Array)
    if found is None:
        return 0
    return _record_deletions(ctx, "ardel", args[1], found, sum([found.delete(place) for place in places]))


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
        raise arity_error("ardelrange")
    places = [parse_array_index(text) for text in args[2:]]
    found = ctx.write_as(args[1], Array)
    if found is None:
        return 0
    ranges = zip(places[::2], places[1::2], strict=True)
    count = sum([found.delete_range(min(start, end), max(start, end)) for start, end in ranges])
    return _record_deletions(ctx, "ardelrange", args[1], found, count)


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
    return 0 if found is None else index_reply(found.length)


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
    sizes = found.get_slice_sizes()
    places, blocks = found.get_directory_size()
    told: dict[bytes, Reply] = {
        b"count": len(found),
        b"len": index_reply(found.length),
        b"next-insert-index": index_reply(found.cursor) if found.cursor <= INDEX_MAX else 0,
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
        found = _get_or_create_array(ctx, args[1])
    last = found.insert(args[2:])
    if last is None:
        raise CommandError(_OVERFLOW)
    _record_changes(ctx, "arinsert", args[1], len(args) - 2)
    return index_reply(last)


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
    last = _get_or_create_array(ctx, args[1]).insert_in_ring(size, args[3:])
    _record_changes(ctx, "arring", args[1], len(args) - 3)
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
    return index_reply(found.cursor) if found.cursor <= INDEX_MAX else None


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
    place = parse_array_index(args[2], INDEX_MAX + 1)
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
        raise arity_error("arlastitems")
    if len(args) == 4 and args[3].upper() != b"REV":
        raise CommandError(SYNTAX)
    found = ctx.read_as(args[1], Array)
    if found is None:
        return []
    latest = found.get_latest(count)
    return latest if len(args) == 4 else latest[::-1]
