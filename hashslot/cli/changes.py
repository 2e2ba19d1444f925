"""`hashslot scale` and `hashslot restart`: the commands that change a running local cluster. Performs I/O: the terminal.

Heavy modules are imported inside the commands, because `hashslot --help` imports this module.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

import click

from hashslot.admin.options import INTERRUPTED_STATUS, METHOD_OPTION, PLAN_OPTIONS
from hashslot.cli.running import SELECTION, explain_several, select_servers
from hashslot.formats.option_types import SETTING
from hashslot.formats.printing import echo
from hashslot.formats.sentences import end_sentence
from hashslot.local.launching.cluster_options import CommandWithSettings
from hashslot.local.records.run_directory import LocalServerError

if TYPE_CHECKING:
    from hashslot.changes.live_cluster import LiveCluster

_RESUME = "Run the same command again to finish."


@click.command()
@SELECTION
@click.option("--shards", type=click.IntRange(1, 1000), metavar="N", help="Number of shards.  [default: unchanged]")
@click.option("--replicas", type=click.IntRange(0, 16), metavar="N", help="Replicas per primary.  [default: unchanged]")
@METHOD_OPTION
@PLAN_OPTIONS
def scale(shards: int | None, replicas: int | None, method: str, yes: bool, dry_run: bool, **selection: Any) -> None:
    """Grow or shrink a running cluster.

    Starts or removes nodes of a cluster that `hashslot up` runs, while it serves. With --shards, the slots are spread
    evenly afterwards. If several clusters are running, give the ADDRESS of one. After Ctrl-C or a crash, the same command
    finishes the job.

    \b
      hashslot scale --shards 5
      hashslot scale --shards 3 --replicas 2 --dry-run
    """
    from hashslot.admin.moves.slot_mover import MoveOptions
    from hashslot.changes.scale import run_scale

    if shards is None and replicas is None:
        raise click.UsageError("Give --shards, --replicas or both.")
    with _change_cluster("scale", selection, yes, dry_run) as cluster:
        run_scale(cluster, shards, replicas, MoveOptions(method))


@click.command(cls=CommandWithSettings)
@SELECTION
@click.option(
    "--setting",
    "settings",
    type=SETTING,
    multiple=True,
    help="A setting to change for good, also as --NAME VALUE. Repeatable.",
)
@click.option("--no-password", is_flag=True, help="Remove the cluster's password.")
@PLAN_OPTIONS
def restart(settings: tuple[tuple[str, str], ...], no_password: bool, yes: bool, dry_run: bool, **selection: Any) -> None:
    """Restart a running cluster, one node at a time.

    Replicas restart first, and each primary hands over to a replica before it stops. The nodes start with the version that
    is installed now, so this also upgrades a cluster that `hashslot up` runs. If several clusters are running, give the
    ADDRESS of one. After Ctrl-C or a crash, the same command finishes the job. A change of logins alone restarts no node.

    \b
      hashslot restart
      hashslot restart --setting maxmemory=1gb --setting maxmemory-policy=allkeys-lru
    """
    from hashslot.changes.restart import run_restart
    from hashslot.local.launching.node_options import collect_settings
    from hashslot.local.launching.suggestions import find_nearest_option
    from hashslot.node.settings.config_file import is_node_option

    for name, _ in settings:
        if not is_node_option(name):
            nearest = find_nearest_option(name, ())
            raise click.UsageError(f"There is no setting {name}" + (f". Did you mean {nearest}?" if nearest else "."))
    with _change_cluster("restart", selection, yes, dry_run) as cluster:
        run_restart(cluster, collect_settings(settings), no_password=no_password)


@contextmanager
def _change_cluster(command: str, selection: dict[str, Any], yes: bool, dry_run: bool) -> Iterator[LiveCluster]:
    """Yield the cluster that the user has chosen. Print a failure as one line, and exit.

    The exit status is 2 if there is no such cluster, 1 for any other failure, and 130 for an interruption.
    """
    from hashslot.admin.interrupt import Interrupted
    from hashslot.admin.remote.connection import AdminError
    from hashslot.admin.reporter import TerminalReporter
    from hashslot.changes.live_cluster import open_live_cluster
    from hashslot.local.errors import LaunchError
    from hashslot.placement.moves import MoveError

    cluster = None
    try:
        with open_live_cluster(_choose_directory(selection), TerminalReporter(yes, dry_run)) as cluster:
            yield cluster
    except LocalServerError as error:
        _fail(command, str(error), 2)
    except LaunchError as error:
        _fail(command, str(error), 1)
    except (AdminError, MoveError) as error:
        problem = end_sentence(str(error))
        _fail(command, f"{problem} {_RESUME}" if cluster and cluster.is_changing else problem, 1)
    except OSError as error:
        if isinstance(error, BrokenPipeError) and not (cluster and cluster.is_changing):
            raise  # click exits quietly.
        _fail(command, f"Cannot use {error.filename or 'the directory of the cluster'}: {error.strerror}. {_RESUME}", 1)
    except Interrupted, KeyboardInterrupt:
        _fail(command, f"Interrupted. The cluster keeps running. {_RESUME}", INTERRUPTED_STATUS)


def _choose_directory(selection: dict[str, Any]) -> Path:
    """Return the directory of the one running cluster that matches `selection`. Raises: LocalServerError otherwise."""
    from hashslot.local.records.running import refuse_unlisted_cluster

    refuse_unlisted_cluster(selection["directory"])
    servers = select_servers(**selection)
    clusters = [server for server in servers if server.kind == "cluster"]
    if len(clusters) > 1:
        raise LocalServerError(f"{explain_several(clusters)}.")
    if clusters:
        return Path(clusters[0].directory)
    if servers:
        raise LocalServerError(
            f"{servers[0].url} is a single {servers[0].kind}, and this command changes only clusters of `hashslot up`. "
            "For other clusters, see `hashslot cluster --help`."
        )
    raise LocalServerError(
        "No such cluster is running. `hashslot status` lists those that are, and `hashslot up` starts one."
    )


def _fail(command: str, problem: str, status: int) -> NoReturn:
    """Print the `problem` of the subcommand `command`, and exit with `status`."""
    echo(f"hashslot {command}: {problem}", err=True)
    sys.exit(status)
