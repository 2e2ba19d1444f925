"""A stream node: up to `stream-node-max-entries` entries, stored in the bytes of Redis's listpack for that node.

Approximate trimming removes whole nodes and DUMP exposes them, so their boundaries must match Redis's. The layout
(`t_stream.c`) starts with a master entry: the live count, the deleted count, the number of fields, the fields, and 0.
Each entry follows with its flags, its ms and sequence relative to the node's first ID, its fields and values (only
values if the fields equal the master entry's), and its number of listpack elements.

`body` holds the entries. `head` holds the master entry without its two counters, which change and are stored as
attributes.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable
from operator import lt

from hashslot.node.binary.errors import RdbError
from hashslot.node.binary.listpack import (
    SHORT_HEADS,
    SHORT_MAX,
    SHORT_TAILS,
    backlen_size,
    decode,
    encode_entry,
    encode_int_entry,
)
from hashslot.node.native.boundary import shared_constant
from hashslot.node.types.streams.ids import MS_SHIFT, SEQUENCE_MASK

Render = Callable[[int, list[bytes]], bytes]
"""Formats an entry for a reply, given its ID and its alternating fields and values. The result is never empty."""

DELETED = shared_constant("STREAM_ENTRY_DELETED", 1)
SAME_FIELDS = shared_constant("STREAM_ENTRY_SAME_FIELDS", 2)

_INTS_MAX = 1024
_INTS = [encode_int_entry(number) for number in range(_INTS_MAX)]
_ENTRY_HEADS = [b"\x02\x01\x00\x01" + entry for entry in _INTS[: shared_constant("ENTRY_HEADS", 128)]]
"""The leading bytes of an entry that has the node's fields and millisecond, indexed by sequence offset."""
_SHORT_TAILS = [tail + b"\x04\x01" for tail in SHORT_TAILS]
"""The bytes after the value of a single-field entry, indexed by the value's length."""
_ABOVE_NUMBERS = b":"
"""A string that sorts after this cannot be a number."""
_LISTPACK_OVERHEAD = 7
"""The size of a listpack's header and terminator."""
_SMALL_NODE_OVERHEAD = _LISTPACK_OVERHEAD + 4
"""The listpack overhead plus both counters, while they are below 128."""
_SIGN = 1 << 63


def _to_signed(difference: int) -> int:
    """Wrap the difference of two unsigned 64-bit numbers to a signed 64-bit integer, as C does."""
    return ((difference + _SIGN) & SEQUENCE_MASK) - _SIGN


def read_int(data: bytes | bytearray, pos: int) -> tuple[int, int]:
    """Decode the listpack integer at offset `pos`. Return it and the offset of the next element.

    Raises: RdbError if the element is a string.
    """
    head = data[pos]
    if head < 128:
        return head, pos + 2
    if 0xC0 <= head < 0xE0:
        number = (head & 31) << 8 | data[pos + 1]
        return number - 8192 if number > 4095 else number, pos + 3
    size = {0xF1: 2, 0xF2: 3, 0xF3: 4, 0xF4: 8}.get(head)
    if size is None:
        raise RdbError("stream: expected an integer in a node")
    return int.from_bytes(data[pos + 1 : pos + 1 + size], "little", signed=True), pos + 2 + size


def read_text(data: bytes, pos: int) -> tuple[bytes, int]:
    """Decode the listpack element at offset `pos` as bytes. Return it and the offset of the next element."""
    head = data[pos]
    if head < 128:
        return b"%d" % head, pos + 2
    if head < 0xC0:
        stop = pos + 1 + (head & 63)
        return data[pos + 1 : stop], stop + 1
    if 0xE0 <= head < 0xF0:
        start = pos + 2
        stop = start + ((head & 15) << 8 | data[pos + 1])
        return data[start:stop], stop + backlen_size(stop - pos)
    if head == 0xF0:
        start = pos + 5
        stop = start + int.from_bytes(data[pos + 1 : start], "little")
        return data[start:stop], stop + backlen_size(stop - pos)
    number, stop = read_int(data, pos)
    return b"%d" % number, stop


class StreamNode:
    """One node of a stream.

    Attributes:
        first: the ID of the entry that the node was created with. Entry IDs are stored relative to it.
        fields: the field names of the master entry.
        count: the number of live entries.
        deleted: the number of tombstones.
        offsets: where each entry, live or deleted, starts in `body`.
        generation: the stream's generation when it got this node. An older node may be shared with a snapshot.
    """

    __slots__ = (
        "_entry_head_limit",
        "body",
        "count",
        "deleted",
        "fields",
        "first",
        "generation",
        "head",
        "offsets",
        "rendered",
        "start",
    )

    def __init__(self, first: int, fields: list[bytes], head: bytes = b"") -> None:
        """Create an empty stream node: one listpack of consecutive entries, whose IDs are stored relative to the ID
        `first`.

        `fields` are field names that the node stores once for all entries that have them (Redis's master entry). `head`
        is the listpack encoding of `fields`, or b"" to have it computed.
        """
        self.first = first
        self._entry_head_limit = min(len(_ENTRY_HEADS), SEQUENCE_MASK + 1 - (first & SEQUENCE_MASK))
        """An ID less than this far above `first` has the same millisecond, and its leading bytes are in `_ENTRY_HEADS`."""
        self.fields = fields
        self.head = head or b"%b%b\x00\x01" % (encode_int_entry(len(fields)), b"".join(map(encode_entry, fields)))
        self.generation = 0
        self.count = 0
        self.deleted = 0
        self.start = 0
        """The index of the first live entry, or the number of entries if none is live."""
        self.body = bytearray()
        self.offsets = array("I")
        self.rendered: list[bytes | None] | None = None
        """A cache of each entry's rendered reply, so that many readers decode it only once. b"" marks a deleted entry."""

    @classmethod
    def from_parts(
        cls, first: int, head: bytes, body: bytes, offsets: bytes, previous: StreamNode | None = None
    ) -> StreamNode:
        """Rebuild a stream's listpack node from its serialized parts. The caller must set `count`, `deleted` and `start`.

        `first` is the node's base ID, `head` its encoded shared field names, `body` its encoded entries, and `offsets`
        the raw 32-bit array of each entry's position in `body`. If the node `previous` has the same fields, they share them.
        """
        if previous is not None and previous.head == head:
            node = cls(first, previous.fields, previous.head)
        else:
            fields = []
            size, pos = read_int(head, 0)
            for _ in range(size):
                field, pos = read_text(head, pos)
                fields.append(field)
            node = cls(first, fields, head)
        node.body = bytearray(body)
        node.offsets.frombytes(offsets)
        return node

    def __len__(self) -> int:
        """Return the number of entries, including deleted ones."""
        return len(self.offsets)

    def size(self) -> int:
        """Return the size of the node's listpack in bytes."""
        if len(self.offsets) < 128:
            return _SMALL_NODE_OVERHEAD + len(self.head) + len(self.body)
        return _LISTPACK_OVERHEAD + len(self._encode_counters()) + len(self.head) + len(self.body)

    def _encode_counters(self) -> bytes:
        """Return the node's numbers of live and of deleted entries, encoded as the first two elements of its listpack."""
        return encode_int_entry(self.count) + encode_int_entry(self.deleted)

    def copy(self) -> StreamNode:
        """Return an independent copy."""
        clone = StreamNode(self.first, self.fields, self.head)
        clone.count, clone.deleted, clone.start = self.count, self.deleted, self.start
        clone.body, clone.offsets = self.body[:], self.offsets[:]
        return clone

    def copy_live_entries(self) -> StreamNode:
        """Return a node with only the entries that are not deleted, of which there must be at least one."""
        clone = StreamNode(self.get_id(self.start), self.fields, self.head)
        for entry_id, items in self.entries(0, len(self)):
            clone.append(entry_id, items[::2], items[1::2])
        return clone

    # Writing ------------------------------------------------------------------------------------------------------

    def append(self, entry_id: int, fields: list[bytes], values: list[bytes]) -> None:
        """Encode a stream entry with the ID `entry_id` and these `fields` and `values`, and append it to the node's
        listpack.
        """
        body = self.body
        self.offsets.append(len(body))
        self.count += 1
        if self.rendered is not None:
            self.rendered.append(None)
        delta = entry_id - self.first
        if 0 <= delta < self._entry_head_limit:
            head = _ENTRY_HEADS[delta]
        else:
            first = self.first
            ms = (entry_id >> MS_SHIFT) - (first >> MS_SHIFT)
            sequence = (entry_id & SEQUENCE_MASK) - (first & SEQUENCE_MASK)
            if 0 <= ms < _INTS_MAX and 0 <= sequence < _INTS_MAX:
                head = b"\x02\x01%b%b" % (_INTS[ms], _INTS[sequence])
            else:
                head = b"\x02\x01%b%b" % (encode_int_entry(_to_signed(ms)), encode_int_entry(_to_signed(sequence)))
        if fields == self.fields:
            if len(values) == 1:
                value = values[0]
                size = len(value)
                if size < SHORT_MAX and value > _ABOVE_NUMBERS:
                    body += head
                    body += SHORT_HEADS[size]
                    body += value
                    body += _SHORT_TAILS[size]
                else:
                    body += head + encode_entry(value) + b"\x04\x01"
            else:
                body += b"%b%b%b" % (head, b"".join(map(encode_entry, values)), encode_int_entry(len(values) + 3))
        else:
            parts = [b"\x00\x01", head[2:], encode_int_entry(len(fields))]
            for field, value in zip(fields, values, strict=True):
                parts += (encode_entry(field), encode_entry(value))
            parts.append(encode_int_entry(len(fields) * 2 + 4))
            body += b"".join(parts)

    def mark_deleted(self, index: int) -> None:
        """Mark the live entry at `index` as deleted. Its bytes stay until the node is removed."""
        self.body[self.offsets[index]] |= DELETED
        self.count -= 1
        self.deleted += 1
        if self.rendered is not None:
            self.rendered[index] = b""
        if index == self.start:
            self._skip_deleted()

    def _skip_deleted(self) -> None:
        """Move the node's `start` index forward to the first entry that is not marked as deleted.

        Each deleted entry is passed only once, so trimming one entry at a time is amortized O(1).
        """
        start = self.start
        while start < len(self.offsets) and self.is_deleted(start):
            start += 1
        self.start = start

    # Reading ------------------------------------------------------------------------------------------------------

    def is_deleted(self, index: int) -> bool:
        """Return whether the entry at `index` is marked as deleted. Such an entry stays stored until its node is removed."""
        return bool(self.body[self.offsets[index]] & DELETED)

    def get_id(self, index: int) -> int:
        """Return the ID of the entry at `index`, even if it is deleted."""
        ms, pos = read_int(self.body, self.offsets[index] + 2)
        sequence, _ = read_int(self.body, pos)
        return self._resolve_id(ms, sequence)

    def _resolve_id(self, ms: int, sequence: int) -> int:
        """Return an entry's full ID, given how much its `ms` and `sequence` parts differ from those of
        the node's first ID.
        """
        first = self.first
        ms = (first >> MS_SHIFT) + ms & SEQUENCE_MASK
        return ms << MS_SHIFT | (first & SEQUENCE_MASK) + sequence & SEQUENCE_MASK

    def find_first_at_or_after(self, entry_id: int) -> int:
        """Return the index in this node of the first entry whose ID is at least `entry_id`, or `len(self)` if there is
        none.

        Entries that are marked as deleted count too.
        """
        low, high = 0, len(self.offsets)
        while low < high:
            middle = (low + high) // 2
            if self.get_id(middle) < entry_id:
                low = middle + 1
            else:
                high = middle
        return low

    def entries(self, start: int, stop: int) -> list[tuple[int, list[bytes]]]:
        """Return the entries from index `start` up to but not including `stop`, each as (ID, [field, value, ...]).

        Deleted entries are skipped.
        """
        if start >= stop:
            return []
        base = self.offsets[start]
        data = bytes(self.body[base : self.offsets[stop] if stop < len(self.offsets) else len(self.body)])
        entries = []
        for index in range(start, stop):
            flags, entry_id, items = self._decode_entry(data, self.offsets[index] - base)
            if not flags & DELETED:
                entries.append((entry_id, items))
        return entries

    def _decode_entry(self, data: bytes, pos: int) -> tuple[int, int, list[bytes]]:
        """Decode the entry at offset `pos` of `data`. Return its flags, its ID, and its alternating fields and values."""
        flags = data[pos]
        ms, pos = read_int(data, pos + 2)
        sequence, pos = read_int(data, pos)
        items: list[bytes] = []
        if flags & SAME_FIELDS:
            for field in self.fields:
                value, pos = read_text(data, pos)
                items += (field, value)
        else:
            size, pos = read_int(data, pos)
            for _ in range(size * 2):
                item, pos = read_text(data, pos)
                items.append(item)
        return flags, self._resolve_id(ms, sequence), items

    def render_range(self, start: int, stop: int, render: Render) -> list[bytes]:
        """Return the entries from index `start` up to but not including `stop`, each encoded for a reply by `render`.

        Deleted entries are skipped. The results are cached in the node.
        """
        rendered = self.rendered
        if rendered is None:
            rendered = self.rendered = [None] * len(self.offsets)
        if None in rendered[start:stop]:
            base = self.offsets[start]
            data = bytes(self.body[base : self.offsets[stop] if stop < len(self.offsets) else len(self.body)])
            for index in range(start, stop):
                if rendered[index] is None:
                    flags, entry_id, items = self._decode_entry(data, self.offsets[index] - base)
                    rendered[index] = b"" if flags & DELETED else render(entry_id, items)
        return [text for text in rendered[start:stop] if text]

    # Listpack -----------------------------------------------------------------------------------------------------

    def to_listpack(self) -> bytes:
        """Return the node as the listpack that Redis would store."""
        elements = b"".join((self._encode_counters(), self.head, self.body))
        element_count = 4 + len(self.fields) + sum(self._count_elements(offset) for offset in self.offsets)
        return b"%b%b%b\xff" % (
            (len(elements) + _LISTPACK_OVERHEAD).to_bytes(4, "little"),
            min(element_count, 0xFFFF).to_bytes(2, "little"),
            elements,
        )

    def _count_elements(self, offset: int) -> int:
        """Return how many listpack elements encode the stream entry that starts at byte `offset` of the
        node's entry data.
        """
        if self.body[offset] & SAME_FIELDS:
            return len(self.fields) + 4
        pos = read_int(self.body, read_int(self.body, offset + 2)[1])[1]
        return read_int(self.body, pos)[0] * 2 + 5

    @classmethod
    def from_listpack(cls, first: int, data: bytes) -> StreamNode:
        """Build a stream node from `data`, a listpack in Redis's format whose entry IDs are relative to the ID `first`.

        Raises: RdbError if the listpack is truncated, or its counters or IDs are invalid.
        """
        decode(data)
        count, pos = read_int(data, 6)
        deleted, pos = read_int(data, pos)
        head = pos
        size, pos = read_int(data, pos)
        if count < 0 or deleted < 0 or count + deleted < 1 or size < 1:
            raise RdbError("stream: invalid node counters")
        last = len(data) - 1
        fields = []
        for _ in range(size):
            if pos >= last:
                raise RdbError("stream: node is truncated in its master entry")
            field, pos = read_text(data, pos)
            fields.append(field)
        end, pos = _read_int_checked(data, pos, last)
        if end != 0:
            raise RdbError("stream: master entry does not end with 0")
        node = cls(first, fields, data[head:pos])
        node.body = bytearray(data[pos:last])
        node._index_entries(count, deleted)
        return node._repair_order()

    def _repair_order(self) -> StreamNode:
        """Return this node if its IDs ascend from `first`, and otherwise a copy without the tombstones that are in the way.

        After XSETID has lowered the last ID, other servers append entries behind tombstones with higher IDs.

        Raises: RdbError if live entries are out of order.
        """
        ids = [self.first - 1, *map(self.get_id, range(len(self)))]
        if all(map(lt, ids, ids[1:])):
            return self
        if not self.deleted:
            raise RdbError("stream: its entries are not in order")
        if self.count:
            return self.copy_live_entries()._repair_order()
        emptied = StreamNode(self.first, self.fields, self.head)
        emptied.append(self.first, self.fields, self.fields)
        emptied.mark_deleted(0)
        return emptied

    def _index_entries(self, count: int, deleted: int) -> None:
        """Validate the encoded entries of a node that is being loaded, and record the byte offset at which each starts.

        `count` and `deleted` are the numbers of live and of deleted entries that the listpack's header claims.

        Raises: RdbError if the entries are malformed or do not match those numbers.
        """
        data = bytes(self.body)
        last = len(data)
        pos = 0
        while pos < last:
            start = pos
            flags, pos = _read_int_checked(data, pos, last)
            _ms, pos = _read_int_checked(data, pos, last)
            _sequence, pos = _read_int_checked(data, pos, last)
            if not 0 <= flags <= 3 or data[start] != flags or len(self.offsets) >= count + deleted:
                raise RdbError("stream: invalid entry flags")
            size, elements = len(self.fields), len(self.fields) + 3
            if not flags & SAME_FIELDS:
                size, pos = _read_int_checked(data, pos, last)
                size, elements = size * 2, size * 2 + 4
            if size < 1:
                raise RdbError("stream: entry has no fields")
            for _ in range(size):
                if pos >= last:
                    raise RdbError("stream: entry is truncated")
                _, pos = read_text(data, pos)
            announced, pos = _read_int_checked(data, pos, last)
            if announced != elements:
                raise RdbError("stream: invalid entry length")
            self.offsets.append(start)
            self.deleted += flags & DELETED
        self.count = len(self.offsets) - self.deleted
        self._skip_deleted()
        if self.count != count or self.deleted != deleted:
            raise RdbError("stream: node counters do not match its entries")


def _read_int_checked(data: bytes, pos: int, last: int) -> tuple[int, int]:
    """Decode the listpack integer at offset `pos` of `data`, and return it and the offset of the next element.

    Raises: RdbError if the element is a string, or if `pos` has reached `last`, the offset at which the elements end.
    """
    if pos >= last:
        raise RdbError("stream: entry is truncated")
    return read_int(data, pos)
