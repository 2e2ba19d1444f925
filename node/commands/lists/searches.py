"""List commands that search: for an element (LPOS, LINSERT), or for the first non-empty list (LMPOP, BLMPOP)."""

from hashslot.node.commands.arguments import OptionReader, parse_integer, parse_integer_between, parse_timeout_ms
from hashslot.node.commands.lists.commands import parse_direction, record_pop
from hashslot.node.kernels.scalars import parse_int, to_upper
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import KEY_INSERT, KEY_READ, Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import NULL_ARRAY, Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import LONG_MAX
from hashslot.node.types.list import List

group = CommandGroup("list")

_RANK_ZERO = (
    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from"
    " the end of the list"
)


@group.command(
    "LPOS key element [RANK rank] [COUNT num-matches] [MAXLEN len]",
    arity=-3,
    flags=Flag.READONLY,
    keys=KEY_READ,
    since="6.0.6",
    summary="Finds the indexes at which an element occurs in a list.",
    complexity="O(N) for a list of N elements; a match near the start, or MAXLEN, ends the search early.",
)
def lpos(ctx: Context, args: Args) -> Reply:
    """Handle LPOS: reply with the index at which an element first occurs in a list, or nil if it does not occur.

    RANK selects a later occurrence, counted from the tail if negative. With COUNT, the reply is a list of indexes from
    that occurrence on.
    """
    rank = 1
    count: int | None = None
    max_comparisons = 0
    options = OptionReader(args, 3)
    for option in options:
        if option == b"RANK":
            rank = parse_integer_between(options.next_value(), -LONG_MAX, LONG_MAX)
            if rank == 0:
                raise CommandError(_RANK_ZERO)
        elif option == b"COUNT":
            count = parse_integer(options.next_value(), "ERR COUNT can't be negative", 0)
        elif option == b"MAXLEN":
            max_comparisons = parse_integer(options.next_value(), "ERR MAXLEN can't be negative", 0)
        else:
            raise CommandError(SYNTAX)
    list_value: List | None = ctx.read_as(args[1], List)
    if list_value is None:
        return None if count is None else []
    indexes = list_value.find_positions(args[2], rank, 1 if count is None else count, max_comparisons)
    if count is None:
        return indexes[0] if indexes else None
    return indexes


@group.command(
    "LINSERT key <BEFORE | AFTER> pivot element",
    arity=5,
    flags=Flag.WRITE | Flag.DENYOOM,
    keys=KEY_INSERT,
    since="2.2.0",
    summary="Inserts an element before or after the first occurrence of a pivot element.",
    complexity="O(N) for N elements before the pivot: O(1) near the head, O(N) near the tail.",
)
def linsert(ctx: Context, args: Args) -> Reply:
    """Handle LINSERT: insert an element before or after a pivot element.

    The reply is the new length, 0 if the key does not exist, or -1 if the pivot is not found.
    """
    key, side = args[1], to_upper(args[2])
    if side not in (b"BEFORE", b"AFTER"):
        raise CommandError(SYNTAX)
    list_value: List | None = ctx.write_as(key, List)
    if list_value is None:
        return 0
    list_value.prepare_to_add(args[4:], ctx.config)
    if not list_value.insert(args[3], args[4], side == b"AFTER"):
        return -1
    ctx.modified("linsert", key)
    return list_value.count


def parse_numkeys(args: Args, index: int) -> int:
    """Parse the `numkeys` argument at `args[index]`.

    Raises: CommandError if it is not a positive integer.
    """
    return parse_integer(args[index], "ERR numkeys should be greater than 0", low=1)


@group.command(
    "LMPOP numkeys key [key ...] <LEFT | RIGHT> [COUNT count]",
    arity=-4,
    flags=Flag.WRITE | Flag.MOVABLEKEYS,
    keys=(KeySpec("RW access delete", begin=1, count_at=0),),
    since="7.0.0",
    summary="Pops elements from the first non-empty list among the keys.",
    complexity="O(N+M) for N keys and M popped elements.",
)
def lmpop(ctx: Context, args: Args) -> Reply:
    """Handle LMPOP: pop from the first non-empty list among the keys. Reply with [key, elements], or nil
    if all are empty.
    """
    keys, head, count = _parse_lmpop_arguments(args, 1)
    for key in keys:
        list_value: List | None = ctx.write_as(key, List)
        if list_value is not None:
            return _pop_for_lmpop(ctx, key, list_value, head, count)
    return NULL_ARRAY


def _parse_lmpop_arguments(args: Args, index: int) -> tuple[list[bytes], bool, int]:
    """Parse the arguments of LMPOP or BLMPOP, from `numkeys` at `args[index]` on.

    Return the keys, whether to pop from the head, and the count.

    Raises: CommandError if an argument is invalid.
    """
    options = OptionReader(args, index + 1)
    keys = options.next_values(parse_numkeys(args, index))
    head = parse_direction(options.next_value())
    count = 0
    for option in options:
        if option != b"COUNT" or count:
            raise CommandError(SYNTAX)
        count = parse_int(options.next_value()) or 0
        if count < 1:
            raise CommandError("ERR count should be greater than 0")
    return keys, head, count or 1


def _pop_for_lmpop(ctx: Context, key: bytes, list_value: List, head: bool, count: int) -> Reply:
    """Pop up to `count` elements from `list_value`, stored at `key`, and return the LMPOP reply, [key, elements].

    Pops from the head if `head` is true, otherwise from the tail. Propagated as LPOP or RPOP.
    """
    values = list_value.pop_many(count, head, ctx.config)
    record_pop(ctx, key, list_value, head, len(values))
    ctx.hand_out()
    ctx.propagate(b"LPOP" if head else b"RPOP", key, len(values))
    return [key, values]


@group.command(
    "BLMPOP timeout numkeys key [key ...] <LEFT | RIGHT> [COUNT count]",
    arity=-5,
    flags=Flag.WRITE | Flag.BLOCKING | Flag.MOVABLEKEYS,
    keys=(KeySpec("RW access delete", begin=2, count_at=0),),
    since="7.0.0",
    summary="Works like LMPOP, but blocks while all the lists are empty.",
    complexity="O(N+M) for N keys and M popped elements.",
)
def blmpop(ctx: Context, args: Args) -> Reply:
    """Handle BLMPOP: pop from the first non-empty list as LMPOP does, and reply with [key, elements].

    If all the lists are empty, block the client until one has an element, or reply nil when the timeout ends.
    """
    wait_ms = parse_timeout_ms(args[1], ctx.now_ms)
    keys, head, count = _parse_lmpop_arguments(args, 2)
    for key in keys:
        list_value: List | None = ctx.write_as(key, List)
        if list_value is not None:
            return _pop_for_lmpop(ctx, key, list_value, head, count)
    return ctx.block(args, keys, List, wait_ms, NULL_ARRAY)
