"""Top-K commands, which track the most frequent items (https://redis.io/docs/data-types/probabilistic/top-k/)."""

from itertools import chain

from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.probabilistic.common import (
    SKETCH_DEPTH_MAX,
    parse_double_or_raise,
    record_changes,
    require_for_read,
    require_for_write,
)
from hashslot.node.protocol.errors import CommandError, arity_error
from hashslot.node.protocol.registry import KEY_INSERT, KEY_READ, KEY_UPDATE, Args, CommandGroup, Flag
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context
from hashslot.node.types.probabilistic.top_k import (
    DEFAULT_DECAY,
    DEFAULT_DEPTH,
    DEFAULT_WIDTH,
    INCREMENT_MAX,
    TopK,
    TopKTooLarge,
)

group = CommandGroup("module")

_ACL = ("topk",)
_WRITE = Flag.WRITE | Flag.DENYOOM
_READ = Flag.READONLY | Flag.FAST

_MISSING = "TopK: key does not exist"
_EXISTS = "TopK: key already exists"
_TOO_LARGE = "TopK: could not create: k, width and depth ask for too much memory"
_BAD_DECAY = "TopK: invalid decay value. must be '<= 1' & '> 0'"
_BAD_INCREMENT = "TopK: increment must be an integer greater or equal to 0 and smaller or equal to 100,000"


@group.command(
    "TOPK.RESERVE key topk [width depth decay]",
    arity=-3,
    flags=_WRITE,
    keys=KEY_INSERT,
    acl=_ACL,
    since="2.0.0",
    summary="Creates an empty sketch that tracks the k most frequent items.",
)
def topk_reserve(ctx: Context, args: Args) -> Reply:
    """Handle TOPK.RESERVE: create an empty sketch that tracks the k most frequent items. Fails if the key exists."""
    if len(args) not in (3, 6):
        raise arity_error("topk.reserve")
    key = args[1]
    if ctx.peek(key) is not None:
        raise CommandError(_EXISTS)
    k = parse_integer(args[2], "TopK: invalid k", 1)
    width, depth, decay = DEFAULT_WIDTH, DEFAULT_DEPTH, DEFAULT_DECAY
    if len(args) == 6:
        width = parse_integer(args[3], "TopK: invalid width", 1)
        depth = parse_integer(args[4], "TopK: invalid depth", 1, SKETCH_DEPTH_MAX)
        decay = parse_double_or_raise(args[5], _BAD_DECAY)
        if not 0 < decay <= 1:
            raise CommandError(_BAD_DECAY)
    try:
        ctx.set(key, TopK(k, width, depth, decay))
    except TopKTooLarge:
        raise CommandError(_TOO_LARGE) from None
    record_changes(ctx, "topk.reserve", key)
    return OK


@group.command(
    "TOPK.ADD key item [item ...]",
    arity=-3,
    flags=_WRITE,
    keys=KEY_UPDATE,
    acl=_ACL,
    since="2.0.0",
    summary="Counts one occurrence of each item. Returns the items that this expels from the top k.",
    complexity="O(n * k) for n items and a depth of k.",
)
def topk_add(ctx: Context, args: Args) -> Reply:
    """Handle TOPK.ADD: count one occurrence of each given item in a Top-K sketch.

    The reply has one entry per given item: the item that it displaced from the top k, or nil.
    """
    sketch = require_for_write(ctx, args[1], TopK, _MISSING)
    expelled = [sketch.add(item) for item in args[2:]]
    record_changes(ctx, "topk.add", args[1], len(expelled))
    return expelled


@group.command(
    "TOPK.INCRBY key item increment [item increment ...]",
    arity=-4,
    flags=_WRITE,
    keys=KEY_UPDATE,
    acl=_ACL,
    since="2.0.0",
    summary="Increments the counts of items. Returns the items that this expels from the top k.",
    complexity="O(n * k * incr) for n items, a depth of k and increments of incr.",
)
def topk_incrby(ctx: Context, args: Args) -> Reply:
    """Handle TOPK.INCRBY: increase the counts of the given items in a Top-K sketch by the given amounts.

    The reply has one entry per given item: the item that it displaced from the top k, or nil.
    """
    if len(args) % 2:
        raise arity_error("topk.incrby")
    sketch = require_for_write(ctx, args[1], TopK, _MISSING)
    increments = [parse_integer(text, _BAD_INCREMENT, 0, INCREMENT_MAX) for text in args[3::2]]
    expelled = list(map(sketch.add, args[2::2], increments))
    record_changes(ctx, "topk.incrby", args[1], len(expelled))
    return expelled


@group.command(
    "TOPK.QUERY key item [item ...]",
    arity=-3,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="2.0.0",
    summary="Tests whether each item is in the top k.",
    complexity="O(n) for n items.",
)
def topk_query(ctx: Context, args: Args) -> Reply:
    """Handle TOPK.QUERY: reply for each item whether it is among the k most frequent."""
    sketch = require_for_read(ctx, args[1], TopK, _MISSING)
    return [item in sketch.top for item in args[2:]]


@group.command(
    "TOPK.COUNT key item [item ...]",
    arity=-3,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="2.0.0",
    summary="Estimates the counts of items.",
    complexity="O(n) for n items.",
    deprecated_since="2.4.0",
)
def topk_count(ctx: Context, args: Args) -> Reply:
    """Handle TOPK.COUNT: reply with the estimated count of each item in a Top-K sketch."""
    sketch = require_for_read(ctx, args[1], TopK, _MISSING)
    return [sketch.query(item) for item in args[2:]]


@group.command(
    "TOPK.LIST key [WITHCOUNT]",
    arity=-2,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="2.0.0",
    summary="Lists the top k items, most frequent first.",
    complexity="O(k*log(k)) for a top k.",
)
def topk_list(ctx: Context, args: Args) -> Reply:
    """Handle TOPK.LIST: reply with the top k items, most frequent first. With WITHCOUNT, each is followed by its count."""
    if len(args) > 3:
        raise arity_error("topk.list")
    if len(args) == 3 and args[2].upper() != b"WITHCOUNT":
        raise CommandError("WITHCOUNT keyword expected")
    ranking = require_for_read(ctx, args[1], TopK, _MISSING).ranking()
    if len(args) == 2:
        return [item for item, _ in ranking]
    return list(chain.from_iterable(ranking))


@group.command(
    "TOPK.INFO key",
    arity=2,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="2.0.0",
    summary="Reports a Top-K sketch's k, width, depth and decay.",
)
def topk_info(ctx: Context, args: Args) -> Reply:
    """Handle TOPK.INFO: reply with a Top-K sketch's k, width, depth and decay."""
    sketch = require_for_read(ctx, args[1], TopK, _MISSING)
    return {"k": sketch.k, "width": sketch.width, "depth": sketch.depth, "decay": sketch.decay}
