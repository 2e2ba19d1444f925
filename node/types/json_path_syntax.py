"""The grammar of JSONPath: from a text to the steps of `node.types.json_path`. Loaded when the first path is met.

path    = "$" step*
step    = "." name | "." "*" | ".." (name | "*" | "[" choice "]") | ["."] "[" choice "]"
choice  = "*" | slice | (index | string) ("," (index | string))* | "?" filter
filter  = and ("||" and)*;  and = unary ("&&" unary)*;  unary = "!" unary | "(" filter ")" | term [operator term]
term    = ("@" | "$") step* | number | string | true | false | null | array | object

Spaces may stand between any two of these.
"""

from __future__ import annotations

import re
from typing import Any, NoReturn

from hashslot.node.types import json_path
from hashslot.node.types.json_path import CompiledPath, PathError, Predicate, Step, Term

_NAME = re.compile(r"[-A-Za-z0-9_`~+#%$^/:\u0080-\U0010ffff]+")
_INTEGER = re.compile(r"-?[0-9]{1,18}(?![0-9])")
_NUMBER = re.compile(r"-?[0-9]{1,400}(\.[0-9]{1,400})?([eE][-+]?[0-9]{1,3})?")
_OPERATOR = re.compile(r"==|!=|=~|<=|>=|<|>|(?:nin|in)(?![A-Za-z0-9])")
_WORD = re.compile(r"(true|false|null)(?![A-Za-z0-9_])")
_WORDS = {"true": True, "false": False, "null": None}
_ESCAPED = re.compile(r"\\([\\'\"])")
_STRINGS = {'"': re.compile(r'"((?:[^"\\]|\\.)*)"', re.DOTALL), "'": re.compile(r"'((?:[^'\\]|\\.)*)'", re.DOTALL)}

_NESTING_MAX = 64
"""How deep parentheses, filters in filters and literals may nest."""


class JsonPathParser:
    """Reads one path. Every method reads from `at` on, and raises PathError."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.position = 0
        self._nesting = 0

    def parse(self) -> CompiledPath:
        """The whole text as a path."""
        self._expect("$")
        steps, fixed = self._parse_steps()
        if self.position < len(self.text):
            self._fail("a step")
        return CompiledPath(steps, fixed)

    # Reading ----------------------------------------------------------------------------------------------------------

    def _fail(self, expected: str) -> NoReturn:
        at, text = self.position, self.text
        shown = f"{text} <<<<----" if at >= len(text) else f"{text[:at]} ---->>>> {text[at:]}"
        raise PathError(f'Error occurred on position {at}, "{shown}", expected {expected}.')

    def _peek(self) -> str:
        """The next character behind spaces; "" at the end."""
        text, at = self.text, self.position
        while text[at : at + 1] == " ":
            at += 1
        self.position = at
        return text[at : at + 1]

    def _accept(self, word: str) -> bool:
        """Whether `word` comes next; it is read then."""
        self._peek()
        if not self.text.startswith(word, self.position):
            return False
        self.position += len(word)
        return True

    def _expect(self, word: str) -> None:
        if not self._accept(word):
            self._fail(f"'{word}'")

    def _read_token(self, pattern: re.Pattern[str], expected: str) -> str:
        self._peek()
        found = pattern.match(self.text, self.position)
        if found is None:
            self._fail(expected)
        self.position = found.end()
        return found.group()

    def _adjust_nesting(self, by: int) -> None:
        self._nesting += by
        if self._nesting > _NESTING_MAX:
            self._fail("less nesting")

    # Steps ------------------------------------------------------------------------------------------------------------

    def _parse_steps(self) -> tuple[tuple[Step, ...], tuple[str | int, ...] | None]:
        """All steps that come next, and the keys that they are if each is one key."""
        steps: list[Step] = []
        fixed: list[str | int] | None = []
        while True:
            keys: tuple[str | int, ...] | None = None
            if self._accept(".."):
                steps.append(json_path.select_descendants)
                fixed = None
                step, keys = self._parse_bracket_step() if self._accept("[") else self._parse_name_step()
            elif self._accept("."):
                step, keys = self._parse_bracket_step() if self._accept("[") else self._parse_name_step()
            elif self._accept("["):
                step, keys = self._parse_bracket_step()
            else:
                return tuple(steps), None if fixed is None else tuple(fixed)
            steps.append(step)
            if keys is None or len(keys) > 1:
                fixed = None
            elif fixed is not None:
                fixed += keys

    def _parse_name_step(self) -> tuple[Step, tuple[str | int, ...] | None]:
        if self._accept("*"):
            return json_path.select_children, None
        keys = (self._read_token(_NAME, "a name, '*' or '['"),)
        return json_path.make_keys_step(keys), keys

    def _parse_bracket_step(self) -> tuple[Step, tuple[str | int, ...] | None]:
        """What stands in brackets, the first of them read, and the second."""
        keys: tuple[str | int, ...] | None = None
        step: Step
        if self._accept("*"):
            step = json_path.select_children
        elif self._accept("?"):
            self._adjust_nesting(1)
            step = json_path.make_filter_step(self._parse_filter())
            self._adjust_nesting(-1)
        elif self._peek() == ":":
            step = self._parse_slice(None)
        else:
            first = self._parse_key()
            if type(first) is int and self._peek() == ":":
                step = self._parse_slice(first)
            else:
                found = [first]
                while self._accept(","):
                    found.append(self._parse_key())
                keys = tuple(found)
                step = json_path.make_keys_step(keys)
        self._expect("]")
        return step, keys

    def _parse_key(self) -> str | int:
        if self._peek() in _STRINGS:
            return self._parse_string()
        return int(self._read_token(_INTEGER, "an index, a slice, a quoted name, '*' or '?'"))

    def _parse_slice(self, start: int | None) -> Step:
        """The rest of a slice, from its first colon on."""
        self._expect(":")
        stop = None if self._peek() in (":", "]") else int(self._read_token(_INTEGER, "an index"))
        stride = 1
        if self._accept(":") and self._peek() != "]":
            before = self.position
            stride = int(self._read_token(_INTEGER, "a step above 0"))
            if stride < 1:
                self.position = before
                self._fail("a step above 0")
        return json_path.make_slice_step(start, stop, stride)

    # Filters ----------------------------------------------------------------------------------------------------------

    def _parse_filter(self) -> Predicate:
        tests = [self._parse_conjunction()]
        while self._accept("||"):
            tests.append(self._parse_conjunction())
        return json_path.make_or_test(tests)

    def _parse_conjunction(self) -> Predicate:
        tests = [self._parse_unary()]
        while self._accept("&&"):
            tests.append(self._parse_unary())
        return json_path.make_and_test(tests)

    def _parse_unary(self) -> Predicate:
        self._adjust_nesting(1)
        if self._accept("!"):
            test = json_path.make_not_test(self._parse_unary())
        elif self._accept("("):
            test = self._parse_filter()
            self._expect(")")
        else:
            test = self._parse_comparison()
        self._adjust_nesting(-1)
        return test

    def _parse_comparison(self) -> Predicate:
        term = self._parse_term()
        self._peek()
        found = _OPERATOR.match(self.text, self.position)
        if found is None:
            return json_path.make_exists_test(term)
        self.position = found.end()
        return json_path.make_comparison_test(term, found.group(), self._parse_term())

    def _parse_term(self) -> Term:
        if self._accept("@"):
            return json_path.make_relative_term(self._parse_steps()[0])
        if self._accept("$"):
            return json_path.make_absolute_term(self._parse_steps()[0])
        return json_path.make_literal_term(self._parse_literal())

    def _parse_literal(self) -> Any:
        """A JSON value, its strings in either kind of quotes."""
        start = self._peek()
        if start in _STRINGS:
            return self._parse_string()
        if start == "[":
            return self._parse_array()
        if start == "{":
            return self._parse_object()
        if start.isalpha():
            return _WORDS[self._read_token(_WORD, "a value")]
        text = self._read_token(_NUMBER, "a value")
        return float(text) if set(text) & set(".eE") or len(text) > 19 else int(text)

    def _parse_array(self) -> list[Any]:
        self._expect("[")
        self._adjust_nesting(1)
        found: list[Any] = []
        while self._peek() != "]":
            if found:
                self._expect(",")
            found.append(self._parse_literal())
        self._expect("]")
        self._adjust_nesting(-1)
        return found

    def _parse_object(self) -> dict[str, Any]:
        self._expect("{")
        self._adjust_nesting(1)
        found: dict[str, Any] = {}
        while self._peek() != "}":
            if found:
                self._expect(",")
            if self._peek() not in _STRINGS:
                self._fail("a quoted name")
            name = self._parse_string()
            self._expect(":")
            found[name] = self._parse_literal()
        self._expect("}")
        self._adjust_nesting(-1)
        return found

    def _parse_string(self) -> str:
        """A quoted string. A backslash stands before a quote or a backslash; before anything else it is itself."""
        quoted = self._read_token(_STRINGS[self._peek()], "the end of a string")
        return _ESCAPED.sub(r"\1", quoted[1:-1])
