"""Print tables as plain text. No I/O.

A table library would stay in the launcher's memory for as long as its cluster runs.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from unicodedata import combining, east_asian_width

from click import unstyle


def format_table(headings: Sequence[str], rows: Iterable[Sequence[str]], *, right: Collection[str] = ()) -> str:
    """Return `rows` as aligned columns below `headings`. The columns whose headings are in `right` are right-aligned.

    A cell may have the colours of `click.style`.
    """
    table = [headings, *rows]
    widths = [max(map(_measure, column)) for column in zip(*table, strict=True)]
    lines = []
    for row in table:
        cells = []
        for cell, heading, width in zip(row, headings, widths, strict=True):
            padding = " " * (width - _measure(cell))
            cells.append(padding + cell if heading in right else cell + padding)
        lines.append(" | ".join(cells).rstrip())
    lines.insert(1, "-+-".join("-" * width for width in widths))
    return "\n".join(lines)


def _measure(cell: str) -> int:
    """Return how many columns of a terminal `cell` takes."""
    return sum(2 if east_asian_width(char) in "WF" else 1 for char in unstyle(cell) if not combining(char))
