"""JSON values: parsing, serialization, equality, merging and arithmetic."""

import json
import math
from typing import Any

import pytest
from hypothesis import given, settings

from hashslot.node.types.documents.json import (
    TEXT_DEPTH_MAX,
    Json,
    JsonError,
    apply_arithmetic,
    apply_merge_patch,
    count_values,
    deep_copy,
    estimate_memory,
    get_type_name,
    is_equal,
    measure_depth,
    parse,
    serialize,
    serialize_pretty,
)
from tests.support.generators.json_values import VALUES


def make_nested(depth: int) -> bytes:
    return b"[" * depth + b"]" * depth


@pytest.mark.parametrize(
    ("text", "value"),
    [
        (b"3", 3),
        (b"3.0", 3.0),
        (b"1e2", 100.0),
        (b"-0.0", -0.0),
        (b"9223372036854775808", 1 << 63),
        (b"18446744073709551615", (1 << 64) - 1),
        (b"18446744073709551616", 18446744073709551616.0),
        (b"-9223372036854775809", -9223372036854775809.0),
        (b' {"a":1, "a":2} ', {"a": 2}),
        (b'"\\u00e9\\n"', "é\n"),
    ],
)
def test_parsing(text: bytes, value: Any) -> None:
    found = parse(text)
    assert is_equal(found, value)
    assert math.copysign(1, found) == math.copysign(1, value) if isinstance(value, float) else True


@pytest.mark.parametrize(
    "text",
    [b"", b"[1,]", b"nul", b"NaN", b"Infinity", b"1e400", b"01", b'"\\ud800"', b'"\xff"', b"{1:2}", b"'a'", b"[" * 100_000],
)
def test_invalid_json_is_rejected(text: bytes) -> None:
    with pytest.raises(JsonError):
        parse(text)


def test_nesting_depth_is_limited() -> None:
    assert measure_depth(parse(make_nested(TEXT_DEPTH_MAX))) == TEXT_DEPTH_MAX
    for depth in (TEXT_DEPTH_MAX + 1, 1000, 1024, 1025, 5_000_000):
        with pytest.raises(JsonError, match="recursion limit exceeded"):
            parse(make_nested(depth))
    flat = parse(b"[" + b"[],{}," * 1000 + b"1]")
    assert measure_depth(flat) == 2
    assert [measure_depth(one) for one in (1, "a", [], {}, [1, [2]], {"a": {"b": [0]}})] == [0, 0, 1, 1, 2, 3]


@given(VALUES)
@settings(max_examples=300, deadline=None)
def test_serialized_values_parse_back(value: Any) -> None:
    text = serialize(value)
    assert is_equal(parse(text), value)
    assert json.loads(text) == value
    for between in ((b"  ", b"\n", b" "), (b"", b"", b" "), (b"\t", b"", b"")):
        assert is_equal(parse(serialize_pretty(value, *between)), value)
    assert is_equal(deep_copy(value), value)
    assert count_values(value) >= 1
    assert estimate_memory(value) >= 8


def test_formatting_matches_redisjson() -> None:
    value = {"a": [1, {"b": None}], "c": [], "d": {}}
    assert serialize_pretty(value, b"_", b"n", b"s") == b'{n_"a":s[n__1,n__{n___"b":snulln__}n_],n_"c":s[],n_"d":s{}n}'


def test_copy_is_independent() -> None:
    document = Json({"a": [1, 2]})
    other = document.copy()
    other.root["a"].append(3)
    assert document.root == {"a": [1, 2]}
    assert count_values(document.root) == 4
    assert document.encoding(None) == "raw"


def test_equality_distinguishes_types() -> None:
    assert not is_equal(1, 1.0)
    assert not is_equal(1, True)
    assert not is_equal([0], [False])
    assert not is_equal({"a": 1}, {"a": 1, "b": 2})
    assert not is_equal({"a": 1}, {"b": 1})
    assert is_equal({"a": [1, {}], "b": None}, {"b": None, "a": [1, {}]})
    assert [get_type_name(one) for one in (None, True, 1, 1.5, "", [], {})] == [
        *("null", "boolean", "integer", "number", "string", "array", "object")
    ]


@pytest.mark.parametrize(
    ("value", "patch", "result"),
    [
        ({"a": "b"}, {"a": "c"}, {"a": "c"}),
        ({"a": "b"}, {"b": "c"}, {"a": "b", "b": "c"}),
        ({"a": "b"}, {"a": None}, {}),
        ({"a": "b", "b": "c"}, {"a": None}, {"b": "c"}),
        ({"a": ["b"]}, {"a": "c"}, {"a": "c"}),
        ({"a": {"b": "c"}}, {"a": {"b": "d", "c": None}}, {"a": {"b": "d"}}),
        (["a", "b"], ["c"], ["c"]),
        ({"a": "foo"}, None, None),
        ({"e": None}, {"a": 1}, {"e": None, "a": 1}),
        ([1, 2], {"a": "b", "c": None}, {"a": "b"}),
        ({}, {"a": {"bb": {"ccc": None}}}, {"a": {"bb": {}}}),
    ],
)
def test_merge_patches(value: Any, patch: Any, result: Any) -> None:
    """The cases of RFC 7396, appendix A."""
    assert is_equal(apply_merge_patch(value, patch), result)


def test_arithmetic() -> None:
    assert is_equal(apply_arithmetic(1, 2, "+"), 3)
    assert is_equal(apply_arithmetic(1, 2.0, "+"), 3.0)
    assert is_equal(apply_arithmetic(3.5, 2, "*"), 7.0)
    assert is_equal(apply_arithmetic((1 << 64) - 1, 1, "+"), float(1 << 64))
    for operands in (((1 << 63) - 1, 1, "+"), (1 << 62, 2, "*"), (-(1 << 63), -1, "+")):
        with pytest.raises(JsonError, match="overflow"):
            apply_arithmetic(*operands)
    with pytest.raises(JsonError, match="not a number"):
        apply_arithmetic(1e308, 10, "*")
