"""The expressions of APPLY and FILTER, and of FT.CREATE's FILTER. No I/O.

An expression is evaluated for many rows at a time, one column per property, which spreads the cost of interpreting it.

By rising precedence, the operators are `||`, `&&`, `!`, the comparisons, `+ -`, `* / %`, `^` and the sign.
"""

import math
import operator
import re
from collections.abc import Callable, Container, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from hashslot.node.protocol.errors import CommandError
from hashslot.node.search.functions import FUNCTIONS
from hashslot.node.search.values import Value, compare_values, describe, is_true, to_number

__all__ = ["Expression", "compile_expression", "is_true"]

EXPRESSION_BYTES_MAX = 64 * 1024
TOKENS_MAX = 2048
NESTING_MAX = 64

_TOKEN = re.compile(
    rb"""\s*+(?:(?P<number>(?:\d++\.?\d*+|\.\d++)(?:[eE][-+]?\d++)?)
    |(?P<property>@(?:[\w\x80-\xff]++|\\.)++)
    |(?P<symbol>[A-Za-z_]\w*+)
    |(?P<string>"(?:[^"\\]++|\\.)*+"|'(?:[^'\\]++|\\.)*+')
    |(?P<operator>&&|\|\||[=!<>]=|[-+*/%^!<>(),])
    |(?P<end>\Z)|(?P<invalid>.))""",
    re.VERBOSE | re.DOTALL,
)
_ESCAPE = re.compile(rb"\\([\s!-/:-@\[-`{-~])")

_OR, _AND, _NOT, _COMPARISON, _SUM, _PRODUCT, _POWER, _SIGN = range(8)
_COMPARISONS = {
    b"==": operator.eq, b"!=": operator.ne, b"<": operator.lt, b"<=": operator.le, b">": operator.gt, b">=": operator.ge,
}  # fmt: skip
_PRECEDENCES = {
    b"||": _OR, b"&&": _AND, **dict.fromkeys(_COMPARISONS, _COMPARISON), b"+": _SUM, b"-": _SUM,
    b"*": _PRODUCT, b"/": _PRODUCT, b"%": _PRODUCT, b"^": _POWER,
}  # fmt: skip


class _Rows(NamedTuple):
    """The rows at `positions` of `columns`. In the columns that `optional` names, None is a missing value and not NULL."""

    columns: Mapping[bytes, list[Any]]
    optional: Container[bytes]
    positions: Sequence[int]

    def read(self, name: bytes) -> list[Any]:
        """Return the values of the property `name`, which the caller must not change."""
        column = self.columns[name]
        return column if len(column) == len(self.positions) else [column[position] for position in self.positions]


_Term = Callable[[_Rows], list[Any]]
"""A compiled part of an expression. It returns one value per row."""


class Expression(NamedTuple):
    """A compiled expression. `names` are the properties that it reads, and `cost` is its number of tokens."""

    names: tuple[bytes, ...]
    cost: int
    term: _Term

    def evaluate(self, row: Mapping[bytes, Value]) -> Value:
        """Return the value for one `row`, in which a property that is absent or None is missing.

        Raises: CommandError if a missing property is read other than by `exists`, or an operand has the wrong type.
        """
        return self.evaluate_columns({name: [row.get(name)] for name in self.names}, self.names, range(1))[0]

    def evaluate_columns(
        self, columns: Mapping[bytes, list[Any]], optional: Container[bytes], positions: range
    ) -> list[Value]:
        """Evaluate the expression for each of the rows of `columns` at `positions`, and return the results.

        In the columns named in `optional`, None means that the property is missing. In the others it means NULL.

        Raises: CommandError if a missing property is read other than by `exists`, or an operand has the wrong type.
        """
        return self.term(_Rows(columns, optional, positions))


def compile_expression(text: bytes) -> Expression:
    """Parse `text`.

    Raises: CommandError if it is malformed, or exceeds a limit on its length or nesting.
    """
    if len(text) > EXPRESSION_BYTES_MAX:
        raise CommandError(f"An expression is limited to {EXPRESSION_BYTES_MAX} bytes")
    return _Parser(text).parse()


# Evaluation -----------------------------------------------------------------------------------------------------------


def _repeat_constant(value: Value, rows: _Rows) -> list[Any]:
    """Return `value` once for each row."""
    return [value] * len(rows.positions)


def _read_property(name: bytes, rows: _Rows) -> list[Any]:
    """Return the values of the property `name`. Raises CommandError if a row lacks it."""
    values = rows.read(name)
    if name in rows.optional and None in values:
        raise CommandError(f"{describe(name)}: has no value, consider using EXISTS if applicable")
    return values


def _call_function(call: Callable[..., Value], arguments: list[_Term], rows: _Rows) -> list[Any]:
    """Return the result of `call` for each row's `arguments`."""
    return list(map(call, *[argument(rows) for argument in arguments]))


def _evaluate_where(term: _Term, rows: _Rows, indexes: list[int], results: list[Any]) -> None:
    """Evaluate `term` only for the rows with these `indexes`, and store its values at the same indexes of `results`."""
    if indexes:
        values = term(rows._replace(positions=[rows.positions[index] for index in indexes]))
        for index, value in zip(indexes, values, strict=True):
            results[index] = value


def _choose_case(condition: _Term, if_true: _Term, if_false: _Term, rows: _Rows) -> list[Any]:
    """Evaluate `case(condition, if_true, if_false)`. Each row evaluates only the branch that it takes."""
    conditions, results = condition(rows), _repeat_constant(None, rows)
    _evaluate_where(if_true, rows, [index for index, value in enumerate(conditions) if value], results)
    _evaluate_where(if_false, rows, [index for index, value in enumerate(conditions) if not value], results)
    return results


def _evaluate_chain(first: _Term, rest: list[tuple[bytes, _Term]], rows: _Rows) -> list[Any]:
    """Evaluate a chain of binary operators, such as `a + b - c`, from left to right, and return one value per row.

    `first` is the first operand, and `rest` holds the (operator, operand) pairs that follow. `&&` and `||` short-circuit in
    each row.
    """
    values = first(rows)
    for symbol, operand in rest:
        if symbol in _COMPARISONS:
            values = _compare_columns(symbol, values, operand(rows))
        elif symbol in _ARITHMETIC:
            values = list(map(_ARITHMETIC[symbol], _require_numbers(values), _require_numbers(operand(rows))))
        else:
            values, continues_if = list(values), symbol == b"&&"
            _evaluate_where(
                operand, rows, [index for index, value in enumerate(values) if bool(value) is continues_if], values
            )
            values = [1.0 if value else 0.0 for value in values]
    return values


def _compare_columns(symbol: bytes, left: list[Any], right: list[Any]) -> list[float]:
    """Return 1 for each pair of values that satisfies the comparison `symbol`, and 0 for the others."""
    holds, types = _COMPARISONS[symbol], {*map(type, left), *map(type, right)}
    if types == {float} or types == {bytes}:
        return list(map(float, map(holds, left, right)))
    is_strict = symbol not in (b"==", b"!=")
    return [
        float(
            holds(first, second)
            if type(first) is type(second) is float
            else holds(compare_values(first, second, is_strict=is_strict), 0)
        )
        for first, second in zip(left, right, strict=True)
    ]


def _require_numbers(values: list[Any]) -> list[Any]:
    """Return `values` as numbers. Raises CommandError if one cannot be converted."""
    if set(map(type, values)) == {float}:
        return values
    numbers = list(map(to_number, values))
    if None in numbers:
        raise CommandError("Could not convert value to a number")
    return numbers


def _compute_remainder(dividend: float, divisor: float) -> float:
    """Return the remainder of the operands' integer parts, with the dividend's sign, or NaN if there is none."""
    try:
        return math.fmod(math.trunc(dividend), math.trunc(divisor))
    except OverflowError, ValueError:
        return math.nan


def _compute_power(base: float, exponent: float) -> float:
    """Return `base` to the power of `exponent`, with C's results where Python raises an error."""
    try:
        return math.pow(base, exponent)
    except OverflowError:
        return -math.inf if base < 0 and exponent % 2 == 1 else math.inf
    except ValueError:
        return math.inf if base == 0 else math.nan


_ARITHMETIC: dict[bytes, Callable[[float, float], float]] = {
    b"+": operator.add,
    b"-": operator.sub,
    b"*": operator.mul,
    b"/": lambda dividend, divisor: dividend / divisor if divisor else math.nan,
    b"%": _compute_remainder,
    b"^": _compute_power,
}


# Parsing --------------------------------------------------------------------------------------------------------------


class _Parser:
    """Compiles one expression by precedence climbing. Its methods raise CommandError if the text is malformed."""

    def __init__(self, text: bytes) -> None:
        """Create a parser for the APPLY or FILTER expression `text`, positioned at its first token."""
        self._tokens = _TOKEN.finditer(text)
        self._names: dict[bytes, None] = {}
        self._count = self._depth = self._offset = 0
        self._kind, self._token = "", b""
        self._advance()

    def parse(self) -> Expression:
        """Return the whole text as an expression."""
        term = self._parse_operators(_OR)
        if self._kind != "end":
            raise self._make_syntax_error()
        return Expression(tuple(self._names), self._count, term)

    def _advance(self) -> bytes:
        """Move to the next token, and return the one that was current."""
        previous, match = self._token, next(self._tokens)
        self._count += 1
        if self._count > TOKENS_MAX:
            raise CommandError(f"An expression is limited to {TOKENS_MAX} tokens")
        self._kind = match.lastgroup or ""
        self._token, self._offset = match[self._kind], match.start(self._kind)
        return previous

    def _accept(self, token: bytes) -> bool:
        """Skip the current token if it is `token`, and return whether it was."""
        return self._token == token and bool(self._advance())

    def _expect(self, token: bytes) -> None:
        """Skip the current token, which must be `token`."""
        if not self._accept(token):
            raise self._make_syntax_error()

    def _make_syntax_error(self) -> CommandError:
        """Return the error for an unexpected current token."""
        return CommandError(f"Syntax error at offset {self._offset} near '{describe(self._token)}'")

    def _parse_operators(self, precedence_min: int) -> _Term:
        """Parse an operand, and the operators after it that have at least this precedence."""
        self._depth += 1
        if self._depth > NESTING_MAX:
            raise CommandError(f"An expression is limited to {NESTING_MAX} levels of nesting")
        first, rest = self._parse_operand(), []
        while (precedence := _PRECEDENCES.get(self._token, -1)) >= precedence_min:
            rest.append((self._advance(), self._parse_operators(_POWER if precedence == _POWER else precedence + 1)))
        self._depth -= 1
        return partial(_evaluate_chain, first, rest) if rest else first

    def _parse_operand(self) -> _Term:
        """Parse a literal, a property, a call, an expression in parentheses, or a unary operator and its operand."""
        if self._kind == "number":
            return partial(_repeat_constant, float(self._advance()))
        if self._kind == "string":
            return partial(_repeat_constant, _ESCAPE.sub(rb"\1", self._advance()[1:-1]))
        if self._kind == "property":
            return partial(_read_property, self._take_property())
        if self._kind == "symbol":
            return self._parse_symbol(self._advance())
        if self._accept(b"!"):
            return partial(_call_function, lambda value: 0.0 if value else 1.0, [self._parse_operators(_NOT)])
        if self._token in (b"-", b"+"):
            return partial(
                _evaluate_chain, partial(_repeat_constant, 0.0), [(self._advance(), self._parse_operators(_SIGN))]
            )
        self._expect(b"(")
        term = self._parse_operators(_OR)
        self._expect(b")")
        return term

    def _take_property(self) -> bytes:
        """Consume the current token, which is a property, and return its name."""
        name = _ESCAPE.sub(rb"\1", self._advance()[1:])
        self._names[name] = None
        return name

    def _parse_symbol(self, symbol: bytes) -> _Term:
        """Parse a constant (NULL or inf) or a function call, whose name `symbol` has just been consumed.

        Returns a function that evaluates it for a batch of rows.
        """
        if not self._accept(b"("):
            if symbol not in (b"NULL", b"inf"):
                raise CommandError(f"Unknown symbol '{describe(symbol)}'")
            return partial(_repeat_constant, None if symbol == b"NULL" else math.inf)
        name = symbol.lower()
        if name not in FUNCTIONS and name not in (b"exists", b"case"):
            raise CommandError(f"Unknown function name '{describe(symbol)}'")
        arguments = [] if self._token == b")" else [self._parse_operators(_OR)]
        while self._accept(b","):
            arguments.append(self._parse_operators(_OR))
        self._expect(b")")
        if name == b"exists" and len(arguments) == 1:
            return _compile_exists(arguments[0])
        if name == b"case" and len(arguments) == 3:
            return partial(_choose_case, arguments[0], arguments[1], arguments[2])
        function = FUNCTIONS.get(name)
        if function is None or not function.arguments_min <= len(arguments) <= function.arguments_max:
            raise CommandError(f"Invalid arguments for function '{name.decode()}'")
        return partial(_call_function, function.call, arguments)


def _compile_exists(argument: _Term) -> _Term:
    """Return a function that evaluates `exists(argument)` for each row: 0 if `argument` is NULL, and otherwise 1.

    Inside `argument`, a missing property counts as NULL.
    """
    return lambda rows: [0.0 if value is None else 1.0 for value in argument(rows._replace(optional=()))]
