"""RDB as a stream: a reader that takes chunks of any size, and a writer that gives out bytes slice by slice.

Neither knows a file or a socket. The same writer serves BGSAVE, a replica's full sync and the base of an append-only
file; the same reader loads them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from struct import Struct

from hashslot.node.engine.choice import NATIVE
from hashslot.node.engine.keyspace import Database
from hashslot.node.persistence.crc64 import crc64
from hashslot.node.persistence.encodings import CHUNKED_SAVERS, LOADERS, SAVERS, VALKEY_LOADERS, describe_unsupported_type
from hashslot.node.persistence.encodings.base import ValueChunks
from hashslot.node.persistence.encodings.hashes import validate_template
from hashslot.node.persistence.errors import EmptyValue, NeedMoreData, RdbError
from hashslot.node.persistence.options import DEFAULT_OPTIONS, RDB_VERSION_VALKEY, SaveOptions
from hashslot.node.persistence.primitives import (
    MAX_STRING,
    RdbCursor,
    SharedTables,
    encode_int,
    encode_length,
    encode_string,
)
from hashslot.node.persistence.records import (
    AuxField,
    EndOfFile,
    FunctionRecord,
    KeyRecord,
    RdbHeader,
    RdbRecord,
    ResizeDb,
    SelectDb,
    SlotImport,
    SlotInfo,
)

if NATIVE:
    from hashslot.node.engine.native.core import load_rdb_keys

SLOT_IMPORT, SLOT_INFO, FUNCTION, FUNCTION_PRE_RELEASE, MODULE_AUX = 0xF3, 0xF4, 0xF5, 0xF6, 0xF7
KEY_NO_EVICT, HASH_TEMPLATE, KEY_METADATA = 0xF1, 0xF2, 0xF3
"""Redis's alone. KEY_FACTS, which are a module's, came with version 13; before that this code was never written."""
IDLE, FREQ, AUX, RESIZE, EXPIRE_MS, EXPIRE_S, SELECT, END = 0xF8, 0xF9, 0xFA, 0xFB, 0xFC, 0xFD, 0xFE, 0xFF

NEWEST_REDIS = 17
"""Of Redis 8.12. 13 is that of 8.6, 14 of 8.8, 15 of 8.10."""
VALKEY_VERSION = RDB_VERSION_VALKEY
NEWEST_VALKEY = 81
"""Of Valkey 9.2."""
_FIRST_WITH_KEY_METADATA = 13
_FIRST_WITH_CHECKSUM = 5
_HEADER_SIZE = 9
_NO_TAG = -1
_JOB_NAME_LENGTH = 40
_SLOTS = 16384

_NATIVE_KEY_FIRST_BYTES = frozenset((*range(21), EXPIRE_MS, IDLE, FREQ))
"""With what the keys begin that `RdbReader.take_keys` may take."""

_EXPIRE = Struct("<Bq")


BulkKeyLoader = Callable[[bytes, int, int, int], int]
"""Takes keys by itself: of bytes, from a place on up to an end, into a database. Says where it stopped; what stands there is
read as usual."""


def make_native_key_loader(
    databases: Sequence[Database], taken: Callable[[int], None] = lambda keys: None, now_ms: int | None = None
) -> BulkKeyLoader | None:
    """Puts keys into these databases by the native engine; None where there is none.

    It leaves out what a database has already, and what has expired at `now_ms`. taken: told how many keys went in.
    """
    if not NATIVE:
        return None

    def take(data: bytes, at: int, end: int, number: int) -> int:
        if number < len(databases):
            at, keys = load_rdb_keys(databases[number].data, data, at, end, now_ms)
            taken(keys)
        return at

    return take


class RdbReader:
    """Turns chunks of an RDB into records.

    Memory: what is kept between calls is the value that is being read, and the bytes of a string that is not whole.
    `empty_keys` counts collections without elements, which are passed over as Redis does. `leftover` is what was fed
    behind the end of the RDB, such as the mark of a `$EOF:` transfer. relaxed: take newer versions than those that are
    known, and read what is known in them (`rdb-version-check`).
    """

    def __init__(self, max_string: int = MAX_STRING, relaxed: bool = False) -> None:
        self._relaxed = relaxed
        self.bulk_loader: BulkKeyLoader | None = None
        self._loaders = LOADERS
        self._is_valkey = False
        self.version = 0
        self.finished = False
        self.leftover = b""
        self.empty_keys = 0
        self.offset = 0
        """How many bytes were read for good, from the start of the RDB."""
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
        """Where the key at hand does."""
        self._expire_ms: int | None = None
        self._idle_s: int | None = None
        self._freq: int | None = None
        self._in_module = False

    def feed(self, chunk: bytes) -> list[RdbRecord]:
        """The records that `chunk` completes. Errors: RdbError; once raised, it is raised by every later call."""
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
            self._error = error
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
        """Say that nothing more will come. Errors: RdbError if the RDB has not reached its end."""
        if self._error is not None:
            raise self._error
        if not self.finished:
            self._error = RdbError("the RDB ends too early", self.offset + self._buffered)
            raise self._error

    def _buffer_rest(self, data: bytes, mark: int, need: int) -> None:
        """Hold what lies behind `mark` until the bytes up to `need` are there."""
        if mark:
            self._crc = crc64(data[:mark], self._crc)
            data = data[mark:]
            self.offset += mark
        self._chunks = [data]
        self._buffered = len(data)
        self._need = need - mark

    def _read_records(self, cursor: RdbCursor, records: list[RdbRecord]) -> None:
        """Read records until the end mark (returns) or the end of the bytes (NeedMore)."""
        if self.version == 0:
            records.append(self._parse_header(cursor.read_bytes(_HEADER_SIZE)))
            cursor.commit()
        data = cursor.data
        end = cursor.end
        loaders = self._loaders
        first_opcode = SLOT_IMPORT if self._is_valkey else KEY_NO_EVICT
        while True:
            tag = self._tag
            if tag == _NO_TAG:
                pos = cursor.pos
                if pos >= end:
                    raise NeedMoreData(pos + 1)
                if self._in_module:
                    self._skip_module_aux_item(cursor)
                    continue
                told = self._expire_ms is not None or self._idle_s is not None or self._freq is not None
                if self.bulk_loader is not None and not told and data[pos] in _NATIVE_KEY_FIRST_BYTES:
                    pos = cursor.pos = cursor.mark = self.bulk_loader(data, pos, end, self._db)
                    if pos == end:
                        raise NeedMoreData(pos + 1)
                tag = data[pos]
                self._key_offset = self.offset + pos
                cursor.pos = pos + 1
                if tag >= first_opcode:
                    if self._read_opcode(tag, cursor, records):
                        return
                    cursor.mark = cursor.pos
                    continue
                self._key = cursor.read_string()
                if loaders[tag] is None:
                    cursor.pos = pos
                    raise self._make_value_error(
                        describe_unsupported_type(tag, self._is_valkey) or f"its type is unknown: {tag}"
                    )
                self._tag = tag
                cursor.mark = cursor.pos
            loader = loaders[tag]
            assert loader is not None
            try:
                value = loader(cursor)
            except EmptyValue:
                self.empty_keys += 1
            except RdbError as error:
                raise self._make_value_error(error.reason) from error
            else:
                size = self.offset + cursor.pos - self._key_offset
                records.append(KeyRecord(self._db, self._key, value, self._expire_ms, self._idle_s, self._freq, size))
            cursor.partial_value = None
            cursor.mark = cursor.pos
            self._tag = _NO_TAG
            self._expire_ms = self._idle_s = self._freq = None

    def _make_value_error(self, reason: str) -> RdbError:
        """What is wrong with the value at hand, with its key."""
        return RdbError(f"the value of {self._key[:128]!r} can not be read: {reason}")

    def _parse_header(self, head: bytes) -> RdbHeader:
        magic, digits = (b"REDIS", head[5:]) if head.startswith(b"REDIS") else (head[:6], head[6:])
        if magic not in (b"REDIS", b"VALKEY") or not digits.isdigit():
            raise RdbError("no RDB: neither REDIS nor VALKEY and a version", 0)
        version = int(digits)
        oldest, newest = (1, NEWEST_REDIS) if magic == b"REDIS" else (VALKEY_VERSION, NEWEST_VALKEY)
        if version < oldest or (version > newest and not self._relaxed):
            hint = " (with rdb-version-check relaxed, what is known in it is read)" if version > newest else ""
            raise RdbError(f"Can't handle RDB format version {version}{hint}", 0)
        self.version = version
        if magic == b"VALKEY":
            self._is_valkey = True
            self._loaders = VALKEY_LOADERS
        return RdbHeader(magic.decode(), version)

    def _read_opcode(self, code: int, cursor: RdbCursor, records: list[RdbRecord]) -> bool:
        """Read what follows opcode `code`; whether it was the end."""
        if code == EXPIRE_MS:
            self._expire_ms = int.from_bytes(cursor.read_bytes(8), "little", signed=True)
        elif code == EXPIRE_S:
            self._expire_ms = int.from_bytes(cursor.read_bytes(4), "little", signed=True) * 1000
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
        elif code == FREQ:
            self._freq = cursor.read_byte()
        elif code == IDLE:
            self._idle_s = cursor.read_length()
        elif code == FUNCTION:
            records.append(FunctionRecord(cursor.read_string()))
        elif code == SLOT_INFO:
            records.append(SlotInfo(cursor.read_length(), cursor.read_length(), cursor.read_length()))
        elif code == KEY_NO_EVICT:
            return False  # It says that the key is not to be evicted, which none is.
        elif code == HASH_TEMPLATE:
            number = cursor.read_length()
            self._shared.templates[number] = validate_template([cursor.read_string() for _ in range(cursor.read_length())])
        elif code == KEY_METADATA and not self._is_valkey and self.version >= _FIRST_WITH_KEY_METADATA:
            skip_key_metadata(cursor)
        elif code == SLOT_IMPORT:
            name = cursor.read_string().decode("ascii", "replace")
            count = cursor.read_length()
            if len(name) != _JOB_NAME_LENGTH or count > _SLOTS:
                raise RdbError("an import of slots without a proper name or with too many ranges")
            ranges = [(cursor.read_length(), cursor.read_length()) for _ in range(count)]
            if not all(first <= last < _SLOTS for first, last in ranges):
                raise RdbError("an import of slots that do not exist")
            records.append(SlotImport(name, ranges))
        elif code == MODULE_AUX:
            cursor.read_length()
            if cursor.read_length() != 2:
                raise RdbError("module data does not say when it belongs")
            cursor.read_length()
            self._in_module = True
        else:
            raise RdbError("a function of a release candidate of Redis 7.0 (opcode 0xf6)")
        return False

    def _skip_module_aux_item(self, cursor: RdbCursor) -> None:
        """Pass over one item of a module's data."""
        self._in_module = skip_module_item(cursor)
        cursor.commit()

    def _verify_checksum(self, cursor: RdbCursor) -> bool:
        """Compare the checksum behind the end mark; whether there was one."""
        if self.version < _FIRST_WITH_CHECKSUM:
            return False
        crc = crc64(cursor.data[: cursor.pos], self._crc)
        announced = int.from_bytes(cursor.read_bytes(8), "little")
        if announced and announced != crc:
            raise RdbError("Wrong RDB checksum")
        return announced != 0


def skip_module_item(cursor: RdbCursor) -> bool:
    """Pass over one item of a module's data: 0 end, 1 and 2 integers, 3 float, 4 double, 5 string. False at the end."""
    kind = cursor.read_length()
    if kind in (1, 2):
        cursor.read_length()
    elif kind in (3, 4):
        cursor.read_bytes(4 if kind == 3 else 8)
    elif kind == 5:
        cursor.read_string()
    elif kind:
        raise RdbError(f"unknown module opcode {kind}")
    return kind != 0


def skip_key_metadata(cursor: RdbCursor) -> None:
    """Pass over what modules say of a key: a count, then for each four bytes that name it, and its items."""
    for _ in range(cursor.read_length()):
        cursor.read_bytes(4)
        while skip_module_item(cursor):
            pass


def encode_eviction_info(idle_s: int | None, freq: int | None) -> bytes:
    """What stands before a key that was not used for so many seconds, or is used so often; b"" where neither is known."""
    if freq is not None:
        return bytes((FREQ, freq))
    return b"" if idle_s is None else bytes((IDLE,)) + encode_length(idle_s)


def encode_key(key: bytes, value: object, expire_ms: int | None, options: SaveOptions = DEFAULT_OPTIONS) -> bytes:
    """One key as it stands in a file. `expire_ms`: Unix time in milliseconds, or None.

    Errors: TypeError if values of its class are never saved.
    """
    saver = SAVERS.get(type(value))
    if saver is None:
        raise TypeError(f"no RDB encoding for {type(value).__name__}")
    tag, body = saver(value, options)
    if expire_ms is None:
        return tag + encode_string(key, options.compress) + body
    return _EXPIRE.pack(EXPIRE_MS, expire_ms) + tag + encode_string(key, options.compress) + body


class KeyChunks:
    """The bytes of `encode_key` in pieces of some tens of kilobytes, for values that are too big to be written in one go
    between two commands; an empty one says that some of the work is done. The value must not change until the last piece
    was taken, or `hold` has returned True."""

    __slots__ = ("_chunks", "_expiry", "_key")

    def __init__(self, key: bytes, value: object, expire_ms: int | None, options: SaveOptions = DEFAULT_OPTIONS) -> None:
        saver = CHUNKED_SAVERS.get(type(value))
        self._key = self._expiry = b""
        """What stands behind the first byte, the tag, and before it."""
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
        piece = next(self._chunks)
        if self._key and piece:
            piece = b"%b%b%b%b" % (self._expiry, piece[:1], self._key, piece[1:])
            self._key = b""
        return piece

    @property
    def retained(self) -> object:
        """What of the value the pieces are made from although it has changed; None for nothing."""
        return self._chunks.retained if isinstance(self._chunks, ValueChunks) else None

    def detach(self) -> bool:
        """The value is about to change. Whether the pieces are made without it from here on."""
        if not isinstance(self._chunks, ValueChunks):
            return False
        self._chunks.detach()
        return True


def build_aux_fields(
    server_version: str, now_s: int, used_memory: int, aof_base: bool, replication: tuple[int, str, int] | None = None
) -> list[tuple[bytes, bytes | int]]:
    """The aux fields of Redis 7.2, in its order. `replication` is (database in the stream, id, offset) of a full sync
    or of a file; None leaves the three out."""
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
    """Collects an RDB, to be taken away in slices of any size; keeps the checksum over all of them.

    Call in this order: `header`, `function`s, then for each database `select`, `resize` and its keys; `finish`.
    """

    def __init__(self, options: SaveOptions = DEFAULT_OPTIONS) -> None:
        self.options = options
        self.pending = 0
        """How many bytes wait to be taken."""
        self._parts: list[bytes] = []
        self._crc = 0

    def write_header(self, aux: Iterable[tuple[bytes, bytes | int]] = ()) -> None:
        """The magic with the version of the options, and facts such as those of `standard_aux`."""
        compress = self.options.compress
        version = self.options.version
        self.write_raw(b"VALKEY%03d" % version if version == VALKEY_VERSION else b"REDIS%04d" % version)
        for name, value in aux:
            text = encode_int(value) if isinstance(value, int) else encode_string(value, compress)
            self.write_raw(b"\xfa" + encode_string(name, compress) + text)

    def write_function(self, code: bytes) -> None:
        """A library as FUNCTION LOAD takes it."""
        self.write_raw(bytes((FUNCTION,)) + encode_string(code, self.options.compress))

    def write_select(self, db: int) -> None:
        """The keys that follow belong to `db`."""
        self.write_raw(bytes((SELECT,)) + encode_length(db))

    def write_resize(self, keys: int, expires: int) -> None:
        """How many keys the database has, and how many of them expire; a hint for the reader."""
        self.write_raw(bytes((RESIZE,)) + encode_length(keys) + encode_length(expires))

    def write_key(self, key: bytes, value: object, expire_ms: int | None = None) -> None:
        """One key, at once; see `encode_key`."""
        data = encode_key(key, value, expire_ms, self.options)
        self._parts.append(data)
        self.pending += len(data)

    def write_raw(self, data: bytes) -> None:
        """Bytes that are RDB already, such as a piece from `KeyPieces`."""
        self._parts.append(data)
        self.pending += len(data)

    def take_output(self) -> bytes:
        """All bytes since the last call."""
        data = b"".join(self._parts)
        self._parts.clear()
        self.pending = 0
        self._crc = crc64(data, self._crc)
        return data

    def finish(self) -> bytes:
        """The rest: what waits to be taken, the end mark and the checksum."""
        self.write_raw(bytes((END,)))
        data = self.take_output()
        return data + self._crc.to_bytes(8, "little")
