"""EXPIRE, TTL and related commands. Expiry times are stored and propagated as absolute Unix times in milliseconds."""

from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.common import get_expiry_delete_command
from hashslot.node.kernels.scalars import to_upper
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.protocol.changes import NewArity
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import KEY_READ, KEY_UPDATE, Args, CommandGroup, Flag
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import LLONG_MAX

group = CommandGroup("generic")

_CONDITIONS = frozenset((b"NX", b"XX", b"GT", b"LT"))


@group.command(
    "EXPIRE key seconds [NX | XX | GT | LT]",
    arity=-3,
    flags=Flag.WRITE | Flag.FAST,
    since="1.0.0",
    summary="Sets a key's TTL in seconds.",
    keys=KEY_UPDATE,
    history=(("7.0.0", "Takes `NX`, `XX`, `GT` and `LT`."),),
    changes=(NewArity("7.0.0", before=3),),
)
def expire(ctx: Context, args: Args) -> Reply:
    return _set_key_expiry(ctx, args, "expire", 1000, relative=True)


@group.command(
    "PEXPIRE key milliseconds [NX | XX | GT | LT]",
    arity=-3,
    flags=Flag.WRITE | Flag.FAST,
    since="2.6.0",
    summary="Sets a key's TTL in milliseconds.",
    keys=KEY_UPDATE,
    history=(("7.0.0", "Takes `NX`, `XX`, `GT` and `LT`."),),
    changes=(NewArity("7.0.0", before=3),),
)
def pexpire(ctx: Context, args: Args) -> Reply:
    """Handle PEXPIRE: set a key's TTL in milliseconds. Reply with 1, or 0 if the key is missing or a condition fails."""
    return _set_key_expiry(ctx, args, "pexpire", 1, relative=True)


@group.command(
    "EXPIREAT key unix-time-seconds [NX | XX | GT | LT]",
    arity=-3,
    flags=Flag.WRITE | Flag.FAST,
    since="1.2.0",
    summary="Makes a key expire at a Unix time in seconds.",
    keys=KEY_UPDATE,
    history=(("7.0.0", "Takes `NX`, `XX`, `GT` and `LT`."),),
    changes=(NewArity("7.0.0", before=3),),
)
def expireat(ctx: Context, args: Args) -> Reply:
    """Handle EXPIREAT: like EXPIRE, but the argument is the Unix time in seconds at which the key expires."""
    return _set_key_expiry(ctx, args, "expireat", 1000, relative=False)


@group.command(
    "PEXPIREAT key unix-time-milliseconds [NX | XX | GT | LT]",
    arity=-3,
    flags=Flag.WRITE | Flag.FAST,
    since="2.6.0",
    summary="Makes a key expire at a Unix time in milliseconds.",
    keys=KEY_UPDATE,
    history=(("7.0.0", "Takes `NX`, `XX`, `GT` and `LT`."),),
    changes=(NewArity("7.0.0", before=3),),
)
def pexpireat(ctx: Context, args: Args) -> Reply:
    """Handle PEXPIREAT: like EXPIRE, but the argument is the Unix time in milliseconds at which the key expires."""
    return _set_key_expiry(ctx, args, "pexpireat", 1, relative=False)


def _set_key_expiry(ctx: Context, args: Args, name: str, unit_ms: int, relative: bool) -> int:
    """Implement EXPIRE, PEXPIRE, EXPIREAT and PEXPIREAT. Return 1 if the expiry was set or the key deleted, else 0.

    The time argument counts units of `unit_ms` milliseconds. It is a TTL if `relative` is true, otherwise a Unix time.
    A time that has already passed deletes the key. `name` is the lower-case command name.
    """
    conditions = _parse_conditions(args) if len(args) > 3 else None
    amount: Int64 = parse_integer(args[2])
    base_ms: Int64 = ctx.now_ms if relative else 0
    if amount > (LLONG_MAX - base_ms) // unit_ms or (unit_ms > 1 and amount < -(LLONG_MAX // unit_ms)):
        raise CommandError(f"ERR invalid expire time in '{name}' command")
    expiry_ms: Int64 = amount * unit_ms + base_ms
    key: bytes = args[1]
    if not ctx.prepare_write(key):
        return 0
    if conditions is not None and not _meets_conditions(conditions, ctx.get_expiry_ms(key), expiry_ms):
        return 0
    if ctx.is_already_expired(expiry_ms):
        ctx.discard(key)
        ctx.modified("del", key)
        ctx.propagate(get_expiry_delete_command(ctx), key)
        return 1
    ctx.set_expiry(key, expiry_ms)
    ctx.modified("expire", key)
    if ctx.is_propagating and name != "pexpireat":
        ctx.propagate(b"PEXPIREAT", key, expiry_ms, *args[3:])
    return 1


def _parse_conditions(args: Args) -> set[bytes]:
    """Return the NX, XX, GT and LT options of an EXPIRE request, in upper case.

    Raises: CommandError for an unknown option or for options that exclude each other.
    """
    conditions = set()
    for option in args[3:]:
        if to_upper(option) not in _CONDITIONS:
            raise CommandError(f"ERR Unsupported option {option.decode('utf-8', 'surrogateescape')}")
        conditions.add(to_upper(option))
    if b"NX" in conditions and len(conditions) > 1:
        raise CommandError("ERR NX and XX, GT or LT options at the same time are not compatible")
    if b"GT" in conditions and b"LT" in conditions:
        raise CommandError("ERR GT and LT options at the same time are not compatible")
    return conditions


def _meets_conditions(conditions: set[bytes], current_ms: int | None, new_ms: int) -> bool:
    """Return whether the NX, XX, GT and LT `conditions` allow `new_ms` to replace the expiry time `current_ms`.

    A key without an expiry time (None) counts as having an infinite TTL.
    """
    if current_ms is None:
        return b"XX" not in conditions and b"GT" not in conditions
    if b"NX" in conditions or (b"GT" in conditions and new_ms <= current_ms):
        return False
    return b"LT" not in conditions or new_ms < current_ms


@group.command(
    "PERSIST key",
    arity=2,
    flags=Flag.WRITE | Flag.FAST,
    since="2.2.0",
    summary="Removes a key's TTL, so that it does not expire.",
    keys=KEY_UPDATE,
)
def persist(ctx: Context, args: Args) -> Reply:
    key = args[1]
    if not ctx.prepare_write(key) or ctx.get_expiry_ms(key) is None:
        return 0
    ctx.remove_expiry(key)
    ctx.modified("persist", key)
    return 1


@group.command(
    "TTL key",
    arity=2,
    flags=Flag.READONLY | Flag.FAST,
    since="1.0.0",
    summary="Returns a key's remaining TTL in seconds.",
    keys=KEY_READ,
    hints=("nondeterministic_output",),
    history=(("2.8.0", "Replies -2 for a key that is not there."),),
)
def ttl(ctx: Context, args: Args) -> Reply:
    return _round_to_seconds(_get_ttl_ms(ctx, args[1]))


@group.command(
    "PTTL key",
    arity=2,
    flags=Flag.READONLY | Flag.FAST,
    since="2.6.0",
    summary="Returns a key's remaining TTL in milliseconds.",
    keys=KEY_READ,
    hints=("nondeterministic_output",),
    history=(("2.8.0", "Replies -2 for a key that is not there."),),
)
def pttl(ctx: Context, args: Args) -> Reply:
    """Handle PTTL: reply with a key's TTL in milliseconds, -1 if it has none, or -2 if the key does not exist."""
    return _get_ttl_ms(ctx, args[1])


@group.command(
    "EXPIRETIME key",
    arity=2,
    flags=Flag.READONLY | Flag.FAST,
    since="7.0.0",
    summary="Returns the Unix time in seconds at which a key expires.",
    keys=KEY_READ,
)
def expiretime(ctx: Context, args: Args) -> Reply:
    """Handle EXPIRETIME: reply with a key's expiry time in Unix seconds, -1 if it has none, or -2 if it does not exist."""
    return _round_to_seconds(_get_expiry_ms(ctx, args[1]))


@group.command(
    "PEXPIRETIME key",
    arity=2,
    flags=Flag.READONLY | Flag.FAST,
    since="7.0.0",
    summary="Returns the Unix time in milliseconds at which a key expires.",
    keys=KEY_READ,
)
def pexpiretime(ctx: Context, args: Args) -> Reply:
    """Handle PEXPIRETIME: reply with a key's expiry time in Unix milliseconds, -1 if it has none, or -2 if it is missing."""
    return _get_expiry_ms(ctx, args[1])


def _get_expiry_ms(ctx: Context, key: bytes) -> int:
    """Return the Unix time in milliseconds at which `key` expires, -1 if it has no TTL, or -2 if it does not exist."""
    if ctx.read_class(key) is None:
        return -2
    expiry_ms = ctx.get_expiry_ms(key)
    return -1 if expiry_ms is None else expiry_ms


def _get_ttl_ms(ctx: Context, key: bytes) -> int:
    """Return the TTL of `key` in milliseconds, -1 if it has none, or -2 if the key does not exist."""
    expiry_ms = _get_expiry_ms(ctx, key)
    return expiry_ms if expiry_ms < 0 else max(0, expiry_ms - ctx.now_ms)


def _round_to_seconds(ms: int) -> int:
    """Convert `ms` to seconds, rounding to the nearest. TTL's special replies -1 and -2 are returned unchanged."""
    return ms if ms < 0 else (ms + 500) // 1000
