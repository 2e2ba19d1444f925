"""`hashslot cluster ...`: what is typed. Each command looks at the cluster, shows its plan, asks, and carries it out. I/O.

Everything heavy is imported inside the commands: `hashslot --help` reads this module.
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any

import click

from hashslot.admin.options import (
    CLUSTER_ARGUMENT,
    OPTIONAL_CLUSTER_ARGUMENT,
    PLAN_OPTIONS,
    admin_command,
    combine_options,
    confirm_plan,
    parse_host_argument,
)

if TYPE_CHECKING:
    from hashslot.admin.connection import ConnectOptions
    from hashslot.cluster.admin.observed import HostPort


@click.group("cluster")
def cluster() -> None:
    """Create, check, repair, grow, shrink and balance a running cluster.

    CLUSTER is HOST:PORT of any of its nodes, of hashslot, Redis or Valkey. Nodes are named by id, by the first characters
    of it, by HOST:PORT or by their human nodename. What would be done is shown first and asked for: --yes goes on without
    asking, --dry-run only shows. Ctrl-C stops between two steps; every command can be run again to go on.

    \b
      hashslot cluster check 127.0.0.1:7000
      hashslot cluster add-node 127.0.0.1:7006 127.0.0.1:7000
      hashslot cluster rebalance 127.0.0.1:7000 --use-empty-primaries

    Exit status: 0 done, 1 refused, failed or (check) problems found, 2 typed wrong, 130 interrupted.
    """


# Looking --------------------------------------------------------------------------------------------------------------

_SEARCH_OWNERS_OPTION = click.option(
    "--search-multiple-owners", "strays", is_flag=True, help="Look in all slots for keys that lie outside their owner."
)


@admin_command(cluster, "info")
@click.option("--json", "as_json", is_flag=True, help="For programs.")
@OPTIONAL_CLUSTER_ARGUMENT
def info(access: ConnectOptions, entry: HostPort, as_json: bool) -> None:
    """Show the nodes: roles, slots, keys, versions.

    \b
      hashslot cluster info 127.0.0.1:7000
      hashslot cluster info 127.0.0.1:7000 --json | jq '.nodes[] | select(.role == "primary") | .keys'
    """
    from hashslot.admin import display
    from hashslot.admin.remote_cluster import RemoteCluster

    with RemoteCluster(entry, access) as running:
        if as_json:
            display.print_json(display.cluster_to_json(running.observed))
            return
        display.print_nodes(running.observed)
        display.print_line(display.format_summary(running.observed))


@admin_command(cluster, "check")
@_SEARCH_OWNERS_OPTION
@click.option("--wait", type=click.FloatRange(0), default=0.0, metavar="SECONDS", help="Let nodes agree for so long first.")
@click.option("--json", "as_json", is_flag=True, help="For programs.")
@OPTIONAL_CLUSTER_ARGUMENT
def check(access: ConnectOptions, entry: HostPort, strays: bool, wait: float, as_json: bool) -> None:
    """Tell what is wrong; exit status 1 if something is.

    All nodes are asked: whether every slot has one owner and all agree who, slots left open by a reshard, nodes that are
    down or do not know each other, replicas without a link, epochs.

    \b
      hashslot cluster check 127.0.0.1:7000
      hashslot cluster check 127.0.0.1:7000 --search-multiple-owners --json
    """
    from hashslot.admin import display
    from hashslot.admin.remote_cluster import RemoteCluster
    from hashslot.cluster.admin.checks import find_problems, has_errors
    from hashslot.gossip.messages import SLOT_COUNT

    with RemoteCluster(entry, access) as running:
        running.let_gossip_settle(wait)
        found = find_problems(running.observed, running.count_keys(range(SLOT_COUNT)) if strays else None)
        if as_json:
            wrong = [display.problem_to_json(one) for one in found]
            display.print_json({"ok": not has_errors(found), "problems": wrong, **display.cluster_to_json(running.observed)})
        else:
            display.print_nodes(running.observed)
            display.print_line(display.format_summary(running.observed))
            display.print_problems(found)
            if not found:
                display.print_line("No problem found.")
    if has_errors(found):
        sys.exit(1)


# Moving slots ---------------------------------------------------------------------------------------------------------

_CONFLICT_CHOICES = ("stop", "source", "target")
_MOVE_OPTIONS = combine_options(
    click.option(
        "--method",
        type=click.Choice(("auto", "atomic", "classic")),
        default="auto",
        show_default=True,
        help="atomic: the nodes move slots as a whole (CLUSTER MIGRATESLOTS). classic: SETSLOT and MIGRATE, key by key.",
    ),
    click.option("--pipeline", type=click.IntRange(1), default=100, show_default=True, help="Keys in a MIGRATE (classic)."),
    click.option(
        "--migrate-timeout",
        type=click.FloatRange(0.1),
        default=60.0,
        show_default=True,
        help="Seconds for the target to take a MIGRATE (classic).",
    ),
    click.option("--replace", is_flag=True, help="Overwrite keys that the target has already (classic)."),
)


def _plan_and_move(access: ConnectOptions, entry: HostPort, plan: Any, *, yes: bool, dry_run: bool, **how: Any) -> None:
    """Plan moves in a sound cluster and carry them out. plan: from the cluster's picture to moves."""
    from hashslot.admin import display, resharding
    from hashslot.admin.remote_cluster import RemoteCluster

    moving = resharding.build_move_options(how["method"], how["pipeline"], how["migrate_timeout"], how["replace"])
    with RemoteCluster(entry, access) as running:
        resharding.require_healthy(running)
        moves = plan(running.observed)
        if not moves:
            display.print_line("Nothing has to move.")
        elif resharding.confirm_and_move(running, moves, moving, yes=yes, dry_run=dry_run):
            display.print_line("Done: all nodes agree.")


@admin_command(cluster, "reshard")
@click.option("--from", "sources", multiple=True, metavar="NODE", help="Takes slots from it; repeatable. [default: all]")
@click.option("--to", "target", required=True, metavar="NODE", help="Gives them to it.")
@click.option("--slots", type=click.IntRange(1), help="How many, in proportion to what the sources have.")
@click.option("--ranges", metavar="0-99,200", help="Exactly these instead.")
@PLAN_OPTIONS
@_MOVE_OPTIONS
@CLUSTER_ARGUMENT
def reshard(
    access: ConnectOptions,
    entry: HostPort,
    sources: tuple[str, ...],
    target: str,
    slots: int | None,
    ranges: str | None,
    **how: Any,
) -> None:
    """Move slots to a node, from some or all others.

    \b
      hashslot cluster reshard 127.0.0.1:7000 --to 127.0.0.1:7006 --slots 1000
      hashslot cluster reshard 127.0.0.1:7000 --from 3f2a --from 91c0 --to blue --slots 500 --dry-run
      hashslot cluster reshard 127.0.0.1:7000 --to 127.0.0.1:7001 --ranges 0-99,5000
    """
    from hashslot.admin.resharding import find_primary, parse_slot_list
    from hashslot.cluster.admin import moves
    from hashslot.cluster.admin.observed import ObservedCluster

    if (slots is None) == (ranges is None) or (ranges is not None and sources):
        raise click.UsageError("give --slots (with --from or without), or --ranges")
    exactly = parse_slot_list(ranges) if ranges is not None else []

    def plan(picture: ObservedCluster) -> list[moves.Move]:
        to = find_primary(picture, target).id
        if slots is None:
            return moves.plan_reshard_of_slots(picture.slots, exactly, to)
        named = [name for text in sources for name in text.split(",") if name and name != "all"]
        givers = [find_primary(picture, name).id for name in named] or [node for node in picture.slots if node != to]
        return moves.plan_reshard(picture.slots, givers, to, slots)

    _plan_and_move(access, entry, plan, **how)


@admin_command(cluster, "rebalance")
@click.option(
    "--weight", "weights", multiple=True, metavar="NODE=W", help="Its part in proportion, else 1; 0 empties it. Repeatable."
)
@click.option(
    "--threshold", type=click.FloatRange(0), default=2.0, show_default=True, help="Percent off that are left alone."
)
@click.option(
    "--use-empty-primaries", "--use-empty-masters", "use_empty", is_flag=True, help="Primaries without slots get some too."
)
@PLAN_OPTIONS
@_MOVE_OPTIONS
@CLUSTER_ARGUMENT
def rebalance(
    access: ConnectOptions, entry: HostPort, weights: tuple[str, ...], threshold: float, use_empty: bool, **how: Any
) -> None:
    """Spread the slots evenly, or by weights.

    As few slots as possible move, none twice.

    \b
      hashslot cluster rebalance 127.0.0.1:7000
      hashslot cluster rebalance 127.0.0.1:7000 --use-empty-primaries --dry-run
      hashslot cluster rebalance 127.0.0.1:7000 --weight 127.0.0.1:7001=2 --weight 3f2a=0
    """
    from hashslot.admin.resharding import find_primary, parse_weights
    from hashslot.cluster.admin import moves
    from hashslot.cluster.admin.observed import ObservedCluster

    asked = parse_weights(weights)

    def plan(picture: ObservedCluster) -> list[moves.Move]:
        by_id = {find_primary(picture, name).id: weight for name, weight in asked}
        return moves.plan_rebalance(picture.slots, by_id, threshold=threshold, use_empty=use_empty)

    _plan_and_move(access, entry, plan, **how)


# Repairing ------------------------------------------------------------------------------------------------------------


@admin_command(cluster, "fix")
@_SEARCH_OWNERS_OPTION
@click.option(
    "--fix-with-unreachable-primaries",
    "--fix-with-unreachable-masters",
    "unreachable",
    is_flag=True,
    help="Give slots of primaries that do not answer to others. What keys they have is lost!",
)
@click.option(
    "--on-conflict",
    type=click.Choice(_CONFLICT_CHOICES),
    default="stop",
    show_default=True,
    help="Which of two different values of a stray key stays: the stray's (source), its owner's (target).",
)
@click.option("--pipeline", type=click.IntRange(1), default=100, show_default=True, help="Keys in a MIGRATE.")
@click.option(
    "--migrate-timeout", type=click.FloatRange(0.1), default=60.0, show_default=True, help="Seconds for a MIGRATE."
)
@PLAN_OPTIONS
@CLUSTER_ARGUMENT
def fix(access: ConnectOptions, entry: HostPort, yes: bool, dry_run: bool, **how: Any) -> None:
    """Put right what `check` finds wrong with slots.

    Slots without an owner go to whoever holds their keys; moves that broke off are completed; keys outside their owner are
    brought home; nodes that do not know each other meet. Nothing is deleted, unless --on-conflict says which value loses.

    \b
      hashslot cluster fix 127.0.0.1:7000 --dry-run
      hashslot cluster fix 127.0.0.1:7000 --search-multiple-owners --on-conflict target
    """
    from hashslot.admin.fix import fix_cluster

    fix_cluster(entry, access, yes=yes, dry_run=dry_run, **how)


# Members --------------------------------------------------------------------------------------------------------------


@admin_command(cluster, "create")
@click.option("--replicas", type=click.IntRange(0), default=0, show_default=True, help="Replicas of each primary.")
@click.option("--allow-few", is_flag=True, help="Less than three primaries will do: nobody can be elected then.")
@PLAN_OPTIONS
@click.argument("nodes", nargs=-1, required=True, metavar="HOST:PORT...", callback=parse_host_argument)
def create(
    access: ConnectOptions, nodes: tuple[HostPort, ...], replicas: int, allow_few: bool, yes: bool, dry_run: bool
) -> None:
    """Make a cluster of running, empty nodes.

    They were started with `cluster-enabled yes` and know nobody. Less than three primaries need --allow-few.
    Nodes of one host become different shards as far as that is possible, and primaries are spread over the hosts.

    \b
      hashslot cluster create 10.0.0.1:7000 10.0.0.2:7000 10.0.0.3:7000
      hashslot cluster create --replicas 1 127.0.0.1:7000 127.0.0.1:7001 ... 127.0.0.1:7005 --yes
    """
    from hashslot.admin import display
    from hashslot.admin.create import ClusterCreator

    creation = ClusterCreator(nodes, replicas, access, allow_few=allow_few)
    try:
        display.print_layout(creation.shards)
        if confirm_plan(yes, dry_run, f"Make a cluster of these {len(nodes)} nodes?"):
            picture = creation.run()
            display.print_nodes(picture)
            display.print_line(display.format_summary(picture))
    finally:
        creation.close()


@admin_command(cluster, "add-node")
@click.option("--replica-of", metavar="NODE", help="Make it a replica of this primary.")
@click.option("--replica", is_flag=True, help="Make it a replica of the primary that has the fewest.")
@PLAN_OPTIONS
@click.argument("new", metavar="HOST:PORT", callback=parse_host_argument)
@CLUSTER_ARGUMENT
def add_node(
    access: ConnectOptions, new: HostPort, entry: HostPort, replica_of: str | None, replica: bool, yes: bool, dry_run: bool
) -> None:
    """Let an empty node join, as primary or replica.

    \b
      hashslot cluster add-node 127.0.0.1:7006 127.0.0.1:7000
      hashslot cluster add-node 127.0.0.1:7007 127.0.0.1:7000 --replica-of 127.0.0.1:7006
    """
    from hashslot.admin.membership_commands import run_add_node

    if replica and replica_of:
        raise click.UsageError("--replica chooses the primary, --replica-of names it: give one of them")
    run_add_node(new, entry, access, replica_of=replica_of, replica=replica, yes=yes, dry_run=dry_run)


@admin_command(cluster, "del-node")
@click.option("--evacuate", is_flag=True, help="Move its slots to the other primaries first.")
@PLAN_OPTIONS
@_MOVE_OPTIONS
@CLUSTER_ARGUMENT
@click.argument("node")
def del_node(access: ConnectOptions, entry: HostPort, node: str, evacuate: bool, **how: Any) -> None:
    """Take a node out of the cluster and reset it. Its replicas follow other primaries.

    \b
      hashslot cluster del-node 127.0.0.1:7000 127.0.0.1:7006 --evacuate
    """
    from hashslot.admin.membership_commands import run_del_node

    run_del_node(entry, access, node, evacuate=evacuate, **how)


@admin_command(cluster, "forget")
@PLAN_OPTIONS
@CLUSTER_ARGUMENT
@click.argument("node")
def forget(access: ConnectOptions, entry: HostPort, node: str, yes: bool, dry_run: bool) -> None:
    """Make all nodes forget one that is gone for good.

    \b
      hashslot cluster forget 127.0.0.1:7000 3f2a91c0
    """
    from hashslot.admin.membership_commands import run_forget

    run_forget(entry, access, node, yes=yes, dry_run=dry_run)


@admin_command(cluster, "failover")
@PLAN_OPTIONS
@CLUSTER_ARGUMENT
@click.argument("node")
def failover(access: ConnectOptions, entry: HostPort, node: str, yes: bool, dry_run: bool) -> None:
    """Let a replica take its primary's place, which becomes its replica. No write is lost or refused.

    \b
      hashslot cluster failover 127.0.0.1:7000 127.0.0.1:7003
    """
    from hashslot.admin.failover import run_failover

    run_failover(entry, access, node, yes=yes, dry_run=dry_run)


# All nodes at once ----------------------------------------------------------------------------------------------------


@admin_command(cluster, "call", context_settings={"ignore_unknown_options": True, "allow_interspersed_args": False})
@click.option("--only", type=click.Choice(("primaries", "replicas")), help="Not on the others.")
@CLUSTER_ARGUMENT
@click.argument("words", nargs=-1, required=True, type=click.UNPROCESSED, metavar="COMMAND [ARGUMENT]...")
def call(access: ConnectOptions, entry: HostPort, only: str | None, words: tuple[str, ...]) -> None:
    """Run a command on all nodes.

    Options go before CLUSTER. Exit status 1 when a node refuses or does not answer.

    \b
      hashslot cluster call 127.0.0.1:7000 CONFIG GET maxmemory
      hashslot cluster call --only replicas 127.0.0.1:7000 INFO replication
    """
    from hashslot.admin.call import call_all_nodes

    if words[0].startswith("-") or (len(words) > 2 and words[-2] == "--only" and words[-1] in ("primaries", "replicas")):
        raise click.UsageError("options of `call` go before CLUSTER: what follows it is the command")
    if not call_all_nodes(entry, access, words, only):
        sys.exit(1)


@admin_command(cluster, "set-timeout")
@CLUSTER_ARGUMENT
@click.argument("milliseconds", type=click.IntRange(100))
def set_timeout(access: ConnectOptions, entry: HostPort, milliseconds: int) -> None:
    """Set cluster-node-timeout on all nodes.

    In their configuration files too, where they have one.

    \b
      hashslot cluster set-timeout 127.0.0.1:7000 5000
    """
    from hashslot.admin.call import set_node_timeout

    if not set_node_timeout(entry, access, milliseconds):
        sys.exit(1)
