"""Print tables as plain text. No I/O.

A table library would stay in the launcher's memory for as long as its cluster runs.
"""

from collections.abc import Collection, Iterable, Sequence
from itertools import zip_longest
from textwrap import wrap
from unicodedata import combining, east_asian_width

from click import unstyle

_WIDTH = 120
"""The headings of a wider table are wrapped."""


def format_table(headings: Sequence[str], rows: Iterable[Sequence[str]], *, right: Collection[str] = ()) -> str:
    """Return `rows` as aligned columns below `headings`. The columns whose headings are in `right` are right-aligned.

    A cell may have the colours of `click.style`.
    """
    body = list(rows)
    head = [headings]
    if len(" | ".join(" " * width for width in _measure_columns([*head, *body]))) > _WIDTH:
        head = _wrap_headings(headings, body)
    widths = _measure_columns([*head, *body])
    lines = []
    for row in (*head, *body):
        cells = []
        for cell, heading, width in zip(row, headings, widths, strict=True):
            padding = " " * (width - _measure(cell))
            cells.append(padding + cell if heading in right else cell + padding)
        lines.append(" | ".join(cells).rstrip())
    lines.insert(len(head), "-+-".join("-" * width for width in widths))
    return "\n".join(lines)


def _wrap_headings(headings: Sequence[str], body: Sequence[Sequence[str]]) -> list[Sequence[str]]:
    """Return `headings` as several rows, in which no heading is wider than its longest word or cell."""
    longest_words = [max(heading.split(), key=len, default="") for heading in headings]
    widths = _measure_columns([longest_words, *body])
    columns = [wrap(heading, max(1, width)) for heading, width in zip(headings, widths, strict=True)]
    return list(zip_longest(*columns, fillvalue=""))


def _measure_columns(rows: Sequence[Sequence[str]]) -> list[int]:
    """Return the width of each column of `rows`."""
    return [max(map(_measure, column)) for column in zip(*rows, strict=True)]


def _measure(cell: str) -> int:
    """Return how many columns of a terminal `cell` takes."""
    return sum(2 if east_asian_width(char) in "WF" else 1 for char in unstyle(cell) if not combining(char))
