"""`hashslot status`, `logs` and `down`: the commands for local clusters and servers that run. Performs I/O: the terminal.

Heavy modules are imported inside the commands, because `hashslot --help` imports this module.
"""

import json
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from hashslot.admin.options import LOGIN_OPTIONS, combine_options
from hashslot.formats.option_types import ADDRESS
from hashslot.formats.printing import echo
from hashslot.local.records.run_directory import LocalServerError
from hashslot.node.text.terminal import escape_text

if TYPE_CHECKING:
    from hashslot.formats.addresses import ServerAddress
    from hashslot.health.summary import HealthSummary
    from hashslot.local.records.running import RunningServer

_FOLLOW_INTERVAL_S = 0.2
SELECTION = combine_options(
    click.argument("address", type=ADDRESS, required=False),
    click.option("--port", type=int, help="Choose the one that has a node on this port."),
    click.option("--dir", "directory", type=click.Path(path_type=Path), help="Choose the one that has this directory."),
)


@contextmanager
def _report_errors(command: str) -> Iterator[None]:
    """Print a failure of the subcommand `command` as one line, and exit with status 2."""
    try:
        yield
    except (LocalServerError, PermissionError) as error:
        echo(f"hashslot {command}: {error}", err=True)
        sys.exit(2)


def select_servers(address: ServerAddress | None, port: int | None, directory: Path | None) -> list[RunningServer]:
    """Return the running clusters and servers that match all the arguments that are given."""
    from hashslot.local.records.running import find_running

    servers = find_running(None, port, directory)
    return [server for server in servers if address is None or server.has_node(address.host, address.port)]


def explain_several(servers: Sequence[RunningServer]) -> str:
    """Return a message, without a full stop, that lists the running `servers` and asks the user to choose one."""
    return f"Several are running: {', '.join(server.url for server in servers)}. Choose one with --port or by its URL"


@click.command()
@SELECTION
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@LOGIN_OPTIONS
def status(as_json: bool, user: str, password: str | None, **selection: Any) -> None:
    """List the running clusters and servers, with their health.

    Shows those that you have started on this machine with `hashslot up` or `hashslot node`, or only the one with a node at
    ADDRESS, a HOST:PORT or URL. For any other cluster, use `hashslot cluster check`.

    If you choose one, the exit status is 1 unless it is running and healthy.
    """
    from msgspec import to_builtins

    from hashslot.client.options import ConnectOptions

    with _report_errors("status"):
        servers = select_servers(**selection)
    if address := selection["address"]:
        user, password = address.user or user, address.password or password
    login = ConnectOptions(user, password or "").credentials
    checked = [_check_server(server, login) for server in servers]
    is_chosen = any(value is not None for value in selection.values())
    if as_json:
        entries = [
            to_builtins(server)
            | {"health": summary.health, "reason": summary.reason, "remedies": summary.remedies}
            | {"restorable_since": _find_restorable_since(server)}
            for server, summary in checked
        ]
        echo(json.dumps(to_builtins(entries), indent=2))
    elif servers:
        _print_statuses(checked)
    elif is_chosen:
        echo("You run no such cluster or server here. For any other cluster, use `hashslot cluster check ADDRESS`.")
    else:
        echo("Nothing is running. Start a cluster with `hashslot up --detach`.")
    if is_chosen and {summary.health for _, summary in checked} != {"healthy"}:
        sys.exit(1)


def _check_server(server: RunningServer, login: Sequence[str]) -> tuple[RunningServer, HealthSummary]:
    """Return `server` without the nodes that have left its cluster, and its health."""
    from msgspec.structs import replace

    from hashslot.local.records.running import check_health

    summary = check_health(server, login)
    members = [node for node in server.nodes if (node.host, node.port) not in summary.removed]
    return replace(server, nodes=members or server.nodes), summary


def _print_statuses(checked: Sequence[tuple[RunningServer, HealthSummary]]) -> None:
    """Print a table of the `checked` servers, and the reason and the remedies for each that is not healthy."""
    from hashslot.formats.tables import format_table
    from hashslot.health.remedies import format_remedies

    rows = [
        (server.url, server.kind, str(len(server.nodes)), summary.health, server.command, escape_text(server.directory))
        for server, summary in checked
    ]
    echo(format_table(("url", "kind", "nodes", "health", "started by", "directory"), rows))
    for server, summary in checked:
        if summary.reason:
            echo(f"{server.url}: {summary.reason}.")
        for line in format_remedies(summary.remedies):
            echo(line)
        for warning in summary.warnings:
            echo(f"{server.url}: {warning}.")
        if since := _find_restorable_since(server):
            echo(f"{server.url}: `hashslot cluster restore --until` can go back to {since}.")


def _find_restorable_since(server: RunningServer) -> str | None:
    """Return the earliest time that can be restored from the directory of the cluster `server`, or None."""
    from hashslot.admin.backup.past import ClusterPast, find_aof_directories, format_time

    with suppress(OSError):
        if server.kind == "cluster":
            earliest_s = ClusterPast(find_aof_directories([Path(server.directory)])).find_earliest_s()
            return None if earliest_s is None else format_time(earliest_s)
    return None


@click.command()
@SELECTION
@click.option("--node", type=ADDRESS, help="Show only the log of the node with this port or address.")
@click.option("--tail", "-n", type=click.IntRange(0), default=20, metavar="N", show_default=True, help="Lines of each log.")
@click.option("--follow", "-f", is_flag=True, help="Keep printing new lines, until Ctrl-C or until it stops.")
def logs(node: ServerAddress | None, tail: int, follow: bool, **selection: Any) -> None:
    """Show the logs of a running cluster or server.

    The lines of all nodes are merged by time. If `hashslot status` lists several, give the ADDRESS of one.
    """
    from hashslot.client.waiting import poll
    from hashslot.local.records.log_files import LogReader, merge_new_lines

    with _report_errors("logs"), suppress(KeyboardInterrupt):
        servers = [each for each in select_servers(**selection) if node is None or each.has_node(node.host, node.port)]
        if not servers:
            raise LocalServerError("No such cluster or server is running. `hashslot status` lists those that are.")
        if len(servers) > 1:
            raise LocalServerError(f"{explain_several(servers)}.")
        (server,) = servers
        paths = {"up": server.log} | {str(each.port): each.log for each in server.nodes}
        readers = [
            LogReader(name, path, tail) for name, path in paths.items() if path and (not node or name == str(node.port))
        ]
        if not readers:
            raise LocalServerError(f"{server.url} has no log file. See its output, or start it with --logfile FILE.")
        for _ in poll(interval_s=_FOLLOW_INTERVAL_S):
            is_last = not follow or server not in select_servers(**selection)
            for line in merge_new_lines(readers):
                echo(line)
            if is_last:
                return


@click.command()
@SELECTION
@click.option("--all", "stop_all", is_flag=True, help="Stop all of this user's background clusters.")
def down(stop_all: bool, **selection: Any) -> None:
    """Stop a cluster that `up --detach` started.

    Its data is deleted unless it has a --dir. Returns when all its nodes have exited. If several are running, give the
    ADDRESS of one, as `hashslot status` lists it. The exit status is 1 if a node with a --dir has not shut down cleanly.
    """
    from hashslot.local.records.detached import DetachedCluster
    from hashslot.local.records.running import refuse_unlisted_cluster

    has_failed = False
    with _report_errors("down"):
        refuse_unlisted_cluster(selection["directory"])
        servers = select_servers(**selection)
        detached = [server for server in servers if server.command == "up --detach"]
        if len(detached) > 1 and not stop_all:
            raise LocalServerError(f"{explain_several(detached)}, or use --all.")
        for server in detached:
            assert server.log is not None and server.pid is not None
            if failure := DetachedCluster(Path(server.log).parent).stop(server.pid, Path(server.directory)):
                has_failed = True
                echo(f"hashslot down: {server.url} has ended, but may have lost its latest writes.\n{failure}", err=True)
            else:
                echo(f"Stopped {server.url}.")
    if has_failed:
        sys.exit(1)
    if not detached:
        echo("No such cluster is running in the background.")
        for server in servers:
            echo(f"`hashslot {server.command}` runs {server.url}. Stop it with {server.explain_stop()}.")
