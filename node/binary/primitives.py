"""RDB primitives: lengths, integers and strings, read from a cursor and written as bytes.

Reading never allocates memory on the basis of a declared length. Missing bytes raise NeedMoreData, and the caller
decides whether to wait or to fail. Writing uses lookup tables, because every full sync depends on its speed.
"""

from collections.abc import Callable
from struct import Struct

from hashslot.node.binary import lzf
from hashslot.node.binary.errors import NeedMoreData, RdbError
from hashslot.node.native.choice import prefer_native

MAX_STRING = 1 << 32
"""The default limit on string length, so that a damaged length does not make the reader wait forever."""

INT64_MIN, INT64_MAX = -(1 << 63), (1 << 63) - 1

_PREFIXED_LENGTH_MAX_BYTES = 10
"""The most bytes that a length and its one-byte prefix can take."""

_LZF_MIN_LENGTH = 21
"""No server compresses shorter strings."""

_I16 = Struct("<h")
_I32 = Struct("<i")
_BIG_U16 = Struct(">H")
_BIG_U32 = Struct(">BI")
_BIG_U64 = Struct(">BQ")
_SHORT = [bytes((n,)) for n in range(64)]
_INT8 = {v: bytes((0xC0, v & 0xFF)) for v in range(-128, 128)}

_ENC_INT8, _ENC_INT16, _ENC_INT32, _ENC_LZF = 0xC0, 0xC1, 0xC2, 0xC3


def parse_canonical_int(text: bytes) -> int | None:
    """Parse `text` if it is the canonical form of a signed 64-bit integer (no +, leading zero, space or -0); else None."""
    if text.isdigit():
        if (text[0] == 48 and len(text) > 1) or len(text) > 19:
            return None
        value = int(text)
        return value if value <= INT64_MAX else None
    if text[:1] == b"-" and 1 < len(text) <= 20:
        digits = text[1:]
        if digits.isdigit() and digits[0] != 48:
            value = -int(digits)
            return value if value >= INT64_MIN else None
    return None


_load_rdb_elements: Callable[[object, int, bytes, int, int, int], int] | None = prefer_native("load_rdb_elements", None)
_NATIVE_STRING_MAX = 1 << 19
"""The longest string that the native engine reads."""


def encode_length(n: int) -> bytes:
    """Encode `n` (0 to 2^64 - 1) in the shortest of RDB's four length forms."""
    if n < 64:
        return _SHORT[n]
    if n < 16384:
        return _BIG_U16.pack(0x4000 | n)
    if n <= 0xFFFFFFFF:
        return _BIG_U32.pack(0x80, n)
    return _BIG_U64.pack(0x81, n)


def encode_int(value: int) -> bytes:
    """Encode a 64-bit integer as an RDB string: in an integer form if it fits 32 bits, otherwise as decimal digits."""
    if -128 <= value <= 127:
        return _INT8[value]
    if -32768 <= value <= 32767:
        return b"\xc1" + _I16.pack(value)
    if -0x80000000 <= value <= 0x7FFFFFFF:
        return b"\xc2" + _I32.pack(value)
    text = b"%d" % value
    return _SHORT[len(text)] + text


def encode_string(text: bytes, compress: bool) -> bytes:
    """Encode `text` as Redis does: in an integer form if possible, with LZF if `compress` is set and it helps, or plain."""
    n = len(text)
    if n < _LZF_MIN_LENGTH:
        if n <= 11 and (text.isdigit() or text[:1] == b"-"):
            value = parse_canonical_int(text)
            if value is not None and -0x80000000 <= value <= 0x7FFFFFFF:
                return encode_int(value)
        return _SHORT[n] + text
    if compress:
        packed = lzf.compress(text, n - 4)
        if packed is not None:
            return encode_lzf_header(len(packed), n) + packed
    if n < 64:
        return _SHORT[n] + text
    return encode_length(n) + text


def encode_lzf_header(compressed_size: int, size: int) -> bytes:
    """Encode the header of a string of `size` bytes that LZF compressed to `compressed_size`."""
    return b"\xc3" + encode_length(compressed_size) + encode_length(size)


class SharedTables:
    """Tables that an RDB file defines once and its values refer to."""

    __slots__ = ("json_strings", "json_strings_seen", "templates")

    def __init__(self) -> None:
        """Create the empty tables of hash field names and JSON strings that an RDB file defines once for many values."""
        self.templates: dict[int, list[bytes]] = {}
        """The field names of each hash template, by template ID."""
        self.json_strings: list[str] = []
        """The shared strings of JSON documents, by index."""
        self.json_strings_seen = 0
        """The number of shared strings defined so far, including those dropped when the table was reset."""


class RdbCursor:
    """A read position in `data`, which is valid up to `end`. Reading past the end raises NeedMoreData.

    `commit` sets the mark from which reading resumes. The loader of a large collection commits after each element and
    keeps its state in `partial_value`; after NeedMoreData it is called again, at the mark and with the same state.
    """

    __slots__ = ("data", "end", "mark", "max_string", "partial_value", "pos", "shared", "splits_strings")

    def __init__(self, data: bytes, end: int | None = None, max_string: int = MAX_STRING) -> None:
        """Create a cursor that reads RDB data from `data[:end]`. Strings longer than `max_string` bytes are rejected."""
        self.data = data
        self.pos = 0
        self.mark = 0
        self.end = len(data) if end is None else end
        self.max_string = max_string
        self.partial_value: object = None
        self.shared: SharedTables | None = None
        """None when reading a DUMP payload."""
        self.splits_strings = False
        """Whether long strings of module values grow piece by piece. That avoids a pause, but leaves spare capacity."""

    @property
    def allows_native_reads(self) -> bool:
        """Whether every string that native code accepts is within `max_string`."""
        return self.max_string >= _NATIVE_STRING_MAX

    def commit(self) -> None:
        """Mark everything before the current position as consumed, so that it is not read again after NeedMoreData."""
        self.mark = self.pos

    def read_table_elements(self, tag: int, table: object, count: int) -> None:
        """Let the native engine read up to `count` elements of a value of the RDB type `tag` into `table`.

        The engine stops at the first element that it cannot handle, and reads nothing if `table` is not native. What it
        reads is committed: `mark` moves past it. The caller must read the rest.
        """
        if _load_rdb_elements is not None and self.allows_native_reads:
            self.pos = self.mark = _load_rdb_elements(table, tag, self.data, self.pos, self.end, count)

    def read_byte(self) -> int:
        """Consume one byte and return its value. Raises NeedMoreData at the end of the input."""
        pos = self.pos
        if pos >= self.end:
            raise NeedMoreData(pos + 1)
        self.pos = pos + 1
        return self.data[pos]

    def read_exactly(self, count: int) -> bytes:
        """Consume and return the next `count` bytes. Raises NeedMoreData if there are fewer."""
        pos = self.pos
        stop = pos + count
        if stop > self.end:
            raise NeedMoreData(stop)
        self.pos = stop
        return self.data[pos:stop]

    def read_length(self) -> int:
        """Read an RDB length-encoded integer (0 to 2^64 - 1) and return it.

        Raises: RdbError if the next byte instead announces an integer-encoded or LZF-compressed string.
        """
        first = self.read_byte()
        return first if first < 64 else self._read_long_length(first)

    def read_prefixed_lengths(self, prefix: int) -> list[int]:
        """Read a run of RDB length-encoded integers that each follow the byte `prefix`, and return the integers.

        This is a fast path: it also stops, without an error, near the end of the buffer or at a 64-bit integer.
        """
        data, pos, last = self.data, self.pos, self.end - _PREFIXED_LENGTH_MAX_BYTES
        lengths = []
        while pos < last and data[pos] == prefix:
            first = data[pos + 1]
            if first < 64:
                lengths.append(first)
                pos += 2
            elif first < 128:
                lengths.append((first & 63) << 8 | data[pos + 2])
                pos += 3
            elif first == 0x80:
                lengths.append(int.from_bytes(data[pos + 2 : pos + 6], "big"))
                pos += 6
            else:
                break
        self.pos = pos
        return lengths

    def _read_long_length(self, first: int) -> int:
        """Return a multi-byte RDB length-encoded integer, given its `first` byte, by reading its other bytes."""
        if first < 128:
            return (first & 63) << 8 | self.read_byte()
        if first == 0x80:
            return int.from_bytes(self.read_exactly(4), "big")
        if first == 0x81:
            return int.from_bytes(self.read_exactly(8), "big")
        raise RdbError(f"0x{first:02x} is not a valid length encoding")

    def read_string(self) -> bytes:
        """Read a string in any of its forms (plain, integer or LZF), and return it as bytes."""
        pos = self.pos
        if pos >= self.end:
            raise NeedMoreData(pos + 1)
        first = self.data[pos]
        if first < 64:
            start = pos + 1
            stop = start + first
        elif first >= 0xC0:
            self.pos = pos + 1
            return self._read_lzf_string() if first == _ENC_LZF else b"%d" % self._read_int(first)
        else:
            self.pos = pos + 1
            length = self._read_long_length(first)
            if length > self.max_string:
                raise RdbError(f"a string of {length} bytes is longer than the limit of {self.max_string}")
            start = self.pos
            stop = start + length
        if stop > self.end:
            raise NeedMoreData(stop)
        self.pos = stop
        return self.data[start:stop]

    def begin_long_string(self, size_min: int) -> int:
        """If a plain string of more than `size_min` bytes follows, read only its length and return it. Else return 0."""
        start = self.pos
        first = self.read_byte()
        if 64 <= first < _ENC_INT8 and size_min < (size := self._read_long_length(first)) <= self.max_string:
            return size
        self.pos = start
        return 0

    def read_string_or_int(self) -> bytes | int:
        """Read a string as the keyspace stores it: an int if it is a canonical 64-bit integer, otherwise bytes."""
        pos = self.pos
        if pos < self.end and _ENC_INT8 <= self.data[pos] <= _ENC_INT32:
            self.pos = pos + 1
            return self._read_int(self.data[pos])
        text = self.read_string()
        if len(text) <= 20:
            value = parse_canonical_int(text)
            if value is not None:
                return value
        return text

    def _read_int(self, form: int) -> int:
        """Read the 8, 16 or 32-bit integer that follows the encoding byte `form`."""
        if form == _ENC_INT8:
            value = self.read_byte()
            return value - 256 if value > 127 else value
        if form == _ENC_INT16:
            return int.from_bytes(self.read_exactly(2), "little", signed=True)
        if form == _ENC_INT32:
            return int.from_bytes(self.read_exactly(4), "little", signed=True)
        raise RdbError(f"unknown string form 0x{form:02x}")

    def _read_lzf_string(self) -> bytes:
        """Read and decompress an LZF string whose encoding byte has been read."""
        packed_length = self.read_length()
        length = self.read_length()
        if max(packed_length, length) > self.max_string:
            raise RdbError(f"a compressed string of {length} bytes is longer than the limit of {self.max_string}")
        return lzf.decompress(self.read_exactly(packed_length), length)
