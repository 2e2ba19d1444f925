"""Generates the reference of the command line from the commands' help."""

from __future__ import annotations

import inspect
import textwrap
from collections.abc import Iterator, Sequence

import click

from deploy.manual.markup import escape_text, format_block, format_code, format_table, join_page
from hashslot.admin.options import with_connection_options
from hashslot.cli.main import main
from hashslot.cli.server import USAGE

_INTRODUCTION = """
# Command line

pip installs two programs: `hashslot`, with the commands below, and [`hashslot-server`](#hashslot-server). Each command
prints the same help with `--help`. `hashslot --version` shows the version and the engine in use.
"""
_VERBATIM = "\b\n"
"""Marks a paragraph of a help text whose lines click does not wrap."""
_OptionHelp = tuple[str, str]
"""The names of an option, and its description."""


def _list_commands(parent: click.Context) -> Iterator[click.Context]:
    """Yield a context for each visible command below `parent`, in alphabetical order."""
    group = parent.command
    if not isinstance(group, click.Group):
        return
    for name in sorted(group.list_commands(parent)):
        command = group.get_command(parent, name)
        if command and not command.hidden:
            context = click.Context(command, parent, name)
            yield context
            yield from _list_commands(context)


def _list_options(context: click.Context) -> list[_OptionHelp]:
    """Return the help of each visible option of a command."""
    options = [parameter for parameter in context.command.params if isinstance(parameter, click.Option)]
    return [record for option in options if (record := option.get_help_record(context))]


def _list_connection_options() -> list[_OptionHelp]:
    """Return the help of the options that the commands which connect to a cluster share."""
    command = click.command("connect")(with_connection_options(lambda: None))
    return _list_options(click.Context(command))


def _format_options(options: Sequence[_OptionHelp]) -> str:
    """Return a table of `options`."""
    return format_table(("Option", "Meaning"), ((format_code(names), escape_text(text)) for names, text in options))


def _describe_command(context: click.Context, connection_options: Sequence[_OptionHelp]) -> Iterator[str]:
    """Yield the heading, usage, description and options of a command. If it has all `connection_options`, link to them."""
    command = context.command
    yield f"{'#' * len(context.command_path.split())} {context.command_path}"
    if type(command).get_help is not click.Command.get_help:
        yield format_block(command.get_help(context))
        return
    yield format_block(" ".join([context.command_path, *command.collect_usage_pieces(context)]))
    for paragraph in inspect.cleandoc(f"{command.help}").split("\n\n"):
        is_verbatim = paragraph.startswith(_VERBATIM)
        yield format_block(textwrap.dedent(paragraph.removeprefix(_VERBATIM))) if is_verbatim else escape_text(paragraph)
    options = _list_options(context)
    if set(connection_options) <= set(options):
        options = [option for option in options if option not in connection_options]
        yield "It takes the [connection options](#connection-options)."
    if options:
        yield _format_options(options)


def render_page() -> str:
    """Return the manual's reference page for the `hashslot` command line, as Markdown."""
    contexts = list(_list_commands(click.Context(main, info_name="hashslot")))
    summaries = [
        (f"[{each.command_path}](#{each.command_path.replace(' ', '-')})", escape_text(each.command.get_short_help_str(120)))
        for each in contexts
    ]
    connection_options = _list_connection_options()
    descriptions = [block for context in contexts for block in _describe_command(context, connection_options)]
    overview = format_table(("Command", "Purpose"), summaries)
    shared = ["## Connection options", _format_options(connection_options)]
    return join_page(_INTRODUCTION, [overview, *shared, *descriptions, "## hashslot-server", format_block(USAGE)])
