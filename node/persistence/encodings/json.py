"""JSON documents: a module value (RDB type 7) as Redis 8 writes it, with the ID of "ReJSON-RL" and one string.

A module value is its ID (nine 6-bit characters and a 10-bit version), then items that each follow an opcode, then a 0
(`rdb.c`, `module.c`). Version 3 of ReJSON-RL is one string, the document's text. Version 2 adds a number, and two more
strings if that is not 0. In versions 4 (Redis 8.8) and 5 the string is binary: see `cbor.py`. Version 0, from RedisJSON
1, is a tree, and is rejected like the values of unknown modules.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Any

from hashslot.node.binary.errors import RdbError
from hashslot.node.binary.primitives import RdbCursor, encode_length, encode_string
from hashslot.node.persistence.encodings import cbor
from hashslot.node.persistence.encodings.base import RdbEncoding, ValueChunks
from hashslot.node.persistence.encodings.modules import decode_type_id, encode_type_id
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.types.documents.json import (
    DOCUMENT_DEPTH_MAX,
    Json,
    JsonError,
    count_values_up_to,
    parse,
    serialize,
    serialize_chunks,
)

TAG_MODULE_2 = 7

TYPE_NAME = "ReJSON-RL"
VERSION = 3
_VERSION_WITH_INDEX = 2
_VERSION_BINARY, _VERSION_SHARING = 4, 5

_PLAIN_VALUES = 2048
"""A document with more values than this is written in chunks."""
_FRAGMENTS_PER_STEP, _FRAGMENTS_PER_CHUNK = 8, 4
_HELD_BYTES = 8 * 1024
_END, _UNSIGNED, _STRING = 0, 2, 5


_HEADER = b"\x81" + encode_type_id(TYPE_NAME, VERSION).to_bytes(8, "big") + encode_length(_STRING)


def load(cursor: RdbCursor) -> Json:
    """Read a JSON document from `cursor`, stored in the RDB as a RedisJSON module value (ReJSON-RL, version 2 to 5).

    Raises: RdbError if it is invalid or belongs to another module, or NeedMoreData if the input runs out.
    """
    name, version = decode_type_id(cursor.read_length())
    if name != TYPE_NAME or not _VERSION_WITH_INDEX <= version <= _VERSION_SHARING:
        raise RdbError(f"a value of the module type {name!r}, version {version}, is not supported")
    _expect_opcode(cursor, _STRING)
    text = cursor.read_string()
    if version == _VERSION_WITH_INDEX:
        _expect_opcode(cursor, _UNSIGNED)
        if cursor.read_length():
            for _ in range(2):
                _expect_opcode(cursor, _STRING)
                cursor.read_string()
    _expect_opcode(cursor, _END)
    if version == _VERSION_BINARY:
        return Json.from_parsed(cbor.decode(text), len(text))
    if version == _VERSION_SHARING:
        return Json.from_parsed(cbor.decode_with_string_table(text, cursor.shared), len(text))
    try:
        return Json.from_parsed(parse(text, DOCUMENT_DEPTH_MAX), len(text))
    except JsonError as error:
        raise RdbError(f"a JSON document cannot be read: {error.text}") from error


def _expect_opcode(cursor: RdbCursor, expected: int) -> None:
    """Read the opcode that gives the type of a module value's next item. Raises RdbError unless it is `expected`."""
    found = cursor.read_length()
    if found != expected:
        raise RdbError(f"a JSON document has opcode {found} where {expected} was expected")


def save(value: Json, options: SaveOptions) -> tuple[bytes, bytes]:
    """Encode the JSON document `value` for an RDB file or DUMP, and return (type byte, encoded value)."""
    return b"\x07", _HEADER + encode_string(value.serialize(), options.compress) + b"\x00"


def save_chunked(value: Json, options: SaveOptions) -> Iterator[bytes]:
    """Return an iterator over the RDB encoding of the JSON document `value` in chunks, type byte first.

    The length precedes the text, so the chunks are b"" until a large document is fully serialized. A large document is
    not compressed, because that takes longer than serializing it.
    """
    if value.text is not None or count_values_up_to(value.root, _PLAIN_VALUES) <= _PLAIN_VALUES:
        return ValueChunks([b"".join(save(value, options))])
    text = _IncrementalJsonText(value.root)
    return ValueChunks(_encode_chunks(text), text.detach)


class _IncrementalJsonText:
    """Serializes a document incrementally.

    `detach` serializes it in one call instead, which takes a tenth of the time but blocks other clients, and continues
    from the same byte.
    """

    __slots__ = ("_detached", "_fragments", "_root", "_size")

    def __init__(self, root: Any) -> None:
        """Prepare to serialize the JSON document `root` a few fragments at a time; see `take`."""
        self._root = root
        self._fragments = serialize_chunks(root)
        self._size = 0
        self._detached = False

    def take(self, count: int) -> list[bytes]:
        """Serialize and return up to `count` more fragments of the document's JSON text, or [] when none are left."""
        fragments = list(islice(self._fragments, count))
        self._size += sum(map(len, fragments))
        return fragments

    def detach(self) -> None:
        """Serialize the text that `take` has not returned yet, so that the JSON document may change without affecting it."""
        if not self._detached:
            self._detached = True
            text = serialize(self._root)
            self._fragments = (text[start : start + _HELD_BYTES] for start in range(self._size, len(text), _HELD_BYTES))
            self._root = None


def _encode_chunks(text: _IncrementalJsonText) -> Iterator[bytes]:
    """Yield the RDB encoding of a large JSON document in chunks, type byte first.

    The length precedes the text, so b"" is yielded after each step of serializing `text` until the length is known.
    """
    fragments: list[bytes] = []
    while batch := text.take(_FRAGMENTS_PER_STEP):
        fragments += batch
        yield b""
    yield b"\x07" + _HEADER + encode_length(sum(map(len, fragments)))
    fragments.reverse()
    while fragments:
        batch = fragments[-_FRAGMENTS_PER_CHUNK:]
        del fragments[-_FRAGMENTS_PER_CHUNK:]
        batch.reverse()
        yield b"".join(batch)
    yield b"\x00"


ENCODING = RdbEncoding(name="json", loaders={TAG_MODULE_2: load}, classes=(Json,), save=save, save_chunked=save_chunked)
