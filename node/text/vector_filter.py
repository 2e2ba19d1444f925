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


class _Missing(Exception):
    """An attribute is not there."""


_SPACES = re.compile(r"\s*", re.ASCII)
_NUMBER = re.compile(r"-?[0-9.eE]*")
_STRING = re.compile(r"'((?:[^'\\]|\\.)*)'|\"((?:[^\"\\]|\\.)*)\"", re.DOTALL)
_SELECTOR = re.compile(r"\.([A-Za-z0-9_-]+)")
_OPERATOR = re.compile(r"[A-Za-z+\-*%/!()<>=|&]+")


def _number(value: Scalar) -> float:
    if isinstance(value, float):
        return value
    return (parse_double(value.encode()) or 0.0) if isinstance(value, str) else 0.0


def _truth(value: Scalar) -> bool:
    return value not in (None, 0.0, "") if not isinstance(value, list) else True


def _equal(one: Scalar, other: Scalar) -> bool:
    if isinstance(one, str) and isinstance(other, str):
        return one == other
    if one is None or other is None:
        return one is other
    return _number(one) == _number(other)


def _within(one: Scalar, other: Scalar) -> bool:
    if isinstance(other, list):
        return any(_equal(one, each) for each in other)
    return isinstance(one, str) and isinstance(other, str) and one in other


def _divided(one: float, other: float) -> float:
    if other:
        return one / other
    return math.nan if not one or math.isnan(one) else math.copysign(math.inf, one) * math.copysign(1, other)


def _remainder(one: float, other: float) -> float:
    return math.fmod(one, other) if other and math.isfinite(one) else math.nan


def _power(one: float, other: float) -> float:
    try:
        return math.pow(one, other)
    except OverflowError:
        return math.inf
    except ValueError:
        return math.inf if not one else math.nan


def _of_numbers(work: Callable[[float, float], float]) -> Callable[[Scalar, Scalar], Scalar]:
    return lambda one, other: float(work(_number(one), _number(other)))


_BINARY: dict[str, tuple[int, Callable[[Scalar, Scalar], Scalar]]] = {
    "or": (0, lambda one, other: float(_truth(one) or _truth(other))),
    "and": (1, lambda one, other: float(_truth(one) and _truth(other))),
    ">": (2, _of_numbers(operator.gt)),
    ">=": (2, _of_numbers(operator.ge)),
    "<": (2, _of_numbers(operator.lt)),
    "<=": (2, _of_numbers(operator.le)),
    "==": (2, lambda one, other: float(_equal(one, other))),
    "!=": (2, lambda one, other: float(not _equal(one, other))),
    "in": (2, lambda one, other: float(_within(one, other))),
    "+": (3, _of_numbers(operator.add)),
    "-": (3, _of_numbers(operator.sub)),
    "*": (4, _of_numbers(operator.mul)),
    "/": (4, _of_numbers(_divided)),
    "%": (4, _of_numbers(_remainder)),
    "**": (5, _of_numbers(_power)),
}
"""How tightly each binds, and what it does."""
_BINARY["||"], _BINARY["&&"] = _BINARY["or"], _BINARY["and"]
_NOT = 6
_NAMES = sorted((*_BINARY, "!", "not", "(", ")"), key=len, reverse=True)


class _Reader:
    """Reads a condition from left to right; operators wait until one comes that binds less."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._at = 0
        self._terms: list[Term] = []
        self._waiting: list[str] = []

    def read(self) -> Term:
        """The whole condition."""
        after_term = False
        while self._skip_spaces() < len(self._text):
            if (value := self._value(after_term)) is not None:
                self._terms.append(value)
                after_term = True
            else:
                name = self._operator()
                if name == "null":
                    self._terms.append(lambda attributes: None)
                else:
                    self._take(name)
                after_term = name in (")", "null")
        while self._waiting:
            if self._waiting[-1] == "(":
                raise FilterError(self._text)
            self._apply(self._waiting.pop())
        if len(self._terms) != 1:
            raise FilterError(self._text)
        return self._terms[0]

    def _skip_spaces(self) -> int:
        self._at = _SPACES.match(self._text, self._at).end()  # type: ignore[union-attr]
        return self._at

    def _failed(self) -> FilterError:
        return FilterError(self._text[self._at :] or self._text)

    def _value(self, after_term: bool) -> Term | None:
        """A value, None when an operator comes. A minus is a number's only where no other value stands before it."""
        text, at = self._text, self._at
        first = text[at]
        if "0" <= first <= "9" or (first == "-" and not after_term and text[at + 1 : at + 2].isdigit()):
            number = self._number()
            return lambda attributes: number
        if first in "'\"":
            string = self._string()
            return lambda attributes: string
        if first == "[":
            values = self._list()
            return lambda attributes: values
        if (found := _SELECTOR.match(text, at)) is not None:
            self._at = found.end()
            name = found[1]
            return lambda attributes: _attribute(attributes, name)
        return None

    def _number(self) -> float:
        found = _NUMBER.match(self._text, self._at)
        assert found is not None
        self._at = found.end()
        try:
            return float(found[0])
        except ValueError:
            raise self._failed() from None

    def _string(self) -> str:
        found = _STRING.match(self._text, self._at)
        if found is None:
            raise FilterError(self._text)
        self._at = found.end()
        return found[1] if found[1] is not None else found[2]

    def _list(self) -> list[Scalar]:
        values: list[Scalar] = []
        text = self._text
        self._at += 1
        while True:
            self._skip_spaces()
            first = text[self._at : self._at + 1]
            if first == "]":
                break
            if first.isdigit() or first == "-":
                values.append(self._number())
            elif first and first in "'\"":
                values.append(self._string())
            else:
                raise self._failed()
            self._skip_spaces()
            if text[self._at : self._at + 1] == "]":
                break
            if text[self._at : self._at + 1] != ",":
                raise self._failed()
            self._at += 1
        self._at += 1
        return values

    def _operator(self) -> str:
        """The longest that the next letters and signs begin with."""
        found = _OPERATOR.match(self._text, self._at)
        if found is None:
            raise self._failed()
        if found[0] == "null":
            self._at = found.end()
            return "null"
        name = next((one for one in _NAMES if found[0].startswith(one)), None)
        if name is None:
            self._at = found.end()
            raise self._failed()
        self._at += len(name)
        return name

    def _take(self, name: str) -> None:
        waiting = self._waiting
        if name == ")":
            while waiting and waiting[-1] != "(":
                self._apply(waiting.pop())
            if not waiting:
                raise FilterError(self._text)
            waiting.pop()
            return
        if name in _BINARY:
            binds = _BINARY[name][0]
            while waiting and waiting[-1] != "(":
                before = _BINARY[waiting[-1]][0] if waiting[-1] in _BINARY else _NOT
                if before < binds or (name == "**" and before == binds):
                    break
                self._apply(waiting.pop())
        waiting.append(name)

    def _apply(self, name: str) -> None:
        terms = self._terms
        if len(terms) < (2 if name in _BINARY else 1):
            raise FilterError(self._text)
        last = terms.pop()
        if name in _BINARY:
            work, first = _BINARY[name][1], terms.pop()
            terms.append(lambda attributes: work(first(attributes), last(attributes)))
        else:
            terms.append(lambda attributes: float(not _truth(last(attributes))))


def _attribute(attributes: Attributes, name: str) -> Scalar:
    value = attributes.get(name, _Missing)
    if value is None or isinstance(value, str):
        return value
    if isinstance(value, bool | int | float):
        return float(value)
    if isinstance(value, list):
        return [float(one) if isinstance(one, bool | int | float) else one for one in value]
    raise _Missing


def condition(text: str) -> Callable[[bytes], bool]:
    """A function that says of attributes, as JSON, whether they are as `text` asks. FilterError when that is no condition.

    No attributes, and such as are no JSON, never are where the condition names one.
    """
    import orjson

    term = _Reader(text).read()

    def holds(data: bytes) -> bool:
        if not data:
            return False
        try:
            attributes = orjson.loads(data)
        except ValueError:
            attributes = {}
        try:
            return _truth(term(attributes if isinstance(attributes, dict) else {}))
        except _Missing:
            return False

    return holds
