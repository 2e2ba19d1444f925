"""The registry of value types: what the rest of a node must know about each.

To add a type, add an entry to `VALUE_TYPES`, and its RDB format to `persistence/encodings`.
"""

from collections.abc import Callable, Sized
from enum import Enum, auto
from typing import Any, Protocol

from msgspec import Struct

from hashslot.node.native import choice  # noqa: F401  # It decides whether the modules of this package are compiled.
from hashslot.node.types import sizes, string
from hashslot.node.types.array import Array
from hashslot.node.types.documents.json import Json
from hashslot.node.types.hash import Hash, HashLimits
from hashslot.node.types.list import List
from hashslot.node.types.list_blocks import ListLimits
from hashslot.node.types.probabilistic.bloom import Bloom
from hashslot.node.types.probabilistic.count_min import CountMin
from hashslot.node.types.probabilistic.cuckoo import Cuckoo
from hashslot.node.types.probabilistic.tdigest import TDigest
from hashslot.node.types.probabilistic.top_k import TopK
from hashslot.node.types.rebuild import Commands, Recipient, basic, rebuild_from_dump
from hashslot.node.types.rebuild.json import rebuild_document
from hashslot.node.types.rebuild.stream import rebuild_stream
from hashslot.node.types.rebuild.time_series import rebuild_series
from hashslot.node.types.series.time_series import TimeSeries
from hashslot.node.types.set import Set, SetLimits
from hashslot.node.types.streams.stream import Stream, StreamLimits
from hashslot.node.types.suggestions import Suggestions
from hashslot.node.types.vector_set import VectorSet
from hashslot.node.types.zset import ZSet, ZSetLimits


class EncodingSettings(HashLimits, ListLimits, SetLimits, StreamLimits, ZSetLimits, Protocol):
    """The settings that encodings depend on. `Config` implements this."""


class RdbUse(Enum):
    """Which values of a type an atomic slot migration sends in their RDB encoding, if the target accepts that."""

    ALWAYS = auto()
    IF_LARGE = auto()
    """A small value is rebuilt by a few commands, which replicas apply natively."""
    NEVER = auto()
    """The RDB encoding is a single string, which cannot be decoded in steps, and commands rebuild the value exactly."""


class ValueType(Struct, frozen=True, kw_only=True):
    """The description of a value type. No field has a default, so a new type must decide each."""

    name: str
    """The reply to TYPE."""
    read_command: bytes
    """A command that a server has if, and only if, it has the type."""
    encoding: Callable[[Any, EncodingSettings], str]
    """Returns the reply to OBJECT ENCODING under the given settings."""
    copy: Callable[[Any], Any]
    """Returns an independent copy."""
    measure: Callable[[Any], int]
    """Returns the size (see `sizes.py`), which decides whether snapshots and migration handle a value in steps."""
    is_slow_to_free: Callable[[Any, int], bool] | None
    """Returns quickly whether a value may have more than the given number of allocations. None if all have only a few."""
    migrates_as_rdb: RdbUse
    rebuild: Callable[[bytes, Any, Recipient], Commands]
    """Returns the commands that create a value at a key, for a migration that does not send the RDB encoding."""


def _get_raw_encoding(value: object, limits: EncodingSettings) -> str:
    """Return the OBJECT ENCODING of a module type."""
    return "raw"


def _has_more_elements(value: Sized, limit: int) -> bool:
    """Return whether the collection `value` has more than `limit` elements."""
    return len(value) > limit


_STRING = ValueType(
    name="string",
    read_command=b"GET",
    encoding=lambda value, limits: string.encoding(value),
    copy=string.copy,
    measure=sizes.measure_string,
    is_slow_to_free=None,
    migrates_as_rdb=RdbUse.NEVER,
    rebuild=basic.rebuild_string,
)

VALUE_TYPES: dict[type, ValueType] = {
    bytes: _STRING,
    int: _STRING,
    bytearray: _STRING,
    Array: ValueType(
        name="array",
        read_command=b"ARGET",
        encoding=lambda value, limits: "sliced-array",
        copy=Array.copy,
        measure=len,
        is_slow_to_free=_has_more_elements,
        migrates_as_rdb=RdbUse.IF_LARGE,
        rebuild=basic.rebuild_array,
    ),
    Bloom: ValueType(
        name="MBbloom--",
        read_command=b"BF.EXISTS",
        encoding=_get_raw_encoding,
        copy=Bloom.copy,
        measure=sizes.measure_filter,
        is_slow_to_free=None,
        migrates_as_rdb=RdbUse.ALWAYS,
        rebuild=rebuild_from_dump,
    ),
    CountMin: ValueType(
        name="CMSk-TYPE",
        read_command=b"CMS.QUERY",
        encoding=_get_raw_encoding,
        copy=CountMin.copy,
        measure=sizes.measure_count_min,
        is_slow_to_free=None,
        migrates_as_rdb=RdbUse.ALWAYS,
        rebuild=rebuild_from_dump,
    ),
    Cuckoo: ValueType(
        name="MBbloomCF",
        read_command=b"CF.EXISTS",
        encoding=_get_raw_encoding,
        copy=Cuckoo.copy,
        measure=sizes.measure_filter,
        is_slow_to_free=None,
        migrates_as_rdb=RdbUse.ALWAYS,
        rebuild=rebuild_from_dump,
    ),
    Hash: ValueType(
        name="hash",
        read_command=b"HGET",
        encoding=Hash.encoding,
        copy=Hash.copy,
        measure=sizes.measure_hash,
        is_slow_to_free=_has_more_elements,
        migrates_as_rdb=RdbUse.IF_LARGE,
        rebuild=basic.rebuild_hash,
    ),
    Json: ValueType(
        name="ReJSON-RL",
        read_command=b"JSON.GET",
        encoding=Json.encoding,
        copy=Json.copy,
        measure=sizes.measure_document,
        is_slow_to_free=lambda value, limit: value.text is None,
        migrates_as_rdb=RdbUse.NEVER,
        rebuild=rebuild_document,
    ),
    List: ValueType(
        name="list",
        read_command=b"LRANGE",
        encoding=List.encoding,
        copy=List.copy,
        measure=len,
        is_slow_to_free=_has_more_elements,
        migrates_as_rdb=RdbUse.IF_LARGE,
        rebuild=basic.rebuild_list,
    ),
    Set: ValueType(
        name="set",
        read_command=b"SMEMBERS",
        encoding=Set.encoding,
        copy=Set.copy,
        measure=len,
        is_slow_to_free=_has_more_elements,
        migrates_as_rdb=RdbUse.IF_LARGE,
        rebuild=basic.rebuild_set,
    ),
    Stream: ValueType(
        name="stream",
        read_command=b"XRANGE",
        encoding=Stream.encoding,
        copy=Stream.copy,
        measure=sizes.measure_stream,
        is_slow_to_free=lambda value, limit: value.node_count() + value.count_records(limit) > limit,
        migrates_as_rdb=RdbUse.ALWAYS,
        rebuild=rebuild_stream,
    ),
    Suggestions: ValueType(
        name="trietype0",
        read_command=b"FT.SUGGET",
        encoding=_get_raw_encoding,
        copy=Suggestions.copy,
        measure=len,
        is_slow_to_free=_has_more_elements,
        migrates_as_rdb=RdbUse.ALWAYS,
        rebuild=rebuild_from_dump,
    ),
    TDigest: ValueType(
        name="TDIS-TYPE",
        read_command=b"TDIGEST.QUANTILE",
        encoding=_get_raw_encoding,
        copy=TDigest.copy,
        measure=sizes.measure_digest,
        is_slow_to_free=None,
        migrates_as_rdb=RdbUse.ALWAYS,
        rebuild=rebuild_from_dump,
    ),
    TimeSeries: ValueType(
        name="TSDB-TYPE",
        read_command=b"TS.RANGE",
        encoding=_get_raw_encoding,
        copy=TimeSeries.copy,
        measure=sizes.measure_series,
        is_slow_to_free=lambda value, limit: len(value.chunks) >= limit,
        migrates_as_rdb=RdbUse.ALWAYS,
        rebuild=rebuild_series,
    ),
    TopK: ValueType(
        name="TopK-TYPE",
        read_command=b"TOPK.LIST",
        encoding=_get_raw_encoding,
        copy=TopK.copy,
        measure=sizes.measure_top_k,
        is_slow_to_free=lambda value, limit: len(value.top) >= limit,
        migrates_as_rdb=RdbUse.ALWAYS,
        rebuild=rebuild_from_dump,
    ),
    VectorSet: ValueType(
        name="vectorset",
        read_command=b"VSIM",
        encoding=_get_raw_encoding,
        copy=VectorSet.copy,
        measure=sizes.measure_vector_set,
        is_slow_to_free=_has_more_elements,
        migrates_as_rdb=RdbUse.ALWAYS,
        rebuild=rebuild_from_dump,
    ),
    ZSet: ValueType(
        name="zset",
        read_command=b"ZRANGE",
        encoding=ZSet.encoding,
        copy=ZSet.copy,
        measure=len,
        is_slow_to_free=_has_more_elements,
        migrates_as_rdb=RdbUse.IF_LARGE,
        rebuild=basic.rebuild_sorted_set,
    ),
}
"""The value type for each Python class that can be stored at a key."""


def get_type_name(value: Any) -> str:
    """Return the name that TYPE reports for `value`.

    Raises: KeyError if `value` is not a storable type.
    """
    return VALUE_TYPES[type(value)].name


def get_read_command(value: Any) -> bytes:
    """Return a command that a server must have to serve all of `value`."""
    if type(value) is Hash and value.expiries is not None:
        return b"HPTTL"
    return VALUE_TYPES[type(value)].read_command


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


def is_large(value: Any) -> bool:
    """Return whether encoding `value` in one step would stall clients. False if it is not of a storable type."""
    value_type = VALUE_TYPES.get(type(value))
    return value_type is not None and value_type.measure(value) > sizes.LARGE_ELEMENTS
