"""Suggestions for mistyped or unknown options."""

from collections.abc import Iterable, Sequence

from hashslot.node.base.hidden_passwords import mask_passwords
from hashslot.node.settings.config import BY_NAME
from hashslot.node.settings.config_file import OBSOLETE_SETTINGS

_DIRECTIVES = frozenset(("include", "include-shared", "rename-command", "user", "loadmodule", *OBSOLETE_SETTINGS))
_OPTION_ALIASES = {
    "n": "nodes", "r": "replicas", "p": "port", "d": "detach", "b": "bind", "a": "requirepass", "size": "nodes",
    "count": "nodes", "password": "requirepass", "pass": "requirepass", "auth": "requirepass", "host": "bind",
    "folder": "dir", "background": "detach", "daemon": "detach", "primaries": "shards", "masters": "shards",
    "config": "include", "conf": "include", "version": "redis-version",
}  # fmt: skip
"""Option names that are common in other tools, mapped to their equivalents here."""


def is_node_option(name: str) -> bool:
    """Return whether `name` is a setting or directive of redis.conf."""
    return name in BY_NAME or name in _DIRECTIVES


def find_nearest_option(name: str, own_names: Iterable[str]) -> str:
    """Return the option in `own_names` or the setting that the unknown `name` was probably meant to be, or ""."""
    known = {*own_names, *BY_NAME, "include"}
    alias = _OPTION_ALIASES.get(name)
    if alias in known:
        return "password" if alias == "requirepass" and "password" in known else alias
    from difflib import get_close_matches  # Imported late, because a correct command line does not need it.

    return next(iter(get_close_matches(name, sorted(known), 1)), "")


def _guess_option(argument: str, own_names: Iterable[str]) -> str:
    """Return the option and value that the positional `argument` of `hashslot up` was probably meant to be, or ""."""
    name, equals, value = argument.partition("=")
    if equals:
        return f"--{name} {value}" if name in own_names or is_node_option(name) else ""
    if argument.endswith((".conf", ".acl")):
        return f"--include {argument}"
    return f"--nodes {argument}" if argument.isdecimal() else ""


def find_invalid_argument(options: Sequence[str], own_names: Iterable[str]) -> str:
    """Return an error message, with a suggestion, for the first invalid argument of `hashslot up`, or "" if all are valid.

    `options` are the arguments left after click has parsed the command's own options, whose names are `own_names`.
    """
    is_value_next = False
    for index, argument in enumerate(options):
        if is_value_next:
            is_value_next = False
            continue
        if not argument.startswith("-"):
            if any(earlier.startswith("--") for earlier in options[:index]):
                continue  # An additional value of a multi-value setting.
            meant = _guess_option(argument, own_names)
            suggestion = f". Did you mean {meant}?" if meant else ""
            return f"Unexpected argument {argument}: `hashslot up` takes only options{suggestion}"
        name, equals, value = argument.lstrip("-").partition("=")
        name = name.partition(" ")[0].lower()
        if argument.startswith("--") and is_node_option(name):
            if equals and " " not in argument:
                given, meant = mask_passwords([argument, f"--{name} {value}"])
                return f"No such option {given}. Did you mean {meant}?"
            is_value_next = " " not in argument
            continue
        if argument[1:2].isdigit() and index:
            continue  # A negative number.
        nearest = find_nearest_option(name, own_names)
        return f"No such option {argument.partition('=')[0]}" + (f". Did you mean --{nearest}?" if nearest else "")
    return ""
