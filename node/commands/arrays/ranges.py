"""Commands: ranges of arrays of Redis 8.8: read, searched, summed up.

Both ends are included; from the higher to the lower it goes backwards.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import reduce
from operator import and_, or_, xor
from typing import Any

from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.arrays.commands import ACL, index_reply, parse_array_index
from hashslot.node.engine.context import Context
from hashslot.node.engine.errors import SYNTAX, CommandError, arity_error
from hashslot.node.engine.registry import KEY_READ, Args, CommandGroup, Flag
from hashslot.node.engine.resp import Reply
from hashslot.node.text.glob import compile_glob
from hashslot.node.text.numbers import LLONG_MAX, LLONG_MIN, LongDouble, add_float, parse_float, parse_int, to_sort_key
from hashslot.node.text.posix_regex import BackReferenceError, RegexError, compile_regex
from hashslot.node.types.array import Array

group = CommandGroup("array")

_RANGE_SIZE_MAX = 1_000_000
_RANGE_COMPLEXITY = "O(N) for N values in the range, however wide it is."


def _parse_limit(text: bytes) -> int:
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
    summary="Reads the values at all places of a range, empty ones included: a million at most.",
    complexity="O(N) for N places.",
)
def argetrange(ctx: Context, args: Args) -> Reply:
    start, end = parse_array_index(args[2]), parse_array_index(args[3])
    found = ctx.read_as(args[1], Array)
    size = abs(end - start) + 1
    if size > _RANGE_SIZE_MAX:
        raise CommandError(f"ERR range exceeds maximum of {_RANGE_SIZE_MAX} items")
    reply: list[bytes | None] = [None] * size
    if found is not None:
        for place, text in found.items(start, end):
            reply[abs(place - start)] = text
    return reply


@group.command(
    "ARSCAN key start end [LIMIT limit]",
    arity=-4,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=ACL,
    since="8.8.0",
    summary="Reads the values of a range with their places.",
    complexity=_RANGE_COMPLEXITY,
)
def arscan(ctx: Context, args: Args) -> Reply:
    start, end = parse_array_index(args[2]), parse_array_index(args[3])
    limit = 0
    if len(args) == 6:
        if args[4].upper() != b"LIMIT":
            raise CommandError(SYNTAX)
        limit = _parse_limit(args[5])
    elif len(args) != 4:
        raise arity_error("arscan")
    found = ctx.read_as(args[1], Array)
    return [] if found is None else _collect_rows(found.items(start, end), limit)


def _collect_rows(items: Iterator[tuple[int, bytes]], limit: int) -> list[Reply]:
    """So many of these, as a reply shows them; 0 for no limit."""
    rows: list[Reply] = []
    for place, text in items:
        rows.append([index_reply(place), text])
        if len(rows) == limit:
            break
    return rows


# Searching ------------------------------------------------------------------------------------------------------------

Predicate = Callable[[bytes], Any]

_PREDICATES_MAX = 250
_EXPRESSION_BYTES_MAX = 2048


def _fold_case(text: bytes, ignore_case: bool) -> bytes:
    return text.lower() if ignore_case else text


def _make_exact_predicate(pattern: bytes, ignore_case: bool) -> Predicate:
    wanted = _fold_case(pattern, ignore_case)
    return lambda text: _fold_case(text, ignore_case) == wanted


def _make_substring_predicate(pattern: bytes, ignore_case: bool) -> Predicate:
    wanted = _fold_case(pattern, ignore_case)
    return lambda text: wanted in _fold_case(text, ignore_case)


def _make_glob_predicate(pattern: bytes, ignore_case: bool) -> Predicate:
    matcher = compile_glob(_fold_case(pattern, ignore_case))
    return lambda text: matcher(_fold_case(text, ignore_case))


def _make_regex_predicate(pattern: bytes, ignore_case: bool) -> Predicate:
    if not pattern:
        raise CommandError("ERR regular expression is empty")
    try:
        return compile_regex(pattern, ignore_case)
    except RegexError as error:
        raise CommandError(f"ERR invalid regular expression: {error}") from None
    except BackReferenceError:
        raise CommandError("ERR regular expression backreferences are not supported") from None
    except ImportError:
        text = "ERR regular expressions need RE2: pip install google-re2 where this node is installed"
        raise CommandError(text) from None


_PREDICATE_FACTORIES: dict[bytes, Callable[[bytes, bool], Predicate]] = {
    b"EXACT": _make_exact_predicate,
    b"MATCH": _make_substring_predicate,
    b"GLOB": _make_glob_predicate,
    b"RE": _make_regex_predicate,
}


class _GrepOptions:
    """What ARGREP looks for. The last of options that contradict each other holds."""

    __slots__ = ("combine", "limit", "predicates", "with_values")

    def __init__(self, args: Args) -> None:
        self.combine: Callable[[Iterator[Any]], bool] = any
        self.limit = 0
        self.with_values = False
        ignore_case = False
        predicates: list[tuple[bytes, bytes]] = []
        at = 4
        while at < len(args):
            word = args[at].upper()
            more = at + 1 < len(args)
            at += 1
            if word in _PREDICATE_FACTORIES and more:
                if len(predicates) == _PREDICATES_MAX:
                    raise CommandError(f"ERR too many predicates, maximum is {_PREDICATES_MAX}")
                if word == b"RE" and len(args[at]) > _EXPRESSION_BYTES_MAX:
                    text = f"ERR regular expression is too long, maximum is {_EXPRESSION_BYTES_MAX} bytes"
                    raise CommandError(text)
                predicates.append((word, args[at]))
                at += 1
            elif word == b"LIMIT" and more:
                self.limit = _parse_limit(args[at])
                at += 1
            elif word == b"WITHVALUES":
                self.with_values = True
            elif word == b"NOCASE":
                ignore_case = True
            elif word in (b"AND", b"OR"):
                self.combine = all if word == b"AND" else any
            else:
                raise CommandError(SYNTAX)
        if not predicates:
            raise CommandError(SYNTAX)
        self.predicates = [_PREDICATE_FACTORIES[word](pattern, ignore_case) for word, pattern in predicates]

    def is_match(self, text: bytes) -> bool:
        """Whether a value is looked for."""
        return self.combine(matches(text) for matches in self.predicates)


@group.command(
    "ARGREP key start end <EXACT string | MATCH string | GLOB pattern | RE pattern> "
    "[<EXACT string | MATCH string | GLOB pattern | RE pattern> ...] "
    "[AND | OR | LIMIT limit | WITHVALUES | NOCASE [AND | OR | LIMIT limit | WITHVALUES | NOCASE ...]]",
    arity=-6,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=ACL,
    since="8.8.0",
    summary="Finds values of a range by their text. `-` and `+` are the ends of the array.",
    complexity="O(N*C) for N values in the range and what it costs to look at one.",
)
def argrep(ctx: Context, args: Args) -> Reply:
    ends = [None if text in (b"-", b"+") else parse_array_index(text) for text in args[2:4]]
    search = _GrepOptions(args)
    found = ctx.read_as(args[1], Array)
    if found is None:
        return []
    last = found.length - 1
    start, end = [
        (0 if text == b"-" else last) if place is None else place for text, place in zip(args[2:4], ends, strict=True)
    ]
    items = ((place, text) for place, text in found.items(start, end) if search.is_match(text))
    rows = _collect_rows(items, search.limit)
    return rows if search.with_values else [row[0] for row in rows]


# Summing up -----------------------------------------------------------------------------------------------------------

_SIGNIFICANT_DIGITS = 17
_SCIENTIFIC_BELOW = -4
_EXPONENT_MAX = 999_999


def _format_17g(number: LongDouble | None) -> bytes:
    """As C's `%.17Lg` shows a long double; None for what is no number."""
    if number is None:
        return b"nan"
    if number.is_infinite:
        return b"inf" if number.mantissa > 0 else b"-inf"
    from decimal import Context as Precision
    from decimal import Decimal

    precision = Precision(prec=_SIGNIFICANT_DIGITS, Emax=_EXPONENT_MAX, Emin=-_EXPONENT_MAX)
    mantissa, exponent = number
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
        whole, fraction = text[: scientific + 1].ljust(scientific + 1, "0"), text[scientific + 1 :]
        body = whole + ("." + fraction if fraction else "")
    return ("-" * sign + body).encode()


def _add_long_doubles(one: LongDouble | None, other: LongDouble) -> LongDouble | None:
    """The sum of two; None when it is no number."""
    if one is None or (one.is_infinite and other.is_infinite and one.mantissa != other.mantissa):
        return None
    if one.is_infinite or other.is_infinite:
        return one if one.is_infinite else other
    return add_float(one, other)


def _sum_values(texts: Iterator[bytes]) -> Reply:
    whole, total, met = 0, None, False
    for text in texts:
        number = parse_int(text)
        if number is not None and total is None and -LLONG_MAX < whole + number < LLONG_MAX:
            whole += number  # exact, in a long double too
            met = True
            continue
        value = parse_float(text)
        if value is None:
            continue
        if total is None:
            total, met = (parse_float(b"%d" % whole) if met else value), True
            if total is value:
                continue
        total = _add_long_doubles(total, value)
        if total is None:
            return b"nan"
    if not met:
        return None
    return _format_17g(parse_float(b"%d" % whole) if total is None else total)


def _make_min_max_operation(choose: Callable[..., LongDouble]) -> Callable[[Iterator[bytes]], Reply]:
    def find(texts: Iterator[bytes]) -> Reply:
        numbers = [number for text in texts if (number := parse_float(text)) is not None]
        return _format_17g(choose(numbers, key=to_sort_key)) if numbers else None

    return find


def _make_bitwise_operation(combine: Callable[[int, int], int]) -> Callable[[Iterator[bytes]], Reply]:
    def find(texts: Iterator[bytes]) -> Reply:
        numbers = [number for text in texts if (number := _parse_truncated_int(text)) is not None]
        return reduce(combine, numbers) if numbers else None

    return find


def _parse_truncated_int(text: bytes) -> int | None:
    """The integer in a text, a fraction cut off; None when there is none of 64 bits."""
    number = parse_int(text)
    if number is not None:
        return number
    value = parse_float(text)
    if value is None or value.is_infinite:
        return None
    mantissa, exponent = value
    size = abs(mantissa) << exponent if exponent >= 0 else abs(mantissa) >> -exponent
    number = -size if mantissa < 0 else size
    return number if LLONG_MIN <= number <= LLONG_MAX else None


_OPERATIONS: dict[bytes, Callable[[Iterator[bytes]], Reply]] = {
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
    summary="Sums up the numbers of a range, or counts its values, or those that are equal to one.",
    complexity=_RANGE_COMPLEXITY,
)
def arop(ctx: Context, args: Args) -> Reply:
    start, end = parse_array_index(args[2]), parse_array_index(args[3])
    word = args[4].upper()
    counts = word in (b"MATCH", b"USED")
    if not counts and word not in _OPERATIONS:
        raise CommandError("ERR unknown operation")
    if word == b"MATCH" and len(args) != 6:
        raise CommandError("ERR MATCH requires a value argument")
    if word != b"MATCH" and len(args) != 5:
        raise arity_error("arop")
    found = ctx.read_as(args[1], Array)
    if found is None:
        return 0 if counts else None
    texts = (text for _, text in found.items(start, end))
    if counts:
        return sum(1 for text in texts if word == b"USED" or text == args[5])
    return _OPERATIONS[word](texts)
