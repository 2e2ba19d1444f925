"""Helpers that compare our command metadata with a real server's COMMAND INFO and COMMAND DOCS.

Our descriptions are in our own words, so only their facts are compared: the O(...) terms of a complexity, and the
version and backticked names of each history entry.
"""

import re
from typing import Any

from hashslot.node.commands.server.introspection import compute_legacy_key_range, list_flag_names
from hashslot.node.protocol.registry import Command, KeySpec
from tests.support.harness import Harness
from tests.support.oracle.replies import RawConnection, ReplyTree, parse_single_reply

_BIG_O_TERM = re.compile(r"O\((?:[^()]|\([^()]*\))*\)")
_BACKTICKED = re.compile(r"`([^`]+)`")


def extract_big_o_terms(complexity: str) -> list[str]:
    """Return the distinct O(...) terms in a complexity description, sorted."""
    return sorted(set(_BIG_O_TERM.findall(complexity)))


def summarize_history(history: list[list[str]] | tuple[tuple[str, str], ...]) -> list[tuple[str, list[str]]]:
    """Return each version in a command's history, with the backticked names in its description."""
    return [(version, sorted(set(_BACKTICKED.findall(change)))) for version, change in history]


def reply_to_python(tree: ReplyTree) -> Any:
    """Convert a RESP3 reply to Python data: strings to str, sets and arrays to lists, and maps to dicts."""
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


def fetch_metadata(connection: RawConnection, name: str) -> dict[str, Any] | None:
    """Return a server's metadata for a command such as "get" or "client|kill", or None if the server does not have it.

    `connection` must use RESP3.
    """
    info = reply_to_python(connection.call(b"COMMAND", b"INFO", name.encode()))[0]
    if info is None:
        return None
    docs = reply_to_python(connection.call(b"COMMAND", b"DOCS", name.encode()))[name]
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
    """Return our metadata for `command`, in the format of `fetch_metadata`."""
    return {
        "arity": command.arity,
        "flags": sorted(list_flag_names(command)),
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
    """Reduce COMMAND DOCS arguments to name, type, token, flags and children. Names of groups are ours, so are omitted."""
    return [
        (
            "" if "arguments" in argument else argument["name"],
            argument["type"],
            argument.get("token", ""),
            sorted(argument.get("flags", [])),
            normalize_arguments(argument.get("arguments", [])),
        )
        for argument in arguments
    ]


def fetch_arguments(connection: RawConnection, name: str) -> list[tuple[Any, ...]]:
    """Return a command's normalized arguments as a server reports them. `connection` must use RESP3."""
    return normalize_arguments(
        reply_to_python(connection.call(b"COMMAND", b"DOCS", name.encode()))[name].get("arguments", [])
    )


def get_declared_arguments(name: str) -> list[tuple[Any, ...]]:
    """Return a command's normalized arguments as our COMMAND DOCS reports them."""
    reply = reply_to_python(parse_single_reply(Harness().wire("COMMAND", "DOCS", name, protocol=3)))
    return normalize_arguments(reply[name].get("arguments", []))


def _normalize_reported_key_spec(spec: dict[str, Any]) -> tuple[Any, ...]:
    """Convert a key spec from COMMAND INFO to a comparable tuple."""
    begin, find = spec["begin_search"], spec["find_keys"]
    return sorted(spec["flags"]), "notes" in spec, begin["type"], begin["spec"], find["type"], find["spec"]


def _normalize_declared_key_spec(spec: KeySpec) -> tuple[Any, ...]:
    """Convert one of our key specs to the tuple that `_normalize_reported_key_spec` would return for it."""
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
