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


class ExpressionError(ValueError):
    """The pattern is none; the text says why, in TRE's words."""


class BackReferenceError(ValueError):
    """The pattern has a reference to what a group matched."""


def _literal(text: bytes) -> bytes:
    return b"".join(b"\\x%02x" % byte for byte in text)


class _Reader:
    """Reads a pattern and writes RE2's."""

    def __init__(self, pattern: bytes) -> None:
        self._text = pattern
        self._at = 0
        self._groups = 0
        self._reference = -1
        """The highest that is referred to."""

    def whole(self) -> bytes:
        """All of it."""
        written = self._branches(0)
        if self._reference > self._groups:
            raise ExpressionError("Invalid back reference")
        if self._reference >= 0:
            raise BackReferenceError
        return written

    def _next(self) -> bytes:
        return self._text[self._at : self._at + 1]

    def _branches(self, depth: int) -> bytes:
        """What stands between two brackets, or in the whole pattern."""
        written = b""
        while next_ := self._next():
            if next_ == b")" and depth:
                break
            if next_ == b"|":
                self._at += 1
                written += b"|"
            else:
                written += self._repeated(self._atom(depth))
        return written

    def _repeated(self, atom: bytes) -> bytes:
        """An atom with what stands behind it to repeat it."""
        while (sign := self._next()) and sign in _REPETITIONS:
            self._at += 1
            times = self._bound() if sign == b"{" else sign
            if self._next() == b"?":  # the shortest match; whether there is one stays the same
                self._at += 1
            elif sign != b"{" and self._next() in (b"*", b"+"):
                raise ExpressionError("Invalid use of repetition operators")
            atom = b"(?:%b)%b" % (atom, times)
        return atom

    def _bound(self) -> bytes:
        """What stands in {}. How much a match may differ is of no concern where none may."""
        found = _BOUND.match(self._text, self._at)
        assert found is not None, "any text begins so"
        low, comma, high, rest, end = found.groups()
        if (rest and rest[:1] not in b"~+-#") or (end and not (low or comma or rest)):
            raise ExpressionError("Invalid contents of {}")
        if not end:
            raise ExpressionError("Missing '}'")
        self._at = found.end()
        if not (low or comma):
            return b""
        least, most = int(low or b"0"), int(high) if high else None
        if max(least, most or 0) > _REPEATS_MAX:
            raise ExpressionError(f"Maximum repetition in {{}} larger than {_REPEATS_MAX}")
        if most is not None and most < least:
            raise ExpressionError("Invalid contents of {}")
        return b"{%d}" % least if not comma else b"{%d,%b}" % (least, high)

    def _atom(self, depth: int) -> bytes:
        sign = self._next()
        if sign in _REPETITIONS:  # It repeats nothing.
            return b""
        self._at += 1
        if sign == b"(":
            return self._group(depth)
        if sign == b"[":
            return self._bracket()
        if sign == b"\\":
            return self._escape()
        return sign if sign in (b".", b"^", b"$") else _literal(sign)

    def _group(self, depth: int) -> bytes:
        head = b"("
        if self._text.startswith(b"?#", self._at):
            end = self._text.find(b")", self._at)
            if end < 0:
                raise ExpressionError("Invalid regexp")
            self._at = end + 1
            return b""
        if self._next() == b"?":
            found = _GROUP_FLAGS.match(self._text, self._at)
            if found is None:
                raise ExpressionError("Invalid regexp")
            self._at = found.end()
            head = b"(?" + _flags(found.group(1), found.group(3)) + found.group(4)
            if found.group(4) == b")":
                return b"" if head == b"(?)" else head
        else:
            self._groups += 1
        inner = self._branches(depth + 1)
        if self._next() != b")":
            raise ExpressionError("Missing ')'")
        self._at += 1
        return head + inner + b")"

    def _escape(self) -> bytes:
        sign = self._next()
        if not sign:
            raise ExpressionError("Trailing backslash")
        self._at += 1
        if sign == b"Q":
            quoted, _, _ = self._text[self._at :].partition(b"\\E")
            self._at += len(quoted) + 2
            return _literal(quoted)
        if sign == b"x":
            found = _HEXADECIMAL.match(self._text, self._at)
            if found is None or (found.group(1) is None and self._next() == b"{"):
                raise ExpressionError("Missing '}'")
            self._at = found.end()
            return _literal(bytes((int(found.group(1) or found.group(2) or b"0", 16) & 0xFF,)))
        if sign.isdigit():
            self._reference = max(self._reference, int(sign))
            return b""
        return _ESCAPES.get(sign) or _literal(sign)

    # Brackets -----------------------------------------------------------------------------------------------------

    def _bracket(self) -> bytes:
        written = b"["
        if self._next() == b"^":
            self._at += 1
            written += b"^"
        first = True
        while (sign := self._next()) != b"]" or first:
            if not sign:
                raise ExpressionError("Missing ']'")
            first = False
            written += self._item(sign)
        self._at += 1
        return written + b"]"

    def _item(self, sign: bytes) -> bytes:
        """A byte, a range or a class."""
        kind = self._text[self._at + 1 : self._at + 2]
        if sign == b"[" and kind in (b".", b"="):
            raise ExpressionError("Unknown collating element")
        if sign == b"[" and kind == b":":
            end = self._text.find(b":]", self._at + 2)
            name = self._text[self._at + 2 : end]
            if end < 0 or name not in _CLASSES:
                raise ExpressionError("Unknown character class name")
            self._at = end + 2
            written = b"[:%b:]" % name
        else:
            self._at += 1
            if not self._is_range():
                return _literal(sign)
            last = self._text[self._at + 1 : self._at + 2]
            if last < sign:
                raise ExpressionError("Invalid character range")
            self._at += 2
            written = _literal(sign) + b"-" + _literal(last)
        if self._is_range():
            raise ExpressionError("Invalid character range")
        return written

    def _is_range(self) -> bool:
        """Whether a minus comes that is not the last in the brackets."""
        return self._next() == b"-" and self._text[self._at + 1 : self._at + 2] not in (b"]", b"")


def _flags(on: bytes, off: bytes) -> bytes:
    def known(letters: bytes) -> bytes:
        return b"".join(_FLAGS[letters[at : at + 1]] for at in range(len(letters)))

    lines = b"s" if b"n" in on else b""  # A dot takes the end of a line, unless lines are looked at.
    switched_off = known(off) + lines
    return known(on) + (b"-" + switched_off if switched_off else b"")


@lru_cache(maxsize=128)
def compile_expression(pattern: bytes, ignore_case: bool) -> Callable[[bytes], Any]:
    """What finds the pattern in a text, if it is there. ExpressionError, BackReferenceError, ImportError without RE2."""
    written = _Reader(pattern).whole()
    import re2

    options = re2.Options()
    options.log_errors = False
    options.encoding = re2.Options.Encoding.LATIN1
    options.dot_nl = True
    options.case_sensitive = not ignore_case
    try:
        search: Callable[[bytes], Any] = re2.compile(written, options).search
    except re2.error:
        raise ExpressionError("Out of memory") from None
    return search
