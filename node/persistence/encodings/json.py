"""JSON documents: a module's value (type 7) as Redis 8 writes it, with the id of "ReJSON-RL" and one string.

A module's value is its id (nine characters of 6 bits and a version of 10), then items, each behind a number that says
its kind, then a 0 (`rdb.c`, `module.c`). Version 3 of ReJSON-RL is one string, the document's text. Version 2 has a
number behind it, and two strings more where that is not 0. In versions 4 (Redis 8.8) and 5 the string is binary: `cbor.py`.
Version 0, of RedisJSON 1, is a tree, and is refused like the values of other modules.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Any

from hashslot.node.persistence.encodings import cbor
from hashslot.node.persistence.encodings.base import RdbEncoding, ValueChunks
from hashslot.node.persistence.errors import RdbError
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.primitives import RdbCursor, encode_length, encode_string
from hashslot.node.types.json import (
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
"""A document of more values is written in pieces."""
_FRAGMENTS_PER_STEP, _FRAGMENTS_PER_CHUNK = 8, 4
_HELD_BYTES = 8 * 1024
_END, _UNSIGNED, _STRING = 0, 2, 5
_CHARACTERS = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"


def encode_module_id(name: str, version: int) -> int:
    """The number that stands for a module's type of nine characters, and the version of its encoding."""
    number = 0
    for character in name:
        number = number << 6 | _CHARACTERS.index(character)
    return number << 10 | version


def decode_module_id(number: int) -> tuple[str, int]:
    """The name and version that a number stands for."""
    return "".join(_CHARACTERS[number >> shift & 63] for shift in range(58, 9, -6)), number & 1023


_HEADER = b"\x81" + encode_module_id(TYPE_NAME, VERSION).to_bytes(8, "big") + encode_length(_STRING)


def load(cursor: RdbCursor) -> Json:
    """See `Loader`."""
    name, version = decode_module_id(cursor.read_length())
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
        return Json(cbor.decode(text))
    if version == _VERSION_SHARING:
        return Json(cbor.decode_with_string_table(text, cursor.shared))
    try:
        return Json(parse(text, DOCUMENT_DEPTH_MAX))
    except JsonError as error:
        raise RdbError(f"a JSON document cannot be read: {error.text}") from error


def _expect_opcode(cursor: RdbCursor, kind: int) -> None:
    found = cursor.read_length()
    if found != kind:
        raise RdbError(f"a JSON document has {found} where {kind} should say what follows")


def save(value: Json, options: SaveOptions) -> tuple[bytes, bytes]:
    """See `Saver`."""
    return b"\x07", _HEADER + encode_string(serialize(value.root), options.compress) + b"\x00"


def save_chunked(value: Json, options: SaveOptions) -> Iterator[bytes]:
    """See `PiecewiseSaver`. What is big is not compressed: its length stands before it, and compressing takes longer than
    making the text. Pieces are empty until that is made."""
    if count_values_up_to(value.root, _PLAIN_VALUES) <= _PLAIN_VALUES:
        return ValueChunks([b"".join(save(value, options))])
    text = _IncrementalJsonText(value.root)
    return ValueChunks(_encode_chunks(text), text.detach)


class _IncrementalJsonText:
    """The text of a document while it is made. Once it is held, the rest is what it lacks of the text made in one go, which
    takes a tenth of the time and makes others wait for it."""

    __slots__ = ("_detached", "_fragments", "_root", "_size")

    def __init__(self, root: Any) -> None:
        self._root = root
        self._fragments = serialize_chunks(root)
        self._size = 0
        self._detached = False

    def take(self, count: int) -> list[bytes]:
        """The next pieces; [] when there are no more."""
        some = list(islice(self._fragments, count))
        self._size += sum(map(len, some))
        return some

    def detach(self) -> None:
        """The document is about to change."""
        if not self._detached:
            self._detached = True
            text = serialize(self._root)
            self._fragments = (text[at : at + _HELD_BYTES] for at in range(self._size, len(text), _HELD_BYTES))
            self._root = None


def _encode_chunks(texts: _IncrementalJsonText) -> Iterator[bytes]:
    made: list[bytes] = []
    while some := texts.take(_FRAGMENTS_PER_STEP):
        made += some
        yield b""
    yield b"\x07" + _HEADER + encode_length(sum(map(len, made)))
    made.reverse()
    while made:
        some = made[-_FRAGMENTS_PER_CHUNK:]
        del made[-_FRAGMENTS_PER_CHUNK:]
        some.reverse()
        yield b"".join(some)
    yield b"\x00"


ENCODING = RdbEncoding(name="json", loaders={TAG_MODULE_2: load}, classes=(Json,), save=save, save_chunked=save_chunked)
