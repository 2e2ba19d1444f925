"""Parse numbers with units, such as `2s`, `500 ms` and `1%`."""

import re
from math import isfinite
from typing import Any

_UNITS = {"": 1, "ms": 1, "s": 1000, "min": 60_000, "h": 3_600_000, "%": 0.01}
_NUMBER = re.compile(r"([+-]?(?:\d[\d_]*)?(?:\.\d+)?(?:e[+-]?\d+)?)\s*(ms|s|min|h|%|)", re.IGNORECASE)


def parse_value(given: Any) -> int | float | str:
    """Parse `given` as a number with an optional unit, or return it as a string if it is not one.

    Durations become milliseconds ("2s" is 2000) and percentages become fractions ("1%" is 0.01).
    """
    if isinstance(given, int | float):
        return given
    text = str(given).strip()
    match = _NUMBER.fullmatch(text)
    if match is None or not match[1].strip("+-"):
        return text
    number = float(match[1]) * _UNITS[match[2].lower()]
    if not isfinite(number):
        return text
    return int(number) if number.is_integer() and "." not in match[1] and match[2] != "%" else round(number, 9)
