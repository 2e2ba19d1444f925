"""Requests in each form of a command's syntax, filled in with ordinary values, and the requests that create their keys.

A new command or option is covered without an entry here, unless 1 is no valid value for one of its arguments.
"""

import re
from collections.abc import Iterable, Sequence
from itertools import product

from hashslot.node.persistence.payload import dump
from hashslot.node.protocol.registry import Args, Command
from hashslot.node.text.command_syntax import Argument, parse_syntax

KEY = b"k"
"""Stands for each key of a request."""

SETUPS = {
    "string": "SET k 5",
    "hash": "HSET k a 5 b 6",
    "list": "RPUSH k a b c",
    "set": "SADD k a b c",
    "sorted": "ZADD k 1 a 2 b 3 c",
    "geo": "GEOADD k 1 1 a 1.1 1 b",
    "hyperloglog": "PFADD k a",
    "array": "ARINSERT k a b c",
    "stream": "XADD k 1 a 1|XADD k 2 a 2|XADD k 3 a 3|XGROUP CREATE k a 0|XREADGROUP GROUP a a COUNT 2 STREAMS k >",
    "json": "JSON.SET k $ [[1,2],3,4.5]",
    "bf": "BF.RESERVE k 0.1 2",
    "cf": "CF.RESERVE k 8",
    "cms": "CMS.INITBYDIM k 4 2|CMS.INCRBY k a 5",
    "topk": "TOPK.RESERVE k 2",
    "tdigest": "TDIGEST.CREATE k|TDIGEST.ADD k 1 2",
    "ts": "TS.ADD k 0 5",
    "ft": "FT.SUGADD k a 1",
    "vector": "VADD k VALUES 2 1 2 b",
}
"""The requests that create the key `k`, by its kind."""
_TEXTS = "member element field item pivot group consumer pid iid label string payload pattern term alias option json"
_FIELDS = "t TEXT WEIGHT 1 v VECTOR HNSW 10 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 M 4 EF_RUNTIME 4"
_LEXICAL_BOUNDS = [f"{name} {{}}" for name in ("zremrangebylex", "zrangebylex", "zrevrangebylex", "zlexcount")]
_ORDINARY = {
    **dict.fromkeys(_TEXTS.split(), "a"),
    **dict.fromkeys(("error", "error_rate", "probability", "decay", "low_cut_quantile"), "0.5"),
    **dict.fromkeys(("seconds", "milliseconds", "ttl", "capacity", "compression", "size"), "4096"),
    **dict.fromkeys(("last-id", "entries-added"), "9"),
    **{name.format("min"): "-" for name in _LEXICAL_BOUNDS},
    **{name.format("max"): "+" for name in _LEXICAL_BOUNDS},
    "unix-time-seconds": "4000000000", "unix-time-milliseconds": "4000000000000", "min-idle-time": "0", "path": "$.*",
    "encoding": "COMPRESSED", "policy": "SUM", "override": "SUM", "aggregator": "avg", "vector": "2 1 1", "numlinks": "4",
    "attributes": "{}", "format": "STRING", "type": "FP32", "subcommand": "TODENSE", "bitfield encoding": "i64",
    "xadd id": "9", "xreadgroup id": ">", "json.strappend value": '"a"', "ft index": "a", "ft.sugadd score": "1",
    "ifdeq-digest": "a" * 16, "ifdne-digest": "a" * 16, "function-code": "a", "library-name": "a",
    "argument": f"SCORE 1 SCHEMA {_FIELDS}", "ft.alter argument": _FIELDS, "ft._alterifnx argument": _FIELDS,
    "bitfield_ro encoding": "i64", "vector_or_element": "2 1 1", "vrange start": "-", "vrange end": "+",
    "num-vertices": "3 0 0 2 0", "migrate host": "127.0.0.1",
}  # fmt: skip
"""The ordinary value of an argument, by its name, which a command or its prefix may precede. The default is 1."""
_COUNTS = ("numkeys", "numfields", "numids")
_KEY_NAMES = re.compile(r"(source|dest(ination)?)-?key|src", re.IGNORECASE)

Form = list[str | Argument]
"""One way to call a command: its tokens and arguments."""
Template = tuple[bytes, ...]
"""A request with `KEY` for each key."""


def find_kind(command: Command) -> str:
    """Return the entry of `SETUPS` for the keys of `command`, by the first part of its name or group."""
    if command.name.startswith("sort"):
        return "list"
    if command.name.startswith("v"):
        return "vector"
    kind = command.name.split(".")[0] if "." in command.name else re.split("[-_]", command.group)[0]
    return kind if kind in SETUPS else "string"


def fill_lines(lines: str, key: bytes) -> list[Args]:
    """Return the requests in `lines`, which "|" separates, with `key` for `KEY`."""
    return [[key if arg == KEY else arg for arg in line.split()] for line in lines.encode().split(b"|")]


def name_keys(template: Template, names: Iterable[bytes]) -> Args:
    """Return `template` with the next of `names` for each key."""
    remaining = iter(names)
    return [next(remaining) if arg == KEY else arg for arg in template]


def list_templates(command: Command, times: int = 1) -> list[Template]:
    """Return the shortest form of `command`, one for each option or alternative, and one with the last choice of all.

    An argument that may be repeated is there `times` times.
    """
    forms = _list_forms(parse_syntax(command.syntax, command.name_length), times)
    return list(dict.fromkeys(_fill_form(command, form, times) for form in forms))


def list_templates_with_two_options(command: Command) -> list[Template]:
    """Return the shortest form of `command` with each ordered pair of its options, also with the same one twice."""
    choices = [_list_choices(argument, 1) for argument in parse_syntax(command.syntax, command.name_length)]
    shortest = [own[0] for own in choices]
    options = [(index, form) for index, own in enumerate(choices) for form in own if form and isinstance(form[0], str)]
    selections = [
        [*shortest[:index], first, second, *shortest[index + 1 :]]
        for (index, first), (_, second) in product(options, repeat=2)
    ]
    return list(dict.fromkeys(_fill_form(command, _join_choices(selection), 1) for selection in selections))


def _list_forms(arguments: Sequence[Argument], times: int) -> list[Form]:
    choices = [_list_choices(argument, times) for argument in arguments]
    shortest = [own[0] for own in choices]
    selections = [shortest]
    for index, own in enumerate(choices):
        selections += [[*shortest[:index], choice, *shortest[index + 1 :]] for choice in own[1:]]
    selections.append([own[-1] for own in choices])
    return [_join_choices(selection) for selection in selections]


def _join_choices(selection: list[Form]) -> Form:
    return [part for choice in selection for part in choice]


def _list_choices(argument: Argument, times: int) -> list[Form]:
    if argument.type == "oneof":  # Reversed, so that the shortest form has VALUES and not FP32, and an ID and not *.
        forms = [form for child in reversed(argument.arguments) for form in _list_choices(child, times)]
    elif argument.arguments:
        forms = _list_forms(argument.arguments, times)
    else:
        forms = [[] if argument.type == "pure-token" else [argument]]
    token = [argument.token] if argument.token else []
    if argument.multiple_token:
        forms = [(token + form) * times for form in forms]
    else:
        forms = [token + form * (times if argument.multiple else 1) for form in forms]
    return [[], *forms] if argument.optional else forms


def _fill_form(command: Command, form: Form, times: int) -> Template:
    """Return the request of `form` with ordinary values."""
    args = command.name.upper().encode().split(b"|")
    for part in form:
        if isinstance(part, str):
            args.append(b"" if part == '""' else part.encode())
        elif part.type == "key" or _KEY_NAMES.fullmatch(part.name):
            args.append(KEY)
        elif part.name == "serialized-value":
            args.append(dump(b"new"))
        elif part.name.lower() in _COUNTS:
            args.append(b"%d" % times)
        else:
            names = (f"{command.name} {part.name}", f"{command.name.split('.')[0]} {part.name}", part.name)
            args += next((_ORDINARY[name] for name in names if name in _ORDINARY), "1").encode().split()
    return tuple(args)
