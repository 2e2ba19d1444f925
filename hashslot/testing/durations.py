"""The durations that the fixtures and the control port take."""

import warnings
from datetime import timedelta

from hashslot.formats.units import parse_duration
from hashslot.node.state.adjustable_clock import seconds_to_ms

Duration = float | str | timedelta
"""A number of seconds, a string with a unit such as "500ms" or "2min", or a timedelta."""


def convert_to_seconds(duration: Duration) -> float:
    """Return `duration` in seconds.

    Raises: ValueError if it is a string but no duration.
    """
    if isinstance(duration, timedelta):
        return duration.total_seconds()
    return parse_duration(duration, "s") if isinstance(duration, str) else duration


def parse_seconds(argument: bytes) -> float:
    """Return the `argument` of a command, a number of seconds or a duration with a unit, in seconds.

    Raises: ValueError if it is neither.
    """
    text = argument.decode(errors="replace")
    try:
        seconds = parse_duration(text, "s") if text[-1:].isalpha() else float(text)
        seconds_to_ms(seconds)  # Rejects what is not finite.
    except ValueError:
        raise ValueError("the time must be a number of seconds, such as 60 or 0.5, or have a unit, such as 500ms") from None
    return seconds


def convert_to_ms(duration: Duration) -> int:
    """Return `duration` in whole milliseconds. If a positive one rounds to zero, warn the caller's caller.

    Raises: ValueError if it is invalid or not finite.
    """
    seconds = convert_to_seconds(duration)
    duration_ms = seconds_to_ms(seconds)
    if seconds > 0 and duration_ms == 0:
        message = f"{seconds:g} s rounds to 0 ms, and so has no effect. Pass at least '1ms'."
        warnings.warn(message, RuntimeWarning, stacklevel=3)
    return duration_ms
