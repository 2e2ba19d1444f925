"""List commands (https://redis.io/docs/data-types/lists/). The blocking variants are in `blocking.py`."""

from __future__ import annotations

from hashslot.node.commands.arguments import OptionReader, parse_integer, parse_integer_between, parse_non_negative_integer
from hashslot.node.protocol.errors import NO_SUCH_KEY, OUT_OF_RANGE, SYNTAX, CommandError, arity_error
from hashslot.node.protocol.registry import (
    KEY_ACCESS_DELETE,
    KEY_DELETE,
    KEY_INSERT,
    KEY_METADATA,
    KEY_READ,
    KEY_UPDATE,
    Args,
    CommandGroup,
    Flag,
    KeySpec,
)
from hashslot.node.protocol.resp import NULL_ARRAY, OK, BulkStrings, Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import LONG_MAX, parse_int
from hashslot.node.types.list import List

group = CommandGroup("list")

_READ = Flag.READONLY
_WRITE = Flag.WRITE | Flag.DENYOOM
_FAST_WRITE = Flag.WRITE | Flag.DENYOOM | Flag.FAST
KEYS_MOVE = (KeySpec("RW access delete"), KeySpec("RW insert", begin=2))
KEYS_COUNTED = (KeySpec("RW access delete", begin=1, count_at=0),)
"""Key specs for `numkeys key [key ...]`, where elements are popped from the first non-empty list."""

_PUSH_COMPLEXITY = "O(1) for one element, O(N) for N."
_MULTIPLE_ELEMENTS_HISTORY = "Accepts more than one `element`."
_IS_HEAD_BY_DIRECTION = {b"LEFT": True, b"RIGHT": False}
_POP_EVENTS = {True: "lpop", False: "rpop"}
PUSH_EVENTS = {True: "lpush", False: "rpush"}
_RANK_ZERO = (
    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from"
    " the end of the list"
)


def parse_direction(text: bytes) -> bool:
    """Return True for LEFT (the head of a list) and False for RIGHT.

    Raises: CommandError for anything else.
    """
    head = _IS_HEAD_BY_DIRECTION.get(text.upper())
    if head is None:
        raise CommandError(SYNTAX)
    return head


def parse_numkeys(args: Args, index: int) -> int:
    """Parse the `numkeys` argument at `args[index]`.

    Raises: CommandError if it is not a positive integer.
    """
    return parse_integer(args[index], "ERR numkeys should be greater than 0", low=1)


def _execute_push(ctx: Context, args: Args, head: bool, create: bool = True) -> int:
    """Push `args[2:]` onto the head or tail of the list at `args[1]`, and return its length.

    If the key does not exist, create the list if `create` is set, otherwise return 0.
    """
    key = args[1]
    list_value = ctx.write_as(key, List)
    if list_value is None:
        if not create:
            return 0
        list_value = List()
        ctx.set(key, list_value)
    values = args[2:]
    list_value.push(values, head, ctx.config)
    ctx.dirty += len(values)
    ctx.notify(PUSH_EVENTS[head], key)
    return list_value.count


def record_pop(ctx: Context, key: bytes, list_value: List, head: bool, count: int) -> None:
    """Finish a pop of `count` elements from the head or tail of `list_value`, which is stored at `key`.

    Counts the changes, sends the "lpop" or "rpop" keyspace notification, and deletes the key if the list is now empty.
    """
    ctx.dirty += count
    ctx.notify(_POP_EVENTS[head], key)
    if not list_value.count or (list_value.fill is not None and len(list_value.blocks) == 1):
        _shrink_or_delete_list(ctx, key, list_value)


def _shrink_or_delete_list(ctx: Context, key: bytes, list_value: List) -> None:
    """After a removal, delete the key if the list is empty, or convert the list to a listpack if it is small enough."""
    if list_value.count:
        list_value.try_convert_to_listpack(ctx.config)
        return
    ctx.discard(key)
    ctx.notify("del", key)


def move_element(ctx: Context, source: bytes, destination: bytes, from_head: bool, to_head: bool) -> bytes | None:
    """Pop an element from the list at `source`, push it onto the list at `destination`, and return the element.

    `from_head` and `to_head` choose the head (true) or tail (false) of each list. The two keys may be the same. Return
    None if `source` does not exist.
    """
    source_list = ctx.write_as(source, List)
    if source_list is None:
        return None
    destination_list = ctx.write_as(destination, List)
    limits = ctx.config
    value = source_list.pop(from_head, limits)
    if destination_list is None:
        destination_list = List()
        ctx.set(destination, destination_list)
    destination_list.push([value], to_head, limits)
    ctx.notify(PUSH_EVENTS[to_head], destination)
    record_pop(ctx, source, source_list, from_head, 1)
    return value


# Pushing, popping and moving ------------------------------------------------------------------------------------------


@group.command(
    "LPUSH key element [element ...]",
    arity=-3,
    flags=_FAST_WRITE,
    keys=KEY_INSERT,
    since="1.0.0",
    summary="Pushes elements onto the head of a list, creating the list if needed.",
    complexity=_PUSH_COMPLEXITY,
    history=(("2.4.0", _MULTIPLE_ELEMENTS_HISTORY),),
)
def lpush(ctx: Context, args: Args) -> Reply:
    return _execute_push(ctx, args, True)


@group.command(
    "RPUSH key element [element ...]",
    arity=-3,
    flags=_FAST_WRITE,
    keys=KEY_INSERT,
    since="1.0.0",
    summary="Pushes elements onto the tail of a list, creating the list if needed.",
    complexity=_PUSH_COMPLEXITY,
    history=(("2.4.0", _MULTIPLE_ELEMENTS_HISTORY),),
)
def rpush(ctx: Context, args: Args) -> Reply:
    return _execute_push(ctx, args, False)


@group.command(
    "LPUSHX key element [element ...]",
    arity=-3,
    flags=_FAST_WRITE,
    keys=KEY_INSERT,
    since="2.2.0",
    summary="Pushes elements onto the head of a list, only if the list exists.",
    complexity=_PUSH_COMPLEXITY,
    history=(("4.0.0", _MULTIPLE_ELEMENTS_HISTORY),),
)
def lpushx(ctx: Context, args: Args) -> Reply:
    """Handle LPUSHX: like LPUSH, but if the key does not exist, reply with 0 instead of creating the list."""
    return _execute_push(ctx, args, True, create=False)


@group.command(
    "RPUSHX key element [element ...]",
    arity=-3,
    flags=_FAST_WRITE,
    keys=KEY_INSERT,
    since="2.2.0",
    summary="Pushes elements onto the tail of a list, only if the list exists.",
    complexity=_PUSH_COMPLEXITY,
    history=(("4.0.0", _MULTIPLE_ELEMENTS_HISTORY),),
)
def rpushx(ctx: Context, args: Args) -> Reply:
    """Handle RPUSHX: like RPUSH, but if the key does not exist, reply with 0 instead of creating the list."""
    return _execute_push(ctx, args, False, create=False)


@group.command(
    "LPOP key [count]",
    arity=-2,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_ACCESS_DELETE,
    since="1.0.0",
    summary="Pops one or more elements from the head of a list.",
    complexity="O(N) for N popped elements.",
    history=(("6.2.0", "Accepts `count`."),),
)
def lpop(ctx: Context, args: Args) -> Reply:
    return _execute_pop(ctx, args, True)


@group.command(
    "RPOP key [count]",
    arity=-2,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_ACCESS_DELETE,
    since="1.0.0",
    summary="Pops one or more elements from the tail of a list.",
    complexity="O(N) for N popped elements.",
    history=(("6.2.0", "Accepts `count`."),),
)
def rpop(ctx: Context, args: Args) -> Reply:
    return _execute_pop(ctx, args, False)


def _execute_pop(ctx: Context, args: Args, head: bool) -> Reply:
    """Run LPOP, or RPOP if `head` is false. Return the popped element, or a list of them if the request has a count.

    The reply is nil if the key does not exist.
    """
    key = args[1]
    if len(args) == 2:
        list_value = ctx.write_as(key, List)
        if list_value is None:
            return None
        value = list_value.pop(head, ctx.config)
        record_pop(ctx, key, list_value, head, 1)
        return value
    if len(args) > 3:
        raise arity_error("lpop" if head else "rpop")
    count = parse_non_negative_integer(args[2])
    list_value = ctx.write_as(key, List)
    if list_value is None:
        return NULL_ARRAY
    if not count:
        return []
    values = list_value.pop_many(count, head, ctx.config)
    record_pop(ctx, key, list_value, head, len(values))
    return values


@group.command(
    "LMPOP numkeys key [key ...] <LEFT | RIGHT> [COUNT count]",
    arity=-4,
    flags=Flag.WRITE | Flag.MOVABLEKEYS,
    keys=KEYS_COUNTED,
    since="7.0.0",
    summary="Pops elements from the first non-empty list among the keys.",
    complexity="O(N+M) for N keys and M popped elements.",
)
def lmpop(ctx: Context, args: Args) -> Reply:
    """Handle LMPOP: pop from the first non-empty list among the keys. Reply with [key, elements], or nil
    if all are empty.
    """
    keys, head, count = parse_lmpop_arguments(args, 1)
    for key in keys:
        list_value = ctx.write_as(key, List)
        if list_value is not None:
            return pop_for_lmpop(ctx, key, list_value, head, count)
    return NULL_ARRAY


def parse_lmpop_arguments(args: Args, index: int) -> tuple[list[bytes], bool, int]:
    """Parse the arguments of LMPOP or BLMPOP, from `numkeys` at `args[index]` on.

    Return the keys, whether to pop from the head, and the count.

    Raises: CommandError if an argument is invalid.
    """
    first = index + 1
    end = first + parse_numkeys(args, index)
    if end >= len(args):
        raise CommandError(SYNTAX)
    head = parse_direction(args[end])
    count = 0
    options = OptionReader(args, end + 1)
    for option in options:
        if option != b"COUNT" or count:
            raise CommandError(SYNTAX)
        count = parse_int(options.next_value()) or 0
        if count < 1:
            raise CommandError("ERR count should be greater than 0")
    return args[first:end], head, count or 1


def pop_for_lmpop(ctx: Context, key: bytes, list_value: List, head: bool, count: int) -> Reply:
    """Pop up to `count` elements from `list_value`, stored at `key`, and return the LMPOP reply, [key, elements].

    Pops from the head if `head` is true, otherwise from the tail. Propagated as LPOP or RPOP.
    """
    values = list_value.pop_many(count, head, ctx.config)
    record_pop(ctx, key, list_value, head, len(values))
    ctx.propagate(b"LPOP" if head else b"RPOP", key, b"%d" % len(values))
    return [key, values]


@group.command(
    "LMOVE source destination <LEFT | RIGHT> <LEFT | RIGHT>",
    arity=5,
    flags=_WRITE,
    keys=KEYS_MOVE,
    since="6.2.0",
    summary="Pops an element from one end of a list and pushes it onto one end of another.",
)
def lmove(ctx: Context, args: Args) -> Reply:
    """Handle LMOVE: pop an element from one end of a list, push it onto one end of another, and reply with it."""
    from_head = parse_direction(args[3])
    return move_element(ctx, args[1], args[2], from_head, parse_direction(args[4]))


@group.command(
    "RPOPLPUSH source destination",
    arity=3,
    flags=_WRITE,
    keys=KEYS_MOVE,
    since="1.2.0",
    summary="Pops the last element of a list and pushes it onto the head of another.",
    deprecated_since="6.2.0",
    replaced_by="`LMOVE` with the `RIGHT` and `LEFT` arguments",
)
def rpoplpush(ctx: Context, args: Args) -> Reply:
    """Handle RPOPLPUSH, the deprecated form of LMOVE RIGHT LEFT: move a list's last element to the head of another.

    The reply is the element, or nil if the source does not exist.
    """
    return move_element(ctx, args[1], args[2], False, True)


# Editing --------------------------------------------------------------------------------------------------------------


@group.command(
    "LSET key index element",
    arity=4,
    flags=_WRITE,
    keys=KEY_UPDATE,
    since="1.0.0",
    summary="Replaces the element at an index.",
    complexity="O(N) for a list of N elements, O(1) at either end.",
)
def lset(ctx: Context, args: Args) -> Reply:
    key = args[1]
    list_value = ctx.write_as(key, List)
    if list_value is None:
        raise CommandError(NO_SUCH_KEY)
    index = parse_integer(args[2])
    list_value.prepare_to_add(args[3:], ctx.config)
    if index < 0:
        index += list_value.count
    if not 0 <= index < list_value.count:
        raise CommandError(OUT_OF_RANGE)
    list_value.replace(index, args[3], ctx.config)
    ctx.modified("lset", key)
    return OK


@group.command(
    "LINSERT key <BEFORE | AFTER> pivot element",
    arity=5,
    flags=_WRITE,
    keys=KEY_INSERT,
    since="2.2.0",
    summary="Inserts an element before or after the first occurrence of a pivot element.",
    complexity="O(N) for N elements before the pivot: O(1) near the head, O(N) near the tail.",
)
def linsert(ctx: Context, args: Args) -> Reply:
    """Handle LINSERT: insert an element before or after a pivot element.

    The reply is the new length, 0 if the key does not exist, or -1 if the pivot is not found.
    """
    key, side = args[1], args[2].upper()
    if side not in (b"BEFORE", b"AFTER"):
        raise CommandError(SYNTAX)
    list_value = ctx.write_as(key, List)
    if list_value is None:
        return 0
    list_value.prepare_to_add(args[4:], ctx.config)
    if not list_value.insert(args[3], args[4], side == b"AFTER"):
        return -1
    ctx.modified("linsert", key)
    return list_value.count


@group.command(
    "LREM key count element",
    arity=4,
    flags=Flag.WRITE,
    keys=KEY_DELETE,
    since="1.0.0",
    summary="Removes occurrences of an element from a list: all of them, or a given number from either end.",
    complexity="O(N+M) for a list of N elements, M of which are removed.",
)
def lrem(ctx: Context, args: Args) -> Reply:
    key = args[1]
    count = parse_integer_between(args[2], -LONG_MAX, LONG_MAX)
    list_value = ctx.write_as(key, List)
    if list_value is None:
        return 0
    removed = list_value.remove(args[3], count, ctx.config)
    if removed:
        ctx.modified("lrem", key)
        ctx.dirty += removed - 1
        _shrink_or_delete_list(ctx, key, list_value)
    return removed


@group.command(
    "LTRIM key start stop",
    arity=4,
    flags=Flag.WRITE,
    keys=KEY_DELETE,
    since="1.0.0",
    summary="Trims a list to an inclusive range of indexes.",
    complexity="O(N) for N removed elements.",
)
def ltrim(ctx: Context, args: Args) -> Reply:
    key = args[1]
    start, stop = parse_integer(args[2]), parse_integer(args[3])
    list_value = ctx.write_as(key, List)
    if list_value is None:
        return OK
    size = list_value.count
    start = max(start + size, 0) if start < 0 else start
    stop = min(stop + size if stop < 0 else stop, size - 1)
    head_count, tail_count = (size, 0) if start > stop or start >= size else (start, size - 1 - stop)
    list_value.trim(head_count, tail_count, ctx.config)
    ctx.modified("ltrim", key)
    ctx.dirty += head_count + tail_count - 1
    _shrink_or_delete_list(ctx, key, list_value)
    return OK


# Reading --------------------------------------------------------------------------------------------------------------


@group.command(
    "LLEN key",
    arity=2,
    flags=Flag.READONLY | Flag.FAST,
    keys=KEY_METADATA,
    since="1.0.0",
    summary="Counts the elements of a list.",
)
def llen(ctx: Context, args: Args) -> Reply:
    list_value = ctx.read_as(args[1], List)
    return 0 if list_value is None else list_value.count


@group.command(
    "LINDEX key index",
    arity=3,
    flags=_READ,
    keys=KEY_READ,
    since="1.0.0",
    summary="Reads the list element at an index. -1 is the last element.",
    complexity="O(N) for N elements traversed, so O(1) at either end.",
)
def lindex(ctx: Context, args: Args) -> Reply:
    list_value = ctx.read_as(args[1], List)
    if list_value is None:
        return None
    index = parse_integer(args[2])
    if index < 0:
        index += list_value.count
    return list_value.get_element(index) if 0 <= index < list_value.count else None


@group.command(
    "LRANGE key start stop",
    arity=4,
    flags=_READ,
    keys=KEY_READ,
    since="1.0.0",
    summary="Reads the list elements in an inclusive range of indexes.",
    complexity="O(S+N) for N elements starting at distance S from the head, or from the nearer end of a long list.",
)
def lrange(ctx: Context, args: Args) -> Reply:
    """Handle LRANGE: reply with the list elements in an inclusive range of indexes."""
    start, stop = parse_integer(args[2]), parse_integer(args[3])
    list_value = ctx.read_as(args[1], List)
    if list_value is None:
        return []
    size = list_value.count
    if start < 0:
        start = max(start + size, 0)
    stop = min(stop + size if stop < 0 else stop, size - 1)
    return BulkStrings(list_value.range(start, stop))


@group.command(
    "LPOS key element [RANK rank] [COUNT num-matches] [MAXLEN len]",
    arity=-3,
    flags=_READ,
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
            count = _parse_non_negative(options.next_value(), "COUNT")
        elif option == b"MAXLEN":
            max_comparisons = _parse_non_negative(options.next_value(), "MAXLEN")
        else:
            raise CommandError(SYNTAX)
    list_value = ctx.read_as(args[1], List)
    if list_value is None:
        return None if count is None else []
    indexes = list_value.find_positions(args[2], rank, 1 if count is None else count, max_comparisons)
    if count is None:
        return indexes[0] if indexes else None
    return indexes


def _parse_non_negative(text: bytes, option: str) -> int:
    """Parse `text` as an integer of at least 0. Raises CommandError, which names `option`, if it is not one."""
    return parse_integer(text, f"ERR {option} can't be negative", low=0)
