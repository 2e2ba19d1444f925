"""Finds the `except` clauses on the path of a client's error. Performs I/O through `syntax.py`."""

import ast
import builtins
import inspect
import itertools
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from hashslot.testing.exploration.attribution.call_sites import format_location, is_application_file, is_test_code
from hashslot.testing.exploration.attribution.helper_functions import count_helpers
from hashslot.testing.exploration.attribution.syntax import (
    CodeLine,
    Function,
    contains,
    get_called_name,
    list_enclosing_statements,
)

_LOCAL_CALL = re.compile(r".*(key|serialize|encode|decode)|loads|dumps|format|join|items|time|debug|info|warning")
"""The names of functions that are assumed to use no connection."""


class TracebackLine(NamedTuple):
    """A line of a traceback, with the global variables of its module."""

    line: CodeLine
    variables: Mapping[str, object]


def locate_handler(path: Sequence[TracebackLine], kind: type[BaseException], *, may_raise: bool = False) -> str:
    """Return the location at which the application has caught an error of type `kind` and gone on, or "".

    `path` is the error's traceback, innermost first, so it ends in the function that has caught the error. A handler that
    ends in `raise` counts only if `may_raise`.
    """
    if not path or not _is_in_application(last := path[-1]):
        return ""
    for statement in _list_try_statements(last.line):
        for clause in statement.handlers:
            if _may_catch(clause, last, kind):
                is_counted = may_raise or not isinstance(clause.body[-1], ast.Raise)
                return format_location(last.line.path, clause.lineno) if is_counted else ""
    for block in list_enclosing_statements(last.line):
        if isinstance(block, ast.With) and any("suppress(" in ast.unparse(item) for item in block.items):
            return format_location(last.line.path, block.lineno)
    return ""


def locate_missed_handler(path: Sequence[TracebackLine], kind: type[BaseException]) -> str:
    """Return the location of an `except` for Python's ConnectionError that was meant for the client's `kind`, or "".

    It counts only around the line that calls the client, and only if nothing else there could raise Python's error.
    """
    own = list(filter(_is_in_application, path))
    for entry in own[: count_helpers(tuple(each.line for each in own)) + 1]:
        for statement in _list_try_statements(entry.line):
            if any(_may_catch(clause, entry, kind) for clause in statement.handlers):
                return ""
            for clause in statement.handlers:
                if ConnectionError in _resolve_types(clause.type, entry) and _calls_one_object(statement.body):
                    return format_location(entry.line.path, clause.lineno)
    return ""


def may_handle_differently(path: Sequence[TracebackLine], kind: type[BaseException], other: type[BaseException]) -> bool:
    """Return whether the application may catch only one of the errors `kind` and `other` somewhere on `path`."""
    for entry in filter(_is_in_application, path):
        for node in _list_caught_types(entry.line):
            types = _resolve_types(node, entry)
            known = tuple(each for each in types if isinstance(each, type))
            if len(known) < len(types) or issubclass(kind, known) != issubclass(other, known):
                return True
    return False


def _list_caught_types(line: CodeLine) -> Iterator[ast.expr]:
    """Yield the expression that names the exception types of each `except` clause and `suppress` block around `line`."""
    for statement in _list_try_statements(line):
        yield from (clause.type for clause in statement.handlers if clause.type is not None)
    for block in list_enclosing_statements(line):
        for item in block.items if isinstance(block, ast.With) else ():
            if isinstance(call := item.context_expr, ast.Call) and get_called_name(call) == "suppress":
                yield ast.Tuple(call.args)


def _is_in_application(entry: TracebackLine) -> bool:
    """Return whether `entry` is a line of the project, outside its tests."""
    is_wrapper = str(entry.variables.get("__name__")).startswith("hashslot.")
    return is_application_file(entry.line.path) and not is_test_code(entry.line.path) and not is_wrapper


def _list_try_statements(line: CodeLine) -> Iterator[ast.Try]:
    """Yield the `try` statements of its function whose body contains `line`, innermost first."""
    for statement in itertools.takewhile(lambda each: not isinstance(each, Function), list_enclosing_statements(line)):
        if isinstance(statement, ast.Try) and any(contains(each, line) for each in statement.body):
            yield statement


def _may_catch(clause: ast.ExceptHandler, entry: TracebackLine, kind: type[BaseException]) -> bool:
    """Return whether `clause`, in the function of `entry`, catches `kind` or names a type that is unknown."""
    return any(not isinstance(each, type) or issubclass(kind, each) for each in _resolve_types(clause.type, entry))


def _resolve_types(node: ast.expr | None, entry: TracebackLine) -> tuple[object, ...]:
    """Return the exception types that `node` names in the function of `entry`, with None for each unknown one."""
    if isinstance(node, ast.Tuple):
        return tuple(kind for element in node.elts for kind in _resolve_types(element, entry))
    value = _resolve_name(node, entry)
    return value if isinstance(value, tuple) else (value,)


def _resolve_name(node: ast.expr | None, entry: TracebackLine) -> object:
    """Return the value of `node` if it is a global name or an attribute of one, and otherwise None. This runs no code."""
    code = entry.line.code
    if isinstance(node, ast.Attribute):
        return inspect.getattr_static(_resolve_name(node.value, entry), node.attr, None)
    if isinstance(node, ast.Name) and node.id not in (*code.co_varnames, *code.co_freevars, *code.co_cellvars):
        return entry.variables.get(node.id, vars(builtins).get(node.id))
    return None


def _calls_one_object(body: Sequence[ast.stmt]) -> bool:
    """Return whether the calls in `body` that may use a connection all go to one object, or to results of such calls."""
    nodes = [node for statement in body for node in ast.walk(statement)]
    assignments = (node for node in nodes if isinstance(node, ast.Assign) and isinstance(node.value, ast.Call | ast.Await))
    results = {ast.unparse(target) for node in assignments for target in node.targets}
    calls = (node for node in nodes if isinstance(node, ast.Call) and not _LOCAL_CALL.fullmatch(get_called_name(node)))
    names = {ast.unparse(call).lstrip("(").removeprefix("await ").partition("(")[0] for call in calls}
    receivers = {name.rpartition(".")[0] or name for name in names if name not in vars(builtins)}
    return len(receivers - results) <= 1 and not any(isinstance(node, ast.Raise) for node in nodes)
