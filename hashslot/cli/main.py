"""The `hashslot` command. Performs I/O: terminal output and signal handling.

Heavy modules are imported where they are used, because starting a single node needs none of them.
"""

from __future__ import annotations

import os
import sys
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

import click

from hashslot.node.base.version import HASHSLOT_VERSION, REDIS_VERSION

if TYPE_CHECKING:
    from hashslot.gossip.ids import Address
    from hashslot.local.launcher import Launcher

_PASS_THROUGH_OPTIONS = {"ignore_unknown_options": True, "allow_extra_args": True}
_LAZY_COMMANDS = {
    "aof": "hashslot.cli.aof",
    "cluster": "hashslot.admin.cli",
    "lab": "hashslot.lab.cli",
    "plan": "hashslot.plan.cli",
    "rdb": "hashslot.cli.rdb",
    "simulate": "hashslot.simulation.cli",
    "verify": "hashslot.verify.cli",
}
"""Subcommands that are imported on first use, each with the module that defines it under the same name."""
_COMMAND_HINTS = {
    "start": "Use `hashslot up` to start a cluster, or `hashslot node` to start one node",
    "run": "Use `hashslot up` to start a cluster, or `hashslot node` to start one node",
    "server": "Use `hashslot node` to start one node, or `hashslot up` to start a cluster",
    "stop": "Press Ctrl-C to stop `hashslot up` and its nodes, or use `hashslot down` after `hashslot up --detach`",
    "restart": "Stop `hashslot up` with Ctrl-C and start it again. With --dir it keeps its data",
    "status": "Use `hashslot cluster info 127.0.0.1:7000` to show a running cluster",
    "info": "Use `hashslot cluster info 127.0.0.1:7000` to show a running cluster",
    "create": "Use `hashslot up` to start a new cluster, or `hashslot cluster create` to form one from running nodes",
    "cli": "Use `redis-cli -c -p 7000` to send commands to a cluster",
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

    \b
      hashslot up                     six nodes on 127.0.0.1:7000-7005: three primaries with one replica each
      hashslot up --detach            the same in the background, until `hashslot down`
      hashslot up --nodes 1           a one-node cluster that serves all slots
      hashslot node redis.conf        one server, configured like redis-server
      hashslot lab                    watch a cluster in the browser and inject failures
      hashslot cluster --help         create, check, repair, grow and shrink running clusters
      hashslot aof check PATH         check an append-only file for corruption
      hashslot rdb info dump.rdb      summarize an RDB file from hashslot, Redis or Valkey
      hashslot plan monitor.log       will your workload run on a cluster, and on how many shards?
      hashslot simulate               simulate failures and rebalancing
      hashslot verify                 inject faults, and check for lost writes and stale reads

    Connect with any Redis client: redis-cli -c -p 7000, or redis-py's RedisCluster(port=7000).
    """


@main.command(context_settings={**_PASS_THROUGH_OPTIONS, "help_option_names": ["-h", "--help"]})
@click.option("--nodes", type=int, help="Number of nodes, on consecutive ports.  [default: 6]")
@click.option("--replicas", type=int, help="Replicas per primary.  [default: 1 with six or more nodes, otherwise 0]")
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
@click.option("--sync", is_flag=True, help="Use synchronous replication. Short for --sync-eligible yes.")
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
    and options. Passing a larger --nodes then adds nodes and rebalances the slots.

    Any redis.conf setting can be given as an option, and applies to all nodes:

        hashslot up --cluster-node-timeout 2000 --requirepass secret
    """
    from hashslot.local.suggestions import find_invalid_argument
    from hashslot.local.supervisor import CAN_WATCH_PARENT

    flags = {parameter.name: parameter for parameter in ctx.command.params if isinstance(parameter, click.Option)}
    if problem := find_invalid_argument(options, [name.lstrip("-") for flag in flags.values() for name in flag.opts]):
        _fail("up", problem)
    if given["standalone"] and (given["directory"] or given["replicas"] or given["nodes"] not in (None, 1)):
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
        _run_detached([*arguments, *options], as_json)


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
    try:
        for line in launcher.prepare():
            click.echo(line)
        launcher.start()
        from hashslot.cli.output import describe_cluster, print_connect_hints, print_nodes_table

        statuses = launcher.wait_until_usable(click.echo)
        if launcher.has_joining_nodes:
            launcher.join_new_nodes()
            statuses = launcher.wait_until_usable(click.echo)
        control = _open_control_port(launcher, control_port) if launcher.settings.enable_rehearse_command else None
        print_nodes_table(launcher.children, statuses)
        print_connect_hints(launcher, control)
        if as_json:
            import json

            with json_output:
                print(json.dumps(describe_cluster(launcher, statuses, control)), file=json_output)
        else:
            click.echo("Ctrl-C ends all nodes.")
    except LaunchError as error:
        click.echo(f"hashslot up: {error}", err=True)
        launcher.shut_down()
        sys.exit(2)
    except StartInterrupted:
        pass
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


def _run_detached(arguments: list[str], as_json: bool) -> None:
    """Start `hashslot up` with `arguments` in the background, and print its output once the cluster is ready."""
    import json

    from hashslot.local.detached import DetachError, start_detached

    try:
        cluster = start_detached(arguments)
    except DetachError as error:
        _fail("up", str(error))
    description = cluster.read_description()
    if as_json:
        click.echo(json.dumps(description))
    else:
        click.echo(cluster.log_path.read_text(errors="replace"), nl=False)
        click.echo(f"It runs in the background. Stop it with `hashslot down --port {description['port']}`.")


@main.command()
@click.option("--port", type=int, help="Stop the cluster that has a node on this port.")
@click.option("--dir", "directory", type=click.Path(path_type=Path), help="Stop the cluster that is persisted here.")
@click.option("--all", "stop_all", is_flag=True, help="Stop all of this user's background clusters.")
def down(port: int | None, directory: Path | None, stop_all: bool) -> None:
    """Stop a cluster that `up --detach` started.

    Returns when all its nodes have exited. If only one is running, no option is needed.
    """
    from hashslot.local.detached import DetachError, find_detached

    try:
        clusters = {cluster: cluster.read_description() for cluster in find_detached(port, directory)}
        if len(clusters) > 1 and not stop_all:
            ports = ", ".join(str(description["port"]) for description in clusters.values())
            _fail("down", f"Several clusters are running, on ports {ports}. Choose one with --port, or use --all.")
        for cluster, description in clusters.items():
            cluster.stop()
            click.echo(f"Stopped {description['url']}.")
    except DetachError as error:
        _fail("down", str(error))
    if not clusters:
        click.echo("No such cluster is running in the background.")


@main.command(context_settings={**_PASS_THROUGH_OPTIONS, "help_option_names": []}, add_help_option=False)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED, metavar="[FILE] [--option value]... [-]")
def node(arguments: tuple[str, ...]) -> None:
    """Run one server, like redis-server.

    \b
      hashslot node                                     standalone on 127.0.0.1:6379
      hashslot node redis.conf --port 7000              a config file, with options that override it
      hashslot node - < redis.conf                      a config file on standard input
      hashslot node --port 7000 --cluster-enabled yes   an empty cluster node, ready for CLUSTER MEET

    FILE uses redis.conf syntax. Every setting of Redis 7.2, Valkey 8 and Valkey 9 is recognized.
    `hashslot node --help-settings` lists them and marks those that are ignored or rejected.
    """
    from hashslot.node.settings.config_file import ConfigFileError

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
    from hashslot.node.runtime.process import read_config, run_node

    try:
        config = read_config(arguments)
    except ConfigFileError as error:
        click.echo(str(error), err=True)
        sys.exit(1)
    sys.exit(run_node(config, arguments))
