"""Finds the exceptions that a failed test has caught, or has received as values. No I/O.

A test that collects its workers' errors, or expects another exception, turns the injected error into a failed assertion.
The application has passed that error on all the same.
"""

import traceback
from collections.abc import Iterator
from contextlib import suppress

from hashslot.testing.exploration.attribution.call_sites import is_test_code

_DEPTH_MAX = 3


def list_caught_errors(failure: BaseException) -> Iterator[BaseException]:
    """Yield the exception that the test was handling when it raised `failure`, and those in its local variables."""
    handled = failure.__context__
    if handled is not None and handled.__traceback__ and is_test_code(handled.__traceback__.tb_frame.f_code.co_filename):
        yield handled
    for frame, _ in traceback.walk_tb(failure.__traceback__):
        if is_test_code(frame.f_code.co_filename):
            yield from (error for error in _find_errors(dict(frame.f_locals), _DEPTH_MAX) if error is not failure)


def _find_errors(value: object, depth: int) -> Iterator[BaseException]:
    """Yield the raised exceptions in `value`, down to `depth` levels of plain containers.

    Other objects are not searched, because a logger or the application may keep an error that it has swallowed.
    """
    kind = type(value)  # `isinstance` would evaluate a lazy object.
    if issubclass(kind, BaseException) and isinstance(value, BaseException) and value.__traceback__:
        yield value
    elif kind.__name__ == "ExceptionInfo":  # The result of `pytest.raises`.
        with suppress(AssertionError):  # It is still empty.
            yield from _find_errors(getattr(value, "value", None), depth)
    elif depth and kind in (list, tuple, set, dict) and isinstance(value, list | tuple | set | dict):
        for member in list(value.values() if isinstance(value, dict) else value):
            yield from _find_errors(member, depth - 1)
