"""What a real server says of a command (COMMAND INFO and COMMAND DOCS) beside what we declare.

Sentences are in words of our own, so of them only the facts are compared: the O(...) terms of a complexity, and the
version and the words in backticks of an entry in the history.
"""

from __future__ import annotations

import re
from typing import Any

from hashslot.node.commands.server.introspection import compute_legacy_key_range
from hashslot.node.engine.registry import Command, Flag, KeySpec
from tests.commands.harness import Harness
from tests.oracle.replies import RawConnection, ReplyTree, parse_single_reply

_BIG_O_TERM = re.compile(r"O\((?:[^()]|\([^()]*\))*\)")
_BACKTICKED = re.compile(r"`([^`]+)`")


def extract_big_o_terms(complexity: str) -> list[str]:
    """The O(...) terms in a sentence on complexity."""
    return sorted(set(_BIG_O_TERM.findall(complexity)))


def summarize_history(history: list[list[str]] | tuple[tuple[str, str], ...]) -> list[tuple[str, list[str]]]:
    """Each version in a command's history, with the options and fields that its sentence names."""
    return [(version, sorted(set(_BACKTICKED.findall(change)))) for version, change in history]


def reply_to_python(tree: ReplyTree) -> Any:
    """A reply in RESP3 as plain data: texts as str, sets and arrays as lists, maps as dicts."""
    if tree.kind in "+$=":
        return tree.value.decode()
    if tree.kind == ":":
        return int(tree.value)
    if tree.kind in "*~":
        return [reply_to_python(item) for item in tree.value]
    if tree.kind == "%":
        return {reply_to_python(name): reply_to_python(value) for name, value in tree.value}
    assert tree.kind == "_", tree
    return None


def fetch_metadata(wire: RawConnection, name: str) -> dict[str, Any] | None:
    """The facts that a server tells of a command ("get", "client|kill") over RESP3; None when it does not know it."""
    info = reply_to_python(wire.call(b"COMMAND", b"INFO", name.encode()))[0]
    if info is None:
        return None
    docs = reply_to_python(wire.call(b"COMMAND", b"DOCS", name.encode()))[name]
    return {
        "arity": info[1],
        "flags": sorted(info[2]),
        "range": tuple(info[3:6]),
        "categories": sorted(info[6]),
        "tips": info[7],
        "keys": [_normalize_reported_key_spec(spec) for spec in info[8]],
        "group": docs["group"],
        "since": docs["since"],
        "complexity": extract_big_o_terms(docs.get("complexity", "")),
        "history": summarize_history(docs.get("history", [])),
        "deprecated": (docs.get("deprecated_since", ""), docs.get("replaced_by", "")),
    }


def get_declared_metadata(command: Command) -> dict[str, Any]:
    """The same facts as we declare them."""
    return {
        "arity": command.arity,
        "flags": sorted(str(flag.name).lower() for flag in Flag if flag and command.flags & flag),
        "range": compute_legacy_key_range(command),
        "categories": sorted(command.get_categories()),
        "tips": list(command.hints),
        "keys": [_normalize_declared_key_spec(spec) for spec in command.keys],
        "group": command.group,
        "since": command.since,
        "complexity": extract_big_o_terms(command.complexity),
        "history": summarize_history(command.history),
        "deprecated": (command.deprecated_since, command.replaced_by),
    }


def normalize_arguments(arguments: list[dict[str, Any]]) -> list[tuple[Any, ...]]:
    """The arguments of COMMAND DOCS: name, type, token, flags and what is inside; groups have names of our own."""
    return [
        (
            "" if "arguments" in one else one["name"],
            one["type"],
            one.get("token", ""),
            sorted(one.get("flags", [])),
            normalize_arguments(one.get("arguments", [])),
        )
        for one in arguments
    ]


def fetch_arguments(wire: RawConnection, name: str) -> list[tuple[Any, ...]]:
    """The shape of a command's arguments as a server tells it over RESP3."""
    return normalize_arguments(reply_to_python(wire.call(b"COMMAND", b"DOCS", name.encode()))[name].get("arguments", []))


def get_declared_arguments(name: str) -> list[tuple[Any, ...]]:
    """The same as we tell it."""
    reply = reply_to_python(parse_single_reply(Harness().wire("COMMAND", "DOCS", name, protocol=3)))
    return normalize_arguments(reply[name].get("arguments", []))


def _normalize_reported_key_spec(spec: dict[str, Any]) -> tuple[Any, ...]:
    begin, find = spec["begin_search"], spec["find_keys"]
    return sorted(spec["flags"]), "notes" in spec, begin["type"], begin["spec"], find["type"], find["spec"]


def _normalize_declared_key_spec(spec: KeySpec) -> tuple[Any, ...]:
    flags = sorted(spec.flags.split() + (["incomplete"] if spec.incomplete else []))
    if spec.unknown:
        return flags, bool(spec.notes), "unknown", {}, "unknown", {}
    begin: dict[str, Any] = {"index": spec.begin}
    if spec.keyword:
        begin = {"keyword": spec.keyword, "startfrom": spec.begin}
    find = {"lastkey": spec.last, "keystep": spec.step, "limit": spec.limit}
    if spec.count_at is not None:
        find = {"keynumidx": spec.count_at, "firstkey": spec.first_at, "keystep": spec.step}
    kind = "range" if spec.count_at is None else "keynum"
    return flags, bool(spec.notes), "keyword" if spec.keyword else "index", begin, kind, find
