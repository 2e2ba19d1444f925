"""The native JSON commands give the same replies and documents as the Python handlers, whether a document is open or not."""

from __future__ import annotations

import json
from random import Random
from typing import Any

import pytest

from hashslot.node.types.documents.json import PACKED_BYTES_MAX, Json
from tests.node.native.handler_comparison import one_of, random_request, seeded_random
from tests.node.native.value_comparison import ValueComparison

_REQUESTS = """
    JSON.GET k PATH
    JSON.GET k PATH PATH
    JSON.GET k
    JSON.MGET k missing k2 PATH
    JSON.TYPE k PATH
    JSON.RESP k PATH
    JSON.ARRLEN k PATH
    JSON.OBJLEN k PATH
    JSON.STRLEN k PATH
    JSON.OBJKEYS k PATH
    JSON.ARRINDEX k PATH SCALAR
    JSON.ARRINDEX k PATH SCALAR INDEX
    JSON.ARRINDEX k PATH VALUE INDEX INDEX
    JSON.SET k PATH VALUE
    JSON.SET k PATH VALUE CONDITION
    JSON.MSET k PATH VALUE k2 PATH VALUE
    JSON.MSET k PATH SCALAR k PATH VALUE
    JSON.MERGE k PATH VALUE
    JSON.DEL k PATH
    JSON.FORGET k PATH
    JSON.CLEAR k PATH
    JSON.TOGGLE k PATH
    JSON.STRAPPEND k PATH SCALAR
    JSON.ARRAPPEND k PATH VALUE VALUE
    JSON.ARRINSERT k PATH INDEX VALUE
    JSON.ARRPOP k PATH
    JSON.ARRPOP k PATH INDEX
    JSON.ARRTRIM k PATH INDEX INDEX
    JSON.NUMINCRBY k PATH NUMBER
    JSON.NUMMULTBY k PATH NUMBER
    JSON.NUMPOWBY k PATH NUMBER
"""
_NAMES = ("a", "b", "ab", "é", "x y", 'q"', "", "$", "space")
_NUMBERS = (0, 1, 2, -3, 63, 2**63 - 1, -(2**63), 2**64 - 1, 0.0, -0.0, 0.1, 2.5, -1.5, 1e-5, 1e14, 1e15, 1e30, 1.5e300)
_SCALARS = (*_NUMBERS, None, True, False, "", "a", "é😀", 'a "long" text, with ]} and \\', "\n\x01", "\\", "x" * 70)
_ODD_STEPS = (".*", "[*]", "..a", "..*", "..[0]", ".[0]", "[1:]", "[:-1]", "[-2:3]", "[:]", "[9]", "[-9]", ".new", "['b']")
_PATH_BYTES = b"$.[]*:'\"\\-0 ,?@()=ea\xff\0"
_LITERALS = "0 1 -3 2.5 -1.5 -0.0 0.10 1. 1e2 9223372036854775806 100000000000000.0 true false null nul 'a' \"\" 'é😀' 'b'"


def generate_value(rng: Random, depth: int) -> Any:
    kind = rng.randrange(3 if depth else 1)
    if kind == 0:
        return rng.choice(_SCALARS)
    children = [generate_value(rng, depth - 1) for _ in range(rng.randrange(5))]
    return children if kind == 1 else {rng.choice(_NAMES[: rng.choice((3, 9))]): child for child in children}


def generate_path(rng: Random, value: Any) -> bytes:
    """Return a path that mostly leads to a part of `value`, and is sometimes damaged."""
    text = "$"
    while rng.random() < (0.75 if value and type(value) in (list, dict) else 0.1):
        step = ".a"
        if value and type(value) is list:
            index = rng.randrange(-len(value), len(value))
            step, value = f"[{index}]", value[index]
        elif value and type(value) is dict:
            name = rng.choice(list(value))
            step, value = rng.choice((f".{name}", f"['{name}']", f'["{name}"]')), value[name]
        if rng.random() < 0.1:
            operator = rng.choice(("==", "!=", "<", " <= ", ">", ">=", " in "))
            step = f"[?({rng.choice(('@', '@.a', '@.b'))}{operator}{rng.choice(_LITERALS.split())})]"
        text += rng.choice(_ODD_STEPS) if rng.random() < 0.25 else step
    path = bytearray(rng.choice((text, text, text, text[1:] or ".", text[1:].removeprefix("."))).encode())
    if rng.random() < 0.1:
        at = rng.randrange(len(path) + 1)
        path[at : at + rng.randrange(2)] = rng.choices(_PATH_BYTES, k=rng.randrange(2))
    return bytes(path)


def store(engines: ValueComparison, key: bytes, root: Any, *, is_open: bool) -> None:
    """Give `key` a document with an expiry time on both engines."""
    text = json.dumps(root)
    engines.plain.run("JSON.SET", key, "$", text)
    engines.plain.run("PEXPIREAT", key, 1 << 50)
    document = engines.plain.node.databases[0].slots[0][key]
    engines.keyspace.store(key, 0, Json(json.loads(text)) if is_open else Json(text=document.serialize()), 1 << 50)


@pytest.mark.parametrize("form", ["inline", "closed", "open", "open and large"])
def test_generated_paths_give_the_same_results(form: str) -> None:
    engines, rng = ValueComparison(), seeded_random(f"json paths {form}")
    generators = {
        "PATH": lambda rng: [generate_path(rng, root)],
        "VALUE": lambda rng: [json.dumps(generate_value(rng, 2), ensure_ascii=False).encode()],
        "SCALAR": lambda rng: [json.dumps(rng.choice(_SCALARS)).encode()],
        "NUMBER": lambda rng: [json.dumps(rng.choice(_NUMBERS)).encode()],
        "INDEX": one_of(*b"0 0 1 2 3 -1 -2 -9 9 9223372036854775807 -9223372036854775808 x".split()),
        "CONDITION": one_of(b"NX", b"xx"),
    }
    for _ in range(2000 if "large" in form else 5000):
        root = {name: generate_value(rng, 2) for name in "ab"} if rng.random() < 0.6 else generate_value(rng, 3)
        if "large" in form:  # Its long strings count as many values.
            root = {"a": [generate_value(rng, 1), "x" * 9000, 1], "b": {"a": generate_value(rng, 1), "ab": "x" * 9000}}
        request = random_request(rng, _REQUESTS, generators)
        for key in {b"k", b"k2"}.intersection(request):
            store(engines, key, root, is_open="open" in form)
        if form == "inline":
            engines.keyspace.pack_all()
        engines.served[request[0]] += engines.run(*request, protocol=rng.choice((2, 3)))
        for key in {b"k", b"k2"}.intersection(request):
            engines.compare(key, (root, request))
    assert engines.served.total() > 100 and ("large" in form or min(engines.served.values()) > 0)


def test_filter_of_json_mset_does_not_see_an_earlier_write_of_the_same_request() -> None:
    engines = ValueComparison()
    store(engines, b"k", {"a": 1}, is_open=False)
    engines.run(b"JSON.MSET", b"k", b"$.a", b"2", b"k", b"$[?(@==2)]", b"3")
    engines.compare(b"k", "a filter after a write")


def test_escapes_and_brackets_in_strings_are_skipped_at_every_offset() -> None:
    engines, rng = ValueComparison(), seeded_random("json strings")
    for _ in range(500):
        strings = ["".join(rng.choices('\\\\"[]{},x', k=rng.randrange(90))) for _ in range(4)]
        store(engines, b"k", [[strings, {strings[0]: strings}], 7], is_open=False)
        assert engines.run(b"JSON.GET", b"k", b"$[0][1].*", b"$[1]")


def _build_large_document(users: int) -> dict[str, Any]:
    return {"users": [{"id": n, "name": f"user {n}", "tags": ["a"]} for n in range(users)], "visits": 1}


def test_small_parts_of_a_large_open_document_take_the_fast_path() -> None:
    engines = ValueComparison()
    store(engines, b"k", _build_large_document(10_000), is_open=True)
    for line in (
        "JSON.NUMINCRBY k $.visits 2",
        "JSON.SET k $.users[-1].age 30",
        "JSON.ARRAPPEND k .users[7].tags 1 2",
        "JSON.DEL k $.users[7].name",
        "JSON.GET k $.users[7].*",
        "JSON.GET k $.users[5:].id",
        "JSON.ARRAPPEND k $.users 1 [2]",
        "JSON.ARRINSERT k .users -2 {}",
        "JSON.ARRPOP k $.users 3",
        "JSON.ARRTRIM k $.users 2 -3",
        "JSON.ARRLEN k $.users",
        "JSON.SET k $.new 1",
        "JSON.OBJLEN k",
        "JSON.DEL k $.new",
        "JSON.DEL k $.users[-1]",
    ):
        assert engines.run(*line.encode().split()), line
    for line in ("JSON.GET k", "JSON.DEL k", "JSON.SET k $.users 1", "JSON.MSET k $.visits 9 k $.users 1"):
        assert not engines.run(*line.encode().split()), line
    engines.compare(b"k")


def test_large_closed_document_is_left_to_python_once_it_is_used_often() -> None:
    engines = ValueComparison()
    store(engines, b"often", _build_large_document(1000), is_open=False)
    served = [engines.run(b"JSON.NUMINCRBY", b"often", b"$.visits", b"1") for _ in range(128)]
    assert served == [True] * 127 + [False]
    engines.compare(b"often")


def test_documents_grow_and_shrink_across_the_sizes_of_blocks() -> None:
    engines, rng = ValueComparison(), seeded_random("json sizes")
    for key in (b"k", b"k" * 300):
        for size in (30, 1000, 65_400, 131_000):
            assert engines.run(b"JSON.SET", key, b"$", b'[[1],"%b"]' % (b"x" * size))
            for _ in range(60):
                value = b'"%b"' % (b"y" * rng.randrange(200))
                assert not engines.run(b"JSON.MSET", key, b"$[0][*]", b"12", b"missing", b"$.a", b"1")
                assert engines.run(b"JSON.GET", key)
                assert engines.run(b"JSON.SET", key, b"$[0][*]", value) and engines.run(b"JSON.GET", key)


def test_results_past_the_limits_are_left_to_python() -> None:
    engines = ValueComparison()
    store(engines, b"k", [1] * 1000, is_open=False)
    assert not engines.run(b"JSON.SET", b"k", b"$[*]", b'"%b"' % (b"x" * (PACKED_BYTES_MAX // 1000)))
    assert engines.run(b"JSON.SET", b"k", b"$", b"[" * 128 + b"]" * 128)
    assert not engines.run(b"JSON.ARRAPPEND", b"k", b"$..[0]", b"[" * 128 + b"]" * 128)
    assert not engines.run(b"JSON.GET", b"k", b"$" + b"[0]" * 100)
    engines.compare(b"k")
