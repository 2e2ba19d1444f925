"""Label the functions among a parameter's values. A report groups runs by label, so different values need different ones."""

from __future__ import annotations

import inspect
from collections.abc import Sequence
from functools import partial
from typing import Any


def label_value(value: Any) -> Any:
    """Return the name of `value` if it is a function, which is how results show it, and otherwise `value` itself."""
    if not callable(value):
        return value
    function = value.func if isinstance(value, partial) else value
    return getattr(value, "__name__", None) or getattr(function, "__name__", type(function).__name__)


def label_values(values: Sequence[Any]) -> list[Any]:
    """Return a label for each of `values`. Functions with one name become `ring(points=16)` or, failing that, `ring #2`."""
    names = list(map(label_value, values))
    labels = list(names)
    for index, value in enumerate(values):
        if callable(value) and names.count(names[index]) > 1:
            labels[index] += _format_bound_values(value)
    numbered = list(labels)
    for index, value in enumerate(values):
        if callable(value) and labels.count(labels[index]) > 1:
            numbered[index] = f"{names[index]} #{index + 1}"
    return numbered


def _format_bound_values(function: Any) -> str:
    """Return the numbers that a closure or a `partial` has captured, such as "(points=16)", or "" if there are none."""
    bound: dict[str, Any] = {}
    if isinstance(function, partial):
        bound |= function.keywords
    elif inspect.isfunction(function):
        bound |= inspect.getclosurevars(function).nonlocals
        bound |= {name: each.default for name, each in inspect.signature(function).parameters.items()}
    numbers = [f"{name}={value}" for name, value in bound.items() if isinstance(value, int | float)]
    return f"({', '.join(numbers)})" if numbers else ""
