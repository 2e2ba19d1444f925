"""Commands that work on keys of any type: delete, check, list and rename.

See also `expiry.py` (EXPIRE, TTL), `transfer.py` (COPY, MOVE, DUMP, RESTORE) and `objects.py` (OBJECT).
"""

from __future__ import annotations

from msgspec import Struct

from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.commands.arguments import parse_scan_count, parse_scan_cursor
from hashslot.node.commands.common import store_value
from hashslot.node.commands.time_series.rules import check_rule_keys, rename_series
from hashslot.node.kernels.scalars import filter_by_glob
from hashslot.node.protocol import errors
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import KEY_METADATA, Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import OK, BulkStrings, Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import parse_int
from hashslot.node.types import get_type_name
from hashslot.node.types.series.time_series import TimeSeries

group = CommandGroup("generic")

_SCAN_COUNT = 10
_RANDOM_TRIES = 100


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


# Inspecting and listing -----------------------------------------------------------------------------------------------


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
    return sum(ctx.read(key) is not None for key in args[1:])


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
    return sum(ctx.read(key) is not None for key in args[1:])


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
    value = ctx.read(args[1])
    return "none" if value is None else get_type_name(value)


@group.command(
    "KEYS pattern",
    arity=2,
    flags=Flag.READONLY,
    since="1.0.0",
    summary="Lists every key that matches a pattern.",
    complexity="O(N) for N keys in the database, as long as names and pattern are short.",
    acl=(
        "dangerous",
        "keyspace",
    ),
    hints=(
        "request_policy:all_shards",
        "nondeterministic_output_order",
    ),
)
def keys(ctx: Context, args: Args) -> Reply:
    return BulkStrings(ctx.database.find_keys(args[1], ctx.expiry_cutoff_ms))


@group.command(
    "SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]",
    arity=-2,
    flags=Flag.READONLY,
    since="2.8.0",
    summary="Iterates over the keys incrementally with a cursor.",
    complexity="O(1) for each call, O(N) for a full iteration over N keys.",
    hints=(
        "nondeterministic_output",
        "request_policy:special",
        "response_policy:special",
    ),
    history=(("6.0.0", "Takes `TYPE`."),),
)
def scan(ctx: Context, args: Args) -> Reply:
    cursor = parse_scan_cursor(args[1])
    options = parse_scan_options(ctx, args)
    cursor, scanned = ctx.database.scan(cursor, options.count)
    return [b"%d" % cursor, filter_scanned_keys(ctx, scanned, options)]


class ScanOptions(Struct):
    """The MATCH, COUNT, TYPE and SLOT options of SCAN and CLUSTERSCAN."""

    count: int = _SCAN_COUNT
    type_filter: str | None = None
    slot: int | None = None
    pattern: bytes = b"*"


def parse_scan_options(ctx: Context, args: Args, *, allow_slot: bool = False) -> ScanOptions:
    """Parse the options after a scan's cursor. `allow_slot` also accepts CLUSTERSCAN's SLOT option.

    Raises: CommandError for an unknown option or an invalid value.
    """
    options = ScanOptions()
    for index in range(2, len(args), 2):
        option = args[index].lower()
        if index + 1 == len(args):
            raise CommandError(errors.SYNTAX)
        value = args[index + 1]
        if option == b"count":
            options.count = parse_scan_count(value)
        elif option == b"match":
            options.pattern = value
        elif option == b"type":
            options.type_filter = value.lower().decode("latin-1")
        elif option == b"slot" and allow_slot:
            options.slot = parse_int(value)
            if options.slot is None or not 0 <= options.slot < SLOT_COUNT:
                raise CommandError("ERR Invalid or out of range slot")
        else:
            raise CommandError(errors.SYNTAX)
    return options


def filter_scanned_keys(ctx: Context, keys: list[bytes], options: ScanOptions) -> list[bytes]:
    """Return those of `keys` that pass the MATCH and TYPE options and have not expired."""
    database = ctx.database
    if options.pattern != b"*":  # This one also includes the empty key.
        keys = filter_by_glob(keys, options.pattern)
    if options.type_filter is not None:
        keys = [key for key in keys if get_type_name(database.get_mapping(key)[key]).lower() == options.type_filter]
    expires = ctx.expires
    return [key for key in keys if key not in expires or _is_live_key(ctx, key)] if expires else keys


def _is_live_key(ctx: Context, key: bytes) -> bool:
    """Return whether `key` exists and has not expired. An expired key is deleted.

    As a side effect, the key's slot becomes the current slot of `ctx`.
    """
    ctx.select_slot(ctx.database, ctx.database.get_slot(key))
    return ctx.contains(key)


@group.command(
    "RANDOMKEY",
    arity=1,
    flags=Flag.READONLY,
    since="1.0.0",
    summary="Returns a randomly chosen key.",
    hints=(
        "request_policy:all_shards",
        "response_policy:special",
        "nondeterministic_output",
    ),
)
def randomkey(ctx: Context, args: Args) -> Reply:
    key = None
    for _ in range(_RANDOM_TRIES):
        key = ctx.database.random_key(ctx.random)
        if key is None or _is_live_key(ctx, key):
            return key
    return key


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
    return int(_rename_key(ctx, args[1], args[2], replace=False))


def _rename_key(ctx: Context, source: bytes, target: bytes, replace: bool) -> bool:
    """Rename the key `source` to `target`, keeping its TTL, and return whether it was renamed.

    Nothing changes if the two names are equal, or if `target` exists and `replace` is false.

    Raises: CommandError if `source` does not exist.
    """
    value = ctx.write(source)
    if value is None:
        raise CommandError(errors.NO_SUCH_KEY)
    if source == target or (not replace and ctx.peek(target) is not None):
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
