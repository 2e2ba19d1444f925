"""`hashslot cli` as a click command, for the help and for programs that call the command group. Performs I/O: exits."""

import sys

import click


class _ConsoleCommand(click.Command):
    """A command whose options and help are those of `arguments.py`."""

    def get_help(self, ctx: click.Context) -> str:
        """Return the output of --help."""
        from hashslot.cli.console.program import format_help

        return format_help()

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Skip click's option parsing, and give the command all `args` unchanged, including `--`."""
        ctx.params["arguments"] = args
        return []


@click.command(cls=_ConsoleCommand)
def cli(arguments: list[str]) -> None:
    """Send commands to a cluster or server, like redis-cli."""
    from hashslot.cli.console.program import run_console

    sys.exit(run_console(arguments))
