"""The node options of a cluster, parsed once with the node's own tokenizer. No I/O.

Code that decides about options works on `NodeOptions`. They become arguments again only to start a node, or to be stored.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import batched
from typing import Self

from msgspec import Struct

from hashslot.local.launching.node_options import format_arguments
from hashslot.node.access.login_changes import USER_PREFIX
from hashslot.node.base.hidden_passwords import mask_passwords
from hashslot.node.settings.config import BY_NAME
from hashslot.node.settings.config_file import format_option_line, is_node_option, split_config_line, split_options
from hashslot.node.settings.setting_types import SettingError

OptionValue = tuple[tuple[str, ...], ...]
"""The canonical values of each option with one name. It is empty if there is no such option."""


class Option(Struct, frozen=True):
    """One option with its values. It prints without passwords.

    Attributes:
        name: The main name of its setting, `user NAME`, because each user is an option of its own, or
            "" for the arguments before the first option.
        values: Its values, without quotes.
        arguments: The option as it was given.
    """

    name: str
    values: tuple[str, ...]
    arguments: tuple[str, ...]

    @classmethod
    def parse(cls, arguments: Sequence[str]) -> Self:
        """Return the option that `split_options` has yielded as `arguments`. A launcher's may be `--name=value`."""
        if not arguments[0].startswith("--"):
            return cls("", tuple(arguments), tuple(arguments))
        name, equals, value = arguments[0][2:].partition("=")
        if equals and " " not in name:
            values = [value, *arguments[1:]]
        else:
            name, *values = split_config_line(format_option_line(arguments)) or [name.partition(" ")[0]]
        name = name.lower()
        if name == "user" and len(values) == 1:
            values = split_config_line(values[0]) or values
        if name == "user" and values:
            name = USER_PREFIX + values[0].partition(" ")[0]
        return cls(BY_NAME[name].name if name in BY_NAME else name, tuple(values), tuple(arguments))

    @property
    def canonical_values(self) -> tuple[str, ...]:
        """The values as CONFIG GET shows them, so that `1gb` equals `1024MB`. Other options keep theirs."""
        if (setting := BY_NAME.get(self.name)) is not None:
            with suppress(SettingError):
                return (setting.format(setting.parse(list(self.values), setting.default)),)
        return self.values

    def __repr__(self) -> str:
        """Return the option as it was given, without passwords."""
        if self.name in BY_NAME and BY_NAME[self.name].sensitive:
            return f"--{self.name} PASSWORD"
        if self.name.startswith(USER_PREFIX) and len(self.values) == 1:  # Its rules may have unbalanced quotes.
            return f"--{self.name}"
        if self.name.startswith(USER_PREFIX):  # A password may have spaces.
            return " ".join(["--user", *(f"{rule[0]}PASSWORD" if rule[:1] in ("<", ">") else rule for rule in self.values)])
        return " ".join(mask_passwords(self.arguments))


class NodeOptions:
    """Options in the order in which a node applies them. They are equal if each name has the same canonical values."""

    def __init__(self, options: Iterable[Option] = ()) -> None:
        """Create the sequence of `options`."""
        self._options = tuple(options)

    @classmethod
    def parse(cls, arguments: Sequence[str]) -> Self:
        """Return the options in the command-line `arguments`, which may include a launcher's own."""
        return cls(map(Option.parse, split_options(arguments, is_node_option)))

    @classmethod
    def from_settings(cls, settings: Mapping[str, str]) -> Self:
        """Return the options for `settings`, in which a repeatable directive has one value per line."""
        return cls(Option.parse(pair) for pair in batched(format_arguments(settings), 2, strict=True))

    @property
    def arguments(self) -> list[str]:
        """The command-line arguments, with their passwords."""
        return [argument for option in self for argument in option.arguments]

    @property
    def names(self) -> set[str]:
        """The names of the options."""
        return {option.name for option in self}

    @property
    def users(self) -> set[str]:
        """The names of the users that the options define."""
        return {name.removeprefix(USER_PREFIX) for name in self.names if name.startswith(USER_PREFIX)}

    @property
    def by_name(self) -> dict[str, OptionValue]:
        """The canonical values by name, in the order of the first option with each."""
        values: dict[str, OptionValue] = {}
        for option in self:
            values[option.name] = (*values.get(option.name, ()), option.canonical_values)
        return values

    def get(self, name: str) -> str | None:
        """Return the first value of the last option `name`, "" if that has no value, or None if there is no such option."""
        matches = [option.values for option in self if option.name == name]
        return "".join(matches[-1][:1]) if matches else None

    def only(self, names: Collection[str]) -> NodeOptions:
        """Return the options that have one of `names`."""
        return NodeOptions(option for option in self if option.name in names)

    def without(self, names: Collection[str]) -> NodeOptions:
        """Return the options that have none of `names`."""
        return NodeOptions(option for option in self if option.name not in names)

    def complete(self, settings: Mapping[str, str]) -> NodeOptions:
        """Return the options with those of `settings` that they do not name. Coming last, these override included files."""
        return self + NodeOptions.from_settings(settings).without(self.names)

    def share_includes(self) -> NodeOptions:
        """Return the options with --include-shared for --include, so that no file changes a node's addresses or paths."""
        return NodeOptions(
            Option.parse(["--include-shared", *option.values]) if option.name == "include" else option for option in self
        )

    def __iter__(self) -> Iterator[Option]:
        """Iterate over the options."""
        return iter(self._options)

    def __len__(self) -> int:
        """Return the number of options."""
        return len(self._options)

    def __contains__(self, name: object) -> bool:
        """Return whether an option has `name`."""
        return name in self.names

    def __add__(self, other: NodeOptions) -> NodeOptions:
        """Return these options followed by the `other` ones, which override them."""
        return NodeOptions((*self, *other))

    def __eq__(self, other: object) -> bool:
        """Return whether `other` has the same canonical values."""
        return isinstance(other, NodeOptions) and self.by_name == other.by_name

    def __hash__(self) -> int:
        """Return a hash that equal options share."""
        return hash(frozenset(self.names))

    def __repr__(self) -> str:
        """Return the options as they were given, without passwords."""
        return " ".join(map(repr, self))


NO_OPTIONS = NodeOptions()
