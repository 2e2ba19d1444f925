"""Encode Python values as RESP2 or RESP3 (https://redis.io/docs/reference/protocol-spec/).

Handlers return plain Python values, and only this module defines their wire format:

    value                  RESP3                   RESP2
    bytes, bytearray       bulk string             bulk string
    str                    simple string           simple string
    int                    integer                 integer
    float                  double                  bulk string
    HumanDouble            double, all digits      bulk string
    bool                   boolean                 integer 1 or 0
    None                   null                    null bulk string
    NULL_ARRAY             null                    null array
    list, tuple            array                   array
    BulkStrings            array                   array
    Pairs                  array of pairs          flat array
    ElementBuffer          as its layout says      flat array
    dict, FlatMap          map                     flat array
    set, OrderedSet        set                     array
    Verbatim               verbatim string         bulk string
    BigNumber              big number              bulk string
    Attributed             attributes, then value  value
    NamedPairs             map                     array of pairs
    EncodedArray           array                   array
    LazyArray              array                   array
    TemplateArray          array                   array
    ReusedArray            array                   array
    Push                   push                    array
    CommandError           error                   error
    MultiReply             its values in sequence  its values in sequence
    EncodedReply           unchanged               unchanged
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Any, Final

from hashslot.node.kernels.buffers import LIST, MAP, PAIRS, SCORED, SET, ElementBuffer
from hashslot.node.native.boundary import shared_slots
from hashslot.node.native.choice import prefer_native
from hashslot.node.protocol.errors import CommandError
from hashslot.node.text.numbers import format_double

Reply = Any
"""Any value in the table above. A precise recursive type would not help callers."""

OK: Final = "OK"


class _NullArray:
    """The type of `NULL_ARRAY`, the reply of a command that normally returns an array but found nothing."""

    __slots__ = ()


NULL_ARRAY: Final = _NullArray()


@shared_slots("PAIRS", "")
class Pairs(list[Any]):
    """A flat list of pairs (a, b, a, b ...). RESP3 nests each pair; RESP2 leaves the list flat."""

    __slots__ = ()


@shared_slots("BULK_STRINGS", "")
class BulkStrings(list[bytes]):
    """A list that holds only `bytes`, so the encoder can skip type checks."""

    __slots__ = ()


@shared_slots("FLAT_MAP", "")
class FlatMap(list[bytes]):
    """A map as a flat list of alternating fields and values, all `bytes`."""

    __slots__ = ()


@shared_slots("ORDERED_SET", "")
class OrderedSet(list[Any]):
    """A set reply whose distinct values keep their order and need not be hashable."""

    __slots__ = ()


class Push(list[Any]):
    """An out-of-band message. Its first element names the message type."""

    __slots__ = ()


class MultiReply(list[Any]):
    """Several top-level replies sent in sequence. SUBSCRIBE, for example, sends one per channel."""

    __slots__ = ()


@shared_slots("ENCODED_REPLY", "")
class EncodedReply(bytes):
    """Bytes that are already encoded in the recipient's RESP version."""

    __slots__ = ()


ANY_INTEGER: Final = EncodedReply(b":?\r\n")
"""The placeholder for each varying integer in the template of a `TemplateArray`."""


@shared_slots("ENCODED_ARRAY", "")
class EncodedArray(bytes):
    """An array that is already encoded and is the same in RESP2 and RESP3; see `join_encoded_array`."""

    __slots__ = ()


@shared_slots("LAZY_ARRAY", "count part_count get_part")
class LazyArray:
    """An array of `count` elements that are created while it is encoded, as `get_part(index)` for each of `part_count`.

    A part is one element, or an `EncodedReply` of several. The function may be called after later commands have run, so it
    must not read a stored value.
    """

    __slots__ = ("count", "get_part", "part_count")

    def __init__(self, count: int, part_count: int, get_part: Callable[[int], Reply]) -> None:
        self.count, self.part_count, self.get_part = count, part_count, get_part

    def encode(self, encode_part: Callable[[Reply], bytes]) -> bytes:
        """Return the array in the RESP version of `encode_part`."""
        parts = map(self.get_part, range(self.part_count))
        return b"".join([b"*%d\r\n" % self.count, *map(encode_part, parts)])


_EAGER_ELEMENTS_MAX: Final = 256


def build_array(count: int, get_element: Callable[[int], Reply]) -> Reply:
    """Return an array of `get_element(index)` for each index below `count`. A long one is a `LazyArray`."""
    if count > _EAGER_ELEMENTS_MAX:
        return LazyArray(count, count, get_element)
    return list(map(get_element, range(count)))


class TemplateArray:
    """An array of many values that differ only in their integers. It encodes ten times faster than a plain list.

    `template` is one element with `ANY_INTEGER` in place of each integer; its strings must be fixed names. `rows` holds
    the integers of each element, in wire order.
    """

    __slots__ = ("rows", "template")

    def __init__(self, template: Reply, rows: Collection[tuple[int, ...]]) -> None:
        """Create an array reply whose elements differ only in their integers. It encodes much faster than a list.

        `template` is one element with `ANY_INTEGER` in place of each integer. `rows` holds the integers of each
        element.
        """
        self.template = template
        self.rows = rows


@shared_slots("NAMED_PAIRS", "")
class NamedPairs(list[Any]):
    """(name, value) pairs in which names may repeat. A map in RESP3, an array of pairs in RESP2."""

    __slots__ = ()


class ReusedArray(list[Any]):
    """An array that is sent many times and never changes. It is encoded only once per RESP version."""

    __slots__ = ("resp2", "resp3")

    def __init__(self, values: Iterable[Reply]) -> None:
        """Create an array reply of `values` that caches its RESP encodings, so that it can be sent repeatedly."""
        super().__init__(values)
        self.resp2 = self.resp3 = b""


@shared_slots("VERBATIM", "format text")
class Verbatim:
    """Human-readable text. `format` has three letters: txt or mkd."""

    __slots__ = ("format", "text")

    def __init__(self, text: bytes, format: bytes = b"txt") -> None:
        """Create a text reply: a verbatim string in RESP3, with the `format` txt or mkd, and a bulk string in RESP2."""
        self.text = text
        self.format = format


@shared_slots("HUMAN_DOUBLE", "")
class HumanDouble(bytes):
    """The text of a double or long double with all its digits and no exponent, as for coordinates."""

    __slots__ = ()


class BigNumber:
    """An integer that may exceed 64 bits."""

    __slots__ = ("value",)

    def __init__(self, value: int) -> None:
        """Create a reply for an integer that may exceed 64 bits: a big number in RESP3, a bulk string in RESP2."""
        self.value = value


class Attributed:
    """A value with a map of attributes, which only RESP3 clients receive."""

    __slots__ = ("attributes", "value")

    def __init__(self, attributes: dict[Any, Any], value: Reply) -> None:
        """Create a reply that sends `value` preceded by a RESP3 attribute map. RESP2 clients get only `value`."""
        self.attributes = attributes
        self.value = value


class NoReply:
    """The absence of a reply (CLIENT REPLY OFF, REPLCONF ACK). Encodes to no bytes."""

    __slots__ = ()


NO_REPLY: Final = NoReply()

Encoder = Callable[[Any], bytes]


def encode_bulk(value: bytes) -> bytes:
    """Encode `value` as a bulk string, which is the same in RESP2 and RESP3."""
    return b"$%d\r\n%b\r\n" % (len(value), value)


def _encode_request(args: Iterable[bytes]) -> bytes:
    """Encode a command as clients and replication streams send it: an array of bulk strings."""
    parts = [b"$%d\r\n%b\r\n" % (len(arg), arg) for arg in args]
    return b"*%d\r\n%b" % (len(parts), b"".join(parts))


encode_request = prefer_native("encode_request", _encode_request)


def join_encoded_array(parts: Sequence[bytes]) -> EncodedArray:
    """Build an array from elements that are already encoded, such as bulk strings, requests or other arrays."""
    return EncodedArray(b"*%d\r\n%b" % (len(parts), b"".join(parts)))


_BULK_HEADERS: Final = [b"$%d\r\n" % size for size in range(1024)]
"""Precomputed headers: concatenating three strings is faster than formatting one."""


_CRLF_BULK_HEADERS: Final = [b"\r\n$%d\r\n" % size for size in range(1024)]
_JOIN_THRESHOLD: Final = 8
"""From this many elements on, it pays to check whether all of them are bulk strings."""


def _join_if_all_bulks(values: Collection[Any]) -> bytes | None:
    """Encode `values` as consecutive RESP bulk strings, with a CRLF before each and none after the last.

    Return None if a value is not `bytes`, or is 1024 bytes or longer; the caller must then encode them one by one.
    """
    return _join_bulks(values) if set(map(type, values)) == {bytes} else None


def _join_bulks(texts: Collection[bytes]) -> bytes | None:
    """Encode a non-empty collection as bulk strings, with a CRLF before each and none after the last.

    Returns None if a string is 1024 bytes or longer. This takes half the time of encoding each one, which matters for
    LRANGE and similar replies.
    """
    sizes = list(map(len, texts))
    try:
        if sizes.count(sizes[0]) == len(sizes):
            head = _CRLF_BULK_HEADERS[sizes[0]]
            return head + head.join(texts)
        parts = [b""] * (2 * len(sizes))
        parts[::2] = [_CRLF_BULK_HEADERS[size] for size in sizes]
    except IndexError:
        return None
    parts[1::2] = texts
    return b"".join(parts)


_SCORE_CACHE_MAX: Final = 8192


class _ScoreCache(dict[float, bytes]):
    """Maps a score to the encoded bytes that follow its member. Filled on demand, and cleared when it gets large.

    Formatting a double is the most expensive part of a sorted-set reply.
    """

    def __init__(self, kind: bytes) -> None:
        """Create an empty cache of RESP-encoded sorted set scores. `kind` is `$` for bulk strings, or `,` for doubles."""
        super().__init__()
        self._kind = kind

    def __missing__(self, score: float) -> bytes:
        """Return `score` in RESP, with a CRLF before it instead of after it, and cache the result.

        Zero is not cached, because 0 and -0 would share an entry.
        """
        text = format_double(score)
        encoded = b"\r\n,%b" % text if self._kind == b"," else b"\r\n$%d\r\n%b" % (len(text), text)
        if score != 0:  # 0 and -0 would share a dict key.
            if len(self) >= _SCORE_CACHE_MAX:
                self.clear()
            self[score] = encoded
        return encoded


_encode_score2: Final = _ScoreCache(b"$").__getitem__
_encode_score3: Final = _ScoreCache(b",").__getitem__


class _IntegerCache(dict[int, bytes]):
    """Encoded integers: small ones are precomputed, others are encoded on demand.

    A dict lookup is faster than a function call.
    """

    def __missing__(self, value: int) -> bytes:
        """Return `value` as a RESP integer. Called for numbers that are not in this table, and does not add them."""
        return b":%d\r\n" % value


class _SimpleStringCache(dict[str, bytes]):
    """Encoded simple strings: common ones are precomputed, others are encoded on demand."""

    def __missing__(self, value: str) -> bytes:
        """Return `value` as a RESP simple string. Called for strings that are not in this table, and does not add them."""
        return b"+%b\r\n" % value.encode("utf-8", "surrogateescape")


_encode_integer: Final = _IntegerCache((number, b":%d\r\n" % number) for number in range(-1, 1024)).__getitem__
_encode_simple_string: Final = _SimpleStringCache(
    (text, b"+%b\r\n" % text.encode()) for text in ("OK", "PONG", "QUEUED")
).__getitem__


def keep_only_messages(value: Reply) -> Reply:
    """Strip the command's own reply from `value`, and return only the pub/sub messages that accompany it.

    Those are sent even under CLIENT REPLY OFF. A plain reply gives `NO_REPLY`.
    """
    if type(value) is not MultiReply:
        return NO_REPLY
    return MultiReply([item for item in value if type(item) in (Push, EncodedReply)])


def encode_error(text: str) -> bytes:
    """Encode an error reply, which is the same in RESP2 and RESP3, replacing line breaks with spaces."""
    return b"-%b\r\n" % text.replace("\r", " ").replace("\n", " ").encode("utf-8", "surrogateescape")


def _encode_no_reply(value: NoReply) -> bytes:
    """Return no bytes, so that nothing is sent for `NO_REPLY`."""
    return b""


def encode2(value: Reply) -> bytes:
    """Encode `value` in RESP2.

    Raises: KeyError if its type is not in this module's table.
    """
    if type(value) is bytes:
        size = len(value)
        return _BULK_HEADERS[size] + value + b"\r\n" if size < 1024 else b"$%d\r\n%b\r\n" % (size, value)
    return _ENCODERS2[type(value)](value)


def _encode_multi2(value: MultiReply) -> bytes:
    """Encode several replies in sequence, in RESP2."""
    return b"".join([encode2(item) for item in value])


def _encode_array2(value: Collection[Any]) -> bytes:
    """Encode a collection as a RESP2 array."""
    if len(value) >= _JOIN_THRESHOLD and (body := _join_if_all_bulks(value)) is not None:
        return b"*%d%b\r\n" % (len(value), body)
    parts = [encode2(item) for item in value]
    return b"*%d\r\n%b" % (len(parts), b"".join(parts))


def _encode_bulk_strings(value: Sequence[bytes]) -> bytes:
    """Encode a sequence of `bytes` as an array of bulk strings, which is the same in RESP2 and RESP3."""
    body = _join_bulks(value) if value else b""
    if body is None:
        body = b"".join([b"\r\n$%d\r\n%b" % (len(text), text) for text in value])
    return b"*%d%b\r\n" % (len(value), body)


def _encode_flat_map3(value: list[bytes]) -> bytes:
    """Encode alternating fields and values as a RESP3 map."""
    flat = _encode_bulk_strings(value)
    return b"%%%d%b" % (len(value) // 2, flat[flat.index(b"\r") :])


def _join_scored_members(value: ElementBuffer, prefix: bytes, encode_score: Callable[[float], bytes]) -> bytes:
    """Encode each member of `value` after `prefix`, and then its score, with a CRLF before each instead of after it."""
    return b"".join(
        [
            b"%b\r\n$%d\r\n%b%b" % (prefix, len(member), member, encode_score(value.get_score(index)))
            for index, member in enumerate(value.to_list())
        ]
    )


def _encode_buffer2(value: ElementBuffer) -> bytes:
    """Encode the elements of a buffer as a flat RESP2 array."""
    if value.layout == SCORED:
        return b"*%d%b\r\n" % (2 * len(value), _join_scored_members(value, b"", _encode_score2))
    return _encode_bulk_strings(value.to_list())


def _encode_buffer3(value: ElementBuffer) -> bytes:
    """Encode the elements of a buffer in RESP3."""
    if value.layout == SCORED:
        return b"*%d%b\r\n" % (len(value), _join_scored_members(value, b"\r\n*2", _encode_score3))
    encode = {LIST: _encode_bulk_strings, SET: _encode_set3, MAP: _encode_flat_map3, PAIRS: _encode_pairs3}[value.layout]
    return encode(value.to_list())


def _encode_map2(value: dict[Any, Any]) -> bytes:
    """Encode a dict as a flat RESP2 array of keys and values."""
    parts = [encode2(item) for pair in value.items() for item in pair]
    return b"*%d\r\n%b" % (len(parts), b"".join(parts))


def encode3(value: Reply) -> bytes:
    """Encode `value` in RESP3.

    Raises: KeyError if its type is not in this module's table.
    """
    if type(value) is bytes:
        size = len(value)
        return _BULK_HEADERS[size] + value + b"\r\n" if size < 1024 else b"$%d\r\n%b\r\n" % (size, value)
    return _ENCODERS3[type(value)](value)


def _encode_template_array(value: TemplateArray, encode: Encoder) -> bytes:
    """Encode `value`, an array whose elements differ only in their integers, as a RESP array.

    `value.template` is encoded once with `encode`, and the integers of each of `value.rows` are substituted into it.
    """
    row = encode(value.template).replace(b"%", b"%%").replace(ANY_INTEGER, b":%d\r\n")
    return b"*%d\r\n%b" % (len(value.rows), b"".join([row % integers for integers in value.rows]))


def _encode_multi3(value: MultiReply) -> bytes:
    """Encode several replies in sequence, in RESP3."""
    return b"".join([encode3(item) for item in value])


def _encode_array3(value: Collection[Any]) -> bytes:
    """Encode a collection as a RESP3 array."""
    if len(value) >= _JOIN_THRESHOLD and (body := _join_if_all_bulks(value)) is not None:
        return b"*%d%b\r\n" % (len(value), body)
    parts = [encode3(item) for item in value]
    return b"*%d\r\n%b" % (len(parts), b"".join(parts))


def _encode_reused2(value: ReusedArray) -> bytes:
    """Return the RESP2 encoding of the array `value`, which is cached in `value` on first use."""
    value.resp2 = value.resp2 or _encode_array2(value)
    return value.resp2


def _encode_reused3(value: ReusedArray) -> bytes:
    """Encode an array in RESP3, or return the earlier result."""
    value.resp3 = value.resp3 or _encode_array3(value)
    return value.resp3


def _encode_pairs3(value: list[Any]) -> bytes:
    """Encode a flat list as a RESP3 array of two-element arrays."""
    pairs = [b"*2\r\n%b%b" % (encode3(value[index]), encode3(value[index + 1])) for index in range(0, len(value), 2)]
    return b"*%d\r\n%b" % (len(pairs), b"".join(pairs))


def _encode_named_pairs3(value: NamedPairs) -> bytes:
    """Encode (name, value) pairs as a RESP3 map."""
    parts = [encode3(item) for pair in value for item in pair]
    return b"%%%d\r\n%b" % (len(value), b"".join(parts))


def _encode_set3(value: Collection[Any]) -> bytes:
    """Encode a collection as a RESP3 set."""
    if len(value) >= _JOIN_THRESHOLD and (body := _join_if_all_bulks(value)) is not None:
        return b"~%d%b\r\n" % (len(value), body)
    parts = [encode3(item) for item in value]
    return b"~%d\r\n%b" % (len(parts), b"".join(parts))


def _encode_push3(value: Push) -> bytes:
    """Encode a RESP3 push message."""
    parts = [encode3(item) for item in value]
    return b">%d\r\n%b" % (len(parts), b"".join(parts))


def _encode_map3(value: dict[Any, Any]) -> bytes:
    """Encode a dict as a RESP3 map."""
    parts = [encode3(item) for pair in value.items() for item in pair]
    return b"%%%d\r\n%b" % (len(value), b"".join(parts))


def _encode_attributed3(value: Attributed) -> bytes:
    """Encode a value preceded by its attributes, in RESP3."""
    return b"|" + _encode_map3(value.attributes)[1:] + encode3(value.value)


_ENCODERS2: Final[dict[type, Encoder]] = {
    bytes: encode_bulk,
    bytearray: encode_bulk,
    int: _encode_integer,
    str: _encode_simple_string,
    type(None): lambda value: b"$-1\r\n",
    _NullArray: lambda value: b"*-1\r\n",
    list: _encode_array2,
    tuple: _encode_array2,
    ReusedArray: _encode_reused2,
    BulkStrings: _encode_bulk_strings,
    Pairs: _encode_array2,
    ElementBuffer: lambda value: _encode_natively(value, 2, _encode_buffer2),
    NamedPairs: _encode_array2,
    EncodedArray: lambda value: value,
    LazyArray: lambda value: value.encode(encode2),
    TemplateArray: lambda value: _encode_template_array(value, encode2),
    FlatMap: _encode_bulk_strings,
    Push: _encode_array2,
    MultiReply: _encode_multi2,
    EncodedReply: bytes,
    set: _encode_array2,
    frozenset: _encode_array2,
    OrderedSet: _encode_array2,
    dict: _encode_map2,
    bool: lambda value: b":1\r\n" if value else b":0\r\n",
    float: lambda value: encode_bulk(format_double(value)),
    HumanDouble: encode_bulk,
    Verbatim: lambda value: encode_bulk(value.text),
    BigNumber: lambda value: encode_bulk(b"%d" % value.value),
    Attributed: lambda value: encode2(value.value),
    CommandError: lambda value: encode_error(value.text),
    NoReply: _encode_no_reply,
}

_ENCODERS3: Final[dict[type, Encoder]] = {
    **_ENCODERS2,
    type(None): lambda value: b"_\r\n",
    _NullArray: lambda value: b"_\r\n",
    list: _encode_array3,
    tuple: _encode_array3,
    ReusedArray: _encode_reused3,
    Pairs: _encode_pairs3,
    ElementBuffer: lambda value: _encode_natively(value, 3, _encode_buffer3),
    LazyArray: lambda value: value.encode(encode3),
    TemplateArray: lambda value: _encode_template_array(value, encode3),
    FlatMap: _encode_flat_map3,
    NamedPairs: _encode_named_pairs3,
    Push: _encode_push3,
    MultiReply: _encode_multi3,
    set: _encode_set3,
    frozenset: _encode_set3,
    OrderedSet: _encode_set3,
    dict: _encode_map3,
    bool: lambda value: b"#t\r\n" if value else b"#f\r\n",
    float: lambda value: b",%b\r\n" % format_double(value),
    HumanDouble: lambda value: b",%b\r\n" % value,
    Verbatim: lambda value: b"=%d\r\n%b:%b\r\n" % (len(value.text) + 4, value.format, value.text),
    BigNumber: lambda value: b"(%d\r\n" % value.value,
    Attributed: _encode_attributed3,
}


def append_messages(reply: Reply, messages: list[EncodedReply]) -> Reply:
    """Return `reply` followed by the push `messages`, or just `reply` if there are none."""
    return MultiReply([reply, *messages]) if messages else reply


def _encode_large_reply(value: Reply, protocol: int, encode: Callable[[Reply], bytes]) -> bytes:
    """Return `encode(value)`, where `encode` is the encoder of RESP version `protocol`."""
    return encode(value)


_encode_natively: Callable[[Reply, int, Callable[[Reply], bytes]], bytes]
_encode_natively = prefer_native("encode_large_reply", _encode_large_reply)


def encode_nested(value: Reply, protocol: int) -> bytes:
    """Encode `value` in RESP version `protocol`. For deeply nested values, the native engine is many times faster."""
    return _encode_natively(value, protocol, encode3 if protocol == 3 else encode2)
