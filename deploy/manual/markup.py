"""Builds the Markdown of generated pages."""

import re
from collections.abc import Iterable, Sequence
from pathlib import Path

DOCS = Path(__file__).resolve().parents[2] / "docs"
_GENERATED = "<!-- made by: python -m deploy.manual -->"
_CODE_SPAN = re.compile(r"(`[^`]*`)")


def escape_text(text: str) -> str:
    """Return `text` as one line of Markdown in which only backticks are markup."""
    parts = _CODE_SPAN.split(" ".join(text.split()))
    parts[::2] = [re.sub(r"([*\\]|\](?=\())", r"\\\1", part).replace("<", "&lt;") for part in parts[::2]]
    return "".join(parts)


def format_code(text: str) -> str:
    """Return `text` as code for a table cell.

    GitHub needs a backslash before a `|` between backticks, and the site would show that backslash. Such text becomes HTML.
    """
    if "|" not in text:
        return f"`{text}`"
    return f"<code>{escape_text(text).replace('|', '&#124;')}</code>"


def format_block(text: str, language: str = "text") -> str:
    """Return `text` as a fenced code block."""
    return f"```{language}\n{text.rstrip()}\n```"


def format_table(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table whose cells are already Markdown."""
    lines = ["| " + " | ".join(cell.replace("|", "&#124;") for cell in row) + " |" for row in (headings, *rows)]
    return "\n".join([lines[0], "|---" * len(headings) + "|", *lines[1:]])


def format_definitions(entries: Iterable[tuple[str, str]]) -> str:
    """Return a list of names with their descriptions, which are plain text."""
    return "\n".join(f"- `{name}`: {escape_text(text)}" for name, text in entries)


def join_page(introduction: str, blocks: Iterable[str]) -> str:
    """Return a page of `introduction` and `blocks`, marked as generated."""
    return "\n\n".join([introduction.strip(), _GENERATED, *blocks]) + "\n"
