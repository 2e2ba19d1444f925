r"""Regular expressions for ARGREP: POSIX extended syntax with the TRE library's extensions, translated to RE2.

Both engines match in linear time for any pattern. RE2 has no back references. It also has one word boundary (`\b`)
where TRE has two (`\<` and `\>`); they are equivalent next to a word character, which is where they are used.
"""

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
"""TRE's group flags and their RE2 equivalents. Flags that only choose among several matches are dropped."""
_GROUP_FLAGS = re.compile(rb"\?([inrU]*)(-?)([inrU]*)([:)])")
_HEXADECIMAL = re.compile(rb"\{([0-9a-fA-F]*)\}|([0-9a-fA-F]{0,2})")
_BOUND = re.compile(rb"(\d*)(,?)(\d*) *([^}]*)(\}?)")
_REPEATS_MAX = 255
_DEPTH_MAX = 200
_REPETITIONS = b"*+?{"


class RegexError(ValueError):
    """The pattern is invalid. The message is TRE's."""


class BackReferenceError(ValueError):
    """The pattern contains a back reference, which is not supported."""


def _escape_literal(text: bytes) -> bytes:
    """Return an RE2 pattern that matches exactly `text`."""
    return b"".join(b"\\x%02x" % byte for byte in text)


class _RegexTranslator:
    """A recursive-descent parser that translates a TRE pattern to RE2 syntax."""

    def __init__(self, pattern: bytes) -> None:
        """Prepare to translate the POSIX extended regular expression `pattern` to RE2 syntax, starting at its first byte."""
        self._pattern = pattern
        self._position = 0
        self._group_count = 0
        self._highest_back_reference = -1
        """The highest group number that a back reference names, or -1."""

    def translate(self) -> bytes:
        """Return the whole pattern in RE2 syntax.

        Raises: RegexError if it is invalid, BackReferenceError if it has a back reference.
        """
        output = self._translate_alternatives(0)
        if self._highest_back_reference > self._group_count:
            raise RegexError("Invalid back reference")
        if self._highest_back_reference >= 0:
            raise BackReferenceError
        return output

    def _peek(self) -> bytes:
        """Return the next byte without consuming it, or b"" at the end."""
        return self._pattern[self._position : self._position + 1]

    def _translate_alternatives(self, depth: int) -> bytes:
        """Consume alternatives such as `a|b`, and return them in RE2 syntax.

        `depth` is the number of enclosing groups. Parsing stops before the group's `)`, or at the end of the pattern if
        `depth` is 0.
        """
        output = b""
        while char := self._peek():
            if char == b")" and depth:
                break
            if char == b"|":
                self._position += 1
                output += b"|"
            else:
                output += self._translate_repetitions(self._translate_atom(depth))
        return output

    def _translate_repetitions(self, atom: bytes) -> bytes:
        """Consume the repetition operators that come next (`*`, `+`, `?`, `{m,n}`), and return `atom` with them applied.

        Both `atom` and the result are in RE2 syntax.

        Raises: RegexError if the operators are invalid.
        """
        while (char := self._peek()) and char in _REPETITIONS:
            self._position += 1
            times = self._translate_bound() if char == b"{" else char
            if self._peek() == b"?":  # Non-greedy, which does not affect whether there is a match.
                self._position += 1
            elif char != b"{" and self._peek() in (b"*", b"+"):
                raise RegexError("Invalid use of repetition operators")
            atom = b"(?:%b)%b" % (atom, times)
        return atom

    def _translate_bound(self) -> bytes:
        """Consume a `{m,n}` repetition count after its opening brace, and return it in RE2 syntax.

        The approximate-matching parameters of TRE, the regex library that Redis uses, are accepted and ignored.

        Raises: RegexError if the count is malformed or above 255.
        """
        match = _BOUND.match(self._pattern, self._position)
        assert match is not None, "_BOUND matches any text"
        low, comma, high, rest, end = match.groups()
        if (rest and rest[:1] not in b"~+-#") or (end and not (low or comma or rest)):
            raise RegexError("Invalid contents of {}")
        if not end:
            raise RegexError("Missing '}'")
        self._position = match.end()
        if not (low or comma):
            return b""
        minimum, maximum = int(low or b"0"), int(high) if high else None
        if max(minimum, maximum or 0) > _REPEATS_MAX:
            raise RegexError(f"Maximum repetition in {{}} larger than {_REPEATS_MAX}")
        if maximum is not None and maximum < minimum:
            raise RegexError("Invalid contents of {}")
        return b"{%d}" % minimum if not comma else b"{%d,%b}" % (minimum, high)

    def _translate_atom(self, depth: int) -> bytes:
        """Consume the next group, bracket expression, escape, anchor or literal byte, and return it in RE2 syntax.

        `depth` is the number of groups that enclose it.
        """
        char = self._peek()
        if char in _REPETITIONS:  # A repetition operator with nothing before it repeats the empty string.
            return b""
        self._position += 1
        if char == b"(":
            return self._translate_group(depth)
        if char == b"[":
            return self._translate_bracket()
        if char == b"\\":
            return self._translate_escape()
        return char if char in (b".", b"^", b"$") else _escape_literal(char)

    def _translate_group(self, depth: int) -> bytes:
        """Consume a group, `(?flags)` or `(?#comment)` after its opening parenthesis, and return it in RE2 syntax.

        `depth` is the number of groups that enclose it.

        Raises: RegexError if it is malformed or not closed.
        """
        if depth >= _DEPTH_MAX:
            raise RegexError(f"Groups nest more than {_DEPTH_MAX} deep")
        head = b"("
        if self._pattern.startswith(b"?#", self._position):
            end = self._pattern.find(b")", self._position)
            if end < 0:
                raise RegexError("Invalid regexp")
            self._position = end + 1
            return b""
        if self._peek() == b"?":
            match = _GROUP_FLAGS.match(self._pattern, self._position)
            if match is None:
                raise RegexError("Invalid regexp")
            self._position = match.end()
            head = b"(?" + _translate_flags(match.group(1), match.group(3)) + match.group(4)
            if match.group(4) == b")":
                return b"" if head == b"(?)" else head
        else:
            self._group_count += 1
        inner = self._translate_alternatives(depth + 1)
        if self._peek() != b")":
            raise RegexError("Missing ')'")
        self._position += 1
        return head + inner + b")"

    def _translate_escape(self) -> bytes:
        """Consume an escape sequence after its backslash, and return it in RE2 syntax.

        A back reference gives b"" and is recorded, so that `translate` rejects the pattern at the end.
        """
        char = self._peek()
        if not char:
            raise RegexError("Trailing backslash")
        self._position += 1
        if char == b"Q":
            quoted, _, _ = self._pattern[self._position :].partition(b"\\E")
            self._position += len(quoted) + 2
            return _escape_literal(quoted)
        if char == b"x":
            match = _HEXADECIMAL.match(self._pattern, self._position)
            if match is None or (match.group(1) is None and self._peek() == b"{"):
                raise RegexError("Missing '}'")
            self._position = match.end()
            return _escape_literal(bytes((int(match.group(1) or match.group(2) or b"0", 16) & 0xFF,)))
        if char.isdigit():
            self._highest_back_reference = max(self._highest_back_reference, int(char))
            return b""
        return _ESCAPES.get(char) or _escape_literal(char)

    # Bracket expressions ----------------------------------------------------------------------------------------------

    def _translate_bracket(self) -> bytes:
        """Consume a bracket expression such as `[a-z]` after its opening bracket, and return all of it in RE2 syntax."""
        output = b"["
        if self._peek() == b"^":
            self._position += 1
            output += b"^"
        first = True
        while (char := self._peek()) != b"]" or first:
            if not char:
                raise RegexError("Missing ']'")
            first = False
            output += self._translate_bracket_item(char)
        self._position += 1
        return output + b"]"

    def _translate_bracket_item(self, char: bytes) -> bytes:
        """Consume one byte, range or character class inside `[...]`, and return it in RE2 syntax. `char`
        is its first byte.
        """
        kind = self._pattern[self._position + 1 : self._position + 2]
        if char == b"[" and kind in (b".", b"="):
            raise RegexError("Unknown collating element")
        if char == b"[" and kind == b":":
            end = self._pattern.find(b":]", self._position + 2)
            name = self._pattern[self._position + 2 : end]
            if end < 0 or name not in _CLASSES:
                raise RegexError("Unknown character class name")
            self._position = end + 2
            output = b"[:%b:]" % name
        else:
            self._position += 1
            if not self._is_range_next():
                return _escape_literal(char)
            last = self._pattern[self._position + 1 : self._position + 2]
            if last < char:
                raise RegexError("Invalid character range")
            self._position += 2
            output = _escape_literal(char) + b"-" + _escape_literal(last)
        if self._is_range_next():
            raise RegexError("Invalid character range")
        return output

    def _is_range_next(self) -> bool:
        """Return whether the next byte is a `-` that forms a range, that is, one that is not last in the brackets."""
        return self._peek() == b"-" and self._pattern[self._position + 1 : self._position + 2] not in (b"]", b"")


def _translate_flags(on: bytes, off: bytes) -> bytes:
    """Return the RE2 flag string, such as `i-s`, for a group `(?on-off)` that switches these flag letters `on` and `off`."""

    def translate(letters: bytes) -> bytes:
        """Return the RE2 flag letters for the `(?inrU)` flag `letters`: `i` stays, `n` becomes `m`, and the rest are
        dropped.
        """
        return b"".join(_FLAGS[letters[index : index + 1]] for index in range(len(letters)))

    lines = b"s" if b"n" in on else b""  # A dot matches a newline, except in newline-sensitive mode.
    switched_off = translate(off) + lines
    return translate(on) + (b"-" + switched_off if switched_off else b"")


@lru_cache(maxsize=128)
def compile_regex(pattern: bytes, ignore_case: bool) -> Callable[[bytes], Any]:
    """Compile a POSIX extended regular expression (ARGREP) to a function that searches a text and returns the match or
    None.

    `pattern` may use the extensions of TRE, the regex library that Redis uses.

    Raises: RegexError if the pattern is invalid, BackReferenceError if it has a back reference, ImportError if RE2 is
        not installed.
    """
    translated = _RegexTranslator(pattern).translate()
    import re2

    options = re2.Options()
    options.log_errors = False
    options.encoding = re2.Options.Encoding.LATIN1
    options.dot_nl = True
    options.case_sensitive = not ignore_case
    try:
        search: Callable[[bytes], Any] = re2.compile(translated, options).search
    except re2.error:
        raise RegexError("Out of memory") from None
    return search
