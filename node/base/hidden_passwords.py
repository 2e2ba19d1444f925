"""Keep passwords out of the process list. Performs I/O: the environment.

Every user of a machine can read a process's command line, but only its owner can read its environment. Redis overwrites
its arguments in memory, which Python cannot do portably. So a `hashslot` process whose arguments contain a password is
started with masked ones, and finds the real ones in a variable.
"""

import os
import re
import sys
from collections.abc import Sequence

_VARIABLE = "HASHSLOT_HIDDEN_ARGUMENTS"
_MASK = "PASSWORD"
_SETTING = r"(?:requirepass|masterauth|primaryauth|tls[-_](?:client[-_])?key[-_]file[-_]pass)"
_SHORT_OPTION = r"(?-i:-[fny]*a)"  # click lets flags precede it, as in -ya.
_BEFORE_PASSWORD = rf"(?i)(?:--)?{_SETTING}|--pass(?:word)?|{_SHORT_OPTION}|auth2?"
_WITH_VALUE = rf"(?is)\A((?:--pass(?:word)?|(?:--|--setting=)?{_SETTING})[ =]|{_SHORT_OPTION}).+"
_SCHEME = r"(?:redis|valkey)[\w+-]*://"
_IN_LOGIN = rf"(?is)({_SCHEME}(?:[^:/@]*:)?).+@"  # redis-cli takes a lone name for the password.
_IN_QUERY = rf"(?is)({_SCHEME}.*?[?&]\w*pass\w*=).+"
_ACL_RULE = r"(?<![^\s=])([<>])\S+"


def mask_passwords(arguments: Sequence[str]) -> list[str]:
    """Return the command-line `arguments` with the passwords in options, settings, URLs, ACL rules and AUTH replaced."""
    masked = []
    for before_previous, previous, argument in zip(["", "", *arguments], ["", *arguments], arguments, strict=False):
        follows_user = before_previous.lower() in ("auth", "auth2")
        if follows_user or re.fullmatch(_BEFORE_PASSWORD, previous):
            masked.append(_MASK)
        else:
            without_value = re.sub(_WITH_VALUE, rf"\1{_MASK}", mask_url(argument))
            masked.append(re.sub(_ACL_RULE, rf"\1{_MASK}", without_value))
    return masked


def contains_password(argument: str) -> bool:
    """Return whether `argument`, such as NAME=VALUE, contains a password that `mask_passwords` would replace."""
    return mask_passwords([argument]) != [argument]


def mask_url(text: str) -> str:
    """Return `text` with the password of any server's URL in it replaced, even if that URL is malformed."""
    if "://" not in text:
        return text
    return re.sub(_IN_LOGIN, rf"\1{_MASK}@", re.sub(_IN_QUERY, rf"\1{_MASK}", text))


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
