"""The pages of the manual that are generated from the code."""

from collections.abc import Callable
from pathlib import Path

from deploy.manual import command_line, commands, pytest_options, python_api
from deploy.manual.markup import DOCS
from hashslot.node.settings import document as settings

GENERATED_PAGES: dict[Path, Callable[[], str]] = {
    DOCS / "reference/command-line.md": command_line.render_page,
    DOCS / "reference/commands.md": commands.render_page,
    DOCS / "reference/pytest-options.md": pytest_options.render_page,
    DOCS / "api.md": python_api.render_page,
    settings.PAGE: settings.render_page,
}
"""Each page with the function that returns its Markdown."""
