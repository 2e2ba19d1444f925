"""Find a DUMP payload of each value that its owner accepts, without writing anything. Performs I/O.

A server's version does not tell which types and modules it has. So the first value of each encoding is offered with
RESTORE and an expiry time in the past: the server decodes it, and stores nothing. A value in an encoding that the server
rejects is converted, unless that would lose data. Only a rejected RDB version decides for other values too, because
a server gives the same error for an unknown type and for one bad value.
"""

import hashlib
import re
from collections import defaultdict
from collections.abc import Iterator
from itertools import chain, count

from hashslot.admin.remote.connection import AdminConnection, AdminError, ErrorReply
from hashslot.admin.remote.primaries import Primaries
from hashslot.admin.restoring.listpacks import ENTRY_BYTES, would_crash
from hashslot.client.replies import parse_info_fields
from hashslot.cluster.slots import key_slot
from hashslot.formats.quantities import format_bytes
from hashslot.health.observed import get_server_name
from hashslot.node.binary.errors import PayloadError
from hashslot.node.binary.primitives import RdbCursor
from hashslot.node.persistence.encodings import hashes
from hashslot.node.persistence.encodings.modules import TAG_MODULE_2, decode_type_id
from hashslot.node.persistence.encodings.strings import TAG_STRING
from hashslot.node.persistence.options import (
    RDB_VERSION_FIELD_EXPIRY,
    RDB_VERSION_OLDEST_WRITTEN,
    RDB_VERSION_VALKEY,
    SaveOptions,
)
from hashslot.node.persistence.payload import (
    BAD_DATA,
    MAX_STRING,
    WRONG_FOOTER,
    dump,
    dump_chunks,
    restore,
    wrap_encoded_value,
)
from hashslot.node.persistence.raw_values import describe_stand_in
from hashslot.node.types import VALUE_TYPES
from hashslot.node.types.hash import Hash
from hashslot.node.types.rebuild import Recipient

FIELD_EXPIRY_TAGS = frozenset((hashes.TAG_HASH_VALKEY, hashes.TAG_HASH_EXPIRING, hashes.TAG_HASH_LISTPACK_EX))
PLAIN_BYTES = ENTRY_BYTES[0]
"""A server that accepts an encoding accepts all its values below this size."""
_ALWAYS_ACCEPTED_BYTES = 1_000_000
"""No server can be configured to refuse a request for a value of this size."""
_MODULE_PREFIX_BYTES = 10
"""The type tag and the ID of a module type."""
_VERSION_IN_FOOTER = slice(-10, -8)
_SIZE_SETTINGS = ("proto-max-bulk-len", "client-query-buffer-limit")
SLOT_KEY_PREFIX = b"hashslot:probe:"

_hash_tags: dict[int, int] = {}
_untried_tags = count()


class UnsupportedKeyError(Exception):
    """A key's owner cannot store it. The message is the reason."""


def build_refusal(server: AdminConnection, command: str, error: ErrorReply) -> AdminError:
    """Return the error for a `command` that `server` has refused. It leaves out the arguments, which hold data."""
    return AdminError(f"{server.host} refused {command} ({error.text}); remove the cause, and run this command again")


def is_payload_rejection(error: ErrorReply) -> bool:
    """Return whether `error` says that the server cannot decode the payload of a RESTORE."""
    return WRONG_FOOTER in error.text or BAD_DATA in error.text


def build_scratch_key(key: bytes) -> bytes:
    """Return the name of a temporary key for restoring `key`. It has the same slot, and is the same in each run."""
    return b"hashslot:restoring:{%d}%b" % (_find_hash_tag(key_slot(key)), hashlib.sha256(key).hexdigest()[:16].encode())


def build_slot_key(slot: int) -> bytes:
    """Return the name of a key in `slot` that exists at most for a moment."""
    return b"%b{%d}" % (SLOT_KEY_PREFIX, _find_hash_tag(slot))


def _find_hash_tag(slot: int) -> int:
    """Return the lowest number whose digits hash to `slot`."""
    while slot not in _hash_tags:
        number = next(_untried_tags)
        _hash_tags.setdefault(key_slot(b"%d" % number), number)
    return _hash_tags[slot]


def decode_value(encoded: bytes) -> object:
    """Decode the RDB-encoded value `encoded`. Raises: UnsupportedKeyError if hashslot cannot read it."""
    try:
        return restore(wrap_encoded_value(encoded), len(encoded) + MAX_STRING, verify=False)
    except PayloadError as error:
        raise UnsupportedKeyError(f"its value cannot be read: {error.__cause__ or error}") from None


def list_rebuild_requests(key: bytes, encoded: bytes) -> list[list[bytes]]:
    """Return the ordinary commands that add the value `encoded` to `key`. Raises: UnsupportedKeyError."""
    value = decode_value(encoded)
    return list(filter(None, VALUE_TYPES[type(value)].rebuild(key, value, Recipient(dump_chunks, has_producers=False))))


def list_piece_requests(key: bytes, encoded: bytes) -> list[list[bytes]]:
    """Return the commands that add `encoded`, a piece of a large value, to `key`. Raises: UnsupportedKeyError."""
    requests = list_rebuild_requests(key, encoded)
    if encoded[0] == TAG_STRING:
        requests[0][0] = b"APPEND"
    return requests


def read_module_name(encoded: bytes) -> str:
    """Return the module type name of the RDB-encoded value `encoded`, or "" if it has one of Redis's core types."""
    if encoded[0] != TAG_MODULE_2:
        return ""
    return decode_type_id(RdbCursor(encoded[1:_MODULE_PREFIX_BYTES]).read_length())[0]


def find_last_field_expiry_ms(encoded: bytes) -> int | None:
    """Return when the last field of the hash that is `encoded` expires, or None if some field never does.

    Raises: UnsupportedKeyError if it cannot be read.
    """
    value = decode_value(encoded)
    if isinstance(value, Hash) and value.expiries is not None and len(value.expiries.by_field) == len(value):
        return max(value.expiries.by_field.values())
    return None


def convert_value(encoded: bytes) -> Iterator[bytes]:
    """Yield DUMP payloads of the value `encoded` in RDB versions that keep all its data. Yields none if it is unreadable."""
    try:
        value = decode_value(encoded)
    except UnsupportedKeyError:
        return
    has_field_expiry = isinstance(value, Hash) and value.expiries is not None
    for version in (RDB_VERSION_FIELD_EXPIRY, RDB_VERSION_VALKEY if has_field_expiry else RDB_VERSION_OLDEST_WRITTEN):
        yield dump(value, SaveOptions(version=version))


def get_encoding(payload: bytes) -> bytes:
    """Return the bytes of `payload` that identify its type, its encoding and its RDB version."""
    return payload[: _MODULE_PREFIX_BYTES if payload[0] == TAG_MODULE_2 else 1] + payload[_VERSION_IN_FOOTER]


class PayloadChooser:
    """Remembers which encodings each of the `primaries` accepts.

    `plain_tags` has each server's type tags for which `wrap_encoded_value` alone is known to give the right payload, up to
    `PLAIN_BYTES`. With it, a caller can skip `choose` for most keys.
    """

    def __init__(self, primaries: Primaries) -> None:
        self._primaries = primaries
        self.plain_tags: defaultdict[AdminConnection | None, set[int]] = defaultdict(set)
        self._verdicts: dict[tuple[AdminConnection, bytes], bool] = {}
        self._size_limits: dict[AdminConnection, int] = {}
        self._versions: dict[AdminConnection, str] = {}

    def choose(self, key: bytes, encoded: bytes, size: int) -> bytes:
        """Convert the RDB-encoded value `encoded` to a RESTORE payload that the server owning `key` accepts.

        `size` is as in `RawValue`.

        Raises: UnsupportedKeyError if there is none, or AdminError if the owner fails or refuses all writes.
        """
        if description := describe_stand_in(encoded):
            raise UnsupportedKeyError(description)
        owner, tag = self._primaries.find_owner(key), encoded[0]
        payload, reason = wrap_encoded_value(encoded), ""
        for candidate in chain([payload], (each for each in convert_value(encoded) if each != payload)):
            self._require_size(owner, key, candidate)
            if size >= PLAIN_BYTES and would_crash(candidate, version := self._read_version(owner)):
                reason = f"is {version}, and would crash on the length of one of its elements: upgrade that server"
            elif self._accepts(owner, key, candidate):
                if candidate is payload and tag != TAG_MODULE_2 and tag not in FIELD_EXPIRY_TAGS:
                    self.plain_tags[owner].add(tag)
                return candidate
        raise UnsupportedKeyError(f"{owner.host} {reason or self._explain_rejection(owner, payload)}")

    def _explain_rejection(self, owner: AdminConnection, payload: bytes) -> str:
        """Return why `owner` takes `payload` in no form, as the predicate of a sentence."""
        tag = payload[0]
        if tag in FIELD_EXPIRY_TAGS:
            return "does not support the TTLs of its fields"
        if tag == TAG_MODULE_2:
            return f"does not support its type ({read_module_name(payload)})"
        if re.match(r"redis [1-6]\.", version := self._read_version(owner)):
            return f"is {version.capitalize()}, and this value needs at least Redis 7.0"
        if (owner, get_encoding(payload)) in self._verdicts:
            return f"does not support its type (RDB {tag})"
        return f"cannot read its value (RDB type {tag})"

    def _read_version(self, owner: AdminConnection) -> str:
        """Return the program and version of `owner`, such as "valkey 9.1.0"."""
        if owner not in self._versions:
            fields = parse_info_fields(owner.execute("INFO", "server"))
            self._versions[owner] = f"{get_server_name(fields)} {fields.get(f'{get_server_name(fields)}_version', '')}"
        return self._versions[owner]

    def _accepts(self, owner: AdminConnection, key: bytes, payload: bytes) -> bool:
        """Return whether `owner` can decode `payload`, the DUMP payload for `key`.

        The server is asked with a RESTORE that stores nothing, until it accepts the encoding or rejects its RDB version.
        """
        encoding = owner, get_encoding(payload)
        if encoding not in self._verdicts:
            try:
                self._primaries.execute_for_key(key, "RESTORE", build_scratch_key(key) + b":probe", 1, payload, "ABSTTL")
                self._verdicts[encoding] = True
            except ErrorReply as error:
                if not is_payload_rejection(error):
                    raise build_refusal(owner, "RESTORE", error) from None
                if WRONG_FOOTER not in error.text:
                    return False
                self._verdicts[encoding] = False
        return self._verdicts[encoding]

    def _require_size(self, owner: AdminConnection, key: bytes, value: bytes) -> None:
        """Raise UnsupportedKeyError if a request for `key` and `value` is too large for `owner`."""
        if len(value) <= _ALWAYS_ACCEPTED_BYTES:
            return
        if owner not in self._size_limits:
            replies = owner.execute_many([("CONFIG", "GET", name) for name in _SIZE_SETTINGS])
            limits = [int(reply[1]) for reply in replies if isinstance(reply, list) and reply]
            self._size_limits[owner] = min(limits, default=MAX_STRING)
        if len(key) + len(value) + 1024 > self._size_limits[owner]:
            raise UnsupportedKeyError(
                f"it needs one command of {format_bytes(len(value))}: raise {' and '.join(_SIZE_SETTINGS)} on {owner.host}"
            )
