"""Parsing and formatting of numbers, exactly as Redis does it.

Redis has several parsers with different rules (`string2ll` is strict, `strtold` is lenient, memory sizes take units)
and several formatters (shortest, `%.17g`, `%.17Lf`). All code that reads a number from a client or prints one uses
these functions, so that subpackages never disagree about what an integer is.

INCRBYFLOAT and HINCRBYFLOAT use the 80-bit x86 long double, which has a 64-bit mantissa. `LongDouble` models it
exactly, as an integer mantissa and a power of two.
"""

import functools
import math
import re
from typing import NamedTuple

from hashslot.node.text.double_digits import compute_digits

LLONG_MIN = -(1 << 63)
LLONG_MAX = (1 << 63) - 1
ULLONG_MAX = (1 << 64) - 1
INT_MIN = -(1 << 31)
INT_MAX = (1 << 31) - 1
UINT_MAX = (1 << 32) - 1
LONG_MAX = LLONG_MAX

_UNITS = {
    b"": 1,
    b"b": 1,
    b"k": 1000,
    b"kb": 1 << 10,
    b"m": 1000 * 1000,
    b"mb": 1 << 20,
    b"g": 1000 * 1000 * 1000,
    b"gb": 1 << 30,
}

_MANTISSA_BITS = 64
_MAX_BINARY_EXPONENT = 16384
_MIN_SUBNORMAL_EXPONENT = -16445
_MAX_FLOAT_TEXT = 5 * 1024 - 1
_MAX_EXACT_DIGITS = 4200
_MAX_EXPONENT = 20000
_FRACTION_DIGITS = 17
_FRACTION_SCALE = 10**_FRACTION_DIGITS
_PRINTABLE = 10**4000
_EXACT_INTEGERS = float(1 << 62)

_DECIMAL_TEXT = re.compile(rb"([+-]?)(\d*)(?:\.(\d*))?(?:[eE]([+-]?\d+))?\Z")
_HEX_TEXT = re.compile(rb"([+-]?)0[xX]([0-9a-fA-F]*)(?:\.([0-9a-fA-F]*))?(?:[pP]([+-]?\d+))?\Z")
_INFINITY_TEXT = re.compile(rb"([+-]?)inf(?:inity)?\Z", re.IGNORECASE)


def is_replication_offset(text: bytes | str) -> bool:
    """Return whether `text` is an unsigned decimal number that leaves room for a stream to grow within 64 bits."""
    return len(text) < 19 and text.isascii() and text.isdigit()


def parse_int(text: bytes) -> int | None:
    """Parse a signed 64-bit integer strictly. Return None if `text` is not one.

    This is Redis's `string2ll`: an optional minus, then `0` alone or digits without a leading zero. A plus sign,
    spaces, `-0` and values beyond 64 bits are rejected.
    """
    size = len(text)
    if size < 19 and text.isdigit() and (text[0] != 48 or size == 1):
        return int(text)
    if size == 0 or size > 20:
        return None
    digits = text[1:] if text[0] == 45 else text
    if not digits.isdigit():
        return None
    if digits[0] == 48:
        return 0 if size == 1 else None
    value = int(text)
    if -9223372036854775808 <= value <= 9223372036854775807:
        return value
    return None


def strtoll(text: str, base: int = 10) -> int | None:
    """Parse an integer like C's `strtoll`, as Redis does for some settings. Return None unless all of `text` is consumed.

    Leading spaces, a sign and leading zeros are accepted, the empty text is 0, and values beyond 64 bits saturate.
    `base` is 8 or 10.
    """
    if not text:
        return 0
    body = text.lstrip(" \t\n\v\f\r")
    digits = body[1:] if body[:1] in ("+", "-") else body
    if not digits or digits.strip("0123456789"[:base]):
        return None
    if len(digits.lstrip("0")) > 22:
        return LLONG_MIN if body[0] == "-" else LLONG_MAX
    return max(LLONG_MIN, min(int(body, base), LLONG_MAX))


def parse_memory(text: bytes | str) -> int | None:
    """Parse a size such as `100`, `1k`, `64mb` or `2GB` to a number of bytes. Return None if `text` is not one.

    This is Redis's `memtoull`: digits, then a unit in any case, where `k` is 1000 and `kb` is 1024. A unit without
    digits is zero. Values above 2**64-1 are rejected (Redis 7.0 saturates them; later versions reject them).
    """
    raw = text.encode("utf-8", "surrogateescape") if isinstance(text, str) else text
    digits = len(raw) - len(raw.lstrip(b"0123456789"))
    scale = _UNITS.get(raw[digits:].lower())
    if scale is None or digits > 127:
        return None
    value = int(raw[:digits] or b"0") * scale
    return value if value <= ULLONG_MAX else None


def format_memory(value: int) -> str:
    """Format a size with the largest binary unit that divides it (`64mb`), as CONFIG REWRITE does."""
    for unit, size in (("gb", 1 << 30), ("mb", 1 << 20), ("kb", 1 << 10)):
        if value and value % size == 0:
            return f"{value // size}{unit}"
    return str(value)


def parse_double(text: bytes) -> float | None:
    """Parse a 64-bit float as Redis parses scores. Return None for an empty text, spaces, NaN, overflow or underflow.

    This is Redis's `string2d`: whatever `strtod` consumes entirely, without leading space. All spellings of infinity
    and hexadecimal forms are accepted.
    """
    match = _DECIMAL_TEXT.match(text)
    if match is not None and (match.group(2) or match.group(3)):
        try:
            value = float(text)
        except ValueError:
            return None
        if math.isinf(value):
            return None
        if value == 0.0 and _has_nonzero_digit(text):
            return None
        return value
    if (match := _INFINITY_TEXT.match(text)) is not None:
        return -math.inf if match.group(1) == b"-" else math.inf
    if (match := _HEX_TEXT.match(text)) is not None and (match.group(2) or match.group(3)):
        try:
            value = float.fromhex(text.decode("ascii"))
        except ValueError, OverflowError:
            return None
        return None if value == 0.0 and _has_nonzero_hex_digit(match) else value
    return None


def _has_nonzero_digit(text: bytes) -> bool:
    """Return whether the decimal number `text` has a nonzero digit before its exponent."""
    return any(49 <= byte <= 57 for byte in re.split(rb"[eE]", text)[0])


def _has_nonzero_hex_digit(match: re.Match[bytes]) -> bool:
    """Return whether the hexadecimal float in `match`, such as `0x1.8p3`, has a nonzero digit before its exponent."""
    return bool(((match.group(2) or b"") + (match.group(3) or b"")).strip(b"0"))


def format_double(value: float) -> bytes:
    """Format a 64-bit float as Redis 7.2 and later do in replies: with (nearly) the fewest digits that round-trip.

    This is Redis's `addReplyDouble`: `inf`, `-inf`, `nan`, integers up to 2**62 in full, and exponents without padding
    (`1e+21`, `1e-7`).
    """
    if value != value:
        return b"nan"
    if value in (math.inf, -math.inf):
        return b"inf" if value > 0 else b"-inf"
    if value == 0:
        return b"-0" if math.copysign(1.0, value) < 0 else b"0"
    if -_EXACT_INTEGERS <= value <= _EXACT_INTEGERS and value == int(value):
        return b"%d" % int(value)
    return _format_digits(value)


@functools.lru_cache(maxsize=4096)
def _format_digits(value: float) -> bytes:
    """Format a finite nonzero float with its Grisu2 digits, choosing fixed or scientific notation as Redis does."""
    digits, exponent = compute_digits(abs(value))
    stripped = digits.rstrip("0")
    exponent += len(digits) - len(stripped)
    digits = stripped
    sign = "-" if value < 0 else ""
    count = len(digits)
    scientific = count + exponent - 1
    if exponent >= 0 and abs(scientific) < count + 7:
        return (sign + digits + "0" * exponent).encode()
    if exponent < 0 and (exponent > -7 or abs(scientific) < 4):
        point = count + exponent
        if point > 0:
            return f"{sign}{digits[:point]}.{digits[point:]}".encode()
        return f"{sign}0.{'0' * -point}{digits}".encode()
    body = digits[0] + ("." + digits[1:] if count > 1 else "")
    return f"{sign}{body}e{'-' if scientific < 0 else '+'}{abs(scientific)}".encode()


def format_double_17g(value: float) -> bytes:
    """Format a 64-bit float with C's `%.17g`, as Redis did up to 7.0 and still does in a few replies."""
    if value in (math.inf, -math.inf):
        return b"inf" if value > 0 else b"-inf"
    return (f"{value:.17g}").encode()


class LongDouble(NamedTuple):
    """An exact x86 long double: `mantissa * 2**exponent`, with a mantissa of at most 64 bits.

    Zero is (0, 0). An infinity has the mantissa +1 or -1 and the exponent `INFINITE`.
    """

    mantissa: int
    exponent: int

    @property
    def is_infinite(self) -> bool:
        """Whether the value is positive or negative infinity."""
        return self.exponent == INFINITE


INFINITE = 1 << 20
ZERO = LongDouble(0, 0)
LONG_DOUBLE_MAX = LongDouble((1 << _MANTISSA_BITS) - 1, _MAX_BINARY_EXPONENT - _MANTISSA_BITS)


def to_sort_key(value: LongDouble) -> int:
    """Return an integer that sorts in the same order as the long double `value`."""
    return value.mantissa << value.exponent - _MIN_SUBNORMAL_EXPONENT


def _round_long_double(numerator: int, denominator: int, shift: int) -> LongDouble:
    """Round `numerator / denominator * 2**shift` to the nearest long double, with ties to even."""
    if numerator == 0:
        return ZERO
    sign = -1 if numerator < 0 else 1
    magnitude = abs(numerator)
    top = magnitude.bit_length() - denominator.bit_length() + shift
    exponent = max(top - _MANTISSA_BITS, _MIN_SUBNORMAL_EXPONENT)
    mantissa = _divide_round_half_even(magnitude, denominator, shift - exponent)
    if mantissa.bit_length() > _MANTISSA_BITS:
        exponent += 1
        mantissa = _divide_round_half_even(magnitude, denominator, shift - exponent)
        if mantissa.bit_length() > _MANTISSA_BITS:
            exponent += 1
            mantissa >>= 1
    if mantissa == 0:
        return ZERO
    if mantissa.bit_length() + exponent > _MAX_BINARY_EXPONENT:
        return LongDouble(sign, INFINITE)
    return LongDouble(sign * mantissa, exponent)


def _divide_round_half_even(magnitude: int, denominator: int, shift: int) -> int:
    """Return `magnitude * 2**shift / denominator`, rounded to the nearest integer with ties to even."""
    if shift >= 0:
        magnitude <<= shift
    else:
        denominator <<= -shift
    quotient, rest = divmod(magnitude, denominator)
    twice = rest * 2
    if twice > denominator or (twice == denominator and quotient & 1):
        quotient += 1
    return quotient


def parse_float(text: bytes) -> LongDouble | None:
    """Parse a long double as INCRBYFLOAT does. Return None where Redis replies "value is not a valid float".

    This is Redis's `string2ld`: whatever `strtold` consumes entirely, up to 5119 bytes. Leading space, NaN, overflow
    and underflow are rejected; infinities and hexadecimal forms are accepted.
    """
    if not text or len(text) > _MAX_FLOAT_TEXT:
        return None
    match = _DECIMAL_TEXT.match(text)
    if match is not None:
        whole, fraction = match.group(2), match.group(3) or b""
        if not whole and not fraction:
            return None
        significant = (whole + fraction).lstrip(b"0")
        if not significant:
            return ZERO
        exponent = _parse_exponent(match.group(4)) - len(fraction)
        if len(significant) > _MAX_EXACT_DIGITS:
            exponent += len(significant) - _MAX_EXACT_DIGITS - 1
            significant = significant[:_MAX_EXACT_DIGITS] + b"1"
        digits = int(significant)
        if not -_MAX_EXPONENT < exponent < _MAX_EXPONENT:
            return None
        numerator, denominator = (digits * 10**exponent, 1) if exponent >= 0 else (digits, 10**-exponent)
        value = _round_long_double(-numerator if match.group(1) == b"-" else numerator, denominator, 0)
        return None if value.is_infinite or value.mantissa == 0 else value
    if (match := _INFINITY_TEXT.match(text)) is not None:
        return LongDouble(-1 if match.group(1) == b"-" else 1, INFINITE)
    return _parse_hex_float(text)


def _parse_exponent(text: bytes | None) -> int:
    """Parse the exponent of a float (0 if absent). One with more than 9 digits is clamped to an out-of-range value."""
    if not text:
        return 0
    digits = text.lstrip(b"+-0")
    size = 10**9 if len(digits) > 9 else int(digits or b"0")
    return -size if text.startswith(b"-") else size


def _parse_hex_float(text: bytes) -> LongDouble | None:
    """Parse a hexadecimal float such as `0x1.8p3` to a long double. Return None if it is invalid or out of range."""
    match = _HEX_TEXT.match(text)
    if match is None or not (match.group(2) or match.group(3)):
        return None
    fraction = match.group(3) or b""
    digits = int((match.group(2) or b"") + fraction, 16)
    shift = _parse_exponent(match.group(4)) - 4 * len(fraction)
    if digits == 0:
        return ZERO
    if not -4 * _MAX_EXPONENT < shift < 4 * _MAX_EXPONENT:
        return None
    value = _round_long_double(-digits if match.group(1) == b"-" else digits, 1, shift)
    return None if value.is_infinite or value.mantissa == 0 else value


def add_float(left: LongDouble, right: LongDouble) -> LongDouble | None:
    """Add two long doubles with a single rounding. Return None if the result would be NaN or infinite."""
    if left.exponent == INFINITE or right.exponent == INFINITE:
        return None
    low = min(left.exponent, right.exponent)
    total = (left.mantissa << (left.exponent - low)) + (right.mantissa << (right.exponent - low))
    value = _round_long_double(total, 1, low)
    return None if value.is_infinite else value


def add_decimals(left: bytes, right: bytes) -> bytes | None:
    """Return the sum of two finite long doubles, all as text. Return None if either or the sum is not one."""
    first, second = parse_float(left), parse_float(right)
    total = None if first is None or second is None else add_float(first, second)
    return None if total is None else format_long_double(total)


def format_long_double(value: LongDouble) -> bytes:
    """Format a long double as INCRBYFLOAT does: with 17 decimal places, dropping trailing zeros and a trailing point.

    This is Redis's `ld2string` in `LD_STR_HUMAN` mode. `-0` is formatted as `0`.
    """
    mantissa, exponent = value
    if exponent == INFINITE:
        return b"inf" if mantissa > 0 else b"-inf"
    magnitude = abs(mantissa)
    sign = b"-" if mantissa < 0 else b""
    if exponent >= 0:
        return sign + _format_big_integer(magnitude << exponent)
    whole, fraction = divmod(_divide_round_half_even(magnitude * _FRACTION_SCALE, 1, exponent), _FRACTION_SCALE)
    if fraction == 0:
        return sign + b"%d" % whole if whole else b"0"
    return sign + b"%d." % whole + (b"%017d" % fraction).rstrip(b"0")


def _format_big_integer(value: int) -> bytes:
    """Format an integer of up to 4933 digits in decimal. Python refuses to convert more than 4300 digits at once."""
    if value < _PRINTABLE:
        return b"%d" % value
    high, low = divmod(value, _PRINTABLE)
    return b"%d%04000d" % (high, low)
