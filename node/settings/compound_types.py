"""Setting types with compound values, such as save points, buffer limits, event classes, addresses and percentiles.

Each needs its own type because Redis gives it its own grammar, error messages and format in the configuration file.
"""

import math
import os
from collections.abc import Sequence
from typing import Any, NamedTuple

from hashslot.node.settings.setting_types import Setting, SettingError, quote, to_bytes
from hashslot.node.text.numbers import format_memory, parse_double, parse_memory, strtoll

SavePoints = tuple[tuple[int, int], ...]
MAX_BIND_ADDRESSES = 16


class SaveSchedule(Setting[SavePoints]):
    """The `save` setting: pairs of seconds and changes.

    Lines accumulate, and an empty string clears the list. A point of an earlier line is not added again, because CONFIG
    REWRITE copies those of the command line to the file.
    """

    type_description = "pairs of seconds and changes"
    multi_argument = True

    def parse(self, args: Sequence[str], current: SavePoints, accumulate: bool = False) -> SavePoints:
        """Parse the `save` arguments into (seconds, changes) pairs, appended to `current` if `accumulate` is set.

        A single empty argument clears all save points.

        Raises: SettingError if the arguments are not valid pairs.
        """
        earlier_points = current if accumulate else ()
        if len(args) == 1 and not args[0]:
            return ()
        if len(args) % 2:
            raise SettingError("Invalid save parameters")
        points = []
        for seconds_text, changes_text in zip(args[::2], args[1::2], strict=True):
            seconds, changes = strtoll(seconds_text), strtoll(changes_text)
            if seconds is None or changes is None or seconds < 1 or changes < 0:
                raise SettingError("Invalid save parameters")
            points.append((seconds, changes))
        return (*earlier_points, *(point for point in points if point not in earlier_points))

    def format(self, value: SavePoints) -> str:
        """Format the save points as CONFIG GET prints them, such as "3600 1 300 100"."""
        return " ".join(f"{seconds} {changes}" for seconds, changes in value)

    def format_config_lines(self, value: SavePoints) -> list[tuple[str, bool]]:
        """Return the `save` lines for CONFIG REWRITE, as (text, True) pairs; True means add the line if the file lacks it.

        Each save point gives one "seconds changes" text. Without save points, the only text is `""`.
        """
        return [(f"{seconds} {changes}", True) for seconds, changes in value] or [('""', True)]


class BufferLimit(NamedTuple):
    """The output buffer limits of one client class, in bytes.

    `soft` may be exceeded for `soft_seconds`. 0 means no limit.
    """

    hard: int
    soft: int
    soft_seconds: int


class BufferLimits(NamedTuple):
    """Output buffer limits of the three client classes."""

    normal: BufferLimit
    replica: BufferLimit
    pubsub: BufferLimit


class OutputBufferLimit(Setting[BufferLimits]):
    """The `client-output-buffer-limit` setting: repeated `class hard soft seconds`. Omitted classes keep their limits."""

    type_description = "class, hard limit, soft limit, seconds"
    multi_argument = True

    def parse(self, args: Sequence[str], current: BufferLimits, accumulate: bool = False) -> BufferLimits:
        """Parse groups of `class hard soft seconds`, and return `current` with the limits of those client classes replaced.

        Raises: SettingError if a group is incomplete or invalid.
        """
        if len(args) % 4:
            raise SettingError("Wrong number of arguments in buffer limit configuration.")
        limits = current
        for index in range(0, len(args), 4):
            name = args[index].lower()
            name = "replica" if name == "slave" else name
            if name not in BufferLimits._fields:
                raise SettingError("Invalid client class specified in buffer limit configuration.")
            hard, soft, seconds = parse_memory(args[index + 1]), parse_memory(args[index + 2]), strtoll(args[index + 3])
            if hard is None or soft is None or seconds is None or seconds < 0:
                raise SettingError("Error in hard, soft or soft_seconds setting in buffer limit configuration.")
            limits = limits._replace(**{name: BufferLimit(hard, soft, seconds)})
        return limits

    def format(self, value: BufferLimits) -> str:
        """Format the limits as CONFIG GET prints them: `class hard soft seconds` for normal, slave and pubsub, in bytes."""
        named = zip(("normal", "slave", "pubsub"), value, strict=True)
        return " ".join(f"{name} {limit.hard} {limit.soft} {limit.soft_seconds}" for name, limit in named)

    def format_config_lines(self, value: BufferLimits) -> list[tuple[str, bool]]:
        """Return one `class hard soft seconds` line per client class for CONFIG REWRITE.

        Each is paired with whether it differs from the default, and so must be added if the file lacks it.
        """
        return [
            (f"{name} {format_memory(limit.hard)} {format_memory(limit.soft)} {limit.soft_seconds}", limit != default)
            for name, limit, default in zip(BufferLimits._fields, value, self.default, strict=True)
        ]


KEYSPACE_CLASSES = "g$lshzxetd"
"""The event classes that `A` stands for. It also covers arrays (`a`), which are handled apart because Redis 7.2 has none."""

_KEYSPACE_OTHERS = "KEmnocSTIV"


class KeyspaceEvents(Setting[str]):
    """The `notify-keyspace-events` setting, normalized to Redis's letter order (`AKE`)."""

    type_description = "event classes"

    def parse_one(self, text: str) -> str:
        """Validate the `notify-keyspace-events` letters in `text`, and return them in Redis's order, using `A` if possible.

        Raises: SettingError for an unknown letter.
        """
        letters = set(text)
        if letters - set("Aa" + KEYSPACE_CLASSES + _KEYSPACE_OTHERS):
            raise SettingError("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")
        classes = "".join(letter for letter in KEYSPACE_CLASSES if letter in letters or "A" in letters)
        if len(classes) == len(KEYSPACE_CLASSES):
            classes = "A"
        elif "a" in letters:
            classes += "a"
        return classes + "".join(letter for letter in _KEYSPACE_OTHERS if letter in letters)

    def format_config_lines(self, value: str) -> list[tuple[str, bool]]:
        """Return the setting's line for CONFIG REWRITE, as [(quoted `value`, whether it differs from the default)]."""
        return [(quote(value), value != self.default)]


class BindAddresses(Setting[tuple[str, ...]]):
    """The `bind` setting. A leading `-` marks an address as optional, and an empty list disables TCP."""

    type_description = "addresses"
    multi_argument = True

    def parse(self, args: Sequence[str], current: tuple[str, ...], accumulate: bool = False) -> tuple[str, ...]:
        """Return the `bind` addresses in `args` as a tuple, which is empty for a single "". `current` is ignored.

        Raises: SettingError if there are more than 16.
        """
        if len(args) > MAX_BIND_ADDRESSES:
            raise SettingError("Too many bind addresses specified.")
        return () if len(args) == 1 and not args[0] else tuple(args)

    def format(self, value: tuple[str, ...]) -> str:
        """Join the addresses with spaces, as CONFIG GET prints them."""
        return " ".join(value)

    def format_config_lines(self, value: tuple[str, ...]) -> list[tuple[str, bool]]:
        """Return the `bind` line for CONFIG REWRITE, as [(text, whether `value` differs from the default)].

        The text is the addresses joined with spaces, or `""` if there are none.
        """
        return [(self.format(value) or '""', value != self.default)]


class PrimaryAddress(Setting["tuple[str, int] | None"]):
    """The `replicaof` setting: the primary's host and port, or `no one`."""

    type_description = "host and port"
    multi_argument = True

    def parse(
        self, args: Sequence[str], current: tuple[str, int] | None, accumulate: bool = False
    ) -> tuple[str, int] | None:
        """Parse the `replicaof` arguments into (host, port), or None for `no one`.

        Raises: SettingError unless there are two arguments and the port is valid.
        """
        if len(args) != 2:
            raise SettingError("wrong number of arguments")
        if args[0].lower() == "no" and args[1].lower() == "one":
            return None
        port = strtoll(args[1])
        if port is None or not 0 <= port <= 65535:
            raise SettingError("Invalid master port")
        return args[0], port

    def format(self, value: tuple[str, int] | None) -> str:
        """Format the primary's address as CONFIG GET prints it: "host port", or "" for none."""
        return f"{value[0]} {value[1]}" if value else ""

    def format_config_lines(self, value: tuple[str, int] | None) -> list[tuple[str, bool]]:
        """Return the `replicaof` line for CONFIG REWRITE, as [("host port", True)]; True means always write the line.

        Return [] if `value` is None, which removes the line from the file.
        """
        return [(self.format(value), True)] if value else []


class OomScores(Setting[tuple[int, int, int]]):
    """The `oom-score-adj-values` setting: the scores of a primary, a replica and a child process."""

    type_description = "three integers -2000..2000"
    multi_argument = True

    def parse(self, args: Sequence[str], current: tuple[int, int, int], accumulate: bool = False) -> tuple[int, int, int]:
        """Parse the three `oom-score-adj-values`: for a primary, a replica and a child process.

        Raises: SettingError unless `args` are three integers from -2000 to 2000.
        """
        if len(args) != 3:
            raise SettingError("wrong number of arguments")
        numbers = [strtoll(text) for text in args]
        good = [number for number in numbers if number is not None and -2000 <= number <= 2000]
        if len(good) != 3:
            raise SettingError("Invalid oom-score-adj-values, elements must be between -2000 and 2000.")
        return good[0], good[1], good[2]

    def format(self, value: tuple[int, int, int]) -> str:
        """Join the three scores with spaces, as CONFIG GET prints them."""
        return " ".join(map(str, value))


class Percentiles(Setting[tuple[float, ...]]):
    """The percentiles that INFO latencystats reports."""

    type_description = "percentiles"
    multi_argument = True

    def parse(self, args: Sequence[str], current: tuple[float, ...], accumulate: bool = False) -> tuple[float, ...]:
        """Parse the arguments of `latency-tracking-info-percentiles` as floats. A single "" gives an empty tuple.

        Raises: SettingError unless each is a number from 0 to 100.
        """
        if len(args) == 1 and not args[0]:
            return ()
        values = []
        for text in args:
            value = parse_double(to_bytes(text))
            if value is None or math.isnan(value):
                raise SettingError("Invalid latency-tracking-info-percentiles parameters")
            if not 0.0 <= value <= 100.0:
                raise SettingError("latency-tracking-info-percentiles parameters should sit between [0.0,100.0]")
            values.append(value)
        return tuple(values)

    def format(self, value: tuple[float, ...]) -> str:
        """Format the percentiles as CONFIG GET prints them, without trailing zeros: "50 99 99.9"."""
        return " ".join(format_trimmed_float(number) for number in value)

    def format_config_lines(self, value: tuple[float, ...]) -> list[tuple[str, bool]]:
        """Return the setting's line for CONFIG REWRITE, as [(text, True)]; True means always write the line.

        The text is the percentiles joined with spaces, or `""` if there are none.
        """
        return [(self.format(value) or '""', True)]


def format_trimmed_float(number: float) -> str:
    """Format `number` without trailing zeros: 99.9, 50."""
    return f"{number:f}".rstrip("0").rstrip(".")


class WorkingDirectory(Setting[str]):
    """The `dir` setting, stored as an absolute path.

    It must exist; a relative path is resolved against the current value.
    """

    type_description = "directory"

    def __init__(self, default: str = "", *aliases: str, **flags: Any) -> None:
        """Declare the `dir` setting. A `default` of "" means the working directory; `aliases` and
        `flags` go to `Setting`.
        """
        super().__init__(default, *aliases, **flags)

    def parse(self, args: Sequence[str], current: str, accumulate: bool = False) -> str:
        """Return the absolute path of the directory in `args`, resolving a relative one against `current`.

        Raises: SettingError unless there is one argument, and it names a readable directory.
        """
        if len(args) != 1:
            raise SettingError("wrong number of arguments")
        if not args[0]:
            raise SettingError("No such file or directory")
        path = os.path.normpath(os.path.join(current or os.getcwd(), args[0]))
        try:
            with os.scandir(path):
                pass
        except OSError as error:
            raise SettingError(error.strerror or str(error)) from None
        return path

    def format_config_lines(self, value: str) -> list[tuple[str, bool]]:
        """Return the `dir` line for CONFIG REWRITE, as [(quoted path, True)]; True means always write the line."""
        return [(quote(value), True)]
