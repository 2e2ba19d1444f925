"""BITOP: bitwise operations on whole strings. A shorter string counts as padded with zero bytes."""

from collections.abc import Sequence

from hashslot.node.commands.bitmaps.commands import lookup_bitmap
from hashslot.node.kernels.elements import AND, AND_NOT, OR, XOR, combine_bits
from hashslot.node.protocol.changes import NewOptions
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context

group = CommandGroup("bitmap")

_OPERATORS = {b"AND": AND, b"OR": OR, b"XOR": XOR, b"DIFF": AND_NOT}
"""The operations that apply one operator from left to right."""
_NEED_TWO_SOURCES = (b"DIFF", b"DIFF1", b"ANDOR")
_OPERATIONS = frozenset((*_OPERATORS, b"ANDOR", b"DIFF1", b"NOT", b"ONE"))
_CHUNK_BYTES = 1 << 18
"""ONE works on this many bytes at a time, because it needs a second buffer."""


def _reduce(operator: int, texts: Sequence[bytes | bytearray], size: int) -> bytearray:
    """Return the `size` bytes that result from applying `operator` to `texts` from left to right."""
    result = bytearray(texts[0])
    if len(result) < size:
        result += bytes(size - len(result))
    for text in texts[1:]:
        combine_bits(result, operator, text)
    return result


def _select_bits_set_once(texts: Sequence[bytes | bytearray], size: int) -> bytearray:
    """Return the `size` bytes whose bits are set in exactly one of `texts`."""
    seen, repeated = _reduce(OR, texts[:1], size), bytearray(size)
    for text in texts[1:]:
        combine_bits(repeated, OR, text)
        combine_bits(repeated, AND, seen)
        combine_bits(seen, OR, text)
    combine_bits(seen, AND_NOT, repeated)
    return seen


def _compute(operation: bytes, texts: Sequence[bytes | bytearray], size: int) -> bytearray:
    """Return the result of `operation` on `texts`, the longest of which has `size` bytes."""
    if operation in _OPERATORS:
        return _reduce(_OPERATORS[operation], texts, size)
    if operation == b"NOT":
        result = bytearray(b"\xff") * size
        combine_bits(result, XOR, texts[0])
    elif operation == b"ONE" and size <= _CHUNK_BYTES:
        result = _select_bits_set_once(texts, size)
    elif operation == b"ONE":
        result = bytearray(size)
        for start in range(0, size, _CHUNK_BYTES):
            stop = min(start + _CHUNK_BYTES, size)
            result[start:stop] = _select_bits_set_once([text[start:stop] for text in texts], stop - start)
    else:
        result = _reduce(OR, texts[1:], size)
        combine_bits(result, AND if operation == b"ANDOR" else AND_NOT, texts[0])
    return result


@group.command(
    "BITOP <AND | OR | XOR | NOT | DIFF | DIFF1 | ANDOR | ONE> destkey key [key ...]",
    arity=-4,
    flags=Flag.WRITE | Flag.DENYOOM,
    keys=(KeySpec("OW update", begin=2), KeySpec("RO access", begin=3, last=-1)),
    since="2.6.0",
    summary="Applies a bitwise operation to strings and stores the result in a key.",
    complexity="O(N)",
    history=(("8.2.0", "Accepts `DIFF`, `DIFF1`, `ANDOR` and `ONE`."),),
    changes=(NewOptions("8.2.0", "DIFF DIFF1 ANDOR ONE"),),
)
def bitop(ctx: Context, args: Args) -> Reply:
    """Handle BITOP: store the bitwise combination of the source strings at the destination, and reply with its length.

    An empty result deletes the destination.
    """
    operation, destination, keys = args[1].upper(), args[2], args[3:]
    if operation not in _OPERATIONS:
        raise CommandError(SYNTAX)
    if operation == b"NOT" and len(keys) != 1:
        raise CommandError("ERR BITOP NOT must be called with a single source key.")
    if len(keys) < 2 and operation in _NEED_TWO_SOURCES:
        raise CommandError(f"ERR BITOP {operation.decode()} must be called with at least two source keys.")
    texts = [lookup_bitmap(ctx, key) or b"" for key in keys]
    size = max(map(len, texts))
    if not size:
        if ctx.delete(destination):
            ctx.modified("del", destination)
        return 0
    ctx.set(destination, _compute(operation, texts, size))
    ctx.modified("set", destination)
    return size
