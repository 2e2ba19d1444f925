"""Generates the reference of the command line from the commands' help."""

import inspect
import re
from collections.abc import Iterator, Mapping, Sequence

import click

from deploy.manual.markup import escape_text, format_block, format_definitions, join_page
from hashslot.admin.options import with_connection_options
from hashslot.cli.main import main
from hashslot.cli.server import USAGE

_INTRODUCTION = """
# Command line

pip installs two programs: `hashslot`, with the commands below, and [`hashslot-server`](#hashslot-server). Each command
prints its help and examples with `--help`. `hashslot --version` shows the version and the engine in use.
"""
_VERBATIM = "\b\n"
"""Marks the examples of a help text, whose lines click does not wrap. The guides have examples, so the page omits these."""
_SHARED_OPTIONS = {
    "Selection options": ("hashslot scale", "--port --dir"),
    "Directory option": ("hashslot cluster check", "--dir"),
    "Confirmation options": ("hashslot scale", "--yes --dry-run"),
    "Size options": ("hashslot up", "--shards --replicas --nodes --setting --sync"),
    "Resharding options": ("hashslot cluster reshard", "--method --allow-eviction --pipeline --migrate-timeout --replace"),
    "Sweep options": ("hashslot simulate", "--shards --replicas --nodes --seed --seeds --out --figure"),
    "Write filters": ("hashslot cluster history", "--match --command --args"),
}
"""For each heading, a command that has the options, and their names."""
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


def _list_shared_options(contexts: Sequence[click.Context]) -> dict[str, list[_OptionHelp]]:
    """Return the sets of options that several of the commands take, by their heading."""
    connect = click.command("connect")(with_connection_options(lambda: None))
    options_by_command = {context.command_path: _list_options(context) for context in contexts}
    shared = {"Connection options": _list_options(click.Context(connect))}
    for heading, (path, names) in _SHARED_OPTIONS.items():
        shared[heading] = [option for option in options_by_command[path] if set(option[0].split()) & set(names.split())]
    return shared


def _describe_command(context: click.Context, shared: Mapping[str, Sequence[_OptionHelp]]) -> Iterator[str]:
    """Yield the heading, usage, description and options of a command. Link to the sets of `shared` options that it has."""
    command = context.command
    yield f"{'#' * len(context.command_path.split())} {context.command_path}"
    if type(command).get_help is not click.Command.get_help:
        yield format_block(command.get_help(context))
        return
    arguments = [piece for piece in command.collect_usage_pieces(context) if piece != command.options_metavar]
    if arguments and not isinstance(command, click.Group):
        yield f"Arguments: `{' '.join(arguments)}`"
    for paragraph in inspect.cleandoc(f"{command.help}").split("\n\n"):
        if not paragraph.startswith(_VERBATIM):
            yield re.sub(":$", ".", escape_text(paragraph))
    options, links = _list_options(context), []
    for heading, members in shared.items():
        if set(members) <= set(options):
            options = [option for option in options if option not in members]
            links.append(f"[{heading.lower()}](#{heading.lower().replace(' ', '-')})")
    if links:
        yield f"It takes the {', '.join(links)}."
    if options:
        yield format_definitions(options)


def render_page() -> str:
    """Return the manual's reference page for the `hashslot` command line, as Markdown."""
    contexts = list(_list_commands(click.Context(main, info_name="hashslot")))
    shared = _list_shared_options(contexts)
    blocks = [block for heading, options in shared.items() for block in (f"## {heading}", format_definitions(options))]
    blocks += [block for context in contexts for block in _describe_command(context, shared)]
    return join_page(_INTRODUCTION, [*blocks, "## hashslot-server", format_block(USAGE.partition("\nExamples:")[0])])
