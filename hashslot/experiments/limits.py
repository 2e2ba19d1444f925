"""Decides what has limited a span of a run: a node, the load generator or the machine. No I/O."""

from collections.abc import Iterable

from hashslot.experiments.metrics import SpanMetrics
from hashslot.formats.quantities import format_count

_SATURATED_PERCENT = 85
"""The share of the available CPU time from which requests queue for it."""
_HARMLESS_DELAY_MS = 2.0
_HARMFUL_DELAY_MS = 50.0
_MAX_DELAY_SHARE = 0.5
"""A delay in sending between these two matters if it is more than this share of the p99 latency."""
_CORES_FOR_PRIMARIES = 0.24
"""One generator keeps this much CPU time of the nodes busy, with room to spare."""
_CORES_FOR_REPLAY = 0.12
"""The same for the replay of a log, which follows each request on its own."""
_MIN_NODE_CPU = 0.02
_MAX_NODE_CPU = 0.1

LIMIT_NOTES = {
    "generator": "The load generator was the limit: it used a whole core. The cluster may be faster. Lower rate or "
    "node-cpu.",
    "machine": "This machine was the limit: its cores were busy, or requests were sent late. Latencies and outages include "
    "time spent waiting for a core. Stop other programs, or use fewer nodes or less load.",
    "backlog": "Some requests were not sent, because too many were waiting for a reply. The latencies leave them out.",
    "connections": "No process was busy, so the round trips were the limit. The cluster may be faster. Lower node-cpu or, "
    "for generated requests, raise connections or depth.",
}
"""The limits that make a run say less about the cluster than it seems to. The only other one is "node"."""


def find_limit(span: SpanMetrics, node_cpu: float, *, is_paced: bool) -> str:
    """Return "node" or the key of `LIMIT_NOTES` that applies to the metrics `span`, or "" if none does.

    Each node may use the share `node_cpu` of a core, or all of it if that is 0.
    """
    if (span["node_cpu_percent"] or 0) >= _SATURATED_PERCENT * (node_cpu or 1):
        return "node"
    if (span["generator_cpu_percent"] or 0) >= _SATURATED_PERCENT:
        return "generator"
    if (span["machine_cpu_percent"] or 0) >= _SATURATED_PERCENT or _was_sent_late(span):
        return "machine"
    if span["skipped"]:
        return "backlog"
    return "" if is_paced or span["errors"] or span["outage_ms"] else "connections"


def _was_sent_late(span: SpanMetrics) -> bool:
    """Return whether the generator's own delays make up much of the latency in `span`."""
    tolerated_ms = min(_HARMFUL_DELAY_MS, max(_HARMLESS_DELAY_MS, _MAX_DELAY_SHARE * (span["p99_ms"] or 0)))
    return (span["send_delay_ms"] or 0) > tolerated_ms


def choose_node_cpu(serving_nodes: int, cores: int, *, is_replay: bool = False) -> float:
    """Return a share of a core with which `serving_nodes` nodes are slower than the generator, on `cores` cores."""
    available = (_CORES_FOR_REPLAY if is_replay else _CORES_FOR_PRIMARIES) * min(1, cores / 2)
    return max(_MIN_NODE_CPU, min(_MAX_NODE_CPU, round(available / serving_nodes, 2)))


def warn_of_shared_cores(shard_counts: Iterable[int], cores: int) -> str:
    """Return a note if clusters of `shard_counts` shards are compared, and the primaries lack a core each. Otherwise ""."""
    counts = set(shard_counts)
    if len(counts) < 2 or max(counts) < cores:  # The generator needs a core too.
        return ""
    return (
        f"Up to {max(counts)} shards and the load generator share {format_count(cores, 'core')}, so more shards add no "
        "throughput here. To see what they would gain on machines of their own, give rate=max, and leave out any speed."
    )
