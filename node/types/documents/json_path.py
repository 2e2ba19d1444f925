"""Evaluates RedisJSON's JSONPath dialect and its legacy paths.

See https://redis.io/docs/latest/develop/data-types/json/path/. No library implements this dialect: unquoted names may
contain `$ - # / :`, `=~` searches with a regular expression, a path in a filter counts only if it finds exactly one
value, an index before the first element means the first element, and paths without `$` (".a.b") are a legacy mode with
different replies. Write commands also need the location of each value. Regular expressions use RE2, which like
RedisJSON's engine takes linear time for any pattern. `re2` is imported when a filter first needs it, and need not be
installed until then.

Each step of a path is applied to all matches so far. This gives RedisJSON's result order and needs no recursion, so
neither a long path nor a deep document can exhaust the stack. `VISITS_MAX` bounds the work of one evaluation.
"""

import re
from collections.abc import Callable
from functools import lru_cache, partial
from itertools import repeat
from typing import Any

from msgspec import Struct

from hashslot.node.native.choice import prefer_native
from hashslot.node.types.documents.json import Json, is_equal, parse_compact, serialize

VISITS_MAX = 8_000_000
"""The maximum number of values that one evaluation may visit, so that `$..*..*..*` on a deep document fails instead of
running for minutes.
"""

_CACHED_LENGTH_MAX = 1000
"""Paths longer than this are not cached."""

_CONTAINERS = frozenset((dict, list))
_PLAIN_STEP = re.compile(r"\.([-:\w]+)|\[(\d{1,9})\]", re.ASCII)
_PLAIN_PATH = re.compile(rf"\$(?:{_PLAIN_STEP.pattern})*", re.ASCII)
_SCANNED_BYTES_MAX = 2048
"""A longer document is opened for a read, so that later reads need not scan its text again."""

Keys = tuple[str | int, ...]
"""The member names and array indexes that lead from the root of a document to one value."""

NOTHING: Any = object()
"""The value of a filter term that found no value, or several."""


class PathError(Exception):
    """The path is invalid, or visits too many values."""

    def __init__(self, text: str) -> None:
        """Create the error for a JSONPath that is invalid or too expensive to evaluate.

        `text` is the message for the client.
        """
        super().__init__(text)
        self.text = text


class MissingLibrary(PathError):
    """The path needs an optional library that is not installed."""


class JsonMatch(Struct, gc=False, eq=False):
    """A value that a path found. `key` is its name or index in `parent.value`; `parent` is None for the root."""

    value: Any
    key: str | int
    parent: JsonMatch | None

    def location(self) -> tuple[str | int, ...]:
        """Return the names and indexes that lead from the root to this value."""
        keys = []
        match = self
        while match.parent is not None:
            keys.append(match.key)
            match = match.parent
        keys.reverse()
        return tuple(keys)


def _follow_keys(match_class: type[JsonMatch], value: Any, keys: Keys) -> list[JsonMatch]:
    """Look up `value[keys[0]][keys[1]]...` and return its match as a one-item list, or [] if there is no such value."""
    match = match_class(value, "", None)
    for key in keys:
        if isinstance(key, str):
            if type(value) is not dict or key not in value:
                return []
        elif type(value) is not list or (key := _clamp_index(key, len(value))) == len(value):
            return []
        value = value[key]
        match = match_class(value, key, match)
    return [match]


def _find_text(text: bytes, keys: Keys) -> bytes | None:
    """Return the part of the compact JSON `text` at the `keys` of a plain path, or None if there is no such value."""
    matches = follow_keys(parse_compact(text), keys)
    return serialize(matches[0].value) if matches else None


follow_keys = partial(prefer_native("follow_keys", _follow_keys), JsonMatch)
find_text = prefer_native("find_text", _find_text)


def serialize_at(document: Json, keys: Keys) -> bytes | None:
    """Return the value of `document` at the `keys` of a plain path as compact JSON, or None if there is none."""
    if not keys:
        return document.serialize()
    if document.text is not None and len(document.text) <= _SCANNED_BYTES_MAX:
        return find_text(document.text, keys)
    matches = follow_keys(document.root, keys)
    return serialize(matches[0].value) if matches else None


class PathEvaluation:
    """The state of one evaluation: the document, the remaining visit budget, and cached results of `$` paths in filters."""

    __slots__ = ("_root", "_root_results", "_visits_left")

    def __init__(self, root: Any) -> None:
        """Start one evaluation of a JSONPath on the document `root`, with a budget of `VISITS_MAX` values to visit."""
        self._root = root
        self._visits_left = VISITS_MAX
        self._root_results: dict[int, Any] = {}

    def count_visits(self, visits: int) -> None:
        """Deduct `visits` from the budget of values that this evaluation may visit.

        Raises: PathError if the budget is exhausted.
        """
        self._visits_left -= visits
        if self._visits_left < 0:
            raise PathError(f"the path visits more than {VISITS_MAX} values")

    def check_visits(self, visits: int) -> None:
        """Raise PathError if visiting `visits` more JSON values would exceed the budget of this JSONPath evaluation.

        A path segment calls this before it does the work, and counts the visits afterwards.
        """
        if visits > self._visits_left:
            self.count_visits(visits)

    def find_matches(self, steps: tuple[Step, ...], value: Any) -> list[JsonMatch]:
        """Apply the JSONPath segments `steps` in order, starting at `value`, and return the values found with their
        locations.

        Raises: PathError if the evaluation visits too many values.
        """
        results = [JsonMatch(value, "", None)]
        for step in steps:
            results = step(results, self)
            self.count_visits(len(results) + 1)
        return results

    def find_single(self, steps: tuple[Step, ...], value: Any) -> Any:
        """Return the one value that the JSONPath segments `steps` select in `value`, or `NOTHING` if there are none or
        several.
        """
        results = self.find_matches(steps, value)
        return results[0].value if len(results) == 1 else NOTHING

    def find_single_from_root(self, steps: tuple[Step, ...]) -> Any:
        """Return the one value that the JSONPath segments `steps` select from the root, or `NOTHING` if none or several.

        The result is cached, since the document does not change meanwhile.
        """
        cache_key = id(steps)
        if cache_key not in self._root_results:
            self._root_results[cache_key] = self.find_single(steps, self._root)
        return self._root_results[cache_key]


Step = Callable[[list[JsonMatch], PathEvaluation], list[JsonMatch]]
Predicate = Callable[[Any, PathEvaluation], bool]
Term = Callable[[Any, PathEvaluation], Any]


class CompiledPath(Struct, frozen=True):
    """A compiled path. If each step is a single name or index, `fixed_keys` holds those, and `steps` is not used."""

    steps: tuple[Step, ...]
    fixed_keys: tuple[str | int, ...] | None

    def find_matches(self, root: Any) -> list[JsonMatch]:
        """Return all matches in the document `root`, in order.

        Raises: PathError if the path visits too many values.
        """
        if self.fixed_keys is not None:
            return follow_keys(root, self.fixed_keys)
        return PathEvaluation(root).find_matches(self.steps, root)

    def find_values(self, root: Any) -> list[Any]:
        """Return the values that the path finds in the document `root`, without their locations."""
        return [match.value for match in self.find_matches(root)]

    def without_last_step(self) -> CompiledPath:
        """Return this JSONPath without its last segment, such as `$.a` for `$.a.b`."""
        return CompiledPath(self.steps[:-1], None if self.fixed_keys is None else self.fixed_keys[:-1])


class JsonPath(Struct, frozen=True):
    """A path argument.

    `original` is what the client sent, and `text` the equivalent that starts with `$`. `legacy` says that the client
    used the legacy syntax, which gets different replies. `plain_keys` is set for a plain path, such as `$.a[0].b`: it has
    only names that JSON does not escape and indexes from the start, and needs no parser.
    """

    original: str
    text: str
    legacy: bool
    plain_keys: Keys | None = None

    @property
    def is_root(self) -> bool:
        """Whether the path is exactly the root (`$` or `.`)."""
        return self.text == "$"

    def compile(self) -> CompiledPath:
        """Parse the path into a `CompiledPath` that can be evaluated on documents. Results for short paths are cached.

        Raises: PathError if the syntax is invalid.
        """
        if self.plain_keys is not None:
            return CompiledPath((), self.plain_keys)
        return _compile_path_cached(self.text) if len(self.text) <= _CACHED_LENGTH_MAX else compile_path(self.text)


ROOT = JsonPath(".", "$", legacy=True, plain_keys=())
"""The default for commands whose path is optional."""


def parse_path_argument(argument: bytes) -> JsonPath:
    """Convert a command argument to a `JsonPath`. Its syntax is checked only when it is compiled.

    Raises: PathError if it is not valid UTF-8.
    """
    return _normalize_path_cached(argument) if len(argument) <= _CACHED_LENGTH_MAX else _normalize_path(argument)


def _normalize_path(argument: bytes) -> JsonPath:
    """Convert a command's path `argument` to a `JsonPath`, rewriting RedisJSON's legacy syntax (`.a` or `a`) as `$.a`.

    Raises: PathError if it is not valid UTF-8.
    """
    try:
        text = argument.decode()
    except UnicodeDecodeError:
        raise PathError("the path is not valid UTF-8") from None
    if text == ".":
        return ROOT
    legacy = text[:2] not in ("$", "$.", "$[")
    rooted = text if not legacy else f"${text}" if text.startswith(".") else f"$.{text}"
    if len(rooted) > _CACHED_LENGTH_MAX or not _PLAIN_PATH.fullmatch(rooted):
        return JsonPath(text, rooted, legacy)
    return JsonPath(text, rooted, legacy, tuple([name or int(index) for name, index in _PLAIN_STEP.findall(rooted)]))


_normalize_path_cached = lru_cache(maxsize=256)(_normalize_path)


def compile_path(text: str) -> CompiledPath:
    """Parse the JSONPath `text`, which starts with `$`, into a `CompiledPath` that can be evaluated on documents.

    Raises: PathError, with the position of the error, if the syntax is invalid.
    """
    from hashslot.node.types.documents.json_path_syntax import JsonPathParser

    return JsonPathParser(text).parse()


_compile_path_cached = lru_cache(maxsize=256)(compile_path)


# Steps ----------------------------------------------------------------------------------------------------------------


def make_keys_step(keys: tuple[str | int, ...]) -> Step:
    """Return a function that evaluates the JSONPath segment `.name`, `[2]` or `["a", "b"]` on a list of matches.

    It selects the children with the member names or array indexes in `keys`. Negative indexes count from the end.
    """

    def step(matches: list[JsonMatch], evaluation: PathEvaluation) -> list[JsonMatch]:
        """Return the children of each of `matches` whose member name or array index is in the enclosing
        function's `keys`.
        """
        evaluation.check_visits(len(matches) * len(keys))
        results = []
        for match in matches:
            value = match.value
            kind = type(value)
            for key in keys:
                if type(key) is str:
                    if kind is dict and key in value:
                        results.append(JsonMatch(value[key], key, match))
                elif kind is list:
                    index = _clamp_index(key, len(value))  # type: ignore[arg-type]
                    if index < len(value):
                        results.append(JsonMatch(value[index], index, match))
        return results

    return step


def _clamp_index(number: int, count: int) -> int:
    """Return the array index `number` clamped to 0..`count`, the array's length. A negative index counts from the end."""
    return min(number, count) if number >= 0 else max(0, count + number)


def make_slice_step(start: int | None, stop: int | None, stride: int) -> Step:
    """Return a function that evaluates the JSONPath array slice `[start:stop:stride]` on a list of matches."""

    def step(matches: list[JsonMatch], evaluation: PathEvaluation) -> list[JsonMatch]:
        """Return the elements `[start:stop:stride]` of each array in `matches`. Matches that are not arrays are skipped."""
        results: list[JsonMatch] = []
        for match in matches:
            value = match.value
            if type(value) is list:
                count = len(value)
                first = 0 if start is None else _clamp_index(start, count)
                last = count if stop is None else _clamp_index(stop, count)
                evaluation.check_visits(len(results) + len(range(first, last, stride)))
                results += [JsonMatch(value[index], index, match) for index in range(first, last, stride)]
        return results

    return step


def _list_children(match: JsonMatch) -> list[JsonMatch]:
    """Return a `JsonMatch` for each member or element of the object or array that `match` holds."""
    value = match.value
    if type(value) is dict:
        return list(map(JsonMatch, value.values(), value, repeat(match)))
    return list(map(JsonMatch, value, range(len(value)), repeat(match)))


def select_children(matches: list[JsonMatch], evaluation: PathEvaluation) -> list[JsonMatch]:
    """Evaluate the JSONPath wildcard `*`: return every member or element of each object or array in `matches`."""
    results: list[JsonMatch] = []
    for match in matches:
        if type(match.value) in _CONTAINERS:
            evaluation.count_visits(len(match.value))
            results += _list_children(match)
    return results


def select_descendants(matches: list[JsonMatch], evaluation: PathEvaluation) -> list[JsonMatch]:
    """Evaluate JSONPath's `..`: return each of `matches` and all arrays and objects below it, parents before children."""
    results = []
    for match in matches:
        stack = [match]
        while stack:
            current = stack.pop()
            results.append(current)
            value = current.value
            if type(value) not in _CONTAINERS:
                continue
            evaluation.count_visits(len(value))
            pairs = value.items() if type(value) is dict else enumerate(value)
            children = [JsonMatch(child, key, current) for key, child in pairs if type(child) in _CONTAINERS]
            children.reverse()
            stack += children
    return results


def make_filter_step(test: Predicate) -> Step:
    """Return a function that evaluates the JSONPath filter `[?(...)]`, whose condition is `test`, on a list of matches.

    From an array or object, it selects the children that pass `test`. A scalar is selected if it passes `test` itself.
    """

    def step(matches: list[JsonMatch], evaluation: PathEvaluation) -> list[JsonMatch]:
        """Apply a JSONPath filter `[?(...)]`: return those children of `matches` that satisfy the filter's condition.

        A match that is a scalar is returned if it satisfies the condition itself.
        """
        results = []
        for match in matches:
            if type(match.value) in _CONTAINERS:
                evaluation.count_visits(len(match.value))
                results += [child for child in _list_children(match) if test(child.value, evaluation)]
            elif test(match.value, evaluation):
                results.append(match)
        return results

    return step


# Filters --------------------------------------------------------------------------------------------------------------


def make_relative_term(steps: tuple[Step, ...]) -> Term:
    """Return a function that evaluates a JSONPath filter operand such as `@.a.b` on the value being tested.

    `steps` are the segments after `@`. The function returns `NOTHING` unless they select exactly one value.
    """
    if not steps:
        return lambda value, evaluation: value
    return lambda value, evaluation: evaluation.find_single(steps, value)


def make_absolute_term(steps: tuple[Step, ...]) -> Term:
    """Return a function that evaluates a JSONPath filter operand such as `$.a.b` from the document's root.

    `steps` are the segments after `$`. The function returns `NOTHING` unless they select exactly one value.
    """
    return lambda value, evaluation: evaluation.find_single_from_root(steps)


def make_literal_term(literal: Any) -> Term:
    """Return a function that evaluates a constant operand in a JSONPath filter: it always returns `literal`."""
    return lambda value, evaluation: literal


def make_exists_test(term: Term) -> Predicate:
    """Return the predicate for a JSONPath filter such as `?(@.a)`: true if the operand `term` finds exactly one value."""
    return lambda value, evaluation: term(value, evaluation) is not NOTHING


def make_and_test(tests: list[Predicate]) -> Predicate:
    """Return the predicate for `&&` in a JSONPath filter: it is true if all the predicates in `tests` are true."""
    return tests[0] if len(tests) == 1 else lambda value, evaluation: all(test(value, evaluation) for test in tests)


def make_or_test(tests: list[Predicate]) -> Predicate:
    """Return the predicate for `||` in a JSONPath filter: it is true if any predicate in `tests` is true."""
    return tests[0] if len(tests) == 1 else lambda value, evaluation: any(test(value, evaluation) for test in tests)


def make_not_test(test: Predicate) -> Predicate:
    """Return the predicate for `!` in a JSONPath filter: it is true if the predicate `test` is false."""
    return lambda value, evaluation: not test(value, evaluation)


def _compare(left: Any, right: Any) -> int | None:
    """Return -1, 0 or 1 if `left` is less than, equal to or greater than `right`, or None if they are not comparable.

    They are comparable if both are numbers, both strings, both booleans or both null.
    """
    left_type, right_type = type(left), type(right)
    if left_type is not right_type and not (left_type in (int, float) and right_type in (int, float)):
        return None
    if left is None:
        return 0
    if left_type not in (int, float, str, bool):
        return None
    return 1 if left > right else -1 if left < right else 0


def is_loosely_equal(left: Any, right: Any) -> bool:
    """Implement the filter operator `==`: numbers are compared by value (3 equals 3.0), and containers by their contents."""
    return _compare(left, right) == 0 or (type(left) in _CONTAINERS and is_equal(left, right))


def _is_in(left: Any, right: Any) -> bool:
    """Implement the filter operator `in`: return whether `right` is an array that contains `left`."""
    return type(right) is list and any(is_loosely_equal(left, child) for child in right)


@lru_cache(maxsize=128)
def _compile_regex(pattern: str) -> Any | None:
    """Compile `pattern` with RE2. Return None if it is invalid.

    Raises: MissingLibrary if RE2 is not installed.
    """
    try:
        import re2
    except ImportError:
        raise MissingLibrary(
            "the =~ operator requires RE2: run pip install google-re2 in the server's environment"
        ) from None

    options = re2.Options()
    options.log_errors = False
    try:
        return re2.compile(pattern, options)
    except re2.error:
        return None


def _matches_regex(left: Any, right: Any) -> bool:
    """Implement `=~`: return whether the string `left` contains a match of the pattern `right`.

    An invalid pattern never matches.
    """
    if type(left) is not str or type(right) is not str:
        return False
    expression = _compile_regex(right)
    return expression is not None and expression.search(left) is not None


OPERATORS: dict[str, Callable[[Any, Any], bool]] = {
    "==": is_loosely_equal,
    "!=": lambda left, right: not is_loosely_equal(left, right),
    "<": lambda left, right: _compare(left, right) == -1,
    "<=": lambda left, right: _compare(left, right) in (-1, 0),
    ">": lambda left, right: _compare(left, right) == 1,
    ">=": lambda left, right: _compare(left, right) in (0, 1),
    "=~": _matches_regex,
    "in": _is_in,
    "nin": lambda left, right: type(right) is list and not _is_in(left, right),
}
"""The comparison operators of filters. `NOTHING` is unequal to everything and has no order."""


def make_comparison_test(left: Term, operator: str, right: Term) -> Predicate:
    """Return the predicate for a JSONPath filter that compares the operands `left` and `right` with `operator`, such as
    `<`.
    """
    compare = OPERATORS[operator]
    return lambda value, evaluation: compare(left(value, evaluation), right(value, evaluation))
