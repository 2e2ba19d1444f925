"""Counter commands, which treat strings as numbers: INCR, DECR and their variants."""

from hashslot.node.commands.arguments import parse_integer
from hashslot.node.kernels.scalars import add_decimals, add_int64
from hashslot.node.protocol.errors import NOT_A_FLOAT, NOT_AN_INTEGER, OVERFLOW, WRONG_TYPE, CommandError
from hashslot.node.protocol.registry import KEY_ACCESS_UPDATE, Args, CommandGroup, Flag
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import LLONG_MIN, parse_float
from hashslot.node.types.string import is_string, to_bytes, to_integer

group = CommandGroup("string")

_FLAGS = Flag.WRITE | Flag.DENYOOM | Flag.FAST


def _increment(ctx: Context, key: bytes, amount: int) -> int:
    """Add `amount` to the integer at `key` and return the result. A missing key counts as 0.

    Raises: CommandError if the key holds another type or a string that is not an integer, or if the result overflows.
    """
    value = ctx.write(key)
    if value is None:
        ctx.set(key, amount)
        ctx.modified("incrby", key)
        return amount
    if not is_string(value):
        raise CommandError(WRONG_TYPE)
    before = to_integer(value)
    if before is None:
        raise CommandError(NOT_AN_INTEGER)
    number = add_int64(before, amount)
    if number is None:
        raise CommandError(OVERFLOW)
    ctx.put(key, number)
    ctx.modified("incrby", key)
    return number


@group.command(
    "INCR key",
    arity=2,
    flags=_FLAGS,
    keys=KEY_ACCESS_UPDATE,
    since="1.0.0",
    summary="Adds 1 to an integer; a missing key counts as 0.",
)
def incr(ctx: Context, args: Args) -> Reply:
    return _increment(ctx, args[1], 1)


@group.command(
    "DECR key",
    arity=2,
    flags=_FLAGS,
    keys=KEY_ACCESS_UPDATE,
    since="1.0.0",
    summary="Subtracts 1 from an integer; a missing key counts as 0.",
)
def decr(ctx: Context, args: Args) -> Reply:
    return _increment(ctx, args[1], -1)


@group.command(
    "INCRBY key increment",
    arity=3,
    flags=_FLAGS,
    keys=KEY_ACCESS_UPDATE,
    since="1.0.0",
    summary="Adds a number to an integer; a missing key counts as 0.",
)
def incrby(ctx: Context, args: Args) -> Reply:
    return _increment(ctx, args[1], parse_integer(args[2]))


@group.command(
    "DECRBY key decrement",
    arity=3,
    flags=_FLAGS,
    keys=KEY_ACCESS_UPDATE,
    since="1.0.0",
    summary="Subtracts a number from an integer; a missing key counts as 0.",
)
def decrby(ctx: Context, args: Args) -> Reply:
    amount = parse_integer(args[2])
    if amount == LLONG_MIN:
        raise CommandError("ERR decrement would overflow")
    return _increment(ctx, args[1], -amount)


@group.command(
    "INCRBYFLOAT key increment",
    arity=3,
    flags=_FLAGS,
    keys=KEY_ACCESS_UPDATE,
    since="2.6.0",
    summary="Adds a floating-point number to the value of a key; a missing key counts as 0.",
)
def incrbyfloat(ctx: Context, args: Args) -> Reply:
    """Run INCRBYFLOAT: add a float to the number at the key, in long double precision, and reply with the result.

    Propagated as SET, so that replicas cannot round differently.
    """
    key = args[1]
    value = ctx.write(key)
    if value is not None and not is_string(value):
        raise CommandError(WRONG_TYPE)
    before = b"0" if value is None else to_bytes(value)
    text = add_decimals(before, args[2])
    if text is None:
        is_valid = parse_float(before) is not None and parse_float(args[2]) is not None
        raise CommandError("ERR increment would produce NaN or Infinity" if is_valid else NOT_A_FLOAT)
    # As in Redis, the result is stored as a string even if it is an integer. OBJECT ENCODING shows the difference.
    if value is None:
        ctx.set(key, text)
    else:
        ctx.put(key, text)
    ctx.modified("incrbyfloat", key)
    ctx.propagate(b"SET", key, text, b"KEEPTTL")
    return text
