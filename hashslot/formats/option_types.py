"""The types of the values that several commands take, so that each kind of value is spelled alike. Performs I/O: warns.

Each parser is imported when it is first used, because `hashslot node` imports this module.
"""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from hashslot.formats.printing import echo

if TYPE_CHECKING:
    from hashslot.formats.addresses import ServerAddress


class OptionType(click.ParamType):  # type: ignore[type-arg]
    """A kind of value, which the help calls `name`."""

    def __init__(self, name: str, parse: Callable[[str], object]) -> None:
        """Create a click parameter type called `name` that converts values with `parse`.

        For an invalid value, `parse` must raise ValueError with a message for the user.
        """
        self.name, self._parse = name, parse

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Parse `value` if it is still text. Raises: click.BadParameter if it is invalid."""
        try:
            return self._parse(value) if isinstance(value, str) else value
        except ValueError as error:
            self.fail(str(error), param, ctx)


class Duration(OptionType):
    """A duration such as 500ms, 30s or 2min."""

    def __init__(
        self, minimum: float = 0, maximum: float = float("inf"), unit: str = "s", *, needs_unit: bool = False
    ) -> None:
        """Define an option type for durations from `minimum` to `maximum`.

        `unit` is that of both limits and of the parsed value. Unless input `needs_unit`, it is also the default there.
        """
        super().__init__("time", self._parse_in_range)
        self._minimum, self._maximum, self._unit = minimum, maximum, unit
        self._needs_unit = needs_unit

    def _parse_in_range(self, text: str) -> float:
        """Return the duration `text`, as an integer if it is one. Raises: ValueError if it is invalid or out of range."""
        from hashslot.formats.units import has_time_unit, parse_duration

        if self._needs_unit and not has_time_unit(text):
            raise ValueError(f"{text!r} needs a unit, as in 6h")
        duration = float(parse_duration(text, self._unit))
        if duration < self._minimum:
            raise ValueError(f"{text} is too short. The minimum is {self._minimum}{self._unit}")
        if duration > self._maximum:
            raise ValueError(f"{text} is too long. The maximum is {self._maximum}{self._unit}")
        return int(duration) if duration.is_integer() else duration


def warn_about_unused_parts(address: ServerAddress) -> None:
    """Print a warning to standard error for each part of `address` that has no effect."""
    for warning in address.explain_unused_parts():
        echo(f"Warning: {warning}", err=True)


def _parse_size(text: str) -> int:
    """Return the size `text` in bytes. Raises: ValueError if it is invalid."""
    from hashslot.formats.units import parse_size

    return parse_size(text)


def _parse_address(text: str, *, writes_keys: bool = False) -> ServerAddress:
    """Parse HOST:PORT or a URL, and warn about its unused parts.

    Raises: ValueError if it is invalid, or if it names a database above 0 for a command that `writes_keys`.
    """
    from hashslot.formats.addresses import explain_refused_database, parse_address

    address = parse_address(text)
    if address.database and writes_keys:
        raise ValueError(explain_refused_database(address.database))
    warn_about_unused_parts(address)
    return address


class TextFromUrl(str):
    """An argument in which HOST:PORT has replaced a URL. `address` keeps the URL's login and TLS settings."""

    address: ServerAddress


def _parse_node_name(text: str, suffix: str = "") -> str:
    """Return HOST:PORT for a URL, and any other name of a node as it is, followed by `suffix`.

    Raises: ValueError for an invalid URL.
    """
    if "://" not in text:
        return text + suffix
    address = _parse_address(text)
    name = TextFromUrl(f"{address.host}:{address.port}{suffix}")
    name.address = address
    return name


def _parse_node_names(text: str) -> tuple[str, ...]:
    """Parse the names of nodes, separated by commas. Raises: ValueError for an invalid URL."""
    return tuple(_parse_node_name(name) for name in text.split(",") if name)


def _parse_node_weight(text: str) -> str:
    """Return NODE=WEIGHT with HOST:PORT in place of a URL. Raises: ValueError for an invalid URL."""
    name, equals, weight = text.rpartition("=")
    return _parse_node_name(name, equals + weight)


def _parse_counts(text: str) -> list[int]:
    """Parse one or more numbers, such as "3,5,8". Raises: ValueError if one is not an integer."""
    try:
        return [int(part) for part in text.split(",") if part.strip()]
    except ValueError:
        raise ValueError(f"{text!r} is not a list of whole numbers, such as 3,5,8") from None


def _parse_setting(text: str) -> tuple[str, str]:
    """Parse the name and value of a setting. Raises: ValueError if one is missing."""
    from hashslot.formats.settings import parse_setting

    return parse_setting(text)


ADDRESS = OptionType("address", _parse_address)
ADDRESS_FOR_WRITES = OptionType("address", partial(_parse_address, writes_keys=True))
"""For a command that can write keys, which must not end up in another database than the URL names."""
NODE = OptionType("node", _parse_node_name)
NODES = OptionType("node", _parse_node_names)
NODE_WEIGHT = OptionType("node=w", _parse_node_weight)
COUNTS = OptionType("n,n...", _parse_counts)
TIMEOUT = Duration(0.1, 10**9)  # A socket refuses a much longer one.
SETTING = OptionType("name=value", _parse_setting)

MAX_MEMORY_OPTION = click.option(
    "--max-memory",
    "max_bytes",
    type=OptionType("size", _parse_size),
    help="When balancing by load, leave no shard with more data than this, such as 4GB.",
)
TAG_OPTION = click.option(
    "--tag",
    "tags",
    multiple=True,
    metavar="PATTERN",
    help="Try a hash tag, such as 'user:{*}:*', or an added prefix, such as '+{app}*'. Repeatable.",
)
