"""HyperLogLog commands (https://redis.io/docs/data-types/probabilistic/hyperloglogs/)."""

from hashslot.node.native.choice import prefer_native
from hashslot.node.protocol.errors import WRONG_TYPE, CommandError
from hashslot.node.protocol.registry import KEY_INSERT, Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context
from hashslot.node.types.probabilistic import hyperloglog as hll
from hashslot.node.types.string import StringValue, is_string, to_buffer
from hashslot.node.types.string_snapshot import before_overwrite

_add_all = prefer_native("hll_add_all", hll.add_all)
_collect_registers = prefer_native("hll_collect", hll.collect_registers)
_count_registers = prefer_native("hll_estimate_registers", hll.count_registers)
_get_cached_count = prefer_native("hll_get_cached", hll.get_cached_count)
_is_valid = prefer_native("hll_check_header", hll.is_valid)
_refresh_cached_count = prefer_native("hll_refresh", hll.refresh_cached_count)
_store_registers = prefer_native("hll_store", hll.store_registers)

group = CommandGroup("hyperloglog")

_NOT_A_HYPERLOGLOG = "WRONGTYPE Key is not a valid HyperLogLog string value."
CORRUPTED = "INVALIDOBJ Corrupted HLL object detected"


def _check_hyperloglog(value: StringValue | None) -> bytes | bytearray | None:
    """Return `value` unchanged after checking that it is a valid HyperLogLog string. None (a missing key) also passes.

    Raises: CommandError for any other value.
    """
    if value is None:
        return None
    if not is_string(value):
        raise CommandError(WRONG_TYPE)
    if isinstance(value, int) or not _is_valid(value):
        raise CommandError(_NOT_A_HYPERLOGLOG)
    return value


def lookup_for_write(ctx: Context, key: bytes) -> bytearray | None:
    """Return the HyperLogLog at `key` as a mutable buffer, or None if the key does not exist.

    Raises: CommandError if the key holds anything else.
    """
    value = _check_hyperloglog(ctx.write(key))
    if value is None:
        return None
    buffer = to_buffer(value)
    if buffer is not value:
        ctx.put(key, buffer)
    before_overwrite(buffer, 0, len(buffer))
    return buffer


@group.command(
    "PFADD key [element [element ...]]",
    arity=-2,
    flags=Flag.WRITE | Flag.DENYOOM | Flag.FAST,
    keys=KEY_INSERT,
    since="2.8.9",
    summary="Adds elements to a HyperLogLog, which estimates how many distinct ones it has seen.",
    complexity="O(1) per element.",
)
def pfadd(ctx: Context, args: Args) -> Reply:
    """Handle PFADD: add elements to a HyperLogLog. Reply with 1 if the key was created or a register changed, else 0."""
    key = args[1]
    buffer = lookup_for_write(ctx, key)
    updated = 0
    if buffer is None:
        buffer = hll.create_empty()
        hll.invalidate_cached_count(buffer)
        ctx.set(key, buffer)
        updated = 1
    try:
        updated += _add_all(buffer, args[2:], ctx.config.hll_sparse_max_bytes)
    except hll.CorruptedError:
        raise CommandError(CORRUPTED) from None
    if not updated:
        return 0
    ctx.modified("pfadd", key)
    ctx.dirty += updated - 1
    return 1


@group.command(
    "PFCOUNT key [key ...]",
    arity=-2,
    flags=Flag.READONLY | Flag.MAY_REPLICATE,
    keys=(
        KeySpec("RW access", last=-1, notes="RW, because the result is cached in the value and that change is replicated"),
    ),
    since="2.8.9",
    summary="Estimates the number of distinct elements in one HyperLogLog, or in the union of several.",
    complexity="O(1) for one key, whose result is cached; O(N) for N keys, with a much larger constant.",
)
def pfcount(ctx: Context, args: Args) -> Reply:
    """Handle PFCOUNT: reply with the estimated number of distinct elements in the union of the given HyperLogLogs."""
    try:
        return _count_and_cache(ctx, args[1]) if len(args) == 2 else _count_registers(_merge_registers(ctx, args[1:])[0])
    except hll.CorruptedError:
        raise CommandError(CORRUPTED) from None


def _count_and_cache(ctx: Context, key: bytes) -> int:
    """Return the estimated cardinality of the HyperLogLog at `key` (0 if missing), and cache it in the stored value.

    Updating the cache counts as a write and is propagated, although PFCOUNT is a read-only command.
    """
    text = _check_hyperloglog(ctx.read(key))
    if text is None:
        return 0
    count = _get_cached_count(text)
    if count is not None and type(text) is bytearray:
        return count
    buffer = lookup_for_write(ctx, key)  # Redis makes the string raw even if the cache is valid.
    assert buffer is not None
    if count is None:
        count = _refresh_cached_count(buffer)
        ctx.dirty += 1
        if len(ctx.observers):  # There is no keyspace notification, but WATCH sees a change.
            ctx.node.watches.on_key_changed(ctx.database, "", key)
    return count


def _merge_registers(ctx: Context, keys: Args) -> tuple[bytearray, bool]:
    """Return the maximum of each register over the HyperLogLogs at `keys`, and whether any of them is dense."""
    highest = bytearray(hll.REGISTERS)
    dense = False
    for key in keys:
        text = _check_hyperloglog(ctx.read(key))
        if text is not None:
            dense = dense or not hll.is_sparse(text)
            _collect_registers(highest, text)
    return highest, dense


@group.command(
    "PFMERGE destkey [sourcekey [sourcekey ...]]",
    arity=-2,
    flags=Flag.WRITE | Flag.DENYOOM,
    keys=(KeySpec("RW access insert"), KeySpec("RO access", begin=2, last=-1)),
    since="2.8.9",
    summary="Stores the union of several HyperLogLogs in the destination key.",
    complexity="O(N) for N HyperLogLogs, with a large constant.",
)
def pfmerge(ctx: Context, args: Args) -> Reply:
    """Handle PFMERGE: merge the source HyperLogLogs into the destination, creating it if needed."""
    key = args[1]
    try:
        highest, dense = _merge_registers(ctx, args[1:])
    except hll.CorruptedError:
        raise CommandError(CORRUPTED) from None
    buffer = lookup_for_write(ctx, key)
    if buffer is None:
        buffer = hll.create_empty()
        ctx.set(key, buffer)
    _store_registers(buffer, highest, dense, ctx.config.hll_sparse_max_bytes)
    ctx.modified("pfadd", key)
    return OK
