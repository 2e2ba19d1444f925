"""Label the functions and URLs among a parameter's values. A report groups runs by label, so each value needs its own."""

import inspect
from annotationlib import Format
from collections.abc import Sequence
from functools import partial
from typing import Any

from hashslot.node.base.hidden_passwords import mask_url


def label_value(value: Any) -> Any:
    """Return `value` as results show it: a function by its name, a URL without its password, and anything else as it is."""
    if isinstance(value, str) and (masked := mask_url(value)) != value:
        return masked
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
        if names[index] is not value and labels.count(labels[index]) > 1:
            numbered[index] = f"{names[index]} #{index + 1}"
    return numbered


def _format_bound_values(function: Any) -> str:
    """Return the numbers that a closure or a `partial` has captured, such as "(points=16)", or "" if there are none."""
    bound: dict[str, Any] = {}
    if isinstance(function, partial):
        bound |= function.keywords
    elif inspect.isfunction(function):
        bound |= inspect.getclosurevars(function).nonlocals
        bound |= {
            name: each.default
            for name, each in inspect.signature(function, annotation_format=Format.STRING).parameters.items()
        }
    numbers = [f"{name}={value}" for name, value in bound.items() if isinstance(value, int | float)]
    return f"({', '.join(numbers)})" if numbers else ""
