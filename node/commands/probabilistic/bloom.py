"""Commands: Bloom filters (https://redis.io/docs/data-types/probabilistic/bloom-filter/)."""

from __future__ import annotations

from collections.abc import Callable

from hashslot.node.commands.arguments import OptionReader
from hashslot.node.commands.probabilistic.common import (
    EXISTS,
    NOT_FOUND,
    parse_double_or_raise,
    parse_fraction_or_raise,
    parse_int_or_raise,
    record_changes,
    require_for_read,
    require_for_write,
    unwrap_single_reply,
)
from hashslot.node.engine.context import Context
from hashslot.node.engine.errors import SYNTAX, WRONG_TYPE, CommandError, arity_error
from hashslot.node.engine.registry import KEY_INSERT, KEY_READ, KEY_UPDATE, Args, CommandGroup, Flag
from hashslot.node.engine.resp import OK, Reply
from hashslot.node.types.bloom import (
    DEFAULT_CAPACITY,
    DEFAULT_ERROR_RATE,
    DEFAULT_EXPANSION,
    EXPANSION_MAX,
    BadDump,
    Bloom,
    FilterFull,
    FilterTooLarge,
)

group = CommandGroup("module")

_ACL = ("bloom",)
_WRITE = Flag.WRITE | Flag.DENYOOM
_READ = Flag.READONLY | Flag.FAST
_ONE_ITEM_COMPLEXITY = "O(k) for the k hash functions of the newest sub-filter."
_MANY_ITEMS_COMPLEXITY = "O(k * n) for k hash functions and n items."

_TOO_LARGE = "ERR could not create filter"
_FULL = "ERR non scaling filter is full"
_CANNOT_GROW = "ERR filter is full and may not grow further"
_BAD_DUMP = "ERR received bad data"

FilterFactory = Callable[[], Bloom]


def _create_filter(capacity: int, error_rate: float, expansion: int) -> Bloom:
    try:
        return Bloom(capacity, error_rate, expansion)
    except FilterTooLarge:
        raise CommandError(_TOO_LARGE) from None


def _create_default_filter() -> Bloom:
    return _create_filter(DEFAULT_CAPACITY, DEFAULT_ERROR_RATE, DEFAULT_EXPANSION)


@group.command(
    "BF.RESERVE key error_rate capacity [EXPANSION expansion] [NONSCALING]",
    arity=-4,
    flags=_WRITE,
    keys=KEY_INSERT,
    acl=_ACL,
    since="1.0.0",
    summary="Makes an empty Bloom filter for so many items and such a share of false positives.",
)
def bf_reserve(ctx: Context, args: Args) -> Reply:
    if len(args) > 7:
        raise arity_error("bf.reserve")
    error_rate = parse_double_or_raise(args[2], "ERR bad error rate")
    if not 0 < error_rate < 1:
        raise CommandError("ERR (0 < error rate range < 1)")
    capacity = parse_int_or_raise(args[3], "ERR bad capacity", -(1 << 63))
    if capacity <= 0:
        raise CommandError("ERR (capacity should be larger than 0)")
    expansion: int | None = None
    scales = True
    options = OptionReader(args, 4)
    for word in options:
        if word == b"NONSCALING":
            scales = False
        elif word == b"EXPANSION":
            if not options.count_remaining():
                raise CommandError("ERR no expansion")
            expansion = parse_int_or_raise(options.next_value(), "ERR bad expansion", 0, EXPANSION_MAX)
        else:
            raise CommandError(SYNTAX)
    if not scales and expansion:
        raise CommandError("Nonscaling filters cannot expand")
    key = args[1]
    if ctx.write_as(key, Bloom) is not None:
        raise CommandError(EXISTS)
    usual = DEFAULT_EXPANSION if expansion is None else expansion
    ctx.set(key, _create_filter(capacity, error_rate, usual if scales else 0))
    record_changes(ctx, "bf.reserve", key)
    return OK


def _add_items(ctx: Context, key: bytes, items: list[bytes], create: FilterFactory | None) -> list[Reply]:
    """Add items, up to the first that does not fit, whose reply is an error. create: None to add to no new filter."""
    found = ctx.write_as(key, Bloom)
    is_new = found is None
    if found is None:
        if create is None:
            raise CommandError(NOT_FOUND)
        found = create()
    replies: list[Reply] = []
    added = 0
    for item in items:
        try:
            fresh = found.add(item)
        except (FilterFull, FilterTooLarge) as error:
            replies.append(CommandError(_FULL if isinstance(error, FilterFull) else _CANNOT_GROW))
            break
        added += fresh
        replies.append(fresh)
    if is_new:
        ctx.set(key, found)
    record_changes(ctx, "bf.add", key, max(added, int(is_new)))
    return replies


@group.command(
    "BF.ADD key item",
    arity=3,
    flags=_WRITE,
    keys=KEY_INSERT,
    acl=_ACL,
    since="1.0.0",
    summary="Puts an item into a Bloom filter, which is made if need be.",
    complexity=_ONE_ITEM_COMPLEXITY,
)
def bf_add(ctx: Context, args: Args) -> Reply:
    return unwrap_single_reply(_add_items(ctx, args[1], args[2:], _create_default_filter))


@group.command(
    "BF.MADD key item [item ...]",
    arity=-3,
    flags=_WRITE,
    keys=KEY_INSERT,
    acl=_ACL,
    since="1.0.0",
    summary="Puts items into a Bloom filter, which is made if need be.",
    complexity=_MANY_ITEMS_COMPLEXITY,
)
def bf_madd(ctx: Context, args: Args) -> Reply:
    return _add_items(ctx, args[1], args[2:], _create_default_filter)


@group.command(
    "BF.INSERT key [CAPACITY capacity] [ERROR error] [EXPANSION expansion] [NOCREATE] [NONSCALING] ITEMS item [item ...]",
    arity=-4,
    flags=_WRITE,
    keys=KEY_INSERT,
    acl=_ACL,
    since="1.0.0",
    summary="Puts items into a Bloom filter; options say whether and how it is made if need be.",
    complexity=_MANY_ITEMS_COMPLEXITY,
)
def bf_insert(ctx: Context, args: Args) -> Reply:
    capacity, error_rate, expansion = DEFAULT_CAPACITY, DEFAULT_ERROR_RATE, DEFAULT_EXPANSION
    creates = scales = True
    items: list[bytes] = []
    options = OptionReader(args, 2)
    for word in options:
        if word == b"ITEMS":
            items = args[len(args) - options.count_remaining() :]
            break
        if word == b"NOCREATE":
            creates = False
        elif word == b"NONSCALING":
            scales = False
        elif word not in (b"CAPACITY", b"ERROR", b"EXPANSION"):
            raise CommandError("Unknown argument received")
        elif not options.count_remaining():
            raise arity_error("bf.insert")
        elif word == b"CAPACITY":
            capacity = parse_int_or_raise(options.next_value(), "Bad capacity", 1)
        elif word == b"ERROR":
            error_rate = parse_fraction_or_raise(options.next_value(), "Bad error rate")
        else:
            expansion = parse_int_or_raise(options.next_value(), "Bad expansion", 0, EXPANSION_MAX)
    if not items:
        raise arity_error("bf.insert")

    def create() -> Bloom:
        return _create_filter(capacity, error_rate, expansion if scales else 0)

    return _add_items(ctx, args[1], items, create if creates else None)


@group.command(
    "BF.EXISTS key item",
    arity=3,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="1.0.0",
    summary="Tells whether a Bloom filter may have seen an item. A no is certain.",
    complexity="O(k) for the k hash functions of all sub-filters.",
)
def bf_exists(ctx: Context, args: Args) -> Reply:
    found = ctx.read_as(args[1], Bloom)
    return found is not None and args[2] in found


@group.command(
    "BF.MEXISTS key item [item ...]",
    arity=-3,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="1.0.0",
    summary="Tells for each of several items whether a Bloom filter may have seen it. A no is certain.",
    complexity=_MANY_ITEMS_COMPLEXITY,
)
def bf_mexists(ctx: Context, args: Args) -> Reply:
    found = ctx.read_as(args[1], Bloom)
    return [found is not None and item in found for item in args[2:]]


@group.command(
    "BF.CARD key",
    arity=2,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="2.4.4",
    summary="Counts the items that a Bloom filter took in as new.",
)
def bf_card(ctx: Context, args: Args) -> Reply:
    found = ctx.read_as(args[1], Bloom)
    return 0 if found is None else found.items


_INFO_FIELDS: dict[bytes, tuple[str, Callable[[Bloom], int | None]]] = {
    b"CAPACITY": ("Capacity", lambda found: found.capacity),
    b"SIZE": ("Size", lambda found: found.memory),
    b"FILTERS": ("Number of filters", lambda found: len(found.layers)),
    b"ITEMS": ("Number of items inserted", lambda found: found.items),
    b"EXPANSION": ("Expansion rate", lambda found: found.expansion or None),
}


@group.command(
    "BF.INFO key [CAPACITY | SIZE | FILTERS | ITEMS | EXPANSION]",
    arity=-2,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="1.0.0",
    summary="Tells a Bloom filter's capacity, size, sub-filters, items and rate of growth.",
)
def bf_info(ctx: Context, args: Args) -> Reply:
    if len(args) > 3:
        raise arity_error("bf.info")
    found = require_for_read(ctx, args[1], Bloom, NOT_FOUND)
    if len(args) == 2:
        return {name: tell(found) for name, tell in _INFO_FIELDS.values()}
    fact = _INFO_FIELDS.get(args[2].upper())
    if fact is None:
        raise CommandError("ERR Invalid information value")
    return [fact[1](found)]


@group.command(
    "BF.DEBUG key",
    arity=2,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="1.0.0",
    summary="Describes a Bloom filter and each of its sub-filters.",
    complexity="O(n) for n sub-filters.",
)
def bf_debug(ctx: Context, args: Args) -> Reply:
    found = require_for_read(ctx, args[1], Bloom, NOT_FOUND)
    rows = [
        f"bytes:{len(one.bits)} bits:{one.size} hashes:{one.hashes} hashwidth:64 capacity:{one.capacity} size:{one.count}"
        f" ratio:{one.error_rate:g}"
        for one in found.layers
    ]
    return [text.encode() for text in (f"size:{found.items}", *rows)]


@group.command(
    "BF.SCANDUMP key iterator",
    arity=3,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="1.0.0",
    summary="Gives out a Bloom filter piece by piece, for BF.LOADCHUNK.",
    complexity="O(n) for a capacity of n.",
)
def bf_scandump(ctx: Context, args: Args) -> Reply:
    number = parse_int_or_raise(args[2], "ERR Second argument must be numeric", 0)
    found = require_for_read(ctx, args[1], Bloom, NOT_FOUND)
    if number == 0:
        return [1, found.dump_header()]
    return list(found.dump_chunk(number))


@group.command(
    "BF.LOADCHUNK key iterator data",
    arity=4,
    flags=_WRITE,
    keys=KEY_UPDATE,
    acl=_ACL,
    since="1.0.0",
    summary="Takes in a piece that BF.SCANDUMP gave out.",
    complexity="O(n) for a capacity of n.",
)
def bf_loadchunk(ctx: Context, args: Args) -> Reply:
    key = args[1]
    number = parse_int_or_raise(args[2], "ERR Second argument must be numeric", 1)
    try:
        if number == 1:  # the header: what was there is overwritten
            if type(ctx.write(key)) not in (Bloom, type(None)):
                raise CommandError(WRONG_TYPE)
            ctx.set(key, Bloom.from_header(args[3]))
        else:
            require_for_write(ctx, key, Bloom, NOT_FOUND).load_chunk(number, args[3])
    except BadDump:
        raise CommandError(_BAD_DUMP) from None
    except FilterTooLarge:
        raise CommandError(_TOO_LARGE) from None
    record_changes(ctx, "bf.loadchunk", key)
    return OK
