"""Hashes: written as a listpack (16) or a table (4), read from these and from ziplists (13) and zipmaps (9).

With fields that expire they are written as Redis 7.4 does (24 and 25), for readers of RDB 12, or as Valkey 9 does (22), for
those of its 80. Older ones get the hash without its fields' deadlines: they could not expire them, and hear of it
when we do. Read are also 22 and 23 of Redis 7.4's candidates, of which 22 is something else than Valkey's, and 29 to 32 of
Redis 8.10: hashes whose names of fields are in a template, with each hash or once in the file.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import chain

from hashslot.node.persistence import listpack, ziplist
from hashslot.node.persistence.encodings.base import (
    RdbEncoding,
    RemainingItems,
    ValueChunks,
    ValueLoader,
    snapshot_native_table,
)
from hashslot.node.persistence.errors import EmptyValue, RdbError
from hashslot.node.persistence.options import RDB_VERSION_VALKEY, SaveOptions
from hashslot.node.persistence.primitives import INT64_MAX, RdbCursor, encode_length, encode_string, parse_canonical_int
from hashslot.node.types.field_tables import create_table
from hashslot.node.types.hash import FieldExpiries, Hash, fits_listpack

TAG_HASH = 4
TAG_HASH_ZIPMAP = 9
TAG_HASH_ZIPLIST = 13
TAG_HASH_LISTPACK = 16
TAG_HASH_EXPIRING_OLD = TAG_HASH_VALKEY = 22
TAG_HASH_LISTPACK_EX_OLD = 23
TAG_HASH_EXPIRING = 24
TAG_HASH_LISTPACK_EX = 25
TAG_TEMPLATE_LISTPACK, TAG_TEMPLATE_LISTPACK_REF, TAG_TEMPLATE_TABLE, TAG_TEMPLATE_TABLE_REF = 29, 30, 31, 32

_VERSION_WITH_FIELD_EXPIRY = 12
_NEVER = (1 << 64) - 1
_TIME_BYTES = 8

_CHUNK_BYTES = 32 * 1024
_CHUNK_FIELDS = 64


class _PartialHash:
    """A hash table half read: how many pairs it has, and those that arrived."""

    __slots__ = ("base_ms", "count", "expiry_times", "fields", "names")

    def __init__(self, count: int, base_ms: int = 0, names: Sequence[bytes] = ()) -> None:
        self.names = names
        """Of a hash that is written without them."""
        self.base_ms = base_ms
        self.expiry_times = FieldExpiries({})
        self.count = count
        self.fields = create_table(count)


def _start_or_resume(cursor: RdbCursor, base_bytes: int = 0) -> _PartialHash:
    """The table that is being read. Where it begins: base_bytes of the time from which deadlines count, then a count."""
    table = cursor.partial_value
    if not isinstance(table, _PartialHash):
        base_ms = int.from_bytes(cursor.read_bytes(base_bytes), "little")
        table = cursor.partial_value = _PartialHash(cursor.read_length(), base_ms)
        if table.count == 0:
            raise EmptyValue("a hash without fields")
        cursor.commit()
    return table


def load_table(cursor: RdbCursor) -> Hash:
    """Type 4: a count, then that many fields and values."""
    table = _start_or_resume(cursor)
    fields = table.fields
    string = cursor.read_string
    for _ in range(len(fields), table.count):
        name = string()
        value = string()
        if name in fields:
            raise RdbError("a hash has the same field twice")
        fields[name] = value
        cursor.mark = cursor.pos
    return Hash(fields)


def _build_hash(table: _PartialHash) -> Hash:
    """The hash when all of it has arrived."""
    made = Hash(table.fields)
    if table.expiry_times.by_field:
        made.expiries = table.expiry_times
    return made


def _read_expiry_time(cursor: RdbCursor) -> int:
    """A time in unix ms."""
    return int.from_bytes(cursor.read_bytes(_TIME_BYTES), "little")


def _validate_expiry_time(deadline_ms: int) -> int:
    if deadline_ms > INT64_MAX:
        raise RdbError("a field expires beyond the end of time")
    return deadline_ms


def load_expiring_table(cursor: RdbCursor) -> Hash:
    """Type 24: the earliest deadline, a count, then for each field the ms from there on plus 1, 0 for none; the field;
    the value."""
    table = _start_or_resume(cursor, _TIME_BYTES)
    for _ in range(len(table.fields), table.count):
        offset_ms = cursor.read_length()
        name = cursor.read_string()
        value = cursor.read_string()
        _add_field(table, name, value, table.base_ms + offset_ms - 1 if offset_ms else None)
        cursor.commit()
    return _build_hash(table)


def load_expiring_table_old(cursor: RdbCursor) -> Hash:
    """Type 22 of Redis: the same without the earliest deadline; deadlines are in unix ms, 0 for none."""
    table = _start_or_resume(cursor)
    for _ in range(len(table.fields), table.count):
        deadline_ms = cursor.read_length()
        name = cursor.read_string()
        value = cursor.read_string()
        _add_field(table, name, value, deadline_ms or None)
        cursor.commit()
    return _build_hash(table)


def load_valkey_table(cursor: RdbCursor) -> Hash:
    """Type 22: a count, then for each a field, a value, and its deadline in ms, all ones for none."""
    table = _start_or_resume(cursor)
    for _ in range(len(table.fields), table.count):
        name = cursor.read_string()
        value = cursor.read_string()
        deadline_ms = _read_expiry_time(cursor)
        _add_field(table, name, value, None if deadline_ms == _NEVER else deadline_ms)
        cursor.commit()
    return _build_hash(table)


def _add_field(table: _PartialHash, name: bytes, value: bytes, deadline_ms: int | None) -> None:
    if name in table.fields:
        raise RdbError("a hash has the same field twice")
    if deadline_ms is not None:
        table.expiry_times.set(name, _validate_expiry_time(deadline_ms))
    table.fields[name] = value


def load_listpack_ex(cursor: RdbCursor) -> Hash:
    """Type 25: the earliest deadline, then a listpack of fields, values and deadlines in unix ms, 0 for none."""
    _read_expiry_time(cursor)
    return load_listpack_ex_old(cursor)


def load_listpack_ex_old(cursor: RdbCursor) -> Hash:
    """Type 23: the same without the earliest deadline."""
    items = listpack.decode(cursor.read_string())
    if not items:
        raise EmptyValue("a hash without fields")
    if len(items) % 3:
        raise RdbError("a hash has a field without a deadline")
    table = _PartialHash(len(items) // 3)
    for name, value, text in zip(items[::3], items[1::3], items[2::3], strict=True):
        deadline_ms = parse_canonical_int(text)
        if deadline_ms is None or deadline_ms < 0:
            raise RdbError("a field's deadline is not a time")
        _add_field(table, name, value, deadline_ms or None)
    return _build_hash(table)


def validate_template(names: list[bytes]) -> list[bytes]:
    """The names of fields of a template. RdbError when no hash can have them."""
    if not names or len(set(names)) < len(names):
        raise RdbError("a template of hashes has no fields, or one twice")
    return names


def _read_inline_template(cursor: RdbCursor) -> list[bytes]:
    """A template that stands with its hash: 0 and a listpack, or 1, a count and the names."""
    form = cursor.read_length()
    if form > 1:
        raise RdbError(f"a template of hashes in an unknown form: {form}")
    return validate_template(
        [cursor.read_string() for _ in range(cursor.read_length())] if form else listpack.decode(cursor.read_string())
    )


def _find_shared_template(cursor: RdbCursor, number: int | None) -> list[bytes]:
    names = None if cursor.shared is None or number is None else cursor.shared.templates.get(number)
    if names is None:
        raise RdbError(f"a hash names a template that is missing: {number}")
    return names


def _build_from_template(names: list[bytes], values: list[bytes]) -> Hash:
    if len(names) != len(values):
        raise RdbError("a hash does not fit its template")
    return Hash(dict(zip(names, values, strict=True)))


def load_template_listpack(cursor: RdbCursor) -> Hash:
    """Type 29: a template, then a listpack of its number and the values."""
    names = _read_inline_template(cursor)
    return _build_from_template(names, listpack.decode(cursor.read_string())[1:])


def load_template_listpack_ref(cursor: RdbCursor) -> Hash:
    """Type 30: only the listpack."""
    items = listpack.decode(cursor.read_string())
    return _build_from_template(_find_shared_template(cursor, parse_canonical_int(items[0]) if items else None), items[1:])


def _make_template_table_loader(template: Callable[[RdbCursor], list[bytes]]) -> ValueLoader:
    """Types 31 and 32: a template or its number, then the values."""

    def load(cursor: RdbCursor) -> Hash:
        table = cursor.partial_value
        if not isinstance(table, _PartialHash):
            names = template(cursor)
            table = cursor.partial_value = _PartialHash(len(names), names=names)
            cursor.commit()
        for name in table.names[len(table.fields) :]:
            table.fields[name] = cursor.read_string()
            cursor.commit()
        return Hash(table.fields)

    return load


def _make_packed_loader(decode: Callable[[bytes], list[bytes]]) -> ValueLoader:
    def load(cursor: RdbCursor) -> Hash:
        items = decode(cursor.read_string())
        if not items:
            raise EmptyValue("a hash without fields")
        if len(items) & 1:
            raise RdbError("a hash has a field without a value")
        fields = dict(zip(items[::2], items[1::2], strict=True))
        if len(fields) * 2 != len(items):
            raise RdbError("a hash has the same field twice")
        return Hash(fields)

    return load


def _should_write_expiry_times(value: Hash, options: SaveOptions) -> bool:
    deadlines = value.expiries
    return deadlines is not None and bool(deadlines.by_field) and options.version >= _VERSION_WITH_FIELD_EXPIRY


class _RemainingFields:
    """The fields of a hash that are not written yet, their values, and the deadlines of all."""

    __slots__ = ("count", "expiry_by_field", "names", "retained", "table_snapshot", "values")

    def __init__(self, value: Hash) -> None:
        fields = value.as_mapping()
        self.count = len(fields)
        self.table_snapshot = snapshot_native_table(fields, True)
        self.retained = None if self.table_snapshot is None else fields
        self.names, self.values = RemainingItems(fields), RemainingItems(fields.values())
        self.expiry_by_field: Mapping[bytes, int] = {} if value.expiries is None else value.expiries.by_field

    def take(self, count: int) -> list[tuple[bytes, bytes]]:
        """The next fields; [] when there are no more."""
        if self.table_snapshot is not None:
            return self.table_snapshot.take(count)
        return list(zip(self.names.take(count), self.values.take(count), strict=True))

    def detach(self) -> None:
        """The hash is about to change: keep what is left of it."""
        if self.table_snapshot is None:
            self.names.detach()
            self.values.detach()
        self.expiry_by_field = dict(self.expiry_by_field)


def _encode_expiring_listpack(value: Hash, by_field: Mapping[bytes, int], first_ms: int, compress: bool) -> bytes:
    """A small hash with deadlines, tag first: ordered by deadline (25)."""
    fields = value.as_mapping()
    ordered = sorted(fields, key=lambda field: by_field.get(field, _NEVER))
    items = (item for field in ordered for item in (field, fields[field], b"%d" % by_field.get(field, 0)))
    return b"\x19" + first_ms.to_bytes(_TIME_BYTES, "little") + encode_string(listpack.encode(items), compress)


def _encode_table_chunks(
    rest: _RemainingFields, head: bytes, entry: Callable[[bytes, bytes], Iterable[bytes]]
) -> Iterator[bytes]:
    """A hash as a table. head: the tag and what comes before the count. entry: how a field with its value is written."""
    parts = [head, encode_length(rest.count)]
    size = 0
    while some := rest.take(_CHUNK_FIELDS):
        for name, text in some:
            parts += entry(name, text)
            size += len(name) + len(text) + 8
            if size >= _CHUNK_BYTES:
                yield b"".join(parts)
                parts, size = [], 0
    yield b"".join(parts)


def _encode_expiring_chunks(rest: _RemainingFields, first_ms: int, compress: bool) -> Iterator[bytes]:
    """A hash with deadlines as a table (24), tag first: see `load_expiring_table`."""

    def entry(name: bytes, text: bytes) -> tuple[bytes, bytes, bytes]:
        deadline_ms = rest.expiry_by_field.get(name)
        offset = encode_length(0 if deadline_ms is None else deadline_ms - first_ms + 1)
        return offset, encode_string(name, compress), encode_string(text, compress)

    return _encode_table_chunks(rest, b"\x18" + first_ms.to_bytes(_TIME_BYTES, "little"), entry)


def _encode_valkey_chunks(rest: _RemainingFields, compress: bool) -> Iterator[bytes]:
    """The same as Valkey writes it (22), tag first: see `load_valkey_table`."""

    def entry(name: bytes, text: bytes) -> tuple[bytes, bytes, bytes]:
        deadline_ms = rest.expiry_by_field.get(name, _NEVER)
        return encode_string(name, compress), encode_string(text, compress), deadline_ms.to_bytes(_TIME_BYTES, "little")

    return _encode_table_chunks(rest, b"\x16", entry)


def _encode_plain_chunks(rest: _RemainingFields, compress: bool) -> Iterator[bytes]:
    """A hash as a table (4), tag first."""

    def entry(name: bytes, text: bytes) -> tuple[bytes, bytes]:
        return encode_string(name, compress), encode_string(text, compress)

    return _encode_table_chunks(rest, b"\x04", entry)


def save(value: Hash, options: SaveOptions) -> tuple[bytes, bytes]:
    """See `Saver`."""
    if _should_write_expiry_times(value, options):
        pieces = b"".join(save_chunked(value, options))
        return pieces[:1], pieces[1:]
    fields = value.as_mapping()
    if not value.table and fits_listpack(fields, options.limits):
        packed = listpack.encode(chain.from_iterable(fields.items()))
        return b"\x10", encode_string(packed, options.compress)
    compress = options.compress
    parts = [encode_length(len(fields))]
    parts += [encode_string(text, compress) for pair in fields.items() for text in pair]
    return b"\x04", b"".join(parts)


def save_chunked(value: Hash, options: SaveOptions) -> ValueChunks:
    """See `PiecewiseSaver`."""
    compress = options.compress
    compact = not value.table and fits_listpack(value.as_mapping(), options.limits)
    deadlines = value.expiries
    if deadlines is not None and _should_write_expiry_times(value, options):
        first_ms = deadlines.find_next_expiry_ms() or 0
        if options.version != RDB_VERSION_VALKEY and compact:
            return ValueChunks([_encode_expiring_listpack(value, deadlines.by_field, first_ms, compress)])
        rest = _RemainingFields(value)
        valkey = options.version == RDB_VERSION_VALKEY
        pieces = _encode_valkey_chunks(rest, compress) if valkey else _encode_expiring_chunks(rest, first_ms, compress)
        return ValueChunks(pieces, rest.detach, rest.retained)
    if compact:
        return ValueChunks([b"".join(save(value, options))])
    rest = _RemainingFields(value)
    return ValueChunks(_encode_plain_chunks(rest, compress), rest.detach, rest.retained)


ENCODING = RdbEncoding(
    name="hash",
    loaders={
        TAG_HASH: load_table,
        TAG_HASH_ZIPMAP: _make_packed_loader(ziplist.decode_zipmap),
        TAG_HASH_ZIPLIST: _make_packed_loader(ziplist.decode),
        TAG_HASH_LISTPACK: _make_packed_loader(listpack.decode),
        TAG_HASH_EXPIRING_OLD: load_expiring_table_old,
        TAG_HASH_LISTPACK_EX_OLD: load_listpack_ex_old,
        TAG_HASH_EXPIRING: load_expiring_table,
        TAG_HASH_LISTPACK_EX: load_listpack_ex,
        TAG_TEMPLATE_LISTPACK: load_template_listpack,
        TAG_TEMPLATE_LISTPACK_REF: load_template_listpack_ref,
        TAG_TEMPLATE_TABLE: _make_template_table_loader(_read_inline_template),
        TAG_TEMPLATE_TABLE_REF: _make_template_table_loader(
            lambda cursor: _find_shared_template(cursor, cursor.read_length())
        ),
    },
    classes=(Hash,),
    save=save,
    save_chunked=save_chunked,
)
