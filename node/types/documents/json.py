"""JSON documents. orjson parses and serializes them, and is imported on first use.

A document is stored as compact text, which takes a tenth of the memory of Python values. It is opened (parsed) when a
command needs its values, and closed again after about 0.2 s without use. A document of more than `PACKED_BYTES_MAX`
stays open, because opening or closing it would stall the node.

Numbers keep their type: 3 is an integer and 3.0 is not. Integers have 64 bits, signed or unsigned; larger ones and -0 become
floats, as in RedisJSON. Input may nest 128 levels deep, which is RedisJSON's limit
(https://redis.io/docs/latest/develop/data-types/json/). Insertions may deepen a document up to `DOCUMENT_DEPTH_MAX`,
which orjson can still serialize.
"""

import math
import operator
import re
from collections import deque
from collections.abc import Callable, Iterator
from functools import cache
from types import ModuleType
from typing import TYPE_CHECKING, Any, Literal
from weakref import ref

from hashslot.node.native.choice import prefer_native
from hashslot.node.text.numbers import LLONG_MAX, LLONG_MIN

if TYPE_CHECKING:
    from json import JSONDecodeError

TEXT_DEPTH_MAX = 128
"""The maximum nesting of arrays and objects in JSON that a client sends."""

DOCUMENT_DEPTH_MAX = 240
"""The maximum nesting of a stored document. orjson serializes 254 levels, and a reply may add two."""

PACKED_BYTES_MAX = 256 * 1024
"""The longest text of a closed document. Opening it takes up to about 3 ms."""
_PACKED_VALUES_MAX = 32 * 1024
"""The most values of a document that is worth serializing to see whether it fits."""

TOO_DEEP = "recursion limit exceeded"
_OVERFLOW = "numeric overflow"

Arithmetic = Literal["+", "*", "**"]

_MINUS, _PLUS = b"-+"
_SIGNED_EXPONENT = re.compile(rb"e\+\d+(?:[,\]}]|\Z)")
STRING_PATTERN = rb'"(?:[^"\\]++|\\.)*+"'
"""Matches a JSON string. A search of JSON text lists it as an alternative in order to skip the contents of strings."""
_STRING_OR_PLUS = re.compile(rb"(%b)|\+" % STRING_PATTERN)
_NEGATIVE_ZERO = re.compile(rb"-0(?<![^\s,:\[]-0)(?![^\s,\]}])")
_STRING_OR_NEGATIVE_ZERO = re.compile(rb"(%b)|%b" % (STRING_PATTERN, _NEGATIVE_ZERO.pattern))
_NUMBER = re.compile(r"[-+.\deE]+")

_TYPE_NAMES: dict[type, str] = {
    type(None): "null",
    bool: "boolean",
    int: "integer",
    float: "number",
    str: "string",
    list: "array",
    dict: "object",
}
_CONTAINERS = frozenset((dict, list))
_CHUNK_VALUES = 256
_SHALLOW_MAX = 64

_POINTER_BYTES = 8
"""The size of a pointer, the unit in which RedisJSON's containers are measured."""
_SMALL_LOW, _SMALL_HIGH = -128, 383
_MEDIUM_MAX = 1 << 23


class JsonError(Exception):
    """Invalid JSON, or an operation that the value does not allow. `text` is RedisJSON's message, without an error code."""

    def __init__(self, text: str) -> None:
        """Create the error for invalid JSON or an invalid operation. `text` is RedisJSON's message,
        without an error code.
        """
        super().__init__(text)
        self.text = text


class Json:
    """The value of a JSON key.

    Attributes:
        text: The document as compact JSON while it is closed, and None while it is open.
        may_close: Whether the document is open and waits in `OPEN_DOCUMENTS` to be closed.
    """

    __slots__ = ("__weakref__", "_is_in_use", "_root", "may_close", "text")

    def __init__(self, root: Any = None, text: bytes | None = None) -> None:
        """Create a JSON document from either the parsed value `root`, which is not copied, or the compact JSON `text`."""
        self._root, self.text = root, text
        self.may_close = self._is_in_use = False
        if text is None:
            self._mark_open()

    @classmethod
    def from_parsed(cls, root: Any, size: int) -> Json:
        """Create a JSON document from the Python value `root`, which was parsed from `size` bytes of text.

        A small document is stored as compact text, and a large one stays parsed.
        """
        return cls(text=_serialize_for_storage(root)) if size <= PACKED_BYTES_MAX else cls(root)

    @property
    def root(self) -> Any:
        """The document as a Python value: None, a bool, int, float or str, or a list or str-keyed dict of those.

        A document that is stored as text is parsed first. The caller may modify the value until the running command ends.
        """
        if self.text is not None:
            self._root, self.text = parse_compact(self.text), None
            self._mark_open()
        self._is_in_use = True
        return self._root

    @root.setter
    def root(self, root: Any) -> None:
        self._root, self.text = root, None
        self._mark_open()

    def _mark_open(self) -> None:
        """Mark this parsed document as used, and queue it to be converted back to compact text once it is idle."""
        self._is_in_use = True
        if not self.may_close:
            self.may_close = True
            OPEN_DOCUMENTS.add(self)

    def take_use(self) -> bool:
        """Return whether a command has used the document's parsed values since the last call, and reset that flag."""
        was_used, self._is_in_use = self._is_in_use, False
        return was_used

    def close(self, values_max: int = _PACKED_VALUES_MAX) -> None:
        """Store the document as compact JSON text instead of parsed Python values, to save memory.

        Does nothing if it has more than `values_max` values, or the text would be too long.
        """
        if self.text is None and count_values_up_to(self._root, values_max) <= values_max:
            text = _serialize_for_storage(self._root)
            if len(text) <= PACKED_BYTES_MAX:
                self._root, self.text, self.may_close = None, text, False

    def serialize(self) -> bytes:
        """Return the document as compact JSON text. A document that is stored as text is not parsed."""
        return serialize(self._root) if self.text is None else self.text

    def encoding(self, limits: object) -> str:
        """Return the name that OBJECT ENCODING reports, which is "raw" for every module type."""
        return "raw"

    def copy(self) -> Json:
        """Return an independent copy."""
        return Json(deep_copy(self._root), self.text)


class OpenDocuments:
    """The documents that are open and may be closed. A document is checked once per round, and closed if it was not used.

    Documents must be closed only between commands.
    """

    __slots__ = ("_candidates", "_queue")

    def __init__(self) -> None:
        """Create an empty queue of parsed JSON documents that will be converted back to text once they are idle."""
        self._queue: deque[ref[Json]] = deque()
        self._candidates = 0
        """How many documents at the front of the queue have yet to be checked in this round."""

    def __len__(self) -> int:
        """Return an upper bound on the number of documents: some may have been deleted or closed."""
        return len(self._queue)

    def add(self, document: Json) -> None:
        """Queue a weak reference to the parsed `document`, so that it is converted back to text once it is idle."""
        self._queue.append(ref(document))

    def begin_round(self) -> None:
        """Start a new round in which `close_if_idle` checks each queued JSON document once for idleness."""
        self._candidates = len(self._queue)

    @property
    def has_candidates(self) -> bool:
        """Whether any parsed JSON document has yet to be checked for idleness in the current round."""
        return self._candidates > 0

    def close_if_idle(self) -> bool:
        """Convert the next queued JSON document back to compact text, unless it has been used since its last check.

        Returns whether more documents have yet to be checked in this round.
        """
        document = self._queue[0]()
        if document is not None and document.may_close and document.take_use():
            self._queue.rotate(-1)
            self._candidates -= 1
        else:
            self.close_oldest()
        return self._candidates > 0

    def close_oldest(self) -> None:
        """Convert the first parsed JSON document in the queue back to compact text, even if it was used recently.

        A document that is too large stays parsed from now on.
        """
        document = self._queue.popleft()()
        self._candidates = max(0, self._candidates - 1)
        if document is not None and document.may_close:
            document.may_close = False
            document.close()


OPEN_DOCUMENTS = OpenDocuments()
"""The open documents of this process."""
OPEN_DOCUMENTS_KEPT = 16
"""This many JSON documents may stay open while keys are evicted, so that busy ones are not parsed for every request."""


@cache
def _import_orjson() -> ModuleType:
    """Import and return orjson. The import is deferred to keep startup fast."""
    import orjson

    return orjson


def parse(text: bytes, depth_max: int = TEXT_DEPTH_MAX) -> Any:
    """Parse JSON `text` to a Python value.

    Raises: JsonError if it is not valid JSON or UTF-8, or nests deeper than `depth_max`.
    """
    orjson = _import_orjson()
    try:
        value = orjson.loads(text)
    except orjson.JSONDecodeError as error:
        raise JsonError(_describe_syntax_error(error)) from None
    if len(text) > depth_max and text.count(b"[") + text.count(b"{") > depth_max and measure_depth(value) > depth_max:
        raise JsonError(TOO_DEEP)
    if _MINUS in text and _NEGATIVE_ZERO.search(text):  # orjson reads it as the integer 0.
        return orjson.loads(_STRING_OR_NEGATIVE_ZERO.sub(lambda match: match[1] or b"-0.0", text))
    return value


def parse_compact(text: bytes) -> Any:
    """Parse `text` that `serialize` has written, and that therefore needs no checks."""
    return _import_orjson().loads(text)


def _describe_syntax_error(error: JSONDecodeError) -> str:
    """Return the text for an error of orjson, without the details that differ between its versions."""
    message, line, column = error.msg, error.lineno, error.colno
    if "depth" in message:
        return TOO_DEEP
    if "infinity" in message and (number := _NUMBER.match(error.doc, error.pos)):
        return f"number out of range at line {line} column {column + len(number[0]) - 1}"
    if "surrogate" in message or "escape" in message:
        return f"invalid escape at line {line}"
    reason = "expected value" if message.startswith("unexpected character") else message
    return f"{reason} at line {line} column {column}"


def serialize(value: Any) -> bytes:
    """Return `value` as compact JSON. Exponents are written as in RedisJSON (1e30); recent orjson versions add a sign."""
    text: bytes = _import_orjson().dumps(value)
    return _STRING_OR_PLUS.sub(rb"\1", text) if _PLUS in text and _SIGNED_EXPONENT.search(text) else text


def _serialize_for_storage(value: Any) -> bytes:
    """Return `value` as compact JSON in an allocation of its own size. orjson's result may occupy a hundred times that."""
    return bytes(memoryview(serialize(value)))


def serialize_pretty(value: Any, indent: bytes, newline: bytes, space: bytes) -> bytes:
    """Return `value` as JSON formatted with the INDENT, NEWLINE and SPACE strings of JSON.GET."""
    return _serialize_indented(value, newline, indent, space)


def _serialize_indented(value: Any, line_start: bytes, indent: bytes, space: bytes) -> bytes:
    """Return `value` as pretty-printed JSON, for one nesting level of `serialize_pretty`.

    `line_start` is the newline and indentation of that level. `indent` is added for each deeper level, and `space`
    follows each colon.
    """
    kind = type(value)
    if kind not in _CONTAINERS or not value:
        return serialize(value)
    inner = line_start + indent
    if kind is list:
        return b"[%b%b]" % (
            b",".join([inner + _serialize_indented(item, inner, indent, space) for item in value]),
            line_start,
        )
    members = [
        b"%b%b:%b%b" % (inner, serialize(name), space, _serialize_indented(item, inner, indent, space))
        for name, item in value.items()
    ]
    return b"{%b%b}" % (b",".join(members), line_start)


def get_type_name(value: Any) -> str:
    """Return the name that JSON.TYPE reports: null, boolean, integer, number, string, array or object."""
    return _TYPE_NAMES[type(value)]


def get_children(container: Any) -> Any:
    """Return the elements of an array or the member values of an object."""
    return container.values() if type(container) is dict else container


def _measure_depth(value: Any) -> int:
    """Return how deeply arrays and objects nest in `value`, which is 0 for a scalar."""
    depth = 0
    level = [value] if type(value) in _CONTAINERS else []
    while level:
        depth += 1
        level = [child for item in level for child in get_children(item) if type(child) in _CONTAINERS]
    return depth


def count_values(value: Any) -> int:
    """Return the number of values in `value`, including itself and all descendants."""
    count, level = 1, [value]
    while level:
        level = [child for item in level if type(item) in _CONTAINERS for child in get_children(item)]
        count += len(level)
    return count


def _count_values_up_to(value: Any, limit: int) -> int:
    """Return the number of JSON values in `value`, including itself, or some number above `limit` if there are more.

    Nesting of 64 levels or more also gives a number above `limit`. Takes O(limit).
    """
    level, count = [value], 1
    for _ in range(_SHALLOW_MAX):
        level = [item for item in level if type(item) in _CONTAINERS]
        count += sum(map(len, level))
        if not level or count > limit:
            return count
        level = [child for item in level for child in get_children(item)]
    return limit + 1


measure_depth = prefer_native("measure_depth", _measure_depth)
count_values_up_to = prefer_native("count_values_up_to", _count_values_up_to)


def serialize_chunks(value: Any) -> Iterator[bytes]:
    """Yield `value` as compact JSON in small chunks, so that the caller can do other work between them.

    `value` must not change until the last chunk has been yielded.
    """
    if count_values_up_to(value, _CHUNK_VALUES) <= _CHUNK_VALUES:
        yield serialize(value)
        return
    is_object = type(value) is dict
    separator = b"{" if is_object else b"["
    for batch, big in _group_children(value):
        if batch:
            yield separator + serialize(batch)[1:-1]
            separator = b","
        for name, child in big:
            yield separator + (serialize(name) + b":" if is_object else b"")
            yield from serialize_chunks(child)
            separator = b","
    yield b"}" if is_object else b"]"


def _group_children(value: Any) -> Iterator[tuple[Any, list[tuple[Any, Any]]]]:
    """Split the children of the JSON array or object `value`, in order, into batches of about 256 values.

    Nested values count toward that size. Each yielded pair starts with a batch: a list or dict of consecutive children.
    If the next child alone exceeds the size, the pair's second item is `[(name or index, child)]`. Otherwise it is
    empty.
    """
    is_object = type(value) is dict
    batch: Any = {} if is_object else []
    size = 0
    for name, child in value.items() if is_object else enumerate(value):
        count = count_values_up_to(child, _CHUNK_VALUES) if type(child) in _CONTAINERS else 1
        if count > _CHUNK_VALUES:
            yield batch, [(name, child)]
            batch, size = type(batch)(), 0
            continue
        if is_object:
            batch[name] = child
        else:
            batch.append(child)
        size += count
        if size >= _CHUNK_VALUES:
            yield batch, []
            batch, size = type(batch)(), 0
    yield batch, []


def deep_copy(value: Any) -> Any:
    """Return a deep copy of the JSON `value`."""
    return _import_orjson().loads(serialize(value)) if type(value) in _CONTAINERS else value


def is_equal(left: Any, right: Any) -> bool:
    """Return whether two JSON values are equal and of the same types: 3 differs from 3.0, and 1 from true."""
    kind = type(left)
    if kind is not type(right):
        return False
    if kind is list:
        return len(left) == len(right) and all(map(is_equal, left, right))
    if kind is dict:
        return len(left) == len(right) and all(
            name in right and is_equal(child, right[name]) for name, child in left.items()
        )
    return bool(left == right)


def apply_merge_patch(value: Any, patch: Any) -> Any:
    """Apply a JSON merge patch (RFC 7396) to `value` and return the result, which may modify and reuse both arguments."""
    if type(patch) is not dict:
        return patch
    if type(value) is not dict:
        value = {}
    for name, child in patch.items():
        if child is None:
            value.pop(name, None)
        else:
            value[name] = apply_merge_patch(value.get(name), child)
    return value


def _raise_to_power(base: int | float, exponent: int | float) -> int | float:
    """Return `base` to the power of `exponent`. An integer result is exact only if it fits in 64 bits.

    Raises: JsonError if an integer exponent is negative or has more than 32 bits.
    """
    if type(base) is type(exponent) is int:
        if not 0 <= exponent < 1 << 32:
            raise JsonError(_OVERFLOW)
        return int(base ** min(exponent, 64 + exponent % 2))  # Beyond that, only the results for -1, 0 and 1 fit.
    try:
        return math.pow(base, exponent)
    except OverflowError, ValueError:
        return math.nan


def apply_arithmetic(value: int | float, operand: int | float, operation: Arithmetic) -> int | float:
    """Return the result of `operation` on two numbers: an integer if both are signed 64-bit integers, otherwise a float.

    Raises: JsonError if an integer result overflows 64 bits, or a float result is not finite.
    """
    calculate = _CALCULATIONS[operation]
    if type(value) is type(operand) is int and LLONG_MIN <= value <= LLONG_MAX and LLONG_MIN <= operand <= LLONG_MAX:
        result = calculate(value, operand)
        if not LLONG_MIN <= result <= LLONG_MAX:
            raise JsonError(_OVERFLOW)
        return result
    result = calculate(float(value), float(operand))
    if not math.isfinite(result):
        raise JsonError("result is not a number")
    return result


_CALCULATIONS: dict[Arithmetic, Callable[[int | float, int | float], int | float]] = {
    "+": operator.add,
    "*": operator.mul,
    "**": _raise_to_power,
}


def estimate_memory(value: Any) -> int:
    """Return the bytes that RedisJSON would use for `value`, without spare capacity (JSON.DEBUG MEMORY)."""
    total, level = 0, [value]
    while level:
        total += sum(map(_estimate_own_memory, level))
        level = [child for item in level if type(item) in _CONTAINERS for child in get_children(item)]
    return total


def _estimate_own_memory(value: Any) -> int:
    """Return the bytes that RedisJSON would use for `value` itself, excluding its children."""
    kind = type(value)
    if kind is str:
        return _POINTER_BYTES + len(value.encode())
    if kind is float:
        return 3 * _POINTER_BYTES
    if kind is int:
        if _SMALL_LOW <= value <= _SMALL_HIGH:
            return _POINTER_BYTES
        return _POINTER_BYTES + 4 if -_MEDIUM_MAX < value < _MEDIUM_MAX else 3 * _POINTER_BYTES
    if kind is list and value:
        return _POINTER_BYTES * (len(value) + 3)
    if kind is dict and value:
        return _POINTER_BYTES * (3 * len(value) + 3) + sum(len(name.encode()) for name in value)
    return _POINTER_BYTES
