"""Glob matching, compared with KEYS of redis-server 7.0 (which has no DEBUG STRINGMATCH-LEN) and a naive matcher."""

import itertools

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from hashslot.node.text.glob import _LongPattern, compile_glob, match
from tests.support.processes.reference_clients import Client

ALPHABET = b"ab-]^[\\*?Z"
PATTERNS = st.lists(st.sampled_from([bytes((byte,)) for byte in b"ab-]^[\\*?Zz\x00\xff"]), max_size=9).map(b"".join)
TEXTS = sorted({bytes(letters) for size in range(4) for letters in itertools.product(b"abZ-]^[\\*?\xff", repeat=size)})


@pytest.fixture(scope="module")
def keys(redis70: Client) -> Client:
    """A client of the real server, which holds every string of `TEXTS` as a key."""
    redis70.flushall()
    redis70.mset(dict.fromkeys(TEXTS, b""))
    return redis70


def keys_matched_by_redis(keys: Client, pattern: bytes) -> list[bytes]:
    """Return the keys that KEYS matches.

    The empty key is dropped for `*`, which KEYS special-cases and the matcher does not.
    """
    return sorted(text for text in keys.keys(pattern) if pattern != b"*" or text)


@pytest.mark.real
@pytest.mark.parametrize(
    "pattern",
    [
        b"", b"*", b"**", b"[", b"[^", b"[^]", b"[]", b"[]a", b"[]a]", b"?", b"*a", b"a*", b"[a", b"[^a", b"[a-",
        b"[a-]",
        b"[a-b", b"[b-a]", b"[a-]]", b"[\\", b"[\\]", b"[\\]]", b"[a\\-b]", b"\\", b"\\\\", b"a\\", b"\\*", b"*\\",
        b"[--b]",
        b"[^^]", b"[a^]", b"*[", b"*[^", b"[*]", b"[?]", b"[[]", b"[^-]", b"[-a]", b"[a-b-Z]", b"[Z-a]", b"?*?", b"*?*",
        b"[\\a-b]", b"[a-\\b]", b"[a-\\]]", b"*]", b"]", b"^a", b"-", b"[\\^a]", b"*[]", b"?[", b"[a]*[^b]", b"\\[a]",
    ],
)  # fmt: skip
def test_unusual_patterns_match_as_in_redis(pattern: bytes, keys: Client) -> None:
    assert sorted(text for text in TEXTS if match(pattern, text)) == keys_matched_by_redis(keys, pattern)


@pytest.mark.real
@settings(deadline=None, max_examples=300)
@given(pattern=PATTERNS)
@example(pattern=b"*a*b*")
def test_generated_patterns_match_as_in_redis(pattern: bytes, keys: Client) -> None:
    compiled = compile_glob(pattern)
    assert sorted(text for text in TEXTS if compiled(text)) == keys_matched_by_redis(keys, pattern)


def reference_match(pattern: bytes, text: bytes) -> bool:
    """Match `*`, `?` and literals by naive recursion. The empty text is a special case; see `compile_glob`."""
    if not pattern:
        return not text
    if pattern[:1] == b"*":
        return any(reference_match(pattern[1:], text[at:]) for at in range(len(text) + 1))
    return bool(text) and pattern[:1] in (b"?", text[:1]) and reference_match(pattern[1:], text[1:])


@settings(deadline=None, max_examples=500)
@given(
    st.lists(st.sampled_from([b"a", b"b", b"*", b"?"]), max_size=8).map(b"".join),
    st.lists(st.sampled_from([b"a", b"b", b"\n"]), max_size=12).map(b"".join),
)
def test_wildcards_agree_with_the_reference_matcher(pattern: bytes, text: bytes) -> None:
    assert match(pattern, text) == (reference_match(pattern, text) if text else not pattern)


@settings(deadline=None, max_examples=200)
@given(PATTERNS.filter(lambda pattern: b"[" not in pattern and b"\\" not in pattern), st.binary(max_size=6))
def test_nocase_ignores_case_in_pattern_and_text(pattern: bytes, text: bytes) -> None:
    assert match(pattern, text, True) == match(pattern.lower(), text.lower())


@pytest.mark.parametrize(
    ("pattern", "text", "expected"),
    [
        (b"[a-c]", b"B", True),
        (b"[A-C]", b"b", True),
        (b"[^A]", b"a", False),
        (b"\\A", b"a", True),
        (b"[\\A]", b"a", False),
    ],
)
def test_nocase_matching_in_brackets(pattern: bytes, text: bytes, expected: bool) -> None:
    assert match(pattern, text, True) is expected


@settings(deadline=None, max_examples=500)
@given(
    st.lists(PATTERNS, min_size=1, max_size=3).map(b"*".join), st.lists(st.sampled_from(TEXTS), max_size=20), st.booleans()
)
def test_matcher_for_long_patterns_agrees_with_the_regular_expression(
    pattern: bytes, parts: list[bytes], nocase: bool
) -> None:
    if pattern.strip(b"*"):
        matches = _LongPattern(pattern, nocase).matches
        for text in (*parts, *map(bytes.__add__, parts, parts[1:], strict=False), pattern):
            assert matches(text) == match(pattern, text, nocase), text


def test_many_stars_take_no_exponential_time() -> None:
    """A matcher that backtracks at every star would never finish."""
    assert not match(b"a*" * 200 + b"b", b"a" * 5000)
    assert match(b"*a" * 200, b"a" * 5000)
