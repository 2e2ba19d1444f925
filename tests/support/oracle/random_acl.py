"""Generators of random ACL rules, and of random requests that follow a command's syntax.

A request occasionally has an extra, missing or misplaced argument.
"""

import random
from collections.abc import Iterator, Sequence

from hashslot.node.access.catalog import CATEGORIES
from hashslot.node.protocol.registry import Command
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


def generate_user_rules(rng: random.Random, names: Sequence[str], databases: Sequence[str] = ()) -> list[str]:
    """Return valid ACL rules for a user with a random subset of permissions.

    `names` are the commands to choose from, with subcommands as "config|get". `databases` are the database rules to
    choose from, if the server supports any.
    """
    rules = ["on", "nopass", *_generate_selector(rng, names, databases)]
    while rng.random() < 0.25:
        rules.append(f"({' '.join(_generate_selector(rng, names, databases))})")
    return rules


def _generate_selector(rng: random.Random, names: Sequence[str], databases: Sequence[str] = ()) -> list[str]:
    """Return the command, key and channel rules of one random selector."""
    rules = [rng.choice(("+@all", "-@all", "+@read", "+@write"))]
    if databases and rng.random() < 0.4:
        rules.append(rng.choice(databases))
    rules += [_generate_command_rule(rng, names) for _ in range(rng.randrange(8))]
    if rng.random() < 0.2:
        rules.append("~*")
    else:
        rules += rng.choices(_PATTERNS, k=rng.randrange(4))
    if rng.random() < 0.2:
        return [*rules, "&*"]
    return [*rules, *rng.choices(_CHANNEL_PATTERNS, k=rng.randrange(3))]


def _generate_command_rule(rng: random.Random, names: Sequence[str]) -> str:
    """Return a random rule that allows or denies a category, a command, or a command with a given first argument."""
    if rng.random() < 0.5:
        return f"{rng.choice('+-')}@{rng.choice(CATEGORIES)}"
    name = rng.choice(names)
    if rng.random() < 0.1 and "|" not in name:
        return f"+{name}|{rng.choice(_KEYS)}"
    return rng.choice("+-") + (name.upper() if rng.random() < 0.1 else name)


def generate_maybe_invalid_rules(rng: random.Random, names: Sequence[str]) -> list[str]:
    """Return random ACL rules, some of which may be invalid."""
    valid = _generate_selector(rng, names)
    return [
        rng.choice(_MAYBE_INVALID_RULES) if rng.random() < 0.5 else rng.choice(valid) for _ in range(rng.randrange(1, 9))
    ]


def generate_request(rng: random.Random, command: Command) -> list[str]:
    """Return a random request for `command`. Most are syntactically valid."""
    name_parts = command.name.split("|")
    key_counts: list[int] = []
    args = [
        token
        for argument in parse_syntax(command.syntax, len(name_parts))
        for token in _generate_tokens(rng, argument, key_counts)
    ]
    if rng.random() < 0.1 and args:
        index = rng.randrange(len(args))
        args[index : index + rng.randrange(2)] = rng.choice(([], ["a"], ["3"], ["STORE", "b"], ["GET"]))
    args += ["a"] * (command.min_args - len(name_parts) - len(args))
    if command.arity > 0:
        del args[command.arity - len(name_parts) :]
    return [*name_parts, *args]


def _generate_tokens(rng: random.Random, argument: Argument, key_counts: list[int]) -> Iterator[str]:
    """Yield random tokens for one syntax `argument`. `key_counts` holds `numkeys` values whose keys are still to come."""
    if argument.optional and rng.random() < 0.6:
        return
    times = 1
    if argument.multiple:
        times = key_counts.pop() if key_counts and argument.type == "key" else rng.randrange(1, 4)
    if argument.token and not argument.multiple_token:
        yield argument.token
    for _ in range(times):
        if argument.token and argument.multiple_token:
            yield argument.token
        if argument.type == "oneof":
            yield from _generate_tokens(rng, rng.choice(argument.arguments), key_counts)
        elif argument.type == "block":
            for child in argument.arguments:
                yield from _generate_tokens(rng, child, key_counts)
        elif argument.type != "pure-token":
            yield _generate_value(rng, argument, key_counts)


def _generate_value(rng: random.Random, argument: Argument, key_counts: list[int]) -> str:
    """Return a random value for a simple `argument`. A `numkeys` value is also appended to `key_counts`."""
    if argument.name == "numkeys":
        key_counts.append(rng.randrange(1, 4))
        return str(key_counts[-1])
    if argument.type in ("integer", "double", "unix-time"):
        return str(rng.randrange(3))
    return rng.choice(_CHANNELS if "channel" in argument.name or argument.type == "pattern" else _KEYS)
