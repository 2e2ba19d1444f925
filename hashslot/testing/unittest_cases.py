"""Separates the method of a unittest case from its `setUp` and `tearDown`, which pytest runs in the same phase."""

from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

_OWN_RUNNERS = ("twisted.", "testtools.")
"""Their cases inherit `_callTestMethod`, but never call it."""


def surround_test_method(item: object, enter: Callable[[], ExitStack]) -> bool:
    """Call `enter` just before the test method of the pytest `item`, and close its result just after.

    unittest has no public hook for this. Returns False, and does nothing, unless `item` is a unittest case.
    """
    case: Any = getattr(item, "instance", None)
    if not hasattr(case, "_callTestMethod") or any(base.__module__.startswith(_OWN_RUNNERS) for base in type(case).__mro__):
        return False
    original = case._callTestMethod

    def call(method: object) -> None:
        """Run the unittest test `method`, calling `enter` before it and closing the result of `enter` afterwards."""
        __tracebackhide__ = True
        stack = enter()
        try:
            original(method)
        finally:
            stack.close()

    case._callTestMethod = call
    return True
