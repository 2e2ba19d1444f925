"""Cuckoo filter commands (https://redis.io/docs/data-types/probabilistic/cuckoo-filter/)."""

from hashslot.node.commands.arguments import OptionReader, parse_integer
from hashslot.node.commands.probabilistic.common import (
    EXISTS,
    NOT_FOUND,
    get_filter_settings,
    propagate_creation,
    record_changes,
    require_for_read,
    require_for_write,
    unwrap_single_reply,
)
from hashslot.node.protocol.errors import SYNTAX, WRONG_TYPE, CommandError, arity_error
from hashslot.node.protocol.registry import KEY_DELETE, KEY_INSERT, KEY_READ, KEY_UPDATE, Args, CommandGroup, Flag
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context
from hashslot.node.types.probabilistic.bloom import BadDump, FilterFull, FilterTooLarge
from hashslot.node.types.probabilistic.cuckoo import (
    BUCKET_SIZE_MAX,
    DEFAULT_BUCKET_SIZE,
    EXPANSION_MAX,
    MAX_ITERATIONS_MAX,
    Cuckoo,
)

group = CommandGroup("module")

_ACL = ("cuckoo",)
_WRITE = Flag.WRITE | Flag.DENYOOM
_READ = Flag.READONLY | Flag.FAST
_ADD_COMPLEXITY = "O(k + i) for k sub-filters and at most i moves (MAXITERATIONS)."
_ADD_MANY_COMPLEXITY = "O(n * (k + i)) for n items, k sub-filters and at most i moves for each (MAXITERATIONS)."
_LOOKUP_COMPLEXITY = "O(k) for k sub-filters."
_LOOKUP_MANY_COMPLEXITY = "O(k * n) for k sub-filters and n items."

_NO_FILTER = "Not found"
_TOO_LARGE = "Couldn't create Cuckoo Filter"
_TOO_SMALL = "Capacity must be at least (BucketSize * 2)"
_FULL = "Filter is full"
_MAX_EXPANSIONS = "Maximum expansions reached"


def _create_filter(ctx: Context, args: Args, capacity: int, bucket_size: int, max_iterations: int, expansion: int) -> Cuckoo:
    """Return an empty cuckoo filter for the request `args`. The remaining arguments are those of CF.RESERVE.

    Raises: CommandError if `capacity` is less than two buckets or the filter would be too large.
    """
    if capacity < bucket_size * 2:
        raise CommandError(_TOO_SMALL)
    try:
        cuckoo = Cuckoo(capacity, bucket_size, max_iterations, expansion)
    except FilterTooLarge:
        raise CommandError(_TOO_LARGE) from None
    options = ("BUCKETSIZE", bucket_size, "MAXITERATIONS", max_iterations, "EXPANSION", expansion)
    propagate_creation(ctx, args, b"CF.RESERVE", capacity, *options)
    return cuckoo


def _get_default_options(ctx: Context) -> tuple[int, int, int]:
    """Return the default BUCKETSIZE, MAXITERATIONS and EXPANSION."""
    settings = get_filter_settings(ctx)
    return settings.cf_bucket_size, settings.cf_max_iterations, settings.cf_expansion_factor


def _get_default_capacity(ctx: Context) -> int:
    """Return the default CAPACITY, which is at least two buckets."""
    settings = get_filter_settings(ctx)
    return max(settings.cf_initial_size, 2 * settings.cf_bucket_size)


@group.command(
    "CF.RESERVE key capacity [BUCKETSIZE bucketsize] [MAXITERATIONS maxiterations] [EXPANSION expansion]",
    arity=-3,
    flags=_WRITE,
    keys=KEY_INSERT,
    acl=_ACL,
    since="1.0.0",
    summary="Creates an empty cuckoo filter with the given capacity.",
)
def cf_reserve(ctx: Context, args: Args) -> Reply:
    """Handle CF.RESERVE: create an empty cuckoo filter with the given capacity. Fails if the key exists."""
    if len(args) % 2 == 0:
        raise arity_error("cf.reserve")
    capacity = parse_integer(args[2], "Bad capacity", 1)
    bucket_size, max_iterations, expansion = _get_default_options(ctx)
    options = OptionReader(args, 3)
    for option in options:
        if option == b"BUCKETSIZE":
            error = f"BUCKETSIZE: value must be an integer between 1 and {BUCKET_SIZE_MAX}, inclusive."
            bucket_size = parse_integer(options.next_value(), error, 1, BUCKET_SIZE_MAX)
        elif option == b"MAXITERATIONS":
            error = f"MAXITERATIONS: value must be an integer between 1 and {MAX_ITERATIONS_MAX}, inclusive."
            max_iterations = parse_integer(options.next_value(), error, 1, MAX_ITERATIONS_MAX)
        elif option == b"EXPANSION":
            error = f"EXPANSION: value must be an integer between 0 and {EXPANSION_MAX}, inclusive."
            expansion = parse_integer(options.next_value(), error, 0, EXPANSION_MAX)
        else:
            raise CommandError(SYNTAX)
    key = args[1]
    if ctx.write_as(key, Cuckoo) is not None:
        raise CommandError(EXISTS)
    ctx.set(key, _create_filter(ctx, args, capacity, bucket_size, max_iterations, expansion))
    record_changes(ctx, "cf.reserve", key)
    return OK


def _add_items(ctx: Context, args: Args, items: list[bytes], *, unique: bool, capacity: int | None) -> list[Reply]:
    """Add `items` to the filter at `args[1]`, and return one reply for each.

    A reply is True if the item was added, False if `unique` is set and the item seems to be present, or an error if it
    does not fit. If the key does not exist, a filter of `capacity` is created.

    Raises: CommandError if the key does not exist and `capacity` is None.
    """
    key = args[1]
    cuckoo = ctx.write_as(key, Cuckoo)
    is_new = cuckoo is None
    if cuckoo is None:
        if capacity is None:
            raise CommandError(NOT_FOUND)
        cuckoo = _create_filter(ctx, args, capacity, *_get_default_options(ctx))
    replies: list[Reply] = []
    added = 0
    for item in items:
        if unique and item in cuckoo:
            replies.append(False)
            continue
        try:
            cuckoo.add(item)
        except (FilterFull, FilterTooLarge) as error:
            replies.append(CommandError(_FULL if isinstance(error, FilterFull) else _MAX_EXPANSIONS))
        else:
            added += 1
            replies.append(True)
    if is_new:
        ctx.set(key, cuckoo)
    record_changes(ctx, "cf.add", key, added or int(is_new))
    return replies


@group.command(
    "CF.ADD key item",
    arity=3,
    flags=_WRITE,
    keys=KEY_INSERT,
    acl=_ACL,
    since="1.0.0",
    summary="Adds an item to a cuckoo filter, even if it is already present.",
    complexity=_ADD_COMPLEXITY,
)
def cf_add(ctx: Context, args: Args) -> Reply:
    """Handle CF.ADD: add an item to a cuckoo filter even if it is already present, creating the filter if needed."""
    return unwrap_single_reply(_add_items(ctx, args, args[2:], unique=False, capacity=_get_default_capacity(ctx)))


@group.command(
    "CF.ADDNX key item",
    arity=3,
    flags=_WRITE,
    keys=KEY_INSERT,
    acl=_ACL,
    since="1.0.0",
    summary="Adds an item to a cuckoo filter, unless it appears to be present.",
    complexity=_ADD_COMPLEXITY,
)
def cf_addnx(ctx: Context, args: Args) -> Reply:
    """Handle CF.ADDNX: add an item to a cuckoo filter unless it seems to be present. Reply with whether it was added."""
    return unwrap_single_reply(_add_items(ctx, args, args[2:], unique=True, capacity=_get_default_capacity(ctx)))


def _execute_insert(ctx: Context, args: Args, *, unique: bool) -> Reply:
    """Run CF.INSERT: add items to a cuckoo filter, and return for each whether it was added, or -1 if it does not fit.

    If `unique` is set (CF.INSERTNX), items that seem to be present already are skipped.
    """
    capacity, creates = _get_default_capacity(ctx), True
    items: list[bytes] = []
    options = OptionReader(args, 2)
    for option in options:
        if option == b"ITEMS":
            items = args[len(args) - options.count_remaining() :]
            break
        if option == b"NOCREATE":
            creates = False
        elif option != b"CAPACITY":
            raise CommandError("Unknown argument received")
        elif not options.count_remaining():
            raise arity_error(args[0].decode("latin-1").lower())
        else:
            capacity = parse_integer(options.next_value(), "Bad capacity", 1)
            if capacity < DEFAULT_BUCKET_SIZE * 2:
                raise CommandError(_TOO_SMALL)
    if not items:
        raise arity_error(args[0].decode("latin-1").lower())
    replies = _add_items(ctx, args, items, unique=unique, capacity=capacity if creates else None)
    return [-1 if isinstance(reply, CommandError) else reply for reply in replies]


@group.command(
    "CF.INSERT key [CAPACITY capacity] [NOCREATE] ITEMS item [item ...]",
    arity=-4,
    flags=_WRITE,
    keys=KEY_INSERT,
    acl=_ACL,
    since="1.0.0",
    summary="Adds items to a cuckoo filter. Options control whether and how a missing filter is created.",
    complexity=_ADD_MANY_COMPLEXITY,
)
def cf_insert(ctx: Context, args: Args) -> Reply:
    """Handle CF.INSERT: add items to a cuckoo filter, which is created if needed unless NOCREATE is given.

    The reply for each item is true, or -1 if it does not fit.
    """
    return _execute_insert(ctx, args, unique=False)


@group.command(
    "CF.INSERTNX key [CAPACITY capacity] [NOCREATE] ITEMS item [item ...]",
    arity=-4,
    flags=_WRITE,
    keys=KEY_INSERT,
    acl=_ACL,
    since="1.0.0",
    summary="Adds items to a cuckoo filter, skipping those that appear to be present.",
    complexity=_ADD_MANY_COMPLEXITY,
)
def cf_insertnx(ctx: Context, args: Args) -> Reply:
    """Handle CF.INSERTNX: add items to a cuckoo filter as CF.INSERT does, skipping those that seem to be present.

    The reply for each item is whether it was added, or -1 if it does not fit.
    """
    return _execute_insert(ctx, args, unique=True)


@group.command(
    "CF.EXISTS key item",
    arity=3,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="1.0.0",
    summary="Tests whether an item may be in a cuckoo filter. There are no false negatives.",
    complexity=_LOOKUP_COMPLEXITY,
)
def cf_exists(ctx: Context, args: Args) -> Reply:
    """Handle CF.EXISTS: reply with whether an item may be in a cuckoo filter. A missing key counts as an empty filter."""
    cuckoo = ctx.read_as(args[1], Cuckoo)
    return cuckoo is not None and args[2] in cuckoo


@group.command(
    "CF.MEXISTS key item [item ...]",
    arity=-3,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="1.0.0",
    summary="Tests whether each of several items may be in a cuckoo filter. There are no false negatives.",
    complexity=_LOOKUP_MANY_COMPLEXITY,
)
def cf_mexists(ctx: Context, args: Args) -> Reply:
    """Handle CF.MEXISTS: reply for each item whether it may be in a cuckoo filter. A missing key counts
    as an empty filter.
    """
    cuckoo = ctx.read_as(args[1], Cuckoo)
    return [cuckoo is not None and item in cuckoo for item in args[2:]]


@group.command(
    "CF.COUNT key item",
    arity=3,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="1.0.0",
    summary="Estimates how many times an item is in a cuckoo filter.",
    complexity=_LOOKUP_COMPLEXITY,
)
def cf_count(ctx: Context, args: Args) -> Reply:
    """Handle CF.COUNT: reply with an estimate of how often an item is in a cuckoo filter, or 0 if the key does not exist."""
    cuckoo = ctx.read_as(args[1], Cuckoo)
    return 0 if cuckoo is None else cuckoo.count(args[2])


@group.command(
    "CF.DEL key item",
    arity=3,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_DELETE,
    acl=_ACL,
    since="1.0.0",
    summary="Removes one occurrence of an item from a cuckoo filter.",
    complexity=_LOOKUP_COMPLEXITY,
)
def cf_del(ctx: Context, args: Args) -> Reply:
    """Handle CF.DEL: remove one occurrence of an item from a cuckoo filter, and reply with whether one was found."""
    deleted = require_for_write(ctx, args[1], Cuckoo, _NO_FILTER).delete(args[2])
    record_changes(ctx, "cf.del", args[1], int(deleted))
    return deleted


@group.command(
    "CF.DEBUG key",
    arity=2,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="1.0.0",
    summary="Describes a cuckoo filter.",
)
def cf_debug(ctx: Context, args: Args) -> Reply:
    """Handle CF.DEBUG: reply with a cuckoo filter's parameters and counters as one line of `name:value` pairs."""
    cuckoo = require_for_read(ctx, args[1], Cuckoo, NOT_FOUND)
    text = (
        f"bktsize:{cuckoo.bucket_size} buckets:{cuckoo.buckets} items:{cuckoo.items} deletes:{cuckoo.deleted}"
        f" filters:{len(cuckoo.layers)} max_iterations:{cuckoo.max_iterations} expansion:{cuckoo.expansion}"
    )
    return text.encode()


@group.command(
    "CF.INFO key",
    arity=2,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="1.0.0",
    summary="Reports a cuckoo filter's size, bucket count, sub-filter count, item counts and expansion rate.",
)
def cf_info(ctx: Context, args: Args) -> Reply:
    """Handle CF.INFO: reply with a map of a cuckoo filter's size, parameters, and counts of inserted and deleted items."""
    cuckoo = require_for_read(ctx, args[1], Cuckoo, NOT_FOUND)
    return {
        "Size": cuckoo.memory,
        "Number of buckets": cuckoo.buckets,
        "Number of filters": len(cuckoo.layers),
        "Number of items inserted": cuckoo.items,
        "Number of items deleted": cuckoo.deleted,
        "Bucket size": cuckoo.bucket_size,
        "Expansion rate": cuckoo.expansion,
        "Max iterations": cuckoo.max_iterations,
    }


@group.command(
    "CF.SCANDUMP key iterator",
    arity=3,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="1.0.0",
    summary="Exports a cuckoo filter in chunks, for CF.LOADCHUNK.",
    complexity="O(n) for a capacity of n.",
)
def cf_scandump(ctx: Context, args: Args) -> Reply:
    """Handle CF.SCANDUMP: reply with [next iterator, data], the next chunk of a cuckoo filter's dump for CF.LOADCHUNK.

    Iterator 0 starts the dump and returns the header. A next iterator of 0 ends it.
    """
    iterator = parse_integer(args[2], "Invalid position", 0)
    cuckoo = require_for_read(ctx, args[1], Cuckoo, NOT_FOUND)
    if iterator == 0:
        return [1, cuckoo.dump_header()]
    iterator, chunk = cuckoo.dump_chunk(iterator)
    return [iterator, chunk or None]


@group.command(
    "CF.LOADCHUNK key iterator data",
    arity=4,
    flags=_WRITE,
    keys=KEY_UPDATE,
    acl=_ACL,
    since="1.0.0",
    summary="Imports a chunk that CF.SCANDUMP exported.",
    complexity="O(n) for a capacity of n.",
)
def cf_loadchunk(ctx: Context, args: Args) -> Reply:
    """Handle CF.LOADCHUNK: restore one chunk of a cuckoo filter that CF.SCANDUMP exported.

    The first chunk (iterator 1) is the header, which replaces any existing filter.
    """
    key = args[1]
    iterator = parse_integer(args[2], "Invalid position", 1)
    try:
        if iterator == 1:  # the header, which replaces any existing filter
            if type(ctx.write(key)) not in (Cuckoo, type(None)):
                raise CommandError(WRONG_TYPE)
            cuckoo, sizes = Cuckoo.from_header(args[3])
            cuckoo.layers = [bytearray(size) for size in sizes]
            ctx.set(key, cuckoo)
        else:
            require_for_write(ctx, key, Cuckoo, NOT_FOUND).load_chunk(iterator, args[3])
    except BadDump:
        raise CommandError("Invalid header" if iterator == 1 else "Couldn't load chunk!") from None
    except FilterTooLarge:
        raise CommandError(_TOO_LARGE) from None
    record_changes(ctx, "cf.loadchunk", key)
    return OK
