"""Commands: lists, but those that wait (https://redis.io/docs/data-types/lists/)."""

from __future__ import annotations

from hashslot.node.commands.arguments import OptionReader, parse_integer, parse_integer_between, parse_non_negative_integer
from hashslot.node.engine.context import Context
from hashslot.node.engine.errors import NO_SUCH_KEY, OUT_OF_RANGE, SYNTAX, CommandError, arity_error
from hashslot.node.engine.registry import (
    KEY_ACCESS_DELETE,
    KEY_DELETE,
    KEY_INSERT,
    KEY_UPDATE,
    Args,
    CommandGroup,
    Flag,
    KeySpec,
)
from hashslot.node.engine.resp import NULL_ARRAY, OK, Reply
from hashslot.node.text.numbers import LONG_MAX, parse_int
from hashslot.node.types.list import List

group = CommandGroup("list")

_READ = Flag.READONLY
_WRITE = Flag.WRITE | Flag.DENYOOM
_FAST_WRITE = Flag.WRITE | Flag.DENYOOM | Flag.FAST
_KEYS_MOVE = (KeySpec("RW access delete"), KeySpec("RW insert", begin=2))
KEYS_COUNTED = (KeySpec("RW access delete", begin=1, count_at=0),)
"""numkeys, then so many keys, of the first of which elements are popped."""

_PUSH_COMPLEXITY = "O(1) for one element, O(N) for N."
_MULTIPLE_ELEMENTS_HISTORY = "Takes more than one `element`."
_IS_HEAD_BY_DIRECTION = {b"LEFT": True, b"RIGHT": False}
_POP_EVENTS = {True: "lpop", False: "rpop"}
_PUSH_EVENTS = {True: "lpush", False: "rpush"}


def parse_direction(text: bytes) -> bool:
    """Whether LEFT or RIGHT means the head. CommandError for any other word."""
    head = _IS_HEAD_BY_DIRECTION.get(text.upper())
    if head is None:
        raise CommandError(SYNTAX)
    return head


def parse_numkeys(args: Args, at: int) -> int:
    """The number of keys that stands at args[at], before the keys. CommandError when it is not a number above 0."""
    number = parse_int(args[at])
    if number is None or number < 1:
        raise CommandError("ERR numkeys should be greater than 0")
    return number


def _execute_push(ctx: Context, args: Args, head: bool, create: bool = True) -> int:
    """Add args[2:] to the list at args[1], made when there is none and `make` says so. Returns its length."""
    key = args[1]
    found = ctx.write_as(key, List)
    if found is None:
        if not create:
            return 0
        found = List()
        ctx.set(key, found)
    values = args[2:]
    found.push(values, head, ctx.node.config)
    ctx.dirty += len(values)
    if ctx.observers:
        ctx.node.notify_observers(ctx.database, _PUSH_EVENTS[head], key)
    return found.count


def record_pop(ctx: Context, key: bytes, found: List, head: bool, count: int) -> None:
    """`count` elements were taken from one end of the list at `key`: tell, and remove an empty list."""
    ctx.dirty += count
    if ctx.observers:
        ctx.node.notify_observers(ctx.database, _POP_EVENTS[head], key)
    if not found.count or (found.fill is not None and len(found.blocks) == 1):
        _shrink_or_delete_list(ctx, key, found)


def _shrink_or_delete_list(ctx: Context, key: bytes, found: List) -> None:
    """Elements are gone from the list at `key`: remove it when it is empty."""
    if found.count:
        found.try_convert_to_listpack(ctx.node.config)
        return
    ctx.discard(key)
    if ctx.observers:
        ctx.node.notify_observers(ctx.database, "del", key)


def move_element(ctx: Context, source: bytes, destination: bytes, from_head: bool, to_head: bool) -> bytes | None:
    """Move an element from one list to another or the same (LMOVE). None when there is no source."""
    taken_list = ctx.write_as(source, List)
    if taken_list is None:
        return None
    given_list = ctx.write_as(destination, List)
    limits = ctx.node.config
    value = taken_list.pop(from_head, limits)
    if given_list is None:
        given_list = List()
        ctx.set(destination, given_list)
    given_list.push([value], to_head, limits)
    if ctx.observers:
        ctx.node.notify_observers(ctx.database, _PUSH_EVENTS[to_head], destination)
    record_pop(ctx, source, taken_list, from_head, 1)
    return value


# Both ends ------------------------------------------------------------------------------------------------------------


@group.command(
    "LPUSH key element [element ...]",
    arity=-3,
    flags=_FAST_WRITE,
    keys=KEY_INSERT,
    since="1.0.0",
    summary="Puts elements at the head of a list, which is created if need be.",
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
    summary="Puts elements at the tail of a list, which is created if need be.",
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
    summary="Puts elements at the head of a list, if there is one.",
    complexity=_PUSH_COMPLEXITY,
    history=(("4.0.0", _MULTIPLE_ELEMENTS_HISTORY),),
)
def lpushx(ctx: Context, args: Args) -> Reply:
    return _execute_push(ctx, args, True, create=False)


@group.command(
    "RPUSHX key element [element ...]",
    arity=-3,
    flags=_FAST_WRITE,
    keys=KEY_INSERT,
    since="2.2.0",
    summary="Puts elements at the tail of a list, if there is one.",
    complexity=_PUSH_COMPLEXITY,
    history=(("4.0.0", _MULTIPLE_ELEMENTS_HISTORY),),
)
def rpushx(ctx: Context, args: Args) -> Reply:
    return _execute_push(ctx, args, False, create=False)


@group.command(
    "LPOP key [count]",
    arity=-2,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_ACCESS_DELETE,
    since="1.0.0",
    summary="Takes the first element, or several, out of a list.",
    complexity="O(N) for N elements taken.",
    history=(("6.2.0", "Takes `count`."),),
)
def lpop(ctx: Context, args: Args) -> Reply:
    return _execute_pop(ctx, args, True)


@group.command(
    "RPOP key [count]",
    arity=-2,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_ACCESS_DELETE,
    since="1.0.0",
    summary="Takes the last element, or several, out of a list.",
    complexity="O(N) for N elements taken.",
    history=(("6.2.0", "Takes `count`."),),
)
def rpop(ctx: Context, args: Args) -> Reply:
    return _execute_pop(ctx, args, False)


def _execute_pop(ctx: Context, args: Args, head: bool) -> Reply:
    key = args[1]
    if len(args) == 2:
        found = ctx.write_as(key, List)
        if found is None:
            return None
        value = found.pop(head, ctx.node.config)
        record_pop(ctx, key, found, head, 1)
        return value
    if len(args) > 3:
        raise arity_error("lpop" if head else "rpop")
    count = parse_non_negative_integer(args[2])
    found = ctx.write_as(key, List)
    if found is None:
        return NULL_ARRAY
    if not count:
        return []
    values = found.pop_many(count, head, ctx.node.config)
    record_pop(ctx, key, found, head, len(values))
    return values


@group.command(
    "LMPOP numkeys key [key ...] <LEFT | RIGHT> [COUNT count]",
    arity=-4,
    flags=Flag.WRITE | Flag.MOVABLEKEYS,
    keys=KEYS_COUNTED,
    since="7.0.0",
    summary="Takes elements out of the first list that is not empty.",
    complexity="O(N+M) for N keys and M elements taken.",
)
def lmpop(ctx: Context, args: Args) -> Reply:
    keys, head, count = parse_lmpop_arguments(args, 1)
    for key in keys:
        found = ctx.write_as(key, List)
        if found is not None:
            return pop_for_lmpop(ctx, key, found, head, count)
    return NULL_ARRAY


def parse_lmpop_arguments(args: Args, at: int) -> tuple[list[bytes], bool, int]:
    """Keys, whether LEFT, and COUNT of a request whose number of keys stands at args[at]. CommandError for bad ones."""
    first = at + 1
    end = first + parse_numkeys(args, at)
    if end >= len(args):
        raise CommandError(SYNTAX)
    head = parse_direction(args[end])
    count = 0
    options = OptionReader(args, end + 1)
    for word in options:
        if word != b"COUNT" or count:
            raise CommandError(SYNTAX)
        count = parse_int(options.next_value()) or 0
        if count < 1:
            raise CommandError("ERR count should be greater than 0")
    return args[first:end], head, count or 1


def pop_for_lmpop(ctx: Context, key: bytes, found: List, head: bool, count: int) -> Reply:
    """The reply of LMPOP, with elements taken from the list at `key`; told to replicas as LPOP or RPOP."""
    values = found.pop_many(count, head, ctx.node.config)
    record_pop(ctx, key, found, head, len(values))
    ctx.propagate(b"LPOP" if head else b"RPOP", key, b"%d" % len(values))
    return [key, values]


@group.command(
    "LMOVE source destination <LEFT | RIGHT> <LEFT | RIGHT>",
    arity=5,
    flags=_WRITE,
    keys=_KEYS_MOVE,
    since="6.2.0",
    summary="Takes an element from one end of a list and puts it at an end of another.",
)
def lmove(ctx: Context, args: Args) -> Reply:
    from_head = parse_direction(args[3])
    return move_element(ctx, args[1], args[2], from_head, parse_direction(args[4]))


@group.command(
    "RPOPLPUSH source destination",
    arity=3,
    flags=_WRITE,
    keys=_KEYS_MOVE,
    since="1.2.0",
    summary="Takes the last element of a list and puts it at the head of another.",
    deprecated_since="6.2.0",
    replaced_by="`LMOVE` with the `RIGHT` and `LEFT` arguments",
)
def rpoplpush(ctx: Context, args: Args) -> Reply:
    return move_element(ctx, args[1], args[2], False, True)


# Writing --------------------------------------------------------------------------------------------------------------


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
    found = ctx.write_as(key, List)
    if found is None:
        raise CommandError(NO_SUCH_KEY)
    index = parse_integer(args[2])
    found.prepare_to_add(args[3:], ctx.node.config)
    if index < 0:
        index += found.count
    if not 0 <= index < found.count:
        raise CommandError(OUT_OF_RANGE)
    found.replace(index, args[3], ctx.node.config)
    ctx.modified("lset", key)
    return OK


@group.command(
    "LINSERT key <BEFORE | AFTER> pivot element",
    arity=5,
    flags=_WRITE,
    keys=KEY_INSERT,
    since="2.2.0",
    summary="Puts an element next to the first one that equals the pivot.",
    complexity="O(N) for N elements before the pivot: O(1) near the head, O(N) near the tail.",
)
def linsert(ctx: Context, args: Args) -> Reply:
    key, place = args[1], args[2].upper()
    if place not in (b"BEFORE", b"AFTER"):
        raise CommandError(SYNTAX)
    found = ctx.write_as(key, List)
    if found is None:
        return 0
    found.prepare_to_add(args[4:], ctx.node.config)
    if not found.insert(args[3], args[4], place == b"AFTER"):
        return -1
    ctx.modified("linsert", key)
    return found.count


@group.command(
    "LREM key count element",
    arity=4,
    flags=Flag.WRITE,
    keys=KEY_DELETE,
    since="1.0.0",
    summary="Removes elements that equal the given one: all of them, or a number counted from either end.",
    complexity="O(N+M) for a list of N elements, M of which go.",
)
def lrem(ctx: Context, args: Args) -> Reply:
    key = args[1]
    count = parse_integer_between(args[2], -LONG_MAX, LONG_MAX)
    found = ctx.write_as(key, List)
    if found is None:
        return 0
    removed = found.remove(args[3], count, ctx.node.config)
    if removed:
        ctx.modified("lrem", key)
        ctx.dirty += removed - 1
        _shrink_or_delete_list(ctx, key, found)
    return removed


@group.command(
    "LTRIM key start stop",
    arity=4,
    flags=Flag.WRITE,
    keys=KEY_DELETE,
    since="1.0.0",
    summary="Keeps what lies between two positions of a list, and removes the rest.",
    complexity="O(N) for N elements that go.",
)
def ltrim(ctx: Context, args: Args) -> Reply:
    key = args[1]
    start, stop = parse_integer(args[2]), parse_integer(args[3])
    found = ctx.write_as(key, List)
    if found is None:
        return OK
    size = found.count
    start = max(start + size, 0) if start < 0 else start
    stop = min(stop + size if stop < 0 else stop, size - 1)
    before, behind = (size, 0) if start > stop or start >= size else (start, size - 1 - stop)
    found.trim(before, behind, ctx.node.config)
    ctx.modified("ltrim", key)
    ctx.dirty += before + behind - 1
    _shrink_or_delete_list(ctx, key, found)
    return OK
