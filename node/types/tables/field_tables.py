"""The tables that hold large hashes and sets: dicts, or native tables with the same interface.

A native table takes a quarter of the memory and is accessible from C. It is ordered by hash value, and supports random
sampling and cursor scans directly.
"""

from collections.abc import Callable
from itertools import batched
from typing import TYPE_CHECKING, Any

from hashslot.node.kernels.buffers import MAP, ElementBuffer

if TYPE_CHECKING:
    from hashslot.node.native.core import FieldTable

type AnyFieldTable = dict[bytes, Any] | FieldTable

_PACKABLE_MAX = 512
"""A collection with at most this many entries may end up packed, which requires insertion order."""

_table_class: Callable[[AnyFieldTable], AnyFieldTable] = dict


def set_table_class(table_class: Callable[[AnyFieldTable], AnyFieldTable]) -> None:
    """Make `table_class`, instead of dict, the mapping type that stores large hashes and sets created from now on."""
    global _table_class
    _table_class = table_class


def to_table(entries: AnyFieldTable) -> AnyFieldTable:
    """Return `entries` as the mapping class used for large hashes and sets: dict, or the native engine's `FieldTable`.

    They are copied only if they are not of that class already.
    """
    return entries if type(entries) is _table_class else _table_class(entries)


def build_table(elements: ElementBuffer) -> AnyFieldTable:
    """Return the table of a large hash if `elements` has the layout `MAP`, and otherwise that of a large set."""
    table = _table_class({})
    if not isinstance(table, dict):
        table.add_all(elements)
    elif elements.layout == MAP:
        table.update((pair[0], pair[1]) for pair in batched(elements.to_list(), 2, strict=True))
    else:
        table.update(dict.fromkeys(elements.to_list()))
    return table


def create_table(count: int) -> AnyFieldTable:
    """Return an empty mapping for a hash or set of `count` entries.

    It is a dict, unless `count` is above 512 and the native engine provides its more compact `FieldTable`.
    """
    return to_table({}) if count > _PACKABLE_MAX else {}
