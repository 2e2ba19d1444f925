"""The command line of `hashslot cluster`. Commands inspect the cluster, print a plan, confirm it and run it. Performs I/O.

Expensive imports are inside the commands, because `hashslot --help` imports this module.
"""

import math
import sys
from typing import TYPE_CHECKING, Any

import click

from hashslot.admin.backup.commands import backup_commands
from hashslot.admin.discarded.discarded_commands import discarded_commands
from hashslot.admin.options import (
    CLUSTER_ARGUMENT,
    METHOD_OPTION,
    OPTIONAL_CLUSTER_ARGUMENT,
    PLAN_OPTIONS,
    admin_command,
    combine_options,
)
from hashslot.admin.undo.commands import undo_commands
from hashslot.formats.command_groups import GroupByTask
from hashslot.formats.option_types import (
    ADDRESS,
    ADDRESS_FOR_WRITES,
    MAX_MEMORY_OPTION,
    NODE,
    NODE_WEIGHT,
    NODES,
    TIMEOUT,
    Duration,
)

if TYPE_CHECKING:
    from hashslot.admin.moves.slot_mover import MoveOptions
    from hashslot.admin.reporter import Reporter
    from hashslot.client.options import ConnectOptions
    from hashslot.formats.host_port import HostPort

_COMMANDS_BY_TASK = {
    "Inspect": ("info", "check"),
    "Create and resize": ("create", "add-shard", "del-shard", "add-node", "del-node", "reshard", "rebalance"),
    "Maintain": ("failover", "call", "set-timeout"),
    "Repair": ("fix", "forget", "list-discarded", "restore-discarded", "dismiss-discarded"),
    "Back up and undo": ("backup", "restore", "history", "undo"),
}
"""The sections of `hashslot cluster --help`."""


@click.group("cluster", cls=GroupByTask, tasks=_COMMANDS_BY_TASK)
def cluster() -> None:
    """Create, check, repair and reshard a running cluster.

    An ADDRESS is HOST:PORT, or a redis:// or rediss:// URL. CLUSTER is the address of any node, which may be hashslot,
    Redis or Valkey. NODE is an address, a node ID, a unique prefix of one, or a human-readable node name.

    For a cluster that `hashslot up` runs, the commands find the password and the TLS options. You can also leave out its
    address, unless the next argument is an address or a number. A command that can change data then needs --dir, or a
    confirmation at a terminal.

    Commands that change the cluster print their plan and ask for confirmation: --yes skips the question, and --dry-run
    only prints the plan. If Ctrl-C stops a move of slots, the command says how to finish it.

    \b
      hashslot cluster check
      hashslot cluster add-node 127.0.0.1:7006 127.0.0.1:7000
      hashslot cluster rebalance 127.0.0.1:7000 --use-empty-primaries

    Exit status: 0 on success; 1 if the command was declined or failed, or `check` found errors; 2 for a usage error;
    130 if interrupted.
    """


cluster.commands.update(discarded_commands.commands)
cluster.commands.update(backup_commands.commands)
cluster.commands.update(undo_commands.commands)


# Inspecting -----------------------------------------------------------------------------------------------------------

_SEARCH_OWNERS_OPTION = click.option(
    "--search-multiple-owners",
    "strays",
    is_flag=True,
    help="Search all slots for keys stored on a node that is not their owner.",
)


@admin_command(cluster, "info")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@OPTIONAL_CLUSTER_ARGUMENT
def info(connect_options: ConnectOptions, entry: HostPort, as_json: bool) -> None:
    """List the nodes with their roles, slots and keys.

    \b
      hashslot cluster info 127.0.0.1:7000
      hashslot cluster info 127.0.0.1:7000 --json > nodes.json
    """
    from hashslot.admin import display
    from hashslot.admin.remote.remote_cluster import RemoteCluster

    with RemoteCluster(entry, connect_options) as remote:
        if as_json:
            display.print_json(display.cluster_to_json(remote.observed))
            return
        display.print_nodes(remote.observed)
        display.print_line(display.format_summary(remote.observed))


@admin_command(cluster, "check")
@_SEARCH_OWNERS_OPTION
@click.option(
    "--wait",
    type=Duration(),
    default="0s",
    help="Wait up to this long for the nodes to agree first.",
)
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@OPTIONAL_CLUSTER_ARGUMENT
def check(connect_options: ConnectOptions, entry: HostPort, strays: bool, wait: float, as_json: bool) -> None:
    """Check the cluster for problems.

    Queries every node and reports slots without exactly one owner, disagreements about owners, slots left open by
    resharding, nodes that are down or do not know each other, broken replication links, replicas that lack a database,
    epoch conflicts, availability zones that the cluster could not survive losing, keys that a node has dropped
    because of another node's claim, files that a node cannot write, primaries that refuse writes, and nodes that differ
    in a setting that protects the data. Also reports an unfinished restore, and synchronous nodes that could not restart
    unaided after a power loss. Says why each node does not serve, and which steps end that.
    Exits with status 1 if it finds an error.

    \b
      hashslot cluster check 127.0.0.1:7000
      hashslot cluster check 127.0.0.1:7000 --search-multiple-owners --json
    """
    from msgspec import to_builtins

    from hashslot.admin import display
    from hashslot.admin.discarded.discarded_sets import list_sets, listing_to_json
    from hashslot.admin.remote.health_check import check_cluster
    from hashslot.admin.remote.remote_cluster import RemoteCluster
    from hashslot.health.checks import has_errors
    from hashslot.health.remedies import format_remedies

    with RemoteCluster(entry, connect_options) as remote:
        remote.let_gossip_settle(wait)
        discarded = list_sets(remote)
        verdict = check_cluster(remote, discarded, strays=strays)
        problems = verdict.problems
        if as_json:
            problems_json = [display.problem_to_json(problem) for problem in problems]
            findings = {"ok": not has_errors(problems), "problems": problems_json, "discarded": listing_to_json(discarded)}
            findings |= {"health": verdict.health, "remedies": to_builtins(verdict.remedies)}
            display.print_json({**findings, **display.cluster_to_json(remote.observed)})
        else:
            display.print_nodes(remote.observed)
            display.print_line(display.format_summary(remote.observed))
            display.print_problems(problems)
            for line in format_remedies(verdict.remedies):
                display.print_line(line)
            if not problems:
                display.print_line("No problem found.")
    if has_errors(problems):
        sys.exit(1)


# Moving slots ---------------------------------------------------------------------------------------------------------

_CONFLICT_CHOICES = ("stop", "source", "target")
_EVICTION_OPTION = click.option(
    "--allow-eviction", is_flag=True, help="Move keys even to a node that must evict others to stay below its maxmemory."
)
_MOVE_OPTIONS = combine_options(
    METHOD_OPTION,
    _EVICTION_OPTION,
    click.option(
        "--pipeline", type=click.IntRange(1), default=100, show_default=True, help="Keys per MIGRATE command (classic only)."
    ),
    click.option(
        "--migrate-timeout",
        type=TIMEOUT,
        default="60s",
        show_default=True,
        help="Timeout of each MIGRATE (classic only).",
    ),
    click.option("--replace", is_flag=True, help="Overwrite keys that already exist on the target (classic only)."),
)


def _build_move_options(options: dict[str, Any]) -> MoveOptions:
    """Bundle the values of `_MOVE_OPTIONS` among a command's `options`."""
    from hashslot.admin.moves.resharding import build_move_options

    names = ("method", "pipeline", "migrate_timeout", "replace", "allow_eviction")
    return build_move_options(**{name: options[name] for name in names})


def _build_reporter(options: dict[str, Any]) -> Reporter:
    """Return the reporter for the values of `PLAN_OPTIONS` among a command's `options`."""
    from hashslot.admin.reporter import TerminalReporter

    return TerminalReporter(options["yes"], options["dry_run"])


@admin_command(cluster, "reshard")
@click.option("--from", "source_lists", multiple=True, type=NODES, help="Source primary; repeatable. [default: all others]")
@click.option("--to", "target", required=True, type=NODE, help="Target primary.")
@click.option(
    "--slots", type=click.IntRange(1), help="Number of slots to move, taken from the sources in proportion to their size."
)
@click.option("--ranges", metavar="0-99,200", help="Move exactly these slots, instead of using --slots.")
@PLAN_OPTIONS
@_MOVE_OPTIONS
@CLUSTER_ARGUMENT
def reshard(
    connect_options: ConnectOptions,
    entry: HostPort,
    source_lists: tuple[tuple[str, ...], ...],
    target: str,
    slots: int | None,
    ranges: str | None,
    **more_options: Any,
) -> None:
    """Move slots from other primaries to one primary.

    Each run with --slots moves that many more slots, also after an interruption. A run with --ranges skips the slots that
    have moved already.

    \b
      hashslot cluster reshard 127.0.0.1:7000 --to 127.0.0.1:7006 --slots 1000
      hashslot cluster reshard 127.0.0.1:7000 --from 3f2a --from 91c0 --to blue --slots 500 --dry-run
      hashslot cluster reshard 127.0.0.1:7000 --to 127.0.0.1:7001 --ranges 0-99,5000
    """
    from hashslot.admin.moves.resharding import parse_slot_list, run_reshard

    if (slots is None) == (ranges is None) or (ranges is not None and source_lists):
        raise click.UsageError("give either --slots (optionally with --from) or --ranges")
    wanted = parse_slot_list(ranges or "") if slots is None else slots
    sources = [name for names in source_lists for name in names if name != "all"]
    move_options, reporter = _build_move_options(more_options), _build_reporter(more_options)
    run_reshard(entry, connect_options, move_options, reporter, target=target, slots=wanted, sources=sources)


_WATCH_ONLY_OPTIONS = {
    "interval_s": "--interval",
    "cooldown_s": "--cooldown",
    "max_slots_per_minute": "--max-slots-per-minute",
}
_LOAD_OPTIONS = combine_options(
    click.option(
        "--by",
        type=click.Choice(("slots", "cpu", "requests", "memory", "keys")),
        default="slots",
        show_default=True,
        help="What to even out. cpu and requests need cluster-slot-stats-enabled.",
    ),
    click.option(
        "--sample",
        "sample_s",
        type=Duration(0.1, 86_400),
        help="How long to measure cpu or requests.  [default: 10s]",
    ),
    MAX_MEMORY_OPTION,
    click.option("--watch", is_flag=True, help="Keep balancing by load until Ctrl-C, without asking."),
    click.option(
        "--interval",
        "interval_s",
        type=Duration(0.1, 86_400),
        help="With --watch: the time between samples.  [default: 2s]",
    ),
    click.option(
        "--cooldown",
        "cooldown_s",
        type=Duration(),
        help="With --watch: the time without moves after a move or a failure.  [default: 10s]",
    ),
    click.option(
        "--max-slots-per-minute",
        type=click.IntRange(1),
        metavar="N",
        help="With --watch: the most slots to move in any minute.  [default: 4096]",
    ),
)


@admin_command(cluster, "rebalance")
@_LOAD_OPTIONS
@click.option(
    "--weight",
    "weights",
    multiple=True,
    type=NODE_WEIGHT,
    help="Relative weight of a node (default 1); 0 empties it. Repeatable.",
)
@click.option(
    "--threshold",
    type=click.FloatRange(0),
    metavar="PERCENT",
    help="Do nothing if every node is this close to its share of the slots [default: 2] or, with --by, if the busiest "
    "node is this close to the best possible placement [default: 5].",
)
@click.option(
    "--use-empty-primaries",
    "--use-empty-masters",
    "use_empty",
    is_flag=True,
    help="Also give slots to primaries that have none.",
)
@PLAN_OPTIONS
@_MOVE_OPTIONS
@CLUSTER_ARGUMENT
def rebalance(
    connect_options: ConnectOptions,
    entry: HostPort,
    by: str,
    weights: tuple[str, ...],
    threshold: float | None,
    use_empty: bool,
    **more_options: Any,
) -> None:
    """Even out the primaries' slots or load.

    Moves as few slots as possible, and no slot twice. With --by, it measures the load of each slot, and names any slot
    or key that is too hot for a move to help.

    \b
      hashslot cluster rebalance 127.0.0.1:7000
      hashslot cluster rebalance 127.0.0.1:7000 --use-empty-primaries --dry-run
      hashslot cluster rebalance 127.0.0.1:7000 --weight 127.0.0.1:7001=2 --weight 3f2a=0
      hashslot cluster rebalance 127.0.0.1:7000 --by cpu
      hashslot cluster rebalance 127.0.0.1:7000 --by requests --watch
    """
    from hashslot.admin.moves.resharding import parse_weights, run_rebalance

    named_weights = parse_weights(weights)
    _check_load_options(by, {"threshold": threshold, **more_options})
    if by != "slots":
        _rebalance_by_load(connect_options, entry, by, named_weights, use_empty, threshold=threshold, **more_options)
        return
    threshold = 2.0 if threshold is None else threshold
    move_options, reporter = _build_move_options(more_options), _build_reporter(more_options)
    run_rebalance(
        entry, connect_options, move_options, reporter, weights=named_weights, threshold=threshold, use_empty=use_empty
    )


def _check_load_options(by: str, options: dict[str, Any]) -> None:
    """Check that each of the `rebalance` command's `options` is valid and has an effect.

    Raises: click.UsageError otherwise.
    """
    if math.isnan(options["threshold"] or 0):
        raise click.UsageError("--threshold must be a number")
    if options["watch"] and by == "slots":
        raise click.UsageError("--watch needs --by cpu, requests, memory or keys")
    if options["sample_s"] is not None and (options["watch"] or by not in ("cpu", "requests")):
        raise click.UsageError("--sample needs --by cpu or --by requests; with --watch, use --interval")
    if options["max_bytes"] is not None and (options["watch"] or by == "slots"):
        raise click.UsageError("--max-memory needs --by cpu, requests, memory or keys, and no --watch")
    for name, option in _WATCH_ONLY_OPTIONS.items():
        if options[name] is not None and not options["watch"]:
            raise click.UsageError(f"{option} needs --watch")


def _rebalance_by_load(
    connect_options: ConnectOptions,
    entry: HostPort,
    by: str,
    named_weights: list[tuple[str, float]],
    use_empty: bool,
    **options: Any,
) -> None:
    """Run `rebalance --by`: balance the cluster at `entry` by the load metric `by`.

    `options` holds the other command-line options. Those that are None get their defaults.
    """
    from hashslot.admin.balancing.rebalance_by_load import run_rebalance_by_load
    from hashslot.placement.watch_policy import WatchSettings

    given = {name: options[name] for name in ("threshold", *_WATCH_ONLY_OPTIONS) if options[name] is not None}
    run_rebalance_by_load(
        entry,
        connect_options,
        by,
        WatchSettings(use_empty=use_empty, **given),
        _build_move_options(options),
        _build_reporter(options),
        named_weights=named_weights,
        sample_s=options["sample_s"] or 10.0,
        max_bytes=options["max_bytes"],
        watch=options["watch"],
    )


# Repairing ------------------------------------------------------------------------------------------------------------


@admin_command(cluster, "fix")
@_SEARCH_OWNERS_OPTION
@click.option(
    "--fix-with-unreachable-primaries",
    "--fix-with-unreachable-masters",
    "unreachable",
    is_flag=True,
    help="Reassign the slots of unreachable primaries. Their keys are lost!",
)
@click.option(
    "--on-conflict",
    type=click.Choice(_CONFLICT_CHOICES),
    default="stop",
    show_default=True,
    help="If a stray key differs from the owner's copy: stop, keep the stray (source) or keep the owner's (target).",
)
@_EVICTION_OPTION
@click.option("--pipeline", type=click.IntRange(1), default=100, show_default=True, help="Keys per MIGRATE command.")
@click.option(
    "--migrate-timeout",
    type=TIMEOUT,
    default="60s",
    show_default=True,
    help="Timeout of each MIGRATE.",
)
@PLAN_OPTIONS
@CLUSTER_ARGUMENT
def fix(connect_options: ConnectOptions, entry: HostPort, strays: bool, unreachable: bool, **options: Any) -> None:
    """Repair the slot problems that `check` reports.

    Assigns unowned slots to the nodes that hold their keys, completes interrupted migrations, moves stray keys to their
    slot's owner, and introduces nodes that do not know each other. No data is discarded unless --on-conflict says which
    value to keep.

    \b
      hashslot cluster fix 127.0.0.1:7000 --dry-run
      hashslot cluster fix 127.0.0.1:7000 --search-multiple-owners --on-conflict target
    """
    from hashslot.admin.moves.fix import fix_cluster
    from hashslot.admin.moves.key_mover import MigrateOptions, OnConflict

    transfer = MigrateOptions(options["pipeline"], options["migrate_timeout"], OnConflict(options["on_conflict"]))
    reporter, may_evict = _build_reporter(options), options["allow_eviction"]
    fix_cluster(entry, connect_options, transfer, reporter, strays=strays, unreachable=unreachable, allow_eviction=may_evict)


# Membership -----------------------------------------------------------------------------------------------------------


@admin_command(cluster, "create")
@click.option("--replicas", type=click.IntRange(0), default=0, show_default=True, help="Number of replicas per primary.")
@click.option("--allow-few", is_flag=True, help="Allow fewer than three primaries, which rules out automatic failover.")
@PLAN_OPTIONS
@click.argument("nodes", nargs=-1, required=True, metavar="ADDRESS...", type=ADDRESS)
def create(
    connect_options: ConnectOptions, nodes: tuple[HostPort, ...], replicas: int, allow_few: bool, **options: Any
) -> None:
    """Create a cluster from running, empty nodes.

    The nodes must run with `cluster-enabled yes` and must not belong to a cluster. Fewer than three primaries require
    --allow-few. Nodes in the same availability zone or on the same host go to different shards where possible, and
    primaries are spread over the zones and hosts.

    \b
      hashslot cluster create 10.0.0.1:7000 10.0.0.2:7000 10.0.0.3:7000
      hashslot cluster create --replicas 1 127.0.0.1:7000 127.0.0.1:7001 ... 127.0.0.1:7005 --yes
    """
    from hashslot.admin import display
    from hashslot.admin.members.create import create_cluster

    if observed := create_cluster(nodes, replicas, connect_options, _build_reporter(options), allow_few=allow_few):
        display.print_nodes(observed)
        display.print_line(display.format_summary(observed))


@admin_command(cluster, "add-node")
@click.option("--replica-of", type=NODE, help="Add it as a replica of this primary.")
@click.option(
    "--replica",
    is_flag=True,
    help="Add it as a replica of a shard that lies in one other zone, or else has the fewest live replicas.",
)
@click.option("--allow-weaker", is_flag=True, help="Add it to a synchronous cluster even if it lacks the needed settings.")
@PLAN_OPTIONS
@click.argument("new", metavar="ADDRESS", type=ADDRESS)
@CLUSTER_ARGUMENT
def add_node(
    connect_options: ConnectOptions,
    new: HostPort,
    entry: HostPort,
    replica_of: str | None,
    replica: bool,
    allow_weaker: bool,
    **options: Any,
) -> None:
    """Add an empty node as a primary or a replica.

    In a synchronous cluster, the node needs `sync-eligible yes`, and persistence as durable as the members'.

    \b
      hashslot cluster add-node 127.0.0.1:7006 127.0.0.1:7000
      hashslot cluster add-node 127.0.0.1:7007 127.0.0.1:7000 --replica-of 127.0.0.1:7006
    """
    from hashslot.admin.members.membership_commands import run_add_node

    if replica and replica_of:
        raise click.UsageError("--replica and --replica-of cannot be used together")
    reporter = _build_reporter(options)
    run_add_node(new, entry, connect_options, reporter, replica_of=replica_of, replica=replica, allow_weaker=allow_weaker)


@admin_command(cluster, "del-node")
@click.option("--evacuate", is_flag=True, help="Move its slots to the other primaries first.")
@PLAN_OPTIONS
@_MOVE_OPTIONS
@CLUSTER_ARGUMENT
@click.argument("node", type=NODE)
def del_node(connect_options: ConnectOptions, entry: HostPort, node: str, evacuate: bool, **more_options: Any) -> None:
    """Remove a node from the cluster and reset it.

    Its replicas are moved to other primaries.

    \b
      hashslot cluster del-node 127.0.0.1:7000 127.0.0.1:7006 --evacuate
    """
    from hashslot.admin.members.membership_commands import run_del_node

    run_del_node(
        entry, connect_options, node, _build_move_options(more_options), _build_reporter(more_options), evacuate=evacuate
    )


@admin_command(cluster, "add-shard")
@click.option("--slots", type=click.IntRange(0, 16_384), help="Number of slots to move to it.  [default: an equal share]")
@PLAN_OPTIONS
@_MOVE_OPTIONS
@CLUSTER_ARGUMENT
@click.argument("nodes", nargs=-1, required=True, metavar="ADDRESS...", type=ADDRESS)
def add_shard(
    connect_options: ConnectOptions, entry: HostPort, nodes: tuple[HostPort, ...], slots: int | None, **options: Any
) -> None:
    """Add empty nodes as a new shard, and move slots to it.

    The first ADDRESS becomes the primary, and the others its replicas.

    \b
      hashslot cluster add-shard 127.0.0.1:7000 127.0.0.1:7006 127.0.0.1:7007
    """
    from hashslot.admin.members.shard_commands import run_add_shard

    run_add_shard(entry, nodes, connect_options, _build_move_options(options), _build_reporter(options), slots=slots)


@admin_command(cluster, "del-shard")
@PLAN_OPTIONS
@_MOVE_OPTIONS
@CLUSTER_ARGUMENT
@click.argument("nodes", nargs=-1, required=True, metavar="NODE...", type=NODE)
def del_shard(connect_options: ConnectOptions, entry: HostPort, nodes: tuple[str, ...], **options: Any) -> None:
    """Move a shard's slots away, and remove its nodes.

    Name all nodes of the shard. They are reset, and keep running until you stop them.

    \b
      hashslot cluster del-shard 127.0.0.1:7000 127.0.0.1:7006 127.0.0.1:7007
    """
    from hashslot.admin.members.shard_commands import run_del_shard

    run_del_shard(entry, nodes, connect_options, _build_move_options(options), _build_reporter(options))


@admin_command(cluster, "forget")
@PLAN_OPTIONS
@CLUSTER_ARGUMENT
@click.argument("node", type=NODE)
def forget(connect_options: ConnectOptions, entry: HostPort, node: str, **options: Any) -> None:
    """Make all nodes forget a node that is gone for good.

    \b
      hashslot cluster forget 127.0.0.1:7000 3f2a91c0
    """
    from hashslot.admin.members.membership_commands import run_forget

    run_forget(entry, connect_options, node, _build_reporter(options))


@admin_command(cluster, "failover")
@PLAN_OPTIONS
@CLUSTER_ARGUMENT
@click.argument("node", type=NODE)
def failover(connect_options: ConnectOptions, entry: HostPort, node: str, **options: Any) -> None:
    """Promote a replica without losing writes.

    Its primary becomes its replica. Writes are paused briefly, and none is refused.

    \b
      hashslot cluster failover 127.0.0.1:7000 127.0.0.1:7003
    """
    from hashslot.admin.members.failover import run_failover

    run_failover(entry, connect_options, node, _build_reporter(options))


# Commands for all nodes -----------------------------------------------------------------------------------------------


@admin_command(cluster, "call", context_settings={"ignore_unknown_options": True, "allow_interspersed_args": False})
@click.option("--only", type=click.Choice(("primaries", "replicas")), help="Run the command only on nodes with this role.")
@click.argument("entry", metavar="CLUSTER", type=ADDRESS_FOR_WRITES)
@click.argument("words", nargs=-1, required=True, type=click.UNPROCESSED, metavar="COMMAND [ARGUMENT]...")
def call(connect_options: ConnectOptions, entry: HostPort, only: str | None, words: tuple[str, ...]) -> None:
    """Run a command on all nodes.

    Put options before COMMAND. Exits with status 1 if a node returns an error or does not answer. The replies to SLOWLOG
    GET become one table, the slowest request first.

    \b
      hashslot cluster call 127.0.0.1:7000 CONFIG GET maxmemory
      hashslot cluster call --only replicas 127.0.0.1:7000 INFO replication
    """
    from hashslot.admin.call import call_all_nodes

    if words[0].startswith("-") or (len(words) > 2 and words[-2] == "--only" and words[-1] in ("primaries", "replicas")):
        raise click.UsageError("options of `call` go before COMMAND; everything after it is sent to the nodes")
    if not call_all_nodes(entry, connect_options, words, only):
        sys.exit(1)


@admin_command(cluster, "set-timeout")
@CLUSTER_ARGUMENT
@click.argument("milliseconds", metavar="TIME", type=Duration(100, 2**53, unit="ms"))
def set_timeout(connect_options: ConnectOptions, entry: HostPort, milliseconds: float) -> None:
    """Set cluster-node-timeout on all nodes.

    Also saves it in the configuration file of each node that has one. A TIME without a unit is in ms.

    \b
      hashslot cluster set-timeout 127.0.0.1:7000 5s
    """
    from hashslot.admin.call import set_node_timeout

    if not set_node_timeout(entry, connect_options, round(milliseconds)):
        sys.exit(1)
