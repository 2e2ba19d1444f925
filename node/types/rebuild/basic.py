"""The commands that rebuild strings, lists, sets, sorted sets, hashes and arrays."""

from collections.abc import Iterator
from itertools import islice

from hashslot.node.types.array import INDEX_MAX, Array
from hashslot.node.types.hash import Hash
from hashslot.node.types.list import List
from hashslot.node.types.rebuild import COMMAND_ELEMENTS, Commands, Recipient
from hashslot.node.types.set import Set
from hashslot.node.types.string_snapshot import StringSnapshot
from hashslot.node.types.zset import ZSet

_COMMAND_BYTES = 32 * 1024


def rebuild_string(key: bytes, value: bytes | bytearray | int, recipient: Recipient) -> Commands:
    """Yield a SET, and APPEND commands for the rest of a long string."""
    text = StringSnapshot(b"%d" % value if isinstance(value, int) else value)
    yield [b"SET", key, text.read_chunk()]
    while chunk := text.read_chunk():
        yield [b"APPEND", key, chunk]


def rebuild_list(key: bytes, value: List, recipient: Recipient) -> Commands:
    """Return the RPUSH commands that recreate the list `value` at `key`."""
    return _encode_in_batches(b"RPUSH", key, iter(value), 1)


def rebuild_set(key: bytes, value: Set, recipient: Recipient) -> Commands:
    """Return the SADD commands that recreate the set `value` at `key`."""
    return _encode_in_batches(b"SADD", key, iter(value.as_mapping()), 1)


def rebuild_sorted_set(key: bytes, value: ZSet, recipient: Recipient) -> Commands:
    """Return the ZADD commands that recreate the sorted set `value` at `key`."""
    return _encode_in_batches(b"ZADD", key, _iter_scores_and_members(value), 2)


def rebuild_array(key: bytes, value: Array, recipient: Recipient) -> Commands:
    """Yield ARMSET commands, and an ARSEEK for the insert position."""
    yield from _encode_in_batches(b"ARMSET", key, _iter_indexes_and_values(value), 2)
    yield [b"ARSEEK", key, b"%d" % value.cursor]


def _encode_in_batches(name: bytes, key: bytes, texts: Iterator[bytes], texts_per_element: int) -> Commands:
    """Yield `name key ...` commands of limited size that together carry all of `texts` as arguments.

    Each group of `texts_per_element` arguments, such as a field and its value, stays in one command.
    """
    args: list[bytes] = [name, key]
    size = 0
    while element := list(islice(texts, texts_per_element)):
        args += element
        size += sum(map(len, element))
        if len(args) >= COMMAND_ELEMENTS or size >= _COMMAND_BYTES:
            yield args
            args, size = [name, key], 0
    if len(args) > 2:
        yield args


def _iter_scores_and_members(value: ZSet) -> Iterator[bytes]:
    """Yield score, member, score, member ... as ZADD takes them."""
    for start in range(0, len(value), COMMAND_ELEMENTS):  # Ascending, so that the target always inserts at the end.
        for member, score in zip(*value.slice(start, min(start + COMMAND_ELEMENTS, len(value))), strict=True):
            yield repr(score).encode()  # Round-trips exactly, and is ten times faster than Redis's format.
            yield member


def _iter_indexes_and_values(value: Array) -> Iterator[bytes]:
    """Yield index, value, index, value ... as ARMSET takes them."""
    for index, text in value.items(0, INDEX_MAX):
        yield b"%d" % index
        yield text


def rebuild_hash(key: bytes, value: Hash, recipient: Recipient) -> Commands:
    """Yield HSET commands for the fields of a hash, then HPEXPIREAT commands for their expiry times."""
    yield from _encode_in_batches(b"HSET", key, (text for pair in value.as_mapping().items() for text in pair), 2)
    if value.expiries is None:
        return
    for expire_at_ms, fields in value.expiries.group_by_time(COMMAND_ELEMENTS):
        yield [b"HPEXPIREAT", key, b"%d" % expire_at_ms, b"FIELDS", b"%d" % len(fields), *fields]
