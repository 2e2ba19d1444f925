"""The indexes of prefixes and patterns find what trying each one finds."""

import random

import pytest

from hashslot.node.text.glob import match
from hashslot.node.text.literal_index import LiteralIndex, PatternIndex
from tests.support.seeds import FUZZ_SEED


@pytest.mark.parametrize("alphabet", [b"ab*", b"aaabbb\xff**?[]^-\\"])
@pytest.mark.parametrize("start", [b"", b"a" * 253])
def test_candidates_include_all_matching_patterns_in_their_order(alphabet: bytes, start: bytes) -> None:
    rng = random.Random(FUZZ_SEED)
    index, patterns, match_count = PatternIndex(), list[bytes](), 0
    for _ in range(300 if start else 2000):
        pattern = start + bytes(rng.choices(alphabet, k=rng.randrange(8)))
        if pattern not in patterns:
            index.add(pattern)
            patterns.append(pattern)
        if len(patterns) > rng.randrange(400):
            index.remove(patterns.pop(rng.randrange(len(patterns))))
        text = start + bytes(rng.choices(alphabet, k=rng.randrange(7)))
        expected = [each for each in patterns if match(each, text)]
        assert [each for each in index.list_candidates(text) if match(each, text)] == expected
        match_count += len(expected)
    assert match_count


@pytest.mark.parametrize("form", [b"user:%d:*", b"*:%d:x", b"user*:%d:*", b"u[s]er?%d:*"])
def test_patterns_that_differ_in_one_literal_are_told_apart(form: bytes) -> None:
    index = PatternIndex()
    for number in range(1000):
        index.add(form % number)
    candidates = index.list_candidates(b"user:7:x")
    assert form % 7 in candidates and len(candidates) <= 4


def test_searches_for_literals_agree_with_the_methods_of_bytes() -> None:
    rng = random.Random(FUZZ_SEED)
    index, literals = LiteralIndex(), set[bytes]()
    for _ in range(2000):
        literal, text = (bytes(rng.choices(b"abc", k=rng.randrange(size))) for size in (5, 9))
        assert index.remove(literal, 1) if literal in literals else index.add(literal, 1)
        literals ^= {literal}
        assert sorted(index.list_prefixes(text)) == sorted(filter(text.startswith, literals))
        assert sorted(index.list_suffixes(text)) == sorted(filter(text.endswith, literals))
        assert sorted(index.list_substrings(text)) == sorted(filter(text.__contains__, literals))
