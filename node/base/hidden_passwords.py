"""Keep passwords out of the process list. Performs I/O: the environment.

Every user of a machine can read a process's command line, but only its owner can read its environment. Redis overwrites
its arguments in memory, which Python cannot do portably. So a `hashslot` process whose arguments contain a password is
started with masked ones, and finds the real ones in a variable.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Sequence

_VARIABLE = "HASHSLOT_HIDDEN_ARGUMENTS"
_MASK = "PASSWORD"
_SETTING = r"(?:requirepass|masterauth|primaryauth|tls[-_](?:client[-_])?key[-_]file[-_]pass)"
_OPTION = rf"(?:--{_SETTING}|--pass(?:word)?|-a)"
_WITH_VALUE = rf"(?is)\A((?:--pass(?:word)?|-a|(?:--|--setting=)?{_SETTING})[ =]).+"
_IN_URL = r"(?is)((?:redis|valkey)s?://[^:/]*:).+@"
_ACL_RULE = r"(?<!\S)>\S+"


def mask_passwords(arguments: Sequence[str]) -> list[str]:
    """Return the command-line `arguments` with the passwords in options, settings, URLs and ACL rules replaced."""
    return [
        _MASK
        if re.fullmatch(_OPTION, previous, re.IGNORECASE)
        else re.sub(_ACL_RULE, f">{_MASK}", re.sub(_WITH_VALUE, rf"\1{_MASK}", _mask_url(argument)))
        for previous, argument in zip(["", *arguments], arguments, strict=False)
    ]


def _mask_url(argument: str) -> str:
    """Return `argument` with the password of any URL in it replaced."""
    return re.sub(_IN_URL, rf"\1{_MASK}@", argument) if "@" in argument else argument


def hide_passwords(arguments: Sequence[str]) -> tuple[list[str], dict[str, str]]:
    """Return `arguments` with their passwords masked, and the environment variables that carry the real arguments.

    A `hashslot` process that is started with both shows no password in its command line.
    """
    masked = mask_passwords(arguments)
    if masked == list(arguments):
        return masked, {}
    import json

    return masked, {_VARIABLE: json.dumps(list(arguments))}


def restore_hidden_arguments() -> bool:
    """Put the arguments that `hide_passwords` has hidden back into `sys.argv`. Return whether there were any."""
    hidden = os.environ.pop(_VARIABLE, "")
    if hidden:
        import json

        sys.argv[1:] = json.loads(hidden)
    return bool(hidden)
