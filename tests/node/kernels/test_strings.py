"""The compiled kernels of `scalars` and `packed` give the results of their Python forms."""

import struct

import pytest

from hashslot.node.kernels import packed, scalars
from hashslot.node.native.choice import NATIVE
from tests.support.engines.python_source import load_python_source
from tests.support.seeds import seeded_random

pytestmark = pytest.mark.skipif(not NATIVE, reason="the Python engine has only one form")

LIMITS = [sign * (2**bits + step) for sign in (1, -1) for bits in (0, 31, 32, 53, 62, 63, 64) for step in (-1, 0, 1)]
INTEGERS = [number for number in LIMITS if -(2**63) <= number < 2**63]
PIECES = [
    b"",
    b"0",
    b"1",
    b"9",
    b"-",
    b"+",
    b".",
    b"e",
    b"E5",
    b" ",
    b"\0",
    b"inf",
    b"nan",
    b"0x",
    b"e400",
    b"e-400",
    b"\xff",
]


def compare(module, name, *args):
    expected = getattr(load_python_source(module.__name__), name)(*args)
    assert repr(getattr(module, name)(*args)) == repr(expected), (name, args)


def test_conversions_between_text_and_numbers():
    rng = seeded_random("scalars")
    texts = [b"%d" % number for number in LIMITS] + [b"".join(rng.choices(PIECES, k=rng.randrange(5))) for _ in range(3000)]
    for text in texts:
        for name in ("parse_int", "parse_double", "to_upper"):
            compare(scalars, name, text)
        compare(scalars, "parse_int_or", text, rng.choice(INTEGERS))
        compare(scalars, "add_decimals", text, rng.choice((b"0.1", b"-3", rng.choice(texts))))
        compare(scalars, "format_double", struct.unpack("d", rng.randbytes(8))[0])
    for left in INTEGERS:
        compare(scalars, "format_int", left)
        compare(scalars, "format_double", float(left))
        for right in INTEGERS:
            compare(scalars, "add_int64", left, right)


def test_glob_filter():
    rng = seeded_random("globs")
    names = [bytes(rng.choices(b"ab-]\0", k=rng.randrange(4))) for _ in range(40)]
    for _ in range(1000):
        compare(scalars, "filter_by_glob", names, bytes(rng.choices(b"ab*?[]^-\\", k=rng.randrange(6))))


def test_searching_and_splicing_packed_strings():
    rng = seeded_random("packed")
    for _ in range(3000):
        data, text = (bytes(rng.choices(b"\0\1ab\x80", k=rng.randrange(size))) for size in (70, 4))
        start, stop = sorted(rng.choices(range(len(data) + 1), k=2))
        compare(packed, "find_byte", data, 1, start)
        compare(packed, "count_byte", data, 0)
        compare(packed, "find_delimited", data, start, 0, text, 1)
        compare(packed, "is_ascii", text)
        compare(packed, "copy_range", data, start, stop)
        compare(packed, "splice", data, start, stop, text)
        compare(packed, "append_pair", data, text, 1, text * 2, 0)
