"""Compare-and-delete for strings: DELEX and DIGEST of Redis 8.4, and DELIFEQ of Valkey 9.

Deletions are propagated as DEL or UNLINK, which every replica supports.
"""

from __future__ import annotations

from hashslot.node.commands.arguments import EXPIRY_UNITS, parse_expiry_ms
from hashslot.node.commands.strings.commands import COMPARISONS, is_comparison_met, store_string
from hashslot.node.engine.context import Context
from hashslot.node.engine.errors import SYNTAX, WRONG_TYPE, CommandError, arity_error
from hashslot.node.engine.registry import KEY_READ, Args, CommandGroup, Flag, KeySpec
from hashslot.node.engine.resp import Reply
from hashslot.node.text.numbers import INT_MAX, parse_int
from hashslot.node.types.string import STRING_TYPES, to_bytes
from hashslot.node.types.xxh3 import hex_digest

group = CommandGroup("string")


@group.command(
    "DIGEST key",
    arity=2,
    flags=Flag.READONLY | Flag.FAST,
    keys=KEY_READ,
    since="8.4.0",
    summary="Computes a string's XXH3 hash, as 16 hexadecimal digits.",
    complexity="O(N) for a string of N bytes.",
)
def digest(ctx: Context, args: Args) -> Reply:
    value = ctx.read(args[1])
    if value is None:
        return None
    if type(value) not in STRING_TYPES:
        raise CommandError(WRONG_TYPE)
    return hex_digest(to_bytes(value))


def _delete_key(ctx: Context, key: bytes) -> int:
    """Delete the existing `key`, notify, propagate DEL or UNLINK, and return 1."""
    ctx.discard(key)
    ctx.modified("del", key)
    ctx.propagate(b"UNLINK" if ctx.node.config.lazyfree_lazy_user_del else b"DEL", key)
    return 1


@group.command(
    "DELEX key [IFEQ ifeq-value | IFNE ifne-value | IFDEQ ifdeq-digest | IFDNE ifdne-digest]",
    arity=-2,
    flags=Flag.WRITE | Flag.FAST,
    keys=(KeySpec("RW delete variable_flags"),),
    since="8.4.0",
    summary="Deletes a key; a condition can compare its string, or the string's digest, first.",
    complexity="O(1) for IFEQ/IFNE, O(N) for IFDEQ/IFDNE on a string of N bytes.",
)
def delex(ctx: Context, args: Args) -> Reply:
    if len(args) not in (2, 4):
        raise arity_error("delex")
    key = args[1]
    value = ctx.peek(key)
    if value is None:
        return 0
    if len(args) == 2:
        return _delete_key(ctx, key)
    if type(value) not in STRING_TYPES:
        raise CommandError("ERR Key should be of string type if conditions are specified")
    comparison = args[2].upper()
    if comparison not in COMPARISONS:
        raise CommandError("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")
    return _delete_key(ctx, key) if is_comparison_met(ctx, key, comparison, args[3]) else 0


@group.command(
    "DELIFEQ key value",
    arity=3,
    flags=Flag.WRITE | Flag.FAST,
    keys=(KeySpec("RM delete"),),
    since="9.0.0",
    summary="Deletes a key only if it holds exactly this string.",
)
def delifeq(ctx: Context, args: Args) -> Reply:
    return _delete_key(ctx, args[1]) if is_comparison_met(ctx, args[1], b"IFEQ", args[2]) else 0


@group.command(
    "MSETEX numkeys key value [key value ...] [NX | XX] [EX seconds | PX milliseconds | EXAT unix-time-seconds | "
    "PXAT unix-time-milliseconds | KEEPTTL]",
    arity=-4,
    flags=Flag.WRITE | Flag.DENYOOM,
    keys=(KeySpec("OW update", count_at=0, step=2),),
    hints=("request_policy:multi_shard", "response_policy:all_succeeded"),
    since="8.4.0",
    summary="Writes several strings in one step, under one condition and with one expiry. Options may come in any order.",
    complexity="O(N) for N keys.",
)
def msetex(ctx: Context, args: Args) -> Reply:
    """Set all keys and reply with 1, or set none and reply with 0 if NX or XX fails for any. Propagated as SETs."""
    count = parse_int(args[1])
    if count is None or not 0 < count <= INT_MAX:
        raise CommandError("ERR invalid numkeys value or out of range")
    first = 2 + count * 2
    if first > len(args):
        raise CommandError(SYNTAX)
    condition, keep_ttl, expires_at_ms = _parse_msetex_options(ctx, args, first)
    keys, texts = args[2:first:2], args[3:first:2]
    if condition and any((ctx.peek(key) is None) != (condition == b"NX") for key in keys):
        return 0
    expiry_args = [b"PXAT", b"%d" % expires_at_ms] if expires_at_ms is not None else [b"KEEPTTL"] if keep_ttl else []
    for key, text in zip(keys, texts, strict=True):
        store_string(ctx, key, text, expires_at_ms, keep_ttl=keep_ttl)
        ctx.propagate(b"SET", key, text, *expiry_args)
    return 1


def _parse_msetex_options(ctx: Context, args: Args, first: int) -> tuple[bytes, bool, int | None]:
    """Parse the options of MSETEX from `args[first]` on.

    Return the condition (NX, XX or empty), whether KEEPTTL is given, and the expiry time in Unix milliseconds or None.

    Raises: CommandError if an option is invalid or conflicts with another.
    """
    condition, unit, amount = b"", b"", b""
    index = first
    while index < len(args):
        option = args[index].upper()
        index += 1
        if option in (b"NX", b"XX"):
            if condition and condition != option:
                raise CommandError(SYNTAX)
            condition = option
        elif option == b"KEEPTTL" and unit in (b"", option):
            unit = option
        elif option in EXPIRY_UNITS and index < len(args) and unit in (b"", option):
            unit, amount = option, args[index]
            index += 1
        else:
            raise CommandError(SYNTAX)
    if unit == b"KEEPTTL":
        return condition, True, None
    return condition, False, parse_expiry_ms(unit, amount, ctx.now_ms, "msetex") if unit else None
