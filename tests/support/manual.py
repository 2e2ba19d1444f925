"""The pages of the manual, and the code blocks and commands in them."""

from __future__ import annotations

import re
from collections.abc import Iterator

from tests.support.tools import ROOT

_PATHS = (*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), ROOT / "deploy" / "README.md")
PAGES = {path.relative_to(ROOT).as_posix(): path for path in _PATHS}
_BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.M | re.S)
SHELL = ("sh", "bash", "shell", "console")


def read_page(page: str) -> str:
    return PAGES[page].read_text(encoding="utf-8")


def blocks(page: str, *languages: str) -> Iterator[str]:
    return (found[2] for found in _BLOCK.finditer(read_page(page)) if found[1] in languages)


def shell_lines(page: str) -> list[str]:
    """Return the lines of a page's shell blocks, without prompts and comments, and with continuation lines joined."""
    joined = "\n".join(blocks(page, *SHELL)).replace("\\\n", " ")
    lines = [line.strip().removeprefix("$ ") for line in joined.splitlines()]
    return [line for line in lines if line and not line.startswith("#")]
