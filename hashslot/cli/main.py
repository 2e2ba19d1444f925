"""The `hashslot` command. Performs I/O: terminal output and signal handling.

Heavy modules are imported where they are used, because starting a single node needs none of them.
"""

from __future__ import annotations

import os
import sys
from contextlib import ExitStack
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

import click

from hashslot.formats.option_types import SETTING
from hashslot.local.cluster_options import with_cluster_options
from hashslot.node.base.version import HASHSLOT_VERSION, REDIS_VERSION

if TYPE_CHECKING:
    from hashslot.gossip.ids import Address
    from hashslot.local.launcher import Launcher

_PASS_THROUGH_OPTIONS = {"ignore_unknown_options": True, "allow_extra_args": True}
_LAZY_COMMANDS = {
    "aof": "hashslot.cli.aof",
    "cli": "hashslot.cli.console.command",
    "cluster": "hashslot.admin.cli",
    "down": "hashslot.cli.running",
    "lab": "hashslot.lab.cli",
    "logs": "hashslot.cli.running",
    "plan": "hashslot.plan.cli",
    "rdb": "hashslot.cli.rdb",
    "simulate": "hashslot.simulation.cli",
    "status": "hashslot.cli.running",
    "verify": "hashslot.verify.cli",
}
"""Subcommands that are imported on first use, each with the module that defines it under the same name."""
_COMMANDS_BY_TASK = {
    "Run a cluster or a server": ("up", "cli", "status", "logs", "down", "node"),
    "Plan and experiment": ("plan", "lab", "simulate", "verify"),
    "Administer clusters and their files": ("cluster", "rdb", "aof"),
}
"""The sections of `hashslot --help`."""
_FIXTURES_HELP = (
    "In pytest, use the fixtures redis_node, redis_cluster and redis_sentinel, which start their own servers. "
    "`pytest --help` lists their --hashslot-* options."
)
_COMMAND_HINTS = {
    "start": "Use `hashslot up` to start a cluster, or `hashslot node` to start one node",
    "run": "Use `hashslot up` to start a cluster, or `hashslot node` to start one node",
    "server": "Use `hashslot node` to start one node, or `hashslot up` to start a cluster",
    "stop": "Press Ctrl-C to stop `hashslot up` and its nodes, or use `hashslot down` after `hashslot up --detach`",
    "restart": "Stop `hashslot up` with Ctrl-C and start it again. With --dir it keeps its data",
    **dict.fromkeys(("ps", "ls", "list"), "Use `hashslot status` to list the running clusters and servers"),
    "info": "Use `hashslot status` to list what is running, or `hashslot cluster info` to show a cluster's nodes",
    "test": _FIXTURES_HELP.removesuffix("."),
    "create": "Use `hashslot up` to start a new cluster, or `hashslot cluster create` to form one from running nodes",
    **dict.fromkeys(("client", "shell", "connect", "redis-cli"), "Use `hashslot cli` to send commands"),
}
"""Subcommands that users often guess, each with a hint about what to use instead."""


class _LazyGroup(click.Group):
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
        """Write the subcommands to the help, grouped by task."""
        width = max(map(len, self.list_commands(ctx)))
        for task, names in _COMMANDS_BY_TASK.items():
            commands = {name.ljust(width): self.get_command(ctx, name) for name in names}
            with formatter.section(task):
                formatter.write_dl(
                    [(name, each.get_short_help_str(formatter.width)) for name, each in commands.items() if each]
                )
        with formatter.section("Test your application"):
            formatter.write_text(_FIXTURES_HELP)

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


@click.group(cls=_LazyGroup, context_settings={"help_option_names": ["-h", "--help"]})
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
@click.option(
    "--port",
    type=int,
    help="Port of the first node, or 0 for free ports. The cluster bus uses port + 10000.  [default: 7000]",
)
@click.option("--zones", type=int, help="Spread the nodes of each shard over this many availability zones.")
@click.option("--dir", "directory", type=click.Path(path_type=Path), help="Persist the cluster in this directory.")
@click.option("--bind", help="Address to listen on.  [default: 127.0.0.1]")
@click.option("--tls/--no-tls", default=None, help="Use TLS for all connections, with generated certificates.")
@click.option("--restart", is_flag=True, help="Restart nodes that exit.")
@click.option("--with-parent", is_flag=True, help="Stop when the parent process exits.")
@click.option("--accept-data-loss", is_flag=True, help="Let synchronous shards that may lack writes serve what they have.")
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

    Without --dir, all data is deleted on exit. With --dir, the next start needs only --dir and restores the data, topology
    and options. Passing a larger --shards or --nodes then adds nodes and rebalances the slots.

    Any redis.conf setting can be given as an option, and applies to all nodes:

    \b
      hashslot up --maxmemory 100mb --requirepass secret
      hashslot up --include redis.conf    with the settings of a file
      hashslot up --redis-version 7.2     behave as this version of Redis
    """
    from hashslot.local.suggestions import find_invalid_argument
    from hashslot.local.supervisor import CAN_WATCH_PARENT

    flags = {parameter.name: parameter for parameter in ctx.command.params if isinstance(parameter, click.Option)}
    own_names = [name.lstrip("-") for flag in flags.values() for name in flag.opts]
    for name, value in given.pop("settings"):
        if name in own_names:
            _fail("up", f"{name} cannot be given with --setting. Use --{name}.")
        options += (f"--{name}", value)
    if problem := find_invalid_argument(options, own_names):
        _fail("up", problem)
    if given["standalone"] and (
        given["directory"] or given["replicas"] or given["shards"] or given["nodes"] not in (None, 1)
    ):
        _fail("up", "--standalone starts one temporary server. For one that keeps its data, use `hashslot node`.")
    if given["standalone"] and given["sync"]:
        _fail("up", "--sync needs a cluster with replicas. Remove --standalone or --sync.")
    if given["with_parent"] and not CAN_WATCH_PARENT:
        _fail("up", "--with-parent is not available on Windows. End this process instead: its nodes then shut down.")
    if not detach:
        _run_cluster(list(options), as_json, **given)
    elif given["with_parent"]:
        _fail("up", "--detach cannot be combined with --with-parent. Stop the cluster with `hashslot down`.")
    else:
        arguments = [argument for name, value in given.items() for argument in _format_flag(flags[name], value)]
        _run_detached(arguments, options, as_json, is_always_new=given["port"] == 0 and not given["directory"])


def _fail(command: str, problem: str) -> NoReturn:
    """Print the `problem` of the subcommand `command`, and exit with status 2."""
    click.echo(f"hashslot {command}: {problem}", err=True)
    sys.exit(2)


def _format_flag(flag: click.Option, value: object) -> list[str]:
    """Return the command-line arguments that give `flag` the parsed `value`."""
    if value is None:
        return []
    return (flag.opts if value else flag.secondary_opts)[:1] if flag.is_flag else [flag.opts[0], str(value)]


def _run_cluster(
    options: list[str],
    as_json: bool,
    *,
    sync: bool,
    standalone: bool,
    rehearse: bool,
    control_port: int | None,
    **given: Any,
) -> None:
    """Start the cluster of `hashslot up` with the node `options`, print how to reach it, and supervise it."""
    from hashslot.local.launcher import Launcher, LaunchError, StartInterrupted
    from hashslot.local.messages import LaunchOptions
    from hashslot.local.node_options import REHEARSE_SETTINGS, SYNC_SETTINGS, override_includes

    defaults = {**(SYNC_SETTINGS if sync else {}), **(REHEARSE_SETTINGS if rehearse or control_port is not None else {})}
    given |= {"directory": given["directory"] and given["directory"].absolute(), **({"nodes": 1} if standalone else {})}
    launcher = Launcher(LaunchOptions(**given, clustered=not standalone, options=override_includes(options, defaults)))
    launcher.install_signal_handlers()
    if as_json:  # Only the JSON may reach the real standard output, whichever process prints.
        json_output = os.fdopen(os.dup(sys.stdout.fileno()), "w")
        os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
    record = ExitStack()
    try:
        for line in launcher.prepare():
            click.echo(line)
        launcher.start()
        from hashslot.cli.output import build_cluster_record, describe_cluster, print_connect_hints, print_nodes_table
        from hashslot.local.run_directory import record_running

        statuses = launcher.wait_until_usable(click.echo)
        if launcher.has_joining_nodes:
            launcher.join_new_nodes()
            statuses = launcher.wait_until_usable(click.echo)
        control = _open_control_port(launcher, control_port) if launcher.settings.enable_rehearse_command else None
        description = describe_cluster(launcher, statuses, control)
        record.enter_context(record_running(build_cluster_record(launcher, description), survives_exec=True))
        print_nodes_table(launcher.children, statuses)
        print_connect_hints(launcher, control)
        # The container image sets this variable for tools that watch its log.
        if launcher.is_clustered and (line := os.environ.get("HASHSLOT_READY_LINE", "")):
            click.echo(line)
        if as_json:
            import json

            with json_output:
                print(json.dumps(description), file=json_output)
        else:
            click.echo("Ctrl-C ends all nodes.")
    except LaunchError as error:
        click.echo(f"hashslot up: {error}", err=True)
        launcher.shut_down()
        sys.exit(2)
    except StartInterrupted:
        pass
    with record:
        launcher.supervise()


def _open_control_port(launcher: Launcher, port: int | None) -> Address | None:
    """Open the control port of `launcher`'s cluster and return its address, or None if the nodes do not cooperate.

    Raises: LaunchError if `port` is unavailable.
    """
    from hashslot.cli.control_port import ControlPort

    try:
        control = ControlPort(launcher, port)
    except OSError as error:
        click.echo(f"There is no control port, because the nodes cannot be controlled: {error}")
        return None
    launcher.serve_control_port = control.serve
    return control.address


def _run_detached(flags: list[str], options: tuple[str, ...], as_json: bool, is_always_new: bool) -> None:
    """Start `hashslot up` with `flags` and node `options` in the background, and print its output once it is ready.

    Unless `is_always_new`, a background cluster that has the same arguments is reported instead.
    """
    import json

    from hashslot.local.detached import find_detached, start_detached
    from hashslot.local.run_directory import LocalServerError

    arguments = [*flags, *options]
    try:
        running = {} if is_always_new else find_detached()
        if description := next((running[cluster] for cluster in running if cluster.has_arguments(arguments)), None):
            _report_already_running(description, options, as_json)
        else:
            cluster = start_detached(arguments)
            description = cluster.read_description()
            if not as_json:
                click.echo(cluster.log_path.read_text(errors="replace"), nl=False)
    except LocalServerError as error:
        _fail("up", str(error))
    if as_json:
        click.echo(json.dumps(description))
    else:
        click.echo("It runs in the background: see `hashslot status` and `hashslot logs`.")
        click.echo(f"Stop it with `hashslot down --port {description['port']}`.")


def _report_already_running(description: dict[str, Any], options: tuple[str, ...], as_json: bool) -> None:
    """Print that the cluster with `description` and `options` runs already. Exit with status 2 if it is degraded or down."""
    from hashslot.local.running import check_health, find_running, read_login

    for server in find_running(description["host"], description["port"]):
        health, reason = check_health(server, read_login(server, options))
        opening = f"Your {server.kind} {server.url} is already running"
        if health in ("degraded", "down"):
            _fail(
                "up", f"{opening}, but is {health}: {reason}. See `hashslot logs`, or stop it with {server.explain_stop()}."
            )
        click.echo(f"{opening} with these options, and keeps its data.", err=as_json)


def _expand_setting_options(arguments: tuple[str, ...]) -> tuple[str, ...]:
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

    FILE uses redis.conf syntax. The settings of Redis up to 8.8 and Valkey up to 9.1 are recognized.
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

    arguments = _expand_setting_options(arguments)
    serve(load_config(arguments), arguments)
