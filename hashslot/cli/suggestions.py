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
    "start": "Use `hashslot up` to start a cluster, or `hashslot node` to start one node",
    "run": "Use `hashslot up` to start a cluster, or `hashslot node` to start one node",
    "server": "Use `hashslot node` to start one node, or `hashslot up` to start a cluster",
    "stop": "Press Ctrl-C to stop `hashslot up` and its nodes, or use `redis-cli -p PORT shutdown` to stop one node",
    "restart": "Stop `hashslot up` with Ctrl-C and start it again. With --dir it keeps its data",
    "status": "Use `hashslot cluster info 127.0.0.1:7000` to show a running cluster",
    "info": "Use `hashslot cluster info 127.0.0.1:7000` to show a running cluster",
    "create": "Use `hashslot up` to start a new cluster, or `hashslot cluster create` to form one from running nodes",
    "cli": "Use `redis-cli -c -p 7000` to send commands to a cluster",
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
            suggestion = f". Did you mean --nodes {argument}?" if argument.isdecimal() else ""
            return f"Unexpected argument {argument}: `hashslot up` takes only options{suggestion}"
        name, equals, value = argument.lstrip("-").partition("=")
        name = name.partition(" ")[0].lower()
        if argument.startswith("--") and (name in BY_NAME or name in _DIRECTIVES):
            if equals and " " not in argument:
                return f"No such option {argument}. Did you mean --{name} {value}?"
            is_value_next = " " not in argument
            continue
        if argument[1:2].isdigit() and index:
            continue  # A negative number.
        known = {*own_names, *BY_NAME}
        matches = [_OPTION_ALIASES[name]] if name in _OPTION_ALIASES else get_close_matches(name, sorted(known), 1)
        return f"No such option {argument.partition('=')[0]}" + (f". Did you mean --{matches[0]}?" if matches else "")
    return ""
