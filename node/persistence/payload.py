"""DUMP and RESTORE: one value as a type tag, its bytes, an RDB version (2 bytes) and a CRC-64 (8), little-endian.

A server refuses a payload whose version is above its own, so the version written is the lowest that the value's
encoding needs, not that of this program. What has a newer encoding can be written in an older one for those who know no
other (`other_version`); hashes with fields that expire have two, Redis 7.4's and Valkey 9's, of which each reads its own.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from hashslot.node.persistence.crc64 import crc64
from hashslot.node.persistence.encodings import (
    CHUNKED_SAVERS,
    LOADERS,
    SAVERS,
    VALKEY_LOADERS,
    describe_unsupported_type,
    min_rdb_version,
)
from hashslot.node.persistence.encodings.arrays import TAG_ARRAY
from hashslot.node.persistence.encodings.modules import TAG_MODULE_2
from hashslot.node.persistence.errors import NeedMoreData, PayloadError, RdbError
from hashslot.node.persistence.options import (
    DEFAULT_OPTIONS,
    RDB_VERSION_FIELD_EXPIRY,
    RDB_VERSION_OLDEST_WRITTEN,
    RDB_VERSION_VALKEY,
    SaveOptions,
)
from hashslot.node.persistence.primitives import RdbCursor, encode_string
from hashslot.node.persistence.rdb import (
    FUNCTION,
    FUNCTION_PRE_RELEASE,
    KEY_METADATA,
    NEWEST_REDIS,
    NEWEST_VALKEY,
    skip_key_metadata,
)

WRONG_FOOTER = "DUMP payload version or checksum are wrong"
BAD_DATA = "Bad data format"

MAX_STRING = 512 * 1024 * 1024
"""Longest string in a payload, Redis's `proto-max-bulk-len`: what a compressed string may grow to."""

_FOOTER_BYTES = 10


def dump(value: object, options: SaveOptions = DEFAULT_OPTIONS) -> bytes:
    """The payload of `value`. Errors: TypeError if values of its class are never saved."""
    saver = SAVERS.get(type(value))
    if saver is None:
        raise TypeError(f"no RDB encoding for {type(value).__name__}")
    tag, body = saver(value, options)
    return _append_footer(tag + body, min_rdb_version(tag[0]))


def _append_footer(body: bytes, version: int) -> bytes:
    sealed = body + version.to_bytes(2, "little")
    return sealed + crc64(sealed).to_bytes(8, "little")


def fallback_rdb_version(tag: int) -> int | None:
    """The RDB version in which to write a value that a server refused as type `tag`; None when there is no other."""
    if min_rdb_version(tag) == RDB_VERSION_VALKEY:
        return RDB_VERSION_FIELD_EXPIRY
    if min_rdb_version(tag) == RDB_VERSION_FIELD_EXPIRY:
        return RDB_VERSION_VALKEY
    return RDB_VERSION_OLDEST_WRITTEN if min_rdb_version(tag) > RDB_VERSION_OLDEST_WRITTEN else None


def downgrade_payload(payload: bytes, value: object, options: SaveOptions = DEFAULT_OPTIONS) -> bytes:
    """A payload, of this value, as Redis 7.0 reads it: replicas of any kind do. Fields of hashes do not expire in it; values
    of modules' types, and arrays, stay as they are."""
    if payload_version(payload) <= RDB_VERSION_OLDEST_WRITTEN or payload[0] in (TAG_MODULE_2, TAG_ARRAY):
        return payload
    if min_rdb_version(payload[0]) <= RDB_VERSION_OLDEST_WRITTEN:
        return _append_footer(payload[:-_FOOTER_BYTES], RDB_VERSION_OLDEST_WRITTEN)
    return dump(value, replace(options, version=RDB_VERSION_OLDEST_WRITTEN))


def dump_functions(codes: Iterable[bytes], options: SaveOptions = DEFAULT_OPTIONS) -> bytes:
    """The payload of FUNCTION DUMP: libraries as a file has them."""
    body = b"".join(bytes((FUNCTION,)) + encode_string(code, options.compress) for code in codes)
    return _append_footer(body, RDB_VERSION_OLDEST_WRITTEN)


def restore_functions(payload: bytes) -> list[bytes]:
    """The code of the libraries in a payload of FUNCTION DUMP. PayloadError with Redis's texts."""
    end = _verify_footer(payload)
    cursor, codes = RdbCursor(payload, end, MAX_STRING), []
    try:
        while cursor.pos < end:
            code = cursor.read_byte()
            if code != FUNCTION:
                old = code == FUNCTION_PRE_RELEASE
                raise PayloadError("Pre-release function format not supported" if old else "given type is not a function")
            codes.append(cursor.read_string())
    except (RdbError, NeedMoreData) as error:
        raise PayloadError("Failed loading functions payload: it is damaged") from error
    return codes


def payload_version(payload: bytes) -> int:
    """The RDB version that a payload names."""
    return int.from_bytes(payload[-_FOOTER_BYTES : 2 - _FOOTER_BYTES], "little")


def dump_chunks(value: object, options: SaveOptions = DEFAULT_OPTIONS) -> Iterator[bytes]:
    """The payload of `value` in pieces of some tens of kilobytes, so that a big value is not written in one go between
    two commands. It must not change until the last piece was taken. Errors: TypeError as `dump`."""
    saver = CHUNKED_SAVERS.get(type(value))
    if saver is None:
        yield dump(value, options)
        return
    crc = version = 0
    for piece in saver(value, options):
        if piece:  # The others say that some of the work is done.
            version = version or min_rdb_version(piece[0])
            crc = crc64(piece, crc)
        yield piece
    footer = version.to_bytes(2, "little")
    yield footer + crc64(footer, crc).to_bytes(8, "little")


def restore(payload: bytes, max_string: int = MAX_STRING, relaxed: bool = False) -> object:
    """The value in `payload`. relaxed: take versions that are newer than those that are known (`rdb-version-check`).

    Errors: PayloadError with Redis's two texts; where the type is known and can not be read, its name follows. Unlike
    Redis, which reads on into the footer and ignores what follows the value, a payload must be used up exactly.
    """
    end = _verify_footer(payload, relaxed)
    if end < 1:
        raise PayloadError(WRONG_FOOTER)
    of_valkey = payload_version(payload) >= RDB_VERSION_VALKEY
    cursor = RdbCursor(payload, end, max_string)
    try:
        tag = cursor.read_byte()
        if tag == KEY_METADATA and not of_valkey:
            skip_key_metadata(cursor)
            tag = cursor.read_byte()
        loader = (VALKEY_LOADERS if of_valkey else LOADERS)[tag]
        if loader is None:
            known = describe_unsupported_type(tag, of_valkey)
            raise PayloadError(f"{BAD_DATA}: {known}" if known else BAD_DATA)
        value = loader(cursor)
    except (RdbError, NeedMoreData) as error:
        raise PayloadError(BAD_DATA) from error
    if cursor.pos != end:
        raise PayloadError(BAD_DATA)
    return value


def _verify_footer(payload: bytes, relaxed: bool = False) -> int:
    """Where the footer of a payload begins, if that is right."""
    end = len(payload) - _FOOTER_BYTES
    if end < 0:
        raise PayloadError(WRONG_FOOTER)
    version = payload_version(payload)
    if version > (NEWEST_VALKEY if version >= RDB_VERSION_VALKEY else NEWEST_REDIS) and not relaxed:
        raise PayloadError(WRONG_FOOTER)
    if crc64(payload[: end + 2]) != int.from_bytes(payload[end + 2 :], "little"):
        raise PayloadError(WRONG_FOOTER)
    return end
