"""SORT and SORT_RO (https://redis.io/commands/sort/).

As in Redis 7.4 and later, cluster mode accepts a BY or GET pattern only if it has a hash tag before its first `*` that
puts all its keys in the slot of the sorted key.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from heapq import nlargest, nsmallest
from operator import itemgetter

from hashslot.cluster.slots import key_slot
from hashslot.node.base.version import Releases, is_later
from hashslot.node.commands.arguments import parse_integer
from hashslot.node.engine.emulation import get_client_version
from hashslot.node.kernels.elements import parse_normal_doubles
from hashslot.node.kernels.scalars import parse_double
from hashslot.node.keyspace.database import find_pattern_slot
from hashslot.node.protocol.changes import NewRule
from hashslot.node.protocol.errors import SYNTAX, WRONG_TYPE, CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.repeats import FREE_USES, RepeatCounter, check_repeated_bytes
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.context import Context
from hashslot.node.types.hash import Hash
from hashslot.node.types.list import List
from hashslot.node.types.set import Set
from hashslot.node.types.string import STRING_TYPES, to_bytes
from hashslot.node.types.zset import ZSet

group = CommandGroup("generic")

_SPACES = b" \t\n\v\f\r"
_SMALLEST_NORMAL = 2.2250738585072014e-308
_RESULT_BYTES = 32
"""What any result of GET counts toward the limit on repeated data, so that short ones need not be counted one by one."""
_PARTIAL_SORT_RATIO = 64
"""A heap is faster than sorting if there are this many times more elements than LIMIT reaches."""
_NOT_NUMBERS = "ERR One or more scores can't be converted into double"
_OPTION_ARITY = {b"LIMIT": 2, b"GET": 1, b"BY": 1, b"STORE": 1}


# Options --------------------------------------------------------------------------------------------------------------


class _SortOptions:
    """The parsed options of SORT or SORT_RO. `skip_sort` is true if the BY pattern has no `*`, which disables sorting."""

    __slots__ = ("alpha", "by", "count", "descending", "gets", "skip_sort", "start", "store")

    def __init__(self, ctx: Context, args: Args, *, allow_store: bool) -> None:
        """Parse the options (BY, LIMIT, GET, ASC, DESC, ALPHA, STORE) of the SORT request `args` into attributes.

        STORE is a syntax error unless `allow_store` is true; it is false for SORT_RO.

        Raises: CommandError for the first invalid argument.
        """
        self.by: bytes | None = None
        self.store: bytes | None = None
        self.gets: list[bytes] = []
        self.alpha = self.descending = self.skip_sort = False
        self.start, self.count = 0, -1
        index, size = 2, len(args)
        while index < size:
            option = args[index].upper()
            remaining = size - index - 1
            if option == b"ASC" or option == b"DESC":
                self.descending = option == b"DESC"
            elif option == b"ALPHA":
                self.alpha = True
            elif option == b"LIMIT" and remaining >= 2:
                self.start, self.count = parse_integer(args[index + 1]), parse_integer(args[index + 2])
                index += 2
            elif option == b"STORE" and allow_store and remaining:
                index += 1
                self.store = args[index]
            elif option == b"BY" and remaining:
                index += 1
                self._set_by_pattern(ctx, args[index], args)
            elif option == b"GET" and remaining:
                index += 1
                _check_pattern(ctx, args[index], args, "GET")
                self.gets.append(args[index])
            else:
                raise CommandError(SYNTAX)
            index += 1

    def _set_by_pattern(self, ctx: Context, pattern: bytes, args: Args) -> None:
        """Store SORT's BY `pattern`. A pattern without `*` turns sorting off.

        Raises: CommandError if the pattern has a `*` and the cluster's slot rules or the client's ACL forbid it.
        """
        self.by = pattern
        if b"*" not in pattern.partition(b"\0")[0]:
            self.skip_sort = True
        else:
            _check_pattern(ctx, pattern, args, "BY")

    def get_limit_slice(self, size: int) -> slice:
        """Return the slice of `size` sorted elements that LIMIT selects."""
        start = min(max(self.start, 0), size)
        return slice(start, size if self.count < 0 else min(start + self.count, size))


def _check_pattern(ctx: Context, pattern: bytes, args: Args, option: str) -> None:
    """Raise CommandError if the client may not use `pattern` as the argument of SORT's `option` ("BY" or "GET").

    A pattern is refused if, in cluster mode, the keys that it names may be in another slot than the sorted key
    `args[1]`, or if the ACL user cannot read all keys.
    """
    if ctx.database.clustered and is_later(_PATTERNS_IN_CLUSTER.since, get_client_version(ctx)):
        raise CommandError(f"ERR {option} option of SORT denied in Cluster mode.")
    if ctx.database.clustered and pattern != b"#":
        slot = find_pattern_slot(pattern)
        if slot is None or slot != key_slot(args[1]):
            raise CommandError(
                f"ERR {option} option of SORT denied in Cluster mode when keys formed by the pattern may be in different "
                "slots."
            )
    if ctx.client.slow_path_flags & SlowPathFlags.RESTRICTED and not ctx.node.users.can_read_all_keys(ctx.client, args):
        raise CommandError(f"ERR {option} option of SORT denied due to insufficient ACL permissions.")


# Lookups --------------------------------------------------------------------------------------------------------------


def _build_pattern_lookup(ctx: Context, pattern: bytes, repeats: RepeatCounter) -> Callable[[bytes], bytes | None]:
    """Return a function that takes an element being sorted and returns the value that SORT's BY or GET `pattern` names.

    The element replaces the `*` in `pattern` to form a key. The function returns that key's string, or a field of its
    hash if the pattern ends in `->field`, or None if there is no such value. The pattern `#` gives the element itself.
    It raises CommandError when `repeats` has counted too many uses of the same values.
    """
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
    prefix, suffix = pattern[:star], pattern[star + 1 : end]

    def find(element: bytes) -> bytes | None:
        """Return the string or hash field that the BY or GET pattern names when `element` replaces its `*`, or None."""
        key = prefix + element + suffix
        value = ctx.read(key)
        found: bytes | None
        if field is not None:
            found = value.get(field) if type(value) is Hash else None
        else:
            found = to_bytes(value) if value is not None and type(value) in STRING_TYPES else None
        if found is not None and len(found) > _RESULT_BYTES:
            repeats.add((key, field), len(found))
        return found

    return find


def _list_elements(ctx: Context, value: object) -> list[bytes]:
    """Return the elements of a list, set or sorted set in their stored order, or an empty list for None.

    Raises: CommandError (WRONGTYPE) for any other value.
    """
    if value is None:
        return []
    if isinstance(value, List):
        return value.elements()
    if isinstance(value, Set):
        return value.members()
    if isinstance(value, ZSet):
        value.convert_to_skiplist()  # Redis converts it too, which OBJECT ENCODING shows.
        return list(value.list_ascending()[0])
    raise CommandError(WRONG_TYPE)


# Sorting --------------------------------------------------------------------------------------------------------------


def _parse_weight(text: bytes) -> float:
    """Parse a sort weight as C's `strtod` does, up to the first NUL byte.

    Raises: CommandError if it is not a valid number.
    """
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
    """Return `elements` sorted by their own values, or by the values that the `by` pattern looks up for them.

    The values are compared as bytes if `alpha` is true, otherwise as numbers. `options` gives the direction. Elements
    beyond its LIMIT may be left out.
    """
    if not alpha:
        texts = elements
        if by is not None:
            texts = [text or b"0" for text in map(_build_pattern_lookup(ctx, by, RepeatCounter()), elements)]
        weights = parse_normal_doubles(texts) or map(_parse_weight, texts)
        pairs = zip(weights, elements, strict=True)
        wanted = options.get_limit_slice(len(elements)).stop
        if 0 < wanted * _PARTIAL_SORT_RATIO < len(elements):
            ordered = (nlargest if options.descending else nsmallest)(wanted, pairs)
        else:
            ordered = sorted(pairs, reverse=options.descending)
        return list(map(itemgetter(1), ordered))
    if by is None:
        return sorted(elements, reverse=options.descending)
    find = _build_pattern_lookup(ctx, by, RepeatCounter())
    # Elements without a weight sort first. An empty string counts as a weight.
    alpha_weights = [find(element) for element in elements]
    keyed = sorted(
        zip(alpha_weights, elements, strict=True),
        key=lambda pair: (pair[0] is not None, pair[0] or b""),
        reverse=options.descending,
    )
    return [element for _, element in keyed]


def _run_sort(ctx: Context, args: Args, options: _SortOptions) -> Sequence[bytes | None]:
    """Return the elements of the collection at `args[1]`, sorted and limited as the SORT `options` specify.

    With GET options, each element is replaced by the values that the GET patterns look up (None if missing). STORE is
    left to the caller.
    """
    value = ctx.read(args[1])
    elements = _list_elements(ctx, value)
    is_unordered = options.skip_sort and isinstance(value, Set)
    must_be_ordered = is_unordered and (options.store is not None or ctx.is_in_script)
    if options.skip_sort and not must_be_ordered:
        if options.descending and not is_unordered:
            elements.reverse()
    elif options.skip_sort:
        # A stored result, and what a script does with it, must not depend on the set's internal order.
        elements = _sort_elements(ctx, elements, options, None, alpha=True)
    else:
        if options.store is not None and options.alpha and isinstance(value, Set):
            elements.sort()  # Equal weights keep this order. The set's own differs between a primary and its replicas.
        elements = _sort_elements(ctx, elements, options, options.by, alpha=options.alpha)
    elements = elements[options.get_limit_slice(len(elements))]
    if not options.gets:
        return elements
    if len(options.gets) > FREE_USES:
        check_repeated_bytes((len(options.gets) - FREE_USES) * (sum(map(len, elements)) + _RESULT_BYTES * len(elements)))
    repeats = RepeatCounter()
    finders = [_build_pattern_lookup(ctx, pattern, repeats) for pattern in options.gets]
    return [find(element) for element in elements for find in finders]


def _find_sort_keys(args: Args) -> list[int]:
    """Return the argument indexes of SORT's keys: the sorted key and the destination of the last STORE option."""
    stored: list[int] = []
    index = 2
    while index < len(args):
        option = args[index].upper()
        if option == b"STORE" and index + 1 < len(args):
            stored = [index + 1]
        index += 1 + _OPTION_ARITY.get(option, 0)
    return [1, *stored]


_PATTERNS_IN_CLUSTER = NewRule(Releases("7.4.0", valkey="8.0.0"), "BY GET")
_COMPLEXITY = "O(N+M*log(M)) to sort N elements and return M; O(N) if they are not sorted."
_KEY_SORTED = KeySpec("RO access")
_KEYS_BY_PATTERN = KeySpec(
    "RO access",
    unknown=True,
    notes="The keys that BY and GET read depend on the elements, so they cannot be derived from the request.",
)
_KEY_STORED = KeySpec(
    "OW update",
    unknown=True,
    notes="The key that STORE writes has no fixed position, because STORE may appear anywhere among the options.",
)


@group.command(
    "SORT key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC | DESC] [ALPHA] [STORE destination]",
    arity=-2,
    flags=Flag.WRITE | Flag.DENYOOM,
    keys=(_KEY_SORTED, _KEYS_BY_PATTERN, _KEY_STORED),
    acl=("list", "set", "sortedset", "dangerous"),
    since="1.0.0",
    summary="Sorts the elements of a list, set or sorted set, and returns or stores the result.",
    complexity=_COMPLEXITY,
    changes=(_PATTERNS_IN_CLUSTER,),
    find_keys=_find_sort_keys,
)
def sort(ctx: Context, args: Args) -> Reply:
    options = _SortOptions(ctx, args, allow_store=True)
    results = _run_sort(ctx, args, options)
    target = options.store
    if target is None:
        return list(results)
    if results:
        stored = List()
        stored.push([text or b"" for text in results], False, ctx.config)
        ctx.set(target, stored)
        ctx.modified("sortstore", target)
        ctx.dirty += len(results) - 1
    elif ctx.delete(target):
        ctx.modified("del", target)
    return len(results)


@group.command(
    "SORT_RO key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC | DESC] [ALPHA]",
    arity=-2,
    flags=Flag.READONLY,
    keys=(_KEY_SORTED, _KEYS_BY_PATTERN),
    acl=("list", "set", "sortedset", "dangerous"),
    since="7.0.0",
    summary="Sorts like SORT, but cannot store the result.",
    complexity=_COMPLEXITY,
    changes=(_PATTERNS_IN_CLUSTER,),
    find_keys=lambda args: [1],
)
def sort_ro(ctx: Context, args: Args) -> Reply:
    """Handle SORT_RO: reply with the sorted elements as SORT does, but without accepting STORE."""
    return list(_run_sort(ctx, args, _SortOptions(ctx, args, allow_store=False)))
