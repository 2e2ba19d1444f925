"""Decides what the command line of `hashslot up` changes in a stored cluster. No I/O.

The latest decision wins. A boot script repeats its line at every start, which is no decision and must not undo a later
`restart --setting` or `scale`. The cluster therefore remembers the value that `up` was last given for each option, and only
another value replaces the stored one. An option that a line leaves out changes nothing, and stays remembered.
"""

from collections.abc import Collection, Iterator, Sequence
from hashlib import sha256
from itertools import chain

from msgspec import Struct
from msgspec.structs import replace

from hashslot.node.settings.config import BY_NAME, Config
from hashslot.node.settings.config_file import format_options_as_config, split_config_line
from hashslot.node.settings.setting_types import to_bytes

_DEFAULT_USER = "user default"
_SIZES = ("nodes", "shards", "replicas")
_FIXED_IN_0_6 = frozenset((
    "requirepass", "masterauth", "masteruser", "tls-cluster", "tls-replication", "tls-auth-clients", "dbfilename",
    "appendfilename", "appenddirname", "cluster-announce-ip", "cluster-announce-port", "cluster-announce-bus-port",
    "cluster-announce-tls-port", "enable-rehearse-command",
))  # fmt: skip
"""The settings that only `up` could change before it remembered its line."""


class UpLine(Struct, frozen=True, omit_defaults=True):
    """The part of a command line of `hashslot up` that other commands can change too. None means not given."""

    options: tuple[str, ...] = ()
    nodes: int | None = None
    shards: int | None = None
    replicas: int | None = None


class LineMerge(Struct, frozen=True):
    """The result of `merge_line`.

    Attributes:
        wanted: All node options that the cluster starts with, and the sizes that have changed in the line.
        remembered: The line to compare the next one with.
        kept: The options whose stored values stay although the line has others.
        replaced: The options whose stored values the line replaces.
    """

    wanted: UpLine
    remembered: UpLine
    kept: list[str]
    replaced: list[str]


class NodeOption(Struct, frozen=True):
    """One node option. `name` is the main name of its setting, or "user NAME", because each user is an option of its own."""

    name: str
    values: list[str]
    arguments: list[str]

    @property
    def user(self) -> str:
        """The name of the user that the option defines, or "" if it is another option."""
        return self.name.partition(" ")[2]


def merge_line(line: UpLine, remembered: UpLine, stored: UpLine) -> LineMerge:
    """Apply what has changed in `line` since the `remembered` one to the `stored` options and size."""
    given, last, current = (list(split_options(each.options)) for each in (line, remembered, stored))
    names = list(dict.fromkeys(option.name for option in given))
    changed = {name for name in names if _list_values(given, name) != _list_values(last, name)}
    differing = [name for name in names if _list_values(given, name) != _list_values(current, name)]
    kept = [name for name in differing if name not in changed]
    replaced = [name for name in differing if name in changed and _list_values(current, name)]

    if "requirepass" in changed and "requirepass" in differing and _DEFAULT_USER not in names:
        password = "".join(_list_values(given, "requirepass")[-1])
        current = [_replace_password(option, password) if option.name == _DEFAULT_USER else option for option in current]

    # A later option overrides an earlier one, so changed options go last. So do those that must override a changed file.
    moved = names if "include" in changed else [name for name in names if name in changed and name in differing]
    options = _join_options(current, without=moved)
    for name in moved:
        options += _join_options([option for option in (given if name in changed else current) if option.name == name])

    sizes = {name: getattr(line, name) for name in _SIZES if getattr(line, name) is not None}
    new_sizes = {name: size for name, size in sizes.items() if size != getattr(remembered, name)}
    kept += [name for name, size in sizes.items() if name not in new_sizes and size != getattr(stored, name)]
    all_sizes = {name: getattr(remembered, name) for name in _SIZES} | sizes
    all_options = _join_options(last, without=names) + line.options
    return LineMerge(UpLine(options, **new_sizes), UpLine(all_options, **all_sizes), kept, replaced)


def describe_merge(merge: LineMerge, *, was_remembered: bool) -> list[str]:
    """Return the notices about the options in which a line and its stored cluster differ. They show no value."""
    notices = []
    if merge.kept:
        cause = "which have changed since" if was_remembered else "which may have changed since"
        notices.append(
            f"Note: keeping the stored values of these options, {cause} `hashslot up` was given them: "
            f"{_format_names(merge.kept)}. To change them, use `hashslot restart --setting` or `hashslot scale`."
        )
    if merge.replaced:
        notices.append(f"Note: these options have changed, and replace the stored values: {_format_names(merge.replaced)}.")
    return notices


def _format_names(names: Sequence[str]) -> str:
    """Return the options `names` as a list for a message."""
    return ", ".join(f"--{name}" for name in names)


def complete_last_line(line: UpLine, last: UpLine | None, inherited: Sequence[str]) -> UpLine:
    """Return what to compare `line` with: the `last` one, and a guess for each option that only version 0.6 was given.

    That version, or an earlier one, remembered no line and had stored the `inherited` options. Every option that its
    `restart` or `scale` may have changed counts as repeated. Applying it could evict keys or revive a login, whereas keeping
    the stored value leaves the cluster as it last ran. That `restart` could also drop users.
    """
    if last is None and line == UpLine():
        return line
    last = last or replace(line, options=())
    known = list(split_options(last.options))
    earlier = [option for option in split_options(inherited) if not _list_values(known, option.name)]
    fixed = [option for option in earlier if option.name in _FIXED_IN_0_6]
    names = {option.name for option in earlier} - _FIXED_IN_0_6
    may_lack_users = any(option.user for option in earlier) and not any(option.user for option in known)
    repeated = [option for option in split_options(line.options) if option.name in names or (option.user and may_lack_users)]
    return replace(last, options=last.options + _join_options(fixed + repeated))


def _replace_password(user: NodeOption, password: str) -> NodeOption:
    """Return the rule `user` with `password` as its only one, as CONFIG SET requirepass leaves the default user.

    A `restart` that rotates the password stores such a rule, which would otherwise override any later `requirepass`.
    """
    rules = ["resetpass", f"#{sha256(to_bytes(password)).hexdigest()}" if password else "nopass"]
    if len(user.arguments) > 2:
        return NodeOption(user.name, user.values + rules, user.arguments + rules)
    return NodeOption(user.name, user.values + rules, [*user.arguments[:-1], " ".join([user.arguments[-1], *rules])])


def split_options(arguments: Sequence[str]) -> Iterator[NodeOption]:
    """Yield the options in the command-line `arguments`, as a node reads them."""
    start = 0
    for end in range(1, len(arguments) + 1):
        if end < len(arguments) and not _starts_option(arguments[start:end], arguments[end]):
            continue
        name, *values = split_config_line(format_options_as_config(arguments[start:end])) or [""]
        name = name.lower()
        if name == "user" and values:
            rules = " ".join(values)
            values = split_config_line(rules) or rules.split()
            name = " ".join([name, *values[:1]])
        yield NodeOption(BY_NAME[name].name if name in BY_NAME else name, values, list(arguments[start:end]))
        start = end


def list_users(options: Sequence[str]) -> set[str]:
    """Return the names of the users that the `--user` arguments among `options` define."""
    return {option.user for option in split_options(options) if option.user}


def remove_users(options: Sequence[str], names: Collection[str]) -> list[str]:
    """Return `options` without the `--user` arguments that define one of `names`."""
    return [argument for option in split_options(options) if option.user not in names for argument in option.arguments]


def has_user_file(settings: Config, options: Sequence[str]) -> bool:
    """Return whether `options`, which result in `settings`, have an `aclfile` or include a file that defines a user."""
    return bool(settings.aclfile) or not list_users(options).issuperset(name for name, *_ in settings.user_lines)


def _starts_option(previous: Sequence[str], argument: str) -> bool:
    """Return whether `argument` is not a value of the `previous` option. A password may begin with two dashes."""
    return "\n" in format_options_as_config([*previous, argument])


def _list_values(options: Sequence[NodeOption], name: str) -> list[list[str]]:
    """Return the values of each of the `options` that has `name`."""
    return [option.values for option in options if option.name == name]


def _join_options(options: Sequence[NodeOption], without: Collection[str] = ()) -> tuple[str, ...]:
    """Return the command-line arguments of `options`, `without` those of these names."""
    return tuple(chain.from_iterable(option.arguments for option in options if option.name not in without))
