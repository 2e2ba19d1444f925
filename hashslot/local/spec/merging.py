"""Merges the stored description of a cluster with what `hashslot up` is given, and with what commands change. No I/O.

`node/settings/decisions.py` has the rule. The cluster remembers the value that `up` was last given for each option, and only
another value replaces the stored one. An option that a line leaves out changes nothing, and stays remembered.
"""

from collections.abc import Collection, Sequence

from msgspec import Struct
from msgspec.structs import replace

from hashslot.local.spec.options import NO_OPTIONS, NodeOptions, Option, OptionValue
from hashslot.node.access.login_changes import USER_PREFIX
from hashslot.node.access.user import DEFAULT_USER, hash_password
from hashslot.node.settings.config import Config
from hashslot.node.settings.decisions import Decision, ValueSource, merge
from hashslot.node.settings.setting_types import to_bytes

_DEFAULT_USER_OPTION = USER_PREFIX + DEFAULT_USER
_SIZES = ("nodes", "shards", "replicas")


class ClusterSpec(Struct, frozen=True, omit_defaults=True):
    """The options and the size of a cluster, as stored or as given in a command line. None means not given."""

    options: NodeOptions = NO_OPTIONS
    nodes: int | None = None
    shards: int | None = None
    replicas: int | None = None

    @property
    def sizes(self) -> dict[str, int]:
        """The sizes that are given, by name."""
        return {name: size for name in _SIZES if (size := getattr(self, name)) is not None}

    @property
    def by_name(self) -> dict[str, OptionValue | int]:
        """The options and the sizes, by name."""
        return {**self.options.by_name, **self.sizes}


class MergedSpec(Struct, frozen=True):
    """The result of `merge_spec`.

    Attributes:
        wanted: All node options that the cluster starts with, and the sizes that are to change.
        remembered: The line to compare the next one with.
        kept: The options whose stored values stay although the line has others.
        replaced: The options whose stored values the line replaces.
    """

    wanted: ClusterSpec
    remembered: ClusterSpec
    kept: list[str]
    replaced: list[str]


def merge_spec(
    stored: ClusterSpec, remembered: ClusterSpec, line: ClusterSpec, changed: NodeOptions = NO_OPTIONS
) -> MergedSpec:
    """Apply what is new in `line` since the `remembered` one to the `stored` cluster, and then the `changed` options."""
    current, last, given = stored.by_name, remembered.by_name, line.by_name
    before = {name: Decision(last.get(name, ()), current.get(name, ())) for name in {*current, *given, *changed.names}}
    decisions = merge(before, given, changed.by_name)
    differing = [name for name in given if given[name] != current.get(name)]
    kept = [name for name in differing if decisions[name].source is ValueSource.CHANGED]
    applied = [name for name in differing if name not in kept]

    options = stored.options
    if "requirepass" in applied and _DEFAULT_USER_OPTION not in given:
        options = _replace_default_password(options, line.options.get("requirepass") or "")
    # A later option overrides an earlier one, so new values go last. So do the options that must override a new file.
    moved = list(given) if "include" in applied else applied
    unmoved = options.without(moved)
    for name in moved:
        unmoved += (line.options if name in applied else options).only([name])
    sizes = {name: size for name, size in line.sizes.items() if name in applied}
    return MergedSpec(
        ClusterSpec(unmoved.without(changed.names) + changed, **sizes),
        ClusterSpec(remembered.options.without(given) + line.options, **(remembered.sizes | line.sizes)),
        kept,
        replaced=[name for name in applied if name in stored.options],
    )


def change_options(stored: NodeOptions, changed: NodeOptions, deleted_users: Collection[str] = ()) -> NodeOptions:
    """Return the `stored` options after a command has `changed` some, and has removed the options of `deleted_users`."""
    remaining = stored.without({USER_PREFIX + name for name in deleted_users})
    files = changed.only(["include"])  # They come first, so that named settings prevail.
    merged = merge_spec(ClusterSpec(remaining), ClusterSpec(), ClusterSpec(), files + changed.without(["include"]))
    return merged.wanted.options


def _replace_default_password(options: NodeOptions, password: str) -> NodeOptions:
    """Return `options` with `password` as the only one in a rule of the default user, as after CONFIG SET requirepass.

    A `restart` that rotates the password stores such a rule, which would otherwise override any later `requirepass`.
    """
    rules = ["resetpass", f"#{hash_password(to_bytes(password)).decode()}" if password else "nopass"]
    return NodeOptions(
        Option.parse(["--user", *option.values, *rules]) if option.name == _DEFAULT_USER_OPTION else option
        for option in options
    )


def describe_merge(merged: MergedSpec, *, was_remembered: bool) -> list[str]:
    """Return the notices about the options in which a line and its stored cluster differ. They show no value."""
    notices = []
    if merged.kept:
        cause = "which have changed since" if was_remembered else "which may have changed since"
        notices.append(
            f"Note: keeping the stored values of these options, {cause} `hashslot up` was given them: "
            f"{_format_names(merged.kept)}. To change them, use `hashslot restart --setting` or `hashslot scale`."
        )
    if merged.replaced:
        notices.append(f"Note: these options have changed, and replace the stored values: {_format_names(merged.replaced)}.")
    return notices


def _format_names(names: Sequence[str]) -> str:
    """Return the options `names` as a list for a message."""
    return ", ".join(f"--{name}" for name in names)


def has_user_file(settings: Config, options: NodeOptions) -> bool:
    """Return whether `options`, which result in `settings`, have an `aclfile` or include a file that defines a user."""
    return bool(settings.aclfile) or not options.users.issuperset(name for name, *_ in settings.user_lines)


# Directories of version 0.6 or earlier ---------------------------------------------------------------------------------

_FIXED_IN_0_6 = frozenset((
    "requirepass", "masterauth", "masteruser", "tls-cluster", "tls-replication", "tls-auth-clients", "dbfilename",
    "appendfilename", "appenddirname", "cluster-announce-ip", "cluster-announce-port", "cluster-announce-bus-port",
    "cluster-announce-tls-port", "enable-rehearse-command",
))  # fmt: skip
"""The settings that only `up` could change before it remembered its line."""


def complete_last_line(line: ClusterSpec, last: ClusterSpec | None, inherited: NodeOptions) -> ClusterSpec:
    """Return what to compare `line` with: the `last` one, and a guess for each option that only version 0.6 was given.

    That version, or an earlier one, remembered no line and had stored the `inherited` options. Every option that its
    `restart` or `scale` may have changed counts as repeated. Applying it could evict keys or revive a login, whereas keeping
    the stored value leaves the cluster as it last ran. That `restart` could also drop users.
    """
    last = last or replace(line, options=NO_OPTIONS)
    earlier = inherited.without(last.options.names)
    repeated = earlier.names - _FIXED_IN_0_6
    if earlier.users and not last.options.users:
        repeated |= {USER_PREFIX + name for name in line.options.users}
    return replace(last, options=last.options + earlier.only(_FIXED_IN_0_6) + line.options.only(repeated))
