"""Summarizes what an error handler does, so that accepting one fallback does not accept its opposite. No I/O.

The digest comes from the syntax tree, which has no layout and no comments. `ast.dump` and `ast.unparse` would not do,
because their results depend on Python's version.
"""

import ast
import hashlib

from hashslot.testing.exploration.attribution.syntax import Function, parse_source


def digest_handler(source: str, line: int) -> str:
    """Return a digest of the `except` clause or `with` block that begins at `line` of `source`, or "" if there is none.

    Unless the handler alone decides the result, the digest covers the rest of its function too.
    """
    function: Function | None = None
    for node in ast.walk(parse_source(source)):  # It yields outer nodes first.
        if isinstance(node, Function) and node.lineno <= line <= (node.end_lineno or node.lineno):
            function = node
        elif isinstance(node, ast.ExceptHandler | ast.With) and node.lineno == line:
            parts: list[ast.AST] = [node]
            if function is not None and not _decides_alone(node, function):
                parts += [*function.body, *function.args.defaults, *filter(None, function.args.kw_defaults)]
            return hashlib.blake2b(_serialize(parts).encode(), digest_size=4).hexdigest()
    return ""


def _decides_alone(handler: ast.ExceptHandler | ast.With, function: Function) -> bool:
    """Return whether `handler` is an `except` clause that ends in `return`, and reads no variable of `function`."""
    if isinstance(handler, ast.With) or not isinstance(handler.body[-1], ast.Return):
        return False
    inside = set(ast.walk(handler))
    outside = [node for node in ast.walk(function) if node not in inside]
    variables = {node.id for node in outside if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)}
    variables |= {node.arg for node in outside if isinstance(node, ast.arg)}
    return not any(isinstance(node, ast.Name) and node.id in variables for node in inside)


def _serialize(value: object) -> str:
    """Return a text for `value`, a part of a syntax tree, without docstrings, and without what Python's versions add."""
    match value:
        case ast.Expr(value=ast.Constant()):
            return ""
        case ast.Constant():
            return ascii(value.value)
        case ast.JoinedStr():  # Some versions add empty strings.
            return _serialize([part for part in value.values if not isinstance(part, ast.Constant) or part.value])
        case ast.AST():
            fields = (f"{name}={_serialize(field)}" for name, field in ast.iter_fields(value) if field not in (None, []))
            return f"{type(value).__name__}({','.join(sorted(fields))})"
        case list():
            return f"[{','.join(filter(None, map(_serialize, value)))}]"
    return ascii(value)
