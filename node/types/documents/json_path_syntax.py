"""The JSONPath parser, which turns text into the steps of `json_path.py`. It is imported on first use.

    path    = "$" step*
    step    = "." name | "." "*" | ".." (name | "*" | "[" choice "]") | ["."] "[" choice "]"
    choice  = "*" | slice | (index | string) ("," (index | string))* | "?" filter
    filter  = and ("||" and)*;  and = unary ("&&" unary)*;  unary = "!" unary | "(" filter ")" | term [operator term]
    term    = ("@" | "$") step* | number | string | true | false | null | array | object

Spaces are allowed between any two tokens.
"""

import re
from typing import Any, NoReturn

from hashslot.node.types.documents import json_path
from hashslot.node.types.documents.json_path import CompiledPath, PathError, Predicate, Step, Term

_NAME = re.compile(r"[-A-Za-z0-9_`~+#%$^/:\u0080-\U0010ffff]+")
_INTEGER = re.compile(r"-?[0-9]{1,18}(?![0-9])")
_NUMBER = re.compile(r"-?[0-9]{1,400}(\.[0-9]{1,400})?([eE][-+]?[0-9]{1,3})?")
_OPERATOR = re.compile(r"==|!=|=~|<=|>=|<|>|(?:nin|in)(?![A-Za-z0-9])")
_WORD = re.compile(r"(true|false|null)(?![A-Za-z0-9_])")
_WORDS = {"true": True, "false": False, "null": None}
_ESCAPED = re.compile(r"\\([\\'\"])")
_STRINGS = {'"': re.compile(r'"((?:[^"\\]|\\.)*)"', re.DOTALL), "'": re.compile(r"'((?:[^'\\]|\\.)*)'", re.DOTALL)}

_NESTING_MAX = 64
"""The maximum nesting of parentheses, filters and literals."""


class JsonPathParser:
    """A recursive-descent parser for one path. Its methods read from `position` and raise PathError on a syntax error."""

    def __init__(self, text: str) -> None:
        """Prepare to parse the JSONPath `text`, starting at its first character."""
        self.text = text
        self.position = 0
        self._nesting = 0

    def parse(self) -> CompiledPath:
        """Parse the whole JSONPath and return it in the form that can be evaluated on documents.

        Raises: PathError if the syntax is invalid.
        """
        self._expect("$")
        steps, fixed = self._parse_steps()
        if self.position < len(self.text):
            self._fail("a step")
        return CompiledPath(steps, fixed)

    # Tokens -----------------------------------------------------------------------------------------------------------

    def _fail(self, expected: str) -> NoReturn:
        """Raise a PathError in RedisJSON's format that marks the current position and says what was `expected`."""
        pos, text = self.position, self.text
        marked = f"{text} <<<<----" if pos >= len(text) else f"{text[:pos]} ---->>>> {text[pos:]}"
        raise PathError(f'Error occurred on position {pos}, "{marked}", expected {expected}.')

    def _peek(self) -> str:
        """Skip spaces and return the next character without consuming it, or "" at the end."""
        text, pos = self.text, self.position
        while text[pos : pos + 1] == " ":
            pos += 1
        self.position = pos
        return text[pos : pos + 1]

    def _accept(self, token: str) -> bool:
        """Consume `token` if it comes next, and return whether it did."""
        self._peek()
        if not self.text.startswith(token, self.position):
            return False
        self.position += len(token)
        return True

    def _expect(self, token: str) -> None:
        """Consume `token`, or raise PathError if something else comes next."""
        if not self._accept(token):
            self._fail(f"'{token}'")

    def _read_token(self, pattern: re.Pattern[str], expected: str) -> str:
        """Consume and return the text that matches `pattern`, or raise a PathError that says what was `expected`."""
        self._peek()
        match = pattern.match(self.text, self.position)
        if match is None:
            self._fail(expected)
        self.position = match.end()
        return match.group()

    def _adjust_nesting(self, delta: int) -> None:
        """Record that the parser enters (`delta` 1) or leaves (-1) a nested filter, expression or literal.

        Raises: PathError if the nesting is more than 64 levels deep.
        """
        self._nesting += delta
        if self._nesting > _NESTING_MAX:
            self._fail("less nesting")

    # Steps ------------------------------------------------------------------------------------------------------------

    def _parse_steps(self) -> tuple[tuple[Step, ...], tuple[str | int, ...] | None]:
        """Parse a sequence of JSONPath segments such as `.a[0]`, and return (steps, keys).

        `steps` are the functions that evaluate the segments, in order. `keys` lists their names and indexes, such as
        ("a", 0), or is None if any segment is more than a single name or index.
        """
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
        """Parse the member name or `*` that follows a dot in a JSONPath, and return (step, keys).

        `step` is the function that selects that member, or all children for `*`. `keys` is `(name,)`, or None for `*`.
        """
        if self._accept("*"):
            return json_path.select_children, None
        keys = (self._read_token(_NAME, "a name, '*' or '['"),)
        return json_path.make_keys_step(keys), keys

    def _parse_bracket_step(self) -> tuple[Step, tuple[str | int, ...] | None]:
        """Parse a `[...]` JSONPath segment whose opening bracket has been consumed, and return (step, keys).

        `step` is the function that evaluates the segment. `keys` holds the names and indexes between the brackets, or
        is None for a wildcard, a slice or a filter.
        """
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
                parsed_keys = [first]
                while self._accept(","):
                    parsed_keys.append(self._parse_key())
                keys = tuple(parsed_keys)
                step = json_path.make_keys_step(keys)
        self._expect("]")
        return step, keys

    def _parse_key(self) -> str | int:
        """Parse a quoted member name or an array index."""
        if self._peek() in _STRINGS:
            return self._parse_string()
        return int(self._read_token(_INTEGER, "an index, a slice, a quoted name, '*' or '?'"))

    def _parse_slice(self, start: int | None) -> Step:
        """Parse an array slice such as `1:5:2` from its first colon, and return the function that evaluates it.

        `start` is the index before the colon, if there was one.
        """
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
        """Parse a JSONPath filter condition such as `@.a > 1 || @.b`, and return it as a predicate function."""
        tests = [self._parse_conjunction()]
        while self._accept("||"):
            tests.append(self._parse_conjunction())
        return json_path.make_or_test(tests)

    def _parse_conjunction(self) -> Predicate:
        """Parse one or more filter conditions joined by `&&`, and return a function that tests whether a value meets all."""
        tests = [self._parse_unary()]
        while self._accept("&&"):
            tests.append(self._parse_unary())
        return json_path.make_and_test(tests)

    def _parse_unary(self) -> Predicate:
        """Parse one filter condition (`!...`, `(...)` or a comparison), and return it as a predicate function."""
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
        """Parse a filter comparison such as `@.a < 3`, or a lone operand as an existence test, and return its predicate."""
        term = self._parse_term()
        self._peek()
        match = _OPERATOR.match(self.text, self.position)
        if match is None:
            return json_path.make_exists_test(term)
        self.position = match.end()
        return json_path.make_comparison_test(term, match.group(), self._parse_term())

    def _parse_term(self) -> Term:
        """Parse a filter operand (a literal, `@...` or `$...`), and return a function that evaluates it."""
        if self._accept("@"):
            return json_path.make_relative_term(self._parse_steps()[0])
        if self._accept("$"):
            return json_path.make_absolute_term(self._parse_steps()[0])
        return json_path.make_literal_term(self._parse_literal())

    def _parse_literal(self) -> Any:
        """Parse a JSON literal in a filter and return its Python value. Its strings may use single or double quotes."""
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
        """Parse an array literal in a JSONPath filter, such as `[1, "a"]`, and return it as a list."""
        self._expect("[")
        self._adjust_nesting(1)
        elements: list[Any] = []
        while self._peek() != "]":
            if elements:
                self._expect(",")
            elements.append(self._parse_literal())
        self._expect("]")
        self._adjust_nesting(-1)
        return elements

    def _parse_object(self) -> dict[str, Any]:
        """Parse an object literal in a JSONPath filter, such as `{"a": 1}`, and return it as a dict."""
        self._expect("{")
        self._adjust_nesting(1)
        members: dict[str, Any] = {}
        while self._peek() != "}":
            if members:
                self._expect(",")
            if self._peek() not in _STRINGS:
                self._fail("a quoted name")
            name = self._parse_string()
            self._expect(":")
            members[name] = self._parse_literal()
        self._expect("}")
        self._adjust_nesting(-1)
        return members

    def _parse_string(self) -> str:
        """Parse a quoted string and return its contents, without the quotes.

        A backslash escapes a quote or a backslash, and is literal before anything else.
        """
        quoted = self._read_token(_STRINGS[self._peek()], "the end of a string")
        return _ESCAPED.sub(r"\1", quoted[1:-1])
