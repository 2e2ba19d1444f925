"""Helpers shared by the JSON commands: looking up documents, evaluating paths and building replies.

There are two path syntaxes, with different replies. A JSONPath starts with `$` and may match many values: the reply is
an array with one entry per match, which is null if the value has the wrong type. A legacy path (".a.b") refers to one
value: the reply is for that value, or an error. If a legacy path matches several values, a command changes all of them
and replies for the last.

Keyspace events have RedisJSON's names ("json.set"). Error texts are those of Redis 8.0.
"""

from collections.abc import Callable
from typing import Any

from hashslot.node.commands.arguments import parse_integer
from hashslot.node.protocol.errors import STRING_TOO_LONG, CommandError
from hashslot.node.protocol.registry import KeySpec
from hashslot.node.protocol.repeats import FREE_USES, check_repeats
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import LLONG_MAX, LLONG_MIN
from hashslot.node.types.documents import json_path
from hashslot.node.types.documents.json import (
    DOCUMENT_DEPTH_MAX,
    TOO_DEEP,
    Json,
    JsonError,
    get_type_name,
    measure_depth,
    parse,
    serialize,
)
from hashslot.node.types.documents.json_path import CompiledPath, JsonMatch, JsonPath, PathError, follow_keys

ACL = ("json",)
KEY_CHANGED = (KeySpec("RW access update"),)

NOT_JSON = "Existing key has wrong Redis type"
NO_DOCUMENT = "ERR could not perform this operation on a key that doesn't exist"
NEW_NOT_AT_ROOT = "ERR new objects must be created at the root"

SIZE_MAX = 512 << 20
"""The most bytes of JSON or whitespace that one request may produce. A path with many matches multiplies both."""

MatchUpdater = Callable[[JsonMatch], Reply]


def lookup_for_read(ctx: Context, key: bytes) -> Json | None:
    """Return the document at `key` for reading, or None if the key does not exist.

    Raises: CommandError if the key holds another type.
    """
    value = ctx.read(key)
    if value is None or type(value) is Json:
        return value
    raise CommandError(NOT_JSON)


def lookup_for_write(ctx: Context, key: bytes) -> Json | None:
    """Return the document at `key` for changing in place, or None if the key does not exist.

    Raises: CommandError if the key holds another type.
    """
    value = ctx.write(key)
    if value is None or type(value) is Json:
        return value
    raise CommandError(NOT_JSON)


def require_document(document: Json | None) -> Json:
    """Return `document`, or raise the CommandError for a missing key if it is None."""
    if document is None:
        raise CommandError(NO_DOCUMENT)
    return document


def parse_json_argument(text: bytes) -> Any:
    """Parse an argument as JSON.

    Raises: CommandError if it is invalid.
    """
    try:
        return parse(text)
    except JsonError as error:
        raise to_command_error(error) from None


def to_command_error(error: JsonError | PathError) -> CommandError:
    """Convert a JSON or path error to the error reply for the client."""
    return CommandError(f"ERR {error.text}")


def parse_path_argument(argument: bytes) -> JsonPath:
    """Decode a path argument. Its syntax is checked later, when it is compiled.

    Raises: CommandError if it is not UTF-8.
    """
    try:
        return json_path.parse_path_argument(argument)
    except PathError as error:
        raise to_command_error(error) from None


def parse_optional_path(args: list[bytes], position: int) -> JsonPath:
    """Decode the path at `args[position]`, or return the root path if the request ends before that."""
    return parse_path_argument(args[position]) if len(args) > position else json_path.ROOT


def compile_path(path: JsonPath) -> CompiledPath:
    """Parse `path` into the form that can be evaluated against a document.

    Raises: CommandError if the path is invalid.
    """
    try:
        return path.compile()
    except PathError as error:
        raise to_command_error(error) from None


def find_matches(document: Json, path: JsonPath) -> list[JsonMatch]:
    """Return all matches of `path` in `document`, with their locations.

    Raises: CommandError if the path is invalid or visits too many values.
    """
    if path.plain_keys is not None:
        return follow_keys(document.root, path.plain_keys)
    try:
        return path.compile().find_matches(document.root)
    except PathError as error:
        raise to_command_error(error) from None


def find_values(document: Json, path: JsonPath) -> list[Any]:
    """Return all values that `path` matches in `document`. Raises like `find_matches`."""
    values = [match.value for match in find_matches(document, path)]
    check_repeated_values(values)
    return values


def check_repeated_values(values: list[Any]) -> None:
    """Raise CommandError if `values` holds the same parts of a document too often, as `$[0,0,0]` and `$..*..*` can."""
    if len(values) > FREE_USES:
        by_id = dict(zip(map(id, values), values, strict=True))
        check_repeats(list(map(id, values)), lambda value_id: len(serialize(by_id[value_id])))


def find_first_value(document: Json, path: JsonPath) -> Any:
    """Return the first value that `path` matches.

    Raises: CommandError if it matches nothing.
    """
    matches = find_matches(document, path)
    if not matches:
        raise missing_path_error(path)
    return matches[0].value


def missing_path_error(path: JsonPath, otherwise: str = "") -> CommandError:
    """Return the error for a path that matches nothing. `otherwise` adds an alternative cause, such as "not an array"."""
    return CommandError(f"ERR Path '{path.text}' does not exist{otherwise and ' or ' + otherwise}")


def wrong_type_error(expected: str, actual: Any) -> CommandError:
    """Return the error for a value `actual` that is not of the JSON type named `expected`."""
    return CommandError(f"WRONGTYPE wrong type of path value - expected {expected} but found {get_type_name(actual)}")


def parse_index_argument(argument: bytes) -> int:
    """Parse an array index argument.

    Raises: CommandError if it is not an integer.
    """
    return parse_integer(argument, "ERR Couldn't parse as integer")


def check_depth(matches: list[JsonMatch], values: list[Any], below: int = 0) -> None:
    """Raise CommandError if storing any of `values` at one of `matches` would nest deeper than `DOCUMENT_DEPTH_MAX`.

    `below` is how many levels under the match the values go, such as 1 for the elements of an array.
    """
    room = DOCUMENT_DEPTH_MAX - below - (measure_depth(values) - 1)
    for match in matches:
        if len(match.location()) > room:
            raise CommandError(f"ERR {TOO_DEEP}")


def check_size(count: int, size: int) -> None:
    """Raise CommandError if `count` copies of `size` bytes exceed `SIZE_MAX`, so a small request cannot exhaust memory."""
    if count * size > SIZE_MAX:
        raise CommandError(STRING_TOO_LONG)


def number_reply(value: int | float) -> int | float:
    """Return a JSON number as a reply. An integer that does not fit in signed 64 bits becomes a float."""
    return value if type(value) is float or LLONG_MIN <= value <= LLONG_MAX else float(value)


# Commands with a reply for each match ---------------------------------------------------------------------------------


def select_matches(document: Json, path: JsonPath, kinds: tuple[type, ...], otherwise: str) -> list[JsonMatch | None]:
    """Return the matches of `path` in `document` whose values have one of the types `kinds`.

    If `path` is a JSONPath (`$...`), each match of another type appears as None. If it uses RedisJSON's legacy syntax
    (no `$`), such matches are left out.

    Raises: CommandError if a legacy path has no match of the right type. `otherwise`, such as "not an array", completes
        the error text.
    """
    matches = find_matches(document, path)
    if not path.legacy:
        return [match if type(match.value) in kinds else None for match in matches]
    typed_matches: list[JsonMatch | None] = [match for match in matches if type(match.value) in kinds]
    if not typed_matches:
        raise missing_path_error(path, otherwise)
    return typed_matches


def update_matches(
    ctx: Context, key: bytes, event: str, path: JsonPath, targets: list[JsonMatch | None], update: MatchUpdater
) -> Reply:
    """Call `update` on each match in `targets`, and return the results as the command's reply.

    A target that is None (a match of the wrong type) gives None. If `path` is a JSONPath (`$...`), the reply lists all
    results; with RedisJSON's legacy syntax, it is only the last result. If anything was updated, the keyspace
    notification `event` is sent for `key`.
    """
    replies = [None if match is None else update(match) for match in targets]
    if any(targets):
        ctx.modified(event, key)
    return replies[-1] if path.legacy else replies


def get_current_value(document: Json, match: JsonMatch) -> Any:
    """Return the value that is now in `document` at the location of `match`, which may be newer than `match.value`.

    The objects and arrays that enclose the location must not have been replaced since the match was found.
    """
    return document.root if match.parent is None else match.parent.value[match.key]


def replace_value(document: Json, match: JsonMatch, value: Any) -> None:
    """Store `value` in `document` at the location of `match`, replacing the value there.

    The objects and arrays that enclose the location must not have been replaced since the match was found.
    """
    if match.parent is None:
        document.root = value
    else:
        match.parent.value[match.key] = value
