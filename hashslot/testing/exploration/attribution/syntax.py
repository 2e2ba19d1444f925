"""Finds the syntax around a line of the application. Performs I/O: reads source files."""

import ast
import functools
import linecache
import warnings
from types import CodeType
from typing import NamedTuple

Function = ast.FunctionDef | ast.AsyncFunctionDef


class CodeLine(NamedTuple):
    """A line that has been on a stack. Unlike a frame, it keeps no local variable alive."""

    path: str
    number: int
    code: CodeType


@functools.lru_cache(maxsize=64)
def parse_source(source: str) -> ast.Module:
    """Parse `source`, without repeating the warnings that its import has given."""
    with warnings.catch_warnings(action="ignore"):
        return ast.parse(source)


@functools.lru_cache(maxsize=1024)
def list_enclosing_statements(line: CodeLine) -> tuple[ast.stmt, ...]:
    """Return the statements that contain `line`, innermost first, or none if its file cannot be parsed."""
    try:
        tree = parse_source("".join(linecache.updatecache(line.path)))
    except SyntaxError, ValueError:
        return ()
    return tuple(reversed([node for node in ast.walk(tree) if isinstance(node, ast.stmt) and contains(node, line)]))


def contains(statement: ast.stmt, line: CodeLine) -> bool:
    """Return whether `line` is one of the lines of `statement`."""
    return statement.lineno <= line.number <= (statement.end_lineno or statement.lineno)


def get_called_name(call: ast.Call) -> str:
    """Return the name of the function or method that `call` calls, or "" if it has none."""
    return str(getattr(call.func, "attr", None) or getattr(call.func, "id", ""))
