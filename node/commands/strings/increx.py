"""INCREX of Redis 8.8, which increments a counter within bounds and sets its expiry time in one step.

It is propagated as SET, which every replica supports.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from hashslot.node.commands.arguments import EXPIRY_UNITS, OptionReader, parse_expiry_ms
from hashslot.node.kernels.scalars import parse_int
from hashslot.node.protocol.errors import NOT_A_FLOAT, NOT_AN_INTEGER, SYNTAX, WRONG_TYPE, CommandError
from hashslot.node.protocol.registry import KEY_ACCESS_UPDATE, Args, CommandGroup, Flag
from hashslot.node.protocol.resp import HumanDouble, Reply
from hashslot.node.state.context import Context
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
    to_sort_key,
)
from hashslot.node.types.string import STRING_TYPES, compact, to_bytes

group = CommandGroup("string")

_VALUE_OPTIONS = EXPIRY_UNITS | {b"BYINT", b"BYFLOAT", b"LBOUND", b"UBOUND"}
_FLAG_OPTIONS = frozenset((b"SATURATE", b"PERSIST", b"ENX"))
_EXCLUSIVE_OPTIONS = (frozenset((b"BYINT", b"BYFLOAT")), EXPIRY_UNITS | {b"PERSIST"}, frozenset((b"PERSIST", b"ENX")))
"""Sets of mutually exclusive options."""
_CONFLICTS = {
    option: frozenset([option]).union(*(options for options in _EXCLUSIVE_OPTIONS if option in options))
    for option in _VALUE_OPTIONS | _FLAG_OPTIONS
}
"""For each option, those that must not precede it."""


def _negate_long_double(number: LongDouble) -> LongDouble:
    return LongDouble(-number.mantissa, number.exponent)


def _add_long_doubles(left: LongDouble, right: LongDouble) -> LongDouble:
    """Add two long doubles. A sum that overflows is infinite."""
    return add_float(left, right) or LongDouble(-1 if right.mantissa < 0 else 1, INFINITE)


class _Arithmetic(NamedTuple):
    """The operations and limits of one number type: 64-bit integers or long doubles.

    `description` names the type in error messages, and `sort_key` maps a number to an integer for comparisons.
    """

    description: str
    event: str
    zero: Any
    lowest: Any
    highest: Any
    parse: Callable[[bytes], Any]
    add: Callable[[Any, Any], Any]
    negate: Callable[[Any], Any]
    sort_key: Callable[[Any], int]

    def parse_argument(self, name: str, text: bytes) -> Any:
        """Parse `text` as a number of this type. Raises: CommandError, which mentions `name`, if it is invalid."""
        number = self.parse(text)
        if number is None:
            raise CommandError(f"ERR {name} is not {self.description}")
        return number


_INTEGERS = _Arithmetic(
    "an integer or out of range", "incrby", 0, LLONG_MIN, LLONG_MAX,
    parse_int, int.__add__, int.__neg__, int,
)  # fmt: skip
_FLOATS = _Arithmetic(
    "a valid float", "incrbyfloat", ZERO, _negate_long_double(LONG_DOUBLE_MAX), LONG_DOUBLE_MAX,
    parse_float, _add_long_doubles, _negate_long_double, to_sort_key,
)  # fmt: skip


def _parse_options(args: Args) -> tuple[dict[bytes, bytes], Any]:
    """Return the options of INCREX by name, and the increment. An option without a value maps to an empty string.

    As in Redis, the increment is checked before the options that follow it, and the other values only after all of them.

    Raises: CommandError if an option is unknown, repeated or conflicts with another, or the increment is invalid.
    """
    options: dict[bytes, bytes] = {}
    amount: Any = 1
    reader = OptionReader(args, 2)
    for option in reader:
        if option not in _CONFLICTS or not _CONFLICTS[option].isdisjoint(options):
            raise CommandError(SYNTAX)
        options[option] = reader.next_value() if option in _VALUE_OPTIONS else b""
        if option in (b"BYINT", b"BYFLOAT"):
            amount = (_FLOATS if option == b"BYFLOAT" else _INTEGERS).parse_argument("Increment", options[option])
            if _is_infinite(amount):
                raise CommandError("ERR BYFLOAT increment cannot be Infinity")
    return options, amount


def _is_infinite(number: Any) -> bool:
    """Return whether `number` is an infinite long double."""
    return isinstance(number, LongDouble) and number.is_infinite


class _IncrexRequest:
    """A parsed INCREX request: the increment, the bounds and the expiry time."""

    __slots__ = ("amount", "arithmetic", "expires_at_ms", "high", "low", "options")

    def __init__(self, ctx: Context, args: Args) -> None:
        """Parse an INCREX request: its increment (integer or float), its lower and upper bounds, and its expiry time.

        Raises: CommandError if an option is invalid or conflicts with another.
        """
        options, self.amount = _parse_options(args)
        self.options = options
        arithmetic = self.arithmetic = _FLOATS if b"BYFLOAT" in options else _INTEGERS
        self.low = arithmetic.parse_argument("LBOUND", options[b"LBOUND"]) if b"LBOUND" in options else arithmetic.lowest
        self.high = arithmetic.parse_argument("UBOUND", options[b"UBOUND"]) if b"UBOUND" in options else arithmetic.highest
        if arithmetic.sort_key(self.low) > arithmetic.sort_key(self.high):
            raise CommandError("ERR LBOUND can't be greater than UBOUND")
        unit = next((option for option in options if option in EXPIRY_UNITS), b"")
        if b"ENX" in options and not unit:
            raise CommandError("ERR ENX flag requires an expiration")
        self.expires_at_ms = parse_expiry_ms(unit, options[unit], ctx.now_ms, "increx") if unit else None

    def parse_current_value(self, value: Any) -> Any:
        """Parse `value`, the string stored at the INCREX key, as an integer, or as a long double with BYFLOAT.

        None (a missing key) gives 0.

        Raises: CommandError if the string is not a finite number of that type.
        """
        if value is None:
            return self.arithmetic.zero
        number = self.arithmetic.parse(to_bytes(value))
        if number is None:
            raise CommandError(NOT_AN_INTEGER if self.arithmetic is _INTEGERS else NOT_A_FLOAT)
        if _is_infinite(number):
            raise CommandError("ERR value cannot be Infinity")
        return number

    def compute_new_value(self, before: Any) -> Any | None:
        """Return `before` plus the request's increment, if the sum lies between LBOUND and UBOUND.

        Otherwise return the bound that was crossed if the SATURATE option is given, and None if it is not.
        """
        arithmetic = self.arithmetic
        total = arithmetic.add(before, self.amount)
        sort_key = arithmetic.sort_key(total)
        if sort_key > arithmetic.sort_key(self.high):
            return self.high if b"SATURATE" in self.options else None
        if sort_key < arithmetic.sort_key(self.low):
            return self.low if b"SATURATE" in self.options else None
        return total

    def compute_applied_increment(self, before: Any, after: Any) -> Any:
        """Return `after` minus `before`.

        Raises: CommandError if the difference overflows the number type.
        """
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
    summary="Increments a number within bounds and sets its expiry time. Returns the new value and the applied increment.",
)
def increx(ctx: Context, args: Args) -> Reply:
    """Run INCREX: increment the number at a key within optional bounds, and optionally set its expiry time.

    Replies with the new value and the increment that was applied. A result that is out of bounds is clamped with
    SATURATE. Without it nothing changes, and the reply is the current value and 0.
    """
    request = _IncrexRequest(ctx, args)
    key = args[1]
    value = ctx.write(key)
    if value is not None and type(value) not in STRING_TYPES:
        raise CommandError(WRONG_TYPE)
    before = request.parse_current_value(value)
    after = request.compute_new_value(before)
    if after is None:
        return _build_reply(before, request.arithmetic.zero)
    applied = request.compute_applied_increment(before, after)
    _store_result(ctx, key, value is not None, after, request)
    return _build_reply(after, applied)


def _build_reply(number: Any, applied: Any) -> Reply:
    """Return the INCREX reply, [value, applied increment], as integers or as doubles."""
    if isinstance(number, int):
        return [number, applied]
    return [HumanDouble(format_long_double(number)), HumanDouble(format_long_double(applied))]


def _store_result(ctx: Context, key: bytes, key_exists: bool, number: Any, request: _IncrexRequest) -> None:
    """Store `number`, the result of an INCREX `request`, at `key`, and apply the request's expiry options.

    An expiry time in the past deletes the key instead. `key_exists` says whether the key had a value before. Sends the
    keyspace notifications, and propagates a stored result as SET.
    """
    current_expiry_ms = ctx.get_expiry_ms(key) if key_exists else None
    expires_at_ms = request.expires_at_ms if current_expiry_ms is None or b"ENX" not in request.options else None
    if expires_at_ms is not None and ctx.is_already_expired(expires_at_ms):
        if key_exists:
            ctx.discard(key)
            ctx.modified("del", key)
            ctx.propagate(b"UNLINK" if ctx.config.lazyfree_lazy_expire else b"DEL", key)
        return
    text = b"%d" % number if isinstance(number, int) else format_long_double(number)
    stored = compact(text) if isinstance(number, int) else text
    if key_exists:
        ctx.put(key, stored)
    else:
        ctx.set(key, stored)
    ctx.modified(request.arithmetic.event, key)
    if expires_at_ms is not None:
        ctx.set_expiry(key, expires_at_ms)
        ctx.notify("expire", key)
        ctx.propagate(b"SET", key, text, b"PXAT", expires_at_ms)
    elif b"PERSIST" in request.options:
        if current_expiry_ms is not None:
            ctx.remove_expiry(key)
            ctx.notify("persist", key)
        ctx.propagate(b"SET", key, text)
    else:
        ctx.propagate(b"SET", key, text, b"KEEPTTL")
