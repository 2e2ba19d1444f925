"""CLUSTER SLOT-STATS: per-slot usage metrics (https://valkey.io/commands/cluster-slot-stats/).

The subcommand joins the command group of `slots.py`.
"""

from collections.abc import Collection, Iterable
from operator import itemgetter

from hashslot.cluster.machine import ClusterMachine
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.commands.arguments import OptionReader, parse_integer
from hashslot.node.commands.cluster import slots as cluster_slots
from hashslot.node.commands.cluster.commands import require_cluster, subcommand, subcommand_arity_error
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import Args, Flag
from hashslot.node.protocol.resp import ANY_INTEGER, Reply, TemplateArray
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import parse_int

group = cluster_slots.group
"""The CLUSTER command group, extended with the subcommand of this module."""

_BAD_SLOT = "ERR Invalid or out of range slot"
_REPEATED_FILTER = "ERR Multiple filters of the same type are disallowed."
_BAD_LIMIT = f"ERR Limit has to lie in between 1 and {SLOT_COUNT} (maximum number of slots)."


@subcommand(
    "CLUSTER SLOT-STATS <SLOTSRANGE start-slot end-slot | ORDERBY metric [LIMIT limit] [ASC | DESC]>",
    arity=-4,
    flags=Flag.LOADING | Flag.STALE,
    since="8.0.0",
    valkey_since="8.0.0",
    redis_since="8.2.0",
    summary="Reports the key count, CPU time and network traffic of this node's slots.",
    complexity="O(N) for N slots, O(N*log(N)) if ORDERBY sorts them.",
    hints=("nondeterministic_output", "request_policy:all_shards"),
)
def slot_stats(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTER SLOT-STATS: reply with the key count, CPU time and network traffic of this shard's slots.

    SLOTSRANGE selects a range of slots, and ORDERBY sorts them by one metric.
    """
    cluster = require_cluster(ctx)
    mode = args[2].lower()
    if mode == b"slotsrange" and len(args) == 5:
        return _slot_stats_by_range(ctx, cluster, args)
    if mode == b"orderby":
        return _slot_stats_by_metric(ctx, cluster, args)
    raise subcommand_arity_error(args)


def _list_shard_slots(cluster: ClusterMachine, first: int = 0, last: int = SLOT_COUNT - 1) -> list[int]:
    """Return the slots between `first` and `last`, inclusive, that this node's shard owns."""
    ranges = cluster.slotmap.ranges_of(cluster.shard_primary(cluster.myself).id)
    return [slot for begin, end in ranges for slot in range(max(begin, first), min(end, last) + 1)]


def _build_stats_reply(metrics: Iterable[bytes], rows: Collection[tuple[int, ...]]) -> Reply:
    """Build the SLOT-STATS reply. Each of `rows` is a slot number followed by one value for each of `metrics`."""
    return TemplateArray([ANY_INTEGER, dict.fromkeys(metrics, ANY_INTEGER)], rows)


def _slot_stats_by_range(ctx: Context, cluster: ClusterMachine, args: Args) -> Reply:
    """Handle CLUSTER SLOT-STATS SLOTSRANGE: report the shard's slots within the requested range."""
    first, last = _parse_slot_argument(args[3]), _parse_slot_argument(args[4])
    if first > last:
        raise CommandError(f"ERR Start slot number {first} is greater than end slot number {last}")
    slots = _list_shard_slots(cluster, first, last)
    stats = ctx.node.slot_stats.get_metrics(slots)
    return _build_stats_reply(stats, list(zip(slots, *stats.values(), strict=True)))


def _parse_slot_argument(text: bytes) -> int:
    """Parse a slot number, raising CommandError if it is invalid."""
    slot = parse_int(text)
    if slot is None or not 0 <= slot < SLOT_COUNT:
        raise CommandError(_BAD_SLOT)
    return slot


def _slot_stats_by_metric(ctx: Context, cluster: ClusterMachine, args: Args) -> Reply:
    """Handle CLUSTER SLOT-STATS ORDERBY: report the shard's slots sorted by one metric."""
    slots = _list_shard_slots(cluster)
    stats = ctx.node.slot_stats.get_metrics(slots)
    metric = args[3].lower()
    if metric not in stats:
        raise CommandError("ERR Unrecognized sort metric for ORDERBY.")
    limit, ascending = _parse_orderby_options(args)
    rows = list(zip(slots, *stats.values(), strict=True))
    # The sort is stable in both directions, so ties stay in slot order.
    rows.sort(key=itemgetter(1 + list(stats).index(metric)), reverse=not ascending)
    return _build_stats_reply(stats, rows[:limit])


def _parse_orderby_options(args: Args) -> tuple[int, bool]:
    """Parse the options after ORDERBY's metric. Return the limit and whether the order is ascending."""
    limit, order = 0, b""
    options = OptionReader(args, 4)
    for option in options:
        if option == b"LIMIT":
            text = options.next_value()
            if limit:
                raise CommandError(_REPEATED_FILTER)
            limit = parse_integer(text, _BAD_LIMIT, 1, SLOT_COUNT)
        elif option in (b"ASC", b"DESC"):
            order = options.choose_once(order, _REPEATED_FILTER)
        else:
            raise CommandError(SYNTAX)
    return limit or SLOT_COUNT, order == b"ASC"
