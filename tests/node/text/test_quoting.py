"""Quoting as in MONITOR and `hashslot cli`."""

import tracemalloc
from itertools import product

from hashslot.node.text.quoting import quote_bytes, split_arguments


def test_quoted_bytes_are_printable_and_unquote_to_themselves():
    assert quote_bytes(b"\\x07\a\b\f\t\r\n\"'\0\x7f\xff") == rb'''"\\x07\a\b\x0c\t\r\n\"'\x00\x7f\xff"'''
    for text in [bytes(range(256)), *map(b"".join, product([b"\\", b"x07", b"x08", b"\a", b"\0", b'"', b"n"], repeat=4))]:
        quoted = quote_bytes(text)
        assert quoted.decode("ascii").isprintable() and split_arguments(quoted) == [text]


def test_quoting_a_large_value_takes_little_more_memory_than_the_result():
    value = bytes(range(256)) * 1000
    tracemalloc.start()
    try:
        size = len(quote_bytes(value))
        assert tracemalloc.get_traced_memory()[1] < 5 * size
    finally:
        tracemalloc.stop()
