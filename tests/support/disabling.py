"""Patches that disable a rule, to show that a test notices its absence."""

import inspect
from unittest.mock import patch


def returning(owner, name, value):
    """Make the function `name` do nothing but return `value`."""
    return patch.object(owner, name, lambda *_, **__: value)


def without(owner, name, old, new):
    """Replace the text `old` in the source of the function `name`, for a rule that is one condition in it."""
    source = inspect.getsource(getattr(owner, name))
    assert source.count(old) == 1, f"{name} no longer contains {old!r}"
    return _recompile(owner, name, source.replace(old, new))


def _recompile(owner, name, source, optimize=0):
    function, scope = getattr(owner, name), {}
    code = compile("if True:\n" * inspect.isclass(owner) + source, f"<{name}>", "exec", optimize=optimize)
    exec(code, function.__globals__, scope)
    return patch.object(owner, name, scope[name])


def unchecked(owner, name):
    """Remove the assertions of the function `name`, which would stop a test before it can notice the missing rule."""
    return _recompile(owner, name, inspect.getsource(getattr(owner, name)), optimize=1)
