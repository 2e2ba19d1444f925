"""Every `hashslot` command in the documentation exists, with its options and settings."""

import re
import shlex

import click
import pytest

from hashslot.cli.console.arguments import OPTION_NAMES
from hashslot.cli.main import main
from hashslot.node.settings.config import BY_NAME
from tests.support.manual import PAGES, read_page, shell_lines


def commands(page: str) -> set[str]:
    """Return the `hashslot` commands in a page's text and shell blocks."""
    inline = re.findall(r"`(?:[A-Z_]+=\S+ )?(hashslot [^`]*)`", read_page(page))
    return {command for command in [*inline, *shell_lines(page)] if command.startswith("hashslot ")}


@pytest.mark.parametrize("command", sorted(set[str]().union(*map(commands, PAGES))))
def test_documented_command_and_its_options_exist(command: str) -> None:
    words = [word.strip("[]") for word in shlex.split(command, comments=True) if word != "..."]
    context, found, *words = click.Context(main), main, *words[1:]
    while isinstance(found, click.Group) and words and not words[0].startswith("-"):
        _, inner, words = found.resolve_command(context, words)
        assert inner is not None
        found = inner
    known = {name for param in found.get_params(context) for name in (*param.opts, *param.secondary_opts)}
    if found.name in ("up", "node"):
        known |= {f"--{name}" for name in (*BY_NAME, "user", "include", "include-shared", "help-settings", "option")}
    if found.name == "cli":
        known |= OPTION_NAMES
    assert {word.partition("=")[0] for word in words if word.startswith("--")} <= known
