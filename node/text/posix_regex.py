"""POSIX's extended regular expressions, with what the TRE library adds, as ARGREP takes them: read here, matched by RE2.

Both take linear time whatever the pattern. RE2 has no back references, and of TRE's two ends of a word (`\\<`, `\\>`) only
one that is either (`\\b`): in front of what begins with a letter, where they are written, that is the same.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import lru_cache
from typing import Any

_CLASSES = frozenset(b"alnum alpha blank cntrl digit graph lower print punct space upper xdigit".split())
_ESCAPES = {
    b"w": b"[[:alnum:]_]", b"W": b"[^[:alnum:]_]", b"s": b"[[:space:]]", b"S": b"[^[:space:]]",
    b"d": b"[[:digit:]]", b"D": b"[^[:digit:]]", b"b": rb"\b", b"B": rb"\B", b"<": rb"\b", b">": rb"\b",
    b"a": rb"\x07", b"e": rb"\x1b", b"f": rb"\x0c", b"n": rb"\x0a", b"r": rb"\x0d", b"t": rb"\x09",
}  # fmt: skip
_FLAGS = {b"i": b"i", b"n": b"m", b"r": b"", b"U": b""}
"""Which flags of a group say more than which of several matches is meant."""
_GROUP_FLAGS = re.compile(rb"\?([inrU]*)(-?)([inrU]*)([:)])")
_HEXADECIMAL = re.compile(rb"\{([0-9a-fA-F]*)\}|([0-9a-fA-F]{0,2})")
_BOUND = re.compile(rb"(\d*)(,?)(\d*) *([^}]*)(\}?)")
_REPEATS_MAX = 255
_REPETITIONS = b"*+?{"


class RegexError(ValueError):
    """The pattern is none; the text says why, in TRE's words."""


class BackReferenceError(ValueError):
    """The pattern has a reference to what a group matched."""


def _escape_literal(text: bytes) -> bytes:
    return b"".join(b"\\x%02x" % byte for byte in text)


class _RegexTranslator:
    """Reads a pattern and writes RE2's."""

    def __init__(self, pattern: bytes) -> None:
        self._pattern = pattern
        self._position = 0
        self._group_count = 0
        self._highest_back_reference = -1
        """The highest that is referred to."""

    def translate(self) -> bytes:
        """All of it."""
        written = self._translate_alternatives(0)
        if self._highest_back_reference > self._group_count:
            raise RegexError("Invalid back reference")
        if self._highest_back_reference >= 0:
            raise BackReferenceError
        return written

    def _peek(self) -> bytes:
        return self._pattern[self._position : self._position + 1]

    def _translate_alternatives(self, depth: int) -> bytes:
        """What stands between two brackets, or in the whole pattern."""
        written = b""
        while next_ := self._peek():
            if next_ == b")" and depth:
                break
            if next_ == b"|":
                self._position += 1
                written += b"|"
            else:
                written += self._translate_repetitions(self._translate_atom(depth))
        return written

    def _translate_repetitions(self, atom: bytes) -> bytes:
        """An atom with what stands behind it to repeat it."""
        while (sign := self._peek()) and sign in _REPETITIONS:
            self._position += 1
            times = self._translate_bound() if sign == b"{" else sign
            if self._peek() == b"?":  # the shortest match; whether there is one stays the same
                self._position += 1
            elif sign != b"{" and self._peek() in (b"*", b"+"):
                raise RegexError("Invalid use of repetition operators")
            atom = b"(?:%b)%b" % (atom, times)
        return atom

    def _translate_bound(self) -> bytes:
        """What stands in {}. How much a match may differ is of no concern where none may."""
        found = _BOUND.match(self._pattern, self._position)
        assert found is not None, "any text begins so"
        low, comma, high, rest, end = found.groups()
        if (rest and rest[:1] not in b"~+-#") or (end and not (low or comma or rest)):
            raise RegexError("Invalid contents of {}")
        if not end:
            raise RegexError("Missing '}'")
        self._position = found.end()
        if not (low or comma):
            return b""
        least, most = int(low or b"0"), int(high) if high else None
        if max(least, most or 0) > _REPEATS_MAX:
            raise RegexError(f"Maximum repetition in {{}} larger than {_REPEATS_MAX}")
        if most is not None and most < least:
            raise RegexError("Invalid contents of {}")
        return b"{%d}" % least if not comma else b"{%d,%b}" % (least, high)

    def _translate_atom(self, depth: int) -> bytes:
        sign = self._peek()
        if sign in _REPETITIONS:  # It repeats nothing.
            return b""
        self._position += 1
        if sign == b"(":
            return self._translate_group(depth)
        if sign == b"[":
            return self._translate_bracket()
        if sign == b"\\":
            return self._translate_escape()
        return sign if sign in (b".", b"^", b"$") else _escape_literal(sign)

    def _translate_group(self, depth: int) -> bytes:
        head = b"("
        if self._pattern.startswith(b"?#", self._position):
            end = self._pattern.find(b")", self._position)
            if end < 0:
                raise RegexError("Invalid regexp")
            self._position = end + 1
            return b""
        if self._peek() == b"?":
            found = _GROUP_FLAGS.match(self._pattern, self._position)
            if found is None:
                raise RegexError("Invalid regexp")
            self._position = found.end()
            head = b"(?" + _translate_flags(found.group(1), found.group(3)) + found.group(4)
            if found.group(4) == b")":
                return b"" if head == b"(?)" else head
        else:
            self._group_count += 1
        inner = self._translate_alternatives(depth + 1)
        if self._peek() != b")":
            raise RegexError("Missing ')'")
        self._position += 1
        return head + inner + b")"

    def _translate_escape(self) -> bytes:
        sign = self._peek()
        if not sign:
            raise RegexError("Trailing backslash")
        self._position += 1
        if sign == b"Q":
            quoted, _, _ = self._pattern[self._position :].partition(b"\\E")
            self._position += len(quoted) + 2
            return _escape_literal(quoted)
        if sign == b"x":
            found = _HEXADECIMAL.match(self._pattern, self._position)
            if found is None or (found.group(1) is None and self._peek() == b"{"):
                raise RegexError("Missing '}'")
            self._position = found.end()
            return _escape_literal(bytes((int(found.group(1) or found.group(2) or b"0", 16) & 0xFF,)))
        if sign.isdigit():
            self._highest_back_reference = max(self._highest_back_reference, int(sign))
            return b""
        return _ESCAPES.get(sign) or _escape_literal(sign)

    # Brackets -----------------------------------------------------------------------------------------------------

    def _translate_bracket(self) -> bytes:
        written = b"["
        if self._peek() == b"^":
            self._position += 1
            written += b"^"
        first = True
        while (sign := self._peek()) != b"]" or first:
            if not sign:
                raise RegexError("Missing ']'")
            first = False
            written += self._translate_bracket_item(sign)
        self._position += 1
        return written + b"]"

    def _translate_bracket_item(self, sign: bytes) -> bytes:
        """A byte, a range or a class."""
        kind = self._pattern[self._position + 1 : self._position + 2]
        if sign == b"[" and kind in (b".", b"="):
            raise RegexError("Unknown collating element")
        if sign == b"[" and kind == b":":
            end = self._pattern.find(b":]", self._position + 2)
            name = self._pattern[self._position + 2 : end]
            if end < 0 or name not in _CLASSES:
                raise RegexError("Unknown character class name")
            self._position = end + 2
            written = b"[:%b:]" % name
        else:
            self._position += 1
            if not self._is_range_next():
                return _escape_literal(sign)
            last = self._pattern[self._position + 1 : self._position + 2]
            if last < sign:
                raise RegexError("Invalid character range")
            self._position += 2
            written = _escape_literal(sign) + b"-" + _escape_literal(last)
        if self._is_range_next():
            raise RegexError("Invalid character range")
        return written

    def _is_range_next(self) -> bool:
        """Whether a minus comes that is not the last in the brackets."""
        return self._peek() == b"-" and self._pattern[self._position + 1 : self._position + 2] not in (b"]", b"")


def _translate_flags(on: bytes, off: bytes) -> bytes:
    def known(letters: bytes) -> bytes:
        return b"".join(_FLAGS[letters[at : at + 1]] for at in range(len(letters)))

    lines = b"s" if b"n" in on else b""  # A dot takes the end of a line, unless lines are looked at.
    switched_off = known(off) + lines
    return known(on) + (b"-" + switched_off if switched_off else b"")


@lru_cache(maxsize=128)
def compile_regex(pattern: bytes, ignore_case: bool) -> Callable[[bytes], Any]:
    """What finds the pattern in a text, if it is there. ExpressionError, BackReferenceError, ImportError without RE2."""
    written = _RegexTranslator(pattern).translate()
    import re2

    options = re2.Options()
    options.log_errors = False
    options.encoding = re2.Options.Encoding.LATIN1
    options.dot_nl = True
    options.case_sensitive = not ignore_case
    try:
        search: Callable[[bytes], Any] = re2.compile(written, options).search
    except re2.error:
        raise RegexError("Out of memory") from None
    return search
