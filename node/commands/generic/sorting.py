"""Commands: SORT and SORT_RO (https://redis.io/commands/sort/).

In a cluster a BY or GET pattern is taken only when its keys are in the slot of the key that is sorted: when the pattern
has a hash tag before the first "*", as from Redis 7.4 on.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from hashslot.cluster.slots import key_slot
from hashslot.node.commands.arguments import parse_integer
from hashslot.node.engine.client import SlowPathFlags
from hashslot.node.engine.context import Context
from hashslot.node.engine.errors import SYNTAX, WRONG_TYPE, CommandError
from hashslot.node.engine.registry import Args, CommandGroup, Flag, KeySpec
from hashslot.node.engine.resp import Reply
from hashslot.node.text.numbers import parse_double
from hashslot.node.types.hash import Hash
from hashslot.node.types.list import List
from hashslot.node.types.set import Set
from hashslot.node.types.string import STRING_TYPES, to_bytes
from hashslot.node.types.zset import ZSet

group = CommandGroup("generic")

_SPACES = b" \t\n\v\f\r"
_SMALLEST_NORMAL = 2.2250738585072014e-308
_NOT_NUMBERS = "ERR One or more scores can't be converted into double"
_OPTION_ARITY = {b"LIMIT": 2, b"GET": 1, b"BY": 1}


# What is asked for ----------------------------------------------------------------------------------------------------


class _SortOptions:
    """What stands behind SORT's key. by: the pattern behind BY. plain: BY has no "*", so nothing is to be sorted."""

    __slots__ = ("alpha", "by", "count", "descending", "gets", "skip_sort", "start", "store")

    def __init__(self, ctx: Context, args: Args, *, allow_store: bool) -> None:
        """CommandError for the first argument that is wrong. stores: STORE is an option (not of SORT_RO)."""
        self.by: bytes | None = None
        self.store: bytes | None = None
        self.gets: list[bytes] = []
        self.alpha = self.descending = self.skip_sort = False
        self.start, self.count = 0, -1
        at, size = 2, len(args)
        while at < size:
            word = args[at].upper()
            left = size - at - 1
            if word == b"ASC" or word == b"DESC":
                self.descending = word == b"DESC"
            elif word == b"ALPHA":
                self.alpha = True
            elif word == b"LIMIT" and left >= 2:
                self.start, self.count = parse_integer(args[at + 1]), parse_integer(args[at + 2])
                at += 2
            elif word == b"STORE" and allow_store and left:
                at += 1
                self.store = args[at]
            elif word == b"BY" and left:
                at += 1
                self._set_by_pattern(ctx, args[at], args)
            elif word == b"GET" and left:
                at += 1
                _check_pattern(ctx, args[at], args, "GET")
                self.gets.append(args[at])
            else:
                raise CommandError(SYNTAX)
            at += 1

    def _set_by_pattern(self, ctx: Context, pattern: bytes, args: Args) -> None:
        self.by = pattern
        if b"*" not in pattern.partition(b"\0")[0]:
            self.skip_sort = True
        else:
            _check_pattern(ctx, pattern, args, "BY")

    def get_limit_slice(self, size: int) -> slice:
        """The part of `size` sorted elements that LIMIT leaves."""
        start = min(max(self.start, 0), size)
        return slice(start, size if self.count < 0 else min(start + self.count, size))


def _check_pattern(ctx: Context, pattern: bytes, args: Args, option: str) -> None:
    """CommandError in a cluster when keys formed by the pattern may be in another slot than the key, and for a user who may
    not read every key."""
    if ctx.node.clustered and pattern != b"#":
        slot = _find_pattern_slot(pattern)
        if slot is None or slot != key_slot(args[1]):
            raise CommandError(
                f"ERR {option} option of SORT denied in Cluster mode when keys formed by the pattern may be in different "
                "slots."
            )
    if ctx.client.slow_path_flags & SlowPathFlags.RESTRICTED and not ctx.node.users.can_read_all_keys(ctx.client, args):
        raise CommandError(f"ERR {option} option of SORT denied due to insufficient ACL permissions.")


def _find_pattern_slot(pattern: bytes) -> int | None:
    """The slot of every key that a pattern can form; None when there may be several."""
    tag_at = None
    for at, byte in enumerate(pattern):
        if byte in b"*?[\\":
            return None
        if byte == 123 and tag_at is None:
            tag_at = at
        elif byte == 125 and tag_at is not None and at != tag_at + 1:
            break
    return key_slot(pattern)


# Looking up -----------------------------------------------------------------------------------------------------------


def _build_pattern_lookup(ctx: Context, pattern: bytes) -> Callable[[bytes], bytes | None]:
    """What finds the value that a pattern names for an element: of a string, or with "->field" of a hash."""
    text = pattern.partition(b"\0")[0]
    if text == b"#":
        return lambda element: element
    star = text.find(b"*")
    if star < 0:
        return lambda element: None
    arrow = text.find(b"->", star + 1)
    field: bytes | None = None
    end = len(pattern)
    if arrow >= 0 and arrow + 2 < len(text):
        field = pattern[arrow + 2 :]
        end = arrow
    before, behind = pattern[:star], pattern[star + 1 : end]

    def find(element: bytes) -> bytes | None:
        value = ctx.read(before + element + behind)
        if field is not None:
            return value.get(field) if type(value) is Hash else None
        return to_bytes(value) if value is not None and type(value) in STRING_TYPES else None

    return find


def _list_elements(ctx: Context, value: object) -> list[bytes]:
    """The elements of a collection in their own order. CommandError for a value that is none."""
    if value is None:
        return []
    if isinstance(value, List):
        return value.elements()
    if isinstance(value, Set):
        return value.members()
    if isinstance(value, ZSet):
        value.convert_to_skiplist()  # as Redis does: OBJECT ENCODING tells
        return list(value.list_ascending()[0])
    raise CommandError(WRONG_TYPE)


# Sorting --------------------------------------------------------------------------------------------------------------


def _parse_weight(text: bytes) -> float:
    """A weight, as C's `strtod` reads it up to the first zero byte. CommandError when it is none."""
    text = text.partition(b"\0")[0].lstrip(_SPACES)
    if not text:
        return 0.0
    number = parse_double(text)
    if number is None or 0 < abs(number) < _SMALLEST_NORMAL:
        raise CommandError(_NOT_NUMBERS)
    return number


def _sort_elements(
    ctx: Context, elements: list[bytes], options: _SortOptions, by: bytes | None, *, alpha: bool
) -> list[bytes]:
    """The elements in the order asked for."""
    if not alpha:
        weights = elements if by is None else list(map(_build_pattern_lookup(ctx, by), elements))
        numbers = [0.0 if weight is None else _parse_weight(weight) for weight in weights]
        pairs = sorted(zip(numbers, elements, strict=True), reverse=options.descending)
        return [element for _, element in pairs]
    if by is None:
        return sorted(elements, reverse=options.descending)
    find = _build_pattern_lookup(ctx, by)
    # An element without a weight comes before all that have one; the empty text is one.
    found = [find(element) for element in elements]
    keyed = sorted(
        zip(found, elements, strict=True),
        key=lambda pair: (pair[0] is not None, pair[0] or b""),
        reverse=options.descending,
    )
    return [element for _, element in keyed]


def _run_sort(ctx: Context, args: Args, options: _SortOptions) -> Sequence[bytes | None]:
    """The elements, or what GET asks for each, of the part that LIMIT leaves."""
    value = ctx.read(args[1])
    elements = _list_elements(ctx, value)
    if options.skip_sort and not (isinstance(value, Set) and options.store is not None):
        if options.descending and not isinstance(value, Set):
            elements.reverse()
    elif options.skip_sort:
        # What is stored must not depend on the order that a set happens to have.
        elements = _sort_elements(ctx, elements, options, None, alpha=True)
    else:
        elements = _sort_elements(ctx, elements, options, options.by, alpha=options.alpha)
    elements = elements[options.get_limit_slice(len(elements))]
    if not options.gets:
        return elements
    finders = [_build_pattern_lookup(ctx, pattern) for pattern in options.gets]
    return [find(element) for element in elements for find in finders]


def _find_sort_keys(args: Args) -> list[int]:
    """The key, and the last key behind STORE."""
    stored: list[int] = []
    at = 2
    while at < len(args):
        word = args[at].upper()
        if word == b"STORE" and at + 1 < len(args):
            stored = [at + 1]
        at += 1 + _OPTION_ARITY.get(word, 0)
    return [1, *stored]


_COMPLEXITY = "O(N+M*log(M)) to sort N elements and return M; O(N) if they are not sorted."
_KEY_SORTED = KeySpec("RO access")
_KEYS_BY_PATTERN = KeySpec(
    "RO access",
    unknown=True,
    notes="Keys that BY and GET read. They follow from the elements, so the request does not show them: 'unknown'",
)
_KEY_STORED = KeySpec(
    "OW update",
    unknown=True,
    notes="The key that STORE writes. The word may stand anywhere among the options: 'unknown'",
)


@group.command(
    "SORT key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC | DESC] [ALPHA] [STORE destination]",
    arity=-2,
    flags=Flag.WRITE | Flag.DENYOOM,
    keys=(_KEY_SORTED, _KEYS_BY_PATTERN, _KEY_STORED),
    acl=("list", "set", "sortedset", "dangerous"),
    since="1.0.0",
    summary="Puts the elements of a list, a set or a sorted set in order; STORE keeps the result in a key.",
    complexity=_COMPLEXITY,
    find_keys=_find_sort_keys,
)
def sort(ctx: Context, args: Args) -> Reply:
    options = _SortOptions(ctx, args, allow_store=True)
    found = _run_sort(ctx, args, options)
    target = options.store
    if target is None:
        return list(found)
    if found:
        stored = List()
        stored.push([text or b"" for text in found], False, ctx.node.config)
        ctx.set(target, stored)
        ctx.modified("sortstore", target)
        ctx.dirty += len(found) - 1
    elif ctx.delete(target):
        ctx.modified("del", target)
    return len(found)


@group.command(
    "SORT_RO key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC | DESC] [ALPHA]",
    arity=-2,
    flags=Flag.READONLY,
    keys=(_KEY_SORTED, _KEYS_BY_PATTERN),
    acl=("list", "set", "sortedset", "dangerous"),
    since="7.0.0",
    summary="Does what SORT does, but can not store the result.",
    complexity=_COMPLEXITY,
    find_keys=lambda args: [1],
)
def sort_ro(ctx: Context, args: Args) -> Reply:
    return list(_run_sort(ctx, args, _SortOptions(ctx, args, allow_store=False)))
