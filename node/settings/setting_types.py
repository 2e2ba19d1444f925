"""The types of settings: how each is parsed, validated, formatted and written back to a configuration file.

A setting is a non-data descriptor (it has no `__set__`). Its value is stored in the instance's `__dict__` under the
same name, so `config.maxclients` is a typed, plain attribute access.

Error messages match Redis 7 (`argument must be 'yes' or 'no'`), because clients and tests compare them.
"""

from collections.abc import Callable, Sequence
from typing import Any, overload

from hashslot.node.base.version import EMULATED_RELEASES, EMULATED_VALKEY_RELEASES, choose_release
from hashslot.node.text.numbers import (
    INT_MAX,
    LLONG_MAX,
    ULLONG_MAX,
    format_memory,
    parse_double,
    parse_int,
    parse_memory,
    strtoll,
)


class SettingError(ValueError):
    """A setting's value is invalid. The message is Redis's reason."""


def to_bytes(text: str) -> bytes:
    """Encode configuration text, turning surrogate escapes back into the original non-UTF-8 bytes."""
    return text.encode("utf-8", "surrogateescape")


def to_text(raw: bytes) -> str:
    """Decode bytes to configuration text; the inverse of `to_bytes`."""
    return raw.decode("utf-8", "surrogateescape")


_ESCAPES = {92: "\\\\", 34: '\\"', 10: "\\n", 13: "\\r", 9: "\\t", 7: "\\a", 8: "\\b"}


def quote(text: str) -> str:
    """Return `text` double-quoted and escaped for a configuration line, as Redis's `sdscatrepr` does."""
    parts = (_ESCAPES.get(byte) or (chr(byte) if 32 <= byte < 127 else f"\\x{byte:02x}") for byte in to_bytes(text))
    return f'"{"".join(parts)}"'


class Setting[T]:
    """The declaration of one setting, whose value has the type `T`. `descriptions.py` says what each setting does.

    Args:
        aliases: Other names of the same setting.
        immutable: Only a configuration file or the command line can set it.
        protected: CONFIG SET requires `enable-protected-configs`.
        hidden: CONFIG GET returns it only by its exact name.
        sensitive: Its value must not be logged.
        always_notify: Listeners are called even if CONFIG SET does not change the value.
        check: Returns the reason why a parsed value is invalid, or None.
    """

    type_description = "text"
    multi_argument = False

    def __init__(
        self,
        default: T,
        *aliases: str,
        name: str = "",
        immutable: bool = False,
        protected: bool = False,
        hidden: bool = False,
        sensitive: bool = False,
        always_notify: bool = False,
        check: Callable[[T], str | None] | None = None,
    ) -> None:
        """Declare a setting with its `default` value and other names (`aliases`), as a class attribute of a `Config` base.

        `name` defaults to the attribute's name with dashes. `check` returns why a parsed value is invalid, or None.

        CONFIG SET refuses an `immutable` setting, and needs `enable-protected-configs` for a `protected` one. CONFIG
        GET returns a `hidden` one only by its exact name, and a `sensitive` value must not be logged. With
        `always_notify`, listeners are called even if CONFIG SET leaves the value unchanged.
        """
        self.default = default
        self.aliases = aliases
        self.name = name
        self.attribute = ""
        self.immutable = immutable
        self.protected = protected
        self.hidden = hidden
        self.sensitive = sensitive
        self.always_notify = always_notify
        self.check = check

    def __set_name__(self, owner: type, attribute: str) -> None:
        """Record the attribute that the setting is declared as. Unless a name was given, derive it: `a_b` becomes `a-b`."""
        self.attribute = attribute
        self.name = self.name or attribute.replace("_", "-")

    @overload
    def __get__(self, instance: None, owner: type) -> Setting[T]:
        """Return this `Setting` object itself when the attribute is read on the class."""

    @overload
    def __get__(self, instance: object, owner: type) -> T:
        """Return the setting's default when the attribute is read on an instance that has no value of its own."""

    def __get__(self, instance: object | None, owner: type) -> Setting[T] | T:
        """Return this `Setting` when read on the class, or its default when read on an instance with no value of its own."""
        return self if instance is None else self.default

    def parse(self, args: Sequence[str], current: T, accumulate: bool = False) -> T:
        """Parse and validate the setting's arguments `args`, and return the new value.

        `current` is the present value. `accumulate` is true if an earlier line of the configuration file has set it,
        which matters for settings whose lines add up.

        Raises: SettingError with Redis's reason.
        """
        if len(args) != 1:
            raise SettingError("wrong number of arguments")
        value = self.parse_one(args[0])
        if self.check is not None and (reason := self.check(value)) is not None:
            raise SettingError(reason)
        return value

    def parse_one(self, text: str) -> T:
        """Convert `text`, the setting's only argument, to its value. This base version always raises.

        Single-argument types override this method; multi-argument types override `parse` instead.

        Raises: SettingError if `text` is invalid.
        """
        raise SettingError("wrong number of arguments")

    def format(self, value: T) -> str:
        """Format `value` as CONFIG GET prints it."""
        return str(value)

    def format_config_lines(self, value: T) -> list[tuple[str, bool]]:
        """Return what CONFIG REWRITE writes after the setting's name, as one (text, is_required) pair per line.

        A line that only states the default is not required: it replaces an existing line but is not appended. An empty
        list removes the setting from the file.
        """
        return [(self.format(value), value != self.default)]

    def describe_type(self) -> str:
        """Return a short description of the accepted values, such as "yes or no", for the settings reference."""
        return self.type_description


AnySetting = Setting[Any]


class Bool(Setting[bool]):
    """A setting that is `yes` or `no`."""

    type_description = "yes or no"

    def parse_one(self, text: str) -> bool:
        """Return True for "yes" and False for "no", in any case.

        Raises: SettingError for any other `text`.
        """
        lowered = text.lower()
        if lowered not in ("yes", "no"):
            raise SettingError("argument must be 'yes' or 'no'")
        return lowered == "yes"

    def format(self, value: bool) -> str:
        """Return "yes" or "no", as CONFIG GET prints `value`."""
        return "yes" if value else "no"


class Int(Setting[int]):
    """An integer between `low` and `high`, inclusive.

    An accepted value is then silently limited to `clamp`, like Redis's `hz`.
    """

    type_description = "integer"
    parse_error = "argument couldn't be parsed into an integer"

    def __init__(
        self,
        default: int,
        *aliases: str,
        low: int = 0,
        high: int = INT_MAX,
        clamp: tuple[int, int] | None = None,
        **flags: Any,
    ) -> None:
        """Declare an integer setting that rejects values outside `low` to `high` inclusive.

        An accepted value is then silently limited to the (minimum, maximum) in `clamp`. `flags` are passed on to
        `Setting`.
        """
        super().__init__(default, *aliases, **flags)
        self.low = low
        self.high = high
        self.clamp = clamp

    def read_number(self, text: str) -> int | None:
        """Parse `text` as a decimal integer, without checking the setting's bounds. Return None if it is malformed."""
        return parse_int(to_bytes(text))

    def format_bound(self, value: int) -> str:
        """Format a lower or upper bound for error messages and the documentation."""
        return str(value)

    def parse_one(self, text: str) -> int:
        """Parse `text` as the setting's number, and limit it to the `clamp` range if the setting has one.

        Raises: SettingError if it is malformed or outside the setting's bounds.
        """
        value = self.read_number(text)
        if value is None:
            raise SettingError(self.parse_error)
        self.check_bounds(value)
        if self.clamp is not None:
            value = min(max(value, self.clamp[0]), self.clamp[1])
        return value

    def check_bounds(self, value: int) -> None:
        """Raise SettingError unless `value` is between the setting's `low` and `high`, inclusive."""
        if not self.low <= value <= self.high:
            raise SettingError(
                f"argument must be between {self.format_bound(self.low)} and {self.format_bound(self.high)} inclusive"
            )

    def describe_type(self) -> str:
        """Return the type and the accepted range for the settings reference, such as "integer 0..65535"."""
        return f"{self.type_description} {self.format_bound(self.low)}..{self.format_bound(self.high)}"


class IgnoredInt(Int):
    """An integer that has no effect, and on which clients act. CONFIG GET reports the default, which is in force."""

    def format(self, value: int) -> str:
        """Return the default, whatever `value` was configured."""
        return str(self.default)

    def format_config_lines(self, value: int) -> list[tuple[str, bool]]:
        """Return the line for CONFIG REWRITE, as [(text of `value`, whether it differs from the default)].

        The file thus keeps the configured value, although the setting is ignored.
        """
        return [(str(value), value != self.default)]


class Float(Setting[float]):
    """A finite number that is not negative."""

    type_description = "number"

    def parse_one(self, text: str) -> float:
        """Return the number in `text`. Raises: SettingError if there is none, or it is negative or infinite."""
        value = parse_double(to_bytes(text))
        if value is None or not 0 <= value < float("inf"):
            raise SettingError("argument must be a number that is not negative")
        return value


class Octal(Int):
    """File permissions, written in octal."""

    type_description = "octal"
    parse_error = "argument couldn't be parsed as an octal number"

    def read_number(self, text: str) -> int | None:
        """Parse `text` as an octal integer. Return None if it is malformed."""
        return strtoll(text, 8)

    def format_bound(self, value: int) -> str:
        """Format the lower or upper bound `value` in octal, for error messages and the documentation."""
        return f"{value:o}"

    def format(self, value: int) -> str:
        """Format `value` in octal without a prefix, such as "755", as CONFIG GET prints it."""
        return f"{value:o}"


class MemorySize(Int):
    """A size in bytes, with an optional unit (`100mb`)."""

    type_description = "size"
    parse_error = "argument must be a memory value"

    def __init__(self, default: int, *aliases: str, low: int = 0, high: int = LLONG_MAX, **flags: Any) -> None:
        """Declare a setting that is a size of `low` to `high` bytes, and accepts units (`100mb`). `flags` go to `Int`."""
        super().__init__(default, *aliases, low=low, high=high, **flags)

    def read_number(self, text: str) -> int | None:
        """Parse a size with an optional unit, such as `100mb`, to a number of bytes. Return None if it is malformed."""
        return parse_memory(text)

    def format_config_lines(self, value: int) -> list[tuple[str, bool]]:
        """Return what CONFIG REWRITE writes after this setting's name, as a list with one pair.

        The pair is the size with a unit, such as "64mb", and whether `value` differs from the default.
        """
        return [(format_memory(value), value != self.default)]

    def describe_type(self) -> str:
        """Return the type and the range in bytes for the settings reference, such as "size 0.." if there is no maximum."""
        high = "" if self.high in (LLONG_MAX, ULLONG_MAX) else str(self.high)
        return f"{self.type_description} {self.low}..{high}"


class SignedMemorySize(MemorySize):
    """A size that may also be negative, for settings where -1 has a special meaning."""

    def read_number(self, text: str) -> int | None:
        """Parse a size such as `100mb` to bytes, or a negative integer without a unit. Return None if it is malformed."""
        if text.startswith("-"):
            return parse_int(to_bytes(text))
        return parse_memory(text)


class MemoryOrPercent(MemorySize):
    """A size, or a percentage of `maxmemory`. A percentage is stored as a negative number: `5%` is -5."""

    type_description = "size or percent"
    parse_error = "argument must be a memory or percent value"

    def parse_one(self, text: str) -> int:
        """Parse a size such as `100mb` to bytes, or a percentage to a negative number: `5%` gives -5.

        Raises: SettingError if `text` is malformed or out of range.
        """
        if text.endswith("%"):
            share = parse_int(to_bytes(text[:-1]))
            if share is None or share < 0:
                raise SettingError(self.parse_error)
            if share > -self.low:
                raise SettingError(f"percentage argument must be less or equal to {-self.low}")
            return -share
        return super().parse_one(text)

    def format(self, value: int) -> str:
        """Format `value` as CONFIG GET prints it: a number of bytes, or a percentage if it is negative (-5 is "5%")."""
        return f"{-value}%" if value < 0 else str(value)

    def format_config_lines(self, value: int) -> list[tuple[str, bool]]:
        """Return the one line for CONFIG REWRITE, as (text such as "64mb" or "5%", whether `value` is not the default)."""
        return [(f"{-value}%" if value < 0 else format_memory(value), value != self.default)]


class Choice(Setting[str]):
    """One of the space-separated `choices`, ignoring case.

    `also` holds values of newer servers, which are accepted but not listed in the error message.
    """

    type_description = "one of"

    def __init__(self, default: str, choices: str, *aliases: str, also: str = "", **flags: Any) -> None:
        """Declare a setting whose value is one of the space-separated words in `choices`.

        `also` holds further accepted words, which the error message does not list. `flags` are passed on to `Setting`.
        """
        super().__init__(default, *aliases, **flags)
        self.choices = choices.split()
        self.also = also.split()

    def match_choice(self, text: str) -> str:
        """Return the declared spelling of the choice that `text` names.

        Raises: SettingError if it is not one of the choices.
        """
        lowered = text.lower()
        for choice in (*self.choices, *self.also):
            if choice.lower() == lowered:
                return choice
        raise SettingError(f"argument(s) must be one of the following: {', '.join(self.choices)}")

    def parse_one(self, text: str) -> str:
        """Return the declared spelling of the choice that `text` names, ignoring case.

        Raises: SettingError if it is not one of the choices.
        """
        return self.match_choice(text)

    def describe_type(self) -> str:
        """Return the accepted values for the settings reference, such as "one of always, everysec, no"."""
        return f"{self.type_description} {', '.join((*self.choices, *self.also))}"


class MultiChoice(Choice):
    """Any subset of `choices`. The first choice stands for the empty set."""

    type_description = "any of"
    multi_argument = True

    def parse(self, args: Sequence[str], current: str, accumulate: bool = False) -> str:
        """Return the choices named in `args` as one space-separated string, in their declared order.

        The first declared choice stands for the empty set, and is dropped if others are named. `current` and
        `accumulate` are ignored.

        Raises: SettingError if `args` is empty, names an unknown choice, or fails the setting's `check`.
        """
        selected = {self.match_choice(text) for text in args or ("",)}
        value = " ".join(choice for choice in (*self.choices[1:], *self.also) if choice in selected) or self.choices[0]
        if self.check is not None and (reason := self.check(value)) is not None:
            raise SettingError(reason)
        return value


class Text(Setting[str]):
    """A string. Unless `empty` is true, the empty string means "unset", and CONFIG REWRITE removes the setting's line."""

    def __init__(self, default: str = "", *aliases: str, empty: bool = False, **flags: Any) -> None:
        """Declare a string setting. If `empty` is true, "" is a real value; otherwise it means that the setting is unset."""
        super().__init__(default, *aliases, **flags)
        self.empty = empty

    def parse_one(self, text: str) -> str:
        """Return `text` unchanged: every string is a valid value."""
        return text

    def format_config_lines(self, value: str) -> list[tuple[str, bool]]:
        """Return the setting's line for CONFIG REWRITE, as [(quoted `value`, whether it differs from the default)].

        Return [], which removes the line, if `value` is "" and that means unset for this setting.
        """
        if not value and not self.empty:
            return []
        return [(quote(value), value != self.default)]


class RedisRelease(Text):
    """A Redis version that can be emulated, stored as a full release number such as "7.2.4", or "" for none."""

    type_description = "Redis version"
    releases = EMULATED_RELEASES

    def parse_one(self, text: str) -> str:
        """Return the release that `text` names.

        Raises: SettingError if it cannot be emulated.
        """
        release = choose_release(text, self.releases) if text else ""
        if release is None:
            raise SettingError(
                f"argument must be a {self.type_description} that hashslot can emulate: {', '.join(self.releases)}, "
                "a release of one, such as 7.2.4, or a major version for its newest"
            )
        return release


class ValkeyRelease(RedisRelease):
    """A Valkey version that can be emulated, stored in the same way."""

    type_description = "Valkey version"
    releases = EMULATED_VALKEY_RELEASES
