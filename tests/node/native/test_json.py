"""The native JSON.SET and JSON.GET give the same bytes as the Python handlers, or decline."""

from __future__ import annotations

import json
import random

from tests.node.native.handler_comparison import HandlerComparison, seeded_random

_SCALARS = r"""
    0 -0 7 -12 01 999999999999999999 9223372036854775808 18446744073709551616 - 1. .5 1e5 1E-2 1.5e3 true false null nul
    0.0 -0.0 1.0 1.50 100.00 0.1 0.0001 0.00001 0.00010 0.00000 123456789012345.6 99999999999999.9 0.30000000000000004
    0.1000000000000000055511151231257827 9.9999999999999999999 10000000000000000.0 "" "plain" "\n\t\"\\\b\f\r" "\/" "\x"
    "\u0041\u00e9\u20AC" "\ud83d\ude00" "\ud83d" "\ude00" "\u0000" "\u001f" "\u0022" "\u005c" "\u007f" "\u2028" "\u12" "é€😀"
""".encode().split()
_BAD_BYTES = (b"\xc0\x80", b"\xed\xa0\x80", b"\xf4\x90\x80\x80", b"\xe2\x82", b"\x80", b"\x1f", b"\x7f", b"\x00", b"\xff")
_NAMES = (b'"a"', b'"b"', b'"\\u0061"', b'""', b'"a longer name"', b'"a longer nome"', '"é"'.encode())


def generate_text(rng: random.Random, depth: int = 0) -> bytes:
    def spaced(text: bytes) -> bytes:
        return rng.choice((b"", b"", b"", b" ", b"\n\t")) + text + rng.choice((b"", b"", b"", b" \r"))

    kind = rng.randrange(7 if depth < 3 else 4)
    if kind < 2:
        return spaced(rng.choice(_SCALARS))
    if kind == 2:
        return b"%.*f" % (rng.randrange(1, 20), rng.uniform(-1, 1) * 10 ** rng.randrange(-6, 17))
    if kind == 3:
        return b'"%b%b%b"' % (b"x" * rng.randrange(20), rng.choice((*_BAD_BYTES, *[b"!#[]"] * 20)), b"y" * rng.randrange(9))
    children = [generate_text(rng, depth + 1) for _ in range(rng.randrange(4))]
    if kind == 4:
        return spaced(b"[%b]" % b",".join(children))
    return spaced(b"{%b}" % b",".join(spaced(rng.choice(_NAMES)) + b":" + child for child in children))


def test_generated_and_damaged_documents_are_stored_as_python_stores_them() -> None:
    engines, rng, served = HandlerComparison(), seeded_random("json"), 0
    for _ in range(6000):
        text, key = bytearray(generate_text(rng)), b"k%d" % rng.randrange(50)
        if rng.random() < 0.3:
            at = rng.randrange(len(text))
            text[at : at + rng.choice((0, 1, 1, 999))] = rng.choice((b"", b"", b",", b'"', b"]", b"}", b"\\", b"0", b" "))
        options = rng.choice(((), (), (), (b"nx",), (b"XX",)))
        served += engines.run(b"JSON.SET", key, rng.choice((b"$", b".")), bytes(text), *options)
        assert engines.run(b"JSON.GET", key, *rng.choice(((), (b"$",), (b".",))), protocol=rng.choice((2, 3)))
    assert served > 1500


def test_documents_from_common_encoders_take_the_fast_path() -> None:
    document = {"id": 12, "name": 'Zoë "Z" 😀', "price": 19.99, "ratio": 1 / 3, "tags": ["a/b", None, True], "more": {}}
    engines = HandlerComparison()
    for options in ({}, {"indent": 2}, {"ensure_ascii": False, "separators": (",", ":")}):
        assert engines.run(b"JSON.SET", b"k", b"$", json.dumps(document, **options).encode())
        assert engines.run(b"JSON.GET", b"k")


def test_nesting_past_the_limit_is_left_to_python() -> None:
    engines = HandlerComparison()
    assert engines.run(b"JSON.SET", b"k", b"$", b"[" * 128 + b"]" * 128)
    assert not engines.run(b"JSON.SET", b"k", b"$", b"[" * 129 + b"]" * 129)
    assert not engines.run(b"JSON.SET", b"k", b"$", b"[" * 200_000)
