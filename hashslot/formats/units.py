"""Parse numbers with units, such as `2s`, `500 ms`, `1%` and `4GB`."""

import re
from decimal import Decimal
from math import isfinite
from typing import Any

_UNITS = {"": 1, "ms": 1, "s": 1000, "min": 60_000, "h": 3_600_000, "%": 0.01}
_NUMBER = re.compile(r"([+-]?(?:\d[\d_]*)?(?:\.\d+)?(?:e[+-]?\d+)?)\s*(ms|s|min|h|%|)", re.IGNORECASE)
_TRAILING_POINT = re.compile(r"^(\d+)\.(?!\d)")
"""The point in `5.s`, which `float` allows too."""
_SIZE = re.compile(r"(\d+(?:\.\d+)?)\s*(?:([kmgt])(i?))?b?", re.IGNORECASE)


def parse_value(given: Any) -> int | float | str:
    """Parse `given` as a number with an optional unit, or return it as a string if it is not one.

    Durations become milliseconds ("2s" is 2000) and percentages become fractions ("1%" is 0.01).
    """
    if isinstance(given, int | float):
        return given
    text = str(given).strip()
    match = _NUMBER.fullmatch(text)
    if match is None or match[1].lstrip("+-")[:1] in ("", "e", "E"):
        return text
    number = float(match[1]) * _UNITS[match[2].lower()]
    if not isfinite(number):
        return text
    return int(number) if number.is_integer() and "." not in match[1] and match[2] != "%" else round(number, 9)


def has_time_unit(text: str) -> bool:
    """Return whether `text` is a duration with a unit, such as "500ms", as opposed to a bare number or any other text."""
    try:
        duration_ms = parse_duration(text, "ms")
    except ValueError:
        return False
    return isfinite(duration_ms) and text.strip()[-1].isalpha()


def parse_duration(text: str, unit: str) -> float:
    """Return a duration such as "500ms", "30s", "2min" or "1h" in `unit`, which is also the unit of a bare number.

    Raises: ValueError if `text` is not a non-negative duration.
    """
    last = text.strip()[-1:].lower()
    try:
        duration = float(text)
    except ValueError:
        spelled = _TRAILING_POINT.sub(r"\1", text.strip())
        if last == "m":
            spelled += "in"
        duration_ms = parse_value(spelled)
        duration = -1 if isinstance(duration_ms, str) or not last.isalpha() else duration_ms / _UNITS[unit]
    if not duration >= 0:
        raise ValueError(f"{text!r} is not a duration, such as 500ms, 30s or 2min")
    return duration


def parse_size(text: str) -> int:
    """Return a size such as "500MB" or "4GiB" in bytes. As in the reports, 1 kB is 1,000 bytes.

    Raises: ValueError if `text` is not a size above 0.
    """
    size = 0
    if match := _SIZE.fullmatch(text.strip()):
        number, prefix, binary = match.groups("")
        exponent = "kmgt".index(prefix.lower()) + 1 if prefix else 0
        size = int(Decimal(number) * (1024 if binary else 1000) ** exponent)
    if not size:
        raise ValueError(f"{text!r} is not a size, such as 500MB or 4GiB")
    return size
