"""Conditions on attributes, as VSIM's FILTER takes them: `.year > 1950 and .genre in ["crime", "drama"]`.

Numbers, strings and lists of them, names of attributes behind a dot, and operators. An attribute that is not there, or is an
object, makes the whole condition false, wherever it stands. Defined at https://redis.io/docs/latest/develop/data-types/vector-sets/.
"""

from __future__ import annotations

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


class FilterError(ValueError):
    """The text is no condition. near: where it is none, or all of it."""

    def __init__(self, near: str) -> None:
        super().__init__(near)
        self.near = near


class _MissingAttribute(Exception):
    """An attribute is not there."""


_SPACES = re.compile(r"\s*", re.ASCII)
_NUMBER = re.compile(r"-?[0-9.eE]*")
_STRING = re.compile(r"'((?:[^'\\]|\\.)*)'|\"((?:[^\"\\]|\\.)*)\"", re.DOTALL)
_SELECTOR = re.compile(r"\.([A-Za-z0-9_-]+)")
_OPERATOR = re.compile(r"[A-Za-z+\-*%/!()<>=|&]+")


def _to_number(value: Scalar) -> float:
    if isinstance(value, float):
        return value
    return (parse_double(value.encode()) or 0.0) if isinstance(value, str) else 0.0


def _is_truthy(value: Scalar) -> bool:
    return value not in (None, 0.0, "") if not isinstance(value, list) else True


def _is_equal(one: Scalar, other: Scalar) -> bool:
    if isinstance(one, str) and isinstance(other, str):
        return one == other
    if one is None or other is None:
        return one is other
    return _to_number(one) == _to_number(other)


def _is_in(one: Scalar, other: Scalar) -> bool:
    if isinstance(other, list):
        return any(_is_equal(one, each) for each in other)
    return isinstance(one, str) and isinstance(other, str) and one in other


def _divide(one: float, other: float) -> float:
    if other:
        return one / other
    return math.nan if not one or math.isnan(one) else math.copysign(math.inf, one) * math.copysign(1, other)


def _compute_remainder(one: float, other: float) -> float:
    return math.fmod(one, other) if other and math.isfinite(one) else math.nan


def _compute_power(one: float, other: float) -> float:
    try:
        return math.pow(one, other)
    except OverflowError:
        return math.inf
    except ValueError:
        return math.inf if not one else math.nan


def _make_numeric_operator(work: Callable[[float, float], float]) -> Callable[[Scalar, Scalar], Scalar]:
    return lambda one, other: float(work(_to_number(one), _to_number(other)))


_BINARY_OPERATORS: dict[str, tuple[int, Callable[[Scalar, Scalar], Scalar]]] = {
    "or": (0, lambda one, other: float(_is_truthy(one) or _is_truthy(other))),
    "and": (1, lambda one, other: float(_is_truthy(one) and _is_truthy(other))),
    ">": (2, _make_numeric_operator(operator.gt)),
    ">=": (2, _make_numeric_operator(operator.ge)),
    "<": (2, _make_numeric_operator(operator.lt)),
    "<=": (2, _make_numeric_operator(operator.le)),
    "==": (2, lambda one, other: float(_is_equal(one, other))),
    "!=": (2, lambda one, other: float(not _is_equal(one, other))),
    "in": (2, lambda one, other: float(_is_in(one, other))),
    "+": (3, _make_numeric_operator(operator.add)),
    "-": (3, _make_numeric_operator(operator.sub)),
    "*": (4, _make_numeric_operator(operator.mul)),
    "/": (4, _make_numeric_operator(_divide)),
    "%": (4, _make_numeric_operator(_compute_remainder)),
    "**": (5, _make_numeric_operator(_compute_power)),
}
"""How tightly each binds, and what it does."""
_BINARY_OPERATORS["||"], _BINARY_OPERATORS["&&"] = _BINARY_OPERATORS["or"], _BINARY_OPERATORS["and"]
_NOT_PRECEDENCE = 6
_OPERATOR_NAMES = sorted((*_BINARY_OPERATORS, "!", "not", "(", ")"), key=len, reverse=True)


class _FilterParser:
    """Reads a condition from left to right; operators wait until one comes that binds less."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._position = 0
        self._terms: list[Term] = []
        self._operators: list[str] = []

    def parse(self) -> Term:
        """The whole condition."""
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
        self._position = _SPACES.match(self._text, self._position).end()  # type: ignore[union-attr]
        return self._position

    def _make_error(self) -> FilterError:
        return FilterError(self._text[self._position :] or self._text)

    def _parse_operand(self, after_term: bool) -> Term | None:
        """A value, None when an operator comes. A minus is a number's only where no other value stands before it."""
        text, at = self._text, self._position
        first = text[at]
        if "0" <= first <= "9" or (first == "-" and not after_term and text[at + 1 : at + 2].isdigit()):
            number = self._parse_number()
            return lambda attributes: number
        if first in "'\"":
            string = self._parse_string()
            return lambda attributes: string
        if first == "[":
            values = self._parse_list()
            return lambda attributes: values
        if (found := _SELECTOR.match(text, at)) is not None:
            self._position = found.end()
            name = found[1]
            return lambda attributes: _get_attribute(attributes, name)
        return None

    def _parse_number(self) -> float:
        found = _NUMBER.match(self._text, self._position)
        assert found is not None
        self._position = found.end()
        try:
            return float(found[0])
        except ValueError:
            raise self._make_error() from None

    def _parse_string(self) -> str:
        found = _STRING.match(self._text, self._position)
        if found is None:
            raise FilterError(self._text)
        self._position = found.end()
        return found[1] if found[1] is not None else found[2]

    def _parse_list(self) -> list[Scalar]:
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
        """The longest that the next letters and signs begin with."""
        found = _OPERATOR.match(self._text, self._position)
        if found is None:
            raise self._make_error()
        if found[0] == "null":
            self._position = found.end()
            return "null"
        name = next((one for one in _OPERATOR_NAMES if found[0].startswith(one)), None)
        if name is None:
            self._position = found.end()
            raise self._make_error()
        self._position += len(name)
        return name

    def _push_operator(self, name: str) -> None:
        waiting = self._operators
        if name == ")":
            while waiting and waiting[-1] != "(":
                self._apply_operator(waiting.pop())
            if not waiting:
                raise FilterError(self._text)
            waiting.pop()
            return
        if name in _BINARY_OPERATORS:
            binds = _BINARY_OPERATORS[name][0]
            while waiting and waiting[-1] != "(":
                before = _BINARY_OPERATORS[waiting[-1]][0] if waiting[-1] in _BINARY_OPERATORS else _NOT_PRECEDENCE
                if before < binds or (name == "**" and before == binds):
                    break
                self._apply_operator(waiting.pop())
        waiting.append(name)

    def _apply_operator(self, name: str) -> None:
        terms = self._terms
        if len(terms) < (2 if name in _BINARY_OPERATORS else 1):
            raise FilterError(self._text)
        last = terms.pop()
        if name in _BINARY_OPERATORS:
            work, first = _BINARY_OPERATORS[name][1], terms.pop()
            terms.append(lambda attributes: work(first(attributes), last(attributes)))
        else:
            terms.append(lambda attributes: float(not _is_truthy(last(attributes))))


def _get_attribute(attributes: Attributes, name: str) -> Scalar:
    value = attributes.get(name, _MissingAttribute)
    if value is None or isinstance(value, str):
        return value
    if isinstance(value, bool | int | float):
        return float(value)
    if isinstance(value, list):
        return [float(one) if isinstance(one, bool | int | float) else one for one in value]
    raise _MissingAttribute


def compile_filter(text: str) -> Callable[[bytes], bool]:
    """A function that says of attributes, as JSON, whether they are as `text` asks. FilterError when that is no condition.

    No attributes, and such as are no JSON, never are where the condition names one.
    """
    import orjson

    term = _FilterParser(text).parse()

    def holds(data: bytes) -> bool:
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

    return holds
