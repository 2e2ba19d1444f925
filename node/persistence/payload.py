"""DUMP and RESTORE payloads: a type tag, the value, an RDB version (2 bytes) and a CRC-64 (8 bytes), little-endian.

A server rejects a payload whose version is above its own, so the version written is the lowest that the value's
encoding needs. A value with a newer encoding can be written in an older one for servers that lack it
(`fallback_rdb_version`). Hashes with field expiry have two encodings, Redis 7.4's and Valkey 9's, and each server reads
only its own.
"""

from collections.abc import Callable, Iterable, Iterator

from msgspec.structs import replace

from hashslot.node.binary.crc64 import crc64
from hashslot.node.binary.errors import NeedMoreData, PayloadError, RdbError
from hashslot.node.binary.primitives import RdbCursor, encode_string
from hashslot.node.keyspace.database import Database
from hashslot.node.native.choice import prefer_native
from hashslot.node.persistence.encodings import (
    CHUNKED_SAVERS,
    LOADERS,
    SAVERS,
    VALKEY_LOADERS,
    describe_unsupported_type,
    min_rdb_version,
)
from hashslot.node.persistence.encodings.arrays import TAG_ARRAY
from hashslot.node.persistence.encodings.base import ValueLoader, transform_chunks
from hashslot.node.persistence.encodings.modules import TAG_MODULE_2
from hashslot.node.persistence.options import (
    DEFAULT_OPTIONS,
    RDB_VERSION_FIELD_EXPIRY,
    RDB_VERSION_OLDEST_WRITTEN,
    RDB_VERSION_VALKEY,
    SaveOptions,
)
from hashslot.node.persistence.rdb import (
    FUNCTION,
    FUNCTION_PRE_RELEASE,
    KEY_METADATA,
    NEWEST_REDIS,
    NEWEST_VALKEY,
    skip_key_metadata,
)
from hashslot.node.types.hash import Hash
from hashslot.node.types.streams.stream import Stream

WRONG_FOOTER = "DUMP payload version or checksum are wrong"
BAD_DATA = "Bad data format"

MAX_STRING = 512 * 1024 * 1024
"""The longest string in a payload (Redis's `proto-max-bulk-len`). It bounds how far a compressed string may expand."""

_FOOTER_BYTES = 10
_FIELDS_PER_HPEXPIREAT = 256
VERSION_BY_TAG = [min_rdb_version(tag) for tag in range(256)]


_encode_natively: Callable[..., bytes | None] | None = prefer_native("encode_rdb_value", None)
_decode_natively: Callable[..., object] | None = prefer_native("decode_rdb_value", None)


def dump(value: object, options: SaveOptions = DEFAULT_OPTIONS) -> bytes:
    """Return the DUMP payload of `value`. Raises TypeError if its class has no RDB encoding."""
    saver = SAVERS.get(type(value))
    if saver is None:
        raise TypeError(f"no RDB encoding for {type(value).__name__}")
    tag, body = saver(value, options)
    return _append_footer(body, min_rdb_version(tag[0]), tag)


def dump_key(database: Database, key: bytes, options: SaveOptions) -> bytes:
    """Return the DUMP payload of the value at `key`, which must exist."""
    if _encode_natively is not None:
        limits = options.limits
        encoded = _encode_natively(
            database.data,
            key,
            options.compress,
            options.version,
            limits.hash_max_listpack_entries,
            limits.hash_max_listpack_value,
        )
        if encoded is not None:
            return wrap_encoded_value(encoded)
    return dump(database.data.peek(key)[0], options)


def wrap_encoded_value(encoded: bytes) -> bytes:
    """Return the DUMP payload of a value that is already `encoded`, type tag first."""
    return _append_footer(encoded, VERSION_BY_TAG[encoded[0]])


def unwrap_encoded_value(payload: bytes) -> bytes:
    """Return the encoded value in a DUMP `payload`, type tag first."""
    return payload[:-_FOOTER_BYTES]


def _append_footer(body: bytes, version: int, tag: bytes = b"") -> bytes:
    """Return `tag` and `body`, followed by the RDB `version` and the checksum. A large body is copied only once."""
    footer = version.to_bytes(2, "little")
    crc = crc64(footer, crc64(body, crc64(tag)))
    return b"".join((tag, body, footer, crc.to_bytes(8, "little")))


def fallback_rdb_version(tag: int) -> int | None:
    """Return the RDB version to retry with after a server rejected a DUMP payload of RDB type `tag`, or None if none helps.

    A hash with field expiry is retried in Valkey's version instead of Redis's, or the reverse. Other types that Redis
    7.0 lacks are retried in Redis 7.0's version.
    """
    if min_rdb_version(tag) == RDB_VERSION_VALKEY:
        return RDB_VERSION_FIELD_EXPIRY
    if min_rdb_version(tag) == RDB_VERSION_FIELD_EXPIRY:
        return RDB_VERSION_VALKEY
    return RDB_VERSION_OLDEST_WRITTEN if min_rdb_version(tag) > RDB_VERSION_OLDEST_WRITTEN else None


def is_portable(payload: bytes, value: object) -> bool:
    """Return whether Redis 7.0, and therefore any replica, gets all of `value` from `payload`, its dump."""
    version = max(payload_version(payload), VERSION_BY_TAG[payload[0]])
    return version <= RDB_VERSION_OLDEST_WRITTEN and type(value) is not Stream


def downgrade_payload(payload: bytes, value: object, options: SaveOptions = DEFAULT_OPTIONS) -> bytes:
    """Return `payload`, the dump of `value`, in a form that Redis 7.0 and therefore any replica can read.

    Field expiry times are dropped. Module values and arrays are returned unchanged.
    """
    if isinstance(value, Stream) and not all(node.count for node in value.nodes()):
        payload = dump(value, options)  # Without the empty listpacks, at which a Redis 8.8 replica would exit.
    if payload_version(payload) <= RDB_VERSION_OLDEST_WRITTEN or payload[0] in (TAG_MODULE_2, TAG_ARRAY):
        return payload
    if min_rdb_version(payload[0]) <= RDB_VERSION_OLDEST_WRITTEN:
        return _append_footer(payload[:-_FOOTER_BYTES], RDB_VERSION_OLDEST_WRITTEN)
    return dump(value, replace(options, version=RDB_VERSION_OLDEST_WRITTEN))


def build_field_expiry_requests(key: bytes, value: object) -> list[list[bytes]]:
    """Return the HPEXPIREAT requests that must follow a RESTORE of `value` in Redis 7.0's format, which lacks field TTLs."""
    if type(value) is not Hash or value.expiries is None:
        return []
    return [
        [b"HPEXPIREAT", key, b"%d" % at_ms, b"FIELDS", b"%d" % len(fields), *fields]
        for at_ms, fields in value.expiries.group_by_time(_FIELDS_PER_HPEXPIREAT)
    ]


def dump_functions(sources: Iterable[bytes], options: SaveOptions = DEFAULT_OPTIONS) -> bytes:
    """Return the FUNCTION DUMP payload for the libraries with these `sources`."""
    body = b"".join(bytes((FUNCTION,)) + encode_string(source, options.compress) for source in sources)
    return _append_footer(body, RDB_VERSION_OLDEST_WRITTEN)


def restore_functions(payload: bytes) -> list[bytes]:
    """Return the source code of the libraries in a FUNCTION DUMP payload. Raises PayloadError with Redis's messages."""
    end = _verify_footer(payload)
    cursor, sources = RdbCursor(payload, end, MAX_STRING), []
    try:
        while cursor.pos < end:
            opcode = cursor.read_byte()
            if opcode != FUNCTION:
                is_pre_release = opcode == FUNCTION_PRE_RELEASE
                raise PayloadError(
                    "Pre-release function format not supported" if is_pre_release else "given type is not a function"
                )
            sources.append(cursor.read_string())
    except (RdbError, NeedMoreData) as error:
        raise PayloadError("Failed loading functions payload: it is damaged") from error
    return sources


def payload_version(payload: bytes) -> int:
    """Return the RDB version in the footer of `payload`."""
    return payload[-_FOOTER_BYTES] | payload[1 - _FOOTER_BYTES] << 8


def dump_chunks(value: object, options: SaveOptions = DEFAULT_OPTIONS) -> Iterator[bytes]:
    """Return the DUMP payload of `value` in chunks of some tens of kilobytes, so that a large value blocks no clients.

    `value` must not change during iteration, unless the result is a `ValueChunks` that has been detached.

    Raises: TypeError if its class has no RDB encoding.
    """
    saver = CHUNKED_SAVERS.get(type(value))
    if saver is None:
        raise TypeError(f"no RDB encoding for {type(value).__name__}")
    return transform_chunks(saver(value, options), _add_footer)


def _add_footer(chunks: Iterator[bytes]) -> Iterator[bytes]:
    """Yield the `chunks` of a value, and then their RDB version and checksum."""
    crc = version = 0
    for chunk in chunks:
        if chunk:  # An empty chunk only signals that some work was done.
            version = version or min_rdb_version(chunk[0])
            crc = crc64(chunk, crc)
        yield chunk
    footer = version.to_bytes(2, "little")
    yield footer + crc64(footer, crc).to_bytes(8, "little")


def restore_natively(payload: bytes, limits: object) -> object:
    """Return the value of a valid DUMP `payload` of a common type, or None if `restore` must decode or reject it.

    The value has the encoding that `limits`, the node's settings, require.
    """
    end = len(payload) - _FOOTER_BYTES
    if _decode_natively is None or end < 1 or not _is_known_version(version := payload_version(payload)):
        return None
    value = _decode_natively(payload, end, version >= RDB_VERSION_VALKEY, limits)
    return value if value is not None and _has_right_checksum(payload) else None


def restore(payload: bytes, max_string: int = MAX_STRING, relaxed: bool = False, *, verify: bool = True) -> object:
    """Decode a DUMP `payload` and return its value.

    Strings longer than `max_string` bytes are rejected. `relaxed` accepts RDB versions newer than the known ones
    (`rdb-version-check`). The value must fill the payload exactly; Redis instead reads on into the footer, and ignores
    trailing bytes. Unless `verify` is set, the checksum is ignored.

    Raises: PayloadError with Redis's message for a wrong version or checksum, or for bad data. If the value's type is
        known but unsupported, the message names the type.
    """
    end = _verify_footer(payload, relaxed, verify=verify)
    if end < 1:
        raise PayloadError(WRONG_FOOTER)
    is_valkey = payload_version(payload) >= RDB_VERSION_VALKEY
    cursor = RdbCursor(payload, end, max_string)
    try:
        tag = cursor.read_byte()
        if tag == KEY_METADATA and not is_valkey:
            skip_key_metadata(cursor)
            tag = cursor.read_byte()
        loader = (VALKEY_LOADERS if is_valkey else LOADERS)[tag]
        if loader is None:
            description = describe_unsupported_type(tag, is_valkey)
            raise PayloadError(f"{BAD_DATA}: {description}" if description else BAD_DATA)
        value = loader(cursor)
    except (RdbError, NeedMoreData) as error:
        raise PayloadError(BAD_DATA) from error
    if cursor.pos != end:
        raise PayloadError(BAD_DATA)
    return value


class PayloadDecoder:
    """Decodes a DUMP payload of `dump_chunks` from pieces of any size. The work for a piece depends on its size."""

    def __init__(self) -> None:
        self._cursor = RdbCursor(b"")
        self._cursor.splits_strings = True
        self._loader: ValueLoader | None = None
        self._value: object = None
        self._unread = bytearray()
        self._needed_bytes = 1
        self._size = self._crc = 0

    def __len__(self) -> int:
        """Return the number of bytes fed so far."""
        return self._size

    def feed(self, piece: bytes | bytearray) -> None:
        """Decode `piece`, the next bytes of a DUMP payload.

        Raises: PayloadError if the payload is invalid. The decoder must then be discarded.
        """
        self._size += len(piece)
        self._unread += piece
        if self._value is None and len(self._unread) >= self._needed_bytes:
            cursor = self._cursor
            cursor.data = bytes(self._unread)
            cursor.pos, cursor.mark, cursor.end = 0, 0, len(cursor.data)
            try:
                self._read_value(cursor)
            except NeedMoreData as more:
                self._needed_bytes = more.need - cursor.mark
            except RdbError as error:
                raise PayloadError(f"{BAD_DATA}: {error}") from error
            self._crc = crc64(cursor.data[: cursor.mark], self._crc)
            del self._unread[: cursor.mark]
        if self._value is not None and len(self._unread) > _FOOTER_BYTES:
            raise PayloadError(BAD_DATA)

    def _read_value(self, cursor: RdbCursor) -> None:
        """Decode the DUMP payload's value from `cursor` and store it, resuming where an earlier call ran out of input.

        Raises: RdbError if the value is invalid, or NeedMoreData if the input runs out.
        """
        if self._loader is None:
            self._loader = LOADERS[cursor.read_byte()]
            if self._loader is None:
                raise RdbError("the type is unknown")
            cursor.commit()
        self._value = self._loader(cursor)
        cursor.commit()

    def finish(self) -> object:
        """Check the footer of the DUMP payload that has been fed, and return the decoded value.

        Raises: PayloadError if the payload is incomplete, or has a wrong version or checksum.
        """
        footer = bytes(self._unread)
        if self._value is None or len(footer) != _FOOTER_BYTES:
            raise PayloadError(BAD_DATA)
        if payload_version(footer) > NEWEST_REDIS or crc64(footer[:2], self._crc) != int.from_bytes(footer[2:], "little"):
            raise PayloadError(WRONG_FOOTER)
        return self._value


def _verify_footer(payload: bytes, relaxed: bool = False, *, verify: bool = True) -> int:
    """Check the RDB version and checksum that end a DUMP `payload`, and return the index at which this footer starts.

    Raises: PayloadError if the checksum is wrong and `verify` is on, or the version is too new and `relaxed` is off.
    """
    end = len(payload) - _FOOTER_BYTES
    if end < 0:
        raise PayloadError(WRONG_FOOTER)
    if not relaxed and not _is_known_version(payload_version(payload)):
        raise PayloadError(WRONG_FOOTER)
    if verify and not _has_right_checksum(payload):
        raise PayloadError(WRONG_FOOTER)
    return end


def _is_known_version(version: int) -> bool:
    """Return whether hashslot can read the RDB `version`, which is Redis's or Valkey's."""
    return version <= (NEWEST_VALKEY if version >= RDB_VERSION_VALKEY else NEWEST_REDIS)


def _has_right_checksum(payload: bytes) -> bool:
    """Return whether `payload` ends in the checksum of its other bytes. The checksum of the whole is then 0."""
    return not crc64(payload)
