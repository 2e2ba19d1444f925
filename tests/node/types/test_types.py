"""Type names, encodings and copies of values."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hashslot.node.persistence.options import EncodingLimits
from hashslot.node.settings.config import Config
from hashslot.node.types import copy_value, get_encoding, get_type_name, string
from hashslot.node.types.hash import Hash

LIMITS = EncodingLimits()


@pytest.mark.parametrize(
    ("value", "name", "encoding"),
    [
        (5, "string", "int"),
        (b"5", "string", "embstr"),
        (b"", "string", "embstr"),
        (b"x" * 44, "string", "embstr"),
        (b"x" * 45, "string", "raw"),
        (bytearray(b"x"), "string", "raw"),
        (Hash({b"a": b"1"}), "hash", "listpack"),
        (Hash({b"a": b"x" * 64}), "hash", "listpack"),
        (Hash({b"a": b"x" * 65}), "hash", "hashtable"),
        (Hash({b"x" * 65: b"a"}), "hash", "hashtable"),
        (Hash({b"%d" % at: b"" for at in range(512)}), "hash", "listpack"),
        (Hash({b"%d" % at: b"" for at in range(513)}), "hash", "hashtable"),
    ],
)
def test_names_and_encodings(value: object, name: str, encoding: str) -> None:
    assert get_type_name(value) == name
    assert get_encoding(value, LIMITS) == encoding
    assert get_encoding(value, Config()) == encoding
    clone = copy_value(value)
    assert get_type_name(clone) == name
    assert get_encoding(clone, LIMITS) == encoding


def test_copies_are_independent() -> None:
    buffer, found = bytearray(b"a"), Hash({b"a": b"1"})
    buffer_copy, hash_copy = copy_value(buffer), copy_value(found)
    buffer += b"b"
    found.put(b"b", b"2", Config())
    assert buffer_copy == b"a"
    assert hash_copy.as_mapping() == {b"a": b"1"}
    assert len(found) == 2


def test_a_hash_stays_a_table_when_it_shrinks() -> None:
    found = Hash({b"long": b"x" * 65, b"a": b"1"})
    assert found.encoding(LIMITS) == "hashtable"
    found.remove(b"long")
    assert found.encoding(LIMITS) == "hashtable"
    assert copy_value(found).encoding(LIMITS) == "hashtable"


@given(st.one_of(st.binary(max_size=25), st.integers(-(2**65), 2**65).map(lambda number: b"%d" % number)))
def test_compact_keeps_every_byte(text: bytes) -> None:
    value = string.compact(text)
    assert string.to_bytes(value) == text
    assert string.get_length(value) == len(text)
    assert bytes(string.to_buffer(value)) == text
    assert string.to_integer(value) == string.to_integer(text) == (value if isinstance(value, int) else None)
