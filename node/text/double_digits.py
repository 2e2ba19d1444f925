"""The decimal digits of a float as Redis 7.2 and Valkey choose them: Florian Loitsch's Grisu2.

Python's ``repr`` always finds the shortest digits that read back the same. Grisu2 finds them for all but about one
float in a thousand (952.19144 comes out as 952.1914399999999), and clients see what the server prints. The algorithm
works on 64-bit mantissas; the powers of ten that it needs are computed here, exactly, at import.

Method: "Printing Floating-Point Numbers Quickly and Accurately with Integers", PLDI 2010.
"""

import struct

_FIRST_POWER = -348
_POWER_STEP = 8
_LAST_POWER = 340
_LOWEST_EXPONENT, _HIGHEST_EXPONENT = -60, -32
_LOG10_OF_2 = 0.30102999566398114
_FRACTION_BITS = 52


def _compute_power_of_ten(power: int) -> tuple[int, int]:
    """Return 10**power as a 64-bit mantissa, rounded to nearest, and a binary exponent."""
    numerator, denominator = (10**power, 1) if power >= 0 else (1, 10**-power)
    exponent = numerator.bit_length() - denominator.bit_length() - 64
    while True:
        dividend, divisor = (numerator, denominator << exponent) if exponent >= 0 else (numerator << -exponent, denominator)
        mantissa, remainder = divmod(dividend, divisor)
        if mantissa.bit_length() == 64:
            break
        exponent += 1 if mantissa.bit_length() > 64 else -1
    if 2 * remainder >= divisor:
        mantissa += 1
    return (mantissa, exponent) if mantissa < 1 << 64 else (mantissa >> 1, exponent + 1)


_POWERS = [_compute_power_of_ten(power) for power in range(_FIRST_POWER, _LAST_POWER + 1, _POWER_STEP)]


def _find_cached_power(exponent: int) -> tuple[int, int]:
    """Find the precomputed power of ten by which Grisu multiplies a float with the binary `exponent`.

    The product's binary exponent is from -60 to -32, as digit generation requires.

    Returns: (index in `_POWERS`, decimal exponent) of that power.
    """
    index = int((int(-(exponent + 87) * _LOG10_OF_2) - _FIRST_POWER) / _POWER_STEP)
    while True:
        scaled = exponent + _POWERS[index][1] + 64
        if scaled < _LOWEST_EXPONENT:
            index += 1
        elif scaled > _HIGHEST_EXPONENT:
            index -= 1
        else:
            return index, _FIRST_POWER + index * _POWER_STEP


def _multiply_high(mantissa: int, factor: int) -> int:
    """Return the upper 64 bits of the product of two 64-bit mantissas, rounded."""
    return (mantissa * factor + (1 << 63)) >> 64


def compute_digits(value: float) -> tuple[str, int]:
    """Return the decimal digits and exponent of a positive finite float, such that `digits * 10**exponent` parses to
    `value`.
    """
    bits = struct.unpack("<Q", struct.pack("<d", value))[0]
    fraction, biased = bits & ((1 << _FRACTION_BITS) - 1), bits >> _FRACTION_BITS
    mantissa, exponent = (fraction | 1 << _FRACTION_BITS, biased - 1075) if biased else (fraction, -1074)
    upper, upper_exponent = 2 * mantissa + 1, exponent - 1
    shift = 64 - upper.bit_length()
    upper, upper_exponent = upper << shift, upper_exponent - shift
    lower, lower_exponent = (2 * mantissa - 1, exponent - 1) if fraction else (4 * mantissa - 1, exponent - 2)
    lower <<= lower_exponent - upper_exponent
    exact = mantissa << (64 - mantissa.bit_length())
    index, power = _find_cached_power(upper_exponent)
    factor, factor_exponent = _POWERS[index]
    high = _multiply_high(upper, factor) - 1
    low = _multiply_high(lower, factor) + 1
    distance = high - _multiply_high(exact, factor)
    digits, exponent = _generate_digits(high, high - low, distance, -(upper_exponent + factor_exponent + 64))
    return "".join(map(str, digits)), exponent - power


def _generate_digits(high: int, delta: int, distance: int, shift: int) -> tuple[list[int], int]:
    """Return the decimal digits of a float and the decimal exponent of the last digit (Grisu's DigitGen).

    Any number from `high - delta` to `high`, in units of `2**-shift`, parses back to the float, whose exact value is
    `high - distance`. Digits of `high` are generated until they fall in that range. After the decimal point the range
    excludes its lower end, as in Redis; this changes the output for about one short decimal in thousands.
    """
    whole, fraction = high >> shift, high & ((1 << shift) - 1)
    digits: list[int] = []
    for exponent in range(9, -1, -1):
        digit, whole = divmod(whole, 10**exponent)
        if digit or digits:
            digits.append(digit)
        rest = (whole << shift) + fraction
        if rest <= delta:
            _round_last_digit(digits, delta, rest, 10**exponent << shift, distance)
            return digits, exponent
    exponent = 0
    while True:
        fraction, delta, distance, exponent = fraction * 10, delta * 10, distance * 10, exponent - 1
        digit, fraction = fraction >> shift, fraction & ((1 << shift) - 1)
        if digit or digits:
            digits.append(digit)
        if fraction < delta:
            _round_last_digit(digits, delta, fraction, 1 << shift, distance)
            return digits, exponent


def _round_last_digit(digits: list[int], delta: int, rest: int, unit: int, distance: int) -> None:
    """Decrement the last of a float's `digits`, in place, while that brings them closer to its exact value (Grisu).

    `rest`, `distance` and `delta` are measured down from the largest number that parses back to the float: to `digits`,
    to the exact value, and to the smallest such number, which `digits` may not pass. `unit` is the weight of the last
    digit.
    """
    while rest < distance and delta - rest >= unit and (rest + unit < distance or distance - rest > rest + unit - distance):
        digits[-1] -= 1
        rest += unit
