"""HyperLogLog commands (https://redis.io/docs/data-types/probabilistic/hyperloglogs/)."""

from __future__ import annotations

from hashslot.node.native.choice import prefer_native
from hashslot.node.protocol.errors import WRONG_TYPE, CommandError
from hashslot.node.protocol.registry import KEY_INSERT, Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context
from hashslot.node.types.probabilistic import hyperloglog as hll
from hashslot.node.types.string import STRING_TYPES, StringValue, to_buffer
from hashslot.node.types.string_snapshot import before_overwrite

add_all = prefer_native("add_all", hll.add_all)

group = CommandGroup("hyperloglog")

SELF_TEST_ELEMENTS = 1000

_NOT_A_HYPERLOGLOG = "WRONGTYPE Key is not a valid HyperLogLog string value."
_CORRUPTED = "INVALIDOBJ Corrupted HLL object detected"


def _check_hyperloglog(value: StringValue | None) -> bytes | bytearray | None:
    """Return `value` unchanged after checking that it is a valid HyperLogLog string. None (a missing key) also passes.

    Raises: CommandError for any other value.
    """
    if value is None:
        return None
    if type(value) not in STRING_TYPES:
        raise CommandError(WRONG_TYPE)
    if isinstance(value, int) or not hll.is_valid(value):
        raise CommandError(_NOT_A_HYPERLOGLOG)
    return value


def _lookup_for_write(ctx: Context, key: bytes) -> bytearray | None:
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
    buffer = _lookup_for_write(ctx, key)
    updated = 0
    if buffer is None:
        buffer = hll.create_empty()
        ctx.set(key, buffer)
        updated = 1
    sparse_max = ctx.config.hll_sparse_max_bytes
    original = bytes(buffer) if hll.is_sparse(buffer) else None
    try:
        updated += add_all(buffer, args[2:], sparse_max)
    except hll.CorruptedError:
        buffer[:] = original or buffer  # A failed command is not propagated, so it must not keep its earlier elements.
        raise CommandError(_CORRUPTED) from None
    if not updated:
        return 0
    hll.invalidate_cached_count(buffer)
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
        return _count_and_cache(ctx, args[1]) if len(args) == 2 else hll.count_registers(_merge_registers(ctx, args[1:])[0])
    except hll.CorruptedError:
        raise CommandError(_CORRUPTED) from None


def _count_and_cache(ctx: Context, key: bytes) -> int:
    """Return the estimated cardinality of the HyperLogLog at `key` (0 if missing), and cache it in the stored value.

    Updating the cache counts as a write and is propagated, although PFCOUNT is a read-only command.
    """
    if _check_hyperloglog(ctx.read(key)) is None:
        return 0
    buffer = _lookup_for_write(ctx, key)
    assert buffer is not None
    cached = hll.get_cached_count(buffer)
    if cached is not None:
        return cached
    count = hll.count(buffer)
    hll.set_cached_count(buffer, count)
    ctx.dirty += 1
    ctx.node.watches.on_key_changed(ctx.database, "", key)  # no keyspace notification, but WATCH sees a change
    return count


def _merge_registers(ctx: Context, keys: Args) -> tuple[bytes, bool]:
    """Return the maximum of each register over the HyperLogLogs at `keys`, and whether any of them is dense."""
    highest = bytes(hll.REGISTERS)
    dense = False
    for key in keys:
        text = _check_hyperloglog(ctx.read(key))
        if text is not None:
            dense = dense or not hll.is_sparse(text)
            highest = hll.max_registers(highest, hll.decode_registers(text))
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
        buffer = _lookup_for_write(ctx, key)
        if buffer is None:
            buffer = hll.create_empty()
            ctx.set(key, buffer)
        if dense:
            hll.to_dense(buffer)
        hll.merge_registers(buffer, highest, ctx.config.hll_sparse_max_bytes)
    except hll.CorruptedError:
        raise CommandError(_CORRUPTED) from None
    hll.invalidate_cached_count(buffer)
    ctx.modified("pfadd", key)
    return OK


# Debugging ------------------------------------------------------------------------------------------------------------


@group.command(
    "PFDEBUG subcommand key",
    arity=3,
    flags=Flag.WRITE | Flag.DENYOOM | Flag.ADMIN,
    keys=(KeySpec("RW access", begin=2),),
    since="2.8.9",
    summary="Inspects or converts the encoding of a HyperLogLog. Intended for tests.",
    complexity="N/A",
)
def pfdebug(ctx: Context, args: Args) -> Reply:
    """Handle PFDEBUG: inspect or convert the internal representation of a HyperLogLog.

    ENCODING replies with "sparse" or "dense", and DECODE with the sparse opcodes. GETREG and TODENSE convert the value
    to the dense encoding; GETREG then replies with the registers, and TODENSE with 1 if the value was sparse, else 0.
    """
    key = args[2]
    buffer = _lookup_for_write(ctx, key)
    if buffer is None:
        raise CommandError("ERR The specified key does not exist")
    subcommand = args[1].upper()
    if subcommand == b"ENCODING":
        return "sparse" if hll.is_sparse(buffer) else "dense"
    if subcommand == b"DECODE":
        if not hll.is_sparse(buffer):
            raise CommandError("ERR HLL encoding is not sparse")
        return b" ".join([_format_opcode(*run) for run in hll.decode_opcodes(buffer)])
    if subcommand not in (b"GETREG", b"TODENSE"):
        raise CommandError(f"ERR Unknown PFDEBUG subcommand '{args[1].decode('utf-8', 'surrogateescape')}'")
    converted = hll.is_sparse(buffer)
    if converted:
        try:
            hll.to_dense(buffer)
        except hll.CorruptedError:
            raise CommandError(_CORRUPTED) from None
        ctx.dirty += 1
    return list(hll.decode_registers(buffer)) if subcommand == b"GETREG" else int(converted)


def _format_opcode(size: int, length: int, value: int) -> bytes:
    """Format one opcode of the sparse encoding for PFDEBUG DECODE.

    The opcode takes `size` bytes and describes a run of `length` registers that hold `value`.
    """
    if value:
        return b"v:%d,%d" % (value, length)
    return b"Z:%d" % length if size == 2 else b"z:%d" % length


@group.command(
    "PFSELFTEST",
    arity=1,
    flags=Flag.ADMIN,
    since="2.8.9",
    summary="Checks that HyperLogLog estimates are accurate and that the sparse and dense encodings agree.",
    complexity="N/A",
)
def pfselftest(ctx: Context, args: Args) -> Reply:
    """Handle PFSELFTEST: test the HyperLogLog implementation on sample data, and reply OK or with a TESTFAILED error.

    The sparse and dense encodings must agree, and the estimate must be within six standard errors.
    """
    sparse, dense = hll.create_empty(), hll.create_empty()
    hll.to_dense(dense)
    for number in range(1, SELF_TEST_ELEMENTS + 1):
        element = b"%d" % number
        hll.add(sparse, element, 1 << 20)
        hll.add(dense, element, 0)
        if number in (1, 10, 100, 1000) and abs(hll.count(dense) - number) > 6 * 0.0082 * number:
            raise CommandError(f"TESTFAILED Too big error. card:{number}")
    if hll.decode_registers(sparse) != hll.decode_registers(dense) or hll.count(sparse) != hll.count(dense):
        raise CommandError("TESTFAILED dense/sparse disagree")
    return OK
