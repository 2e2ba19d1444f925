"""Measure the load of each slot of a running cluster, for `rebalance --by` and `simulate what-if`. Performs I/O.

No server reports everything, so two of the metrics are estimates:

| Metric | Source |
|---|---|
| cpu | `cpu-usec` of CLUSTER SLOT-STATS |
| requests | A node's calls of commands with keys (INFO commandstats), divided among its slots by `network-bytes-in` |
| memory | `memory-bytes` where it is reported (Redis 8.8), otherwise MEMORY USAGE of a sample of each slot's keys |
| keys | `key-count`, or CLUSTER COUNTKEYSINSLOT where there is no CLUSTER SLOT-STATS |
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Any

from msgspec import Struct

from hashslot.admin.connection import AdminError, CommandArg, ErrorReply
from hashslot.admin.remote_cluster import RemoteCluster, parse_info_fields, reply_to_text
from hashslot.cluster.admin.load_history import cap_spikes
from hashslot.cluster.admin.moves import SlotsByNode
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT

KEY_COUNT, CPU_USEC, BYTES_IN, MEMORY_BYTES = "key-count", "cpu-usec", "network-bytes-in", "memory-bytes"
RATE_COUNTERS = {"cpu": CPU_USEC, "requests": BYTES_IN}
"""The metrics that are measured over time, each with its counter in CLUSTER SLOT-STATS."""

SlotMetrics = dict[str, list[int]]
"""A metric of CLUSTER SLOT-STATS -> its value for each slot."""

_MEMORY_SAMPLE_KEYS = 50_000
"""How many keys are measured to estimate memory, unless that leaves a slot with fewer than `_MIN_KEYS_PER_SLOT`."""
_MIN_KEYS_PER_SLOT = 3


def query_slot_metrics(cluster: RemoteCluster) -> dict[NodeId, SlotMetrics]:
    """Return the CLUSTER SLOT-STATS of each primary that owns slots. A server without that command has no metrics.

    Raises: AdminError if a primary does not answer or refuses the command.
    """
    owners = [node for node, owned in cluster.observed.slots.items() if owned]
    result: dict[NodeId, SlotMetrics] = {}
    for node, (reply,) in cluster.execute_on_each(
        owners, [("CLUSTER", "SLOT-STATS", "SLOTSRANGE", 0, SLOT_COUNT - 1)]
    ).items():
        result[node] = {}
        if isinstance(reply, ErrorReply) and "unknown subcommand" in reply.text.lower():
            continue
        if isinstance(reply, AdminError):
            raise reply
        for index, name in enumerate(reply[0][1][::2] if reply else ()):
            values = result[node][reply_to_text(name)] = [0] * SLOT_COUNT
            for slot, fields in reply:
                values[slot] = fields[2 * index + 1]
    return result


def merge_slot_metrics(cluster: RemoteCluster, by_node: dict[NodeId, SlotMetrics]) -> SlotMetrics:
    """Return the metrics that all nodes in `by_node` report, for the whole cluster. `key-count` is always among them.

    Raises: AdminError if keys must be counted and a primary does not answer.
    """
    merged = {
        name: _sum_metric(by_node, name)
        for name in next(iter(by_node.values()), {})
        if all(name in metrics for metrics in by_node.values())
    }
    if KEY_COUNT not in merged:
        counts = merged[KEY_COUNT] = [0] * SLOT_COUNT
        for node in by_node:
            owned = cluster.observed.slots[node]
            replies = _execute_all(cluster, node, [("CLUSTER", "COUNTKEYSINSLOT", slot) for slot in owned])
            for slot, count in zip(owned, replies, strict=True):
                counts[slot] = count
    return merged


def _sum_metric(by_node: dict[NodeId, SlotMetrics], name: str) -> list[int]:
    """Return each slot's value of the metric `name`, whichever node reports it."""
    return list(map(sum, zip(*(metrics[name] for metrics in by_node.values()), strict=True)))


def _execute_all(cluster: RemoteCluster, node: NodeId, requests: Sequence[Sequence[CommandArg]]) -> list[Any]:
    """Run `requests` on `node` and return the replies.

    Raises: AdminError if the node does not answer or refuses one.
    """
    replies = cluster.execute_on_each([node], requests)[node]
    for reply in replies:
        if isinstance(reply, AdminError):
            raise reply
    return replies


def measure_keys(cluster: RemoteCluster, node: NodeId, keys: Sequence[bytes]) -> list[int]:
    """Return the MEMORY USAGE of each of `keys` on `node`; 0 for a key that is gone.

    Raises: AdminError if the node does not answer or refuses the command.
    """
    return [size or 0 for size in _execute_all(cluster, node, [("MEMORY", "USAGE", key) for key in keys])]


class _Reading(Struct, frozen=True):
    """The cumulative counters of a cluster at one moment."""

    at_s: float
    slots: SlotsByNode
    counters: list[int]
    requests: dict[NodeId, int]


class LoadSampler:
    """Takes successive samples of the metric `by`: "cpu", "requests", "memory" or "keys"."""

    def __init__(self, cluster: RemoteCluster, by: str) -> None:
        """Prepare to sample the primaries in `cluster.observed`, which the caller keeps up to date."""
        self._cluster = cluster
        self._by = by
        self._previous: _Reading | None = None
        self._previous_rates: list[float] | None = None
        self._has_keys: dict[str, bool] = {}
        """Whether each command takes keys, by its name in INFO commandstats."""

    def reset(self) -> None:
        """Forget the previous counters, so that the next rate excludes what has happened until now."""
        self._previous = None

    def take_sample(self) -> Sequence[float] | None:
        """Return the load of each slot: its memory or keys now, or its rate per second since the previous call.

        Returns None for a rate at the first call, and if slots have changed owners or counters were reset meanwhile.

        Raises: AdminError if a node does not answer, or does not report the metric.
        """
        cluster = self._cluster
        by_node = query_slot_metrics(cluster)
        if self._by not in RATE_COUNTERS:
            metrics = merge_slot_metrics(cluster, by_node)
            if self._by == "keys":
                return metrics[KEY_COUNT]
            return metrics[MEMORY_BYTES] if any(metrics.get(MEMORY_BYTES, ())) else self._estimate_memory(metrics[KEY_COUNT])
        counter = RATE_COUNTERS[self._by]
        for node, metrics in by_node.items():
            if counter not in metrics:
                raise AdminError(self._explain_missing_metric(node, metrics))
        requests = {node: self._count_requests(node) for node in by_node} if self._by == "requests" else {}
        previous = self._previous
        self._previous = _Reading(time.monotonic(), cluster.observed.slots, _sum_metric(by_node, counter), requests)
        rates = None if previous is None else _compute_rates(previous, self._previous)
        if rates is None or self._by != "cpu":
            return rates
        earlier, self._previous_rates = self._previous_rates, rates
        return rates if earlier is None else cap_spikes(rates, earlier, len(by_node))

    def _explain_missing_metric(self, node: NodeId, metrics: SlotMetrics) -> str:
        """Return the error message for a `node` whose `metrics` lack the chosen one."""
        member = self._cluster.observed.members[node]
        if not metrics:
            return (
                f"{member.name} ({member.server}) has no CLUSTER SLOT-STATS, which --by {self._by} needs. "
                "Use --by keys or --by memory, or upgrade to Redis 8.2, Valkey 8.0 or later"
            )
        # Redis refuses "yes" at run time, because that includes memory, which it can only track from the start.
        value = "'cpu net'" if member.server.startswith("redis") and MEMORY_BYTES not in metrics else "yes"
        return (
            f"slot statistics are off on {member.name} ({member.server}), and --by {self._by} needs them. Turn them on: "
            f"hashslot cluster call {self._cluster.seed} CONFIG SET cluster-slot-stats-enabled {value}"
        )

    def _count_requests(self, node: NodeId) -> int:
        """Return how many commands with keys `node` has executed. Monitoring and this tool's own queries have none."""
        fields = parse_info_fields(self._cluster.execute(node, "INFO", "commandstats"))
        calls = {
            name.removeprefix("cmdstat_"): int(value.removeprefix("calls=").partition(",")[0])
            for name, value in fields.items()
            if name.startswith("cmdstat_")
        }
        if unknown := [name for name in calls if name not in self._has_keys]:
            for name, info in zip(unknown, self._cluster.execute(node, "COMMAND", "INFO", *unknown), strict=True):
                self._has_keys[name] = bool(info) and (info[3] > 0 or b"movablekeys" in info[2])
        return sum(count for name, count in calls.items() if self._has_keys[name])

    def _estimate_memory(self, key_counts: Sequence[int]) -> list[float]:
        """Return each slot's number of keys times the mean MEMORY USAGE of some of them, or all in a small cluster."""
        per_slot = max(key_counts)
        while per_slot > _MIN_KEYS_PER_SLOT and sum(min(count, per_slot) for count in key_counts) > _MEMORY_SAMPLE_KEYS:
            per_slot = max(_MIN_KEYS_PER_SLOT, per_slot // 2)
        sizes = [0.0] * SLOT_COUNT
        for node, owned in self._cluster.observed.slots.items():
            filled = [slot for slot in owned if key_counts[slot]]
            keys = _execute_all(self._cluster, node, [("CLUSTER", "GETKEYSINSLOT", slot, per_slot) for slot in filled])
            measured = iter(measure_keys(self._cluster, node, [key for names in keys for key in names]))
            for slot, names in zip(filled, keys, strict=True):
                sizes[slot] = key_counts[slot] * sum(next(measured) for _ in names) / max(1, len(names))
        return sizes


def _compute_rates(previous: _Reading, current: _Reading) -> list[float] | None:
    """Return each slot's load per second between two readings, or None if they cannot be compared."""
    elapsed_s = max(current.at_s - previous.at_s, 1e-3)
    rates = [(new - old) / elapsed_s for old, new in zip(previous.counters, current.counters, strict=True)]
    if current.slots != previous.slots or min(rates) < 0:
        return None
    for node, count in current.requests.items():
        if count < previous.requests[node]:
            return None
        owned = current.slots[node]
        scale = (count - previous.requests[node]) / elapsed_s / (sum(rates[slot] for slot in owned) or 1.0)
        for slot in owned:
            rates[slot] *= scale
    return rates
