"""Commands: INCREX of Redis 8.8, a counter with bounds and an expiry in one step.

Replicas are told of it as a SET, which any server knows.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

from hashslot.node.commands.arguments import EXPIRY_UNITS, expiry_ms
from hashslot.node.engine.context import Context
from hashslot.node.engine.errors import NOT_A_FLOAT, NOT_AN_INTEGER, SYNTAX, WRONG_TYPE, CommandError
from hashslot.node.engine.registry import KEY_ACCESS_UPDATE, Args, Flag, Group
from hashslot.node.engine.resp import HumanDouble, Reply
from hashslot.node.text.numbers import (
    INFINITE,
    LLONG_MAX,
    LLONG_MIN,
    LONG_DOUBLE_MAX,
    ZERO,
    LongDouble,
    add_float,
    format_long_double,
    parse_float,
    parse_int,
    rank,
)
from hashslot.node.types.string import STRING_TYPES, compact, text_of

group = Group("string")

_WITH_VALUE = EXPIRY_UNITS | {b"BYINT", b"BYFLOAT", b"LBOUND", b"UBOUND"}
_ALONE = frozenset((b"SATURATE", b"PERSIST", b"ENX"))
_ONE_OF_EACH = (frozenset((b"BYINT", b"BYFLOAT")), EXPIRY_UNITS | {b"PERSIST"}, frozenset((b"PERSIST", b"ENX")))
"""Of the words in one of these a request may have one."""


def _negative(number: LongDouble) -> LongDouble:
    return LongDouble(-number.mantissa, number.exponent)


def _sum(one: LongDouble, other: LongDouble) -> LongDouble:
    """Beyond what a long double holds it is infinite."""
    return add_float(one, other) or LongDouble(-1 if other.mantissa < 0 else 1, INFINITE)


class _Numbers(NamedTuple):
    """How to count: in integers, or in long doubles. place: by which they are compared."""

    what: str
    event: str
    zero: Any
    lowest: Any
    highest: Any
    parse: Callable[[bytes], Any]
    add: Callable[[Any, Any], Any]
    negative: Callable[[Any], Any]
    place: Callable[[Any], int]


_INTEGERS = _Numbers(
    "an integer or out of range", "incrby", 0, LLONG_MIN, LLONG_MAX,
    parse_int, int.__add__, int.__neg__, int,
)  # fmt: skip
_FLOATS = _Numbers(
    "a valid float", "incrbyfloat", ZERO, _negative(LONG_DOUBLE_MAX), LONG_DOUBLE_MAX,
    parse_float, _sum, _negative, rank,
)  # fmt: skip


def _read_options(args: Args) -> dict[bytes, bytes]:
    """The options, those without a value with an empty one. CommandError (syntax error) for what can not be."""
    found: dict[bytes, bytes] = {}
    at = 2
    while at < len(args):
        word = args[at].upper()
        at += 1
        if word in found or any(word in words and words & found.keys() for words in _ONE_OF_EACH):
            raise CommandError(SYNTAX)
        if word in _WITH_VALUE and at < len(args):
            found[word] = args[at]
            at += 1
        elif word in _ALONE:
            found[word] = b""
        else:
            raise CommandError(SYNTAX)
    return found


def _is_infinite(number: Any) -> bool:
    return isinstance(number, LongDouble) and number.is_infinite


class _Change:
    """What is asked for: an amount, bounds, and when the key is to expire."""

    __slots__ = ("amount", "deadline_ms", "high", "low", "numbers", "options")

    def __init__(self, ctx: Context, args: Args) -> None:
        """CommandError for an option that can not be, or that does not go with another."""
        options = self.options = _read_options(args)
        unit = next((word for word in options if word in EXPIRY_UNITS), b"")
        if b"ENX" in options and not unit:
            raise CommandError("ERR ENX flag requires an expiration")
        numbers = self.numbers = _FLOATS if b"BYFLOAT" in options else _INTEGERS
        self.amount = self._number("Increment", options.get(b"BYFLOAT", options.get(b"BYINT", b"1")))
        if _is_infinite(self.amount):
            raise CommandError("ERR BYFLOAT increment cannot be Infinity")
        self.low = self._number("LBOUND", options[b"LBOUND"]) if b"LBOUND" in options else numbers.lowest
        self.high = self._number("UBOUND", options[b"UBOUND"]) if b"UBOUND" in options else numbers.highest
        if numbers.place(self.low) > numbers.place(self.high):
            raise CommandError("ERR LBOUND can't be greater than UBOUND")
        self.deadline_ms = expiry_ms(unit, options[unit], ctx.now_ms, "increx") if unit else None

    def _number(self, name: str, text: bytes) -> Any:
        number = self.numbers.parse(text)
        if number is None:
            raise CommandError(f"ERR {name} is not {self.numbers.what}")
        return number

    def before(self, value: Any) -> Any:
        """The number that a string holds; that of a missing key is 0. CommandError when it holds none."""
        if value is None:
            return self.numbers.zero
        number = self.numbers.parse(text_of(value))
        if number is None:
            raise CommandError(NOT_AN_INTEGER if self.numbers is _INTEGERS else NOT_A_FLOAT)
        if _is_infinite(number):
            raise CommandError("ERR value cannot be Infinity")
        return number

    def after(self, before: Any) -> Any | None:
        """What comes out; None when the bounds do not let it."""
        numbers = self.numbers
        total = numbers.add(before, self.amount)
        place = numbers.place(total)
        if place > numbers.place(self.high):
            return self.high if b"SATURATE" in self.options else None
        if place < numbers.place(self.low):
            return self.low if b"SATURATE" in self.options else None
        return total

    def applied(self, before: Any, after: Any) -> Any:
        """By how much the number has changed. CommandError when no number says so."""
        applied = self.numbers.add(after, self.numbers.negative(before))
        if _is_infinite(applied):
            raise CommandError("ERR applied increment would be Infinity")
        if isinstance(applied, int) and not LLONG_MIN <= applied <= LLONG_MAX:
            raise CommandError("ERR applied increment would overflow")
        return applied


@group.command(
    "INCREX key [BYFLOAT float | BYINT integer] [SATURATE] [LBOUND lowerbound] [UBOUND upperbound] "
    "[EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | PERSIST] [ENX]",
    arity=-2,
    flags=Flag.WRITE | Flag.DENYOOM | Flag.FAST,
    keys=KEY_ACCESS_UPDATE,
    since="8.8.0",
    summary="Adds to a number within bounds, and sets its expiry. Tells the new number, and by how much it has changed.",
)
def increx(ctx: Context, args: Args) -> Reply:
    change = _Change(ctx, args)
    key = args[1]
    value = ctx.write(key)
    if value is not None and type(value) not in STRING_TYPES:
        raise CommandError(WRONG_TYPE)
    before = change.before(value)
    after = change.after(before)
    if after is None:
        return _shown(before, change.numbers.zero)
    applied = change.applied(before, after)
    _store(ctx, key, value is not None, after, change)
    return _shown(after, applied)


def _shown(number: Any, applied: Any) -> Reply:
    return [number, applied] if isinstance(number, int) else [HumanDouble(number), HumanDouble(applied)]


def _store(ctx: Context, key: bytes, is_there: bool, number: Any, change: _Change) -> None:
    """Write the number and its expiry, and tell."""
    kept_ms = ctx.deadline_ms(key) if is_there else None
    deadline_ms = change.deadline_ms if kept_ms is None or b"ENX" not in change.options else None
    if deadline_ms is not None and deadline_ms <= ctx.now_ms and not ctx.node.is_told_what_expires:
        if is_there:
            ctx.discard(key)
            ctx.modified("del", key)
            ctx.propagate(b"UNLINK" if ctx.node.config.lazyfree_lazy_expire else b"DEL", key)
        return
    text = b"%d" % number if isinstance(number, int) else format_long_double(number)
    stored = compact(text) if isinstance(number, int) else text
    if is_there:
        ctx.put(key, stored)
    else:
        ctx.set(key, stored)
    ctx.modified(change.numbers.event, key)
    if deadline_ms is not None:
        ctx.set_deadline(key, deadline_ms)
        _tell(ctx, "expire", key)
        ctx.propagate(b"SET", key, text, b"PXAT", b"%d" % deadline_ms)
    elif b"PERSIST" in change.options:
        if kept_ms is not None:
            ctx.set_deadline(key, None)
            _tell(ctx, "persist", key)
        ctx.propagate(b"SET", key, text)
    else:
        ctx.propagate(b"SET", key, text, b"KEEPTTL")


def _tell(ctx: Context, event: str, key: bytes) -> None:
    if ctx.node.observers:
        ctx.node.observe(ctx.database, event, key)
