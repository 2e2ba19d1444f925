"""Hash commands (https://redis.io/docs/data-types/hashes/). See also `field_expiry.py` and `sampling.py`."""

from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.hashes.lookup import (
    get_or_create_hash,
    get_visible_value,
    lookup_hash_for_write,
    lookup_visible_hash,
    read_hash,
)
from hashslot.node.kernels.buffers import LIST, MAP
from hashslot.node.kernels.scalars import add_decimals, add_int64, format_int, parse_int
from hashslot.node.protocol.errors import NOT_A_FLOAT, OVERFLOW, CommandError, arity_error
from hashslot.node.protocol.registry import (
    KEY_ACCESS_UPDATE,
    KEY_DELETE,
    KEY_INSERT,
    KEY_METADATA,
    KEY_READ,
    KEY_UPDATE,
    Args,
    CommandGroup,
    Flag,
)
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import parse_float

group = CommandGroup("hash")

_READ = Flag.READONLY
_FAST_READ = Flag.READONLY | Flag.FAST
_FAST_WRITE = Flag.WRITE | Flag.DENYOOM | Flag.FAST
_ANY_ORDER = ("nondeterministic_output_order",)


# Reading --------------------------------------------------------------------------------------------------------------


@group.command(
    "HGET key field",
    arity=3,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="2.0.0",
    summary="Reads one field of a hash.",
)
def hget(ctx: Context, args: Args) -> Reply:
    hash_value = read_hash(ctx, args[1])
    return None if hash_value is None else get_visible_value(ctx, hash_value, args[2])


@group.command(
    "HMGET key field [field ...]",
    arity=-3,
    flags=_FAST_READ,
    keys=KEY_READ,
    since="2.0.0",
    summary="Reads several fields of a hash; a missing one gives nil.",
    complexity="O(N) for N fields.",
)
def hmget(ctx: Context, args: Args) -> Reply:
    hash_value = read_hash(ctx, args[1])
    if hash_value is None:
        return [None] * (len(args) - 2)
    return [get_visible_value(ctx, hash_value, field) for field in args[2:]]


@group.command(
    "HGETALL key",
    arity=2,
    flags=_READ,
    keys=KEY_READ,
    hints=_ANY_ORDER,
    since="2.0.0",
    summary="Reads all fields of a hash with their values.",
    complexity="O(N) for a hash of N fields.",
)
def hgetall(ctx: Context, args: Args) -> Reply:
    """Handle HGETALL: reply with all fields and values of a hash."""
    return lookup_visible_hash(ctx, args[1]).read_fields(MAP, with_names=True, with_values=True)


@group.command(
    "HKEYS key",
    arity=2,
    flags=_READ,
    keys=KEY_READ,
    hints=_ANY_ORDER,
    since="2.0.0",
    summary="Lists the field names of a hash.",
    complexity="O(N) for a hash of N fields.",
)
def hkeys(ctx: Context, args: Args) -> Reply:
    return lookup_visible_hash(ctx, args[1]).read_fields(LIST, with_names=True, with_values=False)


@group.command(
    "HVALS key",
    arity=2,
    flags=_READ,
    keys=KEY_READ,
    hints=_ANY_ORDER,
    since="2.0.0",
    summary="Lists the values of a hash, without the field names.",
    complexity="O(N) for a hash of N fields.",
)
def hvals(ctx: Context, args: Args) -> Reply:
    return lookup_visible_hash(ctx, args[1]).read_fields(LIST, with_names=False, with_values=True)


@group.command(
    "HLEN key",
    arity=2,
    flags=_FAST_READ,
    keys=KEY_METADATA,
    since="2.0.0",
    summary="Counts the fields of a hash.",
)
def hlen(ctx: Context, args: Args) -> Reply:
    hash_value = read_hash(ctx, args[1])
    return 0 if hash_value is None else len(hash_value)


@group.command(
    "HEXISTS key field",
    arity=3,
    flags=_FAST_READ,
    keys=KEY_METADATA,
    since="2.0.0",
    summary="Tests whether a hash has a field.",
)
def hexists(ctx: Context, args: Args) -> Reply:
    hash_value = read_hash(ctx, args[1])
    return 0 if hash_value is None or get_visible_value(ctx, hash_value, args[2]) is None else 1


@group.command(
    "HSTRLEN key field",
    arity=3,
    flags=_FAST_READ,
    keys=KEY_METADATA,
    since="3.2.0",
    summary="Counts the bytes of a field's value.",
)
def hstrlen(ctx: Context, args: Args) -> Reply:
    hash_value = read_hash(ctx, args[1])
    return 0 if hash_value is None else len(get_visible_value(ctx, hash_value, args[2]) or b"")


# Writing --------------------------------------------------------------------------------------------------------------


@group.command(
    "HSET key field value [field value ...]",
    arity=-4,
    flags=_FAST_WRITE,
    keys=KEY_UPDATE,
    since="2.0.0",
    summary="Writes fields of a hash. Returns how many are new.",
    complexity="O(1) for one field, O(N) for N.",
    history=(("4.0.0", "Accepts more than one pair of `field` and `value`."),),
)
def hset(ctx: Context, args: Args) -> Reply:
    """Handle HSET: set hash fields, remove their expiry times, and reply with the number of new fields."""
    if len(args) & 1:
        raise arity_error("hset")
    return _set_fields(ctx, args)


@group.command(
    "HMSET key field value [field value ...]",
    arity=-4,
    flags=_FAST_WRITE,
    keys=KEY_UPDATE,
    since="2.0.0",
    summary="Writes fields of a hash like HSET, but replies OK.",
    complexity="O(N) for N fields.",
    deprecated_since="4.0.0",
    replaced_by="`HSET` with multiple field-value pairs",
)
def hmset(ctx: Context, args: Args) -> Reply:
    """Handle HMSET, the deprecated form of HSET: set hash fields, but reply OK instead of with a count."""
    if len(args) & 1:
        raise arity_error("hmset")
    _set_fields(ctx, args)
    return OK


def _set_fields(ctx: Context, args: Args) -> int:
    """Set the field-value pairs of an HSET or HMSET request and remove their expiry times. Return how many are new."""
    key = args[1]
    hash_value = get_or_create_hash(ctx, args)
    if len(args) == 4:
        created = 1 if hash_value.put(args[2], args[3], ctx.config) else 0
    else:
        created = hash_value.put_all(args[2:], ctx.config)
    if hash_value.expiries is not None:
        hash_value.persist(args[2::2])
    ctx.modified("hset", key)
    if ctx.notifies_fields:
        ctx.notify_fields("hset", key, args[2::2])
    ctx.dirty += len(args) // 2 - 2
    return created


@group.command(
    "HSETNX key field value",
    arity=4,
    flags=_FAST_WRITE,
    keys=KEY_INSERT,
    since="2.0.0",
    summary="Writes a hash field only if it does not exist yet.",
)
def hsetnx(ctx: Context, args: Args) -> Reply:
    """Handle HSETNX: set a hash field and reply with 1, or reply with 0 if the field already exists."""
    hash_value = get_or_create_hash(ctx, args)
    if args[2] in hash_value:
        return 0
    hash_value.put(args[2], args[3], ctx.config)
    ctx.modified("hset", args[1])
    ctx.notify_fields("hset", args[1], [args[2]])
    return 1


@group.command(
    "HDEL key field [field ...]",
    arity=-3,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_DELETE,
    since="2.0.0",
    summary="Removes fields from a hash. Removing the last field deletes the key.",
    complexity="O(N) for N fields.",
    history=(("2.4.0", "Accepts more than one `field`."),),
)
def hdel(ctx: Context, args: Args) -> Reply:
    key = args[1]
    hash_value = lookup_hash_for_write(ctx, args)
    if hash_value is None:
        return 0
    hash_value.is_hashtable(ctx.config)
    removed = [field for field in args[2:] if hash_value.remove(field)]
    if removed:
        ctx.modified("hdel", key)
        ctx.record_deletion()
        ctx.notify_fields("hdel", key, removed)
        ctx.dirty += len(removed) - 1
        if hash_value.is_empty:
            ctx.discard(key)
            ctx.notify("del", key)
    return len(removed)


@group.command(
    "HINCRBY key field increment",
    arity=4,
    flags=_FAST_WRITE,
    keys=KEY_ACCESS_UPDATE,
    since="2.0.0",
    summary="Adds an integer to the value of a field. A missing field counts as 0.",
)
def hincrby(ctx: Context, args: Args) -> Reply:
    key, field = args[1], args[2]
    amount = parse_integer(args[3])
    hash_value = get_or_create_hash(ctx, args)
    text = hash_value.get(field)
    before = 0 if text is None else parse_int(text)
    if before is None:
        raise CommandError("ERR hash value is not an integer")
    number = add_int64(before, amount)
    if number is None:
        raise CommandError(OVERFLOW)
    hash_value.put(field, format_int(number), ctx.config)
    ctx.modified("hincrby", key)
    ctx.notify_fields("hincrby", key, [field])
    return number


@group.command(
    "HINCRBYFLOAT key field increment",
    arity=4,
    flags=_FAST_WRITE,
    keys=KEY_ACCESS_UPDATE,
    since="2.6.0",
    summary="Adds a floating-point number to the value of a field. A missing field counts as 0.",
)
def hincrbyfloat(ctx: Context, args: Args) -> Reply:
    """Handle HINCRBYFLOAT: add to a hash field in long double arithmetic, and reply with the new value.

    Propagated as HSET, so that replicas cannot round differently.
    """
    key, field = args[1], args[2]
    if add_decimals(args[3], b"0") is None:
        raise CommandError(NOT_A_FLOAT if parse_float(args[3]) is None else "ERR value is NaN or Infinity")
    hash_value = get_or_create_hash(ctx, args)
    before = hash_value.get(field)
    text = add_decimals(b"0" if before is None else before, args[3])
    if text is None:
        is_valid = before is None or parse_float(before) is not None
        raise CommandError("ERR increment would produce NaN or Infinity" if is_valid else "ERR hash value is not a float")
    hash_value.put(field, text, ctx.config)
    ctx.modified("hincrbyfloat", key)
    ctx.notify_fields("hincrbyfloat", key, [field])
    ctx.propagate(b"HSET", key, field, text)
    deadline_ms = hash_value.get_expiry_ms(field)
    if deadline_ms is not None:
        ctx.propagate(b"HPEXPIREAT", key, deadline_ms, b"FIELDS", b"1", field)  # HSET removed the expiry time
    return text
