"""JSON commands that set, read and delete whole documents or the values at a path.

See https://redis.io/docs/latest/commands/?group=json.
"""

from collections.abc import Iterable
from itertools import chain
from typing import Any

from msgspec import Struct, structs

from hashslot.node.commands.json.common import (
    ACL,
    KEY_CHANGED,
    NEW_NOT_AT_ROOT,
    check_repeated_values,
    check_size,
    compile_path,
    find_first_value,
    find_matches,
    find_values,
    lookup_for_read,
    lookup_for_write,
    missing_path_error,
    number_reply,
    parse_json_argument,
    parse_optional_path,
    parse_path_argument,
    require_document,
    to_command_error,
)
from hashslot.node.protocol.errors import SYNTAX, CommandError, arity_error
from hashslot.node.protocol.registry import KEY_READ, Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context
from hashslot.node.types.documents.json import (
    DOCUMENT_DEPTH_MAX,
    TOO_DEEP,
    Json,
    apply_merge_patch,
    count_values,
    deep_copy,
    measure_depth,
    serialize,
    serialize_pretty,
)
from hashslot.node.types.documents.json_floats import TYPES, describe_overflow, narrow_floats
from hashslot.node.types.documents.json_path import (
    ROOT,
    VISITS_MAX,
    JsonMatch,
    JsonPath,
    MissingLibrary,
    PathError,
    serialize_at,
)

group = CommandGroup("module")

_WRITE = Flag.WRITE | Flag.DENYOOM
_INPUT_FORMATS = (b"STRING", b"JSON")
_DELETE_IN_PLACE_MAX = 16
"""Up to this many array elements are deleted one by one, shifting the rest. For more, the array is rebuilt."""
_WRONG_REPLY_FORMAT = "ERR wrong reply format"
_NO_FORMAT_IN_RESP2 = "ERR FORMAT argument is not supported on RESP2"

Location = tuple[str | int, ...]
_ROOT_TARGET: list[tuple[Location, bool]] = [((), False)]


# Locations in a document ----------------------------------------------------------------------------------------------


def _find_write_targets(document: Json, path: JsonPath, replaces: bool = True) -> list[tuple[Location, bool]]:
    """Return the locations in `document` that a write to `path` would set, as (location, is_new) pairs.

    If `replaces` is true and `path` matches existing values, those are the locations. Otherwise the location is the
    object member that the last step of `path` names, marked as new. The list is empty if nothing can be written.

    Raises: CommandError if nothing matches and the path does not name exactly one location.
    """
    if replaces and (matches := find_matches(document, path)):
        return [(match.location(), False) for match in matches]
    query = compile_path(path)
    if query.fixed_keys is None:
        raise CommandError("ERR wrong static path")
    if not query.fixed_keys:
        return []
    name = query.fixed_keys[-1]
    if type(name) is int:
        if not query.find_matches(document.root):
            raise CommandError("ERR array index out of range")
        return []
    return [((*match.location(), name), True) for match in query.without_last_step().find_matches(document.root)]


def _check_value_fits(targets: list[tuple[Location, bool]], value: Any, text: bytes) -> None:
    """Raise CommandError if writing `value` to all `targets` would nest too deeply or add too many bytes.

    `text` is the JSON text of the value.
    """
    check_size(len(targets), len(text))
    depth = measure_depth(value)
    for location, _ in targets:
        if len(location) + depth > DOCUMENT_DEPTH_MAX:
            raise CommandError(f"ERR {TOO_DEEP}")


def _find_container(document: Json, location: Location) -> Any:
    """Return the object or array that contains `location`, or None if one of its ancestors is gone."""
    container = document.root
    for key in location[:-1]:
        if not _has_child(container, key):
            return None
        container = container[key]
    return container


def _has_child(container: Any, key: str | int) -> bool:
    """Return whether `container` is an object with the member `key` or an array with the index `key`."""
    if type(container) is dict:
        return key in container
    return type(container) is list and type(key) is int and key < len(container)


def _write_to_targets(document: Json, targets: list[tuple[Location, bool]], value: Any, merges: bool = False) -> bool:
    """Write a copy of `value` to each location in `targets`, in place, and return whether anything was written.

    `targets` holds (location, is_new) pairs. If `merges` is set, `value` is applied to existing values as a JSON merge
    patch. Skips locations that an earlier write removed.
    """
    written = False
    for index, (location, is_new) in enumerate(targets):
        own_copy = deep_copy(value) if index < len(targets) - 1 else value
        if not location:
            document.root = apply_merge_patch(document.root, own_copy) if merges else own_copy
            written = True
            continue
        container, key = _find_container(document, location), location[-1]
        if is_new:
            if type(container) is dict and key not in container:
                container[key] = own_copy
                written = True
        elif _has_child(container, key):
            container[key] = apply_merge_patch(container[key], own_copy) if merges else own_copy
            written = True
    return written


# Writing --------------------------------------------------------------------------------------------------------------


@group.command(
    "JSON.SET key path value [NX | XX] [FORMAT format] [FPHA type]",
    arity=-4,
    flags=_WRITE,
    keys=KEY_CHANGED,
    acl=ACL,
    since="1.0.0",
    summary="Writes a JSON document, or the values at a path in one.",
    complexity="O(M+N) for an old value of size M and a new one of size N.",
)
def json_set(ctx: Context, args: Args) -> Reply:
    """Handle JSON.SET: replace the values that the path matches, or add the object member that it names.

    A new key can only be set at the root. The reply is nil if nothing was written, for example because of NX or XX.
    """
    key, path = args[1], parse_path_argument(args[2])
    condition, float_type = _parse_set_options(args) if len(args) > 4 else (b"", b"")
    document = lookup_for_write(ctx, key)
    value = parse_json_argument(args[3])
    if float_type:
        try:
            value = narrow_floats(value, float_type)
        except OverflowError:
            raise CommandError(f"ERR {describe_overflow(args[3], float_type)}") from None
    if document is None:
        if condition == b"XX":
            return None
        if not path.is_root:
            raise CommandError(NEW_NOT_AT_ROOT)
        ctx.set(key, Json.from_parsed(value, len(args[3])))
    elif path.is_root:
        if condition == b"NX":
            return None
        ctx.put(key, Json.from_parsed(value, len(args[3])))
    else:
        xx_failed = condition == b"XX" and not find_matches(document, path)
        targets = [] if xx_failed else _find_write_targets(document, path, replaces=condition != b"NX")
        _check_value_fits(targets, value, args[3])
        if not _write_to_targets(document, targets, value):
            return None
    ctx.modified("json.set", key)
    return OK


def _parse_set_options(args: Args) -> tuple[bytes, bytes]:
    """Parse the options of JSON.SET. Return the condition (NX or XX) and the FPHA value, each empty if absent.

    FPHA names the floating-point type to which arrays of numbers are rounded.

    Raises: CommandError for an invalid option.
    """
    condition = float_type = b""
    rest = iter(args[4:])
    for option in rest:
        option = option.upper()
        if option in (b"NX", b"XX") and not condition:
            condition = option
        elif option == b"FORMAT":
            if next(rest, b"") not in _INPUT_FORMATS:
                raise CommandError("ERR wrong format")
        elif option == b"FPHA":
            if (name := next(rest, None)) is None:
                raise arity_error("json.set")
            if (float_type := name.upper()) not in TYPES:
                raise CommandError("ERR invalid FPHA type")
        else:
            raise CommandError(SYNTAX)
    return condition, float_type


@group.command(
    "JSON.MSET key path value [key path value ...]",
    arity=-4,
    flags=_WRITE,
    keys=(KeySpec("RW update", last=-1, step=3),),
    acl=ACL,
    since="2.6.0",
    summary="Writes values to several JSON documents atomically.",
    complexity="O(K*(M+N)) for K keys, old values of size M and new ones of size N, if each path matches once.",
)
def json_mset(ctx: Context, args: Args) -> Reply:
    """Handle JSON.MSET: write each (key, path, value) triple as JSON.SET does, and reply OK.

    All triples are validated before any is applied, so that an error changes nothing.
    """
    if (len(args) - 1) % 3:
        raise arity_error("json.mset")
    writes: list[tuple[bytes, list[tuple[Location, bool]] | None, Any, int]] = []
    for index in range(1, len(args), 3):
        document, path = lookup_for_write(ctx, args[index]), parse_path_argument(args[index + 1])
        targets = None
        if not path.is_root:
            if document is None:
                raise CommandError(NEW_NOT_AT_ROOT)
            targets = _find_write_targets(document, path)
        value = parse_json_argument(args[index + 2])
        _check_value_fits(targets or [], value, args[index + 2])
        writes.append((args[index], targets, value, len(args[index + 2])))
    for key, targets, value, size in writes:
        document = lookup_for_write(ctx, key)
        if document is None:
            ctx.set(key, Json.from_parsed(value, size))
        elif targets is None:
            ctx.put(key, Json.from_parsed(value, size))
        elif not _write_to_targets(document, targets, value):
            continue
        ctx.modified("json.mset", key)
    return OK


@group.command(
    "JSON.MERGE key path value",
    arity=-4,
    flags=_WRITE,
    keys=KEY_CHANGED,
    acl=ACL,
    since="2.6.0",
    summary="Applies a JSON merge patch to the values at a path. A null removes an object member.",
    complexity="O(M+N) for an old value of size M and a new one of size N, if the path matches once.",
)
def json_merge(ctx: Context, args: Args) -> Reply:
    """Handle JSON.MERGE: apply a JSON merge patch to the values that the path matches. Reply OK, or nil if none is written.

    A new key can only be created at the root.
    """
    key, path = args[1], parse_path_argument(args[2])
    if len(args) > 4 and (len(args) != 6 or args[4].upper() != b"FORMAT" or args[5] not in _INPUT_FORMATS):
        raise CommandError(SYNTAX)
    document = lookup_for_write(ctx, key)
    value = parse_json_argument(args[3])
    if document is None:
        if not path.is_root:
            raise CommandError(NEW_NOT_AT_ROOT)
        ctx.set(key, Json.from_parsed(value, len(args[3])))
    else:
        targets = _ROOT_TARGET if path.is_root else _find_write_targets(document, path)
        _check_value_fits(targets, value, args[3])
        if not _write_to_targets(document, targets, value, merges=True):
            return None
    ctx.modified("json.merge", key)
    return OK


_DELETE_METADATA: dict[str, Any] = {
    "arity": -2,
    "flags": Flag.WRITE,
    "keys": (KeySpec("RW delete"),),
    "acl": ACL,
    "since": "1.0.0",
    "summary": "Removes the values at a path, or the whole document.",
    "complexity": "O(N) to remove one value of size N; O(N) for a document of size N if the path matches several.",
}


@group.command("JSON.DEL key [path]", **_DELETE_METADATA)
@group.command("JSON.FORGET key [path]", **_DELETE_METADATA)
def json_del(ctx: Context, args: Args) -> Reply:
    """Handle JSON.DEL and its alias JSON.FORGET: delete the values that the path matches, and reply with their number.

    The root path deletes the key.
    """
    key, path = args[1], parse_optional_path(args, 2)
    document = lookup_for_write(ctx, key)
    if document is None:
        return 0
    if path.is_root:
        ctx.discard(key)
        ctx.modified("json.del", key)
        ctx.record_deletion()
        return 1
    deleted = _delete_matches(find_matches(document, path))
    if deleted:
        ctx.modified("json.del", key)
        ctx.record_deletion()
    return deleted


def _delete_matches(matches: list[JsonMatch]) -> int:
    """Delete the JSON values `matches` from their parent objects and arrays, and return how many were deleted.

    A match that is nested inside another match is not counted.
    """
    if len(matches) == 1 and (parent := matches[0].parent) is not None:
        del parent.value[matches[0].key]
        return 1
    by_location = {(id(match.parent.value), match.key): match for match in matches if match.parent is not None}
    removals: dict[int, tuple[Any, set[str | int]]] = {}
    deleted = 0
    for (container_id, key), match in by_location.items():
        ancestor = match.parent
        while (
            ancestor is not None
            and ancestor.parent is not None
            and (id(ancestor.parent.value), ancestor.key) not in by_location
        ):
            ancestor = ancestor.parent
        if ancestor is not None and ancestor.parent is None:
            removals.setdefault(container_id, (match.parent.value, set()))[1].add(key)  # type: ignore[union-attr]
            deleted += 1
    for value, keys in removals.values():
        if type(value) is list and len(keys) > _DELETE_IN_PLACE_MAX:
            value[:] = [child for index, child in enumerate(value) if index not in keys]
        else:
            for key in sorted(keys, reverse=True) if type(value) is list else keys:
                del value[key]
    return deleted


@group.command(
    "JSON.CLEAR key [path]",
    arity=-2,
    flags=Flag.WRITE,
    keys=KEY_CHANGED,
    acl=ACL,
    since="2.0.0",
    summary="Empties the arrays and objects at a path, and sets the numbers to 0.",
    complexity="O(N) for one value of size N; O(N) for a document of size N if the path matches several.",
)
def json_clear(ctx: Context, args: Args) -> Reply:
    """Handle JSON.CLEAR: empty the matched arrays and objects, set the numbers to 0, and reply with how many changed."""
    document = require_document(lookup_for_write(ctx, args[1]))
    cleared = 0
    for match in find_matches(document, parse_optional_path(args, 2)):
        value, location = match.value, match.location()
        if not value or type(value) in (bool, str):
            continue
        container: Any = _find_container(document, location) if location else None
        if location and not _has_child(container, location[-1]):
            continue  # an ancestor was already cleared
        if type(value) in (dict, list):
            value.clear()
        elif location:
            container[location[-1]] = 0
        else:
            document.root = 0
        cleared += 1
    if cleared:
        ctx.modified("json.clear", args[1])
    return cleared


# Reading --------------------------------------------------------------------------------------------------------------


class _OutputFormat(Struct, frozen=True):
    """The output options of JSON.GET: the FORMAT (RESP3 only), and the INDENT, NEWLINE and SPACE strings."""

    format: bytes = b"STRING"
    indent: bytes = b""
    newline: bytes = b""
    space: bytes = b""

    def serialize(self, value: Any) -> bytes:
        """Return `value` as JSON text with the requested whitespace.

        Raises: CommandError if the whitespace would make the text too large.
        """
        indent, newline, space = self.indent, self.newline, self.space
        if not (indent or newline or space):
            return serialize(value)
        check_size(count_values(value), len(newline) + len(space) + len(indent) * measure_depth(value))
        return serialize_pretty(value, indent, newline, space)

    def to_resp3(self, value: Any) -> Reply:
        """Convert the JSON `value` to a RESP3 reply. Nulls, booleans and numbers always become the matching RESP3 type.

        Strings, arrays and objects do so only with FORMAT EXPAND; otherwise they are returned as JSON text.
        """
        kind = type(value)
        if value is None or kind is bool:
            return value
        if kind is int or kind is float:
            return number_reply(value)
        if self.format != b"EXPAND":
            return self.serialize(value)
        if kind is str:
            return value.encode()
        if kind is list:
            return [self.to_resp3(child) for child in value]
        return {name.encode(): self.to_resp3(child) for name, child in value.items()}


_COMPACT = _OutputFormat()
_OUTPUT_OPTIONS = frozenset((b"FORMAT", b"INDENT", b"NEWLINE", b"SPACE"))


@group.command(
    "JSON.GET key [INDENT indent] [NEWLINE newline] [SPACE space] [FORMAT format] [path [path ...]]",
    arity=-2,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=ACL,
    since="1.0.0",
    summary="Reads the values at one or more paths as JSON text.",
    complexity="O(N) for a document of size N.",
)
def json_get(ctx: Context, args: Args) -> Reply:
    """Handle JSON.GET: reply with the JSON text of what the path matches, or nil if the key does not exist.

    With several paths, the text is a JSON object that maps each path to its matches.
    """
    output_format, paths = _parse_get_options(ctx, args)
    document = lookup_for_read(ctx, args[1])
    if document is None:
        return None
    if len(paths) == 1 and output_format == _COMPACT and (text := _serialize_plain(document, paths[0])):
        return text
    if output_format.format != b"STRING":
        return [[output_format.to_resp3(value) for value in values or ()] for values in _find_for_each(document, paths)]
    legacy = all(path.legacy for path in paths)
    if len(paths) == 1:
        return output_format.serialize(find_first_value(document, paths[0]) if legacy else find_values(document, paths[0]))
    values_by_path = dict(zip(paths, _find_for_each(document, paths), strict=True))
    if not legacy:
        return output_format.serialize(
            {path.original: values for path, values in values_by_path.items() if values is not None}
        )
    missing = next((path for path, values in values_by_path.items() if values == []), None)
    if missing is not None:
        raise missing_path_error(JsonPath(missing.original, missing.original, legacy=True))
    return output_format.serialize({path.original: values[0] for path, values in values_by_path.items() if values})


def _serialize_plain(document: Json, path: JsonPath) -> bytes | None:
    """Return the value at `path` as JSON text if the path is plain and matches, and otherwise None.

    The text is wrapped in an array, unless `path` uses RedisJSON's legacy syntax.
    """
    text = None if path.plain_keys is None else serialize_at(document, path.plain_keys)
    return text if text is None or path.legacy else b"[%b]" % text


def _find_for_each(document: Json, paths: list[JsonPath]) -> list[list[Any] | None]:
    """Return the result of `_find_values_or_none` for each of `paths`.

    Raises: CommandError if together they match too many values, or the same values too often.
    """
    results: list[list[Any] | None] = []
    everything: list[Any] = []
    for path in paths:
        results.append(_find_values_or_none(document, path))
        everything += results[-1] or ()
        if len(everything) > VISITS_MAX:
            raise CommandError(f"ERR the paths match more than {VISITS_MAX} values")
    check_repeated_values(everything)
    return results


def _find_values_or_none(document: Json, path: JsonPath) -> list[Any] | None:
    """Return the values that `path` matches, or None if the path is invalid.

    Raises: CommandError if evaluating the path needs a library that is not installed.
    """
    try:
        return path.compile().find_values(document.root)
    except MissingLibrary as error:
        raise to_command_error(error) from None
    except PathError:
        return None


def _parse_get_options(ctx: Context, args: Args) -> tuple[_OutputFormat, list[JsonPath]]:
    """Parse the options and paths of JSON.GET. The default path is the root."""
    output_format = _COMPACT
    paths: list[JsonPath] = []
    rest = iter(args[2:])
    for argument in rest:
        upper = argument.upper() if len(argument) <= 8 else b""
        if upper in _OUTPUT_OPTIONS:
            value = next(rest, None)
            if value is None:
                raise arity_error("json.get")
            if upper == b"FORMAT":
                parse_reply_format(ctx, value, (b"STRING", b"JSON", b"EXPAND1", b"EXPAND"))
            output_format = structs.replace(output_format, **{upper.decode().lower(): value})
        elif upper != b"NOESCAPE":
            paths.append(parse_path_argument(argument))
    return output_format, paths or [ROOT]


def parse_reply_format(ctx: Context, name: bytes, known: Iterable[bytes]) -> bytes:
    """Return `name`, the value of a JSON command's FORMAT option, after checking that it is allowed.

    Raises: CommandError if `name` is not in `known`, or if the client uses RESP2.
    """
    if ctx.client.resp < 3:
        raise CommandError(_NO_FORMAT_IN_RESP2)
    if name not in known:
        raise CommandError(_WRONG_REPLY_FORMAT)
    return name


def convert_to_resp3(value: Any, format: bytes) -> Reply:
    """Convert a JSON value to a RESP3 reply.

    With the `format` EXPAND, every value becomes the matching RESP3 type. With EXPAND1, strings, arrays and objects
    stay JSON text.
    """
    return _OutputFormat(format).to_resp3(value)


@group.command(
    "JSON.MGET key [key ...] path",
    arity=-3,
    flags=Flag.READONLY,
    keys=(KeySpec("RO access", last=-2),),
    acl=ACL,
    since="1.0.0",
    summary="Reads the values at the same path in several documents as JSON text.",
    complexity=(
        "O(M*N) for M keys with a value of size N each; O(N1+N2+...+Nm) for m documents of these sizes if the path "
        "matches several values."
    ),
    hints=("request_policy:multi_shard",),
)
def json_mget(ctx: Context, args: Args) -> Reply:
    """Handle JSON.MGET: reply with a list that has, for each key, the JSON text of what the path matches.

    The entry is nil if the key does not hold a JSON document.
    """
    path = parse_path_argument(args[-1])
    replies: list[bytes | None] = []
    for key in args[1:-1]:
        document = ctx.read(key)
        if type(document) is Json and (text := _serialize_plain(document, path)):
            replies.append(text)
            continue
        values = _find_for_each(document, [path])[0] if type(document) is Json else None
        if values is None or (path.legacy and not values):
            replies.append(None)
        else:
            replies.append(serialize(values[0] if path.legacy else values))
    return replies


@group.command(
    "JSON.RESP key [path]",
    arity=-2,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=ACL,
    since="1.0.0",
    summary="Reads the values at a path as RESP arrays, integers and strings instead of JSON text.",
    complexity="O(N) for one value of size N; O(N) for a document of size N if the path matches several.",
)
def json_resp(ctx: Context, args: Args) -> Reply:
    """Handle JSON.RESP: reply with the values that the path matches as RESP arrays and scalars instead of JSON text."""
    document, path = lookup_for_read(ctx, args[1]), parse_optional_path(args, 2)
    if document is None:
        return None
    return (
        _convert_to_resp(find_first_value(document, path))
        if path.legacy
        else [_convert_to_resp(value) for value in find_values(document, path)]
    )


def _convert_to_resp(value: Any) -> Reply:
    """Convert a JSON value to its JSON.RESP form, in which arrays start with "[" and objects with "{"."""
    kind = type(value)
    if value is None:
        return None
    if kind is bool:
        return "true" if value else "false"
    if kind is str:
        return value.encode()
    if kind is list:
        return ["[", *map(_convert_to_resp, value)]
    if kind is dict:
        return ["{", *chain.from_iterable((name.encode(), _convert_to_resp(child)) for name, child in value.items())]
    return number_reply(value)
