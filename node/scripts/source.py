"""Parses the shebang line of a script or library, such as `#!lua flags=no-writes`."""

import re
from collections.abc import Iterable
from enum import IntFlag
from functools import cache

from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Flag
from hashslot.node.text.quoting import split_arguments


class ScriptFlag(IntFlag):
    """The flags that a script can declare: https://redis.io/docs/interact/programmability/lua-api/#script_flags"""

    NONE = 0
    NO_WRITES = 1
    ALLOW_OOM = 2
    ALLOW_STALE = 4
    NO_CLUSTER = 8
    ALLOW_CROSS_SLOT_KEYS = 16


FLAGS = {flag.name.lower().replace("_", "-"): flag for flag in ScriptFlag if flag and flag.name}


@cache
def to_command_flags(flags: ScriptFlag) -> int:
    """Convert a script's declared `flags` to the equivalent command flags: WRITE, DENYOOM and STALE."""
    implied = Flag.STALE if flags & ScriptFlag.ALLOW_STALE else Flag.NONE
    if not flags & ScriptFlag.NO_WRITES:
        implied |= Flag.WRITE if flags & ScriptFlag.ALLOW_OOM else Flag.WRITE | Flag.DENYOOM
    return int(implied)


def parse_flags(names: Iterable[str], error_prefix: str) -> ScriptFlag:
    """Return the combination of the script flags called `names`.

    Raises: CommandError, whose message is `error_prefix` and the name, for an unknown flag.
    """
    flags = ScriptFlag.NONE
    for name in names:
        if name not in FLAGS:
            raise CommandError(f"ERR {error_prefix}{name}")
        flags |= FLAGS[name]
    return flags


def _split_shebang(text: bytes) -> tuple[list[str], bytes]:
    """Return the arguments on the shebang line of the script `text`, and the rest of `text` from the newline on.

    The list is empty if `text` has no newline.
    """
    line, end, rest = text.partition(b"\n")
    tokens = [token.decode("utf-8", "surrogateescape") for token in split_arguments(line) or ()]
    return tokens if end else [], end + rest  # Keep the newline, so that line numbers do not change.


def parse_shebang(text: bytes) -> tuple[ScriptFlag | None, bytes]:
    """Return a script's flags (None if it has no shebang line) and its source without that line.

    Raises: CommandError if the shebang line is invalid.
    """
    if not text.startswith(b"#!"):
        return None, text
    tokens, rest = _split_shebang(text)
    if not tokens:
        raise CommandError("ERR Invalid script shebang")
    if tokens[0] != "#!lua":
        raise CommandError(f"ERR Unexpected engine in script shebang: {tokens[0]}")
    flags = ScriptFlag.NONE
    for token in tokens[1:]:
        name, _, value = token.partition("=")
        if name != "flags" or "=" not in token:
            raise CommandError(f"ERR Unknown lua shebang option: {token}")
        if value:
            flags |= parse_flags(value.split(","), "Unexpected flag in script shebang: ")
    return flags, rest


_NAME = re.compile(r"[A-Za-z0-9_]+\Z")


def parse_library_header(text: bytes) -> tuple[str, bytes]:
    """Return a library's name, from its shebang line, and its source without that line.

    Raises: CommandError if the shebang line is missing or invalid.
    """
    if not text.startswith(b"#!"):
        raise CommandError("ERR Missing library metadata")
    tokens, rest = _split_shebang(text)
    if not tokens:
        raise CommandError("ERR Invalid library metadata")
    if tokens[0].lower() != "#!lua":
        raise CommandError(f"ERR Engine '{tokens[0][2:]}' not found")
    names = []
    for token in tokens[1:]:
        if not token.lower().startswith("name="):
            raise CommandError(f"ERR Invalid metadata value given: {token}")
        names.append(token[5:])
    if not names:
        raise CommandError("ERR Library name was not given")
    if len(names) > 1:
        raise CommandError("ERR Invalid metadata value, name argument was given multiple times")
    if not _NAME.match(names[0]):
        raise CommandError(
            "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long"
        )
    return names[0], rest
