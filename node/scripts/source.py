"""The text of a script: what its first line says (`#!lua flags=no-writes`), and what can be told by looking at it."""

from __future__ import annotations

import re
from collections.abc import Iterable
from enum import IntFlag

from hashslot.node.engine.errors import CommandError
from hashslot.node.text.quoting import split_arguments


class ScriptFlag(IntFlag):
    """What a script promises or asks for. https://redis.io/docs/interact/programmability/lua-api/#script_flags"""

    NONE = 0
    NO_WRITES = 1
    ALLOW_OOM = 2
    ALLOW_STALE = 4
    NO_CLUSTER = 8
    ALLOW_CROSS_SLOT_KEYS = 16


FLAGS = {flag.name.lower().replace("_", "-"): flag for flag in ScriptFlag if flag and flag.name}


def parse_flags(names: Iterable[str], problem: str) -> ScriptFlag:
    """The flags with these names. CommandError, `problem` and the name, for one that there is not."""
    flags = ScriptFlag.NONE
    for name in names:
        if name not in FLAGS:
            raise CommandError(f"ERR {problem}{name}")
        flags |= FLAGS[name]
    return flags


def _split_shebang(text: bytes) -> tuple[list[str], bytes]:
    """The words of the line and the text without it. No words where it does not end."""
    line, end, rest = text.partition(b"\n")
    words = [word.decode("utf-8", "surrogateescape") for word in split_arguments(line) or ()]
    return words if end else [], end + rest  # The other lines keep their numbers.


def parse_shebang(text: bytes) -> tuple[ScriptFlag | None, bytes]:
    """The flags of a script, None where it has no such line, and its text without it. CommandError when it is wrong."""
    if not text.startswith(b"#!"):
        return None, text
    words, rest = _split_shebang(text)
    if not words:
        raise CommandError("ERR Invalid script shebang")
    if words[0] != "#!lua":
        raise CommandError(f"ERR Unexpected engine in script shebang: {words[0]}")
    flags = ScriptFlag.NONE
    for word in words[1:]:
        name, _, value = word.partition("=")
        if name != "flags" or "=" not in word:
            raise CommandError(f"ERR Unknown lua shebang option: {word}")
        if value:
            flags |= parse_flags(value.split(","), "Unexpected flag in script shebang: ")
    return flags, rest


_NAME = re.compile(r"[A-Za-z0-9_]+\Z")


def parse_library_header(text: bytes) -> tuple[str, bytes]:
    """The name of a library and its text without the first line. CommandError when that is wrong."""
    if not text.startswith(b"#!"):
        raise CommandError("ERR Missing library metadata")
    words, rest = _split_shebang(text)
    if not words:
        raise CommandError("ERR Invalid library metadata")
    if words[0].lower() != "#!lua":
        raise CommandError(f"ERR Engine '{words[0][2:]}' not found")
    names = []
    for word in words[1:]:
        if not word.lower().startswith("name="):
            raise CommandError(f"ERR Invalid metadata value given: {word}")
        names.append(word[5:])
    if not names:
        raise CommandError("ERR Library name was not given")
    if len(names) > 1:
        raise CommandError("ERR Invalid metadata value, name argument was given multiple times")
    if not _NAME.match(names[0]):
        raise CommandError(
            "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long"
        )
    return names[0], rest


_LOOP_KEYWORDS = re.compile(rb"\b(?:for|while|repeat|function|load|loadstring|_G|coroutine)\b")


def is_loop_free(text: bytes) -> bool:
    """Whether a script has neither loops nor functions that could call each other: then it takes time for its length."""
    return len(text) < 1 << 16 and _LOOP_KEYWORDS.search(text) is None


_ARGUMENTS = re.compile(rb"\b(?:KEYS|ARGV)\b(?P<one>(?:(?<=S)\s*\[\s*[12]|(?<=V)\s*\[\s*[1-6])\s*\])?")


def has_only_constant_indexes(text: bytes) -> bool:
    """Whether a script has to do with KEYS[1] and [2], ARGV[1] to [6], and with nothing else of the two tables."""
    return all(found["one"] for found in _ARGUMENTS.finditer(text))


_TOKENS = re.compile(
    rb"""--\[(?P<a>=*)\[.*?\](?P=a)\] | --[^\n]* | \[(?P<b>=*)\[.*?\](?P=b)\] | '(?:\\.|[^'\\])*' | "(?:\\.|[^"\\])*"
    | (?P<tail>\breturn(?=\s+(?:(?:redis|server|bit)\s*\.\s*\w+|cjson\s*\.\s*(?:en|de)code|cmsgpack\s*\.\s*pack
        |struct\s*\.\s*(?:pack|size)|math\s*\.\s*random|setmetatable|rawset|rawget)\s*\())""",
    re.DOTALL | re.VERBOSE,
)
"""What is no code, which goes first; and `return` before a call of ours that has one result."""


def disable_tail_calls(text: bytes) -> bytes:
    """A script whose `return redis.call(...)` is no tail call: else Lua forgets where it was, and errors name no line."""
    return _TOKENS.sub(lambda found: b"return nil or" if found["tail"] else found[0], text)
