"""Array commands of Redis 8.8 that read, search or aggregate a range of indexes.

Ranges include both ends. If `start` is greater than `end`, the range is traversed backwards.
"""

from array import array as packed_array
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import reduce
from itertools import islice
from operator import and_, or_, xor
from typing import Any, cast

from hashslot.node.commands.arguments import OptionReader, parse_integer
from hashslot.node.commands.arrays.commands import ACL, check_range_size, index_reply, parse_array_index
from hashslot.node.kernels.scalars import parse_int
from hashslot.node.protocol.errors import SYNTAX, CommandError, arity_error
from hashslot.node.protocol.registry import KEY_READ, Args, CommandGroup, Flag
from hashslot.node.protocol.resp import Reply, build_array
from hashslot.node.state.context import Context
from hashslot.node.text.glob import compile_glob
from hashslot.node.text.numbers import LLONG_MAX, LLONG_MIN, LongDouble, add_float, parse_float, to_sort_key
from hashslot.node.text.posix_regex import BackReferenceError, RegexError, compile_regex
from hashslot.node.types.array import Array

group = CommandGroup("array")

Predicate = Callable[[bytes], Any]

_RANGE_COMPLEXITY = "O(N) for N values in the range, however wide it is."


def _parse_limit(text: bytes) -> int:
    """Parse the value of a LIMIT option. Raises CommandError unless it is a positive integer."""
    number = parse_integer(text)
    if number <= 0:
        raise CommandError("ERR LIMIT must be positive")
    return number


@group.command(
    "ARGETRANGE key start end",
    arity=4,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=ACL,
    since="8.8.0",
    summary="Reads a range of up to a million indexes, with nil for the empty ones.",
    complexity="O(N) for N indexes.",
)
def argetrange(ctx: Context, args: Args) -> Reply:
    """Handle ARGETRANGE: reply with the value at every array index in an inclusive range, with nil for the empty ones."""
    start, end = parse_array_index(args[2]), parse_array_index(args[3])
    array = ctx.read_as(args[1], Array)
    size = abs(end - start) + 1
    check_range_size(size)
    return [None] * size if array is None else array.get_range(start, end)


@group.command(
    "ARSCAN key start end [LIMIT limit]",
    arity=-4,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=ACL,
    since="8.8.0",
    summary="Reads the non-empty indexes of a range, with their values.",
    complexity=_RANGE_COMPLEXITY,
)
def arscan(ctx: Context, args: Args) -> Reply:
    """Handle ARSCAN: reply with an [index, value] pair for each non-empty array index in a range, up to LIMIT."""
    start, end = parse_array_index(args[2]), parse_array_index(args[3])
    limit = 0
    if len(args) == 6:
        if args[4].upper() != b"LIMIT":
            raise CommandError(SYNTAX)
        limit = _parse_limit(args[5])
    elif len(args) != 4:
        raise arity_error("arscan")
    array = ctx.read_as(args[1], Array)
    return [] if array is None else _build_rows(*_collect(array, start, end, limit))


def _collect(
    array: Array, start: int, end: int, limit: int, accepts: Predicate | None = None
) -> tuple[packed_array[int], list[bytes]]:
    """Return the indexes and the values of the first `limit` elements (0: all) from `start` to `end` that are accepted."""
    found = packed_array("Q")
    texts: list[bytes] = []
    for indexes, values in array.iter_slices(start, end):
        accepted = indexes if accepts is None else (index for index in indexes if accepts(values[index]))
        selected = list(islice(accepted, limit - len(found) if limit else None))
        found.fromlist(selected)
        texts += map(values.__getitem__, selected)
        if limit and len(found) == limit:
            break
    return found, texts


def _build_rows(indexes: packed_array[int], texts: list[bytes]) -> Reply:
    """Return a reply with an [index, value] row for each of `texts`."""
    return build_array(len(texts), lambda position: (index_reply(indexes[position]), texts[position]))


# Searching ------------------------------------------------------------------------------------------------------------

_PREDICATES_MAX = 250
_EXPRESSION_BYTES_MAX = 2048


def _fold_case(text: bytes, ignore_case: bool) -> bytes:
    """Return `text` in lower case if `ignore_case` is set, otherwise unchanged."""
    return text.lower() if ignore_case else text


def _make_exact_predicate(pattern: bytes, ignore_case: bool) -> Predicate:
    """Return an ARGREP predicate that tests whether a value equals `pattern`. `ignore_case` makes it case-insensitive."""
    wanted = _fold_case(pattern, ignore_case)
    return (lambda text: text.lower() == wanted) if ignore_case else wanted.__eq__


def _make_substring_predicate(pattern: bytes, ignore_case: bool) -> Predicate:
    """Return an ARGREP predicate that tests whether a value contains `pattern`. `ignore_case` makes it case-insensitive."""
    wanted = _fold_case(pattern, ignore_case)
    # For bytes, `in` is slower than `find`: it first tries to convert its operand to an integer.
    return (lambda text: text.lower().find(wanted) >= 0) if ignore_case else lambda text: text.find(wanted) >= 0


def _make_glob_predicate(pattern: bytes, ignore_case: bool) -> Predicate:
    """Return an ARGREP predicate that tests whether a value matches the glob `pattern`.

    `ignore_case` makes it case-insensitive.
    """
    matcher = compile_glob(_fold_case(pattern, ignore_case))
    return (lambda text: matcher(text.lower())) if ignore_case else matcher


def _make_regex_predicate(pattern: bytes, ignore_case: bool) -> Predicate:
    """Return a predicate that tests whether a value matches the regular expression `pattern`.

    Raises: CommandError if the expression is empty, invalid or has backreferences, or if RE2 is not installed.
    """
    if not pattern:
        raise CommandError("ERR regular expression is empty")
    try:
        return compile_regex(pattern, ignore_case)
    except RegexError as error:
        raise CommandError(f"ERR invalid regular expression: {error}") from None
    except BackReferenceError:
        raise CommandError("ERR regular expression backreferences are not supported") from None
    except ImportError:
        text = "ERR regular expressions need RE2: run pip install google-re2 in this node's Python environment"
        raise CommandError(text) from None


_PREDICATE_FACTORIES: dict[bytes, Callable[[bytes, bool], Predicate]] = {
    b"EXACT": _make_exact_predicate,
    b"MATCH": _make_substring_predicate,
    b"GLOB": _make_glob_predicate,
    b"RE": _make_regex_predicate,
}


class _GrepOptions:
    """The parsed predicates and options of ARGREP. If options contradict each other, the last one wins."""

    __slots__ = ("combine", "limit", "predicates", "with_values")

    def __init__(self, args: Args) -> None:
        """Parse the predicates and options of the ARGREP request `args`, which follow `key start end`.

        Raises: CommandError if an option is invalid or there is no predicate.
        """
        self.combine: Callable[[Iterator[Any]], bool] = any
        self.limit = 0
        self.with_values = False
        ignore_case = False
        predicates: list[tuple[bytes, bytes]] = []
        options = OptionReader(args, 4)
        for option in options:
            if option in _PREDICATE_FACTORIES:
                pattern = options.next_value()
                if len(predicates) == _PREDICATES_MAX:
                    raise CommandError(f"ERR too many predicates, maximum is {_PREDICATES_MAX}")
                if option == b"RE" and len(pattern) > _EXPRESSION_BYTES_MAX:
                    raise CommandError(f"ERR regular expression is too long, maximum is {_EXPRESSION_BYTES_MAX} bytes")
                predicates.append((option, pattern))
            elif option == b"LIMIT":
                self.limit = _parse_limit(options.next_value())
            elif option == b"WITHVALUES":
                self.with_values = True
            elif option == b"NOCASE":
                ignore_case = True
            elif option in (b"AND", b"OR"):
                self.combine = all if option == b"AND" else any
            else:
                raise CommandError(SYNTAX)
        if not predicates:
            raise CommandError(SYNTAX)
        self.predicates = [_PREDICATE_FACTORIES[option](pattern, ignore_case) for option, pattern in predicates]

    def is_match(self, text: bytes) -> bool:
        """Return whether the value `text` satisfies all predicates (AND) or any of them (OR, the default)."""
        return self.combine(predicate(text) for predicate in self.predicates)


@group.command(
    "ARGREP key start end <EXACT string | MATCH string | GLOB pattern | RE pattern> "
    "[<EXACT string | MATCH string | GLOB pattern | RE pattern> ...] "
    "[AND | OR | LIMIT limit | WITHVALUES | NOCASE [AND | OR | LIMIT limit | WITHVALUES | NOCASE ...]]",
    arity=-6,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=ACL,
    since="8.8.0",
    summary="Searches a range for values that match text predicates. `-` and `+` stand for the ends of the array.",
    complexity="O(N*C) for N values in the range and a cost of C to test one.",
)
def argrep(ctx: Context, args: Args) -> Reply:
    """Handle ARGREP: reply with the array indexes in a range whose values match the given text predicates.

    With WITHVALUES, the reply has [index, value] pairs.
    """
    ends = [None if text in (b"-", b"+") else parse_array_index(text) for text in args[2:4]]
    search = _GrepOptions(args)
    array = ctx.read_as(args[1], Array)
    if array is None:
        return []
    last = array.length - 1
    start, end = [
        (0 if text == b"-" else last) if index is None else index for text, index in zip(args[2:4], ends, strict=True)
    ]
    accepts = search.predicates[0] if len(search.predicates) == 1 else search.is_match
    indexes, texts = _collect(array, start, end, search.limit, accepts)
    if search.with_values:
        return _build_rows(indexes, texts)
    return build_array(len(indexes), lambda position: index_reply(indexes[position]))


# Aggregation ----------------------------------------------------------------------------------------------------------

_SIGNIFICANT_DIGITS = 17
_PLAIN_BELOW = 10**_SIGNIFICANT_DIGITS
"""A smaller integer is formatted with all its digits."""
_SCIENTIFIC_BELOW = -4
_EXPONENT_MAX = 999_999
_MANTISSA_BITS = 64


def _format_17g(number: LongDouble | None) -> bytes:
    """Format a long double like C's `%.17Lg`. None stands for NaN."""
    if number is None:
        return b"nan"
    if number.is_infinite:
        return b"inf" if number.mantissa > 0 else b"-inf"
    mantissa, exponent = number
    if -_MANTISSA_BITS <= exponent <= 0 and not mantissa % (1 << -exponent) and abs(mantissa >> -exponent) < _PLAIN_BELOW:
        return b"%d" % (mantissa >> -exponent)
    from decimal import Context as Precision
    from decimal import Decimal

    precision = Precision(prec=_SIGNIFICANT_DIGITS, Emax=_EXPONENT_MAX, Emin=-_EXPONENT_MAX)
    exact = Decimal(mantissa << exponent) if exponent >= 0 else Decimal(mantissa)
    rounded = precision.plus(exact) if exponent >= 0 else precision.divide(exact, Decimal(1 << -exponent))
    if not rounded:
        return b"0"
    sign, digits, _ = rounded.as_tuple()
    scientific = rounded.adjusted()
    text = "".join(map(str, digits)).rstrip("0")
    if not _SCIENTIFIC_BELOW <= scientific < _SIGNIFICANT_DIGITS:
        body = text[0] + ("." + text[1:] if len(text) > 1 else "") + f"e{scientific:+03d}"
    elif scientific < 0:
        body = "0." + "0" * (-scientific - 1) + text
    else:
        integer_part, fraction = text[: scientific + 1].ljust(scientific + 1, "0"), text[scientific + 1 :]
        body = integer_part + ("." + fraction if fraction else "")
    return ("-" + body if sign else body).encode()


def _add_long_doubles(left: LongDouble | None, right: LongDouble) -> LongDouble | None:
    """Return the sum of two long doubles. None stands for NaN, in `left` and in the result."""
    if left is None or (left.is_infinite and right.is_infinite and left.mantissa != right.mantissa):
        return None
    if left.is_infinite or right.is_infinite:
        return left if left.is_infinite else right
    return add_float(left, right)


def _sum_values(texts: list[bytes]) -> Reply:
    """Return the formatted sum of the values that are numbers (AROP SUM), or None if there are none.

    Sums in Python integers for as long as that is exact, then switches to the slower long double arithmetic.
    """
    if texts and all(map(bytes.isdigit, texts)):
        with suppress(TypeError):  # `parse_int` gives None for leading zeros or too many digits.
            if (plain_sum := sum(cast("Iterator[int]", map(parse_int, texts)))) < _PLAIN_BELOW:
                return b"%d" % plain_sum
    integer_sum, total, has_number = 0, None, False
    for text in texts:
        number = parse_int(text)
        if number is not None and total is None and -LLONG_MAX < integer_sum + number < LLONG_MAX:
            integer_sum += number  # a long double would be exact here too
            has_number = True
            continue
        value = parse_float(text)
        if value is None:
            continue
        if total is None:
            total, has_number = (parse_float(b"%d" % integer_sum) if has_number else value), True
            if total is value:
                continue
        total = _add_long_doubles(total, value)
        if total is None:
            return b"nan"
    if not has_number:
        return None
    return _format_17g(parse_float(b"%d" % integer_sum) if total is None else total)


def _make_min_max_operation(choose: Callable[..., LongDouble]) -> Callable[[list[bytes]], Reply]:
    """Return the function that computes AROP MIN or MAX over array values. `choose` is the built-in `min` or `max`."""

    def aggregate(texts: list[bytes]) -> Reply:
        """Return the minimum or maximum of the numbers among the array values `texts`, as text (AROP MIN or MAX).

        The enclosing function's `choose` is `min` or `max`. Returns None if no value is a number.
        """
        numbers = [number for text in texts if (number := parse_float(text)) is not None]
        return _format_17g(choose(numbers, key=to_sort_key)) if numbers else None

    return aggregate


def _make_bitwise_operation(combine: Callable[[int, int], int]) -> Callable[[list[bytes]], Reply]:
    """Return the function that computes AROP AND, OR or XOR, by reducing array values with the operator `combine`."""

    def aggregate(texts: list[bytes]) -> Reply:
        """Return the bitwise AND, OR or XOR of the numbers among the array values `texts`, each truncated to an integer.

        The enclosing function's `combine` is the operator. Returns None if no value is a number.
        """
        numbers = [number for text in texts if (number := _parse_truncated_int(text)) is not None]
        return reduce(combine, numbers) if numbers else None

    return aggregate


def _parse_truncated_int(text: bytes) -> int | None:
    """Parse a number and truncate it towards zero. Return None if `text` is not a number that fits in 64 bits."""
    number = parse_int(text)
    if number is not None:
        return number
    value = parse_float(text)
    if value is None or value.is_infinite:
        return None
    mantissa, exponent = value
    magnitude = abs(mantissa) << exponent if exponent >= 0 else abs(mantissa) >> -exponent
    number = -magnitude if mantissa < 0 else magnitude
    return number if LLONG_MIN <= number <= LLONG_MAX else None


_OPERATIONS: dict[bytes, Callable[[list[bytes]], Reply]] = {
    b"SUM": _sum_values,
    b"MIN": _make_min_max_operation(min),
    b"MAX": _make_min_max_operation(max),
    b"AND": _make_bitwise_operation(and_),
    b"OR": _make_bitwise_operation(or_),
    b"XOR": _make_bitwise_operation(xor),
}


@group.command(
    "AROP key start end <SUM | MIN | MAX | AND | OR | XOR | MATCH value | USED>",
    arity=-5,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=ACL,
    since="8.8.0",
    summary="Aggregates the numbers in a range, or counts its values, or those equal to a given one.",
    complexity=_RANGE_COMPLEXITY,
)
def arop(ctx: Context, args: Args) -> Reply:
    """Handle AROP: reply with one aggregate of the values in a range of array indexes.

    SUM, MIN, MAX, AND, OR and XOR skip values that are not numbers. USED counts all values, and MATCH those that equal
    its argument.
    """
    start, end = parse_array_index(args[2]), parse_array_index(args[3])
    operation = args[4].upper()
    is_count = operation in (b"MATCH", b"USED")
    if not is_count and operation not in _OPERATIONS:
        raise CommandError("ERR unknown operation")
    if operation == b"MATCH" and len(args) != 6:
        raise CommandError("ERR MATCH requires a value argument")
    if operation != b"MATCH" and len(args) != 5:
        raise arity_error("arop")
    array = ctx.read_as(args[1], Array)
    if array is None:
        return 0 if is_count else None
    texts = array.list_values(start, end)
    if is_count:
        return len(texts) if operation == b"USED" else texts.count(args[5])
    return _OPERATIONS[operation](texts)
