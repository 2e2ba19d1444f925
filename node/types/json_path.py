"""JSONPath as RedisJSON speaks it (https://redis.io/docs/latest/develop/data-types/json/path/), and its older paths.

Own code and not a library: this is a dialect. Names may hold `$ - # / :` without quotes, `=~` searches a regular
expression, a path in a filter counts only if it finds exactly one value, an index before the first element is the
first, and paths without `$` (".a.b") are another mode with other replies. And commands that write need to know where a
value lies. Regular expressions are RE2's, which like RedisJSON's take linear time whatever the pattern; `re2` is loaded
when the first filter with one runs, and need not be there before.

A path runs step by step over all matches so far, which gives RedisJSON's order and needs no recursion: neither a long
path nor a deep document can exhaust the stack. What one path may visit is bounded by `VISITS_MAX`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Any

from msgspec import Struct

from hashslot.node.types.json import is_equal

VISITS_MAX = 8_000_000
"""How many values one path may look at: `$..*..*..*` of a deep document is refused, not served for minutes."""

_CACHED_LENGTH_MAX = 1000
"""Compiled paths are kept, but not those that are long."""

_CONTAINERS = frozenset((dict, list))

NOTHING: Any = object()
"""What a term in a filter is that found no value, or several."""


class PathError(Exception):
    """A path that is none, or that leads too far."""

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.text = text


class MissingLibrary(PathError):
    """What a path asks for is not installed."""


class JsonMatch:
    """A value that a path found: `key` is its name or index in the value of `parent`, which is None for the root."""

    __slots__ = ("key", "parent", "value")

    def __init__(self, value: Any, key: str | int, parent: JsonMatch | None) -> None:
        self.value = value
        self.key = key
        self.parent = parent

    def location(self) -> tuple[str | int, ...]:
        """Names and indices from the root to the value."""
        keys = []
        at = self
        while at.parent is not None:
            keys.append(at.key)
            at = at.parent
        return tuple(reversed(keys))


class PathEvaluation:
    """One evaluation: the document, what may still be visited, and what paths from the root in filters found."""

    __slots__ = ("_root", "_root_results", "_visits_left")

    def __init__(self, root: Any) -> None:
        self._root = root
        self._visits_left = VISITS_MAX
        self._root_results: dict[int, Any] = {}

    def count_visits(self, visits: int) -> None:
        """Count values looked at. PathError when they are too many."""
        self._visits_left -= visits
        if self._visits_left < 0:
            raise PathError(f"the path visits more than {VISITS_MAX} values")

    def find_matches(self, steps: tuple[Step, ...], value: Any) -> list[JsonMatch]:
        """What the steps find from `value` on."""
        found = [JsonMatch(value, "", None)]
        for step in steps:
            found = step(found, self)
            self.count_visits(len(found) + 1)
        return found

    def find_single(self, steps: tuple[Step, ...], value: Any) -> Any:
        """The value if the steps find exactly one, else NOTHING."""
        found = self.find_matches(steps, value)
        return found[0].value if len(found) == 1 else NOTHING

    def find_single_from_root(self, steps: tuple[Step, ...]) -> Any:
        """Like `only` for the document, which does not change while the path runs: looked up once."""
        number = id(steps)
        if number not in self._root_results:
            self._root_results[number] = self.find_single(steps, self._root)
        return self._root_results[number]


Step = Callable[[list[JsonMatch], PathEvaluation], list[JsonMatch]]
Predicate = Callable[[Any, PathEvaluation], bool]
Term = Callable[[Any, PathEvaluation], Any]


class CompiledPath(Struct, frozen=True):
    """A compiled path. `fixed`: the names and indices, if each step is one; None when it may find several values."""

    steps: tuple[Step, ...]
    fixed_keys: tuple[str | int, ...] | None

    def find_matches(self, root: Any) -> list[JsonMatch]:
        """All values found, in order. PathError when the path leads too far."""
        return (
            PathEvaluation(root).find_matches(self.steps, root)
            if self.fixed_keys is None
            else self._follow_keys(root, self.fixed_keys)
        )

    @staticmethod
    def _follow_keys(root: Any, keys: tuple[str | int, ...]) -> list[JsonMatch]:
        """The usual path, which says one place, without running steps."""
        match = JsonMatch(root, "", None)
        for key in keys:
            value = match.value
            if type(key) is str:
                if type(value) is not dict or key not in value:
                    return []
            else:
                if type(value) is not list:
                    return []
                key = _clamp_index(key, len(value))  # type: ignore[arg-type]
                if key >= len(value):
                    return []
            match = JsonMatch(value[key], key, match)
        return [match]

    def find_values(self, root: Any) -> list[Any]:
        """Likewise, without their places."""
        return [match.value for match in self.find_matches(root)]

    def without_last_step(self) -> CompiledPath:
        """The path without its last step."""
        return CompiledPath(self.steps[:-1], None if self.fixed_keys is None else self.fixed_keys[:-1])


class JsonPath(Struct, frozen=True):
    """A path as a client sent it. `text` begins with `$`; `legacy`: the client's did not, and gets other replies."""

    original: str
    text: str
    legacy: bool

    @property
    def is_root(self) -> bool:
        """Whether it is the whole document, said in the shortest way."""
        return self.text == "$"

    def compile(self) -> CompiledPath:
        """The path compiled. PathError when it is none."""
        return _compile_path_cached(self.text) if len(self.text) <= _CACHED_LENGTH_MAX else compile_path(self.text)


ROOT = JsonPath(".", "$", legacy=True)
"""What a command without a path means."""


def parse_path_argument(argument: bytes) -> JsonPath:
    """The path that a client sent. PathError when it is not UTF-8; whether it is a path, compiling it says."""
    return _normalize_path_cached(argument) if len(argument) <= _CACHED_LENGTH_MAX else _normalize_path(argument)


def _normalize_path(argument: bytes) -> JsonPath:
    try:
        text = argument.decode()
    except UnicodeDecodeError:
        raise PathError("the path is not valid UTF-8") from None
    if text[:1] == "$" and (len(text) == 1 or text[1] in ".["):
        return JsonPath(text, text, legacy=False)
    if text == ".":
        return ROOT
    return JsonPath(text, f"${text}" if text.startswith(".") else f"$.{text}", legacy=True)


_normalize_path_cached = lru_cache(maxsize=256)(_normalize_path)


def compile_path(text: str) -> CompiledPath:
    """Compile a path that begins with `$`. PathError, with the place of the mistake, when it is none."""
    from hashslot.node.types.json_path_syntax import JsonPathParser

    return JsonPathParser(text).parse()


_compile_path_cached = lru_cache(maxsize=256)(compile_path)


# Steps ----------------------------------------------------------------------------------------------------------------


def make_keys_step(keys: tuple[str | int, ...]) -> Step:
    """`.name`, `[2]` and `["a", "b"]`: names in objects, indices in arrays. Negative indices count from the end."""

    def step(matches: list[JsonMatch], run: PathEvaluation) -> list[JsonMatch]:
        found = []
        for match in matches:
            value = match.value
            kind = type(value)
            for key in keys:
                if type(key) is str:
                    if kind is dict and key in value:
                        found.append(JsonMatch(value[key], key, match))
                elif kind is list:
                    index = _clamp_index(key, len(value))  # type: ignore[arg-type]
                    if index < len(value):
                        found.append(JsonMatch(value[index], index, match))
        return found

    return step


def _clamp_index(number: int, count: int) -> int:
    """An index from the start, at most `count`; what lies before the first element is the first."""
    return min(number, count) if number >= 0 else max(0, count + number)


def make_slice_step(start: int | None, stop: int | None, stride: int) -> Step:
    """`[1:3]`, `[:-1]`, `[::2]`: elements of arrays."""

    def step(matches: list[JsonMatch], run: PathEvaluation) -> list[JsonMatch]:
        found = []
        for match in matches:
            value = match.value
            if type(value) is list:
                count = len(value)
                first = 0 if start is None else _clamp_index(start, count)
                last = count if stop is None else _clamp_index(stop, count)
                found += [JsonMatch(value[at], at, match) for at in range(first, last, stride)]
        return found

    return step


def _iter_children(match: JsonMatch) -> Iterator[JsonMatch]:
    value = match.value
    if type(value) is dict:
        for name, part in value.items():
            yield JsonMatch(part, name, match)
    elif type(value) is list:
        for at, part in enumerate(value):
            yield JsonMatch(part, at, match)


def select_children(matches: list[JsonMatch], run: PathEvaluation) -> list[JsonMatch]:
    """`*`: all members and elements."""
    found: list[JsonMatch] = []
    for match in matches:
        if type(match.value) in _CONTAINERS:
            run.count_visits(len(match.value))
            found += _iter_children(match)
    return found


def select_descendants(matches: list[JsonMatch], run: PathEvaluation) -> list[JsonMatch]:
    """`..`: each value and all arrays and objects below it, a container before what is in it."""
    found = []
    for match in matches:
        waiting = [match]
        while waiting:
            at = waiting.pop()
            found.append(at)
            value = at.value
            if type(value) not in _CONTAINERS:
                continue
            run.count_visits(len(value))
            pairs = value.items() if type(value) is dict else enumerate(value)
            below = [JsonMatch(part, key, at) for key, part in pairs if type(part) in _CONTAINERS]
            below.reverse()
            waiting += below
    return found


def make_filter_step(test: Predicate) -> Step:
    """`[?(...)]`: members and elements that pass; of a value that has none, the value itself."""

    def step(matches: list[JsonMatch], run: PathEvaluation) -> list[JsonMatch]:
        found = []
        for match in matches:
            if type(match.value) in _CONTAINERS:
                run.count_visits(len(match.value))
                found += [part for part in _iter_children(match) if test(part.value, run)]
            elif test(match.value, run):
                found.append(match)
        return found

    return step


# Filters --------------------------------------------------------------------------------------------------------------


def make_relative_term(steps: tuple[Step, ...]) -> Term:
    """`@` and what follows it."""
    if not steps:
        return lambda value, run: value
    return lambda value, run: run.find_single(steps, value)


def make_absolute_term(steps: tuple[Step, ...]) -> Term:
    """`$` and what follows it, in a filter."""
    return lambda value, run: run.find_single_from_root(steps)


def make_literal_term(literal: Any) -> Term:
    """A value written in the filter."""
    return lambda value, run: literal


def make_exists_test(term: Term) -> Predicate:
    """A term alone: it found one value, whatever that is."""
    return lambda value, run: term(value, run) is not NOTHING


def make_and_test(tests: list[Predicate]) -> Predicate:
    """`&&`."""
    return tests[0] if len(tests) == 1 else lambda value, run: all(test(value, run) for test in tests)


def make_or_test(tests: list[Predicate]) -> Predicate:
    """`||`."""
    return tests[0] if len(tests) == 1 else lambda value, run: any(test(value, run) for test in tests)


def make_not_test(test: Predicate) -> Predicate:
    """`!`."""
    return lambda value, run: not test(value, run)


def _compare(one: Any, other: Any) -> int | None:
    """-1, 0 or 1 for values that can be compared: two numbers, strings or booleans, or two nulls. None for others."""
    kind, kind2 = type(one), type(other)
    if kind is not kind2 and not (kind in (int, float) and kind2 in (int, float)):
        return None
    if one is None:
        return 0
    if kind not in (int, float, str, bool):
        return None
    return 1 if one > other else -1 if one < other else 0


def is_loosely_equal(one: Any, other: Any) -> bool:
    """`==`: numbers by value, containers by all that is in them."""
    return _compare(one, other) == 0 or (type(one) in _CONTAINERS and is_equal(one, other))


def _is_in(one: Any, other: Any) -> bool:
    return type(other) is list and any(is_loosely_equal(one, part) for part in other)


@lru_cache(maxsize=128)
def _compile_regex(pattern: str) -> Any | None:
    try:
        import re2
    except ImportError:
        raise MissingLibrary("=~ in a path needs RE2: pip install google-re2 where this node is installed") from None

    options = re2.Options()
    options.log_errors = False
    try:
        return re2.compile(pattern, options)
    except re2.error:
        return None


def _matches_regex(one: Any, other: Any) -> bool:
    """`=~`: whether a string has a part that fits. A pattern that is none fits nothing."""
    if type(one) is not str or type(other) is not str:
        return False
    expression = _compile_regex(other)
    return expression is not None and expression.search(one) is not None


OPERATORS: dict[str, Callable[[Any, Any], bool]] = {
    "==": is_loosely_equal,
    "!=": lambda one, other: not is_loosely_equal(one, other),
    "<": lambda one, other: _compare(one, other) == -1,
    "<=": lambda one, other: _compare(one, other) in (-1, 0),
    ">": lambda one, other: _compare(one, other) == 1,
    ">=": lambda one, other: _compare(one, other) in (0, 1),
    "=~": _matches_regex,
    "in": _is_in,
    "nin": lambda one, other: type(other) is list and not _is_in(one, other),
}
"""What stands between two terms. NOTHING is unequal to all and not to be compared."""


def make_comparison_test(one: Term, operator: str, other: Term) -> Predicate:
    """Two terms and what stands between them."""
    compare = OPERATORS[operator]
    return lambda value, run: compare(one(value, run), other(value, run))
