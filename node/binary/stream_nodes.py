"""The listpack of a stream node, in Redis's format.

The layout (`t_stream.c`) starts with a master entry: the live count, the deleted count, the number of fields, the fields,
and 0. Each entry follows with its flags, its ms and sequence relative to the node's first ID, its fields and values (only
values if the fields equal the master entry's), and its number of listpack elements.

A node's `head` is the master entry without its two counters, and its `body` holds the entries. An ID is one integer,
ms * 2^64 + sequence.
"""

from array import array

from hashslot.node.binary.errors import RdbError
from hashslot.node.binary.listpack import SHORT_BACKLEN_LENGTHS, backlen_size, decode, encode, encode_int_entry
from hashslot.node.native.boundary import shared_constant

MS_SHIFT = 64
SEQUENCE_MASK = (1 << MS_SHIFT) - 1

DELETED = shared_constant("STREAM_ENTRY_DELETED", 1)
SAME_FIELDS = shared_constant("STREAM_ENTRY_SAME_FIELDS", 2)

_LISTPACK_OVERHEAD = 7
"""The size of a listpack's header and terminator."""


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


def decode_fields(head: bytes) -> list[bytes]:
    """Return the field names in a node's `head`."""
    fields = []
    size, pos = read_int(head, 0)
    for _ in range(size):
        field, pos = read_text(head, pos)
        fields.append(field)
    return fields


def decode_id(body: bytes | bytearray, pos: int, first_id: int) -> tuple[int, int]:
    """Decode the ID of the entry at offset `pos` of `body`. Return it and the offset of the next element."""
    ms, pos = read_int(body, pos + 2)
    sequence, pos = read_int(body, pos)
    return ((first_id >> MS_SHIFT) + ms & SEQUENCE_MASK) << MS_SHIFT | first_id + sequence & SEQUENCE_MASK, pos


def decode_entries(head: bytes, body: bytes, first_id: int) -> list[tuple[int, list[bytes]]]:
    """Return the entries in `body` that are not deleted, each as (ID, [field, value, ...])."""
    fields = decode_fields(head)
    entries = []
    pos = 0
    while pos < len(body):
        flags = body[pos]
        entry_id, pos = decode_id(body, pos, first_id)
        items: list[bytes] = []
        if flags & SAME_FIELDS:
            for field in fields:
                value, pos = read_text(body, pos)
                items += (field, value)
        else:
            size, pos = read_int(body, pos)
            for _ in range(size * 2):
                item, pos = read_text(body, pos)
                items.append(item)
        _, pos = read_int(body, pos)
        if not flags & DELETED:
            entries.append((entry_id, items))
    return entries


def measure_overhead(count: int, deleted: int) -> int:
    """Return the bytes that the listpack of a node with these counters has besides its head and body."""
    return _LISTPACK_OVERHEAD + len(encode_int_entry(count)) + len(encode_int_entry(deleted))


def encode_node(head: bytes, body: bytes, offsets: bytes, count: int, deleted: int) -> bytes:
    """Return the listpack of a node with `count` live entries and `deleted` others, which start at the 32-bit `offsets`."""
    elements = b"".join((encode_int_entry(count), encode_int_entry(deleted), head, body))
    field_count = read_int(head, 0)[0]
    element_count = 4 + field_count + sum(_count_elements(body, offset, field_count) for offset in array("I", offsets))
    return b"%b%b%b\xff" % (
        (len(elements) + _LISTPACK_OVERHEAD).to_bytes(4, "little"),
        min(element_count, 0xFFFF).to_bytes(2, "little"),
        elements,
    )


def _count_elements(body: bytes, offset: int, field_count: int) -> int:
    """Return how many listpack elements encode the entry at `offset`, in a node whose head has `field_count` fields."""
    if body[offset] & SAME_FIELDS:
        return field_count + 4
    return read_int(body, decode_id(body, offset, 0)[1])[0] * 2 + 5


def decode_node(data: bytes) -> tuple[bytes, bytes, bytes, int]:
    """Return the head, the body, the 32-bit offsets of the entries and the number of deleted ones in the listpack `data`.

    Raises: RdbError if the listpack is truncated, or its counters or entries are invalid.
    """
    elements = decode(data)
    if not SHORT_BACKLEN_LENGTHS.isdisjoint(map(len, elements)):
        data = encode(elements)  # A node's bytes are read and saved as they are, so they must have the long backlens.
    count, pos = read_int(data, 6)
    deleted, head_start = read_int(data, pos)
    field_count, pos = read_int(data, head_start)
    if count < 0 or deleted < 0 or count + deleted < 1 or field_count < 1:
        raise RdbError("stream: invalid node counters")
    last = len(data) - 1
    for _ in range(field_count):
        if pos >= last:
            raise RdbError("stream: node is truncated in its master entry")
        _, pos = read_text(data, pos)
    end, pos = _read_int_checked(data, pos, last)
    if end != 0:
        raise RdbError("stream: master entry does not end with 0")
    body = data[pos:last]
    offsets = _index_entries(body, field_count, count + deleted)
    if len(offsets) != count + deleted or sum(body[offset] & DELETED for offset in offsets) != deleted:
        raise RdbError("stream: node counters do not match its entries")
    return data[head_start:pos], body, offsets.tobytes(), deleted


def _index_entries(body: bytes, field_count: int, entries_max: int) -> array[int]:
    """Return the offset of each entry in `body`, for a node whose head has `field_count` fields.

    Raises: RdbError if the entries are malformed, or more than `entries_max`.
    """
    offsets = array("I")
    last = len(body)
    pos = 0
    while pos < last:
        start = pos
        flags, pos = _read_int_checked(body, pos, last)
        _ms, pos = _read_int_checked(body, pos, last)
        _sequence, pos = _read_int_checked(body, pos, last)
        if not 0 <= flags <= 3 or body[start] != flags or len(offsets) >= entries_max:
            raise RdbError("stream: invalid entry flags")
        size, elements = field_count, field_count + 3
        if not flags & SAME_FIELDS:
            size, pos = _read_int_checked(body, pos, last)
            size, elements = size * 2, size * 2 + 4
        if size < 1:
            raise RdbError("stream: entry has no fields")
        for _ in range(size):
            if pos >= last:
                raise RdbError("stream: entry is truncated")
            _, pos = read_text(body, pos)
        announced, pos = _read_int_checked(body, pos, last)
        if announced != elements:
            raise RdbError("stream: invalid entry length")
        offsets.append(start)
    return offsets


def _read_int_checked(data: bytes, pos: int, last: int) -> tuple[int, int]:
    """Decode the listpack integer at offset `pos` of `data`, and return it and the offset of the next element.

    Raises: RdbError if the element is a string, or if `pos` has reached `last`, the offset at which the elements end.
    """
    if pos >= last:
        raise RdbError("stream: entry is truncated")
    return read_int(data, pos)
