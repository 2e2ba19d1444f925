"""What to tell who has typed an option or a command that there is not."""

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
"""Options of other programs, and what does the same here."""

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
"""Commands that people expect, and what does it here."""


def find_invalid_argument(options: Sequence[str], own: Iterable[str]) -> str:
    """The first word of `hashslot up`'s command line that means nothing, and what may be meant; "" when all do.

    options: what is left when the command's own options (own: their names) are taken out.
    """
    has_value = False
    for at, word in enumerate(options):
        if has_value:
            has_value = False
            continue
        if not word.startswith("-"):
            if any(one.startswith("--") for one in options[:at]):
                continue  # Further values of a setting that takes several.
            meant = f": did you mean --nodes {word}?" if word.isdecimal() else ""
            return f"`hashslot up` takes options only, not {word}{meant}"
        name, equals, value = word.lstrip("-").partition("=")
        name = name.partition(" ")[0].lower()
        if word.startswith("--") and (name in BY_NAME or name in _DIRECTIVES):
            if equals and " " not in word:
                return f"there is no option {word}: did you mean --{name} {value}?"
            has_value = " " not in word
            continue
        if word[1:2].isdigit() and at:
            continue  # A negative number.
        known = {*own, *BY_NAME}
        close = [_OPTION_ALIASES[name]] if name in _OPTION_ALIASES else get_close_matches(name, sorted(known), 1)
        return f"there is no option {word.partition('=')[0]}" + (f": did you mean --{close[0]}?" if close else "")
    return ""
