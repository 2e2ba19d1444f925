"""Read the keys of RDB data without decoding their values, so that the bytes can be passed on with RESTORE. No I/O.

Only the framing of a value is parsed, so a value of any module can be read. A large string, list, set, sorted set or hash
comes in pieces, each of which is a valid value of the same type. A value that refers to a table of its file is decoded and
encoded again, because its bytes mean nothing elsewhere. A value of a core type that hashslot lacks is replaced by a stand-in
(`build_stand_in`).

On request, the native engine collects the keys that it can read in a `RawKeyTable`, whose meaning `list_records` defines.
"""

from collections.abc import Callable, Generator
from functools import partial
from typing import Any

from msgspec import Struct

from hashslot.node.binary.errors import EmptyValue, NeedMoreData, RdbError
from hashslot.node.binary.primitives import RdbCursor, encode_length, encode_string
from hashslot.node.native.choice import prefer_native
from hashslot.node.persistence.encodings import (
    SAVERS,
    arrays,
    describe_unsupported_type,
    hashes,
    json,
    lists,
    sets,
    streams,
    strings,
    zsets,
)
from hashslot.node.persistence.encodings.base import ValueLoader
from hashslot.node.persistence.encodings.modules import TAG_MODULE_2, ModulePart, decode_type_id, encode_type_id, read_part
from hashslot.node.persistence.options import RDB_VERSION_FIELD_EXPIRY, SaveOptions
from hashslot.node.persistence.payload import VERSION_BY_TAG, unwrap_encoded_value
from hashslot.node.persistence.rdb import RdbReader, skip_module_item
from hashslot.node.persistence.records import KeyRecord, RawKeyTable, RdbRecord

_read_raw_keys: Callable[[tuple[list[Any], ...], list[int], bytes, int, int, bool], tuple[int, bool]] | None = prefer_native(
    "read_raw_keys", None
)

PIECE_BYTES = 4 << 20
"""A value that can be split is split once it has this size without compression."""

_ENC_INT8, _ENC_LZF = 0xC0, 0xC3
_TIME_BYTES = _SCORE_BYTES = 8
_STREAM_ID_BYTES = 16
_FIRST_SPECIAL_SCORE = 253
_JSON_WITH_SHARED_STRINGS = encode_type_id(json.TYPE_NAME, 5)
_DICTIONARIES = encode_type_id("scdtype00", 1)
_STAND_IN_PREFIX = bytes((TAG_MODULE_2,)) + encode_length(encode_type_id("_stand-in", 0)) + b"\5"
_TAG_VALKEY_PATH_HASH, _TAG_VALKEY_EXPIRING_SET = 23, 24
_ENCODE_OPTIONS = SaveOptions(compress=False, version=RDB_VERSION_FIELD_EXPIRY)


class RawValue(Struct, gc=False):
    """A value, or a piece of one, in its RDB encoding. Type tag 22 always has Valkey's meaning.

    Attributes:
        encoded: The type tag and the bytes that follow it.
        size: The length of `encoded` without compression.
        elements: The number of elements that are stored one by one, or 0.
    """

    encoded: bytes
    size: int
    elements: int = 0
    is_first: bool = True
    is_last: bool = True


KeyBatch = list[KeyRecord | RawKeyTable]
"""Keys that a `RawRdbReader` has read."""


def build_stand_in(tag: int, is_valkey: bool) -> RawValue:
    """Return the replacement for a value of the RDB type `tag`, which hashslot lacks, and which no restore passes on.

    It is a module value with one string, which names the type. So it can be counted, stored and compared like any other,
    and is not mistaken for the type that has the same tag on the other of Redis and Valkey.
    """
    description = describe_unsupported_type(tag, is_valkey) or f"its type is unknown: {tag}"
    encoded = _STAND_IN_PREFIX + encode_string(description.encode(), False) + b"\0"
    return RawValue(encoded, len(encoded))


def describe_stand_in(encoded: bytes) -> str:
    """Return why the value `encoded` cannot be restored if it is a stand-in, and otherwise ""."""
    if not encoded.startswith(_STAND_IN_PREFIX):
        return ""
    return RdbCursor(encoded.removeprefix(_STAND_IN_PREFIX)).read_string().decode(errors="replace")


def list_records(table: RawKeyTable) -> list[KeyRecord]:
    """Return the keys of `table` as a `RawRdbReader` gives them one by one, without their data for eviction."""
    return [
        KeyRecord(table.db, key, RawValue(unwrap_encoded_value(payload), size, elements), expire_ms or None)
        for key, _, expire_ms, payload, size, elements in zip(*table.columns, strict=True)
    ]


def list_batch_records(batch: KeyBatch) -> list[KeyRecord]:
    """Return all keys of `batch` one by one."""
    return [record for each in batch for record in ([each] if isinstance(each, KeyRecord) else list_records(each))]


class _SkippingCursor(RdbCursor):
    """A cursor that can skip strings. `saved_bytes` is what compression has saved in those, until it is reset."""

    __slots__ = ("saved_bytes",)

    def __init__(self) -> None:
        super().__init__(b"")
        self.saved_bytes = 0

    def skip_string(self) -> None:
        """Move past a string in any of its forms."""
        pos = self.pos
        if pos >= self.end:
            raise NeedMoreData(pos + 1)
        first, saved_bytes = self.data[pos], 0
        if first < 64:
            stop = pos + 1 + first
        elif first < _ENC_INT8:
            stop = self._read_string_length() + self.pos
        elif first < _ENC_LZF:
            stop = pos + 1 + (1 << first - _ENC_INT8)
        elif first == _ENC_LZF:
            self.pos = pos + 1
            packed_length = self._read_string_length()
            saved_bytes = self._read_string_length() - packed_length
            stop = self.pos + packed_length
        else:
            raise RdbError(f"unknown string form 0x{first:02x}")
        if stop > self.end:
            raise NeedMoreData(stop)
        self.pos = stop
        self.saved_bytes += saved_bytes

    def _read_string_length(self) -> int:
        """Read the length of a string. Raises: RdbError if it exceeds the limit."""
        length = self.read_length()
        if length > self.max_string:
            raise RdbError(f"a string of {length} bytes is longer than the limit of {self.max_string}")
        return length

    def skip_text_score(self) -> None:
        """Move past a score that is stored as text."""
        size = self.read_byte()
        self.read_exactly(size if size < _FIRST_SPECIAL_SCORE else 0)

    def skip_array_value(self) -> None:
        """Move past the value of an array's element: a type byte, then a string (types 0 and 3) or an 8-byte number."""
        if self.read_byte() in (0, 3):
            self.skip_string()
        else:
            self.read_exactly(8)

    def build_value(self, encoded: bytes) -> RawValue:
        """Return a `RawValue` for the RDB bytes `encoded` that were just skipped, with their uncompressed size."""
        saved_bytes, self.saved_bytes = self.saved_bytes, 0
        return RawValue(encoded, len(encoded) + saved_bytes)


_Field = Callable[[_SkippingCursor], object]
"""Moves past one field of a value."""
_RawLoader = Callable[[_SkippingCursor], RawValue]

_STRING: _Field = _SkippingCursor.skip_string
_NUMBER = RdbCursor.read_length
_TIME: _Field = partial(RdbCursor.read_exactly, count=_TIME_BYTES)
_SCORE: _Field = partial(RdbCursor.read_exactly, count=_SCORE_BYTES)
_STREAM_ID: _Field = partial(RdbCursor.read_exactly, count=_STREAM_ID_BYTES)


# Values that are one string -------------------------------------------------------------------------------------------


def _make_packed_loader(tag: int, header_bytes: int = 0) -> _RawLoader:
    """Return a function that reads a value of RDB type `tag` as raw bytes: a header of `header_bytes`, then one string."""
    prefix = bytes((tag,))

    def load(cursor: _SkippingCursor) -> RawValue:
        start = cursor.pos
        cursor.pos += header_bytes
        cursor.skip_string()
        return cursor.build_value(prefix + cursor.data[start : cursor.pos])

    return load


# Values that can be split ---------------------------------------------------------------------------------------------


class _PartialSequence:
    """A partly read value that is a `head`, a count and that many items: its elements, or the bytes of a string."""

    def __init__(self, head: bytes, count: int) -> None:
        self._head, self.remaining = head, count
        self._parts: list[bytes] = []
        self._count = self.size = 0
        self._is_first = True

    def add(self, cursor: _SkippingCursor, start: int, count: int) -> None:
        """Append `count` encoded items to this partly read value. They are the bytes from `start` to `cursor.mark`."""
        self._parts.append(cursor.data[start : cursor.mark])
        self.size += cursor.mark - start + cursor.saved_bytes
        cursor.saved_bytes = 0
        self._count += count
        self.remaining -= count

    def take(self) -> RawValue:
        """Remove the items read so far, and return them encoded as a valid RDB value: one piece of the whole value."""
        head = self._head + encode_length(self._count)
        encoded = b"".join([head, *self._parts])
        elements = 0 if encoded[0] == strings.TAG_STRING else self._count
        value = RawValue(encoded, len(head) + self.size, elements, self._is_first, not self.remaining)
        self._parts, self._count, self.size, self._is_first = [], 0, 0, False
        return value


def _make_collection_loader(tag: int, *fields: _Field, header_bytes: int = 0) -> _RawLoader:
    """Return a function that reads a collection of RDB type `tag` as raw bytes, without decoding it.

    The layout is `header_bytes` bytes, a count, and that many elements. Each of `fields` skips one part of an element.
    """

    def load(cursor: _SkippingCursor) -> RawValue:
        sequence = cursor.partial_value
        if not isinstance(sequence, _PartialSequence):
            sequence = _PartialSequence(bytes((tag,)) + cursor.read_exactly(header_bytes), cursor.read_length())
            if not sequence.remaining:
                raise EmptyValue("a collection without elements")
            cursor.partial_value = sequence
            cursor.commit()
        start = cursor.pos
        count = saved_bytes = 0
        try:
            while count < sequence.remaining:
                for field in fields:
                    field(cursor)
                cursor.mark = cursor.pos
                saved_bytes = cursor.saved_bytes
                count += 1
        finally:
            cursor.saved_bytes = saved_bytes  # An incomplete element is read again.
            sequence.add(cursor, start, count)
        return sequence.take()

    return load


_load_short_string = _make_packed_loader(strings.TAG_STRING)


def _load_string(cursor: _SkippingCursor) -> RawValue:
    """Read a string value from `cursor` as raw RDB bytes. A long uncompressed one can be handed out in pieces."""
    start, data = cursor.pos, cursor.data
    sequence = cursor.partial_value
    if sequence is None and start < cursor.end and data[start] < 64 and (stop := start + 1 + data[start]) <= cursor.end:
        cursor.pos = stop  # The most common value, without further calls.
        return RawValue(b"\0" + data[start:stop], 1 + stop - start)
    if not isinstance(sequence, _PartialSequence):
        if not (size := cursor.begin_long_string(PIECE_BYTES)):
            return _load_short_string(cursor)
        sequence = cursor.partial_value = _PartialSequence(b"\0", size)
    start = cursor.pos
    cursor.pos = cursor.mark = min(start + sequence.remaining, cursor.end)
    sequence.add(cursor, start, cursor.pos - start)
    if sequence.remaining:
        raise NeedMoreData(cursor.end + 1)
    return sequence.take()


# Values with a structure of their own ---------------------------------------------------------------------------------

type _Reading[T] = Generator[NeedMoreData, None, T]
"""Moves a cursor past part of a value, and yields whenever it has to wait for more input."""


def _read[T](cursor: _SkippingCursor, field: Callable[[_SkippingCursor], T]) -> _Reading[T]:
    """Read one item with `field(cursor)`, mark its bytes as consumed, and return it.

    This is a generator: whenever the input runs out, it yields the NeedMoreData and then tries again.
    """
    while True:
        try:
            result = field(cursor)
        except NeedMoreData as more:
            yield more
        else:
            cursor.commit()
            return result


def _skip_fields(cursor: _SkippingCursor, *fields: _Field) -> _Reading[None]:
    """Move `cursor` past a sequence of RDB items, by calling each of the reader functions `fields` in order."""
    for field in fields:
        yield from _read(cursor, field)


def _skip_list(cursor: _SkippingCursor, *fields: _Field) -> _Reading[None]:
    """Read a count from `cursor`, and skip that many items. Each function in `fields` skips one part of an item."""
    for _ in range((yield from _read(cursor, _NUMBER))):
        yield from _skip_fields(cursor, *fields)


def _skip_stream(tag: int, cursor: _SkippingCursor) -> _Reading[None]:
    """Skip a stream of the type `tag`. `encodings/streams.py` describes the layout."""
    has_counters = tag >= streams.TAG_STREAM_7
    yield from _skip_list(cursor, _STRING, _STRING)
    yield from _skip_fields(cursor, *[_NUMBER] * (8 if has_counters else 3))
    for _group in range((yield from _read(cursor, _NUMBER))):
        yield from _skip_fields(cursor, _STRING, *[_NUMBER] * (3 if has_counters else 2))
        yield from _skip_list(cursor, _STREAM_ID, _TIME, _NUMBER)
        for _consumer in range((yield from _read(cursor, _NUMBER))):
            yield from _skip_fields(cursor, _STRING, *[_TIME] * (2 if tag >= streams.TAG_STREAM_7_2 else 1))
            yield from _skip_list(cursor, _STREAM_ID)
        if tag >= streams.TAG_STREAM_8_8:
            yield from _skip_list(cursor, _STREAM_ID)
    if tag >= streams.TAG_STREAM_8_6:
        yield from _skip_fields(cursor, _NUMBER, _NUMBER)
        for _producer in range((yield from _read(cursor, _NUMBER))):
            yield from _skip_fields(cursor, _STRING)
            yield from _skip_list(cursor, _STRING, _NUMBER, _NUMBER)
        yield from _skip_fields(cursor, _NUMBER, _NUMBER)


def _skip_array(cursor: _SkippingCursor) -> _Reading[None]:
    """Skip an array: its count, its insert index if it has one, and each element's index and value."""
    count = yield from _read(cursor, _NUMBER)
    if (yield from _read(cursor, _NUMBER)):
        yield from _skip_fields(cursor, _NUMBER)
    for _ in range(count):
        yield from _skip_fields(cursor, _NUMBER, _SkippingCursor.skip_array_value)


def _skip_path_hash(cursor: _SkippingCursor) -> _Reading[None]:
    """Skip a path hash of Valkey: its count, and each path with its fields and values."""
    for _ in range((yield from _read(cursor, _NUMBER))):
        yield from _skip_fields(cursor, _STRING)
        yield from _skip_list(cursor, _STRING, _STRING)


def _skip_expiring_set(cursor: _SkippingCursor) -> _Reading[None]:
    """Skip a set of Valkey whose members expire: its count, and each member with its expiry time."""
    return _skip_list(cursor, _STRING, _TIME)


def _skip_module_value(cursor: _SkippingCursor) -> _Reading[None]:
    """Skip the type ID and the items of a module value."""
    yield from _skip_fields(cursor, _NUMBER)
    while (yield from _read(cursor, _skip_module_item)):
        pass


def _skip_module_item(cursor: _SkippingCursor) -> bool:
    """Skip one item of a module value, without decompressing a string. Return False if it was the end marker."""
    if not cursor.data.startswith(b"\5", cursor.pos):
        return skip_module_item(cursor)
    cursor.pos += 1
    cursor.skip_string()
    return True


class _PartialStructure(Struct):
    """A partly read value that cannot be split: its bytes so far, and the reading of the rest."""

    parts: list[bytes]
    reading: _Reading[None]


def _make_structure_loader(tag: int, skip: Callable[[_SkippingCursor], _Reading[None]]) -> _RawLoader:
    """Return a function that reads a value of RDB type `tag` as raw bytes, using `skip` to find where the value ends."""

    def load(cursor: _SkippingCursor) -> RawValue:
        structure = cursor.partial_value
        if not isinstance(structure, _PartialStructure):
            structure = cursor.partial_value = _PartialStructure([bytes((tag,))], skip(cursor))
        start = cursor.pos
        more = next(structure.reading, None)
        structure.parts.append(cursor.data[start : cursor.mark])
        if more is not None:
            raise NeedMoreData(more.need)
        return cursor.build_value(b"".join(structure.parts))

    return load


def _make_stand_in_loader(tag: int, skip: Callable[[_SkippingCursor], _Reading[None]]) -> _RawLoader:
    """Return a function that moves past a value of Valkey's RDB type `tag` with `skip`, and returns a stand-in."""
    load_structure = _make_structure_loader(tag, skip)

    def load(cursor: _SkippingCursor) -> RawValue:
        load_structure(cursor)
        return build_stand_in(tag, is_valkey=True)

    return load


def _encode_again(load: ValueLoader | None, cursor: RdbCursor) -> RawValue:
    """Decode a value with `load` and encode it again, so that its bytes do not refer to other parts of the RDB file."""
    assert load is not None
    value = load(cursor)
    encoded = b"".join(SAVERS[type(value)](value, _ENCODE_OPTIONS))
    return RawValue(encoded, len(encoded))


_load_any_module_value = _make_structure_loader(TAG_MODULE_2, _skip_module_value)


def _load_module_value(cursor: _SkippingCursor) -> RawValue:
    """Read a module value from `cursor`, and return it as RDB bytes that can be passed on with RESTORE."""
    if cursor.partial_value is None:
        type_id = cursor.read_length()
        cursor.pos = cursor.mark
        if type_id == _JSON_WITH_SHARED_STRINGS:
            return _encode_again(json.load, cursor)
    return _load_any_module_value(cursor)


_PACKED_TAGS = (
    *(hashes.TAG_HASH_ZIPMAP, hashes.TAG_HASH_ZIPLIST, hashes.TAG_HASH_LISTPACK, lists.TAG_LIST_ZIPLIST),
    *(sets.TAG_SET_INTSET, sets.TAG_SET_LISTPACK, zsets.TAG_ZSET_ZIPLIST, zsets.TAG_ZSET_LISTPACK),
)
_ELEMENT_FIELDS: dict[int, tuple[_Field, ...]] = {
    lists.TAG_LIST: (_STRING,),
    lists.TAG_LIST_QUICKLIST: (_STRING,),
    lists.TAG_LIST_QUICKLIST_2: (_NUMBER, _STRING),
    sets.TAG_SET: (_STRING,),
    zsets.TAG_ZSET: (_STRING, _SkippingCursor.skip_text_score),
    zsets.TAG_ZSET_BINARY: (_STRING, _SCORE),
    hashes.TAG_HASH: (_STRING, _STRING),
}
_RAW_LOADERS: dict[int, Callable[[Any], RawValue]] = {
    strings.TAG_STRING: _load_string,
    **{tag: _make_packed_loader(tag) for tag in _PACKED_TAGS},
    **{tag: _make_collection_loader(tag, *fields) for tag, fields in _ELEMENT_FIELDS.items()},
    **{tag: _make_structure_loader(tag, partial(_skip_stream, tag)) for tag in streams.ENCODING.loaders},
    hashes.TAG_HASH_LISTPACK_EX: _make_packed_loader(hashes.TAG_HASH_LISTPACK_EX, _TIME_BYTES),
    hashes.TAG_HASH_EXPIRING: _make_collection_loader(
        hashes.TAG_HASH_EXPIRING, _NUMBER, _STRING, _STRING, header_bytes=_TIME_BYTES
    ),
    arrays.TAG_ARRAY: _make_structure_loader(arrays.TAG_ARRAY, _skip_array),
    TAG_MODULE_2: _load_module_value,
}
_VALKEY_RAW_LOADERS: dict[int, Callable[[Any], RawValue]] = {
    hashes.TAG_HASH_VALKEY: _make_collection_loader(hashes.TAG_HASH_VALKEY, _STRING, _STRING, _TIME),
    _TAG_VALKEY_PATH_HASH: _make_stand_in_loader(_TAG_VALKEY_PATH_HASH, _skip_path_hash),
    _TAG_VALKEY_EXPIRING_SET: _make_stand_in_loader(_TAG_VALKEY_EXPIRING_SET, _skip_expiring_set),
}


class RawRdbReader(RdbReader):
    """An `RdbReader` whose keys have a `RawValue`. A value in pieces gives one record per piece, all with the same key.

    Attributes:
        dictionary_parts: The auxiliary data with the dictionaries of Redis's search module (FT.DICTADD).
        skipped_modules: The names of the other module types that have auxiliary data which gives no record.
    """

    def __init__(self, *, uses_tables: bool = False) -> None:
        """Create a reader. With `uses_tables`, any key may come in a `RawKeyTable`, after the other records of its chunk."""
        super().__init__()
        self._tables: dict[int, RawKeyTable] = {}
        if uses_tables and _read_raw_keys is not None:
            self.bulk_loader = self._read_into_table
        self._cursor = _SkippingCursor()
        self._cursor.shared = self._shared
        self.dictionary_parts: list[ModulePart] = []
        self.skipped_modules: set[str] = set()

    def feed(self, chunk: bytes) -> list[RdbRecord]:
        """Parse the next `chunk` of RDB input, and return the records that are now complete.

        A large value whose encoding can be split may come as several key records, each with a piece of it.

        Raises: RdbError if the data is invalid.
        """
        records = super().feed(chunk)
        sequence = self._cursor.partial_value
        if isinstance(sequence, _PartialSequence) and sequence.size >= PIECE_BYTES:
            records.append(KeyRecord(self._db, self._key, sequence.take(), self._expire_ms))
        records += [table for table in self._tables.values() if table.keys]
        self._tables.clear()
        return records

    def _read_into_table(self, data: bytes, start: int, end: int, db: int, is_valkey: bool) -> tuple[int, bool]:
        """Add keys from `data[start:end]` to this chunk's table for the database `db`: see `BulkKeyLoader`."""
        assert _read_raw_keys is not None
        if db not in self._tables:
            self._tables[db] = RawKeyTable(db)
        return _read_raw_keys(self._tables[db].columns, VERSION_BY_TAG, data, start, end, is_valkey)

    def _read_module_aux_item(self, cursor: RdbCursor, records: list[RdbRecord]) -> None:
        """Read one number or string of a module's auxiliary data, and keep track of what `RdbReader` would skip."""
        if self._module_aux is not None:
            super()._read_module_aux_item(cursor, records)
            return
        if not (opcode := cursor.read_length()):
            self._in_module = False
        elif self._module_type_id == _DICTIONARIES:
            self.dictionary_parts.append(read_part(opcode, cursor))
        else:
            read_part(opcode, cursor)
            self.skipped_modules.add(decode_type_id(self._module_type_id)[0])
        cursor.commit()

    def _choose_loaders(self) -> list[ValueLoader | None]:
        """Return a list, indexed by RDB type, of the functions that read a value as encoded bytes.

        The entry is None for a type whose layout is unknown.
        """
        loaders: list[ValueLoader | None] = [
            load and _RAW_LOADERS.get(tag, partial(_encode_again, load))
            for tag, load in enumerate(super()._choose_loaders())
        ]
        if self._is_valkey:
            for tag, load_raw in _VALKEY_RAW_LOADERS.items():
                loaders[tag] = load_raw
        return loaders
