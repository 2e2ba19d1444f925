"""Read the fields of a hash or a JSON document, as an index or a reply needs them. No I/O."""

import struct
from array import array
from collections.abc import Callable
from typing import Any

from hashslot.node.keyspace.database import Value
from hashslot.node.search.options import show
from hashslot.node.search.schema import FieldKind, SchemaField, VectorLayout
from hashslot.node.search.text import fold_case
from hashslot.node.search.values import format_number
from hashslot.node.text.numbers import parse_double
from hashslot.node.types import geohash
from hashslot.node.types.documents import json
from hashslot.node.types.documents.json_path import PathError, parse_path_argument
from hashslot.node.types.hash import Hash

_PACKING = {"FLOAT32": "f", "FLOAT64": "d", "FLOAT16": "e", "BFLOAT16": "f", "INT8": "b", "UINT8": "B"}
MISSING: list[Any] = []
"""The values of a field that a document lacks. It is never modified."""

_NUMERIC, _GEO, _TAG = FieldKind.NUMERIC, FieldKind.GEO, FieldKind.TAG
_PARSING_FACTOR, _OPEN_ACCESS_BYTES = 4, 16 << 10
_BOOLEANS = {True: b"true", False: b"false"}


class InvalidField(Exception):
    """A value does not suit its field, so the document cannot be indexed. The message says why."""

    field = b""
    """The name of the field."""


class HashDocument:
    """The fields of a hash that have not expired."""

    __slots__ = ("_expired", "_hash")

    def __init__(self, value: Hash, cutoff_ms: int) -> None:
        """Create a reader for the fields of the hash `value`, which hides the fields that have expired by `cutoff_ms`."""
        self._hash = value
        self._expired: set[bytes] | tuple[()] = ()
        if value.expiries is not None and (value.expiries.find_next_expiry_ms() or cutoff_ms + 1) <= cutoff_ms:
            self._expired = {name for name, expiry_ms in value.expiries.by_field.items() if expiry_ms <= cutoff_ms}

    def find_next_expiry_ms(self) -> int | None:
        """Return when the next of the remaining fields expires, or None."""
        expiries = self._hash.expiries
        if expiries is None or not self._expired:
            return None if expiries is None else expiries.find_next_expiry_ms()
        return min((ms for name, ms in expiries.by_field.items() if name not in self._expired), default=None)

    @property
    def is_empty(self) -> bool:
        """Whether all fields have expired."""
        return bool(self._expired) and len(self._expired) == len(self._hash)

    def load(self, path: bytes, as_array: bool = False) -> bytes | None:
        """Return the value of the field `path`, or None."""
        return None if path in self._expired else self._hash.get(path)

    def load_all(self, as_array: bool = False) -> list[bytes]:
        """Return all names and values, alternating."""
        items = self._hash.flatten()
        if not self._expired:
            return items
        return [item for pair in zip(items[::2], items[1::2], strict=True) if pair[0] not in self._expired for item in pair]

    def read(self, fields: list[SchemaField]) -> list[list[Any]]:
        """Return the values of each of `fields` (floats if NUMERIC, else bytes), or `MISSING`. Raises: InvalidField."""
        get: Callable[[bytes], bytes | None] = self.load if self._expired else self._hash.as_mapping().get
        values = []
        try:
            for field in fields:
                if (text := get(field.path)) is None:
                    values.append(MISSING)
                elif field.kind is _NUMERIC:
                    values.append([float(text) if text.isdigit() else _parse_number(text)])
                else:
                    if field.vector is not None and len(text) != field.vector.size:
                        raise InvalidField(
                            f"Could not add vector with blob size {len(text)} (expected size {field.vector.size})"
                        )
                    if field.kind is _GEO:
                        encode_position(text)
                    values.append([text])
        except InvalidField as error:
            error.field = field.name
            raise
        return values


def _parse_number(text: bytes) -> float:
    """Return the value of a NUMERIC hash field. Raises: InvalidField if it is no number."""
    number = parse_double(text)
    if number is None or number != number:
        raise InvalidField(f"Invalid numeric value: '{show(text)}'")
    return number


class JsonDocument:
    """A JSON document, which is parsed when a path is first evaluated. It has the methods of `HashDocument`."""

    __slots__ = ("_json", "_roots")

    is_empty = False

    def __init__(self, value: json.Json) -> None:
        """Create a reader for the fields of the JSON document `value`. A document that is stored as text stays text."""
        self._json = value
        self._roots: list[Any] = []

    @property
    def access_bytes(self) -> int:
        """The estimated cost of the first JSONPath lookup in this document, as an equivalent number of bytes loaded.

        It is proportional to the length of a document that must be parsed, and constant for one that is parsed already.
        """
        return _OPEN_ACCESS_BYTES if self._json.text is None else _PARSING_FACTOR * len(self._json.text)

    def find_next_expiry_ms(self) -> int | None:
        """Return None, because the parts of a JSON document do not expire."""
        return None

    def _find_values(self, path: bytes) -> list[Any]:
        """Return the values that `path` matches, or none if it is not a valid path."""
        if not self._roots:
            text = self._json.text
            self._roots.append(self._json.root if text is None else json.parse_compact(text))
        try:
            return parse_path_argument(path).compile().find_values(self._roots[0])
        except PathError:
            return []

    def load(self, path: bytes, as_array: bool = False) -> bytes | None:
        """Return the first value that `path` matches as text, or with `as_array`, all as a JSON array. None if none."""
        if path == b"$":
            return self.load_all(as_array)[1]
        values = self._find_values(path) if path.startswith(b"$") else []
        if not values or as_array:
            return json.serialize(values) if values else None
        first = values[0]
        if type(first) is str:
            return first.encode()
        if type(first) is float:
            return format_number(first)
        return None if first is None else b"%d" % first if type(first) is bool else json.serialize(first)

    def load_all(self, as_array: bool = False) -> list[bytes]:
        """Return the whole document as the field `$`."""
        return [b"$", b"[%b]" % self._json.serialize() if as_array else self._json.serialize()]

    def read(self, fields: list[SchemaField]) -> list[list[Any]]:
        """Return a list of the document's non-null values for each of the index's `fields`, or `MISSING` for an absent one.

        Raises: InvalidField if a value does not suit its field.
        """
        values = []
        for field in fields:
            try:
                values.append(self._read_field(field))
            except InvalidField as error:
                error.field = field.name
                raise
        return values

    def _read_field(self, field: SchemaField) -> list[Any]:
        """Return the values to index for `field`, or `MISSING`. If its path matches one array, the elements are used."""
        values = self._find_values(field.path)
        if not values:
            return MISSING
        if len(values) == 1 and type(values[0]) is list:
            values = values[0]
        if field.vector is not None:
            is_single = bool(values) and type(values[0]) in (int, float)
            return [_pack_vector(each, field.vector) for each in ([values] if is_single else values) if each is not None]
        return [_convert_scalar(value, field.kind) for value in values if value is not None]


Document = HashDocument | JsonDocument


def open_document(value: Value, on_json: bool, cutoff_ms: int) -> Document | None:
    """Return a reader for the fields of a key's `value`, or None if the value has the wrong type for the index.

    It must be JSON if `on_json` is set, and a hash otherwise. Hash fields that expired by `cutoff_ms` are left out.
    """
    if on_json:
        return JsonDocument(value) if type(value) is json.Json else None
    return HashDocument(value, cutoff_ms) if type(value) is Hash else None


def load_all_fields(value: Value, cutoff_ms: int, as_array: bool) -> list[bytes]:
    """Return all field names and values of the hash or JSON document `value`, alternating.

    Hash fields that expire by `cutoff_ms` are left out. A JSON document is returned as the single field `$`.
    """
    if type(value) is Hash and value.expiries is None:
        return value.flatten()
    document = open_document(value, type(value) is not Hash, cutoff_ms)
    return [] if document is None else document.load_all(as_array)


def _convert_scalar(value: Any, kind: FieldKind) -> float | bytes:
    """Return a JSON `value` as a field of this `kind` holds it. Raises: InvalidField if it has another type."""
    if kind is _NUMERIC:
        if type(value) in (int, float):
            return float(value)
    elif type(value) is str:
        if kind is _GEO:
            encode_position(value.encode())
        return value.encode()
    elif type(value) is bool and kind is _TAG:
        return _BOOLEANS[value]
    raise InvalidField(f"Invalid JSON type: {json.get_type_name(value)} cannot be indexed as {kind.value}")


def _pack_vector(numbers: Any, layout: VectorLayout) -> bytes:
    """Return a JSON array of `numbers` as the bytes of a vector. Raises: InvalidField if it does not fit the `layout`."""
    try:
        data = struct.pack(f"<{layout.dimensions}{_PACKING[layout.type]}", *numbers)
    except struct.error, TypeError, OverflowError:
        raise InvalidField(
            f"Invalid vector: expected an array of {layout.dimensions} numbers of type {layout.type}"
        ) from None
    if layout.type != "BFLOAT16":
        return data
    return array("H", [(bits + 0x7FFF + (bits >> 16 & 1)) >> 16 & 0xFFFF for bits in array("I", data)]).tobytes()


def compile_tag_splitter(field: SchemaField) -> Callable[[list[bytes]], list[bytes]]:
    """Return the function that finds the distinct tags in the values of a TAG `field`."""
    separator, keeps_empty = field.separator, b"INDEXEMPTY" in field.flags
    normalize = bytes if b"CASESENSITIVE" in field.flags else fold_case

    def split_tags(texts: list[bytes]) -> list[bytes]:
        """Return the distinct, normalized tags in `texts`, which are a document's values for a TAG field.

        If the field has a separator, each value is split at it, and the parts are stripped of whitespace.
        """
        if len(texts) == 1 and texts[0].isalnum() and not separator.isalnum():
            return [normalize(texts[0])]
        if separator:
            texts = [tag.strip() for text in texts for tag in text.split(separator)]
        return list({normalize(tag): None for tag in texts if tag or keeps_empty})

    return split_tags


def encode_position(text: bytes) -> float:
    """Return the geohash of "longitude,latitude". Raises: InvalidField if `text` is not a valid position."""
    parts = [parse_double(part) for part in text.replace(b",", b" ").split(None, 2)]
    if len(parts) != 2 or parts[0] is None or parts[1] is None:
        raise InvalidField("Invalid geo string")
    if not geohash.is_valid_point(point := geohash.GeoPoint(parts[0], parts[1])):
        raise InvalidField("Invalid geo coordinates")
    return float(geohash.encode(point))
