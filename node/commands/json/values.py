"""JSON commands for numbers, strings, booleans and objects (https://redis.io/docs/latest/commands/?group=json)."""

from collections.abc import Sequence
from typing import Any

from hashslot.node.commands.json.common import (
    ACL,
    KEY_CHANGED,
    check_size,
    find_first_value,
    find_matches,
    find_values,
    get_current_value,
    lookup_for_read,
    lookup_for_write,
    missing_path_error,
    number_reply,
    parse_json_argument,
    parse_optional_path,
    parse_path_argument,
    replace_value,
    require_document,
    select_matches,
    to_command_error,
    update_matches,
    wrong_type_error,
)
from hashslot.node.protocol.errors import CommandError, arity_error
from hashslot.node.protocol.registry import KEY_READ, Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context
from hashslot.node.types.documents.json import (
    Arithmetic,
    Json,
    JsonError,
    apply_arithmetic,
    estimate_memory,
    get_type_name,
    serialize,
)
from hashslot.node.types.documents.json_path import JsonMatch, JsonPath

group = CommandGroup("module")

_PATH_COMPLEXITY = "O(1) if the path matches once, else O(N) for a document of size N."
_NUMBER_TYPES = (int, float)


@group.command(
    "JSON.TYPE key [path]",
    arity=-2,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=ACL,
    since="1.0.0",
    summary="Reports the JSON types of the values at a path.",
    complexity=_PATH_COMPLEXITY,
)
def json_type(ctx: Context, args: Args) -> Reply:
    """Handle JSON.TYPE: reply with the JSON type name of each value that the path matches."""
    document, path = lookup_for_read(ctx, args[1]), parse_optional_path(args, 2)
    reply: Reply = None
    if document is not None:
        names = [get_type_name(value).encode() for value in find_values(document, path)]
        reply = names if not path.legacy else names[0] if names else None
    return [reply] if ctx.client.resp == 3 else reply


# Numbers --------------------------------------------------------------------------------------------------------------


def _execute_arithmetic(ctx: Context, args: Args, event: str, operation: Arithmetic) -> Reply:
    """Run JSON.NUMINCRBY, JSON.NUMMULTBY or JSON.NUMPOWBY, and return the reply with the new values.

    Updates all matched numbers, or none on an error. `event` is the keyspace notification to send.
    """
    key, path = args[1], parse_path_argument(args[2])
    document = require_document(lookup_for_write(ctx, key))
    in_resp3 = ctx.client.resp == 3
    if path.legacy and not in_resp3:
        targets = select_matches(document, path, _NUMBER_TYPES, "does not contains a number")
    else:
        json_path = JsonPath(path.original, path.text, False, path.plain_keys) if path.legacy else path
        targets = select_matches(document, json_path, _NUMBER_TYPES, "")
    numbers = list(filter(None, targets))
    replies: Sequence[int | float | None] = _update_numbers(document, numbers, args[3], operation)
    if numbers:
        ctx.modified(event, key)
    if len(numbers) < len(targets):
        results = iter(replies)
        replies = [None if match is None else next(results) for match in targets]
    if in_resp3:
        return [None if number is None else number_reply(number) for number in replies]
    return serialize(replies[-1] if path.legacy else replies)


def _update_numbers(document: Json, numbers: list[JsonMatch], text: bytes, operation: Arithmetic) -> list[int | float]:
    """Apply `operation` with the JSON number `text` to the matches `numbers` in `document`, and return the new values.

    Raises: CommandError if the operand or a result is invalid. The document is then unchanged.
    """
    if not numbers:
        return []
    operand = parse_json_argument(text)
    if type(operand) not in _NUMBER_TYPES:
        raise CommandError("ERR bad input number")
    results = []
    try:
        for match in numbers:
            result = apply_arithmetic(get_current_value(document, match), operand, operation)
            replace_value(document, match, result)
            results.append(result)
    except JsonError as error:
        for match in numbers:
            replace_value(document, match, match.value)
        raise to_command_error(error) from None
    return results


@group.command(
    "JSON.NUMINCRBY key path value",
    arity=4,
    flags=Flag.WRITE,
    keys=KEY_CHANGED,
    acl=ACL,
    since="1.0.0",
    summary="Adds a number to the numbers at a path.",
    complexity=_PATH_COMPLEXITY,
)
def json_numincrby(ctx: Context, args: Args) -> Reply:
    """Handle JSON.NUMINCRBY: add a number to each number that the path matches, and reply with the results."""
    return _execute_arithmetic(ctx, args, "json.numincrby", "+")


@group.command(
    "JSON.NUMMULTBY key path value",
    arity=4,
    flags=Flag.WRITE,
    keys=KEY_CHANGED,
    acl=ACL,
    since="1.0.0",
    summary="Multiplies the numbers at a path.",
    complexity=_PATH_COMPLEXITY,
)
def json_nummultby(ctx: Context, args: Args) -> Reply:
    """Handle JSON.NUMMULTBY: multiply each number that the path matches by a number, and reply with the results."""
    return _execute_arithmetic(ctx, args, "json.nummultby", "*")


@group.command(
    "JSON.NUMPOWBY key path value",
    arity=4,
    flags=Flag.WRITE,
    keys=KEY_CHANGED,
    acl=ACL,
    since="1.0.0",
    summary="Raises the numbers at a path to a power.",
    complexity=_PATH_COMPLEXITY,
)
def json_numpowby(ctx: Context, args: Args) -> Reply:
    """Handle JSON.NUMPOWBY: raise each number that the path matches to a power, and reply with the results."""
    return _execute_arithmetic(ctx, args, "json.numpowby", "**")


# Booleans -------------------------------------------------------------------------------------------------------------


@group.command(
    "JSON.TOGGLE key path",
    arity=3,
    flags=Flag.WRITE | Flag.DENYOOM,
    keys=KEY_CHANGED,
    acl=ACL,
    since="2.0.0",
    summary="Negates the booleans at a path.",
    complexity=_PATH_COMPLEXITY,
)
def json_toggle(ctx: Context, args: Args) -> Reply:
    """Handle JSON.TOGGLE: negate each boolean that the path matches, and reply with the new values."""
    path = parse_path_argument(args[2])
    document = require_document(lookup_for_write(ctx, args[1]))

    def toggle(match: JsonMatch) -> Reply:
        """Negate the matched boolean in the document, and return the new value: 1 or 0, or JSON text for a legacy path."""
        value = not get_current_value(document, match)
        replace_value(document, match, value)
        return serialize(value) if path.legacy else int(value)

    return update_matches(ctx, args[1], "json.toggle", path, select_matches(document, path, (bool,), "not a bool"), toggle)


# Strings --------------------------------------------------------------------------------------------------------------


@group.command(
    "JSON.STRAPPEND key [path] value",
    arity=-3,
    flags=Flag.WRITE | Flag.DENYOOM,
    keys=KEY_CHANGED,
    acl=ACL,
    since="1.0.0",
    summary="Appends text to the strings at a path.",
    complexity=_PATH_COMPLEXITY,
)
def json_strappend(ctx: Context, args: Args) -> Reply:
    """Handle JSON.STRAPPEND: append text to each string that the path matches, and reply with the new lengths in bytes."""
    path, text = parse_optional_path(args[:-1], 2), args[3] if len(args) > 3 else args[2]
    document = require_document(lookup_for_write(ctx, args[1]))
    targets = select_matches(document, path, (str,), "not a string")
    addition = parse_json_argument(text) if any(targets) else ""
    if type(addition) is not str:
        argument = text.decode("utf-8", "surrogateescape")
        raise CommandError(f"WRONGTYPE wrong type of path value - expected string but found {argument}")
    check_size(len(targets), len(text))

    def append(match: JsonMatch) -> int:
        """Append the request's text to the matched string, and return its new length in UTF-8 bytes."""
        value = get_current_value(document, match) + addition
        replace_value(document, match, value)
        return len(value.encode())

    return update_matches(ctx, args[1], "json.strappend", path, targets, append)


@group.command(
    "JSON.STRLEN key [path]",
    arity=-2,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=ACL,
    since="1.0.0",
    summary="Counts the bytes of the strings at a path, in UTF-8.",
    complexity=_PATH_COMPLEXITY,
)
def json_strlen(ctx: Context, args: Args) -> Reply:
    """Handle JSON.STRLEN: reply with the length in UTF-8 bytes of each string that the path matches."""
    document, path = lookup_for_read(ctx, args[1]), parse_optional_path(args, 2)
    if not path.legacy:
        return [
            _count_utf8_bytes(value) if type(value) is str else None
            for value in find_values(require_document(document), path)
        ]
    if document is None:
        return None
    value = find_first_value(document, path)
    if type(value) is not str:
        raise wrong_type_error("string", value)
    return _count_utf8_bytes(value)


def _count_utf8_bytes(text: str) -> int:
    """Return the length of `text` in UTF-8 bytes, which is how RedisJSON measures strings."""
    return len(text) if text.isascii() else len(text.encode())


# Objects --------------------------------------------------------------------------------------------------------------


@group.command(
    "JSON.OBJKEYS key [path]",
    arity=-2,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=ACL,
    since="1.0.0",
    summary="Lists the member names of the objects at a path.",
    complexity=_PATH_COMPLEXITY,
)
def json_objkeys(ctx: Context, args: Args) -> Reply:
    """Handle JSON.OBJKEYS: reply with the member names of each object that the path matches."""
    document, path = lookup_for_read(ctx, args[1]), parse_optional_path(args, 2)
    if not path.legacy:
        return [
            _encode_member_names(value) if type(value) is dict else None
            for value in find_values(require_document(document), path)
        ]
    matches = find_matches(document, path) if document is not None else []
    if not matches:
        return None
    if type(matches[0].value) is not dict:
        raise missing_path_error(path, "not an object")
    return _encode_member_names(matches[0].value)


def _encode_member_names(value: dict[str, Any]) -> list[bytes]:
    """Return the member names of a JSON object as bytes."""
    return [name.encode() for name in value]


@group.command(
    "JSON.OBJLEN key [path]",
    arity=-2,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=ACL,
    since="1.0.0",
    summary="Counts the members of the objects at a path.",
    complexity=_PATH_COMPLEXITY,
)
def json_objlen(ctx: Context, args: Args) -> Reply:
    """Handle JSON.OBJLEN: reply with the number of members of each object that the path matches."""
    document, path = lookup_for_read(ctx, args[1]), parse_optional_path(args, 2)
    if not path.legacy:
        if document is None:
            raise missing_path_error(path, "not an object")
        return [len(value) if type(value) is dict else None for value in find_values(document, path)]
    matches = find_matches(document, path) if document is not None else []
    if not matches:
        return None
    if type(matches[0].value) is not dict:
        raise wrong_type_error("object", matches[0].value)
    return len(matches[0].value)


# Debugging ------------------------------------------------------------------------------------------------------------


def _find_debug_keys(args: Args) -> list[int]:
    """Return the key indexes of a JSON.DEBUG request. Only the MEMORY subcommand has a key."""
    return [2] if len(args) > 2 and args[1].upper() == b"MEMORY" else []


@group.command(
    "JSON.DEBUG <MEMORY key [path] | HELP>",
    arity=-2,
    flags=Flag.READONLY,
    keys=(KeySpec("RO", begin=2),),
    find_keys=_find_debug_keys,
    acl=ACL,
    since="1.0.0",
    summary="Estimates the memory used by the values at a path.",
    complexity="O(N) for a document of size N.",
)
def json_debug(ctx: Context, args: Args) -> Reply:
    """Handle JSON.DEBUG: reply with the estimated size in bytes of each matched value (MEMORY), or with the HELP text."""
    subcommand = args[1].upper()
    if subcommand == b"HELP":
        return [b"MEMORY <key> [path] - estimates a value's memory usage in bytes", b"HELP                - shows this help"]
    if subcommand != b"MEMORY":
        raise CommandError("ERR unknown subcommand - try `JSON.DEBUG HELP`")
    if len(args) < 3:
        raise arity_error("json.debug")
    document, path = lookup_for_read(ctx, args[2]), parse_optional_path(args, 3)
    if document is None:
        return 0 if path.legacy else []
    if path.legacy:
        return estimate_memory(find_first_value(document, path))
    return [estimate_memory(value) for value in find_values(document, path)]
