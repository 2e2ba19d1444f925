"""What the JSON commands have in common: finding documents and values in them, and the two ways to answer.

A path that begins with `$` may find many values: the reply is an array with an entry for each, null for those of the
wrong type. An older path (".a.b") means one value: the reply is that of the value, or an error. Where an older path
finds several, a command changes all of them and answers for the last.

Events have the names of RedisJSON ("json.set"); the texts of errors are those of Redis 8.0.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from hashslot.node.engine.context import Context
from hashslot.node.engine.errors import STRING_TOO_LONG, CommandError
from hashslot.node.engine.registry import KeySpec
from hashslot.node.engine.resp import Reply
from hashslot.node.text.numbers import LLONG_MAX, LLONG_MIN, parse_int
from hashslot.node.types import json_path
from hashslot.node.types.json import DOCUMENT_DEPTH_MAX, TOO_DEEP, Json, JsonError, get_type_name, measure_depth, parse
from hashslot.node.types.json_path import CompiledPath, JsonMatch, JsonPath, PathError

ACL = ("json",)
KEY_CHANGED = (KeySpec("RW access update"),)

NOT_JSON = "Existing key has wrong Redis type"
NO_DOCUMENT = "ERR could not perform this operation on a key that doesn't exist"
NEW_NOT_AT_ROOT = "ERR new objects must be created at the root"

SIZE_MAX = 512 << 20
"""How many bytes of JSON one request may put into places, or have made of spaces: a path multiplies both."""

MatchUpdater = Callable[[JsonMatch], Reply]


def _check_document_type(value: object) -> Json | None:
    if value is None or type(value) is Json:
        return value
    raise CommandError(NOT_JSON)


def lookup_for_read(ctx: Context, key: bytes) -> Json | None:
    """The document at `key`; None when there is none. CommandError for a value of another type."""
    return _check_document_type(ctx.read(key))


def lookup_for_write(ctx: Context, key: bytes) -> Json | None:
    """Likewise, about to be changed in place."""
    return _check_document_type(ctx.write(key))


def require_document(document: Json | None) -> Json:
    """The document, or CommandError for none."""
    if document is None:
        raise CommandError(NO_DOCUMENT)
    return document


def parse_json_argument(text: bytes) -> Any:
    """An argument that is JSON. CommandError when it is not."""
    try:
        return parse(text)
    except JsonError as error:
        raise to_command_error(error) from None


def to_command_error(error: JsonError | PathError) -> CommandError:
    """What a client is told of it."""
    return CommandError(f"ERR {error.text}")


def parse_path_argument(argument: bytes) -> JsonPath:
    """An argument that is a path. CommandError when it is not UTF-8."""
    try:
        return json_path.parse_path_argument(argument)
    except PathError as error:
        raise to_command_error(error) from None


def parse_optional_path(args: list[bytes], position: int) -> JsonPath:
    """The path at this position, or the root where the request has none."""
    return parse_path_argument(args[position]) if len(args) > position else json_path.ROOT


def compile_path(path: JsonPath) -> CompiledPath:
    """The path compiled. CommandError when it is none."""
    try:
        return path.compile()
    except PathError as error:
        raise to_command_error(error) from None


def find_matches(document: Json, path: JsonPath) -> list[JsonMatch]:
    """All values that the path finds. CommandError when it is no path, or visits too many values."""
    try:
        return path.compile().find_matches(document.root)
    except PathError as error:
        raise to_command_error(error) from None


def find_values(document: Json, path: JsonPath) -> list[Any]:
    """Likewise, without their places."""
    return [match.value for match in find_matches(document, path)]


def find_first_value(document: Json, path: JsonPath) -> Any:
    """The first value that the path finds. CommandError when it finds none."""
    found = find_matches(document, path)
    if not found:
        raise missing_path_error(path)
    return found[0].value


def missing_path_error(path: JsonPath, otherwise: str = "") -> CommandError:
    """The path finds nothing; `otherwise`: or nothing of the right type."""
    return CommandError(f"ERR Path '{path.text}' does not exist{otherwise and ' or ' + otherwise}")


def wrong_type_error(expected: str, found: Any) -> CommandError:
    """The value found is of another type."""
    return CommandError(f"WRONGTYPE wrong type of path value - expected {expected} but found {get_type_name(found)}")


def parse_index_argument(argument: bytes) -> int:
    """An integer argument. CommandError when it is none."""
    number = parse_int(argument)
    if number is None:
        raise CommandError("ERR Couldn't parse as integer")
    return number


def check_depth(matches: list[JsonMatch], values: list[Any], below: int = 0) -> None:
    """CommandError when putting one of `values` at a match, or `below` levels under it, nests too deep."""
    depth = below + max(map(measure_depth, values)) + max((len(match.location()) for match in matches), default=0)
    if depth > DOCUMENT_DEPTH_MAX:
        raise CommandError(f"ERR {TOO_DEEP}")


def check_size(count: int, size: int) -> None:
    """CommandError when so many texts of so many bytes, made by one small request, are more than any string may be."""
    if count * size > SIZE_MAX:
        raise CommandError(STRING_TOO_LONG)


def number_reply(value: int | float) -> int | float:
    """A number as a reply: an integer beyond 64 bits with a sign has no other form than a float."""
    return value if type(value) is float or LLONG_MIN <= value <= LLONG_MAX else float(value)


# Both ways to answer --------------------------------------------------------------------------------------------------


def select_matches(document: Json, path: JsonPath, kinds: tuple[type, ...], otherwise: str) -> list[JsonMatch | None]:
    """What to work on: for `$` an entry for each match, None for one of another type; else matches of the type alone.

    CommandError when the path is an older one and there are none; `otherwise` is what the error says of the type.
    """
    found = find_matches(document, path)
    if not path.legacy:
        return [match if type(match.value) in kinds else None for match in found]
    fitting: list[JsonMatch | None] = [match for match in found if type(match.value) in kinds]
    if not fitting:
        raise missing_path_error(path, otherwise)
    return fitting


def update_matches(
    ctx: Context, key: bytes, event: str, path: JsonPath, targets: list[JsonMatch | None], change: MatchUpdater
) -> Reply:
    """Change all targets and answer for them; told as `event` when there was any."""
    replies = [None if match is None else change(match) for match in targets]
    if any(match is not None for match in targets):
        ctx.modified(event, key)
    return replies[-1] if path.legacy else replies


def get_current_value(document: Json, match: JsonMatch) -> Any:
    """The value at the place of a match now. The values above it must not have been replaced since."""
    return document.root if match.parent is None else match.parent.value[match.key]


def replace_value(document: Json, match: JsonMatch, value: Any) -> None:
    """Replace the value at the place of a match. The values above it must not have been replaced since."""
    if match.parent is None:
        document.root = value
    else:
        match.parent.value[match.key] = value
