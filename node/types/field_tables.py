"""What big hashes and sets are held in: a dict, or a table of the native engine, which behaves as one.

Such a table takes a quarter of the memory, and C code works on it. Its order is that of hashes, and it can be drawn from and
gone through in pages as it is.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeAlias

if TYPE_CHECKING:
    from hashslot.node.engine.native.core import Fields

Table: TypeAlias = "dict[bytes, Any] | Fields"

_SMALL = 512
"""What has no more entries may end up packed, in the order in which they came."""

_kind: Callable[[Table], Table] = dict


def use(kind: Callable[[Table], Table]) -> None:
    """Hold what becomes big from now on in these."""
    global _kind
    _kind = kind


def as_table(entries: Table) -> Table:
    """These in what big collections are held in: itself, where they are already, else a copy."""
    return entries if type(entries) is _kind else _kind(entries)


def table_for(count: int) -> Table:
    """An empty one, for so many entries."""
    return as_table({}) if count > _SMALL else {}
