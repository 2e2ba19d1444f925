"""Python values to RESP2 or RESP3: the only place that knows either (https://redis.io/docs/reference/protocol-spec/).

Handlers return plain Python values and this module decides how each looks on the wire:

| value               | RESP3                 | RESP2                           |
|---------------------|-----------------------|---------------------------------|
| bytes, bytearray    | bulk string           | bulk string                     |
| str                 | simple string         | simple string                   |
| int                 | integer               | integer                         |
| float               | double                | bulk string                     |
| HumanDouble         | double, not shortened | bulk string                     |
| bool                | boolean               | integer 1 or 0                  |
| None                | null                  | null bulk string                |
| NULL_ARRAY          | null                  | null array                      |
| list, tuple         | array                 | array                           |
| Texts               | array                 | array                           |
| Pairs, Scored       | array of pairs        | flat array                      |
| dict, FlatMap       | map                   | flat array                      |
| Kept                | its value                                               |
| set, OrderedSet     | set                   | array                           |
| Verbatim            | verbatim string       | bulk string                     |
| BigNumber           | big number            | bulk string                     |
| Attributed          | attribute, then value | value                           |
| ByName              | map                   | array of arrays of two          |
| EncodedArray        | array                 | array                           |
| Alike               | array                 | array                           |
| Push                | push                  | array                           |
| Several             | its values, one behind the other, in both               |
| Encoded             | what it is: bytes of the protocol                       |
| CommandError        | error                 | error                           |
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Any, Final

from hashslot.node.engine.errors import CommandError
from hashslot.node.text.numbers import LongDouble, format_double, format_double_human, format_long_double

Reply = Any
"""A value of the table above; nesting makes a precise type useless to callers."""

OK: Final = "OK"


class _NullArray:
    """The reply of a command that found nothing where it would have returned an array."""

    __slots__ = ()


NULL_ARRAY: Final = _NullArray()


class Pairs(list[Any]):
    """A flat list a, b, a, b whose neighbours belong together: RESP3 nests each pair, RESP2 leaves it flat."""

    __slots__ = ()


class BulkStrings(list[bytes]):
    """Nothing but `bytes`, so that nobody has to look."""

    __slots__ = ()


class ScoredMembers(Pairs):
    """Texts (`bytes`) and scores (`float`) in turn."""

    __slots__ = ()


class FlatMap(list[bytes]):
    """Fields and values in turn, nothing but `bytes`: a map."""

    __slots__ = ()


class OrderedSet(list[Any]):
    """Distinct values that leave in this order, and that need not be hashable."""

    __slots__ = ()


class Push(list[Any]):
    """An out-of-band message: its first element names its kind."""

    __slots__ = ()


class MultiReply(list[Any]):
    """Replies that leave one behind the other: SUBSCRIBE answers with a message for each channel."""

    __slots__ = ()


class EncodedReply(bytes):
    """What is already in the protocol of whom it is for."""

    __slots__ = ()


ANY_INTEGER: Final = EncodedReply(b":?\r\n")
"""Stands in the example of an `Alike` for what differs."""


class EncodedArray(bytes):
    """An array whose elements are encoded already, the same in both protocols: see `encoded_array`."""

    __slots__ = ()


class TemplateArray:
    """An array of hundreds of values that differ in their integers only: one by one they would take ten times as long.

    example: one of them, with ANY_INTEGER in place of each; its texts are names. rows: the integers of each, as they leave.
    """

    __slots__ = ("rows", "template")

    def __init__(self, example: Reply, rows: Collection[tuple[int, ...]]) -> None:
        self.template = example
        self.rows = rows


class CachedReply:
    """A value that is replied again and again (`repeats.py`): it does not change, and is encoded once a protocol."""

    __slots__ = ("resp2", "resp3", "value")

    def __init__(self, value: Reply) -> None:
        self.value = value
        self.resp2: bytes | None = None
        self.resp3: bytes | None = None


class NamedPairs(list[Any]):
    """Pairs of a name and a value, where a name may come again: RESP3 has a map, RESP2 an array of pairs."""

    __slots__ = ()


class Verbatim:
    """Text for people. `format` is three letters, txt or mkd."""

    __slots__ = ("format", "text")

    def __init__(self, text: bytes, format: bytes = b"txt") -> None:
        self.text = text
        self.format = format


class HumanDouble:
    """A double that is written with all its digits (coordinates), or a long one."""

    __slots__ = ("text",)

    def __init__(self, value: float | LongDouble) -> None:
        self.text = format_long_double(value) if isinstance(value, LongDouble) else format_double_human(value)


class BigNumber:
    """An integer beyond 64 bits."""

    __slots__ = ("value",)

    def __init__(self, value: int) -> None:
        self.value = value


class Attributed:
    """A value with attributes (a map) that RESP3 clients may look at and RESP2 clients never see."""

    __slots__ = ("attributes", "value")

    def __init__(self, attributes: dict[Any, Any], value: Reply) -> None:
        self.attributes = attributes
        self.value = value


class NoReply:
    """No reply at all (CLIENT REPLY OFF, REPLCONF ACK). Encodes to nothing."""

    __slots__ = ()


NO_REPLY: Final = NoReply()

Encoder = Callable[[Any], bytes]


def encode_bulk(value: bytes) -> bytes:
    """A bulk string, the same in both protocols."""
    return b"$%d\r\n%b\r\n" % (len(value), value)


def encode_request(args: Iterable[bytes]) -> bytes:
    """A command as clients and replication streams send it: an array of bulk strings."""
    parts = [b"$%d\r\n%b\r\n" % (len(arg), arg) for arg in args]
    return b"*%d\r\n%b" % (len(parts), b"".join(parts))


def join_encoded_array(parts: Sequence[bytes]) -> EncodedArray:
    """An array of values that are encoded already: of bulk strings, requests and such arrays."""
    return EncodedArray(b"*%d\r\n%b" % (len(parts), b"".join(parts)))


_BULK_HEADERS: Final = [b"$%d\r\n" % size for size in range(1024)]
"""Formatting a reply costs more than sticking three strings together."""


_CRLF_BULK_HEADERS: Final = [b"\r\n$%d\r\n" % size for size in range(1024)]
_PAIR_HEADERS: Final = [b"\r\n*2\r\n$%d\r\n" % size for size in range(1024)]
_JOIN_THRESHOLD: Final = 8
"""From so many on, looking whether all are bulk strings pays."""


def _join_if_all_bulks(values: Collection[Any]) -> bytes | None:
    """Bulk strings with a line break before each and none behind the last; None when not all values are short bytes."""
    return _join_bulks(values) if set(map(type, values)) == {bytes} else None


def _join_bulks(texts: Collection[bytes]) -> bytes | None:
    """The same of what is known to be bytes, and not empty; None when one is not short.

    Half the time of a call for each: LRANGE and its kin reply with hundreds.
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
    """What stands behind a member for its score: made when asked for, and kept while they are few.

    Formatting a double takes longer than all else about it.
    """

    def __init__(self, kind: bytes) -> None:
        """kind: `$` for a bulk string, `,` for a double."""
        super().__init__()
        self._kind = kind

    def __missing__(self, score: float) -> bytes:
        text = format_double(score)
        made = b"\r\n,%b" % text if self._kind == b"," else b"\r\n$%d\r\n%b" % (len(text), text)
        if score != 0:  # 0 and -0 are the same key
            if len(self) >= _SCORE_CACHE_MAX:
                self.clear()
            self[score] = made
        return made


_encode_score2: Final = _ScoreCache(b"$").__getitem__
_encode_score3: Final = _ScoreCache(b",").__getitem__


class _IntegerCache(dict[int, bytes]):
    """Encoded integers: the small ones are there, others are made when asked for. Faster to ask than a function."""

    def __missing__(self, value: int) -> bytes:
        return b":%d\r\n" % value


class _SimpleStringCache(dict[str, bytes]):
    """Encoded simple strings, likewise."""

    def __missing__(self, value: str) -> bytes:
        return b"+%b\r\n" % value.encode("utf-8", "surrogateescape")


_encode_integer: Final = _IntegerCache((number, b":%d\r\n" % number) for number in range(-1, 1024)).__getitem__
_encode_simple_string: Final = _SimpleStringCache(
    (text, b"+%b\r\n" % text.encode()) for text in ("OK", "PONG", "QUEUED")
).__getitem__


def keep_only_messages(value: Reply) -> Reply:
    """What of a reply goes also to a client that wants no replies (CLIENT REPLY OFF): messages of pub/sub."""
    if type(value) is not MultiReply:
        return NO_REPLY
    return MultiReply([item for item in value if type(item) in (Push, EncodedReply)])


def _encode_error(value: CommandError) -> bytes:
    line = value.text.replace("\r", " ").replace("\n", " ")
    return b"-%b\r\n" % line.encode("utf-8", "surrogateescape")


def _encode_no_reply(value: NoReply) -> bytes:
    return b""


def encode2(value: Reply) -> bytes:
    """`value` in RESP2. KeyError for a value that is not in this module's table."""
    if type(value) is bytes:
        size = len(value)
        return _BULK_HEADERS[size] + value + b"\r\n" if size < 1024 else b"$%d\r\n%b\r\n" % (size, value)
    return _ENCODERS2[type(value)](value)


def _encode_multi2(value: MultiReply) -> bytes:
    return b"".join([encode2(item) for item in value])


def _encode_array2(value: Collection[Any]) -> bytes:
    if len(value) >= _JOIN_THRESHOLD and (body := _join_if_all_bulks(value)) is not None:
        return b"*%d%b\r\n" % (len(value), body)
    parts = [encode2(item) for item in value]
    return b"*%d\r\n%b" % (len(parts), b"".join(parts))


def _encode_bulk_strings(value: Sequence[bytes]) -> bytes:
    body = _join_bulks(value) if value else b""
    if body is None:
        body = b"".join([b"\r\n$%d\r\n%b" % (len(text), text) for text in value])
    return b"*%d%b\r\n" % (len(value), body)


def _encode_flat_map3(value: FlatMap) -> bytes:
    flat = _encode_bulk_strings(value)
    return b"%%%d%b" % (len(value) // 2, flat[flat.index(b"\r") :])


def _encode_cached2(value: CachedReply) -> bytes:
    encoded = value.resp2
    if encoded is None:
        encoded = value.resp2 = encode2(value.value)
    return encoded


def _encode_cached3(value: CachedReply) -> bytes:
    encoded = value.resp3
    if encoded is None:
        encoded = value.resp3 = encode3(value.value)
    return encoded


def _join_scored_members(value: ScoredMembers, heads: Sequence[bytes], score_text: Callable[[float], bytes]) -> bytes | None:
    """The elements, a line break before each; None when one is not short. heads: what stands before a member, by size."""
    members = value[::2]
    parts = [b""] * (3 * len(members))
    try:
        parts[::3] = [heads[size] for size in map(len, members)]
    except IndexError:
        return None
    parts[1::3] = members
    parts[2::3] = map(score_text, value[1::2])
    return b"".join(parts)


def _encode_scored2(value: ScoredMembers) -> bytes:
    body = _join_scored_members(value, _CRLF_BULK_HEADERS, _encode_score2)
    return _encode_array2(value) if body is None else b"*%d%b\r\n" % (len(value), body)


def _encode_scored3(value: ScoredMembers) -> bytes:
    body = _join_scored_members(value, _PAIR_HEADERS, _encode_score3)
    return _encode_pairs3(value) if body is None else b"*%d%b\r\n" % (len(value) // 2, body)


def _encode_map2(value: dict[Any, Any]) -> bytes:
    parts = [encode2(item) for pair in value.items() for item in pair]
    return b"*%d\r\n%b" % (len(parts), b"".join(parts))


def encode3(value: Reply) -> bytes:
    """`value` in RESP3. KeyError for a value that is not in this module's table."""
    if type(value) is bytes:
        size = len(value)
        return _BULK_HEADERS[size] + value + b"\r\n" if size < 1024 else b"$%d\r\n%b\r\n" % (size, value)
    return _ENCODERS3[type(value)](value)


def _encode_template_array(value: TemplateArray, encode: Encoder) -> bytes:
    row = encode(value.template).replace(b"%", b"%%").replace(ANY_INTEGER, b":%d\r\n")
    return b"*%d\r\n%b" % (len(value.rows), b"".join([row % integers for integers in value.rows]))


def _encode_multi3(value: MultiReply) -> bytes:
    return b"".join([encode3(item) for item in value])


def _encode_array3(value: Collection[Any]) -> bytes:
    if len(value) >= _JOIN_THRESHOLD and (body := _join_if_all_bulks(value)) is not None:
        return b"*%d%b\r\n" % (len(value), body)
    parts = [encode3(item) for item in value]
    return b"*%d\r\n%b" % (len(parts), b"".join(parts))


def _encode_pairs3(value: Pairs) -> bytes:
    pairs = [b"*2\r\n%b%b" % (encode3(value[at]), encode3(value[at + 1])) for at in range(0, len(value), 2)]
    return b"*%d\r\n%b" % (len(pairs), b"".join(pairs))


def _encode_named_pairs3(value: NamedPairs) -> bytes:
    parts = [encode3(item) for pair in value for item in pair]
    return b"%%%d\r\n%b" % (len(value), b"".join(parts))


def _encode_set3(value: Collection[Any]) -> bytes:
    if len(value) >= _JOIN_THRESHOLD and (body := _join_if_all_bulks(value)) is not None:
        return b"~%d%b\r\n" % (len(value), body)
    parts = [encode3(item) for item in value]
    return b"~%d\r\n%b" % (len(parts), b"".join(parts))


def _encode_push3(value: Push) -> bytes:
    parts = [encode3(item) for item in value]
    return b">%d\r\n%b" % (len(parts), b"".join(parts))


def _encode_map3(value: dict[Any, Any]) -> bytes:
    parts = [encode3(item) for pair in value.items() for item in pair]
    return b"%%%d\r\n%b" % (len(value), b"".join(parts))


def _encode_attributed3(value: Attributed) -> bytes:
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
    BulkStrings: _encode_bulk_strings,
    Pairs: _encode_array2,
    ScoredMembers: _encode_scored2,
    NamedPairs: _encode_array2,
    EncodedArray: lambda value: value,
    TemplateArray: lambda value: _encode_template_array(value, encode2),
    CachedReply: _encode_cached2,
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
    HumanDouble: lambda value: encode_bulk(value.text),
    Verbatim: lambda value: encode_bulk(value.text),
    BigNumber: lambda value: encode_bulk(b"%d" % value.value),
    Attributed: lambda value: encode2(value.value),
    CommandError: _encode_error,
    NoReply: _encode_no_reply,
}

_ENCODERS3: Final[dict[type, Encoder]] = {
    **_ENCODERS2,
    type(None): lambda value: b"_\r\n",
    _NullArray: lambda value: b"_\r\n",
    list: _encode_array3,
    tuple: _encode_array3,
    Pairs: _encode_pairs3,
    ScoredMembers: _encode_scored3,
    TemplateArray: lambda value: _encode_template_array(value, encode3),
    FlatMap: _encode_flat_map3,
    CachedReply: _encode_cached3,
    NamedPairs: _encode_named_pairs3,
    Push: _encode_push3,
    MultiReply: _encode_multi3,
    set: _encode_set3,
    frozenset: _encode_set3,
    OrderedSet: _encode_set3,
    dict: _encode_map3,
    bool: lambda value: b"#t\r\n" if value else b"#f\r\n",
    float: lambda value: b",%b\r\n" % format_double(value),
    HumanDouble: lambda value: b",%b\r\n" % value.text,
    Verbatim: lambda value: b"=%d\r\n%b:%b\r\n" % (len(value.text) + 4, value.format, value.text),
    BigNumber: lambda value: b"(%d\r\n" % value.value,
    Attributed: _encode_attributed3,
}


def append_messages(reply: Reply, messages: list[EncodedReply]) -> Reply:
    """A reply with messages behind it."""
    return MultiReply([reply, *messages]) if messages else reply
