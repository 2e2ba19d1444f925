"""What big hashes and sets are held in: a dict, or a table of the native engine, which behaves as one.

Such a table takes a quarter of the memory, and C code works on it. Its order is that of hashes, and it can be drawn from and
gone through in pages as it is.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeAlias

if TYPE_CHECKING:
    from hashslot.node.engine.native.core import FieldTable

AnyFieldTable: TypeAlias = "dict[bytes, Any] | FieldTable"

_PACKABLE_MAX = 512
"""What has no more entries may end up packed, in the order in which they came."""

_table_class: Callable[[AnyFieldTable], AnyFieldTable] = dict


def set_table_class(kind: Callable[[AnyFieldTable], AnyFieldTable]) -> None:
    """Hold what becomes big from now on in these."""
    global _table_class
    _table_class = kind


def to_table(entries: AnyFieldTable) -> AnyFieldTable:
    """These in what big collections are held in: itself, where they are already, else a copy."""
    return entries if type(entries) is _table_class else _table_class(entries)


def create_table(count: int) -> AnyFieldTable:
    """An empty one, for so many entries."""
    return to_table({}) if count > _PACKABLE_MAX else {}
