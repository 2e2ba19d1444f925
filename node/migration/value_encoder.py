"""Encode a key as the requests that an atomic slot migration sends for it, according to what the target supports. No I/O."""

from collections.abc import Iterator

from msgspec import Struct

from hashslot.node.keyspace.database import Value
from hashslot.node.migration.value_chunks import encode_as_chunks
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.payload import dump_chunks
from hashslot.node.protocol.resp import encode_request
from hashslot.node.types import VALUE_TYPES, RdbUse, is_large
from hashslot.node.types.rebuild import Recipient


class TargetFeatures(Struct):
    """The features of a migration's target, as the handshake has revealed them."""

    accepts_chunks: bool = False
    """It and its replicas have RESTORE-CHUNK."""
    has_producers: bool = True
    """It has idempotent stream producers. Assumed unless it is Valkey, so that their state is not left out in error."""
    accepts_unindexed: bool = False
    """It has CLUSTER SYNCSLOTS UNINDEXED."""


class ValueEncoder:
    """Encodes keys for one target."""

    def __init__(self, features: TargetFeatures) -> None:
        options = SaveOptions(legacy_values=features.has_producers)  # That also selects the newer RDB types for streams.
        self._accepts_chunks = features.accepts_chunks
        self._recipient = Recipient(lambda value: dump_chunks(value, options), features.has_producers)

    def encode(self, key: bytes, value: Value, expire_ms: int | None) -> Iterator[bytes]:
        """Return the requests that create `key` on a server that lacks it. b"" only signals that some work was done.

        `value` must not change during iteration, unless the result is a `ValueChunks` that has been detached.
        """
        use = VALUE_TYPES[type(value)].migrates_as_rdb
        if self._accepts_chunks and (use is RdbUse.ALWAYS or (use is RdbUse.IF_LARGE and is_large(value))):
            return encode_as_chunks(key, value, expire_ms)
        return self._encode_as_commands(key, value, expire_ms)

    def _encode_as_commands(self, key: bytes, value: Value, expire_ms: int | None) -> Iterator[bytes]:
        """Yield the encoded commands, such as SET or RPUSH, that recreate `key` with its `value` and expiry time."""
        for args in VALUE_TYPES[type(value)].rebuild(key, value, self._recipient):
            if expire_ms is not None and args[:1] == [b"SET"]:  # This halves the requests for a typical cache.
                args += (b"PXAT", b"%d" % expire_ms)
                expire_ms = None
            yield encode_request(args) if args else b""
        if expire_ms is not None:
            yield encode_request([b"PEXPIREAT", key, b"%d" % expire_ms])
