"""Recognizes a helper that sends whichever command or script its caller chooses. Performs I/O through `syntax.py`.

Its line is the same for unrelated requests, so the caller is part of a finding. The source decides that, and not the
requests of a session, because an accepted finding must be the same with any selection of tests.
"""

import ast
import functools
from collections.abc import Iterator, Sequence, Set

from hashslot.testing.exploration.attribution.syntax import CodeLine, Function, get_called_name, list_enclosing_statements

_DISPATCHERS = frozenset(("eval", "eval_ro", "evalsha", "evalsha_ro", "fcall", "fcall_ro", "execute_command"))
"""The first argument of these methods decides what they do."""
_LOOKUPS = frozenset(("getattr", "get", "register_script", "script_load"))


@functools.lru_cache(maxsize=1024)
def count_helpers(stack: tuple[CodeLine, ...]) -> int:
    """Return how many lines at the start of `stack`, which is innermost first, only pass on their caller's request."""
    for count, line in enumerate(stack):
        statements = list_enclosing_statements(line)
        functions = [each for each in statements if isinstance(each, Function)]
        if not functions:
            return count
        # An outer helper may pass the script on to another function, such as one that retries.
        nodes = ast.walk(functions[0]) if count else _list_outermost_calls(statements[0])
        names = _list_chosen_names(functions)
        if not any(isinstance(node, ast.Call) and _is_dispatch(node, names) for node in nodes):
            return count
    return len(stack)


def _list_outermost_calls(parent: ast.AST) -> Iterator[ast.Call]:
    """Yield the calls in `parent` that are neither part of another call nor of a nested statement."""
    for node in ast.iter_child_nodes(parent):
        if isinstance(node, ast.Call):
            yield node
        elif not isinstance(node, ast.stmt):
            yield from _list_outermost_calls(node)


def _list_chosen_names(functions: Sequence[Function]) -> set[str]:
    """Return the parameters of the nested `functions`, and the variables that they look up with a parameter."""
    parameters = (node for function in functions for node in ast.walk(function.args) if isinstance(node, ast.arg))
    names = {parameter.arg for parameter in parameters} - {"self", "cls"}
    for node in ast.walk(functions[-1]):
        if isinstance(node, ast.Assign) and _is_chosen(node.value, names):
            names.update(target.id for target in node.targets if isinstance(target, ast.Name))
    return names


def _is_dispatch(call: ast.Call, names: Set[str]) -> bool:
    """Return whether one of the variables `names` decides which function, command or script `call` runs."""
    if get_called_name(call) in _DISPATCHERS and call.args:
        return _is_chosen(call.args[0], names)
    return _is_chosen(call.func, names)


def _is_chosen(node: ast.expr, names: Set[str]) -> bool:
    """Return whether `node` is one of the variables `names`, or is looked up with one."""
    match node:
        case ast.Name():
            return node.id in names
        case ast.Starred() | ast.Await() | ast.Attribute(attr="sha"):
            return _is_chosen(node.value, names)
        case ast.Subscript():
            return _is_chosen(node.slice, names)
        case ast.Call() if get_called_name(node) in _LOOKUPS:
            return any(_is_chosen(argument, names) for argument in node.args)
    return False
