"""JSON array commands (https://redis.io/docs/latest/commands/?group=json)."""

from typing import Any

from hashslot.node.commands.json.commands import convert_to_resp3, parse_reply_format
from hashslot.node.commands.json.common import (
    ACL,
    KEY_CHANGED,
    check_depth,
    check_size,
    find_first_value,
    find_matches,
    find_values,
    lookup_for_read,
    lookup_for_write,
    missing_path_error,
    parse_index_argument,
    parse_json_argument,
    parse_optional_path,
    parse_path_argument,
    require_document,
    select_matches,
    update_matches,
    wrong_type_error,
)
from hashslot.node.protocol.errors import CommandError, arity_error
from hashslot.node.protocol.registry import KEY_READ, Args, CommandGroup, Flag
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import LLONG_MAX, parse_int
from hashslot.node.types.documents.json import Json, deep_copy, is_equal, serialize
from hashslot.node.types.documents.json_path import ROOT, JsonMatch, JsonPath

group = CommandGroup("module")

_WRITE = Flag.WRITE | Flag.DENYOOM
_NOT_AN_ARRAY = "not an array"
_ARRAY_COMPLEXITY = "O(N) for one array of size N; O(N) for a document of size N if the path matches several."


def _select_arrays(document: Json, path: JsonPath) -> list[JsonMatch | None]:
    """Return the matches of `path` in `document` that are arrays.

    If `path` is a JSONPath (`$...`), each match that is not an array appears as None. If it uses RedisJSON's legacy
    syntax (no `$`), such matches are left out.

    Raises: CommandError if a legacy path matches no array.
    """
    return select_matches(document, path, (list,), _NOT_AN_ARRAY)


@group.command(
    "JSON.ARRAPPEND key path value [value ...]",
    arity=-4,
    flags=_WRITE,
    keys=KEY_CHANGED,
    acl=ACL,
    since="1.0.0",
    summary="Appends values to the arrays at a path.",
    complexity="O(1) if the path matches once, else O(N) for a document of size N.",
)
def json_arrappend(ctx: Context, args: Args) -> Reply:
    """Handle JSON.ARRAPPEND: append values to each array that the path matches, and reply with the new lengths."""
    path = parse_path_argument(args[2])
    values = [parse_json_argument(text) for text in args[3:]]
    document = require_document(lookup_for_write(ctx, args[1]))
    targets = _select_arrays(document, path)
    arrays = list(filter(None, targets))
    check_depth(arrays, values, below=1)
    check_size(len(arrays), sum(map(len, args[3:])))

    def append(match: JsonMatch) -> int:
        """Append copies of the request's values to the matched array, and return its new length."""
        match.value.extend(map(deep_copy, values))
        return len(match.value)

    return update_matches(ctx, args[1], "json.arrappend", path, targets, append)


@group.command(
    "JSON.ARRINSERT key path index value [value ...]",
    arity=-5,
    flags=_WRITE,
    keys=KEY_CHANGED,
    acl=ACL,
    since="1.0.0",
    summary="Inserts values before an index in the arrays at a path.",
    complexity=_ARRAY_COMPLEXITY,
)
def json_arrinsert(ctx: Context, args: Args) -> Reply:
    """Handle JSON.ARRINSERT: insert values before an index in each matched array, and reply with the new lengths.

    Fails without changing anything if the index is out of range for any of the arrays.
    """
    path, index = parse_path_argument(args[2]), parse_index_argument(args[3])
    values = [parse_json_argument(text) for text in args[4:]]
    document = require_document(lookup_for_write(ctx, args[1]))
    targets = _select_arrays(document, path)
    arrays = list(filter(None, targets))
    if any(not -len(match.value) <= index <= len(match.value) for match in arrays):
        raise CommandError("ERR index out of bounds")
    check_depth(arrays, values, below=1)
    check_size(len(arrays), sum(map(len, args[4:])))

    def insert(match: JsonMatch) -> int:
        """Insert copies of the request's values into the matched array at the requested index, and return its new length."""
        position = index if index >= 0 else len(match.value) + index
        match.value[position:position] = map(deep_copy, values)
        return len(match.value)

    return update_matches(ctx, args[1], "json.arrinsert", path, targets, insert)


@group.command(
    "JSON.ARRPOP key [FORMAT format] [path [index]]",
    arity=-2,
    flags=Flag.WRITE,
    keys=KEY_CHANGED,
    acl=ACL,
    since="1.0.0",
    summary="Pops one element from each array at a path: the last one, or the one at an index.",
    complexity=(
        "O(1) for the last element of one array, O(N) for any other of its N elements; O(N) for a document of size "
        "N if the path matches several values."
    ),
)
def json_arrpop(ctx: Context, args: Args) -> Reply:
    """Handle JSON.ARRPOP: remove one element (the last by default) from each matched array, and reply with the elements.

    An index out of range is clamped to the nearest end.
    """
    format, rest = b"STRINGS", args[2:]
    if len(rest) > 1 and rest[0].upper() == b"FORMAT":
        format = parse_reply_format(ctx, rest[1], (b"STRINGS", b"EXPAND1", b"EXPAND"))
        rest = rest[2:]
    path = parse_path_argument(rest[0]) if rest else ROOT
    index = parse_int(rest[1]) if len(rest) > 1 else None
    document = require_document(lookup_for_write(ctx, args[1]))
    if path.legacy and format != b"STRINGS":
        raise CommandError("ERR Legacy paths are supported only with FORMAT STRINGS")
    popped = 0

    def pop(match: JsonMatch) -> Reply:
        """Remove the element at JSON.ARRPOP's index from the matched array and return it, or None if the array is empty.

        The element is returned as JSON text, unless the request's FORMAT option asks for RESP3 types.
        """
        nonlocal popped
        array = match.value
        if not array:
            return None
        popped += 1
        value = array.pop(_clamp_index(-1 if index is None else index, len(array)))
        return serialize(value) if format == b"STRINGS" else convert_to_resp3(value, format)

    replies = [None if match is None else pop(match) for match in _select_arrays(document, path)]
    if popped:
        ctx.modified("json.arrpop", args[1])
        ctx.hand_out()
        if format != b"STRINGS":
            ctx.propagate(args[0], args[1], *rest)  # the replication stream uses RESP2, where FORMAT is an error
    return replies[-1] if path.legacy else replies


def _clamp_index(index: int, count: int) -> int:
    """Convert `index` (negative: from the end) to a valid index of a non-empty array of `count` elements, by clamping."""
    return max(0, count + index) if index < 0 else min(index, count - 1)


@group.command(
    "JSON.ARRTRIM key path start stop",
    arity=5,
    flags=Flag.WRITE,
    keys=KEY_CHANGED,
    acl=ACL,
    since="1.0.0",
    summary="Trims the arrays at a path to an inclusive range of indexes.",
    complexity=_ARRAY_COMPLEXITY,
)
def json_arrtrim(ctx: Context, args: Args) -> Reply:
    """Handle JSON.ARRTRIM: trim each matched array to an inclusive range of indexes, and reply with the new lengths."""
    path, start, stop = parse_path_argument(args[2]), parse_index_argument(args[3]), parse_index_argument(args[4])
    document = require_document(lookup_for_write(ctx, args[1]))

    def trim(match: JsonMatch) -> int:
        """Trim the matched array in place to the request's inclusive range of indexes, and return its new length."""
        array, count = match.value, len(match.value)
        if start >= count:
            array.clear()
        else:
            first, last = _clamp_index(start, count), _clamp_index(stop, count)
            del array[last + 1 :]
            del array[:first]
        return len(array)

    return update_matches(ctx, args[1], "json.arrtrim", path, _select_arrays(document, path), trim)


@group.command(
    "JSON.ARRLEN key [path]",
    arity=-2,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=ACL,
    since="1.0.0",
    summary="Counts the elements of the arrays at a path.",
    complexity="O(1) if the path matches once, else O(N) for a document of size N.",
)
def json_arrlen(ctx: Context, args: Args) -> Reply:
    """Handle JSON.ARRLEN: reply with the length of each array that the path matches."""
    document, path = lookup_for_read(ctx, args[1]), parse_optional_path(args, 2)
    if path.legacy:
        if document is None:
            return None
        first = next((match.value for match in find_matches(document, path)), None)
        if type(first) is not list:
            raise missing_path_error(JsonPath(path.original, path.original, legacy=True), _NOT_AN_ARRAY)
        return len(first)
    return [len(value) if type(value) is list else None for value in find_values(require_document(document), path)]


@group.command(
    "JSON.ARRINDEX key path value [start [stop]]",
    arity=-4,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=ACL,
    since="1.0.0",
    summary="Finds the first index of a value in the arrays at a path.",
    complexity=_ARRAY_COMPLEXITY,
)
def json_arrindex(ctx: Context, args: Args) -> Reply:
    """Handle JSON.ARRINDEX: reply with the first index of a value in each matched array, or -1 where it does not occur."""
    if len(args) > 6:
        raise arity_error("json.arrindex")
    path = parse_path_argument(args[2])
    start = parse_index_argument(args[4]) if len(args) > 4 else 0
    stop = parse_index_argument(args[5]) if len(args) > 5 else 0
    document = lookup_for_read(ctx, args[1])
    wanted = parse_json_argument(args[3])
    if document is None:
        raise missing_path_error(JsonPath(path.original, path.original, legacy=True))
    if not path.legacy:
        return [_find_index(value, wanted, start, stop) for value in find_values(document, path)]
    array = find_first_value(document, path)
    if type(array) is not list:
        raise wrong_type_error("array", array)
    return _find_index(array, wanted, start, stop)


def _find_index(array: Any, wanted: Any, start: int, stop: int) -> int | None:
    """Return the first index of `wanted` in `array` from `start` to `stop` (exclusive; 0 means the end).

    Return -1 if it is not found, and None if `array` is not an array.
    """
    if type(array) is not list:
        return None
    count = len(array)
    if not count:
        return -1
    end = max(0, count + stop) if stop < 0 else min(stop or LLONG_MAX, count)
    for position in range(_clamp_index(start, count), end):
        if array[position] == wanted and is_equal(array[position], wanted):
            return position
    return -1
