"""Decides whether a run has measured the cluster, or rather the load generator or the machine. No I/O."""

from __future__ import annotations

from collections.abc import Iterable

from hashslot.experiments.metrics import SpanMetrics
from hashslot.formats.quantities import format_count

_SATURATED = 0.85
"""The share of the available CPU time from which requests queue for it."""
_HARMLESS_DELAY_MS = 2.0
_HARMFUL_DELAY_MS = 50.0
_MAX_DELAY_SHARE = 0.5
"""A delay in sending between these two matters if it is more than this share of the p99 latency."""

LIMIT_NOTES = {
    "generator": "The load generator was the limit: it used a whole core. The cluster may be faster. Lower the load.",
    "machine": "This machine was the limit: its cores were busy, or requests were sent late. Latencies and outages include "
    "time spent waiting for a core. Stop other programs, or use fewer nodes or less load.",
    "backlog": "Some requests were not sent, because too many were waiting for a reply. The latencies leave them out.",
}


def find_limit(spans: Iterable[SpanMetrics], generator_cores: float, busy_share: float) -> str:
    """Return the key of `LIMIT_NOTES` that applies to a run with the metrics `spans`, or "" if none does.

    The generator has kept `generator_cores` cores busy, and all programs together `busy_share` of the machine.
    """
    spans = list(spans)
    if generator_cores >= _SATURATED:
        return "generator"
    if busy_share >= _SATURATED or any(map(_was_sent_late, spans)):
        return "machine"
    return "backlog" if any(span["skipped"] for span in spans) else ""


def _was_sent_late(span: SpanMetrics) -> bool:
    """Return whether the generator's own delays make up much of the latency in `span`."""
    tolerated_ms = min(_HARMFUL_DELAY_MS, max(_HARMLESS_DELAY_MS, _MAX_DELAY_SHARE * (span["p99_ms"] or 0)))
    return (span["send_delay_ms"] or 0) > tolerated_ms


def warn_of_shared_cores(shard_counts: Iterable[int], cores: int) -> str:
    """Return a note if clusters of `shard_counts` shards are compared, and the primaries lack a core each. Otherwise ""."""
    counts = set(shard_counts)
    if len(counts) < 2 or max(counts) < cores:  # The generator needs a core too.
        return ""
    return (
        f"Up to {max(counts)} shards and the load generator share {format_count(cores, 'core')}, so more shards add no "
        "throughput here. The busiest node's share shows what they would gain on machines of their own."
    )
