"""Slot migration rebuilds each value exactly on the target, and sends large values in small chunks."""

from collections.abc import Iterator
from typing import Any
from unittest.mock import patch

import hiredis
import orjson
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from hashslot.node.migration.value_encoder import TargetFeatures, ValueEncoder
from hashslot.node.replication.compatibility import FeatureLevel, required_level
from hashslot.node.types import sizes
from hashslot.node.types.documents.json import PACKED_BYTES_MAX
from hashslot.node.types.rebuild import json as json_commands
from tests.support.generators.large_values import FUTURE_MS, LARGE_VALUES, split_request
from tests.support.harness import Harness

COUNT = 3000
CHUNK_BYTES = 40_000


def get_value(node: Harness, key: bytes = b"k") -> Any:
    return node.node.databases[0].slots[0][key]


def rebuild_on_other_node(value: Any) -> tuple[Harness, list[bytes]]:
    """Return a node that has executed the commands that migrate `value`, and those commands."""
    target = Harness()
    target.client.mark_as_primary()
    sent = list(filter(None, ValueEncoder(TargetFeatures()).encode(b"k", value, None)))
    reader = hiredis.Reader()
    for chunk in sent:
        reader.feed(chunk)
        target.run(*reader.gets())
    target.client = target.connect()
    return target, sent


def fill(kind: str) -> Harness:
    node = Harness()
    for number in range(COUNT):
        match kind:
            case "list":
                node.run("RPUSH", "k", f"element:{number}")
            case "set":
                node.run("SADD", "k", f"element:{number}")
            case "zset":
                node.run("ZADD", "k", number * 7919 % COUNT / 3, f"element:{number}")
            case "hash":
                node.run("HSET", "k", f"field:{number}", number)
            case "stream":
                node.run("XADD", "k", f"{number + 1}-1", "f", number)
    return node


READ = {
    "list": ("LRANGE", "k", 0, -1),
    "set": ("SMEMBERS", "k"),
    "zset": ("ZRANGE", "k", 0, -1, "WITHSCORES"),
    "hash": ("HGETALL", "k"),
    "stream": ("XRANGE", "k", "-", "+"),
}


@pytest.mark.parametrize("kind", READ)
def test_large_value_is_sent_in_small_chunks(kind: str) -> None:
    node = fill(kind)
    target, sent = rebuild_on_other_node(get_value(node))
    assert target.run(*READ[kind]) == node.run(*READ[kind])
    assert len(sent) > 10 and max(map(len, sent)) < CHUNK_BYTES


@pytest.mark.parametrize("options", ["", "CHUNK_SIZE 48", "ENCODING UNCOMPRESSED", "RETENTION 100000"])
def test_long_series_is_sent_in_small_chunks_with_its_rules(options: str) -> None:
    node = Harness()
    node.run("TS.CREATE", "k", *options.split(), "LABELS", "unit", "C")
    for aggregator in "avg", "twa":
        node.run("TS.CREATE", aggregator)
        node.run("TS.CREATERULE", "k", aggregator, "AGGREGATION", aggregator, 10**9)
    for start in range(0, 40_000, 1000):
        node.run("TS.MADD", *[part for number in range(start, start + 1000) for part in ("k", number * 3, number / 7)])
    target, sent = rebuild_on_other_node(get_value(node))
    assert target.run("DUMP", "k") == node.run("DUMP", "k")
    assert target.run("TS.QUERYINDEX", "unit=C") == [b"k"]
    assert len(sent) > 5 and max(map(len, sent)) < CHUNK_BYTES
    assert required_level([b"TS._INSERTCHUNKS", b"k", b""]) is FeatureLevel.HASHSLOT_ONLY


texts = st.text(st.sampled_from("ab\"\\'.[]$null é\n\0"), max_size=6)
numbers = st.integers(-(2**63), 2**64 - 1) | st.floats(allow_nan=False, allow_infinity=False)
scalars = st.none() | st.booleans() | numbers | texts


def containers(inner: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    return st.lists(inner, max_size=9) | st.dictionaries(texts, inner, max_size=9)


@settings(max_examples=150, deadline=None)
@given(st.recursive(scalars, containers, max_leaves=60))
@example({"a": {"b": [None, {"c": None}], "null": 1}, "": [[[]], {}]})
def test_json_document_is_rebuilt_exactly(root: Any) -> None:
    """This holds however small the chunks are."""
    node = Harness()
    node.run("JSON.SET", "k", "$", orjson.dumps(root))
    with patch.object(json_commands, "_CHUNK_VALUES", 3), patch.object(sizes, "LARGE_ELEMENTS", 2):
        target, _ = rebuild_on_other_node(get_value(node))
    assert target.run("JSON.GET", "k") == node.run("JSON.GET", "k")


def make_nested(depth: int) -> Any:
    value: Any = 1
    for _ in range(depth):
        value = [value]
    return value


def big_documents() -> Iterator[tuple[str, Any]]:
    """Yield documents too long to be stored as text. Those that are go as one RESTORE."""
    numbers = range(PACKED_BYTES_MAX // 10)
    yield "object", {f"field{number}": number for number in numbers}
    yield "array", [{"a": number, "b": None} for number in numbers]
    yield "object in an array", [1, {f"field{number}": [number] * 3 for number in numbers}, 2]


@pytest.mark.parametrize(("what", "root"), list(big_documents()))
def test_large_json_document_is_sent_in_small_chunks(what: str, root: Any) -> None:
    node = Harness()
    node.run("JSON.SET", "k", "$", orjson.dumps(root))
    target, sent = rebuild_on_other_node(get_value(node))
    assert target.run("JSON.GET", "k") == node.run("JSON.GET", "k"), what
    assert len(sent) > 10 and max(map(len, sent)) < CHUNK_BYTES


def test_json_document_deeper_than_the_input_limit_is_rebuilt() -> None:
    node = Harness()
    node.run("JSON.SET", "k", "$", orjson.dumps(make_nested(100)))
    node.run("JSON.ARRAPPEND", "k", "$" + "[0]" * 99, orjson.dumps(make_nested(100)))
    target, _ = rebuild_on_other_node(get_value(node))
    assert target.run("JSON.GET", "k") == node.run("JSON.GET", "k")


def test_small_values_are_one_request() -> None:
    node = Harness()
    node.run("JSON.SET", "k", "$", '{"a": [1, 2, {"b": null}]}')
    target, sent = rebuild_on_other_node(get_value(node))
    assert len(sent) == 1 and target.run("JSON.GET", "k") == node.run("JSON.GET", "k")


@pytest.mark.parametrize("last_write", ["PING", "XTRIM @ MAXLEN 0", "XTRIM @ MAXLEN 900", f"XDEL @ {FUTURE_MS}-2011"])
def test_large_stream_keeps_its_producers_and_the_pending_entries_of_deleted_entries(last_write: str) -> None:
    node = Harness()
    for line in *LARGE_VALUES["stream"].create(2000), last_write:
        node.run(*split_request(line, "k"))
    target, sent = rebuild_on_other_node(get_value(node))
    assert len(sent) > 1000
    for line in "XADD @ IDMP p1 m1 * f v", "XRANGE @ - +", "XPENDING @ g - + 9999", "XINFO GROUPS @", "XINFO STREAM @":
        assert target.query(*split_request(line, "k")) == node.query(*split_request(line, "k")), line
