"""Commands that work on keys of any type: delete, check and rename.

See also `expiry.py` (EXPIRE, TTL), `listing.py` (KEYS, SCAN), `transfer.py` (COPY, MOVE, DUMP, RESTORE) and `objects.py`.
"""

from hashslot.node.commands.common import store_value
from hashslot.node.commands.time_series.rules import check_rule_keys, rename_series
from hashslot.node.protocol import errors
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import KEY_METADATA, Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context
from hashslot.node.types import VALUE_TYPES
from hashslot.node.types.series.time_series import TimeSeries

group = CommandGroup("generic")


# Deleting -------------------------------------------------------------------------------------------------------------


@group.command(
    "DEL key [key ...]",
    arity=-2,
    flags=Flag.WRITE,
    since="1.0.0",
    summary="Deletes keys and returns how many of them existed.",
    complexity="O(N) for N keys, O(1) for a single string; O(M) to free a collection of M elements, incrementally if large.",
    keys=(KeySpec("RM delete", last=-1),),
    hints=(
        "request_policy:multi_shard",
        "response_policy:agg_sum",
    ),
)
def delete(ctx: Context, args: Args) -> Reply:
    """Handle DEL: delete the given keys, and reply with how many of them existed."""
    removed = 0
    for key in args[1:]:
        if ctx.delete(key):
            ctx.modified("del", key)
            ctx.record_deletion()
            removed += 1
    return removed


@group.command(
    "UNLINK key [key ...]",
    arity=-2,
    flags=Flag.WRITE | Flag.FAST,
    since="4.0.0",
    summary="Deletes keys like DEL. Both free large values incrementally after replying.",
    complexity="O(1) per key before the reply, then O(N) to free a value of N elements.",
    keys=(KeySpec("RM delete", last=-1),),
    hints=(
        "request_policy:multi_shard",
        "response_policy:agg_sum",
    ),
)
def unlink(ctx: Context, args: Args) -> Reply:
    """Handle UNLINK: delete the given keys, and reply with how many of them existed.

    It is the same as DEL in hashslot, because both free large values incrementally.
    """
    return delete(ctx, args)


# Inspecting -----------------------------------------------------------------------------------------------------------


@group.command(
    "EXISTS key [key ...]",
    arity=-2,
    flags=Flag.READONLY | Flag.FAST,
    since="1.0.0",
    summary="Counts how many of the given keys exist. A repeated key is counted each time.",
    complexity="O(N) for N keys.",
    keys=(KeySpec("RO", last=-1),),
    hints=(
        "request_policy:multi_shard",
        "response_policy:agg_sum",
    ),
    history=(("3.0.3", "Takes more than one `key`."),),
)
def exists(ctx: Context, args: Args) -> Reply:
    return len([key for key in args[1:] if ctx.read_class(key) is not None])


@group.command(
    "TOUCH key [key ...]",
    arity=-2,
    flags=Flag.READONLY | Flag.FAST,
    since="3.2.1",
    summary="Updates the last access time of keys and returns how many of them exist.",
    complexity="O(N) for N keys.",
    keys=(KeySpec("RO", last=-1),),
    hints=(
        "request_policy:multi_shard",
        "response_policy:agg_sum",
    ),
)
def touch(ctx: Context, args: Args) -> Reply:
    """Handle TOUCH: update the last access time of the given keys, and reply with how many of them exist."""
    return len([key for key in args[1:] if ctx.read(key) is not None])


@group.command(
    "TYPE key",
    arity=2,
    flags=Flag.READONLY | Flag.FAST,
    since="1.0.0",
    summary="Returns the data type of a key's value.",
    keys=KEY_METADATA,
)
def type_command(ctx: Context, args: Args) -> Reply:
    """Handle TYPE: reply with the name of a key's data type, or "none" if the key does not exist."""
    kind = ctx.read_class(args[1])
    return "none" if kind is None else VALUE_TYPES[kind].name


# Renaming -------------------------------------------------------------------------------------------------------------


@group.command(
    "RENAME key newkey",
    arity=3,
    flags=Flag.WRITE,
    since="1.0.0",
    summary="Renames a key, replacing any key that has the new name.",
    keys=(
        KeySpec("RW access delete"),
        KeySpec("OW update", begin=2),
    ),
)
def rename(ctx: Context, args: Args) -> Reply:
    _rename_key(ctx, args[1], args[2], replace=True)
    return OK


@group.command(
    "RENAMENX key newkey",
    arity=3,
    flags=Flag.WRITE | Flag.FAST,
    since="1.0.0",
    summary="Renames a key, unless the new name is taken.",
    keys=(
        KeySpec("RW access delete"),
        KeySpec("OW insert", begin=2),
    ),
    history=(("3.2.0", "The new name can be the old one, which was an error before."),),
)
def renamenx(ctx: Context, args: Args) -> Reply:
    """Handle RENAMENX: rename a key and reply with 1, or reply with 0 if the new name is already taken."""
    return 1 if _rename_key(ctx, args[1], args[2], replace=False) else 0


def _rename_key(ctx: Context, source: bytes, target: bytes, replace: bool) -> bool:
    """Rename the key `source` to `target`, keeping its TTL, and return whether it was renamed.

    Nothing changes if the two names are equal, or if `target` exists and `replace` is false.

    Raises: CommandError if `source` does not exist.
    """
    value = ctx.write(source)
    if value is None:
        raise CommandError(errors.NO_SUCH_KEY)
    if source == target or (not replace and ctx.contains(target)):
        return False
    if type(value) is TimeSeries:
        check_rule_keys(ctx, value, has_source=True)
        rename_series(ctx, value, target)
    expiry_ms = ctx.get_expiry_ms(source)
    ctx.take(source)
    overwritten = ctx.peek(target)
    ctx.delete(target)
    store_value(ctx, target, value, expiry_ms)
    ctx.modified("rename_from", source)
    ctx.modified("rename_to", target)
    ctx.notify_overwritten(target, overwritten, value)
    ctx.dirty -= 1
    return True
