"""The native JSON kernels give the same results as Python's, and a plain path means what the parser makes of it."""

from random import Random
from typing import Any

import pytest

from hashslot.node.types.documents import json, json_path
from hashslot.node.types.documents.json_path import JsonMatch, PathError, compile_path, parse_path_argument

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


def describe(matches: list[JsonMatch]) -> list[tuple[Any, ...]]:
    return [(id(match.value), match.location()) for match in matches]


def test_values_are_measured_and_counted_alike() -> None:
    rng = Random(1)
    for _ in range(1000):
        value, limit = generate_value(rng, 4), rng.choice((0, 1, 5, 30, 999))
        for _ in range(rng.choice((0, 0, 60, 62, 63, 64))):
            value = [value]
        assert json.measure_depth(value) == json._measure_depth(value)
        assert min(json.count_values_up_to(value, limit), limit + 1) == min(
            json._count_values_up_to(value, limit), limit + 1
        )


def test_generated_paths_find_the_same_values_in_text_and_in_parsed_documents() -> None:
    rng, plain_count = Random(2), 0
    for _ in range(8000):
        root = generate_value(rng, 3)
        try:
            path = parse_path_argument(generate_path(rng, root))
            keys = path.compile().fixed_keys
        except PathError:
            continue
        parsed = compile_path(path.text)
        assert keys == parsed.fixed_keys
        if keys is None:
            continue
        expected = json_path.PathEvaluation(root).find_matches(parsed.steps, root)
        assert describe(json_path.follow_keys(root, keys)) == describe(expected)
        assert describe(json_path._follow_keys(JsonMatch, root, keys)) == describe(expected)
        if path.plain_keys:
            plain_count += 1
            text, found = json.serialize(root), json.serialize(expected[0].value) if expected else None
            assert json_path.find_text(text, keys) == json_path._find_text(text, keys) == found
    assert plain_count > 500


def test_escapes_and_brackets_in_strings_are_skipped_at_every_offset() -> None:
    rng = Random(3)
    for _ in range(500):
        strings = ["".join(rng.choices('\\\\"[]{},:a', k=rng.randrange(90))) for _ in range(4)]
        text = json.serialize([[strings, {"a" + strings[0]: strings, "a": 6}], 7])
        assert (json_path.find_text(text, (0, 1, "a")), json_path.find_text(text, (1,))) == (b"6", b"7")


@pytest.mark.parametrize("keys", [("a",), (0,), (1, "a"), (1, 0), (2, "b"), (3,)])
def test_nothing_is_found_in_a_scalar_or_an_empty_container(keys: tuple[str | int, ...]) -> None:
    for text in (b"1", b'""', b"[]", b"{}", b'{"ab":{"a":1}}'):
        assert json_path.find_text(text, keys) is None
