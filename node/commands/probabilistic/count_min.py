"""Count-min sketch commands (https://redis.io/docs/data-types/probabilistic/count-min-sketch/)."""

from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.probabilistic.common import (
    SKETCH_DEPTH_MAX,
    parse_fraction_or_raise,
    record_changes,
    require_for_read,
    require_for_write,
)
from hashslot.node.protocol.errors import CommandError, arity_error
from hashslot.node.protocol.registry import KEY_INSERT, KEY_READ, KEY_UPDATE, Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context
from hashslot.node.types.probabilistic.count_min import (
    COUNTER_MAX,
    CountMin,
    CountMinOverflow,
    CountMinTooLarge,
    compute_dimensions,
)

group = CommandGroup("module")

_ACL = ("cms",)
_WRITE = Flag.WRITE | Flag.DENYOOM
_READ = Flag.READONLY | Flag.FAST

_MISSING = "CMS: key does not exist"
_EXISTS = "CMS: key already exists"
_TOO_LARGE = "CMS: invalid init arguments"


def _store_new_sketch(ctx: Context, key: bytes, width: int, depth: int) -> Reply:
    """Store an empty count-min sketch with `depth` rows of `width` counters at `key`, and return OK.

    Raises: CommandError if the sketch would be too large.
    """
    if depth > SKETCH_DEPTH_MAX:
        raise CommandError(_TOO_LARGE)
    try:
        ctx.set(key, CountMin(width, depth))
    except CountMinTooLarge:
        raise CommandError(_TOO_LARGE) from None
    record_changes(ctx, "cms.init", key)
    return OK


@group.command(
    "CMS.INITBYDIM key width depth",
    arity=4,
    flags=_WRITE,
    keys=KEY_INSERT,
    acl=_ACL,
    since="2.0.0",
    summary="Creates an empty count-min sketch with the given width and depth.",
)
def cms_initbydim(ctx: Context, args: Args) -> Reply:
    """Handle CMS.INITBYDIM: create an empty count-min sketch with the given width and depth. Fails if the key exists."""
    if ctx.peek(args[1]) is not None:
        raise CommandError(_EXISTS)
    width = parse_integer(args[2], "CMS: invalid width", 1)
    return _store_new_sketch(ctx, args[1], width, parse_integer(args[3], "CMS: invalid depth", 1))


@group.command(
    "CMS.INITBYPROB key error probability",
    arity=4,
    flags=_WRITE,
    keys=KEY_INSERT,
    acl=_ACL,
    since="2.0.0",
    summary="Creates an empty count-min sketch sized for the given error and probability.",
)
def cms_initbyprob(ctx: Context, args: Args) -> Reply:
    """Handle CMS.INITBYPROB: create a count-min sketch sized for the given error and probability. Fails
    if the key exists.
    """
    if ctx.peek(args[1]) is not None:
        raise CommandError(_EXISTS)
    error = parse_fraction_or_raise(args[2], "CMS: invalid overestimation value")
    probability = parse_fraction_or_raise(args[3], "CMS: invalid prob value")
    try:
        width, depth = compute_dimensions(error, probability)
    except OverflowError:  # the error rate is so small that the width is infinite
        raise CommandError(_TOO_LARGE) from None
    return _store_new_sketch(ctx, args[1], width, depth)


@group.command(
    "CMS.INCRBY key item increment [item increment ...]",
    arity=-4,
    flags=_WRITE,
    keys=KEY_UPDATE,
    acl=_ACL,
    since="2.0.0",
    summary="Increments the counts of items in a count-min sketch.",
    complexity="O(n) for n items.",
)
def cms_incrby(ctx: Context, args: Args) -> Reply:
    """Handle CMS.INCRBY: increment the counts of items in a count-min sketch, and reply with each new estimated count."""
    if len(args) % 2:
        raise arity_error("cms.incrby")
    key = args[1]
    sketch = require_for_write(ctx, key, CountMin, _MISSING)
    increments = [parse_integer(text, "CMS: Cannot parse number") for text in args[3::2]]
    if min(increments) < 0:
        raise CommandError("CMS: Number cannot be negative")
    counts = list(map(sketch.add, args[2::2], increments))
    record_changes(ctx, "cms.incrby", key, len(counts))
    return [count if count < COUNTER_MAX else CommandError("CMS: INCRBY overflow") for count in counts]


@group.command(
    "CMS.QUERY key item [item ...]",
    arity=-3,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="2.0.0",
    summary="Estimates the counts of items. An estimate is never too low.",
    complexity="O(n) for n items.",
)
def cms_query(ctx: Context, args: Args) -> Reply:
    """Handle CMS.QUERY: reply with the estimated count of each item in a count-min sketch."""
    sketch = require_for_read(ctx, args[1], CountMin, _MISSING)
    return [sketch.query(item) for item in args[2:]]


@group.command(
    "CMS.MERGE destination numKeys source [source ...] [WEIGHTS weight [weight ...]]",
    arity=-4,
    flags=_WRITE,
    keys=(KeySpec("RW access update"), KeySpec("RO access", begin=2, count_at=0)),
    acl=_ACL,
    since="2.0.0",
    summary="Stores the sum of sketches that have the same dimensions, optionally weighted.",
    complexity="O(n) for n sketches.",
)
def cms_merge(ctx: Context, args: Args) -> Reply:
    """Handle CMS.MERGE: overwrite the destination, which must exist, with the weighted sum of count-min sketches."""
    key = args[1]
    destination = require_for_write(ctx, key, CountMin, _MISSING)
    count = parse_integer(args[2], "CMS: invalid numkeys")
    if count <= 0:
        raise CommandError("CMS: Number of keys must be positive")
    rest = args[3:]
    weights = [1] * min(count, len(rest))
    if b"WEIGHTS" in [token.upper() for token in rest[count:]]:
        if len(rest) != 2 * count + 1 or rest[count].upper() != b"WEIGHTS":
            raise CommandError("CMS: wrong number of keys/weights")
        weights = [parse_integer(text, "CMS: invalid weight value") for text in rest[count + 1 :]]
    elif len(rest) != count:
        raise CommandError("CMS: wrong number of keys")
    sources = [require_for_read(ctx, source, CountMin, _MISSING) for source in rest[:count]]
    if any((sketch.width, sketch.depth) != (destination.width, destination.depth) for sketch in sources):
        raise CommandError("CMS: width/depth is not equal")
    try:
        destination.merge(sources, weights)
    except CountMinOverflow:
        raise CommandError("CMS: MERGE overflow") from None
    record_changes(ctx, "cms.merge", key)
    return OK


@group.command(
    "CMS.INFO key",
    arity=2,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="2.0.0",
    summary="Reports a count-min sketch's width, depth and total count.",
)
def cms_info(ctx: Context, args: Args) -> Reply:
    """Handle CMS.INFO: reply with a count-min sketch's width, depth and total count."""
    sketch = require_for_read(ctx, args[1], CountMin, _MISSING)
    return {"width": sketch.width, "depth": sketch.depth, "count": sketch.total}
