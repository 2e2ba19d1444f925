"""Glob patterns for KEYS, SCAN, PSUBSCRIBE and CONFIG GET, following Redis's `stringmatchlen`.

A pattern is compiled to a function once and cached, because SCAN and PSUBSCRIBE use one pattern many times. Every token
except `*` matches exactly one byte, so the segment between two stars can be matched at the earliest position and never
retried. An atomic group expresses this, which is why a pattern like `a*a*a*b` does not take exponential time.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Callable

Matcher = Callable[[bytes], bool]

_SPECIAL = frozenset(b"*?[\\")
_STAR, _QUESTION, _OPEN, _CLOSE, _BACKSLASH, _CARET, _DASH = b"*?[]\\^-"


def match(pattern: bytes, text: bytes, nocase: bool = False) -> bool:
    """Return whether the whole of `text` matches the glob `pattern`. `nocase` ignores ASCII case."""
    return compile_glob(pattern, nocase)(text)


@functools.lru_cache(maxsize=512)
def compile_glob(pattern: bytes, nocase: bool = False) -> Matcher:
    r"""Return a function that tests whether a text matches `pattern`. The last 512 patterns are cached.

    The rules are Redis's:
    - `*` matches any bytes, `?` one byte, and `\x` the byte x.
    - `[abc]`, `[a-z]` (in either order) and `[^...]` match one byte. An unclosed bracket extends to the end of the
      pattern.
    - A backslash at the end of the pattern matches itself.
    - The empty text matches only the empty pattern, not `*`. KEYS and SCAN skip matching if the pattern is exactly `*`.
    """
    if not pattern.strip(b"*"):
        return bool if pattern else _is_empty
    segments = _split_at_stars(pattern, nocase)
    if not nocase and not any(byte in _SPECIAL for byte in pattern):
        return pattern.__eq__
    if not nocase and pattern.endswith(b"*") and not any(byte in _SPECIAL for byte in pattern[:-1]):
        prefix = pattern[:-1]
        return lambda text: text.startswith(prefix)
    first, *rest = segments
    source = b"".join(first)
    for segment in rest[:-1]:
        if segment:
            source += b"(?>.*?" + b"".join(segment) + b")"
    if rest:
        source += b".*" + b"".join(rest[-1])
    compiled = re.compile(source, re.DOTALL).fullmatch
    return lambda text: compiled(text) is not None


def _is_empty(text: bytes) -> bool:
    """Return whether `text` is empty. This is the matcher for the empty glob pattern."""
    return not text


def _split_at_stars(pattern: bytes, nocase: bool) -> list[list[bytes]]:
    """Split the glob `pattern` at each `*`, and return each segment as a list of regular expressions, one per byte.

    With `nocase`, the expressions ignore ASCII case.
    """
    segments: list[list[bytes]] = [[]]
    pos, size = 0, len(pattern)
    while pos < size:
        byte = pattern[pos]
        if byte == _STAR:
            segments.append([])
            pos += 1
        elif byte == _QUESTION:
            segments[-1].append(b".")
            pos += 1
        elif byte == _OPEN:
            token, pos = _translate_bracket(pattern, pos + 1, nocase)
            segments[-1].append(token)
        else:
            if byte == _BACKSLASH and pos + 1 < size:
                pos += 1
            segments[-1].append(_translate_literal(pattern[pos], nocase))
            pos += 1
    return segments


def _translate_bracket(pattern: bytes, pos: int, nocase: bool) -> tuple[bytes, int]:
    """Translate the `[...]` in the glob `pattern` whose contents start at `pos` to a regular expression.

    Return that expression and the position after the closing bracket. `nocase` makes it ignore ASCII case.
    """
    size = len(pattern)
    negated = pos < size and pattern[pos] == _CARET
    if negated:
        pos += 1
    members: set[int] = set()
    while pos < size:
        byte = pattern[pos]
        if byte == _BACKSLASH and pos + 1 < size:
            pos += 1
            members.add(pattern[pos])
        elif byte == _CLOSE:
            pos += 1
            break
        elif pos + 2 < size and pattern[pos + 1] == _DASH:
            low, high = sorted((_to_signed_char(byte, nocase), _to_signed_char(pattern[pos + 2], nocase)))
            members.update(other for other in range(256) if low <= _to_signed_char(other, nocase) <= high)
            pos += 2
        else:
            folded = _fold_case(byte, nocase)
            members.update(other for other in range(256) if _fold_case(other, nocase) == folded)
        pos += 1
    return _build_character_class(members, negated), pos


def _fold_case(byte: int, nocase: bool) -> int:
    """Return `byte` in ASCII lower case if `nocase` is set, otherwise unchanged."""
    return byte + 32 if nocase and 65 <= byte <= 90 else byte


def _to_signed_char(byte: int, nocase: bool) -> int:
    """Return `byte` as a signed char (-128 to 127), in ASCII lower case if `nocase` is set.

    Redis compares the ends of a glob range such as `[a-z]` this way, so 0xFF sorts before `a`.
    """
    return byte - 256 if byte > 127 else _fold_case(byte, nocase)


def _translate_literal(byte: int, nocase: bool) -> bytes:
    """Return a regular expression that matches `byte`, in either case if `nocase` is set."""
    if nocase and bytes((byte,)).isalpha():
        return _build_character_class({byte, byte ^ 32}, False)
    return re.escape(bytes((byte,)))


def _build_character_class(members: set[int], negated: bool) -> bytes:
    """Return a regular expression that matches one byte in `members`, or one outside it if `negated`."""
    chosen = set(range(256)) - members if negated else members
    if not chosen:
        return b"(?!)"
    if len(chosen) == 256:
        return b"."
    return b"[" + b"".join(b"\\x%02x" % byte for byte in sorted(chosen)) + b"]"
