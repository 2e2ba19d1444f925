"""The functions that expressions can call. Times are Unix times in seconds, and dates are in UTC. No I/O."""

import math
import re
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from hashslot.node.protocol.errors import CommandError
from hashslot.node.search.values import Value, describe, to_number, to_text
from hashslot.node.types.geohash import GeoPoint, decode, distance_m, is_valid_point

FORMATTED_BYTES_MAX = 1 << 20
"""The longest result of `format`. Otherwise each APPLY could double a string."""
SPLIT_PARTS_MAX = 1024
TIME_FORMAT_BYTES_MAX = 128

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_DIRECTIVE = re.compile(rb"%(.?)", re.DOTALL)
_TIME_SHORTHANDS = {
    b"F": b"%Y-%m-%d",
    b"T": b"%H:%M:%S",
    b"D": b"%m/%d/%y",
    b"R": b"%H:%M",
    b"h": b"%b",
    b"r": b"%I:%M:%S %p",
}
_PORTABLE_DIRECTIVES = frozenset(bytes([letter]) for letter in b"aAbBcdGHIjmMpSuUVwWxXyYz%")


class Function(NamedTuple):
    """A function, and how many arguments it takes."""

    call: Callable[..., Value]
    arguments_min: int = 1
    arguments_max: int = 1


def _require_string(value: Value, function: str, position: int = 0) -> bytes:
    """Return `value`, the argument at `position` of `function`. Raises CommandError if it is not a string."""
    if not isinstance(value, bytes):
        raise CommandError(f"Invalid type for argument {position} in function '{function}'. Expected a string")
    return value


def _make_math_function(compute: Callable[[float], float], at_zero: float | None = None) -> Function:
    """Return a function of one number that, as in C, gives NaN or an infinity where `compute` raises an error."""

    def call(value: Value) -> float:
        """Apply the wrapped math function to `value`. A non-number or a domain error gives NaN, and overflow infinity."""
        number = to_number(value)
        if number is None:
            return math.nan
        try:
            return at_zero if at_zero is not None and number == 0 else float(compute(number))
        except OverflowError:
            return math.copysign(math.inf, number)
        except ValueError:
            return math.nan

    return Function(call)


# Strings --------------------------------------------------------------------------------------------------------------


def _make_case_function(convert: Callable[[str], str]) -> Function:
    """Return a function that applies `convert` to a string, and gives NULL for any other value."""
    return Function(
        lambda text: (
            convert(text.decode("utf-8", "surrogateescape")).encode("utf-8", "surrogateescape")
            if isinstance(text, bytes)
            else None
        )
    )


def _take_substring(text: Value, offset: Value, length: Value) -> bytes:
    """Return `length` bytes of `text` from `offset`. Either counts from the end if it is negative."""
    if not isinstance(text, bytes):
        raise CommandError("Invalid type for substr. Expected string")
    if not (isinstance(offset, float) and isinstance(length, float) and math.isfinite(offset) and math.isfinite(length)):
        raise CommandError("Invalid type for the offset or length in function 'substr'. Expected a number")
    return text[int(offset) :][: int(length)]


def _format(template: Value, *values: Value) -> bytes:
    """Return `template` with each `%s` replaced by the next of `values`, and `%%` by a percent sign."""
    parts = _DIRECTIVE.split(_require_string(template, "format"))
    remaining = list(reversed(values))
    for position in range(1, len(parts), 2):
        if parts[position] == b"s":
            if not remaining:
                raise CommandError("Not enough arguments for format")
            parts[position] = b"(null)" if (value := remaining.pop()) is None else to_text(value)
        elif parts[position] != b"%":
            raise CommandError("Unknown format specifier passed" if parts[position] else "Bad format string!")
    if sum(map(len, parts)) > FORMATTED_BYTES_MAX:
        raise CommandError(f"The result of format is longer than {FORMATTED_BYTES_MAX} bytes")
    return b"".join(parts)


def _split(text: Value, separators: Value = b",", padding: Value = b" ") -> Value:
    """Split `text` at each byte of `separators`, and strip the bytes of `padding` from the parts. Drop empty parts."""
    text, separators = _require_string(text, "split"), _require_string(separators, "split", 1)
    padding = _require_string(padding, "split", 2)
    unified = text.translate(bytes.maketrans(separators, separators[:1] * len(separators)))
    parts = unified.split(separators[:1], SPLIT_PARTS_MAX) if separators else [text]
    if len(parts) > SPLIT_PARTS_MAX:
        raise CommandError(f"The result of split has more than {SPLIT_PARTS_MAX} parts")
    return [stripped for part in parts if (stripped := part.strip(padding))]


def _count_occurrences(text: Value, part: Value) -> float:
    """Return how often `part` occurs in `text`, including occurrences that overlap."""
    text, part = _require_string(text, "contains"), _require_string(part, "contains", 1)
    if part[:1] not in part[1:] or not part:  # Such a part cannot overlap itself.
        return float(text.count(part))
    count, position = 0, -1
    while (position := text.find(part, position + 1)) >= 0:
        count += 1
    return float(count)


def _starts_with(text: Value, prefix: Value) -> float:
    """Return 1 if `text` starts with `prefix`, otherwise 0."""
    return float(_require_string(text, "startswith").startswith(_require_string(prefix, "startswith", 1)))


def _convert_to_number(value: Value) -> float:
    """Return `value` as a number. Raises CommandError if it is not one."""
    if (number := to_number(value)) is None:
        raise CommandError(f"to_number: cannot convert string '{'(null)' if value is None else describe(value)}'")
    return number


# Times ----------------------------------------------------------------------------------------------------------------


def _to_datetime(value: Value) -> datetime | None:
    """Return the date and time of the Unix time `value`, or None if it is not a time in the years 1 to 9999."""
    number = to_number(value)
    try:
        return None if number is None else _EPOCH + timedelta(seconds=int(number))
    except OverflowError, ValueError:
        return None


def _make_time_function(extract: Callable[[datetime], float]) -> Function:
    """Return a function that applies `extract` to a time, and gives NULL for a value that is not a time since 1970."""
    return Function(lambda value: None if (time := _to_datetime(value)) is None or time < _EPOCH else float(extract(time)))


def _expand_time_format(template: Value, function: str) -> bytes:
    """Return the time format `template` without shorthands such as %F, which not every system has."""
    template = _require_string(template, function, 1)
    if len(template) > TIME_FORMAT_BYTES_MAX:
        raise CommandError(f"A time format is limited to {TIME_FORMAT_BYTES_MAX} bytes")
    return _DIRECTIVE.sub(lambda match: _TIME_SHORTHANDS.get(match[1], match[0]), template)


def _format_time(value: Value, template: Value = b"%FT%TZ") -> Value:
    """Format the time `value` as C's `strftime` does, or return NULL if it is not a time."""
    template, time = _expand_time_format(template, "timefmt"), _to_datetime(value)
    if time is None:
        return None
    computed = {
        b"s": b"%d" % time.timestamp(), b"e": b"%2d" % time.day, b"k": b"%2d" % time.hour,
        b"C": b"%02d" % (time.year // 100), b"l": b"%2d" % (time.hour % 12 or 12), b"n": b"\n", b"t": b"\t", b"Z": b"GMT",
    }  # fmt: skip
    return _DIRECTIVE.sub(
        lambda match: (
            time.strftime(match[0].decode()).encode()
            if match[1] in _PORTABLE_DIRECTIVES
            else computed.get(match[1], match[0])
        ),
        template,
    )


def _parse_time(text: Value, template: Value) -> Value:
    """Return the time that `text` gives in the format `template` of `strptime`, or NULL if it does not match."""
    text, template = _require_string(text, "parsetime"), _expand_time_format(template, "parsetime")
    if template == b"%s":
        return to_number(text)
    try:
        time = datetime.strptime(text.decode(), template.replace(b"%e", b"%d").decode())
    except ValueError, re.error:
        return None
    return (time.replace(tzinfo=time.tzinfo or UTC) - _EPOCH).total_seconds()


# Positions ------------------------------------------------------------------------------------------------------------


def _take_point(values: list[Value], may_be_pair: bool) -> GeoPoint | None:
    """Remove a position from the front of `values`: a string "longitude,latitude", two numbers, or a geohash."""
    first = values.pop(0)
    if may_be_pair and not (isinstance(first, bytes) and b"," in first):
        coordinates = [to_number(first), to_number(values.pop(0))]
    elif isinstance(first, bytes):
        coordinates = [to_number(part) for part in first.replace(b",", b" ").split(None, 2)]
        if len(coordinates) != 2 or None in coordinates:
            raise CommandError("Invalid geo string")
    else:
        return decode(first) if isinstance(first, float) and 0 <= first < 1 << 52 else None
    longitude, latitude = coordinates
    if longitude is None or latitude is None or not is_valid_point(point := GeoPoint(longitude, latitude)):
        return None
    return point


def _measure_distance(*arguments: Value) -> float:
    """Return the distance between two positions in meters, rounded to centimeters, or NaN if one is invalid."""
    values = list(arguments)
    first = _take_point(values, len(values) > 2)
    second = _take_point(values, len(values) > 1)
    return math.nan if first is None or second is None or values else round(distance_m(first, second), 2)


FUNCTIONS: dict[bytes, Function] = {
    b"abs": _make_math_function(abs),
    b"ceil": _make_math_function(math.ceil),
    b"exp": _make_math_function(math.exp),
    b"floor": _make_math_function(math.floor),
    b"log": _make_math_function(math.log, at_zero=-math.inf),
    b"log2": _make_math_function(math.log2, at_zero=-math.inf),
    b"sqrt": _make_math_function(math.sqrt),
    b"contains": Function(_count_occurrences, 2, 2),
    b"format": Function(_format, 1, 1024),
    b"lower": _make_case_function(str.lower),
    b"upper": _make_case_function(str.upper),
    b"split": Function(_split, 1, 3),
    b"startswith": Function(_starts_with, 2, 2),
    b"strlen": Function(lambda text: float(len(_require_string(text, "strlen")))),
    b"substr": Function(_take_substring, 3, 3),
    b"to_number": Function(_convert_to_number),
    b"to_str": Function(to_text),
    b"timefmt": Function(_format_time, 1, 2),
    b"parsetime": Function(_parse_time, 2, 2),
    b"minute": _make_time_function(lambda time: time.timestamp() // 60 * 60),
    b"hour": _make_time_function(lambda time: time.timestamp() // 3600 * 3600),
    b"day": _make_time_function(lambda time: time.timestamp() // 86400 * 86400),
    b"month": _make_time_function(lambda time: time.replace(day=1, hour=0, minute=0, second=0).timestamp()),
    b"year": _make_time_function(lambda time: time.year),
    b"dayofweek": _make_time_function(lambda time: time.isoweekday() % 7),
    b"dayofmonth": _make_time_function(lambda time: time.day),
    b"dayofyear": _make_time_function(lambda time: time.timetuple().tm_yday - 1),
    b"monthofyear": _make_time_function(lambda time: time.month - 1),
    b"geodistance": Function(_measure_distance, 2, 4),
}
"""By lower-case name. `exists` and `case` are part of the language, because they do not evaluate all their arguments."""
