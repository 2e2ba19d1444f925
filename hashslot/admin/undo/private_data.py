"""A few keys in a private node, which runs logged writes as a replica would. No I/O."""

import asyncio
import time
from collections import Counter
from itertools import batched
from typing import Any, NamedTuple

from hashslot.admin.backup.comparison import iter_digests
from hashslot.admin.backup.replay import create_private_node
from hashslot.admin.restoring.payloads import (
    FIELD_EXPIRY_TAGS,
    decode_value,
    list_piece_requests,
    list_rebuild_requests,
    read_module_name,
)
from hashslot.node.persistence.payload import unwrap_encoded_value, wrap_encoded_value
from hashslot.node.persistence.raw_values import RawValue
from hashslot.node.persistence.records import KeyRecord
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args
from hashslot.node.text.terminal import format_arguments
from hashslot.node.types.hash import Hash
from hashslot.node.types.rebuild.stream import rebuild_group
from hashslot.node.types.series.time_series import TimeSeries
from hashslot.node.types.streams.ids import format_id
from hashslot.node.types.streams.stream import Stream

_DESCRIPTION_LENGTH = 50
_TIME_SERIES = "TSDB-TYPE"
_ARGUMENTS_PER_ELEMENT = {b"HSET": 2, b"ZADD": 2, b"SADD": 1, b"RPUSH": 1, b"SET": 1}


class DumpedKey(NamedTuple):
    """A key's DUMP payload, which is empty if it does not exist, and its expiry time or 0."""

    payload: bytes
    expiry_ms: int

    def is_equivalent(self, other: DumpedKey) -> bool:
        """Return whether a client would now find the same in both states, however they are encoded."""
        if self == other:
            return True
        now_ms, (payload, expiry_ms) = time.time_ns() // 1_000_000, self if self.payload else other
        if not (self.payload and other.payload) and payload[0] not in FIELD_EXPIRY_TAGS:
            return 0 < expiry_ms <= now_ms
        return self._compute_digest(now_ms) == other._compute_digest(now_ms)

    def _compute_digest(self, now_ms: int) -> object:
        """Return a value that stands for the state, or None if the key does not exist at `now_ms`."""
        if not self.payload or 0 < self.expiry_ms <= now_ms:
            return None
        encoded = unwrap_encoded_value(self.payload)
        if isinstance(decode_value(encoded), Stream):  # Its payload also has the times at which consumers have polled.
            return self.expiry_ms, self._count_elements()
        return next(iter_digests([KeyRecord(0, b"", RawValue(encoded, 0), self.expiry_ms or None)], now_ms), None)

    def describe(self, other: DumpedKey) -> str:
        """Return a short text with what the key has in this state, and lacks in the `other`."""
        own = self._count_elements() - other._count_elements()
        text = format_arguments([argument for element in own for argument in element]) or "-"
        text = text if len(text) <= _DESCRIPTION_LENGTH else f"{text[:_DESCRIPTION_LENGTH]}..."
        if self.expiry_ms != other.expiry_ms:
            ttl = f"TTL {self.expiry_ms / 1000 - time.time():,.0f} s" if self.expiry_ms else "no TTL"
            text = f"{text}, {ttl}" if own else ttl
        return text if self.payload else "(no key)"

    def _count_elements(self) -> Counter[tuple[bytes, ...]]:
        """Return the key's fields, members, elements or entries, or else the commands that create it."""
        elements, encoded = Counter[tuple[bytes, ...]](), unwrap_encoded_value(self.payload)
        if encoded and isinstance(stream := decode_value(encoded), Stream):
            elements.update((format_id(entry_id), *texts) for entry_id, texts in stream.entries())
            elements[b"last", format_id(stream.last_id)] = 1
            for name, group in stream.groups.items():
                elements.update(map(tuple, rebuild_group(b"", name, group)))
            return elements
        for name, _, *arguments in list_rebuild_requests(b"", encoded) if encoded else ():
            if name == b"RESTORE":
                name, arguments = b"%d" % len(encoded), [b"bytes"]
            step = _ARGUMENTS_PER_ELEMENT.get(name)
            elements.update(batched(arguments, step, strict=False) if step else [(name, *arguments)])
        return elements


MISSING = DumpedKey(b"", 0)


class PrivateData:
    """The keys of a node in this process. Nothing expires in it unless a command deletes it.

    A key is decoded only when a request names it. Most keys of a flush are only passed on.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        """Create the node. It needs an open `loop`, which must not run."""
        self._node = create_private_node(loop)
        self._client = self._node.new_client()
        self._client.mark_as_primary()
        self._peek = self._client.database.data.peek
        self._dumped: dict[bytes, DumpedKey] = {}
        """The keys that are not in the node yet."""

    def run(self, args: Args) -> Any:
        """Run the request `args`, and return its reply or its `CommandError`."""
        self._decode(args)
        executor = self._node.executor
        try:
            command = self._node.commands.resolve(args)
            executor.bind_context(self._client, command, args, 0)
            return executor.call(command, args)
        except CommandError as error:
            return error

    def run_at(self, args: Args, time_ms: int) -> bool:
        """Run the request `args` as if it were the Unix time `time_ms`, and return whether it has changed data."""
        self._decode(args)  # Later, that would count as a change.
        context, saver = self._node.context, self._node.rdb_saver
        now_ms, context.now_ms, changes = context.now_ms, time_ms, saver.unsaved_changes
        self.run(args)
        context.now_ms = now_ms
        return saver.unsaved_changes != changes

    def encode(self, reply: Any) -> bytes:
        """Return a `reply` of `run` in RESP."""
        return self._client.encode(reply)

    def store(self, key: bytes, state: DumpedKey) -> None:
        """Give `key` the `state`."""
        if self._dumped.pop(key, None) is None and self._peek(key)[0] is not None:
            self.run([b"DEL", key])
        if payload := state.payload:
            self._dumped[key] = state
            if payload[0] in FIELD_EXPIRY_TAGS or read_module_name(payload) == _TIME_SERIES:
                self._decode([key])  # These are inspected, and written, without a request that names them.

    def _decode(self, args: Args) -> None:
        """Move the keys among `args` from `_dumped` to the node."""
        for key in args:
            if state := self._dumped.pop(key, None):
                self.run([b"RESTORE", key, b"%d" % state.expiry_ms, state.payload, b"ABSTTL"])

    def load(self, record: KeyRecord) -> None:
        """Store a key of an RDB file, or add a piece of it."""
        value, key = record.value, record.key
        assert isinstance(value, RawValue)
        if value.is_first and value.is_last:
            self.store(key, DumpedKey(wrap_encoded_value(value.encoded), record.expire_ms or 0))
            return
        for request in list_piece_requests(key, value.encoded):
            self.run(request)
        if record.expire_ms is not None:
            self.run([b"PEXPIREAT", key, b"%d" % record.expire_ms])

    def get_value(self, key: bytes) -> object:
        """Return the value of `key`, or None."""
        self._decode([key])
        return self._peek(key)[0]

    def has(self, key: bytes) -> bool:
        """Return whether `key` exists."""
        return key in self._dumped or self._peek(key)[0] is not None

    def read(self, key: bytes) -> DumpedKey:
        """Return the state of `key`."""
        if state := self._dumped.get(key):
            return state
        value, expiry_ms, _ = self._peek(key)
        return MISSING if value is None else DumpedKey(bytes(self.run([b"DUMP", key])), expiry_ms or 0)

    def list_expiring(self, key: bytes, before_ms: int) -> dict[bytes | None, int]:
        """Return the expiry times before `before_ms` of the fields of `key`, and under None that of the key itself."""
        if state := self._dumped.get(key):
            return {None: state.expiry_ms} if 0 < state.expiry_ms < before_ms else {}
        value, expiry_ms, _ = self._peek(key)
        times: dict[bytes | None, int] = {None: expiry_ms} if expiry_ms is not None and expiry_ms < before_ms else {}
        if type(value) is Hash and value.expiries and (value.expiries.find_next_expiry_ms() or before_ms) < before_ms:
            times.update((field, time_ms) for field, time_ms in value.expiries.by_field.items() if time_ms < before_ms)
        return times

    def delete(self, key: bytes, field: bytes | None) -> None:
        """Delete `field` of the hash at `key`, or with None the whole key."""
        self.run([b"DEL", key] if field is None else [b"HDEL", key, field])

    def has_compaction_rule(self, key: bytes) -> bool:
        """Return whether `key` is a time series that writes to another, or is written by one. That is not logged."""
        value = self._peek(key)[0]
        return isinstance(value, TimeSeries) and bool(value.rules or value.source)
