"""Result tables that render to a terminal or to Markdown."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from rich.markup import escape
from rich.table import Table as Grid


@dataclass(frozen=True)
class RatedValue:
    """A formatted value with its target, and whether the target is met."""

    text: str
    target: str
    met: bool


Cell = str | RatedValue


def rate_against_target(value: float, target: float, form: str = ".2f") -> RatedValue:
    """Format `value` beside its upper limit `target`.

    The rounded value is compared, so one that rounds to the target meets it.
    """
    text, limit = f"{value:{form}}", f"{target:{form}}"
    met = float(text.replace(",", "")) <= target
    return RatedValue(text, limit, met)


def format_number(value: float) -> str:
    """Format `value` with about three significant digits."""
    return f"{value:,.0f}" if value >= 100 else f"{value:.1f}" if value >= 10 else f"{value:.2f}"


@dataclass
class ResultTable:
    """A table whose first `text_columns` columns hold text and whose other columns hold numbers."""

    title: str
    headings: Sequence[str]
    rows: list[Sequence[Cell]] = field(default_factory=list)
    note: str = ""
    text_columns: int = 1

    def to_rich_table(self) -> Grid:
        """Render the table for a terminal, with missed targets in red."""
        grid = Grid(title=self.title, caption=self.note)
        for index, heading in enumerate(self.headings):
            grid.add_column(heading, justify="left" if index < self.text_columns else "right")
        for row in self.rows:
            grid.add_row(*[_format_for_terminal(cell) for cell in row])
        return grid

    def to_markdown(self) -> str:
        """Render the table as Markdown for the manual, which shows measurements without the project's targets."""
        rows = [self.headings, *([_format_for_markdown(cell) for cell in row] for row in self.rows)]
        lines = [f"| {' | '.join(row)} |" for row in rows]
        lines.insert(1, "|" + "---|" * self.text_columns + "---:|" * (len(self.headings) - self.text_columns))
        body = "\n".join(lines)
        return f"**{self.title}**\n\n{body}\n" + (f"\n{self.note}\n" if self.note else "")


def _format_for_terminal(cell: Cell) -> str:
    if isinstance(cell, str):
        return escape(cell)
    colour, relation = ("green", "≤") if cell.met else ("red", ">")
    return f"[{colour}]{escape(cell.text)} {relation} {escape(cell.target)}[/]"


def _format_for_markdown(cell: Cell) -> str:
    return cell if isinstance(cell, str) else cell.text
