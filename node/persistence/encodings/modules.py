"""The RDB framing of module values. The probabilistic types are module types even in Redis 8 (for JSON, see `json.py`).

A value is type tag 7, the module type's ID (nine 6-bit characters and a 10-bit version), a sequence of parts, and a
zero. A part is an integer, a double or a string, preceded by an opcode; each module defines its own sequence. The
framing is Redis's (`rdb.c`, `module.c`) and the sequences are RedisBloom's, so each side loads what the other saves.
Legacy values use hash functions that RedisBloom lacks, and keep the layout in which they were first saved.
"""

from collections.abc import Callable, Generator, Iterable, Iterator
from dataclasses import dataclass
from struct import Struct
from typing import Any, NamedTuple

from hashslot.node.binary.errors import NeedMoreData, RdbError
from hashslot.node.binary.primitives import RdbCursor, encode_length, encode_string
from hashslot.node.persistence.encodings.base import RdbEncoding, ValueChunks, ValueLoader
from hashslot.node.persistence.options import SaveOptions

TAG_MODULE_2 = 7


class SplitString(NamedTuple):
    """A string part of `size` bytes, whose `pieces` are produced only as they are written."""

    size: int
    pieces: Iterable[bytes]


type Loading[T] = Generator[None, None, T]
"""Builds a value from a `PartReader`, and yields whenever it has to wait for more input."""
ModulePart = int | float | bytes | bytearray
"""Integers are 64-bit, signed or unsigned."""
ModuleParts = Iterable[ModulePart | list[int] | SplitString]
"""A list is shorthand for consecutive non-negative integer parts."""

_LETTERS = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
_VERSION_BITS = 10

_END, _SIGNED, _UNSIGNED, _FLOAT, _DOUBLE, _STRING = range(6)
_FLOATS = Struct("<f")
_DOUBLES = Struct("<d")
_INT64_MAX = (1 << 63) - 1

_CHUNK_BYTES, _CHUNK_PARTS = 32 * 1024, 256


@dataclass(frozen=True, slots=True)
class ModuleType:
    """How one module type is saved and loaded.

    Attributes:
        name: The type's nine characters, which TYPE also returns.
        version: The encoding version, 0 to 1023.
        to_parts: Yields the parts of a value, in order.
        load: Builds a value while its parts arrive; raises RdbError if they are invalid.
        legacy: Whether this layout is for legacy values.
        detach: Lets a value change without affecting a running `to_parts`. If None, the rest is written at once instead.
        get_retained: Returns what `to_parts` keeps using after `detach`, and may be the last owner of.
    """

    name: str
    version: int
    value_class: type
    to_parts: Callable[[Any], ModuleParts]
    load: Callable[[PartReader], Loading[object]]
    legacy: bool = False
    detach: Callable[[Any], None] | None = None
    get_retained: Callable[[Any], object] = lambda value: None

    @property
    def type_id(self) -> int:
        """The 64-bit ID that identifies this module type in an RDB: its `name` and `version`, packed as Redis does."""
        return encode_type_id(self.name, self.version)


def decode_type_id(type_id: int) -> tuple[str, int]:
    """Return the type name and the encoding version in a 64-bit module ID."""
    return "".join(_LETTERS[type_id >> shift & 63] for shift in range(58, 9, -6)), type_id & 1023


def encode_type_id(name: str, version: int) -> int:
    """Return the 64-bit ID of version `version` of the module type `name`."""
    number = 0
    for letter in name:
        number = number << 6 | _LETTERS.index(letter)
    return number << _VERSION_BITS | version


def split_buffer(buffer: bytes | bytearray | memoryview) -> Iterator[bytes]:
    """Yield `buffer` in parts of 32 KiB, so that a value of any size can be written incrementally."""
    for start in range(0, len(buffer), _CHUNK_BYTES):
        yield bytes(buffer[start : start + _CHUNK_BYTES])


def is_legacy_value(value: object) -> bool:
    """Return whether `value` is a filter or sketch that uses hashslot's old hash functions, which RedisBloom lacks."""
    return bool(getattr(value, "legacy", False))


class PartReader:
    """Reads the parts of a module value in order. Each method raises RdbError if the next part is not what it expects."""

    def __init__(self, parts: list[ModulePart], *, is_complete: bool = True) -> None:
        """Create a reader over `parts`, the numbers and strings that an RDB stores for one module value.

        If `is_complete` is false, more of them follow through `receive`.
        """
        self._parts = parts
        self._index = 0
        self._is_complete = is_complete
        self._open_string = bytearray()
        """The unread bytes of a long string that follows `_parts`, and still lacks `_missing_bytes`."""
        self._missing_bytes = 0

    def receive(self, cursor: RdbCursor) -> None:
        """Read the module value's remaining numbers and strings from the RDB `cursor` into this reader's buffer.

        Raises: NeedMoreData if the input ends before the value does. The items read so far are kept.
        """
        parts = self._parts
        del parts[: self._index]
        self._index = 0
        if self._missing_bytes:
            self._continue_string(cursor)
        while (opcode := cursor.read_length()) != _END:
            if opcode == _STRING and cursor.splits_strings and (size := cursor.begin_long_string(_CHUNK_BYTES)):
                self._missing_bytes = size
                self._continue_string(cursor)
                continue
            parts.append(read_part(opcode, cursor))
            if opcode == _UNSIGNED:
                parts += cursor.read_prefixed_lengths(_UNSIGNED)
            cursor.commit()
        self._is_complete = True

    def _continue_string(self, cursor: RdbCursor) -> None:
        """Continue reading a long string of the module value, with the bytes that `cursor` has available.

        Raises: NeedMoreData if the string is still incomplete.
        """
        piece = cursor.read_exactly(min(self._missing_bytes, cursor.end - cursor.pos))
        cursor.commit()
        self._open_string += piece
        self._missing_bytes -= len(piece)
        if self._missing_bytes:
            raise NeedMoreData(cursor.end + 1)
        self._parts.append(self._open_string)
        self._open_string = bytearray()

    def wait_for(self, count: int) -> Loading[None]:
        """Yield until `count` more numbers or strings of the module value can be read, or all of it has been received."""
        while len(self._parts) - self._index < count and not self._is_complete:
            yield

    def wait_for_end(self) -> Loading[None]:
        """Yield until all of the module value's RDB data has been received. Loaders call this with `yield from`."""
        while not self._is_complete:
            yield

    def read_records(self, count: int, record_bytes: int, consume: Callable[[bytearray], object]) -> Loading[None]:
        """Read a string of `count` records of `record_bytes` each, passing complete records to `consume` as they arrive."""
        size = count * record_bytes
        for _ in self.wait_for(1):
            available = min(size, len(self._open_string) // record_bytes * record_bytes)
            consume(self._open_string[:available])
            del self._open_string[:available]
            size -= available
            yield
        consume(self.read_buffer(size))

    def _next_part(self) -> ModulePart:
        """Consume and return the next integer, double or string of the module value. Raises RdbError if none is left."""
        if self._index >= len(self._parts):
            raise RdbError("a module value has too few parts")
        self._index += 1
        return self._parts[self._index - 1]

    def read_integer(self, low: int, high: int) -> int:
        """Consume and return the module value's next item. Raises RdbError unless it is an integer from `low` to `high`."""
        part = self._next_part()
        if not isinstance(part, int) or not low <= part <= high:
            raise RdbError(f"a part of a module value is not an integer from {low} to {high}")
        return part

    def read_integers(self, count: int) -> list[int]:
        """Consume and return the module value's next `count` items. Raises RdbError unless all are integers of 0 or more."""
        found = [part for part in self._parts[self._index : self._index + count] if isinstance(part, int) and part >= 0]
        if len(found) != count:
            raise RdbError(f"a module value lacks {count} expected integers")
        self._index += count
        return found

    def read_double(self) -> float:
        """Consume and return the module value's next item. Raises RdbError unless it is a double."""
        part = self._next_part()
        if not isinstance(part, float):
            raise RdbError("a part of a module value is not a double")
        return part

    def read_string(self) -> bytes:
        """Consume and return the module value's next item. Raises RdbError unless it is a string."""
        part = self._next_part()
        if not isinstance(part, (bytes, bytearray)):
            raise RdbError("a part of a module value is not a string")
        return bytes(part)

    def read_buffer(self, size: int) -> bytearray:
        """Consume the module value's next item and return it as a bytearray.

        Raises: RdbError unless it is a string of exactly `size` bytes.
        """
        part = self._next_part()
        if not isinstance(part, (bytes, bytearray)):
            raise RdbError("a part of a module value is not a string")
        if len(part) != size:
            raise RdbError(f"a buffer of a module value has {len(part)} bytes instead of {size}")
        return part if isinstance(part, bytearray) else bytearray(part)

    def read_split_buffer(self, size: int) -> bytearray:
        """Consume consecutive strings that total `size` bytes, as `split_buffer` wrote them, and return them joined.

        Raises: RdbError if they do not add up to exactly `size`.
        """
        buffer = bytearray()
        while len(buffer) < size:
            chunk = self.read_string()
            if not chunk:
                raise RdbError("a part of a module value is empty")
            buffer += chunk
        if len(buffer) != size:
            raise RdbError(f"a buffer of a module value has {len(buffer)} bytes instead of {size}")
        return buffer

    def expect_end(self) -> None:
        """Raise RdbError unless all items of the module value have been read."""
        if self._index != len(self._parts):
            raise RdbError("a module value has too many parts")


def load_at_end[T](read: Callable[[PartReader], T]) -> Callable[[PartReader], Loading[T]]:
    """Wrap `read` as a module type's RDB loader, which waits for all of a value's data and then calls `read` once.

    Use this as `ModuleType.load` for values that are quick to build.
    """

    def load(reader: PartReader) -> Loading[T]:
        yield from reader.wait_for_end()
        return read(reader)

    return load


def encode_part(part: ModulePart, compress: bool) -> bytes:
    """Return the RDB encoding of `part`, an integer, double or string of a module value, preceded by its type opcode."""
    if isinstance(part, bytes | bytearray):
        return encode_length(_STRING) + encode_string(bytes(part), compress)
    if isinstance(part, float):
        return encode_length(_DOUBLE) + _DOUBLES.pack(part)
    if part < 0:
        return encode_length(_SIGNED) + encode_length(part + (1 << 64))
    return encode_length(_UNSIGNED) + encode_length(part)


def read_part(opcode: int, cursor: RdbCursor) -> ModulePart:
    """Read one integer, float or string of a module value from `cursor`; the `opcode` before it says which.

    Raises: RdbError if the opcode is unknown.
    """
    if opcode == _STRING:
        return cursor.read_string()
    if opcode == _UNSIGNED:
        return cursor.read_length()
    if opcode == _SIGNED:
        number = cursor.read_length()
        return number - (1 << 64) if number > _INT64_MAX else number
    if opcode == _DOUBLE:
        double: float = _DOUBLES.unpack(cursor.read_exactly(8))[0]
        return double
    if opcode == _FLOAT:
        single: float = _FLOATS.unpack(cursor.read_exactly(4))[0]
        return single
    raise RdbError(f"{opcode} is not a valid opcode in a module value")


class _PartialModuleValue:
    """A partly loaded module value."""

    __slots__ = ("loading", "reader")

    def __init__(self, module: ModuleType) -> None:
        """Start loading a value of the type `module`."""
        self.reader = PartReader([], is_complete=False)
        self.loading = self._load(module, self.reader)

    @staticmethod
    def _load(module: ModuleType, reader: PartReader) -> Loading[object]:
        """Build a value of the type `module` from `reader`, and check that none of its RDB data is left over.

        This is a generator, which yields whenever it needs more input.
        """
        value = yield from module.load(reader)
        yield from reader.wait_for(1)
        reader.expect_end()
        return value

    def resume(self, cursor: RdbCursor) -> object:
        """Continue loading the module value with the RDB bytes in `cursor`, and return the finished value.

        Raises: NeedMoreData if the input runs out; the next call then resumes.
        """
        try:
            self.reader.receive(cursor)
        except NeedMoreData:
            next(self.loading)
            raise
        try:
            next(self.loading)
        except StopIteration as end:
            return end.value
        raise AssertionError("the loader of a module value waits after its end")


def make_module_encoding(modules: Iterable[ModuleType], fallback_loader: ValueLoader) -> RdbEncoding:
    """Return the `RdbEncoding` that loads and saves the values of all the module types in `modules`.

    All module types share one RDB type byte, and a module ID after it tells them apart. For an ID that is not in
    `modules`, `fallback_loader` is called with the cursor at that ID.
    """
    by_id = {module.type_id: module for module in modules}
    by_class = {(module.value_class, module.legacy): module for module in by_id.values()}

    def load(cursor: RdbCursor) -> object:
        """Read and return a module value, such as a Bloom filter. Raises NeedMoreData if `cursor` runs out of input."""
        partial = cursor.partial_value
        if not isinstance(partial, _PartialModuleValue):
            start = cursor.pos
            type_id = cursor.read_length()
            if type_id not in by_id:
                cursor.pos = start
                return fallback_loader(cursor)
            partial = cursor.partial_value = _PartialModuleValue(by_id[type_id])
            cursor.commit()
        return partial.resume(cursor)

    def save_chunked(value: Any, options: SaveOptions) -> Iterator[bytes]:
        """Return an iterator over the RDB encoding of a module `value`, such as a Bloom filter, type byte first."""
        module = by_class[type(value), is_legacy_value(value)]
        chunks = encode_chunks(module, module.to_parts(value), options)
        detach = module.detach
        return chunks if detach is None else ValueChunks(chunks, lambda: detach(value), module.get_retained(value))

    def encode_chunks(module: ModuleType, parts: ModuleParts, options: SaveOptions) -> Iterator[bytes]:
        """Yield a value's RDB encoding in chunks: type byte, `module` ID, its data items (`parts`), end opcode."""
        yield bytes((TAG_MODULE_2,)) + encode_length(module.type_id)
        gathered: list[bytes] = []
        unsigned = encode_length(_UNSIGNED)
        size = 0
        for part in parts:
            if isinstance(part, (bytes, bytearray)) and len(part) > _CHUNK_BYTES:
                part = SplitString(len(part), split_buffer(part))
            if isinstance(part, SplitString):
                if part.size > _CHUNK_BYTES:
                    yield b"".join((*gathered, encode_length(_STRING), encode_length(part.size)))
                    yield from part.pieces
                    gathered, size = [], 0
                    continue
                part = b"".join(part.pieces)
            if isinstance(part, list):
                encoded = b"".join([unsigned + encode_length(number) for number in part])
            else:
                encoded = encode_part(part, options.compress)
            gathered.append(encoded)
            size += len(encoded)
            if size >= _CHUNK_BYTES or len(gathered) >= _CHUNK_PARTS:
                yield b"".join(gathered)
                gathered = []
                size = 0
        yield b"".join(gathered) + encode_length(_END)

    def save(value: Any, options: SaveOptions) -> tuple[bytes, bytes]:
        """Encode a module `value`, such as a Bloom filter, for an RDB file or DUMP. Return (type byte, encoded value)."""
        data = b"".join(save_chunked(value, options))
        return data[:1], data[1:]

    return RdbEncoding(
        "module value", {TAG_MODULE_2: load}, tuple({value_class for value_class, _ in by_class}), save, save_chunked
    )
