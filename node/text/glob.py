"""Glob patterns for KEYS, SCAN, PSUBSCRIBE and CONFIG GET, following Redis's `stringmatchlen`.

A pattern is compiled to a function once and cached, because SCAN and PSUBSCRIBE use one pattern many times. Every token
except `*` matches exactly one byte, so the segment between two stars can be matched at the earliest position and never
retried. An atomic group expresses this, which is why a pattern like `a*a*a*b` does not take exponential time.

Compiling a regular expression takes far longer than a match, so a long pattern is matched directly (`_LongPattern`).
"""

import functools
import re
from collections.abc import Callable, Iterator

Matcher = Callable[[bytes], bool]

_SPECIAL = re.compile(rb"[*?\[\\]")
_STARS = re.compile(rb"\*+")
_SHORT_MAX = 256
_ANY_BYTE = (1 << 256) - 1
_UPPER_CASE = ((1 << 26) - 1) << ord("A")
_LOWER_CASE = _UPPER_CASE << 32
_STAR, _QUESTION, _OPEN, _CLOSE, _BACKSLASH, _CARET, _DASH = b"*?[]\\^-"


def match(pattern: bytes, text: bytes, nocase: bool = False) -> bool:
    """Return whether the whole of `text` matches the glob `pattern`. `nocase` ignores ASCII case."""
    return compile_glob(pattern, nocase)(text)


def compile_glob(pattern: bytes, nocase: bool = False) -> Matcher:
    r"""Return a function that tests whether a text matches `pattern`. The last 512 short patterns are cached.

    The rules are Redis's:
    - `*` matches any bytes, `?` one byte, and `\x` the byte x.
    - `[abc]`, `[a-z]` (in either order) and `[^...]` match one byte. An unclosed bracket extends to the end of the
      pattern.
    - A backslash at the end of the pattern matches itself.
    - The empty text matches only the empty pattern, not `*`. KEYS and SCAN skip matching if the pattern is exactly `*`.
    """
    if len(pattern) <= _SHORT_MAX:
        return _compile_short(pattern, nocase)
    return _compile_literal(pattern, nocase) or _LongPattern(pattern, nocase).matches


def split_literals(pattern: bytes) -> list[bytes]:
    """Return the literal parts of `pattern`, between its wildcards. A text that matches contains each of them.

    It starts with the first and ends with the last, either of which may be empty. Of a long pattern, only the start counts.
    """
    if len(pattern) > _SHORT_MAX:
        return [_SPECIAL.split(pattern[:_SHORT_MAX], maxsplit=1)[0], b""]
    if _OPEN not in pattern and _BACKSLASH not in pattern:
        return _SPECIAL.split(pattern)
    literals = [b""]
    for token in _iter_tokens(pattern, False):
        if token is not None and token.bit_count() == 1:
            literals[-1] += bytes([token.bit_length() - 1])
        else:
            literals.append(b"")
    return literals


def _compile_literal(pattern: bytes, nocase: bool) -> Matcher | None:
    """Return the matcher for a pattern that is only stars, a literal text or a literal prefix, and otherwise None."""
    if not pattern.strip(b"*"):
        return bool if pattern else _is_empty
    special = _SPECIAL.search(pattern)
    if nocase:
        return None
    if special is None:
        return pattern.__eq__
    if special.start() == len(pattern) - 1 and pattern.endswith(b"*"):
        prefix = pattern[:-1]
        return lambda text: text.startswith(prefix)
    return None


@functools.lru_cache(maxsize=512)
def _compile_short(pattern: bytes, nocase: bool) -> Matcher:
    """Return the matcher for a short pattern: a regular expression, unless the pattern is literal."""
    if (literal := _compile_literal(pattern, nocase)) is not None:
        return literal
    segments = [b""]
    for token in _iter_tokens(pattern, nocase):
        if token is None:
            segments.append(b"")
        else:
            segments[-1] += _build_character_class(token)
    source, *rest = segments
    source += b"".join([b"(?>.*?%b)" % segment for segment in rest[:-1]])
    if rest:
        source += b".*" + rest[-1]
    compiled = re.compile(source, re.DOTALL).fullmatch
    return lambda text: compiled(text) is not None


def _is_empty(text: bytes) -> bool:
    """Return whether `text` is empty. This is the matcher for the empty glob pattern."""
    return not text


class _LongPattern:
    """Matches a long pattern. It is parsed only as far as the longest text so far could match it."""

    def __init__(self, pattern: bytes, nocase: bool) -> None:
        """Create a matcher for a long glob `pattern`, which is parsed only as needed. `nocase` ignores ASCII case."""
        self._unparsed = _iter_tokens(pattern, nocase)
        self._segments: list[list[int]] = [[]]
        """The tokens between the stars."""
        self._length_min = 0
        self._distinct_tokens: dict[int, int] = {}

    def matches(self, text: bytes) -> bool:
        """Return whether the whole of `text` matches."""
        if self._length_min <= len(text):
            self._parse_beyond(len(text))
        if self._length_min > len(text):
            return False
        first, last = self._segments[0], self._segments[-1]
        if first is last:
            return len(text) == len(first) and _matches_at(first, text, 0)
        pos, end = len(first), len(text) - len(last)
        if not (_matches_at(first, text, 0) and _matches_at(last, text, end)):
            return False
        return all((pos := _find_end(segment, text, pos, end)) >= 0 for segment in self._segments[1:-1])

    def _parse_beyond(self, length: int) -> None:
        """Parse more of the glob pattern: to its end, or until any matching text must be longer than `length` bytes."""
        for token in self._unparsed:
            if token is None:
                self._segments.append([])
                continue
            self._segments[-1].append(self._distinct_tokens.setdefault(token, token))
            self._length_min += 1
            if self._length_min > length:
                return


def _matches_at(segment: list[int], text: bytes, start: int) -> bool:
    """Return whether the tokens of `segment` match the bytes of `text` from `start` on."""
    return all(token >> text[pos] & 1 for pos, token in enumerate(segment, start))


def _find_end(segment: list[int], text: bytes, start: int, end: int) -> int:
    """Return where the first match of `segment` in `text[start:end]` ends, or -1 if there is none.

    This is the shift-and algorithm: bit n of `matched` says that the first n + 1 tokens match the latest bytes.
    """
    accepting: dict[int, int] = {}
    matched = 0
    for pos in range(start, end):
        byte = text[pos]
        if byte not in accepting:
            accepting[byte] = int(bytes([48 + (token >> byte & 1) for token in reversed(segment)]), 2)
        matched = (matched << 1 | 1) & accepting[byte]
        if matched.bit_length() == len(segment):
            return pos + 1
    return -1


def _iter_tokens(pattern: bytes, nocase: bool) -> Iterator[int | None]:
    """Yield None for each run of stars in `pattern`, and for any other token the bytes that it matches, as a bit set."""
    pos, size = 0, len(pattern)
    while pos < size:
        byte = pattern[pos]
        pos += 1
        if byte == _STAR:
            pos = more.end() if (more := _STARS.match(pattern, pos)) else pos
            yield None
        elif byte == _QUESTION:
            yield _ANY_BYTE
        elif byte == _OPEN:
            members, pos = _parse_bracket(pattern, pos, nocase)
            yield members
        else:
            if byte == _BACKSLASH and pos < size:
                byte, pos = pattern[pos], pos + 1
            yield _build_range(byte, byte, nocase)


def _parse_bracket(pattern: bytes, pos: int, nocase: bool) -> tuple[int, int]:
    """Parse the `[...]` whose contents start at `pos`. Return its bytes as a bit set, and the position after it."""
    size = len(pattern)
    negated = pos < size and pattern[pos] == _CARET
    if negated:
        pos += 1
    members = 0
    while pos < size:
        byte = pattern[pos]
        if byte == _BACKSLASH and pos + 1 < size:
            pos += 1
            members |= 1 << pattern[pos]
        elif byte == _CLOSE:
            pos += 1
            break
        elif pos + 2 < size and pattern[pos + 1] == _DASH:
            pos += 2
            members |= _build_range(byte, pattern[pos], nocase)
        else:
            members |= _build_range(byte, byte, nocase)
        pos += 1
    return members ^ _ANY_BYTE if negated else members, pos


@functools.lru_cache(maxsize=256)
def _build_range(one: int, other: int, nocase: bool) -> int:
    """Return the bytes between `one` and `other`, inclusive and in either order, as a bit set.

    Redis compares signed chars, so 0xFF sorts before `a`. With `nocase`, it converts all three to lower case first.
    """
    low, high = sorted((byte + 32 if nocase and 65 <= byte <= 90 else byte) ^ 128 for byte in (one, other))
    rotated = (1 << high + 1) - (1 << low)
    members = (rotated >> 128 | rotated << 128) & _ANY_BYTE
    return members & ~_UPPER_CASE | (members & _LOWER_CASE) >> 32 if nocase else members


def _build_character_class(members: int) -> bytes:
    """Return a regular expression that matches one byte of the bit set `members`."""
    if members == _ANY_BYTE:
        return b"."
    if members.bit_count() <= 1:
        return b"\\x%02x" % (members.bit_length() - 1) if members else b"(?!)"
    runs = re.finditer("1+", f"{members:b}"[::-1])
    return b"[%b]" % b"".join([b"\\x%02x-\\x%02x" % (run.start(), run.end() - 1) for run in runs])
