"""Users and requests by chance: rules of every form, and requests of every command, in the shape that its syntax has, now
and then with a word too many, too few, or in another place."""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence

from hashslot.node.access.catalog import CATEGORIES
from hashslot.node.engine.registry import Command
from hashslot.node.text.command_syntax import Argument, parse_syntax

_KEYS = ("a", "b", "a1", "b1", "c:x", "c:y", "{t}a")
_CHANNELS = ("a", "n:1", "n:2", "x")
_PATTERNS = ("~a*", "~b*", "~c:?", "~a", "~[ab]", "~{t}*", "%R~*", "%R~a*", "%R~a", "%W~*", "%W~b*", "%RW~*", "%RW~b")
_CHANNEL_PATTERNS = ("&a", "&n:*", "&n:1", "&x*")
DATABASES = ("db=0", "db=1", "db=0,1", "db=1,2,15", "resetdbs", "alldbs")
_ALL_OR_NOTHING_RULES = (
    "allkeys",
    "resetkeys",
    "allchannels",
    "resetchannels",
    "allcommands",
    "nocommands",
    "+@all",
    "-@all",
)
_MAYBE_INVALID_RULES = (
    "on", "off", "nopass", "resetpass", ">a", ">b", "<a", "<b", "clearselectors", "reset", "", "#12", "(on)", "(+get", "~x)",
    "#" + "0a" * 32, "!" + "0a" * 32, "foo", "+foo", "-@foo", "+config|", "+config|get|x", "+get|", "-get|x", "%Q~a",
    "%RR~a", "%R~a b", "~a b", "%R", "%~a", "(+get ~a)", "()", *_ALL_OR_NOTHING_RULES,
)  # fmt: skip


def generate_user_rules(source: random.Random, names: Sequence[str], databases: Sequence[str] = ()) -> list[str]:
    """Rules that are right, of a user who may do a part of everything. names: of commands, "config|get" for a part.
    databases: rules for these, where the server has any."""
    drawn = ["on", "nopass", *_generate_selector(source, names, databases)]
    while source.random() < 0.25:
        drawn.append(f"({' '.join(_generate_selector(source, names, databases))})")
    return drawn


def _generate_selector(source: random.Random, names: Sequence[str], databases: Sequence[str] = ()) -> list[str]:
    drawn = [source.choice(("+@all", "-@all", "+@read", "+@write"))]
    if databases and source.random() < 0.4:
        drawn.append(source.choice(databases))
    drawn += [_generate_command_rule(source, names) for _ in range(source.randrange(8))]
    if source.random() < 0.2:
        drawn.append("~*")
    else:
        drawn += source.choices(_PATTERNS, k=source.randrange(4))
    if source.random() < 0.2:
        return [*drawn, "&*"]
    return [*drawn, *source.choices(_CHANNEL_PATTERNS, k=source.randrange(3))]


def _generate_command_rule(source: random.Random, names: Sequence[str]) -> str:
    if source.random() < 0.5:
        return f"{source.choice('+-')}@{source.choice(CATEGORIES)}"
    name = source.choice(names)
    if source.random() < 0.1 and "|" not in name:
        return f"+{name}|{source.choice(_KEYS)}"
    return source.choice("+-") + (name.upper() if source.random() < 0.1 else name)


def generate_maybe_invalid_rules(source: random.Random, names: Sequence[str]) -> list[str]:
    """Rules of which some may be wrong."""
    right = _generate_selector(source, names)
    return [
        source.choice(_MAYBE_INVALID_RULES) if source.random() < 0.5 else source.choice(right)
        for _ in range(source.randrange(1, 9))
    ]


def generate_request(source: random.Random, command: Command) -> list[str]:
    """A request of this command, mostly as it should be."""
    words = command.name.split("|")
    numbers: list[int] = []
    drawn = [word for one in parse_syntax(command.syntax, len(words)) for word in _generate_tokens(source, one, numbers)]
    if source.random() < 0.1 and drawn:
        at = source.randrange(len(drawn))
        drawn[at : at + source.randrange(2)] = source.choice(([], ["a"], ["3"], ["STORE", "b"], ["GET"]))
    drawn += ["a"] * (command.min_args - len(words) - len(drawn))
    if command.arity > 0:
        del drawn[command.arity - len(words) :]
    return [*words, *drawn]


def _generate_tokens(source: random.Random, argument: Argument, numbers: list[int]) -> Iterator[str]:
    """What stands for an argument. numbers: how many keys were announced, until they come."""
    if argument.optional and source.random() < 0.6:
        return
    times = 1
    if argument.multiple:
        times = numbers.pop() if numbers and argument.type == "key" else source.randrange(1, 4)
    if argument.token and not argument.multiple_token:
        yield argument.token
    for _ in range(times):
        if argument.token and argument.multiple_token:
            yield argument.token
        if argument.type == "oneof":
            yield from _generate_tokens(source, source.choice(argument.arguments), numbers)
        elif argument.type == "block":
            for one in argument.arguments:
                yield from _generate_tokens(source, one, numbers)
        elif argument.type != "pure-token":
            yield _generate_value(source, argument, numbers)


def _generate_value(source: random.Random, argument: Argument, numbers: list[int]) -> str:
    if argument.name == "numkeys":
        numbers.append(source.randrange(1, 4))
        return str(numbers[-1])
    if argument.type in ("integer", "double", "unix-time"):
        return str(source.randrange(3))
    return source.choice(_CHANNELS if "channel" in argument.name or argument.type == "pattern" else _KEYS)
