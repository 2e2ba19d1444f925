"""Suggestions for mistyped or unknown options and subcommands."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from difflib import get_close_matches

from hashslot.node.settings.config import BY_NAME
from hashslot.node.settings.config_file import OBSOLETE_SETTINGS

_DIRECTIVES = frozenset(("include", "rename-command", "user", "loadmodule", *OBSOLETE_SETTINGS))
_OPTION_ALIASES = {
    "n": "nodes", "r": "replicas", "p": "port", "d": "dir", "b": "bind", "a": "requirepass", "size": "nodes",
    "count": "nodes", "password": "requirepass", "pass": "requirepass", "auth": "requirepass", "host": "bind",
    "folder": "dir",
}  # fmt: skip
"""Option names that are common in other tools, mapped to their equivalents here."""

COMMAND_HINTS = {
    "start": "`hashslot up` starts a cluster, `hashslot node` one node",
    "run": "`hashslot up` starts a cluster, `hashslot node` one node",
    "server": "`hashslot node` starts one node, `hashslot up` a cluster",
    "stop": "Ctrl-C ends `hashslot up` and its nodes, `redis-cli -p PORT shutdown` one node",
    "restart": "end `hashslot up` with Ctrl-C and start it again; with --dir it keeps its data",
    "status": "`hashslot cluster info 127.0.0.1:7000` shows a running cluster",
    "info": "`hashslot cluster info 127.0.0.1:7000` shows a running cluster",
    "create": "`hashslot up` starts a new cluster, `hashslot cluster create` makes one of running nodes",
    "cli": "`redis-cli -c -p 7000` talks to a cluster",
}
"""Subcommands that users often guess, each with a hint about what to use instead."""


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
            suggestion = f": did you mean --nodes {argument}?" if argument.isdecimal() else ""
            return f"`hashslot up` takes options only, not {argument}{suggestion}"
        name, equals, value = argument.lstrip("-").partition("=")
        name = name.partition(" ")[0].lower()
        if argument.startswith("--") and (name in BY_NAME or name in _DIRECTIVES):
            if equals and " " not in argument:
                return f"there is no option {argument}: did you mean --{name} {value}?"
            is_value_next = " " not in argument
            continue
        if argument[1:2].isdigit() and index:
            continue  # A negative number.
        known = {*own_names, *BY_NAME}
        matches = [_OPTION_ALIASES[name]] if name in _OPTION_ALIASES else get_close_matches(name, sorted(known), 1)
        return f"there is no option {argument.partition('=')[0]}" + (f": did you mean --{matches[0]}?" if matches else "")
    return ""
