"""Streaming RDB codec: a reader that accepts chunks of any size, and a writer that produces output in slices.

Neither touches a file or a socket. They serve BGSAVE, full syncs and AOF bases alike.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from struct import Struct

from hashslot.node.binary.crc64 import crc64
from hashslot.node.binary.errors import EmptyValue, NeedMoreData, RdbError, UnsupportedTypeError
from hashslot.node.binary.primitives import (
    MAX_STRING,
    RdbCursor,
    SharedTables,
    encode_int,
    encode_length,
    encode_string,
)
from hashslot.node.keyspace.database import Database
from hashslot.node.native.choice import prefer_native
from hashslot.node.persistence.encodings import CHUNKED_SAVERS, LOADERS, SAVERS, VALKEY_LOADERS, describe_unsupported_type
from hashslot.node.persistence.encodings.base import ValueChunks, ValueLoader
from hashslot.node.persistence.encodings.hashes import validate_template
from hashslot.node.persistence.encodings.modules import encode_type_id, read_part
from hashslot.node.persistence.options import DEFAULT_OPTIONS, RDB_VERSION_VALKEY, SaveOptions
from hashslot.node.persistence.records import (
    AuxField,
    EndOfFile,
    FunctionRecord,
    KeyRecord,
    ModuleAux,
    RdbHeader,
    RdbRecord,
    ResizeDb,
    SelectDb,
    SlotImport,
    SlotInfo,
)

_load_rdb_keys: Callable[[object, bytes, int, int, int | None, bool], tuple[int, int, bool]] | None = prefer_native(
    "load_rdb_keys", None
)

SLOT_IMPORT = 0xF3
SLOT_INFO = 0xF4
FUNCTION = 0xF5
FUNCTION_PRE_RELEASE = 0xF6
MODULE_AUX = 0xF7
KEY_NO_EVICT, HASH_TEMPLATE, KEY_METADATA = 0xF1, 0xF2, 0xF3
"""Opcodes of Redis only.

KEY_METADATA, which holds module data, came with version 13; before that the code was never written.
"""
IDLE = 0xF8
FREQ = 0xF9
AUX = 0xFA
RESIZE = 0xFB
EXPIRE_MS = 0xFC
EXPIRE_S = 0xFD
SELECT = 0xFE
END = 0xFF
RAM_LRU = 107
"""An opcode of Redis Enterprise with one number, which librdb ignores too."""

NEWEST_REDIS = 17
"""The RDB version of Redis 8.12. Redis 8.6 writes 13, 8.8 writes 14, and 8.10 writes 15."""
VALKEY_VERSION = RDB_VERSION_VALKEY
NEWEST_VALKEY = 81
"""The RDB version of Valkey 9.2."""
_FIRST_WITH_KEY_METADATA = 13
_FIRST_WITH_CHECKSUM = 5
_HEADER_SIZE = 9
_NO_TAG = -1
_JOB_NAME_LENGTH = 40
_SLOTS = 16384
_SEARCH_TYPE_IDS = range(encode_type_id("ft_index0", 0), encode_type_id("ft_index1", 0))

_NATIVE_KEY_FIRST_BYTES = frozenset((*range(22), 26, 27, EXPIRE_MS, IDLE, FREQ))
"""The first bytes of the key records that `RdbReader.bulk_loader` may be able to load."""
_RETRIED_BYTES_MAX = 4096
"""If a chunk ends within this many bytes of a record's start, the bulk loader gets that record again with the next."""

_EXPIRE = Struct("<Bq")


BulkKeyLoader = Callable[[bytes, int, int, int, bool], tuple[int, bool]]
"""Loads keys straight from bytes, given (data, start, end, database index, whether the types are Valkey's).

Returns the index of the record at which it stopped, and whether that is because the record is incomplete.
"""


def make_native_key_loader(
    databases: Sequence[Database], on_loaded: Callable[[int], None] = lambda keys: None, now_ms: int | None = None
) -> BulkKeyLoader | None:
    """Return a function that loads keys from RDB bytes straight into `databases`, or None without the native engine.

    The function stops at a key that already exists or has expired at `now_ms`, and leaves that key to the Python
    parser. Each time, it calls `on_loaded` with the number of keys that it stored.
    """
    if _load_rdb_keys is None:
        return None

    def load_keys(data: bytes, position: int, end: int, db_index: int, is_valkey: bool) -> tuple[int, bool]:
        """Load keys from the RDB bytes `data[position:end]` into database `db_index`: see `BulkKeyLoader`."""
        if db_index >= len(databases):
            return position, False
        position, keys, is_incomplete = _load_rdb_keys(databases[db_index].data, data, position, end, now_ms, is_valkey)
        on_loaded(keys)
        return position, is_incomplete

    return load_keys


def _read_slot_import(cursor: RdbCursor) -> SlotImport:
    """Read the name and the slot ranges of an import that was running. Raises: RdbError if they are invalid."""
    name = cursor.read_string().decode("ascii", "replace")
    count = cursor.read_length()
    if len(name) != _JOB_NAME_LENGTH or count > _SLOTS:
        raise RdbError("a slot import has an invalid name or too many ranges")
    ranges = [(cursor.read_length(), cursor.read_length()) for _ in range(count)]
    if not all(first <= last < _SLOTS for first, last in ranges):
        raise RdbError("a slot import has an invalid slot range")
    return SlotImport(name, ranges)


class RdbReader:
    """Parses chunks of RDB data into records.

    Between calls it keeps only the value being read and the bytes of an incomplete string. `empty_keys` counts
    collections without elements, which are skipped as in Redis. `leftover` holds the bytes fed after the end of the
    RDB, such as the mark of a `$EOF:` transfer. `relaxed` accepts newer RDB versions as long as their contents are
    known (`rdb-version-check`).
    """

    def __init__(self, max_string: int = MAX_STRING, relaxed: bool = False) -> None:
        """Create an incremental RDB parser; pass it the input with `feed`.

        Strings longer than `max_string` bytes are rejected. `relaxed` accepts RDB versions newer than the known ones.
        """
        self._relaxed = relaxed
        self.bulk_loader: BulkKeyLoader | None = None
        self.verifies_checksum = True
        self._loaders = LOADERS
        self._is_valkey = False
        self.version = 0
        self.finished = False
        self.leftover = b""
        self.records_before_error: list[RdbRecord] = []
        """The records that the call of `feed` which raised an error had completed."""
        self.empty_keys = 0
        self.offset = 0
        """The number of bytes fully consumed since the start of the RDB."""
        self._cursor = RdbCursor(b"", max_string=max_string)
        self._cursor.shared = self._shared = SharedTables()
        self._chunks: list[bytes] = []
        self._buffered = 0
        self._need = _HEADER_SIZE
        self._crc = 0
        self._error: RdbError | None = None
        self._db = 0
        self._tag = _NO_TAG
        self._key = b""
        self._key_offset = 0
        """The offset at which the current key starts."""
        self._expire_ms: int | None = None
        self._idle_s: int | None = None
        self._freq: int | None = None
        self._in_module = False
        self._module_type_id = 0
        self._module_aux: ModuleAux | None = None
        """The module data being read, unless it is skipped."""

    def feed(self, chunk: bytes) -> list[RdbRecord]:
        """Parse the next `chunk` of RDB input, and return the records (keys, aux fields and so on) that are now complete.

        Raises: RdbError if the data is invalid. Every later call raises it again.
        """
        if self._error is not None:
            raise self._error
        if self.finished:
            self.leftover += chunk
            return []
        self._chunks.append(chunk)
        self._buffered += len(chunk)
        if self._buffered < self._need:
            return []
        data = self._chunks[0] if len(self._chunks) == 1 else b"".join(self._chunks)
        cursor = self._cursor
        cursor.data = data
        cursor.end = len(data)
        cursor.pos = cursor.mark = 0
        records: list[RdbRecord] = []
        try:
            self._read_records(cursor, records)
        except NeedMoreData as more:
            self._buffer_rest(data, cursor.mark, more.need)
        except RdbError as error:
            if error.offset is None:
                error.offset = self.offset + cursor.pos
            self._error, self.records_before_error = error, records
            self._chunks.clear()
            raise
        else:
            self.leftover = data[cursor.pos :]
            self.offset += cursor.pos
            self._chunks.clear()
            self.finished = True
            cursor.data = b""
        return records

    def close(self) -> None:
        """Signal the end of the input. Raises RdbError if the RDB is incomplete."""
        if self._error is not None:
            raise self._error
        if not self.finished:
            self._error = RdbError(self._describe_early_end(), self.offset + self._buffered)
            raise self._error

    def _describe_early_end(self) -> str:
        """Return why the input has ended inside a record. An unknown opcode looks like a type with a very long key."""
        rest = b"".join(self._chunks)
        if self.version and rest and self._tag == _NO_TAG and not self._in_module:
            code = rest[0]
            if code < KEY_NO_EVICT and code != RAM_LRU and self._loaders[code] is None:
                return f"the RDB has an unsupported type or opcode: {code}"
        return "the RDB ends too early"

    def _buffer_rest(self, data: bytes, mark: int, need: int) -> None:
        """Keep the unparsed bytes `data[mark:]` for the next `feed`, and add the parsed ones to the running checksum.

        `need` is the length that `data` would have needed for parsing to go on; `feed` only buffers input until the
        missing bytes have arrived.
        """
        if mark:
            self._crc = crc64(data[:mark], self._crc)
            data = data[mark:]
            self.offset += mark
        self._chunks = [data]
        self._buffered = len(data)
        self._need = need - mark

    def _read_records(self, cursor: RdbCursor, records: list[RdbRecord]) -> None:
        """Parse `cursor` up to the end of the RDB, appending each key, aux field and other record to `records`.

        Raises: NeedMoreData if the input runs out first.
        """
        if self.version == 0:
            records.append(self._parse_header(cursor.read_exactly(_HEADER_SIZE)))
            cursor.commit()
        data = cursor.data
        end = cursor.end
        loaders = self._loaders
        first_opcode = SLOT_IMPORT if self._is_valkey else KEY_NO_EVICT
        while True:  # Runs once per key, so the steps for a plain key stay inline.
            tag = self._tag
            if tag == _NO_TAG:
                pos = cursor.pos
                if pos >= end:
                    raise NeedMoreData(pos + 1)
                if self._in_module:
                    self._read_module_aux_item(cursor, records)
                    continue
                has_key_prefix = self._expire_ms is not None or self._idle_s is not None or self._freq is not None
                if self.bulk_loader is not None and not has_key_prefix and data[pos] in _NATIVE_KEY_FIRST_BYTES:
                    pos = self._load_keys_natively(cursor)
                tag = data[pos]
                self._key_offset = self.offset + pos
                cursor.pos = pos + 1
                if tag >= first_opcode or tag == RAM_LRU:
                    if self._read_opcode(tag, cursor, records):
                        return
                    cursor.mark = cursor.pos
                    continue
                self._key = cursor.read_string()
                if loaders[tag] is None:
                    cursor.pos = pos
                    if reason := describe_unsupported_type(tag, self._is_valkey):
                        raise UnsupportedTypeError(self._describe_unreadable_value(reason))
                    raise RdbError(self._describe_unreadable_value(f"its type is unknown: {tag}"))
                self._tag = tag
                cursor.mark = cursor.pos
            loader = loaders[tag]
            assert loader is not None
            try:
                value = loader(cursor)
            except EmptyValue:
                self.empty_keys += 1
            except RdbError as error:
                raise RdbError(self._describe_unreadable_value(error.reason)) from error
            else:
                size = self.offset + cursor.pos - self._key_offset
                records.append(KeyRecord(self._db, self._key, value, self._expire_ms, self._idle_s, self._freq, size))
            cursor.partial_value = None
            cursor.mark = cursor.pos
            self._tag = _NO_TAG
            self._expire_ms = self._idle_s = self._freq = None

    def _load_keys_natively(self, cursor: RdbCursor) -> int:
        """Let the bulk loader store the keys at `cursor` that it can. Return the position at which Python continues.

        Raises: NeedMoreData if it has used up the input, or should retry a small incomplete key with more.
        """
        assert self.bulk_loader is not None
        end = cursor.end
        pos, is_incomplete = self.bulk_loader(cursor.data, cursor.pos, end, self._db, self._is_valkey)
        cursor.pos = cursor.mark = pos
        if pos == end or (is_incomplete and end - pos <= _RETRIED_BYTES_MAX):
            raise NeedMoreData(end + 1)
        return pos

    def _describe_unreadable_value(self, reason: str) -> str:
        """Return the message that the value of the key being parsed cannot be read, because of `reason`."""
        return f"the value of {self._key[:128]!r} cannot be read: {reason}"

    def _parse_header(self, head: bytes) -> RdbHeader:
        """Parse and return the RDB header `head` (nine bytes), and set this reader up for Redis's or Valkey's value types.

        Raises: RdbError if the magic or the version is not supported.
        """
        magic, digits = (b"REDIS", head[5:]) if head.startswith(b"REDIS") else (head[:6], head[6:])
        if magic not in (b"REDIS", b"VALKEY") or not digits.isdigit():
            raise RdbError("not an RDB file: it starts with neither REDIS nor VALKEY and a version", 0)
        version = int(digits)
        oldest, newest = (1, NEWEST_REDIS) if magic == b"REDIS" else (VALKEY_VERSION, NEWEST_VALKEY)
        if version < oldest or (version > newest and not self._relaxed):
            hint = " (with rdb-version-check relaxed, it loads if all of its types are known)" if version > newest else ""
            raise RdbError(f"Can't handle RDB format version {version}{hint}", 0)
        self.version = version
        self._is_valkey = magic == b"VALKEY"
        self._loaders = self._choose_loaders()
        return RdbHeader(magic.decode(), version)

    def _choose_loaders(self) -> list[ValueLoader | None]:
        """Return the functions that decode values, indexed by RDB type: Valkey's or Redis's, as the parsed header says."""
        return VALKEY_LOADERS if self._is_valkey else LOADERS

    def _read_opcode(self, code: int, cursor: RdbCursor, records: list[RdbRecord]) -> bool:
        """Read the operands of the RDB opcode `code` from `cursor`, and return True if it is the end-of-file opcode.

        Most opcodes append a record, such as `AuxField` or `SelectDb`, to `records`. An expiry time or LRU/LFU data is
        stored for the next key instead.
        """
        if code == EXPIRE_MS:  # First, because every key with a TTL has it.
            self._expire_ms = int.from_bytes(cursor.read_exactly(8), "little", signed=True)
        elif self._read_key_prefix(code, cursor):
            return False
        elif code == END:
            records.append(EndOfFile(self._verify_checksum(cursor)))
            return True
        elif code == SELECT:
            self._db = cursor.read_length()
            records.append(SelectDb(self._db))
        elif code == RESIZE:
            records.append(ResizeDb(cursor.read_length(), cursor.read_length()))
        elif code == AUX:
            records.append(AuxField(cursor.read_string(), cursor.read_string()))
        elif code == FUNCTION:
            records.append(FunctionRecord(cursor.read_string()))
        elif code == SLOT_INFO:
            records.append(SlotInfo(cursor.read_length(), cursor.read_length(), cursor.read_length()))
        elif code == HASH_TEMPLATE:
            template_id = cursor.read_length()
            fields = [cursor.read_string() for _ in range(cursor.read_length())]
            self._shared.templates[template_id] = validate_template(fields)
        elif code == SLOT_IMPORT:
            records.append(_read_slot_import(cursor))
        elif code == MODULE_AUX:
            self._begin_module_aux(cursor)
        else:
            raise RdbError("unsupported function format from a Redis 7.0 release candidate (opcode 0xf6)")
        return False

    def _read_key_prefix(self, code: int, cursor: RdbCursor) -> bool:
        """Read the operands of `code` if it describes the next key, as its LRU or LFU data does. Return whether it does."""
        if code == EXPIRE_S:
            self._expire_ms = int.from_bytes(cursor.read_exactly(4), "little", signed=True) * 1000
        elif code == FREQ:
            self._freq = cursor.read_byte()
        elif code == IDLE:
            self._idle_s = cursor.read_length()
        elif code == RAM_LRU:
            cursor.read_length()
        elif code == KEY_METADATA and not self._is_valkey and self.version >= _FIRST_WITH_KEY_METADATA:
            skip_key_metadata(cursor)
        else:
            return code == KEY_NO_EVICT  # Marks the key as not evictable, which is ignored.
        return True

    def _begin_module_aux(self, cursor: RdbCursor) -> None:
        """Read the header of a module's auxiliary data, whose items follow. Raises: RdbError if it is invalid."""
        type_id = cursor.read_length()
        if cursor.read_length() != 2:
            raise RdbError("module aux data has an invalid `when` opcode")
        cursor.read_length()
        self._in_module = True
        self._module_type_id = type_id
        self._module_aux = ModuleAux(type_id - _SEARCH_TYPE_IDS.start, []) if type_id in _SEARCH_TYPE_IDS else None

    def _read_module_aux_item(self, cursor: RdbCursor, records: list[RdbRecord]) -> None:
        """Read one number or string of a module's auxiliary data. Only index definitions become one of the `records`."""
        if self._module_aux is None:
            self._in_module = skip_module_item(cursor)
        elif opcode := cursor.read_length():
            self._module_aux.parts.append(read_part(opcode, cursor))
        else:
            records.append(self._module_aux)
            self._in_module = False
            self._module_aux = None
        cursor.commit()

    def _verify_checksum(self, cursor: RdbCursor) -> bool:
        """Read and check the checksum after the end opcode. Return whether the RDB has one, and it matches.

        Raises: RdbError if it is wrong and `verifies_checksum` is set.
        """
        if self.version < _FIRST_WITH_CHECKSUM:
            return False
        crc = crc64(cursor.data[: cursor.pos], self._crc)
        announced = int.from_bytes(cursor.read_exactly(8), "little")
        if announced and announced != crc and self.verifies_checksum:
            raise RdbError("Wrong RDB checksum")
        return announced != 0 and announced == crc


def skip_module_item(cursor: RdbCursor) -> bool:
    """Skip one item of module data, and return False if it was the end marker.

    The opcodes are 0 (end), 1 and 2 (integers), 3 (float), 4 (double) and 5 (string).
    """
    opcode = cursor.read_length()
    if opcode in (1, 2):
        cursor.read_length()
    elif opcode in (3, 4):
        cursor.read_exactly(4 if opcode == 3 else 8)
    elif opcode == 5:
        cursor.read_string()
    elif opcode:
        raise RdbError(f"unknown module opcode {opcode}")
    return opcode != 0


def skip_key_metadata(cursor: RdbCursor) -> None:
    """Skip the metadata that modules attached to a key: a count, then for each a four-byte name and its items."""
    for _ in range(cursor.read_length()):
        cursor.read_exactly(4)
        while skip_module_item(cursor):
            pass


def encode_eviction_info(idle_s: int | None, freq: int | None) -> bytes:
    """Encode the LFU frequency or LRU idle time that precedes a key. Return b"" if both are None."""
    if freq is not None:
        return bytes((FREQ, freq))
    return b"" if idle_s is None else bytes((IDLE,)) + encode_length(idle_s)


def encode_key(key: bytes, value: object, expire_ms: int | None, options: SaveOptions = DEFAULT_OPTIONS) -> bytes:
    """Encode one key as it appears in an RDB file. `expire_ms` is its expiry time in Unix milliseconds, or None.

    Raises: TypeError if the value's class has no RDB encoding.
    """
    saver = SAVERS.get(type(value))
    if saver is None:
        raise TypeError(f"no RDB encoding for {type(value).__name__}")
    tag, body = saver(value, options)
    if expire_ms is None:
        return tag + encode_string(key, options.compress) + body
    return _EXPIRE.pack(EXPIRE_MS, expire_ms) + tag + encode_string(key, options.compress) + body


class KeyChunks:
    """Yields the bytes of `encode_key` in chunks of some tens of kilobytes, for values too large to encode at once.

    An empty chunk signals that some work was done. The value must not change until the iterator is exhausted or
    `detach` has returned True.
    """

    __slots__ = ("_chunks", "_expiry", "_key")

    def __init__(self, key: bytes, value: object, expire_ms: int | None, options: SaveOptions = DEFAULT_OPTIONS) -> None:
        """Create an iterator over the RDB record of `key` and its `value` in chunks, so that a large value does not block.

        `expire_ms` is the key's expiry time in Unix milliseconds, or None.
        """
        saver = CHUNKED_SAVERS.get(type(value))
        self._key = self._expiry = b""
        """The encoded key, which follows the type tag, and the encoded expiry time, which precedes it."""
        if saver is None:
            self._chunks: Iterator[bytes] = ValueChunks([encode_key(key, value, expire_ms, options)])
            return
        self._key = encode_string(key, options.compress)
        if expire_ms is not None:
            self._expiry = _EXPIRE.pack(EXPIRE_MS, expire_ms)
        self._chunks = saver(value, options)

    def __iter__(self) -> Iterator[bytes]:
        return self

    def __next__(self) -> bytes:
        """Return the next chunk of the key's RDB record. The chunk is b"" if encoding has advanced but has no output yet."""
        chunk = next(self._chunks)
        if self._key and chunk:
            chunk = b"%b%b%b%b" % (self._expiry, chunk[:1], self._key, chunk[1:])
            self._key = b""
        return chunk

    @property
    def retained(self) -> object:
        """The value's internal data, such as its hash table, that this iterator keeps alive; None if there is none.

        If the key is deleted meanwhile, the iterator is the data's last owner. So the caller should free the data
        incrementally after the last chunk.
        """
        return self._chunks.retained if isinstance(self._chunks, ValueChunks) else None

    def detach(self) -> bool:
        """Copy what is still needed of the value being encoded, so that the value may be modified, and return True.

        Return False if the value's type does not support that; the caller must then consume the remaining chunks before
        any change.
        """
        if not isinstance(self._chunks, ValueChunks):
            return False
        self._chunks.detach()
        return True


def build_aux_fields(
    server_version: str, now_s: int, used_memory: int, aof_base: bool, replication: tuple[int, str, int] | None = None
) -> list[tuple[bytes, bytes | int]]:
    """Return the (name, value) aux fields for an RDB header, such as `redis-ver` and `ctime`, as Redis 7.2 orders them.

    `aof_base` says whether the RDB is an AOF's base file. `replication` is (selected database, replication ID, offset),
    or None to omit those three fields.
    """
    fields: list[tuple[bytes, bytes | int]] = [
        (b"redis-ver", server_version.encode()),
        (b"redis-bits", 64),
        (b"ctime", now_s),
        (b"used-mem", used_memory),
    ]
    if replication is not None:
        db, replid, offset = replication
        fields += [(b"repl-stream-db", db), (b"repl-id", replid.encode()), (b"repl-offset", offset)]
    fields.append((b"aof-base", int(aof_base)))
    return fields


class RdbWriter:
    """Builds RDB data that can be taken in slices of any size, and keeps the running checksum.

    Call `write_header`, then `write_function` for each library, then `write_select`, `write_resize` and `write_key` for
    each database, and finally `finish`.
    """

    def __init__(self, options: SaveOptions = DEFAULT_OPTIONS) -> None:
        """Create a writer that builds RDB data in memory, with the version and compression that `options` specifies."""
        self.options = options
        self.pending = 0
        """The number of bytes that `take_output` would return."""
        self._parts: list[bytes] = []
        self._crc = 0

    def write_header(self, aux: Iterable[tuple[bytes, bytes | int]] = ()) -> None:
        """Write the magic and version, followed by the `aux` fields (see `build_aux_fields`)."""
        compress = self.options.compress
        version = self.options.version
        self.write_raw(b"VALKEY%03d" % version if version == VALKEY_VERSION else b"REDIS%04d" % version)
        for name, value in aux:
            text = encode_int(value) if isinstance(value, int) else encode_string(value, compress)
            self.write_raw(b"\xfa" + encode_string(name, compress) + text)

    def write_function(self, code: bytes) -> None:
        """Write a function library, given its source `code` as FUNCTION LOAD takes it."""
        self.write_raw(bytes((FUNCTION,)) + encode_string(code, self.options.compress))

    def write_select(self, db: int) -> None:
        """Write the opcode that makes the following keys belong to database `db`."""
        self.write_raw(bytes((SELECT,)) + encode_length(db))

    def write_resize(self, keys: int, expires: int) -> None:
        """Write a size hint: the number of keys in the database, and how many of them have an expiry time."""
        self.write_raw(bytes((RESIZE,)) + encode_length(keys) + encode_length(expires))

    def write_key(self, key: bytes, value: object, expire_ms: int | None = None) -> None:
        """Append the complete RDB record of `key` and its `value` to the output.

        `expire_ms` is the key's expiry time in Unix milliseconds, or None.
        """
        data = encode_key(key, value, expire_ms, self.options)
        self._parts.append(data)
        self.pending += len(data)

    def write_raw(self, data: bytes) -> None:
        """Write bytes that are already RDB-encoded, such as a chunk from `KeyChunks`."""
        self._parts.append(data)
        self.pending += len(data)

    def take_output(self) -> bytes:
        """Remove and return the RDB bytes that have been written since the last call."""
        data = b"".join(self._parts)
        self._parts.clear()
        self.pending = 0
        self._crc = crc64(data, self._crc)
        return data

    def finish(self) -> bytes:
        """Return the remaining output, followed by the end opcode and the checksum."""
        self.write_raw(bytes((END,)))
        data = self.take_output()
        return data + self._crc.to_bytes(8, "little")
