"""Commands: JSON documents as a whole and by path (https://redis.io/docs/latest/commands/?group=json)."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain
from typing import Any

from hashslot.node.commands.json.common import (
    ACL,
    KEY_CHANGED,
    NEW_NOT_AT_ROOT,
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
from hashslot.node.engine.context import Context
from hashslot.node.engine.errors import SYNTAX, CommandError, arity_error
from hashslot.node.engine.registry import KEY_READ, Args, CommandGroup, Flag, KeySpec
from hashslot.node.engine.resp import OK, Reply
from hashslot.node.types.json import (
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
from hashslot.node.types.json_floats import TYPES, narrow_floats
from hashslot.node.types.json_path import ROOT, JsonMatch, JsonPath, MissingLibrary, PathError

group = CommandGroup("module")

_WRITE = Flag.WRITE | Flag.DENYOOM
_INPUT_FORMATS = (b"STRING", b"JSON")
_DELETE_IN_PLACE_MAX = 16
"""So many elements are taken out of an array one by one: the processor then moves those behind them."""
_WRONG_REPLY_FORMAT = "ERR wrong reply format"
_NO_FORMAT_IN_RESP2 = "ERR FORMAT argument is not supported on RESP2"

Location = tuple[str | int, ...]
_ROOT_TARGET: list[tuple[Location, bool]] = [((), False)]


# Places in a document -------------------------------------------------------------------------------------------------


def _find_write_targets(document: Json, path: JsonPath, replaces: bool = True) -> list[tuple[Location, bool]]:
    """Where JSON.SET puts a value: places that are there (False) or one new member of an object (True).

    replaces: whether values that are there may be replaced. CommandError when nothing is found and the path does not
    say exactly one place.
    """
    query = compile_path(path)
    if replaces:
        found = find_matches(document, path)
        if found:
            return [(match.location(), False) for match in found]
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


def _check_value_fits(places: list[tuple[Location, bool]], value: Any, text: bytes) -> None:
    """CommandError when the value does not fit there: it would nest too deep, or be copied too often."""
    check_size(len(places), len(text))
    if places and max(len(place) for place, _ in places) + measure_depth(value) > DOCUMENT_DEPTH_MAX:
        raise CommandError(f"ERR {TOO_DEEP}")


def _find_container(document: Json, place: Location) -> Any:
    """What holds the place now, None when what led to it is gone."""
    holder = document.root
    for key in place[:-1]:
        if not _has_child(holder, key):
            return None
        holder = holder[key]
    return holder


def _has_child(holder: Any, key: str | int) -> bool:
    if type(holder) is dict:
        return key in holder
    return type(holder) is list and type(key) is int and key < len(holder)


def _write_to_targets(document: Json, places: list[tuple[Location, bool]], value: Any, merges: bool = False) -> bool:
    """Put a copy of the value at all places. A place that an earlier one took away is passed over.

    Whether anything was put.
    """
    done = False
    for number, (place, is_new) in enumerate(places):
        own = deep_copy(value) if number < len(places) - 1 else value
        if not place:
            document.root = apply_merge_patch(document.root, own) if merges else own
            done = True
            continue
        holder, key = _find_container(document, place), place[-1]
        if is_new:
            if type(holder) is dict and key not in holder:
                holder[key] = own
                done = True
        elif _has_child(holder, key):
            holder[key] = apply_merge_patch(holder[key], own) if merges else own
            done = True
    return done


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
    key, path = args[1], parse_path_argument(args[2])
    condition, floats = _parse_set_options(args)
    document = lookup_for_write(ctx, key)
    value = parse_json_argument(args[3])
    if floats:
        try:
            value = narrow_floats(value, floats)
        except OverflowError:
            raise CommandError(f"ERR value out of range for {floats.decode()}") from None
    if document is None:
        if condition == b"XX":
            return None
        if not path.is_root:
            raise CommandError(NEW_NOT_AT_ROOT)
        ctx.set(key, Json(value))
    elif path.is_root:
        if condition == b"NX":
            return None
        document.root = value
    else:
        nothing_there = condition == b"XX" and not find_matches(document, path)
        places = [] if nothing_there else _find_write_targets(document, path, replaces=condition != b"NX")
        _check_value_fits(places, value, args[3])
        if not _write_to_targets(document, places, value):
            return None
    ctx.modified("json.set", key)
    return OK


def _parse_set_options(args: Args) -> tuple[bytes, bytes]:
    """NX, XX or "", and the type of FPHA, "" without it."""
    condition = floats = b""
    rest = iter(args[4:])
    for word in rest:
        word = word.upper()
        if word in (b"NX", b"XX") and not condition:
            condition = word
        elif word == b"FORMAT":
            if next(rest, b"") not in _INPUT_FORMATS:
                raise CommandError("ERR wrong format")
        elif word != b"FPHA" or (floats := next(rest, b"").upper()) not in TYPES:
            raise CommandError(SYNTAX)
    return condition, floats


@group.command(
    "JSON.MSET key path value [key path value ...]",
    arity=-4,
    flags=_WRITE,
    keys=(KeySpec("RW update", last=-1, step=3),),
    acl=ACL,
    since="2.6.0",
    summary="Writes values into several JSON documents in one step.",
    complexity="O(K*(M+N)) for K keys, old values of size M and new ones of size N, if each path matches once.",
)
def json_mset(ctx: Context, args: Args) -> Reply:
    if (len(args) - 1) % 3:
        raise arity_error("json.mset")
    tasks: list[tuple[bytes, list[tuple[Location, bool]] | None, Any]] = []
    for at in range(1, len(args), 3):
        document, path = lookup_for_write(ctx, args[at]), parse_path_argument(args[at + 1])
        places = None
        if not path.is_root:
            if document is None:
                raise CommandError(NEW_NOT_AT_ROOT)
            places = _find_write_targets(document, path)
        value = parse_json_argument(args[at + 2])
        _check_value_fits(places or [], value, args[at + 2])
        tasks.append((args[at], places, value))
    for key, places, value in tasks:
        document = lookup_for_write(ctx, key)
        if document is None:
            ctx.set(key, Json(value))
        elif places is None:
            document.root = value
        elif not _write_to_targets(document, places, value):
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
    summary="Merges a value into those at a path: objects take over its members, and null removes one.",
    complexity="O(M+N) for an old value of size M and a new one of size N, if the path matches once.",
)
def json_merge(ctx: Context, args: Args) -> Reply:
    key, path = args[1], parse_path_argument(args[2])
    if len(args) > 4 and (len(args) != 6 or args[4].upper() != b"FORMAT" or args[5] not in _INPUT_FORMATS):
        raise CommandError(SYNTAX)
    document = lookup_for_write(ctx, key)
    value = parse_json_argument(args[3])
    if document is None:
        if not path.is_root:
            raise CommandError(NEW_NOT_AT_ROOT)
        ctx.set(key, Json(value))
    else:
        places = _ROOT_TARGET if path.is_root else _find_write_targets(document, path)
        _check_value_fits(places, value, args[3])
        if not _write_to_targets(document, places, value, merges=True):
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
    key, path = args[1], parse_optional_path(args, 2)
    document = lookup_for_write(ctx, key)
    if document is None:
        return 0
    if path.is_root:
        ctx.discard(key)
        ctx.modified("json.del", key)
        return 1
    deleted = _delete_matches(find_matches(document, path))
    if deleted:
        ctx.modified("json.del", key)
    return deleted


def _delete_matches(matches: list[JsonMatch]) -> int:
    """Take the values out of what they are in. How many there were: those inside of others are not counted."""
    places = {(id(match.parent.value), match.key): match for match in matches if match.parent is not None}
    leaving: dict[int, tuple[Any, set[str | int]]] = {}
    deleted = 0
    for (holder, key), match in places.items():
        above = match.parent
        while above is not None and above.parent is not None and (id(above.parent.value), above.key) not in places:
            above = above.parent
        if above is not None and above.parent is None:
            leaving.setdefault(holder, (match.parent.value, set()))[1].add(key)  # type: ignore[union-attr]
            deleted += 1
    for value, keys in leaving.values():
        if type(value) is list and len(keys) > _DELETE_IN_PLACE_MAX:
            value[:] = [part for at, part in enumerate(value) if at not in keys]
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
    summary="Empties arrays and objects and turns numbers into 0.",
    complexity="O(N) for one value of size N; O(N) for a document of size N if the path matches several.",
)
def json_clear(ctx: Context, args: Args) -> Reply:
    document = require_document(lookup_for_write(ctx, args[1]))
    cleared = 0
    for match in find_matches(document, parse_optional_path(args, 2)):
        value, place = match.value, match.location()
        if not value or type(value) in (bool, str):
            continue
        holder: Any = _find_container(document, place) if place else None
        if place and not _has_child(holder, place[-1]):
            continue  # what it was in has been cleared
        if type(value) in (dict, list):
            value.clear()
        elif place:
            holder[place[-1]] = 0
        else:
            document.root = 0
        cleared += 1
    if cleared:
        ctx.modified("json.clear", args[1])
    return cleared


# Reading --------------------------------------------------------------------------------------------------------------


class _OutputFormat:
    """How JSON.GET answers: the strings between values, and the format asked for in RESP3."""

    def __init__(self) -> None:
        self.format = b"STRING"
        self.separators = {b"INDENT": b"", b"NEWLINE": b"", b"SPACE": b""}

    def serialize(self, value: Any) -> bytes:
        indent, newline, space = self.separators.values()
        if not (indent or newline or space):
            return serialize(value)
        check_size(count_values(value), len(newline) + len(space) + len(indent) * measure_depth(value))
        return serialize_pretty(value, indent, newline, space)

    def to_resp3(self, value: Any) -> Reply:
        """A value in RESP3; unless all is to be expanded, strings, arrays and objects stay JSON."""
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
            return [self.to_resp3(part) for part in value]
        return {name.encode(): self.to_resp3(part) for name, part in value.items()}


@group.command(
    "JSON.GET key [INDENT indent] [NEWLINE newline] [SPACE space] [FORMAT format] [path [path ...]]",
    arity=-2,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=ACL,
    since="1.0.0",
    summary="Writes out the values at one or more paths as JSON.",
    complexity="O(N) for a document of size N.",
)
def json_get(ctx: Context, args: Args) -> Reply:
    form, paths = _parse_get_options(ctx, args)
    document = lookup_for_read(ctx, args[1])
    if document is None:
        return None
    if form.format != b"STRING":
        return [[form.to_resp3(value) for value in _find_values_or_none(document, path) or ()] for path in paths]
    legacy = all(path.legacy for path in paths)
    if len(paths) == 1:
        return form.serialize(find_first_value(document, paths[0]) if legacy else find_values(document, paths[0]))
    found = {path: _find_values_or_none(document, path) for path in paths}
    if not legacy:
        return form.serialize({path.original: values for path, values in found.items() if values is not None})
    missing = next((path for path, values in found.items() if values == []), None)
    if missing is not None:
        raise missing_path_error(JsonPath(missing.original, missing.original, legacy=True))
    return form.serialize({path.original: values[0] for path, values in found.items() if values})


def _find_values_or_none(document: Json, path: JsonPath) -> list[Any] | None:
    """What a path finds that is one of several: None, not an error, when it is no path."""
    try:
        return path.compile().find_values(document.root)
    except MissingLibrary as error:
        raise to_command_error(error) from None
    except PathError:
        return None


def _parse_get_options(ctx: Context, args: Args) -> tuple[_OutputFormat, list[JsonPath]]:
    form = _OutputFormat()
    paths: list[JsonPath] = []
    rest = iter(args[2:])
    for word in rest:
        upper = word.upper() if len(word) <= 8 else b""
        if upper in form.separators or upper == b"FORMAT":
            value = next(rest, None)
            if value is None:
                raise arity_error("json.get")
            if upper == b"FORMAT":
                form.format = parse_reply_format(ctx, value, (b"STRING", b"JSON", b"EXPAND1", b"EXPAND"))
            else:
                form.separators[upper] = value
        elif upper != b"NOESCAPE":
            paths.append(parse_path_argument(word))
    return form, paths or [ROOT]


def parse_reply_format(ctx: Context, word: bytes, known: Iterable[bytes]) -> bytes:
    """The format that a client of RESP3 asks for. CommandError when there is none of that name, and in RESP2."""
    if ctx.client.resp < 3:
        raise CommandError(_NO_FORMAT_IN_RESP2)
    if word not in known:
        raise CommandError(_WRONG_REPLY_FORMAT)
    return word


def convert_to_resp3(value: Any, format: bytes) -> Reply:
    """A value as a RESP3 client gets it in EXPAND or EXPAND1."""
    form = _OutputFormat()
    form.format = format
    return form.to_resp3(value)


@group.command(
    "JSON.MGET key [key ...] path",
    arity=-3,
    flags=Flag.READONLY,
    keys=(KeySpec("RO access", last=-2),),
    acl=ACL,
    since="1.0.0",
    summary="Writes out the values at one path in several documents.",
    complexity=(
        "O(M*N) for M keys and a value of size N in each; O(N1+N2+...+Nm) for m documents of these sizes if the path "
        "matches more."
    ),
    hints=("request_policy:multi_shard",),
)
def json_mget(ctx: Context, args: Args) -> Reply:
    path = parse_path_argument(args[-1])
    replies: list[bytes | None] = []
    for key in args[1:-1]:
        document = ctx.read(key)
        values = _find_values_or_none(document, path) if type(document) is Json else None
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
    summary="Gives the values at a path as arrays, integers and strings of the protocol, not as JSON text.",
    complexity="O(N) for one value of size N; O(N) for a document of size N if the path matches several.",
)
def json_resp(ctx: Context, args: Args) -> Reply:
    document, path = lookup_for_read(ctx, args[1]), parse_optional_path(args, 2)
    if document is None:
        return None
    return (
        _convert_to_resp(find_first_value(document, path))
        if path.legacy
        else [_convert_to_resp(one) for one in find_values(document, path)]
    )


def _convert_to_resp(value: Any) -> Reply:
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
        return ["{", *chain.from_iterable((name.encode(), _convert_to_resp(part)) for name, part in value.items())]
    return number_reply(value)
