"""A click group whose help lists the subcommands by task."""

from collections.abc import Mapping, Sequence
from typing import Any

import click


class GroupByTask(click.Group):
    """A command group whose help has one section for each of `tasks`, which maps a heading to names of subcommands."""

    def __init__(self, *args: Any, tasks: Mapping[str, Sequence[str]], **kwargs: Any) -> None:
        """Create the group. All arguments but `tasks` are those of `click.Group`."""
        super().__init__(*args, **kwargs)
        self._tasks = tasks

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the subcommands to the help, grouped by task."""
        width = max(map(len, self.list_commands(ctx)))
        for task, names in self._tasks.items():
            commands = {name.ljust(width): self.get_command(ctx, name) for name in names}
            with formatter.section(task):
                formatter.write_dl(
                    [(name, each.get_short_help_str(formatter.width)) for name, each in commands.items() if each]
                )
