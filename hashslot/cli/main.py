"""The `hashslot` command. Performs I/O: terminal output and signal handling.

Heavy modules are imported where they are used, because starting a single node needs none of them.
"""

import sys
from collections.abc import Sequence
from importlib import import_module
from pathlib import Path
from typing import Any, NoReturn

import click

from hashslot.formats.command_groups import GroupByTask
from hashslot.formats.option_types import SETTING
from hashslot.formats.printing import echo
from hashslot.local.launching.cluster_options import with_cluster_options
from hashslot.node.base.hidden_passwords import mask_url
from hashslot.node.base.version import HASHSLOT_VERSION, REDIS_VERSION

_PASS_THROUGH_OPTIONS = {"ignore_unknown_options": True, "allow_extra_args": True}
_LAZY_COMMANDS = {
    "aof": "hashslot.cli.aof",
    "cli": "hashslot.cli.console.command",
    "cluster": "hashslot.cli.cluster",
    "down": "hashslot.cli.running",
    "experiment": "hashslot.experiments.cli",
    "lab": "hashslot.lab.cli",
    "logs": "hashslot.cli.running",
    "plan": "hashslot.plan.cli",
    "rdb": "hashslot.cli.rdb",
    "restart": "hashslot.cli.changes",
    "scale": "hashslot.cli.changes",
    "simulate": "hashslot.sweeps.cli",
    "status": "hashslot.cli.running",
    "verify": "hashslot.verify.cli",
}
"""Subcommands that are imported on first use, each with the module that defines it under the same name."""
_COMMANDS_BY_TASK = {
    "Run a cluster or a server": ("up", "cli", "status", "logs", "scale", "restart", "down", "node"),
    "Plan and experiment": ("plan", "lab", "experiment", "simulate", "verify"),
    "Administer clusters and their files": ("cluster", "rdb", "aof"),
}
"""The sections of `hashslot --help`."""
_FIXTURES_HELP = (
    "In pytest, use the fixtures redis_node, redis_cluster and redis_sentinel, which start their own servers. "
    "`pytest --hashslot-gate` audits a test suite by repeating its tests with faults. "
    "`pytest --help` lists all --hashslot-* options."
)
_COMMAND_HINTS = {
    "start": "Use `hashslot up` to start a cluster, or `hashslot node` to start one node",
    "run": "Use `hashslot up` to start a cluster, or `hashslot node` to start one node",
    "server": "Use `hashslot node` to start one node, or `hashslot up` to start a cluster",
    "stop": "Press Ctrl-C to stop `hashslot up` and its nodes, or use `hashslot down` after `hashslot up --detach`",
    **dict.fromkeys(("resize", "grow", "shrink"), "Use `hashslot scale` to change the size of a running cluster"),
    **dict.fromkeys(("reload", "upgrade"), "Use `hashslot restart` to restart a running cluster node by node"),
    **dict.fromkeys(("ps", "ls", "list"), "Use `hashslot status` to list the running clusters and servers"),
    "info": "Use `hashslot status` to list what is running, or `hashslot cluster info` to show a cluster's nodes",
    "test": _FIXTURES_HELP.removesuffix("."),
    "create": "Use `hashslot up` to start a new cluster, or `hashslot cluster create` to form one from running nodes",
    **dict.fromkeys(("client", "shell", "connect", "redis-cli"), "Use `hashslot cli` to send commands"),
}
"""Subcommands that users often guess, each with a hint about what to use instead."""


class _LazyGroup(GroupByTask):
    """A command group that imports each subcommand on first use, so that starting a node does not pay for them."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the names of all subcommands, including those that have not been imported yet."""
        return [*super().list_commands(ctx), *_LAZY_COMMANDS]

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return the subcommand `cmd_name`, importing its module if necessary, or None if there is no such command."""
        if cmd_name in _LAZY_COMMANDS:
            command: click.Command = getattr(import_module(_LAZY_COMMANDS[cmd_name]), cmd_name)
            return command
        return super().get_command(ctx, cmd_name)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the subcommands to the help, followed by what the pytest plugin offers."""
        super().format_commands(ctx, formatter)
        with formatter.section("Test your application"):
            formatter.write_text(_FIXTURES_HELP)

    def invoke(self, ctx: click.Context) -> Any:
        """Run the subcommand. A usage error may quote a misplaced URL, so its password is masked."""
        try:
            return super().invoke(ctx)
        except click.UsageError as error:
            masked = " ".join(map(mask_url, error.format_message().split(" ")))
            if masked == error.format_message():
                raise
            raise click.UsageError(masked, error.ctx) from None

    def resolve_command(self, ctx: click.Context, args: list[str]) -> Any:
        """Return click's (name, command, remaining arguments) for the subcommand that `args` starts with.

        For a commonly guessed name that does not exist, such as `start`, fail with a hint about the right command.
        """
        if self.get_command(ctx, args[0]) is None and args[0] in _COMMAND_HINTS:
            ctx.fail(f"No such command {args[0]!r}. {_COMMAND_HINTS[args[0]]}.")
        return super().resolve_command(ctx, args)


def _format_versions() -> str:
    """Return the `--version` details: hashslot's version, the Redis version that it implements, and the engine in use."""
    from hashslot.node.native.choice import ENGINE

    return f"v={HASHSLOT_VERSION} redis_version={REDIS_VERSION} engine={ENGINE}"


def _print_version(ctx: click.Context, _option: click.Parameter, is_set: bool) -> None:
    """Print the version and exit if `--version` was given (a click option callback)."""
    if is_set and not ctx.resilient_parsing:
        click.echo(f"hashslot {_format_versions()}")
        ctx.exit()


@click.group(cls=_LazyGroup, tasks=_COMMANDS_BY_TASK, context_settings={"help_option_names": ["-h", "--help"]})
@click.option(
    "--version",
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=_print_version,
    help="Show the version and the engine in use, and exit.",
)
def main() -> None:
    """A Redis-compatible cluster in Python.

    Start with `hashslot up`, and connect with `hashslot cli` or any cluster client. `hashslot help COMMAND` shows
    a command's options and examples.
    """


@main.command("help", hidden=True)
@click.argument("names", nargs=-1, metavar="[COMMAND]...")
@click.pass_context
def show_help(ctx: click.Context, /, names: tuple[str, ...]) -> None:
    """Show the help of a command."""
    ctx, remaining = ctx.find_root(), list(names)
    while remaining and isinstance(ctx.command, click.Group):
        name, command, remaining = ctx.command.resolve_command(ctx, remaining)
        assert command is not None
        ctx = click.Context(command, ctx, name)
    click.echo(ctx.get_help())


@main.command(context_settings={**_PASS_THROUGH_OPTIONS, "help_option_names": ["-h", "--help"]})
@with_cluster_options
@click.option("--async", "is_async", is_flag=True, help="With --dir, replicate as Redis does. Short for --sync-eligible no.")
@click.option(
    "--port",
    type=int,
    help="Port of the first node, or 0 for free ports. The cluster bus uses port + 10000.  [default: 7000]",
)
@click.option("--zones", type=int, help="Spread the nodes of each shard over this many availability zones.")
@click.option("--dir", "directory", type=click.Path(path_type=Path), help="Persist the cluster in this directory.")
@click.option("--bind", help="Address to listen on.  [default: 127.0.0.1]")
@click.option("--tls/--no-tls", default=None, help="Use TLS for all connections, with generated certificates.")
@click.option("--no-password", is_flag=True, help="Remove the password of the cluster in --dir.")
@click.option("--reuse-password", is_flag=True, help="Let the cluster in --dir return to a password that it has replaced.")
@click.option("--restart", is_flag=True, help="Restart nodes that exit.")
@click.option("--with-parent", is_flag=True, help="Stop when the parent process exits.")
@click.option("--accept-data-loss", is_flag=True, help="Let shards that have lost files or writes serve what they have.")
@click.option("--allow-eviction", is_flag=True, help="Let a lower --maxmemory evict keys of the cluster in --dir.")
@click.option("--standalone", is_flag=True, help="Start one temporary server that is not in cluster mode.")
@click.option("--rehearse", is_flag=True, help="For tests: open a control port for faults, the clock and the reset.")
@click.option(
    "--control-port",
    type=click.IntRange(0, 65535),
    help="The control port, or 0 for a free one. Implies --rehearse.  [default: the port before the first node's]",
)
@click.option("--detach", is_flag=True, help="Return when the cluster is ready, and keep it running until `hashslot down`.")
@click.option("--json", "as_json", is_flag=True, help="Print the addresses as JSON, and all other output to stderr.")
@click.argument("options", nargs=-1, type=click.UNPROCESSED, metavar="[--NODE-OPTION VALUE]...")
@click.pass_context
def up(ctx: click.Context, /, options: tuple[str, ...], detach: bool, as_json: bool, **given: Any) -> None:
    """Start a local cluster and run it until Ctrl-C.

    Without --dir, all data is deleted on exit. With --dir, replication is synchronous unless you pass --async, and the next
    start needs only --dir and restores the data, topology and options. An option takes effect if it has changed since the
    last `hashslot up`. A larger --shards or --nodes then adds nodes and rebalances the slots. If the cluster in --dir is
    running, the command starts the nodes that are missing, replaces those whose files are lost, and returns. To change a
    running cluster, use `hashslot scale` or `hashslot restart`.

    Any redis.conf setting can be given as an option, and applies to all nodes:

    \b
      hashslot up --maxmemory 100mb --requirepass secret
      hashslot up --include redis.conf    with the settings of a file
      hashslot up --target elasticache    with the documented restrictions of a managed service
      hashslot up --redis-version 7.2     behave as this version of Redis
      hashslot up --valkey-version 8.1    or as this version of Valkey
    """
    from hashslot.local.launching.suggestions import find_invalid_argument

    flags = {parameter.name: parameter for parameter in ctx.command.params if isinstance(parameter, click.Option)}
    own_names = [name.lstrip("-") for flag in flags.values() for name in flag.opts]
    for name, value in given.pop("settings"):
        if name in own_names:
            _fail("up", f"{name} cannot be given with --setting. Use --{name}.")
        options += (f"--{name}", value)
    if problem := find_invalid_argument(options, own_names):
        _fail("up", problem)
    if problem := _find_option_conflict(given, detach):
        _fail("up", problem)
    from hashslot.cli.up import run_up

    arguments = [argument for name, value in given.items() for argument in _format_flag(flags[name], value)]
    run_up(given, options, arguments, detach=detach, as_json=as_json)


def _find_option_conflict(given: dict[str, Any], detach: bool) -> str:
    """Return why the options `given` to `hashslot up` cannot be used together or on this system, or "" if they can."""
    from hashslot.local.supervisor import CAN_WATCH_PARENT

    has_several_nodes = given["replicas"] or given["shards"] or given["nodes"] not in (None, 1)
    if given["standalone"] and (given["directory"] or has_several_nodes):
        return "--standalone starts one temporary server. For one that keeps its data, use `hashslot node`."
    if given["standalone"] and given["sync"]:
        return "--sync needs a cluster with replicas. Remove --standalone or --sync."
    if given["sync"] and given["is_async"]:
        return "--sync and --async contradict each other. Remove one of them."
    if given["with_parent"] and not CAN_WATCH_PARENT:
        return "--with-parent is not available on Windows. End this process instead: its nodes then shut down."
    if detach and given["with_parent"]:
        return "--detach cannot be combined with --with-parent. Stop the cluster with `hashslot down`."
    return ""


def _fail(command: str, problem: str) -> NoReturn:
    """Print the `problem` of the subcommand `command`, and exit with status 2."""
    echo(f"hashslot {command}: {problem}", err=True)
    sys.exit(2)


def _format_flag(flag: click.Option, value: object) -> list[str]:
    """Return the command-line arguments that give `flag` the parsed `value`."""
    if value is None:
        return []
    return (flag.opts if value else flag.secondary_opts)[:1] if flag.is_flag else [flag.opts[0], str(value)]


def expand_setting_options(arguments: Sequence[str]) -> tuple[str, ...]:
    """Return a node's `arguments` with each `--setting NAME=VALUE` replaced by `--NAME VALUE`.

    Raises: click.BadParameter if a name or value is missing.
    """
    expanded, remaining = [], iter(arguments)
    for argument in remaining:
        flag, equals, text = argument.partition("=")
        if flag == "--setting":
            name, value = SETTING(text if equals else next(remaining, ""))
            expanded += [f"--{name}", value]
        else:
            expanded.append(argument)
    return tuple(expanded)


@main.command(context_settings={**_PASS_THROUGH_OPTIONS, "help_option_names": []}, add_help_option=False)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED, metavar="[FILE] [--option value]... [-]")
def node(arguments: tuple[str, ...]) -> None:
    """Run one server, like redis-server.

    \b
      hashslot node                                     standalone on 127.0.0.1:6379
      hashslot node redis.conf --port 7000              a config file, with options that override it
      hashslot node - < redis.conf                      a config file on standard input
      hashslot node --port 7000 --cluster-enabled yes   an empty cluster node, ready for CLUSTER MEET

    FILE uses redis.conf syntax. The settings of Redis up to 8.12 and Valkey up to 9.2 are recognized.
    `hashslot node --help-settings` lists them and marks those that are ignored or rejected.
    """
    if arguments in (("--version",), ("-v",)):
        click.echo(f"hashslot server {_format_versions()}")
        return
    if arguments in (("--help",), ("-h",)):
        click.echo(click.get_current_context().get_help())
        return
    if arguments == ("--help-settings",):
        from hashslot.node.settings.document import render_help_text

        click.echo(render_help_text())
        return
    from hashslot.cli.server import load_config, serve

    arguments = expand_setting_options(arguments)
    serve(load_config(arguments), arguments)
