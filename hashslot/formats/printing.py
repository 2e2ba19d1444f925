"""Print the messages of a command. Performs I/O: the terminal."""

import click

from hashslot.node.text.terminal import escape_text


def echo(text: str = "", *, err: bool = False) -> None:
    """Print the lines of `text` with control characters escaped: to stderr if `err` is true, and otherwise to stdout."""
    click.echo(escape_text(text, keep="\n\t"), err=err)
