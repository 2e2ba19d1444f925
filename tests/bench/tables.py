"""Tables that a terminal and a page of documentation can show."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from rich.markup import escape
from rich.table import Table as Grid


@dataclass(frozen=True)
class RatedValue:
    """A figure with the bar that it must not be above."""

    text: str
    met: bool


Cell = str | RatedValue


def rate_against_target(value: float, bar: float, form: str = ".2f") -> RatedValue:
    """A figure beside its bar. As it is shown, so it is judged: what rounds to the bar meets it."""
    shown, limit = f"{value:{form}}", f"{bar:{form}}"
    met = float(shown.replace(",", "")) <= bar
    return RatedValue(f"{shown} {'≤' if met else '>'} {limit}", met)


def format_number(value: float) -> str:
    """Three digits that count, no more."""
    return f"{value:,.0f}" if value >= 100 else f"{value:.1f}" if value >= 10 else f"{value:.2f}"


@dataclass
class ResultTable:
    """Headings and rows. The first column names things, all others hold figures."""

    title: str
    headings: Sequence[str]
    rows: list[Sequence[Cell]] = field(default_factory=list)
    note: str = ""

    def to_rich_table(self) -> Grid:
        """For a terminal: what misses its bar is red."""
        grid = Grid(title=self.title, caption=self.note)
        for place, heading in enumerate(self.headings):
            grid.add_column(heading, justify="right" if place else "left")
        for row in self.rows:
            grid.add_row(*[_format_for_terminal(cell) for cell in row])
        return grid

    def to_markdown(self) -> str:
        """For a page: what misses its bar is bold."""
        lines = [self.headings, ["---", *["---:"] * (len(self.headings) - 1)]]
        lines += [[_format_for_markdown(cell) for cell in row] for row in self.rows]
        body = "\n".join(f"| {' | '.join(line)} |" for line in lines)
        return f"**{self.title}**\n\n{body}\n" + (f"\n{self.note}\n" if self.note else "")


END = "<!-- end of tables -->\n"


def write_page(page: Path, text: str, command: str = "python -m tests.bench --page") -> None:
    """Put this in the place of what stands in a page behind the mark that names this command."""
    begin = f"<!-- tables: {command} -->\n"
    before, _, rest = page.read_text(encoding="utf-8").partition(begin)
    _, end, after = rest.partition(END)
    if not end:
        raise ValueError(f"{page} has no place for tables")
    page.write_text(f"{before}{begin}\n{text}\n\n{end}{after}", encoding="utf-8")


def _format_for_terminal(cell: Cell) -> str:
    if isinstance(cell, str):
        return escape(cell)
    return f"[{'green' if cell.met else 'red'}]{escape(cell.text)}[/]"


def _format_for_markdown(cell: Cell) -> str:
    if isinstance(cell, str):
        return cell
    return cell.text if cell.met else f"**{cell.text}**"
