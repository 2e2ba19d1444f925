"""Bloom filter commands (https://redis.io/docs/data-types/probabilistic/bloom-filter/)."""

from collections.abc import Callable

from hashslot.node.commands.arguments import OptionReader, parse_integer
from hashslot.node.commands.probabilistic.common import (
    EXISTS,
    NOT_FOUND,
    get_filter_settings,
    parse_double_or_raise,
    parse_fraction_or_raise,
    propagate_creation,
    record_changes,
    require_for_read,
    require_for_write,
    unwrap_single_reply,
)
from hashslot.node.protocol.errors import SYNTAX, WRONG_TYPE, CommandError, arity_error
from hashslot.node.protocol.registry import KEY_INSERT, KEY_READ, KEY_UPDATE, Args, CommandGroup, Flag
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context
from hashslot.node.types.probabilistic.bloom import (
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
_CANNOT_GROW = "ERR filter is full and cannot be expanded any further"
_BAD_DUMP = "ERR received bad data"

FilterFactory = Callable[[], Bloom]


def _create_filter(ctx: Context, args: Args, capacity: int, error_rate: float, expansion: int) -> Bloom:
    """Return an empty Bloom filter for `capacity` items at the false-positive rate `error_rate`, for the request `args`.

    When full, it adds a sub-filter that is `expansion` times larger; with 0 it never grows.

    Raises: CommandError if the filter would be too large.
    """
    try:
        bloom = Bloom(capacity, error_rate, expansion)
    except FilterTooLarge:
        raise CommandError(_TOO_LARGE) from None
    propagate_creation(ctx, args, b"BF.RESERVE", error_rate, capacity, "EXPANSION", expansion)
    return bloom


def _create_default_filter(ctx: Context, args: Args) -> Bloom:
    """Create the Bloom filter that BF.ADD and BF.MADD use when the key does not exist."""
    settings = get_filter_settings(ctx)
    return _create_filter(ctx, args, settings.bf_initial_size, settings.bf_error_rate, settings.bf_expansion_factor)


@group.command(
    "BF.RESERVE key error_rate capacity [EXPANSION expansion] [NONSCALING]",
    arity=-4,
    flags=_WRITE,
    keys=KEY_INSERT,
    acl=_ACL,
    since="1.0.0",
    summary="Creates an empty Bloom filter with the given capacity and false positive rate.",
)
def bf_reserve(ctx: Context, args: Args) -> Reply:
    """Handle BF.RESERVE: create an empty Bloom filter with the given error rate and capacity. Fails if the key exists."""
    if len(args) > 7:
        raise arity_error("bf.reserve")
    error_rate = parse_double_or_raise(args[2], "ERR bad error rate")
    if not 0 < error_rate < 1:
        raise CommandError("ERR (0 < error rate range < 1)")
    capacity = parse_integer(args[3], "ERR bad capacity")
    if capacity <= 0:
        raise CommandError("ERR (capacity should be larger than 0)")
    expansion: int | None = None
    scales = True
    options = OptionReader(args, 4)
    for option in options:
        if option == b"NONSCALING":
            scales = False
        elif option == b"EXPANSION":
            if not options.count_remaining():
                raise CommandError("ERR no expansion")
            expansion = parse_integer(options.next_value(), "ERR bad expansion", 0, EXPANSION_MAX)
        else:
            raise CommandError(SYNTAX)
    if not scales and expansion:
        raise CommandError("Nonscaling filters cannot expand")
    key = args[1]
    if ctx.write_as(key, Bloom) is not None:
        raise CommandError(EXISTS)
    effective_expansion = get_filter_settings(ctx).bf_expansion_factor if expansion is None else expansion
    ctx.set(key, _create_filter(ctx, args, capacity, error_rate, effective_expansion if scales else 0))
    record_changes(ctx, "bf.reserve", key)
    return OK


def _add_items(ctx: Context, key: bytes, items: list[bytes], create: FilterFactory | None) -> list[Reply]:
    """Add `items` to the filter at `key`, and return for each whether it was new.

    Stops at the first item that does not fit, whose reply is an error. If the key does not exist, `create` makes the
    filter.

    Raises: CommandError if the key does not exist and `create` is None.
    """
    bloom = ctx.write_as(key, Bloom)
    is_new = bloom is None
    if bloom is None:
        if create is None:
            raise CommandError(NOT_FOUND)
        bloom = create()
    replies: list[Reply] = []
    added = 0
    for item in items:
        try:
            is_new_item = bloom.add(item)
        except (FilterFull, FilterTooLarge) as error:
            replies.append(CommandError(_FULL if isinstance(error, FilterFull) else _CANNOT_GROW))
            break
        added += is_new_item
        replies.append(is_new_item)
    if is_new:
        ctx.set(key, bloom)
    record_changes(ctx, "bf.add", key, added or int(is_new))
    return replies


@group.command(
    "BF.ADD key item",
    arity=3,
    flags=_WRITE,
    keys=KEY_INSERT,
    acl=_ACL,
    since="1.0.0",
    summary="Adds an item to a Bloom filter, creating the filter if needed.",
    complexity=_ONE_ITEM_COMPLEXITY,
)
def bf_add(ctx: Context, args: Args) -> Reply:
    """Handle BF.ADD: add an item to a Bloom filter, creating the filter if needed. Reply with whether the item was new."""
    return unwrap_single_reply(_add_items(ctx, args[1], args[2:], lambda: _create_default_filter(ctx, args)))


@group.command(
    "BF.MADD key item [item ...]",
    arity=-3,
    flags=_WRITE,
    keys=KEY_INSERT,
    acl=_ACL,
    since="1.0.0",
    summary="Adds several items to a Bloom filter, creating the filter if needed.",
    complexity=_MANY_ITEMS_COMPLEXITY,
)
def bf_madd(ctx: Context, args: Args) -> Reply:
    """Handle BF.MADD: add items to a Bloom filter, creating the filter if needed. Reply for each whether it was new."""
    return _add_items(ctx, args[1], args[2:], lambda: _create_default_filter(ctx, args))


@group.command(
    "BF.INSERT key [CAPACITY capacity] [ERROR error] [EXPANSION expansion] [NOCREATE] [NONSCALING] ITEMS item [item ...]",
    arity=-4,
    flags=_WRITE,
    keys=KEY_INSERT,
    acl=_ACL,
    since="1.0.0",
    summary="Adds items to a Bloom filter. Options control whether and how a missing filter is created.",
    complexity=_MANY_ITEMS_COMPLEXITY,
)
def bf_insert(ctx: Context, args: Args) -> Reply:
    """Handle BF.INSERT: add items to a Bloom filter, and reply for each whether it was new.

    A missing filter is created unless NOCREATE is given. The sizing options only apply in that case.
    """
    settings = get_filter_settings(ctx)
    capacity, error_rate, expansion = settings.bf_initial_size, settings.bf_error_rate, settings.bf_expansion_factor
    creates = scales = True
    items: list[bytes] = []
    options = OptionReader(args, 2)
    for option in options:
        if option == b"ITEMS":
            items = args[len(args) - options.count_remaining() :]
            break
        if option == b"NOCREATE":
            creates = False
        elif option == b"NONSCALING":
            scales = False
        elif option not in (b"CAPACITY", b"ERROR", b"EXPANSION"):
            raise CommandError("Unknown argument received")
        elif not options.count_remaining():
            raise arity_error("bf.insert")
        elif option == b"CAPACITY":
            capacity = parse_integer(options.next_value(), "Bad capacity", 1)
        elif option == b"ERROR":
            error_rate = parse_fraction_or_raise(options.next_value(), "Bad error rate")
        else:
            expansion = parse_integer(options.next_value(), "Bad expansion", 0, EXPANSION_MAX)
    if not items:
        raise arity_error("bf.insert")

    def create() -> Bloom:
        """Return a new Bloom filter with the capacity, error rate and expansion that the BF.INSERT request gave."""
        return _create_filter(ctx, args, capacity, error_rate, expansion if scales else 0)

    return _add_items(ctx, args[1], items, create if creates else None)


@group.command(
    "BF.EXISTS key item",
    arity=3,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="1.0.0",
    summary="Tests whether an item may be in a Bloom filter. There are no false negatives.",
    complexity="O(k) for the k hash functions of all sub-filters.",
)
def bf_exists(ctx: Context, args: Args) -> Reply:
    """Handle BF.EXISTS: reply with whether an item may be in a Bloom filter. A missing key counts as an empty filter."""
    bloom = ctx.read_as(args[1], Bloom)
    return bloom is not None and args[2] in bloom


@group.command(
    "BF.MEXISTS key item [item ...]",
    arity=-3,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="1.0.0",
    summary="Tests whether each of several items may be in a Bloom filter. There are no false negatives.",
    complexity=_MANY_ITEMS_COMPLEXITY,
)
def bf_mexists(ctx: Context, args: Args) -> Reply:
    """Handle BF.MEXISTS: reply for each item whether it may be in a Bloom filter. A missing key counts
    as an empty filter.
    """
    bloom = ctx.read_as(args[1], Bloom)
    return [bloom is not None and item in bloom for item in args[2:]]


@group.command(
    "BF.CARD key",
    arity=2,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="2.4.4",
    summary="Counts the items that a Bloom filter accepted as new.",
)
def bf_card(ctx: Context, args: Args) -> Reply:
    """Handle BF.CARD: reply with the number of items that a Bloom filter accepted as new, or 0 if the key does not exist."""
    bloom = ctx.read_as(args[1], Bloom)
    return 0 if bloom is None else bloom.items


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
    summary="Reports a Bloom filter's capacity, size, sub-filter count, item count and expansion rate.",
)
def bf_info(ctx: Context, args: Args) -> Reply:
    """Handle BF.INFO: reply with a Bloom filter's capacity, size, sub-filter count, item count and expansion rate.

    An optional argument selects one of them.
    """
    if len(args) > 3:
        raise arity_error("bf.info")
    bloom = require_for_read(ctx, args[1], Bloom, NOT_FOUND)
    if len(args) == 2:
        return {name: get_value(bloom) for name, get_value in _INFO_FIELDS.values()}
    field = _INFO_FIELDS.get(args[2].upper())
    if field is None:
        raise CommandError("ERR Invalid information value")
    name, get_value = field
    return {name: get_value(bloom)} if ctx.client.resp == 3 else [get_value(bloom)]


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
    """Handle BF.DEBUG: reply with a Bloom filter's item count, and a line of parameters for each of its sub-filters."""
    bloom = require_for_read(ctx, args[1], Bloom, NOT_FOUND)
    rows = [
        f"bytes:{len(layer.bits)} bits:{layer.size} hashes:{layer.hashes} hashwidth:64"
        f" capacity:{layer.capacity} size:{layer.count} ratio:{layer.error_rate:g}"
        for layer in bloom.layers
    ]
    return [text.encode() for text in (f"size:{bloom.items}", *rows)]


@group.command(
    "BF.SCANDUMP key iterator",
    arity=3,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="1.0.0",
    summary="Exports a Bloom filter in chunks, for BF.LOADCHUNK.",
    complexity="O(n) for a capacity of n.",
)
def bf_scandump(ctx: Context, args: Args) -> Reply:
    """Handle BF.SCANDUMP: reply with [next iterator, data], the next chunk of a Bloom filter's dump for BF.LOADCHUNK.

    Iterator 0 starts the dump and returns the header. A next iterator of 0 ends it.
    """
    iterator = parse_integer(args[2], "ERR Second argument must be numeric", 0)
    bloom = require_for_read(ctx, args[1], Bloom, NOT_FOUND)
    if iterator == 0:
        return [1, bloom.dump_header()]
    return list(bloom.dump_chunk(iterator))


@group.command(
    "BF.LOADCHUNK key iterator data",
    arity=4,
    flags=_WRITE,
    keys=KEY_UPDATE,
    acl=_ACL,
    since="1.0.0",
    summary="Imports a chunk that BF.SCANDUMP exported.",
    complexity="O(n) for a capacity of n.",
)
def bf_loadchunk(ctx: Context, args: Args) -> Reply:
    """Handle BF.LOADCHUNK: restore one chunk of a Bloom filter that BF.SCANDUMP exported.

    The first chunk (iterator 1) is the header, which replaces any existing filter.
    """
    key = args[1]
    iterator = parse_integer(args[2], "ERR Second argument must be numeric", 1)
    try:
        if iterator == 1:  # the header, which replaces any existing filter
            if type(ctx.write(key)) not in (Bloom, type(None)):
                raise CommandError(WRONG_TYPE)
            ctx.set(key, Bloom.from_header(args[3]))
        else:
            require_for_write(ctx, key, Bloom, NOT_FOUND).load_chunk(iterator, args[3])
    except BadDump:
        raise CommandError(_BAD_DUMP) from None
    except FilterTooLarge:
        raise CommandError(_TOO_LARGE) from None
    record_changes(ctx, "bf.loadchunk", key)
    return OK
