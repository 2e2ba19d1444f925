"""Kernels on stream IDs, and on the parts of a stream node that `binary/stream_nodes.py` describes.

`offsets` has the position of each entry in `body`, in 4 bytes. `first_id` is the ID to which the node's are relative.
`items` are alternating fields and values. An ID must be from 0 to 2^128 - 1, and an index must be that of an entry.
"""

import re
from bisect import bisect_right
from struct import Struct

from hashslot.node.binary.listpack import encode_entry, encode_int_entry
from hashslot.node.binary.stream_nodes import DELETED, MS_SHIFT, SAME_FIELDS, SEQUENCE_MASK, decode_entries, decode_id

_PLAIN_ID = re.compile(rb"(\d{1,19})(?:-(\d{1,19}))?")
_OFFSET = Struct("=I")
_PACKED_STREAM = Struct("=9Q6I")
"""The `PackedStream` struct of `node/native/store/packed_stream.h`."""
_SIGN = 1 << 63

PackedParts = tuple[int, int, int, int, int, int, int, int, bytes, bytearray, bytearray]
"""A node's first ID; a stream's last, first and highest deleted ID, and its number of added entries; the node's numbers of
live and of deleted entries, the index of its first live one, and its head, body and offsets."""


def parse_plain_id(text: bytes, missing_sequence: int) -> int | None:
    """Return the ID `<ms>-<sequence>`, or `<ms>` with `missing_sequence`. Return None unless each has 1 to 19 digits."""
    match = _PLAIN_ID.fullmatch(text)
    return None if match is None else int(match[1]) << MS_SHIFT | int(match[2] or missing_sequence)


def format_id(entry_id: int) -> bytes:
    """Format an ID as clients see it, such as "1526919030474-55"."""
    return b"%d-%d" % (entry_id >> MS_SHIFT, entry_id & SEQUENCE_MASK)


def measure_items(items: list[bytes]) -> int:
    """Return the total length of `items`."""
    return sum(map(len, items))


def encode_head(items: list[bytes]) -> bytes:
    """Return the head of a node whose master entry has the fields of `items`."""
    return b"%b%b\x00\x01" % (encode_int_entry(len(items) // 2), b"".join(map(encode_entry, items[::2])))


def _encode_difference(number: int, base: int) -> bytes:
    """Encode the difference of the lowest 64 bits of two numbers, wrapped to a signed integer as in C."""
    return encode_int_entry((number - base + _SIGN & SEQUENCE_MASK) - _SIGN)


def append_entry(head: bytes, body: bytearray, offsets: bytearray, first_id: int, entry_id: int, items: list[bytes]) -> None:
    """Append an entry to `body`, and its position to `offsets`. If memory runs out, neither changes."""
    relative_id = _encode_difference(entry_id >> MS_SHIFT, first_id >> MS_SHIFT) + _encode_difference(entry_id, first_id)
    if encode_head(items) == head:
        flags, elements = SAME_FIELDS, [*map(encode_entry, items[1::2])]
    else:
        flags, elements = 0, [encode_int_entry(len(items) // 2), *map(encode_entry, items)]
    size = len(body)
    body += b"%c\x01%b%b%b" % (flags, relative_id, b"".join(elements), encode_int_entry(len(elements) + 3))
    try:
        offsets += _OFFSET.pack(size)
    except MemoryError:
        del body[size:]
        raise


def _get_offset(offsets: bytearray, index: int) -> int:
    """Return the position of the entry at `index`."""
    offset: int = _OFFSET.unpack_from(offsets, 4 * index)[0]
    return offset


def is_entry_deleted(body: bytearray, offsets: bytearray, index: int) -> bool:
    """Return whether the entry at `index` is marked as deleted."""
    return bool(body[_get_offset(offsets, index)] & DELETED)


def mark_entry_deleted(body: bytearray, offsets: bytearray, index: int) -> None:
    """Mark the entry at `index` as deleted."""
    body[_get_offset(offsets, index)] |= DELETED


def read_entry_id(body: bytearray, offsets: bytearray, first_id: int, index: int) -> int:
    """Return the ID of the entry at `index`."""
    return decode_id(body, _get_offset(offsets, index), first_id)[0]


def count_entries_below(body: bytearray, offsets: bytearray, first_id: int, entry_id: int, or_equal: bool) -> int:
    """Return how many entries, live or deleted, have an ID below `entry_id`, or also equal to it."""
    highest_id = entry_id if or_equal else entry_id - 1
    indexes = range(len(offsets) // 4)
    return bisect_right(indexes, highest_id, key=lambda index: read_entry_id(body, offsets, first_id, index))


def encode_entries(
    head: bytes, body: bytearray, offsets: bytearray, first_id: int, start: int, stop: int, reverse: bool
) -> bytes:
    """Return the live entries from index `start` up to the higher `stop` in RESP, each an array of its ID and its items.

    With `reverse`, the last one comes first.
    """
    end = _get_offset(offsets, stop) if 4 * stop < len(offsets) else len(body)
    entries = decode_entries(head, bytes(body[_get_offset(offsets, start) : end]), first_id)
    encoded = [
        b"*2\r\n%b*%d\r\n%b" % (_encode_bulks([format_id(entry_id)]), len(items), _encode_bulks(items))
        for entry_id, items in entries
    ]
    return b"".join(reversed(encoded) if reverse else encoded)


def _encode_bulks(strings: list[bytes]) -> bytes:
    """Return `strings` as consecutive bulk strings of RESP."""
    return b"".join([b"$%d\r\n%b\r\n" % (len(text), text) for text in strings])


def pack_parts(parts: PackedParts) -> bytes:
    """Return a stream of one node in the format of `node/native/store/packed_stream.h`."""
    head, body, offsets = parts[8:]
    halves = [half for entry_id in parts[:4] for half in (entry_id & SEQUENCE_MASK, entry_id >> MS_SHIFT)]
    return _PACKED_STREAM.pack(*halves, *parts[4:8], len(offsets) // 4, len(head), len(body)) + head + body + offsets


def unpack_parts(data: bytes) -> PackedParts:
    """Return the parts from which `pack_parts` has made `data`."""
    *halves, added, count, deleted, start, _, head_size, body_size = _PACKED_STREAM.unpack_from(data)
    node_id, last_id, first_id, deleted_id = [halves[index + 1] << MS_SHIFT | halves[index] for index in range(0, 8, 2)]
    head, rest = data[_PACKED_STREAM.size :][:head_size], bytearray(data[_PACKED_STREAM.size + head_size :])
    return node_id, last_id, first_id, deleted_id, added, count, deleted, start, head, rest[:body_size], rest[body_size:]
