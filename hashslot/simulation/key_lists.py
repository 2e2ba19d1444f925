"""Decide whether a list that a program passes as `keys` holds keys, or sources to compare. Performs I/O: looks for files."""

import os
import re
from collections.abc import Mapping, Sequence
from typing import Any

from hashslot.simulation.keys import GENERATED_KEY_SETS, WeightedKeys
from hashslot.simulation.values import is_collection, list_values

_MAX_DOUBTFUL_SOURCES = 10
_POSSIBLE_SOURCE = re.compile(r"\d+|.+:\d{4,5}|.+\.(log|txt|csv|json|rdb|aof|gz)", re.IGNORECASE)
"""A number of keys, HOST:PORT, or the name of a file that may be misspelled."""


class KeyList:
    """Keys as the single value of a parameter. Like any function that stands for keys, it returns them."""

    def __init__(self, keys: Sequence[Any]) -> None:
        """Wrap `keys`, which results show by their number."""
        self._keys = keys
        self.__name__ = f"list of {len(keys):,}"

    def __call__(self) -> Sequence[Any]:
        """Return the keys."""
        return self._keys


def wrap_key_lists(given: Any) -> Any:
    """Return the parameter `keys` as it was `given`, but with a single value in place of each list or dict of keys."""
    if not is_collection(given):
        return _wrap_keys(given)
    items = list_values(given)
    if _are_keys(items):
        return KeyList(items)
    return list(map(_wrap_keys, items))


def _wrap_keys(value: Any) -> Any:
    """Return one `value` of the parameter `keys`, wrapped if it is a list or a dict."""
    if isinstance(value, Mapping):
        return WeightedKeys(value)
    return KeyList(list_values(value)) if is_collection(value) else value


def _are_keys(items: Sequence[Any]) -> bool:
    """Return whether `items` are keys. A short list is taken for sources if any item may be one, so that typos show."""
    if not all(isinstance(item, str | bytes) for item in items) or all(map(_is_source, items)):
        return False
    if len(items) > _MAX_DOUBTFUL_SOURCES:
        return True
    return not any(_is_source(item) or _POSSIBLE_SOURCE.fullmatch(item) for item in items if isinstance(item, str))


def _is_source(item: str | bytes) -> bool:
    """Return whether `item` names a generated set of keys, a function, a server's URL or a file that exists."""
    if isinstance(item, bytes):
        return False
    return item in GENERATED_KEY_SETS or ".py:" in item or item.startswith(("redis://", "rediss://")) or os.path.exists(item)
