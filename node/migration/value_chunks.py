"""Send a value to another hashslot node as its DUMP payload, in RESTORE-CHUNK commands, and decode it there. No I/O.

Until the last chunk, the key on the target is a string of the bytes received so far, which clients cannot see because its
slot is being imported. So a snapshot, full sync or AOF rewrite that starts in the middle of a value includes its beginning,
and an aborted import deletes it like any key. The partly decoded value is only a cache of that string: a node that lacks
it, after a restart or a full sync, decodes the string again.
"""

from collections.abc import Callable, Iterator
from functools import partial
from sys import getsizeof
from typing import Any

from hashslot.node.binary.errors import PayloadError
from hashslot.node.keyspace.database import Database, Value
from hashslot.node.persistence.encodings.base import transform_chunks
from hashslot.node.persistence.options import RDB_VERSION_FIELD_EXPIRY, SaveOptions
from hashslot.node.persistence.payload import PayloadDecoder, dump_chunks
from hashslot.node.protocol.resp import encode_request

CHUNK_BYTES = 4 * 1024
"""The most bytes of a payload in one command. Decoding them takes a few milliseconds for the slowest types."""
_CATCH_UP_FACTOR = 3
"""A decoder that is behind decodes this many chunks for each that arrives."""
_OPTIONS = SaveOptions(compress=False, version=RDB_VERSION_FIELD_EXPIRY)
"""Without compression, the size of a chunk limits the work of decoding it."""


def encode_as_chunks(key: bytes, value: Value, expire_ms: int | None) -> Iterator[bytes]:
    """Return an iterator over the RESTORE-CHUNK requests that create `key` with `value` and its expiry time.

    `value` must not change during iteration, unless the result is a `ValueChunks` that has been detached.
    """
    return transform_chunks(dump_chunks(value, _OPTIONS), partial(_encode_requests, key, expire_ms))


def _encode_requests(key: bytes, expire_ms: int | None, payload: Iterator[bytes]) -> Iterator[bytes]:
    """Yield the RESTORE-CHUNK requests that send `payload`, the serialized value of `key`, in pieces.

    An empty piece of `payload` is passed on as b"", so that the caller can serve other clients.
    """
    unsent, offset = bytearray(), 0
    for piece in payload:
        if not piece:
            yield b""
        unsent += piece
        while len(unsent) > CHUNK_BYTES:
            chunk = bytes(unsent[:CHUNK_BYTES])
            del unsent[: len(chunk)]
            yield encode_request([b"RESTORE-CHUNK", key, b"%d" % offset, chunk])
            offset += len(chunk)
    yield encode_request([b"RESTORE-CHUNK", key, b"%d" % offset, bytes(unsent), b"LAST", b"%d" % (expire_ms or 0)])


class PartialValues:
    """The values that this node has begun to decode, by key.

    `free` releases abandoned ones incrementally. `exempt` receives each change in the size of their payloads, which must
    not count toward `maxmemory`: a value that fits would otherwise evict keys while it is held twice.
    """

    def __init__(self, free: Callable[[list[Any]], None], exempt: Callable[[int], None]) -> None:
        self._free, self._exempt = free, exempt
        self._payload_sizes: dict[bytes, int] = {}
        self._decoders: dict[bytes, PayloadDecoder] = {}

    def __len__(self) -> int:
        return len(self._decoders)

    def decode(self, key: bytes, received: bytearray, *, is_complete: bool) -> object:
        """Decode more of `received`, the payload of `key` so far. Return the value if `is_complete`, and otherwise None.

        Raises: PayloadError if the payload is invalid.
        """
        decoder = self._decoders.get(key)
        if decoder is None:
            decoder = self._decoders[key] = PayloadDecoder()
        start, size = len(decoder), getsizeof(received)
        if change := size - self._payload_sizes.get(key, 0):
            self._payload_sizes[key] = size
            self._exempt(change)
        try:
            decoder.feed(received[start : None if is_complete else start + _CATCH_UP_FACTOR * CHUNK_BYTES])
            value = decoder.finish() if is_complete else None
        except PayloadError:
            self.discard(key)
            raise
        if is_complete:
            del self._decoders[key]
            self._exempt(-self._payload_sizes.pop(key))
        return value

    def discard(self, key: bytes) -> None:
        """Drop the value of `key` that has been partly received with RESTORE-CHUNK, if there is one."""
        if key in self._decoders:
            self._free([self._decoders.pop(key)])
            self._exempt(-self._payload_sizes.pop(key))

    def discard_deleted(self, database: Database) -> None:
        """Drop the partly received values whose keys are no longer in `database`, as after a failed slot import."""
        for key in [key for key in self._decoders if key not in database.get_mapping(key)]:
            self.discard(key)

    def clear(self) -> None:
        """Discard all values that have been partly received with RESTORE-CHUNK, because the dataset is being replaced."""
        for key in list(self._decoders):
            self.discard(key)
