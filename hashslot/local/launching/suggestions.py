"""Suggestions for mistyped or unknown options."""

from collections.abc import Iterable, Sequence

from hashslot.node.base.hidden_passwords import mask_passwords
from hashslot.node.settings.config import BY_NAME
from hashslot.node.settings.config_file import is_node_option, split_options

_OPTION_ALIASES = {
    "n": "nodes", "r": "replicas", "p": "port", "d": "detach", "b": "bind", "a": "requirepass", "size": "nodes",
    "count": "nodes", "password": "requirepass", "pass": "requirepass", "auth": "requirepass", "host": "bind",
    "folder": "dir", "background": "detach", "daemon": "detach", "primaries": "shards", "masters": "shards",
    "config": "include", "conf": "include", "version": "redis-version",
}  # fmt: skip
"""Option names that are common in other tools, mapped to their equivalents here."""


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
    for option in split_options(options, is_node_option):
        first = option[0]
        if not first.startswith("-"):
            meant = _guess_option(first, own_names)
            suggestion = f". Did you mean {meant}?" if meant else ""
            return f"Unexpected argument {first}: `hashslot up` takes only options{suggestion}"
        flag, equals, value = first.partition("=")
        name = flag.removeprefix("--").partition(" ")[0].lower()
        if not is_node_option(name):
            return _describe_unknown(first, own_names)
        if equals and " " not in first:
            given, meant = mask_passwords([first, f"--{name} {value}"])
            return f"No such option {given}. Did you mean {meant}?"
        for argument in option[1 if " " in first else 2 :]:
            if argument.startswith("-") and not argument[1:2].isdigit():  # It is no negative number either.
                return _describe_unknown(argument, own_names)
    return ""


def _describe_unknown(argument: str, own_names: Iterable[str]) -> str:
    """Return the error message for the unknown option `argument`, with a suggestion."""
    flag = argument.partition("=")[0]
    nearest = find_nearest_option(flag.lstrip("-").partition(" ")[0].lower(), own_names)
    return f"No such option {flag}" + (f". Did you mean --{nearest}?" if nearest else "")
