"""Sorted sets: written as a listpack (RDB type 17) or a skiplist (5); also read from ziplists (12) and type 3.

A listpack holds members and scores in order, with scores as integers or strings. A skiplist is written from its highest
score down, as Redis does, which makes it cheap for Redis to load.
"""

from collections.abc import Callable, Iterator
from itertools import chain
from struct import Struct

from hashslot.node.binary import listpack, ziplist
from hashslot.node.binary.errors import EmptyValue, RdbError
from hashslot.node.binary.primitives import RdbCursor, encode_length, encode_string
from hashslot.node.persistence.encodings.base import RdbEncoding, ValueChunks, ValueLoader, join_in_chunks
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.text.numbers import format_double, parse_double
from hashslot.node.types.tables.score_tables import ScoreSnapshot, create_score_table
from hashslot.node.types.tables.sorted_index import BLOCK_SIZE
from hashslot.node.types.zset import ZSet

TAG_ZSET = 3
TAG_ZSET_BINARY = 5
TAG_ZSET_ZIPLIST = 12
TAG_ZSET_LISTPACK = 17

_DOUBLE = Struct("<d")
_NAN, _INFINITY, _NEGATIVE_INFINITY = 253, 254, 255
_CHUNK_MEMBERS = 512


class _PartialZSet:
    """A partly loaded sorted set: the total number of members, a table of those read so far, and the next batch for it."""

    __slots__ = ("batch", "count", "table")

    def __init__(self, count: int) -> None:
        """Create the empty state for loading a sorted set of `count` members, kept while more RDB input is awaited."""
        self.count = count
        self.table = create_score_table({})
        self.batch: dict[bytes, float] = {}


def _read_binary_score(cursor: RdbCursor) -> float:
    """Read a score stored as an 8-byte double."""
    score: float = _DOUBLE.unpack(cursor.read_exactly(8))[0]
    return score


def _read_text_score(cursor: RdbCursor) -> float:
    """Read a score stored as a length and that many characters. Three special lengths stand for NaN and the infinities."""
    size = cursor.read_byte()
    if size == _INFINITY:
        return float("inf")
    if size == _NEGATIVE_INFINITY:
        return float("-inf")
    score = None if size == _NAN else parse_double(cursor.read_exactly(size))
    if score is None:
        raise RdbError("a sorted set has a score that is not a number")
    return score


def _make_skiplist_loader(read_score: Callable[[RdbCursor], float]) -> ValueLoader:
    """Return a function that reads a sorted set of RDB type 3 or 5: a count, then that many members and scores.

    `read_score` reads one score, which is text in type 3 and binary in type 5.
    """

    def load(cursor: RdbCursor) -> ZSet:
        """Read a sorted set from `cursor`: a count, then that many members, each followed by its score.

        Raises: RdbError if it is empty or invalid, or NeedMoreData if the input runs out; the next call then resumes.
        """
        partial = cursor.partial_value
        if not isinstance(partial, _PartialZSet):
            partial = cursor.partial_value = _PartialZSet(cursor.read_length())
            if partial.count == 0:
                raise EmptyValue("a sorted set without members")
            cursor.commit()
        table = partial.table
        if read_score is _read_binary_score and not partial.batch:
            cursor.read_table_elements(TAG_ZSET_BINARY, table, partial.count - len(table))
        while (start := len(table)) < partial.count:
            size = min(BLOCK_SIZE, partial.count - start)
            _read_members(cursor, partial.batch, size, read_score)
            table.load_batch(partial.batch, start + size == partial.count)
            partial.batch = {}
            if len(table) != start + size:
                raise RdbError("a sorted set has the same member twice")
        return ZSet.from_loaded_table(table)

    return load


def _read_members(
    cursor: RdbCursor, scores: dict[bytes, float], stop: int, read_score: Callable[[RdbCursor], float]
) -> None:
    """Read sorted set members and their scores from `cursor` into the dict `scores`, until it has `stop` entries.

    `read_score` reads one score.
    """
    read_string = cursor.read_string
    for _ in range(len(scores), stop):
        member = read_string()
        score = read_score(cursor)
        if member in scores:
            raise RdbError("a sorted set has the same member twice")
        if score != score:
            raise RdbError("a sorted set has a score that is not a number")
        scores[member] = score
        cursor.mark = cursor.pos


def _make_packed_loader(decode: Callable[[bytes], list[bytes]]) -> ValueLoader:
    """Return a function that reads a small sorted set, stored in an RDB as one ziplist (type 12) or listpack (type 17).

    `decode` splits that string into alternating members and scores.
    """

    def load(cursor: RdbCursor) -> ZSet:
        """Read one RDB string from `cursor`, `decode` it into alternating members and scores, and return the sorted set.

        Raises: RdbError if the set is empty or invalid, or NeedMoreData if the input runs out.
        """
        items = decode(cursor.read_string())
        if not items:
            raise EmptyValue("a sorted set without members")
        if len(items) & 1:
            raise RdbError("a sorted set has a member without a score")
        scores: dict[bytes, float] = {}
        for member, text in zip(items[::2], items[1::2], strict=True):
            score = parse_double(text)
            if score is None:
                raise RdbError("a sorted set has a score that is not a number")
            scores[member] = score
        if len(scores) * 2 != len(items):
            raise RdbError("a sorted set has the same member twice")
        return ZSet.from_loaded(scores, listpack=True)

    return load


def _encode_listpack(value: ZSet, options: SaveOptions) -> bytes:
    """Return the RDB encoding of the small sorted set `value` as a listpack, without the type byte."""
    members, scores = value.list_ascending()
    items = chain.from_iterable(zip(members, map(format_double, scores), strict=True))
    return encode_string(listpack.encode(items), options.compress)


def _encode_skiplist_chunks(count: int, snapshot: ScoreSnapshot, options: SaveOptions) -> Iterator[bytes]:
    """Yield the RDB encoding (type 5) of a sorted set in chunks: the type byte and `count`, then the `snapshot`'s members.

    Each member is followed by its score.
    """
    compress = options.compress
    pack = _DOUBLE.pack
    yield b"\x05" + encode_length(count)
    while (batch := snapshot.take(_CHUNK_MEMBERS)) is not None:
        yield from join_in_chunks(encode_string(member, compress) + pack(score) for member, score in batch)


def save(value: ZSet, options: SaveOptions) -> tuple[bytes, bytes]:
    """Encode the sorted set `value` for an RDB file or DUMP, and return (type byte, encoded value)."""
    if value.is_compact:
        return b"\x11", _encode_listpack(value, options)
    encoded = b"".join(_encode_skiplist_chunks(len(value), value.snapshot(), options))
    return encoded[:1], encoded[1:]


def save_chunked(value: ZSet, options: SaveOptions) -> ValueChunks:
    """Return an iterator over the RDB encoding of the sorted set `value` in chunks, type byte first."""
    if value.is_compact:
        return ValueChunks([b"\x11" + _encode_listpack(value, options)])
    snapshot = value.snapshot()
    chunks = _encode_skiplist_chunks(len(value), snapshot, options)
    return (
        ValueChunks(chunks, retained=snapshot.retained) if snapshot.detach is None else ValueChunks(chunks, snapshot.detach)
    )


ENCODING = RdbEncoding(
    name="sorted set",
    loaders={
        TAG_ZSET: _make_skiplist_loader(_read_text_score),
        TAG_ZSET_BINARY: _make_skiplist_loader(_read_binary_score),
        TAG_ZSET_ZIPLIST: _make_packed_loader(ziplist.decode),
        TAG_ZSET_LISTPACK: _make_packed_loader(listpack.decode),
    },
    classes=(ZSet,),
    save=save,
    save_chunked=save_chunked,
)
