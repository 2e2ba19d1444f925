"""Commands: INCREX of Redis 8.8, a counter with bounds and an expiry in one step.

Replicas are told of it as a SET, which any server knows.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

from hashslot.node.commands.arguments import EXPIRY_UNITS, parse_expiry_ms
from hashslot.node.engine.context import Context
from hashslot.node.engine.errors import NOT_A_FLOAT, NOT_AN_INTEGER, SYNTAX, WRONG_TYPE, CommandError
from hashslot.node.engine.registry import KEY_ACCESS_UPDATE, Args, CommandGroup, Flag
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
    to_sort_key,
)
from hashslot.node.types.string import STRING_TYPES, compact, to_bytes

group = CommandGroup("string")

_VALUE_OPTIONS = EXPIRY_UNITS | {b"BYINT", b"BYFLOAT", b"LBOUND", b"UBOUND"}
_FLAG_OPTIONS = frozenset((b"SATURATE", b"PERSIST", b"ENX"))
_EXCLUSIVE_OPTIONS = (frozenset((b"BYINT", b"BYFLOAT")), EXPIRY_UNITS | {b"PERSIST"}, frozenset((b"PERSIST", b"ENX")))
"""Of the words in one of these a request may have one."""


def _negate_long_double(number: LongDouble) -> LongDouble:
    return LongDouble(-number.mantissa, number.exponent)


def _add_long_doubles(one: LongDouble, other: LongDouble) -> LongDouble:
    """Beyond what a long double holds it is infinite."""
    return add_float(one, other) or LongDouble(-1 if other.mantissa < 0 else 1, INFINITE)


class _Arithmetic(NamedTuple):
    """How to count: in integers, or in long doubles. place: by which they are compared."""

    description: str
    event: str
    zero: Any
    lowest: Any
    highest: Any
    parse: Callable[[bytes], Any]
    add: Callable[[Any, Any], Any]
    negate: Callable[[Any], Any]
    sort_key: Callable[[Any], int]


_INTEGERS = _Arithmetic(
    "an integer or out of range", "incrby", 0, LLONG_MIN, LLONG_MAX,
    parse_int, int.__add__, int.__neg__, int,
)  # fmt: skip
_FLOATS = _Arithmetic(
    "a valid float", "incrbyfloat", ZERO, _negate_long_double(LONG_DOUBLE_MAX), LONG_DOUBLE_MAX,
    parse_float, _add_long_doubles, _negate_long_double, to_sort_key,
)  # fmt: skip


def _parse_options(args: Args) -> dict[bytes, bytes]:
    """The options, those without a value with an empty one. CommandError (syntax error) for what can not be."""
    found: dict[bytes, bytes] = {}
    at = 2
    while at < len(args):
        word = args[at].upper()
        at += 1
        if word in found or any(word in words and words & found.keys() for words in _EXCLUSIVE_OPTIONS):
            raise CommandError(SYNTAX)
        if word in _VALUE_OPTIONS and at < len(args):
            found[word] = args[at]
            at += 1
        elif word in _FLAG_OPTIONS:
            found[word] = b""
        else:
            raise CommandError(SYNTAX)
    return found


def _is_infinite(number: Any) -> bool:
    return isinstance(number, LongDouble) and number.is_infinite


class _IncrexRequest:
    """What is asked for: an amount, bounds, and when the key is to expire."""

    __slots__ = ("amount", "arithmetic", "expires_at_ms", "high", "low", "options")

    def __init__(self, ctx: Context, args: Args) -> None:
        """CommandError for an option that can not be, or that does not go with another."""
        options = self.options = _parse_options(args)
        unit = next((word for word in options if word in EXPIRY_UNITS), b"")
        if b"ENX" in options and not unit:
            raise CommandError("ERR ENX flag requires an expiration")
        numbers = self.arithmetic = _FLOATS if b"BYFLOAT" in options else _INTEGERS
        self.amount = self._parse_number("Increment", options.get(b"BYFLOAT", options.get(b"BYINT", b"1")))
        if _is_infinite(self.amount):
            raise CommandError("ERR BYFLOAT increment cannot be Infinity")
        self.low = self._parse_number("LBOUND", options[b"LBOUND"]) if b"LBOUND" in options else numbers.lowest
        self.high = self._parse_number("UBOUND", options[b"UBOUND"]) if b"UBOUND" in options else numbers.highest
        if numbers.sort_key(self.low) > numbers.sort_key(self.high):
            raise CommandError("ERR LBOUND can't be greater than UBOUND")
        self.expires_at_ms = parse_expiry_ms(unit, options[unit], ctx.now_ms, "increx") if unit else None

    def _parse_number(self, name: str, text: bytes) -> Any:
        number = self.arithmetic.parse(text)
        if number is None:
            raise CommandError(f"ERR {name} is not {self.arithmetic.description}")
        return number

    def parse_current_value(self, value: Any) -> Any:
        """The number that a string holds; that of a missing key is 0. CommandError when it holds none."""
        if value is None:
            return self.arithmetic.zero
        number = self.arithmetic.parse(to_bytes(value))
        if number is None:
            raise CommandError(NOT_AN_INTEGER if self.arithmetic is _INTEGERS else NOT_A_FLOAT)
        if _is_infinite(number):
            raise CommandError("ERR value cannot be Infinity")
        return number

    def compute_new_value(self, before: Any) -> Any | None:
        """What comes out; None when the bounds do not let it."""
        numbers = self.arithmetic
        total = numbers.add(before, self.amount)
        place = numbers.sort_key(total)
        if place > numbers.sort_key(self.high):
            return self.high if b"SATURATE" in self.options else None
        if place < numbers.sort_key(self.low):
            return self.low if b"SATURATE" in self.options else None
        return total

    def compute_applied_increment(self, before: Any, after: Any) -> Any:
        """By how much the number has changed. CommandError when no number says so."""
        applied = self.arithmetic.add(after, self.arithmetic.negate(before))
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
    change = _IncrexRequest(ctx, args)
    key = args[1]
    value = ctx.write(key)
    if value is not None and type(value) not in STRING_TYPES:
        raise CommandError(WRONG_TYPE)
    before = change.parse_current_value(value)
    after = change.compute_new_value(before)
    if after is None:
        return _build_reply(before, change.arithmetic.zero)
    applied = change.compute_applied_increment(before, after)
    _store_result(ctx, key, value is not None, after, change)
    return _build_reply(after, applied)


def _build_reply(number: Any, applied: Any) -> Reply:
    return [number, applied] if isinstance(number, int) else [HumanDouble(number), HumanDouble(applied)]


def _store_result(ctx: Context, key: bytes, is_there: bool, number: Any, change: _IncrexRequest) -> None:
    """Write the number and its expiry, and tell."""
    kept_ms = ctx.get_expiry_ms(key) if is_there else None
    deadline_ms = change.expires_at_ms if kept_ms is None or b"ENX" not in change.options else None
    if deadline_ms is not None and deadline_ms <= ctx.now_ms and not ctx.node.is_expiry_external:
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
    ctx.modified(change.arithmetic.event, key)
    if deadline_ms is not None:
        ctx.set_expiry(key, deadline_ms)
        _notify(ctx, "expire", key)
        ctx.propagate(b"SET", key, text, b"PXAT", b"%d" % deadline_ms)
    elif b"PERSIST" in change.options:
        if kept_ms is not None:
            ctx.set_expiry(key, None)
            _notify(ctx, "persist", key)
        ctx.propagate(b"SET", key, text)
    else:
        ctx.propagate(b"SET", key, text, b"KEEPTTL")


def _notify(ctx: Context, event: str, key: bytes) -> None:
    if ctx.node.observers:
        ctx.node.notify_observers(ctx.database, event, key)
