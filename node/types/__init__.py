"""The registry of value types: their names for TYPE and OBJECT ENCODING, and how they are copied.

To add a type, add a `ValueType` and an entry in `VALUE_TYPES`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Protocol

from msgspec import Struct

from hashslot.node.types import string
from hashslot.node.types.array import Array
from hashslot.node.types.bloom import Bloom
from hashslot.node.types.count_min import CountMin
from hashslot.node.types.cuckoo import Cuckoo
from hashslot.node.types.hash import Hash, HashLimits
from hashslot.node.types.json import Json
from hashslot.node.types.list import List
from hashslot.node.types.list_blocks import ListLimits
from hashslot.node.types.set import Set, SetLimits
from hashslot.node.types.stream import Stream, StreamLimits
from hashslot.node.types.suggestions import Suggestions
from hashslot.node.types.tdigest import TDigest
from hashslot.node.types.time_series import TimeSeries
from hashslot.node.types.top_k import TopK
from hashslot.node.types.vector_set import VectorSet
from hashslot.node.types.zset import ZSet, ZSetLimits


class EncodingSettings(HashLimits, ListLimits, SetLimits, StreamLimits, ZSetLimits, Protocol):
    """The settings that encodings depend on. `Config` implements this."""


class ValueType(Struct, frozen=True):
    """The operations that every value type provides.

    `encoding` returns the OBJECT ENCODING name under the given settings, `copy` returns an independent copy, and `size`
    returns the cost of freeing the value, in elements.
    """

    name: str
    encoding: Callable[[Any, EncodingSettings], str]
    copy: Callable[[Any], Any]
    size: Callable[[Any], int]


STRING = ValueType("string", lambda value, limits: string.encoding(value), string.copy, lambda value: 1)
ARRAY = ValueType("array", lambda value, limits: "sliced-array", Array.copy, len)
HASH = ValueType("hash", Hash.encoding, Hash.copy, len)
BLOOM = ValueType("MBbloom--", lambda value, limits: "raw", Bloom.copy, lambda value: 1)
COUNT_MIN = ValueType("CMSk-TYPE", lambda value, limits: "raw", CountMin.copy, lambda value: 1)
CUCKOO = ValueType("MBbloomCF", lambda value, limits: "raw", Cuckoo.copy, lambda value: 1)
T_DIGEST = ValueType("TDIS-TYPE", lambda value, limits: "raw", TDigest.copy, lambda value: 1)
TIME_SERIES = ValueType("TSDB-TYPE", lambda value, limits: "raw", TimeSeries.copy, lambda value: len(value.chunks) + 1)
TOP_K = ValueType("TopK-TYPE", lambda value, limits: "raw", TopK.copy, lambda value: len(value.top) + 1)
VECTOR_SET = ValueType("vectorset", lambda value, limits: "raw", VectorSet.copy, len)
JSON = ValueType("ReJSON-RL", Json.encoding, Json.copy, Json.count_values)
LIST = ValueType("list", List.encoding, List.copy, len)
SET = ValueType("set", Set.encoding, Set.copy, len)
STREAM = ValueType("stream", Stream.encoding, Stream.copy, Stream.count_allocations)
SUGGESTIONS = ValueType("trietype0", lambda value, limits: "raw", Suggestions.copy, len)
ZSET = ValueType("zset", ZSet.encoding, ZSet.copy, len)

VALUE_TYPES: dict[type, ValueType] = {
    bytes: STRING,
    int: STRING,
    bytearray: STRING,
    Array: ARRAY,
    Bloom: BLOOM,
    CountMin: COUNT_MIN,
    Cuckoo: CUCKOO,
    Hash: HASH,
    Json: JSON,
    List: LIST,
    Set: SET,
    Stream: STREAM,
    Suggestions: SUGGESTIONS,
    TDigest: T_DIGEST,
    TimeSeries: TIME_SERIES,
    TopK: TOP_K,
    VectorSet: VECTOR_SET,
    ZSet: ZSET,
}
"""The value type for each Python class that can be stored at a key."""


def get_type_name(value: Any) -> str:
    """Return the name that TYPE reports for `value`.

    Raises: KeyError if `value` is not a storable type.
    """
    return VALUE_TYPES[type(value)].name


def get_encoding(value: Any, limits: EncodingSettings) -> str:
    """Return the name that OBJECT ENCODING reports for `value`.

    Raises: KeyError if `value` is not a storable type.
    """
    return VALUE_TYPES[type(value)].encoding(value, limits)


def copy_value(value: Any) -> Any:
    """Return an independent copy of `value` (COPY).

    Raises: KeyError if `value` is not a storable type.
    """
    return VALUE_TYPES[type(value)].copy(value)


def count_elements(value: Any) -> int:
    """Return the number of elements in `value`, as an estimate of the cost of freeing it.

    Raises: KeyError if `value` is not a storable type.
    """
    return VALUE_TYPES[type(value)].size(value)
