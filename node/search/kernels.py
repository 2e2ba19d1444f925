"""The classes of `tables.py` for the engine in use."""

from typing import TYPE_CHECKING

from hashslot.node.native.choice import prefer_native
from hashslot.node.search import tables

if TYPE_CHECKING:
    from hashslot.node.search.tables import DocumentTable, Matches, NumberTable, TermTable, VectorTable
else:
    DocumentTable = prefer_native("NativeDocumentTable", tables.DocumentTable)
    Matches = prefer_native("NativeMatches", tables.Matches)
    NumberTable = prefer_native("NativeNumberTable", tables.NumberTable)
    TermTable = prefer_native("NativeTermTable", tables.TermTable)
    VectorTable = prefer_native("NativeVectorTable", tables.VectorTable)

__all__ = ["DocumentTable", "Matches", "NumberTable", "TermTable", "VectorTable", "KERNEL_COST"]

KERNEL_COST: int = prefer_native("KERNEL_COST", 30)
"""About how long the classes take for one document and one term, in units of 10 ns."""
