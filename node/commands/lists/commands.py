"""List commands (https://redis.io/docs/data-types/lists/).

A blocking handler that finds no element returns `ctx.block(...)` and is run again when a key changes: see
`node/clients/blocking.py`. It is propagated as its non-blocking equivalent. The rarer commands are
in `searches.py` and `moves.py`.
"""

from hashslot.node.commands.arguments import (
    parse_integer,
    parse_integer_between,
    parse_non_negative_integer,
    parse_timeout_ms,
)
from hashslot.node.kernels.scalars import to_upper
from hashslot.node.native.compiled_modules import Int64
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
from hashslot.node.protocol.resp import NULL_ARRAY, OK, Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import LONG_MAX
from hashslot.node.types.list import List

group = CommandGroup("list")

_READ = Flag.READONLY
_WRITE = Flag.WRITE | Flag.DENYOOM
_FAST_WRITE = Flag.WRITE | Flag.DENYOOM | Flag.FAST
_BLOCKING_WRITE = Flag.WRITE | Flag.BLOCKING
KEYS_MOVE = (KeySpec("RW access delete"), KeySpec("RW insert", begin=2))
_KEYS_BEFORE_TIMEOUT = (KeySpec("RW access delete", last=-2),)

_TIMEOUT_HISTORY = (("6.0.0", "`timeout` can be fractional."),)
_PUSH_COMPLEXITY = "O(1) for one element, O(N) for N."
_MULTIPLE_ELEMENTS_HISTORY = "Accepts more than one `element`."


def parse_direction(text: bytes) -> bool:
    """Return True for LEFT (the head of a list) and False for RIGHT.

    Raises: CommandError for anything else.
    """
    direction: bytes = to_upper(text)
    if direction != b"LEFT" and direction != b"RIGHT":
        raise CommandError(SYNTAX)
    return direction == b"LEFT"


def _execute_push(ctx: Context, args: Args, head: bool, create: bool) -> int:
    """Push `args[2:]` onto the head or tail of the list at `args[1]`, and return its length.

    If the key does not exist, create the list if `create` is set, otherwise return 0.
    """
    key = args[1]
    list_value: List | None = ctx.write_as(key, List)
    if list_value is None:
        if not create:
            return 0
        list_value = List()
        ctx.set(key, list_value)
    values = args[2:]
    list_value.push(values, head, ctx.config)
    ctx.dirty += len(values)
    ctx.notify("lpush" if head else "rpush", key)
    return list_value.count


def record_pop(ctx: Context, key: bytes, list_value: List, head: bool, count: int) -> None:
    """Finish a pop of `count` elements from the head or tail of `list_value`, which is stored at `key`.

    Counts the changes, sends the "lpop" or "rpop" keyspace notification, and deletes the key if the list is now empty.
    """
    ctx.dirty += count
    ctx.notify("lpop" if head else "rpop", key)
    _shrink_or_delete_list(ctx, key, list_value)


def _shrink_or_delete_list(ctx: Context, key: bytes, list_value: List) -> None:
    """After a removal, delete the key if the list is empty, or convert the list to a listpack if it is small enough."""
    if list_value.count:
        list_value.try_convert_to_listpack(ctx.config)
        return
    ctx.take(key)  # Unlike `discard`, this does not ask whether the value is slow to free.
    ctx.notify("del", key)


def _move_element(ctx: Context, source: bytes, destination: bytes, from_head: bool, to_head: bool) -> bytes | None:
    """Pop an element from the list at `source`, push it onto the list at `destination`, and return the element.

    `from_head` and `to_head` choose the head (true) or tail (false) of each list. The two keys may be the same. Return
    None if `source` does not exist.
    """
    source_list: List | None = ctx.write_as(source, List)
    if source_list is None:
        return None
    destination_list: List | None = ctx.write_as(destination, List)
    limits = ctx.config
    value = source_list.pop(from_head, limits)
    if destination_list is None:
        destination_list = List()
        ctx.set(destination, destination_list)
    destination_list.push([value], to_head, limits)
    ctx.notify("lpush" if to_head else "rpush", destination)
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
    return _execute_push(ctx, args, True, create=True)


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
    return _execute_push(ctx, args, False, create=True)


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
        list_value: List | None = ctx.write_as(key, List)
        if list_value is None:
            return None
        value = list_value.pop(head, ctx.config)
        record_pop(ctx, key, list_value, head, 1)
        ctx.hand_out()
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
    ctx.hand_out()
    return values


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
    return _move_element(ctx, args[1], args[2], from_head, parse_direction(args[4]))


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
    return _move_element(ctx, args[1], args[2], False, True)


# Blocking -------------------------------------------------------------------------------------------------------------


def _pop_or_block(ctx: Context, args: Args, head: bool) -> Reply:
    """Run BLPOP, or BRPOP if `head` is false: pop from the first non-empty list and return [key, element].

    If all the lists are empty, block the client until one has an element or the timeout ends.
    """
    wait_ms = parse_timeout_ms(args[-1], ctx.now_ms)
    keys = args[1:-1]
    for key in keys:
        list_value: List | None = ctx.write_as(key, List)
        if list_value is not None:
            value = list_value.pop(head, ctx.config)
            record_pop(ctx, key, list_value, head, 1)
            ctx.hand_out()
            ctx.propagate(b"LPOP" if head else b"RPOP", key)
            return [key, value]
    return ctx.block(args, keys, List, wait_ms, NULL_ARRAY)


@group.command(
    "BLPOP key [key ...] timeout",
    arity=-3,
    flags=_BLOCKING_WRITE,
    keys=_KEYS_BEFORE_TIMEOUT,
    since="2.0.0",
    summary="Pops from the head of the first non-empty list, blocking while all are empty.",
    complexity="O(N) for N keys.",
    history=_TIMEOUT_HISTORY,
)
def blpop(ctx: Context, args: Args) -> Reply:
    return _pop_or_block(ctx, args, True)


@group.command(
    "BRPOP key [key ...] timeout",
    arity=-3,
    flags=_BLOCKING_WRITE,
    keys=_KEYS_BEFORE_TIMEOUT,
    since="2.0.0",
    summary="Pops from the tail of the first non-empty list, blocking while all are empty.",
    complexity="O(N) for N keys.",
    history=_TIMEOUT_HISTORY,
)
def brpop(ctx: Context, args: Args) -> Reply:
    return _pop_or_block(ctx, args, False)


@group.command(
    "BLMOVE source destination <LEFT | RIGHT> <LEFT | RIGHT> timeout",
    arity=6,
    flags=_BLOCKING_WRITE | Flag.DENYOOM,
    keys=KEYS_MOVE,
    since="6.2.0",
    summary="Works like LMOVE, but blocks while the source list is empty.",
)
def blmove(ctx: Context, args: Args) -> Reply:
    """Handle BLMOVE: move an element between lists as LMOVE does, and reply with it.

    If the source is empty, block the client until it has an element, or reply nil when the timeout ends.
    """
    from_head, to_head = parse_direction(args[3]), parse_direction(args[4])
    wait_ms = parse_timeout_ms(args[5], ctx.now_ms)
    value = _move_element(ctx, args[1], args[2], from_head, to_head)
    if value is None:
        return ctx.block(args, args[1:2], List, wait_ms, None)
    ctx.propagate(b"LMOVE", args[1], args[2], args[3], args[4])
    return value


@group.command(
    "BRPOPLPUSH source destination timeout",
    arity=4,
    flags=_BLOCKING_WRITE | Flag.DENYOOM,
    keys=KEYS_MOVE,
    since="2.2.0",
    summary="Works like RPOPLPUSH, but blocks while the source list is empty.",
    history=_TIMEOUT_HISTORY,
    deprecated_since="6.2.0",
    replaced_by="`BLMOVE` with the `RIGHT` and `LEFT` arguments",
)
def brpoplpush(ctx: Context, args: Args) -> Reply:
    """Handle BRPOPLPUSH, the deprecated form of BLMOVE RIGHT LEFT: like RPOPLPUSH, but block while the source is empty."""
    wait_ms = parse_timeout_ms(args[3], ctx.now_ms)
    value = _move_element(ctx, args[1], args[2], False, True)
    if value is None:
        return ctx.block(args, args[1:2], List, wait_ms, None)
    ctx.propagate(b"RPOPLPUSH", args[1], args[2])
    return value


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
    list_value: List | None = ctx.write_as(key, List)
    if list_value is None:
        raise CommandError(NO_SUCH_KEY)
    index: Int64 = parse_integer(args[2])
    list_value.prepare_to_add(args[3:], ctx.config)
    if index < 0:
        index += list_value.count
    if not 0 <= index < list_value.count:
        raise CommandError(OUT_OF_RANGE)
    list_value.replace(index, args[3], ctx.config)
    ctx.modified("lset", key)
    return OK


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
    list_value: List | None = ctx.write_as(key, List)
    if list_value is None:
        return 0
    removed: Int64 = list_value.remove(args[3], count, ctx.config)
    if removed:
        ctx.modified("lrem", key)
        ctx.record_deletion()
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
    start: Int64 = parse_integer(args[2])
    stop: Int64 = parse_integer(args[3])
    list_value: List | None = ctx.write_as(key, List)
    if list_value is None:
        return OK
    size: Int64 = list_value.count
    start = max(start + size, 0) if start < 0 else start
    stop = min(stop + size if stop < 0 else stop, size - 1)
    head_count: Int64 = start if start <= stop else size
    tail_count: Int64 = size - 1 - stop if start <= stop else 0
    list_value.trim(head_count, tail_count, ctx.config)
    ctx.modified("ltrim", key)
    ctx.record_deletion()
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
    list_value: List | None = ctx.read_as(args[1], List)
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
    list_value: List | None = ctx.read_as(args[1], List)
    if list_value is None:
        return None
    index: Int64 = parse_integer(args[2])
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
    start: Int64 = parse_integer(args[2])
    stop: Int64 = parse_integer(args[3])
    list_value: List | None = ctx.read_as(args[1], List)
    if list_value is None:
        return []
    size: Int64 = list_value.count
    if start < 0:
        start = max(start + size, 0)
    stop = min(stop + size if stop < 0 else stop, size - 1)
    return list_value.read_range(start, stop + 1, False)
