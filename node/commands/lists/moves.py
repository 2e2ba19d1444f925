"""LMOVEM and BLMOVEM of Redis 8.10, which move several elements between lists at once.

They are propagated as a pop and a push, which replicas of every version can apply.
"""

from msgspec import Struct

from hashslot.node.commands.arguments import parse_integer, parse_timeout_ms
from hashslot.node.commands.lists.commands import KEYS_MOVE, parse_direction, record_pop
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag
from hashslot.node.protocol.resp import NULL_ARRAY, Reply
from hashslot.node.state.context import Context
from hashslot.node.types.list import List

group = CommandGroup("list")

_OPTIONS_SYNTAX = "[<COUNT count | EXACTLY exactly> <OBO | BULK>]"
_ELEMENTS_PER_PUSH = 1024
"""The most elements in one propagated command. A replica limits the number of arguments."""


class _Move(Struct):
    """A parsed LMOVEM or BLMOVEM request.

    Attributes:
        is_exact: Nothing moves unless the source has `count` elements.
        is_bulk: The elements keep their order. Otherwise they are pushed in the order in which they are popped.
    """

    source: bytes
    destination: bytes
    from_head: bool
    to_head: bool
    count: int = 1
    is_exact: bool = False
    is_bulk: bool = False


def _parse_move(args: Args, options: Args) -> _Move:
    """Parse the keys and directions in `args`, and the `options` at its end.

    Raises: CommandError if an argument is invalid.
    """
    move = _Move(args[1], args[2], parse_direction(args[3]), parse_direction(args[4]))
    if options:
        if len(options) != 3 or options[0].upper() not in (b"COUNT", b"EXACTLY"):
            raise CommandError(SYNTAX)
        move.count = parse_integer(options[1], "ERR count should be greater than 0", low=1)
        if options[2].upper() not in (b"OBO", b"BULK"):
            raise CommandError(SYNTAX)
        move.is_exact, move.is_bulk = options[0].upper() == b"EXACTLY", options[2].upper() == b"BULK"
    return move


def _move_elements(ctx: Context, move: _Move) -> list[bytes] | None:
    """Move elements between two lists as the parsed LMOVEM request `move` asks, and return them in destination order.

    Returns None if the source list is missing or has too few elements.
    """
    source = ctx.write_as(move.source, List)
    if source is None or (move.is_exact and source.count < move.count):
        return None
    destination, limits = ctx.write_as(move.destination, List), ctx.config
    values = source.pop_many(move.count, move.from_head, limits).to_list()
    if move.is_bulk and move.from_head == move.to_head:
        values.reverse()
    _propagate_move(ctx, move, values, is_whole_list=not source.count)
    if destination is None:
        destination = List()
        ctx.set(move.destination, destination)
    destination.push(values, move.to_head, limits)
    ctx.notify("lpush" if move.to_head else "rpush", move.destination)
    record_pop(ctx, move.source, source, move.from_head, len(values))
    return values[::-1] if move.to_head else values


def _propagate_move(ctx: Context, move: _Move, values: list[bytes], *, is_whole_list: bool) -> None:
    """Propagate a move of `values` between lists as LPOP or RPOP, and LPUSH or RPUSH. `values` are in push order."""
    pop = (b"LPOP" if move.from_head else b"RPOP", move.source, b"%d" % len(values))
    # Popping all elements first would delete the key with its TTL, so they are added at the other end beforehand.
    pushes_first, to_head = is_whole_list and move.source == move.destination, move.to_head
    if not pushes_first:
        ctx.propagate(*pop)
    elif to_head == move.from_head:
        values, to_head = values[::-1], not to_head
    for start in range(0, len(values), _ELEMENTS_PER_PUSH):
        ctx.propagate(b"LPUSH" if to_head else b"RPUSH", move.destination, *values[start : start + _ELEMENTS_PER_PUSH])
    if pushes_first:
        ctx.propagate(*pop)


@group.command(
    f"LMOVEM source destination <LEFT | RIGHT> <LEFT | RIGHT> {_OPTIONS_SYNTAX}",
    arity=-5,
    flags=Flag.WRITE | Flag.DENYOOM,
    keys=KEYS_MOVE,
    since="8.10.0",
    summary="Moves elements from one end of a list to one end of another: at most COUNT, or EXACTLY that many or none.",
    complexity="O(N) for N moved elements.",
)
def lmovem(ctx: Context, args: Args) -> Reply:
    """Handle LMOVEM: reply with the moved elements in their order in the destination, or with nil if none has moved."""
    return _move_elements(ctx, _parse_move(args, args[5:])) or NULL_ARRAY


@group.command(
    f"BLMOVEM source destination <LEFT | RIGHT> <LEFT | RIGHT> timeout {_OPTIONS_SYNTAX}",
    arity=-6,
    flags=Flag.WRITE | Flag.DENYOOM | Flag.BLOCKING,
    keys=KEYS_MOVE,
    since="8.10.0",
    summary="Works like LMOVEM, but blocks while the source list is empty, or shorter than EXACTLY.",
    complexity="O(N) for N moved elements.",
)
def blmovem(ctx: Context, args: Args) -> Reply:
    """Handle BLMOVEM: like LMOVEM, but block until the source has enough elements. None are reserved meanwhile."""
    move, wait_ms = _parse_move(args, args[6:]), parse_timeout_ms(args[5], ctx.now_ms)
    return _move_elements(ctx, move) or ctx.block(args, args[1:2], List, wait_ms, NULL_ARRAY)
