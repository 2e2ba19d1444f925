"""PFDEBUG and PFSELFTEST, which are meant for tests."""

from hashslot.node.commands.hyperloglog.commands import CORRUPTED, lookup_for_write
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context
from hashslot.node.types.probabilistic import hyperloglog as hll

group = CommandGroup("hyperloglog")

SELF_TEST_ELEMENTS = 1000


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
    buffer = lookup_for_write(ctx, key)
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
            raise CommandError(CORRUPTED) from None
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
