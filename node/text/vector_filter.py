"""The FILTER expressions of VSIM, such as `.year > 1950 and .genre in ["crime", "drama"]`.

An expression consists of numbers, strings, lists of them, attribute selectors (`.name`) and operators. If an attribute
is missing or is an object, the whole expression is false, wherever the selector appears. The language is defined at
https://redis.io/docs/latest/develop/data-types/vector-sets/.
"""

import math
import operator
import re
from collections.abc import Callable
from typing import Any

from hashslot.node.text.numbers import parse_double

Scalar = Any
"""A float, a str, a list of these, or None."""
Attributes = dict[str, Any]
Term = Callable[[Attributes], Scalar]


OPERATORS_MAX = 768
"""The most operators and parentheses in an expression. Evaluating each operator takes a level of recursion."""


class FilterTooLong(ValueError):
    """The expression has more than `OPERATORS_MAX` operators and parentheses."""


class FilterError(ValueError):
    """The filter expression is invalid. `near` is the text from the error onwards, or the whole expression."""

    def __init__(self, near: str) -> None:
        """Create the error for an invalid VSIM FILTER expression.

        `near` is the part of the expression to quote: from the error onwards, or the whole expression.
        """
        super().__init__(near)
        self.near = near


class _MissingAttribute(Exception):
    """An attribute is missing or is an object, which makes the whole filter false."""


_SPACES = re.compile(r"\s*", re.ASCII)
_NUMBER = re.compile(r"-?[0-9.eE]*")
_STRING = re.compile(r"'((?:[^'\\]|\\.)*)'|\"((?:[^\"\\]|\\.)*)\"", re.DOTALL)
_SELECTOR = re.compile(r"\.([A-Za-z0-9_-]+)")
_OPERATOR = re.compile(r"[A-Za-z+\-*%/!()<>=|&]+")


def _to_number(value: Scalar) -> float:
    """Convert `value` to a number. Anything that is not a number or a numeric string becomes 0."""
    if isinstance(value, float):
        return value
    return (parse_double(value.encode()) or 0.0) if isinstance(value, str) else 0.0


def _is_truthy(value: Scalar) -> bool:
    """Return whether `value` counts as true: everything except null, 0 and the empty string."""
    return value not in (None, 0.0, "") if not isinstance(value, list) else True


def _is_equal(left: Scalar, right: Scalar) -> bool:
    """Implement `==`: compare two strings as text, null only with null, and everything else as numbers."""
    if isinstance(left, str) and isinstance(right, str):
        return left == right
    if left is None or right is None:
        return left is right
    return _to_number(left) == _to_number(right)


def _is_in(left: Scalar, right: Scalar) -> bool:
    """Implement `in`: return whether `left` is an element of the list `right`, or a substring of the string `right`."""
    if isinstance(right, list):
        return any(_is_equal(left, item) for item in right)
    return isinstance(left, str) and isinstance(right, str) and left in right


def _divide(left: float, right: float) -> float:
    """Divide as C does: division by zero gives an infinity or NaN."""
    if right:
        return left / right
    return math.nan if not left or math.isnan(left) else math.copysign(math.inf, left) * math.copysign(1, right)


def _compute_remainder(left: float, right: float) -> float:
    """Return the remainder as C's `fmod` does: NaN if `right` is zero or `left` is not finite."""
    return math.fmod(left, right) if right and math.isfinite(left) else math.nan


def _compute_power(left: float, right: float) -> float:
    """Return `left` to the power of `right`, with infinity or NaN where Python would raise."""
    try:
        return math.pow(left, right)
    except OverflowError:
        return math.inf
    except ValueError:
        return math.inf if not left else math.nan


def _make_numeric_operator(function: Callable[[float, float], float]) -> Callable[[Scalar, Scalar], Scalar]:
    """Wrap `function` as a binary operator that converts both operands to numbers."""
    return lambda left, right: float(function(_to_number(left), _to_number(right)))


_BINARY_OPERATORS: dict[str, tuple[int, Callable[[Scalar, Scalar], Scalar]]] = {
    "or": (0, lambda left, right: float(_is_truthy(left) or _is_truthy(right))),
    "and": (1, lambda left, right: float(_is_truthy(left) and _is_truthy(right))),
    ">": (2, _make_numeric_operator(operator.gt)),
    ">=": (2, _make_numeric_operator(operator.ge)),
    "<": (2, _make_numeric_operator(operator.lt)),
    "<=": (2, _make_numeric_operator(operator.le)),
    "==": (2, lambda left, right: float(_is_equal(left, right))),
    "!=": (2, lambda left, right: float(not _is_equal(left, right))),
    "in": (2, lambda left, right: float(_is_in(left, right))),
    "+": (3, _make_numeric_operator(operator.add)),
    "-": (3, _make_numeric_operator(operator.sub)),
    "*": (4, _make_numeric_operator(operator.mul)),
    "/": (4, _make_numeric_operator(_divide)),
    "%": (4, _make_numeric_operator(_compute_remainder)),
    "**": (5, _make_numeric_operator(_compute_power)),
}
"""The precedence and implementation of each binary operator."""
_BINARY_OPERATORS["||"], _BINARY_OPERATORS["&&"] = _BINARY_OPERATORS["or"], _BINARY_OPERATORS["and"]
_NOT_PRECEDENCE = 6
_OPERATOR_NAMES = sorted((*_BINARY_OPERATORS, "!", "not", "(", ")"), key=len, reverse=True)


class _FilterParser:
    """Parses a filter expression into a function, with the shunting-yard algorithm."""

    def __init__(self, text: str) -> None:
        """Prepare to parse the VSIM FILTER expression `text`, starting at its first character."""
        self._text = text
        self._position = 0
        self._terms: list[Term] = []
        self._operator_count = 0
        self._operators: list[str] = []

    def parse(self) -> Term:
        """Return a function that evaluates the whole expression on a dict of attributes.

        Raises: FilterError if the expression is invalid.
        """
        after_term = False
        while self._skip_spaces() < len(self._text):
            if (value := self._parse_operand(after_term)) is not None:
                self._terms.append(value)
                after_term = True
            else:
                name = self._parse_operator()
                if name == "null":
                    self._terms.append(lambda attributes: None)
                else:
                    self._push_operator(name)
                after_term = name in (")", "null")
        while self._operators:
            if self._operators[-1] == "(":
                raise FilterError(self._text)
            self._apply_operator(self._operators.pop())
        if len(self._terms) != 1:
            raise FilterError(self._text)
        return self._terms[0]

    def _skip_spaces(self) -> int:
        """Advance past whitespace and return the new position."""
        self._position = _SPACES.match(self._text, self._position).end()  # type: ignore[union-attr]
        return self._position

    def _make_error(self) -> FilterError:
        """Return a syntax error for the current position."""
        return FilterError(self._text[self._position :] or self._text)

    def _parse_operand(self, after_term: bool) -> Term | None:
        """Parse one operand, a literal or an `.attribute`, and return a function that gives its value for an element.

        That function takes the element's JSON attributes. Return None, consuming nothing, if no operand comes next.
        `after_term` says that an operand came just before, so that a `-` is a subtraction and not the start of a
        number.
        """
        text, pos = self._text, self._position
        first = text[pos]
        if "0" <= first <= "9" or (first == "-" and not after_term and text[pos + 1 : pos + 2].isdigit()):
            number = self._parse_number()
            return lambda attributes: number
        if first in "'\"":
            string = self._parse_string()
            return lambda attributes: string
        if first == "[":
            values = self._parse_list()
            return lambda attributes: values
        if (match := _SELECTOR.match(text, pos)) is not None:
            self._position = match.end()
            name = match[1]
            return lambda attributes: _get_attribute(attributes, name)
        return None

    def _parse_number(self) -> float:
        """Parse the number literal at the current position."""
        match = _NUMBER.match(self._text, self._position)
        assert match is not None
        self._position = match.end()
        try:
            return float(match[0])
        except ValueError:
            raise self._make_error() from None

    def _parse_string(self) -> str:
        """Parse the quoted string at the current position and return its contents, with escapes left as they are."""
        match = _STRING.match(self._text, self._position)
        if match is None:
            raise FilterError(self._text)
        self._position = match.end()
        return match[1] if match[1] is not None else match[2]

    def _parse_list(self) -> list[Scalar]:
        """Parse the list literal of numbers and strings at the current position."""
        values: list[Scalar] = []
        text = self._text
        self._position += 1
        while True:
            self._skip_spaces()
            first = text[self._position : self._position + 1]
            if first == "]":
                break
            if first.isdigit() or first == "-":
                values.append(self._parse_number())
            elif first and first in "'\"":
                values.append(self._parse_string())
            else:
                raise self._make_error()
            self._skip_spaces()
            if text[self._position : self._position + 1] == "]":
                break
            if text[self._position : self._position + 1] != ",":
                raise self._make_error()
            self._position += 1
        self._position += 1
        return values

    def _parse_operator(self) -> str:
        """Consume the next operator and return its text, preferring the longest (`<=` over `<`). `null` is accepted too.

        Raises: FilterError if something else comes next.
        """
        self._operator_count += 1
        if self._operator_count > OPERATORS_MAX:
            raise FilterTooLong
        match = _OPERATOR.match(self._text, self._position)
        if match is None:
            raise self._make_error()
        if match[0] == "null":
            self._position = match.end()
            return "null"
        name = next((candidate for candidate in _OPERATOR_NAMES if match[0].startswith(candidate)), None)
        if name is None:
            self._position = match.end()
            raise self._make_error()
        self._position += len(name)
        return name

    def _push_operator(self, name: str) -> None:
        """Add the operator `name` to the stack of operators that are waiting for their operands (shunting-yard algorithm).

        Before a binary operator is added, the waiting ones that bind at least as tightly are applied. `)` is not added:
        it applies all operators back to the matching `(`.
        """
        operators = self._operators
        if name == ")":
            while operators and operators[-1] != "(":
                self._apply_operator(operators.pop())
            if not operators:
                raise FilterError(self._text)
            operators.pop()
            return
        if name in _BINARY_OPERATORS:
            precedence = _BINARY_OPERATORS[name][0]
            while operators and operators[-1] != "(":
                stacked_precedence = (
                    _BINARY_OPERATORS[operators[-1]][0] if operators[-1] in _BINARY_OPERATORS else _NOT_PRECEDENCE
                )
                if stacked_precedence < precedence or (name == "**" and stacked_precedence == precedence):
                    break
                self._apply_operator(operators.pop())
        operators.append(name)

    def _apply_operator(self, name: str) -> None:
        """Pop the operands of the operator `name` off the parser's stack, and push a function that evaluates the operation.

        Raises: FilterError if there are too few operands.
        """
        terms = self._terms
        if len(terms) < (2 if name in _BINARY_OPERATORS else 1):
            raise FilterError(self._text)
        last = terms.pop()
        if name in _BINARY_OPERATORS:
            function, first = _BINARY_OPERATORS[name][1], terms.pop()
            terms.append(lambda attributes: function(first(attributes), last(attributes)))
        else:
            terms.append(lambda attributes: float(not _is_truthy(last(attributes))))


def _get_attribute(attributes: Attributes, name: str) -> Scalar:
    """Return the attribute `name` as a filter value, with booleans and integers converted to floats.

    Raises: _MissingAttribute if it is missing or is an object.
    """
    value = attributes.get(name, _MissingAttribute)
    if value is None or isinstance(value, str):
        return value
    if isinstance(value, bool | int | float):
        return float(value)
    if isinstance(value, list):
        return [float(item) if isinstance(item, bool | int | float) else item for item in value]
    raise _MissingAttribute


def compile_filter(text: str) -> Callable[[bytes], bool]:
    """Compile the filter expression `text` to a function that tests an element's JSON attributes.

    An element without attributes never matches. Invalid JSON is treated as an empty object.

    Raises: FilterError if the expression is invalid.
    """
    import orjson

    term = _FilterParser(text).parse()

    def matches(data: bytes) -> bool:
        """Return whether `data`, an element's JSON attributes, satisfies the compiled VSIM FILTER expression.

        Return False if `data` is empty, or lacks an attribute that the expression uses.
        """
        if not data:
            return False
        try:
            attributes = orjson.loads(data)
        except ValueError:
            attributes = {}
        try:
            return _is_truthy(term(attributes if isinstance(attributes, dict) else {}))
        except _MissingAttribute:
            return False

    return matches
