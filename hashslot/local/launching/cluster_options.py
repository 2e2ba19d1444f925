"""The command-line options of all commands that start a local cluster: its size and its settings. No I/O."""

from collections.abc import Callable, Mapping
from typing import Any

import click
from click.core import ParameterSource

from hashslot.formats.option_types import SETTING

_OPTIONS = (
    click.option("--shards", type=click.IntRange(1), metavar="N", help="Number of shards to start.  [default: 3]"),
    click.option(
        "--replicas",
        type=int,
        metavar="N",
        help="Replicas per primary.  [default: 1, or 0 with fewer than 3 shards or 6 nodes]",
    ),
    click.option("--nodes", type=int, metavar="N", help="Total number of nodes, instead of --shards."),
    click.option(
        "--setting", "settings", type=SETTING, multiple=True, help="A redis.conf setting, also as --NAME VALUE. Repeatable."
    ),
    click.option("--sync", is_flag=True, help="Use synchronous replication. Short for --sync-eligible yes."),
)


def with_cluster_options(function: Callable[..., None]) -> Callable[..., None]:
    """Add --shards, --replicas, --nodes, --setting and --sync to a click command."""
    for option in reversed(_OPTIONS):
        function = option(function)
    return function


def list_given_cluster_options() -> list[str]:
    """Return those flags of `with_cluster_options` that the current command line has."""
    ctx = click.get_current_context()
    flags = {"shards": "--shards", "replicas": "--replicas", "nodes": "--nodes", "settings": "--setting", "sync": "--sync"}
    return [flag for name, flag in flags.items() if ctx.get_parameter_source(name) is ParameterSource.COMMANDLINE]


def resolve_cluster_options(flags: Mapping[str, Any]) -> dict[str, Any]:
    """Return the "nodes", "replicas" and "settings" of a new cluster, from the parsed command-line `flags`.

    Raises: click.UsageError if the size is invalid.
    """
    from hashslot.local.launching.node_options import SYNC_SETTINGS, collect_settings, resolve_node_count

    try:
        nodes = resolve_node_count(flags["nodes"], flags["shards"], flags["replicas"])
    except ValueError as error:
        raise click.UsageError(str(error)) from None
    settings = (SYNC_SETTINGS if flags["sync"] else {}) | collect_settings(flags["settings"])
    return {"nodes": nodes or 6, "replicas": flags["replicas"], "settings": settings}


class CommandWithSettings(click.Command):
    """A command that reads `--maxmemory 1mb` as `--setting maxmemory=1mb`, unless it has an option of that name."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse `args` into `ctx`, treating an unknown option that names a redis.conf setting as `--setting`.

        Raises: click.UsageError, with a suggestion, for any other unknown option.
        """
        try:
            return super().parse_args(ctx, list(args))
        except click.NoSuchOption as error:
            flag = error.option_name
        from hashslot.local.launching.suggestions import find_nearest_option
        from hashslot.node.settings.config_file import is_node_option

        name = flag.lstrip("-").lower()
        if name in ("port", "bind", "dir"):
            ctx.fail(f"No such option {flag}. Start a cluster with `hashslot up {flag} ...`, and give its address here.")
        if not is_node_option(name):
            own = [each[2:] for parameter in self.params for each in parameter.opts if each.startswith("--")]
            nearest = find_nearest_option(name, own)
            ctx.fail(f"No such option {flag}" + (f". Did you mean --{nearest}?" if nearest else ""))
        start = next(index for index, argument in enumerate(args) if argument.partition("=")[0] == flag)
        end = start + (1 if "=" in args[start] else 2)
        return self.parse_args(ctx, [*args[:start], "--setting", "=".join(args[start:end])[2:], *args[end:]])
