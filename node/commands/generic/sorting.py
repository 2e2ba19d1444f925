"""SORT and SORT_RO (https://redis.io/commands/sort/).

As in Redis 7.4 and later, cluster mode accepts a BY or GET pattern only if it has a hash tag before its first `*` that
puts all its keys in the slot of the sorted key.
"""

from functools import partial

from hashslot.cluster.slots import key_slot
from hashslot.node.base.version import Releases, is_later
from hashslot.node.commands.arguments import OptionReader
from hashslot.node.engine.emulation import get_client_version
from hashslot.node.kernels.buffers import LIST, SCORED, ElementBuffer, create_buffer
from hashslot.node.kernels.scalars import parse_double
from hashslot.node.keyspace.database import find_pattern_slot
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.protocol.changes import NewRule
from hashslot.node.protocol.errors import SYNTAX, WRONG_TYPE, CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.repeats import FREE_USES, RepeatCounter, check_repeated_bytes
from hashslot.node.protocol.resp import Reply, build_array
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.context import Context
from hashslot.node.types.hash import Hash
from hashslot.node.types.list import List
from hashslot.node.types.set import Set
from hashslot.node.types.string import is_string, to_bytes
from hashslot.node.types.zset import ZSet

group = CommandGroup("generic")

_SPACES = b" \t\n\v\f\r"
_SMALLEST_NORMAL = 2.2250738585072014e-308
_RESULT_BYTES = 32
"""What any result of GET counts toward the limit on repeated data, so that short ones need not be counted one by one."""
_NOT_NUMBERS = "ERR One or more scores can't be converted into double"
_OPTION_ARITY = {b"LIMIT": 2, b"GET": 1, b"BY": 1, b"STORE": 1}


# Options --------------------------------------------------------------------------------------------------------------


class _SortOptions:
    """The parsed options of SORT or SORT_RO. `skip_sort` is true if the BY pattern has no `*`, which disables sorting."""

    __slots__ = ("alpha", "by", "count", "descending", "gets", "skip_sort", "start", "store")

    def __init__(self, ctx: Context, args: Args, allow_store: bool) -> None:
        """Parse the options (BY, LIMIT, GET, ASC, DESC, ALPHA, STORE) of the SORT request `args` into attributes.

        STORE is a syntax error unless `allow_store` is true; it is false for SORT_RO.

        Raises: CommandError for the first invalid argument.
        """
        self.by: bytes | None = None
        self.store: bytes | None = None
        self.gets: list[bytes] = []
        self.alpha = self.descending = self.skip_sort = False
        self.start, self.count = 0, -1
        options = OptionReader(args, 2)
        option: bytes
        for option in options:
            if option in (b"ASC", b"DESC"):
                self.descending = option == b"DESC"
            elif option == b"ALPHA":
                self.alpha = True
            elif option == b"LIMIT" and options.count_remaining() >= 2:
                self.start = options.next_integer()
                self.count = options.next_integer()
            elif option == b"STORE" and allow_store:
                self.store = options.next_value()
            elif option == b"BY":
                self._set_by_pattern(ctx, options.next_value(), args)
            elif option == b"GET":
                self.gets.append(options.next_value())
                _check_pattern(ctx, self.gets[-1], args, "GET")
            else:
                raise CommandError(SYNTAX)

    def _set_by_pattern(self, ctx: Context, pattern: bytes, args: Args) -> None:
        """Store SORT's BY `pattern`. A pattern without `*` turns sorting off.

        Raises: CommandError if the pattern has a `*` and the cluster's slot rules or the client's ACL forbid it.
        """
        self.by = pattern
        if b"*" not in pattern.partition(b"\0")[0]:
            self.skip_sort = True
        else:
            _check_pattern(ctx, pattern, args, "BY")

    def apply_limit(self, size: int) -> tuple[int, int]:
        """Return the half-open range of indexes that LIMIT selects among `size` sorted elements."""
        start: Int64 = min(max(self.start, 0), size)
        return start, size if self.count < 0 else start + min(self.count, size - start)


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


class _Pattern:
    """The argument of BY or GET, which names a value for each element.

    The element replaces the `*` to form a key. The value is that key's string, or a field of its hash if the pattern ends
    in `->field`. The pattern `#` gives the element itself.
    """

    __slots__ = ("_field", "_is_element", "_prefix", "_repeats", "_suffix")

    def __init__(self, pattern: bytes, repeats: RepeatCounter) -> None:
        text = pattern.partition(b"\0")[0]
        star = text.find(b"*")
        arrow = text.find(b"->", star + 1)
        has_field = arrow >= 0 and arrow + 2 < len(text)
        self._is_element, self._repeats = text == b"#", repeats
        self._prefix = None if star < 0 else pattern[:star]
        self._suffix = pattern[star + 1 : arrow] if has_field else pattern[star + 1 :]
        self._field = pattern[arrow + 2 :] if has_field else None

    def find(self, ctx: Context, element: bytes) -> bytes | None:
        """Return the value for `element`, or None. Raises CommandError after too many uses of the same values."""
        if self._prefix is None:
            return element if self._is_element else None
        key = self._prefix + element + self._suffix if self._suffix else self._prefix + element
        value = ctx.read(key)
        found: bytes | None = None
        if self._field is not None:
            if type(value) is Hash:
                hash_value: Hash = value
                found = hash_value.get(self._field)
        elif value is not None and is_string(value):
            found = to_bytes(value)
        if found is not None and len(found) > _RESULT_BYTES:
            self._repeats.add((key, self._field), len(found))
        return found


def _read_stored_range(value: List | Set | ZSet, start: int, stop: int, reverse: bool) -> ElementBuffer:
    """Return the elements from index `start` up to `stop` of `value` in its own order, or the opposite one if it has one."""
    if isinstance(value, Set):
        members = create_buffer(LIST)
        value.read_page(members, None, stop)
        return _slice_elements(members, start, stop)
    if reverse:
        start, stop = len(value) - stop, len(value) - start
    if isinstance(value, List):
        return value.read_range(start, stop, reverse)
    return value.read_ranks(start, stop, False, reverse)


def _slice_elements(elements: ElementBuffer, start: int, stop: int) -> ElementBuffer:
    """Return those of `elements` from index `start` up to `stop`."""
    if stop - start == len(elements):
        return elements
    selected = create_buffer(LIST)
    index: Int64
    for index in range(start, stop):
        selected.copy_from(elements, index, 1.0)
    return selected


# Sorting --------------------------------------------------------------------------------------------------------------


def _parse_weight(text: bytes) -> float:
    """Parse a sort weight as C's `strtod` does, up to the first NUL byte.

    Raises: CommandError if it is not a valid number.
    """
    text = text.partition(b"\0")[0]
    if not text:
        return 0.0
    number = parse_double(text.lstrip(_SPACES))
    if number is None or 0 < abs(number) < _SMALLEST_NORMAL:
        raise CommandError(_NOT_NUMBERS)
    return number


def _weigh_elements(ctx: Context, elements: ElementBuffer, by: bytes | None) -> None:
    """Give `elements` the numbers to sort by as their scores: their own values, or those that `by` names."""
    weights = elements
    index: Int64
    if by is not None:
        pattern = _Pattern(by, RepeatCounter())
        weights = create_buffer(LIST)
        for index in range(len(elements)):
            weights.append(pattern.find(ctx, elements.get(index)) or b"0", 1.0)
    elements.add_scores()
    for index in range(len(elements)):
        weight: float = weights.parse_number(index)
        elements.set_score(index, weight if weight == weight else _parse_weight(weights.get(index)))


def _sort_by_texts(ctx: Context, elements: ElementBuffer, by: bytes, descending: bool) -> ElementBuffer:
    """Return `elements` in the bytewise order of the values that `by` names. Equal ones keep their order.

    Elements without a value come first. An empty string counts as a value.
    """
    pattern = _Pattern(by, RepeatCounter())
    texts = [pattern.find(ctx, elements.get(index)) for index in range(len(elements))]
    keys = [b"" if text is None else b"+" + text for text in texts]
    result = create_buffer(LIST)
    for index in sorted(range(len(keys)), key=keys.__getitem__, reverse=descending):
        result.copy_from(elements, index, 1.0)
    return result


def _select_elements(ctx: Context, value: List | Set | ZSet, options: _SortOptions) -> ElementBuffer:
    """Return the elements of `value`, sorted and limited as `options` specify."""
    start, stop = options.apply_limit(len(value))
    # A stored result, and what a script does with it, must not depend on a set's internal order.
    must_be_ordered = isinstance(value, Set) and (options.store is not None or ctx.is_in_script)
    if options.skip_sort and not must_be_ordered:
        return _read_stored_range(value, start, stop, options.descending)
    elements = _read_stored_range(value, 0, len(value), False)
    if options.skip_sort or (options.alpha and options.by is None):
        elements = elements.sort(options.descending, stop)
    elif options.alpha and options.by is not None:
        if options.store is not None and isinstance(value, Set):
            elements = elements.sort(False, len(elements))  # The set's own order differs between a primary and its replicas.
        elements = _sort_by_texts(ctx, elements, options.by, options.descending)
    else:
        _weigh_elements(ctx, elements, options.by)
        elements = elements.sort(options.descending, stop)
        elements.layout = LIST
    return _slice_elements(elements, start, stop)


def _run_sort(ctx: Context, key: bytes, options: _SortOptions) -> ElementBuffer:
    """Return the elements of the collection at `key`, sorted and limited as `options` specify.

    With GET options, each element is replaced by the values that their patterns name (see `_get_values`). STORE is left
    to the caller.

    Raises: CommandError if the key holds another type than a list, set or sorted set.
    """
    value = ctx.read(key)
    if value is None:
        return create_buffer(LIST)
    if not isinstance(value, (List, Set, ZSet)):
        raise CommandError(WRONG_TYPE)
    if isinstance(value, ZSet) and not value.skiplist:
        value.convert_to_skiplist()  # Redis converts it too, which OBJECT ENCODING shows.
        ctx.put(key, value)  # Reading a packed value returns a copy.
    elements = _select_elements(ctx, value, options)
    return _get_values(ctx, elements, options.gets) if options.gets else elements


def _get_values(ctx: Context, elements: ElementBuffer, gets: list[bytes]) -> ElementBuffer:
    """Return what the patterns `gets` name for each of `elements`.

    A missing value is an empty string with the score 0. If none is missing, the result has no scores.
    """
    index: Int64
    if len(gets) > FREE_USES:
        size = 0
        for index in range(len(elements)):
            size += len(elements.get(index)) + _RESULT_BYTES
        check_repeated_bytes((len(gets) - FREE_USES) * size)
    repeats = RepeatCounter()
    patterns = [_Pattern(text, repeats) for text in gets]
    values, is_complete = create_buffer(SCORED), True
    for index in range(len(elements)):
        element = elements.get(index)
        for pattern in patterns:
            found = pattern.find(ctx, element)
            is_complete = is_complete and found is not None
            values.append(found or b"", 0.0 if found is None else 1.0)
    if is_complete:
        values.layout = LIST
    return values


def _get_result(results: ElementBuffer, index: int) -> bytes | None:
    """Return the value at `index` of the `results` of `_get_values`, or None if it is missing."""
    return results.get(index) if results.get_score(index) else None


def _build_reply(results: ElementBuffer) -> Reply:
    """Return the `results` of `_run_sort` as a reply."""
    return results if results.layout == LIST else build_array(len(results), partial(_get_result, results))


def _find_sort_keys(args: Args) -> list[int]:
    """Return the argument indexes of SORT's keys: the sorted key and the destination of the last STORE option."""
    stored: list[int] = []
    options = OptionReader(args, 2)
    for option in options:
        if option == b"STORE" and options.count_remaining():
            stored = [options.index]
        options.index += _OPTION_ARITY.get(option, 0)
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
    results = _run_sort(ctx, args[1], options)
    target = options.store
    if target is None:
        return _build_reply(results)
    if len(results):
        ctx.set(target, List.from_buffer(results, ctx.config))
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
    return _build_reply(_run_sort(ctx, args[1], _SortOptions(ctx, args, allow_store=False)))
