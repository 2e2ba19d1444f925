"""Hashes: written as a listpack (RDB type 16) or a table (4); also read from ziplists (13) and zipmaps (9).

A hash with field expiry times is written as in Redis 7.4 (24 and 25) for RDB version 12, and as in Valkey 9 (22) for
version 80. Older readers get the hash without expiry times: they cannot expire fields, and get a deletion when this
node does. Also read are types 22 and 23 of the Redis 7.4 release candidates (this 22 differs from Valkey's), and 29 to
32 of Redis 8.10, whose field names are in a template that is stored with the hash or once per file.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import chain

from hashslot.node.binary import listpack, ziplist
from hashslot.node.binary.errors import EmptyValue, RdbError
from hashslot.node.binary.primitives import INT64_MAX, RdbCursor, encode_length, encode_string, parse_canonical_int
from hashslot.node.persistence.encodings.base import (
    RdbEncoding,
    RemainingItems,
    ValueChunks,
    ValueLoader,
    snapshot_native_table,
)
from hashslot.node.persistence.options import RDB_VERSION_VALKEY, SaveOptions
from hashslot.node.types.field_expiries import FieldExpiries, snapshot_expiry_times
from hashslot.node.types.hash import Hash
from hashslot.node.types.tables.field_tables import create_table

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
    """A partly loaded hash: the total number of fields, and those read so far."""

    __slots__ = ("base_ms", "count", "expiry_times", "fields", "names")

    def __init__(self, count: int, base_ms: int = 0, names: Sequence[bytes] = ()) -> None:
        """Create the state of a partly loaded hash of `count` fields, so that loading can resume with more RDB input.

        Stored expiry times are relative to `base_ms`. `names` are the field names, if the RDB stores them apart from
        the values.
        """
        self.names = names
        """The field names from a template, for a hash that is stored without them."""
        self.base_ms = base_ms
        self.expiry_times = FieldExpiries({})
        self.count = count
        self.fields = create_table(count)


def _start_or_resume(cursor: RdbCursor, base_bytes: int = 0) -> _PartialHash:
    """Return the state of the hash that is being loaded from `cursor`, creating it if the hash is just starting.

    Starting reads the hash's header: a time of `base_bytes` bytes, to which field expiry times are relative, and the
    field count. The state is kept in `cursor`, so that loading can resume when more input arrives.

    Raises: EmptyValue if the count is 0.
    """
    table = cursor.partial_value
    if not isinstance(table, _PartialHash):
        base_ms = int.from_bytes(cursor.read_exactly(base_bytes), "little")
        table = cursor.partial_value = _PartialHash(cursor.read_length(), base_ms)
        if table.count == 0:
            raise EmptyValue("a hash without fields")
        cursor.commit()
    return table


def load_table(cursor: RdbCursor) -> Hash:
    """Read a hash of RDB type 4 from `cursor`: a count, then that many fields and values."""
    table = _start_or_resume(cursor)
    fields = table.fields
    cursor.read_table_elements(TAG_HASH, fields, table.count - len(fields))
    read_string = cursor.read_string
    for _ in range(len(fields), table.count):
        name = read_string()
        value = read_string()
        if name in fields:
            raise RdbError("a hash has the same field twice")
        fields[name] = value
        cursor.mark = cursor.pos
    return Hash(fields)


def _build_hash(table: _PartialHash, *, was_listpack: bool = False) -> Hash:
    """Return a `Hash` with the fields, values and field expiry times that were loaded into `table`."""
    value = Hash(table.fields, was_listpack=was_listpack)
    if table.expiry_times.by_field:
        value.expiries = table.expiry_times
    return value


def _read_expiry_time(cursor: RdbCursor) -> int:
    """Read an 8-byte time in Unix milliseconds."""
    return int.from_bytes(cursor.read_exactly(_TIME_BYTES), "little")


def _validate_expiry_time(expire_at_ms: int) -> int:
    """Return `expire_at_ms`. Raises RdbError if it does not fit a signed 64-bit integer."""
    if expire_at_ms > INT64_MAX:
        raise RdbError("a field's expiry time is out of range")
    return expire_at_ms


def load_expiring_table(cursor: RdbCursor) -> Hash:
    """Read a hash with field expiry times (RDB type 24) from `cursor`.

    The layout is the earliest expiry time, a count, then the expiry offset, name and value of each field. The offset is
    the milliseconds after the earliest expiry time plus 1, or 0 for no expiry.
    """
    table = _start_or_resume(cursor, _TIME_BYTES)
    for _ in range(len(table.fields), table.count):
        offset_ms = cursor.read_length()
        name = cursor.read_string()
        value = cursor.read_string()
        _add_field(table, name, value, table.base_ms + offset_ms - 1 if offset_ms else None)
        cursor.commit()
    return _build_hash(table)


def load_expiring_table_old(cursor: RdbCursor) -> Hash:
    """Read a hash of RDB type 22 as the Redis 7.4 release candidates wrote it.

    The layout is a count, then each field's absolute expiry time (0 for none), name and value.
    """
    table = _start_or_resume(cursor)
    for _ in range(len(table.fields), table.count):
        expire_at_ms = cursor.read_length()
        name = cursor.read_string()
        value = cursor.read_string()
        _add_field(table, name, value, expire_at_ms or None)
        cursor.commit()
    return _build_hash(table)


def load_valkey_table(cursor: RdbCursor) -> Hash:
    """Read a hash of Valkey's RDB type 22: a count, then each field's name, value and expiry time (-1 for none)."""
    table = _start_or_resume(cursor)
    for _ in range(len(table.fields), table.count):
        name = cursor.read_string()
        value = cursor.read_string()
        expire_at_ms = _read_expiry_time(cursor)
        _add_field(table, name, value, None if expire_at_ms == _NEVER else expire_at_ms)
        cursor.commit()
    return _build_hash(table)


def _add_field(table: _PartialHash, name: bytes, value: bytes, expire_at_ms: int | None) -> None:
    """Add a field to `table`. Raises RdbError for a duplicate field or an invalid expiry time."""
    if name in table.fields:
        raise RdbError("a hash has the same field twice")
    if expire_at_ms is not None:
        table.expiry_times.set(name, _validate_expiry_time(expire_at_ms))
    table.fields[name] = value


def load_listpack_ex(cursor: RdbCursor) -> Hash:
    """Read a small hash with field expiry times (RDB type 25) from `cursor`.

    The layout is the earliest expiry time, then a listpack of fields, values and expiry times (0 for none).
    """
    _read_expiry_time(cursor)
    return load_listpack_ex_old(cursor)


def load_listpack_ex_old(cursor: RdbCursor) -> Hash:
    """Read a hash of RDB type 23 (Redis 7.4 release candidates): a listpack of fields, values and expiry times.

    An expiry time of 0 means none.
    """
    items = listpack.decode(cursor.read_string())
    if not items:
        raise EmptyValue("a hash without fields")
    if len(items) % 3:
        raise RdbError("a hash has a field without an expiry time")
    table = _PartialHash(0)  # Its fields are then a dict, which keeps their order.
    for name, value, text in zip(items[::3], items[1::3], items[2::3], strict=True):
        expire_at_ms = parse_canonical_int(text)
        if expire_at_ms is None or expire_at_ms < 0:
            raise RdbError("a field has an invalid expiry time")
        _add_field(table, name, value, expire_at_ms or None)
    return _build_hash(table, was_listpack=True)


def validate_template(names: list[bytes]) -> list[bytes]:
    """Check the field `names` of a hash template (a list of names that hashes share in an RDB), and return them.

    Raises: RdbError if there are none, or duplicates.
    """
    if not names or len(set(names)) < len(names):
        raise RdbError("a hash template is empty or has a duplicate field")
    return names


def _read_inline_template(cursor: RdbCursor) -> list[bytes]:
    """Read and return the field names that precede the values of a hash of RDB type 29 or 31.

    They are stored as 0 and a listpack, or as 1, a count and the names.

    Raises: RdbError for any other form, or if the names are missing or not unique.
    """
    form = cursor.read_length()
    if form > 1:
        raise RdbError(f"a hash template has an unknown form: {form}")
    return validate_template(
        [cursor.read_string() for _ in range(cursor.read_length())] if form else listpack.decode(cursor.read_string())
    )


def _find_shared_template(cursor: RdbCursor, template_id: int | None) -> list[bytes]:
    """Return the list of hash field names that the RDB file defined earlier under `template_id`.

    Raises: RdbError if it defined none.
    """
    names = None if cursor.shared is None or template_id is None else cursor.shared.templates.get(template_id)
    if names is None:
        raise RdbError(f"a hash refers to an undefined template: {template_id}")
    return names


def _build_from_template(names: list[bytes], values: list[bytes]) -> Hash:
    """Return a hash that maps a template's `names` to `values`. Raises RdbError if the lengths differ."""
    if len(names) != len(values):
        raise RdbError("a hash does not fit its template")
    return Hash(dict(zip(names, values, strict=True)), was_listpack=True)


def load_template_listpack(cursor: RdbCursor) -> Hash:
    """Read a hash of RDB type 29: its field names, then a listpack of a template ID (ignored) and the values."""
    names = _read_inline_template(cursor)
    return _build_from_template(names, listpack.decode(cursor.read_string())[1:])


def load_template_listpack_ref(cursor: RdbCursor) -> Hash:
    """Read a hash of RDB type 30: a listpack of a template ID and the values.

    The ID refers to a list of field names that the file defined earlier.
    """
    items = listpack.decode(cursor.read_string())
    return _build_from_template(_find_shared_template(cursor, parse_canonical_int(items[0]) if items else None), items[1:])


def _make_template_table_loader(read_template: Callable[[RdbCursor], list[bytes]]) -> ValueLoader:
    """Return a function that reads a hash of RDB type 31 or 32: its field names, then one string per value.

    `read_template` reads the field names, or looks them up by their ID.
    """

    def load(cursor: RdbCursor) -> Hash:
        """Read a hash from `cursor`: its field names, using `read_template`, then one value for each name.

        Raises: RdbError if it is invalid, or NeedMoreData if the input runs out; the next call then resumes.
        """
        table = cursor.partial_value
        if not isinstance(table, _PartialHash):
            names = read_template(cursor)
            table = cursor.partial_value = _PartialHash(len(names), names=names)
            cursor.commit()
        for name in table.names[len(table.fields) :]:
            table.fields[name] = cursor.read_string()
            cursor.commit()
        return Hash(table.fields)

    return load


def _make_packed_loader(decode: Callable[[bytes], list[bytes]]) -> ValueLoader:
    """Return the loader for a hash stored as one string, which `decode` splits into alternating fields and values."""

    def load(cursor: RdbCursor) -> Hash:
        """Read one RDB string from `cursor`, `decode` it into alternating fields and values, and return them as a hash.

        Raises: RdbError if the hash is empty or invalid, or NeedMoreData if the input runs out.
        """
        items = decode(cursor.read_string())
        if not items:
            raise EmptyValue("a hash without fields")
        if len(items) & 1:
            raise RdbError("a hash has a field without a value")
        fields = dict(zip(items[::2], items[1::2], strict=True))
        if len(fields) * 2 != len(items):
            raise RdbError("a hash has the same field twice")
        return Hash(fields, was_listpack=True)

    return load


def _should_write_expiry_times(value: Hash, options: SaveOptions) -> bool:
    """Return whether the hash has field expiry times and the target RDB version can store them."""
    expiry_times = value.expiries
    return expiry_times is not None and bool(expiry_times.by_field) and options.version >= _VERSION_WITH_FIELD_EXPIRY


class _RemainingFields:
    """The fields and values of a hash that have not been encoded yet, and the expiry times of all its fields."""

    __slots__ = ("count", "expiry_by_field", "names", "retained", "table_snapshot", "values")

    def __init__(self, value: Hash) -> None:
        """Prepare to hand out the fields of the hash `value` in batches, for encoding it incrementally."""
        fields = value.as_mapping()
        self.count = len(fields)
        self.table_snapshot = snapshot_native_table(fields, True)
        self.names, self.values = RemainingItems(fields), RemainingItems(fields.values())
        self.expiry_by_field: Mapping[bytes, int] = {} if value.expiries is None else value.expiries.by_field
        self.retained: object = None
        if self.table_snapshot is not None:
            self.retained = fields if isinstance(self.expiry_by_field, dict) else [fields, self.expiry_by_field]

    def take(self, count: int) -> list[tuple[bytes, bytes]]:
        """Return the next `count` (field, value) pairs or fewer, or [] when none are left. The hash is not changed."""
        if self.table_snapshot is not None:
            return self.table_snapshot.take(count)
        return list(zip(self.names.take(count), self.values.take(count), strict=True))

    def detach(self) -> None:
        """Copy the fields that `take` has not returned yet, so that the hash may change without affecting them."""
        if self.table_snapshot is None:
            self.names.detach()
            self.values.detach()
        self.expiry_by_field = snapshot_expiry_times(self.expiry_by_field)


def _encode_expiring_listpack(value: Hash, by_field: Mapping[bytes, int], earliest_ms: int, compress: bool) -> bytes:
    """Return the RDB encoding (type 25, type byte first) of a small hash, with its fields ordered by expiry time.

    `by_field` maps field names to their expiry times, of which `earliest_ms` is the lowest.
    """
    fields = value.as_mapping()
    ordered = sorted(fields, key=lambda field: by_field.get(field, _NEVER))
    items = (item for field in ordered for item in (field, fields[field], b"%d" % by_field.get(field, 0)))
    return b"\x19" + earliest_ms.to_bytes(_TIME_BYTES, "little") + encode_string(listpack.encode(items), compress)


def _encode_table_chunks(
    remaining: _RemainingFields, head: bytes, encode_entry: Callable[[bytes, bytes], Iterable[bytes]]
) -> Iterator[bytes]:
    """Yield the RDB encoding of a hash in chunks of about 32 KiB: `head`, the field count, then the `remaining` fields.

    `head` is the type byte and any header. `encode_entry(name, value)` returns the bytes of one field.
    """
    parts = [head, encode_length(remaining.count)]
    size = 0
    while fields := remaining.take(_CHUNK_FIELDS):
        for name, text in fields:
            parts += encode_entry(name, text)
            size += len(name) + len(text) + 8
            if size >= _CHUNK_BYTES:
                yield b"".join(parts)
                parts, size = [], 0
    yield b"".join(parts)


def _encode_expiring_chunks(remaining: _RemainingFields, earliest_ms: int, compress: bool) -> Iterator[bytes]:
    """Return an iterator over the RDB encoding of a hash with field expiry times (type 24), type byte first.

    The expiry times of the `remaining` fields are written relative to `earliest_ms`, the lowest of them.
    """

    def encode_entry(name: bytes, text: bytes) -> tuple[bytes, bytes, bytes]:
        """Return the RDB encodings of one field's expiry offset from `earliest_ms` (0 for none), `name` and value `text`."""
        expire_at_ms = remaining.expiry_by_field.get(name)
        offset = encode_length(0 if expire_at_ms is None else expire_at_ms - earliest_ms + 1)
        return offset, encode_string(name, compress), encode_string(text, compress)

    return _encode_table_chunks(remaining, b"\x18" + earliest_ms.to_bytes(_TIME_BYTES, "little"), encode_entry)


def _encode_valkey_chunks(remaining: _RemainingFields, compress: bool) -> Iterator[bytes]:
    """Return an iterator over the RDB encoding of a hash with field expiry times in Valkey's format (type 22).

    The chunks hold the type byte, the field count, then the name, value and expiry time of each of the `remaining`
    fields.
    """

    def encode_entry(name: bytes, text: bytes) -> tuple[bytes, bytes, bytes]:
        """Return the RDB encodings of one field's `name`, value `text` and 8-byte expiry time (all bits set for none)."""
        expire_at_ms = remaining.expiry_by_field.get(name, _NEVER)
        return encode_string(name, compress), encode_string(text, compress), expire_at_ms.to_bytes(_TIME_BYTES, "little")

    return _encode_table_chunks(remaining, b"\x16", encode_entry)


def _encode_plain_chunks(remaining: _RemainingFields, compress: bool) -> Iterator[bytes]:
    """Return an iterator over the RDB encoding of a hash without field expiry times (type 4).

    The chunks hold the type byte, the field count, then the name and value of each of the `remaining` fields.
    """

    def encode_entry(name: bytes, text: bytes) -> tuple[bytes, bytes]:
        """Return a field's `name` and its value `text`, each encoded as an RDB string."""
        return encode_string(name, compress), encode_string(text, compress)

    return _encode_table_chunks(remaining, b"\x04", encode_entry)


def save(value: Hash, options: SaveOptions) -> tuple[bytes, bytes]:
    """Encode the hash `value` for an RDB file or DUMP, and return (type byte, encoded value)."""
    if _should_write_expiry_times(value, options):
        encoded = b"".join(save_chunked(value, options))
        return encoded[:1], encoded[1:]
    fields = value.as_mapping()
    if not value.table and value.fits_listpack(options.limits):
        packed = listpack.encode(chain.from_iterable(fields.items()))
        return b"\x10", encode_string(packed, options.compress)
    compress = options.compress
    parts = [encode_length(len(fields))]
    parts += [encode_string(text, compress) for pair in fields.items() for text in pair]
    return b"\x04", b"".join(parts)


def save_chunked(value: Hash, options: SaveOptions) -> ValueChunks:
    """Return an iterator over the RDB encoding of the hash `value` in chunks, type byte first."""
    compress = options.compress
    compact = not value.table and value.fits_listpack(options.limits)
    expiry_times = value.expiries
    if expiry_times is not None and _should_write_expiry_times(value, options):
        earliest_ms = expiry_times.find_next_expiry_ms() or 0
        if options.version != RDB_VERSION_VALKEY and compact:
            return ValueChunks([_encode_expiring_listpack(value, expiry_times.by_field, earliest_ms, compress)])
        remaining = _RemainingFields(value)
        valkey = options.version == RDB_VERSION_VALKEY
        chunks = (
            _encode_valkey_chunks(remaining, compress)
            if valkey
            else _encode_expiring_chunks(remaining, earliest_ms, compress)
        )
        return ValueChunks(chunks, remaining.detach, remaining.retained)
    if compact:
        return ValueChunks([b"".join(save(value, options))])
    remaining = _RemainingFields(value)
    return ValueChunks(_encode_plain_chunks(remaining, compress), remaining.detach, remaining.retained)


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
