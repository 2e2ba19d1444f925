"""Values of modules' types, which the probabilistic ones are, even in Redis 8. (So is JSON: see `json.py`.)

Type tag 7, then the id of the module's type (nine characters of 6 bits and a version of 10), then the value as parts,
each with its kind in front: integers, doubles and strings, and a zero at the end. Which parts make a value is the
module's own affair. The frame is Redis's (`rdb.c`, `module.c`), the parts are RedisBloom's: what it saves is loaded here,
and the other way round. Values that are `old`, whose hashes it does not know, keep the form in which they were saved.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from struct import Struct
from typing import Any

from hashslot.node.persistence.encodings.base import RdbEncoding, ValueChunks, ValueLoader
from hashslot.node.persistence.errors import RdbError
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.primitives import RdbCursor, encode_length, encode_string

TAG_MODULE_2 = 7

ModulePart = int | float | bytes | bytearray
"""Integers are those of 64 bits, with or without a sign."""
ModuleParts = Iterable[ModulePart | list[int]]
"""A list stands for so many parts that are integers, none of them below 0."""

_LETTERS = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
_VERSION_BITS = 10

_END, _SIGNED, _UNSIGNED, _FLOAT, _DOUBLE, _STRING = range(6)
_FLOATS = Struct("<f")
_DOUBLES = Struct("<d")
_INT64_MAX = (1 << 63) - 1

_CHUNK_BYTES = 32 * 1024


@dataclass(frozen=True, slots=True)
class ModuleType:
    """One module's type. name: its nine characters, which TYPE answers too. version: of the parts, 0 to 1023.

    parts: of a value, in order. build: a value from parts; RdbError for wrong ones. old: whether it is for old values.
    part: lets a value change without what `parts` gives; None where that is written at once then. held: what `parts` needs
    to its end, and nobody else may have by then.
    """

    name: str
    version: int
    value_class: type
    to_parts: Callable[[Any], ModuleParts]
    from_parts: Callable[[list[ModulePart]], object]
    legacy: bool = False
    detach: Callable[[Any], None] | None = None
    get_retained: Callable[[Any], object] = lambda value: None

    @property
    def type_id(self) -> int:
        """The id that stands in front of a value."""
        number = 0
        for letter in self.name:
            number = number << 6 | _LETTERS.index(letter)
        return number << _VERSION_BITS | self.version


def split_buffer(buffer: bytes | bytearray | memoryview) -> Iterator[bytes]:
    """A buffer as parts of 32 KiB, so that a value of any size is written piece by piece."""
    for at in range(0, len(buffer), _CHUNK_BYTES):
        yield bytes(buffer[at : at + _CHUNK_BYTES])


def is_legacy_value(value: object) -> bool:
    """Whether a value goes by hashes that only nodes of our own kind know."""
    return bool(getattr(value, "legacy", False))


class PartReader:
    """The parts of a value one after the other, each of the type that is asked for; RdbError when it is not."""

    def __init__(self, parts: list[ModulePart]) -> None:
        self._parts = parts
        self._index = 0

    def _next_part(self) -> ModulePart:
        if self._index >= len(self._parts):
            raise RdbError("a module value has too few parts")
        self._index += 1
        return self._parts[self._index - 1]

    def read_integer(self, low: int, high: int) -> int:
        """An integer from `low` to `high`."""
        part = self._next_part()
        if not isinstance(part, int) or not low <= part <= high:
            raise RdbError(f"a part of a module value is no integer from {low} to {high}")
        return part

    def read_integers(self, count: int) -> list[int]:
        """So many integers, none of them below 0."""
        found = [part for part in self._parts[self._index : self._index + count] if isinstance(part, int) and part >= 0]
        if len(found) != count:
            raise RdbError(f"a module value has not {count} integers where they have to be")
        self._index += count
        return found

    def read_double(self) -> float:
        """A double."""
        part = self._next_part()
        if not isinstance(part, float):
            raise RdbError("a part of a module value is no double")
        return part

    def read_string(self) -> bytes:
        """A string."""
        part = self._next_part()
        if not isinstance(part, bytes):
            raise RdbError("a part of a module value is no string")
        return part

    def read_buffer(self, size: int) -> bytearray:
        """A string of so many bytes, to be changed."""
        part = self.read_string()
        if len(part) != size:
            raise RdbError(f"a buffer of a module value has {len(part)} bytes instead of {size}")
        return bytearray(part)

    def read_split_buffer(self, size: int) -> bytearray:
        """What `sliced` took apart; `size` in bytes."""
        found = bytearray()
        while len(found) < size:
            piece = self.read_string()
            if not piece:
                raise RdbError("a part of a module value is empty")
            found += piece
        if len(found) != size:
            raise RdbError(f"a buffer of a module value has {len(found)} bytes instead of {size}")
        return found

    def expect_end(self) -> None:
        """RdbError when there are more parts."""
        if self._index != len(self._parts):
            raise RdbError("a module value has too many parts")


def encode_part(part: ModulePart, compress: bool) -> bytes:
    """One part with its kind in front."""
    if isinstance(part, bytes | bytearray):
        return encode_length(_STRING) + encode_string(bytes(part), compress)
    if isinstance(part, float):
        return encode_length(_DOUBLE) + _DOUBLES.pack(part)
    if part < 0:
        return encode_length(_SIGNED) + encode_length(part + (1 << 64))
    return encode_length(_UNSIGNED) + encode_length(part)


def _read_part(kind: int, cursor: RdbCursor) -> ModulePart:
    if kind == _STRING:
        return cursor.read_string()
    if kind == _UNSIGNED:
        return cursor.read_length()
    if kind == _SIGNED:
        number = cursor.read_length()
        return number - (1 << 64) if number > _INT64_MAX else number
    if kind == _DOUBLE:
        double: float = _DOUBLES.unpack(cursor.read_bytes(8))[0]
        return double
    if kind == _FLOAT:
        single: float = _FLOATS.unpack(cursor.read_bytes(4))[0]
        return single
    raise RdbError(f"{kind} is no kind of part of a module value")


class _PartialModuleValue:
    """A value half read."""

    __slots__ = ("module", "parts")

    def __init__(self, module: ModuleType) -> None:
        self.module = module
        self.parts: list[ModulePart] = []


def make_module_encoding(modules: Iterable[ModuleType], fallback_loader: ValueLoader) -> RdbEncoding:
    """How values of all these types are loaded and saved. There is one tag for all of them, hence one encoding.

    others: loads the values of any other module type, from its id on.
    """
    by_number = {module.type_id: module for module in modules}
    by_class = {(module.value_class, module.legacy): module for module in by_number.values()}

    def load(cursor: RdbCursor) -> object:
        reading = cursor.partial_value
        if not isinstance(reading, _PartialModuleValue):
            start = cursor.pos
            number = cursor.read_length()
            if number not in by_number:
                cursor.pos = start
                return fallback_loader(cursor)
            reading = cursor.partial_value = _PartialModuleValue(by_number[number])
            cursor.commit()
        while (kind := cursor.read_length()) != _END:
            reading.parts.append(_read_part(kind, cursor))
            if kind == _UNSIGNED:
                reading.parts += cursor.read_prefixed_lengths(_UNSIGNED)
            cursor.commit()
        return reading.module.from_parts(reading.parts)

    def save_piecewise(value: Any, options: SaveOptions) -> Iterator[bytes]:
        module = by_class[type(value), is_legacy_value(value)]
        made = pieces(module, module.to_parts(value), options)
        part = module.detach
        return made if part is None else ValueChunks(made, lambda: part(value), module.get_retained(value))

    def pieces(module: ModuleType, parts: ModuleParts, options: SaveOptions) -> Iterator[bytes]:
        yield bytes((TAG_MODULE_2,)) + encode_length(module.type_id)
        gathered: list[bytes] = []
        unsigned = encode_length(_UNSIGNED)
        size = 0
        for part in parts:
            if isinstance(part, bytes | bytearray) and len(part) > _CHUNK_BYTES:
                yield b"".join((*gathered, encode_length(_STRING), encode_length(len(part))))
                yield from split_buffer(part)
                gathered, size = [], 0
                continue
            if isinstance(part, list):
                encoded = b"".join([unsigned + encode_length(number) for number in part])
            else:
                encoded = encode_part(part, options.compress)
            gathered.append(encoded)
            size += len(encoded)
            if size >= _CHUNK_BYTES:
                yield b"".join(gathered)
                gathered = []
                size = 0
        yield b"".join(gathered) + encode_length(_END)

    def save(value: Any, options: SaveOptions) -> tuple[bytes, bytes]:
        whole = b"".join(save_piecewise(value, options))
        return whole[:1], whole[1:]

    return RdbEncoding("module value", {TAG_MODULE_2: load}, tuple({one for one, _ in by_class}), save, save_piecewise)
